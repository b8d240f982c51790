/* Puts the cluster's record of defaults (cluster/defaults.h) into effect, as the defaults of this node's directives. */
#pragma once

#include "cluster/defaults.h"

struct node;

struct node_defaults {
    unsigned applied;  /* the record that is in effect */
    unsigned declined; /* as the machine was told */
    bool stays_strong; /* The node started in a strong shard without a `strong` line, and has not been reset since. */
    bool is_marked;    /* the state of the marker file */
    bool is_due, has_failed;
    msec_t checked_at;
};

/* Call it after nodes.conf has been read, and before the data is loaded. It returns 0 or -errno, which it logs. */
int defaults_start(struct node_defaults *, struct node *, struct cluster *);
/* Returns false and the reason if a directive cannot be changed. The previous record is then in effect. */
bool defaults_apply(struct node_defaults *, struct node *, unsigned record, struct buf *ret_error);
/* Follows the machine's record. It returns true if `declined` has changed, which the machine must then be told. */
bool defaults_turn(struct node_defaults *, struct node *, const struct cluster *, msec_t now);
void defaults_note_reset(struct node_defaults *);
/* Calls `emit` with each directive that the record can set, and the source of its value. */
void defaults_each_source(const struct node_defaults *, struct node *,
                          void (*emit)(void *ctx, const char *directive, const char *source), void *ctx);
