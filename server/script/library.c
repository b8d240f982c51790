/* Libraries of functions: their texts run once, to say which functions there are
 * (https://redis.io/docs/latest/develop/interact/programmability/functions-intro). Meanwhile they see nothing but
 * redis.register_function and redis.log. */
#include <errno.h>

#include "common/clock.h"
#include "server/script/inner.h"
#include "server/script/library_arguments.h"

#define LOADING_MAX_US ((usec_t)500000) /* for which nobody is served */
/* Memory that loading may add. It is not configurable, so that replicas and restarts accept the same libraries. */
#define LOADING_MAX_BYTES ((size_t)1 << 30)

struct registering {
    const char *(*add)(void *ctx, const struct script_function *);
    void *ctx;
    usec_t until;
};

const char *engine_asks(struct engine *e)
{
    return clock_monotonic_us() > e->registering->until ? "FUNCTION LOAD timeout" : NULL;
}

static int refuse(lua_State *L, const char *text)
{
    lua_pushstring(L, text);
    return lua_error(L);
}

static int register_function(lua_State *L)
{
    struct registering *r = engine_of(L)->registering;
    if (!r) /* a function that runs has kept it */
        return refuse(L, "redis.register_function can only be called on FUNCTION LOAD command");
    struct script_function f = library_read_arguments(L);
    f.compiled = luaL_ref(L, LUA_REGISTRYINDEX);
    const char *error = r->add(r->ctx, &f);
    if (!error)
        return 0;
    luaL_unref(L, LUA_REGISTRYINDEX, f.compiled);
    return refuse(L, error);
}

/* Instead of all globals one, `redis` or `server`, with little in it. */
static void push_surroundings(lua_State *L)
{
    lua_newtable(L);
    redis_lib_push_loading(L);
    lua_pushcfunction(L, register_function);
    lua_setfield(L, -2, "register_function");
    sandbox_refuse_unknown(L);
    sandbox_protect(L);
    lua_pushvalue(L, -1);
    lua_setfield(L, -3, "server");
    lua_setfield(L, -2, "redis");
    sandbox_refuse_unknown(L);
}

static int run_library(lua_State *L, void *ctx)
{
    push_surroundings(L);
    sandbox_restrict(L);
    lua_rawgeti(L, LUA_REGISTRYINDEX, *(int *)ctx);
    lua_call(L, 0, 0);
    return 0;
}

/* Of an error as engine_on_error makes it, or any other. */
static int push_text(lua_State *L, void *ctx)
{
    (void)ctx;
    if (lua_istable(L, 1))
        lua_getfield(L, 1, "err");
    (void)lua_tostring(L, -1);
    return 1;
}

static void write_error(struct engine *e, struct buf *ret_error)
{
    bool failed = engine_protect(e, push_text, NULL, 1) != 0 || lua_type(e->L, -1) != LUA_TSTRING;
    (void)buf_printf(ret_error, "ERR Error registering functions: %s",
                     failed ? "not enough memory" : lua_tostring(e->L, -1));
    lua_pop(e->L, 1);
}

int engine_load_library(struct engine *e, struct bytes source,
                        const char *(*add)(void *ctx, const struct script_function *), void *ctx, struct buf *ret_error)
{
    struct buf why = BUF_INIT(BUF_UNLIMITED);
    int compiled = engine_compile_as(e, "@user_function", source, &why);
    if (compiled < 0) {
        (void)buf_printf(ret_error, "ERR Error compiling function: %s", buf_cstr(&why));
        buf_done(&why);
        return compiled;
    }
    struct registering r = { add, ctx, clock_monotonic_us() + LOADING_MAX_US };
    e->registering = &r;
    engine_limit_memory(e, e->bytes + LOADING_MAX_BYTES);
    engine_watch(e, true);
    int failed = engine_protect(e, run_library, &compiled, 0);
    engine_watch(e, false);
    engine_limit_memory(e, 0);
    e->registering = NULL;
    engine_drop(e, compiled);
    if (failed)
        write_error(e, ret_error);
    else
        lua_pop(e->L, 1);
    lua_pushnil(e->L);
    sandbox_restrict(e->L);
    return failed ? -EINVAL : 0;
}

static int forget_what_scripts_have(lua_State *L, void *ctx)
{
    static const char *const names[] = { "replicate_commands", "breakpoint", "debug" };
    (void)ctx;
    lua_getglobal(L, "redis");
    sandbox_forget(L, names, sizeof(names) / sizeof(*names));
    return 0;
}

struct engine *engine_new_for_functions(const struct script_host *host)
{
    struct engine *e = engine_new(host);
    if (!e)
        return NULL;
    int failed = engine_protect(e, forget_what_scripts_have, NULL, 0);
    lua_pop(e->L, 1);
    if (!failed)
        return e;
    engine_free(e);
    return NULL;
}
