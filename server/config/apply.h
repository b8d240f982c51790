/* Applies changed directives at run time. The `apply` field of a row (options*.c) names the effects of changing that
 * directive; apply.c has the table of effects (struct config_effect). */
#pragma once

struct config;
struct node;
struct options;

enum apply {
    APPLY_STARTUP_ONLY = 1 << 0,
    APPLY_CERTIFICATES = 1 << 1,
    APPLY_MAXCLIENTS = 1 << 2,
    APPLY_VERSION = 1 << 3,
    APPLY_OOM_SCORE = 1 << 4,
    APPLY_TCP_PORT = 1 << 5,
    APPLY_TLS_PORT = 1 << 6,
    APPLY_HTTP_PORT = 1 << 7,
    APPLY_BUS_PORT = 1 << 8,
    APPLY_APPENDONLY = 1 << 9,
    APPLY_LOG = 1 << 10,
    APPLY_REQUIREPASS = 1 << 11,
    APPLY_MAXMEMORY = 1 << 12,
    APPLY_CLIENT_MEMORY = 1 << 13,
    APPLY_TITLE = 1 << 14,
    APPLY_CRASH_LOG = 1 << 15,
    APPLY_WATCHDOG = 1 << 16,
    APPLY_ALLOCATOR = 1 << 17,
    APPLY_SLOWLOG = 1 << 18,
    APPLY_TRACKING = 1 << 19,
    APPLY_HISTORY = 1 << 20,
    APPLY_SAVING = 1 << 21,
    APPLY_REPLICATION = 1 << 22,
    APPLY_CLUSTER = 1 << 23,
    APPLY_STRONG = 1 << 24,
    APPLY_LOCALE = 1 << 25,
    APPLY_GATEWAY_PORT = 1 << 26,
    APPLY_GATEWAY_TLS_PORT = 1 << 27,
    APPLY_SECRET = 1 << 28,
    APPLY_IO_THREADS = 1 << 29,
    APPLY_DISCOVERY_PORTS = 1 << 30, /* and the replica ports */
};

void node_owner_init(struct options *, struct config *); /* before config_load: attaches the rows and the effects */
void apply_at_start(struct options *);                   /* after config_load: configures the log and the locale */
void apply_to_process(struct node *); /* after node_new and process_title_init: the settings of the process itself */
