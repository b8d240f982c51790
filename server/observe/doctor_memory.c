/* Checks of DOCTOR: memory and its limits. */
#include "server/observe/doctor_facts.h"

#include <math.h>
#include <stdio.h>

#include "server/base/options.h"

static bool evicts(const struct doctor_facts *f)
{
    return f->options->keyspace.maxmemory_policy != POLICY_NOEVICTION;
}

/* The advice is about a server with maxmemory, where snapshot-method auto walks. */
static bool would_fork(const struct doctor_facts *f)
{
    const struct persist_config *p = &f->options->persist;
    return p->snapshot_method == SNAPSHOT_BY_FORK || (p->appendonly && !p->aof_use_rdb_preamble);
}

/* Estimates the peak memory during a snapshot as a multiple of the data. Fragmentation alone can add a quarter. With
 * fork, each write to a new page copies it. The estimate assumes uniform writes, and a gigabit link for a full sync. */
static double peak_factor(const struct doctor_facts *f)
{
    const double least = 1.25, page = 4096, bytes_per_s = f->replicas > 0 ? 125e6 : 500e6, small = 64e6;
    if (!would_fork(f))
        return least;
    double expected = 1 - exp(-page * (double)f->ten.mean[SERIES_WRITES] / bytes_per_s);
    double measured = fmin((double)f->cow_bytes / fmax((double)f->used, small), 1);
    return fmax(least, 1 + fmax(expected, measured));
}

/* Returns the maxmemory that leaves room for a snapshot. */
static double room_for_data(const struct doctor_facts *f, double limit)
{
    return limit * (would_fork(f) ? fmin(0.7, 0.9 / peak_factor(f)) : 0.75);
}

static enum doctor_state no_limit(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->system_known)
        return doctor_too_early(w, "the first system check is still running");
    if (f->system.memory_limit < 0)
        return doctor_unknown(w, "the memory limit of this cgroup cannot be read");
    if (f->options->keyspace.maxmemory || f->system.memory_limit == 0)
        return DOCTOR_FINE;
    double limit = (double)f->system.memory_limit, data = room_for_data(f, limit);
    double needed = (double)f->used * 1.12 / room_for_data(f, 1); /* The data can still grow a little. */
    if ((double)f->used < data)
        doctor_fix(w, "CONFIG SET maxmemory %s", doctor_limit(data).s);
    else
        doctor_fix(w, "give the container %s, then CONFIG SET maxmemory %s", doctor_size(needed).s,
                   doctor_limit(room_for_data(f, needed)).s);
    return doctor_found(w,
                        "The container is limited to %s, and maxmemory is not set. The data (now %s) can grow until "
                        "the kernel kills the server.",
                        doctor_size(limit).s, doctor_size((double)f->used).s);
}

static enum doctor_state limit_tight(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->system_known)
        return doctor_too_early(w, "the first system check is still running");
    double limit = (double)(f->system.memory_limit > 0 ? f->system.memory_limit : f->memory_total);
    double most = (double)f->options->keyspace.maxmemory;
    bool copies = f->options->persist.save_n > 0 || f->options->persist.appendonly || f->replicas > 0;
    if (!copies || limit <= 0 || most * peak_factor(f) <= limit)
        return DOCTOR_FINE;
    if (most <= 0.8 * limit)
        doctor_fix(w, "CONFIG SET snapshot-method auto aof-use-rdb-preamble yes");
    else if ((double)f->used < room_for_data(f, limit))
        doctor_fix(w, "CONFIG SET maxmemory %s", doctor_limit(room_for_data(f, limit)).s);
    else /* a lower limit would evict keys or reject writes at once */
        doctor_fix(w, "provide %s of memory, or delete data and then lower maxmemory",
                   doctor_size(most / room_for_data(f, 1)).s);
    return doctor_found(w,
                        "%s extra memory while clients write, but maxmemory is %s and the %s has only %s. The kernel "
                        "may kill the server.",
                        would_fork(f) ? "A forked snapshot needs" : "Fragmentation and buffers need",
                        doctor_size(most).s, f->system.memory_limit > 0 ? "container" : "machine",
                        doctor_size(limit).s);
}

/* Writes text such as "now 84%, full in about 5 h at this rate". */
static void write_outlook(const struct doctor_facts *f, char *to, size_t size)
{
    double most = (double)f->options->keyspace.maxmemory, used = (double)f->counted;
    double left = f->growth > 0 ? fmax(most - used, 0) / f->growth : INFINITY;
    const double worth_telling = 30.0 * 86400;
    if (left > 0 && left < worth_telling)
        snprintf(to, size, "now %.0f%%, full in about %s at this rate", 100 * used / most, doctor_time(left).s);
    else
        snprintf(to, size, "now %.0f%%", 100 * used / most);
}

/* Prefers raising maxmemory, because an allkeys policy also evicts keys that were meant to stay. */
static void suggest_more_memory(const struct doctor_facts *f, struct doctor_words *w, const char *policy)
{
    double most = fmax((double)f->options->keyspace.maxmemory, (double)f->counted);
    double limit = (double)(f->system.memory_limit > 0 ? f->system.memory_limit : f->memory_total);
    double more = fmin(1.5 * most, room_for_data(f, limit));
    if (more > 1.1 * most)
        doctor_fix(w, "CONFIG SET maxmemory %s", doctor_limit(more).s);
    else
        doctor_fix(w, "add memory, delete data, or for a cache CONFIG SET maxmemory-policy %s", policy);
}

/* A full cache is normal, so only the other databases count. */
static enum doctor_state nearly_full_beside_cache(const struct doctor_facts *f, struct doctor_words *w)
{
    double most = (double)f->options->keyspace.maxmemory, kept = (double)f->counted - (double)f->cached;
    if (kept <= 0.9 * most && !(f->oom_lately && f->last[SERIES_OOM_REFUSED] > 0))
        return DOCTOR_FINE;
    doctor_fix(w, "raise maxmemory, add a shard, or delete data outside of cache-databases");
    return doctor_found(w, "Data outside of cache-databases takes about %.0f%% of maxmemory, %s. Writes are rejected "
                           "when nothing is left to evict.",
                        fmin(fmax(100 * kept / most, 0), 100), doctor_size(most).s);
}

static enum doctor_state nearly_full_of_data(const struct doctor_facts *f, struct doctor_words *w)
{
    double most = (double)f->options->keyspace.maxmemory, used = (double)f->counted;
    if (most <= 0 || (f->replica && f->options->replication.replica_ignore_maxmemory))
        return DOCTOR_FINE;
    if (f->options->keyspace.cache_dbs.n)
        return nearly_full_beside_cache(f, w);
    bool can_evict = evicts(f) && (f->options->keyspace.maxmemory_policy > POLICY_VOLATILE_TTL || f->keys_expiring);
    bool rejects = f->oom_lately && (f->last[SERIES_OOM_REFUSED] > 0 || (!can_evict && used > 0.99 * most));
    if (!rejects && (evicts(f) || used <= 0.9 * most)) {
        if (f->oom_lately)
            (void)doctor_found(w, "Writes were rejected because the data had reached maxmemory.");
        return DOCTOR_FINE;
    }
    char outlook[64];
    write_outlook(f, outlook, sizeof(outlook));
    suggest_more_memory(f, w, "allkeys-lru");
    return doctor_found(w,
                        rejects ? "Writes are rejected because the data has reached maxmemory, %s (%s)."
                                : "Writes will be rejected once the data reaches maxmemory, %s (%s).",
                        doctor_size(most).s, outlook);
}

/* The backlog grows to its size whatever the data is, so deleting or evicting keys would not help for long. */
static enum doctor_state nearly_full(const struct doctor_facts *f, struct doctor_words *w)
{
    double most = (double)f->options->keyspace.maxmemory, backlog = (double)f->options->replication.repl_backlog_size;
    enum doctor_state state = nearly_full_of_data(f, w);
    if (state != DOCTOR_FOUND || !f->replicas || backlog <= most / 2)
        return state;
    doctor_fix(w, "CONFIG SET repl-backlog-size %s", doctor_limit(most / 8).s);
    return doctor_found(w,
                        "Writes are rejected at maxmemory, %s, which includes the replication backlog of up to %s and "
                        "leaves too little for the data.",
                        doctor_size(most).s, doctor_size(backlog).s);
}

static enum doctor_state volatile_empty(const struct doctor_facts *f, struct doctor_words *w)
{
    static const char *const all[] = { [POLICY_VOLATILE_LRU] = "allkeys-lru",
                                       [POLICY_VOLATILE_LFU] = "allkeys-lfu",
                                       [POLICY_VOLATILE_RANDOM] = "allkeys-random",
                                       [POLICY_VOLATILE_TTL] = "allkeys-lru" };
    double most = (double)f->options->keyspace.maxmemory;
    int policy = f->options->keyspace.maxmemory_policy;
    if (f->options->keyspace.cache_dbs.n)
        return DOCTOR_FINE; /* Most keys may be protected on purpose. */
    if (policy > POLICY_VOLATILE_TTL || most <= 0 || (double)f->counted <= 0.7 * most ||
        f->keys_expiring * 10 >= f->keys)
        return DOCTOR_FINE;
    char outlook[64];
    write_outlook(f, outlook, sizeof(outlook));
    suggest_more_memory(f, w, all[policy]);
    return doctor_found(
        w, "Only %s of %s keys have a TTL and can be evicted. At 100%%, writes fail as with noeviction (%s).",
        doctor_count((double)f->keys_expiring).s, doctor_count((double)f->keys).s, outlook);
}

static enum doctor_state fragmented(const struct doctor_facts *f, struct doctor_words *w)
{
    const double least = 100.0 * 1024 * 1024;
    if (f->hour.minutes < 60)
        return doctor_too_early(w, "the history covers less than an hour");
    double used = (double)f->hour.mean[SERIES_MEMORY_USED], resident = (double)f->hour.mean[SERIES_MEMORY_RSS];
    double now = (double)f->resident - (double)f->used; /* the hourly mean lags behind a recovery */
    if (f->child || resident <= 1.5 * used || resident - used <= least || now <= least)
        return DOCTOR_FINE;
    doctor_fix(w, "MEMORY PURGE");
    return doctor_found(w,
                        "%s of resident memory has been unused for an hour, because the data shrank or is fragmented.",
                        doctor_size(now).s);
}

static enum doctor_state expiry_late(const struct doctor_facts *f, struct doctor_words *w)
{
    enum { MOST = 10 };
    if (!f->rows)
        return doctor_too_early(w, "the history has no samples yet");
    double late = (double)f->last[SERIES_EXPIRY_LATE];
    int effort = f->options->keyspace.active_expire_effort;
    if (late <= 10 || f->replica)
        return DOCTOR_FINE;
    if (effort < MOST)
        doctor_fix(w, "CONFIG SET active-expire-effort %d", effort + 3 < MOST ? effort + 3 : MOST);
    else
        doctor_fix(w, "spread the expiration times, or the keys across more masters");
    return doctor_found(w, "Expired keys are deleted %s late, which holds memory and delays their notifications.",
                        doctor_time(late).s);
}

const struct doctor_check doctor_memory_checks[MEMORY_CHECKS] = {
    { "no-limit", DOCTOR_WARNING, no_limit, "maxmemory is 0, and the container has a memory limit" },
    { "limit-tight", DOCTOR_WARNING, limit_tight,
      "maxmemory exceeds 80% of the memory (less if snapshots fork under writes), with snapshots or replicas" },
    { "nearly-full", DOCTOR_ERROR, nearly_full,
      "usage outside of cache-databases exceeds 90% of maxmemory with noeviction, or writes were rejected in the "
      "last minute" },
    { "volatile-empty", DOCTOR_ERROR, volatile_empty,
      "usage exceeds 70% of maxmemory with a volatile policy, and under 10% of the keys have a TTL" },
    { "fragmented", DOCTOR_NOTE, fragmented, "resident memory has exceeded used memory by 50% and 100 MB for an hour" },
    { "expiry-late", DOCTOR_WARNING, expiry_late, "keys still exist 10 s after they expired" },
};
