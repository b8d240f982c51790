/* Who waits, and who subscribes, when slots change hands. */
#include "server/drivers/cluster/cluster_clients.h"

#include "tests/unit/server/cluster_node.h"

TestSuite(cluster_clients, .init = start_in_cluster, .fini = stop_in_cluster, .timeout = 60);

Test(cluster_clients, who_waits_for_a_key_follows_its_slot_and_nobody_else_does)
{
    struct peer *waits = node_dial(&h), *stays = node_dial(&h);
    peer_send(waits, "BLPOP foo 0");
    peer_send(stays, "BLPOP bar 0");
    cr_assert_str_eq(peer_hear_soon(waits), SILENCE);
    cr_assert_str_eq(peer_hear_soon(stays), SILENCE);
    cr_assert_str_eq(ask(p, "CLUSTER SETSLOT " FOO " MIGRATING " OTHER), "OK");
    cr_assert_str_eq(peer_hear_soon(waits), SILENCE, "while it leaves its keys may still come");
    cr_assert_str_eq(ask(p, "CLUSTER SETSLOT " FOO " NODE " OTHER), "OK");
    cr_assert_str_eq(peer_hear(waits), "-MOVED " FOO " 127.0.0.1:1");
    cr_assert_str_eq(ask(waits, "PING"), "PONG");
    cr_assert_str_eq(peer_hear_soon(stays), SILENCE);
    peer_hang_up(waits);
    peer_hang_up(stays);
}

Test(cluster_clients, subscriptions_to_a_shard_channel_end_with_its_slot)
{
    struct peer *s = node_dial(&h);
    cr_assert_str_eq(ask(s, "SSUBSCRIBE foo {foo}2"), "['ssubscribe' 'foo' :1]");
    cr_assert_str_eq(peer_hear(s), "['ssubscribe' '{foo}2' :2]");
    cr_assert_str_eq(ask(p, "SPUBLISH foo hello"), ":1");
    cr_assert_str_eq(peer_hear(s), "['smessage' 'foo' 'hello']");
    cr_assert_str_eq(ask(p, "CLUSTER SETSLOT " FOO " NODE " OTHER), "OK");
    const char *first = peer_hear(s);
    cr_assert(strstr(first, "'sunsubscribe'"), "%s", first);
    const char *second = peer_hear(s);
    cr_assert(strstr(second, "'sunsubscribe'") && strstr(second, ":0"), "%s", second);
    peer_hang_up(s);
}

/* Executed, but the reply must wait until the cluster has spoken; then it comes, or the connection ends without it. */
static void fence(struct call *c, void *ctx)
{
    (void)ctx;
    io_fence_suspend(node_io(c->node));
}

static void unfence(struct call *c, void *ctx)
{
    io_fence_resume(node_io(c->node), ctx != NULL);
}

static void write_then_fence(struct call *c, void *ctx)
{
    struct client *client = client_by_id(node_clients(c->node), (uint64_t)(uintptr_t)ctx);
    resp_simple_str(client_writer(client), "DONE");
    fence(c, NULL);
    c->w = client_writer(c->client);
}

Test(cluster_clients, a_reply_behind_the_fence_comes_when_it_opens)
{
    struct peer *s = node_dial(&h);
    unsigned long long id;
    cr_assert_eq(sscanf(ask(s, "CLIENT ID"), ":%llu", &id), 1);
    node_probe(&h, write_then_fence, (void *)(uintptr_t)id);
    cr_assert_str_eq(peer_hear_soon(s), SILENCE);
    node_probe(&h, unfence, &h);
    cr_assert_str_eq(peer_hear(s), "DONE");
    cr_assert_str_eq(ask(s, "PING"), "PONG");
    peer_hang_up(s);
}

Test(cluster_clients, a_reply_that_must_not_be_given_ends_its_connection_and_no_other)
{
    struct peer *s = node_dial(&h), *idle = node_dial(&h);
    unsigned long long id;
    cr_assert_eq(sscanf(ask(s, "CLIENT ID"), ":%llu", &id), 1);
    cr_assert_str_eq(ask(idle, "PING"), "PONG");
    node_probe(&h, write_then_fence, (void *)(uintptr_t)id);
    cr_assert_str_eq(peer_hear_soon(s), SILENCE);
    node_probe(&h, unfence, NULL);
    cr_assert_str_eq(peer_hear(s), GONE);
    cr_assert_str_eq(ask(idle, "PING"), "PONG");
    peer_hang_up(s);
    peer_hang_up(idle);
}
