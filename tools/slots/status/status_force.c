/* Advises REPLICATION FORCE for a shard in strong mode that has no member left, as after a power failure (status.h). */
#include "common/buf.h"
#include "status.h"

static bool is_strong(const struct member *m)
{
    return info_find(m->info, "strong_serving") != NULL;
}

/* A node that is unreachable or still loading may be a member, and so may any node in another state. */
static bool has_no_member(struct member *master)
{
    EACH_MEMBER(master->fleet, m) {
        if (member_shard(m) != master)
            continue;
        if (!m->reachable || info_is(m->info, "loading", "1"))
            return false;
        if (is_strong(m) && !info_is(m->info, "strong_state", "void") && !info_is(m->info, "strong_state", "outside"))
            return false;
    }
    return true;
}

/* Whether the replication history of `a` includes all of `b`. A node that has written nothing since it took a new ID is
 * still at its position under the previous one. */
static bool has_writes_of(const struct member *a, const struct member *b)
{
    double offset = info_number(b->info, "master_repl_offset");
    if (offset <= 0) /* A node that has keys without an offset does not know its position. */
        return info_keys(b->info) == 0;
    char id[NODE_ID_SIZE];
    bool is_idle = offset < info_number(b->info, "second_repl_offset");
    info_copy(b->info, is_idle ? "master_replid2" : "master_replid", id, sizeof(id));
    return (info_is(a->info, "master_replid", id) && info_number(a->info, "master_repl_offset") >= offset) ||
           (info_is(a->info, "master_replid2", id) && info_number(a->info, "second_repl_offset") > offset);
}

static bool is_best(struct member *master, const struct member *candidate)
{
    EACH_MEMBER(master->fleet, m)
        if (member_shard(m) == master && m != candidate && is_strong(m) && !has_writes_of(candidate, m))
            return false;
    return is_strong(candidate);
}

/* Returns NULL if the histories cannot be compared. */
static const struct member *best_node(struct member *master)
{
    if (is_best(master, master))
        return master;
    EACH_MEMBER(master->fleet, m)
        if (m->master == master && is_best(master, m))
            return m;
    return NULL;
}

bool status_advise_force(struct status_note *note, struct member *master)
{
    if (!master->reachable || !is_strong(master) || !has_no_member(master))
        return false;
    const struct member *best = best_node(master);
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    (void)buf_append_str(&b, "no node of the shard can prove that it has every write. ");
    if (best) {
        (void)buf_append_str(&b, "To continue with the node that has the most, run: redis-cli -h");
        connection_append_word(&b, best->host);
        (void)buf_printf(&b, " -p %d", best->port);
        connection_append_options(&b, &master->fleet->o->server);
        (void)buf_append_str(&b, " REPLICATION FORCE");
    } else {
        (void)buf_append_str(&b, "Their offsets cannot be compared, so find the node with the latest data, as "
                                 "docs/strong.md describes, and run REPLICATION FORCE on it");
    }
    (void)snprintf(note->fix, sizeof(note->fix), "%s", buf_cstr(&b));
    printable(note->fix);
    buf_done(&b);
    return true;
}
