/* See pace.h. */
#include "server/snapshot/pace.h"

#include "server/base/parts.h"
#include "server/base/stats.h"
#include "server/io.h"

enum {
    IDLE_SLICE_US = 200,
    ACTIVE_SLICE_US = 100, /* each slice costs a send and wakes the target, which is as much work as 30 keys */
    REQUEST_US = 4,    /* Receiving a request and sending its reply take about this long. */
    REST_PER_WORK = 3, /* Clients get three times what they have used, so their load can grow. */
    REST_PER_COMMAND_MAX_US = 75, /* A slice runs between two slow commands anyway, and is short beside them. */
    CREDIT_US = 1000, /* epoll sleeps whole milliseconds, so slices may catch up this much */
    WINDOW_US = 20000,
    ACTIVE_COMMANDS = 10, /* per window; a tool that polls for progress sends fewer */
};

/* Returns the share of the time that is left to clients which have just needed `handlers_us` for `commands`. */
static int rest_for(int64_t commands, usec_t handlers_us, usec_t elapsed)
{
    if (commands < 0 || handlers_us < 0)
        return 0; /* The statistics were reset. */
    usec_t rest = REST_PER_WORK * (commands * REQUEST_US + handlers_us);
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
    uint64_t nsec = commands_nsec() - node_stats(p->node)->imported_nsec;
    p->rest_permille = rest_for((int64_t)(commands - p->commands), (int64_t)(nsec - p->nsec) / 1000, elapsed);
    p->nsec = nsec;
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

void pace_end(const struct pace *p, struct pace_slice slice, usec_t *rest_until)
{
    if (!slice.yields)
        return;
    usec_t from = *rest_until > slice.began - CREDIT_US ? *rest_until : slice.began - CREDIT_US;
    usec_t took = clock_monotonic_us() - slice.began;
    if (took > CREDIT_US) /* the process was probably preempted */
        took = CREDIT_US;
    usec_t period = (took + slice.target_us) * 1000 / (1000 - slice.rest_permille);
    *rest_until = from + period * (p->copies ? p->copies : 1);
}
