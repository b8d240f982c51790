/* A partial index from the pending entries of a stream to their groups. Only the stream type uses it. */
#pragma once

#include "server/types/stream.h"

enum { STREAM_INDEX_REMOVALS_MAX = 4096 }; /* See stream_index_cut_group. */

struct stream_index {
    struct id_tree references; /* See stream_index.c. */
    struct id_tree groups;     /* struct stream_group by index_number */
    uint32_t last_number;
};

/* Whether the entry must be in the index while it is pending in the group. */
static inline bool stream_index_covers(const struct stream_group *g, struct stream_id id)
{
    return g->index_number && stream_id_cmp(id, g->indexed_to) <= 0;
}

/* One of these must be called when a covered entry becomes pending or stops being pending. */
void stream_index_add(struct stream_group *, struct stream_id);
void stream_index_remove(struct stream_group *, struct stream_id);

/* Covers up to `max` more entries of a group that has pending entries, and returns their number. */
size_t stream_index_extend(struct stream_group *, size_t max);

/* Returns the next group in which the entry may be both covered and pending, or NULL. `after` is NULL at first.
 * Entries may be acknowledged between calls. */
struct stream_group *stream_index_next(const struct stream *, struct stream_id, const struct stream_group *after);

/* Removes a group from the index. If more than STREAM_INDEX_REMOVALS_MAX of its entries are covered, the whole index
 * moves to `cut` instead, which frees it in steps, and later searches build a new one. */
void stream_index_cut_group(struct stream_group *, struct stream *cut);
void stream_index_group_moved(struct stream_group *);

/* These accept NULL. */
size_t stream_index_memory(const struct stream_index *);
bool stream_index_free_one(struct stream_index *); /* Frees one reference. Returns false if none was left. */
void stream_index_free(struct stream_index *);
