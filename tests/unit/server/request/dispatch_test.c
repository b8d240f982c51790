/* How a handler is run and timed. Replies go to the client whose command is running, even if the command also writes to
 * other clients. */
#include <criterion/criterion.h>
#include <signal.h>

#include "common/assert.h"
#include "server/base/parts.h"
#include "server/clients/client.h"
#include "server/clients/clients.h"
#include "server/request/dispatch.h"
#include "tests/unit/server/node_harness.h"

static struct node_harness h;
static struct peer *caller, *other;
static uint64_t other_id;

static void setup(void)
{
    node_start(&h, NULL);
    caller = node_dial(&h);
    other = node_dial(&h);
    other_id = (uint64_t)atoll(ask(other, "CLIENT ID") + 1) /* ":4" */;
}

static void teardown(void)
{
    peer_hang_up(caller);
    peer_hang_up(other);
    node_stop(&h);
}

TestSuite(dispatch, .init = setup, .fini = teardown, .timeout = 60);

static void write_to_other(struct call *c)
{
    struct client *to = client_by_id(node_clients(c->node), other_id);
    cr_assert_not_null(to);
    resp_simple_str(client_push_writer(to), "for the other");
}

/* TIME gives way to a handler of the test. */
#define CALLED(name, handler) static const struct command name = { "time", handler, 1, 0, NO_KEYS, NULL }

static void reply_after_retarget(struct call *c)
{
    write_to_other(c);
    dispatch_retarget(node_dispatch(c->node));
    resp_simple_str(c->w, "for the caller");
}
CALLED(after_retarget, reply_after_retarget);

Test(dispatch, a_reply_after_a_message_to_another_client_reaches_its_own)
{
    node_replace_command("time", &after_retarget);
    cr_assert_str_eq(ask(caller, "TIME"), "for the caller");
    cr_assert_str_eq(peer_hear(other), "for the other");
}

static void reply_before(struct call *c)
{
    resp_simple_str(c->w, "for the caller");
    write_to_other(c);
}
CALLED(before, reply_before);

Test(dispatch, a_command_may_end_with_a_message_to_another_client)
{
    node_replace_command("time", &before);
    cr_assert_str_eq(ask(caller, "TIME"), "for the caller");
    cr_assert_str_eq(peer_hear(other), "for the other");
}

/* The monotonic clock counts microseconds, so it is far behind the time stamp counter. */
static void step_counter_back(struct call *c)
{
    clock_counter_is_constant = false;
    resp_simple_str(c->w, "OK");
}
CALLED(steps_back, step_counter_back);

Test(dispatch, a_backward_step_of_the_counter_does_not_make_a_command_slow)
{
    cr_assert_str_eq(ask(caller, "CONFIG SET slowlog-log-slower-than 30000000"), "OK");
    cr_assert_str_eq(ask(caller, "SLOWLOG RESET"), "OK");
    node_replace_command("time", &steps_back);
    cr_assert_str_eq(ask(caller, "TIME"), "OK");
    cr_assert_str_eq(ask(caller, "SLOWLOG LEN"), ":0");
}

#if WITH_CHECKS
static void reply_without_retarget(struct call *c)
{
    write_to_other(c);
    resp_simple_str(c->w, "for the caller");
}
CALLED(without_retarget, reply_without_retarget);

Test(dispatch, a_reply_that_would_reach_another_client_is_a_panic, .signal = SIGABRT)
{
    node_replace_command("time", &without_retarget);
    (void)ask(caller, "TIME");
}
#endif
