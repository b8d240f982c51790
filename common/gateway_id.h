/* The node IDs of the gateways of `ouro-slots serve --gateways`.
 *
 * Such a node only forwards requests. It never has slots, a master or a vote. Its ID ends with a fixed mark, so every
 * node and tool knows that from the node table alone, even while the gateway is down. */
#pragma once

#include <stdbool.h>
#include <string.h>

#define GATEWAY_ID_MARK "67617465776179" /* "gateway" in ASCII */

enum { GATEWAY_ID_MARK_AT = 40 - (sizeof(GATEWAY_ID_MARK) - 1) };

static inline bool id_is_gateway(const char *id)
{
    return strlen(id) > GATEWAY_ID_MARK_AT && strcmp(id + GATEWAY_ID_MARK_AT, GATEWAY_ID_MARK) == 0;
}
