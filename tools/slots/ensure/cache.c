/* Promotes the replicas of a cache whose masters have returned empty (see ensure.h). */
#include "ensure.h"
#include "tools/slots/replace/replace.h"

enum { ELECTION_S = 3 }; /* An election is preferred, and takes about a second if there is a majority. */

/* A master that is merely silent may still serve clients, so only a replaced one is taken over. */
static struct member *heir_of(const struct roster *r, struct member *master)
{
    struct member *heir = master->failing && roster_is_replaced(r, master) ? takeover_candidate(master) : NULL;
    return heir && !heir->takeover_of[0] ? heir : NULL;
}

static bool needs_no_takeover(struct fleet *f, void *roster)
{
    EACH_MEMBER(f, m)
        if (heir_of(roster, m))
            return fleet_pending(f, "no replica has replaced %s yet", m->address);
    return true;
}

/* In strong mode, a takeover needs the witnesses, which may have been lost with the master. */
static bool promote(struct member *heir)
{
    bool is_strong = info_find(heir->info, "strong_serving");
    return is_strong ? member_do(heir, "REPLICATION FORCE") : member_do(heir, "CLUSTER FAILOVER TAKEOVER");
}

enum outcome cache_promote(struct roster *r, struct fleet *f)
{
    if (!f->o->cache || needs_no_takeover(f, r))
        return OUTCOME_DONE;
    /* A wait gives up the lock while a node is dead, so concurrent runs would keep taking it from each other. */
    if (!fleet_wait_at_most(f, ELECTION_S, needs_no_takeover, r) || !fleet_lock(f))
        return OUTCOME_WAIT;
    fleet_refresh(f);
    EACH_MEMBER(f, m) {
        struct member *heir = heir_of(r, m);
        if (!heir)
            continue;
        progress_step("Let %s take over from the replaced node %.8s", heir->address, m->id);
        if (!f->o->dry_run && !promote(heir))
            return OUTCOME_WAIT;
    }
    /* Progress restarts the time limit, so a takeover that has no effect must not count. */
    if (!f->o->dry_run)
        return fleet_wait(f, ELECTION_S, needs_no_takeover, r) ? OUTCOME_PROGRESS : OUTCOME_WAIT;
    (void)fleet_fail(f, "a dry run cannot plan the steps that follow a takeover");
    return OUTCOME_REFUSED;
}
