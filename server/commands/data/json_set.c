/* The JSON commands that replace, add and delete values: JSON.SET, JSON.MSET, JSON.MERGE, JSON.DEL and JSON.CLEAR. */
#include <stdlib.h>

#include "common/arena.h"
#include "server/commands/data/json_cmd.h"

enum condition { ALWAYS, IF_MISSING, IF_PRESENT };
enum outcome { FAILED, SKIPPED, CHANGED }; /* FAILED has sent an error reply. */

struct setting {
    struct call *c;
    enum condition condition;
    bool merges, is_rounded;
    struct json_budget *budget; /* only for JSON.MSET */
    struct doc_path path;
    struct doc_text value;
    unsigned depth; /* of the value */
    struct doc_query query;
    bool changed;
};

/* ---- one path ---- */

static void replace_match(void *ctx, size_t match, struct bytes old, struct doc_text *out)
{
    struct setting *s = ctx;
    struct bytes value = buf_bytes(&s->value.buf);
    struct doc_node node = s->query.matches.v[match];
    bool is_element = node.depth > 0 && node.name == node.start;
    bool is_kept = s->merges && is_element && bytes_eq(value, BYTES("null")); /* as in Redis */
    s->changed |= !is_kept && json_fits_depth(&s->query, match, s->depth);
    if (s->merges && !is_kept)
        doc_put_merged(&s->query, old, value, out);
    else
        doc_put(out, is_kept ? old : value);
}

static void add_member(void *ctx, size_t match, struct bytes parent, struct doc_text *out)
{
    struct setting *s = ctx;
    const struct doc_step *last = s->path.last;
    if (last->kind == STEP_INDEX && parent.p[0] == '[')
        (void)doc_fail(&s->query, "array index out of range");
    s->changed = last->kind == STEP_NAME && parent.p[0] == '{' && json_fits_depth(&s->query, match, s->depth + 1);
    if (s->changed)
        doc_put_inserted(parent, parent.n - 1, last->choices->name, buf_bytes(&s->value.buf), out);
}

static enum outcome change_matches(struct setting *s, struct doc_text *out)
{
    struct doc_query *q = &s->query;
    if (!doc_match(q, &s->path, NULL))
        return json_check(s->c, q) ? SKIPPED : FAILED;
    bool adds = s->condition == IF_MISSING || (q->matches.n == 0 && s->condition == ALWAYS);
    if (adds && !s->path.is_static) {
        reply_error(s->c, "Err wrong static path");
        return FAILED;
    }
    if (q->lacks_member && !s->path.is_static && s->condition == ALWAYS)
        doc_note_difference(q, DOC_VALKEY, "a new member after a wildcard or filter");
    if (adds && q->matches.n == 0) {
        (void)(doc_match(q, &s->path, s->path.last) && doc_sort(q) && doc_edit(q, add_member, s, out));
    } else if (!adds && json_sort(q, s->merges ? DOC_REDIS : DOC_VALKEY)) {
        if (!s->merges)
            doc_drop_inner(q);
        q->work_max += (int64_t)s->value.buf.n * DOC_WORK_FACTOR;
        (void)doc_edit(q, replace_match, s, out);
    }
    return !json_check(s->c, q) ? FAILED : s->changed ? CHANGED : SKIPPED;
}

/* `e` is the key before the command, and `text` is its current document, which is empty if there is none. */
static enum outcome change(struct setting *s, const struct entry *e, struct bytes text, struct doc_text *out)
{
    json_begin_query(s->c, &s->query, text);
    if (s->is_rounded)
        doc_note_difference(&s->query, DOC_REDIS, "FPHA");
    if (!e && s->path.steps) {
        reply_error(s->c, "ERR new objects must be created at the root");
        return FAILED;
    }
    if (s->path.steps || (e && s->merges))
        return change_matches(s, out);
    if (e && entry_expire(e) != NO_EXPIRE)
        doc_note_difference(&s->query, DOC_VALKEY, "replacing a document that has a TTL");
    if (s->condition == (e ? IF_MISSING : IF_PRESENT))
        return SKIPPED;
    *out = s->value;
    s->value = DOC_TEXT(0);
    return CHANGED;
}

/* Computes the document that results from the path and the value in `arguments`. */
static enum outcome compute(struct setting s, const struct bytes *arguments, const struct entry *e, struct bytes text,
                            struct doc_text *out)
{
    struct arena_mark mark = arena_mark(s.c->arena);
    enum outcome outcome = FAILED;
    s.value = json_new_document(s.c, 0);
    *out = json_new_document(s.c, text.n);
    if (json_parse_path(s.c, arguments[0], &s.path) && json_parse_value(s.c, arguments[1], &s.value, &s.depth))
        outcome = change(&s, e, text, out);
    if (outcome != FAILED && s.budget)
        s.query.error = json_charge(s.c, s.budget, s.query.work_done + (int64_t)out->buf.n);
    if (outcome != FAILED && !(json_check(s.c, &s.query) && json_has_same_meaning(s.c, &s.query)))
        outcome = FAILED;
    doc_query_done(&s.query);
    buf_done(&s.value.buf);
    arena_release(s.c->arena, mark);
    return outcome;
}

static void set_one(struct setting s)
{
    struct call *c = s.c;
    struct json_target t = { .c = c };
    struct doc_text out;
    if (!json_find_key(c, c->argv[1], &t.entry))
        return;
    enum outcome outcome = compute(s, c->argv + 2, t.entry, t.entry ? json_text_of(t.entry) : BYTES(""), &out);
    if (outcome == SKIPPED)
        reply_null(c);
    else if (outcome == CHANGED && json_store(&t, &out, c->cmd->row->name))
        reply_ok(c);
    buf_done(&out.buf);
}

/* FPHA asks Redis to store arrays of floats with less precision. Here they keep their values. */
static bool is_float_type(const struct call *c, int i)
{
    return arg_is(c, i, "fp16") || arg_is(c, i, "bf16") || arg_is(c, i, "fp32") || arg_is(c, i, "fp64");
}

static void cmd_json_set(struct call *c)
{
    struct setting s = { .c = c };
    for (int i = 4; i < c->argc; i++) {
        if (s.condition == ALWAYS && (arg_is(c, i, "nx") || arg_is(c, i, "xx"))) {
            s.condition = arg_is(c, i, "nx") ? IF_MISSING : IF_PRESENT;
        } else if (arg_is(c, i, "fpha") && is_float_type(c, i + 1)) {
            s.is_rounded = !arg_is(c, ++i, "fp64");
        } else {
            reply_syntax_error(c);
            return;
        }
    }
    set_one(s);
}

static void cmd_json_merge(struct call *c)
{
    if (c->argc > 4)
        reply_syntax_error(c);
    else
        set_one((struct setting){ .c = c, .merges = true });
}

/* ---- JSON.MSET, which computes all documents before it stores any ---- */

struct triple {
    const struct bytes *argv; /* the key, the path and the value */
    struct triple *first;     /* with the same key; that one holds the key's new document */
    struct doc_text document;
    bool changed;
};

static int compare_triples(const void *a, const void *b)
{
    const struct triple *x = *(const struct triple *const *)a, *y = *(const struct triple *const *)b;
    int order = bytes_cmp(x->argv[0], y->argv[0]);
    return order ? order : (x > y) - (x < y);
}

static struct triple *group_by_key(struct call *c, size_t n)
{
    struct triple *triples = arena_zalloc(c->arena, n * sizeof(*triples));
    struct triple **sorted = (struct triple **)arena_array(c->arena, n, sizeof(*sorted));
    for (size_t i = 0; i < n; i++) {
        triples[i].argv = c->argv + 1 + (3 * i);
        sorted[i] = &triples[i];
    }
    qsort((void *)sorted, n, sizeof(*sorted), compare_triples);
    for (size_t i = 0; i < n; i++)
        sorted[i]->first = i && bytes_eq(sorted[i]->argv[0], sorted[i - 1]->argv[0]) ? sorted[i - 1]->first : sorted[i];
    return triples;
}

static bool compute_triple(struct call *c, struct triple *t, struct json_budget *budget)
{
    struct doc_text *document = &t->first->document, out;
    struct entry *e;
    if (!json_find_key(c, t->argv[0], &e))
        return false;
    struct bytes text = e && !document->buf.n ? json_text_of(e) : buf_bytes(&document->buf);
    budget->input_bytes += t->argv[2].n + (t == t->first ? text.n : 0);
    enum outcome outcome = compute((struct setting){ .c = c, .budget = budget }, t->argv + 1, e, text, &out);
    t->changed = outcome == CHANGED;
    buf_done(t->changed ? &document->buf : &out.buf);
    if (t->changed)
        *document = out;
    return outcome != FAILED;
}

static void cmd_json_mset(struct call *c)
{
    if ((c->argc - 1) % 3) {
        reply_arity_error(c);
        return;
    }
    size_t n = (size_t)c->argc / 3, largest = 0;
    struct triple *triples = group_by_key(c, n);
    struct json_budget budget = { 0 };
    bool ok = true;
    for (size_t i = 0; i < n && ok; i++) {
        ok = compute_triple(c, &triples[i], &budget);
        largest = triples[i].first->document.buf.n > largest ? triples[i].first->document.buf.n : largest;
    }
    ok = ok && call_could_have(c, largest);
    for (struct triple *t = triples; t < triples + n; t++) {
        if (ok && t->document.buf.n)
            (void)ks_set_json(c->db, t->argv[0], buf_bytes(&t->document.buf), KS_KEEP_TTL, NO_EXPIRE);
        if (ok && t->changed)
            ks_changed(c->db, t->argv[0], NOTIFY_MODULE, "json.mset");
        buf_done(&t->document.buf);
    }
    if (ok)
        reply_ok(c);
}

/* ---- deleting and clearing ---- */

static bool delete_matches(struct json_target *t)
{
    struct call *c = t->c;
    struct doc_query *q = &t->query;
    struct doc_text out = json_new_document(c, q->text.n);
    if (q->matches.n && t->path.steps && doc_sort(q)) {
        doc_drop_inner(q);
        (void)doc_delete(q, &out);
    }
    if (out.buf.n == strlen("{}"))
        doc_note_difference(q, DOC_VALKEY, "deleting the last child of the root");
    bool ok = json_check(c, q) && json_has_same_meaning(c, q);
    if (ok && out.buf.n > strlen("{}")) {
        ok = json_store(t, &out, "json.del");
    } else if (ok && q->matches.n) {
        (void)ks_delete(c->db, c->argv[1], ks_config(c->ks)->lazyfree_lazy_user_del);
        ks_changed(c->db, c->argv[1], NOTIFY_MODULE, "json.del");
    }
    buf_done(&out.buf);
    return ok;
}

static void cmd_json_del(struct call *c)
{
    struct json_target t;
    if (json_open(&t, c, 2) && delete_matches(&t))
        reply_int(c, (int64_t)t.query.matches.n);
    doc_query_done(&t.query);
}

static struct bytes cleared(struct bytes value)
{
    if (doc_is_container(value.p[0]))
        return value.p[0] == '{' ? BYTES("{}") : BYTES("[]");
    return doc_is_number(value.p[0]) && doc_double(value) != 0 ? BYTES("0") : value;
}

static void clear_match(void *unused, size_t match, struct bytes old, struct doc_text *out)
{
    (void)unused, (void)match;
    doc_put(out, cleared(old));
}

/* Keeps only the matches that JSON.CLEAR changes. */
static void keep_clearable(struct doc_query *q)
{
    size_t kept = 0;
    for (size_t i = 0; i < q->matches.n; i++) {
        struct bytes value = doc_value(q->text, q->matches.v[i]);
        char first = value.p[0];
        if ((first == '"' && value.n > 2) || first == 't' || (doc_is_number(first) && !doc_is_integer(value)))
            doc_note_difference(q, DOC_VALKEY, "clearing a string, a boolean or a float");
        if (!bytes_eq(value, cleared(value)))
            q->matches.v[kept++] = q->matches.v[i];
    }
    q->matches.n = kept;
}

static void clear_matches(struct json_target *t)
{
    struct doc_query *q = &t->query;
    struct doc_text out = json_new_document(t->c, q->text.n);
    keep_clearable(q);
    if (doc_sort(q) && q->is_nested) /* as in Redis */
        (void)doc_fail(q, "Path does not exist after clearing the match that contains it");
    else if (!q->error && q->matches.n)
        (void)doc_edit(q, clear_match, NULL, &out);
    if (json_check(t->c, q) && json_has_same_meaning(t->c, q) && (!q->matches.n || json_store(t, &out, "json.clear")))
        reply_int(t->c, (int64_t)q->matches.n);
    buf_done(&out.buf);
}

static void cmd_json_clear(struct call *c)
{
    struct json_target t = { 0 };
    if (c->argc > 3) {
        reply_arity_error(c);
    } else if (json_open(&t, c, 2)) {
        if (t.entry)
            clear_matches(&t);
        else
            reply_error(c, JSON_NO_KEY);
    }
    doc_query_done(&t.query);
}

const struct command json_set_commands[] = {
    { "json.set", cmd_json_set, -4, JSON_GROWS, KEY_1, NULL },
    { "json.mset", cmd_json_mset, -4, JSON_GROWS, KEYS_AT(1, -1, 3), NULL, ROUTING_BORROWED },
    { "json.merge", cmd_json_merge, -4, JSON_GROWS, KEY_1, NULL },
    { "json.del", cmd_json_del, -2, JSON_WRITES, KEY_1, NULL },
    { "json.forget", cmd_json_del, -2, JSON_WRITES, KEY_1, NULL },
    { "json.clear", cmd_json_clear, -2, JSON_WRITES, KEY_1, NULL },
    COMMANDS_END,
};
