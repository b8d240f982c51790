/* Runs the forwarding queue (cluster/gateway/forward.h) of one client against a model of the shards.
 *
 * The model knows where each key is, but the slot maps of the gateway and of the nodes lag behind. Slots move at once
 * or key by key, and links end in order. In a rough run, links also break, and nodes freeze or fail over. A session
 * whose link is lost may still run the requests that it has received. A node may come back with another release, and
 * an old one knows no bundles. */
#include "cluster/gateway/forward.h"
#include "cluster/gateway/frame.h"
#include "common/memory/alloc.h"
#include "common/prng.h"
#include "tests/sim/run.h"
#include "tests/sim/world.h"

enum { NODES = 4, GATEWAY = NODES, SLOTS = 3, KEYS = 2 * SLOTS, REQUESTS = 60, SESSIONS = 16, NOBODY = -1 };
enum { CLIENTS = 8, FAULT_STEPS = 1500, STEPS_MAX = 200000, ROUGH_TIMEOUT_MS = 100, BUNDLED_MAX = 6 };

struct request {
    struct forward_request forward;
    int key;
    int runs, ran_at;
    enum forward_outcome outcome;
    struct request *parts; /* of a batch */
    int parts_n;
    bool was_merged;
    struct bundle *bundle; /* of a share, or of a request that began in one */
    struct request *share; /* of such a request */
    int ran_n, taken;      /* of a share: its requests that have replies, and those that have been passed on */
    bool confirms;         /* The share only confirms a read. */
};

struct bundle {
    struct request *requests, *shares;
    int requests_n, shares_n;
    bool reads_shards; /* Its requests take effect together, or are all repeated. */
    bool has_failed;
};

/* A request, and later its answer. */
struct message {
    struct request *request;
    bool first, asking;
    int ran_at; /* 0 if it was refused */
    enum forward_refusal why;
    int peer;
    bool merged;  /* A batch has run its parts. */
    int ran_n;    /* the requests of a share that have run, from the time `ran_at` + 1 on */
    bool stopped; /* That was not all of them. */
};

struct session {
    struct forward_lane lane;
    int node;
    bool open, refusing, is_old;
    unsigned sent, served, delivered;
    struct message messages[REQUESTS]; /* a ring */
};

struct model {
    struct forward queue;
    struct forward_driver driver;
    struct world *world;
    struct prng rng;
    bool rough, relaxed, disconnected;
    bool is_old[NODES + 1];
    int owner[SLOTS], target[SLOTS], maps[NODES + 1][SLOTS];
    bool moved[KEYS]; /* to the target of its slot */
    msec_t down_until[NODES], frozen_until[NODES];
    struct session sessions[SESSIONS];
    struct request requests[4 * REQUESTS]; /* A batch is REQUESTS places behind its first part. The shares follow. */
    struct bundle bundles[REQUESTS];       /* by their first request */
    int submitted, finished, runs, shares;
};

static int pick(struct model *m, int n)
{
    return (int)prng_below(&m->rng, (uint64_t)n);
}

static void check(struct model *m, bool holds, const char *kind, const struct request *r)
{
    if (!holds)
        world_fail(m->world, kind, "request %d of a %s client", (int)(r - m->requests),
                   m->relaxed ? "relaxed" : "strict");
}

/* ---- the gateway ---- */

static struct forward_lane *route(struct forward *f, struct forward_request *r, bool *ret_hopeless)
{
    struct model *m = (struct model *)f;
    int node = r->peer == FORWARD_NO_PEER ? m->maps[GATEWAY][r->slot] : r->peer;
    if (m->down_until[node] > m->driver.now) {
        *ret_hopeless = m->rough && pick(m, 10) == 0;
        return NULL;
    }
    if ((r->flags & FORWARD_SHARE) && m->is_old[node])
        return NULL;
    struct session *unused = NULL;
    for (struct session *s = m->sessions; s < m->sessions + SESSIONS; s++) {
        if (s->open && s->node == node)
            return &s->lane;
        if (!unused && !s->open && s->served == s->sent)
            unused = s;
    }
    if (!unused)
        return NULL;
    *unused = (struct session){ .node = node, .open = true, .is_old = m->is_old[node] };
    return &unused->lane;
}

static void send_request(struct forward *f, struct forward_lane *lane, struct forward_request *r, bool first)
{
    struct model *m = (struct model *)f;
    struct session *s = (struct session *)lane;
    struct request *request = (struct request *)r;
    size_t bytes = 0;
    bool alone = r->asking || (r->flags & FORWARD_ALONE);
    for (unsigned i = s->delivered; i < s->sent; i++) {
        const struct message *earlier = &s->messages[i % REQUESTS];
        bytes += earlier->request->forward.size;
        alone |= earlier->asking || (earlier->request->forward.flags & FORWARD_ALONE);
    }
    check(m, bytes < FRAME_WINDOW && (bytes == 0 || !alone), "forward-breaks-protocol", request);
    check(m, !(r->flags & FORWARD_SHARE) || !s->is_old, "forward-breaks-protocol", request);
    s->messages[s->sent++ % REQUESTS] = (struct message){ request, first, r->asking };
}

static void abandon(struct forward *f, struct forward_lane *lane)
{
    ((struct session *)lane)->open = false;
}

static struct forward_request *merge(struct forward *f, unsigned n)
{
    struct request *first = (struct request *)f->first, *batch = first + REQUESTS;
    *batch = (struct request){ .key = first->key, .parts = first, .parts_n = (int)n };
    batch->forward = (struct forward_request){ .size = 50, .slot = first->forward.slot, .peer = FORWARD_NO_PEER };
    return &batch->forward;
}

static void finish_batch(struct forward *f, const struct request *batch, struct bytes reply)
{
    struct message answer = { 0 };
    if (reply.n)
        memcpy(&answer, reply.p, reply.n);
    for (int i = 0; answer.merged && i < batch->parts_n; i++) {
        const struct message part = { .request = &batch->parts[i], .ran_at = answer.ran_at + 1 + i };
        if (!(batch->parts[i].forward.flags & FORWARD_DEFERRABLE))
            forward_answer_merged(f, &batch->parts[i].forward, bytes_of(&part, sizeof(part)));
    }
}

static void finish(struct forward *, struct forward_request *take, enum forward_outcome, struct bytes reply);

/* ---- bundles ---- */

static struct request *share_new(struct model *m, struct bundle *b, int node, unsigned flags)
{
    struct request *share = &m->requests[(2 * REQUESTS) + m->shares++];
    flags |= FORWARD_SHARE | FORWARD_PINNED | (b->reads_shards ? FORWARD_PARALLEL | FORWARD_ALONE : 0);
    *share = (struct request){ .forward = { .size = 50, .flags = flags, .peer = node }, .bundle = b };
    return share;
}

static struct forward_request *link_shares(struct request *shares, int n)
{
    for (int i = 1; i < n; i++)
        shares[i - 1].forward.next = &shares[i].forward;
    shares[n - 1].forward.flags |= FORWARD_LAST_SHARE | (shares->bundle->reads_shards ? FORWARD_BARRIER : 0);
    return &shares->forward;
}

static void add_to_share(struct model *m, struct bundle *b, struct request *r)
{
    int node = m->maps[GATEWAY][r->forward.slot];
    r->bundle = b;
    r->share = b->shares;
    while (r->share < b->shares + b->shares_n && r->share->forward.peer != node)
        r->share++;
    if (r->share == b->shares + b->shares_n)
        b->shares_n += share_new(m, b, node, r->forward.flags & FORWARD_PARALLEL) != NULL;
    r->share->forward.flags |= r->forward.flags & FORWARD_WRITES;
}

/* A strict client's bundle either only reads or stays on one shard. */
static void submit_bundle(struct model *m)
{
    struct bundle *b = &m->bundles[m->submitted];
    *b = (struct bundle){ &m->requests[m->submitted], &m->requests[(2 * REQUESTS) + m->shares] };
    b->reads_shards = !m->relaxed && pick(m, 2);
    for (int n = 2 + pick(m, BUNDLED_MAX - 1); b->requests_n < n && m->submitted < REQUESTS; b->requests_n++) {
        struct request *r = &m->requests[m->submitted++];
        r->key = pick(m, KEYS);
        if (b->shares_n && !m->relaxed && !b->reads_shards &&
            m->maps[GATEWAY][r->key % SLOTS] != b->shares->forward.peer)
            r->key = r[-1].key;
        r->outcome = FORWARD_UNKNOWN;
        r->forward = (struct forward_request){ .size = 50, .slot = r->key % SLOTS, .peer = FORWARD_NO_PEER };
        r->forward.flags = m->relaxed ? FORWARD_PARALLEL : FORWARD_MERGEABLE;
        r->forward.flags |= !b->reads_shards && pick(m, 2) ? FORWARD_WRITES : 0;
        add_to_share(m, b, r);
    }
    forward_submit(&m->queue, link_shares(b->shares, b->shares_n));
}

static void confirm(struct model *m, struct bundle *b, msec_t arrived)
{
    struct request *first = &m->requests[(2 * REQUESTS) + m->shares];
    for (int i = 0; i < b->shares_n; i++) {
        struct request *confirmation = share_new(m, b, b->shares[i].forward.peer, 0);
        confirmation->confirms = true;
        confirmation->share = &b->shares[i];
    }
    forward_prepend(&m->queue, link_shares(first, b->shares_n), arrived);
}

static void end_bundle(struct model *m, struct bundle *b, msec_t arrived)
{
    struct forward_request *rest = NULL, **end = &rest;
    for (struct request *r = b->requests; r < b->requests + b->requests_n; r++) {
        struct request *share = r->share;
        const struct message answer = { .request = r, .ran_at = share->ran_at + 1 + share->taken };
        bool has_reply = share->taken++ < share->ran_n && !(b->reads_shards && b->has_failed);
        if (has_reply && !rest) {
            finish(&m->queue, &r->forward, FORWARD_REPLIED, bytes_of(&answer, sizeof(answer)));
            continue;
        }
        if (has_reply)
            forward_preset(&r->forward, FORWARD_REPLIED, bytes_of(&answer, sizeof(answer)));
        else if (share->outcome == FORWARD_TIMED_OUT || share->outcome == FORWARD_UNKNOWN)
            forward_preset(&r->forward, share->outcome, BYTES(""));
        if (b->reads_shards)
            r->bundle = NULL; /* From now on, it must keep its order like any request. */
        *end = &r->forward;
        end = &r->forward.next;
    }
    if (rest)
        forward_prepend(&m->queue, rest, arrived);
}

static void finish_share(struct model *m, struct request *r, enum forward_outcome outcome, struct bytes reply)
{
    struct bundle *b = r->bundle;
    struct message answer = { 0 };
    if (reply.n)
        memcpy(&answer, reply.p, reply.n);
    (r->confirms ? r->share : r)->outcome = outcome;
    r->ran_at = answer.ran_at;
    r->ran_n = answer.ran_n;
    b->has_failed |= outcome != FORWARD_REPLIED || answer.stopped || (r->confirms && pick(m, 4) == 0);
    if (!(r->forward.flags & FORWARD_LAST_SHARE))
        return;
    if (b->reads_shards && !b->has_failed && !r->confirms && pick(m, 2))
        confirm(m, b, r->forward.arrived);
    else
        end_bundle(m, b, r->forward.arrived);
}

/* ---- the client ---- */

static void finish(struct forward *f, struct forward_request *take, enum forward_outcome outcome, struct bytes reply)
{
    struct model *m = (struct model *)f;
    struct request *r = (struct request *)take;
    if (take->flags & FORWARD_SHARE) {
        finish_share(m, r, outcome, reply);
        return;
    }
    if (r->parts && outcome != FORWARD_UNKNOWN) {
        finish_batch(f, r, reply);
        return;
    }
    check(m, (r->parts ? r->parts : r) == &m->requests[m->finished++], "forward-reorders-replies", r);
    check(m, m->rough || outcome == FORWARD_REPLIED, "forward-fails-without-fault", r);
    r->outcome = outcome;
    if (outcome == FORWARD_REPLIED) {
        struct message answer = { 0 };
        memcpy(&answer, reply.p, reply.n);
        check(m, answer.request == r, "forward-mixes-replies", r);
        r->ran_at = answer.ran_at;
    }
    if (outcome != FORWARD_UNKNOWN)
        return;
    m->disconnected = true;
    (void)forward_clear(f);
    for (int i = 0; i < SESSIONS; i++)
        m->sessions[i].open = false;
}

static void submit(struct model *m)
{
    struct request *r = &m->requests[m->submitted];
    r->key = m->submitted++ && pick(m, 3) == 0 ? r[-1].key : pick(m, KEYS);
    r->outcome = FORWARD_UNKNOWN;
    r->forward.size = pick(m, 8) ? 50 : FRAME_WINDOW * 2 / 3;
    r->forward.flags = pick(m, 3) ? 0 : FORWARD_WRITES;
    r->forward.flags |= m->relaxed && pick(m, 8) ? FORWARD_PARALLEL : 0;
    r->forward.flags |= pick(m, 16) ? 0 : FORWARD_ALONE;
    r->forward.flags |= !m->relaxed && pick(m, 4) ? FORWARD_MERGEABLE : 0;
    r->forward.flags |= (r->forward.flags & FORWARD_MERGEABLE) && !pick(m, 8) ? FORWARD_LINGERS : 0;
    if (!m->relaxed && !pick(m, 8))
        r->forward.flags = FORWARD_DEFERRABLE;
    r->forward.slot = r->key % SLOTS;
    r->forward.peer = FORWARD_NO_PEER;
    forward_submit(&m->queue, &r->forward);
}

static void deliver(struct model *m, struct session *s)
{
    const struct message answer = s->messages[s->delivered++ % REQUESTS];
    if (answer.stopped)
        forward_stopped(&m->queue, &s->lane, bytes_of(&answer, sizeof(answer)));
    else if (answer.ran_at)
        forward_replied(&m->queue, &s->lane, bytes_of(&answer, sizeof(answer)));
    else
        forward_refused(&m->queue, &s->lane, answer.why, answer.peer);
}

/* ---- the shards ---- */

static void note_run(struct model *m, struct request *r, int at)
{
    if (!(r->forward.flags & FORWARD_WRITES))
        return;
    check(m, r->runs++ == 0, "forward-writes-twice", r);
    r->ran_at = at;
}

/* It stops at a slot that is elsewhere or migrating, and sometimes for another reason, such as a lock. */
static void serve_share(struct model *m, struct session *s, struct message *q)
{
    const struct request *share = q->request;
    q->ran_at = ++m->runs;
    q->stopped = s->refusing && !q->first;
    for (struct request *r = share->bundle->requests; r < share->bundle->requests + share->bundle->requests_n; r++) {
        int slot = r->forward.slot;
        if (r->share != share)
            continue;
        q->stopped |= s->node != m->owner[slot] || m->target[slot] != NOBODY || pick(m, 16) == 0;
        if (q->stopped)
            break;
        note_run(m, r, ++m->runs);
        q->ran_n++;
    }
    s->refusing = q->stopped;
}

static void serve(struct model *m, struct session *s)
{
    struct message *q = &s->messages[s->served++ % REQUESTS];
    struct request *r = q->request;
    if (r->forward.flags & FORWARD_SHARE) {
        serve_share(m, s, q);
        return;
    }
    int slot = r->forward.slot, believed = m->maps[s->node][slot];
    q->peer = FORWARD_NO_PEER;
    if (s->refusing && !q->first) {
        q->why = FORWARD_BEHIND;
    } else if (m->moved[r->key] ? s->node == m->target[slot] && q->asking : s->node == m->owner[slot]) {
        q->ran_at = ++m->runs;
    } else if (s->node == m->owner[slot]) {
        q->why = FORWARD_ASK;
        q->peer = m->target[slot];
    } else {
        q->why = believed == s->node ? FORWARD_LATER : FORWARD_MOVED;
        q->peer = believed == s->node ? FORWARD_NO_PEER : believed;
    }
    s->refusing = !q->ran_at;
    if (q->ran_at)
        note_run(m, r, q->ran_at);
    q->merged = q->ran_at && r->parts && pick(m, 3);
    for (int i = 0; q->merged && i < r->parts_n; i++) {
        r->parts[i].was_merged = !(r->parts[i].forward.flags & FORWARD_DEFERRABLE);
        note_run(m, &r->parts[i], ++m->runs);
    }
}

static void migrate(struct model *m)
{
    int key = pick(m, KEYS), slot = key % SLOTS;
    if (m->target[slot] == NOBODY)
        m->target[slot] = (m->owner[slot] + 1 + pick(m, NODES - 1)) % NODES;
    m->moved[key] = true;
    if (pick(m, 2))
        return;
    m->owner[slot] = m->target[slot];
    m->target[slot] = NOBODY;
    m->moved[slot] = m->moved[slot + SLOTS] = false;
}

static void gossip(struct model *m)
{
    int node = pick(m, 2) ? GATEWAY : pick(m, NODES), slot = pick(m, SLOTS);
    if (node == GATEWAY && m->maps[node][slot] != m->owner[slot]) {
        m->driver.map_version++;
        forward_wake(&m->queue);
    }
    m->maps[node][slot] = m->owner[slot];
}

static void end_link(struct model *m, struct session *s, bool orderly)
{
    while (orderly && s->open && s->delivered < s->served)
        deliver(m, s);
    if (!s->open)
        return;
    if (orderly || pick(m, 2))
        s->sent = s->served;
    s->open = false;
    m->is_old[s->node] = pick(m, 4) == 0;
    m->down_until[s->node] = m->driver.now + pick(m, 2 * ROUGH_TIMEOUT_MS);
    forward_lost(&m->queue, &s->lane, orderly);
}

/* Another node takes over all slots. The old master may still answer, and refuses what it gets from then on. */
static void fail_over(struct model *m, int node)
{
    int successor = (node + 1 + pick(m, NODES - 1)) % NODES;
    for (int slot = 0; slot < SLOTS; slot++)
        if (m->owner[slot] == node && m->target[slot] == NOBODY)
            m->owner[slot] = successor;
    for (struct session *s = m->sessions; s < m->sessions + SESSIONS; s++)
        if (s->node == node && pick(m, 2))
            end_link(m, s, !m->rough);
}

static void inject_fault(struct model *m)
{
    int kind = pick(m, 10), which = pick(m, NODES);
    if (kind < 7)
        migrate(m);
    else if (kind == 7)
        fail_over(m, which);
    else if (kind == 8)
        end_link(m, &m->sessions[which], !m->rough || pick(m, 4) == 0);
    else
        m->frozen_until[which] = m->driver.now + pick(m, 2 * ROUGH_TIMEOUT_MS);
}

/* ---- the run ---- */

static void step(struct model *m)
{
    struct session *s = &m->sessions[pick(m, pick(m, 4) ? NODES : SESSIONS)];
    if (s->served < s->sent && m->frozen_until[s->node] <= m->driver.now && pick(m, 2))
        serve(m, s);
    if (s->open && s->delivered < s->served && pick(m, 2))
        deliver(m, s);
    if (m->submitted < REQUESTS && !m->disconnected && pick(m, 8) == 0)
        (m->is_old[GATEWAY] || pick(m, 4) ? submit : submit_bundle)(m);
    if (pick(m, 3) == 0)
        gossip(m);
    m->driver.now += pick(m, 2);
    if (forward_deadline(&m->queue) <= m->driver.now)
        forward_tick(&m->queue);
}

static void check_history(struct model *m)
{
    for (const struct request *r = m->requests; r < m->requests + m->submitted; r++) {
        check(m, !r->runs || r->outcome == FORWARD_REPLIED || r->outcome == FORWARD_UNKNOWN, "forward-error-has-run",
              r);
        for (const struct request *earlier = m->requests; r->ran_at && earlier < r; earlier++) {
            bool parallel = r->forward.flags & earlier->forward.flags & FORWARD_PARALLEL;
            bool skipped = !earlier->runs && (earlier->forward.flags & FORWARD_WRITES) &&
                           earlier->forward.outcome == FORWARD_UNKNOWN;
            if (r->was_merged && (earlier->forward.flags & FORWARD_DEFERRABLE))
                continue;
            if (r->bundle && r->bundle == earlier->bundle && r->bundle->reads_shards)
                continue;
            if (!parallel || r->forward.slot == earlier->forward.slot)
                check(m, earlier->ran_at < r->ran_at && !skipped, "forward-overtakes", r);
        }
    }
}

static void run_client(struct model *m)
{
    m->driver = (struct forward_driver){ .now = 1,
                                         .route = route,
                                         .send = send_request,
                                         .abandon = abandon,
                                         .finish = finish,
                                         .merge = merge,
                                         .timeout_ms = m->rough ? ROUGH_TIMEOUT_MS : STEPS_MAX };
    forward_init(&m->queue, &m->driver);
    for (int slot = 0; slot < SLOTS; slot++) {
        m->owner[slot] = slot;
        m->target[slot] = NOBODY;
    }
    for (int node = 0; node <= GATEWAY; node++)
        m->is_old[node] = pick(m, 4) == 0;
    for (int steps = 0; m->finished < REQUESTS && !m->disconnected; steps++) {
        check(m, steps < STEPS_MAX, "forward-stalls", &m->requests[m->finished]);
        if (steps < FAULT_STEPS && pick(m, 25) == 0)
            inject_fault(m);
        step(m);
    }
    for (struct session *s = m->sessions; s < m->sessions + SESSIONS; s++)
        while (s->served < s->sent)
            serve(m, s);
    check_history(m);
}

void run_forwarding(uint64_t seed)
{
    struct world *world = world_new(seed);
    for (unsigned i = 0; i < CLIENTS; i++) {
        struct model *m = mem_zalloc(sizeof(*m));
        m->world = world;
        m->rough = i & 1;
        m->relaxed = i & 2;
        prng_init(&m->rng, (seed * CLIENTS) + i);
        run_client(m);
        mem_free(m);
    }
    world_free(world);
}
