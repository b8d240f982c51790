/* The clients of a strong mode run. They read and write on any node, and their replies pass through the real gate
 * (replication/) and the real fence (common/fence.h) before the checks see them. */
#pragma once

#include "tests/sim/play.h"
#include "tests/sim/strong_checks.h"

struct strong_clients;

/* With `check_all`, the replies of nodes that run with `strong no` are checked too. */
struct strong_clients *strong_clients_new(struct play *, struct strong_checks *, bool check_all);
void strong_clients_free(struct strong_clients *);

void strong_clients_use(struct strong_clients *, int key); /* sends requests for the key to all nodes */
void strong_clients_use_soon(struct strong_clients *, int key); /* the same, after the current step */
void strong_clients_end_turn(struct strong_clients *, int member);
void strong_clients_disconnect(struct strong_clients *, int member); /* held replies are lost */

/* World times of the last replies that have left, or 0. */
msec_t strong_clients_written_at(const struct strong_clients *, int key);
msec_t strong_clients_read_at(const struct strong_clients *, int member);
