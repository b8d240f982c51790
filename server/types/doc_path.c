/* Parses paths (see doc_path.h).
 *
 *   step    = ("." | "..") (name | "*")  |  [("." | "..")] "[" (strings | indexes | slice | "*" | "?" any) "]"
 *   any     = all {"||" all}
 *   all     = test {"&&" test}
 *   test    = "(" any ")"  |  operand [comparison operand]
 *   operand = ("@" | "$") {step}  |  literal */
#include "server/types/doc_path.h"

#include "common/arena.h"
#include "common/num.h"

struct parser {
    struct bytes rest;
    struct arena *arena;
    struct doc_path *path;
    struct doc_text scratch;
    unsigned nesting;
    const char *error;
};

static bool fail(struct parser *s, const char *why)
{
    s->error = why;
    return false;
}

static bool is_next(const struct parser *s, const char *any_of)
{
    return s->rest.n && s->rest.p[0] && strchr(any_of, s->rest.p[0]);
}

static struct bytes advance(struct parser *s, size_t n)
{
    s->rest = bytes_of(s->rest.p + n, s->rest.n - n);
    return bytes_of(s->rest.p - n, n);
}

static void skip_spaces(struct parser *s)
{
    while (is_next(s, " \t\r\n"))
        (void)advance(s, 1);
}

static bool take(struct parser *s, const char *token)
{
    skip_spaces(s);
    size_t n = strlen(token);
    return s->rest.n >= n && memcmp(s->rest.p, token, n) == 0 && advance(s, n).n;
}

static struct bytes keep_scratch(struct parser *s)
{
    struct bytes kept = arena_copy(s->arena, buf_bytes(&s->scratch.buf));
    buf_clear(&s->scratch.buf);
    return kept;
}

static bool parse_literal(struct parser *s, struct bytes *ret)
{
    s->error = doc_parse_literal(&s->rest, &s->scratch);
    if (!s->error)
        *ret = keep_scratch(s);
    return !s->error;
}

/* ---- filters ---- */

static bool parse_steps(struct parser *, struct doc_step **ret_first);
static bool parse_list(struct parser *, enum doc_test_kind, struct doc_test *);

static bool parse_operand(struct parser *s, struct doc_operand *o)
{
    if (take(s, "$"))
        o->root = ++s->path->roots;
    return o->root || take(s, "@") ? parse_steps(s, &o->steps) : parse_literal(s, &o->literal);
}

static bool parse_test(struct parser *s, struct doc_test *t)
{
    static const struct {
        char token[3];
        uint8_t outcomes;
    } comparisons[] = { { "==", DOC_EQUAL },
                        { "!=", DOC_LESS | DOC_GREATER | DOC_UNORDERED },
                        { "<=", DOC_LESS | DOC_EQUAL },
                        { ">=", DOC_GREATER | DOC_EQUAL },
                        { "<", DOC_LESS },
                        { ">", DOC_GREATER } };
    if (take(s, "("))
        return parse_list(s, TEST_ANY, t) && (take(s, ")") || fail(s, "expected ')'"));
    if (!parse_operand(s, &t->left))
        return false;
    if (take(s, "=~"))
        return fail(s, "regular expressions are not supported");
    for (size_t i = 0; i < sizeof(comparisons) / sizeof(*comparisons) && !t->outcomes; i++)
        t->outcomes = take(s, comparisons[i].token) ? comparisons[i].outcomes : 0;
    t->kind = t->outcomes ? TEST_COMPARISON : TEST_EXISTS;
    return !t->outcomes || parse_operand(s, &t->right);
}

static bool parse_list(struct parser *s, enum doc_test_kind kind, struct doc_test *t)
{
    bool is_any = kind == TEST_ANY;
    s->nesting += is_any;
    if (s->nesting > DOC_PATH_NESTING_MAX)
        return fail(s, "too many levels of filters and parentheses");
    t->kind = kind;
    struct doc_test **part = &t->parts;
    do {
        *part = arena_zalloc(s->arena, sizeof(**part));
        if (!(is_any ? parse_list(s, TEST_ALL, *part) : parse_test(s, *part)))
            return false;
        part = &(*part)->next;
    } while (take(s, is_any ? "||" : "&&"));
    if (!t->parts->next) /* A list of one test would only add to the work for each value. */
        *t = *t->parts;
    s->nesting -= is_any;
    return true;
}

/* ---- steps ---- */

/* Leaves `v` unchanged if there is no integer. */
static bool parse_optional_integer(struct parser *s, int64_t *v)
{
    skip_spaces(s);
    size_t n = 0;
    while (n < s->rest.n && doc_is_number(s->rest.p[n]))
        n++;
    return n == 0 || num_parse_i64(advance(s, n), v) || fail(s, "invalid index");
}

static bool parse_slice(struct parser *s, struct doc_step *step)
{
    step->kind = STEP_SLICE;
    step->to = INT64_MAX;
    step->stride = 1;
    return parse_optional_integer(s, &step->to) && (!take(s, ":") || parse_optional_integer(s, &step->stride)) &&
           (step->stride > 0 || fail(s, "the step of a slice must be positive"));
}

static bool parse_choices(struct parser *s, struct doc_step *step)
{
    step->kind = is_next(s, "\"'") ? STEP_NAME : STEP_INDEX;
    struct doc_choice **choice = &step->choices;
    do {
        skip_spaces(s);
        if (!is_next(s, step->kind == STEP_NAME ? "\"'" : "-0123456789"))
            return fail(s, "expected quoted names, indexes, a slice, '*' or '?'");
        *choice = arena_zalloc(s->arena, sizeof(**choice));
        if (!(step->kind == STEP_NAME ? parse_literal(s, &(*choice)->name)
                                      : parse_optional_integer(s, &(*choice)->index)))
            return false;
        choice = &(*choice)->next;
    } while (take(s, ","));
    step->from = step->choices->index;
    return step->kind == STEP_NAME || step->choices->next || !take(s, ":") || parse_slice(s, step);
}

static bool parse_brackets(struct parser *s, struct doc_step *step)
{
    bool ok = true;
    if (take(s, "*")) {
        step->kind = STEP_ALL;
    } else if (take(s, "?")) {
        step->kind = STEP_FILTER;
        step->test = arena_zalloc(s->arena, sizeof(*step->test));
        ok = parse_list(s, TEST_ANY, step->test);
    } else {
        ok = take(s, ":") ? parse_slice(s, step) : parse_choices(s, step);
    }
    return ok && (take(s, "]") || fail(s, "expected ']'"));
}

/* Nearly every path has such a name, so it is written straight into the arena, which is cheaper than the scratch. */
static struct bytes quoted_name(struct parser *s, struct bytes name)
{
    enum { ESCAPE_MAX = 6, QUOTES = 2 }; /* bytes */
    size_t size = (name.n * ESCAPE_MAX) + QUOTES;
    struct doc_text quoted = { .buf = { .p = arena_alloc(s->arena, size), .cap = size, .max = size } };
    doc_put_string(&quoted, name);
    return buf_bytes(&quoted.buf);
}

/* Parses what follows the dots of a step. */
static bool parse_selector(struct parser *s, struct doc_step *step)
{
    if (is_next(s, "[*")) {
        step->kind = STEP_ALL;
        return advance(s, 1).p[0] == '*' || parse_brackets(s, step);
    }
    const char *first = s->rest.p;
    while (s->rest.n && !is_next(s, ".[]()*?,<>=!&|\"' \t\r\n"))
        (void)advance(s, 1);
    if (s->rest.p == first)
        return fail(s, "expected a name");
    step->kind = STEP_NAME;
    step->choices = arena_zalloc(s->arena, sizeof(*step->choices));
    step->choices->name = quoted_name(s, bytes_of(first, (size_t)(s->rest.p - first)));
    return true;
}

static bool parse_steps(struct parser *s, struct doc_step **ret_first)
{
    for (struct doc_step **step = ret_first;; step = &(*step)->next) {
        bool descends = take(s, "..");
        if (!descends && !take(s, ".") && !is_next(s, "["))
            return true;
        *step = arena_zalloc(s->arena, sizeof(**step));
        (*step)->descends = descends;
        if (!parse_selector(s, *step))
            return false;
    }
}

static bool parse_path(struct parser *s)
{
    struct doc_path *path = s->path;
    struct bytes text = s->rest;
    struct doc_step **rest = &path->steps;
    if (text.n > DOC_PATH_BYTES_MAX)
        return fail(s, "the path is longer than 64 KB");
    if (!doc_is_utf8(text)) /* Its last name can become part of a document. */
        return fail(s, "invalid UTF-8");
    if (bytes_eq(text, BYTES(".")))
        return true;
    if (is_next(s, "$") && (text.n == 1 || text.p[1] == '.' || text.p[1] == '[')) {
        path->is_legacy = false;
        (void)advance(s, 1);
    } else if (is_next(s, "@")) {
        return fail(s, "'@' is allowed only in a filter");
    } else if (!is_next(s, ".[")) {
        path->has_dollar_name = is_next(s, "$");
        path->steps = arena_zalloc(s->arena, sizeof(*path->steps));
        rest = &path->steps->next;
        if (!parse_selector(s, path->steps))
            return false;
    }
    return parse_steps(s, rest) && (!s->rest.n || fail(s, "expected '.' or '['"));
}

const char *doc_path_parse(struct bytes text, struct arena *arena, struct doc_path *ret)
{
    struct parser s = { text.n ? text : BYTES(""), arena, ret, DOC_TEXT(DOC_BYTES_MAX) };
    *ret = (struct doc_path){ .is_legacy = true, .is_static = true };
    if (parse_path(&s)) {
        for (struct doc_step *step = ret->steps; step; step = step->next) {
            ret->is_static &= doc_step_is_static(step);
            ret->last = step;
        }
    }
    if (s.error)
        ret->may_be_valid = s.nesting > 0 || text.n > DOC_PATH_BYTES_MAX || is_next(&s, "(+-*/%");
    ret->error_offset = text.n - s.rest.n;
    buf_done(&s.scratch.buf);
    return s.error;
}
