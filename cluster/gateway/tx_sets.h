/* Sorted sets for transactions: slots, and ranges of transaction numbers. A zeroed struct is an empty set. */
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
