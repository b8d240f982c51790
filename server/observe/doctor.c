/* Collects the facts in parts, evaluates the checks once per second, and tracks the findings (see doctor.h). */
#include "server/observe/doctor.h"

#include <string.h>

#include "common/memory/alloc.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/observe/agreement.h"
#include "server/observe/doctor_collect.h"
#include "server/request/background.h"

enum { HOLD_S = 10, LINGER_S = 60, SECOND_US = 1000000 };

static const struct {
    const char *name;
    const struct doctor_check *checks;
    int n;
} groups[] = {
    { "system", doctor_system_checks, SYSTEM_CHECKS },
    { "memory", doctor_memory_checks, MEMORY_CHECKS },
    { "persistence", doctor_persistence_checks, PERSISTENCE_CHECKS },
    { "replication", doctor_replication_checks, REPLICATION_CHECKS },
    { "strong", doctor_strong_checks, STRONG_CHECKS },
    { "cluster", doctor_cluster_checks, CLUSTER_CHECKS },
    { "gateway", doctor_gateway_checks, GATEWAY_CHECKS },
    { "shared", doctor_shared_checks, SHARED_CHECKS },
    { "clients", doctor_client_checks, CLIENT_CHECKS },
    { "security", doctor_security_checks, SECURITY_CHECKS },
    { "sentinel", doctor_sentinel_checks, SENTINEL_CHECKS },
};
enum {
    GROUPS = sizeof(groups) / sizeof(*groups),
    CHECKS = SYSTEM_CHECKS + MEMORY_CHECKS + PERSISTENCE_CHECKS + REPLICATION_CHECKS + STRONG_CHECKS + CLUSTER_CHECKS +
             GATEWAY_CHECKS + SHARED_CHECKS + CLIENT_CHECKS + SECURITY_CHECKS + SENTINEL_CHECKS
};

const char *const doctor_severity_names[] = { "note", "warning", "error" };

/* The state of one check. */
struct record {
    enum doctor_state state; /* the latest result */
    struct doctor_hold hold;
    msec_t since;              /* Unix ms at which the condition began to hold */
    struct doctor_words words; /* the latest finding, or the reason for DOCTOR_UNKNOWN */
};

struct doctor {
    struct node *node;
    struct doctor_collector collector;
    struct doctor_facts facts;
    struct agreement agreement;
    size_t part;      /* the next part of the facts to collect */
    usec_t next;      /* when the next round starts */
    usec_t real, own; /* `own` advances `pace` times as fast as `real`; see doctor_set_pace */
    struct background_work work;
    int pace;
    int findings;
    bool caught_up; /* The last evaluation had the facts about the system and the data. */
    struct record records[CHECKS];
};

static const struct doctor_check *check_at(int i, const char **ret_group)
{
    int group = 0;
    for (; i >= groups[group].n; group++)
        i -= groups[group].n;
    *ret_group = groups[group].name;
    return &groups[group].checks[i];
}

int doctor_checks(void)
{
    return CHECKS;
}

struct doctor *doctor_new(struct node *n)
{
    struct doctor *d = mem_zalloc(sizeof(*d));
    d->node = n;
    d->collector.node = n;
    d->pace = 1;
    for (int i = 0; i < CHECKS; i++) {
        d->records[i].state = DOCTOR_UNKNOWN;
        (void)doctor_unknown(&d->records[i].words, "the first check is still running");
    }
    return d;
}

void doctor_free(struct doctor *d)
{
    if (!d)
        return;
    collect_done(&d->collector);
    mem_free(d);
}

void doctor_set_pace(struct doctor *d, int factor)
{
    d->pace = factor;
}

void doctor_reset(struct doctor *d)
{
    for (int i = 0; i < TRACKED_REPLICAS; i++) {
        struct tracked_replica *r = &d->collector.data.replicas[i];
        r->missed = r->missed && r->connected;
        memset(r->copied, 0, sizeof(r->copied));
    }
    d->collector.before = (struct slow_command){ .known = true };
    d->facts.gateway.broken_at_reset = d->facts.gateway.broken;
    d->facts.gateway.reset_at = d->facts.now;
    d->facts.gateway.stopped_at_reset = d->facts.gateway.stopped;
}

/* ---- evaluating ---- */

static bool is_ignored(const struct doctor *d, const struct doctor_check *check)
{
    const char *ignored = node_options(d->node)->process.ignore_warnings;
    return ignored && ignored[0] && doctor_is_ignored(check->id, ignored);
}

/* The Sentinel checks apply only to a Sentinel, and all others only to a data server. */
static enum doctor_state judge(const struct doctor_facts *f, const struct doctor_check *check, struct doctor_words *w)
{
    bool of_sentinel = check == doctor_sentinel_checks;
    if (of_sentinel && !f->sentinel)
        return DOCTOR_FINE;
    if (f->sentinel && !of_sentinel)
        return doctor_unknown(w, "a Sentinel has no data");
    if (f->loading)
        return doctor_unknown(w, "the dataset is loading");
    return check->judge(f, w);
}

enum doctor_step doctor_hold_step(struct doctor_hold *h, bool holds, usec_t now)
{
    if (holds != h->holds)
        h->changed = now;
    h->holds = holds;
    if (holds == h->told || now - h->changed < (holds ? HOLD_S : LINGER_S) * (usec_t)SECOND_US)
        return DOCTOR_STAYS;
    h->told = holds;
    return holds ? DOCTOR_BEGINS : DOCTOR_ENDS;
}

/* HISTORY REPORT repeats the fix, so a command must not be cut to fit into the event. */
static void note_finding(struct doctor *d, const char *id, const char *fix)
{
    bool fits = strlen(id) + strlen(": ") + strlen(fix) < sizeof((struct event){ 0 }.text);
    events_note(node_events(d->node), EVENT_FINDING, "%s: %s", id, fits ? fix : "run DOCTOR to see the fix");
}

static void update(struct doctor *d, struct record *r, const struct doctor_check *check, usec_t now)
{
    struct doctor_words words = { .say = "" };
    enum doctor_state state = is_ignored(d, check) ? DOCTOR_IGNORED : judge(&d->facts, check, &words);
    bool holds = state == DOCTOR_FOUND;
    if (holds && !r->hold.holds && !r->hold.told)
        r->since = d->facts.now;
    r->state = state;
    /* An ended finding keeps its text while it is shown, unless the check has described it in the past tense. */
    if (holds || !r->hold.told || (state == DOCTOR_FINE && words.say[0]))
        r->words = words;
    if (state == DOCTOR_IGNORED) /* it ends at once */
        r->hold = (struct doctor_hold){ .told = r->hold.told, .changed = now - LINGER_S * (usec_t)SECOND_US };
    switch (doctor_hold_step(&r->hold, holds, now)) {
    case DOCTOR_BEGINS:
        d->findings++;
        note_finding(d, check->id, r->words.fix);
        break;
    case DOCTOR_ENDS:
        d->findings--;
        events_note(node_events(d->node), EVENT_FINDING, "%s ended", check->id);
        break;
    case DOCTOR_STAYS:
        break;
    }
}

static void judge_all(struct doctor *d, usec_t now)
{
    const char *group;
    for (int i = 0; i < CHECKS; i++)
        update(d, &d->records[i], check_at(i, &group), now);
    d->caught_up = d->facts.system_known && !d->facts.loading;
}

static collect_fn *const parts[] = {
    collect_node,     collect_system,  collect_history,  collect_data,      collect_moves,    collect_clients,
    collect_replicas, collect_strong,  collect_security, collect_sentinels, collect_slow_log, collect_nodes,
    collect_loads,    collect_gateway, collect_health,   collect_peers,     collect_shared,   collect_discovery,
};
enum { PARTS = sizeof(parts) / sizeof(*parts) };

void doctor_catch_up(struct doctor *d)
{
    if (d->caught_up)
        return;
    if (!d->real)
        d->own = d->real = clock_monotonic_us();
    for (size_t i = 0; i < PARTS; i++)
        parts[i](&d->collector, &d->facts, d->own);
    judge_all(d, d->own);
}

void doctor_cron(struct doctor *d, usec_t now)
{
    d->own += d->real ? (now - d->real) * d->pace : now;
    d->real = now;
}

static bool continue_round(void *doctor)
{
    struct doctor *d = doctor;
    if (d->part < PARTS) {
        parts[d->part++](&d->collector, &d->facts, d->own);
        return true;
    }
    agreement_check(&d->agreement, d->node, d->own);
    judge_all(d, d->own);
    d->part = 0;
    d->next = d->own + SECOND_US;
    return false;
}

bool doctor_turn(struct doctor *d)
{
    return d->own >= d->next && background_run(d->node, &d->work, WORK_COPY, continue_round, d);
}

/* ---- queries ---- */

const struct agreement *doctor_agreement(const struct doctor *d)
{
    return &d->agreement;
}

int doctor_findings(const struct doctor *d)
{
    return d->findings;
}

static enum doctor_severity severity_of(const struct doctor *d, int i)
{
    const char *group;
    return d->records[i].words.urgent ? DOCTOR_ERROR : check_at(i, &group)->severity;
}

bool doctor_has_own_error(const struct doctor *d)
{
    const char *group;
    for (int i = 0; d->findings && i < CHECKS; i++)
        if (d->records[i].hold.told && d->records[i].state == DOCTOR_FOUND && severity_of(d, i) == DOCTOR_ERROR &&
            strcmp(check_at(i, &group)->id, "cluster-down") != 0)
            return true;
    return false;
}

static bool comes_before(const struct doctor *d, int a, int b)
{
    enum doctor_severity of_a = severity_of(d, a), of_b = severity_of(d, b);
    if (of_a != of_b)
        return of_a > of_b;
    msec_t since_a = d->records[a].since, since_b = d->records[b].since;
    return since_a != since_b ? since_a < since_b : a < b;
}

bool doctor_finding(const struct doctor *d, int number, struct doctor_finding *ret_finding)
{
    for (int i = 0; i < CHECKS; i++) {
        int before = 0;
        for (int k = 0; k < CHECKS; k++)
            before += d->records[k].hold.told && k != i && comes_before(d, k, i);
        if (!d->records[i].hold.told || before != number)
            continue;
        const struct record *r = &d->records[i];
        const struct doctor_check *check = check_at(i, &ret_finding->group);
        ret_finding->id = check->id;
        ret_finding->severity = severity_of(d, i);
        ret_finding->since = r->since;
        ret_finding->say = r->words.say;
        ret_finding->ended = r->state != DOCTOR_FOUND;
        ret_finding->fix = ret_finding->ended ? "" : r->words.fix;
        return true;
    }
    return false;
}

void doctor_report(const struct doctor *d, int i, struct doctor_report *ret_report)
{
    const struct doctor_check *check = check_at(i, &ret_report->group);
    const struct record *r = &d->records[i];
    ret_report->id = check->id;
    ret_report->condition = check->condition;
    ret_report->severity = severity_of(d, i);
    ret_report->state = r->hold.told ? DOCTOR_FOUND : r->state == DOCTOR_FOUND ? DOCTOR_PENDING : r->state;
    ret_report->early = r->words.early;
    ret_report->why = ret_report->state == DOCTOR_UNKNOWN ? r->words.say : "";
}

const struct doctor_facts *doctor_facts(const struct doctor *d)
{
    return &d->facts;
}
