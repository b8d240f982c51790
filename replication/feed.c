/* From the backlog to the replicas, and what becomes of the backlog's oldest bytes.
 *
 *        spill file               memory
 *      [ - - - - - - - - - ][======================]  shown
 *          ^ slow replica        ^ quick one   ^ and its window in the loop (feed_window)
 *
 * A replica is given bytes as long as fewer than feed_window of them wait in the loop, so a slow one holds no more
 * than that besides the backlog. The oldest block leaves memory when repl-backlog-size is kept without it and nobody
 * needs it. When somebody does, memory may grow to memory_max; then the block goes into the spill file, and who needs
 * it is fed from there; if his connection is cut, the file waits for him for repl-timeout. Without a spill file, or
 * beyond its size, whoever needs it is closed: he will copy all.
 *
 * An observer must cost the server little. While one lags, blocks that no replica needs are spilled at once. It also
 * needs what it has not acknowledged, and keeps that place after any disconnect, up to observer_room. */
#include "common/crc64.h"
#include "replication/inner.h"

#define SPILL_PIECE (256u * 1024) /* most bytes of the file that are read at once */
#define OBSERVER_SPILL_MAX (1ull << 30)

enum { REPLICAS, OBSERVERS }; /* indexes of spill.kept */

/* Waiting for its image, or in the stream: it will want the bytes from `next` on. */
static bool needs_stream(const struct replica *p)
{
    return p->state != WAIT_START && !p->rdb_only;
}

static size_t feed_window(const struct repl *r)
{
    return r->config.feed_window ? r->config.feed_window : FEED_WINDOW;
}

static bool may_be_fed(const struct replica *p)
{
    return p->state == ONLINE && !p->hold_for_ack && !p->rdb_only;
}

uint64_t feed_unsent(const struct repl *r, const struct replica *p)
{
    if (!needs_stream(p) || p->next >= r->backlog.shown)
        return p->state == ONLINE ? p->queued : 0;
    return (uint64_t)(r->backlog.shown - p->next) + (p->state == ONLINE ? p->queued : 0);
}

uint64_t feed_spilled(const struct repl *r, const struct replica *p)
{
    if (!needs_stream(p) || p->next >= r->backlog.first)
        return 0;
    return (uint64_t)(r->backlog.first - p->next);
}

static void lose(struct repl *r, struct replica *p, const char *why)
{
    repl_trace(r, REPL_WARNING, "Closing replica %s, %llu bytes behind: %s. It will need a full sync.", p->name,
          (unsigned long long)feed_unsent(r, p), why);
    note_replica(r, p, "%s was disconnected, %llu bytes behind: %s", p->name, (unsigned long long)feed_unsent(r, p),
                 why);
    replica_drop(r, p, true);
}

/* ---- sending ---- */

static void send_range(struct repl *r, struct replica *p, struct blob *blob, size_t off, size_t n)
{
    ASSERT(off + n <= blob->n);
    struct repl_action *a = act_peer(r, REPL_SEND_RANGE, p->peer);
    a->from = p->next;
    a->to = p->next + (int64_t)n;
    a->blob = blob;
    a->off = off;
    p->next = a->to;
    p->queued += n;
    r->stats.output += n;
}

static void ask_spill(struct repl *r, struct replica *p)
{
    if (p->spill_wanted)
        return;
    const struct spill_piece *piece = spill_at(&r->spill, p->next);
    p->spill_wanted = true;
    p->spill_from = piece->from;
    LIST_EACH(&r->fed, n) {
        const struct replica *q = LIST_ITEM(n, struct replica, in_fed);
        if (q != p && q->spill_wanted && q->spill_from == piece->from)
            return; /* it is on its way */
    }
    struct repl_action *a = repl_act(r, REPL_SPILL_READ);
    a->from = piece->from;
    a->to = piece->from + piece->n;
}

static void feed_one(struct repl *r, struct replica *p)
{
    const struct backlog *b = &r->backlog;
    size_t window = feed_window(r);
    for (int pieces = 0; p->next < b->shown && p->queued < window; pieces++) {
        if (pieces == FEED_PIECES) {
            r->feed_more = true;
            return;
        }
        if (p->next < b->first) {
            if (spill_has(&r->spill, p->next))
                ask_spill(r, p);
            else
                lose(r, p, "the data that it needs is no longer available");
            return;
        }
        const struct backlog_block *block = backlog_at(b, p->next);
        size_t off = (size_t)(p->next - block->from);
        size_t n = block->n - off;
        if ((int64_t)n > b->shown - p->next)
            n = (size_t)(b->shown - p->next);
        if (n > window - p->queued)
            n = window - p->queued;
        send_range(r, p, block->blob, block->off + off, n);
    }
}

/* A piece of the file is there: everyone who waits for it gets his part. */
void feed_spill_read(struct repl *r, int64_t from, struct blob *blob)
{
    bool good = false;
    if (spill_has(&r->spill, from)) {
        const struct spill_piece *piece = spill_at(&r->spill, from);
        good = piece->from == from && blob && blob->n == piece->n && crc64(0, blob_bytes(blob)) == piece->crc;
    }
    LIST_EACH_SAFE(&r->fed, n) {
        struct replica *p = LIST_ITEM(n, struct replica, in_fed);
        if (!p->spill_wanted || p->spill_from != from)
            continue;
        p->spill_wanted = false;
        if (!good)
            lose(r, p, blob ? "the spill file is corrupt" : "the spill file cannot be read");
        else
            send_range(r, p, blob, (size_t)(p->next - from), blob->n - (size_t)(p->next - from));
    }
}

void feed_spill_failed(struct repl *r, struct bytes why)
{
    repl_trace(r, REPL_WARNING,
               "Can't write the spill file: %s. Disconnecting the replicas that need it. Spilling "
               "can be retried in %d s.",
               shown(r, why).p, SPILL_RETRY_MS / SECOND_MS);
    repl_note(r, REPL_ABOUT_SPILL, "failed: %s", shown(r, why).p);
    r->spill.retry_at = r->env.now + SPILL_RETRY_MS;
    struct bytes text = shown(r, why);
    size_t size = text.n < sizeof(r->spill.failure) - 1 ? text.n : sizeof(r->spill.failure) - 1;
    memcpy(r->spill.failure, text.p, size);
    r->spill.failure[size] = 0;
    LIST_EACH_SAFE(&r->fed, n) {
        struct replica *p = LIST_ITEM(n, struct replica, in_fed);
        if (needs_stream(p) && p->next < r->backlog.first)
            lose(r, p, "the spill file could not be written");
    }
    spill_clear(&r->spill);
    feed_forget(r);
}

/* ---- those who were cut off ---- */

int64_t feed_first(const struct repl *r)
{
    const struct spill *s = &r->spill;
    return ring_count(&s->pieces) && s->end == r->backlog.first ? s->first : r->backlog.first;
}

void feed_keep(struct repl *r, const struct replica *p)
{
    struct spill *s = &r->spill;
    struct kept_place *k = &s->kept[p->observer];
    bool is_spilled = p->next < r->backlog.first && spill_has(s, p->base);
    if (p->state != ONLINE || p->sync_only || !(is_spilled || p->observer))
        return;
    int64_t from = p->observer && p->base < feed_first(r) ? feed_first(r) : p->base;
    k->from = k->n && k->from < from ? k->from : from;
    k->n++;
    k->until = r->env.now + r->config.timeout_ms;
    repl_trace(r, REPL_NOTICE, "Keeping the unread data of replica %s in the spill file for %lld s.", p->name,
               (long long)(r->config.timeout_ms / SECOND_MS));
}

void feed_returned(struct repl *r, const struct replica *p)
{
    struct kept_place *k = &r->spill.kept[p->observer];
    if (k->n && p->next >= k->from && (p->observer || p->next < r->backlog.first))
        k->n--;
}

bool feed_awaits_observer(const struct repl *r)
{
    return r->spill.kept[OBSERVERS].n > 0;
}

void feed_forget(struct repl *r)
{
    r->spill.kept[REPLICAS].n = r->spill.kept[OBSERVERS].n = r->absences.n = 0;
}

/* ---- what stays in memory ---- */

static size_t memory_max(const struct repl *r)
{
    size_t n = r->config.memory_max ? r->config.memory_max : MEMORY_MIN;
    return n > r->config.backlog_size ? n : r->config.backlog_size;
}

/* What p needs: a slow one or an observer also what it has not acknowledged, in case that it is cut off, though no more
 * than half of memory_max of that. For others the backlog must do: what is kept longer has left the caches. */
static int64_t needed_by(const struct repl *r, const struct replica *p)
{
    int64_t tail = (int64_t)memory_max(r) / 2;
    bool slow = p->next < r->backlog.shown && p->queued >= feed_window(r);
    if (!(slow || p->observer) || p->sync_only || p->base >= p->next)
        return p->next;
    return p->next - p->base > tail ? p->next - tail : p->base;
}

/* The lowest position that the replicas or the observers need; `urgent`: without which one of them is lost. */
static int64_t lowest_of(const struct repl *r, bool observers, bool urgent)
{
    int64_t from = r->spill.kept[observers].n ? r->spill.kept[observers].from : INT64_MAX;
    if (!observers && r->absences.n && absences_first(r) < from)
        from = absences_first(r);
    LIST_EACH(&r->fed, n) {
        const struct replica *p = LIST_ITEM(n, struct replica, in_fed);
        int64_t position = urgent ? p->next : needed_by(r, p);
        if (p->observer == observers && needs_stream(p) && position < from)
            from = position;
    }
    return from;
}

static int64_t lowest(const struct repl *r, bool urgent)
{
    int64_t replicas = lowest_of(r, REPLICAS, urgent), observers = lowest_of(r, OBSERVERS, urgent);
    return replicas < observers ? replicas : observers;
}

static int64_t needed_from(const struct repl *r)
{
    return lowest(r, false);
}

static void lose_below(struct repl *r, int64_t position, bool only_observers, const char *why)
{
    struct kept_place *kept = r->spill.kept;
    if (!only_observers && kept[REPLICAS].from < position)
        kept[REPLICAS].n = 0;
    if (!only_observers)
        absences_drop_below(r, position, why);
    if (kept[OBSERVERS].n && kept[OBSERVERS].from < position) {
        repl_trace(r, REPL_WARNING, "Discarding the data that was kept for a disconnected observer: %s.", why);
        kept[OBSERVERS].n = 0;
    }
    LIST_EACH_SAFE(&r->fed, n) {
        struct replica *p = LIST_ITEM(n, struct replica, in_fed);
        if (needs_stream(p) && p->next < position && (p->observer || !only_observers))
            lose(r, p, why);
    }
}

/* How much of the spill file observers may need: at most half of the disk space that is free without it. */
static uint64_t observer_room(const struct repl *r)
{
    uint64_t half = r->env.spill_room / 2 + (uint64_t)(r->spill.end - r->spill.first) / 2;
    return r->env.spill_room && half < OBSERVER_SPILL_MAX ? half : OBSERVER_SPILL_MAX;
}

/* Whether a block that somebody needs, and that ends at `to`, stays in memory. Observers that keep up need no disk.
 * After the disk has failed once, they use memory first, as replicas do. */
static bool stays_in_memory(const struct repl *r, int64_t to)
{
    bool observer_lags = lowest_of(r, OBSERVERS, true) < r->backlog.shown - (int64_t)r->config.backlog_size;
    bool spills_early = observer_lags && r->config.spill_size && !r->spill.failure[0];
    return r->backlog.memory <= memory_max(r) && (!spills_early || lowest_of(r, REPLICAS, false) < to);
}

static void spill_write(struct repl *r, const struct backlog_block *block)
{
    int64_t replicas_from = lowest_of(r, REPLICAS, false);
    if (!r->spill.for_replica && replicas_from < block->from + (int64_t)block->n) {
        r->spill.for_replica = true;
        repl_trace(r, REPL_NOTICE,
                   "A replica is %lld bytes behind; writing the data that does not fit in memory to "
                   "the spill file.",
                   (long long)(r->backlog.shown - replicas_from));
        repl_note(r, REPL_ABOUT_SPILL, "started: a replica is %lld bytes behind",
                  (long long)(r->backlog.shown - replicas_from));
    }
    r->spill.size = r->spill.open ? r->spill.size : r->config.spill_size;
    r->spill.open = true;
    for (size_t done = 0; done < block->n;) {
        size_t n = block->n - done < SPILL_PIECE ? block->n - done : SPILL_PIECE;
        struct repl_action *a = repl_act(r, REPL_SPILL_WRITE);
        a->from = block->from + (int64_t)done;
        a->to = a->from + (int64_t)n;
        /* Its bytes must outlive the block: the driver takes its reference while the action is performed, which is
         * after this step. */
        a->blob = block->blob;
        a->off = block->off + done;
        spill_add(&r->spill, a->from, bytes_of(block->blob->data + a->off, n));
        a->offset = r->spill.first;
        done += n;
    }
}

/* Makes room in the file for a block up to `to`; closes who stands in the way. False: there is no file to be had. */
static bool spill_room(struct repl *r, const struct backlog_block *block)
{
    uint64_t size = r->spill.open ? r->spill.size : r->config.spill_size;
    if (size < block->n || r->env.now < r->spill.retry_at)
        return false;
    int64_t to = block->from + (int64_t)block->n;
    if (ring_count(&r->spill.pieces) == 0)
        return true;
    lose_below(r, to - (int64_t)observer_room(r), true, "an observer may lag by 1 GB or half of the free disk space");
    absences_limit_disk(r, to);
    spill_drop_to(&r->spill, needed_from(r));
    if ((uint64_t)(to - r->spill.first) > size)
        spill_drop_to(&r->spill, lowest(r, true));
    if ((uint64_t)(to - r->spill.first) > size) {
        lose_below(r, to - (int64_t)size + SPILL_PIECE, false, "its lag exceeds repl-backlog-spill-size");
        spill_drop_to(&r->spill, lowest(r, true));
    }
    return ring_count(&r->spill.pieces) == 0 || (uint64_t)(to - r->spill.first) <= size;
}

static void spill_done(struct repl *r)
{
    for (int i = REPLICAS; i <= OBSERVERS; i++)
        if (r->env.now >= r->spill.kept[i].until)
            r->spill.kept[i].n = 0;
    if (!r->spill.open || needed_from(r) < r->backlog.first)
        return;
    spill_clear(&r->spill);
    if (r->spill.for_replica)
        repl_note(r, REPL_ABOUT_SPILL, "ended");
    r->spill.open = r->spill.for_replica = false;
    repl_act(r, REPL_SPILL_CLOSE);
}

/* Blocks that are written to the spill file or dropped stay alive until the actions were performed: `leaving`. */
static void drop_oldest(struct repl *r, const struct backlog_block *block)
{
    if (!ring_count(&r->leaving))
        r->leaving_from = block->from;
    *(struct blob **)ring_push(&r->leaving) = blob_ref(block->blob);
    backlog_drop_oldest(&r->backlog);
}

static void trim(struct repl *r)
{
    const struct backlog_block *block;
    while ((block = backlog_oldest(&r->backlog))) {
        int64_t to = block->from + (int64_t)block->n;
        if (r->backlog.shown - to < (int64_t)r->config.backlog_size)
            break;
        if (needed_from(r) < to) {
            if (stays_in_memory(r, to))
                break;
            if (spill_room(r, block)) {
                if (needed_from(r) < to) /* room may have been made by losing all who need it */
                    spill_write(r, block);
            } else {
                lose_below(r, to, false, "the memory for slow replicas is exhausted and no spill file is available");
                spill_drop_to(&r->spill, to); /* it would have a hole */
            }
        }
        drop_oldest(r, block);
    }
    spill_done(r);
}

/* ---- limits of what a replica may leave unread ---- */

static bool limits_apply(const struct repl *r)
{
    return !r->config.limit_is_default || !r->config.spill_size || r->env.now < r->spill.retry_at;
}

static uint64_t hard_limit(const struct repl_config *c)
{
    return c->limit_hard && c->limit_hard < c->backlog_size ? c->backlog_size : c->limit_hard;
}

int64_t feed_first_resumable(const struct repl *r)
{
    uint64_t hard = limits_apply(r) ? hard_limit(&r->config) : 0;
    int64_t first = feed_first(r);
    return hard && (uint64_t)(r->backlog.shown - first) > hard ? r->backlog.shown - (int64_t)hard : first;
}

/* With no time at all, a replica that resumes above the limit would be disconnected before it could read anything. */
static msec_t soft_deadline(const struct repl *r, const struct replica *p)
{
    return p->soft_since + (r->config.limit_soft_ms ? r->config.limit_soft_ms : SECOND_MS);
}

static const char *over_limit(struct repl *r, struct replica *p)
{
    const struct repl_config *c = &r->config;
    uint64_t unsent = feed_unsent(r, p), hard = hard_limit(c);
    if (!limits_apply(r)) {
        p->soft_since = -1;
        return NULL;
    }
    if (hard && unsent > hard)
        return "over the hard limit of client-output-buffer-limit replica";
    if (!c->limit_soft || unsent <= c->limit_soft) {
        p->soft_since = -1;
        return NULL;
    }
    if (p->soft_since < 0)
        p->soft_since = r->env.now;
    if (r->env.now < soft_deadline(r, p))
        return NULL;
    return "over the soft limit of client-output-buffer-limit replica";
}

void feed(struct repl *r)
{
    if (!r->has_backlog) {
        if (r->spill.open) /* The backlog has expired while a replica was absent. */
            spill_done(r);
        return;
    }
    r->feed_more = false;
    LIST_EACH_SAFE(&r->fed, n) {
        struct replica *p = LIST_ITEM(n, struct replica, in_fed);
        if (p->next >= r->backlog.shown) {
            p->soft_since = -1;
            continue;
        }
        const char *why = over_limit(r, p);
        if (why)
            lose(r, p, why);
        else if (may_be_fed(p))
            feed_one(r, p);
    }
    trim(r);
}

msec_t feed_deadline(const struct repl *r)
{
    msec_t t = r->feed_more ? r->env.now : REPL_NEVER;
    for (int i = REPLICAS; i <= OBSERVERS; i++)
        if (r->spill.kept[i].n)
            t = sooner(t, r->spill.kept[i].until);
    LIST_EACH(&r->fed, n) {
        const struct replica *p = LIST_ITEM(n, struct replica, in_fed);
        if (p->soft_since >= 0)
            t = sooner(t, soft_deadline(r, p));
    }
    return t;
}
