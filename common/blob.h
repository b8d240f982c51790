/* A reference-counted block of bytes: a large string value, a large argument on its way in, or out.
 *
 * From BLOB_MIN bytes on a string value lives in a blob of its own, so that it can be received straight into
 * place and sent from where it lies while the key is overwritten or deleted. A blob with more than one reference
 * is immutable: who wants to change it copies it first (blob_writable). Blobs are not thread safe. Freeing a
 * large one can take milliseconds, so blob_unref hands its data to a background thread. */
#pragma once

#include "common/bytes.h"

#define BLOB_MIN      1024              /* bytes: strings below live in the entry of their key */
#define BLOB_SLAB_MAX 4320              /* bytes */
#define BLOB_LAZY     (20 * 1024 * 1024) /* bytes: from this size on, a thread always frees the blob */

struct blob {
    uint32_t refs;
    uint32_t home; /* where its memory comes from; see blob.c */
    size_t n;   /* bytes in use */
    size_t cap; /* bytes at `data` */
    char *data;
};

struct blob *blob_new(size_t n, size_t cap);     /* n <= cap; content undefined; one reference */
struct blob *blob_try_new(size_t n, size_t cap); /* NULL when memory is not to be had */
struct blob *blob_try_zeroed(size_t n);          /* the same; see zero.h for how large blobs are zeroed */
/* A copy of a value that is to be stored. Up to BLOB_SLAB_MAX bytes it comes from the slabs, whose size classes are
 * closer together than the general allocator's, so only the loop's thread may call this. */
struct blob *blob_copy_of(struct bytes);
struct blob *blob_relocate(struct blob *); /* see relocate.h; a blob with other references stays */
struct blob *blob_ref(struct blob *);
void blob_unref(struct blob *);                  /* NULL is fine */
/* Takes `b` and gives a blob that only the caller has, with room for `cap` bytes; content kept. NULL (b kept)
 * when memory is not to be had. */
struct blob *blob_writable(struct blob *b, size_t cap);
/* Lengthens a writable blob to `n` bytes with zeros. `old_cap` is its capacity before blob_writable. */
void blob_pad(struct blob *, size_t n, size_t old_cap);
/* Sets `maxmemory`, or 0 for no limit. Unless memory use is far below it, large growing blobs become mappings. */
void blob_set_memory_limit(size_t limit);

static inline size_t blob_allocated(const struct blob *b)
{
    return sizeof *b + b->cap;
}

static inline struct bytes blob_bytes(const struct blob *b)
{
    return bytes_of(b->data, b->n);
}
