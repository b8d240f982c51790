/* See balance.h. */
#include "server/drivers/balance/balance.h"

#include <stdio.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "common/log.h"
#include "server/base/events.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/wait.h"
#include "server/drivers/balance/balance_local.h"
#include "server/drivers/balance/balance_round.h"
#include "server/drivers/cluster/cluster.h"
#include "server/io.h"
#include "server/loop/jobs.h"

enum { PREVIEW_KEPT_MS = 5000 };

/* Owns a copy of its input, because a running job outlives a session that is replaced. */
struct planning {
    struct runner *runner;
    struct planner_input input;
    struct planner_slot slots[CLUSTER_SLOTS];
    struct planner_node *nodes;
    struct planner_plan plan;
};

struct runner {
    struct balancer *balancer;
    struct balance_session *session; /* NULL: none */
    struct balance_round *round;     /* NULL once the session has ended */
    bool asking;
    bool wanted; /* a new preview starts after the clients that waited for this one have been served */
    struct job *job;
    struct planning *planned; /* the result of the job, until the session takes it */
    msec_t began_at, ended_at;
    enum balance_state logged;
};

struct balancer {
    struct node *node;
    struct balance_local *local;
    struct runner previews[BALANCE_METRICS], coordinator;
    struct list waiters;
    msec_t wake_at;
    uint64_t run; /* the number of the last manual run */
    bool run_decided;
    char run_error[BALANCE_TEXT];
};

static struct job_queue queue = { .name = "balance" };

static msec_t now_ms(const struct balancer *b)
{
    return io_now_monotonic(node_io(b->node)) / 1000;
}

static const struct cluster *machine_of(const struct balancer *b)
{
    return cluster_driver_machine(node_cluster(b->node));
}

static struct balance_config config_of(const struct balancer *b)
{
    const struct cluster_settings *s = &node_options(b->node)->cluster;
    struct balance_config config = {
        .automatic = s->auto_balance,
        .by = (enum balance_metric)s->auto_balance_by,
        .threshold = s->auto_balance_threshold / 100.0,
        .rate = s->balance_rate,
        .interval_ms = s->auto_balance_interval,
        .cooldown_ms = (msec_t)s->auto_balance_cooldown * 1000,
    };
    (void)balance_parse_window(s->auto_balance_window, &config.window_from, &config.window_to);
    return config;
}

static void wake_waiters(struct balancer *b)
{
    LIST_EACH(&b->waiters, item)
        wait_wake(LIST_ITEM(item, struct wait, in_queue));
}

/* ---- the planner's thread ---- */

static void planning_free(void *arg)
{
    struct planning *p = arg;
    if (!p)
        return;
    planner_done(&p->plan);
    mem_free(p->nodes);
    mem_free(p);
}

static void planning_run(void *arg)
{
    struct planning *p = arg;
    planner_make(&p->input, &p->plan);
}

static void planning_done(void *arg)
{
    struct planning *p = arg;
    p->runner->job = NULL;
    p->runner->planned = p;
    p->runner->balancer->wake_at = 0;
}

static void planning_start(struct runner *r)
{
    struct planning *p = mem_zalloc(sizeof(*p));
    p->runner = r;
    p->input = balance_planner_input(r->session);
    size_t size = (size_t)p->input.nodes_n * sizeof(*p->nodes);
    p->input.nodes = p->nodes = memcpy(mem_alloc(size), p->input.nodes, size);
    p->input.slots = memcpy(p->slots, p->input.slots, sizeof(p->slots));
    r->job = job_start(node_io(r->balancer->node), &queue, planning_run, planning_done, p);
}

/* ---- sessions ---- */

static void runner_stop(struct runner *r, bool loop_runs)
{
    if (r->job)
        job_cancel(r->job, planning_free);
    planning_free(r->planned);
    balance_round_free(r->round, loop_runs);
    balance_session_free(r->session);
    *r = (struct runner){ .balancer = r->balancer };
}

static void runner_start(struct runner *r, enum balance_mode mode, enum balance_metric by)
{
    struct balancer *b = r->balancer;
    uint64_t id;
    clock_random(&id, sizeof(id));
    runner_stop(r, true);
    r->session = balance_session_new(mode, by, cluster_myid(machine_of(b)), id | 1);
    r->round = balance_round_new(b->node, b->local, &b->wake_at);
    r->began_at = now_ms(b);
    b->wake_at = 0;
}

static bool is_manual(const struct runner *r)
{
    return r->session && balance_session_mode(r->session) == BALANCE_MANUAL;
}

static void log_progress(struct runner *r)
{
    const struct balance_status *s = balance_session_status(r->session);
    enum balance_state before = r->logged;
    r->logged = s->state;
    if (s->state == before)
        return;
    if (s->state == BALANCE_RUNNING) {
        log_notice("Balancing by %s: moving %llu slots (%llu bytes); the most loaded master has %.2f times the mean",
                   balance_metric_names[s->by], (unsigned long long)s->slots_planned,
                   (unsigned long long)s->bytes_planned, s->imbalance);
        events_note(node_events(r->balancer->node), EVENT_SLOT_MOVE, "%s balancing by %s starts to move %llu slots",
                    s->automatic ? "automatic" : "manual", balance_metric_names[s->by],
                    (unsigned long long)s->slots_planned);
    } else if (before == BALANCE_RUNNING) {
        log_notice("Balancing moved %llu of %llu slots and is now in state %s. %s", (unsigned long long)s->slots_moved,
                   (unsigned long long)s->slots_planned, balance_state_names[s->state], s->message);
    } else if (s->state == BALANCE_PAUSED) {
        log_notice("Automatic balancing is paused. %s", s->message);
    }
}

/* CLUSTER BALANCE RUN replies after the first round that every master has accepted. */
static void decide_run(struct runner *r)
{
    struct balancer *b = r->balancer;
    bool started = balance_has_started(r->session);
    if (b->run_decided || !is_manual(r) || (!started && !balance_has_ended(r->session)))
        return;
    b->run_decided = true;
    (void)snprintf(b->run_error, sizeof(b->run_error), "%s",
                   started ? "" : balance_session_status(r->session)->message);
    wake_waiters(b);
}

/* Returns false if nothing has happened that the session must see. */
static bool next_event(struct runner *r, struct balance_event *e)
{
    if (r->asking) {
        e->kind = BALANCE_REPLIES;
        r->asking = !balance_round_poll(r->round, e->now, e);
        return !r->asking;
    }
    e->kind = r->planned ? BALANCE_PLANNED : BALANCE_TICK;
    e->plan = r->planned ? &r->planned->plan : NULL;
    return !r->job;
}

/* Returns the time of the next call. */
static msec_t runner_turn(struct runner *r, msec_t now)
{
    struct balancer *b = r->balancer;
    if (!r->round)
        return INT64_MAX;
    struct balance_config config = config_of(b);
    struct balance_event e = {
        .now = now,
        .wall = io_now_wall(node_io(b->node)) / 1000,
        .config = &config,
        .master = !cluster_is_replica(machine_of(b)),
    };
    enum balance_action action = next_event(r, &e) ? balance_step(r->session, &e) : BALANCE_WAIT;
    planning_free(r->planned);
    r->planned = NULL;
    if (action == BALANCE_ASK) {
        r->asking = true;
        balance_round_begin(r->round, r->session, now);
    } else if (action == BALANCE_RUN_PLANNER) {
        planning_start(r);
    }
    log_progress(r);
    decide_run(r);
    if (balance_has_ended(r->session)) {
        balance_round_free(r->round, true);
        r->round = NULL;
        r->ended_at = now;
        wake_waiters(b);
    }
    return r->asking ? balance_round_deadline(r->round) : balance_deadline(r->session);
}

static void consider_coordinating(struct balancer *b, msec_t now)
{
    const struct cluster_settings *s = &node_options(b->node)->cluster;
    struct cluster_node_view me;
    cluster_view(machine_of(b), cluster_myself(machine_of(b)), &me);
    bool eligible = s->auto_balance && !b->coordinator.session && me.slots > 0 && cluster_ok(machine_of(b));
    if (balance_member_may_coordinate(balance_local_member(b->local), now, eligible, s->auto_balance_interval))
        runner_start(&b->coordinator, BALANCE_AUTO, (enum balance_metric)s->auto_balance_by);
}

static msec_t earlier(msec_t a, msec_t b)
{
    return a < b ? a : b;
}

usec_t balancer_turn(struct balancer *b, usec_t now_us)
{
    if (now_us < b->wake_at * 1000)
        return b->wake_at * 1000;
    msec_t now = now_us / 1000;
    if (b->coordinator.ended_at)
        runner_stop(&b->coordinator, true);
    consider_coordinating(b, now);
    msec_t next = runner_turn(&b->coordinator, now);
    for (int by = 0; by < BALANCE_METRICS; by++) {
        struct runner *preview = &b->previews[by];
        if (preview->wanted)
            runner_start(preview, BALANCE_PREVIEW, (enum balance_metric)by);
        else if (preview->ended_at && now - preview->ended_at > PREVIEW_KEPT_MS)
            runner_stop(preview, true);
        next = earlier(next, runner_turn(preview, now));
    }
    b->wake_at = earlier(next, balance_local_turn(b->local, now));
    return b->wake_at * 1000;
}

/* ---- commands ---- */

struct list *balancer_waiters(struct balancer *b)
{
    return &b->waiters;
}

const struct balance_session *balancer_preview(struct balancer *b, enum balance_metric by, msec_t since)
{
    struct runner *r = &b->previews[by];
    if (r->ended_at && r->began_at >= since)
        return r->session;
    r->wanted |= !r->round;
    b->wake_at = 0;
    return NULL;
}

uint64_t balancer_run(struct balancer *b, enum balance_metric by)
{
    if (is_manual(&b->coordinator) && balance_session_status(b->coordinator.session)->state < BALANCE_DONE)
        return 0;
    runner_start(&b->coordinator, BALANCE_MANUAL, by);
    b->run_decided = false;
    return ++b->run;
}

bool balancer_run_outcome(const struct balancer *b, uint64_t run, const char **ret_error)
{
    *ret_error = run != b->run ? "Another run has replaced this one." : b->run_error[0] ? b->run_error : NULL;
    return run != b->run || b->run_decided;
}

void balancer_cancel(struct balancer *b)
{
    balance_local_cancel(b->local, now_ms(b), config_of(b).cooldown_ms);
}

struct balance_status balancer_status(struct balancer *b)
{
    return balance_member_status(balance_local_member(b->local), now_ms(b));
}

bool balancer_answer(struct balancer *b, struct bytes request, struct buf *ret_report)
{
    struct balance_request decoded;
    if (!balance_request_decode(request, &decoded))
        return false;
    balance_local_answer(b->local, &decoded, now_ms(b), ret_report);
    b->wake_at = 0;
    return true;
}

/* ---- lifetime ---- */

struct balancer *balancer_new(struct node *n)
{
    struct balancer *b = mem_zalloc(sizeof(*b));
    b->node = n;
    b->local = balance_local_new(n);
    b->coordinator.balancer = b;
    for (int by = 0; by < BALANCE_METRICS; by++)
        b->previews[by].balancer = b;
    list_init(&b->waiters);
    return b;
}

void balancer_free(struct balancer *b)
{
    if (!b)
        return;
    for (int by = 0; by < BALANCE_METRICS; by++)
        runner_stop(&b->previews[by], false);
    runner_stop(&b->coordinator, false);
    balance_local_free(b->local);
    mem_free(b);
}
