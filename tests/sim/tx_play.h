/* What --gateway adds to a run with migrations (resharding.c): transactions across shards on every node.
 * All functions except tx_play_new do nothing if their first argument is NULL. */
#pragma once

#include "common/buf.h"
#include "tests/sim/play.h"

struct tx_play;

/* tx_play.c */
struct tx_play *tx_play_new(struct play *);                 /* after the crew has been built */
void tx_play_serve(struct tx_play *);                       /* Clients may send a burst of requests. */
void tx_play_finish(struct tx_play *, struct run_result *); /* after the recovery: checks the run and frees it */

/* tx_node.c */
void tx_play_observe(struct tx_play *, int member, enum node_news);
void tx_play_crashed(struct tx_play *, int member);
/* Before a handoff of these keys (a bit for each). Returns false if it must wait, or else what the target needs. */
bool tx_play_export(struct tx_play *, int member, uint32_t keys, struct buf *ret_state, struct buf *ret_ended);
void tx_play_import(struct tx_play *, int member, struct bytes state);
void tx_play_import_ended(struct tx_play *, int member, struct bytes ended);
