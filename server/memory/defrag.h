/* activedefrag: when entries are moved to win back memory, and how much time that may take. */
#pragma once

#include "common/clock.h"

struct node;
struct defrag;

struct defrag *defrag_new(struct node *);
void defrag_free(struct defrag *);
/* Between commands: does a slice if one is due. Returns when the next is (monotonic us); INT64_MAX: switched off. */
usec_t defrag_turn(struct defrag *, usec_t now);

struct defrag_figures {
    int cpu_percent; /* that it may take now; 0: it rests */
    msec_t total_ms, current_ms; /* that fragmentation was above the threshold, and is */
};
struct defrag_figures defrag_figures(const struct defrag *, usec_t now);
