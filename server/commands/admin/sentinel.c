/* SENTINEL: the machine answers (sentinel/command.c). In Sentinel mode only. */
#include "server/drivers/sentinel/sentinel.h"
#include "server/base/parts.h"

static void cmd_sentinel(struct call *c)
{
    sentinel_driver_command(node_sentinel(c->node), c);
}

static void cmd_help(struct call *c)
{
    static const char *const lines[] = {
        "CKQUORUM <master-name>",
        "    Check whether enough Sentinels are reachable to reach the quorum for the",
        "    master and to authorize a failover.",
        "CONFIG SET <param> <value> [<param> <value> ...]",
        "    Set global Sentinel parameters.",
        "CONFIG GET <param> [<param> ...]",
        "    Return global Sentinel parameters.",
        "DEBUG [<param> <value> ...]",
        "    Show or set Sentinel's timing parameters, in milliseconds.",
        "FAILOVER <master-name> [COORDINATED]",
        "    Force a failover without the agreement of the other Sentinels.",
        "FLUSHCONFIG",
        "    Rewrite the configuration file with the current state.",
        "FORGET-REPLICA <master-name> <ip> <port>",
        "    Stop monitoring one replica of the master.",
        "GET-MASTER-ADDR-BY-NAME <master-name>",
        "    Return the host and port of the master.",
        "INFO-CACHE <master-name> [<master-name> ...]",
        "    Return the cached INFO output of the masters and their replicas.",
        "IS-MASTER-DOWN-BY-ADDR <ip> <port> <current-epoch> <runid>",
        "    Report whether this Sentinel considers the master down, and which leader it votes for.",
        "MASTER <master-name>",
        "    Show the state of the master.",
        "MASTERS",
        "    Show the state of all masters.",
        "MONITOR <name> <ip> <port> <quorum>",
        "    Start monitoring a master.",
        "MYID",
        "    Return the ID of this Sentinel.",
        "PENDING-SCRIPTS",
        "    Show the running and queued scripts.",
        "REMOVE <master-name>",
        "    Stop monitoring a master.",
        "REPLICAS <master-name>",
        "    Show the state of the master's replicas.",
        "RESET <pattern>",
        "    Reset the state of the masters whose names match the pattern.",
        "SENTINELS <master-name>",
        "    Show the other Sentinels that monitor the master.",
        "SET <master-name> <option> <value> [<option> <value> ...]",
        "    Change the monitoring options of a master.",
        "SIMULATE-FAILURE [CRASH-AFTER-ELECTION] [CRASH-AFTER-PROMOTION] [HELP]",
        "    Make this Sentinel crash during a failover, for testing.",
        NULL,
    };
    reply_help(c, lines);
}

static const struct command sentinel_subs[] = {
    { "ckquorum", cmd_sentinel, 3, CMD_ADMIN, NO_KEYS, NULL },
    { "config", cmd_sentinel, -4, CMD_ADMIN, NO_KEYS, NULL },
    { "debug", cmd_sentinel, -2, CMD_ADMIN, NO_KEYS, NULL },
    { "failover", cmd_sentinel, -3, CMD_ADMIN, NO_KEYS, NULL },
    { "flushconfig", cmd_sentinel, 2, CMD_ADMIN, NO_KEYS, NULL },
    { "forget-replica", cmd_sentinel, 5, CMD_ADMIN, NO_KEYS, NULL },
    { "get-master-addr-by-name", cmd_sentinel, 3, CMD_ADMIN, NO_KEYS, NULL },
    { "get-primary-addr-by-name", cmd_sentinel, 3, CMD_ADMIN, NO_KEYS, NULL },
    { "help", cmd_help, 2, CMD_LOADING | CMD_STALE, NO_KEYS, NULL },
    { "info-cache", cmd_sentinel, -3, CMD_ADMIN, NO_KEYS, NULL },
    { "is-master-down-by-addr", cmd_sentinel, 6, CMD_ADMIN, NO_KEYS, NULL },
    { "is-primary-down-by-addr", cmd_sentinel, 6, CMD_ADMIN, NO_KEYS, NULL },
    { "master", cmd_sentinel, 3, CMD_ADMIN, NO_KEYS, NULL },
    { "masters", cmd_sentinel, 2, CMD_ADMIN, NO_KEYS, NULL },
    { "monitor", cmd_sentinel, 6, CMD_ADMIN, NO_KEYS, NULL },
    { "myid", cmd_sentinel, 2, CMD_ADMIN, NO_KEYS, NULL },
    { "pending-scripts", cmd_sentinel, 2, CMD_ADMIN, NO_KEYS, NULL },
    { "primaries", cmd_sentinel, 2, CMD_ADMIN, NO_KEYS, NULL },
    { "primary", cmd_sentinel, 3, CMD_ADMIN, NO_KEYS, NULL },
    { "remove", cmd_sentinel, 3, CMD_ADMIN, NO_KEYS, NULL },
    { "replicas", cmd_sentinel, 3, CMD_ADMIN, NO_KEYS, NULL },
    { "reset", cmd_sentinel, 3, CMD_ADMIN, NO_KEYS, NULL },
    { "sentinels", cmd_sentinel, 3, CMD_ADMIN, NO_KEYS, NULL },
    { "set", cmd_sentinel, -5, CMD_ADMIN, NO_KEYS, NULL },
    { "simulate-failure", cmd_sentinel, -3, CMD_ADMIN, NO_KEYS, NULL },
    { "slaves", cmd_sentinel, 3, CMD_ADMIN, NO_KEYS, NULL },
    COMMANDS_END,
};

const struct command sentinel_commands[] = {
    { "sentinel", NULL, -2, CMD_ADMIN | CMD_CONTAINER, NO_KEYS, sentinel_subs },
    COMMANDS_END,
};
