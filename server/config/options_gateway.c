/* Directives of the gateway: rows over struct gateway_config. The TLS ports are in options_tls.c. */
#include <limits.h>

#include "server/config/apply.h"
#include "server/config/options_private.h"

#define BASE gateway_config

static const struct config_word consistency_words[] = {
    { "strict", GATEWAY_STRICT },
    { "relaxed", GATEWAY_RELAXED },
    { NULL },
};

static const struct config_word open_words[] = {
    { "auto", GATEWAY_OPEN_AUTO },
    { "learned", GATEWAY_OPEN_LEARNED },
    { "all", GATEWAY_OPEN_ALL },
    { NULL },
};

/* The name is a word in the payload of events, and a value in a line of INFO. */
static const char *check_discovery_name(void *base)
{
    enum { NAME_MAX_BYTES = 256 };
    const char *name = ((const struct gateway_config *)base)->discovery_name;
    size_t n = 0;
    while ((unsigned char)name[n] > ' ' && name[n] != ',')
        n++;
    if (n == 0 || n > NAME_MAX_BYTES || name[n])
        return "discovery-name must have 1 to 256 bytes, without spaces, commas or control characters";
    return NULL;
}

#define EXTRA_PORT .apply = APPLY_DISCOVERY_PORTS, .flags = CONFIG_PER_NODE | CONFIG_DROP_DEFAULT

const struct config_row gateway_rows[] = {
    INT("gateway-port", port, "0", 0, 65535, .apply = APPLY_GATEWAY_PORT | APPLY_CLUSTER, PER_NODE),
    STRING("gateway-unixsocket", unixsocket, "", .apply = APPLY_STARTUP_ONLY, PER_NODE),
    BOOL("gateway-reuse-port", reuse_port, "no", .apply = APPLY_STARTUP_ONLY, PER_NODE),
    I64("gateway-timeout", timeout_ms, "30000", 1, INT_MAX),
    ENUM("gateway-consistency", consistency, "strict", consistency_words),
    ENUM("gateway-open-scripts", open_scripts, "auto", open_words),
    BOOL("gateway-sync-transactions", sync_transactions, "no", .flags = CONFIG_DROP_DEFAULT | CONFIG_KEEP_CHOICE),
    MEMORY("gateway-transfer-limit", transfer_limit, "64mb", 0, 0),
    INT("gateway-replica-port", replica_port, "0", 0, 65535, EXTRA_PORT),
    INT("discovery-port", discovery_port, "0", 0, 65535, EXTRA_PORT),
    STRING("discovery-name", discovery_name, "mymaster", .flags = CONFIG_DROP_DEFAULT, .check = check_discovery_name),
    SECRET("discovery-password", discovery_password, "", .flags = CONFIG_SENSITIVE | CONFIG_DROP_DEFAULT),
    CONFIG_ROWS_END,
};
