/* Planned changes of a shard's master (see fleet.h). */
#include <stdlib.h>

#include "fleet.h"

enum {
    FAILOVER_RETRY_S = 7, /* A node abandons a manual failover after 5 seconds. */
    FAILOVER_ATTEMPTS = 3,
    SETTLE_PERIODS_MAX = 5,
};

struct catching_up {
    struct member *replica;
    const struct member *master; /* the one that `offset` refers to */
    double offset;
};

static bool has_caught_up(struct fleet *f, void *context)
{
    struct catching_up *k = context;
    const struct member *m = k->replica;
    if (!m->reachable)
        return fleet_pending(f, "%s", m->error);
    if (!m->master || !m->master->reachable)
        return fleet_pending(f, "%s is not the replica of a reachable master", m->address);
    char history[NODE_ID_SIZE];
    info_copy(m->master->info, "master_replid", history, sizeof(history));
    if (!info_is(m->info, "master_link_status", "up") || !info_is(m->info, "master_replid", history))
        return fleet_pending(f, "%s has not synced with %s", m->address, m->master->address);
    char reason[STOP_REASON_SIZE];
    if (member_is_stopped(m, reason))
        return fleet_pending(f, "%s is not a member of its shard yet: %s", m->address, reason);
    if (k->master != m->master)
        k->offset = info_number(m->master->info, "master_repl_offset");
    k->master = m->master;
    double behind = k->offset - info_number(m->info, "slave_repl_offset");
    return behind <= 0 || fleet_pending(f, "%s is %.0f bytes behind its master", m->address, behind);
}

bool fleet_wait_for_replica(struct member *replica)
{
    struct catching_up k = { .replica = replica };
    return fleet_wait(replica->fleet, replica->fleet->o->wait_s, has_caught_up, &k);
}

struct promotion {
    struct member *replica;
    double asked_at;
    int attempts;
};

static bool is_promoted(struct fleet *f, void *context)
{
    struct promotion *p = context;
    struct member *m = p->replica;
    if (!m->reachable)
        return member_failed(m);
    if (!m->replica)
        return fleet_serves(f, NULL);
    if (!p->attempts || progress_now() - p->asked_at > FAILOVER_RETRY_S) {
        if (p->attempts++ == FAILOVER_ATTEMPTS)
            return fleet_fail(f, "%s did not take over from its master; see its log", m->address);
        p->asked_at = progress_now();
        (void)member_do(m, "CLUSTER FAILOVER");
    }
    return fleet_pending(f, "%s has not taken over yet", m->address);
}

bool fleet_promote(struct member *replica)
{
    struct fleet *f = replica->fleet;
    struct promotion p = { .replica = replica };
    return fleet_wait_for_replica(replica) && fleet_continues(f) && fleet_wait(f, f->o->wait_s, is_promoted, &p);
}

static int masters_on_host(const struct member *of)
{
    int n = 0;
    EACH_MEMBER(of->fleet, m)
        n += m->slots && m != of->master && strcmp(m->host, of->host) == 0;
    return n;
}

struct member *fleet_successor(struct member *master)
{
    struct member *best = NULL;
    EACH_MEMBER(master->fleet, m)
        if (m->master == master && !m->named && info_is(m->info, "master_link_status", "up") &&
            (!best || masters_on_host(m) < masters_on_host(best)))
            best = m;
    return best;
}

static double redirects(const struct member *m)
{
    const char *value = info_find(m->info, "errorstat_MOVED");
    return value && strncmp(value, "count=", 6) == 0 ? strtod(value + 6, NULL) : 0;
}

/* Some clients refresh their slot map only when they are redirected, and not when a connection is refused. */
bool fleet_settle(struct member *m)
{
    struct fleet *f = m->fleet;
    double start = progress_now(), changed = start, count = -1, period = f->o->settle_s;
    while (fleet_continues(f) && member_update_info(m)) {
        double now = progress_now();
        if (redirects(m) != count)
            changed = now;
        count = redirects(m);
        if (now - changed >= period || now - start >= SETTLE_PERIODS_MAX * period)
            return true;
        progress_waiting("clients are learning the new topology");
        progress_sleep(0.05);
    }
    return false;
}
