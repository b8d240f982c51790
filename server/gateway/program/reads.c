/* See reads.h. docs/protocols/gateway.md has the formats of the request and of the answer. */
#include "server/gateway/program/reads.h"

#include "cluster/gateway/changes.h"
#include "common/assert.h"
#include "common/memory/alloc.h"
#include "common/memory/release.h"
#include "server/gateway/inner.h"
#include "server/gateway/program/scheduler.h"
#include "server/request/dispatch.h"
#include "server/types/hash.h"

enum verdict { READ_UNCHANGED, READ_CHANGED, READ_CONFLICT, READ_TOO_LARGE };
enum { TRAILER_BYTES = 4 * sizeof(uint64_t) };

/* States that these keys have not changed since `count`. */
struct claim {
    uint64_t count;
    msec_t expires;    /* the earliest expiration time of the keys and their fields */
    struct bytes keys; /* struct changes_key */
};

struct read_set {
    struct node *node;
    struct buf keys;
    msec_t expires;
    bool meets_lock;
    bool hides_expired; /* A key or field has expired, but could not be removed. */
};

struct read_shard {
    struct gateway_peer *peer;
    uint64_t known;     /* its count before the reading began */
    struct claim claim; /* about all that it has read; the keys are in `keys` */
    struct buf keys;
    bool awaited;
};

struct reading {
    struct list_node in_reads;
    struct run *run;
    struct client *session;
    struct read_shard *shards; /* RUN_COORDINATOR is this node. */
    unsigned shards_n, awaited;
    unsigned last_reader; /* a shard whose only step has run after all other steps, or RUN_COORDINATOR */
    bool has_begun, needs_confirmation;
    struct buf blobs; /* struct blob *, with the large replies */
    size_t bytes;     /* of all replies */
};

/* ---- on each shard ---- */

/* After a reset of the fence, writes that a reading has seen may be lost. */
static const struct changes *current_changes(struct programs *p)
{
    uint64_t resets = io_stats(node_io(p->node))->fence_resets;
    if (!p->node->changes) {
        uint64_t random;
        clock_random(&random, sizeof(random));
        changes_begin(p->reads.changes, random);
        p->node->changes = p->reads.changes;
    }
    if (resets != p->reads.fence_resets)
        changes_note_all(p->reads.changes);
    p->reads.fence_resets = resets;
    return p->reads.changes;
}

bool read_set_allows(struct read_set *set, unsigned slot)
{
    set->meets_lock |= !cluster_serves(node_served(set->node), slot);
    return !set->meets_lock;
}

static void note_expiration(struct read_set *set, msec_t at)
{
    set->expires = at < set->expires ? at : set->expires;
}

void read_set_watch(struct read_set *set, struct db *db, struct bytes key)
{
    uint64_t hash = ks_hash(db, key);
    struct changes_key changes_key = { (uint16_t)ks_hash_slot(hash), (uint16_t)hash };
    (void)buf_append(&set->keys, bytes_of(&changes_key, sizeof(changes_key)));
    const struct entry *e = ks_find(db, key, KS_ASIDE);
    if (!e || ks_is_expired(db_keyspace(db), e)) {
        set->hides_expired |= e != NULL;
        return;
    }
    if (entry_expire(e) != NO_EXPIRE)
        note_expiration(set, entry_expire(e));
    if (entry_type(e) != TYPE_HASH || entry_is_plain_hash(e))
        return;
    msec_t now = ks_now(db_keyspace(db)), due = hash_due(entry_collection(e));
    set->hides_expired |= due < now;
    note_expiration(set, due < now ? now : due);
}

static bool claim_holds(struct programs *p, const struct claim *claim)
{
    const struct changes *changes = current_changes(p);
    for (size_t at = 0; at + sizeof(struct changes_key) <= claim->keys.n; at += sizeof(struct changes_key)) {
        struct changes_key key;
        memcpy(&key, claim->keys.p + at, sizeof(key));
        if (key.slot >= CLUSTER_SLOTS || !cluster_serves(node_served(p->node), key.slot) ||
            changes_key_since(changes, key, claim->count))
            return false;
    }
    return ks_now(node_keyspace(p->node)) <= claim->expires;
}

static enum verdict run_step(struct programs *p, uint64_t known, struct bytes step, struct read_set *set,
                             struct buf *out)
{
    (void)current_changes(p); /* The step may remove expired keys. */
    step_run(&p->steps, step, set, out);
    if (p->steps.is_too_large || buf_reserve(out, set->keys.n + TRAILER_BYTES) < 0)
        return READ_TOO_LARGE;
    if (set->meets_lock)
        return READ_CONFLICT;
    struct claim claim = { known, INT64_MAX, buf_bytes(&set->keys) };
    return claim_holds(p, &claim) && !set->hides_expired ? READ_UNCHANGED : READ_CHANGED;
}

/* Runs the step, or without one, checks the claim. The time must be frozen. */
static struct buf serve(struct programs *p, const struct claim *claim, struct bytes step)
{
    struct buf out = BUF_INIT(BUF_IF_ANY);
    struct read_set set = { .node = p->node, .keys = BUF_INIT(BUF_UNLIMITED), .expires = INT64_MAX };
    enum verdict verdict = READ_CONFLICT;
    if (!(node_gates(p->node) & (GATE_LOADING | GATE_BUSY | GATE_STRONG)) &&
        dispatch_paused(node_dispatch(p->node)) != PAUSE_ALL) {
        if (step.n)
            verdict = run_step(p, claim->count, step, &set, &out);
        else if (claim_holds(p, claim))
            verdict = READ_UNCHANGED;
    }
    if (verdict >= READ_CONFLICT) {
        buf_done(&out);
        buf_clear(&set.keys);
    }
    (void)buf_append(&out, buf_bytes(&set.keys));
    frame_put_number(&out, set.keys.n);
    frame_put_number(&out, verdict >= READ_CONFLICT ? CHANGES_UNKNOWN : p->reads.changes->count);
    frame_put_number(&out, (uint64_t)set.expires);
    frame_put_number(&out, verdict);
    buf_done(&set.keys);
    return out;
}

void gateway_serve_read(struct call *c)
{
    struct bytes note = gateway_session_note(c->client);
    struct decoder d = { .rest = bytes_of(note.p + 1, note.n - 1) };
    struct claim claim = { .count = decode_number(&d, UINT64_MAX) };
    claim.expires = (msec_t)decode_number(&d, INT64_MAX);
    claim.keys = decode_string(&d);
    struct buf answer = serve(c->node->programs, &claim, d.rest);
    gateway_session_take_reply(c->client, &answer);
}

/* ---- on the gateway ---- */

static unsigned shard_of_peer(struct reading *g, struct gateway_peer *peer)
{
    for (unsigned i = 0; i < g->shards_n; i++)
        if (g->shards[i].peer == peer)
            return i;
    g->shards = mem_realloc(g->shards, (g->shards_n + 1) * sizeof(*g->shards));
    g->shards[g->shards_n] = (struct read_shard){
        .peer = peer,
        .known = g->has_begun ? CHANGES_UNKNOWN : peer->known_changes,
        .claim.expires = INT64_MAX,
        .keys = BUF_INIT(BUF_UNLIMITED),
    };
    return g->shards_n++;
}

int reading_shard_of(struct reading *g, unsigned slot)
{
    struct gateway_peer *owner = peer_by_slot(node_gateway(g->run->node), (int)slot);
    if (!owner || (owner->index != PEER_SELF && !gateway_session_reads_here(g->session)))
        return -1;
    return (int)shard_of_peer(g, owner);
}

struct reading *reading_new(struct run *r, struct client *session)
{
    struct reading *g = mem_alloc(sizeof(*g));
    *g = (struct reading){ .run = r, .session = session, .blobs = BUF_INIT(BUF_UNLIMITED) };
    list_push_back(&r->programs->reads.readings, &g->in_reads);
    r->programs->reads.running++;
    (void)shard_of_peer(g, node_gateway(r->node)->peers[PEER_SELF]);
    return g;
}

size_t reading_memory(const struct reading *g)
{
    return g->bytes;
}

void reading_drop_replies(struct reading *g)
{
    for (size_t i = 0; i < g->blobs.n / sizeof(struct blob *); i++)
        blob_unref(((struct blob **)(void *)g->blobs.p)[i]);
    buf_done(&g->blobs);
    g->bytes = 0;
}

void reading_free(struct reading *g)
{
    if (!g)
        return;
    ASSERT(g->awaited == 0);
    list_remove(&g->in_reads);
    g->run->programs->reads.running--;
    reading_drop_replies(g);
    for (unsigned i = 0; i < g->shards_n; i++)
        buf_done(&g->shards[i].keys);
    mem_free(g->shards);
    mem_free(g);
}

static void end_early(struct reading *g, enum run_outcome outcome)
{
    gateway_session_close_channel(g->session);
    g->awaited = 0;
    run_fail(g->run, outcome);
    run_resume(g->run);
}

void reading_cancel(struct reading *g)
{
    end_early(g, RUN_LOST);
}

/* Leaves the replies in `answer`. Anything but an answer, such as the reply of an older node, is a conflict. */
static enum verdict decode_answer(struct bytes *answer, struct claim *ret_claim)
{
    if (answer->n < TRAILER_BYTES)
        return READ_CONFLICT;
    answer->n -= TRAILER_BYTES;
    struct bytes trailer = bytes_of(answer->p + answer->n, TRAILER_BYTES);
    uint64_t keys, count, expires, verdict;
    if (!frame_take_number(&trailer, &keys) || !frame_take_number(&trailer, &count) ||
        !frame_take_number(&trailer, &expires) || !frame_take_number(&trailer, &verdict) || keys > answer->n ||
        verdict > READ_TOO_LARGE)
        return READ_CONFLICT;
    answer->n -= keys;
    *ret_claim = (struct claim){ count, (msec_t)expires, bytes_of(answer->p + answer->n, keys) };
    return (enum verdict)verdict;
}

static struct bytes step_of(const struct run *r, unsigned shard)
{
    return r->outcome == RUN_OK && shard < r->shards_n ? buf_bytes(&r->shards[shard].step) : BYTES("");
}

static void keep_replies(struct reading *g, unsigned shard, struct bytes replies, struct blob *or_null)
{
    struct blob *blob = or_null ? blob_ref(or_null) : NULL;
    if (blob)
        (void)buf_append(&g->blobs, bytes_of((const void *)&blob, sizeof(struct blob *)));
    g->bytes += replies.n;
    if (!run_take_replies(g->run, shard, blob ? replies : arena_copy(&g->run->arena, replies)))
        run_fail(g->run, RUN_CONFLICT);
    if (blob)
        client_memory_changed(g->session);
}

static void take_answer(struct reading *g, unsigned shard, struct bytes answer, struct blob *or_null)
{
    struct run *r = g->run;
    struct read_shard *s = &g->shards[shard];
    struct claim claim;
    enum verdict verdict = decode_answer(&answer, &claim);
    if (verdict >= READ_CONFLICT) {
        run_fail(r, verdict == READ_TOO_LARGE ? RUN_TOO_LARGE : RUN_CONFLICT);
        return;
    }
    s->peer->known_changes = claim.count;
    if (!step_of(r, shard).n)
        return;
    g->needs_confirmation |= verdict == READ_CHANGED && (g->has_begun || shard != RUN_COORDINATOR);
    if (!s->keys.n)
        s->claim.count = claim.count;
    s->claim.expires = claim.expires < s->claim.expires ? claim.expires : s->claim.expires;
    (void)buf_append(&s->keys, claim.keys);
    keep_replies(g, shard, answer, or_null);
}

/* Answers arrive in the order of the requests. */
static void on_answer(void *reading, const struct gateway_answer *a)
{
    struct reading *g = reading;
    unsigned shard = RUN_COORDINATOR;
    ASSERT(g->awaited > 0);
    while (!g->shards[shard].awaited)
        shard++;
    g->shards[shard].awaited = false;
    if (a->outcome == GATEWAY_UNKNOWN) /* The answer has exceeded a limit of the client. */
        run_fail(g->run, RUN_LOST);
    take_answer(g, shard, a->reply, a->blob);
    if (--g->awaited == 0)
        run_resume(g->run);
}

static void ask_here(struct reading *g, const struct claim *claim)
{
    struct dispatch *d = node_dispatch(g->run->node);
    dispatch_freeze_time(d);
    struct buf answer = serve(g->run->programs, claim, step_of(g->run, RUN_COORDINATOR));
    dispatch_thaw_time(d);
    if (answer.n <= FRAME_PIECE_MAX) {
        take_answer(g, RUN_COORDINATOR, buf_bytes(&answer), NULL);
        buf_done(&answer);
        return;
    }
    struct blob *blob = blob_adopt(answer.p, answer.n);
    take_answer(g, RUN_COORDINATOR, blob_bytes(blob), blob);
    blob_unref(blob);
}

/* The request is DBSIZE because strong mode fences its reply, and because an older node runs it without harm. */
static void ask(struct reading *g, unsigned shard, const struct claim *claim)
{
    if (shard == RUN_COORDINATOR) {
        ask_here(g, claim);
        return;
    }
    struct buf note = BUF_INIT(BUF_UNLIMITED);
    (void)buf_append_char(&note, GATEWAY_NOTE_READ);
    encode_number(&note, claim->count);
    encode_number(&note, (uint64_t)claim->expires);
    encode_string(&note, claim->keys);
    (void)buf_append(&note, step_of(g->run, shard));
    const struct gateway_ask request = {
        .node = g->shards[shard].peer->id,
        .argc = 1,
        .argv = &BYTES("DBSIZE"),
        .note = buf_bytes(&note),
        .flags = GATEWAY_UNCHECKED,
        .done = on_answer,
        .ctx = g,
    };
    gateway_ask(gateway_session_channel(g->session), &request);
    buf_release(&note);
    g->shards[shard].awaited = true;
    g->awaited++;
}

static void await_answers(struct reading *g)
{
    if (g->awaited)
        run_wait(g->run);
}

/* The reading begins with its first local step, which therefore cannot be too late. */
static void run_steps(struct reading *g)
{
    unsigned last_reader = RUN_COORDINATOR;
    bool any = false;
    for (unsigned i = 0; i < g->shards_n; i++) {
        if (!step_of(g->run, i).n)
            continue;
        ask(g, i, &(struct claim){ .count = g->shards[i].known });
        last_reader = g->awaited == 1 && !g->shards[i].keys.n ? i : RUN_COORDINATOR;
        any = true;
    }
    if (!any)
        return;
    if (!g->has_begun && g->shards[RUN_COORDINATOR].keys.n)
        g->shards[RUN_COORDINATOR].known = g->shards[RUN_COORDINATOR].claim.count;
    g->has_begun = true;
    g->last_reader = last_reader;
    await_answers(g);
}

static void confirm(struct reading *g)
{
    for (unsigned i = 0; i < g->shards_n && g->run->outcome == RUN_OK; i++) {
        struct read_shard *s = &g->shards[i];
        s->claim.keys = buf_bytes(&s->keys);
        if (s->keys.n && (i == RUN_COORDINATOR || i != g->last_reader))
            ask(g, i, &s->claim);
    }
    await_answers(g);
}

/* No fence has covered the local values while the reading waited, so it fails if this node may have lost them. */
void reading_exchange(struct reading *g, bool last)
{
    run_steps(g);
    if (!last)
        return;
    if (g->needs_confirmation)
        confirm(g);
    const struct read_shard *here = &g->shards[RUN_COORDINATOR];
    if (g->run->outcome == RUN_OK && here->keys.n &&
        changes_all_since(current_changes(g->run->programs), here->claim.count))
        run_fail(g->run, RUN_CONFLICT);
}

/* ---- nodes with version 1 of the link ---- */

/* Their reads are messages that start with flags and an ID. After two conflicts, they run as transactions. */
static void on_message(struct node *node, const char *from, struct bytes message)
{
    enum { REPLY = 1 << 2, CONFLICT = 1 << 3 };
    struct decoder d = { .rest = message };
    bool is_reply = decode_number(&d, UINT8_MAX) & REPLY;
    uint64_t id = decode_number(&d, UINT64_MAX);
    if (d.failed || is_reply)
        return;
    struct buf reply = BUF_INIT(BUF_UNLIMITED);
    encode_number(&reply, REPLY | CONFLICT);
    encode_number(&reply, id);
    gateway_send(node, GATEWAY_TOPIC_READS, from, buf_bytes(&reply));
    buf_done(&reply);
}

void reads_init(struct programs *p)
{
    static const struct gateway_message_events events = { .received = on_message };
    list_init(&p->reads.readings);
    p->reads.changes = mem_map(sizeof(struct changes));
    gateway_listen(p->node, GATEWAY_TOPIC_READS, &events);
}

void reads_done(struct programs *p)
{
    while (!list_empty(&p->reads.readings))
        end_early(LIST_ITEM(list_first(&p->reads.readings), struct reading, in_reads), RUN_CONFLICT);
    p->node->changes = NULL;
    mem_unmap(p->reads.changes, sizeof(struct changes));
}
