/* Recognizes the former replicas of a standalone server, which have restarted in cluster mode with their copy of its
 * data (see ensure.h).
 *
 * A restart begins a new replication history, and INFO tells the ID and the offset at which the previous one ended. A
 * copy may be deleted only if another node of its shard is at least as far in that history. */
#include "common/lineage.h"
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

/* A server tells its whole history only in the handshake of a replica: "... lineage TIME HISTORY". */
static bool read_history(struct member *m, struct lineage *ret)
{
    struct reply *r = member_ask(m, "REPLCONF capa ouro capa lineage");
    const char *time = r && r->str ? strstr(r->str, " lineage ") : NULL;
    const char *text = time ? strchr(time + strlen(" lineage "), ' ') : NULL;
    if (text)
        lineage_parse(bytes_of_str(text + 1), ret);
    reply_free(r);
    return text != NULL;
}

/* After a second restart, INFO no longer has the common ID. The copy's data is then that of each earlier segment that
 * ended at the same offset. A renamed segment may have writes that its offset does not count. */
static bool has_earlier_segment_of(struct member *m, struct member *copy, int64_t needed)
{
    struct lineage ours, theirs;
    if (!read_history(m, &ours) || !read_history(copy, &theirs))
        return false;
    for (int i = theirs.n - 1; i >= 0; i--) {
        const struct lineage_segment *s = &theirs.v[i], *shared = lineage_find(&ours, bytes_of_str(s->id));
        if (s->how == LINEAGE_OPEN)
            continue;
        if (s->end != needed || s->how == LINEAGE_RENAMED)
            return false;
        if (shared)
            return shared->end >= needed;
    }
    return false;
}

static bool has_all_data_of(struct member *m, struct member *copy)
{
    char id[REPLID_TEXT_SIZE];
    info_copy(copy->info, "master_replid2", id, sizeof(id));
    double needed = offset_at_start(copy);
    if (!id[strspn(id, "0")] || needed < 0 || may_have_own_writes(copy))
        return false;
    if (info_is(m->info, "master_replid", id))
        return info_number(m->info, "master_repl_offset") >= needed;
    if (info_is(m->info, "master_replid2", id))
        return offset_at_start(m) >= needed;
    return !copy->slots && has_earlier_segment_of(m, copy, (int64_t)needed);
}

/* Among equal copies, the one that has claimed slots was the master. Otherwise, the first in the list stays. */
static bool yields_to(struct listed *copy, struct listed *other)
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
        bool is_alone = copy->state == LISTED_JOINED &&
                        strchr(copy->probe.nodes, '\n') == strrchr(copy->probe.nodes, '\n');
        if (!is_alone || !member_has_never_joined(&copy->probe))
            continue;
        EACH_LISTED(r, other)
            if (!copy->original && yields_to(copy, other))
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
