/* The JSON commands that replace, add and delete values: JSON.SET, JSON.MERGE, JSON.DEL and JSON.CLEAR. */
#include "server/commands/data/json_set.h"

#include "common/sizes.h"

/* ---- one path ---- */

static void replace_match(void *ctx, struct doc_editing *e, size_t match, struct doc_node node)
{
    struct json_setting *s = ctx;
    struct bytes value = buf_bytes(&s->value.buf);
    const struct doc_node *found = &s->query.matches.v[match];
    bool is_element = found->depth > 0 && found->name == found->start;
    if (s->merges && is_element && bytes_eq(value, BYTES("null")))
        return; /* as in Redis */
    s->changed |= json_fits_depth(&s->query, match, s->facts.depth);
    if (s->merges)
        doc_merge(e, node, value);
    else
        doc_put(doc_replace(e, node), value);
}

/* Earlier versions have replicated a JSON.MSET that skipped an index in another type. */
static void reject_index(struct json_setting *s, char parent_type)
{
    if (parent_type == '[')
        (void)doc_fail(&s->query, "array index out of range");
    else if (!(s->budget->c->flags & CALL_FROM_MASTER))
        (void)doc_fail(&s->query, "the path has an index for a value that is not an array");
}

static void add_member(void *ctx, struct doc_editing *e, size_t match, struct doc_node parent)
{
    struct json_setting *s = ctx;
    const struct doc_step *last = s->path.last;
    char type = doc_first_byte(&s->query, parent);
    if (last->kind == STEP_INDEX) {
        reject_index(s, type);
    } else if (type == '{' && json_fits_depth(&s->query, match, s->facts.depth + 1)) {
        doc_insert(e, parent, parent.end - 1, last->choices->name, buf_bytes(&s->value.buf), 1);
        s->changed = true;
    }
}

static void replace_or_add_member(void *ctx, struct doc_editing *e, size_t match, struct doc_node parent)
{
    struct json_setting *s = ctx;
    struct doc_query *q = &s->query;
    struct doc_node member;
    if (doc_first_byte(q, parent) != '{' || !doc_find_child(q, parent, s->path.last->choices->name, 0, &member)) {
        add_member(s, e, match, parent);
    } else if (json_fits_depth(q, match, s->facts.depth + 1)) {
        member.end = member.end ? member.end : doc_skip(q->text, member.start);
        doc_put(doc_replace(e, member), buf_bytes(&s->value.buf));
    }
}

static void edit_parents(struct json_setting *s, doc_editor *edit)
{
    (void)(doc_match(&s->query, &s->path, s->path.last) && json_sort(&s->query, DOC_VALKEY) &&
           doc_edit(&s->editing, edit, s));
}

static int64_t growth_by_replacing(const struct json_setting *s)
{
    int64_t growth = 0;
    for (size_t i = 0; i < s->query.matches.n; i++)
        growth += (int64_t)s->value_bytes - (s->query.matches.v[i].end - s->query.matches.v[i].start);
    return growth;
}

static void replace_matches(struct json_setting *s)
{
    struct doc_query *q = &s->query;
    if (!json_sort(q, s->merges ? DOC_REDIS : DOC_VALKEY) || q->matches.n == 0)
        return;
    if (!s->merges)
        doc_drop_inner(q);
    q->work_max += (int64_t)s->value_bytes * DOC_WORK_FACTOR;
    if (s->merges || doc_allows_growth(&s->editing, growth_by_replacing(s)))
        (void)doc_edit(&s->editing, replace_match, s);
}

/* Valkey adds a member to each object that a wildcard or filter has selected. */
static bool adds_to_several(struct json_setting *s)
{
    if (!s->query.lacks_member || s->path.is_static || s->condition != JSON_ALWAYS)
        return false;
    if (doc_step_is_static(s->path.last))
        return doc_follows_valkey(&s->query);
    doc_note_difference(&s->query, DOC_VALKEY, "a list of names with a new member");
    return false;
}

/* Returns false after an error reply. */
static bool change_matches(struct json_setting *s)
{
    struct doc_query *q = &s->query;
    if (!doc_match(q, &s->path, NULL))
        return true;
    bool adds = s->condition == JSON_IF_MISSING || (q->matches.n == 0 && s->condition == JSON_ALWAYS);
    if (adds_to_several(s)) {
        edit_parents(s, replace_or_add_member);
    } else if (!adds) {
        replace_matches(s);
    } else if (!s->path.is_static) {
        reply_error(s->budget->c, "Err wrong static path");
        return false;
    } else if (q->matches.n == 0) {
        edit_parents(s, add_member);
    }
    return true;
}

static void replace_root(struct json_setting *s, const struct entry *e)
{
    if (s->condition == (e ? JSON_IF_MISSING : JSON_IF_PRESENT))
        return;
    bool has_ttl = e && s->query.dialect && entry_expire(e) != NO_EXPIRE;
    if (has_ttl && s->is_one_of_several)
        doc_note_difference(&s->query, DOC_VALKEY, "JSON.MSET of a document that has a TTL");
    else if (has_ttl)
        s->removes_ttl = doc_follows_valkey(&s->query);
    s->editing.out = s->value;
    s->editing.size = s->value_bytes;
    s->value = DOC_TEXT(0);
    s->changed = true;
}

enum json_outcome json_plan_setting(struct json_setting *s, const struct bytes *arguments, struct entry *e,
                                    struct bytes newer)
{
    struct call *c = s->budget->c;
    struct doc_query *q = &s->query;
    s->value = DOC_TEXT(least(call_bulk_max(c), DOC_BYTES_MAX));
    if (!json_parse_path(c, arguments[0], &s->path) || !json_parse_value(c, arguments[1], &s->value, &s->facts))
        return JSON_FAILED;
    if (!e && s->path.steps) {
        reply_error(c, "ERR new objects must be created at the root");
        return JSON_FAILED;
    }
    bool reads_document = s->path.steps || (e && s->merges);
    s->value_bytes = s->value.buf.n;
    json_begin_query(s->budget, q, reads_document && !newer.n ? e : NULL, newer);
    q->is_special = s->facts.has_kept_digits && doc_follows_valkey(q);
    if (s->is_rounded)
        doc_note_difference(q, DOC_REDIS, "FPHA");
    if (reads_document) {
        s->editing = json_begin_editing(s->budget, q, s->value_bytes);
        if (!change_matches(s))
            return JSON_FAILED;
    } else {
        replace_root(s, e);
    }
    if (s->is_one_of_several && !q->error)
        q->error = json_charge(s->budget, q->work_done + (int64_t)s->editing.out.buf.n);
    if (!json_check(s->budget, q))
        return JSON_FAILED;
    return s->changed ? JSON_CHANGED : JSON_SKIPPED;
}

void json_setting_done(struct json_setting *s, struct entry *e)
{
    doc_editing_done(&s->editing);
    json_end_query(s->budget->c, &s->query, e);
    buf_done(&s->value.buf);
}

/* ---- JSON.SET and JSON.MERGE ---- */

/* Returns the entry, which may have moved. */
static struct entry *announce_setting(const struct json_setting *s, struct entry *e)
{
    struct call *c = s->budget->c;
    if (s->removes_ttl)
        e = ks_set_expire(c->db, e, NO_EXPIRE);
    if (s->query.is_special)
        json_replicate_document(c, e);
    ks_changed(c->db, c->argv[1], NOTIFY_MODULE, c->cmd->row->name);
    reply_ok(c);
    return e;
}

static void set_one(struct call *c, struct json_setting *s)
{
    struct json_budget budget;
    struct entry *e;
    if (!json_find_key(c, c->argv[1], &e))
        return;
    json_budget_init(&budget, c);
    s->budget = &budget;
    enum json_outcome outcome = json_plan_setting(s, c->argv + 2, e, BYTES(""));
    if (outcome == JSON_SKIPPED)
        reply_null(c);
    else if (outcome == JSON_CHANGED && json_store(c, &e, &s->editing))
        e = announce_setting(s, e);
    json_setting_done(s, e);
    s->budget = NULL;
}

/* FPHA asks Redis to store arrays of floats with less precision. Here they keep their values. */
static bool is_float_type(const struct call *c, int i)
{
    return arg_is(c, i, "fp16") || arg_is(c, i, "bf16") || arg_is(c, i, "fp32") || arg_is(c, i, "fp64");
}

static void cmd_json_set(struct call *c)
{
    struct json_setting s = { 0 };
    for (int i = 4; i < c->argc; i++) {
        if (s.condition == JSON_ALWAYS && (arg_is(c, i, "nx") || arg_is(c, i, "xx"))) {
            s.condition = arg_is(c, i, "nx") ? JSON_IF_MISSING : JSON_IF_PRESENT;
        } else if (arg_is(c, i, "fpha") && is_float_type(c, i + 1)) {
            s.is_rounded = !arg_is(c, ++i, "fp64");
        } else {
            reply_syntax_error(c);
            return;
        }
    }
    set_one(c, &s);
}

static void cmd_json_merge(struct call *c)
{
    if (c->argc > 4)
        reply_syntax_error(c);
    else
        set_one(c, &(struct json_setting){ .merges = true });
}

/* ---- deleting and clearing ---- */

static void remove_match(void *unused, struct doc_editing *e, size_t match, struct doc_node node)
{
    (void)unused, (void)match;
    doc_remove(e, node);
}

/* The matches must not overlap. Each child of the root has one delimiter before it, and only the last has one after. */
static bool empties_root(const struct doc_query *q)
{
    size_t covered = strlen("}");
    for (size_t i = 0; i < q->matches.n; i++)
        if (q->matches.v[i].depth == 1)
            covered += strlen(",") + q->matches.v[i].end - q->matches.v[i].name;
    return covered == q->text.n;
}

/* Returns false after an error reply. */
static bool remove_matches(struct json_target *t, bool *ret_deletes_key)
{
    struct doc_query *q = &t->query;
    struct doc_editing editing = json_begin_editing(&t->budget, q, 0);
    if (doc_sort(q)) {
        doc_drop_inner(q);
        *ret_deletes_key = empties_root(q) && !doc_follows_valkey(q);
    }
    if (!q->error && !*ret_deletes_key)
        (void)doc_edit(&editing, remove_match, NULL);
    bool ok = json_check(&t->budget, q) && (*ret_deletes_key || json_store(t->budget.c, &t->entry, &editing));
    doc_editing_done(&editing);
    return ok;
}

static bool delete_matches(struct json_target *t)
{
    struct call *c = t->budget.c;
    bool deletes_key = !t->path.steps;
    if (!deletes_key && !remove_matches(t, &deletes_key))
        return false;
    if (deletes_key) {
        (void)ks_delete(c->db, c->argv[1], ks_config(c->ks)->lazyfree_lazy_user_del);
        t->entry = NULL;
    } else if (t->query.is_special) {
        json_replicate_document(c, t->entry);
    }
    ks_changed(c->db, c->argv[1], NOTIFY_MODULE, "json.del");
    return true;
}

static void cmd_json_del(struct call *c)
{
    struct json_target t;
    if (json_open(&t, c, 2) && (t.query.matches.n == 0 || delete_matches(&t)))
        reply_int(c, (int64_t)t.query.matches.n);
    json_close(&t);
}

/* Returns the value after JSON.CLEAR, or nothing if that does not change it. */
static struct bytes cleared(struct doc_query *q, struct doc_node node)
{
    const struct bytes unchanged = BYTES("");
    char first = doc_first_byte(q, node);
    bool is_empty = node.end - node.start == strlen("{}");
    if (doc_is_container(first))
        return is_empty ? unchanged : bytes_of(first == '{' ? "{}" : "[]", 2);
    if (first == '"')
        return !is_empty && doc_follows_valkey(q) ? BYTES("\"\"") : unchanged;
    if (first == 't')
        return doc_follows_valkey(q) ? BYTES("false") : unchanged;
    if (!doc_is_number(first) || doc_double(doc_read(q, node)) == 0)
        return unchanged;
    return !doc_is_integer(doc_read(q, node)) && doc_follows_valkey(q) ? BYTES("0.0") : BYTES("0");
}

static void clear_match(void *unused, struct doc_editing *e, size_t match, struct doc_node node)
{
    (void)unused, (void)match;
    struct bytes value = cleared(e->q, node);
    doc_put(doc_replace(e, node), value);
}

/* Keeps only the matches that JSON.CLEAR changes. */
static void keep_clearable(struct doc_query *q)
{
    size_t kept = 0;
    for (size_t i = 0; i < q->matches.n; i++)
        if (cleared(q, q->matches.v[i]).n)
            q->matches.v[kept++] = q->matches.v[i];
    q->matches.n = kept;
}

static bool store_cleared(struct json_target *t, struct doc_editing *editing)
{
    struct call *c = t->budget.c;
    bool has_static_path = t->path.is_static && t->path.steps;
    struct bytes value = cleared(&t->query, t->query.matches.v[0]);
    if (!json_store(c, &t->entry, editing))
        return false;
    if (t->query.is_special && has_static_path)
        json_replicate_value(c, c->argv[2], value);
    else if (t->query.is_special)
        json_replicate_document(c, t->entry);
    ks_changed(c->db, c->argv[1], NOTIFY_MODULE, "json.clear");
    return true;
}

static void clear_matches(struct json_target *t)
{
    struct doc_query *q = &t->query;
    struct doc_editing editing = json_begin_editing(&t->budget, q, 0);
    keep_clearable(q);
    if (doc_sort(q) && q->is_nested) /* as in Redis */
        (void)doc_fail(q, "Path does not exist after clearing the match that contains it");
    else if (!q->error && q->matches.n)
        (void)doc_edit(&editing, clear_match, NULL);
    if (json_check(&t->budget, q) && (!q->matches.n || store_cleared(t, &editing)))
        reply_int(t->budget.c, (int64_t)q->matches.n);
    doc_editing_done(&editing);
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
    json_close(&t);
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
