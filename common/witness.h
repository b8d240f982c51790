/* The witness of strong mode: a tie-breaker between two members of a shard that cannot reach each other.
 *
 * Before a member continues without another one, it asks the witnesses about the pair of their incarnation IDs. A
 * witness names the incarnation that asked first about that pair, and always gives the same answer. Two majorities
 * share a witness, so two members can never remove each other.
 *
 * Its answers are tied to a random witness ID, which it saves together with its votes. Whenever it may have forgotten a
 * vote, because its file is missing or its table is full, it has a new ID and ignores questions for the old one.
 *
 * The three messages are lines of text. Each ID is 16 hexadecimal digits and is never 0. The lines contain no commas,
 * so other Sentinel implementations skip them on the hello channel.
 *
 *     strong:here:<witness>                     the witness announces its ID
 *     strong:ask:<witness>:<own>:<other>        a member asks to continue without the other member
 *     strong:says:<witness>:<winner>:<loser>    the answer
 *
 * Nothing here does I/O or reads a clock. */
#pragma once

#include "common/buf.h"
#include "common/prng.h"

enum {
    WITNESS_PAIRS_MAX = 100000,
    WITNESS_LINE_MAX = 64, /* the longest line, with its NUL */
};

enum witness_kind { WITNESS_HERE, WITNESS_ASK, WITNESS_SAYS };

struct witness_line {
    enum witness_kind kind;
    uint64_t witness;
    uint64_t first;  /* ASK: the incarnation that asks. SAYS: the winner. HERE: 0. */
    uint64_t second; /* ASK: the other incarnation. SAYS: the loser. HERE: 0. */
};

/* Returns false, and leaves *ret unchanged, unless the whole text is one valid line. */
bool witness_line_parse(struct bytes, struct witness_line *ret);
/* Writes the line and a NUL, and returns the length without the NUL. */
size_t witness_line_format(const struct witness_line *, char text[WITNESS_LINE_MAX]);

/* The shard that a group of servers has founded. A Sentinel uses it to veto a second founding. */
struct witness_shard {
    uint64_t group; /* a hash that the caller chooses */
    uint64_t id;    /* 0 = none */
    uint64_t number; /* a membership number since the last REPLICATION FORCE */
};

struct witness {
    uint64_t id;  /* Callers may read this field and the next; the others are private. */
    bool unsaved; /* The driver must save witness_format and then call witness_saved. */
    bool in_use;
    bool on_disk; /* A restart would bring this ID back. */
    struct witness_shard *shards;
    size_t shards_n;
    struct prng prng;
    struct witness_pair *pairs; /* allocated at the first question */
    size_t n, capacity;
};

/* The seed must be different at every start of a process, because the ID is derived from it. */
void witness_init(struct witness *, uint64_t seed);
void witness_done(struct witness *);

struct witness_line witness_here(const struct witness *);

/* Decides a question. Returns false if the line is not an ASK, or if the vote must be saved first; members repeat their
 * questions. Otherwise *ret is the line to send back: SAYS, or HERE if the question was addressed to another ID, so
 * that the member learns the current one. A transport that delivers every question to all witnesses should compare
 * `ask->witness` with the ID first. */
bool witness_answer(struct witness *, const struct witness_line *ask, struct witness_line *ret);

struct witness_shard witness_recall(const struct witness *, uint64_t group);
void witness_remember(struct witness *, struct witness_shard); /* An ID of 0 forgets the group. */

/* ---- the witness file (docs/protocols/strong.md) ---- */

enum witness_save {
    WITNESS_SAVED,
    WITNESS_NOT_SAVED, /* The save failed, and no file can bring this ID back. */
    WITNESS_OUTDATED,  /* The save failed, and a file may have this ID without all of its votes. */
};

/* Call when a shard may list this witness. Until then it needs no file. */
void witness_use(struct witness *);
void witness_format(const struct witness *, struct buf *);
void witness_saved(struct witness *, enum witness_save);
/* Restores a new witness. A `copied` file may lack votes, so only its shards are used. Returns false, and changes
 * nothing, if the text is damaged. */
bool witness_restore(struct witness *, struct bytes text, bool copied);
