/* Names the command that ends the stop of a shard in strong mode (status.h). */
#include "common/buf.h"
#include "status.h"

static bool is_strong(const struct member *m)
{
    return m->reachable && info_find(m->info, "strong_serving") != NULL;
}

static bool is_in_state(const struct member *m, const char *state)
{
    return info_is(m->info, "strong_state", state);
}

struct survey {
    int reachable, strong;        /* The second counts the reachable nodes in strong mode. */
    bool may_continue;            /* One of them is loading, or is a member that may still get to serve. */
    const struct member *missing; /* an unreachable node, preferably the master */
    const struct member *member;  /* a reachable replica that is still a full member */
    double resumes_in_ms;         /* by strong-resume-after; negative if no node is waiting for that */
};

static bool may_continue(const struct member *m, bool lacks_nodes)
{
    if (info_is(m->info, "loading", "1"))
        return true;
    if (!is_strong(m) || is_in_state(m, "void") || is_in_state(m, "outside"))
        return false;
    if (!lacks_nodes)
        return true; /* The members that are left settle it among themselves. */
    bool is_stalled_master = !m->replica && info_is(m->info, "strong_serving", "0");
    return !is_stalled_master && !is_in_state(m, "joining") && !info_find(m->info, "strong_in_doubt");
}

static struct survey survey_shard(struct member *master)
{
    struct survey s = { .missing = master->reachable ? NULL : master, .resumes_in_ms = -1 };
    EACH_MEMBER(master->fleet, m) {
        if (member_shard(m) == master && !m->reachable && !s.missing)
            s.missing = m;
        if (m->master == master && m->reachable && (is_in_state(m, "member") || is_in_state(m, "candidate")))
            s.member = m;
    }
    EACH_MEMBER(master->fleet, m) {
        if (member_shard(m) != master || !m->reachable)
            continue;
        s.reachable++;
        s.strong += is_strong(m);
        s.may_continue |= may_continue(m, s.missing || !s.member); /* A missing member may have been forgotten. */
        double left = info_find(m->info, "strong_resumes_in_ms") ? info_number(m->info, "strong_resumes_in_ms") : -1;
        if (left >= 0 && (s.resumes_in_ms < 0 || left < s.resumes_in_ms))
            s.resumes_in_ms = left;
    }
    return s;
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
        if (best && m->master == master && m->reachable && !is_strong(m) && !has_writes_of(best, m, master))
            return m;
    return NULL;
}

/* Copied files have no offsets. The node that stopped last has the newest membership, and every write before it. */
static const struct member *last_to_stop(struct member *master)
{
    const struct member *last = NULL;
    double newest = 0;
    EACH_MEMBER(master->fleet, m) {
        if (member_shard(m) != master || !m->reachable)
            continue;
        if (!is_strong(m) || position_of(m).offset > 0)
            return NULL;
        double roster = info_number(m->info, "strong_roster");
        if (info_keys(m->info) > 0 && (roster > newest || (roster == newest && m == master))) {
            last = m;
            newest = roster;
        }
    }
    return last;
}

static void append_command(struct buf *b, const struct member *m, const char *command)
{
    (void)buf_append_str(b, "run: redis-cli -h");
    connection_append_word(b, m->host);
    (void)buf_printf(b, " -p %d", m->port);
    connection_append_options(b, &m->fleet->o->server);
    (void)buf_printf(b, " %s", command);
}

/* Prefers the master in a tie. */
static const struct member *most_keys(struct member *master)
{
    const struct member *most = is_strong(master) ? master : NULL;
    EACH_MEMBER(master->fleet, m)
        if (m->master == master && is_strong(m) && (!most || info_keys(m->info) > info_keys(most->info)))
            most = m;
    return most;
}

static void append_choice(struct buf *b, struct member *master)
{
    const struct member *best = best_node(master), *plain = richer_plain_replica(master, best);
    const struct member *last = best ? NULL : last_to_stop(master);
    if (plain) {
        (void)buf_printf(b,
                         "%s is not in strong mode but may have later writes, so back it up. To make it a candidate "
                         "for the next status, ", plain->address);
        append_command(b, plain, "CONFIG SET strong yes");
    } else if (best || last) {
        (void)buf_printf(b, "To continue from the %s, ", best ? "highest known offset" : "newest membership");
        append_command(b, best ? best : last, "REPLICATION FORCE");
    } else {
        (void)buf_append_str(b, "Their offsets cannot be compared, so look for the latest data as docs/strong.md "
                                "describes. To continue from the node with the most keys, ");
        append_command(b, most_keys(master), "REPLICATION FORCE");
    }
}

/* Returns true if the advice can lose writes. */
static bool advise(struct buf *b, struct member *master)
{
    char reason[STOP_REASON_SIZE] = "";
    struct survey s = survey_shard(master);
    if (master->reachable && !member_is_stopped(master, reason))
        return false;
    if (is_strong(master) && is_in_state(master, "founding")) {
        (void)buf_append_str(b, "wait for the shard's first replica with strong yes. To start without one, ");
        append_command(b, master, "REPLICATION FORCE");
        return false;
    }
    if (strstr(reason, "min-replicas-to-write")) {
        (void)buf_append_str(b, "restart the missing replica. To accept fewer copies instead, ");
        append_command(b, master, "CONFIG SET min-replicas-to-write 0");
        return false;
    }
    if (strstr(reason, "can't save")) {
        (void)buf_printf(b, "free up space in the data directory of %s, or fix its permissions. The shard then resumes",
                         master->address);
        return false;
    }
    if (master->fleet->group && !master->fleet->sentinels && s.member && is_strong(master) &&
        is_in_state(master, "void")) {
        (void)buf_append_str(b, "a replica has every write. Unless a Sentinel promotes it, ");
        append_command(b, s.member, "REPLICAOF NO ONE");
        return false;
    }
    if (!s.strong || s.may_continue)
        return false;
    if (s.missing && s.reachable == 1 && !master->fleet->group && !fleet_has_majority(master->fleet))
        return false; /* The verdict advises `replace --takeover`, which also forces the only survivor. */
    if (s.missing)
        (void)buf_printf(b, "restart or reconnect the missing node. In strong mode, the shard waits for %s, which may "
                            "have later writes. ", s.missing->address);
    else
        (void)buf_append_str(b, "no node of the shard can prove that it has every write. ");
    if (s.resumes_in_ms > 0)
        (void)buf_printf(b, "strong-resume-after ends this wait in %.0f seconds if a node has recent data. ",
                         s.resumes_in_ms / 1000);
    else if (s.resumes_in_ms == 0)
        (void)buf_append_str(b, "strong-resume-after has passed, but it elects no node with old data. ");
    if (s.missing)
        (void)buf_append_str(b, "Before you give it up, make sure that it stays down. ");
    append_choice(b, master);
    return true;
}

bool status_advise_force(struct status_note *note, struct member *node)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    bool may_lose = member_shard(node) && advise(&b, member_shard(node));
    if (b.n)
        (void)snprintf(note->fix, sizeof(note->fix), "%s", buf_cstr(&b));
    printable(note->fix);
    buf_done(&b);
    return may_lose;
}
