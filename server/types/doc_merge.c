/* Applies a merge patch (RFC 7396) to a value. See doc_edit.h. */
#include "server/types/doc_edit.h"

/* ---- building the whole result ---- */

static void put_merged(struct doc_query *, struct bytes old, struct bytes patch, struct doc_text *);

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
        put_merged(q, old, patch, out);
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

static void put_merged(struct doc_query *q, struct bytes old, struct bytes patch, struct doc_text *out)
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

/* ---- changing only the members that the patch names ---- */

/* Splices are sorted later, so they can be planned in the order of the patch. */
static void splice_members(struct doc_editing *e, struct doc_node object, struct bytes patch)
{
    struct doc_query *q = e->q;
    struct doc_text added = DOC_TEXT(e->out.buf.max);
    uint32_t added_n = 0;
    bool is_first = true;
    for (struct doc_node change = { 0 }, member; !q->error && doc_next(patch, doc_root(patch), &change);) {
        struct bytes name = doc_name(patch, change), value = doc_value(patch, change);
        bool deletes = bytes_eq(value, BYTES("null"));
        if (!doc_find_child(q, object, name, 0, &member)) {
            merge_member(q, name, BYTES("null"), value, &is_first, &added);
            added_n += !deletes;
        } else if (deletes) {
            doc_remove(e, member);
        } else {
            doc_merge(e, member, value);
        }
    }
    e->out.failed |= added.failed;
    if (added_n)
        doc_insert(e, object, object.end - 1, BYTES(""), buf_bytes(&added.buf), added_n);
    buf_done(&added.buf);
}

static bool can_splice_members(struct doc_editing *e, struct doc_node node, struct bytes patch)
{
    struct doc_container c;
    if (!e->large || doc_first_byte(e->q, node) != '{' || !doc_try_index(e->q, node, &c))
        return false;
    return doc_spend(e->q, patch.n) && e->splices_n + (size_t)doc_count(patch) <= DOC_SPLICES_MAX;
}

void doc_merge(struct doc_editing *e, struct doc_node node, struct bytes patch)
{
    if (patch.p[0] != '{') {
        doc_put(doc_replace(e, node), patch);
    } else if (can_splice_members(e, node, patch)) {
        splice_members(e, node, patch);
    } else {
        struct doc_text *out = doc_replace(e, node);
        put_merged(e->q, doc_read(e->q, node), patch, out);
    }
}
