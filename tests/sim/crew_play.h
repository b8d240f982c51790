/* What the cluster topologies have in common. Their runs set `crew` in struct play by calling crew_play_build. */
#pragma once

#include "tests/sim/cluster_checks.h"
#include "tests/sim/play.h"

/* Adds a server with a cluster node for each of the crew->n nodes, once the crew's layout and checks are set. */
void crew_play_build(struct play *, struct crew *);
struct run_result crew_play_end(struct play *); /* play_end; also frees the nodes and their checks */

/* For struct topology. */
void crew_play_begin_turn(struct play *, int member);
bool crew_play_routes(struct play *, int member, int key, bool write);
void crew_play_lose_power(struct play *, int member);
uint64_t crew_play_witness(const struct play *, int member);
