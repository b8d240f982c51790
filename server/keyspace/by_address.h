/* Holds pointers and gives them back grouped by the 2 MiB region that they point into. It never follows them.
 *
 * Visiting gigabytes of entries in the order of their hashes misses the cache and the TLB for each one. In a virtual
 * machine, that can take more than a microsecond per entry. */
#pragma once

#include <stdint.h>

struct by_address;

struct by_address *by_address_new(void);
void by_address_free(struct by_address *); /* It must be empty. NULL is fine. */
void by_address_add(struct by_address *, void *item);
uint64_t by_address_count(const struct by_address *);
/* Removes a few dozen items of one region and passes them to `give`. It must not be empty. */
void by_address_take_some(struct by_address *, void (*give)(void *ctx, void *item), void *ctx);
