/* Evaluates paths (see doc_query.h).
 *
 * The list of matches is also the stack of the evaluation. Each step appends its results after its inputs and then
 * replaces them, and a filter evaluates its operands above both. */
#include "server/types/doc_query.h"

#include "common/memory/alloc.h"
#include "common/num.h"

enum { VISIT_WORK = 16 }; /* what any operation costs, in bytes of scanning */

struct span {
    size_t first, n;
    bool is_known;
};

struct matcher {
    struct doc_query *q;
    const struct doc_step *last;
    struct span *roots; /* the matches of each operand that starts with $, in `kept`; they are found only once */
    struct doc_nodes kept;
};

void doc_query_init(struct doc_query *q, struct bytes text, bool is_limited)
{
    *q = (struct doc_query){
        .text = text,
        .work_max = is_limited ? (int64_t)text.n * DOC_WORK_FACTOR + DOC_WORK_EXTRA : INT64_MAX / 2,
        .matches_max = is_limited ? text.n + DOC_MATCHES_EXTRA : UINT32_MAX,
    };
}

void doc_query_done(struct doc_query *q)
{
    doc_nodes_done(&q->matches);
    mem_free(q->order);
    q->order = NULL;
}

bool doc_fail(struct doc_query *q, const char *why)
{
    q->error = q->error ? q->error : why;
    return false;
}

bool doc_spend(struct doc_query *q, size_t work)
{
    q->work_done += (int64_t)work + VISIT_WORK;
    if (q->work_done > q->work_max)
        return doc_fail(q, "the path visits the same parts of the document too often");
    return !q->error;
}

void doc_note_difference(struct doc_query *q, unsigned dialects, const char *why)
{
    if (dialects & DOC_REDIS)
        q->difference[DOC_REDIS] = why;
    if (dialects & DOC_VALKEY)
        q->difference[DOC_VALKEY] = why;
}

static void push(struct doc_query *q, struct doc_node node)
{
    if (q->matches.n >= q->matches_max)
        (void)doc_fail(q, "the path has too many matches");
    else if (!doc_nodes_push(&q->matches, node))
        (void)doc_fail(q, doc_too_large);
}

/* Removes the nodes in [from, to) from the stack. */
static void cut(struct doc_nodes *list, size_t from, size_t to)
{
    if (list->n > to)
        memmove(list->v + from, list->v + to, (list->n - to) * sizeof(*list->v));
    list->n -= to - from;
}

/* Finds the ends of the nodes from `first` on. Their bytes count as work, because the caller will read them. */
static void complete(struct doc_query *q, size_t first)
{
    for (size_t i = first; i < q->matches.n && !q->error; i++) {
        struct doc_node *node = &q->matches.v[i];
        node->end = node->end ? node->end : doc_skip(q->text, node->start);
        (void)doc_spend(q, node->end - node->start);
    }
}

static void evaluate(struct matcher *, const struct doc_step *, const struct doc_step *stop, struct doc_node from);

/* ---- filters ---- */

/* A long double holds every 64-bit integer exactly. */
static long double number_of(struct bytes text)
{
    int64_t i;
    uint64_t u;
    return num_parse_i64(text, &i) ? (long double)i : num_parse_u64(text, &u) ? (long double)u : doc_double(text);
}

static int compare_strings(struct bytes a, struct bytes b)
{
    const char *p = a.p + 1, *p_end = a.p + a.n - 1, *q = b.p + 1, *q_end = b.p + b.n - 1;
    int order = 0;
    while (!order && p < p_end && q < q_end)
        order = (unsigned char)doc_string_next(&p) - (unsigned char)doc_string_next(&q);
    return order ? order : (p < p_end) - (q < q_end);
}

static enum doc_outcome compare(struct bytes a, struct bytes b)
{
    char x = a.p[0], y = b.p[0];
    int order;
    if (doc_is_number(x) && doc_is_number(y)) {
        long double left = number_of(a), right = number_of(b);
        order = (left > right) - (left < right);
    } else if (x == '"' && y == '"') {
        order = compare_strings(a, b);
    } else if ((x == 't' || x == 'f') && (y == 't' || y == 'f')) {
        order = x - y;
    } else {
        return doc_equal(a, b) ? DOC_EQUAL : DOC_UNORDERED;
    }
    return order < 0 ? DOC_LESS : order > 0 ? DOC_GREATER : DOC_EQUAL;
}

/* Pushes the matches of an operand, or one placeholder for a literal. */
static void push_operand(struct matcher *m, const struct doc_operand *o, struct doc_node current)
{
    struct doc_query *q = m->q;
    struct span *root = o->root ? &m->roots[o->root - 1] : NULL;
    size_t first = q->matches.n;
    if (o->literal.n) {
        push(q, current);
    } else if (root && root->is_known) {
        for (size_t i = 0; i < root->n && doc_spend(q, 0); i++)
            push(q, m->kept.v[root->first + i]);
    } else {
        evaluate(m, o->steps, NULL, root ? doc_root(q->text) : current);
        complete(q, first);
        if (root)
            *root = (struct span){ m->kept.n, q->matches.n - first, true };
        for (size_t i = first; root && i < q->matches.n && !q->error; i++)
            if (!doc_nodes_push(&m->kept, q->matches.v[i]))
                (void)doc_fail(q, doc_too_large);
    }
}

static struct bytes operand_value(const struct doc_query *q, const struct doc_operand *o, size_t i)
{
    return o->literal.n ? o->literal : doc_value(q->text, q->matches.v[i]);
}

/* The left operand's matches are on the stack from `left` on. */
static bool comparison_passes(struct matcher *m, const struct doc_test *t, struct doc_node current, size_t left)
{
    struct doc_query *q = m->q;
    size_t right = q->matches.n;
    push_operand(m, &t->right, current);
    unsigned seen = left == right || right == q->matches.n ? DOC_UNORDERED : 0;
    for (size_t i = left; i < right && !q->error; i++) {
        for (size_t k = right; k < q->matches.n && !(seen & t->outcomes) && !q->error; k++) {
            struct bytes a = operand_value(q, &t->left, i), b = operand_value(q, &t->right, k);
            seen |= doc_spend(q, 2 * (a.n < b.n ? a.n : b.n)) ? compare(a, b) : 0;
        }
    }
    if (seen & t->outcomes & DOC_UNORDERED)
        doc_note_difference(q, DOC_VALKEY, "!= with a missing member or another type");
    return seen & t->outcomes;
}

static bool passes(struct matcher *m, const struct doc_test *t, struct doc_node current)
{
    if (!doc_spend(m->q, 0))
        return false;
    if (t->kind == TEST_ANY || t->kind == TEST_ALL) {
        for (const struct doc_test *part = t->parts; part; part = part->next)
            if (passes(m, part, current) == (t->kind == TEST_ANY))
                return t->kind == TEST_ANY;
        return t->kind == TEST_ALL;
    }
    struct doc_nodes *stack = &m->q->matches;
    size_t first = stack->n;
    push_operand(m, &t->left, current);
    bool passed = t->kind == TEST_COMPARISON ? comparison_passes(m, t, current, first)
                                             : stack->n > first && !bytes_eq(t->left.literal, BYTES("false"));
    stack->n = first;
    return passed;
}

/* ---- steps ---- */

/* The child that is found is not scanned, so a path of names and indexes reads the document at most once. */
static bool select_child(struct doc_query *q, struct doc_node parent, const struct doc_choice *choice)
{
    struct doc_node child = { .end = parent.start };
    bool found = false;
    for (int64_t i = 0; !found && doc_enter(q->text, parent, &child); i++) {
        found = choice->name.n ? bytes_eq(doc_name(q->text, child), choice->name) : i == choice->index;
        child.end = found ? 0 : doc_skip(q->text, child.start);
    }
    if (doc_spend(q, (found ? child.start : child.end) - parent.start) && found)
        push(q, child);
    return found;
}

static void select_children(struct matcher *m, struct doc_node parent, const struct doc_test *test)
{
    struct doc_query *q = m->q;
    for (struct doc_node child = { 0 }; doc_next(q->text, parent, &child) && doc_spend(q, child.end - child.name);)
        if (!test || passes(m, test, child))
            push(q, child);
}

static int64_t slice_bound(int64_t bound, int64_t n)
{
    return bound >= 0 ? (bound < n ? bound : n) : bound > -n ? bound + n : 0;
}

static void select_elements(struct matcher *m, struct doc_node array, const struct doc_step *step)
{
    struct doc_query *q = m->q;
    size_t first = q->matches.n;
    select_children(m, array, NULL);
    int64_t n = (int64_t)(q->matches.n - first);
    if (step->kind == STEP_SLICE) {
        int64_t to = slice_bound(step->to, n), stride = step->stride < n ? step->stride : n;
        for (int64_t i = slice_bound(step->from, n); i < to; i += stride)
            push(q, q->matches.v[first + (size_t)i]);
    }
    for (const struct doc_choice *c = step->choices; step->kind == STEP_INDEX && c && doc_spend(q, 0); c = c->next) {
        if (c->index < -n)
            doc_note_difference(q, DOC_REDIS, "an index before the first element");
        else if (c->index < n)
            push(q, q->matches.v[first + (size_t)(c->index < 0 ? c->index + n : c->index)]);
    }
    cut(&q->matches, first, first + (size_t)n);
}

static void apply_step(struct matcher *m, const struct doc_step *step, struct doc_node node)
{
    struct doc_query *q = m->q;
    char type = q->text.p[node.start];
    if (step->kind == STEP_FILTER && (type != '[' || step->descends))
        doc_note_difference(q, DOC_VALKEY, "a filter on a value that is not an array");
    if (!doc_spend(q, 0) || !doc_is_container(type))
        return;
    if (step->kind == STEP_ALL || step->kind == STEP_FILTER) {
        select_children(m, node, step->test);
    } else if (step->kind == STEP_NAME) {
        for (const struct doc_choice *c = step->choices; c && type == '{' && !q->error; c = c->next)
            q->lacks_member |= !select_child(q, node, c) && step == m->last && !step->descends;
    } else if (type == '[' && step->kind == STEP_INDEX && !step->choices->next && step->choices->index >= 0) {
        (void)select_child(q, node, step->choices);
    } else if (type == '[') {
        select_elements(m, node, step);
    }
}

/* Applies the step to the node and then to each descendant. Returns the node's end. */
static uint32_t descend(struct matcher *m, const struct doc_step *step, struct doc_node node)
{
    struct doc_query *q = m->q;
    if (!doc_is_container(q->text.p[node.start])) {
        uint32_t end = doc_skip(q->text, node.start);
        (void)doc_spend(q, end - node.name);
        return end;
    }
    apply_step(m, step, node);
    struct doc_node child = { .end = node.start + 1 };
    while (doc_spend(q, child.start - child.name) && doc_enter(q->text, node, &child))
        child.end = descend(m, step, child);
    return child.end + 1;
}

static void evaluate(struct matcher *m, const struct doc_step *step, const struct doc_step *stop, struct doc_node from)
{
    struct doc_nodes *stack = &m->q->matches;
    size_t first = stack->n;
    push(m->q, from);
    for (; step != stop && stack->n > first && !m->q->error; step = step->next) {
        size_t inputs_end = stack->n;
        for (size_t i = first; i < inputs_end && !m->q->error; i++) {
            if (step->descends)
                (void)descend(m, step, stack->v[i]);
            else
                apply_step(m, step, stack->v[i]);
        }
        cut(stack, first, inputs_end);
    }
}

bool doc_match(struct doc_query *q, const struct doc_path *path, const struct doc_step *stop)
{
    struct matcher m = { q, path->last, path->roots ? mem_zalloc(path->roots * sizeof(*m.roots)) : NULL };
    if (path->has_dollar_name)
        doc_note_difference(q, DOC_VALKEY, "a name that starts with $");
    q->matches.n = 0;
    evaluate(&m, path->steps, stop, doc_root(q->text));
    complete(q, 0);
    mem_free(m.roots);
    doc_nodes_done(&m.kept);
    return !q->error;
}
