/* A publisher that never rests, on links of different speeds. */
#include "server/drivers/cluster/bus_backlog.h"

#include <criterion/criterion.h>

#include "common/sizes.h"

enum { KB = 1024, MB = 1024 * KB, MESSAGE = 4 * KB };

static const struct bus_backlog_limits limits = { .node_timeout_ms = 15000, .stalled_links = 1 };

struct run {
    struct bus_backlog backlog;
    msec_t now;
    size_t published, peak;
    msec_t longest_wait_ms;
};

/* Stops early if the link overflows. */
static void publish_for(struct run *r, msec_t duration_ms, size_t bytes_per_ms)
{
    struct bus_backlog *b = &r->backlog;
    r->published = r->peak = 0;
    r->longest_wait_ms = 0;
    for (msec_t end = r->now + duration_ms, published_at = r->now; r->now < end; r->now++) {
        while (bus_backlog_pressure(b, &limits) < PRESSURE_PUBLISHERS) {
            bus_backlog_add(b, &limits, MESSAGE);
            r->published += MESSAGE;
            published_at = r->now;
        }
        r->peak = b->bytes > r->peak ? b->bytes : r->peak;
        if (r->now - published_at > r->longest_wait_ms)
            r->longest_wait_ms = r->now - published_at;
        if (bus_backlog_has_overflowed(b, &limits))
            return;
        bus_backlog_measure(b, &limits, excess(b->bytes, bytes_per_ms), r->now);
    }
}

static struct run begin(void)
{
    struct run r = { 0 };
    bus_backlog_init(&r.backlog);
    return r;
}

Test(bus_backlog, a_link_is_kept_busy_and_its_backlog_follows_its_speed)
{
    static const size_t speeds[] = { 2000, 12000, 1200000, 120000, 2000 }; /* bytes per millisecond */
    struct run r = begin();
    for (size_t i = 0; i < sizeof(speeds) / sizeof(speeds[0]); i++) {
        publish_for(&r, 10000, speeds[i]);
        publish_for(&r, 10000, speeds[i]);
        cr_assert_geq(r.published, 9500 * speeds[i]);
        cr_assert_leq(r.peak, (120 * speeds[i]) + (size_t)(600 * KB));
    }
}

Test(bus_backlog, a_dead_peer_overflows_after_3_seconds_and_never_stops_the_publisher)
{
    struct run r = begin();
    publish_for(&r, 10000, 0);
    cr_assert_eq(r.now / 100, 30);
    cr_assert_leq(r.peak, (size_t)(33 * MB));
    cr_assert_leq(r.longest_wait_ms, 700);
}

Test(bus_backlog, a_peer_that_pauses_again_and_again_loses_nothing_and_its_backlog_is_bounded)
{
    struct run r = begin();
    for (int i = 0; i < 20; i++) {
        publish_for(&r, 2900, 0);
        cr_assert_not(bus_backlog_has_overflowed(&r.backlog, &limits));
        cr_assert_leq(r.peak, (size_t)(33 * MB));
        publish_for(&r, 10, 1000);
    }
}

Test(bus_backlog, a_stall_of_this_process_is_not_one_of_the_peer)
{
    struct run r = begin();
    bus_backlog_add(&r.backlog, &limits, MB);
    bus_backlog_add(&r.backlog, &limits, (size_t)100 * MB);
    bus_backlog_measure(&r.backlog, &limits, r.backlog.bytes, 60000);
    cr_assert_not(bus_backlog_is_stalled(&r.backlog));
}
