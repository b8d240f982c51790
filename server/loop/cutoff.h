/* Disconnects clients from another thread if the event loop stays blocked for too long. */
#pragma once

#include "server/io.h"

struct cutoff;

/* After `delay_ms`, these connections are shut down, and all listeners refuse connections as if they were suspended.
 * None of them may be closed before cutoff_end. Returns NULL if it lacks the resources. */
struct cutoff *cutoff_begin(struct io *, struct conn *const *, size_t n, int delay_ms);
/* Returns true if it has acted. The listeners must then be suspended and resumed before they work again, and the loop
 * will report the connections as closed. NULL is fine. */
bool cutoff_end(struct cutoff *);
