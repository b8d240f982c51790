/* Starts runs for tasks, and answers or retries the tasks when a run ends. It also holds this directory's state.
 *
 * A task that needs a key of a running transaction of this coordinator becomes its follower. All followers then share
 * the next transaction, so a hot key allows many requests per round trip.
 *
 * Only one task that needs all slots asks for its locks at a time. A participant examines every slot of every waiter
 * whenever a lock ends, so hundreds of such waiters would leave it no time for anything else. */
#pragma once

#include "server/gateway/program/task.h"
#include "server/gateway/program/program.h"
#include "server/gateway/program/reads.h"
#include "server/gateway/program/scripts.h"

struct programs {
    struct node *node;
    struct list submitted;   /* tasks */
    struct list ready;       /* runs that have yielded */
    struct list leaders;     /* runs with followers, the longest waiting first */
    struct run **by_slot;    /* the latest transaction that needs each slot; allocated on first use */
    struct list needing_all; /* tasks that need all slots and wait for `locking_all` */
    struct run *locking_all; /* the latest run that needs all slots, or NULL */
    struct stack_pool stacks, script_stacks;
    struct list stackless; /* runs that hold locks and wait for a stack */
    usec_t stackless_due;  /* when they try again */
    struct list yielding;  /* tasks that let a woken client go first */
    usec_t yielding_due;
    bool stopping;
    struct step_runner steps;
    struct reads reads;
    struct scripts scripts;
    struct program_stats stats;
};

void scheduler_submit(struct programs *, struct task *); /* It starts in programs_execute. */
/* Locks the task's local slots at once, inside the script that has written to them. */
void scheduler_submit_late(struct programs *, struct task *);
void scheduler_orphan(struct task *);   /* Its session has closed. This may free the task. */
void scheduler_note_first_key(struct run *, unsigned slot); /* of its scripts; this may fail the run */
void scheduler_run_ended(struct run *); /* frees the run */
void scheduler_lacks_stack(struct run *); /* It has not started. This may free the run. */
