/* Commands of the debugger's user, while the script stands still. Each has a long name, or its first letter. */
#include <stdlib.h>

#include "common/num.h"
#include "server/script/debugger_inner.h"

static const char help[] =
    "The script is paused. You can shorten each command to its first letter.\n"
    "Running:\n"
    "  step, next              Advance by one line.\n"
    "  continue                Resume until a breakpoint or the end.\n"
    "  abort                   End the script here. SCRIPT DEBUG SYNC keeps the writes made so far.\n"
    "Breakpoints:\n"
    "  break [<n>|-<n>|0]...   List them, set one at line <n>, clear that one, or clear them all (0).\n"
    "Inspecting:\n"
    "  list [<n> [<radius>]]   Print the lines near line <n>. The default, 0, is where the script paused.\n"
    "  whole                   Print the entire script.\n"
    "  trace                   Print the call stack.\n"
    "  print [<name>]          Print one local, KEYS or ARGV. Without a name, print every local.\n"
    "  eval <lua>              Evaluate an expression or a statement, which cannot see the locals.\n"
    "  redis <command>...      Send a command to the server and print its reply.\n"
    "Session:\n"
    "  maxlen [<bytes>]        Get or set the length at which printed values are cut. 0 means never.\n"
    "  help                    Print this summary.\n"
    "In a script, redis.debug(...) prints its arguments here, and redis.breakpoint() pauses after its line.\n";

struct command {
    lua_State *L;
    struct debugger *d;
    int argc;
    const struct bytes *argv;
};

static void show_help(struct command *c)
{
    for (const char *line = help, *end; (end = strchr(line, '\n')); line = end + 1)
        debug_say(c->d, bytes_of(line, (size_t)(end - line)));
}

/* The number that the argument begins with; 0: there is none. */
static int number(const struct command *c, int i, int otherwise)
{
    char text[16] = "";
    if (i >= c->argc)
        return otherwise;
    memcpy(text, c->argv[i].p, c->argv[i].n < sizeof(text) - 1 ? c->argv[i].n : sizeof(text) - 1);
    long v = strtol(text, NULL, 10);
    return v > 1000000 ? 1000000 : v < -1000000 ? -1000000 : (int)v;
}

/* ---- the source ---- */

static void show_lines(struct debugger *d, int around, int context)
{
    int from = around > context ? around - context : 1;
    for (int line = from; line <= around + context && line <= d->source.lines_n; line++)
        debug_say_line(d, line);
}

static void list(struct command *c)
{
    int around = number(c, 1, 0);
    show_lines(c->d, around > 0 ? around : c->d->line, number(c, 2, 5));
}

static void whole(struct command *c)
{
    show_lines(c->d, 1, 1000000);
}

/* ---- breakpoints ---- */

static void list_breakpoints(struct debugger *d)
{
    int lines[BREAKPOINTS_MAX];
    debug_source_marked(&d->source, lines);
    if (d->source.breakpoints_n == 0)
        debug_say_text(d, "No breakpoints set. 'break 5' would set one at line 5.");
    else
        debug_say_format(d, "%d breakpoints set:", d->source.breakpoints_n);
    for (int i = 0; i < d->source.breakpoints_n; i++)
        debug_say_line(d, lines[i]);
}

/* Applies one argument of `break`. Returns the message about it, which is empty if it has shown a new one. */
static const char *edit_breakpoints(struct debugger *d, int64_t n)
{
    if (n < 0)
        return n != INT64_MIN && debug_source_mark(&d->source, -n, false) ? "Breakpoint removed."
                                                                          : "No breakpoint in the specified line.";
    if (n == 0) {
        debug_source_unmark_all(&d->source);
        return "All breakpoints removed.";
    }
    if (!debug_source_mark(&d->source, n, true))
        return "Wrong line number.";
    show_lines(d, (int)n, 1);
    return "";
}

static void breakpoints(struct command *c)
{
    if (c->argc == 1)
        list_breakpoints(c->d);
    for (const struct bytes *word = c->argv + 1; word < c->argv + c->argc; word++) {
        int64_t n;
        struct buf message = BUF_INIT(BUF_UNLIMITED);
        if (num_parse_i64(*word, &n))
            buf_append_str(&message, edit_breakpoints(c->d, n));
        else
            buf_printf(&message, "Invalid argument:'%.*s'", (int)word->n, word->p);
        if (message.n)
            debug_say(c->d, buf_bytes(&message));
        buf_done(&message);
    }
}

/* ---- frames and variables ---- */

/* Says the value on top, and pops it. */
static void say_value(struct command *c, const char *before, const char *name)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    buf_printf(&b, "%s%s%s", before, name ? name : "", name ? " = " : "");
    debug_append_value(&b, c->L, lua_gettop(c->L), 0);
    lua_pop(c->L, 1);
    debug_say_value(c->d, &b);
    buf_done(&b);
}

typedef bool scope_filter(const struct command *, const struct scope_entry *);

static bool is_frame(const struct command *c, const struct scope_entry *e)
{
    (void)c;
    return e->kind == SCOPE_FRAME;
}

/* The names of Lua's internal variables begin with a parenthesis. */
static bool is_own_local(const struct command *c, const struct scope_entry *e)
{
    (void)c;
    return e->kind == SCOPE_LOCAL && e->level == 0 && e->name[0] != '(';
}

static bool is_named_variable(const struct command *c, const struct scope_entry *e)
{
    return e->kind != SCOPE_FRAME && bytes_eq(bytes_of_str(e->name), c->argv[1]);
}

/* Returns the next entry that passes the filter, or NULL. `after` is NULL at first. */
static const struct scope_entry *next_entry(struct command *c, scope_filter *passes, const struct scope_entry *after)
{
    struct debug_scope *scope = &c->d->scope;
    debug_scope_collect(scope, c->L, DEBUG_CHUNK);
    for (const struct scope_entry *e = after ? after + 1 : scope->entries; e < scope->entries + scope->n; e++)
        if (passes(c, e))
            return e;
    return NULL;
}

static void print(struct command *c)
{
    bool by_name = c->argc == 2;
    const struct scope_entry *e = next_entry(c, by_name ? is_named_variable : is_own_local, NULL);
    if (!e)
        debug_say_text(c->d, by_name ? "No such variable." : "No local variables in the current context.");
    for (; e; e = by_name ? NULL : next_entry(c, is_own_local, e)) {
        debug_scope_push_value(c->L, e);
        say_value(c, "<value> ", by_name ? NULL : e->name);
    }
}

static void trace(struct command *c)
{
    for (const struct scope_entry *e = NULL; (e = next_entry(c, is_frame, e));) {
        debug_say_format(c->d, "%s %s:", e->level == 0 ? "In" : "From", e->name ? e->name : "top level");
        debug_say_line(c->d, e->number);
    }
}

/* ---- running something else ---- */

/* Pushes the arguments as a function, or else the syntax error. An expression is a statement only with the prefix, so
 * the same text is tried with and without it. */
static bool load_arguments(struct command *c)
{
    static const char prefix[] = "return ";
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    buf_append_str(&text, prefix);
    for (int i = 1; i < c->argc; i++) {
        buf_append_str(&text, i > 1 ? " " : "");
        buf_append(&text, c->argv[i]);
    }
    const int top = lua_gettop(c->L);
    bool loaded = false;
    for (size_t skip = 0; !loaded && skip <= strlen(prefix); skip += strlen(prefix)) {
        lua_settop(c->L, top);
        loaded = guards_load(c->L, bytes_of(text.p + skip, text.n - skip), "@ldb_eval") == 0;
    }
    buf_done(&text);
    return loaded;
}

/* Calls the function on top, and replaces it with its result or error. The debugger runs inside a hook, where Lua calls
 * no other hooks, so the function needs a coroutine of its own to be stoppable. */
static bool call_stoppably(lua_State *L)
{
    lua_State *co = lua_newthread(L);
    lua_insert(L, -2);
    lua_xmove(L, co, 1);
    engine_watch_plainly(co);
    engine_enter(L, -1);
    bool failed = lua_pcall(co, 0, 1, 0);
    engine_return(L);
    lua_xmove(co, L, 1);
    lua_remove(L, -2);
    return !failed;
}

static void evaluate(struct command *c)
{
    lua_State *L = c->L;
    if (load_arguments(c) && call_stoppably(L)) {
        say_value(c, "<retval> ", NULL);
        return;
    }
    if (lua_istable(L, -1)) {
        lua_getfield(L, -1, "err");
        lua_remove(L, -2);
    }
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    buf_printf(&b, "<error> %s", lua_isstring(L, -1) ? lua_tostring(L, -1) : luaL_typename(L, -1));
    lua_pop(L, 1);
    debug_say(c->d, buf_bytes(&b));
    buf_done(&b);
}

/* The host tells of it as of a command of the script. */
static void run_command(struct command *c)
{
    struct engine *e = engine_of(c->L);
    bool counted;
    c->d->asked = true;
    (void)e->host.call(e->host.ctx, e->resp, engine_room(e), c->argc - 1, (struct bytes *)c->argv + 1, &counted);
    c->d->asked = false;
}

static size_t length_limit(int requested)
{
    enum { SHORTEST = 60 };
    return requested == 0 ? SIZE_MAX : (size_t)(requested > SHORTEST ? requested : SHORTEST);
}

static void maxlen(struct command *c)
{
    struct debugger *d = c->d;
    d->knows_maxlen |= c->argc == 2;
    if (c->argc == 2)
        d->maxlen = length_limit(number(c, 1, 0));
    if (d->maxlen == SIZE_MAX)
        debug_say_text(d, "<value> replies are unlimited.");
    else
        debug_say_format(d, "<value> replies are truncated at %zu bytes.", d->maxlen);
}

/* ---- going on ---- */

static void step(struct command *c)
{
    c->d->step = true;
}

static void go_on(struct command *c)
{
    (void)c;
}

static void abort_script(struct command *c)
{
    c->d->aborting = true;
}

static const struct {
    const char *name;
    void (*run)(struct command *);
    int argc_min;
    bool goes_on;
} commands[] = {
    { "help", show_help, 1, false },   { "step", step, 1, true },           { "next", step, 1, true },
    { "continue", go_on, 1, true },    { "list", list, 1, false },          { "whole", whole, 1, false },
    { "print", print, 1, false },      { "break", breakpoints, 1, false },  { "trace", trace, 1, false },
    { "eval", evaluate, 1, false },    { "redis", run_command, 2, false },  { "maxlen", maxlen, 1, false },
    { "abort", abort_script, 1, true },
};

bool debug_command(lua_State *L, struct debugger *d, int argc, const struct bytes *argv)
{
    struct command c = { L, d, argc, argv };
    luaL_checkstack(L, LUA_MINSTACK, "the debugger");
    for (size_t i = 0; i < sizeof(commands) / sizeof(*commands); i++) {
        char letter[2] = { commands[i].name[0], '\0' };
        if (argc < commands[i].argc_min || !(bytes_is(argv[0], commands[i].name) || bytes_is(argv[0], letter)))
            continue;
        commands[i].run(&c);
        return commands[i].goes_on;
    }
    debug_say_text(d, "<error> Unknown Redis Lua debugger command or wrong number of arguments.");
    return false;
}
