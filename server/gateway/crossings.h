/* Finds the most frequent kinds of requests that span shards, and the hash tags that would keep them on one shard.
 *
 * A key consists of segments, such as "user", "17" and "cart". Requests are of one kind if they have the same command,
 * and if their keys have the same first segments and lengths. A segment that changes between requests but is always in
 * both keys identifies what the keys belong to, so it is the right hash tag. */
#pragma once

#include "common/bytes.h"

enum { CROSSING_TEXT = 112 };

enum crossing_remedy {
    CROSSING_TAG_ID,    /* The keys share an ID. */
    CROSSING_TAG_FIXED, /* They are always the same keys, so any common tag works. */
    CROSSING_UNRELATED, /* A common tag would put all such keys on one shard. */
};

/* In the texts, "*" replaces the segments that change or have digits, and "?" replaces unusual characters. */
struct crossing {
    const char *command;
    double share; /* of the recent requests that spanned shards; a lower bound */
    enum crossing_remedy remedy;
    char keys[2][CROSSING_TEXT];   /* such as "cart:*:items" */
    char tagged[2][CROSSING_TEXT]; /* such as "cart:{*}:items"; empty for CROSSING_UNRELATED */
};

struct crossings;
struct crossings *crossings_new(void);
void crossings_free(struct crossings *);
/* Counts a request with these two keys on different shards. It keeps `command`. */
void crossings_note(struct crossings *, const char *command, struct bytes key, struct bytes other);
/* Gets the kind with this rank, where 0 is the most frequent. Returns false if there are too few such requests, or
 * if the table is NULL. */
bool crossings_get(const struct crossings *, int rank, struct crossing *ret_crossing);
