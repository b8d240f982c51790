/* Which replica calls itself a candidate for a master that cannot serve (cluster/fitness.c). */
#include "cluster/machine.h"
#include "tests/unit/cluster/world.h"

#define TIMEOUT ((msec_t)2000)

enum { MASTER = 0, REPLICA = 3 };

/* The master runs a script that does not end. Returns true if it has ever suspended the script for its replica. */
static bool gives_way_to_replica(bool is_leaving, bool is_behind)
{
    make_world(4, 3, 1, TIMEOUT);
    for (int i = 0; i < w.n; i++) {
        w.nodes[i].persistence = CLUSTER_PERSISTENCE_AOF_EVERYSEC;
        cworld_set_support(&w, i, true);
    }
    cr_assert(cworld_run_until(&w, cworld_has_map, 5 * TIMEOUT));
    cworld_run_for(&w, TIMEOUT);
    w.nodes[REPLICA].repl.leaving = is_leaving;
    w.nodes[REPLICA].repl.is_behind = is_behind;
    w.nodes[MASTER].repl.script_is_overdue = true;
    bool gives_way = false;
    for (msec_t ms = 0; ms < 3 * TIMEOUT; ms += 10) {
        cworld_run_for(&w, 10);
        gives_way |= cluster_suspends_script(w.nodes[MASTER].m);
    }
    cr_assert_eq(cworld_owner(&w, 1, 0), gives_way ? REPLICA : MASTER);
    done();
    return gives_way;
}

Test(fitness, a_replica_that_is_caught_up_takes_over)
{
    cr_assert(gives_way_to_replica(false, false));
}

Test(fitness, a_replica_that_is_shutting_down_is_no_candidate)
{
    cr_assert_not(gives_way_to_replica(true, false));
}

Test(fitness, a_replica_that_is_behind_is_no_candidate)
{
    cr_assert_not(gives_way_to_replica(false, true));
}
