/* The guarantees of seats, and an operator who changes cluster-voter. Only runs with --seats use them. */
#pragma once

#include "cluster/ownership/map_text.h"
#include "tests/sim/bus_node.h"
#include "tests/sim/play.h"

struct seat_checks {
    struct play *p;
    bool disagrees; /* cluster-voter changes during the faults */
    bool was_forced, was_ordered;
    struct seat_view { /* after a node's last step */
        bool live;
        uint64_t id, version, voters;
    } seen[CREW_MAX];
    struct {
        msec_t at, own_at; /* by the clock of the world, and by that of the node, which can stop */
        uint64_t epoch; /* of the successor */
    } replaced[CREW_MAX];
};

int seat_checks_masters(struct world *); /* a random number of shards that has seats */
void seat_checks_init(struct seat_checks *, struct play *);
void seat_checks_committed(struct seat_checks *, const struct ownership_map *old, const struct ownership_map *);
void seat_checks_step(struct seat_checks *, int node);
void seat_checks_operate(struct seat_checks *);
const char *seat_checks_problem(struct seat_checks *, const struct ownership_map *); /* which all nodes use */
