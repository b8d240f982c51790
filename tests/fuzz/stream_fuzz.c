/* Streams from outside, and what is then done to them: nodes, IDs, groups and pending entries of arbitrary payloads
 * that were taken as valid must bear every verb of a stream.
 *
 *   byte 0    bits 0-1: the type of the payload; bit 2: the bytes are the entries of a node, to which all around them
 *             that is right is added, so that mutations get past the first checks
 *   bytes 1-2 length of the payload; 0: begin with an empty stream
 *   payload   what follows the type in a DUMP payload, or (bit 2) a node's listpack without header and end
 *   the rest  operations */
#include <stdlib.h>

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/buf.h"
#include "server/persist/rdb_format.h"
#include "server/persist/rdb_load.h"
#include "server/types/stream.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

#define NOW ((msec_t)1800000000000)
enum { DIGEST = 20, OPERATIONS_MAX = 48, FIELDS_MAX = 3 };

static const struct types_limits limits = { .stream_node_max_bytes = 256, .stream_node_max_entries = 5 };
static const struct ks_config config = { .maxmemory_policy = POLICY_NOEVICTION };

/* ---- the input ---- */

struct input {
    const uint8_t *p, *end;
};

static uint8_t take_byte(struct input *in)
{
    return in->p < in->end ? *in->p++ : 0;
}

static struct bytes take_bytes(struct input *in, size_t n)
{
    size_t left = (size_t)(in->end - in->p);
    n = n < left ? n : left;
    in->p += n;
    return bytes_of(in->p - n, n);
}

static uint64_t take_u64(struct input *in)
{
    uint64_t v = 0;
    struct bytes b = take_bytes(in, sizeof v);
    if (b.n)
        memcpy(&v, b.p, b.n);
    return v;
}

/* ---- what must hold ---- */

static uint64_t walk(const struct stream *s, bool reverse, struct stream_id *ret_first)
{
    struct stream_walk w;
    struct stream_id last = { 0 };
    uint64_t n = 0;
    stream_walk_begin(&w, s, STREAM_ID_MIN, STREAM_ID_MAX, reverse);
    for (; stream_walk_next(&w); n++, last = w.id) {
        ASSERT(w.fields > 0 && stream_id_cmp(w.id, s->last) <= 0);
        ASSERT(n == 0 || (reverse ? stream_id_cmp(w.id, last) < 0 : stream_id_cmp(w.id, last) > 0));
        if (n == 0)
            *ret_first = w.id;
        for (uint32_t i = 0; i < w.fields; i++) {
            struct element field, value;
            char scratch[ELEMENT_SCRATCH];
            stream_walk_field(&w, &field, &value);
            ASSERT(element_text(&field, scratch).n + element_text(&value, scratch).n < LP_MAX);
        }
    }
    return n;
}

static void check_entries(const struct stream *s)
{
    struct stream_id first = { 0 }, last = { 0 }, told;
    ASSERT(walk(s, false, &first) == s->length && stream_id_cmp(first, s->first) == 0);
    ASSERT(walk(s, true, &last) == s->length);
    ASSERT(stream_last_valid(s, &told) == (s->length > 0));
    ASSERT(s->length == 0 || (stream_id_cmp(told, last) == 0 && stream_has(s, first) && stream_has(s, last)));
    size_t bytes = 0;
    for (struct id_at at = id_tree_first(&s->nodes); at.leaf; id_at_next(&at))
        bytes += stream_node_memory(id_at_value(at));
    ASSERT(bytes == s->node_bytes);
}

static void check_group(const struct stream *s, const struct stream_group *g)
{
    size_t n;
    int64_t lag;
    uint64_t owned = 0;
    struct stream_consumer **consumers = stream_consumers_sorted(g, &n);
    for (size_t i = 0; i < n; i++) {
        for (struct id_at at = id_tree_first(&consumers[i]->pending); at.leaf; id_at_next(&at), owned++) {
            const struct stream_pending *p = id_at_value(at);
            ASSERT(p->consumer == consumers[i] && id_tree_find(&g->pending, id_at_id(at)) == p);
        }
    }
    mem_free(consumers);
    ASSERT(owned == g->pending.count);
    (void)stream_group_lag(s, g, &lag);
    (void)stream_entries_read(s, g->last);
}

static void check(const struct stream *s)
{
    size_t n;
    check_entries(s);
    struct stream_group **groups = stream_groups_sorted(s, &n);
    ASSERT(n == s->groups.count);
    for (size_t i = 0; i < n; i++)
        check_group(s, groups[i]);
    mem_free(groups);
}

/* ---- operations ---- */

/* An ID of an entry, or beside one, or any. */
static struct stream_id pick_id(const struct stream *s, struct input *in)
{
    uint8_t how = take_byte(in);
    struct stream_walk w = { .id = s->last };
    if (how < 16)
        return how & 1 ? STREAM_ID_MIN : STREAM_ID_MAX;
    if (how < 32)
        return (struct stream_id){ take_u64(in), take_u64(in) };
    stream_walk_begin(&w, s, STREAM_ID_MIN, STREAM_ID_MAX, how & 1);
    for (unsigned i = how >> 3; i > 0 && stream_walk_next(&w); i--)
        ;
    if ((how & 6) == 2)
        (void)stream_id_next(&w.id);
    else if ((how & 6) == 4)
        (void)stream_id_prev(&w.id);
    return w.id;
}

static void append(struct stream *s, struct input *in)
{
    struct bytes fields[2 * FIELDS_MAX];
    struct stream_id id = s->last;
    uint8_t how = take_byte(in);
    uint64_t length = s->length;
    int n = 2 * (1 + how % FIELDS_MAX);
    for (int i = 0; i < n; i++)
        fields[i] = take_bytes(in, take_byte(in) % 24);
    if (how & 64)
        id = (struct stream_id){ take_u64(in), take_u64(in) };
    else if (!stream_id_next(&id))
        return;
    if (stream_id_cmp(id, s->last) <= 0)
        return;
    ASSERT(stream_append(s, id, fields, n, &limits) == STREAM_ADDED);
    ASSERT(s->length == length + 1 && stream_has(s, id));
}

static void delete(struct stream *s, struct input *in)
{
    struct stream_id id = pick_id(s, in);
    bool there = stream_has(s, id);
    ASSERT(stream_delete(s, id) == there && !stream_has(s, id));
}

static void trim(struct stream *s, struct input *in)
{
    uint8_t how = take_byte(in);
    struct stream_trim t = { .by = how & 1 ? STREAM_TRIM_MAXLEN : STREAM_TRIM_MINID, .approximate = how & 2 };
    uint64_t length = s->length;
    t.maxlen = s->length * (how >> 4) / 16;
    t.minid = pick_id(s, in);
    t.limit = t.approximate && how & 4 ? 1 + how / 8 : 0;
    uint64_t removed = stream_trim(s, &t);
    ASSERT(s->length == length - removed);
    ASSERT(t.approximate || t.by == STREAM_TRIM_MINID || s->length <= t.maxlen);
}

static void range(const struct stream *s, struct input *in)
{
    struct stream_id from = pick_id(s, in), to = pick_id(s, in);
    uint64_t there = 0, back = 0;
    struct stream_walk w;
    for (stream_walk_begin(&w, s, from, to, false); stream_walk_next(&w); there++)
        ASSERT(stream_id_cmp(w.id, from) >= 0 && stream_id_cmp(w.id, to) <= 0);
    for (stream_walk_begin(&w, s, from, to, true); stream_walk_next(&w); back++)
        ;
    ASSERT(there == back);
}

static struct stream_group *pick_group(const struct stream *s, struct input *in)
{
    size_t n;
    struct stream_group **groups = stream_groups_sorted(s, &n), *g = n ? groups[take_byte(in) % n] : NULL;
    mem_free(groups);
    return g;
}

static struct stream_consumer *pick_consumer(const struct stream_group *g, struct input *in)
{
    size_t n;
    struct stream_consumer **all = stream_consumers_sorted(g, &n), *c = n ? all[take_byte(in) % n] : NULL;
    mem_free(all);
    return c;
}

static void change_groups(struct stream *s, struct input *in)
{
    uint8_t how = take_byte(in);
    struct bytes name = take_bytes(in, how >> 4);
    struct stream_group *g = pick_group(s, in);
    if (how & 1) {
        bool is_new = stream_group_find(s, name) == NULL;
        ASSERT((stream_group_add(s, name, pick_id(s, in), STREAM_READ_UNKNOWN) != NULL) == is_new);
    } else if (how & 2) {
        if (g)
            stream_free(stream_of(stream_cut_group(s, g)));
    } else if (g) {
        (void)stream_consumer_add(g, name, NOW);
    }
}

/* XREADGROUP, XCLAIM, XACK, XGROUP DELCONSUMER. */
static void consume(struct stream *s, struct input *in)
{
    uint8_t how = take_byte(in);
    struct stream_group *g = pick_group(s, in);
    struct stream_consumer *c = g ? pick_consumer(g, in) : NULL;
    if (!c)
        return;
    struct stream_id id = pick_id(s, in);
    if (how % 8 == 0) {
        uint64_t had = c->pending.count;
        ASSERT(stream_consumer_remove(g, c) == had);
    } else if (how % 8 < 3) {
        bool pending = id_tree_find(&g->pending, id) != NULL;
        ASSERT(stream_acknowledge(g, id) == pending);
    } else {
        ASSERT(stream_pend(g, c, id)->consumer == c);
        if (how & 8 && stream_id_cmp(id, g->last) > 0)
            stream_group_advance(s, g, id);
    }
}

static void operate(struct stream *s, struct input *in)
{
    static void (*const changes[])(struct stream *, struct input *) = { append, append, delete,
                                                                        trim,   change_groups, consume };
    for (unsigned i = 0; in->p < in->end && i < OPERATIONS_MAX; i++) {
        uint8_t op = take_byte(in) % 8;
        if (op < sizeof(changes) / sizeof(*changes))
            changes[op](s, in);
        else
            range(s, in);
        check(s);
    }
}

/* ---- payloads ---- */

static void put_length(struct buf *b, uint64_t n)
{
    uint64_t v = __builtin_bswap64(n);
    (void)buf_append_char(b, (char)0x81); /* eight bytes of length */
    (void)buf_append(b, bytes_of(&v, sizeof v));
}

/* A stream of one node whose listpack has these entries. */
static void put_node(struct buf *b, struct bytes entries)
{
    uint32_t total = (uint32_t)(LP_EMPTY + entries.n);
    uint64_t master[2] = { __builtin_bswap64(5), __builtin_bswap64(1) };
    int64_t count = 0;
    uint8_t *lp = malloc(total);
    struct lp_facts facts;
    ASSERT(lp != NULL);
    memcpy(lp, &total, sizeof total);
    memset(lp + 4, 0xFF, 2); /* count unknown */
    if (entries.n)
        memcpy(lp + LP_HEADER, entries.p, entries.n);
    lp[total - 1] = LP_END;
    if (lp_validate(bytes_of(lp, total), &facts) && facts.count)
        (void)lp_get_i64(lp_begin(lp), &count);
    put_length(b, 1);
    put_length(b, sizeof master);
    (void)buf_append(b, bytes_of(master, sizeof master));
    put_length(b, total);
    (void)buf_append(b, bytes_of(lp, total));
    free(lp);
    put_length(b, (uint64_t)count);
    put_length(b, UINT64_MAX / 2); /* the last ID */
    put_length(b, 0);
}

static void put_totals(struct buf *b, unsigned type)
{
    for (int i = 0; type != RDB_STREAM_LISTPACKS && i < 5; i++)
        put_length(b, 9); /* first and highest deleted ID, entries added */
    put_length(b, 0);     /* groups */
    for (int i = 0; type == RDB_STREAM_LISTPACKS_5 && i < 5; i++)
        put_length(b, 0); /* producers, and figures of them */
}

static struct entry *load(struct db *db, uint8_t how, struct bytes payload)
{
    static const uint8_t types[] = { RDB_STREAM_LISTPACKS, RDB_STREAM_LISTPACKS_2, RDB_STREAM_LISTPACKS_3,
                                     RDB_STREAM_LISTPACKS_5 };
    struct buf body = BUF_INIT(BUF_UNLIMITED);
    struct rdb_value v;
    struct rdb_error error = { 0 };
    uint8_t type = types[how & 3];
    if (payload.n == 0)
        return ks_add_object(db, BYTES("a"), TYPE_STREAM, ENC_STREAM, stream_new());
    (void)buf_append_char(&body, (char)type);
    if (how & 4) {
        put_node(&body, payload);
        put_totals(&body, type);
    } else {
        (void)buf_append(&body, payload);
    }
    bool loaded = rdb_dump_load(buf_bytes(&body), RDB_VERSION, &limits, &v, &error);
    buf_done(&body);
    return loaded ? rdb_value_store(&v, db, BYTES("a"), NO_EXPIRE) : NULL;
}

/* ---- copies ---- */

static void check_same(struct stream *s, const unsigned char digest[DIGEST])
{
    unsigned char other[DIGEST] = { 0 };
    check(s);
    stream_value_ops.digest(s, ENC_STREAM, other);
    ASSERT(memcmp(digest, other, DIGEST) == 0);
    (void)stream_value_ops.memory(s, ENC_STREAM, 0);
}

/* A copy and what is saved and loaded are the same stream. */
static void check_copies(struct db *db, const struct entry *e)
{
    struct stream *s = entry_object(e), *copy;
    struct buf payload = BUF_INIT(BUF_UNLIMITED);
    struct rdb_value v;
    struct rdb_error error = { 0 };
    struct bytes body;
    unsigned char digest[DIGEST] = { 0 };
    stream_value_ops.digest(s, ENC_STREAM, digest);
    copy = stream_value_ops.copy(s, ENC_STREAM);
    check_same(copy, digest);
    while (!stream_value_ops.free_some(copy, ENC_STREAM, 1))
        ;
    ASSERT(rdb_dump(e, true, &payload) == 0);
    ASSERT(rdb_dump_check(buf_bytes(&payload), false, &body));
    ASSERT(rdb_dump_load(body, RDB_VERSION, &limits, &v, &error));
    check_same(entry_object(rdb_value_store(&v, db, BYTES("b"), NO_EXPIRE)), digest);
    buf_done(&payload);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct ks_hooks hooks = { 0 };
    struct input in = { data, data + size };
    uint8_t how = take_byte(&in);
    size_t n = take_byte(&in);
    n |= (size_t)take_byte(&in) << 8;
    struct keyspace *ks = ks_new(1, &config, &hooks);
    ks_set_now(ks, NOW);
    struct db *db = ks_db(ks, 0);
    struct entry *e = load(db, how, take_bytes(&in, n));
    if (e) {
        check(entry_object(e));
        operate(entry_object(e), &in);
        check_copies(db, e);
    }
    ks_free(ks);
    return 0;
}
