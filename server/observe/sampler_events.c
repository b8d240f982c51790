/* Derives events from the samples (see sampler.h). A lasting condition gets a start event, and an end event after a
 * quiet period. Texts are constant so that repeats merge instead of filling the ring. */
#include "server/observe/sampler_inner.h"

#include <stdio.h>

#include "server/base/events.h"
#include "server/base/parts.h"
#include "server/base/stats.h"
#include "server/drivers/replication/replication.h"

#define QUIET_S 10 /* quiet seconds before a condition ends */

/* ---- lasting conditions ---- */

static const struct lasting {
    enum event_kind kind;
    enum series series;
    float begins_above, ends_below;
    const char *begin, *end; /* `end` is formatted with the sum of the series over the period */
} lasting[SAMPLER_LASTING] = {
    { EVENT_EVICTION, SERIES_EVICTED, 0, 1, "eviction started", "eviction ended: %.0f keys evicted" },
    { EVENT_OOM, SERIES_OOM_REFUSED, 0, 1, "writes are rejected because maxmemory is exceeded",
      "writes are accepted again: %.0f were rejected" },
    { EVENT_MEMORY_LIMIT, SERIES_MEMORY_LIMIT_SHARE, 0.9f, 0.85f,
      "memory usage is above 90% of the container or host limit", "memory usage is below 85%% again" },
    { EVENT_THROTTLED, SERIES_CPU_THROTTLED, 0.1f, 0.1f, "the container's CPU limit is throttling the process",
      "CPU throttling ended: %.1f s in total" },
    { EVENT_CLIENTS_FULL, SERIES_CLIENTS_REFUSED, 0, 1, "maxclients reached",
      "connections are accepted again: %.0f were rejected" },
};

static void note_lasting(struct sampler *s, struct events *events, const float v[SERIES_N])
{
    for (int i = 0; i < SAMPLER_LASTING; i++) {
        const struct lasting *l = &lasting[i];
        struct sampler_state *now = &s->lasting[i];
        float value = v[l->series];
        if (!now->on && value > l->begins_above) {
            *now = (struct sampler_state){ .on = true };
            events_note(events, l->kind, "%s", l->begin);
        }
        if (!now->on)
            continue;
        now->sum += (double)value * s->elapsed;
        now->quiet_s = value < l->ends_below ? now->quiet_s + s->elapsed : 0;
        if (now->quiet_s < QUIET_S)
            continue;
        now->on = false;
        events_note(events, l->kind, l->end, now->sum);
    }
}

static void note_gates(struct sampler *s, struct events *events)
{
    unsigned gates = node_gates(s->node) & (GATE_MISCONF | GATE_AOF_ERROR);
    if (gates && !s->writes_stopped)
        events_note(events, EVENT_STOPPED_WRITES, "writes are rejected: %s",
                    gates & GATE_AOF_ERROR ? "the AOF cannot be written" : "the last snapshot failed");
    if (!gates && s->writes_stopped)
        events_note(events, EVENT_STOPPED_WRITES, "writes are accepted again");
    s->writes_stopped = gates != 0;
}

/* ---- long event loop iterations ---- */

/* Names what took at least half of the longest iteration. */
static const char *cause_of_turn(const struct sampler *s, double turn_s, const float v[SERIES_N], char *text,
                                 size_t size)
{
    const struct stats_worst *w = &s->worst;
    double half_us = turn_s * 5e5;
    if ((double)s->longest.ns / 1000 >= half_us && s->longest.waited)
        return "CPU contention";
    if ((double)s->longest.ns / 1000 >= half_us && s->longest.cmd) {
        snprintf(text, size, "command %s", s->longest.cmd->full_name);
        return text;
    }
    if ((double)w->fork >= half_us)
        return "fork()";
    if ((double)(w->aof_write + w->aof_fsync) >= half_us)
        return "AOF write or fsync";
    if ((double)w->cron >= half_us)
        return "periodic tasks";
    if ((double)v[SERIES_LOOP_WAIT] * s->elapsed * 1e6 >= half_us)
        return "CPU contention";
    return "many commands in one iteration";
}

static void note_long_turn(struct sampler *s, struct events *events, const float v[SERIES_N])
{
    static const double steps[] = { 60, 30, 10, 5, 2, 1, 0.5, 0.2, 0.1 };
    char text[80];
    double turn = (double)v[SERIES_TURN_MAX];
    for (size_t i = 0; i < sizeof(steps) / sizeof(*steps); i++) {
        if (turn < steps[i])
            continue;
        const char *cause = cause_of_turn(s, turn, v, text, sizeof(text));
        events_note(events, EVENT_LONG_TURN, "event loop blocked for more than %g s: %s", steps[i], cause);
        return;
    }
}

/* ---- replicas ---- */

static void name_oldest(const struct sampler *s, char *text, size_t size)
{
    const struct replication *rep = node_replication(s->node);
    struct repl_view v;
    msec_t now = replication_now(rep), oldest = -1;
    repl_view(replication_machine(rep), now, &v);
    snprintf(text, size, "a replica");
    for (int i = 0; i < v.replicas; i++) {
        struct repl_replica_view r;
        repl_replica_at(replication_machine(rep), i, now, &r);
        if (r.lag_ms <= oldest)
            continue;
        oldest = r.lag_ms;
        snprintf(text, size, "%s:%d", r.ip, r.port);
    }
}

static void note_lag(struct sampler *s, struct events *events, const float v[SERIES_N])
{
    static const int limits_s[] = { 0, 1, 10, 60 };
    enum { LIMITS = 4 };
    float lag = v[SERIES_REPLICA_LAG_MAX];
    char who[80];
    int passed = 0;
    while (passed + 1 < LIMITS && lag > (float)limits_s[passed + 1])
        passed++;
    if (passed > s->lag.passed) {
        name_oldest(s, who, sizeof(who));
        events_note(events, EVENT_LAG, "%s is more than %d s behind", who, limits_s[passed]);
        s->lag.passed = passed;
    }
    s->lag.quiet_s = passed ? 0 : s->lag.quiet_s + s->elapsed;
    if (!s->lag.passed || s->lag.quiet_s < QUIET_S)
        return;
    s->lag.passed = 0;
    if (v[SERIES_REPLICAS] > 0)
        events_note(events, EVENT_LAG, "all replicas have caught up");
}

void sampler_note(struct sampler *s, struct events *events, const float v[SERIES_N])
{
    note_lasting(s, events, v);
    note_gates(s, events);
    note_long_turn(s, events, v);
    note_lag(s, events, v);
}
