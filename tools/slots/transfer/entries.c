/* See entries.h. */
#include "entries.h"

#include "common/text.h"

static const char *const state_names[ENTRY_STATES] = { "set", "deleted", "revoked" };

void entries_add(struct keyset *entries, struct bytes kind, struct bytes name, struct bytes state, struct bytes value)
{
    if (!bytes_is(kind, "user") && !bytes_is(kind, "directive"))
        return;
    for (int i = 0; i < ENTRY_STATES; i++) {
        if (!bytes_is(state, state_names[i]))
            continue;
        struct keyset_item *item = keyset_add(entries, bytes_is(kind, "user") ? ENTRY_USER : ENTRY_DIRECTIVE, name);
        item->number = i;
        item->text = arena_copy(&entries->arena, value);
    }
}

void entries_copy(const struct keyset *from, struct keyset *to)
{
    keyset_clear(to);
    for (const struct keyset_item *e = from->items; e < from->items + from->n; e++) {
        struct keyset_item *copy = keyset_add(to, e->db, e->key);
        copy->number = e->number;
        copy->text = arena_copy(&to->arena, e->text);
    }
}

void entries_format(const struct keyset *entries, struct buf *text)
{
    for (const struct keyset_item *e = entries->items; e < entries->items + entries->n; e++) {
        (void)buf_printf(text, "shared %s ", e->db == ENTRY_USER ? "user" : "directive");
        (void)text_quote(text, e->key);
        (void)buf_printf(text, " %s ", state_names[e->number]);
        (void)text_quote(text, e->text);
        (void)buf_append_char(text, '\n');
    }
}

void entries_parse_line(const struct bytes *words, size_t n, struct keyset *ret_entries)
{
    if (n >= 5 && bytes_is(words[0], "shared"))
        entries_add(ret_entries, words[1], words[2], words[3], words[4]);
}
