/* The interface between the snapshot queue and the methods that take a snapshot. Private to this directory. */
#pragma once

#include "server/snapshot/snapshot.h"

enum { SNAPSHOT_PUSH_BYTES = 4 << 20 }; /* written between two calls of io_file_push */
/* The reader of a stream takes silence for a dead server, so a slow snapshot does not wait for its buffer to fill. */
enum { SNAPSHOT_SILENCE_US = 100000 };

/* The first member of a method's state. */
struct snapshot_run {
    const struct snapshot_method *method;
    int pid;
    usec_t fork_us;
};

struct snapshot_method {
    usec_t (*turn)(struct snapshot_run *); /* Works in the event loop, and returns its next deadline. May be NULL. */
    void (*pause)(struct snapshot_run *, bool);
    void (*cancel)(struct snapshot_run *);
    void (*wait)(struct snapshot_run *); /* After `cancel`, this ends the run before it returns. */
    void (*progress)(const struct snapshot_run *, struct snapshot_progress *); /* sets the fields that it knows */
};

/* The request stays valid until snapshot_ended. Returns 0 or -errno. */
int fork_start(struct node *, const struct snapshot_request *, struct snapshot_run **ret_run);
void fork_prepare_child(struct node *, enum snapshot_purpose); /* sets its title, OOM score and CPUs */
/* The walk buffers at least `spare_memory` bytes before it uses a scratch file. Unless that is 0, it continues in a
 * child process rather than delay a command. */
struct snapshot_run *walk_start(struct node *, const struct snapshot_request *, size_t spare_memory);

/* A walk is failing for a reason that a fork would avoid. Returns true if the next snapshot will fork. */
bool snapshot_fall_back(struct snapshots *);
bool snapshot_may_fork(struct snapshots *); /* The method is `auto`, and the copy fits now. */
void snapshot_count_fork(struct snapshots *, usec_t took);

/* Both methods log the same lines about their file. */
void snapshot_log_open_error(int error, const char *temp);
void snapshot_log_file(const struct snapshot_request *, const char *temp, int error, const char *what);

/* A method calls this once for each run, and frees the run itself. */
void snapshot_ended(struct snapshots *, struct snapshot_result);
