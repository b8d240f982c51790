/* See engine.h. */
#include "server/script/engine.h"

#include <errno.h>

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "server/script/inner.h"
#include "server/script/values.h"

static int on_panic(lua_State *L)
{
    (void)L;
    PANIC("Lua error outside a script");
    return 0;
}

/* ---- protected calls ---- */

struct task {
    engine_task *run;
    void *ctx;
};

static int run_task(lua_State *L)
{
    const struct task *t = lua_touserdata(L, 1);
    lua_remove(L, 1);
    return t->run(L, t->ctx);
}

int engine_protect(struct engine *e, engine_task *run, void *ctx, int args)
{
    lua_State *L = e->L;
    struct task t = { run, ctx };
    int at = lua_gettop(L) - args + 1;
    engine_push_constant(L, CONSTANT_ON_ERROR);
    engine_push_constant(L, CONSTANT_RUN_TASK);
    lua_pushlightuserdata(L, &t);
    for (int i = 0; i < args; i++) {
        lua_pushvalue(L, at);
        lua_remove(L, at);
    }
    int failed = lua_pcall(L, args + 1, 1, at);
    lua_remove(L, at);
    if (failed)
        engine_return(L);
    return failed;
}

static int collect(lua_State *L, void *ctx)
{
    (void)ctx;
    engine_collect(L);
    return 0;
}

/* Frees what the last script left, so that there is memory to say what happened. */
static void collect_garbage(struct engine *e)
{
    (void)engine_protect(e, collect, NULL, 0);
    lua_pop(e->L, 1);
}

void engine_release_all_garbage(struct engine *e)
{
    if (!e || e->running)
        return;
    collect_garbage(e);
    engine_drop_cached_blocks(e);
}

void engine_release_garbage(struct engine *e)
{
    enum { COLLECTED_MAX = 2 * 1024 * 1024 }; /* A full collection of this much takes up to about a millisecond. */
    if (!e || e->running)
        return;
    if (e->bytes <= COLLECTED_MAX)
        collect_garbage(e);
    engine_drop_cached_blocks(e);
}

/* ---- life ---- */

static void make_name(lua_State *L, enum engine_constant which, const char *text)
{
    lua_pushstring(L, text);
    lua_rawseti(L, LUA_REGISTRYINDEX, which);
}

/* The numbers of luaL_ref follow those of the constants. */
static void make_constants(lua_State *L)
{
    lua_pushcfunction(L, engine_on_error);
    lua_rawseti(L, LUA_REGISTRYINDEX, CONSTANT_ON_ERROR);
    lua_pushcfunction(L, run_task);
    lua_rawseti(L, LUA_REGISTRYINDEX, CONSTANT_RUN_TASK);
    lua_pushliteral(L, "__index");
    lua_rawseti(L, LUA_REGISTRYINDEX, CONSTANT_INDEX);
    lua_createtable(L, 0, 1);
    lua_pushliteral(L, "ERR not enough memory");
    lua_setfield(L, -2, "err");
    lua_rawseti(L, LUA_REGISTRYINDEX, CONSTANT_NO_MEMORY);
    make_name(L, CONSTANT_KEYS, "KEYS");
    make_name(L, CONSTANT_ARGV, "ARGV");
    lua_pushvalue(L, LUA_GLOBALSINDEX);
    lua_rawseti(L, LUA_REGISTRYINDEX, CONSTANT_GLOBALS);
    lua_pushthread(L);
    lua_rawseti(L, LUA_REGISTRYINDEX, CONSTANT_RUNNING);
    for (int i = 0; i < SCRIPT_FIELDS; i++)
        make_name(L, CONSTANT_FIELDS + i, script_field_names[i]);
    lua_pushinteger(L, 0);
    lua_rawseti(L, LUA_REGISTRYINDEX, 0); /* luaL_unref writes here, and must not need memory */
}

static int open_engine(lua_State *L)
{
    lua_gc(L, LUA_GCSTOP, 0); /* closing in the middle of a collection is not safe */
    engine_measure_tables(L);
    lua_settop(L, 0);
    make_constants(L);
    sandbox_open(L);
    lua_gc(L, LUA_GCRESTART, 0);
    return 0;
}

struct engine *engine_new(const struct script_host *host)
{
    struct engine *e = mem_zalloc(sizeof(*e));
    e->host = *host;
    e->scratch = BUF_INIT(BUF_UNLIMITED);
    engine_limit_memory(e, 0);
    (void)string_hash_start();
    e->L = lua_newstate(engine_reallocate, e);
    if (e->L)
        lua_atpanic(e->L, on_panic);
    if (e->L && lua_cpcall(e->L, open_engine, e) == 0)
        return e;
    if (e->L)
        lua_close(e->L);
    engine_drop_cached_blocks(e);
    mem_free(e);
    return NULL;
}

void engine_free(struct engine *e)
{
    if (!e)
        return;
    collect_garbage(e); /* closing in the middle of a collection is not safe */
    lua_close(e->L);
    engine_drop_cached_blocks(e);
    buf_done(&e->scratch);
    mem_free(e);
}

static int change_version(lua_State *L, void *ctx)
{
    (void)ctx;
    sandbox_set_version(L);
    return 0;
}

bool engine_set_version(struct engine *e, int version)
{
    e->host.version = version;
    int failed = engine_protect(e, change_version, NULL, 0);
    lua_pop(e->L, 1);
    return failed == 0;
}

size_t engine_memory(const struct engine *e)
{
    return e->bytes;
}

/* ---- compiling ---- */

struct source {
    struct bytes text;
    const char *chunk;
};

/* Returns the number of the compiled one, or the error as a text. */
static int compile(lua_State *L, void *ctx)
{
    const struct source *s = ctx;
    if (guards_load(L, s->text, s->chunk) == 0)
        lua_pushinteger(L, luaL_ref(L, LUA_REGISTRYINDEX));
    return 1;
}

static int compile_source(struct engine *e, const char *chunk, struct bytes source, struct buf *ret_error)
{
    lua_State *L = e->L;
    struct source s = { source, chunk };
    int failed = engine_protect(e, compile, &s, 0), compiled = -EINVAL;
    if (!failed && lua_type(L, -1) == LUA_TNUMBER)
        compiled = (int)lua_tointeger(L, -1);
    else
        (void)buf_append_str(ret_error, failed ? "not enough memory" : lua_tostring(L, -1));
    lua_pop(L, 1);
    return compiled;
}

int engine_compile_as(struct engine *e, const char *chunk, struct bytes source, struct buf *ret_error)
{
    int compiled = -EINVAL;
    if (e->host.rewrite && source.n) {
        struct buf rewritten = BUF_INIT(BUF_UNLIMITED), ignored = BUF_INIT(BUF_UNLIMITED);
        e->host.rewrite(source, &rewritten);
        compiled = compile_source(e, chunk, buf_bytes(&rewritten), &ignored);
        buf_done(&rewritten);
        buf_done(&ignored);
    }
    return compiled < 0 ? compile_source(e, chunk, source, ret_error) : compiled;
}

int engine_compile(struct engine *e, struct bytes source, struct buf *ret_error)
{
    return engine_compile_as(e, "@user_script", source, ret_error);
}

enum { COLLECTIONS_TO_FREE = 2 }; /* one that is in progress may have marked the garbage already */

void engine_drop(struct engine *e, int script)
{
    e->collections_owed = COLLECTIONS_TO_FREE;
    luaL_unref(e->L, LUA_REGISTRYINDEX, script);
}

/* The registry has no holes, because luaL_unref links the unused numbers into a list that starts at element 0. */
void engine_drop_all(struct engine *e)
{
    lua_State *L = e->L;
    e->collections_owed = COLLECTIONS_TO_FREE;
    for (int i = (int)lua_objlen(L, LUA_REGISTRYINDEX); i > CONSTANT_LAST; i--) {
        lua_pushnil(L);
        lua_rawseti(L, LUA_REGISTRYINDEX, i);
    }
    lua_pushinteger(L, 0);
    lua_rawseti(L, LUA_REGISTRYINDEX, 0);
}

/* ---- running ---- */

/* Where the error came from: the innermost function that is the script's. */
static void note_place(lua_State *L)
{
    lua_Debug at;
    for (int level = 1; lua_getstack(L, level, &at); level++) {
        lua_getinfo(L, "Sl", &at);
        if (at.what[0] == 'C')
            continue;
        lua_pushstring(L, at.source);
        lua_setfield(L, -2, "source");
        lua_pushinteger(L, at.currentline);
        lua_setfield(L, -2, "line");
        return;
    }
}

/* Any error becomes a table with `err`, and where it was. */
int engine_on_error(lua_State *L)
{
    engine_return(L);
    lua_settop(L, 1);
    if (lua_istable(L, 1)) {
        lua_getfield(L, 1, "err");
        if (lua_isstring(L, -1)) {
            lua_pop(L, 1);
            note_place(L);
            return 1;
        }
        lua_pop(L, 1);
    }
    const char *text = lua_isstring(L, 1) ? lua_tostring(L, 1) : luaL_typename(L, 1);
    if (lua_isboolean(L, 1))
        text = lua_toboolean(L, 1) ? "true" : "false";
    lua_createtable(L, 0, 3);
    lua_pushfstring(L, "ERR %s", text);
    lua_setfield(L, -2, "err");
    note_place(L);
    return 1;
}

static void push_texts(lua_State *L, const struct bytes *texts, int n)
{
    lua_createtable(L, n, 0);
    for (int i = 0; i < n; i++) {
        lua_pushlstring(L, texts[i].p, texts[i].n);
        lua_rawseti(L, -2, i + 1);
    }
}

static void set_global(lua_State *L, enum engine_constant name, int index)
{
    engine_push_constant(L, CONSTANT_GLOBALS);
    engine_push_constant(L, name);
    lua_pushvalue(L, index);
    lua_rawset(L, -3);
    lua_pop(L, 1);
}

struct run {
    int script;
    const struct script_input *in;
    size_t live_before; /* the engine's `live` without any data of this run */
};

static int run_script(lua_State *L, void *ctx)
{
    struct run *r = ctx;
    struct engine *e = engine_of(L);
    if (e->bytes > e->check_at) /* earlier scripts may have left garbage */
        engine_collect(L);
    engine_collect_if_due(L);
    r->live_before = e->live;
    lua_rawgeti(L, LUA_REGISTRYINDEX, r->script);
    push_texts(L, r->in->keys, r->in->keys_n);
    push_texts(L, r->in->args, r->in->args_n);
    if (r->in->as_arguments) {
        lua_call(L, 2, 1);
        return 1;
    }
    set_global(L, CONSTANT_KEYS, 2);
    set_global(L, CONSTANT_ARGV, 3);
    lua_pop(L, 2);
    lua_call(L, 0, 1);
    return 1;
}

/* {err, source, line} to {err} with the place in its text. */
static int finish_error(lua_State *L, void *ctx)
{
    const char *name = ctx;
    if (!lua_istable(L, -1)) { /* no memory for more than its text */
        lua_createtable(L, 0, 1);
        lua_pushfstring(L, "ERR %s", lua_isstring(L, -2) ? lua_tostring(L, -2) : "error");
        lua_setfield(L, -2, "err");
        lua_remove(L, -2);
    }
    lua_getfield(L, -1, "err");
    lua_getfield(L, -2, "source");
    lua_getfield(L, -3, "line");
    if (lua_isstring(L, -2))
        lua_pushfstring(L, "%s script: %s, on %s:%d.", lua_tostring(L, -3), name, lua_tostring(L, -2),
                        (int)lua_tointeger(L, -1));
    else
        lua_pushfstring(L, "%s script: %s", lua_tostring(L, -3), name);
    lua_setfield(L, -5, "err");
    lua_pop(L, 3);
    return 1;
}

static int push_text(lua_State *L, void *text)
{
    lua_pushstring(L, text);
    return 1;
}

/* Replaces the error on top. The new one is a string, so finish_error cannot run any code of the script for it. */
static void replace_error(struct engine *e, const char *text)
{
    lua_pop(e->L, 1);
    (void)engine_protect(e, push_text, (void *)text, 0);
}

struct buf *engine_scratch_for(lua_State *L, size_t bytes)
{
    struct buf *scratch = &engine_of(L)->scratch;
    engine_require_room(L, bytes);
    buf_clear(scratch);
    if (bytes < scratch->cap)
        return scratch;
    buf_done(scratch);
    scratch->p = mem_try_alloc_value(bytes + 1); /* The stored value can then reuse its pages. */
    if (!scratch->p)
        luaL_error(L, "not enough memory");
    scratch->cap = bytes + 1;
    return scratch;
}

/* A large buffer is freed at once, so that the command that stores the string can use its memory. */
void engine_push_scratch(lua_State *L)
{
    enum { REUSED_MAX = 256 * 1024 };
    struct buf *scratch = &engine_of(L)->scratch;
    lua_pushlstring(L, scratch->p, scratch->n);
    if (scratch->cap > REUSED_MAX)
        buf_done(scratch);
}

static void end_run(struct engine *e)
{
    enum { SCRATCH_KEPT = 64 * 1024 };
    engine_watch(e, false);
    engine_limit_memory(e, 0);
    if (e->scratch.cap > SCRATCH_KEPT)
        buf_done(&e->scratch);
}

/* The script's error is on top. Reading it may run metamethods, so the script still counts as running at first. */
static void end_failed_run(struct engine *e, int failed, const char *name)
{
    if (failed != LUA_ERRMEM)
        failed = engine_protect(e, finish_error, (void *)name, 1);
    const char *ending = e->ending;
    end_run(e);
    if (failed == LUA_ERRMEM || e->over_limit)
        collect_garbage(e);
    if (!failed)
        return;
    const char *cause = e->over_limit ? "not enough memory: lua-memory-limit exceeded." : "not enough memory";
    replace_error(e, ending ? ending : cause);
    if (engine_protect(e, finish_error, (void *)name, 1) != 0) {
        lua_pop(e->L, 1);
        engine_push_constant(e->L, CONSTANT_NO_MEMORY);
    }
}

uint64_t *engine_random_state(struct engine *e)
{
    return &e->random;
}

void engine_run(struct engine *e, int script, const struct script_input *in)
{
    ASSERT(lua_gettop(e->L) == 0);
    e->resp = 2;
    e->run_debt = 0;
    e->clock_calls = in->repeatable;
    e->over_limit = e->limit_waived = false;
    engine_set_code_bytes(e, in->code_bytes);
    engine_limit_memory(e, in->memory_limit);
    e->result_max = e->limit;
    engine_watch(e, true);
    enum { LARGE = 64 * 1024 };
    struct run r = { script, in, e->live };
    size_t before = e->bytes;
    int failed = engine_protect(e, run_script, &r, 0);
    if (e->live > r.live_before) /* what the script was using is garbage now */
        e->live = r.live_before;
    if (e->bytes > before + LARGE)
        e->collections_owed = COLLECTIONS_TO_FREE;
    if (failed)
        end_failed_run(e, failed, in->name);
    else
        end_run(e);
}

static int collect_some(lua_State *L, void *ctx)
{
    enum { STEP = 50 };
    (void)ctx;
    if (lua_gc(L, LUA_GCSTEP, STEP) && engine_of(L)->collections_owed)
        engine_of(L)->collections_owed--;
    return 0;
}

static int free_last_run(lua_State *L, void *ctx)
{
    (void)ctx;
    lua_pushnil(L);
    set_global(L, CONSTANT_ARGV, 1);
    engine_collect(L);
    return 0;
}

void engine_reply(struct engine *e, struct writer *w)
{
    ASSERT(lua_gettop(e->L) == 1);
    script_write_value(e, w, e->resp == 3);
    /* A full cache has no room for the large strings of two scripts. The work is in proportion to their size. */
    enum { RUN_DEBT_MAX = 256 * 1024, RUN_DEBT_SHARE = 4 };
    if (e->run_debt > RUN_DEBT_MAX + e->bytes / RUN_DEBT_SHARE) {
        (void)engine_protect(e, free_last_run, NULL, 0);
        lua_pop(e->L, 1);
    }
    /* Lua collects when its memory has doubled; this is for what a large script left to many small ones. */
    enum { RUNS_PER_STEP = 64 };
    if (++e->runs % RUNS_PER_STEP == 0 && (e->collections_owed || e->collector_changed)) {
        (void)engine_protect(e, collect_some, NULL, 0);
        lua_pop(e->L, 1);
    }
}
