/* Plans and applies changes to the matches of a query (see doc_edit.h). */
#include "server/types/doc_edit.h"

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

/* ---- single changes ---- */

static void copy_until(struct doc_editing *e, uint32_t offset)
{
    doc_put(&e->out, bytes_of(e->q->text.p + e->copied, offset - e->copied));
    e->copied = offset;
}

static char last_written(const struct doc_editing *e)
{
    return e->out.buf.n ? e->out.buf.p[e->out.buf.n - 1] : '\0';
}

/* A splice's text is what is appended to `out` until the next splice. Until finish_splices, `text.n` is its offset. */
static void add_splice(struct doc_editing *e, struct doc_splice splice)
{
    if (e->splices_n == e->splices_cap) {
        struct doc_splice *more = mem_try_realloc(e->splices, ((2 * e->splices_cap) + 2) * sizeof(*more));
        e->out.failed |= !more;
        if (!more)
            return;
        e->splices = more;
        e->splices_cap = (2 * e->splices_cap) + 2;
    }
    splice.text.n = e->out.buf.n;
    e->splices[e->splices_n++] = splice;
}

struct doc_text *doc_replace(struct doc_editing *e, struct doc_node node)
{
    if (e->large) {
        add_splice(e, (struct doc_splice){ .kind = SPLICE_REPLACE, .range = node });
    } else {
        copy_until(e, node.start);
        e->copied = node.end;
    }
    return &e->out;
}

void doc_insert(struct doc_editing *e, struct doc_node container, uint32_t at, struct bytes name, struct bytes children,
                uint32_t count)
{
    bool is_last = at == container.end - 1;
    if (e->large)
        add_splice(e, (struct doc_splice){ SPLICE_INSERT, { at, at, at, container.depth + 1 }, .count = count });
    else
        copy_until(e, at);
    if (is_last && at > container.start + 1)
        doc_put_char(&e->out, ',');
    if (name.n) {
        doc_put(&e->out, name);
        doc_put_char(&e->out, ':');
    }
    doc_put(&e->out, children);
    if (!is_last)
        doc_put_char(&e->out, ',');
}

static void remove_children(struct doc_editing *e, struct doc_node range, int64_t first, int64_t count)
{
    if (e->large) {
        add_splice(e, (struct doc_splice){ SPLICE_REMOVE, range, (uint32_t)count, (uint32_t)first });
        return;
    }
    copy_until(e, range.name);
    e->copied = range.end;
    if (e->q->text.p[range.end] == ',')
        e->copied++;
    else if (last_written(e) == ',')
        e->out.buf.n--;
}

void doc_remove(struct doc_editing *e, struct doc_node child)
{
    remove_children(e, child, 0, 1);
}

void doc_remove_elements(struct doc_editing *e, struct doc_node array, int64_t first, int64_t count)
{
    if (count == 0)
        return;
    struct doc_node range = doc_element(e->q, array, first);
    range.end = doc_element(e->q, array, first + count - 1).end;
    remove_children(e, range, first, count);
}

/* ---- all matches ---- */

struct pass {
    struct doc_query *q;
    doc_editor *edit;
    void *ctx;
    size_t next; /* the position in the order of matches */
};

static bool next_is_before(const struct pass *p, uint32_t offset)
{
    return p->next < p->q->matches.n && match_at(p->q, p->next)->start < offset;
}

static void edit_matches(struct pass *, struct doc_editing *, uint32_t end);

/* Edits the matches within a match first, and then lets the editor read that result in place of the document. */
static void edit_nested(struct pass *p, struct doc_editing *e, const struct doc_node *match)
{
    struct doc_query *q = p->q;
    copy_until(e, match->start);
    struct doc_editing inner = DOC_EDITING(q, e->out.buf.max - e->out.buf.n); /* All levels share the limit. */
    inner.copied = match->start;
    edit_matches(p, &inner, match->end);
    copy_until(&inner, match->end);
    e->out.failed |= inner.out.failed;
    if (!q->error && !e->out.failed) {
        struct bytes document = q->text;
        struct doc_node node = { .end = (uint32_t)inner.out.buf.n, .depth = match->depth };
        q->text = buf_bytes(&inner.out.buf);
        e->copied = 0;
        p->edit(p->ctx, e, (size_t)(match - q->matches.v), node);
        copy_until(e, node.end);
        q->text = document;
    }
    e->copied = match->end;
    doc_editing_done(&inner);
}

static void edit_matches(struct pass *p, struct doc_editing *e, uint32_t end)
{
    struct doc_query *q = p->q;
    while (!q->error && !e->out.failed && next_is_before(p, end)) {
        const struct doc_node *match = match_at(q, p->next++);
        if (next_is_before(p, match->end))
            edit_nested(p, e, match);
        else
            p->edit(p->ctx, e, (size_t)(match - q->matches.v), *match);
    }
}

static int compare_splices(const void *a, const void *b)
{
    uint32_t x = ((const struct doc_splice *)a)->range.start, y = ((const struct doc_splice *)b)->range.start;
    return (x > y) - (x < y);
}

static void finish_splices(struct doc_editing *e)
{
    e->size = e->q->text.n + e->out.buf.n;
    for (size_t i = 0; i < e->splices_n; i++) {
        struct doc_splice *s = &e->splices[i];
        size_t start = s->text.n, end = i + 1 < e->splices_n ? s[1].text.n : e->out.buf.n;
        s->text = end > start ? bytes_of(e->out.buf.p + start, end - start) : BYTES("");
        e->size -= s->range.end - (s->kind == SPLICE_REMOVE ? s->range.name : s->range.start);
    }
    if (e->splices_n > 1)
        qsort(e->splices, e->splices_n, sizeof(*e->splices), compare_splices);
    e->out.failed |= e->size > e->out.buf.max;
}

bool doc_allows_growth(struct doc_editing *e, int64_t growth)
{
    return (int64_t)e->q->text.n + growth <= (int64_t)e->out.buf.max || doc_fail(e->q, doc_too_large);
}

bool doc_edit(struct doc_editing *e, doc_editor *edit, void *ctx)
{
    enum { USUAL_GROWTH = 256 };
    struct doc_query *q = e->q;
    if (q->large && (q->is_nested || q->matches.n > DOC_SPLICES_MAX)) {
        q->text = blob_bytes(doc_store_close(&q->large->store));
        q->large = NULL;
    }
    e->large = q->large;
    if (!e->large)
        (void)buf_reserve(&e->out.buf, q->text.n + USUAL_GROWTH);
    edit_matches(&(struct pass){ q, edit, ctx, 0 }, e, (uint32_t)q->text.n);
    if (e->large) {
        finish_splices(e);
    } else {
        copy_until(e, (uint32_t)q->text.n);
        e->size = e->out.buf.n;
    }
    return e->out.failed ? doc_fail(q, doc_too_large) : !q->error;
}

void doc_editing_done(struct doc_editing *e)
{
    buf_done(&e->out.buf);
    if (e->splices)
        mem_free(e->splices);
    e->splices = NULL;
}

/* ---- applying splices ---- */

/* In the undo log, this follows the bytes that a splice has removed. */
struct undo_record {
    uint32_t at, removed, inserted;
};

static void log_splice(struct doc_large *large, const struct doc_splice *s, struct buf *undo)
{
    struct doc_range r = doc_large_removed_by(large, s);
    struct undo_record record = { r.start, r.end - r.start, (uint32_t)s->text.n };
    (void)buf_append(undo, bytes_of(doc_store_view(&large->store, r.start, r.end).p + r.start, record.removed));
    (void)buf_append(undo, bytes_of(&record, sizeof(record)));
}

bool doc_apply(struct doc_editing *e, struct buf *undo)
{
    size_t growth = 0, undo_bytes = 0;
    for (size_t i = 0; i < e->splices_n; i++) {
        const struct doc_splice *s = &e->splices[i];
        size_t removed = s->range.end - s->range.start;
        growth += s->text.n > removed ? s->text.n - removed : 0;
        undo_bytes += s->range.end - s->range.name + strlen(",") + sizeof(struct undo_record);
    }
    if ((undo && buf_reserve(undo, undo_bytes) < 0) || !doc_store_reserve(&e->large->store, growth))
        return false;
    for (size_t i = e->splices_n; i--;) { /* A splice leaves the offsets of the earlier ones valid. */
        if (undo)
            log_splice(e->large, &e->splices[i], undo);
        doc_large_splice(e->large, &e->splices[i]);
    }
    return true;
}

void doc_undo(struct doc_large *large, struct bytes undo)
{
    doc_large_drop_indexes(large);
    for (struct undo_record record; undo.n;) {
        memcpy(&record, undo.p + undo.n - sizeof(record), sizeof(record));
        undo.n -= sizeof(record) + record.removed;
        doc_store_splice(&large->store, record.at, record.inserted, bytes_of(undo.p + undo.n, record.removed));
    }
}
