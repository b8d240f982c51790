/* Chunks in the middle of a list, packed: data side by side, without heads and back lengths.
 *
 *   u32   bytes of the listpack it was made from
 *   u32   bytes of data
 *   u16   elements
 *   u8    bits of a code (0, 1, 2, 4 or 8)
 *   u8    shapes
 *   u8[]  the shapes that occur (none when a code has 8 bits: then it is the shape)
 *   u8[]  the code of each element, which is the number of its shape; the lowest bits come first
 *   u8[]  data
 *
 * A shape tells how much data an element has: 0..63 a string of so many bytes, 64 + k an integer of
 * k bytes. Most lists hold elements of one shape, and then a code takes no bits at all. From any
 * element the next and the one before are found, and any by adding up sizes. A packed chunk never
 * changes: it is unpacked instead, but for an element that takes the place of one of its shape. */
#pragma once

#include "server/types/listpack.h"

struct packed;

/* NULL: some elements are too long, or it would not be smaller by a class of the allocator. */
struct packed *packed_new(const uint8_t *lp);
struct packed *packed_copy(const struct packed *);
void packed_free(struct packed *);
struct packed *packed_relocate(struct packed *); /* see common/relocate.h */
size_t packed_memory(const struct packed *);
size_t packed_lp_bytes(const struct packed *);
/* Bytes at which a listpack of such elements, of `most` at most, would fill a class of the allocator once it is packed:
 * elsewhere a tenth of the memory is unused. */
size_t packed_full(const struct packed *, size_t most);
void packed_write_lp(const struct packed *, uint8_t *lp); /* packed_lp_bytes of them */

/* A place: an element by its number, and where its data are. */
struct packed_at {
    uint32_t i;
    const uint8_t *p;
};
struct packed_at packed_seek(const struct packed *, uint32_t i); /* i <= elements */
void packed_get(const struct packed *, struct packed_at, struct element *ret);
void packed_next(const struct packed *, struct packed_at *);
void packed_prev(const struct packed *, struct packed_at *);
/* The number of the first element that is equal to the text, or the number of elements. */
uint32_t packed_find(const struct packed *, struct bytes);
/* True when the element could be written over the one that is there. */
bool packed_set(struct packed *, struct packed_at, struct bytes);
