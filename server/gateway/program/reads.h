/* Programs that read across shards without locks (claims.h). They run in the client's session on its own gateway, and
 * write no records. */
#pragma once

#include "server/gateway/claims.h"
#include "server/gateway/program/run.h"

struct reads {
    struct list readings;
    unsigned running;
};
void reads_init(struct programs *);
void reads_done(struct programs *); /* ends all readings with a conflict */

/* ---- on the gateway: the counterpart of a transaction ---- */
/* Unless gateway_session_reads_here, the reading fails when it needs another shard. */
struct reading *reading_new(struct run *, struct client *session);
void reading_free(struct reading *);                   /* accepts NULL */
void reading_cancel(struct reading *);                 /* Its session is closing. This frees the run. */
void reading_drop_replies(struct reading *);           /* The run no longer needs them. */
size_t reading_memory(const struct reading *);         /* of its replies */
int reading_shard_of(struct reading *, unsigned slot); /* -1 if the slot cannot be read */
void reading_exchange(struct reading *, bool last);    /* on the fiber: sends the queued steps and waits */
