/* See claims.h. docs/protocols/gateway.md has the formats of the note and of the answer. */
#include "server/gateway/claims.h"

#include "cluster/gateway/changes.h"
#include "common/memory/alloc.h"
#include "common/memory/release.h"
#include "server/gateway/inner.h"
#include "server/gateway/program/codec.h"
#include "server/request/dispatch.h"
#include "server/types/hash.h"

/* ---- on each shard ---- */

void claims_start(struct gateway *g)
{
    g->changes = mem_map(sizeof(struct changes));
}

void claims_stop(struct gateway *g)
{
    g->node->changes = NULL;
    mem_unmap(g->changes, sizeof(struct changes));
}

/* After a reset of the fence, writes that a read has seen may be lost. */
static const struct changes *current_changes(struct node *node)
{
    struct gateway *g = node_gateway(node);
    uint64_t resets = io_stats(node_io(node))->fence_resets;
    if (!node->changes) {
        uint64_t random;
        clock_random(&random, sizeof(random));
        changes_begin(g->changes, random);
        node->changes = g->changes;
    }
    if (resets != g->noted_resets)
        changes_note_all(g->changes);
    g->noted_resets = resets;
    return g->changes;
}

uint64_t claims_count_here(struct node *node)
{
    return current_changes(node)->count;
}

bool claims_are_served(struct node *node)
{
    return !(node_gates(node) & (GATE_LOADING | GATE_BUSY | GATE_STRONG)) &&
           dispatch_paused(node_dispatch(node)) != PAUSE_ALL;
}

bool claim_holds(struct node *node, const struct claim *claim)
{
    const struct changes *changes = current_changes(node);
    for (size_t at = 0; at + sizeof(struct changes_key) <= claim->keys.n; at += sizeof(struct changes_key)) {
        struct changes_key key;
        memcpy(&key, claim->keys.p + at, sizeof(key));
        if (key.slot >= CLUSTER_SLOTS || !cluster_serves(node_served(node), key.slot) ||
            changes_key_since(changes, key, claim->count))
            return false;
    }
    return ks_now(node_keyspace(node)) <= claim->expires;
}

void read_set_init(struct read_set *set, struct node *node)
{
    (void)current_changes(node); /* The read may remove expired keys. */
    *set = (struct read_set){ .node = node, .keys = BUF_INIT(BUF_UNLIMITED), .expires = INT64_MAX };
}

void read_set_done(struct read_set *set)
{
    buf_done(&set->keys);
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

void read_set_watch(struct read_set *set, struct db *db, struct bytes key, uint64_t hash)
{
    struct changes_key changes_key = { (uint16_t)ks_hash_slot(hash), (uint16_t)hash };
    __builtin_prefetch(&set->node->changes->slots[changes_key.slot]);
    __builtin_prefetch(&set->node->changes->groups[changes_key.group]);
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

enum read_verdict read_set_judge(const struct read_set *set, uint64_t known)
{
    if (set->meets_lock)
        return READ_CONFLICT;
    const struct claim claim = { known, INT64_MAX, buf_bytes(&set->keys) };
    return claim_holds(set->node, &claim) && !set->hides_expired ? READ_UNCHANGED : READ_CHANGED;
}

void read_set_write(const struct read_set *set, enum read_verdict verdict, struct buf *out)
{
    bool fails = verdict >= READ_CONFLICT;
    if (!fails)
        (void)buf_append(out, buf_bytes(&set->keys));
    frame_put_number(out, fails ? 0 : set->keys.n);
    frame_put_number(out, fails ? CHANGES_UNKNOWN : set->node->changes->count);
    frame_put_number(out, (uint64_t)set->expires);
    frame_put_number(out, verdict);
}

/* ---- notes ---- */

void claim_write_note(const struct claim *claim, struct buf *out)
{
    (void)buf_append_char(out, GATEWAY_NOTE_READ);
    encode_number(out, claim->count);
    encode_number(out, (uint64_t)claim->expires);
    encode_string(out, claim->keys);
}

struct claim claim_take_note(struct bytes *note)
{
    struct decoder d = { .rest = bytes_of(note->p + 1, note->n - 1) };
    struct claim claim = { .count = decode_number(&d, UINT64_MAX) };
    claim.expires = (msec_t)decode_number(&d, INT64_MAX);
    claim.keys = decode_string(&d);
    *note = d.rest;
    return claim;
}

/* ---- on the gateway ---- */

void claims_init(struct claims *c, struct node *node)
{
    struct gateway_peer *self = node_gateway(node)->peers[PEER_SELF];
    *c = (struct claims){ .node = node };
    (void)claims_add_shard(c, self, self->known_changes);
}

void claims_done(struct claims *c)
{
    for (unsigned i = 0; i < c->n; i++)
        buf_done(&c->shards[i].keys);
    mem_free(c->shards);
}

unsigned claims_add_shard(struct claims *c, struct gateway_peer *peer, uint64_t known)
{
    enum { AT_ONCE = 4 };
    if (c->n % AT_ONCE == 0)
        c->shards = mem_realloc(c->shards, (c->n + AT_ONCE) * sizeof(*c->shards));
    c->shards[c->n] = (struct claims_shard){
        .peer = peer,
        .known = known,
        .claim.expires = INT64_MAX,
        .keys = BUF_INIT(BUF_UNLIMITED),
    };
    return c->n++;
}

static enum read_verdict decode_answer(struct bytes *answer, struct claim *ret_claim)
{
    if (answer->n < READ_TRAILER_BYTES)
        return READ_CONFLICT;
    answer->n -= READ_TRAILER_BYTES;
    struct bytes trailer = bytes_of(answer->p + answer->n, READ_TRAILER_BYTES);
    uint64_t keys, count, expires, verdict;
    if (!frame_take_number(&trailer, &keys) || !frame_take_number(&trailer, &count) ||
        !frame_take_number(&trailer, &expires) || !frame_take_number(&trailer, &verdict) || keys > answer->n ||
        verdict > READ_TOO_LARGE)
        return READ_CONFLICT;
    answer->n -= keys;
    *ret_claim = (struct claim){ count, (msec_t)expires, bytes_of(answer->p + answer->n, keys) };
    return (enum read_verdict)verdict;
}

enum read_verdict claims_take_answer(struct claims *c, unsigned shard, struct bytes *answer, bool has_read)
{
    struct claims_shard *s = &c->shards[shard];
    struct claim claim = { 0 };
    enum read_verdict verdict = decode_answer(answer, &claim);
    if (verdict >= READ_CONFLICT)
        return verdict;
    s->peer->known_changes = claim.count;
    if (!has_read)
        return verdict;
    c->needs_confirmation |= verdict == READ_CHANGED;
    if (!s->keys.n)
        s->claim.count = claim.count;
    s->claim.expires = claim.expires < s->claim.expires ? claim.expires : s->claim.expires;
    (void)buf_append(&s->keys, claim.keys);
    s->claim.keys = buf_bytes(&s->keys);
    return verdict;
}

static bool holds_here(const struct claims *c)
{
    if (!claims_are_served(c->node))
        return false;
    dispatch_freeze_time(node_dispatch(c->node));
    bool holds = claim_holds(c->node, &c->shards[CLAIMS_HERE].claim);
    dispatch_thaw_time(node_dispatch(c->node));
    return holds;
}

bool claims_confirm(struct claims *c, void (*ask)(void *ctx, unsigned shard, struct bytes note), void *ctx)
{
    if (!c->needs_confirmation)
        return true;
    if (c->shards[CLAIMS_HERE].keys.n && !holds_here(c))
        return false;
    struct buf note = BUF_INIT(BUF_UNLIMITED);
    for (unsigned i = CLAIMS_HERE + 1; i < c->n; i++) {
        if (!c->shards[i].keys.n || i == c->last_reader)
            continue;
        buf_clear(&note);
        claim_write_note(&c->shards[i].claim, &note);
        ask(ctx, i, buf_bytes(&note));
    }
    buf_done(&note);
    return true;
}

bool claims_survive(const struct claims *c)
{
    const struct claims_shard *here = &c->shards[CLAIMS_HERE];
    return !here->keys.n || !changes_all_since(current_changes(c->node), here->claim.count);
}
