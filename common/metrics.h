/* Writes the Prometheus text format, version 0.0.4, to a buffer.
 *
 *   # HELP redis_db_keys Keys in the database
 *   # TYPE redis_db_keys gauge
 *   redis_db_keys{db="db0"} 17
 *
 * The caller must write each family once, with all of its samples together. */
#pragma once

#include <stdint.h>

#include "common/buf.h"
#include "common/bytes.h"

#define METRICS_TYPE "text/plain; version=0.0.4; charset=utf-8"
#define METRICS_LABEL_MAX 280 /* longer label values are truncated; a host name with a port fits */

/* Writes the HELP and TYPE lines. `type` is counter, gauge, histogram or summary. */
void metrics_family(struct buf *, const char *name, const char *type, const char *help);

struct metrics_label {
    const char *name;
    struct bytes value; /* any bytes; truncated and escaped on output */
};
/* Writes "name{labels} ". Call metrics_value or metrics_count next. */
void metrics_open(struct buf *, const char *name, int n, const struct metrics_label *);
void metrics_value(struct buf *, double); /* also ends the line */
void metrics_count(struct buf *, uint64_t);
