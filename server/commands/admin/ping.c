/* PING and ECHO. */
#include "server/base/call.h"
#include "server/clients/client.h"
#include "server/gateway/tx/driver.h"

static void cmd_echo(struct call *c)
{
    if (arg_blob(c, 1))
        resp_bulk_blob(c->w, arg_blob(c, 1));
    else
        reply_bulk(c, c->argv[1]);
}

static void cmd_ping(struct call *c)
{
    if (c->argc > 2) {
        reply_arity_error(c);
        return;
    }
    if (c->argc == 2 && (c->flags & (CALL_FROM_MASTER | CALL_SCRIPTED)) == CALL_FROM_MASTER && !tx_driver_replay(c)) {
        reply_error(c, "ERR The record of a transaction across shards is damaged");
        return;
    }
    if (client_in_subscriber_mode(c->client)) {
        reply_array(c, 2);
        resp_bulk_str(c->w, "pong");
        reply_bulk(c, c->argc == 2 ? c->argv[1] : BYTES(""));
    } else if (c->argc == 2)
        cmd_echo(c);
    else
        resp_simple_str(c->w, "PONG");
}

const struct command ping_commands[] = {
    { "ping", cmd_ping, -1, CMD_FAST, NO_KEYS, NULL, ROUTING_LOCAL },
    { "echo", cmd_echo, 2, CMD_LOADING | CMD_STALE | CMD_FAST, NO_KEYS, NULL, ROUTING_LOCAL },
    COMMANDS_END,
};
