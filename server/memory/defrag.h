/* Decides when memory is compacted and returned to the kernel, and how much time that may take (auto-compaction and
 * activedefrag). */
#pragma once

#include "common/clock.h"

struct node;
struct defrag;

struct defrag *defrag_new(struct node *);
void defrag_free(struct defrag *);
/* Call it at the end of each event loop iteration. Returns when it has work to do next (monotonic us), or INT64_MAX if
 * that can wait for any later iteration. */
usec_t defrag_turn(struct defrag *, usec_t now);
/* Call it between commands while maxmemory is set. It does work in proportion to the memory that was allocated since
 * the last call, if the process is about to outgrow the limit. */
void defrag_keep_up(struct defrag *);

struct defrag_figures {
    int cpu_percent; /* that it may take now; 0: it rests */
    msec_t total_ms, current_ms; /* that fragmentation was above the threshold, and is */
};
struct defrag_figures defrag_figures(const struct defrag *, usec_t now);
