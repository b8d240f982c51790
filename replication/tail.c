/* The two clocks of the rule about tails (common/lineage.h).
 *
 * Every node notes where its last LINEAGE_TAIL_MS of writes begin. A node that restarted from an append-only file also
 * counts how long it has been open to clients, and after LINEAGE_RESUME_MS it records in its history that a tail can no
 * longer replace its data. Replicas inherit that record, and files keep it.
 *
 * A master that restarted from a snapshot makes that record only when a refusal costs more writes than it saves.
 *
 * Strong mode has rules of its own, so it uses neither clock. */
#include "replication/inner.h"

enum { RESUME_STEP_MS = 200 }; /* No event reports that a cluster has begun to serve, so the machine polls. */

/* ---- the last writes ---- */

void tail_restart(struct repl *r, const struct lineage *of)
{
    struct tail *t = &r->tail;
    int64_t offset = history_offset(r);
    t->written = t->seen = offset;
    t->v[0] = (struct tail_point){ r->env.now, of->timed ? of->tail_from : offset + (of->changed == INT64_MAX) };
    t->n = 1;
    t->old_until = 0;
}

/* The backlog can hold hours of writes, which all arrive within a moment. */
void tail_note_catch_up(struct repl *r)
{
    const struct master_report *m = &r->link.report;
    if (m->has_lineage && m->lineage.timed)
        r->tail.old_until = m->lineage.tail_from;
}

/* The old writes that have not arrived never will, and a promoted replica puts new ones at their offsets. */
void tail_end_catch_up(struct repl *r)
{
    struct tail *t = &r->tail;
    t->old_until = t->old_until < t->seen ? t->old_until : t->seen;
}

static void note_writes(struct repl *r)
{
    struct tail *t = &r->tail;
    int64_t before = t->seen;
    t->seen = t->written;
    if (t->n && r->env.now - t->v[t->n - 1].at < TAIL_STEP_MS)
        return;
    int expired = 0;
    while (expired < t->n && r->env.now - t->v[expired].at > LINEAGE_TAIL_MS)
        expired++;
    t->n -= expired;
    memmove(t->v, t->v + expired, (size_t)t->n * sizeof(*t->v));
    ASSERT(t->n < TAIL_POINTS);
    t->v[t->n++] = (struct tail_point){ r->env.now, before };
}

/* A master without a backlog or an append-only file does not count its writes, so they may have any age. */
static void forget_writes(struct repl *r)
{
    struct tail *t = &r->tail;
    t->written = t->seen = history_offset(r) + 1;
    t->n = 0;
}

int64_t repl_tail_from(const struct repl *r)
{
    const struct tail *t = &r->tail;
    int64_t from = t->n ? t->v[0].from : t->seen, old = t->old_until < t->seen ? t->old_until : t->seen;
    return from > old ? from : old;
}

void tail_describe(const struct repl *r, struct lineage *ret)
{
    ret->timed = !r->config.strong;
    ret->written = r->has_backlog ? r->tail.written : INT64_MAX;
    ret->tail_from = repl_tail_from(r);
}

/* ---- the time since a restart ---- */

void tail_note_restart(struct repl *r)
{
    if (r->from_aof && !r->config.strong && r->past.n) {
        r->past.v[r->past.n - 1].tail = LINEAGE_TAIL_PENDING;
        r->past.v[r->past.n - 1].elected = r->replica;
    }
    served_note_restart(r);
    tail_watch(r);
}

void tail_watch(struct repl *r)
{
    struct tail *t = &r->tail;
    t->pending = false;
    for (int i = 0; i < r->past.n; i++)
        t->pending |= r->past.v[i].tail == LINEAGE_TAIL_PENDING;
    t->open_ms = 0;
    tail_end_catch_up(r);
    t->was_open = false;
}

static void decide(struct repl *r, enum lineage_tail outcome)
{
    for (int i = 0; i < r->past.n; i++)
        if (r->past.v[i].tail == LINEAGE_TAIL_PENDING)
            r->past.v[i].tail = outcome;
    r->tail.pending = false;
}

/* A replica that synced early cannot see a hold on its master, but a write that has just arrived shows that there is
 * none. A hold can begin after the first writes. */
static bool is_open(const struct repl *r)
{
    const struct tail *t = &r->tail;
    if (!r->replica)
        return !r->hold_until && !r->env.closed;
    bool has_recent_write = t->n && r->env.now - t->v[t->n - 1].at <= (msec_t)2 * RESUME_STEP_MS;
    return repl_link_up(r) && t->written > r->past.v[r->past.n - 1].end && has_recent_write;
}

static void count_service(struct repl *r)
{
    struct tail *t = &r->tail;
    if (r->env.below_floor && !r->replica)
        return decide(r, LINEAGE_TAIL_GUARDED); /* The tail has keys that another shard has already deleted. */
    bool open = is_open(r);
    if (open && t->was_open) /* A process that was suspended has served nobody meanwhile. */
        t->open_ms += sooner(r->env.now - t->counted_at, (msec_t)2 * RESUME_STEP_MS);
    t->was_open = open;
    t->counted_at = r->env.now;
    if (t->open_ms >= LINEAGE_RESUME_MS)
        decide(r, LINEAGE_TAIL_GIVEN_UP);
}

/* Returns 0 if the replica has not told its position. */
static uint64_t bytes_ahead(const struct repl *r, const struct replica *p)
{
    const struct lineage_segment *s = lineage_find(&r->past, bytes_of_str(p->had_id.hex));
    return s && p->had_offset > s->end ? (uint64_t)(p->had_offset - s->end) : 0;
}

/* A replica that keeps asking without attaching is refusing this master, and no failover has replaced it. */
void tail_note_handshake(struct repl *r, const struct replica *p)
{
    struct tail *t = &r->tail;
    if (r->replica || r->config.strong || r->env.below_floor)
        return;
    if (!t->asked_at) {
        t->asked_at = r->env.now;
        t->rejected_before = r->env.rejected_bytes;
        t->most_ahead = 0;
    }
    if (bytes_ahead(r, p) > t->most_ahead)
        t->most_ahead = bytes_ahead(r, p);
    uint64_t rejected = r->env.rejected_bytes - t->rejected_before;
    if (r->env.now - t->asked_at < LINEAGE_OUTAGE_MS || rejected <= t->most_ahead)
        return;
    for (struct lineage_segment *s = r->past.v; s < r->past.v + r->past.n; s++)
        if (s->how == LINEAGE_RESTARTED && s->tail == LINEAGE_TAIL_GUARDED && !s->below_floor)
            s->tail = LINEAGE_TAIL_GIVEN_UP;
}

void tail_settle(struct repl *r)
{
    if (!r->has_backlog && !r->replica && !r->config.append_fsync_known)
        forget_writes(r);
    else if (r->tail.written != r->tail.seen)
        note_writes(r);
    if (r->tail.pending)
        count_service(r);
}

msec_t tail_deadline(const struct repl *r)
{
    const struct tail *t = &r->tail;
    return t->pending && (!r->replica || t->was_open) ? t->counted_at + RESUME_STEP_MS : REPL_NEVER;
}
