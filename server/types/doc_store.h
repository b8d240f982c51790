/* The text of a large JSON document, stored so that an edit does not have to move everything that follows it.
 *
 * The spare capacity of the blob is distributed over gaps in the text:
 *
 *     data:  | text | gap |   text   | gap | text | gap |    text    | unused |
 *
 * An edit moves a nearby gap to its position, and takes bytes from it or adds bytes to it. Offsets always refer to the
 * text without gaps, and `blob->n` is the length of that text. A blob with gaps has only one reference, because
 * doc_store_close is the only way to get at it. */
#pragma once

#include "common/memory/blob.h"

struct doc_gap {
    uint32_t at;    /* the offset of the byte that follows the gap */
    uint32_t shift; /* the size of this gap and all earlier ones */
};

struct doc_store {
    struct blob *blob;
    struct doc_gap *gaps; /* in ascending order */
    uint16_t gaps_n, gaps_cap;
    bool is_announced; /* blob_will_write has been called for the whole capacity. */
    uint32_t reach;    /* how far a gap may be moved for an edit */
    uint32_t peak;     /* the greatest length since the blob was allocated */
};

void doc_store_init(struct doc_store *, struct blob *take);
void doc_store_done(struct doc_store *);
size_t doc_store_memory(const struct doc_store *);
void doc_store_relocate(struct doc_store *); /* see common/memory/relocate.h */

/* Returns a text of the document's length, of which only the bytes in [from, to) may be read. The gaps within that
 * range move to `from`. The result stays valid until a range that has a gap is viewed, or the text is changed. */
struct bytes doc_store_view(struct doc_store *, uint32_t from, uint32_t to);
struct blob *doc_store_close(struct doc_store *);       /* removes all gaps; the blob is borrowed */
void doc_store_copy(const struct doc_store *, char *to); /* writes the whole text, and leaves the gaps as they are */

/* Makes the blob private, with room for `growth` more bytes. It never reduces the capacity. Returns false if there is
 * no memory. */
bool doc_store_reserve(struct doc_store *, size_t growth);
/* Replaces `removed` bytes at `at`. It needs doc_store_reserve, and cannot fail. */
void doc_store_splice(struct doc_store *, uint32_t at, uint32_t removed, struct bytes text);
void doc_store_trim(struct doc_store *); /* releases the capacity that deletions have left */
