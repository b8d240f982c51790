/* Starts and stops the lanes, exchanges orders and notes with them, and applies the rule of lending.h. */
#include "server/loop/lanes_inner.h"

#include <errno.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

#include "common/cgroup.h"
#include "common/log.h"
#include "common/memory/alloc.h"
#include "common/sizes.h"
#include "common/thread.h"
#include "server/loop/process.h"

enum {
    TEST_LANES = 2, /* for OURO_LANES, if no threads are configured */
    SECOND_US = 1000 * 1000,
    START_RETRY_US = 60 * SECOND_US,
    SWEEP_SEATS = 256,  /* of one lane in one period */
    IDLE_PERIODS = 100, /* after which a guest gives up its seat */
    FREED_PART = 16,    /* of the notes that are freed at once, because each store takes a cache line from the lane */
};

/* ---- threads ---- */

/* Like the receive buffers, the queues must fit in the margin that the process has above a small maxmemory. */
static size_t notes_bytes_wanted(const struct io *io)
{
    size_t bytes = LANE_NOTES_MAX;
    while (io->receive_limit && bytes > LANE_NOTES_MIN && 2 * bytes * io->lanes->allowed > io->receive_limit)
        bytes /= 2;
    return bytes;
}

static usec_t thread_cpu_us(const struct dock *d)
{
    clockid_t clock;
    struct timespec t;
    if (!d->lane || pthread_getcpuclockid(d->thread, &clock) != 0 || clock_gettime(clock, &t) < 0)
        return d->cpu_us;
    return ((usec_t)t.tv_sec * 1000000) + (t.tv_nsec / 1000);
}

static size_t visits_bytes(const struct lane *l)
{
    const size_t page = mem_page_bytes();
    return ((l->seats * sizeof(struct visit)) + page - 1) / page * page;
}

static int start_lane(struct io *io, struct dock *d)
{
    struct lane *l;
    int r = lane_new(io, &io->lanes->sleep, notes_bytes_wanted(io), &l);
    if (r < 0)
        return r;
    char name[32];
    (void)snprintf(name, sizeof(name), "io_thread_%d", (int)(d - io->lanes->docks) + 1);
    struct visit *visits = mem_try_map_aligned(visits_bytes(l), mem_page_bytes());
    pthread_t thread;
    if (!visits || !thread_start_peer(name, lane_run, l, &thread)) {
        if (visits)
            mem_unmap(visits, visits_bytes(l));
        lane_free(l);
        return -EAGAIN;
    }
    *d = (struct dock){ l, thread, { l->poll_fd, l->wake_fd }, .visits = visits, .earlier_cpu_us = d->earlier_cpu_us };
    io->stats.buffer_bytes += l->mapped;
    return 0;
}

/* If a thread cannot be started, the loop makes do with those that it has. */
static void need_lane(struct io *io, struct dock *d)
{
    if (d->lane || io->now_monotonic < io->lanes->no_start_until)
        return;
    int r = start_lane(io, d);
    if (r == 0)
        return;
    log_warning("Can't start an I/O thread: %s. The server tries again in a minute.", strerror(-r));
    io->lanes->no_start_until = io->now_monotonic + START_RETRY_US;
}

static void ask_to_stop(struct dock *d)
{
    if (!d->lane || atomic_load(&d->lane->stop))
        return;
    d->cpu_us = thread_cpu_us(d);
    atomic_store(&d->lane->stop, true);
    lane_wake(d->lane);
}

/* The thread has been joined. */
static void free_lane(struct io *io, struct dock *d)
{
    io->stats.buffer_bytes -= d->lane->mapped;
    mem_unmap(d->visits, visits_bytes(d->lane));
    lane_free(d->lane);
    io->ended_lanes_us += d->cpu_us;
    *d = (struct dock){ .earlier_cpu_us = d->earlier_cpu_us + d->cpu_us };
}

void lanes_stop(struct io *io)
{
    struct lanes *all = io->lanes;
    if (all->has_stopped)
        return;
    all->has_stopped = true;
    for (unsigned i = 0; i < all->n_docks; i++)
        ask_to_stop(&all->docks[i]);
    for (unsigned i = 0; i < all->n_docks; i++)
        if (all->docks[i].lane)
            (void)pthread_join(all->docks[i].thread, NULL);
}

void lanes_free(struct io *io)
{
    for (unsigned i = 0; i < io->lanes->n_docks; i++)
        if (io->lanes->docks[i].lane)
            free_lane(io, &io->lanes->docks[i]);
    mem_unmap(io->lanes, sizeof(*io->lanes));
    io->lanes = NULL;
}

void lanes_forked(struct io *io)
{
    for (struct dock *d = io->lanes->docks; d < io->lanes->docks + io->lanes->n_docks; d++) {
        if (d->lane) {
            (void)close(d->fds[0]);
            (void)close(d->fds[1]);
        }
        d->lane = NULL;
    }
}

/* ---- configuration ---- */

/* A lane that is no longer wanted, or whose queues have the wrong size, hands back its guests and ends. */
void lanes_resize(struct io *io)
{
    struct lanes *all = io->lanes;
    for (unsigned i = 0; i < all->n_docks; i++) {
        struct dock *d = &all->docks[i];
        d->is_closing |= d->lane && (i >= all->allowed || d->lane->notes_bytes != notes_bytes_wanted(io));
        all->has_closing |= d->is_closing;
    }
}

static void start_all(struct io *io)
{
    for (unsigned i = 0; i < io->lanes->allowed; i++)
        need_lane(io, &io->lanes->docks[i]);
}

/* OURO_LANES lets any test run with threads: "always" lends every client, and "churn" also moves them at random. */
static enum lanes_mode test_mode(void)
{
    const char *value = getenv("OURO_LANES");
    if (value && strcmp(value, "always") == 0)
        return LANES_ALWAYS;
    return value && strcmp(value, "churn") == 0 ? LANES_CHURN : LANES_ON_DEMAND;
}

static void configure(struct io *io, unsigned allowed, enum lanes_mode mode)
{
    if (!io->lanes) {
        uint64_t seed;
        clock_random(&seed, sizeof(seed));
        io->lanes = mem_map(sizeof(*io->lanes));
        io->lanes->period_began = io->now_monotonic;
        prng_init(&io->lanes->churn, seed);
    }
    struct lanes *all = io->lanes;
    all->n_docks = allowed > all->n_docks ? allowed : all->n_docks;
    all->allowed = allowed;
    all->mode = allowed ? mode : LANES_ON_DEMAND;
    all->target = all->to_lend = 0;
    all->no_start_until = 0;
    lanes_resize(io);
    if (all->mode != LANES_ON_DEMAND)
        start_all(io);
}

int io_set_threads(struct io *io, int threads, bool always_active)
{
    enum lanes_mode mode = test_mode();
    size_t allowed = least((size_t)threads - 1, LENDING_LANES_MAX);
    if (mode != LANES_ON_DEMAND)
        allowed = allowed ? allowed : TEST_LANES;
    else if (always_active)
        mode = LANES_ALWAYS;
    else if (allowed)
        allowed = least(allowed, (size_t)cgroup_usable_cpus("") - 1);
    if (allowed || io->lanes)
        configure(io, (unsigned)allowed, mode);
    return (int)allowed + 1;
}

/* ---- the review at the end of each period ---- */

/* The guests come home as they are found, so that moving thousands of them does not stall the loop. */
static void sweep(const struct lanes *all, struct dock *d, bool recalls_all)
{
    for (size_t n = least(d->seats_used, SWEEP_SEATS); n > 0 && d->guests; n--) {
        d->swept = (d->swept + 1) % d->seats_used;
        struct conn *c = d->visits[d->swept].conn;
        if (c && (c->flags & CONN_AWAY) && (recalls_all || (uint8_t)(all->period - c->period) > IDLE_PERIODS))
            visit_recall(c);
    }
}

static void continue_closing(struct io *io)
{
    struct lanes *all = io->lanes;
    all->has_closing = false;
    for (struct dock *d = all->docks; d < all->docks + all->n_docks; d++) {
        if (!d->is_closing)
            continue;
        sweep(all, d, true);
        if (d->guests == 0)
            ask_to_stop(d);
        if (atomic_load(&d->lane->stopped)) {
            (void)pthread_join(d->thread, NULL);
            free_lane(io, d);
        }
        all->has_closing |= d->is_closing;
    }
}

static int percent_since(usec_t *before, usec_t now, usec_t elapsed)
{
    int percent = (int)((now - *before) * 100 / elapsed);
    *before = now;
    return percent < 100 ? percent : 100;
}

static struct thread_load measure_lane(const struct io *io, struct dock *d, usec_t elapsed)
{
    bool can_start = !d->lane && io->now_monotonic >= io->lanes->no_start_until;
    struct thread_load load = { 0, d->active, d->reads, can_start ? UINT16_MAX : dock_room(d) };
    if (d->active || d->reads || (d->guests && io->lanes->mode == LANES_ON_DEMAND))
        load.percent = percent_since(&d->cpu_us, thread_cpu_us(d), elapsed);
    d->active = d->reads = d->to_recall = 0;
    return load;
}

/* Reading the CPU time takes a system call, which a loop with few clients does not need. */
static struct thread_load measure_loop(struct io *io, usec_t elapsed, bool has_lent)
{
    struct lanes *all = io->lanes;
    uint64_t home_reads = io->stats.read_events - io->stats.threaded_reads;
    struct thread_load load = { .active = all->active, .reads = (unsigned)(home_reads - all->home_reads) };
    usec_t cpu_us = has_lent || all->active >= LENDING_ACTIVE_MIN ? clock_thread_cpu_us() : 0;
    if (cpu_us && all->cpu_us)
        load.percent = percent_since(&all->cpu_us, cpu_us, elapsed);
    all->cpu_us = cpu_us;
    all->home_reads = home_reads;
    all->active = 0;
    return load;
}

/* The kernel divides the CPU time by sampling, so the share needs many periods. */
static int kernel_percent(struct io *io)
{
    struct lanes *all = io->lanes;
    if (io->now_monotonic - all->kernel.at < SECOND_US)
        return all->kernel.percent;
    struct process_usage u;
    process_usage_get(&u);
    double user_s = u.user_thread_s - all->kernel.user_s, sys_s = u.sys_thread_s - all->kernel.sys_s;
    all->kernel.percent = sys_s > 0 ? (int)(100 * sys_s / (user_s + sys_s)) : 0;
    all->kernel.user_s = u.user_thread_s;
    all->kernel.sys_s = u.sys_thread_s;
    all->kernel.at = io->now_monotonic;
    return all->kernel.percent;
}

static void take_step(struct io *io, struct lending_step step)
{
    struct lanes *all = io->lanes;
    if (step.move != LENDING_STAY)
        all->recalls_all = step.move == LENDING_RECALL_ALL;
    all->target = step.lane;
    all->to_lend = step.move == LENDING_LEND ? step.clients : 0;
    if (step.move == LENDING_LEND)
        need_lane(io, &all->docks[step.lane]);
    else if (step.move == LENDING_RECALL)
        all->docks[step.lane].to_recall = step.clients;
    for (unsigned i = 0; i < all->allowed; i++)
        sweep(all, &all->docks[i], all->recalls_all);
}

static void review(struct io *io, usec_t elapsed)
{
    struct lanes *all = io->lanes;
    struct thread_load loads[LENDING_LANES_MAX];
    bool has_lent = false;
    for (unsigned i = 0; i < all->allowed; i++) {
        loads[i] = measure_lane(io, &all->docks[i], elapsed);
        has_lent |= loads[i].active > 0;
    }
    const struct lending_period period = { measure_loop(io, elapsed, has_lent),
                                           (unsigned)(io->stats.turns - all->turns), loads, all->allowed };
    all->turns = io->stats.turns;
    if (period.loop.percent)
        io->spare_us += elapsed * (period.loop.percent - lending_utilization(&period, kernel_percent(io))) / 100;
    if (all->mode == LANES_ON_DEMAND)
        take_step(io, lending_decide(&all->lending, &period));
    else
        start_all(io);
}

/* ---- each iteration ---- */

/* The lane announces its sleep and then looks for orders, so one of the two threads sees what the other has stored. */
static void publish_orders(struct dock *d)
{
    if (d->orders_published == d->orders_end)
        return;
    d->orders_published = d->orders_end;
    atomic_store(&d->lane->orders_end, d->orders_end);
    if (atomic_load(&d->lane->asleep) && atomic_exchange(&d->lane->asleep, false))
        lane_wake(d->lane);
}

static bool has_notes(const struct lanes *all)
{
    for (const struct dock *d = all->docks; d < all->docks + all->n_docks; d++)
        if (d->guests && atomic_load(all->awaited ? &d->lane->notes_end : &d->lane->urgent_end) > d->notes_read)
            return true;
    return false;
}

usec_t lanes_before_wait(struct io *io, usec_t timeout)
{
    struct lanes *all = io->lanes;
    if (timeout > LENDING_PERIOD_US && (all->has_closing || (all->guests && all->mode == LANES_ON_DEMAND)))
        timeout = LENDING_PERIOD_US;
    if (!all->guests)
        return timeout;
    for (unsigned i = 0; i < all->n_docks; i++)
        publish_orders(&all->docks[i]);
    if (timeout == 0 || has_notes(all))
        return 0;
    atomic_store(&all->sleep, all->awaited ? LOOP_AWAITS_SENDS : LOOP_SLEEPS);
    return has_notes(all) ? 0 : timeout;
}

void lanes_after_wait(struct io *io)
{
    struct lanes *all = io->lanes;
    if (atomic_load_explicit(&all->sleep, memory_order_relaxed) != LOOP_AWAKE)
        atomic_store_explicit(&all->sleep, LOOP_AWAKE, memory_order_relaxed);
    usec_t elapsed = io->now_monotonic - all->period_began;
    if (elapsed < LENDING_PERIOD_US)
        return;
    if (all->has_closing)
        continue_closing(io);
    if (all->allowed)
        review(io, elapsed);
    all->period_began = io->now_monotonic;
    all->period++;
    if (!all->allowed && !all->has_closing)
        lanes_free(io);
}

/* The notes are in another processor's cache, so it pays to ask for many lines at once. */
static void collect_from(struct io *io, struct dock *d)
{
    enum { AHEAD = 1024, LINE = 64 };
    const struct lane *l = d->lane;
    const uint64_t end = atomic_load_explicit(&l->notes_end, memory_order_acquire);
    for (uint64_t fetched = d->notes_read; d->notes_read < end;) {
        for (; fetched < end && fetched < d->notes_read + AHEAD; fetched += LINE)
            __builtin_prefetch(lane_note_at(l, fetched));
        const struct note *note = lane_note_at(l, d->notes_read);
        visit_take_note(d, note);
        d->notes_read += note_bytes(note);
        if (io->gathered >= LOOP_GATHER_BYTES)
            loop_execute(io);
    }
}

void lanes_collect(struct io *io)
{
    for (unsigned i = 0; i < io->lanes->n_docks; i++)
        if (io->lanes->docks[i].guests)
            collect_from(io, &io->lanes->docks[i]);
}

void lanes_executed(struct io *io)
{
    for (struct dock *d = io->lanes->docks; d < io->lanes->docks + io->lanes->n_docks; d++) {
        if (d->notes_read == d->notes_freed || d->notes_read - d->notes_freed < d->lane->notes_bytes / FREED_PART)
            continue;
        d->notes_freed = d->notes_read;
        atomic_store(&d->lane->notes_freed, d->notes_freed);
        if (atomic_load(&d->lane->needs_room))
            lane_wake(d->lane);
    }
}

/* A client that leaves takes its reply along. */
bool lanes_may_send(const struct io *io)
{
    return io->lanes->guests || io->lanes->to_lend || io->lanes->mode != LANES_ON_DEMAND;
}

/* ---- statistics ---- */

struct io_thread_stats io_thread_stats(const struct io *io)
{
    const struct lanes *all = io->lanes;
    return (struct io_thread_stats){ all ? (int)all->allowed + 1 : 1, all ? all->guests : 0 };
}

double io_thread_active_s(const struct io *io, int thread)
{
    const struct dock *d = &io->lanes->docks[thread - 1];
    return (double)(d->earlier_cpu_us + thread_cpu_us(d)) / 1e6;
}

double io_threads_active_s(const struct io *io)
{
    usec_t sum_us = io->ended_lanes_us;
    for (unsigned i = 0; io->lanes && i < io->lanes->n_docks; i++)
        sum_us += thread_cpu_us(&io->lanes->docks[i]);
    return (double)sum_us / 1e6;
}

/* A review corrects its period afterward, which must not make a counter fall. */
double io_capacity_used_s(struct io *io, double loop_active_s)
{
    double used_s = loop_active_s - ((double)io->spare_us / 1e6);
    if (used_s > io->capacity_used_s)
        io->capacity_used_s = used_s;
    return io->capacity_used_s;
}
