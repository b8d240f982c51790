/* Directives of the gateway: rows over struct gateway_config. gateway-tls-port is in options_tls.c. */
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

const struct config_row gateway_rows[] = {
    INT("gateway-port", port, "0", 0, 65535, .apply = APPLY_GATEWAY_PORT | APPLY_CLUSTER, PER_NODE),
    STRING("gateway-unixsocket", unixsocket, "", .apply = APPLY_STARTUP_ONLY, PER_NODE),
    BOOL("gateway-reuse-port", reuse_port, "no", .apply = APPLY_STARTUP_ONLY, PER_NODE),
    I64("gateway-timeout", timeout_ms, "30000", 1, INT_MAX),
    ENUM("gateway-consistency", consistency, "strict", consistency_words),
    ENUM("gateway-open-scripts", open_scripts, "auto", open_words),
    MEMORY("gateway-transfer-limit", transfer_limit, "64mb", 0, 0),
    CONFIG_ROWS_END,
};
