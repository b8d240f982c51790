/* The base of an append-only file as commands (aof-use-rdb-preamble no), for those who read such files: strings as SET,
 * other values as RESTORE, which every server since 5 obeys. */
#include <inttypes.h>
#include <stdio.h>

#include "common/memory/alloc.h"
#include "common/buf.h"
#include "common/num.h"
#include "server/persist/rdb_format.h"
#include "common/resp/write.h"
#include "server/persist/rdb_load.h"
#include "server/persist/rdb_save.h"

enum { PIECE = 256 * 1024 }; /* handed to the sink at once */

struct commands {
    const struct rdb_sink *sink;
    const struct rdb_save_options *o;
    struct writer_buf out;
    struct buf payload;
    struct rdb_save_report report;
    int error;
};

static void put_command(struct commands *c, int argc, const struct bytes *argv)
{
    resp_array(&c->out.w, argc);
    for (int i = 0; i < argc; i++)
        resp_bulk(&c->out.w, argv[i]);
}

static void flush(struct commands *c, size_t at_least)
{
    struct bytes b = writer_buf_bytes(&c->out);
    if (b.n < at_least || c->error)
        return;
    c->error = c->sink->write(c->sink->ctx, b);
    c->report.bytes += b.n;
    writer_buf_reset(&c->out);
}

static void put_string(struct commands *c, struct entry *e)
{
    char number[24], at[NUM_I64_MAX];
    struct bytes set[3] = { BYTES("SET"), entry_key(e), entry_string(e, number) };
    put_command(c, 3, set);
    if (entry_expire(e) == NO_EXPIRE)
        return;
    struct bytes expire[3] = { BYTES("PEXPIREAT"), entry_key(e), bytes_of(at, num_format_i64(at, entry_expire(e))) };
    put_command(c, 3, expire);
}

static void put_time(void *ctx, int argc, const struct bytes *argv)
{
    put_command(ctx, argc, argv);
}

static void put_object(struct commands *c, const struct entry *e)
{
    char at[NUM_I64_MAX];
    bool expires = entry_expire(e) != NO_EXPIRE;
    buf_clear(&c->payload);
    if (rdb_dump_timeless(e, c->o->version, c->o->compress, &c->payload) < 0)
        return;
    struct bytes restore[6] = { BYTES("RESTORE"), entry_key(e),
                                bytes_of(at, num_format_i64(at, expires ? entry_expire(e) : 0)), buf_bytes(&c->payload),
                                BYTES("REPLACE"), BYTES("ABSTTL") };
    put_command(c, expires ? 6 : 5, restore);
    rdb_field_times(e, put_time, c);
}

static void put_entry(void *ctx, struct entry *e)
{
    struct commands *c = ctx;
    if (c->error)
        return;
    if (entry_type(e) == TYPE_STRING)
        put_string(c, e);
    else
        put_object(c, e);
    c->report.keys++;
    flush(c, PIECE);
    if (!c->error && c->o->saved_key)
        c->error = c->o->saved_key(c->o->ctx, c->report.bytes);
}

static void put_db(struct commands *c, struct db *db)
{
    char id[NUM_I64_MAX];
    uint64_t cursor = 0;
    if (db_size(db) == 0)
        return;
    struct bytes select[2] = { BYTES("SELECT"), bytes_of(id, num_format_i64(id, db_id(db))) };
    put_command(c, 2, select);
    while ((cursor = db_scan(db, cursor, put_entry, c)) != 0 && !c->error)
        ;
}

int rdb_save_commands(const struct rdb_sink *sink, struct keyspace *ks, const struct rdb_save_options *o,
                      struct rdb_save_report *ret_report)
{
    struct commands c = { .sink = sink, .o = o, .payload = BUF_INIT(BUF_UNLIMITED) };
    writer_buf_init(&c.out, 2);
    if (o->dated) {
        char note[NUM_I64_MAX + 8];
        int n = snprintf(note, sizeof(note), "#TS:%" PRId64 "\r\n", o->now / 1000);
        writer_append(&c.out.w, bytes_of(note, (size_t)n));
    }
    if (o->ledger.n) {
        (void)buf_append_str(&c.payload, RDB_LEDGER_PREFIX);
        (void)buf_append(&c.payload, o->ledger);
        put_command(&c, 2, (struct bytes[]){ BYTES("PING"), buf_bytes(&c.payload) });
        buf_clear(&c.payload);
    }
    for (size_t i = 0; i < o->functions_n; i++) {
        struct bytes load[3] = { BYTES("FUNCTION"), BYTES("LOAD"), o->functions[i] };
        put_command(&c, 3, load);
    }
    for (int i = 0; i < ks_databases(ks) && !c.error; i++)
        put_db(&c, ks_db(ks, i));
    flush(&c, 1);
    writer_buf_done(&c.out);
    buf_done(&c.payload);
    if (c.error == 0 && ret_report)
        *ret_report = c.report;
    return c.error;
}
