/* Who has more of a shard's data: a master that has just started, or one of its replicas?
 *
 * Offsets are compared only within one history (struct cluster_repl: lineage), which Ouro nodes put into their frames.
 * Those of other servers, and of a master that restarted from an append-only file of unknown position, prove nothing:
 * no master is replaced because of them, and nobody waits.
 *
 *     master started:  PING, PONG: lineage, offset --->  replica has more: asks for votes (guard_until), keeps its data
 *                      waits, executes nothing     <---  its lineage, offset
 *                      until it is replaced, or heard that it has everything, or for WAIT_* */
#include "cluster/machine.h"

#define IN_SYNC       1    /* bit of a replica's lineage: it has followed its master since its process began */
#define WAIT_GONE_MS  2000 /* for a replica that cannot be reached: as long as a Redis master waits after its start */

static msec_t wait_for_successor(const struct cluster *c)
{
    return 2 * c->config.node_timeout_ms + 5000;
}

uint64_t cluster_lineage(const char *replid)
{
    if (!replid)
        return 0;
    if (!*replid)
        return CLUSTER_NO_LINEAGE;
    uint64_t x = 0;
    for (int i = 0; i < 16 && replid[i]; i++)
        x = x << 4 | (unsigned)(replid[i] <= '9' ? replid[i] - '0' : replid[i] - 'a' + 10);
    return (x & ~(uint64_t)3) | 2; /* neither 0 nor CLUSTER_NO_LINEAGE, and room for IN_SYNC */
}

static uint64_t lineage_of(const struct cluster_node *n)
{
    return n->lineage & ~(uint64_t)IN_SYNC;
}

/* A replica that was in sync with our last process has its newest history. If our files do not know that, they are from
 * before it: those of a replica that was promoted since, say. */
static bool has_later_history(const struct cluster *c, const struct cluster_node *n)
{
    if (c->repl.lineage <= CLUSTER_NO_LINEAGE || !(n->lineage & IN_SYNC) || n->offset <= 0)
        return false;
    for (int i = 0; i < c->repl.past_n; i++)
        if (c->repl.past[i] == lineage_of(n))
            return false;
    return lineage_of(n) != c->repl.lineage;
}

/* After a start from files that do not tell their offset we count anew, and have lost nothing. The first release knows
 * no lineage: its replicas take the place of a master with a smaller offset, and what was written since is lost. */
int64_t data_offset(const struct cluster *c)
{
    int64_t offset = c->repl.offset;
    if (c->me->master || c->repl.lineage || c->manual.end) /* in a manual failover the replica waits for our offset */
        return offset;
    LIST_EACH(&c->me->replicas, r) {
        int64_t theirs = LIST_ITEM(r, struct cluster_node, in_master)->offset;
        offset = theirs > offset ? theirs : offset;
    }
    return c->asker_offset > offset ? c->asker_offset : offset;
}

/* What our frames say of our offset. A master that serves is compared with nobody. */
uint64_t data_lineage(const struct cluster *c)
{
    const struct cluster_node *m = c->me->master;
    if (!m && !(c->lease.earning && c->lease.starting))
        return 0;
    if (!m) {
        LIST_EACH(&c->me->replicas, r)
            if (has_later_history(c, LIST_ITEM(r, struct cluster_node, in_master)))
                return CLUSTER_NO_LINEAGE; /* of what it has we have nothing */
        return c->repl.lineage;
    }
    return c->repl.lineage ? (c->repl.lineage & ~(uint64_t)IN_SYNC) | m->synced : 0;
}

/* ---- as replica ---- */

/* `f` answers a PING that was sent when our offset was `ours`. */
static bool lost_data(const struct cluster *c, const struct cluster_node *m, const struct frame *f, int64_t ours)
{
    if (!f->lineage || !c->repl.lineage)
        return false;
    if (f->lineage == CLUSTER_NO_LINEAGE)
        return m->synced && ours > 0;
    return f->lineage == (c->repl.lineage & ~(uint64_t)IN_SYNC) && (int64_t)f->offset < ours;
}

void data_watch_master(struct cluster *c, struct cluster_node *n, const struct frame *f, int64_t our_offset)
{
    if (n != c->me->master || f->master)
        return;
    if (!lost_data(c, n, f, our_offset)) {
        if (f->lineage || f->state == 0) /* it has everything after all, or serves: its data are the shard's */
            c->guard_until = 0;
        return;
    }
    if (c->guard_until)
        return;
    c->guard_until = c->now + 2 * wait_for_successor(c);
    trace(c, CLUSTER_TRACE_WARNING,
          "My master %.40s restarted with less data (offset %lld) than it gave me (offset %lld): I keep mine, and ask "
          "to take over.", n->name, (long long)f->offset, (long long)our_offset);
}

/* ---- as master ---- */

static bool has_more(const struct cluster *c, const struct cluster_node *n)
{
    if (!c->repl.lineage || !n->lineage)
        return false;
    if (node_is(n, CLUSTER_NODE_NOFAILOVER)) /* it will not take over, so waiting saves nothing */
        return false;
    if (c->repl.lineage == CLUSTER_NO_LINEAGE)
        return (n->lineage & IN_SYNC) && n->offset > 0;
    return has_later_history(c, n) || (lineage_of(n) == c->repl.lineage && n->offset - n->quiet > c->repl.offset);
}

static bool is_gone(const struct cluster *c, const struct cluster_node *n)
{
    if (node_is(n, CLUSTER_NODE_FAIL | CLUSTER_NODE_NOADDR))
        return true;
    bool reached = n->to && n->to->up && !node_is(n, CLUSTER_NODE_PFAIL);
    return !reached && c->now - c->lease.since >= min_ms(c->config.node_timeout_ms, WAIT_GONE_MS);
}

enum data_heard data_heard(const struct cluster *c)
{
    enum data_heard heard = DATA_HEARD_ALL;
    LIST_EACH(&c->me->replicas, r) {
        const struct cluster_node *n = LIST_ITEM(r, struct cluster_node, in_master);
        bool answered = n->proved_at && n->proved_at >= c->lease.since;
        if (answered && has_more(c, n))
            return DATA_HEARD_MORE;
        if (!answered && !is_gone(c, n))
            heard = DATA_HEARD_SOME;
    }
    return heard;
}

static bool waited_enough(const struct cluster *c)
{
    return c->lease.richer_at && c->now - c->lease.richer_at > wait_for_successor(c);
}

bool data_is_safe(struct cluster *c)
{
    struct lease *l = &c->lease;
    enum data_heard heard = data_heard(c);
    if (heard != DATA_HEARD_MORE)
        return heard == DATA_HEARD_ALL;
    if (!l->richer_at) {
        l->richer_at = c->now;
        trace(c, CLUSTER_TRACE_WARNING, "A replica has more data than I came back with: waiting for it to take over, "
              "%lld s at most.", (long long)(wait_for_successor(c) / 1000));
    }
    return waited_enough(c);
}

bool cluster_awaits_data(const struct cluster *c)
{
    const struct lease *l = &c->lease;
    if (!l->earning || !l->starting)
        return false;
    enum data_heard heard = data_heard(c);
    if (heard == DATA_HEARD_MORE)
        return !waited_enough(c);
    return heard == DATA_HEARD_SOME && c->now - l->since <= c->config.node_timeout_ms;
}
