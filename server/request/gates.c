/* The gates of dispatch (see gates.h). The texts are Redis 7.2's. */
#include "server/request/gates.h"

#include <stdio.h>

#include "cluster/contact.h"
#include "common/memory/alloc.h"
#include "common/buf.h"
#include "common/log.h"
#include "common/proof.h"
#include "server/clients/acl_log.h"
#include "server/base/call.h"
#include "server/request/debugging.h"
#include "server/request/dispatch.h"
#include "server/clients/guard.h"
#include "server/clients/multi.h"
#include "server/clients/watch.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/keyspace/locks.h"
#include "server/base/stats.h"
#include "server/clients/clients.h"
#include "server/request/propagate.h"
#include "server/clients/pubsub.h"
#include "server/request/published.h"
#include "server/request/route.h"
#include "server/request/scripting.h"
#include "server/request/upcalls.h"

static const char loading_text[] = "LOADING Redis is loading the dataset in memory";
static const char masterdown_text[] =
    "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.";
static const char read_only_text[] = "READONLY You can't write against a read only replica.";
static const char oom_text[] = "OOM command not allowed when used memory > 'maxmemory'.";

/* Refuses with `text`. The refusal of EXEC itself ends its transaction, unless a script asked for it. */
static bool refuse(struct client *client, struct command_entry *cmd, const char *text)
{
    if (cmd)
        cmd->stats->rejected++;
    multi_reject(client);
    if (!cmd || !command_is_exec(cmd) || client->kind->is_scripted) {
        client_error_now(client, bytes_of_str(text));
        return false;
    }
    multi_discard(client);
    watch_drop_all(node_watches(client->node), client);
    size_t mark = client_output_bytes(client);
    resp_errorf(client_writer(client), "EXECABORT Transaction discarded because of: %s",
                strncmp(text, "ERR ", 4) == 0 ? text + 4 : text);
    (void)client_exempt_output(client, mark);
    return false;
}

unsigned gate_hidden_flags(struct node *node)
{
    return node_options(node)->process.json_enabled ? 0 : CMD_JSON;
}

#define JSON_HINT "(the JSON commands require json-enabled yes)"

/* "ERR unknown command 'x', with args beginning with: 'a' 'b' ": name and arguments are each cut at 128 bytes. */
static bool refuse_unknown(struct client *client, int argc, const struct bytes *argv, const char *hint)
{
    if (bytes_is(argv[0], "post") || bytes_is(argv[0], "host:")) {
        log_warning("Possible SECURITY ATTACK detected. %s sent an HTTP request to the data port and was disconnected. "
                    "A web page or a forged server-side request can run commands this way, so restrict access to the "
                    "port.",
                    client_peer_name(client));
        client_close(client);
        return false;
    }
    enum { CUT = 128 };
    char args[CUT + 8];
    size_t n = 0;
    for (int i = 1; i < argc && n < CUT; i++) {
        size_t take = strnlen(argv[i].p, argv[i].n < CUT - n ? argv[i].n : CUT - n); /* as far as its first NUL */
        args[n++] = '\'';
        memcpy(args + n, argv[i].p, take);
        n += take;
        args[n++] = '\'';
        args[n++] = ' ';
    }
    struct buf b = BUF_INIT(1024);
    buf_append_str(&b, "ERR unknown command '");
    buf_append(&b, bytes_of(argv[0].p, strnlen(argv[0].p, argv[0].n < CUT ? argv[0].n : CUT)));
    buf_append_str(&b, "', with args beginning with: ");
    buf_append(&b, bytes_of(args, n));
    buf_append_str(&b, hint);
    multi_reject(client);
    client_error_now(client, buf_bytes(&b));
    buf_done(&b);
    return false;
}

static bool refuse_subcommand(struct client *client, struct bytes container, struct bytes sub)
{
    char upper[64], text[256];
    command_upper(container, upper);
    snprintf(text, sizeof(text), "ERR unknown subcommand '%.*s'. Try %s HELP.", (int)(sub.n < 128 ? sub.n : 128), sub.p,
             upper);
    return refuse(client, NULL, text); /* no command: none counts it */
}

bool gate_protected_ok(struct client *client, int mode)
{
    return mode == PROTECTED_YES || (mode == PROTECTED_LOCAL && client_is_loopback(client));
}

/* What is wrong with the request itself; true when nothing is. */
static bool known_and_shaped(struct client *client, struct command_entry *cmd, int argc, const struct bytes *argv)
{
    if (__builtin_expect(!cmd, 0))
        return refuse_unknown(client, argc, argv, "");
    /* A session's gateway has made this check. Reads in bundles and the steps of programs bypass the gates, so a second
     * check here would make the result depend on how the request was forwarded. */
    if (gate_hides(client->node, cmd) && !client_is_session(client))
        return refuse_unknown(client, argc, argv, JSON_HINT);
    if ((cmd->row->flags & CMD_CONTAINER) && argc > 1)
        return refuse_subcommand(client, argv[0], argv[1]);
    if (__builtin_expect(command_arity_ok(cmd->row, argc), 1))
        return true;
    char text[160];
    snprintf(text, sizeof(text), "ERR wrong number of arguments for '%s' command", cmd->full_name);
    return refuse(client, cmd, text);
}

static bool protected_passes(struct client *client, struct command_entry *cmd)
{
    const struct command_entry *top = cmd->parent ? cmd->parent : cmd;
    if (!command_is(top, "debug") ||
        gate_protected_ok(client, node_options(client->node)->process.enable_debug_command))
        return true;
    return refuse(client, cmd,
                  "ERR DEBUG command not allowed. If the enable-debug-command option is set to \"local\", you can run "
                  "it from a local connection, otherwise you need to set this option in the configuration file, and "
                  "then restart the server.");
}

int gate_forbids(struct client *client, struct db *db, const struct command_entry *cmd, int argc,
                 const struct bytes *argv, int context, struct buf *ret_why)
{
    int at;
    enum acl_verdict v = acl_check(client->user, db_id(db), cmd, argc, argv, &at);
    if (v == ACL_ALLOWED)
        return v;
    struct bytes object = v == ACL_NO_COMMAND ? bytes_of_str(cmd->full_name) : argv[at];
    acl_log_add(node_acl_log(client->node), client, (int)v, (enum acl_context)context, object,
                bytes_of_str(client->user->name));
    if (ret_why)
        acl_explain(client->user, cmd, v, argv[at], false, ret_why);
    return v;
}

static bool port_passes(struct client *client, struct command_entry *cmd)
{
    return !(client->flags & CLIENT_REPLICA_PORT) || !(cmd->row->flags & CMD_WRITE) ||
           refuse(client, cmd, read_only_text);
}

static bool user_passes(struct client *client, struct command_entry *cmd, int argc, const struct bytes *argv)
{
    if (__builtin_expect(!(client->flags & CLIENT_RESTRICTED), 1))
        return true;
    struct buf why = BUF_INIT(BUF_UNLIMITED);
    (void)buf_append_str(&why, "NOPERM ");
    client->last_cmd = cmd; /* ACL LOG shows the client */
    int context = client->flags & CLIENT_MULTI ? ACL_IN_MULTI : ACL_TOPLEVEL;
    bool forbidden = gate_forbids(client, multi_db(client), cmd, argc, argv, context, &why);
    if (forbidden)
        (void)refuse(client, cmd, buf_cstr(&why));
    buf_done(&why);
    return !forbidden;
}

/* Bytes of arguments that stay where they are, whatever becomes of the request. */
static size_t bytes_kept(int argc, struct blob **blobs)
{
    size_t n = 0;
    for (int i = 0; blobs && i < argc; i++)
        n += blobs[i] ? blobs[i]->n : 0;
    return n;
}

bool gate_has_room(struct client *client, struct command_entry *cmd, int argc, struct blob **blobs)
{
    enum { ELEMENT_ROOM = 64 }; /* a short argument as an element of a collection, with its share of the table */
    bool in_multi = client->flags & CLIENT_MULTI;
    bool copied = propagate_wanted(node_propagate(client->node)); /* replicas and the log get their own */
    size_t n = client->running_bytes + (size_t)argc * ELEMENT_ROOM;
    if ((in_multi && command_is_queued(cmd)) || (!copied && (cmd->row->flags & CMD_KEEPS_BLOBS)))
        n -= bytes_kept(argc, blobs);
    else if (in_multi && command_is_exec(cmd))
        n += multi_memory(client) - (copied ? 0 : multi_kept_memory(client));
    return mem_could_have(n) || refuse(client, cmd, err_no_memory);
}

bool gate_lacks_memory(struct node *node)
{
    return ks_config(node_keyspace(node))->maxmemory != 0 && node_evict(node) == EVICT_FAIL;
}

static bool memory_passes(struct client *client, struct command_entry *cmd)
{
    if (ks_config(node_keyspace(client->node))->maxmemory == 0)
        return true;
    bool lacks = gate_lacks_memory(client->node);
    if (client->pushes && !client->kind->is_scripted) /* whose reply they are */
        client_flush_pushes(client); /* of evicted keys: before the reply, as in Redis */
    if (!lacks)
        return true;
    /* Other commands may also be queued, so that transactions can drain a full server. client-query-buffer-limit and
     * maxmemory-clients bound the queue. */
    unsigned flags = command_is_exec(cmd) ? multi_needs(client).flags : cmd->row->flags;
    return !(flags & CMD_DENY_OOM) || refuse(client, cmd, oom_text);
}

/* The command, or one of those that EXEC runs, has one of the flags. */
static bool does(const struct client *client, const struct command_entry *cmd, unsigned flags)
{
    return (cmd->row->flags & flags) || (command_is_exec(cmd) && (multi_needs(client).flags & flags));
}

/* Why nothing may be changed: it would not be on the disk. NULL: it would. */
static const char *disk_obstacle(struct node *node)
{
    if (node_gates(node) & GATE_AOF_ERROR)
        return node_published(node)->aof_error;
    return node_gates(node) & GATE_MISCONF ? node_published(node)->snapshot_error : NULL;
}

static bool disk_passes(struct client *client, struct command_entry *cmd, unsigned gates)
{
    if (!(gates & (GATE_MISCONF | GATE_AOF_ERROR)) || !(does(client, cmd, CMD_WRITE) || command_is(cmd, "ping")))
        return true;
    return refuse(client, cmd, disk_obstacle(client->node));
}

static const char *read_only_obstacle(struct node *node)
{
    return node_is_read_only(node) ? read_only_text : NULL;
}

/* Why no data may be changed here and now, or NULL: too few good replicas, or a replica's read-only data. */
static const char *write_obstacle(struct node *node, const struct client *writer)
{
    if (node_has_good_replicas(node))
        return read_only_obstacle(node);
    node_stats(node)->noreplicas_bytes += writer ? writer->running_bytes : 0;
    return "NOREPLICAS Not enough good replicas to write.";
}

static bool takes_write(struct client *client, struct command_entry *cmd, unsigned gates)
{
    if (!(gates & GATE_REPLICATION) || !does(client, cmd, CMD_WRITE))
        return true;
    const char *obstacle = write_obstacle(client->node, client);
    return !obstacle || refuse(client, cmd, obstacle);
}

/* Write commands count if they return data, such as GETSET or LPOP on a writable replica. Scripts do not: each command
 * that they call is checked instead. */
static bool reads_data(void *unused, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    (void)unused;
    unsigned flags = cmd->row->flags;
    struct key_refs keys;
    if ((flags & CMD_SCRIPT) || !(flags & (CMD_READ | CMD_WRITE)))
        return false;
    if (flags & CMD_READ)
        return true;
    if (command_keys(cmd, argv, argc, &keys) < 0)
        return false;
    bool reads = false;
    for (int i = 0; i < keys.n; i++)
        reads |= (keys.refs[i].flags & KEY_ACCESS) != 0;
    key_refs_done(&keys);
    return reads;
}

/* DBSIZE does not count. Like INFO, it describes this node, and tools use it to watch a sync. */
static bool reads_keys(void *unused, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    (void)unused;
    (void)argc;
    (void)argv;
    const struct command *row = cmd->row;
    if ((row->flags & (CMD_READ | CMD_SCRIPT)) != CMD_READ)
        return false;
    return row->keys.first || (row->flags & CMD_MOVABLE_KEYS) || command_is(cmd, "keys") || command_is(cmd, "scan") ||
           command_is(cmd, "randomkey");
}

/* A writable replica serves the keys that its own clients have written. */
static bool would_deny_keys(struct client *client, const struct command_entry *cmd)
{
    if (ks_keys(node_keyspace(client->node)) > 0)
        return false;
    return command_is_exec(cmd) ? multi_any(client, reads_keys, NULL) : reads_keys(NULL, cmd, 0, NULL);
}

static bool first_sync_passes(struct client *client, struct command_entry *cmd)
{
    return !(node_gates(client->node) & GATE_FIRST_SYNC) || !would_deny_keys(client, cmd) ||
           refuse(client, cmd, "LOADING This replica has not received the data of its master yet");
}

/* The only check of replica-max-staleness-ms. Requests, EXEC, commands called by scripts and commands that resume after
 * blocking all pass through it. */
static bool age_passes(struct client *client, struct command_entry *cmd, int argc, const struct bytes *argv)
{
    if (!node_is_too_old(client->node))
        return first_sync_passes(client, cmd);
    if (!(command_is_exec(cmd) ? multi_any(client, reads_data, NULL) : reads_data(NULL, cmd, argc, argv)))
        return true;
    if (node_published(client->node)->has_torn_script)
        return refuse(client, cmd,
                      "MASTERDOWN This replica has the writes of an interrupted script until it has synced.");
    node_stats(client->node)->stale_reads++;
    return refuse(client, cmd, "STALE The data on this replica is older than replica-max-staleness-ms allows.");
}

/* May a replica's data be shown: the link is up or nobody minds, and they are young enough. */
static bool gives_answer(struct client *client, struct command_entry *cmd, int argc, const struct bytes *argv,
                         unsigned gates)
{
    if (!(gates & GATE_REPLICATION))
        return true;
    bool stale_ok = (cmd->row->flags & CMD_STALE) && !(command_is_exec(cmd) && multi_needs(client).fresh_data);
    if (!stale_ok && node_is_stale(client->node))
        return refuse(client, cmd, masterdown_text);
    if (!(gates & GATE_LOADING) && !age_passes(client, cmd, argc, argv)) /* LOADING is the more specific error */
        return false;
    if ((client_is_replica(client) || (client->flags & CLIENT_MONITOR)) &&
        (cmd->row->flags & (CMD_WRITE | CMD_READ | CMD_MAY_REPLICATE)))
        return refuse(client, cmd, "ERR Replica can't interact with the keyspace");
    return true;
}

/* ---- strong mode ---- */

static bool touches_data(void *unused, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    (void)unused;
    static const char *const unflagged[] = { "wait",          "waitaof",         "function|list",
                                             "function|dump", "cluster|setslot", "cluster|getkeysinslot",
                                             "cluster|countkeysinslot" };
    if (cmd->row->flags & (CMD_READ | CMD_WRITE | CMD_MAY_REPLICATE | CMD_SCRIPT))
        return !(argc > 1 && command_is(cmd, "publish") && bytes_eq(argv[1], BYTES("__sentinel__:hello")));
    for (size_t i = 0; i < sizeof(unflagged) / sizeof(*unflagged); i++)
        if (cmd->full_name[0] == unflagged[i][0] && strcmp(cmd->full_name, unflagged[i]) == 0)
            return true;
    return false;
}

/* `redis-cli --cluster` copies the functions to a new master before that node can have a replica, and it tells every
 * master the new owner of a slot. It gives up if either fails. */
static bool is_for_new_masters(const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    return command_is(cmd->parent, "function") ||
           (argc > 3 && strcmp(cmd->full_name, "cluster|setslot") == 0 && bytes_is(argv[3], "node"));
}

/* It also keeps talking to a master whose last slot it has moved. That node is a replica by then, and may be syncing.
 * It needs no data to reject SETSLOT, or to tell that client that no keys are left. */
static bool is_for_former_masters(const struct client *client, const struct command_entry *cmd)
{
    const struct cluster *cluster = node_published(client->node)->cluster;
    if (!cluster || !cluster_is_replica(cluster))
        return false;
    return strcmp(cmd->full_name, "cluster|setslot") == 0 ||
           ((client->flags & CLIENT_MOVED_SLOT) && strcmp(cmd->full_name, "cluster|getkeysinslot") == 0);
}

bool gate_touches_data(const struct client *client, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    if ((cmd->row->flags & CMD_SCRIPT) && command_is_exec(cmd))
        return (client->flags & CLIENT_MULTI) && (watch_has_keys(client) || multi_any(client, touches_data, NULL));
    if (cmd->parent && is_for_new_masters(cmd, argc, argv) && node_is_new_in_cluster(client->node))
        return false;
    if (cmd->parent && is_for_former_masters(client, cmd))
        return false;
    return touches_data(NULL, cmd, argc, argv);
}

static bool strong_passes(struct client *client, struct command_entry *cmd, int argc, const struct bytes *argv,
                          unsigned gates)
{
    if (!(gates & GATE_STRONG) || !gate_touches_data(client, cmd, argc, argv))
        return true;
    struct buf why = BUF_INIT(BUF_UNLIMITED);
    node_write_strong_error(client->node, &why);
    (void)refuse(client, cmd, buf_cstr(&why));
    buf_done(&why);
    return false;
}

bool gate_role_allows(struct client *client, const struct command_entry *cmd)
{
    bool asked = (node_options(client->node)->replication.strong || node_cluster(client->node)) &&
                 (cmd->row->flags & CMD_WRITE) && client_has_peer(client);
    const char *obstacle = asked ? read_only_obstacle(client->node) : NULL;
    if (obstacle)
        resp_error_str(client_writer(client), obstacle);
    return !obstacle;
}

static bool reads_overdue_key(void *ctx, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    const struct client *client = ctx;
    struct key_refs keys;
    if ((cmd->row->flags & CMD_WRITE) || !command_arity_ok(cmd->row, argc) || command_keys(cmd, argv, argc, &keys) < 0)
        return false;
    bool overdue = (cmd->row->flags & (CMD_UNNAMED_KEYS | CMD_SCRIPT | (keys.n ? 0 : CMD_READ))) &&
                   ks_awaits_any_deletion(node_keyspace(client->node), client->awaits_expiry_since);
    for (int i = 0; i < keys.n && !overdue; i++)
        overdue = ks_awaits_deletion(client->db, argv[keys.refs[i].index], client->awaits_expiry_since);
    key_refs_done(&keys);
    return overdue;
}

/* A replica shows an expired key until the master deletes it, which is what keeps reads linearizable. This wait only
 * keeps the delay of the link from extending the TTL. What expires during the wait does not prolong it. */
static bool awaits_expiry(struct client *client, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    if (!client->awaits_expiry_since)
        client->awaits_expiry_since = io_now_wall(node_io(client->node)) / 1000;
    if (client->flags & CLIENT_MULTI)
        return command_is_exec(cmd) && multi_any(client, reads_overdue_key, client);
    return reads_overdue_key(client, cmd, argc, argv);
}

/* A master that reaches a majority catches up within a round trip. The cluster's rules apply to any other. */
static bool awaits_shared_table(struct client *client, const struct command_entry *cmd, int argc,
                                const struct bytes *argv)
{
    const struct published *published = node_published(client->node);
    return (node_gates(client->node) & (GATE_BEHIND | GATE_LOADING | GATE_BUSY)) == GATE_BEHIND && cmd &&
           !published->replica && cluster_has_majority(published->cluster) && (client->flags & CLIENT_AUTHENTICATED) &&
           !client_is_replica(client) && command_arity_ok(cmd->row, argc) && gate_touches_data(client, cmd, argc, argv);
}

static bool awaits_strong_shard(struct client *client, const struct command_entry *cmd, int argc,
                                const struct bytes *argv)
{
    if ((node_gates(client->node) & (GATE_EXPIRY | GATE_STRONG | GATE_LOADING | GATE_BUSY)) == GATE_EXPIRY && cmd &&
        (client->flags & CLIENT_AUTHENTICATED) && awaits_expiry(client, cmd, argc, argv))
        return true;
    client->awaits_expiry_since = 0;
    return (node_gates(client->node) & (GATE_STRONG | GATE_LOADING)) == GATE_STRONG && cmd &&
           (client->flags & CLIENT_AUTHENTICATED) && !client_is_replica(client) &&
           command_arity_ok(cmd->row, argc) && gate_touches_data(client, cmd, argc, argv) &&
           strong_delays(node_strong(client->node), does(client, cmd, CMD_WRITE));
}

/* A request that gets a redirect or another error does not wait, because its client can turn to the master. A script
 * cannot wait once it has begun, so it waits if it declares keys. */
static bool awaits_first_sync(struct client *client, const struct command_entry *cmd, int argc,
                              const struct bytes *argv)
{
    struct node *node = client->node;
    if (!node_published(node)->reads_wait_until || !cmd || !command_arity_ok(cmd->row, argc))
        return false;
    if (!(client->flags & CLIENT_AUTHENTICATED) || client->kind != &client_kind_normal)
        return false;
    if (node_cluster(node) && (cmd->row->keys.first || (cmd->row->flags & (CMD_MOVABLE_KEYS | CMD_SCRIPT))))
        return false;
    if ((node_gates(node) & (GATE_LOADING | GATE_BUSY)) || node_is_stale(node) || node_is_too_old(node) ||
        route_needs_master(client, cmd))
        return false;
    if ((cmd->row->flags & CMD_SCRIPT) && !command_is_exec(cmd))
        return argc > 3 && !bytes_eq(argv[2], BYTES("0")) && ks_keys(node_keyspace(node)) == 0;
    return would_deny_keys(client, cmd);
}

bool gate_awaits_shard(struct client *client, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    return awaits_shared_table(client, cmd, argc, argv) || awaits_strong_shard(client, cmd, argc, argv) ||
           awaits_first_sync(client, cmd, argc, argv);
}

/* ---- routing ---- */

/* `by_keys`: the error tells which keys exist, so in strong mode it waits for the commit. */
static void send_away(struct client *client, struct command_entry *cmd, struct bytes text, bool by_keys)
{
    if (command_is_exec(cmd)) {
        multi_discard(client);
        watch_drop_all(node_watches(client->node), client);
    } else {
        multi_reject(client);
    }
    cmd->stats->rejected++;
    if (by_keys)
        resp_error(client_writer(client), text);
    else
        client_error_now(client, text);
}

static bool slot_passes(struct client *client, struct command_entry *cmd, int argc, const struct bytes *argv,
                        const struct route_hashes *hashes, int *ret_slot)
{
    if (client->flags & CLIENT_DIRECT) {
        *ret_slot = route_first_slot(client, cmd, argc, argv);
        return true;
    }
    struct route_reason why;
    enum route_action action = route_pass(client, cmd, argc, argv, hashes, &why);
    *ret_slot = why.keys.slot >= 0 ? why.keys.slot : -1;
    if (action == ROUTE_SERVE || action == ROUTE_HOLD) /* Dispatch holds a request that would run now: route_holds. */
        return true;
    if (client_is_session(client)) /* gateway_intercept has routed it. */
        return true;
    if (why.answer == CLUSTER_ROUTE_ASK)
        slot_classic_redirected(client->node, (unsigned)why.keys.slot);
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    route_write_error(client, why.answer, &why.keys, &why.redirect, &text);
    send_away(client, cmd, buf_bytes(&text), why.keys.counted);
    buf_done(&text);
    return false;
}

static bool role_passes(struct client *client, struct command_entry *cmd)
{
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    bool stays = !route_needs_master(client, cmd) || !node_write_redirect(client->node, &text);
    if (!stays)
        send_away(client, cmd, buf_bytes(&text), false);
    buf_done(&text);
    return stays;
}

/* ---- all gates ---- */

static bool loading_passes(struct client *client, struct command_entry *cmd, unsigned gates)
{
    unsigned flags = cmd->row->flags;
    bool lacks = command_is_exec(cmd) && multi_needs(client).loaded_data;
    bool needs_data = ((gates & GATE_LOADING) && (lacks || !(flags & CMD_LOADING))) ||
                      ((gates & GATE_LOADING_BESIDE) && (flags & CMD_NO_ASYNC_LOADING));
    return !needs_data || is_for_former_masters(client, cmd) || refuse(client, cmd, loading_text);
}

/* A RESP2 connection with subscriptions may only change or leave them. */
static bool subscriber_passes(struct client *client, struct command_entry *cmd)
{
    if (!client_in_subscriber_mode(client))
        return true;
    static const char *const allowed[] = { "ping",       "subscribe",   "ssubscribe",  "psubscribe",  "unsubscribe",
                                           "sunsubscribe", "punsubscribe", "quit",       "reset" };
    for (size_t i = 0; i < sizeof(allowed) / sizeof(*allowed); i++)
        if (command_is(cmd, allowed[i]))
            return true;
    char text[256];
    snprintf(text, sizeof(text),
             "ERR Can't execute '%s': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this "
             "context",
             cmd->full_name);
    return refuse(client, cmd, text);
}

/* SHUTDOWN may come, if it does not want to save the data: they are in the middle of a change. */
static bool busy_passes(struct client *client, struct command_entry *cmd, int argc, const struct bytes *argv,
                        unsigned gates)
{
    if (!(gates & GATE_BUSY) || debugging_pauses(scripting_debugging(node_scripting(client->node))))
        return true;
    bool allowed = cmd->row->flags & CMD_ALLOW_BUSY;
    if (command_is(cmd, "shutdown"))
        allowed = argc > 1 && (bytes_is(argv[1], "nosave") || bytes_is(argv[1], "abort"));
    return allowed || refuse(client, cmd, scripting_busy_text(node_scripting(client->node)));
}

/* A script that speaks of itself is asked like a command of its flags: also before it is queued. */
static bool script_passes(struct client *client, struct command_entry *cmd, const struct bytes *argv)
{
    if (!(cmd->row->flags & CMD_SCRIPT) || command_is_exec(cmd))
        return true;
    unsigned flags = scripting_flags(node_scripting(client->node), cmd, argv);
    if (flags & SCRIPT_SAYS_NOTHING)
        return true;
    const char *obstacle = gate_script(client->node, flags & ~(unsigned)SCRIPT_NO_CLUSTER); /* which it hears itself */
    return !obstacle || refuse(client, cmd, obstacle);
}

static bool stranger_passes(struct client *client, struct command_entry *cmd, int argc, const struct bytes *argv)
{
    if ((client->flags & CLIENT_MUST_PROVE) && !proof_is_meant(argc, argv)) {
        client_deny_unproven(client);
        return false;
    }
    return (cmd->row->flags & CMD_NO_AUTH) || refuse(client, cmd, "NOAUTH Authentication required.");
}

static inline bool client_passes(struct client *client, struct command_entry *cmd, int argc, const struct bytes *argv)
{
    if (!known_and_shaped(client, cmd, argc, argv))
        return false;
    unsigned flags = cmd->row->flags;
    if ((flags & CMD_PROTECTED) && !protected_passes(client, cmd))
        return false;
    if (!(client->flags & CLIENT_AUTHENTICATED) && !stranger_passes(client, cmd, argc, argv))
        return false;
    if (__builtin_expect(client->flags & (CLIENT_RESTRICTED | CLIENT_REPLICA_PORT), 0) &&
        !(port_passes(client, cmd) && user_passes(client, cmd, argc, argv)))
        return false;
    if ((client->flags & CLIENT_MULTI) && (flags & CMD_NO_MULTI))
        return refuse(client, cmd, "ERR Command not allowed inside a transaction");
    return true;
}

bool gates_pass_client(struct client *client, struct command_entry *cmd, int argc, const struct bytes *argv)
{
    return client_passes(client, cmd, argc, argv) && subscriber_passes(client, cmd);
}

/* A replica's full sync waits for a running script, so SCRIPT KILL must not wait for that sync. */
static bool may_end_script(struct node *node, const struct command_entry *cmd, unsigned gates)
{
    return (gates & GATE_BUSY) && (cmd->row->flags & CMD_ALLOW_BUSY) && node_published(node)->replica;
}

bool gates_pass(struct node *node, struct client *client, struct command_entry *cmd, int argc,
                const struct bytes *argv, const struct route_hashes *hashes, int *slot)
{
    if (!client_passes(client, cmd, argc, argv))
        return false;
    if (*slot < 0 && node_cluster(node) && !slot_passes(client, cmd, argc, argv, hashes, slot))
        return false;
    if (__builtin_expect(client->capabilities != 0, 0) && !role_passes(client, cmd))
        return false;
    unsigned gates = node_gates(node);
    if (__builtin_expect(client_is_replica(client) || (client->flags & CLIENT_MONITOR), 0))
        gates |= GATE_REPLICATION;
    if (__builtin_expect(gates == 0, 1))
        return memory_passes(client, cmd) && script_passes(client, cmd, argv) && subscriber_passes(client, cmd);
    if (may_end_script(node, cmd, gates))
        gates &= ~(unsigned)(GATE_LOADING | GATE_REPLICATION);
    return memory_passes(client, cmd) && disk_passes(client, cmd, gates) && takes_write(client, cmd, gates) &&
           subscriber_passes(client, cmd) && gives_answer(client, cmd, argc, argv, gates) &&
           loading_passes(client, cmd, gates) && busy_passes(client, cmd, argc, argv, gates) &&
           strong_passes(client, cmd, argc, argv, gates) && script_passes(client, cmd, argv);
}

bool gates_pass_again(struct client *client, struct command_entry *cmd, int argc, const struct bytes *argv)
{
    unsigned gates = node_gates(client->node);
    return user_passes(client, cmd, argc, argv) && memory_passes(client, cmd) && disk_passes(client, cmd, gates) &&
           takes_write(client, cmd, gates) && age_passes(client, cmd, argc, argv) &&
           (awaits_strong_shard(client, cmd, argc, argv) || /* it has waited already, so its reply waits instead */
            strong_passes(client, cmd, argc, argv, gates));
}

/* ---- scripts ---- */

const char *gate_script(struct node *node, unsigned flags)
{
    bool speaks = !(flags & SCRIPT_SAYS_NOTHING), writes = speaks && !(flags & SCRIPT_NO_WRITES);
    if (node_cluster(node) && (flags & SCRIPT_NO_CLUSTER))
        return "ERR Can not run script on cluster, 'no-cluster' flag is set.";
    const char *obstacle = writes ? disk_obstacle(node) : NULL;
    if (!obstacle && writes)
        obstacle = write_obstacle(node, dispatch_actor(node_dispatch(node)));
    if (obstacle)
        return obstacle;
    if (!(flags & SCRIPT_ALLOW_STALE) && node_is_stale(node))
        return masterdown_text;
    return writes && !(flags & SCRIPT_ALLOW_OOM) && gate_lacks_memory(node) ? oom_text : NULL;
}

/* Commands about the connection that sends them, or about what is under way while a script runs. */
static bool is_never_scripted(const struct command_entry *cmd)
{
    static const char *const names[] = { "client",   "discard",   "failover", "function", "module",  "monitor", "multi",
                                         "replconf", "replicaof", "script",   "slaveof",  "unwatch", "watch" };
    const struct command_entry *top = cmd->parent ? cmd->parent : cmd;
    for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++)
        if (command_is(top, names[i]))
            return true;
    return cmd->row->flags & (CMD_SCRIPT | CMD_PUBSUB | CMD_NO_AUTH | CMD_NO_MULTI);
}

unsigned gate_command_flags(struct node *node, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    unsigned flags = cmd->row->flags;
    if (!(flags & CMD_SCRIPT) || command_is_exec(cmd) || argc < 2)
        return flags;
    unsigned script = scripting_flags(node_scripting(node), cmd, argv);
    if (script & SCRIPT_SAYS_NOTHING)
        return flags;
    if (!(script & SCRIPT_ALLOW_STALE))
        flags &= ~(unsigned)CMD_STALE;
    if (!(script & SCRIPT_NO_WRITES))
        flags |= script & SCRIPT_ALLOW_OOM ? CMD_WRITE : CMD_WRITE | CMD_DENY_OOM;
    return flags;
}

/* What is wrong with the call itself, or with calling that from a script. */
static const char *call_obstacle(const struct command_entry *cmd, int argc, const struct gate_script *s)
{
    if (!cmd || ((cmd->row->flags & CMD_CONTAINER) && argc > 1))
        return "ERR Unknown Redis command called from script";
    if (!command_arity_ok(cmd->row, argc))
        return "ERR Wrong number of args calling Redis command from script";
    if ((cmd->row->flags & CMD_NOSCRIPT) && (!s->allow_all || is_never_scripted(cmd)))
        return "ERR This Redis command is not allowed from script";
    return NULL;
}

static const char *state_obstacle(struct node *node, const struct command_entry *cmd, const struct gate_script *s)
{
    unsigned flags = cmd->row->flags;
    if ((s->flags & SCRIPT_NO_WRITES) && (flags & (CMD_WRITE | CMD_MAY_REPLICATE)))
        return "ERR Write commands are not allowed from read-only scripts.";
    if (s->obeyed)
        return NULL;
    const char *obstacle = NULL;
    if (flags & CMD_WRITE)
        obstacle = s->has_written ? read_only_obstacle(node) : disk_obstacle(node);
    if (!obstacle && (flags & CMD_WRITE) && !s->has_written)
        obstacle = write_obstacle(node, dispatch_actor(node_dispatch(node)));
    if (obstacle)
        return obstacle;
    if ((flags & CMD_DENY_OOM) && s->no_memory && !(s->flags & SCRIPT_ALLOW_OOM))
        return oom_text;
    if (!(flags & CMD_STALE) && node_is_stale(node))
        return "ERR Can not execute the command on a stale replica";
    return NULL;
}

/* No redirect leads out of a script: its keys have to be here, in the slot of those that it named before. */
static const char *slot_obstacle(struct client *inner, struct command_entry *cmd, int argc, const struct bytes *argv,
                                 const struct gate_script *s)
{
    if (guard_holds(dispatch_guard(node_dispatch(inner->node))) >= GUARD_HOLDS_FLUSH && command_is_flush(cmd))
        return "TRYAGAIN Script attempted to flush while slots are changing their owner";
    if (command_is_flush(cmd) && ks_locked_slots(node_keyspace(inner->node)))
        return "TRYAGAIN Script attempted to flush while a transaction across shards holds locks";
    if (cmd->row->keys.first == 0 && !(cmd->row->flags & CMD_MOVABLE_KEYS))
        return NULL;
    struct route r;
    struct cluster_redirect redirect = { 0 };
    route_find(inner, cmd, argc, argv, NULL, &r);
    enum cluster_route answer = route_decide(inner, cmd, argc, argv, &r, &redirect);
    if (answer == CLUSTER_ROUTE_DOWN && strcmp(redirect.text, "CLUSTERDOWN Hash slot not served"))
        return "ERR Script attempted to execute a command while the cluster is down";
    if (answer != CLUSTER_ROUTE_SERVE)
        return "ERR Script attempted to access a non local key in a cluster node";
    if ((s->flags & SCRIPT_CROSS_SLOT) || r.slot < 0)
        return NULL;
    if (*s->slot >= 0 && *s->slot != r.slot)
        return "ERR Script attempted to access keys that do not hash to the same slot";
    *s->slot = r.slot;
    return NULL;
}

bool gate_is_for_scripts(struct client *inner, struct command_entry *cmd, int argc, const struct bytes *argv,
                         const struct gate_script *s)
{
    if (cmd && gate_hides(inner->node, cmd) && !s->is_replicated)
        return refuse(inner, NULL, "ERR Unknown Redis command called from script " JSON_HINT);
    const char *obstacle = call_obstacle(cmd, argc, s);
    bool unknown = !cmd || ((cmd->row->flags & CMD_CONTAINER) && argc > 1); /* a subcommand: counts for none */
    return obstacle ? refuse(inner, unknown ? NULL : cmd, obstacle) : port_passes(inner, cmd);
}

bool gates_pass_scripted(struct client *inner, struct command_entry *cmd, int argc, const struct bytes *argv,
                         const struct gate_script *s)
{
    const char *obstacle = state_obstacle(inner->node, cmd, s);
    if (!obstacle && node_cluster(inner->node) && !s->obeyed && s->slot)
        obstacle = slot_obstacle(inner, cmd, argc, argv, s);
    if (obstacle)
        return refuse(inner, cmd, obstacle);
    return s->obeyed || age_passes(inner, cmd, argc, argv);
}
