/* A node of the simulator that replicates: the machine of replication/, a driver for it, and a data set that notices
 * every mistake.
 *
 * The data are numbers in cells. A write is `ADD cell x`: cell = cell * 31 + x. Written twice, left out, or in another
 * order the cell differs; `version` counts writes. The digest of all cells stands for the data set. */
#pragma once

#include "replication/repl.h"
#include "tests/sim/world.h"

enum { NODE_KEYS = 12 };

struct node;
struct checks;

struct node_config {
    struct repl_config repl;
    unsigned fail_percent;     /* of images, loads and spill operations */
    msec_t work_max_ms;        /* an image or a load takes up to so long */
    size_t image_pad_max;      /* bytes of an image beside the data */
    bool plain;                /* speaks like a Redis: no marks, no quick ACKs (hides capa ouro) */
    msec_t skew_ms;            /* of its stamps */
    msec_t clock_start;        /* what the monotonic clock shows when the world begins */
};

struct node *node_new(struct world *, struct checks *, const char *name, const struct node_config *);
void node_free(struct node *);
int node_host(const struct node *);
const struct repl *node_repl(const struct node *); /* NULL while down */
void node_follow_at_boot(struct node *, int host);  /* the directive replicaof; -1 = none */

/* Commands of a client on the spot. */
bool node_write(struct node *, unsigned count, size_t pad); /* false: not a master, paused, loading */
void node_multi(struct node *, unsigned count);
uint64_t node_key(const struct node *, int key);            /* one that can move to another node; 0: it is not here */
bool node_put(struct node *, int key, uint64_t value);      /* as node_write; 0 removes it */
void node_command(struct node *, int argc, const char *const *argv); /* REPLICAOF, FAILOVER: hosts by name */
void node_wait(struct node *, int replicas, msec_t ms);
bool node_save(struct node *);                     /* as BGSAVE: data, id and offset on its disk; false: not now */
void node_save_commands(struct node *);            /* its data alone: an append-only file without its position */
void node_wipe(struct node *);                     /* its disk is lost */
void node_child(struct node *, bool runs);         /* a BGSAVE of its own */
void node_configure(struct node *, const struct repl_config *); /* names and ports stay */
void node_calm(struct node *);                     /* nothing fails any more */

/* What a cluster says of the node (bus_node.h): follow that host (-1: nobody); clients wait, PSYNC is answered with
 * LOADING, the master's full sync is not wanted. */
void node_follow(struct node *, int host);
void node_in_cluster(struct node *, bool paused, bool holds_back, bool keeps_data);

msec_t node_now(const struct node *); /* the monotonic clock of its machines */
uint64_t node_keys(const struct node *);
uint64_t node_digest(const struct node *);
uint64_t node_version(const struct node *);
bool node_loading(const struct node *);
msec_t node_true_age(const struct node *, const struct node *master); /* age of its data, as the world sees it */
