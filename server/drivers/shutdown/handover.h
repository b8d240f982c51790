/* The first stage of SHUTDOWN FAILOVER: a master asks for a failover while it still serves, and afterward stays for a
 * moment to redirect its clients. The failover itself is an ordinary CLUSTER FAILOVER or a coordinated Sentinel
 * failover, so giving up at any point loses no write. */
#pragma once

#include "common/clock.h"

struct node;
struct handover;

/* Whether this server is a cluster node or is monitored by a Sentinel. */
bool handover_is_supported(struct node *);
/* Returns NULL if this node has no role to hand over. `timeout` is shutdown-timeout in ms. */
struct handover *handover_begin(struct node *, msec_t timeout);
/* Called in each loop iteration. Returns false when the handover has succeeded or failed, which it logs. */
bool handover_continues(struct handover *);
void handover_free(struct handover *); /* NULL is fine. A failover that has started is not canceled. */
