/* Decides when the copy and the deletion of slots may run, and for how long.
 *
 * They run in slices between two polls for requests. While clients are active, the slices are short and take a fixed
 * share of the time. The target's work counts too, because storing a small key takes five times as long as sending it.
 * The target never slows its link down, because forwarded writes would pile up. It asks the source to yield instead. */
#include "server/drivers/slot_jobs_inner.h"

#include "server/base/parts.h"
#include "server/base/stats.h"
#include "server/io.h"

enum {
    IDLE_SLICE_US = 200,
    ACTIVE_SLICE_US = 100, /* each slice costs a send and wakes the target, which is as much work as 30 keys */
    ACTIVE_SHARE = 4, /* a slice may run in one of so many equal periods */
    CREDIT_US = 1000, /* epoll sleeps whole milliseconds, so slices may catch up this much */
    WINDOW_US = 20000,
    ACTIVE_COMMANDS = 10, /* per window; a tool that polls for progress sends fewer */
};

void slot_pace_observe(struct slot_jobs *j)
{
    struct slot_pace *p = &j->pace;
    usec_t now = io_now_monotonic(node_io(j->node)), elapsed = now - p->window_at;
    uint64_t commands = node_stats(j->node)->commands - p->imported_commands;
    if (elapsed < WINDOW_US)
        return;
    p->clients_active = (int64_t)(commands - p->commands) >= ACTIVE_COMMANDS * elapsed / WINDOW_US;
    p->commands = commands;
    p->window_at = now;
}

struct slot_slice slot_pace_begin(struct slot_jobs *j, bool yields, usec_t rest_until)
{
    usec_t now = clock_monotonic_us();
    if (yields && now < rest_until)
        return (struct slot_slice){ 0 };
    /* A saturated node has few, long iterations. The slice grows with them so that the work still advances. */
    usec_t share = (now - io_now_monotonic(node_io(j->node))) / 4;
    usec_t least = yields ? ACTIVE_SLICE_US : IDLE_SLICE_US;
    return (struct slot_slice){ .began = now, .end = now + (share > least ? share : least), .yields = yields };
}

bool slot_pace_is_used_up(struct slot_slice slice)
{
    return clock_monotonic_us() + (slice.yields ? slice.target_us : 0) >= slice.end;
}

/* Jobs that run at the same time split the share. */
void slot_pace_end(struct slot_jobs *j, struct slot_slice slice, usec_t *rest_until)
{
    if (!slice.yields)
        return;
    usec_t exports = 0;
    LIST_EACH(&j->links, at) {
        exports += LIST_ITEM(at, struct slot_link, in_jobs)->exports;
    }
    usec_t from = *rest_until > slice.began - CREDIT_US ? *rest_until : slice.began - CREDIT_US;
    usec_t took = clock_monotonic_us() - slice.began;
    if (took > CREDIT_US) /* the process was probably preempted */
        took = CREDIT_US;
    *rest_until = from + (took + slice.target_us) * ACTIVE_SHARE * (exports ? exports : 1);
}
