/* Earlier releases kept the state of slot migrations in a file next to nodes.conf. A node that finds this file reads
 * it, and removes it once nodes.conf has been saved. */
#pragma once

#include "cluster/cluster.h"

#define MIGRATION_FILE_SUFFIX ".migrations"

/* Reads the file, after cluster_load and before the first step.
 * Returns false if the text is malformed; *ret_error, which the machine owns, then names the line. */
bool migration_file_load(struct cluster *, struct bytes text, const char **ret_error);
