/* See pace.h. */
#include "server/snapshot/pace.h"

#include "server/base/parts.h"
#include "server/base/stats.h"
#include "server/io.h"

enum {
    IDLE_SLICE_US = 200,
    ACTIVE_SLICE_US = 100, /* each slice costs a send and wakes the target, which is as much work as 30 keys */
    REQUEST_MIN_US = 4,    /* Receiving a request and sending its reply take at least this long. */
    /* Clients that wait for each reply send less while slices delay them. They get more time than they have used, so
     * that the rest grows to its maximum if they would keep the node busy for more than half of the time. */
    REST_PER_WORK = 2,
    REST_PER_COMMAND_MAX_US = 75, /* A slice runs between two slow commands anyway, and is short beside them. */
    CREDIT_US = 1000,             /* epoll sleeps whole milliseconds, so slices may catch up this much */
    WINDOW_US = 20000,
    ACTIVE_COMMANDS = 10, /* per window; a tool that polls for progress sends fewer */
};

/* Returns the share of the time that is left to clients which have just needed `used_us` for `commands`. */
static int rest_for(int64_t commands, usec_t used_us, usec_t elapsed)
{
    if (commands < 0)
        return 0; /* The statistics were reset. */
    if (used_us < commands * REQUEST_MIN_US)
        used_us = commands * REQUEST_MIN_US; /* Slices during which the process was preempted are overestimated. */
    usec_t rest = REST_PER_WORK * used_us;
    if (rest > commands * REST_PER_COMMAND_MAX_US)
        rest = commands * REST_PER_COMMAND_MAX_US;
    return rest * 1000 / elapsed < PACE_REST_MAX_PERMILLE ? (int)(rest * 1000 / elapsed) : PACE_REST_MAX_PERMILLE;
}

bool pace_clients_active(struct pace *p)
{
    usec_t now = io_now_monotonic(node_io(p->node)), elapsed = now - p->window_at;
    uint64_t commands = node_stats(p->node)->commands - p->imported_commands;
    if (elapsed < WINDOW_US)
        return p->clients_active;
    p->clients_active = (int64_t)(commands - p->commands) >= ACTIVE_COMMANDS * elapsed / WINDOW_US;
    /* The thread's CPU time includes what the kernel and TLS do for the clients, which can be most of their cost. */
    usec_t used_us = clock_thread_cpu_us() - (usec_t)(p->background_ns / 1000);
    p->rest_permille = rest_for((int64_t)(commands - p->commands), used_us - p->used_us, elapsed);
    p->used_us = used_us;
    p->commands = commands;
    p->window_at = now;
    return p->clients_active;
}

struct pace_slice pace_begin(const struct pace *p, bool yields, usec_t rest_until)
{
    usec_t now = clock_monotonic_us();
    if (yields && now < rest_until)
        return (struct pace_slice){ 0 };
    /* A saturated node has few, long iterations. The slice grows with them so that the work still advances. */
    usec_t share = (now - io_now_monotonic(node_io(p->node))) / 4;
    usec_t least = yields ? ACTIVE_SLICE_US : IDLE_SLICE_US;
    return (struct pace_slice){
        .began = now, .end = now + (share > least ? share : least), .rest_permille = p->rest_permille, .yields = yields
    };
}

bool pace_is_used_up(struct pace_slice slice)
{
    return clock_monotonic_us() + (slice.yields ? slice.target_us : 0) >= slice.end;
}

void pace_end(struct pace *p, struct pace_slice slice, usec_t *rest_until)
{
    usec_t took = clock_monotonic_us() - slice.began;
    if (took > CREDIT_US) /* the process was probably preempted */
        took = CREDIT_US;
    p->background_ns += (uint64_t)took * 1000;
    if (!slice.yields)
        return;
    usec_t from = *rest_until > slice.began - CREDIT_US ? *rest_until : slice.began - CREDIT_US;
    usec_t period = (took + slice.target_us) * 1000 / (1000 - slice.rest_permille);
    *rest_until = from + period * (p->copies ? p->copies : 1);
}
