/* Guards for coroutine.resume, coroutine.wrap and xpcall that keep a script stoppable (see watch.c): the engine must
 * know which coroutine runs, and no error handler may run while a script is stopped. */
#include <lualib.h>

#include "server/script/inner.h"

/* The original function passes `args` values to the coroutine at stack position `index`, and runs it. */
static int run_watched(lua_State *L, int index, int args)
{
    enum { SPARE_SLOTS = 8 };
    struct engine *e = engine_of(L);
    lua_State *co = lua_tothread(L, index);
    if (!co)
        return guard_call_original(L);
    /* An allocation failure in a coroutine that does not run would end the process, so its stack grows in advance. */
    e->limit_waived = true;
    (void)(lua_checkstack(co, args + SPARE_SLOTS) || lua_checkstack(co, args));
    e->limit_waived = false;
    engine_enter(L, index);
    int results = guard_call_original(L);
    engine_return(L);
    return results;
}

static int resume(lua_State *L)
{
    return run_watched(L, 1, lua_gettop(L) - 1);
}

static int call_wrapped(lua_State *L)
{
    return run_watched(L, lua_upvalueindex(GUARD_UPVALUE), lua_gettop(L));
}

static int wrap(lua_State *L)
{
    (void)guard_call_original(L);
    guard_top(L, call_wrapped);
    return 1;
}

/* The error that stops a script is raised in a hook, where Lua would run the handler with all hooks disabled. */
static int call_handler(lua_State *L)
{
    engine_return(L);
    if (engine_of(L)->ending)
        return 1;
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_insert(L, 1);
    lua_call(L, 1, 1);
    return 1;
}

static int xpcall(lua_State *L)
{
    if (lua_isfunction(L, 2)) {
        lua_settop(L, 2);
        lua_pushcclosure(L, call_handler, 1);
    }
    int results = guard_call_original(L);
    engine_return(L);
    return results;
}

void coroutine_lib_install(lua_State *L)
{
    lua_getglobal(L, LUA_COLIBNAME);
    guard_field(L, "resume", resume);
    guard_field(L, "wrap", wrap);
    lua_pushvalue(L, LUA_GLOBALSINDEX);
    guard_field(L, "xpcall", xpcall);
    lua_pop(L, 2);
}
