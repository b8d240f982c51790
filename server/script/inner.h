/* What the files of the engine share. Nobody else includes this. README.md lists the files. */
#pragma once

#include <lauxlib.h>

#include "server/script/engine.h"
#include "server/script/values.h"

enum { TEXT_MAX = 1 << 30 }; /* bytes that Lua and cjson can count without an overflow */
enum { BLOCK_STEP = 16, BLOCK_CLASSES = 40 };

/* Free blocks, in a list for each size class (allocator.c). */
struct block_cache {
    void *first[BLOCK_CLASSES];
    size_t bytes;
    unsigned next_victim;
};

struct engine {
    lua_State *L;
    struct script_host host;
    size_t bytes; /* that Lua has */
    uint64_t runs;
    uint64_t random; /* state of math.random */
    uint64_t clock_calls; /* 0 unless the run is repeatable */
    struct registering *registering; /* while a library is loaded */
    struct debugger *debugger; /* of the script that runs; NULL: none */
    int resp;     /* of replies to the script that runs: redis.setresp */
    struct buf scratch; /* of a library function, which an error may end anywhere: nothing is lost */
    int collections_owed; /* to free what a large script or a dropped one has left */
    bool collector_changed; /* A script has stopped the collector or changed its pace. */
    /* allocator.c */
    struct block_cache blocks;
    size_t element_bytes, node_bytes; /* of one slot in the array part and in the hash part of a table */
    size_t last_size;                 /* of the latest request, if it was granted within the limit; otherwise 0 */
    /* Memory, in bytes (watch.c) */
    size_t limit;      /* including `code_bytes`, or ENGINE_NO_LIMIT */
    size_t code_bytes; /* of compiled scripts, as of the last run */
    size_t live;       /* left by the last full collection, adjusted when scripts end, are compiled or are dropped */
    size_t collect_at; /* above this, a full collection is due */
    size_t check_at;   /* the lower of `collect_at` and `limit` */
    size_t debt;       /* allocated without enough work by the collector; see engine_owe */
    size_t run_debt;   /* all that the last script has added to `debt` */
    size_t result_max; /* the limit of the last script, which also applies to its reply */
    bool limit_waived; /* for code that cannot handle a failed allocation */
    bool over_limit;   /* the limit has refused an allocation of the running script */
    /* Shared with engine_interrupt, which runs in a signal handler (watch.c) */
    lua_State *volatile running; /* the current coroutine; NULL between scripts */
    const char *volatile ending; /* the error that stops the script; NULL while it may continue */
    volatile int interrupted;
    volatile ptrdiff_t work_left; /* steps of library functions until the next check */
};

static inline struct engine *engine_of(lua_State *L)
{
    void *e;
    (void)lua_getallocf(L, &e);
    return e;
}

/* ---- engine.c ---- */
/* Whatever may need memory, or call a script's metamethod, raises an error, and outside of a protected call that ends
 * the process. Pushing a constant needs none. */
enum engine_constant { /* by number in the registry, from 1 on without a gap */
    CONSTANT_ON_ERROR = 1,
    CONSTANT_RUN_TASK,
    CONSTANT_INDEX,     /* "__index" */
    CONSTANT_NO_MEMORY, /* {err = ...} */
    CONSTANT_KEYS,      /* "KEYS" */
    CONSTANT_ARGV,      /* "ARGV" */
    CONSTANT_GLOBALS,   /* the real table behind the proxy */
    CONSTANT_RUNNING,   /* keeps the coroutine `running` alive */
    CONSTANT_FIELDS,    /* names, as in enum script_field (values.h) */
    CONSTANT_LAST = CONSTANT_FIELDS + SCRIPT_FIELDS - 1,
};
static inline void engine_push_constant(lua_State *L, enum engine_constant which)
{
    lua_rawgeti(L, LUA_REGISTRYINDEX, which);
}
/* Runs the task with the `args` values on top of the stack, which it takes. Pushes its result (nil: none) and returns
 * 0, or pushes the error and returns Lua's code. */
typedef int engine_task(lua_State *, void *ctx);
int engine_protect(struct engine *, engine_task *, void *ctx, int args);
int engine_compile_as(struct engine *, const char *chunk, struct bytes source, struct buf *ret_error);
/* Returns `scratch`, empty and with room for a result, or raises an error. Lua's library builds a long string in
 * buffers of several times its size, which would break the bound on resident memory. */
struct buf *engine_scratch_for(lua_State *, size_t bytes);
void engine_push_scratch(lua_State *); /* pushes the content of `scratch` as a string, and may empty it */
int engine_on_error(lua_State *);   /* for lua_pcall: any error becomes {err, source, line} */
const char *engine_asks(struct engine *); /* library.c: why the loading of a library has to end, or NULL */

/* ---- watch.c ---- */
#define ENGINE_NO_LIMIT (SIZE_MAX / 4)
void engine_set_code_bytes(struct engine *, size_t bytes); /* takes effect with the next engine_limit_memory */
void engine_limit_memory(struct engine *, size_t limit); /* 0: no limit */
size_t engine_room(const struct engine *); /* bytes left below the limit */
void engine_collect(lua_State *);          /* runs a full garbage collection */
void engine_collect_if_due(lua_State *);
void engine_owe(struct engine *, size_t bytes);      /* The collector will catch up with so many allocated bytes. */
void engine_require_room(lua_State *, size_t bytes); /* collects garbage if necessary, or raises the limit's error */
void engine_cover_frame(lua_State *);      /* required in a hook before anything that can collect garbage */
int engine_exceed_limit(lua_State *);      /* raises the error of an allocation above the limit */
void engine_watch(struct engine *, bool on); /* turns the periodic checks, or the debugger, on or off */
void engine_watch_plainly(lua_State *);      /* replaces the debugger's hook with the periodic checks */
void engine_enter(lua_State *, int index);   /* before the coroutine at this stack position is resumed */
void engine_return(lua_State *); /* after that, and wherever an error is caught, which may come from a coroutine */
bool engine_may_continue(struct engine *);     /* asks the host; raises no error and collects no garbage */
void engine_check(lua_State *);                /* the same, but stops the script, and collects if that is due */
int engine_stop(lua_State *, const char *why); /* raises an error that the script cannot catch */

/* Accounts for work in a loop of a library function. It needs one free stack slot and may raise an error. */
static inline void engine_work(struct engine *e, lua_State *L, size_t steps)
{
    ptrdiff_t left = e->work_left - (ptrdiff_t)steps;
    e->work_left = left;
    if (__builtin_expect(left < 0, 0))
        engine_check(L);
}

/* ---- allocator.c ---- */
void *engine_reallocate(void *engine, void *p, size_t old, size_t n);
void engine_measure_tables(lua_State *); /* once, while the collector is stopped */
void engine_drop_cached_blocks(struct engine *);

/* ---- string_hash.c ---- */
bool string_hash_start(void);   /* before the first state is created; returns whether the module is in effect */
void string_hash_restore(void); /* The allocator must call it before it fails a request. */

/* ---- replacements of standard functions: installed when the libraries are open but not yet protected ---- */
void conversions_install(lua_State *);
void coroutine_lib_install(lua_State *);
void string_lib_install(lua_State *);
void table_lib_install(lua_State *);

/* ---- sandbox.c ---- */
void sandbox_open(lua_State *); /* libraries, globals; before the first script */
/* Instead of the globals only what is in the table on top, which it takes; with nil there: the globals again. Raises no
 * error. */
void sandbox_restrict(lua_State *);
void sandbox_forget(lua_State *, const char *const *names, size_t n); /* of the library on top, which it takes */
void sandbox_keep_only(lua_State *, const char *const *names);        /* in the table on top; NULL ends the names */
void sandbox_set_version(lua_State *);                                /* in the `redis` that scripts have */
void sandbox_refuse_unknown(lua_State *); /* a name that is not in the table on top is an error */
/* The value on top, a table, is replaced by one that shows the same and takes nothing. */
void sandbox_protect(lua_State *);
void sandbox_see_through(lua_State *, int index); /* Replaces a proxy with its table, which scripts must not get. */
void sandbox_check_writable(lua_State *, int index); /* raises an error for a proxy */

/* ---- guards.c ----
 * A guard takes the place of a library's C function, and runs the original in its own call frame. Errors therefore have
 * the same function name and position as without the guard. */
enum { GUARD_UPVALUE = 1, GUARD_ORIGINAL, GUARD_EXTRA }; /* its upvalues; the first is that of the original */
void guard_top(lua_State *, lua_CFunction guard);                     /* replaces the function on top */
void guard_field(lua_State *, const char *name, lua_CFunction guard); /* replaces one in the table on top */
int guard_call_original(lua_State *);
void guards_install(lua_State *); /* once the libraries are open and nothing is protected yet */
/* Compiles text: pushes the function and returns 0, or pushes the error. Compiled code is an error as well. */
int guards_load(lua_State *, struct bytes text, const char *name);

/* ---- cjson_guards.c ---- */
void cjson_guard_instance(lua_State *); /* the table on top: the library, or a result of cjson.new */

/* ---- debugger.c ---- */
void debugger_watch(lua_State *);
int debugger_breakpoint(lua_State *); /* redis.breakpoint() */
int debugger_print(lua_State *);      /* redis.debug(...) */
void debugger_failed(lua_State *, const char *text); /* redis.error_reply(text) */

/* ---- libraries: each pushes its table ---- */
void redis_lib_push(lua_State *);
void redis_lib_push_loading(lua_State *); /* what a library has while it is loaded, but for register_function */
void redis_lib_add_version(lua_State *); /* to the table on top */
int luaopen_cjson(lua_State *); /* Only Debian ships headers for these two libraries. */
int luaopen_bit(lua_State *);
int luaopen_struct(lua_State *);
int luaopen_cmsgpack(lua_State *);
