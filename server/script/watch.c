/* Keeps a running script stoppable and within its memory limit.
 *
 * The host is asked whether the script may continue on three occasions:
 *
 *   - after about WORK_PER_CHECK instructions of a coroutine (Lua's count hook);
 *   - after as many steps of a library function that can run for long (engine_work);
 *   - at the next instruction or call after engine_interrupt. The host calls it from a timer, because counting is not
 *     enough: one instruction can copy a large string, and each new coroutine starts with a new count.
 *
 * Lua 5.1 cannot collect garbage while it allocates. The allocator therefore requests a full collection, through the
 * same interrupt, when half of the remaining memory has been used. */
#include "common/sizes.h"
#include "server/script/inner.h"

enum { WORK_PER_CHECK = 100000, DEBT_MAX = 256 * 1024 };

static void on_hook(lua_State *, lua_Debug *);

/* ---- memory ---- */

/* The minimum distance keeps a script that is close to the limit from spending all its time in the collector. */
static void plan_collection(struct engine *e)
{
    size_t half = e->live < e->limit ? (e->limit - e->live) / 2 : 0, least = (e->limit - e->code_bytes) / 16;
    e->collect_at = e->live + (half > least ? half : least);
    e->check_at = e->collect_at < e->limit ? e->collect_at : e->limit;
}

/* A dropped script is garbage. If it still counted as live, the next collection could come too late. */
void engine_set_code_bytes(struct engine *e, size_t bytes)
{
    e->live = e->live + bytes > e->code_bytes ? e->live + bytes - e->code_bytes : 0;
    e->code_bytes = bytes;
}

void engine_limit_memory(struct engine *e, size_t limit)
{
    e->limit = limit && limit < ENGINE_NO_LIMIT - e->code_bytes ? limit + e->code_bytes : ENGINE_NO_LIMIT;
    e->live = e->live < e->bytes ? e->live : e->bytes;
    plan_collection(e);
}

/* The collector allocates a little itself, and it is the only way to get below the limit again. */
static void run_collector(lua_State *L, int what, int amount)
{
    struct engine *e = engine_of(L);
    bool was_waived = e->limit_waived;
    e->limit_waived = true;
    engine_cover_frame(L);
    lua_gc(L, what, amount);
    e->limit_waived = was_waived;
    e->debt = 0;
}

void engine_collect(lua_State *L)
{
    struct engine *e = engine_of(L);
    run_collector(L, LUA_GCCOLLECT, 0);
    e->live = e->bytes;
    plan_collection(e);
}

size_t engine_room(const struct engine *e)
{
    return e->bytes < e->limit ? e->limit - e->bytes : 0;
}

/* Lua's collector takes one small step per allocation, however large that is, so large strings would outrun it. */
void engine_owe(struct engine *e, size_t bytes)
{
    e->debt += bytes;
    e->run_debt += bytes;
    if (e->debt > DEBT_MAX)
        engine_interrupt(e);
}

void engine_collect_if_due(lua_State *L)
{
    struct engine *e = engine_of(L);
    if (e->bytes > e->collect_at)
        engine_collect(L);
    else if (e->debt > DEBT_MAX)
        run_collector(L, LUA_GCSTEP, (int)least(e->debt / 1024, INT32_MAX));
}

void engine_require_room(lua_State *L, size_t bytes)
{
    if (bytes > engine_room(engine_of(L)))
        engine_collect(L);
    if (bytes > engine_room(engine_of(L)))
        engine_exceed_limit(L);
}

int engine_exceed_limit(lua_State *L)
{
    (void)lua_newuserdata(L, ENGINE_NO_LIMIT + 1); /* the only way to raise Lua's own memory error */
    return luaL_error(L, "not enough memory");
}

/* ---- stopping ---- */

void engine_interrupt(struct engine *e)
{
    lua_State *L = e->running;
    if (!L || e->ending)
        return;
    e->interrupted = 1;
    e->work_left = 0;
    if (lua_gethook(L) == on_hook) /* the debugger has a hook of its own */
        lua_sethook(L, on_hook, LUA_MASKCOUNT | LUA_MASKCALL, 1);
}

/* Pops the coroutine. An error can leave it before engine_return is reached, so the registry has to keep it alive. */
static void switch_to_top(lua_State *L)
{
    struct engine *e = engine_of(L);
    lua_State *to = lua_tothread(L, -1);
    e->running = to;
    lua_rawseti(L, LUA_REGISTRYINDEX, CONSTANT_RUNNING);
    if (e->ending)
        lua_sethook(to, on_hook, LUA_MASKCOUNT, 1);
    else if (e->interrupted)
        engine_interrupt(e);
}

void engine_enter(lua_State *L, int index)
{
    lua_pushvalue(L, index);
    switch_to_top(L);
}

void engine_return(lua_State *L)
{
    const lua_State *running = engine_of(L)->running;
    if (!running || running == L)
        return;
    (void)lua_checkstack(L, 1);
    lua_pushthread(L);
    switch_to_top(L);
}

bool engine_may_continue(struct engine *e)
{
    e->interrupted = 0;
    e->work_left = WORK_PER_CHECK;
    if (!e->ending && e->running)
        e->ending = e->registering ? engine_asks(e) : e->host.pause(e->host.ctx);
    return !e->ending;
}

/* A script cannot catch this error for good, because it is raised again at every instruction. */
int engine_stop(lua_State *L, const char *why)
{
    engine_of(L)->ending = why;
    lua_sethook(L, on_hook, LUA_MASKCOUNT, 1);
    lua_pushstring(L, why);
    return lua_error(L);
}

/* Between the calls of f(g()), Lua 5.1 tells a hook that the frame ends right after the results of g. A collection
 * would then shrink the stack below registers that the function uses later. */
void engine_cover_frame(lua_State *L)
{
    enum { REGISTERS_MAX = 250 };
    (void)lua_checkstack(L, REGISTERS_MAX); /* fails only if the top is already far above the registers */
}

void engine_check(lua_State *L)
{
    struct engine *e = engine_of(L);
    if (!engine_may_continue(e))
        engine_stop(L, e->ending);
    engine_collect_if_due(L);
}

static void on_hook(lua_State *L, lua_Debug *at)
{
    (void)at;
    engine_watch_plainly(L);
    engine_check(L);
}

void engine_watch_plainly(lua_State *L)
{
    lua_sethook(L, on_hook, LUA_MASKCOUNT, WORK_PER_CHECK);
}

void engine_watch(struct engine *e, bool on)
{
    e->running = NULL;
    e->ending = NULL;
    e->interrupted = 0;
    e->work_left = WORK_PER_CHECK;
    if (on && e->debugger)
        debugger_watch(e->L);
    else if (on)
        engine_watch_plainly(e->L);
    else
        lua_sethook(e->L, NULL, 0, 0);
    e->running = on ? e->L : NULL;
    if (e->host.watch)
        e->host.watch(e->host.ctx, on ? e : NULL);
}
