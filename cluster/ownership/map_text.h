/* The ownership map as a value, and its text (docs/protocols/ownership.md#formats). Pure; trusts nothing that it reads.
 * A text describes a change to a base version, or a whole map. A shard keeps the slots that its line does not list. */
#pragma once

#include "cluster/slot_bits.h"

#define MAP_NO_LINE     UINT16_MAX
#define MAP_LINES_MAX   CLUSTER_SLOTS
#define MAP_FORCED_STEP (UINT64_C(1) << 32) /* a forced map raises the version by at least this much */

/* A place in a shard's replication stream. */
struct map_position {
    uint64_t history; /* as in cluster_repl.id; 0: none */
    int64_t offset;
};

struct map_line {
    char shard[CLUSTER_NAME + 1], master[CLUSTER_NAME + 1];
    uint64_t term; /* 0: no process has one */
    uint64_t epoch;
    struct map_position floor;
    unsigned n_slots;
};

struct ownership_map {
    uint64_t id, version;
    bool ended;                /* also if no shard has slots */
    unsigned voters, assigned; /* the numbers of shards with slots, and of slots with a shard */
    uint64_t epoch;            /* the highest config epoch */
    struct map_line *lines;
    size_t n;
    uint16_t owner[CLUSTER_SLOTS]; /* the index of a line, or MAP_NO_LINE */
};

/* Returns a new map, or NULL if the text is malformed or changes another map than `base`, which may be NULL. */
struct ownership_map *map_apply(const struct ownership_map *base, struct bytes text);
bool map_is_change(const struct ownership_map *base, struct bytes text); /* it makes a later version of `base` */
void map_free(struct ownership_map *);

const struct map_line *map_shard(const struct ownership_map *, const char *shard);   /* or NULL */
const struct map_line *map_naming(const struct ownership_map *, const char *master); /* or NULL */
static inline const struct map_line *map_owner(const struct ownership_map *m, unsigned slot)
{
    return m->owner[slot] == MAP_NO_LINE ? NULL : &m->lines[m->owner[slot]];
}

void map_write(const struct ownership_map *, struct buf *); /* the whole map */
void map_write_header(uint64_t id, uint64_t version, uint64_t base, bool ended, struct buf *);
void map_write_line(const struct map_line *, struct buf *); /* its slots may follow */
void map_write_slots(const uint8_t *slots, struct buf *);
struct bytes map_text_lines(struct bytes text); /* without the header */
