/* Large JSON documents, which are edited in place and have indexes (server/types/doc_index.h).
 *
 * Every document is first stored like a string, by ks_set_json or by a load. It gets its `struct doc_large` when a path
 * is first used on it. entry_string works for both forms, but entry_blob returns NULL for the second. */
#pragma once

#include "server/keyspace/keyspace.h"

struct doc_large;

struct doc_large *entry_large_json(const struct entry *); /* NULL for any other value */
struct blob *entry_json_blob(const struct entry *);       /* the whole text; borrowed, and NULL for a short one */

/* Returns the document's large form, or NULL if it must be treated as plain text. The entry stays in its place. */
struct doc_large *ks_json_open(struct db *, struct entry *, bool may_allocate);
/* Call it after using the large form, because even a read can change its memory. Other entries are fine. */
void ks_json_recount(struct db *, struct entry *);
void ks_set_json_index(struct keyspace *, bool on); /* DEBUG JSON-INDEX */
