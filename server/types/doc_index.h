/* A large JSON document: its text, which is edited in place, and indexes that find the children of its containers.
 *
 * The indexes have no information that the text lacks. Each is built on first use, and is dropped if it cannot follow
 * an edit, for example without memory. A container without an index is scanned. */
#pragma once

#include "server/types/doc.h"
#include "server/types/doc_store.h"

#define DOC_INDEXED_MIN 2048 /* bytes of a document or container; scanning a smaller one is about as fast */

struct doc_index; /* of one container */

struct doc_large {
    struct doc_store store;
    struct doc_index *root; /* may be NULL */
    size_t index_bytes;
    size_t counted_bytes; /* for the owner: what it has recorded as the document's memory */
};

struct doc_large *doc_large_new(struct blob *take);
void doc_large_free(struct doc_large *);
size_t doc_large_memory(const struct doc_large *);
struct doc_large *doc_large_relocate(struct doc_large *); /* see common/memory/relocate.h */
void doc_large_drop_indexes(struct doc_large *);

/* ---- finding children ---- */

/* A container with its index. It is valid until the document changes. */
struct doc_container {
    struct doc_large *large;
    struct doc_index *index;
    struct doc_node node;
    bool may_build;
    size_t scanned; /* The functions add the bytes that they scan. */
};

/* Sets `index`, and returns false if there is none. A container gets an index only if its parent has one. */
bool doc_index_open(struct doc_container *);
uint32_t doc_index_count(const struct doc_container *);
struct doc_node doc_index_element(struct doc_container *, uint32_t ordinal); /* The element must exist. */
bool doc_index_member(struct doc_container *, struct bytes name, struct doc_node *ret_member);

/* ---- editing ---- */

enum doc_splice_kind { SPLICE_REPLACE, SPLICE_INSERT, SPLICE_REMOVE };

/* One change to a document. The depth of `range` is that of the values that change.
 *
 *   SPLICE_REPLACE  `range` is a value or the end of a string, and `text` takes its place.
 *   SPLICE_INSERT   `text` has `count` children and the comma that joins them to the others. It goes to `range.start`,
 *                   which is the offset of an element or of the closing bracket.
 *   SPLICE_REMOVE   `range` is one member, or `count` elements. If there are several, the first is at `ordinal`. */
struct doc_splice {
    enum doc_splice_kind kind;
    struct doc_node range;
    uint32_t count, ordinal;
    struct bytes text;
};

struct doc_range {
    uint32_t start, end;
};
/* Returns the bytes that a splice would remove now. For SPLICE_REMOVE, they include a comma if there is one. */
struct doc_range doc_large_removed_by(struct doc_large *, const struct doc_splice *);
void doc_large_splice(struct doc_large *, const struct doc_splice *); /* needs doc_store_reserve, and cannot fail */
