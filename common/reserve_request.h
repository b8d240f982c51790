/* How a node or a tool gets into the reserve of a server that has reached maxclients (server/clients/reserve.h). */
#pragma once

#include "common/bytes.h"

/* The first bytes of the connection. Redis, Valkey and all releases of Ouro skip an empty request without a reply,
 * so the sender need not know what the server is or whether it is still full. A blank line would not do, because
 * Valkey 8.1 then reads the next array as inline commands. */
#define RESERVE_REQUEST "*0\r\n"

#define RESERVE_REFUSAL "ERR max number of clients" /* how the error of a full server begins */
#define RESERVE_REFUSED "it has reached maxclients" /* the reason to report for such a link */

/* `reply` is the first input of a connection, or the text of an error reply. */
static inline bool reserve_is_refusal(struct bytes reply)
{
    size_t skip = reply.n && reply.p[0] == '-', n = sizeof(RESERVE_REFUSAL) - 1;
    return reply.n >= skip + n && memcmp(reply.p + skip, RESERVE_REFUSAL, n) == 0;
}
