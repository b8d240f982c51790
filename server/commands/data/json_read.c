/* The JSON commands that reply with one fact about each match, such as its type or its length. */
#include "common/num.h"
#include "server/commands/data/json_cmd.h"

struct reading {
    char type; /* the first byte of the values that it applies to, or 0 for all */
    void (*reply)(struct call *, struct bytes value, const void *ctx);
    const char *wrong_type; /* the error for a legacy path */
    const char *no_key;     /* the error for a JSONPath, or NULL for a null reply */
    bool no_match_is_null;
};

static void reply_matches(struct json_target *t, const struct reading *r, const void *ctx)
{
    struct call *c = t->c;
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
    if (!is_legacy)
        reply_array(c, (int64_t)matches->n);
    for (size_t i = 0; i < (is_legacy ? 1 : matches->n); i++) {
        struct bytes value = doc_value(t->query.text, matches->v[i]);
        if (!r->type || value.p[0] == r->type)
            r->reply(c, value, ctx);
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
    doc_query_done(&t.query);
}

/* ---- types and lengths ---- */

static void reply_type(struct call *c, struct bytes value, const void *unused)
{
    (void)unused;
    static const char firsts[] = "{[\"tfn";
    static const char *const names[] = { "object", "array", "string", "boolean", "boolean", "null" };
    const char *first = strchr(firsts, value.p[0]);
    resp_bulk_str(c->w, first ? names[first - firsts] : doc_is_integer(value) ? "integer" : "number");
}

static void cmd_json_type(struct call *c)
{
    struct json_target t;
    if (json_open(&t, c, 2)) {
        if (c->w->resp == 3)
            reply_array(c, 1);
        reply_matches(&t, &(struct reading){ .reply = reply_type, .no_match_is_null = true }, NULL);
    }
    doc_query_done(&t.query);
}

static void reply_length(struct call *c, struct bytes value, const void *unused)
{
    (void)unused;
    reply_int(c, value.p[0] == '"' ? (int64_t)doc_string_length(value) : doc_count(value));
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

static void reply_size(struct call *c, struct bytes value, const void *unused)
{
    (void)unused;
    reply_int(c, (int64_t)value.n);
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
    doc_query_done(&t.query);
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

static void reply_names(struct call *c, struct bytes object, const void *unused)
{
    (void)unused;
    reply_array(c, doc_count(object));
    for (struct doc_node member = { 0 }; doc_next(object, doc_root(object), &member);)
        reply_string(c, doc_name(object, member));
}

static void cmd_json_objkeys(struct call *c)
{
    read_matches(c, &(struct reading){ '{', reply_names, JSON_NO_PATH " or is not an object", JSON_NO_KEY, true });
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

static void reply_as_resp(struct call *c, struct bytes value, const void *unused)
{
    (void)unused;
    (void)reply_node(c, value, doc_root(value));
}

static void cmd_json_resp(struct call *c)
{
    read_matches(c, &(struct reading){ .reply = reply_as_resp });
}

struct search {
    struct doc_text value;
    int64_t start, stop;
};

/* A start beyond the end means the last element, and a stop of 0 means the end. */
static void reply_index(struct call *c, struct bytes array, const void *ctx)
{
    const struct search *s = ctx;
    int64_t n = s->start || s->stop < 0 ? doc_count(array) : INT64_MAX, i = 0;
    int64_t start = s->start < 0 ? s->start + n : s->start < n ? s->start : n - 1;
    int64_t stop = s->stop < 0 ? s->stop + n : s->stop ? s->stop : n;
    for (struct doc_node element = { 0 }; i < stop && doc_next(array, doc_root(array), &element); i++) {
        if (i >= start && doc_equal(doc_value(array, element), buf_bytes(&s->value.buf))) {
            reply_int(c, i);
            return;
        }
    }
    reply_int(c, -1);
}

static void cmd_json_arrindex(struct call *c)
{
    struct search s = { DOC_TEXT(DOC_BYTES_MAX) };
    struct json_target t = { 0 };
    unsigned depth;
    if (c->argc > 6) {
        reply_arity_error(c);
    } else if (json_parse_value(c, c->argv[3], &s.value, &depth) && (c->argc < 5 || arg_i64(c, 4, &s.start)) &&
               (c->argc < 6 || arg_i64(c, 5, &s.stop)) && json_open(&t, c, 2)) {
        if (t.entry)
            reply_matches(&t, &(struct reading){ '[', reply_index, "WRONGTYPE The value is not an array" }, &s);
        else
            reply_error(c, JSON_NO_PATH);
    }
    doc_query_done(&t.query);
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
