/* See pace.h. */
#include "server/snapshot/pace.h"

#include "server/base/parts.h"
#include "server/base/stats.h"
#include "server/io.h"

enum {
    IDLE_SLICE_US = 200,
    ACTIVE_SLICE_US = 100, /* each slice costs a send and wakes the target, which is as much work as 30 keys */
    /* A request waits for half a slice on average. The work rests a little longer for each one, so a client that sends
     * its next request at once soon drives the rest to its maximum. */
    REST_PER_COMMAND_US = 75,
    CREDIT_US = 1000, /* epoll sleeps whole milliseconds, so slices may catch up this much */
    WINDOW_US = 20000,
    ACTIVE_COMMANDS = 10, /* per window; a tool that polls for progress sends fewer */
};

bool pace_clients_active(struct pace *p)
{
    usec_t now = io_now_monotonic(node_io(p->node)), elapsed = now - p->window_at;
    uint64_t commands = node_stats(p->node)->commands - p->imported_commands;
    if (elapsed < WINDOW_US)
        return p->clients_active;
    p->clients_active = (int64_t)(commands - p->commands) >= ACTIVE_COMMANDS * elapsed / WINDOW_US;
    int64_t rest = (int64_t)(commands - p->commands) * REST_PER_COMMAND_US * 1000 / elapsed;
    p->rest_permille = rest < 0 ? 0 : rest < PACE_REST_MAX_PERMILLE ? (int)rest : PACE_REST_MAX_PERMILLE;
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
