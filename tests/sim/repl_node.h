/* A simulated server: the machine of replication/, a driver for it, files, and a dataset in which every mistake shows.
 *
 * The data is a set of cells. A write is `ADD cell x`, and each write is recorded in the ledger (ledger.h), so a write
 * that is repeated, omitted or reordered yields a different dataset. */
#pragma once

#include "replication/repl.h"
#include "tests/sim/clock.h"
#include "tests/sim/ledger.h"
#include "tests/sim/world.h"

enum { NODE_KEYS = 12, NODE_LEDGER_KEY = NODE_KEYS - 1 /* stays in its shard; see tx_node.c */ };

struct node;
struct checks;

enum node_persistence { NODE_NO_FILES, NODE_SNAPSHOTS, NODE_AOF_EVERYSEC, NODE_AOF_ALWAYS };

struct node_config {
    struct repl_config repl;
    enum node_persistence persistence;
    unsigned fail_percent; /* of snapshots for replicas, loads and spill operations */
    msec_t work_max_ms;    /* the longest time that making or loading a snapshot takes */
    size_t image_pad_max;  /* bytes of a snapshot in addition to the data */
    bool plain;            /* it hides `capa ouro`, so its master treats it as a Redis replica */
    bool clustered;        /* replication starts with node_start instead of the boot */
    bool read_only_config; /* CONFIG REWRITE has no effect */
    bool strong_run;       /* the driver does its duties for strong mode, whether that is on or not */
    msec_t skew_ms;        /* of its wall clock */
    msec_t founded_ms_ago; /* That clock dates the first boot, at world time 0, so much earlier. */
    bool has_own_clock;    /* each boot starts a new monotonic clock; otherwise it shows the world time */
};

struct node *node_new(struct world *, struct checks *, const char *name, const struct node_config *);
void node_free(struct node *);
int node_host(const struct node *);
const struct repl *node_repl(const struct node *); /* NULL while the node is down */
void node_follow_at_boot(struct node *, int host); /* the directive replicaof; -1 = none */

/* ---- commands of a local client ---- */

bool node_is_writable(const struct node *);
bool node_write(struct node *, unsigned count, size_t pad); /* false if it is a replica, paused or loading */
void node_multi(struct node *, unsigned count);
uint64_t node_key(const struct node *, int key);       /* a key that can move to another node; 0 if it is not here */
bool node_put(struct node *, int key, uint64_t value); /* as node_write; 0 deletes the key */
void node_apply(struct node *, int key, uint64_t value); /* as node_put on a master, but not for a client */
write_id node_last_put(const struct node *, int key);   /* the write that gave the key its state; 0 if none did */
void node_command(struct node *, int argc, const char *const *argv); /* REPLICAOF or FAILOVER, with hosts by name */
enum node_wait_for { NODE_WAIT, NODE_WAITAOF, NODE_WAITAOF_LOCAL };
void node_wait(struct node *, int replicas, msec_t ms, enum node_wait_for); /* for the node's last write */
void node_rewrite_config(struct node *);                                    /* saves whom it follows */
void node_child(struct node *, bool runs);                                  /* a BGSAVE of its own */
void node_configure(struct node *, const struct repl_config *);             /* names, ports and `strong` stay */
void node_set_value_size(struct node *, size_t);                            /* added to the size of each write */
void node_finish_script(struct node *);        /* A master acknowledges the writes of a script, even during a pause. */
uint64_t node_rejected_bytes(const struct node *); /* by min-replicas-to-write, in all of its processes */
void node_calm(struct node *);                                              /* sets fail_percent to 0 */

/* ---- files ---- */

enum node_death { NODE_STOPPED, NODE_KILLED, NODE_POWER_LOST };
void node_dying(struct node *, enum node_death); /* before world_crash: decides what the files hold afterward */
void node_set_load_time(struct node *, msec_t);  /* of its next start */
bool node_is_starting(const struct node *);      /* it runs, and is loading its files */
bool node_save(struct node *);                   /* as SAVE; false if the node cannot save now */
void node_save_commands(struct node *);          /* saves the data without its position */
void node_wipe(struct node *);                   /* deletes the data files */
bool node_persist(struct node *);                /* saves or syncs all of its data; false if it cannot now */
bool node_would_keep(const struct node *, write_id); /* through a power failure; true if it has no persistence */
enum node_persistence node_persistence(const struct node *);
void node_set_persistence(struct node *, enum node_persistence); /* before its first boot */
/* With either fault, the data files stay as they are, and a master rejects writes. A replica reports an error only if
 * its disk is failing. On a full one, it merely finds that there is no space. */
enum node_disk_state { NODE_DISK_WORKS, NODE_DISK_FULL, NODE_DISK_FAILING };
void node_set_disk_state(struct node *, enum node_disk_state);
enum node_disk_state node_disk_state(const struct node *);
void node_back_up(struct node *);
void node_restore(struct node *);                /* replaces the files with the last backup, if there is one */
bool node_position_is_torn(const struct node *); /* The files of a node that is down end after their last mark. */
bool node_position_unknown(const struct node *); /* The files of a node that is down are a copy without a position. */

/* ---- for the cluster half of the node (bus_node.h) ---- */

struct node_cluster_state {
    struct bytes id;
    msec_t paused_until; /* world time */
    bool holds_back;     /* PSYNC is answered with LOADING */
    bool is_down, below_floor;
    msec_t handover_ms, save_ms;
};
void node_start(struct node *);
/* In a cluster, an address may lead to another host than the master. */
struct node_route {
    int wanted, reached;
};
struct node_router {
    struct node_route (*route)(void *ctx, struct bytes host, int port);
    void *ctx;
};
void node_use_router(struct node *, struct node_router);
void node_follow(struct node *, int host, struct repl_event *); /* REPL_FOLLOW for that host; -1 = none */
void node_in_cluster(struct node *, struct node_cluster_state);

/* The migration driver (migration_node.h) has connections on the node's host, and commands in its stream. */
struct node_guest {
    void *self;
    const struct host_ops *ops;
    bool (*owns)(void *self, uint64_t end);
    void (*from_master)(void *self, int argc, const struct bytes *argv);
};
void node_host_guest(struct node *, struct node_guest);
int64_t node_request_acks(struct node *); /* returns the offset that the replicas are asked to acknowledge */

/* ---- for the checks ---- */

enum node_news {
    NODE_WROTE,    /* it has acknowledged a write */
    NODE_REPLACED, /* a full sync has replaced its dataset */
    NODE_PROMOTED,
    NODE_REFUSED,        /* it has checked its master and refused it, for the first time or again */
    NODE_TURN_ENDS,      /* only for the cluster half, and in strong mode runs */
    NODE_STARTED,        /* it has loaded its files; only for the cluster half */
    NODE_REPLACING,      /* a full sync is about to replace its dataset */
    NODE_ASKS,           /* it asks a witness; see node_facts.question */
    NODE_CLIENTS_CLOSED, /* replies that the fence holds are never sent */
};
struct node_observer {
    void (*tell)(void *ctx, struct node *, enum node_news);
    void *ctx;
};
void node_observe(struct node *, struct node_observer);
void node_observe_turns(struct node *, struct node_observer);

/* What has happened to the running process. Times are world times. */
struct node_facts {
    write_id acknowledged; /* its last write since it became a master, or 0 */
    int master;            /* the host to which its link was last up, or -1 */
    msec_t heard_at;       /* when it last received bytes on a link that was up */
    msec_t linked_at;      /* when that link came up */
    msec_t unlinked_at;    /* when it went down */
    bool refused;          /* since then it has refused a master in order to keep its data */
    msec_t refused_at;     /* when it first did so */
    msec_t dialed_at;      /* when it last began to connect to its master */
    msec_t open_ms;        /* how long it has been a master that accepts data commands */
    bool below_floor;      /* it or an earlier process has started without its shard's last import */
    bool changed_master;   /* it was told to follow another master than at its start */
    bool force;            /* the last FAILOVER command had the option FORCE */
    uint64_t question[2];  /* its own and the other incarnation ID in its last question to a witness */
};
const struct node_facts *node_facts(const struct node *);
int node_master(const struct node *); /* the host that it follows, or -1 */

write_id node_holds(const struct node *); /* its dataset, or that of its files while it is down */
/* Over what time the node got the writes that `data` has and `other` lacks. */
struct node_age {
    msec_t in_total;   /* INT64_MAX if a full sync brought some of them */
    msec_t in_one_run; /* the longest part without a restart or a full sync */
};
struct node_age node_age_beyond(const struct node *, write_id data, write_id other);

/* The last moment at which the node was a master that had been open for LINEAGE_RESUME_MS since a restart. */
struct node_service {
    msec_t at;     /* 0 if there was none */
    write_id data; /* that it had then */
};

struct node_service node_resumed_service(const struct node *);
void node_inherit_service(struct node *, const struct node *master); /* has no effect unless it follows that master */
msec_t node_now(const struct node *);     /* the monotonic clock of its machines */
msec_t node_wall(const struct node *);    /* Unix milliseconds */
msec_t node_world_time(const struct node *, msec_t reading); /* when that clock reaches `reading` */
struct sim_clock *node_clock(struct node *);
uint64_t node_keys(const struct node *);
uint64_t node_digest(const struct node *); /* its low 32 bits are the write_id of the dataset */
uint64_t node_version(const struct node *);
bool node_loading(const struct node *);
msec_t node_true_age(const struct node *, const struct node *master); /* the real age of its data */
