/* maxmemory-clients: when all clients together use more memory than it allows, the largest go first. */
#pragma once

#include "server/clients/client.h"

/* One comparison when the limit is off or not reached. May be called in the middle of a command. */
void clients_evict(struct clients *);
void client_evict(struct client *, size_t bytes);       /* closes a client that needs this much memory */
bool clients_have_room(struct clients *, size_t bytes); /* whether they can grow by that much within the limit */
void clients_limit_changed(struct clients *); /* counts every client anew, then evicts */
uint64_t clients_memory_limit(struct clients *); /* bytes, 0 = none (a percentage is of maxmemory) */
void clients_evict_describe(struct clients *, struct buf *); /* those that may go, by size: DEBUG CLIENT-EVICTION */
