/* Records slot migrations in the history. The thousands of CLUSTER SETSLOT commands of a reshard become two events. */
#pragma once

#include "cluster/cluster.h"

struct node;

struct move_notes {
    msec_t heard_at; /* monotonic time of the last SETSLOT; 0 if no migration is in progress */
    bool out;        /* slots leave this node */
    char peer[CLUSTER_HOST + 8];
    int first, last, moved, given_up;
};

/* Call after a cluster command has run. */
void move_notes_command(struct move_notes *, struct node *, const struct cluster *, const struct cluster_command *);
/* Call in each event loop iteration. Records the end of a migration once its commands have stopped. */
void move_notes_tick(struct move_notes *, struct node *, const struct cluster *);
