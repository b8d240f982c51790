/* Libraries of functions: their texts run once, to say which functions there are
 * (https://redis.io/docs/latest/develop/interact/programmability/functions-intro). Meanwhile they see nothing but
 * redis.register_function and redis.log. */
#include <errno.h>

#include "common/clock.h"
#include "server/script/flags.h"
#include "server/script/inner.h"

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

static struct bytes text_at(lua_State *L, int index)
{
    struct bytes b;
    b.p = lua_tolstring(L, index, &b.n);
    return b;
}

/* An array of names. */
static void read_flags(lua_State *L, int index, struct script_function *f)
{
    if (!lua_istable(L, index))
        refuse(L, "flags argument to redis.register_function must be a table representing function flags");
    for (int i = 1;; i++) {
        lua_rawgeti(L, index, i);
        if (lua_isnil(L, -1))
            break;
        unsigned flag = lua_type(L, -1) == LUA_TSTRING ? script_flag_of(text_at(L, -1)) : 0;
        if (!flag)
            refuse(L, "unknown flag given");
        f->flags |= flag;
        lua_pop(L, 1);
    }
    lua_pop(L, 1);
}

static struct bytes read_text(lua_State *L, int index, const char *what)
{
    if (!lua_isstring(L, index)) {
        lua_pushfstring(L, "%s argument given to redis.register_function must be a string", what);
        lua_error(L);
    }
    return text_at(L, index);
}

/* The arguments by name, in a table. What is read stays on the stack, so that its text stays where it is. */
static void read_table(lua_State *L, struct script_function *f)
{
    bool has_callback = false;
    for (lua_pushnil(L); lua_next(L, 1);) {
        if (!lua_isstring(L, -2))
            refuse(L, "named argument key given to redis.register_function is not a string");
        struct bytes key = lua_type(L, -2) == LUA_TSTRING ? text_at(L, -2) : BYTES("");
        int value = lua_gettop(L);
        if (bytes_is(key, "function_name")) {
            f->name = read_text(L, value, "function_name");
        } else if (bytes_is(key, "description")) {
            f->description = read_text(L, value, "description");
        } else if (bytes_is(key, "callback")) {
            if (!lua_isfunction(L, value))
                refuse(L, "callback argument given to redis.register_function must be a function");
            has_callback = true;
            lua_pushvalue(L, value);
            lua_replace(L, 2);
        } else if (bytes_is(key, "flags")) {
            read_flags(L, value, f);
        } else {
            refuse(L, "unknown argument given to redis.register_function");
        }
        luaL_checkstack(L, 3, "arguments");
        lua_pushvalue(L, value - 1); /* the value stays below */
    }
    if (!f->name.p)
        refuse(L, "redis.register_function must get a function name argument");
    if (!has_callback)
        refuse(L, "redis.register_function must get a callback argument");
}

static void read_pair(lua_State *L, struct script_function *f)
{
    if (!lua_isstring(L, 1))
        refuse(L, "first argument to redis.register_function must be a string");
    if (!lua_isfunction(L, 2))
        refuse(L, "second argument to redis.register_function must be a function");
    f->name = text_at(L, 1);
}

static int register_function(lua_State *L)
{
    struct registering *r = engine_of(L)->registering;
    struct script_function f = { 0 };
    int n = lua_gettop(L);
    if (!r) /* a function that runs has kept it */
        return refuse(L, "redis.register_function can only be called on FUNCTION LOAD command");
    if (n < 1 || n > 2)
        return refuse(L, "wrong number of arguments to redis.register_function");
    if (n == 1 && !lua_istable(L, 1))
        return refuse(L, "calling redis.register_function with a single argument is only applicable to Lua table "
                         "(representing named arguments).");
    if (n == 1) {
        lua_pushnil(L); /* the place of the callback */
        read_table(L, &f);
    } else {
        read_pair(L, &f);
    }
    lua_pushvalue(L, 2);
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
