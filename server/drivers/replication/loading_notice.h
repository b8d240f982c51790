/* A replica in strong mode cannot start replication until it has loaded its files. Meanwhile it tells its master on
 * short connections that their shard exists, so that a master that has lost its directory does not found another. */
#pragma once

#include "common/bytes.h"
#include "common/clock.h"

struct node;
struct loading_notice;

/* `file` is the text of strong.conf. Returns NULL if this node has no shard or no `replicaof` directive. */
struct loading_notice *loading_notice_new(struct node *, struct bytes file);
void loading_notice_turn(struct loading_notice *, msec_t now); /* in each event loop iteration */
void loading_notice_free(struct loading_notice *, bool loop_runs); /* NULL is allowed. */
