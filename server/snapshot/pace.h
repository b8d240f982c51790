/* Decides when a snapshot's walk and the copy or deletion of slots may run, and for how long.
 *
 * They run in slices between two polls for requests. While clients are active, the slices are short, and the rests
 * between them grow with the time that the clients use, up to three quarters of the time. In a migration, the target's
 * work counts too, because storing a small key takes three times as long as sending it. The target never lets its link
 * rest, because forwarded writes would pile up. It tells the source how long to rest instead. */
#pragma once

#include <stdbool.h>

#include "common/clock.h"

enum {
    PACE_REST_MAX_PERMILLE = 750,
    PACE_BYTE_NS = 1, /* the time to send a byte of a migration, or to receive and parse it */
};

struct pace {
    struct node *node;
    int copies;                 /* the walks and slot exports that split the share */
    uint64_t imported_commands; /* These do not count as client activity. */
    uint64_t background_ns;     /* the time of all slices and imports, which does not count either */
    bool clients_active;
    int rest_permille; /* the share of the time that is left to them */
    usec_t window_at;
    uint64_t commands; /* that clients had sent at window_at */
    usec_t used_us;    /* the thread's CPU time at window_at, without the background work */
};

struct pace_slice {
    usec_t began, end; /* 0 if the work must still rest */
    usec_t target_us;  /* estimated work outside the slice, such as on the target of a migration */
    int rest_permille; /* The caller may raise it before pace_end. */
    bool yields;
};

bool pace_clients_active(struct pace *);
/* Each user keeps its own `rest_until`, before which no slice begins that yields to clients. */
struct pace_slice pace_begin(const struct pace *, bool yields, usec_t rest_until);
bool pace_is_used_up(struct pace_slice);
void pace_end(struct pace *, struct pace_slice, usec_t *rest_until);
