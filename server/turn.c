/* What the node does at the end of each turn of the loop. Exact deadlines (expiry, pauses, blocked clients) say when
 * the next turn begins; what is only statistics and housekeeping is done `hz` times a second. */
#include "server/node_inner.h"

#include "common/memory/alloc.h"
#include "common/log.h"
#include "common/memory/mapping.h"
#include "server/base/latency.h"
#include "server/base/options.h"
#include "server/base/stats.h"
#include "server/clients/certificates.h"
#include "server/clients/blocked.h"
#include "server/clients/client_evict.h"
#include "server/clients/clients.h"
#include "server/clients/tracking.h"
#include "server/clients/wait.h"
#include "server/memory/defrag.h"
#include "server/disk/aof.h"
#include "server/disk/aof_load.h"
#include "server/disk/loading.h"
#include "server/disk/saving.h"
#include "server/drivers/balance/balance.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/migration/migrate.h"
#include "server/drivers/migration/migrations.h"
#include "server/drivers/replication/replication.h"
#include "server/drivers/sentinel/sentinel.h"
#include "server/drivers/replication/strong.h"
#include "server/drivers/shutdown/ending.h"
#include "server/gateway/tx/driver.h"
#include "server/memory/eviction.h"
#include "server/gateway/gateway.h"
#include "server/gateway/program/program.h"
#include "server/http/http.h"
#include "server/io.h"
#include "server/loop/process.h"
#include "server/loop/supervisor.h"
#include "server/request/client_input.h"
#include "server/request/debugging.h"
#include "server/request/dispatch.h"
#include "server/request/scripting.h"
#include "server/observe/doctor.h"
#include "server/observe/heavy_slots.h"
#include "server/observe/history.h"
#include "server/observe/large_keys.h"

/* How long each kind of background work may take in a turn. Kinds that come together share one millisecond, since
 * requests wait for all of them. Expiry's share is scaled by active-expire-effort. */
static usec_t background_share_us(struct node *n, usec_t now)
{
    static const usec_t share_us[] = { 1000, 500, 333 };
    unsigned others = (unsigned)(now >= state_of(n)->next_cron) + ks_has_garbage(n->ks);
    return share_us[others];
}

static void sample_rates(struct node *n, msec_t now)
{
    const struct io_stats *io = io_stats(n->io);
    stats_sample(n->stats, RATE_COMMANDS, n->stats->commands, now);
    stats_sample(n->stats, RATE_BYTES_IN, io->bytes_in, now);
    stats_sample(n->stats, RATE_BYTES_OUT, io->bytes_out, now);
    stats_sample(n->stats, RATE_TURNS, n->stats->turns, now);
    stats_sample(n->stats, RATE_TURN_US, n->stats->turn_us_sum, now);
    struct repl_view v;
    repl_view(replication_machine(n->replication), now, &v);
    stats_sample(n->stats, RATE_REPL_IN, v.input_bytes, now);
    stats_sample(n->stats, RATE_REPL_OUT, v.output_bytes, now);
}

static void note_peak_memory(struct node *n)
{
    size_t used = mem_used();
    if (used <= n->stats->peak_memory)
        return;
    n->stats->peak_memory = used;
    n->stats->peak_memory_at = io_now_wall(n->io) / 1000;
}

static void cron(struct node *n, usec_t now, usec_t budget_us)
{
    struct node_state *s = state_of(n);
    int hz = n->options->process.hz;
    if (n->options->process.dynamic_hz) /* more clients, more ticks: each tick looks at a share of them */
        while (clients_count(n->clients) / (uint64_t)hz > 200 && hz < 500)
            hz *= 2;
    s->cron_period = 1000000 / hz;
    s->cron_target = now + s->cron_period;
    if (n->options->process.watchdog_period)
        crash_watchdog(n->options->process.watchdog_period, n->options->process.hz);
    if (s->cron_paused)
        return;
    usec_t begin = clock_monotonic_us();
    if (s->cron_runs++ % (uint64_t)(hz >= 10 ? hz / 10 : 1) == 0) {
        sample_rates(n, now / 1000);
        if (n->cluster) {
            heavy_slots_cron(n->heavy_slots);
            load_meter_cron(&s->load, n, now);
            auto_placement_cron(&s->placement, n, now / 1000);
        }
        io_reap_orphans();
    }
    note_peak_memory(n);
    clients_cron(n->clients, now / 1000, hz);
    ks_housekeep(n->ks, clock_monotonic_us, budget_us);
    mapping_expire_spares(now);
    migrations_cron(n->migrations, now);
    saving_cron(n->saving);
    aof_cron(n->aof);
    certificates_cron(n->certificates);
    doctor_cron(n->doctor, now);
    struct supervised_node *supervised = supervisor_state();
    if (supervised && n->gateway && !supervised->reaches_all && gateway_reaches_all(n->gateway))
        supervised->reaches_all = true;
    s->cron_ran = true;
    usec_t took = clock_monotonic_us() - begin;
    n->stats->cron_us_sum += (uint64_t)took;
    stats_at_most(&n->stats->worst.cron, took);
}

/* Removes what is due; returns the monotonic time of the next. */
static usec_t expire(struct node *n, usec_t now, usec_t budget_us)
{
    if (dispatch_paused(n->dispatch) != PAUSE_NONE || loading_state(n->loading) != LOADING_NONE)
        return INT64_MAX;
    budget_us *= ks_config(n->ks)->active_expire_effort;
    msec_t wall = io_now_wall(n->io) / 1000;
    usec_t began = latency_enabled(n->latency) ? clock_monotonic_us() : 0;
    msec_t next = ks_expire_cycle(n->ks, clock_monotonic_us, budget_us);
    if (began)
        latency_event(n->latency, "expire-cycle", (clock_monotonic_us() - began) / 1000, wall);
    if (next == INT64_MAX)
        return INT64_MAX;
    return next <= wall ? now : now + (clock_duration_ms(next - wall) * 1000);
}

static usec_t earlier(usec_t a, usec_t b)
{
    return a < b ? a : b;
}

/* The cluster machine also needs an iteration for each of its ticks. Waking up costs more than the work of either, so
 * the cron moves to the machine's deadline if that is near. From then on, the two stay in step. If `hz` gives the cron
 * another period, moving it would change its rate. */
static usec_t schedule_cron(const struct node_state *s, usec_t cluster_deadline)
{
    enum { TICK_US = CLUSTER_TICK_MS * 1000 };
    usec_t slack = s->cron_period == TICK_US ? TICK_US / 2 : 0;
    bool near = cluster_deadline >= s->cron_target - slack && cluster_deadline <= s->cron_target + slack;
    return near ? cluster_deadline : s->cron_target;
}

#define DEBUGGER_WAIT_US ((usec_t)100000) /* for the user, whose input wakes the loop */

/* A script takes long, or its debugger waits for the user: connections are kept alive, and nothing else touches the
 * data. */
static usec_t busy_turn(struct node *n, usec_t now)
{
    struct node_state *s = state_of(n);
    if (s->signalled && s->signal_ignored != s->signalled) {
        s->signal_ignored = s->signalled;
        log_warning("A script is running; shutting down when it finishes");
        if (scripting_kill(n->scripting, SCRIPTING_SCRIPT) == SCRIPT_OF_OTHER_KIND)
            (void)scripting_kill(n->scripting, SCRIPTING_FUNCTION);
    }
    if (n->tx && tx_driver_is_awake(n))
        tx_driver_turn(n);
    clients_execute(n->clients);
    if (n->gateway)
        gateway_execute(n->gateway);
    (void)replication_before_wait(n->replication);
    if (n->cluster)
        (void)cluster_driver_before_wait(n->cluster);
    dispatch_go_on(n->dispatch);
    aof_end_of_turn(n->aof);
    if (n->options->replication.strong)
        (void)strong_driver_before_wait(n->strong);
    if (n->gateway)
        (void)gateway_before_wait(n->gateway);
    (void)http_before_wait(n->http, now, true);
    turns_end(&s->turns);
    history_turn(n->history);
    return debugging_waits(scripting_debugging(n->scripting)) ? now + DEBUGGER_WAIT_US : now;
}

usec_t turn_before_wait(void *ctx)
{
    struct node *n = ctx;
    struct node_state *s = state_of(n);
    usec_t now = io_now_monotonic(n->io);
    if (dispatch_is_busy(n->dispatch))
        return busy_turn(n, now);
    shutdown_check_signal(n);
    if (now >= dispatch_deadline(n->dispatch))
        dispatch_end_pauses(n->dispatch, now / 1000);
    if (blocked_any_paused(n->blocked) && !dispatch_holds_writes(n->dispatch))
        blocked_resume(n->blocked);
    if (now >= waits_deadline(n->waits))
        waits_time_out(n->waits, now, dispatch_holds_writes(n->dispatch));
    migrations_turn(n->migrations, now);
    usec_t share_us = background_share_us(n, now);
    usec_t due = expire(n, now, share_us);
    if (now >= s->next_cron)
        cron(n, now, share_us);
    if (eviction_is_due(n->eviction)) /* with or without commands: each of them does a slice, too */
        (void)node_evict(n);
    else
        (void)ks_lazyfree_step(n->ks, clock_monotonic_us, share_us);
    due = earlier(due, defrag_turn(n->defrag, now));
    due = earlier(due, snapshots_turn(n->snapshots));
    if (n->balancer)
        due = earlier(due, balancer_turn(n->balancer, now));
    const bool transactions = n->tx && tx_driver_is_awake(n);
    if (transactions) {
        programs_execute(n->programs);
        tx_driver_turn(n);
    }
    if (blocked_any_ready(n)) /* a key that expired */
        blocked_serve_ready(n);
    if (n->options->replication.strong)
        strong_driver_turn(n->strong);
    clients_execute(n->clients); /* those that the above released */
    if (n->gateway)
        gateway_execute(n->gateway);
    usec_t stream = replication_before_wait(n->replication);
    unsigned shutdown_flags;
    if (ending_is_over(n->ending, &shutdown_flags)) {
        node_shutdown(n, shutdown_flags);
        s->ends_by_signal = false;
    }
    clients_evict(n->clients);
    tracking_end_of_turn(n->tracking);
    bool more_to_load = loading_step(n->loading);
    if (s->aof_load && aof_load_step(s->aof_load))
        more_to_load = true;
    aof_end_of_turn(n->aof);
    usec_t bus = n->cluster ? cluster_driver_before_wait(n->cluster) : INT64_MAX;
    s->next_cron = schedule_cron(s, bus);
    if (n->sentinel)
        bus = sentinel_driver_deadline(n->sentinel);
    if (n->options->replication.strong)
        due = earlier(due, strong_driver_before_wait(n->strong));
    if (n->gateway)
        due = earlier(due, gateway_before_wait(n->gateway));
    usec_t http = http_before_wait(n->http, now, false);
    due = earlier(due, large_keys_turn(n->large_keys, now));
    turns_end(&s->turns);
    if (s->cron_ran) /* behind the end: the figures of the turn are complete */
        history_turn(n->history);
    s->cron_ran = false;
    if (more_to_load || !list_empty(clients_later(n->clients))) /* A wait may have ended since clients_execute. */
        return now;
    if (dispatch_wants_turn(n->dispatch) || (n->slot_jobs && slot_jobs_want_turn(n->slot_jobs)))
        return now;
    if (eviction_is_due(n->eviction) || ks_has_garbage(n->ks) || tracking_has_garbage(n->tracking))
        return now;
    due = earlier(earlier(earlier(due, bus), earlier(stream, ending_deadline(n->ending))),
                  earlier(s->next_cron, dispatch_deadline(n->dispatch)));
    if (transactions)
        due = earlier(due, earlier(programs_deadline(n->programs), tx_driver_deadline(n)));
    due = earlier(due, earlier(http, aof_deadline(n->aof)));
    return earlier(due, earlier(waits_deadline(n->waits), migrations_deadline(n->migrations)));
}

void node_pause_cron(struct node *n, bool pause)
{
    state_of(n)->cron_paused = pause;
}
