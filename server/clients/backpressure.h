/* Keeps clients that do not read their replies from taking the memory of keys.
 *
 * A client is *backed up* while its unread replies exceed both a megabyte and the free memory. Its requests then wait,
 * but they are still received, because many libraries send a whole pipeline before they read. A client that has stopped
 * altogether is disconnected once the memory is needed. A client with small replies is never backed up, because waiting
 * would save no memory. Such writers may never read, and their last requests would then never run.
 *
 * Waiting does not bound the requests that have arrived, one large reply, or the output of a subscriber or of MONITOR.
 * Until such a client has read them or is disconnected, its buffers therefore do not count toward maxmemory, as far as
 * the host or container has memory to spare. The client is then said to be *in arrears*.
 *
 * These rules apply only with maxmemory, and an explicit maxmemory-clients replaces them (client_evict.h). */
#pragma once

#include "server/clients/client.h"

enum { ARREARS_MAX = 64 }; /* Each write in a full cache looks at all of these clients. */

struct arrears {
    struct client *client;
    uint64_t lapsed; /* the part of its allowance for small replies that it has left unused; see has_small_replies */
    uint64_t forgiven; /* the part of its earlier output that does not count against that allowance */
};

struct backpressure {
    struct list waiting;  /* of struct wait */
    usec_t began_at;      /* monotonic: when the output of a backed-up client last grew */
    bool awaits_a_reader; /* client_is_backed_up has returned true in this iteration */
    struct arrears in_arrears[ARREARS_MAX];
    int n_in_arrears;
    size_t spare;       /* how much of their buffers may exceed maxmemory, */
    usec_t spare_until; /* until this monotonic time */
};

/* If this returns true, another loop iteration follows soon, in which the caller can ask again. */
bool client_is_backed_up(struct client *);
void backpressure_output_grown(struct client *); /* sets CLIENT_BACKED_UP, which costs other clients no check */
void backpressure_hold(struct client *);         /* Call it before a request of a client with that flag. */
void backpressure_resume(struct clients *);      /* Call it in each iteration, before waiting clients run. */
usec_t backpressure_deadline(struct clients *);  /* Call it at the end of each iteration. Monotonic, or INT64_MAX. */
void backpressure_close_if_stalled(struct client *); /* Call it about once a second. */
void backpressure_forget(struct client *);           /* Call it before the client is freed. */

/* Returns the bytes that do not count toward maxmemory. Before that, report the free memory of the host or container if
 * it is needed. */
size_t backpressure_not_counted(struct clients *);
bool backpressure_needs_free_memory(struct clients *);
void backpressure_set_free_memory(struct clients *, uint64_t bytes);
