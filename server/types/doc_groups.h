/* A hash table from the names of an object's members to the groups of members that may contain them (doc_index.c).
 *
 * A slot has no name and no offset, but only a group's number and a few bits of the hash, so it takes two or three
 * bytes and does not change when the text moves. The caller confirms each candidate in the text. The table never grows;
 * it is built again from the text instead. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct doc_groups;

/* Returns an empty table for an object of `bytes` bytes, or NULL. It is one block of mem_alloc. */
struct doc_groups *doc_groups_try_new(uint32_t members, uint32_t groups, uint32_t bytes);
/* Returns false once the object has grown so much that its groups are slow to search, or has shrunk so much that the
 * table wastes memory. */
bool doc_groups_suits(const struct doc_groups *, uint32_t bytes);

bool doc_groups_add(struct doc_groups *, uint64_t hash, uint32_t group);    /* false if the table cannot hold it */
void doc_groups_remove(struct doc_groups *, uint64_t hash, uint32_t group); /* It must have been added. */
/* Finds the next candidate for a name. `probes` begins at 0. */
bool doc_groups_next(const struct doc_groups *, uint64_t hash, uint32_t *probes, uint32_t *ret_group);
