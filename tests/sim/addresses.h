/* The IP addresses and host names of a simulated cluster, and the faults that change them.
 *
 * In a quarter of the runs, each node has its own IP address. A node that is down can lose it to a stranger, which is
 * an empty server with a new node ID, or to another node that restarts. A connection goes to the holder of its IP
 * address, whatever the port is. In the other runs, all nodes are on 127.0.0.1 and the port decides. */
#pragma once

#include "tests/sim/bus_node.h"

struct play;
enum address_port { ADDRESS_CLIENTS, ADDRESS_BUS };

struct addresses *addresses_new(struct play *); /* before the nodes are created */
void addresses_start(struct addresses *);       /* afterward */
void addresses_free(struct addresses *);

const char *addresses_ip(const struct addresses *, int node);
const char *addresses_announced(const struct addresses *, int node); /* cluster-announce-ip, or "" */
const char *addresses_hostname(const struct addresses *, int node);  /* cluster-announce-hostname, or "" */

struct destination {
    int host;       /* of the world */
    int node;       /* -1 if no node of the cluster is there */
    const char *ip;
};
/* Where a connection to this IP address or host name arrives. */
struct destination addresses_route(const struct addresses *, struct bytes host, int port, enum address_port);
int addresses_nowhere(const struct addresses *); /* a host that accepts no connections */

void addresses_crashed(struct addresses *, int node);
void addresses_booting(struct addresses *, int node);
const char *addresses_problem(const struct addresses *); /* NULL if all live nodes know where each of them is */
