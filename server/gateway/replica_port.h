/* The replica port: a gateway port that reports the role of a replica, and serves reads from this node's copy of the
 * data if it can. Its clients have CLIENT_REPLICA_PORT, for which the gates reject writes. */
#pragma once

#include <stdbool.h>

struct client;
struct gateway_request;
struct node;
struct writer;

/* Whether discovery may list this node. A failure of its master, or a short loss of the link, does not change this. */
bool replica_port_has_recent_copy(struct node *);

/* Whether the request may take the direct path on this replica. Otherwise it is forwarded as on the gateway port. */
bool replica_port_reads_here(struct client *, const struct gateway_request *);

void replica_port_write_role(const struct client *, struct writer *); /* the reply to ROLE */
/* Returns the value of INFO's `role`, followed by the lines about the master. */
enum { REPLICA_PORT_ROLE_MAX = 384 };
const char *replica_port_describe_role(const struct client *, char ret_text[static REPLICA_PORT_ROLE_MAX]);
