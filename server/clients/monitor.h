/* MONITOR: clients that see every command. */
#pragma once

#include "server/clients/client.h"

struct call;
struct monitors;
struct monitors *monitors_new(void);
void monitors_free(struct monitors *);
bool monitors_any(const struct monitors *); /* also true while there is a tap */
uint64_t monitors_count(const struct monitors *);
void monitors_add(struct monitors *, struct client *);
void monitors_forget(struct monitors *, struct client *);
/* Before a command runs. */
void monitors_feed(struct monitors *, struct client *, int argc, const struct bytes *argv, usec_t wall_us);

/* A tap is a function inside the server that sees every command after it has run, with its duration. */
typedef void monitor_tap_fn(void *ctx, const struct call *, uint64_t ns);
void monitors_tap(struct monitors *, monitor_tap_fn *, void *ctx); /* NULL removes it */
void monitors_feed_tap(struct monitors *, const struct call *, uint64_t ns);
