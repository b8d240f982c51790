/* Named numbers that tools save on a node with REPLICATION NOTE. They are not replicated, and no flush deletes them.
 *
 * Each call reads a file of at most 64 KB, and saving blocks until the disk has finished. */
#pragma once

#include "common/bytes.h"

/* Saves `*value`, or reads it if it is negative. A missing note reads as 0, but only if it could have been saved.
 * Returns 0 or -errno. */
int notes_access(int port, struct bytes name, int64_t *value);
