/* See script_flow.h. */
#include "server/gateway/program/script_flow.h"

#include "common/num.h"
#include "server/gateway/program/instruction.h"
#include "server/gateway/program/script_tokens.h"

/* Any other global, such as _G, loadstring or setmetatable, makes the proof fail. */
static const struct {
    unsigned table; /* 0 for a global */
    unsigned kind;
    const char *names;
} builtins[] = {
    { 0, FLOW_KEYS, "KEYS" },
    { 0, FLOW_ARGV, "ARGV" },
    { 0, FLOW_REDIS, "redis server" },
    { 0, FLOW_TABLE, "table" },
    { 0, FLOW_PAIRS, "ipairs pairs" },
    { 0, FLOW_UNPACK, "unpack" },
    { 0, FLOW_READER, "tonumber tostring type" },
    { 0, FLOW_OTHER, "assert collectgarbage error next pcall rawequal rawget select xpcall" },
    { 0, FLOW_OTHER, "bit cjson cmsgpack coroutine math os string struct" },
    { FLOW_REDIS, FLOW_CALL, "call pcall" },
    { FLOW_REDIS, FLOW_REGISTER, "register_function" },
    { FLOW_TABLE, FLOW_READER, "concat getn maxn" },
};

/* ---- sets of values ---- */

/* Returns FLOW_OTHER if the value can be anything but these kinds, and otherwise the empty set. */
static struct flow_value other_unless(struct flow_value v, unsigned kinds)
{
    return (struct flow_value){ .kinds = (v.kinds & ~kinds) || v.arguments || v.functions ? FLOW_OTHER : 0 };
}

struct flow_value flow_union(struct flow_value a, struct flow_value b)
{
    return (struct flow_value){ .kinds = a.kinds | b.kinds,
                                .arguments = a.arguments | b.arguments,
                                .functions = a.functions | b.functions };
}

struct flow_value flow_with_suffix(struct flow_value v)
{
    unsigned longer = (v.kinds & FLOW_KEY ? FLOW_LONGER_KEY : 0) | (v.arguments ? FLOW_LONGER_ARGUMENT : 0);
    return (struct flow_value){ .kinds = v.kinds | longer, .arguments = v.arguments };
}

void flow_list_add(struct flow_list *list, struct flow_value v)
{
    if (list->n == FLOW_LIST) {
        v = flow_union(list->items[--list->n], v);
        v.is_multiple = true;
    }
    list->items[list->n++] = v;
}

struct flow_value flow_list_at(const struct flow_list *list, int i)
{
    if (i < list->n)
        return list->items[i];
    return list->n > 0 && list->items[list->n - 1].is_multiple ? list->items[list->n - 1] : (struct flow_value){ 0 };
}

/* ---- variables and tables ---- */

void flow_give_up(struct flow *f)
{
    f->proof.holds = f->proof.only_reads = false;
}

void flow_assign(struct flow *f, int variable, struct flow_value v)
{
    struct flow_value old = f->variables[variable];
    f->has_changed |= (v.kinds & ~old.kinds) || (v.arguments & ~old.arguments) || (v.functions & ~old.functions);
    f->variables[variable] = flow_union(old, v);
    f->visits++;
}

/* Returns the number of arguments that all of these functions have parameters for. */
static int pass_arguments(struct flow *f, uint64_t functions, const struct flow_list *arguments)
{
    int named = FLOW_VARIABLES;
    for (; functions; functions &= functions - 1) {
        struct flow_function function = f->functions[__builtin_ctzll(functions)];
        for (int i = 0; i < function.parameters; i++)
            flow_assign(f, function.first_variable + i, flow_list_at(arguments, i));
        named = function.parameters < named ? function.parameters : named;
    }
    return named;
}

void flow_escape(struct flow *f, struct flow_value v)
{
    static const struct flow_list anything = { 1, { { .kinds = FLOW_OTHER, .is_multiple = true } } };
    f->escaped |= v.kinds;
    (void)pass_arguments(f, v.functions, &anything);
    if (v.kinds & (FLOW_REDIS | FLOW_CALL | FLOW_REGISTER))
        flow_give_up(f);
    if (v.functions && f->is_library) /* The closure could keep a key until a later call. */
        f->proof.holds = false;
}

static void flow_escape_from(struct flow *f, const struct flow_list *list, int first)
{
    for (int i = first; i == first || i < list->n; i++)
        flow_escape(f, flow_list_at(list, i));
}

struct flow_value flow_global(struct flow *f, struct bytes name)
{
    for (size_t i = 0; i < sizeof(builtins) / sizeof(*builtins); i++)
        if (!builtins[i].table && script_token_in(name, builtins[i].names))
            return (struct flow_value){ .kinds = builtins[i].kind };
    flow_give_up(f);
    return FLOW_UNKNOWN;
}

struct flow_value flow_field(struct flow_value table, struct bytes name)
{
    for (size_t i = 0; i < sizeof(builtins) / sizeof(*builtins); i++)
        if ((builtins[i].table & table.kinds) && script_token_in(name, builtins[i].names))
            return (struct flow_value){ .kinds = builtins[i].kind | other_unless(table, builtins[i].table).kinds };
    return other_unless(table, 0);
}

struct flow_value flow_element(struct flow *f, struct flow_value table, struct bytes index_token)
{
    int64_t i;
    bool is_argument = (table.kinds & FLOW_ARGV) && num_parse_i64(index_token, &i) && i >= 1 && i <= PROOF_ARGUMENTS;
    struct flow_value element = other_unless(table, FLOW_KEYS | (is_argument ? FLOW_ARGV : 0));
    element.kinds |= table.kinds & FLOW_KEYS ? FLOW_KEY : 0;
    element.arguments = is_argument ? 1U << (i - 1) : 0;
    table.kinds &= ~(unsigned)(FLOW_KEYS | FLOW_ARGV);
    flow_escape(f, table);
    return element;
}

/* ---- calls ---- */

/* A name with an escape sequence or long brackets matches no command. */
static const struct command_entry *find_command(const struct flow_list *arguments)
{
    struct bytes words[2];
    for (int i = 0; i < 2; i++) {
        struct bytes token = flow_list_at(arguments, i).token;
        words[i] = token.n > 2 && script_token_is_string(token) ? bytes_of(token.p + 1, token.n - 2) : BYTES("?");
    }
    return command_resolve_whole(words, 2);
}

static void use_as_key(struct flow *f, struct flow_value v)
{
    f->proof.holds &= !(v.kinds & ~(unsigned)(FLOW_KEY | FLOW_LONGER_KEY | FLOW_LONGER_ARGUMENT));
    f->proof.needs_tagged_keys |= (v.kinds & FLOW_LONGER_KEY) != 0;
    f->proof.tagged_arguments |= v.arguments;
}

static bool has_fixed_keys(const struct command_entry *cmd)
{
    return !(cmd->row->flags & CMD_MOVABLE_KEYS) && !instruction_needs_all_shards(cmd);
}

bool script_proof_allows_command(struct bytes name)
{
    const struct command_entry *cmd = command_resolve_whole((struct bytes[]){ name, BYTES("?") }, 2);
    return cmd && has_fixed_keys(cmd) && (!cmd->row->keys.step || cmd->row->keys.last == 1);
}

static void call_command(struct flow *f, const struct flow_list *arguments)
{
    struct flow_value name = flow_list_at(arguments, 0);
    if (name.arguments && !name.kinds) { /* For example, the caller chooses between PUBLISH and SPUBLISH. */
        f->proof.named_commands |= name.arguments;
        f->proof.selects = true;
        f->proof.only_reads = false;
        use_as_key(f, flow_list_at(arguments, 1));
        return;
    }
    const struct command_entry *cmd = find_command(arguments);
    if (!cmd) {
        flow_give_up(f);
        return;
    }
    f->proof.only_reads &= instruction_only_reads(cmd);
    f->proof.holds &= has_fixed_keys(cmd);
    f->proof.selects |= command_is(cmd, "select");
    struct command_keys_at keys = cmd->row->keys;
    for (int i = keys.first; keys.step && i <= (keys.last < 0 ? arguments->n + keys.step : keys.last); i += keys.step)
        use_as_key(f, flow_list_at(arguments, i));
}

/* The results of pairs(t) stand for t, which is one of them. */
struct flow_value flow_call(struct flow *f, struct flow_value callee, const struct flow_list *arguments)
{
    static const struct flow_list keys_and_argv = { 2, { { .kinds = FLOW_KEYS }, { .kinds = FLOW_ARGV } } };
    struct flow_value result = other_unless(callee, FLOW_PAIRS | FLOW_UNPACK);
    if (callee.kinds & FLOW_CALL)
        call_command(f, arguments);
    if (callee.kinds & FLOW_PAIRS)
        result = flow_union(result, flow_list_at(arguments, 0));
    if (callee.kinds & FLOW_UNPACK)
        result = flow_union(result, flow_element(f, flow_list_at(arguments, 0), BYTES("")));
    for (int i = 0; i < arguments->n && (callee.kinds & FLOW_REGISTER); i++) {
        (void)pass_arguments(f, arguments->items[i].functions, &keys_and_argv);
        flow_escape(f, (struct flow_value){ .kinds = arguments->items[i].kinds });
    }
    if (callee.functions)
        flow_escape_from(f, arguments, pass_arguments(f, callee.functions, arguments));
    if (callee.kinds & ~(unsigned)(FLOW_CALL | FLOW_PAIRS | FLOW_UNPACK | FLOW_REGISTER | FLOW_READER))
        flow_escape_from(f, arguments, 0);
    result.is_multiple = true;
    return result;
}

struct script_proof flow_conclude(const struct flow *f)
{
    struct script_proof proof = f->proof;
    unsigned trusted = FLOW_KEYS | (proof.tagged_arguments || proof.named_commands ? FLOW_ARGV : 0);
    proof.holds &= !(f->escaped & trusted); /* They may have changed. */
    return proof;
}
