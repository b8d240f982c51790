/* Decides when maxmemory evicts keys; keyspace/evict.c decides which. One slice runs before a command (node_evict in
 * request/upcalls.h). The rest, and eviction that no command waits for, runs at the end of the event loop iteration. */
#pragma once

#include <stdbool.h>

struct eviction;
struct node;

struct eviction *eviction_new(struct node *);
void eviction_free(struct eviction *);       /* NULL is fine */
void eviction_later(struct eviction *);      /* schedules eviction for the end of this iteration */
bool eviction_is_due(const struct eviction *); /* eviction is scheduled or unfinished */
