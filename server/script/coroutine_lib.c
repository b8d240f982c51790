/* coroutine.resume, coroutine.wrap and xpcall. They behave as in Lua 5.1, and also keep a script stoppable (see
 * watch.c): the engine must know which coroutine runs, and no error handler may run while a script is stopped. */
#include <lualib.h>

#include "server/script/inner.h"

/* NULL if the coroutine is suspended. */
static const char *why_not_resumable(lua_State *L, lua_State *co)
{
    lua_Debug frame;
    if (co == L)
        return "running";
    if (lua_status(co) != 0)
        return lua_status(co) == LUA_YIELD ? NULL : "dead";
    if (lua_getstack(co, 0, &frame))
        return "normal";
    return lua_gettop(co) == 0 ? "dead" : NULL;
}

/* Passes the top `args` values to the coroutine. Pushes its results and returns their number, or pushes the error and
 * returns -1. */
static int run_coroutine(lua_State *L, lua_State *co, int args)
{
    struct engine *e = engine_of(L);
    const char *state = why_not_resumable(L, co);
    if (state) {
        lua_pushfstring(L, "cannot resume %s coroutine", state);
        return -1;
    }
    /* An allocation failure in a coroutine that does not run would end the process, so the limit does not apply. */
    e->limit_waived = true;
    bool fits = lua_checkstack(co, args);
    e->limit_waived = false;
    if (!fits)
        luaL_error(L, "too many arguments to resume");
    lua_xmove(L, co, args);
    lua_setlevel(L, co);
    engine_switch(e, co);
    int status = lua_resume(co, args);
    engine_switch(e, L);
    if (status != 0 && status != LUA_YIELD) {
        lua_xmove(co, L, 1);
        return -1;
    }
    int results = lua_gettop(co);
    if (!lua_checkstack(L, results + 1))
        luaL_error(L, "too many results to resume");
    lua_xmove(co, L, results);
    return results;
}

static int resume(lua_State *L)
{
    lua_State *co = lua_tothread(L, 1);
    luaL_argcheck(L, co, 1, "coroutine expected");
    int results = run_coroutine(L, co, lua_gettop(L) - 1);
    int values = results < 0 ? 1 : results;
    lua_pushboolean(L, results >= 0);
    lua_insert(L, -values - 1);
    return values + 1;
}

static int call_wrapped(lua_State *L)
{
    int results = run_coroutine(L, lua_tothread(L, lua_upvalueindex(1)), lua_gettop(L));
    if (results >= 0)
        return results;
    if (lua_isstring(L, -1)) {
        luaL_where(L, 1);
        lua_insert(L, -2);
        lua_concat(L, 2);
    }
    return lua_error(L);
}

static int wrap(lua_State *L)
{
    luaL_argcheck(L, lua_isfunction(L, 1) && !lua_iscfunction(L, 1), 1, "Lua function expected");
    lua_State *co = lua_newthread(L);
    lua_pushvalue(L, 1);
    lua_xmove(L, co, 1);
    lua_pushcclosure(L, call_wrapped, 1);
    return 1;
}

/* The error that stops a script is raised in a hook, where Lua would run the handler with all hooks disabled. */
static int call_handler(lua_State *L)
{
    if (engine_of(L)->ending)
        return 1;
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_insert(L, 1);
    lua_call(L, 1, 1);
    return 1;
}

static int xpcall(lua_State *L)
{
    luaL_checkany(L, 2);
    lua_settop(L, 2);
    if (lua_isfunction(L, 2))
        lua_pushcclosure(L, call_handler, 1);
    lua_insert(L, 1);
    int failed = lua_pcall(L, 0, LUA_MULTRET, 1);
    lua_pushboolean(L, !failed);
    lua_replace(L, 1);
    return lua_gettop(L);
}

void coroutine_lib_install(lua_State *L)
{
    static const luaL_Reg functions[] = { { "resume", resume }, { "wrap", wrap }, { NULL, NULL } };
    lua_getglobal(L, LUA_COLIBNAME);
    luaL_register(L, NULL, functions);
    lua_pop(L, 1);
    lua_register(L, "xpcall", xpcall);
}
