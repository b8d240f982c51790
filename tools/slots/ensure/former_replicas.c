/* Recognizes the former replicas of a standalone server, which have restarted in cluster mode with their copy of its
 * data (see ensure.h).
 *
 * A restart begins a new replication history, and INFO tells the ID and the offset at which the previous one ended. A
 * copy may be deleted only if another node of its shard is at least as far in that history. */
#include "ensure.h"

enum { REPLID_TEXT_SIZE = 41 };

bool member_has_never_joined(struct member *m)
{
    struct reply *state = member_ask(m, "CLUSTER INFO");
    bool is_new = state && info_is(state->str, "cluster_current_epoch", "0") &&
                  info_is(state->str, "cluster_known_nodes", "1");
    reply_free(state);
    return is_new;
}

static double offset_at_start(const struct member *m)
{
    return info_number(m->info, "second_repl_offset") - 1;
}

static bool may_have_own_writes(const struct member *m)
{
    return m->slots && info_keys(m->info) > 0 && info_number(m->info, "master_repl_offset") != offset_at_start(m);
}

/* After a second restart, only the origin shows the common history. That suffices for a node that had `replicaof`, as
 * the lack of slots shows, because it has never accepted a write. */
static bool has_all_data_of(const struct member *m, const struct member *copy)
{
    char id[REPLID_TEXT_SIZE];
    info_copy(copy->info, "master_replid2", id, sizeof(id));
    double needed = offset_at_start(copy), origin = info_number(copy->info, "repl_history_origin");
    if (!id[strspn(id, "0")] || needed < 0 || may_have_own_writes(copy))
        return false;
    if (info_is(m->info, "master_replid", id))
        return info_number(m->info, "master_repl_offset") >= needed;
    bool is_related = info_is(m->info, "master_replid2", id) ||
                      (!copy->slots && origin > 1 && origin == info_number(m->info, "repl_history_origin"));
    return is_related && offset_at_start(m) >= needed;
}

/* Among equal copies, the one that has claimed slots was the master. Otherwise, the first in the list stays. */
static bool yields_to(const struct listed *copy, const struct listed *other)
{
    if (other == copy || other->state != LISTED_JOINED || other->shard != copy->shard ||
        !has_all_data_of(&other->probe, &copy->probe))
        return false;
    if (!has_all_data_of(&copy->probe, &other->probe))
        return true;
    return other->probe.slots != copy->probe.slots ? other->probe.slots : other < copy;
}

/* A node that has yielded no longer counts as joined, so the last copy always stays. */
void former_replicas_find(struct roster *r)
{
    EACH_LISTED(r, copy) {
        EACH_LISTED(r, other)
            if (!copy->original && copy->state == LISTED_JOINED && yields_to(copy, other) &&
                member_has_never_joined(&copy->probe))
                copy->original = other;
        if (copy->original)
            copy->state = LISTED_EMPTY;
    }
    EACH_LISTED(r, copy)
        while (copy->original && copy->original->original)
            copy->original = copy->original->original;
}

/* The survey came before the lock. If the node has changed since then, the next pass decides about it. */
bool former_replica_empty(struct listed *l)
{
    if (!member_update_info(&l->probe))
        return false;
    if (!member_has_never_joined(&l->probe) || may_have_own_writes(&l->probe))
        return true;
    return member_do(&l->probe, "FLUSHALL ASYNC") && (!l->probe.slots || member_do(&l->probe, "CLUSTER RESET SOFT"));
}
