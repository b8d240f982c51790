/* Asks the nodes for the entries of their shared table (see entries.h). */
#include "entries.h"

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
        entries_add(ret_entries, field(e, "kind"), field(e, "name"), field(e, "state"), field(e, "value"));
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
