/* The JSON commands that reply with one fact about each match, such as its type or its length. */
#include "common/num.h"
#include "server/commands/data/json_cmd.h"

struct reading {
    char type; /* the first byte of the values that it applies to, or 0 for all */
    void (*reply)(struct json_target *, struct doc_node, const void *ctx);
    const char *wrong_type; /* the error for a legacy path */
    const char *no_key;     /* the error for a JSONPath, or NULL for a null reply */
    bool no_match_is_null;
    bool has_contents; /* The reply grows with the matches. */
};

/* Nested or repeated matches can be many times as large as their document. */
static bool contents_fit(struct json_target *t)
{
    size_t bytes = 0;
    for (size_t i = 0; i < t->query.matches.n; i++)
        bytes += t->query.matches.v[i].end - t->query.matches.v[i].start;
    if (bytes <= json_size_limit(&t->budget, SIZE_MAX, t->query.text.n))
        return true;
    json_reply_error(&t->budget, doc_too_large);
    return false;
}

static void reply_matches(struct json_target *t, const struct reading *r, const void *ctx)
{
    struct call *c = t->budget.c;
    const struct doc_nodes *matches = &t->query.matches;
    bool is_legacy = t->path.is_legacy;
    if (!t->entry || (is_legacy && matches->n == 0)) {
        const char *error = t->entry ? (r->no_match_is_null ? NULL : JSON_NO_PATH) : is_legacy ? NULL : r->no_key;
        if (error)
            reply_error(c, error);
        else
            reply_null(c);
        return;
    }
    if (r->has_contents && !is_legacy && !contents_fit(t))
        return;
    if (!is_legacy)
        reply_array(c, (int64_t)matches->n);
    for (size_t i = 0; i < (is_legacy ? 1 : matches->n); i++) {
        if (!r->type || doc_first_byte(&t->query, matches->v[i]) == r->type)
            r->reply(t, matches->v[i], ctx);
        else if (is_legacy)
            reply_error(c, r->wrong_type);
        else
            reply_null(c);
    }
}

static void read_matches(struct call *c, const struct reading *r)
{
    struct json_target t;
    if (json_open(&t, c, 2))
        reply_matches(&t, r, NULL);
    json_close(&t);
}

/* ---- types and lengths ---- */

static void reply_type(struct json_target *t, struct doc_node node, const void *unused)
{
    (void)unused;
    static const char firsts[] = "{[\"tfn";
    static const char *const names[] = { "object", "array", "string", "boolean", "boolean", "null" };
    const char *first = strchr(firsts, doc_first_byte(&t->query, node));
    if (first)
        resp_bulk_str(t->budget.c->w, names[first - firsts]);
    else
        resp_bulk_str(t->budget.c->w, doc_is_integer(doc_read(&t->query, node)) ? "integer" : "number");
}

static void cmd_json_type(struct call *c)
{
    struct json_target t;
    if (json_open(&t, c, 2)) {
        if (c->w->resp == 3)
            reply_array(c, 1);
        reply_matches(&t, &(struct reading){ .reply = reply_type, .no_match_is_null = true }, NULL);
    }
    json_close(&t);
}

static void reply_length(struct json_target *t, struct doc_node node, const void *unused)
{
    (void)unused;
    if (doc_first_byte(&t->query, node) == '"')
        reply_int(t->budget.c, (int64_t)doc_string_length(doc_read(&t->query, node)));
    else
        reply_int(t->budget.c, doc_length(&t->query, node));
}

static void cmd_json_strlen(struct call *c)
{
    read_matches(c, &(struct reading){ '"', reply_length, "WRONGTYPE The value is not a string", JSON_NO_KEY });
}

static void cmd_json_objlen(struct call *c)
{
    read_matches(c, &(struct reading){ '{', reply_length, "WRONGTYPE The value is not an object",
                                       JSON_NO_PATH " or is not an object", true });
}

static void cmd_json_arrlen(struct call *c)
{
    read_matches(c, &(struct reading){ '[', reply_length, JSON_NO_PATH " or is not an array", JSON_NO_KEY });
}

static void reply_size(struct json_target *t, struct doc_node node, const void *unused)
{
    (void)unused;
    reply_int(t->budget.c, node.end - node.start);
}

static void cmd_json_debug_memory(struct call *c)
{
    struct json_target t;
    if (json_open(&t, c, 3)) {
        if (t.entry)
            reply_matches(&t, &(struct reading){ .reply = reply_size }, NULL);
        else if (t.path.is_legacy)
            reply_int(c, 0);
        else
            reply_array(c, 0);
    }
    json_close(&t);
}

/* ---- contents ---- */

static void reply_string(struct call *c, struct bytes string)
{
    char head[NUM_I64_MAX + 3] = "$";
    size_t n = 1 + num_format_u64(head + 1, doc_string_length(string));
    writer_append(c->w, bytes_of(head, n));
    writer_append(c->w, BYTES("\r\n"));
    for (const char *p = string.p + 1, *end = string.p + string.n - 1; p < end; c->w->cur++)
        *writer_room(c->w, 1) = doc_string_next(&p);
    writer_append(c->w, BYTES("\r\n"));
}

static void reply_names(struct json_target *t, struct doc_node node, const void *unused)
{
    (void)unused;
    struct call *c = t->budget.c;
    struct bytes object = doc_read(&t->query, node);
    reply_array(c, doc_count(object));
    for (struct doc_node member = { 0 }; doc_next(object, doc_root(object), &member);)
        reply_string(c, doc_name(object, member));
}

static void cmd_json_objkeys(struct call *c)
{
    read_matches(c, &(struct reading){ '{', reply_names, JSON_NO_PATH " or is not an object", JSON_NO_KEY,
                                       .no_match_is_null = true, .has_contents = true });
}

static void reply_scalar(struct call *c, struct bytes value)
{
    int64_t i;
    if (value.p[0] == '"')
        reply_string(c, value);
    else if (value.p[0] == 'n')
        reply_null(c);
    else if (!doc_is_number(value.p[0]))
        resp_simple(c->w, value);
    else if (num_parse_i64(value, &i))
        reply_int(c, i);
    else
        resp_double(c->w, doc_double(value));
}

/* Returns the node's end. */
static uint32_t reply_node(struct call *c, struct bytes text, struct doc_node node)
{
    bool is_object = text.p[node.start] == '{';
    if (!doc_is_container(text.p[node.start])) {
        node.end = doc_skip(text, node.start);
        reply_scalar(c, doc_value(text, node));
        return node.end;
    }
    struct writer_mark mark = resp_later(c->w);
    struct doc_node child = { .end = node.start + 1 };
    int64_t n = 1;
    resp_simple(c->w, bytes_of(text.p + node.start, 1));
    for (; doc_enter(text, node, &child); n += 1 + is_object) {
        if (is_object)
            reply_string(c, doc_name(text, child));
        child.end = reply_node(c, text, child);
    }
    resp_later_array(c->w, mark, n);
    return child.end + 1;
}

static void reply_as_resp(struct json_target *t, struct doc_node node, const void *unused)
{
    (void)unused;
    struct bytes value = doc_read(&t->query, node);
    (void)reply_node(t->budget.c, value, doc_root(value));
}

static void cmd_json_resp(struct call *c)
{
    read_matches(c, &(struct reading){ .reply = reply_as_resp, .has_contents = true });
}

struct search {
    struct doc_text value;
    int64_t start, stop;
};

/* A start beyond the end means the last element, and a stop of 0 means the end. */
static void reply_index(struct json_target *t, struct doc_node array, const void *ctx)
{
    const struct search *s = ctx;
    struct doc_query *q = &t->query;
    int64_t n = s->start || s->stop < 0 ? doc_length(q, array) : INT64_MAX, i = 0;
    int64_t start = s->start < 0 ? s->start + n : s->start < n ? s->start : n - 1;
    int64_t stop = s->stop < 0 ? s->stop + n : s->stop ? s->stop : n;
    struct doc_node element = { 0 };
    if (start > 0) {
        element = doc_element(q, array, start - 1);
        i = start;
    }
    doc_view(q, array);
    for (; i < stop && doc_next(q->text, array, &element); i++) {
        if (doc_equal(doc_value(q->text, element), buf_bytes(&s->value.buf))) {
            reply_int(t->budget.c, i);
            return;
        }
    }
    reply_int(t->budget.c, -1);
}

static void cmd_json_arrindex(struct call *c)
{
    struct search s = { DOC_TEXT(DOC_BYTES_MAX) };
    struct json_target t = { 0 };
    struct doc_parsing facts;
    if (c->argc > 6) {
        reply_arity_error(c);
    } else if (json_parse_value(c, c->argv[3], &s.value, &facts) && (c->argc < 5 || arg_i64(c, 4, &s.start)) &&
               (c->argc < 6 || arg_i64(c, 5, &s.stop)) && json_open(&t, c, 2)) {
        if (t.entry)
            reply_matches(&t, &(struct reading){ '[', reply_index, "WRONGTYPE The value is not an array" }, &s);
        else
            reply_error(c, JSON_NO_PATH);
    }
    json_close(&t);
    buf_done(&s.value.buf);
}

static const struct command debug_subs[] = {
    { "memory", cmd_json_debug_memory, -3, JSON_READS, KEYS_AT(2, 2, 1), NULL },
    { "help", reply_help, 2, CMD_JSON | CMD_LOADING | CMD_STALE, NO_KEYS, NULL },
    COMMANDS_END,
};

const struct command json_read_commands[] = {
    { "json.type", cmd_json_type, -2, JSON_READS, KEY_1, NULL },
    { "json.strlen", cmd_json_strlen, -2, JSON_READS, KEY_1, NULL },
    { "json.objlen", cmd_json_objlen, -2, JSON_READS, KEY_1, NULL },
    { "json.objkeys", cmd_json_objkeys, -2, JSON_READS, KEY_1, NULL },
    { "json.arrlen", cmd_json_arrlen, -2, JSON_READS, KEY_1, NULL },
    { "json.arrindex", cmd_json_arrindex, -4, JSON_READS, KEY_1, NULL },
    { "json.resp", cmd_json_resp, -2, JSON_READS, KEY_1, NULL },
    { "json.debug", NULL, -2, CMD_JSON | CMD_CONTAINER, NO_KEYS, debug_subs, ROUTING_LOCAL },
    COMMANDS_END,
};
