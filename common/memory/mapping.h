/* Private memory mappings for large values. Unlike a heap block, a mapping can grow without being copied.
 *
 * Touching a new page costs 10 to 100 times as much as writing to a resident one, so a freed mapping remains as a spare
 * for a few seconds, and new mappings are cut from the spares. Mappings count toward mem_used(), and spares do not.
 *
 * A mapping starts with undefined content. Its owner must announce every write with one of the mapping_will_
 * functions, because mapping_zero skips all other pages, also for later owners. Only the event loop's thread may call
 * these functions. */
#pragma once

#include <stdbool.h>
#include <stddef.h>

#include "common/clock.h"

#define MAPPING_SPARES_MAX      1024
#define MAPPING_SPARE_BYTES_MAX ((size_t)1024 * 1024 * 1024) /* of all spares together */
#define MAPPING_SPARE_US        ((usec_t)5000000)            /* Unused pages are kept for one or two such periods. */
#define MAPPING_ZEROED_MAX      ((size_t)32 * 1024 * 1024)   /* Even releasing more would stall the loop. */

struct mapping {
    char *p;
    size_t size;
    struct area *area;
    bool is_reused;  /* It began as a spare. */
    bool is_advised; /* A part of it may have the advice for huge pages. */
};

/* Decides which spare a mapping gets. */
enum mapping_use {
    MAPPING_FIXED,   /* the closest in size */
    MAPPING_GROWING, /* the largest, so that it can grow into the rest */
    MAPPING_SPARSE,  /* the same, unless more than MAPPING_ZEROED_MAX bytes of it would have to be zeroed */
};

/* These round the size up to whole pages. They return false, and change nothing, if there is no memory. */
bool mapping_try_new(struct mapping *ret, size_t size, enum mapping_use);
bool mapping_try_grow(struct mapping *, size_t size, enum mapping_use); /* may change the address */
void mapping_free(struct mapping *);
size_t mapping_count(void); /* not including the spares */

/* These take the offsets [from, to). */
void mapping_will_write(struct mapping *, size_t from, size_t to);
void mapping_will_fill(struct mapping *, size_t from, size_t to); /* also gets the pages at once */
void mapping_zero(struct mapping *, size_t from, size_t to);      /* The bytes after the range become undefined. */
/* For a new mapping whose first `n` bytes will all be written, possibly over many loop iterations. The first `small`
 * bytes get no huge pages. */
void mapping_will_fill_gradually(struct mapping *, size_t n, size_t small);

/* Both pass spares to a background thread (free_later.h). A release may be rounded up to whole huge pages. */
void mapping_expire_spares(usec_t now);      /* does a bounded amount of work; call it several times per second */
size_t mapping_release_spares(size_t bytes); /* returns how much of `bytes` they could not cover */

/* Mappings and the other allocators cannot use each other's free pages. This releases spares as the others grow, and
 * the free pages of the heap as mappings grow. It is cheap enough for each loop iteration. */
void mapping_balance(usec_t now);
