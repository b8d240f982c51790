/* Sorted sets for transactions: slots, and ranges of transaction numbers or keys. A zeroed struct is an empty set. */
#pragma once

#include "common/bytes.h"

struct tx_slots {
    uint16_t *v; /* ascending */
    size_t n;
};

struct tx_slots tx_slots_of(const uint16_t *unsorted, size_t n); /* NULL stands for all slots. */
void tx_slots_done(struct tx_slots *);
bool tx_slots_has(struct tx_slots, unsigned slot);
void tx_slots_add(struct tx_slots *, struct tx_slots more);
void tx_slots_remove(struct tx_slots *, struct tx_slots fewer);
bool tx_slots_overlap(struct tx_slots, const uint8_t *bitmap);

struct tx_range {
    uint64_t first, last; /* inclusive, and below UINT64_MAX */
};

struct tx_ranges {
    struct tx_range *v; /* ascending, with gaps between them */
    size_t n, cap;
};

void tx_ranges_done(struct tx_ranges *);
bool tx_ranges_has(const struct tx_ranges *, uint64_t number);
void tx_ranges_append(struct tx_ranges *, struct tx_range); /* It must not begin before the last range. */
void tx_ranges_add(struct tx_ranges *, const struct tx_ranges *more);

/* Sets of keys are ranges of the numbers from tx_key. A set without any key in a slot stands for that whole slot. */
struct tx_ranges tx_keys_of(const uint64_t *unsorted, size_t n);
struct tx_ranges tx_keys_in(const struct tx_ranges *, struct tx_slots); /* a copy of those in these slots */
bool tx_keys_conflict(const struct tx_ranges *, const struct tx_ranges *, unsigned slot);

/* The unused bit keeps a range from spanning two slots. */
enum { TX_KEY_SLOT_SHIFT = 33 };
uint64_t tx_key(unsigned slot, struct bytes name); /* It is a part of the protocol. */
