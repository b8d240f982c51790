/* Sentinel mode as the rest of the server sees it: the machine of sentinel/ decides, this is its arms and ears. The
 * node serves its clients as always, with the few commands that there are (command_table_init_sentinel) and without
 * data. */
#pragma once

#include "server/base/call.h"
#include "server/base/config.h"
#include "sentinel/sentinel.h"

struct sentinel_driver;

/* Reads the lines "sentinel ..." of the configuration. 0, or -errno: said to stderr or to the log. */
int sentinel_driver_new(struct node *, struct sentinel_driver **ret_driver);
void sentinel_driver_free(struct sentinel_driver *);
int sentinel_driver_start(struct sentinel_driver *); /* 0, or -errno, logged: its file cannot be written */
void sentinel_driver_after_wait(struct sentinel_driver *); /* each turn */
usec_t sentinel_driver_deadline(const struct sentinel_driver *); /* monotonic us of the next need */

void sentinel_driver_command(struct sentinel_driver *, struct call *);              /* SENTINEL ... */
/* The same for the server itself: SENTINEL argv[1] ..., whose reply goes to `w`. */
void sentinel_driver_ask(struct sentinel_driver *, int argc, const struct bytes *argv, struct writer *w);
const struct sentinel *sentinel_driver_machine(const struct sentinel_driver *);
void sentinel_driver_publish(struct sentinel_driver *, struct call *);              /* PUBLISH: others say hello */
void sentinel_driver_role(struct sentinel_driver *, struct call *);                 /* ROLE */
void sentinel_driver_info(struct sentinel_driver *, struct stat_out *);             /* INFO sentinel */
/* The rule for lines "sentinel ..." of the file: they are kept, and written anew with the state. */
extern const struct config_line_rule sentinel_line_rules[];
