/* maxmemory: when keys are evicted. A command's gate does a slice (node_evict of request/upcalls.h); what is left over,
 * and what no command waits for, is done at the end of the turn. Which keys go: keyspace/evict.c. */
#pragma once

#include <stdbool.h>

struct eviction;
struct node;

struct eviction *eviction_new(struct node *);
void eviction_free(struct eviction *);       /* NULL is fine */
void eviction_later(struct eviction *);      /* begins at the end of the turn, unless a command's gate does it first */
bool eviction_is_due(const struct eviction *); /* there is something to do at the end of this turn, or of the next */
