/* CLUSTER: arguments to commands of the machine, and the shorter queries. READONLY READWRITE ASKING. */
#include "server/commands/admin/cluster_cmd.h"

#include <string.h>

#include "common/arena.h"
#include "common/keyslot.h"
#include "common/num.h"
#include "common/secret_set.h"
#include "server/clients/acl_user.h"
#include "server/clients/client.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/migration/moves.h"
#include "server/drivers/migration/slot_classic.h"
#include "server/drivers/migration/migrations.h"
#include "server/base/parts.h"
#include "server/gateway/gateway.h"

bool cluster_is_on(struct call *c)
{
    if (node_cluster(c->node) && !client_is_gateway(c->client)) /* CLUSTERSCAN of a local slot bypasses the gateway. */
        return true;
    reply_error(c, "ERR This instance has cluster support disabled");
    return false;
}

const struct cluster *cluster_of(const struct call *c)
{
    return cluster_driver_machine(node_cluster(c->node));
}

bool arg_slot(struct call *c, int i, int *ret_slot)
{
    int64_t slot;
    if (num_parse_i64(c->argv[i], &slot) && slot >= 0 && slot < KEY_SLOTS) {
        *ret_slot = (int)slot;
        return true;
    }
    reply_error(c, "ERR Invalid or out of range slot");
    return false;
}

static void reply_unknown_node(struct call *c, int i)
{
    resp_errorf(c->w, "ERR Unknown node %.*s", (int)(c->argv[i].n < 128 ? c->argv[i].n : 128), c->argv[i].p);
}

const struct cluster_node *arg_node(struct call *c, int i)
{
    const struct cluster_node *n = cluster_find(cluster_of(c), c->argv[i]);
    if (!n)
        reply_unknown_node(c, i);
    return n;
}

static void run(struct call *c, struct cluster_command command)
{
    command.dataset_empty = ks_keys(c->ks) == 0;
    cluster_driver_command(node_cluster(c->node), c, &command);
    effect_none(c);
}

/* ---- slots ---- */

static void run_slots(struct call *c, enum cluster_command_kind kind, bool ranges)
{
    if (!cluster_is_on(c))
        return;
    if (ranges && c->argc % 2) {
        reply_arity_error(c);
        return;
    }
    int step = ranges ? 2 : 1;
    size_t n = (size_t)(c->argc - 2) / (size_t)step;
    struct cluster_range *list = arena_array(c->arena, n, sizeof(*list));
    for (size_t k = 0; k < n; k++) {
        int i = 2 + (int)k * step;
        if (!arg_slot(c, i, &list[k].first) || !arg_slot(c, i + step - 1, &list[k].last))
            return;
        if (list[k].first > list[k].last) {
            resp_errorf(c->w, "ERR start slot number %d is greater than end slot number %d", list[k].first,
                        list[k].last);
            return;
        }
    }
    run(c, (struct cluster_command){ .kind = kind, .ranges = list, .n_ranges = n });
}

static void cmd_addslots(struct call *c) { run_slots(c, CLUSTER_ADDSLOTS, false); }
static void cmd_addslotsrange(struct call *c) { run_slots(c, CLUSTER_ADDSLOTS, true); }
static void cmd_delslots(struct call *c) { run_slots(c, CLUSTER_DELSLOTS, false); }
static void cmd_delslotsrange(struct call *c) { run_slots(c, CLUSTER_DELSLOTS, true); }

static void cmd_flushslots(struct call *c)
{
    if (cluster_is_on(c))
        run(c, (struct cluster_command){ .kind = CLUSTER_FLUSHSLOTS });
}

/* Its own data say nothing yet: to take them for all there is would lose what the replicas have. */
static bool knows_its_data(struct call *c)
{
    if (!cluster_awaits_data(cluster_of(c)))
        return true;
    reply_error(c, "CLUSTERDOWN This master has just started and is checking whether its replicas have newer data");
    return false;
}

/* Parses the optional TIMEOUT at the end, as in Valkey 8. Returns the number of arguments before it, or -1. */
static int parse_setslot_timeout(struct call *c, msec_t *ret_ms)
{
    const char *error = NULL;
    if (c->argc > 4 && arg_is(c, c->argc - 1, "timeout"))
        error = "ERR Missing timeout value";
    else if (c->argc < 6 || !arg_is(c, c->argc - 2, "timeout"))
        return c->argc;
    else if (!num_parse_i64(c->argv[c->argc - 1], ret_ms))
        error = "ERR timeout is not an integer or out of range";
    else if (*ret_ms < 0)
        error = "ERR timeout is negative";
    if (error)
        reply_error(c, error);
    return error ? -1 : c->argc - 2;
}

static void cmd_setslot(struct call *c)
{
    static const struct {
        const char *word;
        enum cluster_command_kind kind;
        int argc;
    } forms[] = {
        { "migrating", CLUSTER_SETSLOT_MIGRATING, 5 },
        { "importing", CLUSTER_SETSLOT_IMPORTING, 5 },
        { "stable", CLUSTER_SETSLOT_STABLE, 4 },
        { "node", CLUSTER_SETSLOT_NODE, 5 },
    };
    struct cluster_command command = { 0 };
    if (!cluster_is_on(c))
        return;
    c->client->flags &= ~(unsigned)CLIENT_MOVED_SLOT;
    command.from_master = c->flags & CALL_FROM_MASTER;
    if (cluster_is_replica(cluster_of(c)) && !command.from_master) {
        reply_error(c, "ERR Please use SETSLOT only with masters.");
        return;
    }
    if (!knows_its_data(c) || !arg_slot(c, 2, &command.slot))
        return;
    msec_t timeout_ms = MOVES_DEFAULT_TIMEOUT;
    int argc = parse_setslot_timeout(c, &timeout_ms);
    if (argc < 0)
        return;
    command.allow_weaker = argc == 6 && arg_is(c, 3, "migrating") && arg_is(c, 5, "allowweaker");
    argc -= command.allow_weaker;
    static const char lock[] = "ouro-slots-lock:";
    command.from_tool = c->client->name && strncmp(c->client->name, lock, sizeof(lock) - 1) == 0;
    for (size_t i = 0; i < sizeof(forms) / sizeof(*forms); i++) {
        if (!arg_is(c, 3, forms[i].word) || argc != forms[i].argc)
            continue;
        command.kind = forms[i].kind;
        if (argc > 4)
            command.name = c->argv[4];
        command.keys_in_slot = ks_slot_size(c->ks, (unsigned)command.slot);
        moves_setslot(c, &command, timeout_ms);
        return;
    }
    reply_error(c, "ERR Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP");
}

static void cmd_keyslot(struct call *c)
{
    if (cluster_is_on(c))
        reply_int(c, key_slot(c->argv[2]));
}

/* A master that gives away its last slot becomes a replica, and then has its old keys or those of its new master. The
 * client whose MIGRATE moved the slot must find none there, or it would try to move them. */
static uint64_t keys_in_slot(struct call *c, unsigned slot)
{
    bool has_emptied = (c->client->flags & CLIENT_MOVED_SLOT) && cluster_is_replica(cluster_of(c));
    return has_emptied || slot_jobs_conceals(c->node, slot) ? 0 : db_slot_size(c->db, slot);
}

static void cmd_countkeysinslot(struct call *c)
{
    int64_t slot;
    if (!cluster_is_on(c) || !knows_its_data(c) || !arg_i64(c, 2, &slot))
        return;
    if (slot < 0 || slot >= KEY_SLOTS)
        reply_error(c, "ERR Invalid slot");
    else
        reply_int(c, (int64_t)keys_in_slot(c, (unsigned)slot));
}

struct gathered {
    struct entry **v;
    uint64_t n, max;
};

static void gather(void *ctx, struct entry *e)
{
    struct gathered *g = ctx;
    if (g->n < g->max)
        g->v[g->n++] = e;
}

/* The slot leaves this node, and its keys are moved until the answer is that there are none. Those in other databases
 * would be deleted then. redis-cli does not know of them. */
static bool forgets_databases(const struct call *c, unsigned slot)
{
    const struct cluster *machine = cluster_of(c);
    bool stays = cluster_owner(machine, slot) == cluster_myself(machine) && !cluster_migrating_to(machine, slot);
    return !c->client->knows_databases && !stays && !cluster_is_replica(machine) && db_slot_size(c->db, slot) == 0 &&
           ks_slot_size(c->ks, slot) > 0 && !slot_jobs_conceals(c->node, slot);
}

static void cmd_getkeysinslot(struct call *c)
{
    int64_t slot, count;
    if (!cluster_is_on(c) || !knows_its_data(c) || !arg_i64(c, 2, &slot) || !arg_i64(c, 3, &count))
        return;
    if (slot < 0 || slot >= KEY_SLOTS || count < 0) {
        reply_error(c, "ERR Invalid slot or number of keys");
        return;
    }
    if (forgets_databases(c, (unsigned)slot)) {
        resp_errorf(c->w,
                    "ERR Hash slot %d still has keys in databases other than %d: SELECT each database and "
                    "migrate its keys (cluster-databases)",
                    (int)slot, db_id(c->db));
        return;
    }
    uint64_t there = keys_in_slot(c, (unsigned)slot), cursor = 0;
    struct gathered g = { .max = (uint64_t)count < there ? (uint64_t)count : there };
    g.v = arena_array(c->arena, g.max + 1, sizeof(*g.v));
    while (g.n < g.max) {
        cursor = db_scan_slot(c->db, (unsigned)slot, cursor, gather, &g);
        if (!cursor)
            break;
    }
    slot_classic_listed(c, (unsigned)slot, count, (int64_t)g.n);
    reply_array(c, (int64_t)g.n);
    for (uint64_t i = 0; i < g.n; i++)
        reply_bulk(c, entry_key(g.v[i]));
}

/* ---- nodes ---- */

static void cmd_meet(struct call *c)
{
    struct cluster_command command = { .kind = CLUSTER_MEET };
    if (!cluster_is_on(c))
        return;
    if (c->argc > 5) {
        reply_subcommand_error(c);
        return;
    }
    command.ip = c->argv[2];
    if (!num_parse_i64(c->argv[3], &command.port)) {
        resp_errorf(c->w, "ERR Invalid base port specified: %.*s", (int)c->argv[3].n, c->argv[3].p);
        return;
    }
    if (c->argc == 5 && !num_parse_i64(c->argv[4], &command.bus_port)) {
        resp_errorf(c->w, "ERR Invalid bus port specified: %.*s", (int)c->argv[4].n, c->argv[4].p);
        return;
    }
    if (c->argc == 5 && command.bus_port == 0)
        command.bus_port = -1; /* 0 would mean that none was given */
    const struct acl_user *user = c->client->user;
    struct secret_set passwords = { 0 };
    for (size_t i = user->passwords_n; i-- > 0 && passwords.n < SECRETS_MAX;) /* the newest ones */
        acl_user_password_hash(user, i, passwords.keys[passwords.n++]);
    command.passwords = &passwords;
    run(c, command);
}

static void run_named(struct call *c, enum cluster_command_kind kind)
{
    if (cluster_is_on(c))
        run(c, (struct cluster_command){ .kind = kind, .name = c->argv[2] });
}

static void cmd_forget(struct call *c) { run_named(c, CLUSTER_FORGET); }

static void cmd_replicate(struct call *c)
{
    if (c->argc == 3)
        run_named(c, CLUSTER_REPLICATE);
    else if (c->argc > 4 || !arg_is(c, 2, "no") || !arg_is(c, 3, "one"))
        reply_error(c, "ERR wrong number of arguments for 'cluster|replicate' command");
    else if (cluster_is_on(c))
        run(c, (struct cluster_command){ .kind = CLUSTER_REPLICATE_NO_ONE });
}

static void cmd_count_failure_reports(struct call *c)
{
    const struct cluster_node *n;
    if (cluster_is_on(c) && (n = arg_node(c, 2)))
        reply_int(c, (int64_t)cluster_failure_reports(cluster_of(c), n));
}

static void cmd_myid(struct call *c)
{
    if (cluster_is_on(c))
        resp_bulk(c->w, bytes_of(cluster_myid(cluster_of(c)), CLUSTER_NAME));
}

static void cmd_myshardid(struct call *c)
{
    if (cluster_is_on(c))
        resp_bulk(c->w, bytes_of(cluster_myshardid(cluster_of(c)), CLUSTER_NAME));
}

/* ---- the node itself ---- */

static void cmd_bumpepoch(struct call *c)
{
    if (cluster_is_on(c))
        run(c, (struct cluster_command){ .kind = CLUSTER_BUMPEPOCH });
}

static void cmd_set_config_epoch(struct call *c)
{
    int64_t epoch;
    if (!cluster_is_on(c) || !arg_i64(c, 2, &epoch))
        return;
    if (epoch < 0)
        resp_errorf(c->w, "ERR Invalid config epoch specified: %lld", (long long)epoch);
    else
        run(c, (struct cluster_command){ .kind = CLUSTER_SET_CONFIG_EPOCH, .epoch = (uint64_t)epoch });
}

static void cmd_saveconfig(struct call *c)
{
    if (cluster_is_on(c))
        run(c, (struct cluster_command){ .kind = CLUSTER_SAVECONFIG });
}

/* FORCE REPLICAID <node id>, in the stream of a Valkey 9 master that shuts down. */
static bool names_successor(const struct call *c)
{
    return c->argc == 5 && (c->flags & CALL_FROM_MASTER) && arg_is(c, 2, "force") && arg_is(c, 3, "replicaid");
}

static void follow_nomination(struct call *c)
{
    const char *me = cluster_myid(cluster_of(c));
    if (c->argv[4].n == CLUSTER_NAME && memcmp(c->argv[4].p, me, CLUSTER_NAME) == 0)
        run(c, (struct cluster_command){ .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_FORCE });
    else
        reply_ok(c);
}

static void cmd_failover(struct call *c)
{
    struct cluster_command command = { .kind = CLUSTER_FAILOVER };
    if (!cluster_is_on(c))
        return;
    if (names_successor(c))
        follow_nomination(c);
    else if (c->argc > 3)
        reply_subcommand_error(c);
    else if (c->argc == 3 && !arg_is(c, 2, "force") && !arg_is(c, 2, "takeover"))
        reply_syntax_error(c);
    else {
        if (c->argc == 3)
            command.failover = arg_is(c, 2, "force") ? CLUSTER_FAILOVER_FORCE : CLUSTER_FAILOVER_TAKEOVER;
        run(c, command);
    }
}

static void cmd_reset(struct call *c)
{
    if (!cluster_is_on(c))
        return;
    if (c->argc > 3)
        reply_subcommand_error(c);
    else if (c->argc == 3 && !arg_is(c, 2, "hard") && !arg_is(c, 2, "soft"))
        reply_syntax_error(c);
    else
        run(c, (struct cluster_command){ .kind = CLUSTER_RESET, .hard = arg_is(c, 2, "hard") });
}

static void cmd_help(struct call *c)
{
    if (cluster_is_on(c))
        reply_help(c);
}

/* ---- of connections ---- */

static void set_flag(struct call *c, unsigned on, unsigned off)
{
    c->client->flags = (c->client->flags | on) & ~off;
    reply_ok(c);
}

/* Replicas outside of a cluster redirect too, if the client said that it understands. */
static bool is_redirected(struct call *c)
{
    return (c->client->capabilities & CAPABLE_OF_REDIRECT) || cluster_is_on(c);
}

static void cmd_readonly(struct call *c)
{
    if (is_redirected(c))
        set_flag(c, CLIENT_READONLY, 0);
}

static void cmd_readwrite(struct call *c)
{
    if (is_redirected(c))
        set_flag(c, 0, CLIENT_READONLY);
}

static void cmd_asking(struct call *c)
{
    if (cluster_is_on(c))
        set_flag(c, CLIENT_ASKING, 0);
}

static void cmd_gateway(struct call *c)
{
    if (cluster_is_on(c))
        gateway_accept_link(c);
}

#define ADMIN (CMD_ADMIN | CMD_STALE | CMD_NO_ASYNC_LOADING)
static const struct command cluster_subs[] = {
    { "addslots", cmd_addslots, -3, ADMIN, NO_KEYS, NULL },
    { "addslotsrange", cmd_addslotsrange, -4, ADMIN, NO_KEYS, NULL },
    { "balance", cmd_cluster_balance, -3, ADMIN, NO_KEYS, NULL },
    { "bumpepoch", cmd_bumpepoch, 2, ADMIN, NO_KEYS, NULL },
    { "cancelslotmigrations", cmd_cluster_cancelslotmigrations, -2, ADMIN, NO_KEYS, NULL },
    { "count-failure-reports", cmd_count_failure_reports, 3, CMD_ADMIN | CMD_STALE, NO_KEYS, NULL },
    { "countkeysinslot", cmd_countkeysinslot, 3, CMD_STALE | CMD_UNNAMED_KEYS, NO_KEYS, NULL },
    { "defaults", cmd_cluster_defaults, -2, ADMIN | CMD_NOSCRIPT | CMD_NO_MULTI, NO_KEYS, NULL },
    { "delslots", cmd_delslots, -3, ADMIN, NO_KEYS, NULL },
    { "delslotsrange", cmd_delslotsrange, -4, ADMIN, NO_KEYS, NULL },
    { "explain", cmd_cluster_explain, -3, CMD_STALE, NO_KEYS, NULL },
    { "failover", cmd_failover, -2, ADMIN, NO_KEYS, NULL },
    { "flushslot", cmd_cluster_flushslot, -3, CMD_WRITE | CMD_ADMIN | CMD_NO_ASYNC_LOADING, NO_KEYS, NULL },
    { "flushslots", cmd_flushslots, 2, ADMIN, NO_KEYS, NULL },
    { "forget", cmd_forget, 3, ADMIN, NO_KEYS, NULL },
    { "gateway", cmd_gateway, 4,
      CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE | CMD_SKIP_SLOWLOG | CMD_NO_MULTI | CMD_ALLOW_BUSY, NO_KEYS,
      NULL },
    { "getkeysinslot", cmd_getkeysinslot, 4, CMD_STALE | CMD_UNNAMED_KEYS, NO_KEYS, NULL },
    { "getslotmigrations", cmd_cluster_getslotmigrations, -2, ADMIN, NO_KEYS, NULL },
    { "help", cmd_help, 2, CMD_LOADING | CMD_STALE, NO_KEYS, NULL },
    { "info", cmd_cluster_info, 2, CMD_LOADING | CMD_STALE, NO_KEYS, NULL },
    { "keyslot", cmd_keyslot, 3, CMD_STALE, NO_KEYS, NULL },
    { "links", cmd_cluster_links, 2, CMD_STALE, NO_KEYS, NULL },
    { "load", cmd_cluster_load, 2, CMD_STALE, NO_KEYS, NULL },
    { "meet", cmd_meet, -4, ADMIN, NO_KEYS, NULL },
    { "migrateslots", cmd_cluster_migrateslots, -4, ADMIN, NO_KEYS, NULL },
    { "myid", cmd_myid, 2, CMD_LOADING | CMD_STALE, NO_KEYS, NULL },
    { "myshardid", cmd_myshardid, 2, CMD_LOADING | CMD_STALE, NO_KEYS, NULL },
    { "nodes", cmd_cluster_nodes, 2, CMD_LOADING | CMD_STALE, NO_KEYS, NULL },
    { "replicas", cmd_cluster_replicas, 3, CMD_ADMIN | CMD_STALE, NO_KEYS, NULL },
    { "replicate", cmd_replicate, -3, ADMIN, NO_KEYS, NULL },
    { "reset", cmd_reset, -2, CMD_ADMIN | CMD_NOSCRIPT | CMD_STALE, NO_KEYS, NULL },
    { "saveconfig", cmd_saveconfig, 2, ADMIN, NO_KEYS, NULL },
    { "set-config-epoch", cmd_set_config_epoch, 3, ADMIN, NO_KEYS, NULL },
    { "setslot", cmd_setslot, -4, ADMIN, NO_KEYS, NULL },
    { "shards", cmd_cluster_shards, 2, CMD_LOADING | CMD_STALE, NO_KEYS, NULL },
    { "shared", cmd_cluster_shared, -2,
      CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE | CMD_SKIP_SLOWLOG | CMD_NO_MULTI, NO_KEYS, NULL },
    { "slaves", cmd_cluster_replicas, 3, CMD_ADMIN | CMD_STALE, NO_KEYS, NULL },
    { "slot-map", cmd_cluster_slot_map, 4, CMD_STALE, NO_KEYS, NULL },
    { "slot-stats", cmd_cluster_slot_stats, -4, CMD_LOADING | CMD_STALE, NO_KEYS, NULL },
    { "slots", cmd_cluster_slots, 2, CMD_LOADING | CMD_STALE, NO_KEYS, NULL },
    { "syncslots", cmd_cluster_syncslots, -3, ADMIN, NO_KEYS, NULL },
    { "transactions", cmd_cluster_transactions, -2, CMD_ADMIN | CMD_STALE, NO_KEYS, NULL },
    { "view", cmd_cluster_view, 2, CMD_LOADING | CMD_STALE, NO_KEYS, NULL },
    COMMANDS_END,
};

const struct command cluster_commands[] = {
    { "cluster", NULL, -2, CMD_CONTAINER, NO_KEYS, cluster_subs, ROUTING_CLUSTER },
    { "clusterscan", cmd_clusterscan, -2, CMD_READ, KEYS_AT(1, 1, 1), NULL, ROUTING_CLUSTER },
    { "readonly", cmd_readonly, 1, CMD_LOADING | CMD_STALE | CMD_FAST, NO_KEYS, NULL, ROUTING_CLUSTER },
    { "readwrite", cmd_readwrite, 1, CMD_LOADING | CMD_STALE | CMD_FAST, NO_KEYS, NULL, ROUTING_CLUSTER },
    { "asking", cmd_asking, 1, CMD_FAST, NO_KEYS, NULL, ROUTING_CLUSTER },
    COMMANDS_END,
};
