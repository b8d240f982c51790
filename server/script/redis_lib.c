/* The library `redis` of scripts: https://redis.io/docs/latest/develop/interact/programmability/lua-api. The texts of
 * its errors are Redis 7.2's. */
#include "common/log.h"
#include "common/sha.h"
#include "server/script/conversions.h"
#include "server/script/inner.h"
#include "server/script/values.h"
#include "server/base/version.h"

static int throw_text(lua_State *L, const char *text)
{
    lua_pushstring(L, text);
    return lua_error(L);
}

/* Pushes {err = text}. */
static void push_error(lua_State *L, const char *text)
{
    lua_createtable(L, 0, 1);
    lua_pushstring(L, text);
    lua_setfield(L, -2, "err");
}

/* ---- call, pcall ---- */

enum { ARGS_ON_STACK = 16 };

struct arguments {
    struct bytes *argv;
    char (*numbers)[SCRIPT_NUMBER_MAX]; /* their texts */
    struct bytes few[ARGS_ON_STACK];
    char few_numbers[ARGS_ON_STACK][SCRIPT_NUMBER_MAX];
};

/* The values on the stack as texts; many get memory from Lua, which stays until the call is over.
 * Or what is wrong with them. */
static const char *take_arguments(lua_State *L, int argc, struct arguments *a)
{
    if (argc == 0)
        return "ERR Please specify at least one argument for this redis lib call";
    a->argv = a->few;
    a->numbers = a->few_numbers;
    if (argc > ARGS_ON_STACK) {
        a->argv = lua_newuserdata(L, (size_t)argc * sizeof(*a->argv));
        size_t numbers = 0;
        for (int i = 0; i < argc; i++)
            numbers += lua_type(L, i + 1) == LUA_TNUMBER;
        if (numbers > ARGS_ON_STACK)
            a->numbers = lua_newuserdata(L, numbers * sizeof(*a->numbers));
    }
    for (int i = 0; i < argc; i++) {
        if (lua_type(L, i + 1) == LUA_TSTRING)
            a->argv[i].p = lua_tolstring(L, i + 1, &a->argv[i].n);
        else if (!script_argument(L, i + 1, *a->numbers++, &a->argv[i]))
            return "ERR Lua redis lib command arguments must be strings or integers";
    }
    return NULL;
}

/* Pushes the reply, or what was wrong with the call itself. */
static void call_server(lua_State *L)
{
    int argc = lua_gettop(L);
    struct arguments a;
    const char *wrong = take_arguments(L, argc, &a);
    if (wrong) {
        push_error(L, wrong);
        return;
    }
    struct engine *e = engine_of(L);
    bool counted;
    struct bytes reply = e->host.call(e->host.ctx, e->resp, engine_room(e), argc, a.argv, &counted);
    if (reply.n == 0) {
        engine_check(L);
        engine_exceed_limit(L);
    }
    lua_settop(L, 0); /* many arguments fill the stack */
    script_push_reply(L, reply);
    if (counted) {
        lua_pushboolean(L, 1);
        lua_setfield(L, -2, script_field_names[FIELD_COUNTED]);
    }
}

static int redis_pcall(lua_State *L)
{
    call_server(L);
    return 1;
}

static bool is_error(lua_State *L)
{
    if (!lua_istable(L, -1))
        return false;
    engine_push_constant(L, CONSTANT_FIELDS + FIELD_ERR);
    lua_rawget(L, -2);
    bool has_error = !lua_isnil(L, -1);
    lua_pop(L, 1);
    return has_error;
}

static int redis_call(lua_State *L)
{
    call_server(L);
    return is_error(L) ? lua_error(L) : 1;
}

/* ---- replies ---- */

static int reply_table(lua_State *L, const char *field)
{
    if (lua_gettop(L) != 1 || lua_type(L, -1) != LUA_TSTRING) {
        push_error(L, "ERR wrong number or type of arguments");
        return 1;
    }
    lua_createtable(L, 0, 1);
    lua_pushvalue(L, 1);
    lua_setfield(L, -2, field);
    return 1;
}

/* The first word is the code; a single word is a text and gets the code ERR. */
static int error_reply(lua_State *L)
{
    if (lua_gettop(L) == 1 && lua_type(L, 1) == LUA_TSTRING) {
        const char *text = lua_tostring(L, 1);
        text += text[0] == '-';
        lua_pushfstring(L, "%s%s", strchr(text, ' ') ? "" : "ERR ", text);
        lua_replace(L, 1);
        debugger_failed(L, lua_tostring(L, 1));
    }
    return reply_table(L, "err");
}

static int status_reply(lua_State *L)
{
    return reply_table(L, "ok");
}

/* ---- the rest ---- */

static int sha1hex(lua_State *L)
{
    if (lua_gettop(L) != 1)
        return throw_text(L, "wrong number of arguments");
    size_t n;
    const char *p = lua_tolstring(L, 1, &n);
    char hex[2 * SHA1_BYTES];
    sha1_hex(hex, p ? bytes_of(p, n) : BYTES(""));
    lua_pushlstring(L, hex, sizeof(hex));
    return 1;
}

static int log_texts(lua_State *L)
{
    int n = lua_gettop(L);
    if (n < 2)
        return throw_text(L, "redis.log() requires two arguments or more.");
    if (!lua_isnumber(L, 1))
        return throw_text(L, "First argument must be a number (log level).");
    int level = script_to_int32(lua_tonumber(L, 1));
    if (level < LOG_LEVEL_DEBUG || level > LOG_LEVEL_WARNING)
        return throw_text(L, "Invalid debug level.");
    luaL_Buffer b;
    luaL_buffinit(L, &b);
    for (int i = 2; i <= n; i++) {
        if (i > 2)
            luaL_addchar(&b, ' ');
        size_t bytes;
        const char *p = lua_tolstring(L, i, &bytes);
        if (p)
            luaL_addlstring(&b, p, bytes);
    }
    luaL_pushresult(&b);
    log_write((enum log_level)level, "%s", lua_tostring(L, -1));
    return 0;
}

static int setresp(lua_State *L)
{
    if (lua_gettop(L) != 1)
        return throw_text(L, "redis.setresp() requires one argument.");
    int resp = script_to_int32(lua_tonumber(L, 1));
    if (resp != 2 && resp != 3)
        return throw_text(L, "RESP version must be 2 or 3.");
    engine_of(L)->resp = resp;
    return 0;
}

static int set_repl(lua_State *L)
{
    if (lua_gettop(L) != 1)
        return throw_text(L, "redis.set_repl() requires two arguments.");
    int flags = script_to_int32(lua_tonumber(L, 1));
    if (flags & ~SCRIPT_REPL_ALL)
        return throw_text(L, "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.");
    struct engine *e = engine_of(L);
    e->host.set_repl(e->host.ctx, flags);
    return 0;
}

static int acl_check_cmd(lua_State *L)
{
    int argc = lua_gettop(L);
    struct arguments a;
    const char *wrong = take_arguments(L, argc, &a);
    if (wrong) {
        push_error(L, wrong);
        return lua_error(L);
    }
    struct engine *e = engine_of(L);
    bool known;
    bool may = e->host.may_call(e->host.ctx, argc, a.argv, &known);
    if (!known)
        return throw_text(L, "Invalid command passed to redis.acl_check_cmd()");
    lua_pushboolean(L, may);
    return 1;
}

/* Effects are all that is ever replicated. */
static int replicate_commands(lua_State *L)
{
    lua_pushboolean(L, 1);
    return 1;
}

static const luaL_Reg functions[] = {
    { "call", redis_call },
    { "pcall", redis_pcall },
    { "error_reply", error_reply },
    { "status_reply", status_reply },
    { "sha1hex", sha1hex },
    { "log", log_texts },
    { "setresp", setresp },
    { "set_repl", set_repl },
    { "acl_check_cmd", acl_check_cmd },
    { "replicate_commands", replicate_commands },
    { "breakpoint", debugger_breakpoint },
    { "debug", debugger_print },
    { NULL, NULL },
};

struct named_number {
    const char *name;
    int value;
};
static const struct named_number levels[] = {
    { "LOG_DEBUG", LOG_LEVEL_DEBUG },
    { "LOG_VERBOSE", LOG_LEVEL_VERBOSE },
    { "LOG_NOTICE", LOG_LEVEL_NOTICE },
    { "LOG_WARNING", LOG_LEVEL_WARNING },
    { NULL, 0 },
};
static const struct named_number replications[] = {
    { "REPL_NONE", SCRIPT_REPL_NONE },
    { "REPL_AOF", SCRIPT_REPL_AOF },
    { "REPL_SLAVE", SCRIPT_REPL_REPLICA },
    { "REPL_REPLICA", SCRIPT_REPL_REPLICA },
    { "REPL_ALL", SCRIPT_REPL_ALL },
    { NULL, 0 },
};

static void add_numbers(lua_State *L, const struct named_number *n)
{
    for (; n->name; n++) {
        lua_pushinteger(L, n->value);
        lua_setfield(L, -2, n->name);
    }
}

void redis_lib_add_version(lua_State *L)
{
    int v = engine_of(L)->host.version ? engine_of(L)->host.version : REDIS_VERSION_NUMBER;
    lua_pushfstring(L, "%d.%d.%d", v >> 16, v >> 8 & 0xff, v & 0xff);
    lua_setfield(L, -2, "REDIS_VERSION");
    lua_pushinteger(L, v);
    lua_setfield(L, -2, "REDIS_VERSION_NUM");
}

void redis_lib_push_loading(lua_State *L)
{
    lua_newtable(L);
    add_numbers(L, levels);
    lua_pushcfunction(L, log_texts);
    lua_setfield(L, -2, "log");
    redis_lib_add_version(L);
}

void redis_lib_push(lua_State *L)
{
    redis_lib_push_loading(L);
    add_numbers(L, replications);
    luaL_register(L, NULL, functions);
}
