/* Counts the runs that reach each rule of rules.txt, so that a mode fails once its seeds no longer test one.
 *
 * A rule is named by a part of the line that a machine logs when it applies the rule. For a rule without a line of its
 * own, the simulator reports what it has observed. */
#pragma once

#include <stdbool.h>

struct world;

void rules_note(const char *line);                  /* of a machine's log */
void rules_reach(struct world *, const char *line); /* the simulator's own observation, which is traced */

/* The counts are shared with child processes. Prints the reason and returns false on failure. */
bool rules_load(const char *path, const char *options);
void rules_begin_run(void);
bool rules_report(void); /* Prints the counts, and returns false if one of them is 0. */
