/* Chooses the handler of a request by its class (see hooks.h). */
#include "server/gateway/classes/inner.h"

#include "server/gateway/classes/fanout.h"
#include "server/gateway/direct.h"
#include "server/gateway/health.h"
#include "server/gateway/merge.h"
#include "server/gateway/outside_replicas.h"
#include "server/loop/supervisor.h"
#include "server/request/dispatch.h"
#include "server/request/scripting.h"
#include "server/request/upcalls.h"

static bool is_blocking(const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    return (cmd->row->flags & CMD_BLOCKING) && blocking_applies(cmd, argc, argv);
}

/* A flush or a change of functions runs as a transaction, so that it is atomic and is never repeated. */
static bool writes_all_shards(const struct command_entry *cmd)
{
    enum command_routing class = command_routing(cmd);
    return (class == ROUTING_FLUSH || class == ROUTING_ALL_SHARDS) && (cmd->row->flags & CMD_WRITE);
}

/* On a gateway of `ouro-slots serve`, these would describe a process that has no keys and runs no data commands. */
static bool describes_data(const struct command_entry *cmd)
{
    return cmd->parent && (command_is(cmd->parent, "memory") || command_is(cmd->parent, "latency"));
}

/* A replica or a master without slots would give a different reply. */
static bool needs_master(const struct command_entry *cmd)
{
    return command_is(cmd, "role") || command_is(cmd, "swapdb") || (cmd->parent && command_is(cmd->parent, "function"));
}

static gateway_handler *for_whole_cluster(const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    if (writes_all_shards(cmd))
        return gateway_forward;
    if (command_is(cmd, "wait") || command_is(cmd, "waitaof"))
        return replicas_wait_begin;
    if (command_is(cmd, "info"))
        return info_begin;
    return merge_rule(cmd, argc, argv) == MERGE_NONE ? NULL : broadcast_begin;
}

/* A command that waits for its mirrors could not resume before the script ends. */
static void reject_busy(struct call *c)
{
    reply_error(c, scripting_busy_text(node_scripting(c->node)));
}

static bool subscribes(const struct command_entry *cmd)
{
    return command_is(cmd, "subscribe") || command_is(cmd, "psubscribe") || command_is(cmd, "ssubscribe");
}

bool gateway_uses_bus(const struct command_entry *cmd)
{
    return command_is(cmd, "publish") || subscribes(cmd);
}

/* Health checks use PING and ROLE, and a new node must pass them so that it can be joined. A message or a subscription
 * would succeed without reaching the other nodes. */
static bool fails_in_isolation(struct node *node, const struct command_entry *cmd)
{
    if (gateway_is_isolated(node))
        return command_is(cmd, "ping") || command_is(cmd, "role") || gateway_uses_bus(cmd);
    return gateway_is_new(node) && gateway_uses_bus(cmd);
}

/* Client libraries repeat their subscriptions after a disconnect, but not after an error. */
static void reject_isolated(struct call *c)
{
    reply_error(c, "CLUSTERDOWN The gateway cannot reach any master");
    if (subscribes(c->cmd))
        client_close_after_reply(c->client);
}

/* A broadcast reaches only the masters, but the scripts of the replica port can run on a replica. */
static bool kills_own_script(const struct client *c, const struct command_entry *cmd)
{
    if (!dispatch_is_busy(node_dispatch(c->node)))
        return false;
    return strcmp(cmd->full_name, "script|kill") == 0 || strcmp(cmd->full_name, "function|kill") == 0;
}

gateway_handler *gateway_classify(struct client *c, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    if (fails_in_isolation(c->node, cmd))
        return reject_isolated;
    if ((c->flags & CLIENT_REPLICA_PORT) && command_is(cmd, "role"))
        return NULL;
    if ((c->flags & CLIENT_REPLICA_PORT) && command_is(cmd, "info"))
        return direct_run_info;
    if ((c->flags & CLIENT_REPLICA_PORT) && kills_own_script(c, cmd))
        return NULL;
    gateway_handler *mirrored = subscriptions_handler(cmd);
    if (mirrored)
        return dispatch_is_busy(node_dispatch(c->node)) ? reject_busy : mirrored;
    if (gateway_is_rejected(cmd))
        return outside_replicas_classify(c, cmd);
    switch (command_routing(cmd)) {
    case ROUTING_LOCAL:
        return needs_master(cmd) || (supervisor_runs_gateway() && describes_data(cmd)) ? gateway_forward : NULL;
    case ROUTING_CURSOR:
        return cursor_begin;
    case ROUTING_FLUSH:
    case ROUTING_ALL_SHARDS:
    case ROUTING_ALL_NODES:
        return for_whole_cluster(cmd, argc, argv);
    default:
        break;
    }
    return is_blocking(cmd, argc, argv) ? blocking_begin : gateway_forward;
}

gateway_handler *gateway_session_handler(struct client *session, const struct command_entry *cmd, int argc,
                                         const struct bytes *argv)
{
    struct bytes note = gateway_session_note(session);
    switch (note.n ? note.p[0] : 0) {
    case NOTE_RUN:
        return cmd->row->handler;
    case NOTE_RUN_WITH_SLOTS:
        return fanout_serve_with_slots;
    case NOTE_WAIT:
        return replicas_wait_serve;
    case NOTE_SCAN:
        return command_is(cmd, "scan") ? cursor_serve : gateway_reject;
    case NOTE_TRY:
        return blocking_try_handler(session, cmd, argc, argv);
    case NOTE_PROBE:
        return argc == 2 ? waiter_serve : gateway_reject;
    case NOTE_MIRROR:
        return mirror_serve;
    case NOTE_INVALIDATE:
        return invalidation_serve;
    default:
        break;
    }
    if (writes_all_shards(cmd))
        return gateway_program_handler(session, cmd, argc, argv, true);
    return (cmd->row->flags & CMD_SCRIPT) && script_search_holds(session, cmd, argv) ? cmd->row->handler : NULL;
}

bool gateway_runs_unseen(const struct client *c)
{
    return (client_is_session(c) && gateway_session_note(c).n) || (c->wait && c->wait->kind->relays);
}
