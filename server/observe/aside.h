/* Work that a thread does for an owner who may go before it is done: whoever is last frees what both use. */
#pragma once

#include <stdatomic.h>
#include <stdbool.h>

enum aside { ASIDE_RUNS, ASIDE_DONE, ASIDE_LEFT /* by its owner */ };

static inline bool aside_is_done(atomic_int *state)
{
    return atomic_load_explicit(state, memory_order_acquire) == ASIDE_DONE;
}

/* The thread says ASIDE_DONE, the owner who goes ASIDE_LEFT. True: the other one has ended, so free it. */
static inline bool aside_ends(atomic_int *state, enum aside how)
{
    return atomic_exchange_explicit(state, how, memory_order_acq_rel) != ASIDE_RUNS;
}
