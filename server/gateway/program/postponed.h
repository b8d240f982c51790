/* The messages and keyspace events of an open script, which are published in its last round. Until then, the script may
 * not have locked all of its keys, so a subscriber could read them before they are written. */
#pragma once

#include "server/gateway/program/interpreter.h"

struct result *postpone_message(struct run *, const struct instruction *); /* PUBLISH or SPUBLISH */
struct result *queue_shard_message(struct run *, const struct instruction *); /* SPUBLISH that is not postponed */
void postpone_events(struct run *, unsigned shard, struct bytes events);
void postponed_publish(struct run *); /* queues them, and stops postponing */
/* A stopped transaction can send no more steps, so its coordinator publishes them all. That reaches the clients of
 * every gateway, because they subscribe on all nodes. Call this just before run_fail. */
void postponed_publish_here(struct run *);
