/* Scripts and functions of gateway clients.
 *
 * A script whose declared keys are on one shard runs as on the normal port, but keeps a journal of its replies. If it
 * needs another shard, it is discarded and runs again in a transaction (script_local.c). There it has an engine of its
 * own, and each redis.call is a step (script_remote.c).
 *
 * An open script may lock slots in any order, because only one runs in the cluster at a time. By default, a script that
 * can write is open unless script_proof.h shows that it needs no further locks. A script that has needed an undeclared
 * slot is also remembered as open. With "gateway-open-scripts learned", that is the only rule, so a script can need a
 * slot after a write. It is then late: its second run first gets the replies from the journal, and it becomes the open
 * script by locking slot 0. While it waits for that, the current open script may borrow its slots (tx_participant.c).
 */
#pragma once

#include "server/gateway/program/program.h"
#include "server/gateway/program/run.h"
#include "server/gateway/program/script_proof.h"

#define SCRIPT_STOPPED "The script was stopped, and its earlier writes remain: "

enum { IDLE_ENGINES_MAX = 32, EXAMINED_SCRIPTS = 2048 };

struct script_call;

struct open_script {
    uint64_t fingerprint;
    /* A script cannot fail after its first write, so it can exceed maxmemory on a shard that it has not declared. Its
     * next runs then declare this slot, until that shard has room again. Otherwise this is -1. */
    int full_slot;
};

struct scripts {
    struct open_script *open; /* a hash table; allocated on first use */
    struct scripting *idle[IDLE_ENGINES_MAX];
    unsigned idle_n;
    struct examined_script {
        uint64_t fingerprint;
        struct script_proof proof;
    } *examined; /* a hash table that is emptied when it is half full; allocated on first use */
    unsigned examined_n;
};
void scripts_free_all(struct scripts *);

/* Finds the text of the script or of the function's library. Returns false if the command's handler would fail before
 * it runs anything. The text is valid until the next command. */
bool scripts_find_source(struct node *, const struct instruction *, struct bytes *ret_source);
uint64_t scripts_fingerprint(const struct instruction *, struct bytes source); /* never 0 */
void scripts_name(const struct instruction *, char ret_name[static SCRIPT_NAME_SIZE]);
bool scripts_is_open(struct programs *, const struct instruction *, struct bytes source, bool in_transaction);
/* Whether it can lock its declared keys instead of their slots, because it uses no others. */
bool scripts_locks_keys(struct programs *, const struct instruction *, struct bytes source);
/* These results are valid until the next script is marked. */
struct open_script *scripts_find_open(const struct scripts *, uint64_t fingerprint); /* or NULL */
struct open_script *scripts_mark_open(struct programs *, const struct instruction *, struct bytes source);

/* A journal is the state of math.random, the time, the hash of all calls including the one that needed another shard,
 * and then the replies. */
uint64_t scripts_hash_call(uint64_t hash, const struct script_call *);
struct bytes scripts_reject(const struct script_call *); /* the error for a command that the gateway rejects */

void scripts_run_locally(struct call *, const struct instruction *);
/* On the fiber of a run. If `source` is empty, a step looks it up. Returns the reply, which is in the arena. */
struct bytes scripts_run(struct run *, const struct instruction *, struct bytes source);
