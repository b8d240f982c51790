/* The commands of atomic slot migration: CLUSTER MIGRATESLOTS, GETSLOTMIGRATIONS, CANCELSLOTMIGRATIONS and SYNCSLOTS.
 * Their syntax and replies are Valkey 9's. MAXRATE, EVICT, ALLOWWEAKER, PROGRESS and NAME are Ouro's additions. */
#include "common/arena.h"
#include "server/base/parts.h"
#include "server/commands/admin/cluster_cmd.h"
#include "server/drivers/migration/migrations.h"

/* Reads the options after the node ID in argv[*at], and advances to the last one. Returns false after an error. */
static bool parse_options(struct call *c, int *at, struct slot_job_options *ret, bool *ret_allow_weaker)
{
    *ret = (struct slot_job_options){ 0 };
    for (;; ++*at) {
        int64_t rate;
        if (arg_is(c, *at + 1, "evict")) {
            ret->evict = true;
        } else if (arg_is(c, *at + 1, "allowweaker")) {
            *ret_allow_weaker = true;
        } else if (arg_is(c, *at + 1, "maxrate") && *at + 2 < c->argc) {
            if (!arg_i64_range(c, ++*at + 1, 0, INT64_MAX, &rate))
                return false;
            ret->max_rate = (uint64_t)rate;
        } else {
            return true;
        }
    }
}

/* The machine parses everything except MAXRATE and EVICT. */
void cmd_cluster_migrateslots(struct call *c)
{
    if (!cluster_is_on(c))
        return;
    struct bytes *argv = arena_array(c->arena, (size_t)c->argc, sizeof(*argv));
    struct slot_job_options *options = arena_array(c->arena, (size_t)c->argc, sizeof(*options));
    size_t argc = 0, groups = 0;
    for (int i = 2; i < c->argc; i++) {
        bool from_cli = bytes_eq(c->argv[i], BYTES("SLOTSRANGE\0")); /* valkey-cli 9.1 includes the NUL */
        argv[argc++] = from_cli ? BYTES("SLOTSRANGE") : c->argv[i];
        bool allow_weaker = false;
        if (arg_is(c, i - 1, "node") && !parse_options(c, &i, &options[groups++], &allow_weaker))
            return;
        if (allow_weaker)
            argv[argc++] = BYTES("ALLOWWEAKER");
    }
    slot_jobs_migrate(c, argv, argc, options, groups);
}

void cmd_cluster_cancelslotmigrations(struct call *c)
{
    if (!cluster_is_on(c))
        return;
    if (c->argc == 2)
        slot_jobs_cancel_all(c);
    else if (c->argc != 4 || !arg_is(c, 2, "name"))
        reply_syntax_error(c);
    else if (c->argv[3].n == CLUSTER_NAME &&
             slot_jobs_cancel(c->node, arena_printf(c->arena, "%.*s", CLUSTER_NAME, c->argv[3].p).p))
        reply_ok(c);
    else
        reply_error(c, "ERR No running export has this name");
}

static void put_text(struct call *c, const char *field, const char *text)
{
    resp_bulk_str(c->w, field);
    resp_bulk_str(c->w, text);
}

static void put_ranges(struct call *c, const struct migration_view *v)
{
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    for (size_t i = 0; i < v->n_ranges; i++)
        (void)buf_printf(&text, "%s%d-%d", i ? " " : "", v->ranges[i].first, v->ranges[i].last);
    put_text(c, "slot_ranges", buf_cstr(&text));
    buf_done(&text);
}

static void put_job(struct call *c, const struct migration_view *v, bool with_progress)
{
    struct slot_job_progress p = slot_jobs_progress_of(c->node, v->id);
    resp_map(c->w, 10 + (v->source ? 2 : 0) + (with_progress ? 6 : 0));
    put_text(c, "name", v->name);
    put_text(c, "operation", v->exports ? "EXPORT" : "IMPORT");
    put_ranges(c, v);
    if (v->source) {
        put_text(c, "target_node", v->target);
        put_text(c, "source_node", v->source);
    }
    put_field(c, "create_time", v->created / 1000);
    put_field(c, "last_update_time", v->updated / 1000);
    put_field(c, "last_ack_time", v->acked / 1000);
    put_text(c, "state", migration_state_name(v->state));
    put_text(c, "message", v->message);
    put_field(c, "cow_size", (int64_t)p.cow_bytes);
    put_field(c, "remaining_repl_size", (int64_t)p.unsent);
    if (!with_progress)
        return;
    put_field(c, "keys_done", (int64_t)p.keys_done);
    put_field(c, "keys_total", (int64_t)p.keys_total);
    put_field(c, "bytes_done", (int64_t)p.bytes_done);
    put_field(c, "bytes_total", (int64_t)p.bytes_total);
    put_field(c, "max_rate", (int64_t)p.max_rate);
    put_field(c, "pause_us", (int64_t)p.pause_us);
}

void cmd_cluster_getslotmigrations(struct call *c)
{
    if (!cluster_is_on(c))
        return;
    if (c->argc > 3 || (c->argc == 3 && !arg_is(c, 2, "progress"))) {
        reply_syntax_error(c);
        return;
    }
    size_t n = migration_count(cluster_of(c));
    reply_array(c, (int64_t)n);
    for (size_t i = 0; i < n; i++) {
        struct migration_view v;
        migration_at(cluster_of(c), i, &v);
        put_job(c, &v, c->argc == 3);
    }
}

/* A standalone server may replicate a cluster node or load its append-only file. */
void cmd_cluster_syncslots(struct call *c)
{
    if (node_cluster(c->node) || (!(c->flags & CALL_FROM_MASTER) && cluster_is_on(c)))
        slot_jobs_syncslots(c);
}
