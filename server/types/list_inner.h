/* The large form of a list: a ring of chunks (see list.h), and the forms that a chunk may have.
 *
 * Chunks are listpacks or single large elements. Those beyond list-compress-depth are compressed.
 * Nothing relies on the form: who needs a listpack asks for one. */
#pragma once

#include "server/types/list.h"

enum chunk_form {
    CHUNK_BLOCK,     /* a listpack */
    CHUNK_PLAIN,     /* the blob of one large element */
    CHUNK_LZF,       /* struct compressed */
    CHUNK_LZF_PLAIN, /* the same, of one large element */
};

struct chunk {
    void *data;
    uint32_t n; /* elements */
    uint32_t form;
};

struct compressed {
    uint32_t raw_bytes : 31; /* of what was compressed */
    uint32_t has_edge : 1;   /* It is a listpack for which lp_has_edge is true. */
    uint32_t bytes;          /* of data */
    char data[];
};

struct list {
    struct chunk *ring;
    uint32_t mask; /* places in the ring - 1; a power of two less one */
    uint32_t head; /* place of the first chunk */
    uint32_t chunks;
    bool fixed;     /* a listpack in disguise */
    uint64_t count; /* elements of all chunks */
    int fill;       /* list-max-listpack-size and -compress-depth of when it got chunks, which it */
    uint32_t depth; /* keeps, as Redis' lists do */
};

static inline struct chunk *list_at(const struct list *l, uint32_t i)
{
    return &l->ring[(l->head + i) & l->mask];
}

static inline bool chunk_is_plain(const struct chunk *c)
{
    return c->form == CHUNK_PLAIN || c->form == CHUNK_LZF_PLAIN;
}

static inline bool chunk_is_compressed(const struct chunk *c)
{
    return c->form == CHUNK_LZF || c->form == CHUNK_LZF_PLAIN;
}

/* ---- chunks (list_chunk.c) ---- */
void chunk_free(struct chunk *);
struct chunk chunk_copy(const struct chunk *);
void chunk_relocate(struct chunk *); /* see common/memory/relocate.h */
size_t chunk_memory(const struct chunk *);
size_t chunk_bytes(const struct chunk *); /* of its listpack or large element, whatever the form */
void chunk_compress(struct chunk *); /* unless that saves no memory */
void chunk_decompress(struct chunk *);
/* Of a plain one: its element. Read it before the next view of any chunk. */
struct bytes chunk_text(const struct chunk *);
/* The rest is for all but plain ones. */
/* Its listpack, to be read until the next view of any chunk; there is one copy for all lists. */
const uint8_t *chunk_view(const struct chunk *);
/* Its listpack, decompressed so that it can be changed. */
uint8_t **chunk_lp(struct chunk *);

/* ---- the list as chunks (list.c) ---- */
struct fill {
    size_t bytes;   /* of a listpack at most */
    uint64_t count; /* elements at most */
};
#define FILL_SAFE_BYTES 8192 /* where a number of elements is the limit */
#define FILL_LEVELS     5    /* -1: 4096 bytes, -2: 8192, ... */

static inline struct fill list_fill(int list_max_listpack_size)
{
    int size = list_max_listpack_size;
    if (size >= 0)
        return (struct fill){ FILL_SAFE_BYTES, size == 0 ? 1 : (uint64_t)size };
    return (struct fill){ (size_t)2048 << (size < -FILL_LEVELS ? FILL_LEVELS : -size), UINT64_MAX };
}

/* A listpack as a list of one chunk. */
struct opened {
    struct list one;
    struct chunk chunk;
};
struct list *list_open(struct value_ref, const struct types_limits *, struct opened *);
void list_close(struct value_ref *, const struct opened *);

static inline bool fill_fits(const struct fill *f, size_t bytes, uint64_t count)
{
    return bytes <= f->bytes && count <= f->count;
}

static inline bool fill_is_large(const struct fill *f, size_t n)
{
    return n > f->bytes;
}

bool fill_takes(const struct fill *, const struct chunk *, size_t n);
struct chunk chunk_new(const struct fill *, struct bytes, struct blob *shared);
void list_insert_chunk(struct list *, uint32_t i, struct chunk); /* in front of chunk i */
void list_drop_chunk(struct list *, uint32_t i);
void list_close_gap(struct list *, uint32_t i, uint32_t n); /* chunks i to i + n - 1 are freed or moved already */
/* Gives chunk i the form of its place. */
void list_settle(struct list *, uint32_t i);
/* list_settle for the chunks whose distance from an end may have changed. */
void list_settle_end(struct list *, enum list_end);
uint32_t list_chunk_of(const struct list *, uint64_t index, uint32_t *ret_within);
bool list_index_of(uint64_t count, int64_t index, uint64_t *ret_index);
void list_delete_within(struct list *, uint32_t i, uint32_t within, uint32_t n);

/* ---- insertion (list_insert.c); `within` is the number of the chunk's elements before the new one ---- */
void list_insert_at(struct list *, uint32_t i, uint32_t within, struct bytes, struct blob *shared, const struct fill *);
void list_insert_in_chunk(struct list *, uint32_t i, uint32_t within, struct bytes); /* without counting or limits */
void list_settle_around(struct list *, uint32_t i); /* after chunks near i were added, dropped or opened */
