/* The servers of `ouro-slots demo` and their sample load. */
#pragma once

#include <limits.h>
#include <sys/types.h>

#include "tools/client/remote.h"
#include "tools/slots/progress.h"
#include "tools/slots/scratch.h"

enum { DEMO_SERVERS_MAX = 6 };

struct demo_server {
    int port, http_port, bus_port; /* The last two are 0 if they are not used. */
    int discovery_port, replica_port; /* likewise */
    int master_port;               /* of the master that it replicates or monitors, or 0 */
    bool sentinel;
    pid_t pid; /* 0 if it is not running */
};

struct demo {
    struct demo_server servers[DEMO_SERVERS_MAX];
    int n;
    int gateway_port; /* that the nodes of a cluster share, or 0 */
    bool strong, one_shard;
    char error[PATH_MAX + 512];
    struct scratch scratch;
};

/* ---- demo_servers.c ---- */

/* Starts the servers and waits until they answer. They end, and their files are removed, when demo_stop is called or
 * this process dies. On failure, see `error`. */
bool demo_start(struct demo *, double seconds);
/* In strong mode, waits until every replica is a member and every master has the witnesses for a failover. */
bool demo_await_strong(struct demo *, double seconds);
void demo_stop(struct demo *);
struct demo_server *demo_reap(struct demo *); /* a server that has exited since the last call, or NULL */
struct remote *demo_connect(int port);

/* ---- demo_load.c ---- */

struct demo_load;
struct demo_load *demo_load_new(const struct demo *);
void demo_load_step(struct demo_load *); /* sends a few requests */
void demo_load_free(struct demo_load *);
