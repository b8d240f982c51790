/* What ouro-check-rdb and ouro-check-aof share. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#include "server/persist/rdb_load.h"

struct repair_options {
    const char *path;
    bool fix, yes, json;
    bool skip_unsupported; /* as the server does with rdb-skip-unsupported-keys */
    int64_t until; /* --truncate-to-timestamp, in seconds since 1970; 0: none */
};

/* ---- say.c: the terminal ---- */
void say_progress(const char *name, uint64_t at, uint64_t size); /* on a terminal only, now and then */
void say_progress_over(void);
bool say_confirm(const struct repair_options *, const char *question); /* --yes, or "y" from standard input */

/* ---- image.c: an RDB file in memory ---- */
extern const struct types_limits image_limits;

struct image {
    struct ks_config config;
    struct keyspace *ks;
    struct bytes *functions; /* sources */
    size_t functions_n;
    const char *name;
    uint64_t size;
    struct rdb_load_report report;
};

/* Reads all of it, or what comes before the damage that the report then names. Without `values` only the keys are
 * kept, which takes a fraction of the memory. */
void image_read(struct image *, struct rdb_reader *, const struct repair_options *, const char *name, uint64_t size,
                bool values);
uint64_t image_keys(const struct image *);
/* Writes it to `path`, which must not exist, and syncs it: the descriptor, or -errno. */
int image_write(struct image *, const char *path);
void image_done(struct image *);
const char *image_reason(const struct rdb_load_report *, char text[static 512]); /* one sentence */
