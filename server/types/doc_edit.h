/* Changes the matches of a query.
 *
 * An editing only plans. For a few matches in a large document, the plan is a list of splices that doc_apply performs
 * in place. Otherwise, it is a changed copy of the whole text. Either way, a command that fails while it is planning
 * has changed nothing. Editors use the same functions for both. */
#pragma once

#include "server/types/doc_query.h"

/* Prepares the matches for an edit, and drops those that repeat an earlier one. */
bool doc_sort(struct doc_query *);
void doc_drop_inner(struct doc_query *); /* after doc_sort: keeps only the outermost matches */

struct doc_editing {
    struct doc_query *q;
    struct doc_text out;     /* the copy, or the texts of the splices; its limit is that of the changed document */
    struct doc_large *large; /* after doc_edit: the document to edit in place, or NULL */
    size_t size;             /* after doc_edit: of the changed document; an upper bound if splices remove children */
    uint32_t copied;         /* The copy includes the changes before this offset. */
    struct doc_splice *splices;
    size_t splices_n, splices_cap;
};
#define DOC_EDITING(query, size_max) ((struct doc_editing){ .q = (query), .out = DOC_TEXT(size_max) })
void doc_editing_done(struct doc_editing *);

/* Fails the query before anything is built if the document cannot grow by that many bytes. */
bool doc_allows_growth(struct doc_editing *, int64_t growth);

/* Plans the changes to one match. It must read only `node`, in which the matches within it have already been edited. */
typedef void doc_editor(void *ctx, struct doc_editing *, size_t match, struct doc_node node);
bool doc_edit(struct doc_editing *, doc_editor *, void *ctx); /* needs doc_sort */

/* Performs the splices of an editing whose `large` is set. If `undo` is not NULL, it appends what doc_undo needs.
 * Returns false without a change if there is no memory. Call doc_store_trim when no undo can follow. */
bool doc_apply(struct doc_editing *, struct buf *undo);
void doc_undo(struct doc_large *, struct bytes undo); /* cannot fail */

/* ---- for editors, which must call these in the order of the text ---- */

/* Replaces a value or the end of a string with what the caller then appends to the result. */
struct doc_text *doc_replace(struct doc_editing *, struct doc_node);
/* Inserts children, which are separated by commas, at the offset of an element or of the closing bracket. `name` is
 * empty unless `children` is the value of one new member. */
void doc_insert(struct doc_editing *, struct doc_node container, uint32_t at, struct bytes name, struct bytes children,
                uint32_t count);
void doc_remove(struct doc_editing *, struct doc_node child);
void doc_remove_elements(struct doc_editing *, struct doc_node array, int64_t first, int64_t count);
void doc_merge(struct doc_editing *, struct doc_node, struct bytes patch); /* RFC 7396; in doc_merge.c */

#define DOC_SPLICES_MAX 256 /* Each splice shifts the marks of an index, so many of them are slower than a copy. */
