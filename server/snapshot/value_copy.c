/* Large values in pieces (see value_copy.h).
 *
 * Hashes, sets, sorted sets and strings: a write whose result for an element depends only on that element is forwarded
 * unchanged. It keeps the copied elements correct, and the others are overwritten when the walk reaches them.
 * Lists: the target holds a prefix of the list, so pushes and pops are applied only as far as they affect the prefix.
 * Streams: the groups go first, as a RESTORE of a stream without entries, because no command can set a consumer's idle
 * time or create the pending entry of a deleted message. The target then holds the entries up to an ID. Trimming, the
 * groups' positions and claims of entries that the target did not have yet are applied after the last entry. */
#include "server/snapshot/value_copy.h"

#include "common/memory/alloc.h"
#include "common/hash.h"
#include "common/num.h"
#include "server/base/effect.h"
#include "server/keyspace/slots.h"
#include "server/persist/rdb_format.h"
#include "server/persist/rdb_load.h"
#include "server/types/hash.h"
#include "server/types/list.h"
#include "server/types/set.h"
#include "server/types/stream.h"
#include "server/types/zset.h"

enum { PIECE_ARGS = 256, PIECE_BYTES = 16 * 1024, PIECE_SCANS = 256, PIECE_ENTRIES = 64, STRING_PIECE = 64 * 1024 };
enum { RESTORED_PENDING = 10000 }; /* pending entries in the first piece of a stream */

void value_copy_init(struct value_copy *v, struct writer *out)
{
    *v = (struct value_copy){ .out = out, .stream.groups = BUF_INIT(BUF_UNLIMITED) };
    writer_buf_init(&v->args, 2);
    writer_buf_init(&v->after, 2);
}

void value_copy_done(struct value_copy *v)
{
    writer_buf_done(&v->args);
    writer_buf_done(&v->after);
    buf_done(&v->stream.groups);
}

void value_copy_begin(struct value_copy *v, enum value_type type)
{
    v->type = type;
    v->at = v->length = 0;
    v->begun = v->stream.in_groups = false;
    v->stream.next = STREAM_ID_MIN;
    v->stream.claims_from = STREAM_ID_MAX;
    v->stream.group_at = 0;
    buf_clear(&v->stream.groups);
}

/* ---- commands ---- */

static void put_element(struct writer *w, const struct element *e)
{
    char scratch[ELEMENT_SCRATCH];
    resp_bulk(w, element_text(e, scratch));
}

static void put_id(struct writer *w, struct stream_id id)
{
    char text[2 * NUM_I64_MAX + 1];
    size_t n = num_format_u64(text, id.ms);
    text[n++] = '-';
    resp_bulk(w, bytes_of(text, n + num_format_u64(text + n, id.seq)));
}

/* Begins a command that has `more` arguments after the key. */
static void put_head(struct writer *w, const char *name, struct bytes key, int64_t more)
{
    resp_array(w, 2 + more);
    resp_bulk_str(w, name);
    resp_bulk(w, key);
}

static void add_arg(struct value_copy *v, const struct element *e)
{
    put_element(&v->args.w, e);
    v->args_n++;
}

static bool piece_is_full(struct value_copy *v)
{
    return v->args_n >= PIECE_ARGS || writer_buf_bytes(&v->args).n >= PIECE_BYTES;
}

static void send_piece(struct value_copy *v, const char *name, struct bytes key)
{
    if (v->args_n == 0)
        return;
    put_head(v->out, name, key, v->args_n);
    writer_append(v->out, writer_buf_bytes(&v->args));
    if (writer_buf_bytes(&v->after).n)
        writer_append(v->out, writer_buf_bytes(&v->after));
    writer_buf_reset(&v->args);
    writer_buf_reset(&v->after);
    v->args_n = 0;
}

/* ---- hashes, sets and sorted sets ---- */

/* One step of a scan visits a whole bucket, which can hold many megabytes. Large elements are therefore sent one at a
 * time, in the order of their positions in the scan, and the cursor stops behind each. The small elements of that
 * bucket may be sent again, which is harmless. */
struct scan {
    struct value_copy *v;
    const struct entry *entry;
    uint64_t large_at; /* the lowest position of a large element that is not sent yet, or NO_POSITION */
    bool sends_large;  /* This is the second pass, which sends only what is at that position. */
};

#define NO_POSITION UINT64_MAX

static size_t text_bytes(const struct element *e)
{
    return e->s.p ? e->s.n : 0;
}

static bool sends_now(struct scan *s, const struct element *name, size_t bytes)
{
    if (bytes < PIECE_BYTES || entry_encoding(s->entry) == ENC_LISTPACK ||
        entry_encoding(s->entry) == ENC_LISTPACK_TIMES)
        return !s->sends_large;
    char scratch[ELEMENT_SCRATCH];
    uint64_t position = hash_bytes(element_text(name, scratch)) >> (64 - TABLE_CURSOR_BITS);
    if (position >= s->v->at && position < s->large_at)
        s->large_at = position;
    return s->sends_large && position == s->large_at;
}

static void visit_field(void *ctx, const struct element *field, const struct element *value)
{
    struct scan *s = ctx;
    if (!sends_now(s, field, text_bytes(field) + text_bytes(value)))
        return;
    struct value_ref hash = entry_collection(s->entry);
    char scratch[ELEMENT_SCRATCH];
    msec_t at;
    add_arg(s->v, field);
    add_arg(s->v, value);
    if (!hash_has_times(hash) || !hash_get_time(&hash, element_text(field, scratch), &at) || at == HASH_NO_TIME)
        return;
    struct writer *w = &s->v->after.w;
    put_head(w, "HPEXPIREAT", entry_key(s->entry), 4);
    resp_bulk_i64(w, at);
    resp_bulk_str(w, "FIELDS");
    resp_bulk_i64(w, 1);
    put_element(w, field);
}

static void visit_member(void *ctx, const struct element *member)
{
    struct scan *s = ctx;
    if (sends_now(s, member, text_bytes(member)))
        add_arg(s->v, member);
}

static void visit_scored(void *ctx, const struct element *member, double score)
{
    struct scan *s = ctx;
    char text[NUM_DOUBLE_MAX];
    if (!sends_now(s, member, text_bytes(member)))
        return;
    add_arg(s->v, &(struct element){ .s = bytes_of(text, num_format_double(text, score)) });
    add_arg(s->v, member);
}

static uint64_t scan_bucket(struct scan *s)
{
    struct value_ref ref = entry_collection(s->entry);
    if (s->v->type == TYPE_HASH)
        return hash_scan(ref, s->v->at, visit_field, s);
    if (s->v->type == TYPE_SET)
        return set_scan(ref, s->v->at, visit_member, s);
    return zset_scan(ref, s->v->at, visit_scored, s);
}

/* Returns the next cursor. */
static uint64_t scan_step(struct value_copy *v, const struct entry *e)
{
    struct scan s = { v, e, NO_POSITION, false };
    uint64_t next = scan_bucket(&s);
    if (s.large_at == NO_POSITION)
        return next;
    s.sends_large = true;
    (void)scan_bucket(&s);
    return s.large_at + 1;
}

/* The target applies the number to the key of the next command. */
static void announce_elements(struct value_copy *v, const struct entry *e)
{
    enum { ANNOUNCED_MIN = 4 * PIECE_ARGS }; /* A smaller table grows only a few times anyway. */
    uint64_t n = value_ops(v->type)->elements(entry_object(e), entry_encoding(e));
    if (!v->announces || n < ANNOUNCED_MIN)
        return;
    char text[NUM_I64_MAX];
    resp_request(v->out, 5,
                 (struct bytes[]){ BYTES("CLUSTER"), BYTES("SYNCSLOTS"), BYTES("CAPA"), BYTES("ouro-elements"),
                                   bytes_of(text, num_format_u64(text, n)) });
}

static bool table_piece(struct value_copy *v, const struct entry *e)
{
    int scans = 0;
    do {
        v->at = scan_step(v, e);
    } while (v->at && !piece_is_full(v) && ++scans < PIECE_SCANS);
    if (!v->begun && v->args_n > 0) {
        announce_elements(v, e);
        v->begun = true;
    }
    send_piece(v, v->type == TYPE_HASH ? "HSET" : v->type == TYPE_SET ? "SADD" : "ZADD", entry_key(e));
    return v->at == 0;
}

/* ---- strings ---- */

static void put_range(struct value_copy *v, struct bytes key, struct bytes text, size_t from, size_t n)
{
    put_head(v->out, "SETRANGE", key, 2);
    resp_bulk_i64(v->out, (int64_t)from);
    resp_bulk(v->out, bytes_of(text.p + from, n));
}

/* The last byte goes first, so that the target allocates the string once. */
static bool string_piece(struct value_copy *v, const struct entry *e)
{
    char scratch[24];
    struct bytes text = entry_string(e, scratch);
    size_t n = text.n - v->at < STRING_PIECE ? text.n - v->at : STRING_PIECE;
    if (!v->begun)
        put_range(v, entry_key(e), text, text.n - 1, 1);
    v->begun = true;
    put_range(v, entry_key(e), text, v->at, n);
    v->at += n;
    return v->at == text.n;
}

/* ---- lists ---- */

static bool list_piece(struct value_copy *v, const struct entry *e)
{
    struct list_walk walk;
    struct element element;
    v->length = list_count(entry_collection(e));
    if (v->at >= v->length)
        return true;
    list_walk_begin(&walk, entry_collection(e), v->at, false);
    for (; !piece_is_full(v) && list_walk_next(&walk, &element); v->at++)
        add_arg(v, &element);
    send_piece(v, "RPUSH", entry_key(e));
    return v->at == v->length;
}

static void list_popped(struct value_copy *v, struct bytes key, enum list_end end, uint64_t n)
{
    n = n < v->length ? n : v->length;
    v->length -= n;
    uint64_t copied = end == LIST_HEAD ? (n < v->at ? n : v->at) : v->at > v->length ? v->at - v->length : 0;
    if (copied == 0)
        return;
    v->at -= copied;
    put_head(v->out, end == LIST_HEAD ? "LPOP" : "RPOP", key, 1);
    resp_bulk_i64(v->out, (int64_t)copied);
}

static bool list_trimmed(struct value_copy *v, const struct effect *fx)
{
    int64_t start, stop, length = (int64_t)v->length;
    if (!num_parse_i64(fx->argv[2], &start) || !num_parse_i64(fx->argv[3], &stop))
        return false;
    start += start < 0 ? length : 0;
    stop += stop < 0 ? length : 0;
    if (stop < length - 1)
        list_popped(v, fx->argv[1], LIST_TAIL, stop < 0 ? v->length : (uint64_t)(length - 1 - stop));
    if (start > 0)
        list_popped(v, fx->argv[1], LIST_HEAD, (uint64_t)start);
    return true;
}

/* The moved element is not part of the request, so it cannot be added to the prefix. */
static bool list_moved(struct value_copy *v, const struct effect *fx, int key_at)
{
    bool left = fx->argc == 5 ? bytes_is(fx->argv[2 + key_at], "left") : key_at == 2;
    if (key_at == 1)
        list_popped(v, fx->argv[1], left ? LIST_HEAD : LIST_TAIL, 1);
    else
        v->length++;
    return key_at == 1 || !left;
}

/* ouro-slots links this file without the command table, so it cannot call command_is. */
static bool is_one_of(const struct effect *fx, const char *const *names)
{
    while (*names && (fx->cmd->parent || strcmp(fx->cmd->row->name, *names) != 0))
        names++;
    return *names != NULL;
}

#define IS_ONE_OF(fx, ...) is_one_of(fx, (const char *const[]){ __VA_ARGS__, NULL })

static bool list_follow(struct value_copy *v, const struct effect *fx, int key_at)
{
    int64_t n = 1;
    if (IS_ONE_OF(fx, "lpush", "lpushx", "rpush", "rpushx")) {
        v->length += (uint64_t)fx->argc - 2;
        if (v->at && IS_ONE_OF(fx, "lpush", "lpushx")) {
            v->at += (uint64_t)fx->argc - 2;
            resp_request(v->out, fx->argc, fx->argv);
        }
        return true;
    }
    if (IS_ONE_OF(fx, "lpop", "rpop") && (fx->argc == 2 || num_parse_i64(fx->argv[2], &n))) {
        list_popped(v, fx->argv[1], IS_ONE_OF(fx, "lpop") ? LIST_HEAD : LIST_TAIL, (uint64_t)n);
        return true;
    }
    if (IS_ONE_OF(fx, "lmove", "rpoplpush"))
        return list_moved(v, fx, key_at);
    return IS_ONE_OF(fx, "ltrim") && list_trimmed(v, fx);
}

/* ---- streams ---- */

static void claim_later(struct value_copy *v, struct stream_id id)
{
    if (stream_id_cmp(id, v->stream.claims_from) < 0)
        v->stream.claims_from = id;
}

/* A propagated XCLAIM names one entry, as "ms-seq". It has no effect on a target that does not have the entry yet. */
static void note_claim(struct value_copy *v, struct bytes text)
{
    const char *dash = memchr(text.p, '-', text.n);
    size_t n = dash ? (size_t)(dash - text.p) : 0;
    struct stream_id id;
    if (!dash || !num_parse_u64(bytes_of(text.p, n), &id.ms) ||
        !num_parse_u64(bytes_of(dash + 1, text.n - n - 1), &id.seq))
        id = v->stream.next;
    if (stream_id_cmp(id, v->stream.next) >= 0)
        claim_later(v, id);
}

/* Copies the consumers, and as many of the oldest pending entries as *room allows. */
static void copy_group(struct value_copy *v, const struct stream *s, const struct stream_group *from, struct stream *to,
                       size_t *room)
{
    struct stream_group *g = stream_group_add(to, stream_name_bytes(from->name), STREAM_ID_MIN, STREAM_READ_UNKNOWN);
    size_t n;
    struct stream_consumer **consumers = stream_consumers_sorted(from, &n);
    for (size_t i = 0; i < n; i++) {
        const struct stream_consumer *c = consumers[i];
        stream_consumer_add(g, stream_name_bytes(c->name), c->seen)->active = c->active;
    }
    mem_free(consumers);
    struct id_at at = id_tree_first(&from->pending);
    for (; at.leaf && (*room || v->keeps_pending); id_at_next(&at)) {
        if (!*room && stream_has(s, id_at_id(at))) {
            claim_later(v, id_at_id(at));
            continue;
        }
        *room -= *room > 0;
        const struct stream_pending *p = id_at_value(at);
        struct stream_consumer *consumer = stream_consumer_find(g, stream_name_bytes(p->consumer->name));
        struct stream_pending *copy = stream_pend(g, consumer, id_at_id(at));
        stream_delivered(g, id_at_id(at), copy, p->delivered);
        copy->deliveries = p->deliveries;
    }
    if (at.leaf)
        claim_later(v, id_at_id(at));
}

/* Without RESTORE, the consumers' idle times and the pending entries of deleted messages are not copied. */
static void create_groups(struct value_copy *v, struct bytes key, const struct stream *s)
{
    const struct bytes xgroup = BYTES("XGROUP"), create = BYTES("CREATE"), zero = BYTES("0");
    resp_request(v->out, 6, (struct bytes[]){ xgroup, create, key, BYTES("temporary"), zero, BYTES("MKSTREAM") });
    resp_request(v->out, 4, (struct bytes[]){ xgroup, BYTES("DESTROY"), key, BYTES("temporary") });
    size_t groups_n, n;
    struct stream_group **groups = stream_groups_sorted(s, &groups_n);
    for (size_t i = 0; i < groups_n; i++) {
        struct bytes group = stream_name_bytes(groups[i]->name);
        struct stream_consumer **consumers = stream_consumers_sorted(groups[i], &n);
        resp_request(v->out, 5, (struct bytes[]){ xgroup, create, key, group, zero });
        for (size_t k = 0; k < n; k++) {
            struct bytes name = stream_name_bytes(consumers[k]->name);
            resp_request(v->out, 5, (struct bytes[]){ xgroup, BYTES("CREATECONSUMER"), key, group, name });
        }
        mem_free(consumers);
    }
    mem_free(groups);
    claim_later(v, STREAM_ID_MIN);
}

static void put_groups(struct value_copy *v, struct bytes key, const struct stream *s)
{
    struct stream *empty = stream_new();
    struct buf payload = BUF_INIT(BUF_UNLIMITED);
    size_t n, room = RESTORED_PENDING;
    struct stream_group **groups = stream_groups_sorted(s, &n);
    for (size_t i = 0; i < n; i++)
        copy_group(v, s, groups[i], empty, &room);
    mem_free(groups);
    (void)rdb_dump_stream(empty, &payload);
    resp_request(v->out, 4, (struct bytes[]){ BYTES("RESTORE"), key, BYTES("0"), buf_bytes(&payload) });
    buf_done(&payload);
    stream_free(empty);
}

/* Returns true after the last entry. */
static bool put_entries(struct value_copy *v, struct bytes key, const struct stream *s)
{
    struct stream_walk walk;
    size_t bytes = 0;
    stream_walk_begin(&walk, s, v->stream.next, STREAM_ID_MAX, false);
    for (int n = 0; n < PIECE_ENTRIES && bytes < PIECE_BYTES; n++) {
        if (!stream_walk_next(&walk))
            return true;
        put_head(v->out, "XADD", key, 1 + 2 * (int64_t)walk.fields);
        put_id(v->out, walk.id);
        for (uint32_t i = 0; i < walk.fields; i++) {
            struct element field, value;
            stream_walk_field(&walk, &field, &value);
            put_element(v->out, &field);
            put_element(v->out, &value);
            bytes += value.s.p ? value.s.n : 0;
        }
        v->stream.next = walk.id;
        if (!stream_id_next(&v->stream.next))
            return true;
    }
    return false;
}

static void put_stream_state(struct value_copy *v, struct bytes key, const struct stream *s)
{
    struct writer *w = v->out;
    put_head(w, "XTRIM", key, 2);
    resp_bulk_str(w, s->length ? "MINID" : "MAXLEN");
    if (s->length)
        put_id(w, s->first);
    else
        resp_bulk_i64(w, 0);
    put_head(w, "XSETID", key, 5);
    put_id(w, s->last);
    resp_bulk_str(w, "ENTRIESADDED");
    resp_bulk_i64(w, (int64_t)s->entries_added);
    resp_bulk_str(w, "MAXDELETEDID");
    put_id(w, s->max_deleted);
}

static void put_position(struct value_copy *v, struct bytes key, const struct stream_group *g)
{
    struct writer *w = v->out;
    struct bytes name = stream_name_bytes(g->name);
    put_head(w, "XGROUP", BYTES("SETID"), 5);
    resp_bulk(w, key);
    resp_bulk(w, name);
    put_id(w, g->last);
    resp_bulk_str(w, "ENTRIESREAD");
    resp_bulk_i64(w, g->entries_read);
    (void)buf_append(&v->stream.groups, bytes_of(&name.n, sizeof(name.n)));
    (void)buf_append(&v->stream.groups, name);
}

/* Returns true after the group's last pending entry. XCLAIM would remove the pending entry of a deleted message. */
static bool put_pending(struct value_copy *v, struct bytes key, const struct stream *s, const struct stream_group *g)
{
    struct writer *w = v->out;
    struct id_at at = id_tree_ge(&g->pending, v->stream.next);
    for (int n = 0; at.leaf && n < PIECE_ENTRIES; n++, id_at_next(&at)) {
        const struct stream_pending *p = id_at_value(at);
        if (!stream_has(s, id_at_id(at)))
            continue;
        put_head(w, "XCLAIM", key, 10);
        resp_bulk(w, stream_name_bytes(g->name));
        resp_bulk(w, stream_name_bytes(p->consumer->name));
        resp_bulk_i64(w, 0);
        put_id(w, id_at_id(at));
        resp_bulk_str(w, "TIME");
        resp_bulk_i64(w, p->delivered);
        resp_bulk_str(w, "RETRYCOUNT");
        resp_bulk_i64(w, (int64_t)p->deliveries);
        resp_bulk_str(w, "JUSTID");
        resp_bulk_str(w, "FORCE");
    }
    v->stream.next = at.leaf ? id_at_id(at) : STREAM_ID_MIN;
    return !at.leaf;
}

static bool stream_piece(struct value_copy *v, const struct entry *e)
{
    const struct stream *s = stream_of(entry_collection(e));
    struct buf *names = &v->stream.groups;
    size_t n;
    if (!v->begun) {
        (v->no_restore ? create_groups : put_groups)(v, entry_key(e), s);
        v->begun = true;
    } else if (v->stream.in_groups) {
        memcpy(&n, names->p + v->stream.group_at, sizeof(n));
        const struct stream_group *g = stream_group_find(s, bytes_of(names->p + v->stream.group_at + sizeof(n), n));
        if (!g || put_pending(v, entry_key(e), s, g)) {
            v->stream.group_at += sizeof(n) + n;
            v->stream.next = v->stream.claims_from;
        }
    } else if (put_entries(v, entry_key(e), s)) {
        put_stream_state(v, entry_key(e), s);
        struct stream_group **groups = stream_groups_sorted(s, &n);
        for (size_t i = 0; i < n; i++)
            put_position(v, entry_key(e), groups[i]);
        mem_free(groups);
        v->stream.in_groups = true;
        v->stream.next = v->stream.claims_from;
    }
    return v->stream.in_groups && v->stream.group_at == names->n;
}

/* ---- JSON documents, which are sent in one piece ---- */

static bool json_piece(struct value_copy *v, const struct entry *e)
{
    char scratch[ELEMENT_SCRATCH];
    struct buf payload = BUF_INIT(BUF_IF_ANY);
    bool restores = !v->no_restore && rdb_dump_timeless(e, RDB_VERSION, false, &payload) == 0;
    put_head(v->out, restores ? "RESTORE" : "JSON.SET", entry_key(e), 2);
    resp_bulk_str(v->out, restores ? "0" : "$");
    resp_bulk(v->out, restores ? buf_bytes(&payload) : entry_string(e, scratch));
    buf_done(&payload);
    return true;
}

/* ---- any type ---- */

static bool put_piece(struct value_copy *v, const struct entry *e)
{
    switch (v->type) {
    case TYPE_STRING: return string_piece(v, e);
    case TYPE_LIST: return list_piece(v, e);
    case TYPE_SET:
    case TYPE_ZSET:
    case TYPE_HASH: return table_piece(v, e);
    case TYPE_STREAM: return stream_piece(v, e);
    case TYPE_JSON: return json_piece(v, e);
    case TYPES_N: break;
    }
    PANIC("a value without a type");
}

bool value_copy_piece(struct value_copy *v, const struct entry *e)
{
    bool last = put_piece(v, e);
    if (last && entry_expire(e) != NO_EXPIRE) {
        put_head(v->out, "PEXPIREAT", entry_key(e), 1);
        resp_bulk_i64(v->out, entry_expire(e));
    }
    return last;
}

/* Later pieces include the result of these writes. */
static bool comes_later(const struct value_copy *v, const struct effect *fx)
{
    return IS_ONE_OF(fx, "pexpireat", "persist") || (v->type == TYPE_STRING && IS_ONE_OF(fx, "append")) ||
           (v->type == TYPE_STREAM && !v->stream.in_groups && IS_ONE_OF(fx, "xadd", "xtrim"));
}

static bool is_forwarded(const struct value_copy *v, const struct effect *fx)
{
    switch (v->type) {
    case TYPE_STRING:
        return IS_ONE_OF(fx, "setrange", "setbit");
    case TYPE_SET:
        return IS_ONE_OF(fx, "sadd", "srem");
    case TYPE_ZSET:
        return IS_ONE_OF(fx, "zadd", "zincrby", "zrem");
    case TYPE_HASH:
        return IS_ONE_OF(fx, "hset", "hmset", "hsetnx", "hdel", "hincrby", "hsetex", "hpexpireat", "hpersist");
    case TYPE_STREAM:
        return IS_ONE_OF(fx, "xadd", "xtrim", "xdel", "xack", "xclaim") ||
               (fx->cmd->parent && strcmp(fx->cmd->parent->row->name, "xgroup") == 0);
    case TYPE_LIST:
    case TYPE_JSON:
    case TYPES_N:
        break;
    }
    return false;
}

bool value_copy_follow(struct value_copy *v, const struct effect *fx, int key_at)
{
    if (comes_later(v, fx))
        return true;
    if (v->type == TYPE_LIST)
        return list_follow(v, fx, key_at);
    if (!is_forwarded(v, fx))
        return false;
    if (v->type == TYPE_STREAM && !v->stream.in_groups && IS_ONE_OF(fx, "xclaim"))
        note_claim(v, fx->argv[5]);
    resp_request(v->out, fx->argc, fx->argv);
    return true;
}
