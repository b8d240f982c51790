/* What the commands print while they work, and how they are interrupted.
 *
 * A terminal gets a progress bar below the steps. A pipe gets plain lines, and --json one object per line. Control
 * characters are replaced, because messages can quote a server. */
#pragma once

#include "common/json.h"
#include "options.h"

#define PRINTF_LIKE(n) __attribute__((format(printf, n, (n) + 1)))
#define PLURAL(n)      (n), (n) == 1 ? "" : "s" /* the arguments of a format such as "%d node%s" */

/* Also catches SIGINT, SIGTERM and SIGHUP. A second signal of the same kind ends the process at once. Without
 * `json_events`, --json prints no steps and no progress. */
void progress_start(const struct options *, bool json_events);
bool progress_interrupted(void);
void progress_delete_on_interrupt(const char *path); /* at once, because a second signal may follow; keeps `path` */
void progress_sleep(double seconds); /* It returns early when interrupted. */
double progress_now(void);           /* monotonic, in seconds */

void progress_step(const char *format, ...) PRINTF_LIKE(1);
void progress_warn(const char *format, ...) PRINTF_LIKE(1); /* on stderr, and in the JSON result */
void progress_bar(double done, double total, const char *format, ...) PRINTF_LIKE(3);
void progress_waiting(const char *reason); /* shows the last bar again, with the reason for a delay */
void progress_mute(bool muted);            /* hides steps and warnings, but not the bar */
void progress_clear(void);                 /* removes the bar, before other output */

void progress_count(const char *name, double value); /* adds a number to the JSON result; keeps `name` */
/* Opens the JSON object of the result and adds the warnings. */
void progress_result(struct json *, const char *result);
/* Prints the result and returns the exit status. `error` is NULL on success. */
int progress_finish(const char *error, const char *format, ...) PRINTF_LIKE(2);

char *printable(char *text);                     /* replaces control characters in place */
void print_bar(double share, int width, FILE *); /* `share` is from 0 to 1 */
