/* The text of an append-only file: one command after the other, with notes ("#TS:...") between them. */
#pragma once

#include <sys/types.h>

#include "common/arena.h"
#include "common/bytes.h"

/* The arguments of the PINGs that mark slot migrations. docs/protocols/files.md describes them. */
#define AOF_MOVE_PREFIX   "ouro-move:"
#define AOF_MOVE_BEGUN    AOF_MOVE_PREFIX "begun:"
#define AOF_MOVE_RECEIVED AOF_MOVE_PREFIX "received:"
#define AOF_MOVE_SENT     AOF_MOVE_PREFIX "sent:"
#define AOF_MOVE_KEYS     AOF_MOVE_PREFIX "keys"

/* The command or note at the beginning of `in`. Returns how many bytes it has; 0: it is not whole; -1: it is neither.
 * *ret_argc is 0 for a note. Arguments lie in `in`, the array of them in the arena. */
ssize_t aof_read_command(struct bytes in, struct arena *, int *ret_argc, struct bytes **ret_argv);
/* For a command that is not whole, returns where its last argument in `in` will end, or 0 if that is not known yet. */
uint64_t aof_read_expected(struct bytes in);
/* Returns false if the annotation is not a timestamp. */
bool aof_read_timestamp(struct bytes annotation, int64_t *ret_seconds);

/* A crash can damage the end of the data in two ways: the last record is incomplete, or zeros follow what was written.
 * Every record ends in a newline, so readers stop at file_written_size, and then only the first case remains. */
struct aof_manifest;
/* Returns true if the file at `index` may be truncated, because the manifest lists no data after it. */
bool aof_may_truncate(const struct aof_manifest *, const char *directory, size_t index);
/* Call this before such a file is truncated. It replaces the files after it by new, empty ones, because a replication
 * offset or a strong mode state that names the last file vouches for all earlier ones. Returns 0 or -errno. */
int aof_renew_later_files(const struct aof_manifest *, const char *directory, size_t index);
