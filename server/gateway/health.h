/* Whether this gateway can serve its clients, for health checks. Without a cluster, all functions return false. */
#pragma once

#include <stdbool.h>

struct node;

/* The gateway has reached no master for a node timeout, or its node has been removed from the cluster. An ordinary
 * failover does not last that long. INFO and HELLO then report a replica instead of a master. */
bool gateway_lacks_master(struct node *);
/* The same, except on a new node, which must pass its checks so that it can be joined. */
bool gateway_is_isolated(struct node *);
bool gateway_is_new(struct node *); /* Its node has not known an owner of a slot since it started. */
/* Its node has been forgotten or reset. It may still serve for a moment, but must not attract new clients. */
bool gateway_is_removed(struct node *);
void gateway_note_chosen(struct node *); /* A load balancer has just been told to send its clients here. */
bool gateway_serves(struct node *); /* The node has a gateway port, and does not lack a master. */
