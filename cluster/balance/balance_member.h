/* What every node does for CLUSTER BALANCE: it grants the coordinator's lease, keeps a copy of the status, remembers
 * that an operator has paused balancing, and watches its own latency. It does no I/O and reads no clock.
 *
 * A node accepts orders only from the holder of its lease, and a coordinator gives orders only while it holds the lease
 * of every master. CLUSTER BALANCE RUN takes the lease from an automatic coordinator. Of two automatic coordinators,
 * the one with the lower node ID wins. A lease that is not renewed expires. */
#pragma once

#include "cluster/balance/balance_message.h"

/* A zeroed struct is a node that has seen no coordinator. */
struct balance_member {
    uint64_t session, canceled_session;
    enum balance_lease lease;
    msec_t lease_until;
    msec_t hold_until;
    msec_t vacant_since;          /* since when this node could coordinate and nobody does; 0: it cannot */
    uint64_t job_id, job_session; /* the last accepted order */
    struct balance_status status;
    struct {
        msec_t at;
        uint64_t total;
        double baseline_us;
        bool congested;
    } latency;
};

/* What the node must do with the migration that the balancer started on it. */
enum balance_duty { BALANCE_NOTHING, BALANCE_START_JOB, BALANCE_SET_RATE, BALANCE_CANCEL_JOB };

/* Handles a request and fills the report's fields for the lease, the hold, congestion and `job_id`. */
enum balance_duty balance_member_receive(struct balance_member *, const struct balance_request *, msec_t now,
                                         bool job_running, struct balance_report *report);
/* Returns true if this node should start an automatic session. Call it regularly. A node is `eligible` if it owns
 * slots, has automatic balancing enabled and runs no session. */
bool balance_member_may_coordinate(struct balance_member *, msec_t now, bool eligible, msec_t interval_ms);
/* CLUSTER BALANCE CANCEL. The coordinator learns of it from the next report. */
void balance_member_cancel(struct balance_member *, msec_t now, msec_t hold_ms);
struct balance_status balance_member_status(const struct balance_member *, msec_t now);

/* Call about twice per second. `delay_total` is the running sum of d * d / 2 over the event loop's iterations, where d
 * is the duration in us. Its growth per us is the time that a request, arriving at random, waits for the loop. */
void balance_member_measure(struct balance_member *, msec_t now, uint64_t delay_total, bool migrating);
