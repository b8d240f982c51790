/* A client that leaves: no part keeps anything of it, whatever it had and was waiting for. */
#include <criterion/criterion.h>
#include <time.h>

#include "tests/unit/server/node_harness.h"
#include "server/clients/blocked.h"
#include "server/clients/clients.h"
#include "server/request/dispatch.h"
#include "server/clients/monitor.h"
#include "server/clients/multi.h"
#include "server/clients/watch.h"
#include "server/clients/pubsub.h"
#include "server/clients/tracking.h"
#include "server/clients/wait.h"

static struct node_harness h;

static void setup(void)
{
    node_start(&h, NULL);
}

static void teardown(void)
{
    node_stop(&h);
}

TestSuite(client_leaves, .init = setup, .fini = teardown, .timeout = 60);

struct left { /* what the parts know of clients */
    uint64_t clients, blocked, other_waits, channels, trackers, monitors, watchers;
};

static void look(struct call *c, void *ctx)
{
    struct node *n = c->node;
    *(struct left *)ctx = (struct left){
        .clients = clients_count(node_clients(n)),
        .blocked = blocked_clients(node_blocked(n)),
        .other_waits = waits_blocked(node_waits(n)) - blocked_clients(node_blocked(n)),
        .channels = pubsub_count(node_pubsub(n), PUBSUB_CHANNEL),
        .trackers = tracking_clients(node_tracking(n)),
        .monitors = monitors_count(node_monitors(n)),
        .watchers = watch_clients(node_watches(n)),
    };
}

static uint64_t sum(const struct left *l)
{
    return l->blocked + l->other_waits + l->channels + l->trackers + l->monitors + l->watchers;
}

/* Looks until the parts know `want` clients and things, or for 5 s. */
static struct left look_until(uint64_t clients, uint64_t want)
{
    struct left l;
    for (int i = 0; i < 500; i++) {
        node_probe(&h, look, &l);
        if (l.clients == clients && sum(&l) == want)
            break;
        nanosleep(&(struct timespec){ .tv_nsec = 10 * 1000000L }, NULL);
    }
    return l;
}

/* As much as one client can have at the same time. */
static struct peer *dial_busy(void)
{
    struct peer *p = node_dial(&h);
    static const char *const lines[] = { "HELLO 3", "CLIENT TRACKING ON", "WATCH k", "SUBSCRIBE news", "MONITOR" };
    for (size_t i = 0; i < sizeof(lines) / sizeof(*lines); i++)
        ask(p, lines[i]);
    peer_send(p, "MULTI");
    peer_send(p, "PING");
    return p;
}

Test(client_leaves, nothing_of_a_closed_client_stays)
{
    struct left before = look_until(1, 0);
    struct peer *p = dial_busy();
    struct left with = look_until(before.clients + 1, 4);
    cr_assert(with.trackers == 1 && with.watchers == 1 && with.channels == 1 && with.monitors == 1);
    peer_hang_up(p);
    struct left after = look_until(before.clients, 0);
    cr_assert_eq(after.clients, before.clients);
    cr_assert_eq(sum(&after), 0);
}

Test(client_leaves, reset_leaves_all_parts_and_keeps_the_client)
{
    struct left before = look_until(1, 0);
    struct peer *p = dial_busy();
    look_until(before.clients + 1, 4);
    peer_send(p, "RESET");
    struct left after = look_until(before.clients + 1, 0);
    cr_assert_eq(after.clients, before.clients + 1);
    cr_assert_eq(sum(&after), 0);
    peer_hang_up(p);
}

/* What makes a client wait lets it go on when it leaves; its input behind is dropped all the same. */
Test(client_leaves, a_client_that_waits_takes_its_input_along)
{
    static const char *const waits[] = { "BLPOP q 0", "WAIT 1 0", "SET k v" /* while writes are paused */ };
    struct left before = look_until(1, 0);
    struct peer *other = node_dial(&h);
    for (size_t i = 0; i < sizeof(waits) / sizeof(*waits); i++) {
        if (i == 2)
            cr_assert_str_eq(ask(other, "CLIENT PAUSE 60000 WRITE"), "OK");
        struct peer *p = node_dial(&h);
        peer_send(p, waits[i]);
        look_until(before.clients + 2, 1);
        peer_send(p, "SET behind 1");
        peer_hang_up(p);
        struct left after = look_until(before.clients + 1, 0);
        cr_assert_eq(after.clients, before.clients + 1, "%s", waits[i]);
        cr_assert_eq(sum(&after), 0, "%s", waits[i]);
        cr_assert_str_eq(ask(other, "EXISTS behind"), ":0", "%s", waits[i]);
    }
    peer_hang_up(other);
}
