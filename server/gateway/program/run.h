/* A run: one attempt to execute a program, either as a transaction or as a lock-free read.
 *
 * The program runs on a fiber. It queues operations for shards, and run_flush sends them as one step per shard and
 * waits. Commands flush only if they need a reply to continue, so MSET and most MULTIs take a single round.
 *
 * After a run has failed, all functions return at once and every reply is an error. The program then simply runs to its
 * end, and its result is discarded. */
#pragma once

#include "cluster/gateway/tx_program.h"
#include "common/list.h"
#include "server/gateway/program/step.h"
#include "server/gateway/tokens.h"

enum { RUN_COORDINATOR = 0 }; /* the shard of commands without keys */

enum run_outcome {
    RUN_OK,
    RUN_CONFLICT,  /* A lock-free read has to be repeated. */
    RUN_TOO_LARGE, /* The replies to a lock-free read exceed the limits of its client. */
    RUN_REOPEN,    /* Nothing has been written, and the task has to run again as an open script. */
    RUN_ELSEWHERE, /* Nothing has been written, and the task has to run again on the owner of `first_slot`. */
    RUN_STOPPED,   /* `error` is the reply. */
    RUN_LOST,      /* The outcome is unknown. */
};

struct stack_pool {
    struct run_stack *idle;
    unsigned idle_n, busy_n;
};

struct run_shard {
    struct buf step;
    struct buf targets;          /* for each queued operation, the struct bytes * that gets its reply */
    struct step_context context; /* the last one in `step` */
};

struct run {
    struct programs *programs;
    struct node *node;
    struct list tasks;     /* empty in a recovery */
    struct tx *tx;         /* NULL for a lock-free read, and once the transaction has failed */
    struct reading *reads; /* only for a lock-free read */
    struct buf program;    /* empty once the transaction has a copy */
    enum run_outcome outcome;
    struct buf error;

    /* The program's state. */
    unsigned version; /* see PROGRAM_VERSION */
    struct arena arena;
    struct step_context context;
    unsigned flags;         /* enum task_flags of the current task */
    struct bytes journal;   /* of the current task */
    struct bytes pending_error; /* see TASK_HAS_PENDING_ERROR */
    size_t script_reply_max;
    bool has_written;
    bool has_used_key; /* in a script */
    unsigned first_slot;
    bool has_strayed; /* see gateway_session_strayed */
    uint64_t scripts_begun;
    uint64_t scan_cursor, scan_count; /* the result and the COUNT of the latest SCAN */
    size_t borrowed_bytes;    /* of the current task */
    struct buf messages;      /* the operations that are postponed (postponed.h) */
    bool postpones;
    struct buf deferred_checks; /* of databases, for the shard of slot 0 (script_remote.c) */
    int missing_db;             /* the lowest one that has failed such a check, or 0 */
    unsigned admitted_shards; /* The shards below this number have checked their gates. */
    struct run_shard *shards;
    unsigned shards_n;
    size_t queued_bytes; /* of their steps */
    struct run_stack *stack;

    /* The scheduler's state. */
    bool is_locking; /* Its transaction can still be canceled. */
    struct buf slots;
    struct list followers;       /* tasks that wait for one of its slots, to be merged when it ends */
    struct list_node in_leaders; /* while it has followers */
    usec_t followed_until;       /* when they stop waiting */
    struct list_node in_ready;   /* while it has yielded or waits for a stack */
};

static inline bool reply_has_code(struct bytes reply, const char *code)
{
    return token_is_error(reply) && reply.n > strlen(code) && memcmp(reply.p + 1, code, strlen(code)) == 0;
}

/* ---- from outside the fiber ---- */
struct run *run_new(struct programs *);
void run_free(struct run *);
void run_resume(struct run *); /* Starts or continues the program, and calls scheduler_run_ended at its end. */
void run_free_stacks(struct programs *);

void run_report_progress(struct run *);        /* restarts gateway-timeout for its tasks */
void run_fail(struct run *, enum run_outcome); /* Only the first failure counts. */
/* Hands out the replies to the step of this shard, without a copy. Returns false if they are incomplete. */
bool run_take_replies(struct run *, unsigned shard, struct bytes replies);

/* ---- from the program ---- */
unsigned run_shard_of(struct run *, unsigned slot); /* The slot must be declared or locked. */
/* Queues an operation. The next flush stores its reply, which is in the arena, unless `ret_reply` is NULL. */
void run_queue(struct run *, unsigned shard, enum op_kind, int argc, const struct bytes *argv, struct bytes data,
               struct bytes *ret_reply);
/* The same for an operation that needs no command. */
void run_queue_data(struct run *, unsigned shard, enum op_kind, struct bytes data, struct bytes *ret_reply);
void run_flush(struct run *);
void run_flush_if_large(struct run *); /* Steps are copied several times on their way, so they must stay small. */
void run_flush_last(struct run *); /* also unlocks the shards, or confirms the reads */
struct bytes run_ask(struct run *, unsigned shard, enum op_kind, const struct instruction *); /* queues and flushes */
enum pattern_reach run_patterns(const struct run *, const struct instruction *); /* Version 1 rejects them. */
bool run_has_locks(const struct run *, const struct instruction *);
void run_lock(struct run *, const struct instruction *, size_t instructions_n);
void run_wait(struct run *);  /* until the next run_resume */
void run_drop_replies(struct run *); /* and the rest of the arena, at the end of the program */
void run_yield(struct run *); /* until the next event loop iteration */
