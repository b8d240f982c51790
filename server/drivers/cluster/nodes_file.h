/* nodes.conf and the migration file (cluster/migration/migration_file.h) on disk. They are read at startup and saved at
 * most once per event loop iteration. The lock on nodes.conf, which is held until the process ends, protects both. */
#pragma once

#include "cluster/cluster.h"
#include "server/io.h"

struct nodes_file;

int nodes_file_open(const char *path, struct nodes_file **ret_file); /* 0, or -errno, logged: -EAGAIN is another's */
void nodes_file_close(struct nodes_file *);                          /* what was put is written; NULL is fine */
int nodes_file_load(struct nodes_file *, struct cluster *, msec_t now, msec_t wall); /* 0, or -errno, logged */
/* Keeps the contents of both files for the next write. */
void nodes_file_put(struct nodes_file *, struct bytes text, struct bytes migrations, bool durable);
bool nodes_file_waits(const struct nodes_file *);                    /* something was put */
int nodes_file_write(struct nodes_file *);                           /* 0, or -errno, logged */
/* Removes old lines from the migration file a second after a write has left them. Returns true if it used the disk. */
bool nodes_file_tidy(struct nodes_file *, msec_t now);
