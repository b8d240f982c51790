/* The layout of a container's index, which doc_index.c reads and doc_index_edit.c maintains.
 *
 * Marks divide the children into blocks. A block begins at the bracket or comma before its first child, and a final
 * mark lies at the closing bracket:
 *
 *     [1,2,3 ... 170,171,172 ... 290,{"a large element" ...},292,293]
 *     ^             ^               ^                       ^       ^
 *
 * A block of up to RUN_MAX bytes is a run, which is scanned. A longer block has exactly one child, so that child's end
 * is known without scanning it, and it can have an index of its own. No block is empty.
 *
 * In an array, the key of a mark is the ordinal of the block's first element. In an object, it is the block's group,
 * which doc_groups.h finds by name. Members are only ever added at the end, so groups ascend. A block that is split
 * because its members have grown passes its group on to its parts, so no member has to be hashed again. */
#pragma once

#include "server/types/doc_groups.h"
#include "server/types/doc_index.h"

enum { RUN_BYTES = 512, RUN_MAX = 2 * RUN_BYTES };

struct doc_mark {
    uint32_t offset; /* from the opening bracket */
    uint32_t key;
    struct doc_index *inner; /* of the only child; may be NULL */
};

struct doc_index {
    struct doc_mark *marks;    /* `blocks` + 1 */
    struct doc_groups *groups; /* may be NULL */
    uint32_t blocks, marks_cap;
    uint32_t children;
    bool is_object;
};

static inline uint32_t index_size(const struct doc_index *ix) /* bytes of the container */
{
    return ix->marks[ix->blocks].offset + 1;
}

static inline uint32_t block_size(const struct doc_index *ix, uint32_t block)
{
    return ix->marks[block + 1].offset - ix->marks[block].offset;
}

/* `start` is the offset of the container in the document. */

uint32_t index_block_at(const struct doc_index *, uint32_t offset); /* `blocks` for the closing bracket */
void index_drop(struct doc_large *, struct doc_index **);           /* with the indexes within it */
void index_drop_groups(struct doc_large *, struct doc_index *);
/* These return false if there is no memory. */
bool index_reserve(struct doc_large *, struct doc_index *, uint32_t more_marks);
bool index_split(struct doc_large *, struct doc_index *, uint32_t start, uint32_t block);
void index_trim(struct doc_large *, struct doc_index *);
/* Adds the members in a range of the document to a group. It drops the table if that is full. */
void index_add_names(struct doc_large *, struct doc_index *, struct doc_range, uint32_t group);
