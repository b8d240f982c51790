/* See function_libraries.h. */
#include "function_libraries.h"

#include "common/text.h"

bool libraries_add(struct keyset *set, struct bytes code)
{
    const char *end = code.n ? memchr(code.p, '\n', code.n) : NULL;
    struct bytes *words;
    size_t n, prefix = strlen("name=");
    if (!end || !text_split(bytes_of(code.p, (size_t)(end - code.p)), &set->arena, &words, &n))
        return false;
    for (size_t i = 1; i < n; i++) {
        if (words[i].n <= prefix || strncasecmp(words[i].p, "name=", prefix) != 0)
            continue;
        struct keyset_item *library = keyset_add(set, 0, bytes_of(words[i].p + prefix, words[i].n - prefix));
        if (!library->text.n)
            library->text = arena_copy(&set->arena, code);
        else if (!bytes_eq(library->text, code))
            progress_warn("the shards have different versions of the function library %.*s; the first one is used",
                          (int)library->key.n, library->key.p);
        return true;
    }
    return false;
}

bool libraries_read(struct member *m, struct keyset *set)
{
    struct reply *list = member_ask(m, "FUNCTION LIST WITHCODE");
    if (!list) /* Redis 6 has no functions. */
        return m->cause == CAUSE_UNKNOWN_COMMAND;
    bool ok = true;
    for (size_t i = 0; ok && i < list->elements; i++) {
        const struct reply *code = reply_field(list->element[i], "library_code");
        ok = code && code->str && libraries_add(set, bytes_of(code->str, code->len));
    }
    if (!ok)
        (void)member_set_error(m, "%.200s did not return the code of a function library", m->address);
    reply_free(list);
    return ok;
}

static bool collect_from(struct member *m, struct keyset *set)
{
    return libraries_read(m, set) || member_failed(m);
}

bool libraries_collect(struct fleet *f, struct keyset *set)
{
    EACH_MASTER(f, m) {
        if (m->slots && !collect_from(m, set))
            return false;
    }
    return true;
}

bool libraries_are_everywhere(struct fleet *f, const struct keyset *set)
{
    bool everywhere = true;
    EACH_MASTER(f, m) {
        if (!m->slots)
            continue;
        struct keyset present = { 0 };
        everywhere = everywhere && collect_from(m, &present);
        for (size_t i = 0; everywhere && i < set->n; i++) {
            const struct keyset_item *found = keyset_find(&present, 0, set->items[i].key);
            everywhere = found && bytes_eq(found->text, set->items[i].text);
        }
        keyset_clear(&present);
    }
    return everywhere;
}

bool libraries_match(struct fleet *f, const struct keyset *set)
{
    EACH_MASTER(f, m) {
        struct keyset present = { 0 };
        if (set->n && m->slots)
            (void)collect_from(m, &present);
        for (size_t i = 0; i < present.n; i++) {
            const struct keyset_item *wanted = keyset_find(set, 0, present.items[i].key);
            if (wanted && !bytes_eq(wanted->text, present.items[i].text))
                (void)fleet_fail(f, "%s has another version of the function library %.*s. Nothing was changed. Use "
                                    "--keep-existing or --replace", m->address, (int)wanted->key.n, wanted->key.p);
        }
        keyset_clear(&present);
    }
    return !fleet_error(f);
}

/* Other errors can quote the library's code, so this matches from the start of the reply, which follows the address. */
static bool replied_that_exists(const struct member *m, const char *what)
{
    char subject[16];
    int end = 0;
    return sscanf(m->error, "%*s ERR %15s %*s already exists%n", subject, &end) == 1 && end &&
           strcmp(subject, what) == 0;
}

static bool load(struct member *m, const struct keyset_item *library, bool replace)
{
    struct bytes name = library->key, code = library->text;
    if (member_try(m, replace ? "FUNCTION LOAD REPLACE %b" : "FUNCTION LOAD %b", code.p, code.n) ||
        replied_that_exists(m, "Library"))
        return true;
    return fleet_fail_as(m->fleet, replied_that_exists(m, "Function") ? FAILURE_FUNCTION_EXISTS : FAILURE_OTHER,
                         "cannot load the function library %.*s: %s", (int)name.n, name.p, m->error);
}

bool libraries_load(struct fleet *f, const struct keyset *set, bool replace)
{
    EACH_MASTER(f, m) {
        for (size_t i = 0; i < set->n && m->slots; i++)
            if (!load(m, &set->items[i], replace))
                return false;
    }
    return true;
}

bool libraries_load_missing(struct member *m, const struct keyset *set)
{
    struct keyset present = { 0 };
    bool ok = !set->n || collect_from(m, &present);
    for (size_t i = 0; ok && i < set->n; i++) {
        struct bytes name = set->items[i].key;
        const struct keyset_item *has = keyset_find(&present, 0, name);
        if (!has) {
            progress_step("Copy the function library %.*s to %s", (int)name.n, name.p, m->address);
            ok = load(m, &set->items[i], false);
        } else if (!bytes_eq(has->text, set->items[i].text)) {
            progress_warn("%s keeps another version of the function library %.*s", m->address, (int)name.n, name.p);
        }
    }
    keyset_clear(&present);
    return ok;
}
