/* The single simulated cluster of a test program. */
#pragma once

#include <criterion/criterion.h>
#include <stdlib.h>

#include "tests/sim/cluster_world.h"

static struct cworld w;

/* Formed, and all nodes agree. */
static inline void make_world(int nodes, int masters, uint64_t seed, msec_t timeout)
{
    cworld_init(&w, nodes, seed, timeout);
    cworld_form(&w, masters);
    w.verbose = getenv("WORLD_VERBOSE") != NULL;
    cr_assert(cworld_run_until(&w, cworld_converged, 5000), "%s %s", cworld_disagreement(&w), w.broken);
}

static inline void done(void)
{
    cr_assert_null(w.broken, "%s", w.broken);
    cworld_done(&w);
}
