/* One command of a program, with the positions and slots of its keys. */
#pragma once

#include "server/base/command.h"
#include "server/gateway/program/codec.h"

struct instruction_key {
    int index;      /* in argv */
    unsigned flags; /* enum key_flags */
    uint16_t slot;
};

struct instruction {
    struct command_entry *cmd;
    int argc;
    struct bytes *argv;
    int keys_n; /* also 0 if the arguments are invalid, which the handler reports */
    struct instruction_key *keys;
};

/* The result borrows the arguments, and its keys are in the arena. */
struct instruction instruction_of(struct arena *, const struct command_entry *, int argc, const struct bytes *argv);
/* Reads a list of strings. Returns false unless they are a supported command with a valid number of arguments. */
bool instruction_decode(struct decoder *, struct arena *, struct instruction *ret);

static inline struct bytes instruction_key(const struct instruction *in, int i)
{
    return in->argv[in->keys[i].index];
}

bool instruction_is_supported(const struct command_entry *);
bool instruction_crosses_slots(const struct instruction *);
bool instruction_may_remove(const struct instruction *); /* It can take data that a blocked client is waiting for. */
/* Which keys the BY and GET options of SORT can name. */
enum pattern_reach { PATTERNS_NONE, PATTERNS_OWN_SLOT, PATTERNS_ANY_SLOT };
enum pattern_reach instruction_patterns(const struct command_entry *, int argc, const struct bytes *argv);
/* Such a SORT with patterns runs as SORT_RO, and so without locks. */
bool instruction_sorts_without_store(const struct command_entry *, int argc, const struct bytes *argv);
bool instruction_needs_all_shards(const struct command_entry *);
bool instruction_only_reads(const struct command_entry *);     /* It can be repeated or discarded without a trace. */
bool instruction_needs_no_locks(const struct command_entry *); /* It can be part of a read with claims.h. */
