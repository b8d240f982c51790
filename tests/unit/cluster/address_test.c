/* Finding nodes that have moved, without losing those that have not. */
#include "tests/unit/cluster/migration/migration_harness.h"

/* We are A, the replica of B. */
#define FOLLOWING(address, flags)                                                                                      \
    A " 127.0.0.1:7000@17000 myself,slave " B " 0 0 2 connected\n"                                                     \
    B " " address " " flags " - 0 0 2 connected 5461-10921\n"

TestSuite(address, .fini = end);

static const char *ip_of(const char *name)
{
    struct cluster_node_view v;
    cluster_view(m, node_of(name), &v);
    return v.ip;
}

static cluster_link_id next_connection_to(const char *host)
{
    for (int ticks = 0; ticks < 100; ticks++) {
        tick_after(50);
        for (size_t i = 0; i < acts.n; i++)
            if (acts.v[i].kind == CLUSTER_CONNECT && strcmp(acts.v[i].connect.ip, host) == 0)
                return acts.v[i].connect.id;
    }
    cr_assert_fail("no connection to %s", host);
    return 0;
}

static void answer_at(cluster_link_id id, const char *ip, const char *name)
{
    step((struct cluster_event){ .kind = CLUSTER_LINK_UP, .link = { .id = id, .peer_ip = ip } });
    struct frame f = frame_of(name, WIRE_PONG);
    f.ip[0] = '\0';
    receive(id, &f);
}

Test(address, a_node_that_is_found_twice_by_its_host_name_has_moved)
{
    begin(FOLLOWING("10.0.0.1:7001@17001,b.invalid", "master"));
    answer_at(next_connection_to("b.invalid"), "10.0.0.2", B);
    cr_assert_str_eq(ip_of(B), "10.0.0.1");
    answer_at(next_connection_to("10.0.0.2"), "10.0.0.2", B);
    cr_assert_str_eq(find_action(CLUSTER_FOLLOW)->follow.ip, "10.0.0.2");
}

Test(address, a_node_that_returns_to_its_lost_address_is_found_at_once)
{
    begin(FOLLOWING("10.0.0.1:7001@17001", "master"));
    answer_at(link_to(B), "10.0.0.1", C);
    answer_at(next_connection_to("10.0.0.1"), "10.0.0.1", C);
    tick_after(10);
    struct frame ping = frame_of(B, WIRE_PING);
    snprintf(ping.ip, sizeof ping.ip, "10.0.0.1");
    receive(accepted(), &ping);
    msec_t returned_at = now;
    answer_at(next_connection_to("10.0.0.1"), "10.0.0.1", B);
    cr_assert_str_eq(ip_of(B), "10.0.0.1");
    cr_assert_leq(now - returned_at, 200);
}

Test(address, a_host_name_that_leads_to_another_node_changes_nothing)
{
    begin(FOLLOWING("10.0.0.1:7001@17001,balancer.invalid", "master"));
    for (int i = 0; i < 3; i++)
        answer_at(next_connection_to("balancer.invalid"), "10.0.0.9", C);
    cr_assert_str_eq(ip_of(B), "10.0.0.1");
}

Test(address, a_name_that_led_to_another_node_is_tried_again_after_a_restart)
{
    begin(FOLLOWING("b.invalid:7001@17001", "master"));
    answer_at(link_to(B), "10.0.0.1", C);
    cr_assert_str_eq(ip_of(B), "");
    const char *conf = memory_of().p;
    end();
    begin(conf);
    answer_at(next_connection_to("b.invalid"), "10.0.0.2", B);
    cr_assert_str_eq(ip_of(B), "10.0.0.2");
}

Test(address, replication_hears_that_a_name_has_a_new_ip_address)
{
    begin(FOLLOWING("b.invalid:7001@17001", "master"));
    answer_at(link_to(B), "10.0.0.1", B);
    link_event(CLUSTER_LINK_DOWN, link_to(B), CLUSTER_DOWN_RESET);
    answer_at(link_to(B), "10.0.0.1", B);
    cr_assert_null(find_action(CLUSTER_FOLLOW));
    link_event(CLUSTER_LINK_DOWN, link_to(B), CLUSTER_DOWN_RESET);
    answer_at(link_to(B), "10.0.0.2", B);
    cr_assert(find_action(CLUSTER_FOLLOW)->follow.moved);
}

Test(address, a_master_that_was_saved_without_an_address_is_followed_and_suspected)
{
    begin(FOLLOWING(":0@0", "master,noaddr"));
    cr_assert_str_not_empty(find_action(CLUSTER_FOLLOW)->follow.ip);
    pass(2500, "");
    cr_assert(flags_of(B) & CLUSTER_NODE_PFAIL);
}

Test(address, an_export_fails_if_another_node_accepts_it)
{
    serving(THREE_MASTERS);
    give(MIGRATION_START, "SLOTSRANGE 5 6 NODE " C);
    give(MIGRATION_CONNECTED, "");
    give(MIGRATION_REPLY, "+OK");
    give(MIGRATION_MESSAGE, "CAPA ouro node-id " B);
    cr_assert_eq(job().state, MIGRATION_STATE_FAILED);
}

Test(address, a_replaced_master_that_cannot_be_connected_to_is_told_on_its_own_link)
{
    begin(FOLLOWING("b.invalid:7001@17001", "master"));
    struct frame ping = frame_of(B, WIRE_PING);
    cluster_link_id id = accepted();
    receive(id, &ping);
    struct cluster_command takeover = { .kind = CLUSTER_FAILOVER, .failover = CLUSTER_FAILOVER_TAKEOVER };
    step((struct cluster_event){ .kind = CLUSTER_COMMAND, .command = takeover });
    cr_assert(sent(id, WIRE_UPDATE));
    receive(id, &ping);
    cr_assert(sent(id, WIRE_UPDATE));
}

Test(address, a_node_that_reaches_itself_at_the_address_of_another_node_learns_its_own_address)
{
    begin(A " 10.0.0.1:7000@17000 myself,master - 0 0 1 connected 0-16383\n"
          B " 127.0.0.1:7000@17000 slave " A " 0 0 1 connected\n");
    struct frame own, ping = frame_of(A, WIRE_PING);
    link_event(CLUSTER_LINK_UP, link_to(B), 0);
    cr_assert_neq(place_of_send(link_to(B), WIRE_PING, &own), SIZE_MAX);
    ping.secret = own.secret + 1;
    receive(accepted(), &ping);
    cr_assert_not_null(strstr(memory_of().p, A " 10.0.0.1:7000"));
    ping.secret = own.secret;
    receive(accepted(), &ping);
    cr_assert_not_null(strstr(memory_of().p, A " 127.0.0.1:7000"));
}
