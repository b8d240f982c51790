/* See balance.h.
 *
 * Four rules keep automatic balancing from oscillating. It starts only above the threshold, but plans to a quarter of
 * it. The imbalance must last for several measurements. That number doubles with each run that closely follows another.
 * A slot that has moved stays for the cooldown. */
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "cluster/balance/balance_session.h"
#include "common/memory/alloc.h"
#include "common/assert.h"

enum {
    POLL_MS = 100,    /* between rounds during a migration */
    SAMPLE_MS = 1000, /* over which PLAN and RUN measure a rate */
    KEY_MS = 300,     /* that the owner of a slot gets to find its top key */
    LEASE_MS = 10000, /* in addition to two intervals */
    RETRY_MS = 200,
    RETRIES_MAX = 25,
    PATIENCE_MIN = 6,
    PATIENCE_MAX = 384,
    MINUTES_PER_DAY = 24 * 60,
};
#define MANUAL_TOLERANCE 0.02

/* Automatic balancing ignores a smaller difference between the most loaded master and the mean. */
static const double excess_min[BALANCE_METRICS] = {
    [BALANCE_MEMORY] = 1 << 20,
    [BALANCE_CPU] = 10000,
    [BALANCE_KEYS] = 1000,
    [BALANCE_OPS] = 100,
};

/* ---- the time window ---- */

static int parse_time(const char *t)
{
    for (int i = 0; i < 5; i++)
        if (i == 2 ? t[i] != ':' : t[i] < '0' || t[i] > '9')
            return -1;
    int hours = (t[0] - '0') * 10 + t[1] - '0', minutes = (t[3] - '0') * 10 + t[4] - '0';
    return hours < 24 && minutes < 60 ? hours * 60 + minutes : -1;
}

bool balance_parse_window(const char *text, int *ret_from, int *ret_to)
{
    *ret_from = *ret_to = 0;
    if (!text || !*text)
        return true;
    if (strlen(text) != strlen("00:00-00:00") || text[5] != '-')
        return false;
    *ret_from = parse_time(text);
    *ret_to = parse_time(text + 6);
    return *ret_from >= 0 && *ret_to >= 0 && *ret_from != *ret_to;
}

static bool in_window(const struct balance_session *s)
{
    int minute = (int)(s->wall / 60000 % MINUTES_PER_DAY), from = s->config.window_from, to = s->config.window_to;
    return from < to ? minute >= from && minute < to : minute >= from || minute < to;
}

/* ---- transitions ---- */

static __attribute__((format(printf, 3, 4))) void report_state(struct balance_session *s, enum balance_state state,
                                                               const char *format, ...)
{
    va_list args;
    va_start(args, format);
    (void)vsnprintf(s->status.message, sizeof(s->status.message), format, args);
    va_end(args);
    s->status.state = state;
    if (state != BALANCE_RUNNING)
        s->status.rate = 0;
}

static void go(struct balance_session *s, enum balance_phase phase, msec_t delay_ms)
{
    s->phase = phase;
    s->next_at = phase == PHASE_ENDED ? INT64_MAX : s->now + delay_ms;
}

static void end(struct balance_session *s)
{
    go(s, s->mode == BALANCE_PREVIEW ? PHASE_ENDED : PHASE_RELEASE, 0);
}

/* Abandons the plan after report_state has reported the reason. An automatic session continues to measure. */
static void give_up(struct balance_session *s)
{
    bool was_moving = s->phase == PHASE_MOVE;
    s->confirmations = 0;
    if (s->mode == BALANCE_AUTO)
        go(s, PHASE_MEASURE, was_moving ? 0 : s->config.interval_ms); /* the next round cancels the migration */
    else
        end(s);
}

static enum balance_state failure(const struct balance_session *s)
{
    return s->mode == BALANCE_AUTO ? BALANCE_PAUSED : BALANCE_FAILED;
}

static void retry(struct balance_session *s, const char *problem)
{
    if (++s->retries <= RETRIES_MAX) {
        go(s, s->phase, RETRY_MS);
        return;
    }
    report_state(s, failure(s), "%s", problem);
    give_up(s);
}

static void yield_to_operator(struct balance_session *s)
{
    if (s->mode != BALANCE_PREVIEW)
        s->hold_until = s->now + s->config.cooldown_ms;
    report_state(s, failure(s), "Another slot migration is in progress or has just moved slots.%s",
                 s->mode == BALANCE_AUTO ? "" : " Try again when it has finished.");
    give_up(s);
}

static void cancel(struct balance_session *s)
{
    if (s->hold_until <= s->now)
        s->hold_until = s->now + s->config.cooldown_ms;
    report_state(s, BALANCE_CANCELED, "An operator canceled balancing. Completed moves are kept.");
    end(s);
}

/* ---- checks that apply to every round ---- */

static void report_node_error(struct balance_session *s, const struct balance_reply *r)
{
    if (strcasestr(r->error, "unknown subcommand") || strcasestr(r->error, "unknown command"))
        report_state(s, failure(s),
                     "The load of master %s is unknown because it does not support CLUSTER BALANCE. Upgrade it to "
                     "this release of Ouro, or use ouro-slots plan.",
                     r->address);
    else if (strstr(r->error, "NOAUTH") || strstr(r->error, "WRONGPASS") || strstr(r->error, "NOPERM"))
        report_state(s, failure(s),
                     "Master %s refused the coordinator (%.150s). Set masterauth, and masteruser if needed, to a user "
                     "that may run CLUSTER BALANCE and CLUSTER MIGRATESLOTS.",
                     r->address, r->error);
    else
        report_state(s, failure(s), "Master %s did not report its load: %.250s", r->address,
                     r->error[0] ? r->error : "the reply is invalid or comes from another node");
}

static void lose_lease(struct balance_session *s, const struct balance_report *report)
{
    report_state(s, BALANCE_FAILED, "Node %s is already balancing the cluster.", report->holder);
    end(s);
}

/* Decodes the reports. Returns false if the round cannot be used; the session has then changed its phase. */
static bool accept_round(struct balance_session *s, const struct balance_event *e, struct balance_report *reports)
{
    const struct balance_reply *missing = NULL;
    const struct balance_report *refusal = NULL;
    bool canceled = false, other_migrations = false;
    for (int i = 0; i < e->replies_n; i++) {
        const struct balance_reply *r = &e->replies[i];
        struct balance_report *report = &reports[i];
        if (r->error[0] || !balance_report_decode(r->report, report) || strcmp(report->id, r->id) != 0) {
            missing = r->required ? r : missing;
            continue;
        }
        /* The start of the round is the base, so that passing the hold back and forth never extends it. */
        if (report->hold_ms && report->granted && s->asked_at + (msec_t)report->hold_ms > s->hold_until)
            s->hold_until = s->asked_at + (msec_t)report->hold_ms;
        if (r->required && !report->granted && s->mode != BALANCE_PREVIEW)
            refusal = report;
        if (report->top_key.found)
            s->status.limit_key = report->top_key;
        canceled |= report->canceled;
        other_migrations |= r->required && report->other_migrations;
    }
    if (canceled) {
        cancel(s);
    } else if (refusal) {
        lose_lease(s, refusal);
    } else if (missing) {
        report_node_error(s, missing);
        give_up(s);
    } else if (other_migrations && s->mode != BALANCE_PREVIEW) {
        yield_to_operator(s);
    } else {
        return true;
    }
    return false;
}

/* Updates the survey. Returns false if the session has changed its phase or repeats the round. */
static bool take_survey(struct balance_session *s, const struct balance_event *e, const struct balance_report *reports)
{
    for (int i = 0; i < e->replies_n && s->mode != BALANCE_PREVIEW; i++) {
        if (e->replies[i].required && reports[i].job == BALANCE_JOB_RUNNING) {
            retry(s, "A migration of an earlier run has not ended yet.");
            return false;
        }
    }
    struct survey_round round = { e->replies, reports, e->replies_n, s->now, s->status.by, s->phase == PHASE_MEASURE };
    enum survey_result result = survey_update(&s->survey, &round);
    if (result == SURVEY_INCONSISTENT) {
        retry(s, "Some slots have no working master, or the masters disagree about their owners.");
        return false;
    }
    s->retries = 0;
    if (result == SURVEY_SLOTS_MOVED && s->mode != BALANCE_PREVIEW) {
        yield_to_operator(s);
        return false;
    }
    s->started = true;
    return true;
}

/* Returns true, after giving up, if automatic balancing must not move slots now. */
static bool is_suspended(struct balance_session *s)
{
    if (s->mode != BALANCE_AUTO)
        return false;
    if (s->now < s->hold_until)
        report_state(s, BALANCE_PAUSED,
                     "Automatic balancing resumes in %lld s because an operator moved slots or canceled a run. CLUSTER "
                     "BALANCE RUN ends the pause.",
                     (long long)(s->hold_until - s->now + 999) / 1000);
    else if (!in_window(s))
        report_state(s, BALANCE_PAUSED, "The current time is outside cluster-auto-balance-window.");
    else
        return false;
    give_up(s);
    return true;
}

/* ---- measuring and planning ---- */

static void set_limit_slot(struct balance_session *s, int slot)
{
    if (slot != s->status.limit_slot)
        s->status.limit_key = (struct balance_key){ 0 };
    s->status.limit_slot = slot;
}

static void keep_monitoring(struct balance_session *s, int confirmations)
{
    s->confirmations = confirmations;
    go(s, PHASE_MEASURE, s->config.interval_ms);
}

static enum balance_action measured(struct balance_session *s)
{
    if (survey_is_rate(s->status.by) && s->survey.samples < 2) {
        go(s, PHASE_MEASURE, s->mode == BALANCE_AUTO ? s->config.interval_ms : SAMPLE_MS);
        return BALANCE_WAIT;
    }
    double excess = survey_excess(&s->survey, &s->status.imbalance);
    if (is_suspended(s))
        return BALANCE_WAIT;
    if (s->mode == BALANCE_AUTO &&
        (s->status.imbalance <= 1 + s->config.threshold || excess < excess_min[s->status.by])) {
        set_limit_slot(s, -1);
        s->status.bound = 1;
        report_state(s, BALANCE_MONITORING, "%s",
                     s->status.imbalance <= 1 + s->config.threshold ? "The load is within the threshold."
                                                                    : "The load is too low to be worth balancing.");
        keep_monitoring(s, 0);
        return BALANCE_WAIT;
    }
    s->phase = PHASE_PLAN;
    return BALANCE_RUN_PLANNER;
}

/* Reports `state` with the reason why the plan's result is not even. */
static void report_limit(struct balance_session *s, enum balance_state state)
{
    const struct planner_plan *p = &s->plan;
    double total = 0;
    for (int slot = 0; slot < CLUSTER_SLOTS; slot++)
        total += s->survey.slots[slot].load;
    if (s->survey.skip_reason)
        report_state(s, state, "Master %s is skipped because %s.", s->survey.nodes[s->survey.skipped].address,
                     s->survey.skip_reason);
    else if (p->limit == PLANNER_LARGE_SLOT)
        report_state(s, state, "Slot %d alone has %.0f%% of the cluster's %s, and a slot cannot be split.",
                     p->limit_slot, 100 * s->survey.slots[p->limit_slot].load / total,
                     balance_metric_names[s->status.by]);
    else if (p->limit == PLANNER_NO_MEMORY)
        report_state(s, state, "Master %s cannot receive more slots without exceeding %.0f%% of its maxmemory.",
                     s->plan_nodes[p->limit_node].address, PLANNER_FILL * 100);
    else if (p->limit == PLANNER_GRANULARITY)
        report_state(s, state, "The remaining slots are too large%s to even out the load further.",
                     s->mode == BALANCE_AUTO ? " or were moved too recently" : "");
    else
        report_state(s, state, "%s", "");
}

static void begin_run(struct balance_session *s)
{
    s->status.slots_planned = (uint64_t)s->plan.slots_moved;
    s->status.bytes_planned = (uint64_t)s->plan.memory_moved;
    s->status.slots_moved = s->status.bytes_moved = 0;
    s->status.runs++;
    s->throttle = 1;
    report_state(s, BALANCE_RUNNING, "%s", "");
    go(s, PHASE_PREPARE, 0);
}

static void planned_automatically(struct balance_session *s)
{
    const struct planner_plan *p = &s->plan;
    double threshold = s->config.threshold;
    if (p->before <= p->bound * (1 + threshold) || p->before <= p->after * (1 + threshold / 2)) {
        report_limit(s, BALANCE_MONITORING);
        keep_monitoring(s, 0);
        return;
    }
    if (s->now - s->ran_at > s->config.cooldown_ms + s->patience * s->config.interval_ms)
        s->patience = PATIENCE_MIN;
    /* The average remembers a short burst for a while, so the latest measurement must agree with it. */
    int confirmations = s->confirmations + 1;
    if (s->survey.latest_ratio <= p->bound * (1 + threshold / 2))
        confirmations = s->confirmations > 0 ? s->confirmations - 1 : 0;
    if (confirmations < s->patience) {
        report_state(s, BALANCE_MONITORING, "The load has been uneven in %d of the %d measurements that start a run.",
                     confirmations, s->patience);
        keep_monitoring(s, confirmations);
        return;
    }
    s->ran_at = s->now;
    s->patience = s->patience < PATIENCE_MAX ? s->patience * 2 : PATIENCE_MAX;
    begin_run(s);
}

static void planned(struct balance_session *s, struct planner_plan *plan)
{
    ASSERT(s->phase == PHASE_PLAN);
    planner_done(&s->plan);
    s->plan = *plan;
    plan->ranges = NULL;
    size_t size = (size_t)s->survey.nodes_n * sizeof(*s->plan_nodes);
    s->plan_nodes = memcpy(mem_realloc(s->plan_nodes, size), s->survey.nodes, size);
    s->status.bound = s->plan.bound;
    set_limit_slot(s, s->plan.limit_slot);
    if (s->mode == BALANCE_AUTO) {
        planned_automatically(s);
    } else if (s->mode == BALANCE_MANUAL && !s->verifying && s->plan.slots_moved > 0) {
        begin_run(s);
    } else {
        report_limit(s, s->status.state);
        go(s, PHASE_FIND_KEY, 0);
    }
}

/* The first round makes the owner look for the key, and the second one collects it. */
static bool key_search_is_over(const struct balance_session *s)
{
    return s->status.limit_slot < 0 || s->status.limit_key.found || s->key_rounds >= 2;
}

/* ---- moving ---- */

static void finish_run(struct balance_session *s)
{
    if (s->mode == BALANCE_AUTO) {
        report_state(s, BALANCE_MONITORING, "%s", "");
        keep_monitoring(s, 0);
        return;
    }
    s->verifying = true;
    s->survey.samples = 0;
    report_state(s, BALANCE_RUNNING, "Measuring the result.");
    go(s, PHASE_MEASURE, SAMPLE_MS / 2);
}

static void prepared(struct balance_session *s)
{
    if (is_suspended(s))
        return;
    switch (order_next(s)) {
    case ORDER_READY:
        order_throttle(s, false);
        go(s, PHASE_MOVE, 0);
        return;
    case ORDER_NONE_LEFT:
        finish_run(s);
        return;
    case ORDER_NO_MEMORY:
        report_state(s, failure(s), "Master %s no longer has room for its planned slots within %.0f%% of maxmemory.",
                     s->plan_nodes[s->target].address, PLANNER_FILL * 100);
        break;
    case ORDER_NODE_GONE:
        report_state(s, failure(s), "Node %s or %s is no longer a master.", s->plan_nodes[s->source].address,
                     s->plan_nodes[s->target].address);
        break;
    }
    give_up(s);
}

static void polled(struct balance_session *s, const struct balance_event *e, const struct balance_report *reports)
{
    const struct balance_node *source = &s->plan_nodes[s->source], *target = &s->plan_nodes[s->target];
    const struct balance_report *report = NULL;
    bool congested = false;
    for (int i = 0; i < e->replies_n; i++) {
        if (!e->replies[i].required)
            continue;
        congested |= reports[i].congested;
        if (strcmp(reports[i].id, source->id) == 0 && reports[i].job_id == s->order.id)
            report = &reports[i];
    }
    enum balance_job job = report ? report->job : BALANCE_JOB_FAILED;
    order_throttle(s, congested);
    if (job == BALANCE_JOB_RUNNING) {
        report_state(s, BALANCE_RUNNING, "Moving %llu slots from %s to %s%s.", (unsigned long long)s->order_slots,
                     source->address, target->address,
                     s->throttle < 1 ? " at a reduced rate because client latency has risen" : "");
        go(s, PHASE_MOVE, POLL_MS + e->replies_n);
    } else if (job == BALANCE_JOB_DONE) {
        s->status.slots_moved += s->order_slots;
        s->status.bytes_moved += s->order_bytes;
        go(s, PHASE_PREPARE, 0);
    } else if (job == BALANCE_JOB_CANCELED) {
        cancel(s);
    } else {
        report_state(s, failure(s), "The migration from %s to %s failed: %.250s", source->address, target->address,
                     report ? report->job_error : "the source did not accept it, was restarted or is not a master");
        give_up(s);
    }
}

/* ---- steps ---- */

static enum balance_action replied(struct balance_session *s, const struct balance_event *e)
{
    if (s->phase == PHASE_RELEASE) {
        go(s, PHASE_ENDED, 0);
        return BALANCE_WAIT;
    }
    enum balance_action action = BALANCE_WAIT;
    struct balance_report *reports = mem_zalloc(((size_t)e->replies_n + 1) * sizeof(*reports));
    if (!accept_round(s, e, reports)) {
        /* The session has moved on. */
    } else if (s->phase == PHASE_MOVE) {
        polled(s, e, reports);
    } else if (s->phase == PHASE_FIND_KEY) {
        s->key_rounds++;
        go(s, PHASE_FIND_KEY, key_search_is_over(s) ? 0 : KEY_MS);
    } else if (take_survey(s, e, reports)) {
        if (s->phase == PHASE_MEASURE)
            action = measured(s);
        else
            prepared(s);
    }
    mem_free(reports);
    return action;
}

static enum balance_action ticked(struct balance_session *s, const struct balance_event *e)
{
    if (s->next_at == INT64_MAX)
        return BALANCE_WAIT;
    bool resigns = !s->config.automatic || !e->master || s->config.by != s->status.by;
    if (s->mode == BALANCE_AUTO && resigns && s->phase != PHASE_RELEASE) {
        report_state(s, BALANCE_IDLE, "%s", "");
        end(s);
    }
    if (s->phase == PHASE_FIND_KEY && key_search_is_over(s)) {
        s->status.state = BALANCE_DONE;
        s->status.rate = 0;
        end(s);
    }
    if (s->now < s->next_at)
        return BALANCE_WAIT;
    s->asked_at = s->now;
    return BALANCE_ASK;
}

enum balance_action balance_step(struct balance_session *s, const struct balance_event *e)
{
    enum balance_action action = BALANCE_WAIT;
    s->now = e->now;
    s->wall = e->wall;
    s->config = *e->config;
    switch (e->kind) {
    case BALANCE_TICK:
        action = ticked(s, e);
        break;
    case BALANCE_REPLIES:
        action = replied(s, e);
        break;
    case BALANCE_PLANNED:
        planned(s, e->plan);
        break;
    }
    if (action != BALANCE_WAIT)
        s->next_at = INT64_MAX;
    return action;
}

/* ---- lifetime and queries ---- */

struct balance_session *balance_session_new(enum balance_mode mode, enum balance_metric by, const char *myself,
                                            uint64_t id)
{
    ASSERT(id != 0);
    struct balance_session *s = mem_zalloc(sizeof(*s));
    s->mode = mode;
    s->id = id;
    s->patience = PATIENCE_MIN;
    s->status = (struct balance_status){
        .state = mode == BALANCE_AUTO ? BALANCE_MONITORING : BALANCE_PLANNING,
        .by = by,
        .automatic = mode == BALANCE_AUTO,
        .limit_slot = -1,
    };
    (void)snprintf(s->status.coordinator, sizeof(s->status.coordinator), "%.40s", myself);
    return s;
}

void balance_session_free(struct balance_session *s)
{
    if (!s)
        return;
    planner_done(&s->plan);
    survey_done(&s->survey);
    mem_free(s->plan_nodes);
    mem_free(s);
}

msec_t balance_deadline(const struct balance_session *s)
{
    return s->next_at;
}

/* Automatic balancing leaves a master without slots alone, because an operator may have drained it. */
bool balance_requires(const struct balance_session *s, const struct cluster_node_view *v)
{
    unsigned unusable = CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL | CLUSTER_NODE_HANDSHAKE | CLUSTER_NODE_NOADDR;
    if (!(v->flags & CLUSTER_NODE_MASTER))
        return false;
    return v->slots > 0 || (s->mode != BALANCE_AUTO && !(v->flags & unusable) && v->voter != CLUSTER_VOTER_ONLY);
}

void balance_request_for(const struct balance_session *s, const char *node, msec_t now, struct balance_request *ret)
{
    static const enum balance_lease leases[] = {
        [BALANCE_PREVIEW] = BALANCE_NO_LEASE,
        [BALANCE_MANUAL] = BALANCE_LEASE_MANUAL,
        [BALANCE_AUTO] = BALANCE_LEASE_AUTO,
    };
    msec_t lease_ms = LEASE_MS + (s->mode == BALANCE_AUTO ? 2 * s->config.interval_ms : 0);
    *ret = (struct balance_request){
        .session = s->id,
        .lease = leases[s->mode],
        .lease_ms = s->phase == PHASE_RELEASE ? 0 : (uint64_t)lease_ms,
        .hold_ms = now < s->hold_until ? (uint64_t)(s->hold_until - now) : 0,
        .wants_slots = s->phase == PHASE_MEASURE || s->phase == PHASE_PREPARE,
        .wants_key = s->phase == PHASE_MEASURE || s->phase == PHASE_FIND_KEY,
        .status = s->status,
    };
    if (s->phase == PHASE_MOVE && strncmp(node, s->plan_nodes[s->source].id, CLUSTER_NAME) == 0)
        ret->order = s->order;
}

struct planner_input balance_planner_input(const struct balance_session *s)
{
    return (struct planner_input){
        .slots = s->survey.slots,
        .nodes = s->survey.limits,
        .nodes_n = s->survey.nodes_n,
        .tolerance = s->mode == BALANCE_AUTO ? s->config.threshold / 4 : MANUAL_TOLERANCE,
    };
}

enum balance_mode balance_session_mode(const struct balance_session *s)
{
    return s->mode;
}

bool balance_has_started(const struct balance_session *s)
{
    return s->started;
}

bool balance_has_ended(const struct balance_session *s)
{
    return s->phase == PHASE_ENDED;
}

const struct balance_status *balance_session_status(const struct balance_session *s)
{
    return &s->status;
}

const struct planner_plan *balance_session_plan(const struct balance_session *s)
{
    return &s->plan;
}

const struct balance_node *balance_session_nodes(const struct balance_session *s)
{
    return s->plan_nodes;
}
