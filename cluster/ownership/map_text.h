/* The ownership map as a value, and its text (docs/protocols/ownership.md#formats). Pure; trusts nothing that it reads.
 * A text describes a change to a base version, or a whole map. A shard keeps the slots that its line does not list. */
#pragma once

#include "cluster/slot_bits.h"

#define MAP_NO_LINE     UINT16_MAX
#define MAP_LINES_MAX   CLUSTER_SLOTS
#define MAP_FORCED_STEP (UINT64_C(1) << 32) /* a forced map raises the version by at least this much */

enum { MAP_SEATS_MAX = 2, MAP_SEATED_VOTERS_MAX = 5 };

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
    unsigned masters, n_seats; /* the numbers of shards with slots, and of other voters */
    unsigned voters, assigned; /* the sum of those; the number of slots with a shard */
    uint64_t epoch;            /* the highest config epoch */
    struct map_line *lines;
    size_t n;
    char seats[MAP_SEATS_MAX][CLUSTER_NAME + 1];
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

/* A map has this many seats or none. They make three voters, or five out of four. */
static inline unsigned map_seats_for(unsigned masters)
{
    return masters == 1 ? 2 : masters == 2 || masters == 4;
}
/* The places of a map are its lines, followed by its seats. */
static inline size_t map_places(const struct ownership_map *m)
{
    return m->n + m->n_seats;
}
const char *map_voter(const struct ownership_map *, size_t place); /* its ID, or NULL for a line without slots */
bool map_has_seat(const struct ownership_map *, const char *node);
bool map_has_same_voters(const struct ownership_map *, const struct ownership_map *);

void map_write(const struct ownership_map *, struct buf *); /* the whole map */
void map_write_header(uint64_t id, uint64_t version, uint64_t base, bool ended, struct buf *);
void map_write_line(const struct map_line *, struct buf *); /* its slots may follow */
void map_write_slots(const uint8_t *slots, struct buf *);
struct bytes map_text_lines(struct bytes text); /* without the header */
