/* DUMP payloads: a value as in a file, with a version and a checksum of its own behind it. */
#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/buf.h"
#include "common/crc64.h"
#include "server/persist/rdb_inner.h"
#include "server/persist/rdb_save_inner.h"
#include "server/types/hash.h"

static int append(void *ctx, struct bytes b)
{
    return buf_append(ctx, b);
}

static int dump_version = RDB_VERSION;

void rdb_set_dump_version(int version)
{
    dump_version = version;
}

static bool prefers_valkey(void)
{
    return dump_version == RDB_VERSION_VALKEY;
}

static struct rdb_writer *begin_dump(const struct rdb_sink *sink, int version, bool compress)
{
    struct rdb_writer *w = mem_alloc(sizeof *w);
    rdb_writer_init(w, sink, version, compress, true, RDB_WRITER_VALUE);
    return w;
}

static int end_dump(struct rdb_writer *w, int mark)
{
    const uint16_t marked = (uint16_t)mark;
    rdb_put(w, bytes_of(&marked, sizeof marked));
    rdb_put_u64le(w, rdb_writer_crc(w));
    int r = rdb_writer_flush(w);
    rdb_writer_done(w);
    mem_free(w);
    return r;
}

enum dump_form { DUMP_PLAIN, DUMP_WITHOUT_TIMES, DUMP_SHORT_EDGES };

/* mark 0: the oldest version that can read it. */
static int dump(const struct entry *e, int version, int mark, enum dump_form form, bool compress, struct buf *to)
{
    const struct rdb_sink sink = { append, to };
    struct rdb_writer *w = begin_dump(&sink, version, compress);
    w->without_times = form == DUMP_WITHOUT_TIMES;
    w->short_edges = form == DUMP_SHORT_EDGES;
    if (!mark)
        mark = rdb_value_type(w, e) <= RDB_TYPE_MAX_7_0 ? RDB_VERSION_7_0 : version;
    rdb_save_value(w, e);
    return end_dump(w, mark);
}

int rdb_dump_stream(const struct stream *s, struct buf *to)
{
    const struct rdb_sink sink = { append, to };
    struct rdb_writer *w = begin_dump(&sink, RDB_VERSION, false);
    rdb_save_stream(w, s);
    return end_dump(w, RDB_VERSION);
}

static bool has_times(const struct entry *e)
{
    return entry_type(e) == TYPE_HASH && rdb_hash_has_times(entry_collection(e));
}

int rdb_dump(const struct entry *e, bool compress, struct buf *to)
{
    int version = dump_version < RDB_VERSION ? dump_version : RDB_VERSION;
    if (has_times(e)) /* Older versions would lose the times. */
        version = prefers_valkey() ? RDB_VERSION_VALKEY : RDB_VERSION_TIMES;
    return dump(e, version, version, prefers_valkey() ? DUMP_SHORT_EDGES : DUMP_PLAIN, compress, to);
}

int rdb_dump_for(const struct entry *e, int version, bool compress, struct buf *to)
{
    if (!has_times(e))
        return dump(e, version, 0, DUMP_PLAIN, compress, to);
    version = (version < RDB_VERSION) == prefers_valkey() ? RDB_VERSION_TIMES : RDB_VERSION_VALKEY;
    return dump(e, version, version, DUMP_PLAIN, compress, to);
}

int rdb_dump_timeless(const struct entry *e, int version, bool compress, struct buf *to)
{
    return dump(e, version < RDB_VERSION ? version : RDB_VERSION, 0, DUMP_WITHOUT_TIMES, compress, to);
}

void rdb_field_times(const struct entry *e, rdb_command *put, void *ctx)
{
    struct hash_walk w;
    struct element field, value;
    msec_t at;
    if (!has_times(e))
        return;
    hash_walk_begin(&w, entry_collection(e));
    while (hash_walk_next_time(&w, &field, &value, &at)) {
        char when[NUM_I64_MAX], text[ELEMENT_SCRATCH];
        if (at == HASH_NO_TIME)
            continue;
        const struct bytes argv[6] = { BYTES("HPEXPIREAT"), entry_key(e), bytes_of(when, num_format_i64(when, at)),
                                       BYTES("FIELDS"), BYTES("1"), element_text(&field, text) };
        put(ctx, 6, argv);
    }
}

void rdb_dump_functions(const struct bytes *sources, size_t n, bool compress, struct buf *to)
{
    struct rdb_writer *w = mem_alloc(sizeof *w);
    const struct rdb_sink sink = { append, to };
    const uint16_t mark = RDB_VERSION_7_0; /* there is nothing newer in it */
    rdb_writer_init(w, &sink, RDB_VERSION_7_0, compress, true, RDB_WRITER_VALUE);
    for (size_t i = 0; i < n; i++) {
        rdb_put_byte(w, RDB_OP_FUNCTION2);
        rdb_put_string(w, sources[i]);
    }
    rdb_put(w, bytes_of(&mark, sizeof mark));
    rdb_put_u64le(w, rdb_writer_crc(w));
    (void)rdb_writer_flush(w);
    rdb_writer_done(w);
    mem_free(w);
}

void rdb_dump_mark_7_0(struct bytes body, struct buf *to)
{
    const uint16_t mark = RDB_VERSION_7_0;
    size_t from = to->n;
    (void)buf_append(to, body);
    (void)buf_append(to, bytes_of(&mark, sizeof mark));
    const uint64_t crc = crc64(0, bytes_of(to->p + from, to->n - from));
    (void)buf_append(to, bytes_of(&crc, sizeof crc));
}

/* Redis 7.2 marks all that it writes as version 11, but few types need it: encoding a large value takes long. Newer
 * servers may write the same types in another way (LP_EDGE of listpack.h), but for strings. */
void rdb_dump_again(const struct entry *e, struct bytes payload, int version, bool compress, struct buf *to)
{
    uint8_t type = (uint8_t)payload.p[0];
    if (type == RDB_STRING || (type <= RDB_TYPE_MAX_7_0 && rdb_dump_version(payload) <= RDB_VERSION))
        rdb_dump_mark_7_0(bytes_of(payload.p, payload.n - RDB_DUMP_FOOTER), to);
    else
        (void)rdb_dump_timeless(e, version, compress, to);
}

static bool skips_checksums;

void rdb_skip_checksums(bool skip)
{
    skips_checksums = skip;
}

bool rdb_skips_checksums(void)
{
    return skips_checksums;
}

bool rdb_dump_check(struct bytes payload, bool trusted, struct bytes *ret_body)
{
    if (payload.n < RDB_DUMP_FOOTER)
        return false;
    size_t n = payload.n - RDB_DUMP_FOOTER;
    uint64_t crc;
    memcpy(&crc, payload.p + n + sizeof(uint16_t), sizeof crc);
    if (!skips_checksums && !(trusted && crc == 0) && crc != crc64(0, bytes_of(payload.p, n + sizeof(uint16_t))))
        return false;
    *ret_body = bytes_of(payload.p, n);
    return true;
}

int rdb_dump_version(struct bytes payload)
{
    uint16_t version;
    ASSERT(payload.n >= RDB_DUMP_FOOTER);
    memcpy(&version, payload.p + payload.n - RDB_DUMP_FOOTER, sizeof version);
    return version;
}

static bool counts_checks;
static uint64_t checks;

void rdb_count_checks(bool on)
{
    counts_checks = on;
}

uint64_t rdb_checks(void)
{
    return checks;
}

void rdb_reset_checks(void)
{
    checks = 0;
}

static bool load_body(struct rdb_reader *r, const struct types_limits *limits,
                      struct rdb_value *ret)
{
    uint8_t type;
    struct rdb_value v;
    if (!rdb_get_byte(r, &type))
        return false;
    if (type == RDB_OP_KEY_META && !r->valkey && (!rdb_load_key_meta(r, false) || !rdb_get_byte(r, &type)))
        return false;
    if (!rdb_load_value(r, type, limits, &v))
        return false;
    checks += counts_checks && v.type != TYPE_STRING;
    if (rdb_reader_left(r) == 0 && !v.empty) {
        if (v.type == TYPE_STRING && !v.blob && !r->own &&
            (v.s.p < (const char *)r->buf || v.s.p > (const char *)r->buf + r->end)) {
            v.blob = blob_try_new(v.s.n, v.s.n); /* it lies in a slot, which goes with the reader */
            if (!v.blob)
                return rdb_fail(r, RDB_NO_MEMORY, "out of memory for a string of %zu bytes", v.s.n);
            memcpy(v.blob->data, v.s.p, v.s.n);
            v.s = blob_bytes(v.blob);
        }
        *ret = v;
        return true;
    }
    bool empty = v.empty;
    rdb_value_done(&v);
    return empty ? rdb_corrupt(r, "empty collection") : rdb_corrupt(r, "unexpected data after the value");
}

bool rdb_dump_load(struct bytes body, int version, const struct types_limits *limits, struct rdb_value *ret,
                   struct rdb_error *ret_error)
{
    struct rdb_reader r;
    rdb_reader_init_bytes(&r, body);
    r.valkey = version >= RDB_VERSION_VALKEY;
    bool ok = load_body(&r, limits, ret);
    if (!ok && ret_error)
        *ret_error = r.error;
    rdb_reader_done(&r);
    return ok;
}
