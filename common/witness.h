/* The witness of strong mode: a tie-breaker between two members of a shard that cannot reach each other.
 *
 * Before a member continues without another one, it asks the witnesses about the pair of their incarnation IDs. A
 * witness names the incarnation that asked first about that pair, and always gives the same answer. Two majorities
 * share a witness, so two members can never remove each other.
 *
 * A witness needs no disk, no clock and no knowledge of shards. Its answers are tied to a random witness ID. Whenever
 * it forgets them, after a restart or when the table is full, it has a new ID and ignores questions for the old one.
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

#include "common/bytes.h"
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

struct witness {
    uint64_t id; /* callers may read it; the other fields are private */
    struct prng prng;
    struct witness_pair *pairs; /* allocated at the first question */
    size_t n, capacity;
};

/* The seed must be different at every start of a process, because the ID is derived from it. */
void witness_init(struct witness *, uint64_t seed);
void witness_done(struct witness *);

struct witness_line witness_here(const struct witness *);

/* Decides a question. Returns false if the line is not an ASK. Otherwise *ret is the line to send back: SAYS, or HERE
 * if the question was addressed to another ID, so that the member learns the current one. A transport that delivers
 * every question to all witnesses should compare `ask->witness` with the ID first. */
bool witness_answer(struct witness *, const struct witness_line *ask, struct witness_line *ret);
