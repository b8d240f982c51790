/* nodes.conf on disk. It is read at startup, saved at most once per event loop iteration, and locked until the process
 * ends. */
#pragma once

#include "cluster/cluster.h"
#include "server/io.h"

struct nodes_file;

int nodes_file_open(const char *path, struct nodes_file **ret_file); /* 0, or -errno, logged: -EAGAIN is another's */
void nodes_file_close(struct nodes_file *);                          /* what was put is written; NULL is fine */
int nodes_file_load(struct nodes_file *, struct cluster *, msec_t now, msec_t wall); /* 0, or -errno, logged */
/* Keeps the contents for the next write. */
void nodes_file_put(struct nodes_file *, struct bytes text, bool durable);
bool nodes_file_waits(const struct nodes_file *);                    /* something was put */
bool nodes_file_is_durable(const struct nodes_file *); /* the next write includes an fsync */
int nodes_file_write(struct nodes_file *);                           /* 0, or -errno, logged */
