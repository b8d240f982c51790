/* The cluster's record of defaults: settings that apply to every node whose configuration does not mention them. */
#pragma once

#include "cluster/cluster.h"

enum {
    DEFAULTS_STRONG = 1,
    DEFAULTS_SYNC_TRANSACTIONS = 2,
    DEFAULTS_APPENDONLY = 4,
    DEFAULTS_KNOWN = 7,
};

unsigned cluster_defaults(const struct cluster *);
void cluster_restore_defaults(struct cluster *, unsigned record); /* between cluster_load and the first step */
bool cluster_was_strong(const struct cluster *); /* nodes.conf names a shard in strong mode. */

/* The name of a bit in CLUSTER DEFAULTS. */
static inline const char *defaults_word(unsigned bit)
{
    return bit == DEFAULTS_STRONG ? "strong" : bit == DEFAULTS_APPENDONLY ? "appendonly" : "sync-transactions";
}

/* Returns 0 if the word is unknown. */
static inline unsigned defaults_bit(struct bytes word)
{
    for (unsigned bit = 1; bit & DEFAULTS_KNOWN; bit <<= 1)
        if (bytes_is(word, defaults_word(bit)))
            return bit;
    return 0;
}
