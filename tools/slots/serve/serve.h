/* The cluster of `ouro-slots serve`: masters on one host that share a gateway port.
 *
 *     DIR/nodes/layout    "shards:N" and "first-port:P", one per line
 *     DIR/nodes/PORT/     the data directory of each node
 *
 * Node i has the client port P + i and the bus port P + N + i. Functions that return false have set `error`. */
#pragma once

#include <limits.h>
#include <sys/types.h>

#include "tools/slots/progress.h"

struct served_node {
    int port, bus_port;
    pid_t pid;   /* 0 if it is not running */
    int notices; /* the socket on which the running process reports that it is ready */
    bool ready;
    bool drained; /* It is shutting down, and its gateway has relayed all replies. */
    double start_at; /* the earliest time of its next start */
};

struct served {
    struct served_node nodes[SERVE_SHARDS_MAX];
    int n, gateway_port;
    bool exists;               /* The directory already has a cluster. */
    char config[2 * PATH_MAX]; /* an absolute path, or "" */
    char error[PATH_MAX + 512];
};

#define SERVE_FAIL(s, ...) ((void)snprintf((s)->error, sizeof((s)->error), __VA_ARGS__), false)

/* ---- serve_directory.c ---- */

/* Enters DIR and locks it until the process ends. The nodes come from its layout, or from the options if it has none.
 */
bool serve_open(struct served *, const struct options *);
bool serve_create(struct served *); /* writes the files of a new cluster, atomically */

/* ---- serve_nodes.c ---- */

bool serve_start(struct served *);     /* returns when all nodes have loaded their data */
void serve_supervise(struct served *); /* restarts nodes that exit, until this process is interrupted */
bool serve_stop(struct served *);      /* returns when all nodes have saved their data and exited */
