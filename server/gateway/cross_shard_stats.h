/* Finds the most frequent kinds of requests that span shards, and the hash tags that would keep them on one shard.
 *
 * A key consists of segments, such as "user", "17" and "cart". Requests are of one kind if they have the same command,
 * and if their keys have the same first segments and lengths. A segment that changes between requests but is always in
 * both keys identifies what the keys belong to, so it is the right hash tag. */
#pragma once

#include "common/bytes.h"

enum { CROSS_SHARD_TEXT = 112 };

enum cross_shard_remedy {
    CROSS_SHARD_TAG_ID,    /* The keys share an ID. */
    CROSS_SHARD_TAG_FIXED, /* They are always the same keys, so any common tag works. */
    CROSS_SHARD_UNRELATED, /* A common tag would put all such keys on one shard. */
};

/* In the texts, "*" replaces the segments that change or have digits, and "?" replaces unusual characters. */
struct cross_shard_kind {
    const char *command;
    double share; /* of the recent requests that spanned shards; a lower bound */
    enum cross_shard_remedy remedy;
    char keys[2][CROSS_SHARD_TEXT];   /* such as "cart:*:items" */
    char tagged[2][CROSS_SHARD_TEXT]; /* such as "cart:{*}:items"; empty for CROSS_SHARD_UNRELATED */
};

struct cross_shard_stats;
struct cross_shard_stats *cross_shard_stats_new(void);
void cross_shard_stats_free(struct cross_shard_stats *);
/* Counts a request with these two keys on different shards. It keeps `command`. */
void cross_shard_stats_note(struct cross_shard_stats *, const char *command, struct bytes key, struct bytes other);
/* Gets the kind with this rank, where 0 is the most frequent. Returns false if there are too few such requests, or
 * if the table is NULL. */
bool cross_shard_stats_get(const struct cross_shard_stats *, int rank, struct cross_shard_kind *ret_cross_shard);
