/* Chooses masters and assigns replicas so that one host or availability zone can fail. It does no I/O. */
#pragma once

#include "cluster/placement.h"

enum seat_role { SEAT_UNDECIDED, SEAT_MASTER, SEAT_REPLICA };

struct seat {
    const char *host, *zone; /* The zone is empty if it is not configured. */
    enum seat_role role;
    int master;  /* the index of a replica's master, or -1 */
    bool closed; /* This master gets no further replicas. */
    bool first;  /* This master gets its first replica before the other masters do. */
    enum placement_consent consent;
};

/* Makes `new_masters` of the undecided seats masters and the others replicas. Ties are broken by position. Seats
 * stay undecided only if there is no master to assign them to. */
void spread_seats(struct seat *, int n, int new_masters);

/* The cluster with these roles, and with the voters that it will choose. The caller frees the result. */
struct placement_node *spread_outcome(const struct seat *, int n);
/* Returns true and describes the problem if the loss of one host or zone would stop the cluster. */
bool spread_risk(const struct seat *, int n, char *ret_text, int size);
