/* The text of an append-only file: one command after the other, with notes ("#TS:...") between them. */
#pragma once

#include <sys/types.h>

#include "common/arena.h"
#include "common/bytes.h"

/* The command or note at the beginning of `in`. Returns how many bytes it has; 0: it is not whole; -1: it is neither.
 * *ret_argc is 0 for a note. Arguments lie in `in`, the array of them in the arena. */
ssize_t aof_read_command(struct bytes in, struct arena *, int *ret_argc, struct bytes **ret_argv);
/* Returns false if the annotation is not a timestamp. */
bool aof_read_timestamp(struct bytes annotation, int64_t *ret_seconds);
