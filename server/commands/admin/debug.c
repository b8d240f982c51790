/* DEBUG: what test suites and people who look for a bug ask of a server. Gated by enable-debug-command. */
#include "server/commands/admin/debug_cmd.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>

#include "common/memory/alloc.h"
#include "common/arena.h"
#include "common/log.h"
#include "common/num.h"
#include "common/text.h"
#include "server/base/parts.h"
#include "server/disk/aof.h"
#include "server/disk/aof_load.h"
#include "server/base/config.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/replication/replication.h"
#include "server/io.h"
#include "server/keyspace/json.h"
#include "server/disk/loading.h"
#include "server/loop/process.h"
#include "server/node.h"
#include "server/persist/rdb_load.h"
#include "server/disk/saving.h"
#include "server/request/scripting.h"
#include "server/observe/doctor.h"
#include "server/observe/history.h"
#include "server/gateway/classes/classes.h"

/* ---- replies of every kind ---- */

static void protocol_aggregate(struct call *c, struct bytes kind)
{
    struct writer *w = c->w;
    if (bytes_is(kind, "array"))
        resp_array(w, 3);
    else if (bytes_is(kind, "set"))
        resp_set(w, 3);
    else
        resp_map(w, 3);
    for (int i = 0; i < 3; i++) {
        resp_int(w, i);
        if (bytes_is(kind, "map"))
            resp_bool(w, i == 1);
    }
}

static void protocol_attrib(struct call *c)
{
    if (c->w->resp > 2) {
        resp_attribute(c->w, 1);
        resp_bulk_str(c->w, "key-popularity");
        resp_array(c->w, 2);
        resp_bulk_str(c->w, "key:123");
        resp_int(c->w, 90);
    }
    resp_bulk_str(c->w, "Some real reply following the attribute");
}

static void protocol_push(struct call *c)
{
    if (c->w->resp < 3) {
        reply_error(c, "ERR RESP2 is not supported by this command");
        return;
    }
    resp_push(c->w, 2);
    resp_bulk_str(c->w, "server-cpu-usage");
    resp_int(c->w, 42);
    resp_bulk_str(c->w, "Some real reply following the push reply");
}

static void debug_protocol(struct call *c)
{
    struct bytes kind = c->argv[2];
    if (bytes_is(kind, "string"))
        resp_bulk_str(c->w, "Hello World");
    else if (bytes_is(kind, "integer"))
        resp_int(c->w, 12345);
    else if (bytes_is(kind, "double"))
        resp_double(c->w, 3.141);
    else if (bytes_is(kind, "bignum"))
        resp_big_number(c->w, BYTES("1234567999999999999999999999999999999"));
    else if (bytes_is(kind, "null"))
        resp_null(c->w);
    else if (bytes_is(kind, "array") || bytes_is(kind, "set") || bytes_is(kind, "map"))
        protocol_aggregate(c, kind);
    else if (bytes_is(kind, "attrib"))
        protocol_attrib(c);
    else if (bytes_is(kind, "push"))
        protocol_push(c);
    else if (bytes_is(kind, "verbatim"))
        resp_verbatim(c->w, "txt", BYTES("This is a verbatim\nstring"));
    else if (bytes_is(kind, "true"))
        resp_bool(c->w, true);
    else if (bytes_is(kind, "false"))
        resp_bool(c->w, false);
    else
        reply_error(c, "ERR Wrong protocol type name. Please use one of the following: "
                       "string|integer|double|bignum|null|array|set|map|attrib|push|verbatim|true|false");
}

static void debug_error(struct call *c)
{
    resp_error(c->w, c->argv[2]);
}

/* ---- doing ---- */

static void debug_structsize(struct call *c)
{
    char text[128];
    snprintf(text, sizeof(text), "bits:%d client:%zu call:%zu", (int)sizeof(long) * 8, sizeof(struct client),
             sizeof(struct call));
    resp_bulk_str(c->w, text);
}

static void debug_sleep(struct call *c)
{
    double seconds = strtod(arena_printf(c->arena, "%.*s", (int)c->argv[2].n, c->argv[2].p).p, NULL);
    process_sleep(seconds);
    io_refresh_now(node_io(c->node));
    reply_ok(c);
}

/* "prefix:N" -> "value:N", padded with zero bytes or cut to `size`. */
static void populate_one(struct call *c, struct bytes prefix, int64_t i, int64_t size)
{
    struct bytes key = arena_printf(c->arena, "%.*s:%lld", (int)prefix.n, prefix.p, (long long)i);
    if (ks_exists(c->db, key) || (client_is_session(c->client) && !gateway_owns_key(c->node, key)))
        return;
    struct bytes value = arena_printf(c->arena, "value:%lld", (long long)i);
    if (size) {
        char *p = memset(arena_alloc(c->arena, (size_t)size), 0, (size_t)size);
        memcpy(p, value.p, value.n < (size_t)size ? value.n : (size_t)size);
        value = bytes_of(p, (size_t)size);
    }
    ks_set_string(c->db, key, value, 0, NO_EXPIRE);
    ks_touched(c->db, key);
}

/* For subcommands that change the data without telling the other members. */
static bool refuse_in_strong_mode(struct call *c)
{
    bool strong = node_options(c->node)->replication.strong;
    if (strong)
        reply_error(c, "ERR This DEBUG subcommand is not allowed in strong mode, because it bypasses replication");
    return strong;
}

static void debug_populate(struct call *c)
{
    if (refuse_in_strong_mode(c))
        return;
    int64_t n, size = 0;
    static const char positive[] = "ERR value is out of range, must be positive";
    if (!num_parse_i64(c->argv[2], &n) || n < 0 ||
        (c->argc > 4 && (!num_parse_i64(c->argv[4], &size) || size < 0 || size > (int64_t)call_bulk_max(c)))) {
        reply_error(c, positive);
        return;
    }
    struct bytes prefix = c->argc > 3 ? c->argv[3] : BYTES("key");
    db_reserve(c->db, db_size(c->db) + (uint64_t)n);
    struct arena scratch;
    struct arena *outer = c->arena;
    arena_init(&scratch);
    c->arena = &scratch;
    for (int64_t i = 0; i < n; i++) {
        populate_one(c, prefix, i, size);
        arena_reset(&scratch);
    }
    c->arena = outer;
    arena_done(&scratch);
    reply_ok(c);
}

static void debug_set_active_expire(struct call *c)
{
    ks_set_active_expire(c->ks, atoi(arena_printf(c->arena, "%.*s", (int)c->argv[2].n, c->argv[2].p).p));
    reply_ok(c);
}

static void debug_json_index(struct call *c)
{
    ks_set_json_index(c->ks, !arg_is(c, 2, "0"));
    reply_ok(c);
}

static void debug_pause_cron(struct call *c)
{
    node_pause_cron(c->node, atoi(arena_printf(c->arena, "%.*s", (int)c->argv[2].n, c->argv[2].p).p));
    reply_ok(c);
}

static void debug_history_file(struct call *c)
{
    history_make_file(node_history(c->node));
    reply_ok(c);
}

static void debug_doctor_pace(struct call *c)
{
    int64_t factor;
    if (!num_parse_i64(c->argv[2], &factor) || factor < 1 || factor > 100000) {
        reply_error(c, "ERR the factor must be between 1 and 100000");
        return;
    }
    doctor_set_pace(node_doctor(c->node), (int)factor);
    reply_ok(c);
}

static void debug_skip_checksums(struct call *c)
{
    rdb_skip_checksums(atoi(arena_printf(c->arena, "%.*s", (int)c->argv[2].n, c->argv[2].p).p));
    reply_ok(c);
}

static void debug_log(struct call *c)
{
    log_warning("DEBUG LOG: %.*s", (int)c->argv[2].n, c->argv[2].p);
    reply_ok(c);
}

/* Accepted for the sake of test suites: the threshold belongs to a structure that we do not have. */
static void debug_packed_threshold(struct call *c)
{
    uint64_t v;
    if (!text_parse_memory(c->argv[2], &v) || v > UINT32_MAX)
        reply_error(c, "ERR argument must be a memory value bigger than 1 and smaller than 4gb");
    else
        reply_ok(c);
}

/* ---- RELOAD ---- */

static void on_reloaded(void *ctx, const struct rdb_load_report *report)
{
    *(bool *)ctx = report->error.failure == RDB_FINE;
}

/* From the file; unless the keys that are there stay (`onto`), they do so until the file has been found whole. */
static bool reload_from_disk(struct call *c, bool onto, bool merge)
{
    struct loading *l = node_loading(c->node);
    bool fine = false;
    struct loading_request req = { .path = saving_path(node_saving(c->node)),
                                   .keep_expired = replication_is_replica(node_replication(c->node)),
                                   .beside = !onto,
                                   .onto = onto,
                                   .replace = merge,
                                   .done = on_reloaded,
                                   .ctx = &fine };
    int r = loading_begin(l, &req);
    if (r < 0) {
        log_warning("Cannot load the RDB file %s: %s", req.path, strerror(-r));
        return false;
    }
    loading_finish(l);
    loading_propagate_expired(l);
    return fine;
}

/* Loading data replaces the functions, one of which may be running. */
static bool refuse_in_script(struct call *c)
{
    if (c->flags & CALL_SCRIPTED)
        reply_error(c, "ERR This Redis command is not allowed from script");
    return c->flags & CALL_SCRIPTED;
}

static void debug_reload(struct call *c)
{
    if (refuse_in_script(c))
        return;
    bool save = true, flush = true, merge = false;
    for (int i = 2; i < c->argc; i++) {
        if (arg_is(c, i, "merge")) {
            merge = true;
        } else if (arg_is(c, i, "noflush")) {
            flush = false;
        } else if (arg_is(c, i, "nosave")) {
            save = false;
        } else {
            reply_error(c, "ERR DEBUG RELOAD only supports the MERGE, NOFLUSH and NOSAVE options.");
            return;
        }
    }
    if (refuse_in_strong_mode(c)) /* even after a save, a failed load would leave a member without its data */
        return;
    if (loading_state(node_loading(c->node)) != LOADING_NONE) {
        reply_error(c, "ERR The dataset is already being loaded");
        return;
    }
    int r = save ? saving_now(node_saving(c->node)) : 0;
    if (r == -EBUSY) {
        reply_error(c, "ERR Background save already in progress");
    } else if (r < 0) {
        reply_error(c, "ERR");
    } else if (!reload_from_disk(c, !flush, merge)) {
        reply_error(c, "ERR Error trying to load the RDB dump, check server logs.");
    } else {
        log_warning("DB reloaded by DEBUG RELOAD");
        reply_ok(c);
    }
}

static void on_aof_reloaded(void *ctx, int error)
{
    *(int *)ctx = error;
}

/* Everything is written, forgotten, and read again. */
static void debug_loadaof(struct call *c)
{
    if (refuse_in_script(c) || refuse_in_strong_mode(c))
        return;
    struct aof *aof = node_aof(c->node);
    int r = aof_files_empty(aof_files(aof)) ? -ENOENT : aof_sync(aof);
    if (r == 0) {
        ks_flush_all(c->ks, KS_DEL_SYNC);
        struct aof_load *l = aof_load_begin(c->node, aof_files(aof), on_aof_reloaded, &r);
        aof_load_finish(l);
        aof_load_free(l);
    }
    if (r < 0) {
        reply_error(c, "ERR Error trying to load the AOF files, check server logs.");
        return;
    }
    saving_loaded(node_saving(c->node));
    log_warning("Append Only File loaded by DEBUG LOADAOF");
    reply_ok(c);
}

/* What replicas shall hear, without being executed here. */
static void debug_replicate(struct call *c)
{
    if (refuse_in_strong_mode(c))
        return;
    effect_replace(c, c->argc - 2, c->argv + 2);
    effect_force(c);
    reply_ok(c);
}

static void debug_change_repl_id(struct call *c)
{
    log_notice("Changing replication IDs after receiving change-repl-id");
    replication_change_id(node_replication(c->node));
    reply_ok(c);
}

static void debug_allow_in_scripts(struct call *c)
{
    scripting_allow_all(node_scripting(c->node), !arg_is(c, 2, "0"));
    reply_ok(c);
}

static void debug_accept(struct call *c)
{
    reply_ok(c);
}

/* Buffers are not resized here; how long the peak is remembered can be said. */
static void debug_replybuffer(struct call *c)
{
    int64_t ms = CLIENTS_PEAK_PERIOD;
    bool peak = arg_is(c, 2, "peak-reset-time");
    if (!peak && !arg_is(c, 2, "resizing")) {
        reply_subcommand_error(c);
        return;
    }
    if (peak && arg_is(c, 3, "never"))
        ms = INT64_MAX;
    else if (peak && !arg_is(c, 3, "reset") && !arg_i64(c, 3, &ms))
        return;
    if (peak)
        clients_set_peak_period(node_clients(c->node), ms > 0 ? ms : 1);
    reply_ok(c);
}

static void debug_rewrite_all(struct call *c)
{
    struct buf error = BUF_INIT(4096);
    if (config_rewrite(node_config(c->node), true, &error) < 0)
        resp_error(c->w, buf_bytes(&error));
    else
        reply_ok(c);
    buf_done(&error);
}

static void debug_drop_packets(struct call *c)
{
    int64_t type;
    if (!arg_i64(c, 2, &type))
        return;
    if (node_cluster(c->node))
        cluster_driver_drop_packets(node_cluster(c->node), type < INT32_MAX && type >= 0 ? (int)type : -1);
    reply_ok(c);
}

static void debug_close_on_drop(struct call *c)
{
    int64_t on;
    if (!arg_i64(c, 2, &on))
        return;
    reply_ok(c); /* first: GCC 12 takes `on` for a dangling pointer otherwise */
    if (node_cluster(c->node))
        cluster_driver_close_on_drop(node_cluster(c->node), on != 0);
}

static void kill_link(struct call *c, const struct cluster_node *n, bool to)
{
    struct cluster_driver *d = node_cluster(c->node);
    cluster_link_id id = cluster_link_of(cluster_driver_machine(d), n, to);
    if (id)
        cluster_driver_kill_link(d, id);
}

static void debug_cluster_link(struct call *c)
{
    bool to = arg_is(c, 3, "to"), from = arg_is(c, 3, "from"), all = arg_is(c, 3, "all");
    if (!node_cluster(c->node)) {
        reply_error(c, "ERR Debug option only available for cluster mode enabled setup!");
        return;
    }
    if (!arg_is(c, 2, "kill")) {
        reply_subcommand_error(c);
        return;
    }
    const struct cluster_node *n = cluster_find(cluster_driver_machine(node_cluster(c->node)), c->argv[4]);
    if (!n) {
        resp_errorf(c->w, "ERR Unknown node %.*s", (int)c->argv[4].n, c->argv[4].p);
        return;
    }
    if (!(to || from || all)) {
        reply_subcommand_error(c);
        return;
    }
    if (to || all)
        kill_link(c, n, true);
    if (from || all)
        kill_link(c, n, false);
    reply_ok(c);
}

static const struct sub {
    const char *name;
    void (*run)(struct call *);
    int argc_min, argc_max;
} subs[] = {
    { "aof-flush-sleep", debug_accept, 3, 3 },
    { "assert", debug_assert, 2, 2 },
    { "change-repl-id", debug_change_repl_id, 2, 2 },
    { "client-enforce-reply-list", debug_accept, 3, 3 },
    { "client-eviction", debug_client_eviction, 2, 2 },
    { "compact", debug_compact, 3, 3 },
    { "config-rewrite-force-all", debug_rewrite_all, 2, 2 },
    { "crash-and-recover", debug_crash_and_recover, 2, 3 },
    { "dict-resizing", debug_accept, 3, 3 },
    { "digest", debug_digest, 2, 2 },
    { "digest-value", debug_digest_value, 2, INT32_MAX },
    { "close-cluster-link-on-packet-drop", debug_close_on_drop, 3, 3 },
    { "clusterlink", debug_cluster_link, 5, 5 },
    { "drop-cluster-packet-filter", debug_drop_packets, 3, 3 },
    { "doctor-pace", debug_doctor_pace, 3, 3 },
    { "error", debug_error, 3, 3 },
    { "history-file", debug_history_file, 2, 2 },
    { "htstats", debug_htstats, 3, 4 },
    { "htstats-key", debug_htstats_key, 3, 4 },
    { "json-index", debug_json_index, 3, 3 },
    { "leak", debug_leak, 3, 3 },
    { "listpack", debug_listpack, 3, 3 },
    { "log", debug_log, 3, 3 },
    { "mallctl", debug_mallctl, 3, 4 },
    { "mallctl-str", debug_mallctl, 3, 4 },
    { "object", debug_object, 3, 4 },
    { "oom", debug_oom, 2, 2 },
    { "panic", debug_panic, 2, 2 },
    { "pause-cron", debug_pause_cron, 3, 3 },
    { "populate", debug_populate, 3, 5 },
    { "loadaof", debug_loadaof, 2, 2 },
    { "protocol", debug_protocol, 3, 3 },
    { "quicklist", debug_quicklist, 3, 4 },
    { "quicklist-packed-threshold", debug_packed_threshold, 3, 3 },
    { "reload", debug_reload, 2, 5 },
    { "replicate", debug_replicate, 3, INT32_MAX },
    { "replybuffer", debug_replybuffer, 4, 4 },
    { "restart", debug_restart, 2, 3 },
    { "sdslen", debug_sdslen, 3, 3 },
    { "segfault", debug_segfault, 2, 2 },
    { "set-active-expire", debug_set_active_expire, 3, 3 },
    { "set-disable-deny-scripts", debug_allow_in_scripts, 3, 3 },
    { "set-skip-checksum-validation", debug_skip_checksums, 3, 3 },
    { "sleep", debug_sleep, 3, 3 },
    { "stringmatch-len", debug_stringmatch, 4, 4 },
    { "stringmatch-test", debug_stringmatch_test, 2, 2 },
    { "structsize", debug_structsize, 2, 2 },
};

static const struct sub *find_sub(struct call *c)
{
    for (size_t i = 0; i < sizeof(subs) / sizeof(*subs); i++)
        if (arg_is(c, 1, subs[i].name))
            return c->argc < subs[i].argc_min || c->argc > subs[i].argc_max ? NULL : &subs[i];
    return NULL;
}

/* DEBUG is allowed during a load, but the loader relies on being the only one to change the keys and their history. */
static bool disturbs_load(const struct call *c, const struct sub *sub)
{
    enum loading_state state = loading_state(node_loading(c->node));
    if (sub->run == debug_loadaof)
        return state != LOADING_NONE;
    return state == LOADING_BLOCKING &&
           (sub->run == debug_populate || sub->run == debug_compact || sub->run == debug_change_repl_id);
}

/* Its name is Redis': test suites look for it in the stack trace of the watchdog. */
static void debugCommand(struct call *c)
{
    const struct sub *sub = find_sub(c);
    if (sub && disturbs_load(c, sub))
        reply_error(c, "LOADING Redis is loading the dataset in memory");
    else if (sub)
        sub->run(c);
    else if (c->argc == 2 && arg_is(c, 1, "help"))
        reply_help(c);
    else
        reply_subcommand_error(c);
    __asm__ volatile(""); /* no tail call: the frame has to be there */
}

const struct command debug_commands[] = {
    { "debug", debugCommand, -2, CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE | CMD_PROTECTED, NO_KEYS, NULL,
      ROUTING_ALL_SHARDS, MERGE_CUSTOM },
    COMMANDS_END,
};
