/* What a script finds around it, and why it cannot change that.
 *
 * Stock Lua has no read-only tables. So scripts never see the real ones: they see empty tables whose metatable reads
 * from the real one and refuses writes. The few functions that would look past a metatable (rawget, next, ...) are
 * replaced by ones that look through such a front. The global table is a front itself, behind which a name that is not
 * there is an error. */
#include <lualib.h>
#include <math.h>
#include <string.h>

#include "common/assert.h"
#include "common/clock.h"
#include "server/script/inner.h"

static const char real_key; /* in the metatable of a front: the table behind */

static int refuse_write(lua_State *L)
{
    return luaL_error(L, "Attempt to modify a readonly table");
}

static int no_such_global(lua_State *L)
{
    return luaL_error(L, "Script attempted to access nonexistent global variable '%s'",
                      lua_isstring(L, 2) ? lua_tostring(L, 2) : luaL_typename(L, 2));
}

/* Pushes the table behind a front; false and nothing: it is none. */
static inline bool push_behind(lua_State *L, int index)
{
    if (!lua_istable(L, index) || !lua_getmetatable(L, index))
        return false;
    lua_pushlightuserdata(L, (void *)&real_key);
    lua_rawget(L, -2);
    lua_remove(L, -2);
    if (lua_istable(L, -1))
        return true;
    lua_pop(L, 1);
    return false;
}

void sandbox_protect(lua_State *L)
{
    luaL_checkstack(L, 6, "protect");
    int real = lua_gettop(L);
    lua_newtable(L); /* the front */
    lua_createtable(L, 0, 3); /* its metatable */
    lua_pushlightuserdata(L, (void *)&real_key);
    lua_pushvalue(L, real);
    lua_rawset(L, -3);
    lua_pushvalue(L, real);
    lua_setfield(L, -2, "__index");
    lua_pushcfunction(L, refuse_write);
    lua_setfield(L, -2, "__newindex");
    lua_setmetatable(L, -2);
    lua_replace(L, real);
}

/* ---- functions that look past metatables ---- */

void sandbox_see_through(lua_State *L, int index)
{
    if (push_behind(L, index))
        lua_replace(L, index);
}

/* In Redis, this error has no position. */
void sandbox_check_writable(lua_State *L, int index)
{
    if (!push_behind(L, index))
        return;
    lua_pushliteral(L, "Attempt to modify a readonly table");
    lua_error(L);
}

static int safe_read(lua_State *L)
{
    sandbox_see_through(L, 1);
    return guard_call_original(L);
}

static int safe_write(lua_State *L)
{
    sandbox_check_writable(L, 1);
    return guard_call_original(L);
}

/* A metatable that others share is shown as a front: that of strings, and that of the globals. */
static int safe_getmetatable(lua_State *L)
{
    luaL_checkany(L, 1);
    lua_settop(L, 1);
    bool shared = !lua_istable(L, 1) || push_behind(L, 1);
    if (!lua_getmetatable(L, -1)) {
        lua_pushnil(L);
        return 1;
    }
    lua_pushliteral(L, "__metatable");
    lua_rawget(L, -2);
    if (!lua_isnil(L, -1))
        return 1;
    lua_pop(L, 1);
    if (!shared)
        return 1;
    lua_newtable(L); /* without the way to the real table */
    if (lua_type(L, 1) == LUA_TSTRING) {
        engine_push_constant(L, CONSTANT_GLOBALS);
        lua_getfield(L, -1, LUA_STRLIBNAME); /* its read-only proxy */
        lua_setfield(L, -3, "__index");
        lua_pop(L, 1);
    }
    sandbox_protect(L);
    return 1;
}

/* An error with a text of its own arrives as that text. */
static int safe_pcall(lua_State *L)
{
    int results = guard_call_original(L);
    engine_return(L);
    if (!lua_toboolean(L, -results) && lua_istable(L, -1)) {
        lua_getfield(L, -1, "err");
        if (lua_isstring(L, -1))
            lua_replace(L, -2);
        else
            lua_pop(L, 1);
    }
    return results;
}

/* ---- chance: the same numbers for a seed as in Redis ---- */

static int math_random(lua_State *L)
{
    uint64_t *state = &engine_of(L)->random;
    *state = *state * 0x5deece66d + 0xb; /* POSIX, nrand48: the result is the top 31 of the low 48 bits */
    int32_t drawn = (int32_t)(*state >> 17 & INT32_MAX);
    double r = (double)(drawn == INT32_MAX ? 0 : drawn) / INT32_MAX;
    int n = lua_gettop(L);
    if (n == 0) {
        lua_pushnumber(L, r);
        return 1;
    }
    if (n > 2)
        return luaL_error(L, "wrong number of arguments");
    int low = n == 1 ? 1 : luaL_checkint(L, 1), high = luaL_checkint(L, n == 1 ? 1 : 2);
    luaL_argcheck(L, low <= high, n == 1 ? 1 : 2, "interval is empty");
    lua_pushnumber(L, floor(r * ((double)high - low + 1)) + low);
    return 1;
}

static int math_randomseed(lua_State *L)
{
    enum { LOW_BITS = 0x330e }; /* POSIX, srand48 */
    unsigned seed = (unsigned)luaL_checkint(L, 1);
    engine_of(L)->random = (uint64_t)seed << 16 | LOW_BITS;
    return 0;
}

static void replace_chance(lua_State *L)
{
    static const luaL_Reg functions[] = { { "random", math_random },
                                          { "randomseed", math_randomseed },
                                          { NULL, NULL } };
    lua_getglobal(L, "math");
    luaL_register(L, NULL, functions);
    lua_pop(L, 1);
    clock_random(&engine_of(L)->random, sizeof(engine_of(L)->random));
}

static void guard_globals(lua_State *L)
{
    lua_register(L, "getmetatable", safe_getmetatable);
    lua_pushvalue(L, LUA_GLOBALSINDEX);
    guard_field(L, "next", safe_read);
    guard_field(L, "rawget", safe_read);
    guard_field(L, "rawset", safe_write);
    guard_field(L, "setmetatable", safe_write);
    guard_field(L, "pcall", safe_pcall);
    lua_getglobal(L, "pairs");
    (void)lua_getupvalue(L, -1, 1); /* the iterator that it returns */
    guard_top(L, safe_read);
    (void)lua_setupvalue(L, -2, 1);
    lua_getglobal(L, LUA_TABLIBNAME);
    guard_field(L, "setn", safe_write);
    lua_pop(L, 3);
}

/* ---- the libraries ---- */

/* Of Lua's own globals those that reach files, other chunks' surroundings, or nothing of use. */
static const char *const removed[] = { "dofile", "loadfile", "print", "module", "require", "package", "newproxy",
                                       "getfenv", "setfenv" };

static void open_library(lua_State *L, lua_CFunction open, const char *name)
{
    lua_pushcfunction(L, open);
    lua_pushstring(L, name);
    lua_call(L, 1, 0);
}

/* Opened by functions that may set globals or return their table. */
static void add_library(lua_State *L, lua_CFunction open, const char *name)
{
    lua_pushcfunction(L, open);
    lua_pushstring(L, name);
    lua_call(L, 1, 1);
    if (lua_istable(L, -1))
        lua_setglobal(L, name);
    else
        lua_pop(L, 1);
}

/* Processor time, with which scripts measure themselves: TIME stands still while they run. */
static int os_clock(lua_State *L)
{
    const double calls_per_second = 1e7; /* roughly, so that a loop that waits for the clock takes about as long */
    uint64_t *calls = &engine_of(L)->clock_calls;
    lua_pushnumber(L, *calls ? (double)(*calls)++ / calls_per_second : (double)clock_thread_cpu_us() / 1e6);
    return 1;
}

/* Of Lua's own "os", clock() alone, as in Redis 7.4: the rest reaches files and processes. */
static int open_os(lua_State *L)
{
    lua_newtable(L);
    lua_pushcfunction(L, os_clock);
    lua_setfield(L, -2, "clock");
    return 1;
}

static void open_libraries(lua_State *L)
{
    open_library(L, luaopen_base, "");
    open_library(L, luaopen_table, LUA_TABLIBNAME);
    open_library(L, luaopen_string, LUA_STRLIBNAME);
    open_library(L, luaopen_math, LUA_MATHLIBNAME);
    add_library(L, open_os, "os");
    add_library(L, luaopen_cjson, "cjson");
    add_library(L, luaopen_bit, "bit");
    add_library(L, luaopen_struct, "struct");
    add_library(L, luaopen_cmsgpack, "cmsgpack");
    redis_lib_push(L);
    lua_setglobal(L, "redis");
    for (size_t i = 0; i < sizeof(removed) / sizeof(*removed); i++) {
        lua_pushnil(L);
        lua_setglobal(L, removed[i]);
    }
    guard_globals(L);
    conversions_install(L);
    coroutine_lib_install(L);
    string_lib_install(L);
    table_lib_install(L);
    replace_chance(L);
    guards_install(L);
}

/* Every table among the globals goes behind a front. */
static void protect_libraries(lua_State *L)
{
    static const char *const names[] = { "string", "table", "math", "os", "coroutine", "cjson",
                                         "bit",    "struct", "cmsgpack", "redis" };
    for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++) {
        lua_getglobal(L, names[i]);
        ASSERT(lua_istable(L, -1));
        sandbox_protect(L);
        lua_setglobal(L, names[i]);
    }
    lua_getglobal(L, "redis");
    lua_setglobal(L, "server"); /* Valkey's name of it, which libraries of its masters use */
}

void sandbox_refuse_unknown(lua_State *L)
{
    lua_newtable(L);
    lua_pushcfunction(L, no_such_global);
    lua_setfield(L, -2, "__index");
    lua_setmetatable(L, -2);
}

void sandbox_set_version(lua_State *L)
{
    lua_getglobal(L, "redis");
    bool is_front = push_behind(L, lua_gettop(L));
    ASSERT(is_front);
    redis_lib_add_version(L);
    lua_pop(L, 2);
}

void sandbox_forget(lua_State *L, const char *const *names, size_t n)
{
    bool is_front = push_behind(L, lua_gettop(L));
    ASSERT(is_front);
    for (size_t i = 0; i < n; i++) {
        lua_pushnil(L);
        lua_setfield(L, -2, names[i]);
    }
    lua_pop(L, 2);
}

static bool is_among(lua_State *L, int index, const char *const *names)
{
    if (lua_type(L, index) != LUA_TSTRING)
        return false;
    while (*names && strcmp(*names, lua_tostring(L, index)) != 0)
        names++;
    return *names != NULL;
}

/* Lua allows clearing a field during a traversal, and the order of the other fields does not change. */
void sandbox_keep_only(lua_State *L, const char *const *names)
{
    int table = lua_gettop(L);
    for (lua_pushnil(L); lua_next(L, table); lua_settop(L, table + 1)) {
        if (is_among(L, -2, names))
            continue;
        lua_pushvalue(L, -2);
        lua_pushnil(L);
        lua_rawset(L, table);
    }
    lua_pushnil(L);
    lua_setmetatable(L, table);
}

void sandbox_restrict(lua_State *L)
{
    if (lua_isnil(L, -1)) {
        lua_pop(L, 1);
        engine_push_constant(L, CONSTANT_GLOBALS);
    }
    lua_getmetatable(L, LUA_GLOBALSINDEX);
    engine_push_constant(L, CONSTANT_INDEX);
    lua_pushvalue(L, -3);
    lua_rawset(L, -3);
    lua_pop(L, 2);
}

static void protect_globals(lua_State *L)
{
    lua_pushvalue(L, LUA_GLOBALSINDEX);
    sandbox_refuse_unknown(L);
    sandbox_protect(L);
    lua_pushvalue(L, -1);
    lua_setglobal(L, "_G");
    lua_replace(L, LUA_GLOBALSINDEX);
}

void sandbox_open(lua_State *L)
{
    open_libraries(L);
    protect_libraries(L);
    protect_globals(L);
    ASSERT(lua_gettop(L) == 0);
}
