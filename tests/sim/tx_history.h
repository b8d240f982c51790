/* The data of simulated transactions across shards, and the safety properties of tests/model/gateway.pml.
 *
 * Each key that can move has two accounts in the same slot. An operation appends to an account, so a value names the
 * account's whole history. ONCE is checked at each write, and the other properties at the end of a run. */
#pragma once

#include "tests/sim/repl_node.h"

enum { MOVING_KEYS = 8, ACCOUNTS = 2 * MOVING_KEYS, OPERATIONS_MAX = 4, PROGRAMS_MAX = 64 };

static inline int account_key(int account)
{
    return account % MOVING_KEYS;
}

typedef uint32_t account_value; /* 0 is the empty history. */

enum program_kind {
    PROGRAM_PLAIN,  /* one write that is not a transaction */
    PROGRAM_BATCH,  /* one step per shard */
    PROGRAM_SCRIPT, /* one step per operation, which gets the previous reply; all keys are declared */
    PROGRAM_LATE,   /* It becomes a transaction after its first write, and locks the other slots as it goes. */
    PROGRAM_OPEN,
    PROGRAM_KINDS,
};

enum program_outcome { OUTCOME_UNKNOWN, OUTCOME_DONE, OUTCOME_REJECTED, OUTCOME_BROKEN, OUTCOME_YIELDED };

struct program {
    enum program_kind kind;
    int n, accounts[OPERATIONS_MAX];
    bool stopped;                 /* by a deadlock without a loan, so it may be partly applied */
    enum program_outcome outcome; /* as it has passed the fence */
    msec_t submitted_at, answered_at;
};

struct account_read {
    int account;
    account_value value;
    msec_t began, ended;
};

struct tx_history;

struct tx_history *tx_history_new(struct world *);
void tx_history_free(struct tx_history *);

int tx_history_add(struct tx_history *, struct program); /* returns its number, or -1 if there are enough */
struct program *tx_history_program(struct tx_history *, int number);
/* `argument` is the result of the program's previous operation, or 0. */
account_value tx_history_append(struct tx_history *, account_value, int program, int operation, account_value argument);
void tx_history_note_loan(struct tx_history *, int account);
void tx_history_read(struct tx_history *, struct account_read);              /* of an unlocked slot */
void tx_history_snapshot(struct tx_history *, const struct account_read[2]); /* the result of a read */

/* For a run in which no shard may have lost a write. Returns the number of programs that took effect. */
unsigned tx_history_check(struct tx_history *, const account_value final[ACCOUNTS]);
unsigned tx_history_check_outcomes(struct tx_history *, const account_value final[ACCOUNTS]); /* only atomicity */
