/* Client-side caching: who is told that a key changed. */
#include "server/clients/tracking.h"

#include <criterion/criterion.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "common/memory/alloc.h"
#include "server/request/dispatch.h"
#include "tests/unit/server/node_harness.h"

static struct node_harness h;
static struct peer *p, *t; /* p changes, t tracks */

static void setup(void)
{
    node_start(&h, NULL);
    p = node_dial(&h);
    t = node_dial(&h);
    ask(t, "HELLO 3");
}

static void teardown(void)
{
    peer_hang_up(p);
    peer_hang_up(t);
    node_stop(&h);
}

TestSuite(tracking, .init = setup, .fini = teardown, .timeout = 60);

struct figures {
    uint64_t clients, keys, items, prefixes;
};

static void look(struct call *c, void *ctx)
{
    struct tracking *all = node_tracking(c->node);
    *(struct figures *)ctx = (struct figures){ tracking_clients(all), tracking_keys(all), tracking_items(all),
                                               tracking_prefixes(all) };
}

static struct figures figures(void)
{
    struct figures f;
    node_probe(&h, look, &f);
    return f;
}

static void expect_nothing_left(void)
{
    struct figures f = figures();
    cr_expect_eq(f.clients + f.keys + f.items + f.prefixes, 0);
}

Test(tracking, a_key_that_was_read_is_reported_once)
{
    ask(t, "CLIENT TRACKING on");
    ask(t, "MGET a b");
    cr_expect_eq(figures().keys, 2);
    ask(p, "SET a 1");
    cr_expect_str_eq(peer_hear(t), ">['invalidate' ['a']]");
    ask(p, "SET a 2");
    ask(p, "SET unread 2");
    cr_expect_str_eq(peer_hear_soon(t), SILENCE);
    cr_expect_eq(figures().keys, 1);
    ask(p, "FLUSHALL");
    cr_expect_str_eq(peer_hear(t), ">['invalidate' nil]");
    cr_expect_str_eq(peer_hear_soon(t), SILENCE); /* once, not for each database */
    ask(t, "CLIENT TRACKING off");
    expect_nothing_left();
}

Test(tracking, what_expires_is_reported_too)
{
    ask(p, "SET a 1 PX 1000");
    ask(t, "CLIENT TRACKING on");
    ask(t, "GET a");
    cr_expect_str_eq(peer_hear(t), ">['invalidate' ['a']]");
}

Test(tracking, ones_own_change_comes_behind_the_reply_or_not_at_all)
{
    ask(t, "CLIENT TRACKING on");
    ask(t, "GET a");
    cr_expect_str_eq(ask(t, "SET a 1"), "OK");
    cr_expect_str_eq(peer_hear(t), ">['invalidate' ['a']]");
    ask(t, "CLIENT TRACKING off");
    ask(t, "CLIENT TRACKING on NOLOOP");
    ask(t, "GET a");
    cr_expect_str_eq(ask(t, "SET a 1"), "OK");
    cr_expect_str_eq(ask(t, "PING"), "PONG");
}

Test(tracking, a_key_that_several_clients_changed_is_broadcast_once_despite_noloop)
{
    ask(t, "CLIENT TRACKING on BCAST NOLOOP");
    ask(t, "MULTI");
    ask(t, "MSET b 1 a 1 own 1 b 2");
    ask(t, "EVAL \"redis.call('MSET','b',3,'a',3)\" 0"); /* counts as another client */
    ask(t, "MSET b 4 own 4");
    ask(t, "EXEC");
    cr_expect_str_eq(peer_hear(t), ">['invalidate' ['a' 'b']]");
}

Test(tracking, opting_in_is_good_for_the_next_command)
{
    static const struct {
        const char *lines[4];
        bool told;
    } cases[] = {
        { { "GET a" }, false },
        { { "CLIENT CACHING yes", "GET a" }, true },
        { { "CLIENT CACHING yes", "PING", "GET a" }, false },
        { { "CLIENT CACHING yes", "GET b", "GET a" }, false },
    };
    for (size_t i = 0; i < 4; i++) {
        ask(t, "CLIENT TRACKING on OPTIN");
        for (int k = 0; k < 4 && cases[i].lines[k]; k++)
            ask(t, cases[i].lines[k]);
        ask(p, "SET a 1");
        cr_expect_str_eq(peer_hear_soon(t), cases[i].told ? ">['invalidate' ['a']]" : SILENCE, "case %zu", i);
        ask(t, "CLIENT TRACKING off");
    }
}

Test(tracking, broadcasts_are_by_prefix_and_gathered_by_turn)
{
    ask(t, "CLIENT TRACKING on BCAST PREFIX x: PREFIX y:");
    cr_expect_eq(figures().prefixes, 2);
    ask(p, "SET z:1 v");
    ask(p, "MULTI");
    ask(p, "SET x:1 v");
    ask(p, "SET x:1 w");
    ask(p, "SET x:2 v");
    ask(p, "EXEC");
    const char *m = peer_hear(t);
    cr_expect(strcmp(m, ">['invalidate' ['x:2' 'x:1']]") == 0 || strcmp(m, ">['invalidate' ['x:1' 'x:2']]") == 0,
              "%s", m);
    cr_expect_str_eq(peer_hear_soon(t), SILENCE);
    ask(t, "CLIENT TRACKING off");
    expect_nothing_left();
}

Test(tracking, nothing_comes_behind_the_last_reply)
{
    ask(t, "CLIENT TRACKING on BCAST");
    peer_send_raw(t, BYTES("SET a 1\r\nQUIT\r\n"));
    cr_expect_str_eq(peer_hear(t), "OK");
    cr_expect_str_eq(peer_hear(t), "OK");
    cr_expect_str_eq(peer_hear(t), GONE);
}

Test(tracking, messages_are_redirected_and_a_lost_target_is_told)
{
    struct peer *target = node_dial(&h);
    char line[96];
    ask(target, "SUBSCRIBE __redis__:invalidate");
    peer_hang_up(target);
    target = node_dial(&h);
    (void)snprintf(line, sizeof(line), "CLIENT TRACKING on REDIRECT %s", ask(target, "CLIENT ID") + 1);
    ask(target, "SUBSCRIBE __redis__:invalidate");
    cr_expect_str_eq(ask(t, line), "OK");
    ask(t, "GET a");
    ask(p, "SET a 1");
    cr_expect_str_eq(peer_hear(target), "['message' '__redis__:invalidate' ['a']]");
    peer_hang_up(target);
    for (int i = 0;
         i < 1000 && strcmp(ask(p, "PUBSUB NUMSUB __redis__:invalidate"), "['__redis__:invalidate' :1]") == 0; i++)
        continue;
    ask(t, "GET a");
    ask(p, "SET a 2");
    cr_expect_eq(strncmp(peer_hear(t), ">['tracking-redir-broken' :", 27), 0);
}

Test(tracking, the_table_is_trimmed_to_its_limit_and_those_dropped_are_told)
{
    ask(p, "CONFIG SET tracking-table-max-keys 2");
    ask(t, "CLIENT TRACKING on");
    for (int i = 0; i < 10; i++) {
        char line[16];
        (void)snprintf(line, sizeof(line), "GET k%d", i);
        peer_send(t, line);
    }
    int told = 0;
    for (int i = 0; i < 18; i++)
        told += strncmp(peer_hear(t), ">['invalidate' ['k", 18) == 0;
    cr_expect_eq(told, 8);
    cr_expect_eq(figures().keys, 2);
}

Test(tracking, a_smaller_limit_drops_keys_at_once_and_is_answered_to_who_set_it)
{
    ask(t, "CLIENT TRACKING on");
    ask(t, "MGET a b c");
    cr_expect_str_eq(ask(p, "CONFIG SET tracking-table-max-keys 1"), "OK");
    for (int i = 0; i < 2; i++)
        cr_expect_eq(strncmp(peer_hear(t), ">['invalidate' ['", 17), 0);
    cr_expect_eq(figures().keys, 1);
}

Test(tracking, prefixes_of_a_client_may_not_overlap)
{
#define OVERLAP(a, what, b)                                                                            \
    "-ERR Prefix '" a "' overlaps with " what " prefix '" b "'. Prefixes for a single client must not " \
    "overlap."
    static const struct asked cases[] = {
        { "CLIENT TRACKING on BCAST PREFIX a PREFIX ab", OVERLAP("a", "another provided", "ab") },
        { "CLIENT TRACKING on BCAST PREFIX ab PREFIX a", OVERLAP("ab", "another provided", "a") },
        { "CLIENT TRACKING on BCAST PREFIX a PREFIX b PREFIX a", OVERLAP("a", "another provided", "a") },
        { "CLIENT TRACKING on BCAST PREFIX b PREFIX ax PREFIX c PREFIX axe", OVERLAP("ax", "another provided", "axe") },
        { "CLIENT TRACKING on BCAST PREFIX foo PREFIX bar", "OK" },
        { "CLIENT TRACKING on BCAST PREFIX foo", OVERLAP("foo", "an existing", "foo") },
        { "CLIENT TRACKING on BCAST PREFIX zoo PREFIX bar", OVERLAP("bar", "an existing", "bar") },
        { "CLIENT TRACKING on BCAST PREFIX ba PREFIX b", OVERLAP("ba", "an existing", "bar") },
        { "CLIENT TRACKING on BCAST PREFIX zoo", "OK" },
        { "CLIENT TRACKING on BCAST PREFIX fo", OVERLAP("fo", "an existing", "foo") },
        { "CLIENT TRACKING on BCAST PREFIX foot", OVERLAP("foot", "an existing", "foo") },
        { "CLIENT TRACKING on BCAST", "OK" },
        { "CLIENT TRACKING on BCAST PREFIX x", OVERLAP("x", "an existing", "") },
        { "CLIENT TRACKING on BCAST PREFIX foo", OVERLAP("foo", "an existing", "") },
        { "CLIENT TRACKING on BCAST", "OK" },
    };
    ASK_ALL(t, cases);
}

/* Neither giving very many prefixes nor writing afterwards may take long: 20000 of them, compared in pairs, would be
 * 200 million comparisons. */
Test(tracking, very_many_prefixes_cost_little)
{
    enum { N = 20000 };
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    buf_printf(&b, "*%d\r\n$6\r\nCLIENT\r\n$8\r\nTRACKING\r\n$2\r\non\r\n$5\r\nBCAST\r\n", 4 + 2 * N);
    for (int i = 0; i < N; i++)
        buf_printf(&b, "$6\r\nPREFIX\r\n$7\r\np%05d:\r\n", i);
    clock_t begin = clock();
    peer_send_raw(t, buf_bytes(&b));
    cr_expect_str_eq(peer_hear(t), "OK");
    cr_expect_lt(clock() - begin, CLOCKS_PER_SEC / 2);
    buf_done(&b);
    cr_expect_eq(figures().prefixes, N);
    ask(p, "SET p00777:x 1");
    cr_expect_str_eq(peer_hear(t), ">['invalidate' ['p00777:x']]");
    ask(p, "SET q 1");
    ask(p, "SET p19999: 1");
    cr_expect_str_eq(peer_hear(t), ">['invalidate' ['p19999:']]");
}

static void read_keys(int n)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    buf_printf(&b, "*%d\r\n$4\r\nMGET\r\n", 1 + n);
    for (int i = 0; i < n; i++)
        buf_printf(&b, "$6\r\nk%05d\r\n", i);
    peer_send_raw(t, buf_bytes(&b));
    buf_done(&b);
    peer_hear(t);
}

struct flush_result {
    int64_t freed;
    uint64_t keys;
};

static void flush_and_change(struct call *c, void *ret)
{
    struct tracking *all = node_tracking(c->node);
    size_t before = mem_used();
    tracking_touched(all, NULL, bytes_of(NULL, 0), NULL, false);
    tracking_touched(all, NULL, BYTES("k49999"), NULL, false);
    tracking_end_of_turn(all);
    dispatch_retarget(node_dispatch(c->node));
    *(struct flush_result *)ret = (struct flush_result){ (int64_t)(before - mem_used()), tracking_keys(all) };
}

static void look_for_garbage(struct call *c, void *ret)
{
    *(bool *)ret = tracking_has_garbage(node_tracking(c->node));
}

Test(tracking, a_flush_frees_many_keys_in_steps_and_reports_none_of_them_again)
{
    enum { KEYS = 50000 };
    ask(t, "CLIENT TRACKING on");
    read_keys(KEYS);
    struct flush_result result;
    node_probe(&h, flush_and_change, &result);
    cr_expect_lt(result.freed, KEYS / 10 * 32);
    cr_expect_eq(result.keys, 0);
    cr_expect_str_eq(peer_hear(t), ">['invalidate' nil]");
    cr_expect_str_eq(peer_hear_soon(t), SILENCE);
    bool has_garbage = true;
    for (int i = 0; i < KEYS && has_garbage; i++)
        node_probe(&h, look_for_garbage, &has_garbage);
    cr_expect(!has_garbage);
}

Test(tracking, a_key_that_is_read_again_before_its_old_link_is_freed_is_reported_once)
{
    ask(t, "CLIENT TRACKING on");
    read_keys(50000);
    peer_send_raw(t, BYTES("CLIENT TRACKING off\r\nCLIENT TRACKING on\r\nGET k49998\r\nSET k49998 1\r\n"
                           "GET k49997\r\nSET k49999 1\r\n"));
    for (int i = 0; i < 4; i++)
        peer_hear(t);
    cr_expect_str_eq(peer_hear(t), ">['invalidate' ['k49998']]");
    cr_expect_str_eq(peer_hear(t), "nil");
    cr_expect_str_eq(peer_hear(t), "OK");
    cr_expect_str_eq(peer_hear_soon(t), SILENCE);
    cr_expect_eq(figures().keys, 1);
    ask(p, "SET k49997 1");
    cr_expect_str_eq(peer_hear(t), ">['invalidate' ['k49997']]");
}

static void read_memory(struct call *c, void *ret)
{
    (void)c;
    *(size_t *)ret = mem_used();
}

Test(tracking, a_tracked_key_and_each_further_reader_take_little_memory)
{
    enum { KEYS = 20000, READERS = 8 };
    size_t empty, with_one, with_all;
    struct peer *first = t, *others[READERS];
    read_keys(KEYS); /* The buffers for such a request are allocated first. */
    node_probe(&h, read_memory, &empty);
    ask(t, "CLIENT TRACKING on");
    read_keys(KEYS);
    node_probe(&h, read_memory, &with_one);
    for (int i = 0; i < READERS; i++) {
        t = others[i] = node_dial(&h);
        ask(t, "CLIENT TRACKING on");
        read_keys(KEYS);
    }
    node_probe(&h, read_memory, &with_all);
    cr_expect_lt(with_one, empty + (size_t)KEYS * 90);
    cr_expect_lt(with_all, with_one + (size_t)KEYS * READERS * 50);
    for (int i = 0; i < READERS; i++)
        peer_hang_up(others[i]);
    t = first;
}

Test(tracking, readers_do_not_outrun_the_trimming)
{
    ask(p, "CONFIG SET tracking-table-max-keys 10");
    ask(t, "CLIENT TRACKING on");
    read_keys(20000);
    cr_expect_eq(figures().keys, 10);
}

Test(tracking, a_table_far_above_a_lowered_limit_is_trimmed_in_the_background)
{
    enum { KEYS = 20000 };
    ask(t, "CLIENT TRACKING on");
    read_keys(KEYS);
    ask(p, "CONFIG SET tracking-table-max-keys 10");
    for (int turns = 0; turns < KEYS && figures().keys > 10;)
        turns++;
    cr_expect_eq(figures().keys, 10);
}

Test(tracking, a_client_that_leaves_takes_its_keys_with_it)
{
    ask(t, "CLIENT TRACKING on");
    ask(t, "MGET a b c");
    peer_hang_up(t);
    t = NULL;
    for (int i = 0; i < 1000 && figures().clients; i++)
        ask(p, "PING");
    expect_nothing_left();
    cr_expect_str_eq(ask(p, "SET a 1"), "OK");
}

Test(tracking, a_client_killed_in_the_turn_of_the_change_disturbs_nobody)
{
    struct peer *second = node_dial(&h);
    ask(second, "HELLO 3");
    ask(second, "CLIENT TRACKING on");
    char lines[128], id[32];
    (void)snprintf(id, sizeof(id), "%s", ask(t, "CLIENT ID") + 1);
    ask(t, "CLIENT TRACKING on");
    ask(t, "GET a");
    ask(second, "GET a");
    int n = snprintf(lines, sizeof(lines), "CLIENT KILL ID %s\r\nSET a 1\r\nFLUSHALL\r\n", id);
    peer_send_raw(p, bytes_of(lines, (size_t)n));
    for (int i = 0; i < 3; i++)
        peer_hear(p);
    cr_expect_str_eq(peer_hear(second), ">['invalidate' ['a']]");
    cr_expect_str_eq(peer_hear(second), ">['invalidate' nil]");
    cr_expect_str_eq(peer_hear(t), GONE);
    peer_hang_up(second);
}
