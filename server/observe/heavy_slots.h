/* Ranks this node's hash slots by CPU time, memory, keys, reads and writes. Cluster mode only.
 *
 * The slots are scanned as background work. A round takes 3 s, and queries use the last complete one. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#include "common/clock.h"
#include "common/keyslot.h"

struct heavy_slots;
struct node;

/* As in CLUSTER SLOT-STATS: time and requests are totals since startup or CONFIG RESETSTAT; keys and memory are
 * current. */
enum slot_measure { SLOT_CPU_NS, SLOT_MEMORY, SLOT_KEYS, SLOT_READS, SLOT_WRITES, SLOT_MEASURES };

#define HEAVY_SLOTS 10

struct slot_ranking {
    int n; /* entries in `top` */
    struct {
        unsigned slot;
        uint64_t value;
    } top[HEAVY_SLOTS]; /* in descending order */
    uint64_t sum;       /* over all slots of this node */
    unsigned used;      /* slots with a nonzero value */
};

struct heavy_slots *heavy_slots_new(struct node *);
void heavy_slots_free(struct heavy_slots *);
void heavy_slots_cron(struct heavy_slots *); /* call ten times per second */
bool heavy_slots_turn(struct heavy_slots *); /* scans what that has scheduled; true if it needs another iteration */

/* Returns the top slot's share of this node's total, from 0 to 1, and the slot in *ret_slot. SLOT_CPU_NS covers only
 * the last 5 to 10 minutes, so that the result improves soon after a hot hash tag is split. Without load, or if `h` is
 * NULL (no cluster mode), returns 0 and sets *ret_slot to -1. */
double heavy_slots_share(const struct heavy_slots *h, enum slot_measure, int *ret_slot);
const struct slot_ranking *heavy_slots_ranking(const struct heavy_slots *, enum slot_measure);

/* Starts a new span, which otherwise happens every 5 minutes. CPU time is forgotten after two spans. */
void heavy_slots_next_span(struct heavy_slots *);

/* For callers that need fresh data: restart the round, then step until heavy_slots_step returns false. */
void heavy_slots_begin(struct heavy_slots *);
bool heavy_slots_step(struct heavy_slots *);

/* Writes one byte per slot, on a logarithmic scale from 0 (nothing) to 255 (the top slot). A byte b stands for about
 * (top + 1) ^ (b / 255) - 1. */
void heavy_slots_map(const struct heavy_slots *, enum slot_measure, uint8_t ret_map[KEY_SLOTS]);
msec_t heavy_slots_age(const struct heavy_slots *); /* ms since the last complete round began, or -1 */
