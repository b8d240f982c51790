/* For drivers whose waits span the saves of other nodes. */
#pragma once

#include "cluster/cluster.h"

msec_t save_times_handover_ms(const struct cluster *); /* 0 unless this node is handing over or being promoted */
msec_t save_times_commit_ms(const struct cluster *); /* what the disks may add to one commit of the ownership map */
msec_t save_times_shared_ms(const struct cluster *); /* of one save, as far as another node's disk is just as slow */
msec_t save_times_move_ms(const struct cluster *);   /* the same for one step of a slot migration */
