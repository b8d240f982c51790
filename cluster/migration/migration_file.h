/* The migration file, which holds the state of slot migrations next to nodes.conf. The format is described in
 * docs/protocols/slot-migration.md.
 *
 * A CLUSTER_SAVE action has the contents of both files. If those of the migration file have not changed, the driver
 * writes only nodes.conf. Otherwise it makes these writes in order, and syncs each of them:
 *
 *   1. the migration file with its old lines and the new ones (migration_file_merge), if there are new ones
 *   2. nodes.conf
 *   3. the migration file with only the current lines, if that is a change
 *
 * After a crash, the file therefore has every line that belongs to the nodes.conf on disk. An extra line only makes the
 * node ask the cluster again. So if a save only removes lines and need not be durable, as at the end of a job, the
 * driver writes nodes.conf without a sync and makes writes 2 and 3 later. */
#pragma once

#include "cluster/cluster.h"

#define MIGRATION_FILE_SUFFIX ".migrations"

/* Reads the file, after cluster_load and before the first step. It skips lines that nodes.conf shows to be outdated.
 * Returns false if the text is malformed; *ret_error, which the machine owns, then names the line. */
bool migration_file_load(struct cluster *, struct bytes text, const char **ret_error);
bool migration_file_covers(struct bytes old, struct bytes current); /* `old` has every line of `current` */
/* Appends `old`, followed by the lines of `current` that it lacks. */
void migration_file_merge(struct bytes old, struct bytes current, struct buf *ret);
/* Appends the lines in the form that nodes.conf accepts, for a node that cannot create a second file. */
void migration_file_embed(struct bytes text, struct buf *nodes_conf);
