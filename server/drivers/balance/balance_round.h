/* Sends one request of a balancing session to every node and collects the replies (cluster/balance/balance.h).
 *
 * It connects to the nodes' client ports as a replica would, with masterauth, masteruser and tls-replication, and keeps
 * the connections until it is freed. */
#pragma once

#include "cluster/balance/balance.h"

struct balance_local;
struct balance_round;
struct node;

/* Sets *wake_at to 0 when a reply arrives, so that the owner calls balance_round_poll. */
struct balance_round *balance_round_new(struct node *, struct balance_local *, msec_t *wake_at);
/* `loop_runs` is false if the event loop has already stopped. NULL is fine. */
void balance_round_free(struct balance_round *, bool loop_runs);
void balance_round_begin(struct balance_round *, const struct balance_session *, msec_t now);
/* Returns true when the round is over, and sets the replies of the event. They are valid until the next round. */
bool balance_round_poll(struct balance_round *, msec_t now, struct balance_event *ret_event);
msec_t balance_round_deadline(const struct balance_round *);
