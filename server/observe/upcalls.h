/* What DOCTOR asks of the folder above it, which implements it. */
#pragma once

#include <stddef.h>
#include <stdint.h>

struct certificates;
struct node;

/* Seconds that the certificate shown to clients is still good, and when it was loaded (s since 1970). INT64_MAX: there
 * is none. */
int64_t certificates_left(const struct certificates *, int64_t *ret_loaded_at);
int64_t certificates_early(const struct certificates *); /* seconds until that certificate becomes valid, or 0 */
size_t memory_not_counted(struct node *); /* see server/memory/memory.h */
