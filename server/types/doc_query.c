/* The state of a query, and its access to the children of containers (see doc_query.h). */
#include "server/types/doc_query.h"

#include "common/memory/alloc.h"

void doc_query_init(struct doc_query *q, struct bytes text, bool is_limited)
{
    *q = (struct doc_query){
        .text = text,
        .work_max = is_limited ? (int64_t)text.n * DOC_WORK_FACTOR + DOC_WORK_EXTRA : INT64_MAX / 2,
        .matches_max = is_limited ? text.n + DOC_MATCHES_EXTRA : UINT32_MAX,
    };
}

void doc_query_init_large(struct doc_query *q, struct doc_large *large, bool is_limited)
{
    doc_query_init(q, doc_store_view(&large->store, 0, 0), is_limited);
    q->large = large;
    q->may_index = true;
}

void doc_query_done(struct doc_query *q)
{
    doc_nodes_done(&q->matches);
    mem_free(q->order);
    q->order = NULL;
}

bool doc_fail(struct doc_query *q, const char *why)
{
    q->error = q->error ? q->error : why;
    return false;
}

void doc_note_difference(struct doc_query *q, unsigned dialects, const char *why)
{
    if (dialects & q->dialect)
        q->difference = why;
}

/* ---- children ---- */

bool doc_try_index(struct doc_query *q, struct doc_node container, struct doc_container *ret)
{
    enum { BUILD_WORK_FACTOR = DOC_WORK_FACTOR / 4 }; /* Each level of a deep path can scan the document once more. */
    if (!q->large)
        return false;
    bool may_build = q->may_index && q->work_done < (int64_t)q->text.n * BUILD_WORK_FACTOR;
    *ret = (struct doc_container){ .large = q->large, .node = container, .may_build = may_build };
    bool has_index = doc_index_open(ret);
    q->work_done += (int64_t)ret->scanned;
    ret->scanned = 0;
    return has_index;
}

int64_t doc_length(struct doc_query *q, struct doc_node container)
{
    struct doc_container c;
    return doc_try_index(q, container, &c) ? doc_index_count(&c) : doc_count(doc_read(q, container));
}

struct doc_node doc_element(struct doc_query *q, struct doc_node array, int64_t ordinal)
{
    struct doc_container c;
    if (doc_try_index(q, array, &c))
        return doc_index_element(&c, (uint32_t)ordinal);
    struct doc_node element = { 0 };
    doc_view(q, array);
    for (int64_t i = 0; i <= ordinal; i++)
        (void)doc_next(q->text, array, &element);
    return element;
}

/* The child that is found is not scanned, so a path of names and indexes reads the document at most once. */
bool doc_scan_for_child(struct doc_query *q, struct doc_node container, struct bytes name, int64_t ordinal,
                        struct doc_node *ret_child)
{
    struct doc_node child = { .end = container.start };
    bool found = false;
    doc_view(q, container);
    for (int64_t i = 0; !found && doc_enter(q->text, container, &child); i++) {
        found = name.n ? bytes_eq(doc_name(q->text, child), name) : i == ordinal;
        child.end = found ? 0 : doc_skip(q->text, child.start);
    }
    (void)doc_spend(q, (found ? child.start : child.end) - container.start);
    if (found)
        *ret_child = child;
    return found;
}

bool doc_find_child(struct doc_query *q, struct doc_node container, struct bytes name, int64_t ordinal,
                    struct doc_node *ret_child)
{
    struct doc_container c;
    if (!doc_try_index(q, container, &c))
        return doc_scan_for_child(q, container, name, ordinal, ret_child);
    bool found = name.n ? doc_index_member(&c, name, ret_child) : ordinal < doc_index_count(&c);
    if (found && !name.n)
        *ret_child = doc_index_element(&c, (uint32_t)ordinal);
    (void)doc_spend(q, c.scanned);
    return found;
}
