/* CONFIG: GET, SET, REWRITE, PERSIST, RESETSTAT over the table of server/base/config.h. */
#include <errno.h>

#include "common/log.h"
#include "server/base/call.h"
#include "server/base/config_secrets.h"
#include "server/clients/acl.h"
#include "server/clients/client.h"
#include "server/drivers/replication/strong.h"
#include "server/io.h"
#include "server/loop/supervisor.h"
#include "server/request/gates.h"
#include "server/observe/info.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/gateway/classes/classes.h"

/* Errors name at most two pieces of what the client sent, cut short. */
enum { ERROR_MAX_BYTES = 1024 };

struct get_reply {
    struct writer *w;
    int gateway_databases, gateway_port; /* 0 on the normal port */
    bool hides_dir;
    int master_port; /* On a gateway of `ouro-slots serve`, `dir` is that of this master, where SAVE writes. */
    int64_t n;
};

/* Turns DIR/gateways/NUMBER into DIR/nodes/PORT. */
static void emit_master_dir(const struct get_reply *g, struct bytes own)
{
    for (int slashes = 0; own.n && slashes < 2;)
        slashes += own.p[--own.n] == '/';
    struct buf path = BUF_INIT(BUF_UNLIMITED);
    (void)buf_printf(&path, "%.*s/nodes/%d", (int)own.n, own.p, g->master_port);
    resp_bulk(g->w, buf_bytes(&path));
    buf_done(&path);
}

static void emit_pair(void *ctx, struct bytes name, struct bytes value)
{
    struct get_reply *g = ctx;
    if (g->hides_dir && bytes_is(name, "dir"))
        return;
    resp_bulk(g->w, name);
    if (g->gateway_databases && bytes_is(name, "databases"))
        resp_bulk_i64(g->w, g->gateway_databases);
    else if (g->master_port && bytes_is(name, "dir"))
        emit_master_dir(g, value);
    else if (g->gateway_port && bytes_is(name, "port"))
        resp_bulk_i64(g->w, g->gateway_port);
    else
        resp_bulk(g->w, g->gateway_databases && bytes_is(name, "cluster-enabled") ? BYTES("no") : value);
    g->n++;
}

static void cmd_config_get(struct call *c)
{
    for (int i = 2; i < c->argc; i++)
        c->client->knows_databases |= arg_is(c, i, "cluster-databases");
    struct get_reply g = { .w = c->w };
    if (gateway_origin(c->client)) {
        g.gateway_databases = ks_databases(c->ks);
        g.gateway_port = c->client->flags & CLIENT_REPLICA_PORT ? node_options(c->node)->gateway.replica_port
                                                                : node_options(c->node)->gateway.port;
        g.master_port = supervisor_runs_gateway() ? supervisor_only_master() : 0;
        g.hides_dir = !g.master_port && !gateway_owns_all_slots(c->node);
    }
    for (int i = 2; i < c->argc && g.hides_dir; i++) {
        if (!arg_is(c, i, "dir"))
            continue;
        reply_error(c, "ERR Each node has its own dir, and its files have only one shard's keys. To back up the "
                       "cluster, run ouro-slots backup");
        return;
    }
    struct writer_mark m = resp_later(c->w);
    config_get(node_config(c->node), c->argc - 2, c->argv + 2, emit_pair, &g);
    resp_later_map(c->w, m, g.n);
}

/* One of the directives has to wait until the data are loaded; others may be wrong, which is said first. */
static bool must_wait_for_load(struct call *c, bool may_set_protected)
{
    if (!(node_gates(c->node) & (GATE_LOADING | GATE_LOADING_BESIDE)))
        return false;
    bool waits = false;
    for (int i = 2; i < c->argc; i += 2) {
        const struct config_row *row = config_find(node_config(c->node), c->argv[i]);
        if (!row || (row->flags & CONFIG_IMMUTABLE) || ((row->flags & CONFIG_PROTECTED) && !may_set_protected))
            return false;
        waits |= row->flags & CONFIG_NOT_LOADING;
    }
    return waits;
}

static bool sets_dir(const struct call *c)
{
    for (int i = 2; i < c->argc; i += 2)
        if (arg_is(c, i, "dir"))
            return true;
    return false;
}

static void cmd_config_set(struct call *c)
{
    c->redacted |= config_secret_arguments(node_config(c->node), c->argc, c->argv);
    if (c->argc % 2) {
        reply_syntax_error(c);
        return;
    }
    bool may =
        gate_protected_ok(c->client, node_options(c->node)->process.enable_protected_configs);
    if (must_wait_for_load(c, may)) {
        resp_error_str(c->w, "LOADING Redis is loading the dataset in memory");
        return;
    }
    struct buf error = BUF_INIT(ERROR_MAX_BYTES);
    /* With `dir`, the command cannot wait, because a job would resolve relative paths in the old directory. That
     * directory may also have lost its name, so restoring the old value is not enough to return to it. */
    bool may_wait = !sets_dir(c) && call_may_block(c) && client_stays_open(c->client);
    int old_dir = sets_dir(c) ? io_cwd_hold() : -1;
    int r = config_set(node_config(c->node), c->argc - 2, c->argv + 2, may, may_wait ? c : NULL, &error);
    io_cwd_release(old_dir, r < 0);
    if (r == 0)
        reply_ok(c);
    else if (r != -EINPROGRESS)
        resp_error(c->w, buf_bytes(&error));
    buf_done(&error);
}

static void cmd_config_rewrite(struct call *c)
{
    struct config *config = node_config(c->node);
    struct buf error = BUF_INIT(ERROR_MAX_BYTES);
    int r = config_rewrite(config, false, &error);
    if (r == 0) {
        log_notice("CONFIG REWRITE executed with success.");
        strong_driver_config_rewritten(node_strong(c->node));
        reply_ok(c);
    } else {
        if (config_file(config))
            log_warning("CONFIG REWRITE failed: %s", strerror(-r));
        resp_error(c->w, buf_bytes(&error));
    }
    buf_done(&error);
}

static int persist(struct node *node, const struct config_part *part, struct buf *error)
{
    if (!part->is_users || !node_options(node)->client.aclfile[0])
        return config_persist(node_config(node), part, error);
    int r = acl_persist(node_acl(node), part);
    if (r < 0)
        (void)buf_printf(error, "ERR Rewriting the ACL file: %s", strerror(-r));
    return r;
}

static void cmd_config_persist(struct call *c)
{
    const struct config *config = node_config(c->node);
    const struct config_part part = { bytes_is(c->argv[2], "user"), c->argc - 3, c->argv + 3, false };
    if (!part.is_users && !bytes_is(c->argv[2], "directive")) {
        resp_error(c->w, BYTES("ERR syntax error"));
        return;
    }
    for (int i = 0; !part.is_users && i < part.n; i++) {
        if (config_find(config, part.names[i]))
            continue;
        resp_errorf(c->w, "ERR Unknown directive '%.*s'", part.names[i].n < 128 ? (int)part.names[i].n : 128,
                    part.names[i].p);
        return;
    }
    /* A line for the default user overrides requirepass, so it must get the new password too. */
    bool has_password = config_part_has_directive(config, &part, config_find(config, BYTES("requirepass")));
    const struct bytes user = BYTES("default");
    bool has_unsaved_rules = config_part_has_user(config, &(struct config_part){ .is_users = true }, user);
    struct buf error = BUF_INIT(ERROR_MAX_BYTES);
    int r = persist(c->node, &part, &error);
    if (r == 0 && has_password)
        r = persist(c->node, &(struct config_part){ true, 1, &user, !has_unsaved_rules }, &error);
    if (r == 0)
        reply_ok(c);
    else
        resp_error(c->w, buf_bytes(&error));
    buf_done(&error);
}

static void cmd_config_resetstat(struct call *c)
{
    stats_reset_all(c->node);
    reply_ok(c);
}

enum { CONFIG_ADMIN = CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE };

static const struct command config_subs[] = {
    { "get", cmd_config_get, -3, CONFIG_ADMIN, NO_KEYS, NULL },
    { "set", cmd_config_set, -4, CONFIG_ADMIN, NO_KEYS, NULL, ROUTING_ALL_NODES, MERGE_FIRST },
    { "rewrite", cmd_config_rewrite, 2, CONFIG_ADMIN, NO_KEYS, NULL, ROUTING_ALL_NODES, MERGE_FIRST },
    { "persist", cmd_config_persist, -3, CONFIG_ADMIN, NO_KEYS, NULL },
    { "resetstat", cmd_config_resetstat, 2, CONFIG_ADMIN, NO_KEYS, NULL, ROUTING_ALL_NODES, MERGE_FIRST },
    { "help", reply_help, 2, CMD_LOADING | CMD_STALE, NO_KEYS, NULL },
    COMMANDS_END,
};

const struct command config_commands[] = {
    { "config", NULL, -2, CMD_CONTAINER, NO_KEYS, config_subs, ROUTING_LOCAL },
    COMMANDS_END,
};
