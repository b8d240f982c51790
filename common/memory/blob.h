/* A reference-counted block of bytes: a large string value, a large argument on its way in, or out.
 *
 * From BLOB_MIN bytes on a string value lives in a blob of its own, so that it can be received straight into
 * place and sent from where it lies while the key is overwritten or deleted. A blob with more than one reference
 * is immutable: who wants to change it copies it first (blob_writable). Blobs are not thread safe. Freeing a
 * large one can take milliseconds, so blob_unref leaves its pages to the next blob or to a background thread. */
#pragma once

#include "common/bytes.h"

#define BLOB_MIN      1024                      /* bytes: strings below live in the entry of their key */
#define BLOB_SLAB_MAX 4320                      /* bytes */
#define BLOB_HEAP_MAX ((size_t)8 * 1024 * 1024) /* bytes: the data of a larger blob is usually a mapping */

/* A new blob gets at most this many bytes of pages before they are written. Getting more would stall the loop. */
#define BLOB_AHEAD_MAX ((size_t)2 * 1024 * 1024)

struct blob {
    uint32_t refs;
    uint16_t home;    /* where its memory comes from; see blob.c */
    uint16_t growths; /* how often its capacity has grown in the heap */
    size_t n;   /* bytes in use */
    size_t cap; /* bytes at `data` */
    char *data;
};

/* A new blob has one reference and undefined content. If `n` equals `cap`, the caller may write only `n` bytes. */
struct blob *blob_new(size_t n, size_t cap);     /* n <= cap */
struct blob *blob_try_new(size_t n, size_t cap); /* NULL when memory is not to be had */
/* Like blob_try_new(n, n), for data that may never arrive. It is slower to fill, because it gets pages only as they are
 * written, and huge pages only after the first 2 MiB. */
struct blob *blob_try_new_lazy(size_t n);
/* A copy of a value that is to be stored. Up to BLOB_SLAB_MAX bytes it comes from the slabs, so only the loop's thread
 * may call this. */
struct blob *blob_copy_of(struct bytes);
struct blob *blob_adopt(char *take, size_t n); /* for a large block of mem_alloc, whose spare room it releases */
struct blob *blob_relocate(struct blob *); /* see relocate.h; a blob with other references stays */
struct blob *blob_ref(struct blob *);
/* For a second key with the same value. Compaction cannot move a shared blob, so this shares only large ones. */
struct blob *blob_copy_or_ref(struct blob *);
void blob_unref(struct blob *);                  /* NULL is fine */
/* Takes `b` and gives a blob that only the caller has, with room for `cap` bytes; content kept. NULL (b kept)
 * when memory is not to be had. */
struct blob *blob_writable(struct blob *b, size_t cap);

struct blob_growth {
    size_t n;      /* the new length */
    size_t cap;    /* the capacity that is wanted; the blob may get less, but at least `n` */
    size_t filled; /* The caller will write the last `filled` bytes. The other new bytes become zero. */
};
/* Like blob_writable, but it also lengthens the blob, and the caller must announce each write with blob_will_write. */
struct blob *blob_try_extend(struct blob *b, struct blob_growth);
struct blob *blob_try_extended_copy(struct bytes, struct blob_growth); /* the same for a new blob */
/* Announces a write to the bytes [from, to). The other pages need no zeroing when they are reused. NULL is fine. */
void blob_will_write(struct blob *, size_t from, size_t to);

size_t blob_allocated(const struct blob *); /* bytes of its header and its capacity */

static inline struct bytes blob_bytes(const struct blob *b)
{
    return bytes_of(b->data, b->n);
}
