/* A set of glob patterns that finds those that match a text without trying each one.
 *
 * Patterns are grouped by their literal prefix and suffix (see struct glob). A search costs one hash lookup for each
 * distinct pair of prefix and suffix lengths, and one match for each pattern whose prefix and suffix the text has. Only
 * patterns that differ solely between wildcards, such as `*a*` and `*b*`, are still tried one by one. */
#pragma once

#include "common/bytes.h"

struct glob_index;
struct glob_entry;

struct glob_index *glob_index_new(void);
void glob_index_free(struct glob_index *); /* also frees the remaining entries; NULL is allowed */

/* The pattern is borrowed until its entry is removed. `item` belongs to the caller and must not be NULL. */
struct glob_entry *glob_index_add(struct glob_index *, struct bytes pattern, void *item);
void glob_index_remove(struct glob_index *, struct glob_entry *);
/* The item of a pattern with exactly these bytes, or NULL. */
void *glob_index_find(const struct glob_index *, struct bytes pattern);

/* Calls `visit` for the item of each matching pattern, in no particular order, until it returns true. Returns whether
 * it did. `visit` must not change the index. */
bool glob_index_search(const struct glob_index *, struct bytes text, bool (*visit)(void *ctx, void *item), void *ctx);
