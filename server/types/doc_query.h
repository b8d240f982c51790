/* Finds the values that a path matches in a document, and builds changed documents from those matches.
 *
 * A query never modifies its document, so a command that fails has changed nothing. Its work is limited to a multiple
 * of the document's size, because each `..` and each filter can multiply it. */
#pragma once

#include "server/types/doc_path.h"

#define DOC_WORK_FACTOR   64          /* times the size of the input */
#define DOC_WORK_EXTRA    (32 << 20u) /* bytes */
#define DOC_MATCHES_EXTRA 100000      /* beyond one match for each byte of the document */

/* The servers whose JSON commands have the same names, but not always the same results. */
enum doc_dialect { DOC_REDIS = 1, DOC_VALKEY = 2 };

struct doc_query {
    struct bytes text;
    struct doc_nodes matches;
    const char *error; /* The first error ends all work. */
    int64_t work_done, work_max;
    size_t matches_max;
    bool lacks_member; /* The last step has visited an object without one of its names. */
    bool is_nested;    /* after doc_sort: a match lies within another one */
    uint64_t *order;   /* after doc_sort: the start of each match in the upper half, and its index in the lower */
    const char *difference[DOC_VALKEY + 1]; /* for each dialect, why it might have another result; or NULL */
};

void doc_query_init(struct doc_query *, struct bytes text, bool is_limited);
void doc_query_done(struct doc_query *);
bool doc_fail(struct doc_query *, const char *why); /* always false */
bool doc_spend(struct doc_query *, size_t work);    /* false after any error */
void doc_note_difference(struct doc_query *, unsigned dialects, const char *why);

/* Replaces the matches with those of the steps before `stop`, which is NULL for the whole path. */
bool doc_match(struct doc_query *, const struct doc_path *, const struct doc_step *stop);

/* ---- edits (doc_edit.c) ---- */

/* Prepares the matches for an edit, and drops those that repeat an earlier one. */
bool doc_sort(struct doc_query *);
void doc_drop_inner(struct doc_query *); /* after doc_sort: keeps only the outermost matches */

/* Appends the new value of a match. In `old`, the matches within it have already been edited. */
typedef void doc_editor(void *ctx, size_t match, struct bytes old, struct doc_text *out);
/* Both need doc_sort, and append the changed document. doc_delete also needs doc_drop_inner, and a match that is not
 * the root. */
bool doc_edit(struct doc_query *, doc_editor *, void *ctx, struct doc_text *out);
bool doc_delete(struct doc_query *, struct doc_text *out);

/* These append a changed value. `offset` is that of a child or of the closing bracket. `name` is empty for an array. */
void doc_put_inserted(struct bytes container, size_t offset, struct bytes name, struct bytes value, struct doc_text *);
void doc_put_merged(struct doc_query *, struct bytes old, struct bytes patch, struct doc_text *); /* RFC 7396 */
