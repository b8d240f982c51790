/* Parses Lua 5.1 for script_flow.h. The compiler has already checked the syntax and limited the nesting. */
#include "server/gateway/program/script_proof.h"

#include "common/memory/alloc.h"
#include "server/gateway/program/script_flow.h"
#include "server/gateway/program/script_tokens.h"

enum { PASSES_MAX = 8, SOURCE_BYTES_MAX = 256 << 10, VISITS_MAX = 8 << 20 };

struct parser {
    struct flow flow;
    struct script_tokens tokens;
    struct bytes names[FLOW_VARIABLES]; /* in the order of declaration; empty while a variable is not visible */
    int variables_n, functions_n;
};

static struct flow_value expression(struct parser *p);
static void statements(struct parser *p);

static void stop(struct parser *p)
{
    flow_give_up(&p->flow);
    p->tokens = script_tokens_of(BYTES(""));
}

static bool skip(struct parser *p, const char *words)
{
    if (p->flow.visits > VISITS_MAX)
        stop(p);
    return script_token_skip(&p->tokens, words);
}

static void expect(struct parser *p, const char *words)
{
    if (!skip(p, words))
        stop(p);
}

/* ---- scopes ---- */

static void declare(struct parser *p, struct bytes name, struct flow_value v)
{
    if (p->variables_n == FLOW_VARIABLES) {
        stop(p);
        return;
    }
    p->names[p->variables_n] = name;
    flow_assign(&p->flow, p->variables_n++, v);
}

static void end_scope(struct parser *p, int first_variable)
{
    for (int i = first_variable; i < p->variables_n; i++)
        p->names[i].n = 0;
}

static int find_variable(struct parser *p, struct bytes name)
{
    int i = p->variables_n - 1;
    while (i >= 0 && !bytes_eq(p->names[i], name))
        i--;
    p->flow.visits += (size_t)(p->variables_n - i);
    return i;
}

/* Variables become visible only after their values, so their names are skipped first and declared later. */
static struct script_tokens skip_names(struct parser *p)
{
    struct script_tokens names = p->tokens;
    do
        (void)script_token_take(&p->tokens);
    while (skip(p, ","));
    return names;
}

static void declare_names(struct parser *p, struct script_tokens names, const struct flow_list *values)
{
    for (int i = 0; i == 0 || script_token_skip(&names, ","); i++)
        declare(p, script_token_take(&names), flow_list_at(values, i));
}

/* ---- expressions ---- */

static void expressions(struct parser *p, struct flow_list *list)
{
    do
        flow_list_add(list, expression(p));
    while (skip(p, ","));
}

static struct flow_value next_function(const struct parser *p)
{
    return (struct flow_value){ .functions = p->functions_n < FLOW_FUNCTIONS ? (uint64_t)1 << p->functions_n : 0 };
}

static struct flow_value function_body(struct parser *p)
{
    struct flow_value function = next_function(p);
    int first = p->variables_n;
    if (!function.functions || !skip(p, "(")) {
        stop(p);
        return FLOW_UNKNOWN;
    }
    for (; script_token_is_name(p->tokens.current); (void)skip(p, ","))
        declare(p, script_token_take(&p->tokens), (struct flow_value){ 0 });
    p->flow.functions[p->functions_n++] = (struct flow_function){ first, p->variables_n - first };
    if (skip(p, "..."))
        declare(p, BYTES("arg"), FLOW_UNKNOWN);
    expect(p, ")");
    statements(p);
    expect(p, "end");
    end_scope(p, first);
    return function;
}

/* Returns the union of a constructor's keys and values. */
static struct flow_value table_contents(struct parser *p)
{
    struct flow_value contents = FLOW_UNKNOWN;
    for (; p->tokens.current.n && !skip(p, "}"); (void)skip(p, ", ;")) {
        struct script_tokens ahead = p->tokens;
        if (script_token_is_name(script_token_take(&ahead)) && script_token_skip(&ahead, "=")) {
            p->tokens = ahead;
        } else if (skip(p, "[")) {
            contents = flow_union(contents, expression(p));
            expect(p, "]");
            expect(p, "=");
        }
        contents = flow_union(contents, expression(p));
    }
    return contents;
}

static struct flow_value literal(struct parser *p)
{
    if (!skip(p, "{")) {
        struct bytes token = script_token_take(&p->tokens);
        return (struct flow_value){ .kinds = FLOW_OTHER, .token = token, .is_multiple = script_token_in(token, "...") };
    }
    flow_escape(&p->flow, table_contents(p));
    return FLOW_UNKNOWN;
}

static struct flow_value call(struct parser *p, struct flow_value callee)
{
    struct flow_list arguments = { 0 };
    bool has_parentheses = skip(p, "(");
    if (callee.kinds == FLOW_REGISTER && !callee.functions && skip(p, "{"))
        flow_list_add(&arguments, table_contents(p));
    else if (!has_parentheses)
        flow_list_add(&arguments, literal(p));
    else if (!script_token_in(p->tokens.current, ")"))
        expressions(p, &arguments);
    if (has_parentheses)
        expect(p, ")");
    return flow_call(&p->flow, callee, &arguments);
}

/* A variable, a field or a call, with what an assignment to it would change. */
struct place {
    struct flow_value value, table;
    int variable; /* or -1 */
};

static bool take_suffix(struct parser *p, struct place *place)
{
    struct flow_value base = place->value;
    if (skip(p, ".")) {
        place->value = flow_field(base, script_token_take(&p->tokens));
    } else if (skip(p, "[")) {
        struct flow_value index = expression(p);
        expect(p, "]");
        flow_escape(&p->flow, index);
        place->value = flow_element(&p->flow, base, index.token);
    } else if (skip(p, ":")) {
        (void)script_token_take(&p->tokens);
        flow_escape(&p->flow, base);
        place->value = FLOW_UNKNOWN;
    } else if (script_token_in(p->tokens.current, "( {") || script_token_is_string(p->tokens.current)) {
        place->value = call(p, base);
    } else {
        return false;
    }
    place->table = base;
    return true;
}

static struct place take_place(struct parser *p)
{
    struct place place = { .variable = -1 };
    if (skip(p, "(")) {
        place.value = expression(p);
        expect(p, ")");
    } else {
        struct bytes name = script_token_take(&p->tokens);
        place.variable = find_variable(p, name);
        place.value = place.variable < 0 ? flow_global(&p->flow, name) : p->flow.variables[place.variable];
    }
    while (take_suffix(p, &place))
        place.variable = -1;
    return place;
}

static struct flow_value operand(struct parser *p)
{
    struct bytes token = p->tokens.current;
    if (skip(p, "not - #")) {
        (void)operand(p);
        return FLOW_UNKNOWN;
    }
    if (skip(p, "function"))
        return function_body(p);
    if (skip(p, "nil true false"))
        return FLOW_UNKNOWN;
    return script_token_is_name(token) || script_token_in(token, "(") ? take_place(p).value : literal(p);
}

/* Without metatables, no operator lets a value escape. */
static struct flow_value operation(struct parser *p)
{
    for (struct flow_value v = operand(p);; (void)operand(p)) {
        if (skip(p, ".."))
            v = flow_with_suffix(v);
        else if (skip(p, "+ - * / % ^ == ~= < <= > >="))
            v = FLOW_UNKNOWN;
        else
            return v;
    }
}

/* The left side of `and` is the result only if it is nil or false. */
static struct flow_value conjunction(struct parser *p)
{
    struct flow_value v = operation(p);
    while (skip(p, "and"))
        v = operation(p);
    return v;
}

static struct flow_value expression(struct parser *p)
{
    struct flow_value v = conjunction(p);
    while (skip(p, "or"))
        v = flow_union(v, conjunction(p));
    return v;
}

/* ---- statements ---- */

static bool ends_block(const struct parser *p)
{
    return !p->tokens.current.n || script_token_in(p->tokens.current, "end else elseif until ;");
}

static void escaping_expressions(struct parser *p)
{
    do
        flow_escape(&p->flow, expression(p));
    while (skip(p, ","));
}

/* Assigned values are not followed, because a library's variable outlives the call whose key it has. Assignments to
 * globals fail at run time. */
static void assignment_or_call(struct parser *p)
{
    do {
        struct place place = take_place(p);
        if (!script_token_in(p->tokens.current, ", ="))
            return;
        flow_escape(&p->flow, place.table);
        if (place.variable >= 0)
            flow_assign(&p->flow, place.variable, FLOW_UNKNOWN);
    } while (skip(p, ","));
    expect(p, "=");
    escaping_expressions(p);
}

static void local_statement(struct parser *p)
{
    if (skip(p, "function")) {
        declare(p, script_token_take(&p->tokens), next_function(p));
        (void)function_body(p);
        return;
    }
    struct script_tokens names = skip_names(p);
    struct flow_list values = { 0 };
    if (skip(p, "="))
        expressions(p, &values);
    declare_names(p, names, &values);
}

static void for_header(struct parser *p)
{
    struct script_tokens names = skip_names(p);
    expect(p, "= in");
    struct flow_value iterator = expression(p);
    struct flow_list values = { 2, { FLOW_UNKNOWN, flow_element(&p->flow, iterator, BYTES("")) } };
    if (skip(p, ",")) {
        escaping_expressions(p);
        values.items[1] = FLOW_UNKNOWN;
    }
    values.items[1].is_multiple = true;
    declare_names(p, names, &values);
}

/* Parses from the keyword of `if`, `while`, `for`, `do` or `repeat` to the end of the last block. */
static void compound_statement(struct parser *p)
{
    int first = p->variables_n;
    do {
        end_scope(p, first);
        if (skip(p, "if elseif while"))
            (void)expression(p);
        else if (skip(p, "for"))
            for_header(p);
        expect(p, "then else do repeat");
        statements(p);
    } while (script_token_in(p->tokens.current, "elseif else"));
    if (skip(p, "until"))
        (void)expression(p);
    else
        expect(p, "end");
    end_scope(p, first);
}

static void statements(struct parser *p)
{
    for (; !ends_block(p); (void)skip(p, ";")) {
        if (script_token_in(p->tokens.current, "if while for do repeat"))
            compound_statement(p);
        else if (skip(p, "local"))
            local_statement(p);
        else if (skip(p, "function"))
            stop(p);
        else if (!skip(p, "return break"))
            assignment_or_call(p);
        else if (!ends_block(p))
            escaping_expressions(p);
    }
}

struct script_proof script_prove(struct bytes source, bool is_library)
{
    if (source.n > SOURCE_BYTES_MAX)
        return (struct script_proof){ 0 };
    struct parser *p = mem_zalloc(sizeof(*p));
    p->flow.proof.holds = p->flow.proof.only_reads = p->flow.has_changed = true;
    p->flow.is_library = is_library;
    for (int pass = 0; pass < PASSES_MAX && p->flow.has_changed; pass++) {
        p->tokens = script_tokens_of(source);
        p->variables_n = p->functions_n = 0;
        p->flow.has_changed = false;
        statements(p);
    }
    if (p->flow.has_changed || p->tokens.current.n)
        flow_give_up(&p->flow);
    struct script_proof proof = flow_conclude(&p->flow);
    mem_free(p);
    return proof;
}
