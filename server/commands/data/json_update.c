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
    bool appends, multiplies, has_kept_digits;
    struct result *results;
    struct doc_text texts;
    bool changed;
};

struct updater {
    const char *firsts; /* the first bytes of the values that it applies to */
    const char *no_match;
    void (*edit)(struct update *, struct doc_editing *, struct doc_node, struct result *);
    void (*reply)(struct update *, const struct result *); /* NULL for numbers */
    bool adds_values;                                      /* to each match */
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
    reply_int(u->target.budget.c, r->number);
}

static void reply_boolean(struct update *u, const struct result *r)
{
    if (u->target.path.is_legacy)
        resp_bulk_str(u->target.budget.c->w, r->number ? "true" : "false");
    else
        reply_count(u, r);
}

static void reply_text(struct update *u, const struct result *r)
{
    if (r->text_n)
        reply_bulk(u->target.budget.c, text_of(u, r));
    else
        reply_null(u->target.budget.c);
}

static void reply_number(struct update *u, const struct result *r)
{
    int64_t i;
    if (num_parse_i64(text_of(u, r), &i))
        reply_int(u->target.budget.c, i);
    else if (doc_is_integer(text_of(u, r)))
        resp_big_number(u->target.budget.c->w, text_of(u, r));
    else
        resp_double(u->target.budget.c->w, doc_double(text_of(u, r)));
}

static void reply_array_of_results(struct update *u, void (*reply)(struct update *, const struct result *))
{
    size_t n = u->target.query.matches.n;
    reply_array(u->target.budget.c, (int64_t)n);
    for (size_t i = 0; i < n; i++) {
        if (u->results[i].applies)
            reply(u, &u->results[i]);
        else
            reply_null(u->target.budget.c);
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
    reply_bulk(u->target.budget.c, buf_bytes(&out.buf));
    buf_done(&out.buf);
}

static void reply_results(struct update *u)
{
    const struct updater *updater = u->updater;
    size_t last = u->target.query.matches.n;
    while (last && !u->results[last - 1].applies)
        last--;
    if (!updater->reply && u->target.budget.c->w->resp == 3)
        reply_array_of_results(u, reply_number);
    else if (u->target.path.is_legacy && !last)
        reply_error(u->target.budget.c, updater->no_match);
    else if (u->target.path.is_legacy)
        (updater->reply ? updater->reply : reply_text)(u, &u->results[last - 1]);
    else if (updater->reply)
        reply_array_of_results(u, updater->reply);
    else
        reply_numbers_as_json(u);
}

/* ---- any update ---- */

static bool applies_to(const struct update *u, char first_byte)
{
    return strchr(u->updater->firsts, first_byte) != NULL;
}

static void edit_match(void *ctx, struct doc_editing *e, size_t match, struct doc_node node)
{
    struct update *u = ctx;
    struct result *r = &u->results[match];
    char first = doc_first_byte(e->q, node);
    r->applies = applies_to(u, first);
    if (!r->applies || (first == '[' && !json_fits_depth(e->q, match, u->depth + 1)))
        return;
    u->updater->edit(u, e, node, r);
    u->changed |= r->text_n || u->updater->reply != reply_text || u->target.path.is_legacy;
}

/* Returns a lower bound. An appended string loses its quotes. */
static int64_t least_growth(const struct update *u)
{
    const struct doc_query *q = &u->target.query;
    int64_t growth = 0;
    for (size_t i = 0; u->updater->adds_values && i < q->matches.n; i++)
        if (applies_to(u, doc_first_byte(q, q->matches.v[i])))
            growth += (int64_t)u->values.buf.n - 2;
    return growth;
}

static bool store_update(struct update *u, struct doc_editing *editing)
{
    struct json_target *t = &u->target;
    struct call *c = t->budget.c;
    if (!json_store(c, &t->entry, editing))
        return false;
    bool is_one_number = !u->updater->reply && t->path.is_static;
    if (t->query.is_special && is_one_number)
        json_replicate_value(c, c->argv[2], text_of(u, &u->results[0]));
    else if (t->query.is_special)
        json_replicate_document(c, t->entry);
    ks_changed(c->db, c->argv[1], NOTIFY_MODULE, c->cmd->row->name);
    return true;
}

static void update_matches(struct update *u)
{
    struct json_target *t = &u->target;
    struct doc_query *q = &t->query;
    struct doc_editing editing = json_begin_editing(&t->budget, q, u->values.buf.n);
    struct result only = { 0 };
    q->is_special |= u->has_kept_digits && doc_follows_valkey(q);
    u->texts = DOC_TEXT(DOC_BYTES_MAX);
    u->results = q->matches.n > 1 ? mem_try_alloc(q->matches.n * sizeof(*u->results)) : &only;
    if (!u->results) {
        reply_error(t->budget.c, err_no_memory);
        return;
    }
    if (q->matches.n > 1)
        memset(u->results, 0, q->matches.n * sizeof(*u->results));
    bool edits_arrays = u->updater->no_match == no_array; /* Only they can contain other changes. */
    if (json_sort(q, edits_arrays ? DOC_REDIS | DOC_VALKEY : 0) && q->matches.n &&
        doc_allows_growth(&editing, least_growth(u)))
        (void)doc_edit(&editing, edit_match, u);
    if (json_check(&t->budget, q) && (!u->changed || store_update(u, &editing)))
        reply_results(u);
    if (u->results != &only)
        mem_free(u->results);
    u->results = NULL;
    buf_done(&u->texts.buf);
    doc_editing_done(&editing);
}

/* The values are the arguments in [values_at, values_end). */
static void run_update(struct call *c, struct update *u, int path_at, int values_at, int values_end)
{
    bool ok = true;
    u->values = DOC_TEXT(DOC_BYTES_MAX);
    for (int i = values_at; i < values_end && ok; i++) {
        struct doc_parsing facts;
        doc_put(&u->values, bytes_of(",", u->values_n++ > 0));
        ok = json_parse_value(c, c->argv[i], &u->values, &facts);
        u->depth = facts.depth > u->depth ? facts.depth : u->depth;
        u->has_kept_digits |= facts.has_kept_digits;
    }
    if (ok && json_open(&u->target, c, path_at)) {
        if (u->target.entry)
            update_matches(u);
        else
            reply_error(c, JSON_NO_KEY);
    }
    json_close(&u->target);
    buf_done(&u->values.buf);
}

/* ---- scalars ---- */

#define EXACT_DOUBLE_MAX ((int64_t)1 << 53)

static const char above_exact_doubles[] = "arithmetic above 2^53";

/* Valkey computes with doubles, and stores a whole result as an integer. */
static void put_result_of_floats(struct update *u, double a, double b, struct doc_text *out)
{
    struct doc_query *q = &u->target.query;
    double v = u->multiplies ? a * b : a + b;
    if (!isfinite(v)) {
        (void)doc_fail(q, "the result is not a finite number");
    } else if (fabs(v) > (double)EXACT_DOUBLE_MAX) {
        doc_note_difference(q, DOC_VALKEY, above_exact_doubles);
        doc_put_double(out, v);
    } else if (v == floor(v) && doc_follows_valkey(q)) {
        doc_put_i64(out, (int64_t)v);
    } else {
        doc_put_double(out, v);
    }
}

static bool is_exact_as_double(int64_t v)
{
    return v >= -EXACT_DOUBLE_MAX && v <= EXACT_DOUBLE_MAX;
}

static void put_result_of_integers(struct update *u, int64_t a, int64_t b, struct doc_text *out)
{
    int64_t v;
    if (u->multiplies ? __builtin_mul_overflow(a, b, &v) : __builtin_add_overflow(a, b, &v)) {
        (void)doc_fail(&u->target.query, "numeric overflow");
        return;
    }
    if (!is_exact_as_double(a) || !is_exact_as_double(b) || !is_exact_as_double(v))
        doc_note_difference(&u->target.query, DOC_VALKEY, above_exact_doubles);
    doc_put_i64(out, v);
}

static bool parse_any_integer(struct bytes text, __int128 *ret_v)
{
    int64_t i;
    uint64_t u;
    if (num_parse_i64(text, &i))
        *ret_v = i;
    else if (num_parse_u64(text, &u))
        *ret_v = u;
    else
        return false;
    return true;
}

/* Adds integers of which one is above 2^63-1, if the sum is an integer too. Redis and earlier versions round such a
 * sum. A command that they have replicated must therefore be rounded, and an exact sum is replicated as its result. */
static bool try_put_wide_sum(struct update *u, struct bytes old, struct bytes operand, struct doc_text *out)
{
    __int128 a, b;
    if (u->multiplies || (u->target.budget.c->flags & CALL_FROM_MASTER))
        return false;
    if (!parse_any_integer(old, &a) || !parse_any_integer(operand, &b) || a + b > UINT64_MAX)
        return false;
    char text[NUM_I64_MAX + 1];
    doc_put(out, bytes_of(text, num_format_u64(text, (uint64_t)(a + b))));
    u->target.query.is_special = true;
    return true;
}

static void calculate(struct update *u, struct doc_editing *e, struct doc_node number, struct result *r)
{
    struct doc_text *out = doc_replace(e, number);
    struct bytes old = doc_read(e->q, number), operand = buf_bytes(&u->values.buf);
    size_t at = out->buf.n;
    int64_t a, b;
    if (!doc_is_number(operand.p[0]))
        (void)doc_fail(e->q, "the operand is not a number");
    else if (num_parse_i64(old, &a) && num_parse_i64(operand, &b))
        put_result_of_integers(u, a, b, out);
    else if (!try_put_wide_sum(u, old, operand, out))
        put_result_of_floats(u, doc_double(old), doc_double(operand), out);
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

static void toggle(struct update *u, struct doc_editing *e, struct doc_node boolean, struct result *r)
{
    (void)u;
    r->number = doc_first_byte(e->q, boolean) == 'f';
    doc_put(doc_replace(e, boolean), r->number ? BYTES("true") : BYTES("false"));
}

static void cmd_json_toggle(struct call *c)
{
    static const struct updater updater = { "tf", JSON_NO_PATH " or is not a boolean", toggle, reply_boolean };
    run_update(c, &(struct update){ &updater }, 2, 0, 0);
}

static void append_string(struct update *u, struct doc_editing *e, struct doc_node string, struct result *r)
{
    struct bytes more = buf_bytes(&u->values.buf);
    if (more.p[0] != '"') {
        (void)doc_fail(e->q, "the value to append is not a string");
        return;
    }
    r->number = (int64_t)(doc_string_length(doc_read(e->q, string)) + doc_string_length(more));
    struct doc_node last_quote = { string.end - 1, string.end - 1, string.end, string.depth };
    doc_put(doc_replace(e, last_quote), bytes_of(more.p + 1, more.n - 1));
}

static void cmd_json_strappend(struct call *c)
{
    static const struct updater updater = {
        "\"", JSON_NO_PATH " or is not a string", append_string, reply_count, .adds_values = true,
    };
    int value_at = c->argc > 3 ? 3 : 2;
    run_update(c, &(struct update){ &updater }, value_at == 3 ? 2 : 0, value_at, value_at + 1);
}

/* ---- arrays ---- */

/* A negative index counts from the end. The result is between 0 and `max`. */
static int64_t clamp_index(int64_t index, int64_t n, int64_t max)
{
    index += index < 0 ? n : 0;
    return index < 0 ? 0 : index < max ? index : max;
}

static void insert_values(struct update *u, struct doc_editing *e, struct doc_node array, struct result *r)
{
    int64_t n = doc_length(e->q, array), index = u->appends ? n : u->start;
    if (index < -n || index > n) {
        (void)doc_fail(e->q, "index out of bounds");
        return;
    }
    index = clamp_index(index, n, n);
    uint32_t at = index == n ? array.end - 1 : doc_element(e->q, array, index).start;
    doc_insert(e, array, at, BYTES(""), buf_bytes(&u->values.buf), (uint32_t)u->values_n);
    r->number = n + u->values_n;
}

static const struct updater inserter = { "[", no_array, insert_values, reply_count, .adds_values = true };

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

static void pop_element(struct update *u, struct doc_editing *e, struct doc_node array, struct result *r)
{
    int64_t n = doc_length(e->q, array);
    if (n == 0)
        return;
    struct doc_node element = doc_element(e->q, array, clamp_index(u->start, n, n - 1));
    keep_text(u, r, doc_read(e->q, element));
    doc_remove(e, element);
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

static void trim_array(struct update *u, struct doc_editing *e, struct doc_node array, struct result *r)
{
    int64_t n = doc_length(e->q, array), first = clamp_index(u->start, n, n), last = clamp_index(u->stop, n, n - 1);
    r->number = n > 0 && first <= last ? last - first + 1 : 0;
    if (u->stop < 0 && doc_follows_valkey(e->q))
        r->number = 0;
    else if (u->start < 0)
        doc_note_difference(e->q, DOC_VALKEY, "a negative start of JSON.ARRTRIM");
    if (r->number == 0) {
        doc_put(doc_replace(e, array), BYTES("[]"));
        return;
    }
    doc_remove_elements(e, array, 0, first);
    doc_remove_elements(e, array, last + 1, n - last - 1);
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
