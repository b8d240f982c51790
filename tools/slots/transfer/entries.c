/* See entries.h. */
#include "entries.h"

#include "common/text.h"

static const char *const state_names[ENTRY_STATES] = { "set", "deleted", "revoked" };

/* It skips a kind or a state that a later release has added. */
static void add(struct keyset *entries, struct bytes kind, struct bytes name, struct bytes state, struct bytes value)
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

static struct bytes field(const struct reply *entry, const char *name)
{
    const struct reply *r = reply_field(entry, name);
    return r && r->str ? bytes_of(r->str, r->len) : BYTES("");
}

static bool has_secret(const struct member *m)
{
    return m->info && info_find(m->info, "cluster_secret_fingerprints");
}

bool entries_read(struct member *m, struct keyset *ret_entries)
{
    if (!has_secret(m))
        return true;
    struct reply *list = member_ask(m, "CLUSTER SHARED ENTRIES");
    if (!list)
        return false;
    for (size_t i = 0; i < list->elements; i++) {
        const struct reply *e = list->element[i];
        add(ret_entries, field(e, "kind"), field(e, "name"), field(e, "state"), field(e, "value"));
    }
    reply_free(list);
    return true;
}

/* A master that serves has every change. A node omits the directives for a user that may not read them. */
void entries_collect(struct fleet *f, struct keyset *ret_entries)
{
    const struct member *failed = NULL;
    EACH_MEMBER(f, m) {
        if (!m->reachable || !m->slots || !has_secret(m))
            continue;
        if (entries_read(m, ret_entries) && member_try(m, "CONFIG GET hz"))
            return;
        failed = m;
    }
    if (failed)
        progress_warn("the record of shared users and settings is incomplete. It needs the permissions +cluster|shared "
                      "and +config|get, and a version after 0.5.0: %s",
                      failed->error);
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
        add(ret_entries, words[1], words[2], words[3], words[4]);
}
