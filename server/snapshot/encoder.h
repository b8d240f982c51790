/* Encodes the keys of a walk as an RDB file, in any order of databases, and appends the result to a spool. */
#pragma once

#include "server/persist/rdb_save.h"
#include "server/snapshot/spool.h"

struct encoder;

/* Writes the header, which fixes the RDB version. The options are borrowed for this call. */
struct encoder *encoder_new(struct keyspace *, const struct rdb_save_options *, struct spool *);
void encoder_free(struct encoder *); /* An unfinished large value must still exist. */
/* These two implement `save` and `save_part` of struct ks_saver. */
void encoder_put(struct encoder *, int db, const struct entry *);
bool encoder_put_part(struct encoder *, int db, const struct entry *);
void encoder_flush(struct encoder *);  /* Makes what it has buffered ready in the spool. */
void encoder_finish(struct encoder *); /* Writes the end of the file, except for the checksum. */

int encoder_error(const struct encoder *); /* 0, or the first -errno of the spool */
uint64_t encoder_keys(const struct encoder *);
size_t encoder_memory(const struct encoder *);
