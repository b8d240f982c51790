/* The position of this node for backup tools: its replication offset, and the slots whose data that offset describes.
 *
 * The replication stream has no timestamps. Once its position has been read, a master therefore samples its offset, so
 * that an archiver can assign times to the writes that it has missed. */
#pragma once

#include "cluster/cluster.h"

struct node;

struct position {
    int64_t offset;
    bool is_serving;
    uint8_t holdings[CLUSTER_SLOTS]; /* enum cluster_holding */
};

struct position_sample {
    msec_t at; /* monotonic */
    int64_t offset;
};

void position_read(struct node *, struct position *ret_position);
void position_cron(struct node *);
/* Returns the newest sample for a `back` of 0, and NULL after the oldest. The node has had the replication ID and the
 * slots of the last position_read since that sample. */
const struct position_sample *position_sample(struct node *, size_t back);
