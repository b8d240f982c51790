/* A write that takes longer than strong-timeout to transmit must not look like the failure of all members.
 *
 * A member acknowledges only whole commands, and heartbeats wait behind the write. So a member that is in the middle of
 * a write reports how much it has received, and both sides count that as progress. Otherwise the master would drop all
 * members, and acknowledge the write with a single copy. These reports only postpone drops and disconnections. They
 * never commit anything or extend a lease. */
#include "replication/inner.h"

enum {
    REPORTS_PER_TIMEOUT = 10,
    TRANSFER_TIMEOUTS = 30, /* for one write, because a link that barely works would otherwise stop the shard */
};

static bool is_within_limit(const struct repl *r, msec_t since)
{
    return r->env.now - since < TRANSFER_TIMEOUTS * strong_timeout(r);
}

/* ---- the replica ---- */

static bool is_receiving(const struct repl *r)
{
    return r->strong.id && !r->env.stream_waits && r->link.received_to > history_offset(r);
}

/* Bytes that arrive together are usually applied in the same iteration, so only their continuation counts.
 *
 * A member that has been dropped hears of it only after the write, so it limits the wait of its clients itself. */
void transfer_continued(struct repl *r)
{
    if (!is_receiving(r))
        return;
    struct strong_link *l = &r->strong.link;
    if (!l->part_since || l->part_after != history_offset(r)) {
        l->part_after = history_offset(r);
        l->part_since = r->env.now;
    }
    l->has_received_part = true;
    if (is_within_limit(r, l->part_since))
        strong_note_progress(r);
}

bool transfer_report_due(const struct repl *r)
{
    return r->strong.link.has_received_part && is_receiving(r) &&
           r->env.now >= r->link.ack_at + (strong_timeout(r) / REPORTS_PER_TIMEOUT);
}

int transfer_ack(struct repl *r, struct bytes argv[2])
{
    bool reports = r->strong.link.has_received_part && is_receiving(r);
    r->strong.link.has_received_part = false;
    if (!reports)
        return 0;
    argv[0] = BYTES("RECEIVED");
    argv[1] = arena_printf(&r->arena, "%lld", (long long)r->link.received_to);
    return 2;
}

/* ---- the master ---- */

/* The shard can continue with that member, so it need not wait for a slower one. */
static bool is_overtaken(const struct repl *r, const struct follower *f)
{
    const struct strong_term *t = &r->strong.term;
    for (int i = 0; i < t->followers_n; i++) {
        const struct follower *other = &t->followers[i];
        bool has_write = other->acked >= f->transfer.received;
        if (has_write && term_is_present(r, other) && membership_is_full(&r->strong.membership, other->id))
            return true;
    }
    return false;
}

/* A report may be lower than the previous one, because a member that reconnects receives the write from its start. */
bool transfer_heard(struct repl *r, struct follower *f, int64_t received)
{
    if (received <= f->acked || received > history_offset(r))
        return false;
    if (f->transfer.received <= f->acked)
        f->transfer.since = r->env.now;
    f->transfer.received = received;
    return is_within_limit(r, f->transfer.since) && !is_overtaken(r, f);
}
