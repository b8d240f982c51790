/* The memory that `ouro-slots serve` shares with its nodes, so that a power failure cannot split a transaction.
 *
 * A node writes a transaction's records before its messages leave. The sizes of all append-only files at one instant
 * therefore describe a state that killing all nodes could have left, and ordinary recovery repairs such a state. Each
 * node publishes the end of its file here. The supervisor reads all ends at one instant, syncs the files, and saves the
 * ends as a checkpoint. After a power failure, it truncates the files to that checkpoint.
 *
 * The truncation must not undo what a node has reported as durable. So a node either waits for a checkpoint, or
 * withdraws the current one by deleting CHECKPOINT_DRAFT and then CHECKPOINT_FILE. The supervisor creates the draft
 * before it reads the ends, so it cannot install a checkpoint that is older than a withdrawal.
 *
 * Without a checkpoint, each node syncs a transaction's records before its messages leave, as with appendfsync always.
 * A withdrawal announces that first and then syncs all files, so no moment lacks both kinds of protection.
 *
 * In a cluster with gateways, the nodes outlive a killed supervisor for as long as ADOPTION_FILE exists. Meanwhile they
 * sync their own files. The next supervisor either adopts them, or deletes that file and waits for them to exit. */
#pragma once

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

/* "<ID of the System V segment> <index of the node>". Rename the variable whenever the layout changes. */
#define SUPERVISION_VARIABLE "OURO_SUPERVISION_4"

/* These are in the parent of the nodes' directories. */
#define CHECKPOINT_FILE  "checkpoint"
#define CHECKPOINT_DRAFT "checkpoint.new"
#define ADOPTION_FILE    "adoption"

/* These are in a node's directory. The supervisor resets the first two when it starts, but not when a node restarts. */
#define RUNNING_CONFIG "running.conf" /* the configuration, with every change at run time */
#define RUNNING_USERS  "running.acl"  /* the same for the users of an aclfile */
#define SAVED_CONFIG   "saved.conf"   /* the result of CONFIG REWRITE */
#define GENERATED      "serve.conf"   /* what the supervisor writes, which the first and the third include */
#define MISSED_CHANGES "missed"       /* of a gateway, since its last start (server/gateway/missed.h) */

#define GATEWAYS_DIRECTORY "gateways" /* It is beside the parent of the masters' directories. */

/* In a cluster with gateways, the nodes log in to each other with this name and supervision.password. It is not an ACL
 * user, so no change of users or passwords can cut the gateways off from the data. */
#define SUPERVISION_USER "(node)"

enum { FILE_END_PREFIX_SIZE = 512 };

struct file_end {
    /* No checkpoint may exist unless all nodes set this. A node does not if it is loading its data for the first time,
     * has no usable file or no supervisor, or uses appendfsync always. */
    bool shared;
    int interval_s; /* how often the node wants its file to be synced */
    int64_t sequence, size;
    int64_t offset;                    /* of the replication stream */
    char prefix[FILE_END_PREFIX_SIZE]; /* The file is "<prefix>.<sequence>.incr.aof". */
};

enum { SUPERVISION_FIGURES = 15, SUPERVISION_NAME_KINDS = 3, SUPERVISION_NAMES_MAX = 256 };

/* The channels or patterns that a node's clients have subscribed to. */
struct supervised_names {
    _Atomic uint64_t count;
    _Atomic uint64_t digests[SUPERVISION_NAMES_MAX]; /* only if all of them fit */
};

struct supervised_node {
    /* The node writes these. */
    _Alignas(64) _Atomic uint64_t version; /* of `end`; it is odd while that changes, and never goes back */
    _Atomic uint64_t wanted;               /* A client waits for this version to be durable. */
    struct file_end end;
    _Atomic bool withdrawing;
    _Atomic bool reaches_all; /* It can serve and reach all masters. The supervisor clears this to ask again. */
    _Atomic uint64_t process; /* from supervision_process, or 0 while the node is being launched */
    _Atomic bool exited_cleanly; /* A supervisor that has adopted the node cannot get its exit status. */
    char notices[8];             /* The supervisor writes this: the name of the node's NOTIFY_SOCKET. */
    /* The supervisor writes these, and the version last. They describe the newest end that survives a power failure. */
    _Alignas(64) _Atomic int64_t durable_sequence, durable_offset;
    _Atomic uint64_t durable_version;
    _Atomic int64_t damaged_sequence; /* supervision_sync has failed for this file, so the node must replace it. */
    _Atomic uint64_t missed_changes;  /* Other nodes count their additions to MISSED_CHANGES. */
    /* The node writes these too. The last three are for server/observe/served_clients.h. */
    _Alignas(64) _Atomic int64_t started_ms; /* monotonic */
    _Atomic uint64_t maxclients;
    _Atomic uint64_t figures[SUPERVISION_FIGURES];
    struct supervised_names names[SUPERVISION_NAME_KINDS];
};

struct supervision {
    int n, first_port;
    uint64_t founder;            /* the process that created this memory */
    _Atomic uint64_t supervisor; /* that process, or the last one that adopted the nodes */
    char password[33];     /* random, or "" without gateways */
    char bus_secret[33];   /* random, or "" if the cluster has nodes that the supervisor does not run */
    _Atomic bool protects_bus; /* The bus of some node would be open to other hosts, so all nodes use `bus_secret`. */
    _Atomic bool stopping; /* A client of the shared port has sent SHUTDOWN, so the master must not be restarted. */
    _Atomic uint64_t withdrawals, replaced; /* These are equal while a checkpoint exists and is not being withdrawn. */
    struct supervised_node nodes[];         /* The `n` masters are followed by any gateways, which have no file. */
};

/* Returns a number that identifies a running process even if its PID is reused, or 0 if /proc does not show it. */
uint64_t supervision_process(int pid);
int supervision_pid(uint64_t process);
bool supervision_has_ended(uint64_t process); /* also true for 0 */

/* `parent` is the path of the directory that contains the nodes' directories. */
enum { SUPERVISION_PATH_SIZE = FILE_END_PREFIX_SIZE + 64 };
const char *supervision_path(const struct supervision *, const char *parent, int node, const struct file_end *,
                             int64_t sequence, char path[SUPERVISION_PATH_SIZE]);
bool supervision_sync(struct supervision *, const char *parent, int node, const struct file_end *);
int supervision_withdraw(struct supervision *, const char *parent); /* 0 or -errno */
