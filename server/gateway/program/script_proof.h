/* Proves from its text that a script uses only the slots of its declared keys, so that it needs no further locks.
 *
 * The proof follows KEYS, ARGV and redis.call through local variables, loops and the parameters of local functions.
 * Whatever it cannot follow makes it fail, which costs only speed. */
#pragma once

#include "common/bytes.h"

enum { PROOF_ARGUMENTS = 32 };

struct script_proof {
    bool holds;                /* under the next three conditions */
    bool needs_tagged_keys;    /* It appends to a declared key, so these must have hash tags. */
    uint32_t tagged_arguments; /* Bit i means that a key begins with ARGV[i + 1], which must have a declared tag. */
    uint32_t named_commands;   /* Bit i means that ARGV[i + 1] is called, so only its first argument may be a key. */
    bool selects;              /* It may change its database. */
    bool only_reads;           /* valid even if the proof does not hold */
};

/* The source must compile. The result for a library covers all of its functions. */
struct script_proof script_prove(struct bytes source, bool is_library);
bool script_proof_allows_command(struct bytes name); /* the condition of `named_commands` */
