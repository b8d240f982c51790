/* See large_value.h. */
#include "large_value.h"

#include "common/crc64.h"
#include "common/memory/alloc.h"
#include "server/persist/rdb_format.h"
#include "server/types/hash.h"
#include "server/types/list.h"
#include "server/types/set.h"
#include "server/types/stream.h"
#include "server/types/stream_id_text.h"
#include "server/types/zset.h"

enum { COUNT_MAX = 2048, PIECES_PER_CHECK = 16, PENDING_AT_ONCE = 16, DEPTH_MAX = 8, CURSOR_SIZE = 64 };

/* ---- Replies. The accessors accept NULL and replies of any shape. ---- */

static const struct reply *item(const struct reply *r, size_t i)
{
    static const struct reply nothing;
    return r && i < r->elements ? r->element[i] : &nothing;
}

static size_t count_of(const struct reply *r)
{
    return r ? r->elements : 0;
}

static struct bytes text_of(const struct reply *r)
{
    return r && r->str ? bytes_of(r->str, r->len) : BYTES("");
}

static int64_t number_of(const struct reply *r, int64_t otherwise)
{
    return r && r->type == REPLY_INTEGER ? r->integer : otherwise;
}

/* Returns the approximate size, and adds the contents to `crc` unless that is NULL. */
static size_t measure(const struct reply *r, int depth, uint64_t *crc) /* NOLINT(misc-no-recursion): It is bounded. */
{
    size_t size = r->len + sizeof(r->integer);
    if (crc)
        *crc = crc64(crc64(*crc, text_of(r)), bytes_of(&r->integer, sizeof(r->integer)));
    for (size_t i = 0; i < r->elements && depth < DEPTH_MAX; i++)
        size += measure(r->element[i], depth + 1, crc);
    return size;
}

static bool check(struct large_value *v, bool ok, const char *error)
{
    if (!ok && !v->error[0])
        (void)snprintf(v->error, sizeof(v->error), "%s", error);
    return ok && !v->error[0];
}

static bool check_reply(struct large_value *v, bool ok)
{
    return check(v, ok, "a reply has an unexpected form");
}

static void note_change(struct large_value *v)
{
    v->has_changed = true;
    (void)check(v, false, "it keeps changing");
}

/* Returns NULL after any failure. */
static struct reply *ask(struct large_value *v, const char *format, ...)
{
    if (v->error[0])
        return NULL;
    va_list args;
    va_start(args, format);
    remote_vsend(v->m->c, format, args);
    va_end(args);
    struct reply *r = member_reply(v->m);
    (void)check(v, r != NULL, v->m->error);
    return r;
}

/* This only saves reading the rest of a value that EXEC would reject, so the server need not allow it. */
static void check_watch(struct large_value *v)
{
    struct reply *client = member_ask(v->m, "CLIENT INFO");
    const char *flags = client && client->str ? strstr(client->str, " flags=") : NULL;
    if (flags && memchr(flags, 'd', strcspn(flags + 1, " ") + 1))
        note_change(v);
    reply_free(client);
}

/* Frees a piece, and chooses the size of the next one. The sizes of the elements are unknown, so it grows gradually. */
static bool next_piece(struct large_value *v, struct reply *piece)
{
    if (piece) {
        size_t fit = v->count * v->piece_size / measure(piece, 0, NULL);
        v->count = fit < 1 ? 1 : fit < 2 * v->count ? fit : 2 * v->count;
        v->count = v->count < COUNT_MAX ? v->count : COUNT_MAX;
    }
    reply_free(piece);
    if (++v->pieces % PIECES_PER_CHECK == 0)
        check_watch(v);
    return check(v, fleet_continues(v->m->fleet), "the command is ending");
}

/* ---- Strings, lists and sorted sets ---- */

static void read_string(struct large_value *v)
{
    for (bool more = true; more;) {
        long long at = (long long)v->string.n;
        struct reply *r = ask(v, "GETRANGE %b %lld %lld", v->key.p, v->key.n, at, at + (long long)v->piece_size - 1);
        more = check(v, buf_append(&v->string, text_of(r)) == 0, "out of memory") && text_of(r).n == v->piece_size;
        more &= next_piece(v, r);
    }
    v->value.s = buf_bytes(&v->string);
}

static void read_ranges(struct large_value *v)
{
    bool is_list = v->value.type == TYPE_LIST, more = true;
    size_t width = is_list ? 1 : 2;
    v->value.ref = is_list ? list_new() : zset_new();
    for (long long at = 0; more;) {
        struct reply *r = ask(v, is_list ? "LRANGE %b %lld %lld" : "ZRANGE %b %lld %lld WITHSCORES", v->key.p, v->key.n,
                              at, at + (long long)v->count - 1);
        for (size_t i = 0; i < count_of(r); i += width, at++) {
            struct bytes element = text_of(item(r, i));
            double score;
            if (is_list)
                list_extend(&v->value.ref, LIST_TAIL, &element, NULL, 1, records_limits());
            else if (check_reply(v, num_parse_double(text_of(item(r, i + 1)), &score)))
                (void)zset_add(&v->value.ref, score, element, 0, records_limits(), &score);
        }
        more = count_of(r) == v->count * width;
        more &= next_piece(v, r);
    }
}

/* ---- Sets and hashes ---- */

/* An error reply cannot decide this, because HPEXPIRETIME may be renamed or forbidden. */
static bool has_field_ttls(const struct member *m)
{
    return info_number(m->info, "redis_version") > 7.2 || info_number(m->info, "valkey_version") >= 9 ||
           info_find(m->info, "ouro_version");
}

static struct reply *ask_field_ttls(struct large_value *v, const struct reply *pairs)
{
    size_t n = pairs->elements / 2;
    char count[NUM_I64_MAX];
    struct bytes *words = mem_alloc((n + 4) * sizeof(*words));
    words[0] = BYTES("HPEXPIRETIME");
    words[1] = v->key;
    words[2] = BYTES("FIELDS");
    words[3] = bytes_of(count, num_format_i64(count, (int64_t)n));
    for (size_t i = 0; i < n; i++)
        words[4 + i] = text_of(item(pairs, 2 * i));
    remote_send_words(v->m->c, n + 4, words);
    mem_free(words);
    struct reply *r = member_reply(v->m);
    (void)(check(v, r != NULL, v->m->error) && check_reply(v, count_of(r) == n));
    return r;
}

static void add_fields(struct large_value *v, const struct reply *pairs)
{
    struct reply *ttls = pairs->elements && has_field_ttls(v->m) ? ask_field_ttls(v, pairs) : NULL;
    for (size_t i = 0; i < pairs->elements; i += 2) {
        int64_t at = number_of(item(ttls, i / 2), -1);
        if (at >= -1) /* Otherwise, the field has just expired. */
            (void)hash_put(&v->value.ref, text_of(item(pairs, i)), text_of(item(pairs, i + 1)), NULL,
                           at < 0 ? HASH_NO_TIME : at, records_limits());
    }
    reply_free(ttls);
}

static void read_table(struct large_value *v)
{
    bool is_set = v->value.type == TYPE_SET;
    char cursor[CURSOR_SIZE] = "0";
    struct reply *r;
    v->value.ref = is_set ? set_new() : hash_new();
    do {
        r = ask(v, "%s %b %s COUNT %d", is_set ? "SSCAN" : "HSCAN", v->key.p, v->key.n, cursor, (int)v->count);
        (void)snprintf(cursor, sizeof(cursor), "%s", text_of(item(r, 0)).p);
        for (size_t i = 0; is_set && i < item(r, 1)->elements; i++)
            (void)set_add(&v->value.ref, text_of(item(item(r, 1), i)), records_limits());
        if (check_reply(v, cursor[0]) && !is_set)
            add_fields(v, item(r, 1));
    } while (next_piece(v, r) && strcmp(cursor, "0") != 0);
}

/* ---- Streams ---- */

static struct stream_id id_of(struct large_value *v, const struct reply *r)
{
    struct stream_id id = { 0 };
    (void)check_reply(v, !r || stream_id_parse(text_of(r), 0, &id));
    return id;
}

/* Redis 6.0 has no exclusive ranges. Returns false after the highest possible ID. */
static bool start_after(struct stream_id id, char ret_start[static STREAM_ID_TEXT])
{
    bool exists = stream_id_next(&id);
    (void)snprintf(ret_start, STREAM_ID_TEXT, "%llu-%llu", (unsigned long long)id.ms, (unsigned long long)id.seq);
    return exists;
}

static void add_entry(struct large_value *v, const struct reply *entry)
{
    struct stream *s = stream_of(v->value.ref);
    struct stream_id id = id_of(v, item(entry, 0));
    size_t n = item(entry, 1)->elements;
    if (!check_reply(v, n && n % 2 == 0 && stream_id_cmp(id, s->last) > 0))
        return;
    struct bytes *fields = mem_alloc(n * sizeof(*fields));
    for (size_t i = 0; i < n; i++)
        fields[i] = text_of(item(item(entry, 1), i));
    (void)check_reply(v, stream_append(s, id, fields, (int)n, records_limits()) == STREAM_ADDED);
    mem_free(fields);
}

static void read_entries(struct large_value *v)
{
    char start[STREAM_ID_TEXT] = "-";
    v->value.ref = (struct value_ref){ stream_new(), ENC_STREAM };
    for (bool more = true; more;) {
        struct reply *r = ask(v, "XRANGE %b %s + COUNT %d", v->key.p, v->key.n, start, (int)v->count);
        for (size_t i = 0; i < count_of(r); i++)
            add_entry(v, item(r, i));
        more = count_of(r) == v->count && start_after(stream_of(v->value.ref)->last, start);
        more &= next_piece(v, r);
    }
}

/* Each row has an ID, a consumer, a time and a count. The time is the idle time if `now` is not 0. */
static struct stream_id add_pending(struct large_value *v, struct stream_group *g, const struct reply *rows, msec_t now)
{
    struct stream_id id = { 0 };
    for (size_t i = 0; i < count_of(rows); i++) {
        const struct reply *row = item(rows, i);
        struct stream_consumer *c = stream_consumer_find(g, text_of(item(row, 1)));
        id = id_of(v, item(row, 0));
        if (!check(v, c != NULL, "a pending entry has no known consumer"))
            break;
        struct stream_pending *p = stream_pend(g, c, id);
        p->deliveries = (uint64_t)item(row, 3)->integer;
        stream_delivered(g, id, p, now ? now - item(row, 2)->integer : item(row, 2)->integer);
    }
    return id;
}

/* Returns true if it has needed further requests. */
static bool add_group(struct large_value *v, const struct reply *info)
{
    struct stream *s = stream_of(v->value.ref);
    struct bytes name = text_of(reply_field(info, "name"));
    struct stream_id last = id_of(v, reply_field(info, "last-delivered-id"));
    const struct reply *read = reply_field(info, "entries-read"), *consumers = reply_field(info, "consumers");
    struct stream_group *g =
        stream_group_add(s, name, last, read ? number_of(read, STREAM_READ_UNKNOWN) : stream_entries_read(s, last));
    if (!check_reply(v, g != NULL))
        return false;
    for (size_t i = 0; i < count_of(consumers); i++) {
        msec_t seen = number_of(reply_field(item(consumers, i), "seen-time"), 0);
        struct stream_consumer *c = stream_consumer_add(g, text_of(reply_field(item(consumers, i), "name")), seen);
        if (c)
            c->active = number_of(reply_field(item(consumers, i), "active-time"), seen);
    }
    char start[STREAM_ID_TEXT];
    uint64_t pending = (uint64_t)number_of(reply_field(info, "pel-count"), 0);
    last = add_pending(v, g, reply_field(info, "pending"), 0);
    bool is_long = g->pending.count < pending;
    for (bool more = is_long; more && start_after(last, start);) {
        struct reply *r = ask(v, "XPENDING %b %b %s + %d", v->key.p, v->key.n, name.p, name.n, start, (int)v->count);
        last = add_pending(v, g, r, wall_ms());
        more = count_of(r) == v->count;
        more &= next_piece(v, r);
    }
    return is_long;
}

/* Each delivery, claim or acknowledgment changes a time or a count in the reply of XINFO. */
void large_value_read_groups(struct large_value *v)
{
    if (v->value.type != TYPE_STREAM)
        return;
    int count = v->count < PENDING_AT_ONCE ? (int)v->count : PENDING_AT_ONCE; /* It also returns that many entries. */
    struct reply *info = ask(v, "XINFO STREAM %b FULL COUNT %d", v->key.p, v->key.n, count);
    if (!info)
        return;
    struct stream *s = stream_of(v->value.ref);
    const struct reply *groups = reply_field(info, "groups");
    s->last = id_of(v, reply_field(info, "last-generated-id"));
    s->max_deleted = id_of(v, reply_field(info, "max-deleted-entry-id"));
    s->entries_added = (uint64_t)number_of(reply_field(info, "entries-added"), (int64_t)s->length);
    bool is_split = false;
    for (size_t i = 0; i < count_of(groups); i++)
        is_split |= add_group(v, item(groups, i));
    struct reply *again = is_split ? ask(v, "XINFO STREAM %b FULL COUNT %d", v->key.p, v->key.n, count) : NULL;
    uint64_t before = 0, after = 0;
    if (again && (measure(info, 0, &before) != measure(again, 0, &after) || before != after))
        note_change(v);
    reply_free(info);
    reply_free(again);
}

/* ---- Any value ---- */

/* Ends the watch. The transaction is empty, so even a full or paused server accepts it. */
static void run_transaction(struct large_value *v)
{
    struct reply *r = member_try(v->m, "MULTI") ? member_ask(v->m, "EXEC") : NULL;
    if (r && r->type == REPLY_NULL)
        note_change(v);
    (void)check(v, r != NULL, v->m->error);
    if (!r)
        (void)member_try(v->m, "DISCARD");
    reply_free(r);
}

void large_value_begin(struct large_value *v)
{
    static const struct {
        const char *name;
        enum value_type type;
        void (*read)(struct large_value *);
    } readers[] = { { "string", TYPE_STRING, read_string }, { "list", TYPE_LIST, read_ranges },
                    { "zset", TYPE_ZSET, read_ranges },     { "set", TYPE_SET, read_table },
                    { "hash", TYPE_HASH, read_table },      { "stream", TYPE_STREAM, read_entries } };
    v->string = BUF_INIT(BUF_UNLIMITED);
    v->count = 1;
    run_transaction(v); /* If the user may not do that, reading the pieces would be in vain. */
    reply_free(ask(v, "WATCH %b", v->key.p, v->key.n));
    v->is_watched = !v->error[0];
    struct reply *type = ask(v, "TYPE %b", v->key.p, v->key.n);
    size_t i = 0, n = sizeof(readers) / sizeof(*readers);
    while (i < n && !bytes_is(text_of(type), readers[i].name))
        i++;
    reply_free(type);
    if (!check(v, i < n, "it is gone, or its type cannot be read in pieces"))
        return;
    msec_t hidden_before = hash_hidden_before;
    hash_hidden_before = 0;
    v->value.type = readers[i].type;
    readers[i].read(v);
    hash_hidden_before = hidden_before;
}

bool large_value_end(struct large_value *v, struct buf *payload)
{
    struct rdb_value *value = &v->value;
    if (v->is_watched)
        run_transaction(v);
    if (value->ref.object && value->type != TYPE_STREAM)
        (void)check(v, value_ops(value->type)->elements(value->ref.object, value->ref.enc), "it has expired");
    /* A target of the source's kind must be able to load the payload. See rdb_dump_for. */
    bool is_old = info_find(v->m->info, "valkey_version") ? value->type == TYPE_HASH
                                                          : info_number(v->m->info, "redis_version") < 7.2;
    if (!v->error[0])
        (void)check(v, value_encode(value, is_old ? RDB_VERSION_7_0 : RDB_VERSION, payload), "out of memory");
    rdb_value_done(value);
    buf_done(&v->string);
    return !v->error[0];
}
