/* A forked child that finishes a walk. It inherits the unsaved keys and the encoder, so the snapshot still has the data
 * of the moment when the walk began. Its output joins the parent's spool. */
#pragma once

#include "server/snapshot/encoder.h"
#include "server/snapshot/method.h"

struct walk_child {
    struct node *node;
    enum snapshot_purpose purpose;
    struct encoder *encoder; /* The parent must not use it after the fork. */
    struct spool *spool;
    struct io_child *process; /* NULL before the fork and after the child's exit */
    /* The result, once the child has exited */
    int error, signo;
    uint64_t keys;
    size_t cow_bytes;
};

int walk_child_start(struct walk_child *); /* Returns 0 or -errno. The spool must not have spilled. */
uint64_t walk_child_keys(const struct walk_child *);
