/* Counts the runs in which a check was waived or an operator had to repair the deployment, for the summary. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

struct world;

/* Returns `applies`, and counts the current run if it is true. `reason` must be a string literal. Call this as the last
 * condition of a check, so that it counts only actual violations. */
bool excused(struct world *w, bool applies, const char *reason);
void excuse_run(struct world *w, const char *reason); /* `w` is NULL after the run has ended */

/* The counts are shared with child processes. Returns false and sets errno on failure. */
bool excuses_init(void);
void excuses_begin_run(void);
void excuses_print(void);

/* Compares the counts with the section for `options` of a file like ceilings.txt, and prints each violation. */
bool excuses_are_within_ceilings(const char *path, const char *options);
