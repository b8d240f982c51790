/* The JSON commands that change each match of one type: numbers, booleans, strings or arrays. */
#include <math.h>

#include "common/memory/alloc.h"
#include "common/num.h"
#include "server/commands/data/json_cmd.h"

/* What a command has done to one match. */
struct result {
    bool applies; /* The match has the right type. */
    int64_t number;
    uint32_t text_at, text_n; /* in `texts` */
};

struct update {
    const struct updater *updater;
    struct json_target target;
    struct doc_text values; /* the arguments, separated by commas */
    int values_n;
    unsigned depth;
    int64_t start, stop;
    bool appends, multiplies;
    struct result *results;
    struct doc_text texts;
    bool changed;
};

struct updater {
    const char *firsts; /* the first bytes of the values that it applies to */
    const char *no_match;
    void (*edit)(struct update *, struct bytes old, struct result *, struct doc_text *out);
    void (*reply)(struct update *, const struct result *); /* NULL for numbers */
};

static const char no_array[] = JSON_NO_PATH " or is not an array";

static void keep_text(struct update *u, struct result *r, struct bytes text)
{
    r->text_at = (uint32_t)u->texts.buf.n;
    r->text_n = (uint32_t)text.n;
    doc_put(&u->texts, text);
    if (u->texts.failed)
        (void)doc_fail(&u->target.query, doc_too_large);
}

static struct bytes text_of(const struct update *u, const struct result *r)
{
    return bytes_of(u->texts.buf.p + r->text_at, r->text_n);
}

/* ---- replies ---- */

static void reply_count(struct update *u, const struct result *r)
{
    reply_int(u->target.c, r->number);
}

static void reply_boolean(struct update *u, const struct result *r)
{
    if (u->target.path.is_legacy)
        resp_bulk_str(u->target.c->w, r->number ? "true" : "false");
    else
        reply_count(u, r);
}

static void reply_text(struct update *u, const struct result *r)
{
    if (r->text_n)
        reply_bulk(u->target.c, text_of(u, r));
    else
        reply_null(u->target.c);
}

static void reply_number(struct update *u, const struct result *r)
{
    int64_t i;
    if (num_parse_i64(text_of(u, r), &i))
        reply_int(u->target.c, i);
    else
        resp_double(u->target.c->w, doc_double(text_of(u, r)));
}

static void reply_array_of_results(struct update *u, void (*reply)(struct update *, const struct result *))
{
    size_t n = u->target.query.matches.n;
    reply_array(u->target.c, (int64_t)n);
    for (size_t i = 0; i < n; i++) {
        if (u->results[i].applies)
            reply(u, &u->results[i]);
        else
            reply_null(u->target.c);
    }
}

/* The document has been stored, so this must not fail. */
static void reply_numbers_as_json(struct update *u)
{
    struct doc_text out = DOC_TEXT(BUF_UNLIMITED);
    doc_put_char(&out, '[');
    for (size_t i = 0; i < u->target.query.matches.n; i++) {
        doc_put(&out, bytes_of(",", i > 0));
        doc_put(&out, u->results[i].applies ? text_of(u, &u->results[i]) : BYTES("null"));
    }
    doc_put_char(&out, ']');
    reply_bulk(u->target.c, buf_bytes(&out.buf));
    buf_done(&out.buf);
}

static void reply_results(struct update *u)
{
    const struct updater *updater = u->updater;
    size_t last = u->target.query.matches.n;
    while (last && !u->results[last - 1].applies)
        last--;
    if (!updater->reply && u->target.c->w->resp == 3)
        reply_array_of_results(u, reply_number);
    else if (u->target.path.is_legacy && !last)
        reply_error(u->target.c, updater->no_match);
    else if (u->target.path.is_legacy)
        (updater->reply ? updater->reply : reply_text)(u, &u->results[last - 1]);
    else if (updater->reply)
        reply_array_of_results(u, updater->reply);
    else
        reply_numbers_as_json(u);
}

/* ---- any update ---- */

static void edit_match(void *ctx, size_t match, struct bytes old, struct doc_text *out)
{
    struct update *u = ctx;
    struct result *r = &u->results[match];
    r->applies = strchr(u->updater->firsts, old.p[0]) != NULL;
    if (!r->applies) {
        doc_put(out, old);
        return;
    }
    if (old.p[0] == '[' && !json_fits_depth(&u->target.query, match, u->depth + 1))
        return;
    u->updater->edit(u, old, r, out);
    u->changed |= r->text_n || u->updater->reply != reply_text || u->target.path.is_legacy;
}

static void update_matches(struct update *u)
{
    struct json_target *t = &u->target;
    struct doc_query *q = &t->query;
    struct doc_text out = json_new_document(t->c, q->text.n);
    u->texts = DOC_TEXT(DOC_BYTES_MAX);
    u->results = mem_try_alloc((q->matches.n + 1) * sizeof(*u->results));
    if (!u->results) {
        reply_error(t->c, err_no_memory);
        return;
    }
    memset(u->results, 0, (q->matches.n + 1) * sizeof(*u->results));
    bool edits_arrays = u->updater->no_match == no_array; /* Only they can contain other changes. */
    if (json_sort(q, edits_arrays ? DOC_REDIS | DOC_VALKEY : 0) && q->matches.n)
        (void)doc_edit(q, edit_match, u, &out);
    if (json_check(t->c, q) && json_has_same_meaning(t->c, q) &&
        (!u->changed || json_store(t, &out, t->c->cmd->row->name)))
        reply_results(u);
    mem_free(u->results);
    buf_done(&u->texts.buf);
    buf_done(&out.buf);
}

/* The values are the arguments in [values_at, values_end). */
static void run_update(struct call *c, struct update *u, int path_at, int values_at, int values_end)
{
    bool ok = true;
    u->values = DOC_TEXT(DOC_BYTES_MAX);
    for (int i = values_at; i < values_end && ok; i++) {
        unsigned depth;
        doc_put(&u->values, bytes_of(",", u->values_n++ > 0));
        ok = json_parse_value(c, c->argv[i], &u->values, &depth);
        u->depth = depth > u->depth ? depth : u->depth;
    }
    if (ok && json_open(&u->target, c, path_at)) {
        if (u->target.entry)
            update_matches(u);
        else
            reply_error(c, JSON_NO_KEY);
    }
    doc_query_done(&u->target.query);
    buf_done(&u->values.buf);
}

/* ---- scalars ---- */

/* Valkey computes with doubles, and stores a whole result as an integer. */
static void put_result_of_floats(struct update *u, double a, double b, struct doc_text *out)
{
    double v = u->multiplies ? a * b : a + b;
    if (!isfinite(v)) {
        (void)doc_fail(&u->target.query, "the result is not a finite number");
        return;
    }
    if (v == floor(v))
        doc_note_difference(&u->target.query, DOC_VALKEY, "arithmetic whose result is a whole float");
    doc_put_double(out, v);
}

static bool is_exact_as_double(int64_t v)
{
    const int64_t max = (int64_t)1 << 53;
    return v >= -max && v <= max;
}

static void calculate(struct update *u, struct bytes old, struct result *r, struct doc_text *out)
{
    struct doc_query *q = &u->target.query;
    struct bytes operand = buf_bytes(&u->values.buf);
    size_t at = out->buf.n;
    int64_t a, b, v;
    if (!doc_is_number(operand.p[0])) {
        (void)doc_fail(q, "the operand is not a number");
    } else if (!num_parse_i64(old, &a) || !num_parse_i64(operand, &b)) {
        put_result_of_floats(u, doc_double(old), doc_double(operand), out);
    } else if (u->multiplies ? __builtin_mul_overflow(a, b, &v) : __builtin_add_overflow(a, b, &v)) {
        (void)doc_fail(q, "numeric overflow");
    } else {
        if (!is_exact_as_double(a) || !is_exact_as_double(b) || !is_exact_as_double(v))
            doc_note_difference(q, DOC_VALKEY, "arithmetic above 2^53");
        doc_put_i64(out, v);
    }
    if (out->buf.n > at)
        keep_text(u, r, bytes_of(out->buf.p + at, out->buf.n - at));
}

static const struct updater calculator = { "-0123456789", JSON_NO_PATH " or is not a number", calculate, NULL };

static void cmd_json_numincrby(struct call *c)
{
    run_update(c, &(struct update){ &calculator }, 2, 3, 4);
}

static void cmd_json_nummultby(struct call *c)
{
    run_update(c, &(struct update){ &calculator, .multiplies = true }, 2, 3, 4);
}

static void toggle(struct update *u, struct bytes old, struct result *r, struct doc_text *out)
{
    (void)u;
    r->number = old.p[0] == 'f';
    doc_put(out, r->number ? BYTES("true") : BYTES("false"));
}

static void cmd_json_toggle(struct call *c)
{
    static const struct updater updater = { "tf", JSON_NO_PATH " or is not a boolean", toggle, reply_boolean };
    run_update(c, &(struct update){ &updater }, 2, 0, 0);
}

static void append_string(struct update *u, struct bytes old, struct result *r, struct doc_text *out)
{
    struct bytes more = buf_bytes(&u->values.buf);
    if (more.p[0] != '"') {
        (void)doc_fail(&u->target.query, "the value to append is not a string");
        return;
    }
    doc_put(out, bytes_of(old.p, old.n - 1));
    doc_put(out, bytes_of(more.p + 1, more.n - 1));
    r->number = (int64_t)(doc_string_length(old) + doc_string_length(more));
}

static void cmd_json_strappend(struct call *c)
{
    static const struct updater updater = { "\"", JSON_NO_PATH " or is not a string", append_string, reply_count };
    int value_at = c->argc > 3 ? 3 : 2;
    run_update(c, &(struct update){ &updater }, value_at == 3 ? 2 : 0, value_at, value_at + 1);
}

/* ---- arrays ---- */

/* The element must exist. */
static struct doc_node element_at(struct bytes array, int64_t index)
{
    struct doc_node element = { 0 };
    for (int64_t i = 0; i <= index; i++)
        (void)doc_next(array, doc_root(array), &element);
    return element;
}

/* A negative index counts from the end. The result is between 0 and `max`. */
static int64_t clamp_index(int64_t index, int64_t n, int64_t max)
{
    index += index < 0 ? n : 0;
    return index < 0 ? 0 : index < max ? index : max;
}

static void insert_values(struct update *u, struct bytes array, struct result *r, struct doc_text *out)
{
    int64_t n = doc_count(array), index = u->appends ? n : u->start;
    if (index < -n || index > n) {
        (void)doc_fail(&u->target.query, "index out of bounds");
        return;
    }
    index = clamp_index(index, n, n);
    size_t offset = index == n ? array.n - 1 : element_at(array, index).start;
    doc_put_inserted(array, offset, BYTES(""), buf_bytes(&u->values.buf), out);
    r->number = n + u->values_n;
}

static const struct updater inserter = { "[", no_array, insert_values, reply_count };

static void cmd_json_arrappend(struct call *c)
{
    run_update(c, &(struct update){ &inserter, .appends = true }, 2, 3, c->argc);
}

static void cmd_json_arrinsert(struct call *c)
{
    struct update u = { &inserter };
    if (arg_i64(c, 3, &u.start))
        run_update(c, &u, 2, 4, c->argc);
}

static void pop_element(struct update *u, struct bytes array, struct result *r, struct doc_text *out)
{
    int64_t n = doc_count(array);
    if (n == 0) {
        doc_put(out, array);
        return;
    }
    int64_t index = clamp_index(u->start, n, n - 1);
    struct doc_node element = element_at(array, index);
    size_t rest = element.end + (index == 0 && n > 1);
    keep_text(u, r, doc_value(array, element));
    doc_put(out, bytes_of(array.p, element.start - (index > 0)));
    doc_put(out, bytes_of(array.p + rest, array.n - rest));
}

/* As in Redis, an index that is not an integer means the last element. */
static void cmd_json_arrpop(struct call *c)
{
    static const struct updater updater = { "[", no_array, pop_element, reply_text };
    struct update u = { &updater, .start = -1 };
    if (c->argc > 3)
        (void)num_parse_i64(c->argv[3], &u.start);
    run_update(c, &u, 2, 0, 0);
}

static void trim_array(struct update *u, struct bytes array, struct result *r, struct doc_text *out)
{
    int64_t n = doc_count(array), first = clamp_index(u->start, n, n), last = clamp_index(u->stop, n, n - 1);
    if (u->start < 0 || u->stop < 0)
        doc_note_difference(&u->target.query, DOC_VALKEY, "a negative bound of JSON.ARRTRIM");
    r->number = n > 0 && first <= last ? last - first + 1 : 0;
    doc_put_char(out, '[');
    if (r->number) {
        uint32_t start = element_at(array, first).start;
        doc_put(out, bytes_of(array.p + start, element_at(array, last).end - start));
    }
    doc_put_char(out, ']');
}

static void cmd_json_arrtrim(struct call *c)
{
    static const struct updater updater = { "[", no_array, trim_array, reply_count };
    struct update u = { &updater };
    if (arg_i64(c, 3, &u.start) && arg_i64(c, 4, &u.stop))
        run_update(c, &u, 2, 0, 0);
}

const struct command json_update_commands[] = {
    { "json.numincrby", cmd_json_numincrby, 4, JSON_GROWS, KEY_1, NULL },
    { "json.nummultby", cmd_json_nummultby, 4, JSON_GROWS, KEY_1, NULL },
    { "json.toggle", cmd_json_toggle, 3, JSON_GROWS, KEY_1, NULL },
    { "json.strappend", cmd_json_strappend, -3, JSON_GROWS, KEY_1, NULL },
    { "json.arrappend", cmd_json_arrappend, -4, JSON_GROWS, KEY_1, NULL },
    { "json.arrinsert", cmd_json_arrinsert, -5, JSON_GROWS, KEY_1, NULL },
    { "json.arrpop", cmd_json_arrpop, -2, JSON_WRITES, KEY_1, NULL },
    { "json.arrtrim", cmd_json_arrtrim, 5, JSON_WRITES, KEY_1, NULL },
    COMMANDS_END,
};
