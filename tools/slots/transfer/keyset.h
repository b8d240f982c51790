/* A set of keys with their databases, in the order of insertion. A zeroed struct is an empty set. */
#pragma once

#include "common/arena.h"
#include "common/buf.h"

struct keyset_item {
    int db;
    struct bytes key;
    int64_t number;    /* for the caller */
    struct bytes text; /* for the caller, who can allocate it from the set's arena */
};

struct keyset {
    struct keyset_item *items;
    size_t n, buckets_n;
    size_t *buckets; /* an index into `items` plus one, or 0 */
    struct arena arena;
};

/* The returned pointers are valid until the set changes. */
struct keyset_item *keyset_find(const struct keyset *, int db, struct bytes key); /* NULL if it is missing */
struct keyset_item *keyset_add(struct keyset *, int db, struct bytes key);        /* finds the key or copies it */
void keyset_clear(struct keyset *);                                               /* frees all memory */
/* Appends the line: KIND "KEY" "TEXT" */
void keyset_format_item(const struct keyset_item *, const char *kind, struct buf *);
