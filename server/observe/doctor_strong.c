/* Checks of DOCTOR: strong mode. */
#include "server/observe/doctor_facts.h"

#include <stdio.h>
#include <string.h>

#include "common/local_time.h"
#include "server/base/options.h"

static bool is_waiting_to_join(const struct doctor_facts *f)
{
    return f->strong.view.state == STRONG_OUTSIDE || f->strong.view.state == STRONG_JOINING;
}

static enum doctor_state stopped(const struct doctor_facts *f, struct doctor_words *w)
{
    /* A replica that is connected but not a member yet says nothing about the shard. */
    if (!f->strong.refusal[0] || f->only_votes || (is_waiting_to_join(f) && !f->lost.name[0]))
        return DOCTOR_FINE;
    if (strstr(f->strong.refusal, "can't save"))
        doctor_fix(w, "free up space in the data directory, or fix its permissions");
    else if (f->strong.view.state == STRONG_FOUNDING)
        doctor_fix(w, "start a replica with strong yes, or accept a single copy with REPLICATION FORCE");
    else
        doctor_fix(w, "restart or reconnect the shard's other nodes and its witnesses; that loses nothing");
    return doctor_found(w, "This node rejects reads and writes. %s.", f->strong.refusal);
}

static enum doctor_state resumed(const struct doctor_facts *f, struct doctor_words *w)
{
    enum { DAY_MS = 24 * 3600 * 1000 };
    const struct strong_resumption *r = &f->strong.view.resumed;
    if (!r->at || f->strong.resumed_ms_ago > DAY_MS)
        return DOCTOR_FINE;
    char date[LOCAL_TIME_MAX], time[LOCAL_TIME_MAX], last[3 * LOCAL_TIME_MAX] = "an unknown time";
    local_time_date(date, r->data_at / 1000);
    local_time_of_day(time, r->data_at / 1000);
    if (r->data_at)
        (void)snprintf(last, sizeof(last), "%s %s", date, time);
    doctor_fix(w, "check the last writes; a node that returns with more saves them in stray-keys-*.rdb");
    return doctor_found(w,
                        "The shard resumed %s ago%s%s. Its last surviving write is from %s. Later writes may be lost, "
                        "so counters and locks may have gone back.",
                        doctor_time((double)f->strong.resumed_ms_ago / 1000).s,
                        r->absent[0] ? " without " : "", r->absent, last);
}

static enum doctor_state single_copy(const struct doctor_facts *f, struct doctor_words *w)
{
    const struct strong_view *v = &f->strong.view;
    if ((v->state != STRONG_MASTER && v->state != STRONG_FOUNDING) || f->strong.refusal[0] || v->members > 1 ||
        f->only_votes)
        return DOCTOR_FINE;
    if (f->options->replication.min_replicas_to_write > 0) /* Writes are rejected, which replicas-few reports. */
        return DOCTOR_FINE;
    doctor_fix(w, "start a replica with strong yes, or set min-replicas-to-write 1 to reject such writes");
    return doctor_found(w, "No replica is a member of this shard, so new writes have a single copy and no node can "
                           "take over if this master fails.");
}

/* Without Sentinel or a cluster, there is no automatic failover that witnesses would be needed for. */
static bool has_automatic_failover(const struct doctor_facts *f)
{
    return f->cluster || f->strong.monitored;
}

static enum doctor_state few_witnesses(const struct doctor_facts *f, struct doctor_words *w)
{
    const struct strong_view *v = &f->strong.view;
    if (v->state != STRONG_MASTER || v->members < 2 || v->can_fail_over || !has_automatic_failover(f))
        return DOCTOR_FINE;
    doctor_fix(w, f->cluster ? "keep Ouro nodes running in at least two other shards, or three with cluster-voter yes"
                             : "run three Ouro Sentinels; Redis and Valkey Sentinels cannot be witnesses");
    return doctor_found(w,
                        "If this master fails, the shard stops, because too few witnesses could confirm a failover "
                        "(%d of %d respond).",
                        v->witnesses_heard, v->witnesses);
}

static enum doctor_state not_member(const struct doctor_facts *f, struct doctor_words *w)
{
    if (f->strong.too_slow[0]) {
        doctor_fix(w, "check that replica's network, disk and CPU; it tries to join again every 30 seconds");
        return doctor_found(w,
                            "Replica %s has left the shard, because it was much slower than another member. It keeps "
                            "replicating, but cannot serve reads or take over.",
                            f->strong.too_slow);
    }
    if (f->strong.not_member[0]) {
        doctor_fix(w, "check REPLICATION LAG here, and run DOCTOR on that replica");
        return doctor_found(w, "Replica %s is not a member of the shard, so it cannot serve reads or take over.",
                            f->strong.not_member);
    }
    if (!is_waiting_to_join(f) || !f->strong.view.master_is_strong || f->lost.name[0])
        return DOCTOR_FINE;
    doctor_fix(w, "check that it follows the master directly; REPLICATION LAG there shows its progress");
    return doctor_found(w, "This replica cannot serve reads or take over. %s.", f->strong.refusal);
}

static enum doctor_state mixed(const struct doctor_facts *f, struct doctor_words *w)
{
    const struct strong_view *v = &f->strong.view;
    if (v->state == STRONG_OFF && v->master_is_strong) {
        doctor_fix(w, "CONFIG SET strong yes");
        return doctor_found(w, "The master is in strong mode, but this replica is not. Its reads can be stale, and "
                               "it cannot take over.");
    }
    if (v->rival_shard) {
        doctor_fix(w, "stop writing here and compare the data; CONFIG SET strong no discards it on that replica");
        return doctor_found(w, "A replica is a member of another shard and refuses to sync. It may have acknowledged "
                               "writes that this master lacks.");
    }
    if (v->refused_by_member) {
        doctor_fix(w, "stop writing here, promote that replica, and make this node its replica with strong yes");
        return doctor_found(w, "This master is not in strong mode, but one of its replicas is a member of a shard in "
                               "strong mode. That replica keeps its data and refuses to sync, because this master may "
                               "lack acknowledged writes.");
    }
    if (v->state == STRONG_OUTSIDE && f->strong.linked && !v->master_is_strong) {
        doctor_fix(w, "set strong yes on the master, or strong no on this replica");
        return doctor_found(w, "This replica is in strong mode, but its master is not, so it rejects all reads.");
    }
    if (f->strong.not_strong[0]) {
        doctor_fix(w, "set strong yes on that replica");
        return doctor_found(w,
                            "Replica %s is not in strong mode. Its reads can be stale, and promoting it can lose "
                            "acknowledged writes.",
                            f->strong.not_strong);
    }
    if (v->state == STRONG_OFF || v->timeout_ms == f->options->replication.strong_timeout)
        return DOCTOR_FINE;
    if (v->state == STRONG_MASTER)
        doctor_fix(w, "reconnect all members");
    else
        doctor_fix(w, "CONFIG SET strong-timeout %lld", (long long)v->timeout_ms);
    return doctor_found(w, "strong-timeout is %d on this node, but the shard uses %lld.",
                        f->options->replication.strong_timeout, (long long)v->timeout_ms);
}

/* The master cannot see the priority of a replica, so the operator has to confirm it. */
static enum doctor_state foreign_replica(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->strong.foreign[0] || !has_automatic_failover(f))
        return DOCTOR_FINE;
    doctor_fix(w, "set %s on it, then add this check to ignore-warnings",
               f->cluster ? "cluster-replica-no-failover yes" : "replica-priority 0");
    return doctor_found(w,
                        "Replica %s does not run Ouro, so it is not a member of the shard. A failover that promotes it "
                        "can lose acknowledged writes.",
                        f->strong.foreign);
}

static enum doctor_state eviction(const struct doctor_facts *f, struct doctor_words *w)
{
    const struct options *o = f->options;
    if (f->strong.view.state == STRONG_OFF || !o->keyspace.maxmemory ||
        o->keyspace.maxmemory_policy == POLICY_NOEVICTION || o->keyspace.cache_dbs.n)
        return DOCTOR_FINE;
    if (f->cluster && o->keyspace.maxmemory_policy < POLICY_ALLKEYS_LRU)
        return DOCTOR_FINE; /* Only keys that were going to expire are evicted. */
    if (f->cluster) {
        doctor_fix(w, "ouro-slots config %s set strong no%s", doctor_quote(f->myself, "HOST:PORT").s,
                   doctor_tool_options(o).s);
        return doctor_found(w, "With the policy %s, this cluster is a cache, so it gains little from strong mode, "
                               "which costs a round trip for each write.", maxmemory_policy_name(o));
    }
    doctor_fix(w, "CONFIG SET maxmemory-policy noeviction");
    return doctor_found(w, "At maxmemory, the policy %s deletes acknowledged writes, even in strong mode.",
                        maxmemory_policy_name(o));
}

const struct doctor_check doctor_strong_checks[STRONG_CHECKS] = {
    { "strong-stopped", DOCTOR_ERROR, stopped,
      "this node rejects reads and writes, because it cannot prove that its data is current" },
    { "strong-resumed", DOCTOR_WARNING, resumed,
      "in the last day, this node resumed its shard although acknowledged writes may be lost" },
    { "strong-single-copy", DOCTOR_WARNING, single_copy, "the master accepts writes as the shard's only member" },
    { "strong-witnesses", DOCTOR_WARNING, few_witnesses,
      "under Sentinel or in a cluster, too few witnesses respond to replace the master" },
    { "strong-not-member", DOCTOR_WARNING, not_member, "a connected replica with strong yes is not a full member" },
    { "strong-mixed", DOCTOR_WARNING, mixed, "strong or strong-timeout differs between the nodes of a shard" },
    { "strong-foreign", DOCTOR_WARNING, foreign_replica,
      "under Sentinel or in a cluster, a Redis or Valkey replica follows a master in strong mode" },
    { "strong-eviction", DOCTOR_WARNING, eviction, "strong mode is combined with maxmemory and an eviction policy" },
};
