/* Finds the values that a path matches in a document.
 *
 * A query never changes its document's contents. Its work is limited to a multiple of the document's size, because
 * each `..` and each filter can multiply it. */
#pragma once

#include "server/types/doc_index.h"
#include "server/types/doc_path.h"

#define DOC_WORK_FACTOR   64          /* times the size of the input */
#define DOC_WORK_EXTRA    (32 << 20u) /* bytes */
#define DOC_MATCHES_EXTRA 100000      /* beyond one match for each byte of the document */

/* The servers whose JSON commands have the same names, but not always the same results. */
enum doc_dialect {
    DOC_REDIS = 1,
    DOC_VALKEY = 2,
    DOC_OWN_RULES_ONLY = 4, /* with DOC_VALKEY: The command also goes to a replica that does not know its origin. */
};

struct doc_query {
    struct bytes text;       /* If `large` is set, only the node that was last passed to doc_view may be read. */
    struct doc_large *large; /* may be NULL */
    struct doc_nodes matches;
    const char *error; /* The first error ends all work. */
    int64_t work_done, work_max;
    size_t matches_max;
    bool may_index;    /* It may spend memory on new indexes. */
    bool lacks_member; /* The last step has visited an object without one of its names. */
    bool is_nested;    /* after doc_sort: a match lies within another one */
    bool is_special;   /* A replica or the append-only file would get another result from the same command. */
    unsigned dialect;  /* of the server that has replicated the command, or 0 */
    uint64_t *order;   /* after doc_sort: the start of each match in the upper half, and its index in the lower */
    const char *difference; /* why that server might have another result; or NULL */
};

void doc_query_init(struct doc_query *, struct bytes text, bool is_limited);
void doc_query_init_large(struct doc_query *, struct doc_large *, bool is_limited);
void doc_query_done(struct doc_query *);
bool doc_fail(struct doc_query *, const char *why); /* always false */
void doc_note_difference(struct doc_query *, unsigned dialects, const char *why);

/* Returns false after any error. */
static inline bool doc_spend(struct doc_query *q, size_t work)
{
    enum { VISIT_WORK = 16 }; /* what any operation costs, in bytes of scanning */
    q->work_done += (int64_t)work + VISIT_WORK;
    if (q->work_done > q->work_max)
        return doc_fail(q, "the path visits the same parts of the document too often");
    return !q->error;
}

/* Call this where Valkey is known to have another result. If it returns true, the caller must produce that result. */
static inline bool doc_follows_valkey(struct doc_query *q)
{
    if (q->dialect & DOC_OWN_RULES_ONLY)
        q->difference = "this command on a replica of this node that is Redis or an earlier version of Ouro";
    q->is_special |= q->dialect == DOC_VALKEY;
    return q->dialect == DOC_VALKEY;
}

/* Replaces the matches with those of the steps before `stop`, which is NULL for the whole path. */
bool doc_match(struct doc_query *, const struct doc_path *, const struct doc_step *stop);

/* ---- reading values (doc_query.c) ---- */

/* Makes the node's value and the delimiter after it readable in `text`. This takes time in proportion to the node's
 * size, so the other functions avoid it if they can. A node with an unknown end has come from scanning its parent. */
static inline void doc_view(struct doc_query *q, struct doc_node node)
{
    if (q->large)
        q->text = doc_store_view(&q->large->store, node.start, node.end < q->text.n ? node.end + 1 : node.end);
}

/* The result is valid until another node is viewed. */
static inline struct bytes doc_read(struct doc_query *q, struct doc_node node)
{
    doc_view(q, node);
    return doc_value(q->text, node);
}

static inline char doc_first_byte(const struct doc_query *q, struct doc_node node)
{
    return (q->large ? doc_store_view(&q->large->store, node.start, node.start + 1) : q->text).p[node.start];
}

/* Returns false if the container has no index and cannot get one. */
bool doc_try_index(struct doc_query *, struct doc_node container, struct doc_container *ret);
/* These use an index if there is one. `name` has its quotes. */
int64_t doc_length(struct doc_query *, struct doc_node container);
struct doc_node doc_element(struct doc_query *, struct doc_node array, int64_t ordinal); /* It must exist. */
/* Finds a member, or the element with that ordinal if `name` is empty. The child's end may remain unknown. */
bool doc_find_child(struct doc_query *, struct doc_node container, struct bytes name, int64_t ordinal,
                    struct doc_node *ret_child);
bool doc_scan_for_child(struct doc_query *, struct doc_node container, struct bytes name, int64_t ordinal,
                        struct doc_node *ret_child); /* the same without an index */
