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

/* The end of a node's writes in a replication history. */
struct position {
    char id[NODE_ID_SIZE];
    double offset;
};

static struct position position_of(const struct member *m)
{
    struct position p = { .offset = info_number(m->info, "master_repl_offset") };
    double fork = info_number(m->info, "second_repl_offset");
    /* A master that has not served since its restart has no later writes, but Sentinel's messages raise its offset. */
    bool restarted = !m->replica && info_number(m->info, "strong_commit_offset") < 0;
    bool is_at_fork = fork > 0 && (restarted || p.offset < fork);
    double first = info_number(m->info, "repl_backlog_first_byte_offset");
    if (is_at_fork)
        p.offset = fork - 1;
    else if (restarted && first > 0)
        p.offset = first - 1;
    info_copy(m->info, is_at_fork ? "master_replid2" : "master_replid", p.id, sizeof(p.id));
    return p;
}

/* Histories diverge only if a replica was promoted without its master, which drops that master from the membership. */
static bool offsets_are_comparable(const struct member *a, const struct member *b, const struct member *master)
{
    char shard[32];
    info_copy(a->info, "strong_shard", shard, sizeof(shard));
    double roster = info_number(a->info, "strong_roster"), other = info_number(b->info, "strong_roster");
    if (!info_is(b->info, "strong_shard", shard) || roster <= 0)
        return false;
    if (a == master)
        return roster >= other;
    return roster == other && info_number(a->info, "strong_members") > member_replicas(master);
}

/* A node whose file ends in the middle of a write knows only a lower bound of its offset, and not its ID. */
static bool has_writes_of(const struct member *a, const struct member *b, const struct member *master)
{
    struct position ours = position_of(a), theirs = position_of(b);
    if (theirs.offset <= 0) /* A node that has keys without an offset does not know its position. */
        return info_keys(b->info) == 0;
    if (strcmp(ours.id, theirs.id) == 0)
        return ours.offset >= theirs.offset;
    if (info_is(a->info, "master_replid2", theirs.id))
        return info_number(a->info, "second_repl_offset") > theirs.offset;
    if (info_is(b->info, "master_replid2", ours.id) || !offsets_are_comparable(a, b, master))
        return false;
    return ours.offset > theirs.offset || (ours.offset == theirs.offset && info_keys(a->info) == info_keys(b->info));
}

static bool is_best(struct member *master, const struct member *candidate)
{
    EACH_MEMBER(master->fleet, m)
        if (member_shard(m) == master && m != candidate && is_strong(m) && !has_writes_of(candidate, m, master))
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

/* Such a replica cannot be forced as it is, but forcing another node would replace its data. */
static const struct member *richer_plain_replica(struct member *master, const struct member *best)
{
    EACH_MEMBER(master->fleet, m)
        if (best && m->master == master && !is_strong(m) && !has_writes_of(best, m, master))
            return m;
    return NULL;
}

bool status_advise_force(struct status_note *note, struct member *master)
{
    if (!master->reachable || !is_strong(master) || !has_no_member(master))
        return false;
    const struct member *best = best_node(master), *plain = richer_plain_replica(master, best);
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    (void)buf_append_str(&b, "no node of the shard can prove that it has every write. ");
    if (plain) {
        (void)buf_printf(&b,
                         "%s is not in strong mode but may have later writes, so back it up, find the node with the "
                         "latest data, as docs/strong.md describes, and run REPLICATION FORCE on it",
                         plain->address);
    } else if (best) {
        (void)buf_append_str(&b, "To continue from the highest known offset, run: redis-cli -h");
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
