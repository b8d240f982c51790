/* The health and the planned failover of a group that Sentinels monitor (see fleet.h). */
#include <stdlib.h>

#include "fleet.h"

enum { FAILOVER_RETRY_S = 2 };

static bool sees_healthy_group(struct fleet *f, struct member *sentinel)
{
    struct reply *master = member_ask(sentinel, "SENTINEL MASTER %s", f->master_name);
    struct reply *replicas = member_ask(sentinel, "SENTINEL REPLICAS %s", f->master_name);
    bool healthy = master && replicas && strcmp(reply_text(master, "flags"), "master") == 0 &&
                   (int)replicas->elements >= member_replicas(f->owner[0]);
    for (size_t i = 0; healthy && i < replicas->elements; i++)
        healthy = strcmp(reply_text(replicas->element[i], "flags"), "slave") == 0;
    reply_free(master);
    reply_free(replicas);
    return healthy;
}

bool group_is_monitored(struct fleet *f, void *context)
{
    (void)context;
    EACH_MEMBER(f->sentinels, s) {
        if (!s->reachable)
            return fleet_pending(f, "a Sentinel is unreachable: %s", s->error);
        if (!s->master || s->master != f->owner[0] || !sees_healthy_group(f, s))
            return fleet_pending(f, "the Sentinel %s does not see all servers in their roles yet", s->address);
    }
    return true;
}

long long member_sentinels(struct member *m)
{
    struct reply *r = member_ask(m, "PUBSUB NUMSUB __sentinel__:hello");
    long long subscribers = r && r->elements == 2 ? r->element[1]->integer : -1;
    reply_free(r);
    return subscribers;
}

bool group_has_unknown_sentinels(struct fleet *f)
{
    return !f->sentinels && member_sentinels(f->owner[0]) > 0;
}

struct failover {
    const struct member *former;
    double ask_at;
};

static bool has_failed_over(struct fleet *f, void *context)
{
    struct failover *k = context;
    struct member *sentinel = f->sentinels->members[0];
    if (f->owner[0] != k->former)
        return k->former->replica || fleet_pending(f, "%s is not a replica yet", k->former->address);
    if (k->former->replica || progress_now() < k->ask_at)
        return false;
    k->ask_at = progress_now() + FAILOVER_RETRY_S;
    if (member_try(sentinel, "SENTINEL FAILOVER %s COORDINATED", f->master_name))
        return fleet_pending(f, "the Sentinels are promoting a replica");
    if (member_replied(sentinel, "INPROG") || member_replied(sentinel, "NOGOODSLAVE"))
        return fleet_pending(f, "%s", sentinel->error);
    return fleet_fail(f, "SENTINEL FAILOVER COORDINATED failed: %s", sentinel->error);
}

bool group_fail_over(struct fleet *f)
{
    struct failover k = { .former = f->owner[0] };
    return fleet_wait(f, f->o->wait_s, has_failed_over, &k);
}
