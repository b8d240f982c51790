/* Evaluates paths (see doc_query.h).
 *
 * The list of matches is also the stack of the evaluation. Each step appends its results after its inputs and then
 * replaces them, and a filter evaluates its operands above both. */
#include "server/types/doc_query.h"

#include "common/memory/alloc.h"
#include "common/num.h"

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

static void find_end(struct doc_query *q, struct doc_node *node)
{
    if (node->end)
        return;
    doc_view(q, *node);
    node->end = doc_skip(q->text, node->start);
}

/* Finds the ends of the nodes from `first` on. Their bytes count as work, because the caller will read them. */
static void complete(struct doc_query *q, size_t first)
{
    for (size_t i = first; i < q->matches.n && !q->error; i++) {
        find_end(q, &q->matches.v[i]);
        (void)doc_spend(q, q->matches.v[i].end - q->matches.v[i].start);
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

/* A number is parsed whole, and one from Valkey can have any length. Other comparisons end with the shorter value. */
static size_t comparison_work(struct bytes a, struct bytes b)
{
    enum { USUAL_NUMBER_MAX = 64 };
    if (doc_is_number(a.p[0]) && doc_is_number(b.p[0]) && a.n + b.n > USUAL_NUMBER_MAX)
        return a.n + b.n;
    return 2 * (a.n < b.n ? a.n : b.n);
}

/* Valkey has no wildcards or other lists in its operands, and can read their text as a name. */
static void note_unusual_operand(struct doc_query *q, const struct doc_operand *o)
{
    for (const struct doc_step *step = o->steps; step; step = step->next)
        if (!doc_step_is_static(step))
            doc_note_difference(q, DOC_VALKEY, "a test of a path that can have several matches");
}

/* Pushes the matches of an operand, or one placeholder for a literal. */
static void push_operand(struct matcher *m, const struct doc_operand *o, struct doc_node current)
{
    struct doc_query *q = m->q;
    struct span *root = o->root ? &m->roots[o->root - 1] : NULL;
    size_t first = q->matches.n;
    if (q->dialect)
        note_unusual_operand(q, o);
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
            seen |= doc_spend(q, comparison_work(a, b)) ? compare(a, b) : 0;
        }
    }
    if ((seen & t->outcomes) == DOC_UNORDERED && doc_follows_valkey(q))
        return false; /* There, != fails for a missing member or another type. */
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

/* A descent scans everything anyway, so an index would only cost memory. */
static bool select_child(struct doc_query *q, struct doc_node parent, const struct doc_step *step,
                         const struct doc_choice *choice)
{
    struct doc_node child;
    bool found = q->large && !step->descends ? doc_find_child(q, parent, choice->name, choice->index, &child)
                                             : doc_scan_for_child(q, parent, choice->name, choice->index, &child);
    if (found)
        push(q, child);
    return found;
}

/* A test reads only within the viewed parent, because doc_match removes all gaps if the path has a root operand. */
static void select_children(struct matcher *m, struct doc_node parent, const struct doc_test *test)
{
    struct doc_query *q = m->q;
    doc_view(q, parent);
    for (struct doc_node child = { 0 }; doc_next(q->text, parent, &child) && doc_spend(q, child.end - child.name);)
        if (!test || passes(m, test, child))
            push(q, child);
}

/* Access to the elements of an array by ordinal. Without an index, one scan pushes some of them as checkpoints: the
 * first DENSE elements, and then every SPARSE-th. */
enum { DENSE = 64, SPARSE = 32 };
struct elements {
    struct doc_node array;
    struct doc_container indexed; /* if `has_index` */
    bool has_index;
    int64_t n;
    size_t checkpoints, checkpoints_end; /* on the stack */
};

static void elements_init(struct elements *a, struct doc_query *q, struct doc_node array, bool may_use_index)
{
    *a = (struct elements){ .array = array, .checkpoints = q->matches.n, .checkpoints_end = q->matches.n };
    a->has_index = may_use_index && doc_try_index(q, array, &a->indexed);
    if (a->has_index) {
        a->n = doc_index_count(&a->indexed);
        return;
    }
    doc_view(q, array);
    for (struct doc_node child = { 0 }; doc_next(q->text, array, &child) && doc_spend(q, child.end - child.name);) {
        if (a->n < DENSE || a->n % SPARSE == 0)
            push(q, child);
        a->n++;
    }
    a->checkpoints_end = q->matches.n;
}

/* Returns a later element of the same array. The text up to that element must have been viewed. */
static struct doc_node skip_elements(struct doc_query *q, struct doc_node element, int64_t count)
{
    uint32_t from = element.end;
    for (; count > 0; count--) {
        element.name = element.start = element.end + 1;
        element.end = doc_skip(q->text, element.start);
    }
    (void)doc_spend(q, element.end - from);
    return element;
}

static struct doc_node elements_at(struct elements *a, struct doc_query *q, int64_t i)
{
    if (a->has_index) {
        a->indexed.scanned = 0;
        struct doc_node element = doc_index_element(&a->indexed, (uint32_t)i);
        (void)doc_spend(q, a->indexed.scanned);
        return element;
    }
    if (i < DENSE)
        return q->matches.v[a->checkpoints + (size_t)i];
    return skip_elements(q, q->matches.v[a->checkpoints + DENSE + ((size_t)(i - DENSE) / SPARSE)], i % SPARSE);
}

static int64_t slice_bound(int64_t bound, int64_t n)
{
    return bound >= 0 ? (bound < n ? bound : n) : bound > -n ? bound + n : 0;
}

static void select_slice(struct doc_query *q, struct elements *a, const struct doc_step *step)
{
    enum { LOOKUP_WORK = 256 }; /* what finding an element with an index costs, in bytes of scanning */
    int64_t from = slice_bound(step->from, a->n), to = slice_bound(step->to, a->n);
    if (from >= to)
        return;
    int64_t steps = (to - from - 1) / step->stride;
    struct doc_node element = elements_at(a, q, from), span = element;
    bool looks_up = false;
    if (a->has_index && steps) {
        span.end = elements_at(a, q, from + (steps * step->stride)).end;
        looks_up = (span.end - span.start) / steps >= LOOKUP_WORK;
        if (!looks_up)
            doc_view(q, span);
    }
    push(q, element);
    for (int64_t i = 1; i <= steps && !q->error; i++) {
        element = looks_up ? elements_at(a, q, from + (i * step->stride)) : skip_elements(q, element, step->stride);
        push(q, element);
    }
}

static void select_indexes(struct doc_query *q, struct elements *a, const struct doc_step *step)
{
    for (const struct doc_choice *c = step->choices; c && doc_spend(q, 0); c = c->next) {
        if (c->index < -a->n)
            doc_note_difference(q, DOC_REDIS, "an index before the first element");
        else if (c->index < a->n)
            push(q, elements_at(a, q, c->index < 0 ? c->index + a->n : c->index));
    }
}

static void select_elements(struct doc_query *q, struct doc_node array, const struct doc_step *step)
{
    struct elements a;
    elements_init(&a, q, array, !step->descends);
    if (q->error)
        return;
    if (step->kind == STEP_SLICE)
        select_slice(q, &a, step);
    else
        select_indexes(q, &a, step);
    cut(&q->matches, a.checkpoints, a.checkpoints_end);
}

static void apply_step(struct matcher *m, const struct doc_step *step, struct doc_node node)
{
    struct doc_query *q = m->q;
    char type = doc_first_byte(q, node);
    if (step->kind == STEP_FILTER && (type != '[' || step->descends))
        doc_note_difference(q, DOC_VALKEY, "a filter on a value that is not an array");
    if (!doc_spend(q, 0) || !doc_is_container(type))
        return;
    if (step->kind == STEP_ALL || step->kind == STEP_FILTER) {
        select_children(m, node, step->test);
    } else if (step->kind == STEP_NAME) {
        for (const struct doc_choice *c = step->choices; c && type == '{' && !q->error; c = c->next)
            q->lacks_member |= !select_child(q, node, step, c) && step == m->last && !step->descends;
    } else if (type == '[' && step->kind == STEP_INDEX && !step->choices->next && step->choices->index >= 0) {
        (void)select_child(q, node, step, step->choices);
    } else if (type == '[') {
        select_elements(q, node, step);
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
            if (step->descends) {
                doc_view(m->q, stack->v[i]);
                (void)descend(m, step, stack->v[i]);
            } else {
                apply_step(m, step, stack->v[i]);
            }
        }
        cut(stack, first, inputs_end);
    }
}

bool doc_match(struct doc_query *q, const struct doc_path *path, const struct doc_step *stop)
{
    struct matcher m = { q, path->last, path->roots ? mem_zalloc(path->roots * sizeof(*m.roots)) : NULL };
    if (path->has_dollar_name)
        doc_note_difference(q, DOC_VALKEY, "a name that starts with $");
    if (path->roots && q->large)
        q->text = blob_bytes(doc_store_close(&q->large->store));
    q->work_done += (int64_t)(path->roots * sizeof(*m.roots));
    q->matches.n = 0;
    evaluate(&m, path->steps, stop, doc_root(q->text));
    bool is_one_known = q->large && q->matches.n == 1 && q->matches.v[0].end;
    if (!is_one_known) /* Most commands read only a part of such a match, so its size is no work. */
        complete(q, 0);
    mem_free(m.roots);
    doc_nodes_done(&m.kept);
    return !q->error;
}
