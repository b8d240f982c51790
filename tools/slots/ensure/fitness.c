/* Decides whether the cluster could now lose another node, as it will in a rollout (see ensure.h). */
#include "ensure.h"
#include "tools/slots/resize/mover.h"

bool fitness_has_databases(struct member *m, const struct member *master)
{
    int databases = (int)member_directive_number(m, "cluster-databases", 0);
    int missing = databases && master->reachable ? keys_next_database(master, databases) : -1;
    return missing < 0 ||
           fleet_fail(m->fleet, "%s has keys in database %d, which %s lacks. Give all nodes the same cluster-databases",
                      master->address, missing, m->address);
}

static bool evicts_any_key(const struct member *m)
{
    const char *policy = info_find(m->info, "maxmemory_policy");
    return policy && strncmp(policy, "allkeys-", strlen("allkeys-")) == 0;
}

/* A replica ignores maxmemory until it is promoted. One that has its master's limit passes even if both are full. */
static bool has_room(const struct member *m)
{
    double limit = info_number(m->info, "maxmemory"), of_master = info_number(m->master->info, "maxmemory");
    double used = info_number(m->info, "used_memory") - info_number(m->info, "mem_not_counted_for_evict");
    if (limit <= 0 || used < limit || (of_master > 0 && limit >= of_master) || evicts_any_key(m))
        return true;
    char needed[METRIC_TEXT_MAX], allowed[METRIC_TEXT_MAX];
    return fleet_fail(m->fleet, "%s could not accept writes as a master: it uses %s, and its maxmemory is %s",
                      m->address, metric_format(needed, BY_MEMORY, used), metric_format(allowed, BY_MEMORY, limit));
}

bool fitness_could_take_over(struct member *m)
{
    if (!m->reachable || !m->master || !m->master->reachable ||
        member_directive_is(m, "cluster-replica-no-failover", "yes"))
        return true;
    if (!info_find(m->info, "strong_serving") != !info_find(m->master->info, "strong_serving"))
        return fleet_fail(m->fleet, "%s could not take over from %s, because only one of them has 'strong yes'",
                          m->address, m->master->address);
    return has_room(m);
}
