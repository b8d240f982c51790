/* Requests that span shards: multi-key commands, MULTI/EXEC and scripts. README.md explains how they run.
 *
 * Requests enter through gateway_program_handler (server/gateway/hooks.h). */
#pragma once

#include "common/buf.h"
#include "common/clock.h"

struct command_entry;
struct node;
struct programs;

struct programs *programs_new(struct node *);      /* also starts the driver of transactions */
void programs_free(struct programs *);             /* before the clients and the script cache are freed; accepts NULL */
void programs_execute(struct programs *);          /* once per event loop iteration, between commands */
usec_t programs_deadline(const struct programs *); /* when programs_execute is due, in monotonic time */

enum { SCRIPT_NAME_SIZE = 64 }; /* for a SHA-1 or a function's name */
/* Names the first script of a stored program. The name is empty if there is none. */
void program_script_name(struct node *, struct bytes program, char ret_name[static SCRIPT_NAME_SIZE]);

struct program_stats {
    uint64_t merged;          /* requests that shared their transaction with others */
    uint64_t lock_free_reads; /* read-only requests that needed no locks */
    uint64_t borrowed_bytes;  /* of the values that this node has copied for commands such as RENAME */
    uint64_t open_scripts;    /* scripts and functions that are known to use undeclared keys */
    uint64_t open_runs;       /* transactions that ran such a script */
    uint64_t contained_runs;  /* those whose script has never needed an undeclared slot */
    uint64_t stopped_scripts; /* by a deadlock, a limit, a replay that diverged or an operator */
    char last_open_script[SCRIPT_NAME_SIZE], last_escaped_script[SCRIPT_NAME_SIZE];
    struct cross_shard_stats *cross_shard_stats; /* NULL until a request has spanned shards */
    struct cross_shard_stats
        *escapes; /* a declared and an undeclared key of scripts that needed a further lock; or NULL */
};
const struct program_stats *programs_stats(const struct programs *);
void programs_count_read(struct programs *); /* A read across shards has succeeded without a program. */
/* Counts a request with these two keys in different slots, for the advice on hash tags. */
void programs_note_cross_slots(struct programs *, const struct command_entry *, struct bytes key, struct bytes other);
