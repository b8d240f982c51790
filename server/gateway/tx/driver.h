/* The driver of transactions across shards: connects cluster/gateway/tx.h to the links, the stream and the locks.
 *
 * Around the hook `step`, the driver freezes the clock at the time of the lock and opens one MULTI for the effects and
 * the record. Steps must use dispatch_call, because the gates would hold them at their own locks. */
#pragma once

#include "cluster/gateway/tx.h"

struct call;
struct node;

/* Cluster mode only. Every cluster node has a driver, with or without a gateway port. */
void tx_driver_start(struct node *, const struct tx_hooks *); /* copies the hooks; call before the data is loaded */
/* Call before the cluster driver and the clients are freed. Unfinished programs get the hook `failed`. */
void tx_driver_stop(struct node *);
/* False until a gateway, a record or a migration first needs the machine. Until then it stays in TX_FOLLOWING, and the
 * event loop skips transactions and programs. */
bool tx_driver_is_awake(struct node *);
struct tx_machine *tx_driver_machine(struct node *);

void tx_driver_turn(struct node *);         /* in each event loop iteration, before clients_execute */
usec_t tx_driver_deadline(struct node *);   /* monotonic */
void tx_driver_hold(struct node *, msec_t); /* No transaction starts here for this long; 0 ends that. */

/* The wall time of the last promotion of this node that may have lost writes, or 0. */
msec_t tx_driver_lossy_promotion(struct node *);

/* For a PING with one argument from a master or the append-only file. Returns false if it has a damaged record. */
bool tx_driver_replay(struct call *);
