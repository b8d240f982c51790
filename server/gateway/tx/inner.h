/* The state of the transaction driver (driver.h). */
#pragma once

#include "server/drivers/observer.h"
#include "server/gateway/tx/driver.h"
#include "server/io.h"

enum { TX_FOREIGN_PEERS = 16 };

struct tx_driver {
    struct node *node;
    const struct cluster *cluster;
    struct tx_machine *machine;
    struct slot_locks *locks;
    bool awake;
    enum tx_mode mode;
    bool running;       /* inside tx_run */
    msec_t hold_until;  /* monotonic */
    msec_t drain_until; /* 0 unless a planned failover or a shutdown has paused the clients */
    msec_t quiet_until; /* monotonic; see report_overdue_sync */
    msec_t promoted_at; /* see tx_driver_lossy_promotion */
    msec_t wall;        /* the keyspace's time before the current step */
    struct {
        struct tx_peer peer;
        msec_t until;
    } foreign[TX_FOREIGN_PEERS]; /* nodes that have recently shown that they keep no ledger */
    unsigned foreign_n;          /* how many were ever added */
    struct buf text;             /* the last record or snapshot of the ledger */
};

static inline msec_t tx_driver_now(const struct tx_driver *d)
{
    return io_now_monotonic(node_io(d->node)) / 1000;
}

/* turn.c */
void tx_driver_activity(struct node *, struct driver_activity *);

/* records.c */
void tx_driver_record(void *ctx, struct bytes record);
