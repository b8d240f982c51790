/* The nodes of the cluster as Sentinel clients see them. */
#pragma once

#include "cluster/cluster.h"

struct node;

enum discovery_service { DISCOVERY_GATEWAY, DISCOVERY_REPLICA, DISCOVERY_SENTINEL, DISCOVERY_SERVICES };

/* A copy of what is known about a node. Only `node` becomes invalid with the next step of the cluster machine. */
struct discovery_member {
    const struct cluster_node *node;
    char id[CLUSTER_NAME + 1];
    char host[CLUSTER_HOST]; /* empty if it is unknown */
    struct {
        uint16_t plain, tls;
    } ports[DISCOVERY_SERVICES];
    bool is_myself, is_down;
};

struct discovery_address {
    char host[CLUSTER_HOST];
    int port;
};

struct cluster_discovery discovery_own_figures(struct node *); /* for the cluster bus */

void discovery_describe(struct node *, const struct cluster_node *, struct discovery_member *ret);
bool discovery_offers(const struct discovery_member *, enum discovery_service); /* Its address is known. */
/* For a client that may use TLS, and whose connection has this conn_local_name. */
struct discovery_address discovery_address_of(const struct discovery_member *, enum discovery_service, bool secure,
                                              const char *local_name);
enum { DISCOVERY_ADDRESS_MAX = CLUSTER_HOST + 16 };
void discovery_format_address(const struct discovery_address *, char ret_text[static DISCOVERY_ADDRESS_MAX]);

/* The owner of slot 0. Returns false if there is none, or if the address of its gateway is unknown. */
bool discovery_find_master(struct node *, struct discovery_member *ret);
/* Iterate over the entries of SENTINEL REPLICAS and SENTINEL SENTINELS. The cursor starts at 0. */
bool discovery_next_replica(struct node *, const struct discovery_member *master, size_t *cursor,
                            struct discovery_member *ret);
bool discovery_next_sentinel(struct node *, size_t *cursor, struct discovery_member *ret);
