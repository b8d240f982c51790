/* Builds a changed document from the matches of a query, in one pass over its text (see doc_query.h). */
#include "server/types/doc_query.h"

#include <stdlib.h>

#include "common/memory/alloc.h"

/* ---- the order of matches ---- */

static struct doc_node *match_at(const struct doc_query *q, size_t position)
{
    return &q->matches.v[(uint32_t)q->order[position]];
}

static int compare_order(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return (x > y) - (x < y);
}

static void fill_order(struct doc_query *q)
{
    bool is_sorted = true;
    for (size_t i = 0; i < q->matches.n; i++) {
        q->order[i] = (uint64_t)q->matches.v[i].start << 32 | i;
        is_sorted &= i == 0 || q->order[i - 1] < q->order[i];
    }
    if (!is_sorted)
        qsort(q->order, q->matches.n, sizeof(*q->order), compare_order);
}

/* Drops the matches whose end has been set to 0. */
static void drop_marked(struct doc_query *q)
{
    size_t kept = 0;
    for (size_t i = 0; i < q->matches.n; i++)
        if (q->matches.v[i].end)
            q->matches.v[kept++] = q->matches.v[i];
    q->matches.n = kept;
    fill_order(q);
}

bool doc_sort(struct doc_query *q)
{
    mem_free(q->order);
    q->order = mem_try_alloc((q->matches.n + 1) * sizeof(*q->order));
    if (!q->order)
        return doc_fail(q, doc_too_large);
    fill_order(q);
    bool repeats = false;
    uint32_t end = 0;
    for (size_t i = 0; i < q->matches.n; i++) {
        struct doc_node *match = match_at(q, i);
        if (i > 0 && match->start == match_at(q, i - 1)->start) {
            match->end = 0;
            repeats = true;
        } else {
            q->is_nested |= match->start < end;
            end = match->end > end ? match->end : end;
        }
    }
    if (repeats) {
        doc_note_difference(q, DOC_REDIS, "a value that matches twice");
        drop_marked(q);
    }
    return true;
}

void doc_drop_inner(struct doc_query *q)
{
    if (!q->is_nested)
        return;
    uint32_t end = 0;
    for (size_t i = 0; i < q->matches.n; i++) {
        struct doc_node *match = match_at(q, i);
        match->end = match->start < end ? 0 : match->end;
        end = match->end ? match->end : end;
    }
    drop_marked(q);
}

/* ---- whole documents ---- */

struct editing {
    struct doc_query *q;
    doc_editor *edit;
    void *ctx;
    size_t next; /* the position in the order of matches */
};

static bool next_is_before(const struct editing *e, uint32_t offset)
{
    return e->next < e->q->matches.n && match_at(e->q, e->next)->start < offset;
}

static void put_range(struct bytes text, size_t from, size_t to, struct doc_text *out)
{
    doc_put(out, bytes_of(text.p + from, to - from));
}

static void put_edited(struct editing *e, struct doc_node range, struct doc_text *out)
{
    struct doc_query *q = e->q;
    uint32_t at = range.start;
    while (!q->error && !out->failed && next_is_before(e, range.end)) {
        const struct doc_node *match = match_at(q, e->next++);
        put_range(q->text, at, match->start, out);
        struct doc_text inner = DOC_TEXT(out->buf.max - out->buf.n); /* All levels share the limit. */
        at = match->end;
        if (next_is_before(e, match->end))
            put_edited(e, *match, &inner);
        out->failed |= inner.failed;
        struct bytes old = inner.buf.n ? buf_bytes(&inner.buf) : doc_value(q->text, *match);
        if (!q->error && !out->failed)
            e->edit(e->ctx, (size_t)(match - q->matches.v), old, out);
        buf_done(&inner.buf);
    }
    put_range(q->text, at, range.end, out);
}

bool doc_edit(struct doc_query *q, doc_editor *edit, void *ctx, struct doc_text *out)
{
    enum { GROWTH = 256 };
    (void)buf_reserve(&out->buf, q->text.n + GROWTH);
    put_edited(&(struct editing){ q, edit, ctx, 0 }, doc_root(q->text), out);
    return out->failed ? doc_fail(q, doc_too_large) : !q->error;
}

bool doc_delete(struct doc_query *q, struct doc_text *out)
{
    uint32_t at = 0;
    for (size_t i = 0; i < q->matches.n && !out->failed; i++) {
        const struct doc_node *match = match_at(q, i);
        put_range(q->text, at, match->name, out);
        at = match->end;
        if (q->text.p[at] == ',')
            at++;
        else if (!out->failed && out->buf.p[out->buf.n - 1] == ',')
            out->buf.n--;
    }
    put_range(q->text, at, q->text.n, out);
    return !out->failed || doc_fail(q, doc_too_large);
}

/* ---- single values ---- */

void doc_put_inserted(struct bytes container, size_t offset, struct bytes name, struct bytes value,
                      struct doc_text *out)
{
    bool is_last = offset == container.n - 1;
    put_range(container, 0, offset, out);
    doc_put(out, bytes_of(",", is_last && offset > 1));
    doc_put(out, name);
    doc_put(out, bytes_of(":", name.n > 0));
    doc_put(out, value);
    doc_put(out, bytes_of(",", !is_last));
    put_range(container, offset, container.n, out);
}

/* Appends a member, unless the patch deletes it. An empty patch keeps the old value. */
static void merge_member(struct doc_query *q, struct bytes name, struct bytes old, struct bytes patch, bool *is_first,
                         struct doc_text *out)
{
    if (bytes_eq(patch, BYTES("null")))
        return;
    doc_put(out, bytes_of(",", !*is_first));
    *is_first = false;
    doc_put(out, name);
    doc_put_char(out, ':');
    if (patch.n)
        doc_put_merged(q, old, patch, out);
    else
        doc_put(out, old);
}

/* Sets the depth of each change to 0 once it has been applied. */
static void merge_members(struct doc_query *q, struct bytes old, const struct doc_names *names,
                          struct doc_nodes *changes, struct doc_text *out)
{
    struct bytes patch = names->text;
    bool is_first = true;
    doc_put_char(out, '{');
    for (struct doc_node member = { 0 }; old.p[0] == '{' && doc_next(old, doc_root(old), &member);) {
        size_t i = doc_names_find(names, doc_name(old, member));
        struct bytes change = i < changes->n ? doc_value(patch, changes->v[i]) : BYTES("");
        merge_member(q, doc_name(old, member), doc_value(old, member), change, &is_first, out);
        if (i < changes->n)
            changes->v[i].depth = 0;
    }
    for (size_t i = 0; i < changes->n; i++) {
        struct doc_node change = changes->v[i];
        if (change.depth)
            merge_member(q, doc_name(patch, change), BYTES("null"), doc_value(patch, change), &is_first, out);
    }
    doc_put_char(out, '}');
}

void doc_put_merged(struct doc_query *q, struct bytes old, struct bytes patch, struct doc_text *out)
{
    if (patch.p[0] != '{') {
        doc_put(out, patch);
        return;
    }
    struct doc_nodes changes = { 0 };
    struct doc_names names = { 0 };
    bool ok = doc_spend(q, old.n + patch.n);
    for (struct doc_node change = { 0 }; ok && doc_next(patch, doc_root(patch), &change);)
        ok = doc_nodes_push(&changes, change);
    if (ok && doc_names_init(&names, patch, changes.v, changes.n))
        merge_members(q, old, &names, &changes, out);
    else
        (void)doc_fail(q, doc_too_large);
    doc_names_done(&names);
    doc_nodes_done(&changes);
}
