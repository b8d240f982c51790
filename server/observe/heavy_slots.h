/* The heaviest hash slots of this node, by what they cost. Cluster mode only.
 *
 * The slots are looked at a part at a time, one step in a turn of the loop: 16 steps are a round. A step takes at most
 * a quarter of a millisecond. A round takes 3 s, and answers come from the last whole one. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#include "common/clock.h"
#include "common/keyslot.h"

struct heavy_slots;
struct node;

/* As CLUSTER SLOT-STATS counts them: time and requests since the start or CONFIG RESETSTAT, keys and memory now. */
enum slot_measure { SLOT_CPU_NS, SLOT_MEMORY, SLOT_KEYS, SLOT_READS, SLOT_WRITES, SLOT_MEASURES };

#define HEAVY_SLOTS 10

struct slot_ranking {
    int n; /* of top */
    struct {
        unsigned slot;
        uint64_t value;
    } top[HEAVY_SLOTS]; /* the heaviest first */
    uint64_t sum;       /* of all slots of this node */
    unsigned used;      /* slots with a value */
};

struct heavy_slots *heavy_slots_new(struct node *);
void heavy_slots_free(struct heavy_slots *);
void heavy_slots_cron(struct heavy_slots *); /* ten times a second */

/* The share of the heaviest slot in all of this node, 0 to 1, and which it is; for SLOT_CPU_NS in the last 5 to 10
 * minutes, so that it tells when a hash tag was split. 0 without any load: *ret_slot is -1 then. h NULL (no cluster
 * mode): likewise. */
double heavy_slots_share(const struct heavy_slots *h, enum slot_measure, int *ret_slot);
const struct slot_ranking *heavy_slots_ranking(const struct heavy_slots *, enum slot_measure);

/* The time of commands is forgotten after two spans. One ends by itself after 5 minutes. */
void heavy_slots_next_span(struct heavy_slots *);

/* For who needs fresh figures: begins a round, and takes a step of it. False: the round is over. */
void heavy_slots_begin(struct heavy_slots *);
bool heavy_slots_step(struct heavy_slots *);

/* A byte for each slot: 0 nothing, 255 the heaviest, on a logarithmic scale between them. A byte b stands for about
 * (heaviest + 1) ^ (b / 255) - 1. */
void heavy_slots_map(const struct heavy_slots *, enum slot_measure, uint8_t ret_map[KEY_SLOTS]);
msec_t heavy_slots_age(const struct heavy_slots *); /* since the last whole round began; -1: there was none yet */
