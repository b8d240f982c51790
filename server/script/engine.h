/* A Lua 5.1 in which scripts run, shut off from everything but the server it is lent: no files, no clock, no globals of
 * their own, and libraries that none of them can change. What they ask of the server goes through `struct script_host`;
 * nothing here knows clients or keys.
 *
 * One script runs at a time, and none begins another. A script that is long is asked in between whether it may go on
 * (`pause`), from which others can be let run. */
#pragma once

#include "common/buf.h"
#include "common/resp/write.h"

struct engine;

enum script_repl { SCRIPT_REPL_NONE = 0, SCRIPT_REPL_AOF = 1, SCRIPT_REPL_REPLICA = 2, SCRIPT_REPL_ALL = 3 };

struct script_host {
    void *ctx;
    /* Runs a command. Its reply, of RESP version `resp`, is whole and borrowed until the next call; it is empty if it
     * would take more than `reply_max` bytes, or if `pause` is going to end the script. *ret_counted: it is an error
     * that the statistics have already. */
    struct bytes (*call)(void *ctx, int resp, size_t reply_max, int argc, struct bytes *argv, bool *ret_counted);
    bool (*may_call)(void *ctx, int argc, const struct bytes *argv, bool *ret_known); /* redis.acl_check_cmd */
    void (*set_repl)(void *ctx, int flags); /* enum script_repl */
    /* Called periodically. Returns NULL to continue, or the error (a constant) with which the script ends. */
    const char *(*pause)(void *ctx);
    int version; /* redis.REDIS_VERSION_NUM: major, minor and patch, a byte each. 0: REDIS_VERSION */
    /* Optional. Called with the engine before it runs Lua code, and with NULL afterward. In between, the host should
     * call engine_interrupt from a timer. */
    void (*watch)(void *ctx, struct engine *);
    /* Optional. Writes an equivalent source with the same line numbers, which is used instead if it compiles. */
    void (*rewrite)(struct bytes source, struct buf *ret_source);
};

struct engine *engine_new(const struct script_host *); /* NULL: no memory */
void engine_free(struct engine *);
size_t engine_memory(const struct engine *); /* bytes */
/* Frees the cached blocks and, if that is quick, the garbage. Does nothing for NULL or while a script runs. */
void engine_release_garbage(struct engine *);
void engine_release_all_garbage(struct engine *); /* likewise, however long it takes */
bool engine_set_version(struct engine *, int version); /* as script_host's; false: no memory. Not while a script runs */

/* Compiles. A number to run and drop it by, or -EINVAL and the error's text. */
int engine_compile(struct engine *, struct bytes source, struct buf *ret_error);
void engine_drop(struct engine *, int script);
void engine_drop_all(struct engine *); /* everything that engine_compile has returned */

/* ---- libraries of functions: in an engine of their own ---- */

struct engine *engine_new_for_functions(const struct script_host *); /* NULL: no memory */
struct script_function {
    struct bytes name, description; /* .p NULL: none */
    unsigned flags;                 /* enum script_flags */
    int compiled;                   /* as of engine_compile */
};
/* Runs a library's text, which can do nothing but register functions. They are told to `add` one by one, which takes
 * over the compiled one, or returns what is wrong. 0, or -EINVAL and the error for the client; `add` may have been
 * called before. */
int engine_load_library(struct engine *, struct bytes source,
                        const char *(*add)(void *ctx, const struct script_function *), void *ctx,
                        struct buf *ret_error);

/* ---- running ---- */

struct script_input {
    const char *name; /* for error texts */
    const struct bytes *keys, *args;
    int keys_n, args_n;
    bool as_arguments; /* a function's: two tables, and no globals */
    size_t memory_limit; /* bytes that the whole engine may use, and the size of the result; 0: no limit */
    size_t code_bytes;   /* the size of all compiled scripts, which is added to the limit */
    bool repeatable;     /* os.clock counts its own calls instead of CPU time, so that a second run gets the same */
};
uint64_t *engine_random_state(struct engine *); /* of math.random */
/* Runs it to its end. The result, which may be an error, is kept until engine_reply writes it. */
void engine_run(struct engine *, int script, const struct script_input *);
void engine_reply(struct engine *, struct writer *);
/* Makes the running script call `pause` as soon as possible. It is async-signal-safe on the thread of the script. */
void engine_interrupt(struct engine *);
