/* How long a master stays FAIL after it has come back. */
#include "tests/unit/cluster/harness.h"

#define T 2000 /* the harness' node timeout */

/* B was FAIL when we stopped; after our start it answers, and so does D, its replica. */
static void b_is_back(const char *replica, uint8_t state, uint64_t lineage)
{
    char file[512];
    (void)snprintf(file, sizeof file,
                   "%s myself,master - 0 0 1 connected 0-5460\n"
                   "%s master,fail - 0 0 2 connected 5461-10921\n"
                   "%s master - 0 0 3 connected 10922-16383\n"
                   "%s %s " B " 0 0 2 connected\n"
                   "vars currentEpoch 3 lastVoteEpoch 0\n",
                   A " 127.0.0.1:7000@17000", B " 127.0.0.1:7001@17001", C " 127.0.0.1:7002@17002",
                   D " 127.0.0.1:7003@17003", replica);
    begin(file);
    now += 20;
    connect_to(C);
    if (strcmp(replica, "slave") == 0)
        connect_to(D);
    struct frame f = frame_of(B, WIRE_PONG);
    f.state = state;
    f.lineage = lineage;
    link_event(CLUSTER_LINK_UP, link_to(B), 0);
    receive(link_to(B), &f);
}

/* Everybody goes on to answer as before. Returns how long B stays FAIL. */
static msec_t fails_for(uint8_t state, uint64_t lineage)
{
    msec_t begin = now;
    while (flags_of(B) & CLUSTER_NODE_FAIL && now - begin < 3 * T) {
        for (const char *const *name = (const char *const[]){ B, C, D, NULL }; *name; name++) {
            struct frame f = frame_of(*name, WIRE_PONG);
            f.state = state;
            f.lineage = **name == 'b' ? lineage : 0;
            if (link_to(*name))
                receive(link_to(*name), &f);
        }
        tick_after(100);
    }
    return now - begin;
}

Test(failure, a_master_is_back_as_soon_as_no_replica_can_take_its_place)
{
    static const struct {
        const char *what, *replica;
        uint64_t lineage;
        msec_t least, most;
        uint8_t state;
        bool asks;
    } cases[] = {
        { "it serves", "slave", 0, 0, 0, 0, false },
        { "its replica is dead", "slave,fail", 0, 0, 0, 1, false },
        { "its replica never stands for election", "slave,nofailover", 0, 0, 0, 1, false },
        { "its replica could have asked for votes", "slave", 0, T - 200, T + 200, 1, false },
        { "its replica has asked for votes", "slave", 0, 2 * T - 200, 2 * T + 200, 1, true },
        { "it does not know yet whether its replica has more data", "slave", 6, 2 * T - 200, 2 * T + 200, 1, false },
    };
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        b_is_back(cases[i].replica, cases[i].state, cases[i].lineage);
        if (cases[i].asks) {
            struct frame f = frame_of(D, WIRE_AUTH_REQUEST);
            f.current_epoch = 4;
            receive(accepted(), &f);
        }
        msec_t t = fails_for(cases[i].state, cases[i].lineage);
        cr_assert(t >= cases[i].least && t <= cases[i].most, "%s: %d ms", cases[i].what, (int)t);
        end();
    }
}

Test(failure, a_node_that_reaches_us_is_connected_to_anew)
{
    begin(THREE_MASTERS);
    connect_to(C);
    connect_to(D);
    cluster_link_id lost = link_to(B); /* nobody has answered there */
    struct frame f = frame_of(B, WIRE_PING);
    receive(accepted(), &f);
    cr_expect_eq(link_to(B), lost, "the attempt is young");
    for (int t = 0; t < 1000; t += 100)
        tick_after(100);
    cr_assert_eq(link_to(B), lost);
    receive(accepted(), &f);
    cr_assert_neq(link_to(B), lost);
    cr_expect_eq(find_action(CLUSTER_CONNECT)->connect.port, 17001);
    end();
}

/* ---- large clusters ---- */

/* This node is D, the replica of B. Forty replicas that never answer make the cluster large. */
static void begin_large(void)
{
    static char conf[8192];
    int n = snprintf(conf, sizeof conf, "%s",
                     A " 127.0.0.1:7000@17000 master - 0 0 1 connected 0-5460\n" B
                       " 127.0.0.1:7001@17001 master - 0 0 2 connected 5461-10921\n" C
                       " 127.0.0.1:7002@17002 master - 0 0 3 connected 10922-16383\n" D
                       " 127.0.0.1:7003@17003 myself,slave " B " 0 0 2 connected\n");
    for (int i = 0; i < 40; i++)
        n += snprintf(conf + n, sizeof conf - (size_t)n, "%040d 127.0.0.1:%d@%d slave " A " 0 0 1 connected\n", i,
                      8000 + i, 18000 + i);
    begin(conf);
}

static void hear_suspicion(const char *by, const char *suspect)
{
    char room[WIRE_GOSSIP];
    struct gossip_entry entry = { .name = suspect, .flags = CLUSTER_NODE_MASTER | CLUSTER_NODE_PFAIL };
    wire_gossip_put(room, &entry);
    struct frame f = frame_of(by, WIRE_PONG);
    f.count = 1;
    f.gossip = bytes_of(room, sizeof room);
    receive(link_to(by), &f);
}

/* Both other masters report `dead` all the time. Returns how long this node only suspects it. */
static msec_t suspects_for(const char *dead, const char *other)
{
    msec_t since = now;
    connect_to(A);
    connect_to(other);
    for (int i = 0; !(flags_of(dead) & CLUSTER_NODE_FAIL); i++) {
        cr_assert_lt(i, 1000);
        bool was_suspected = flags_of(dead) & CLUSTER_NODE_PFAIL;
        now += 50;
        hear_suspicion(i % 2 ? A : other, dead);
        since = was_suspected ? since : now;
    }
    cr_assert(sent(link_to(A), WIRE_FAIL));
    return now - since;
}

Test(failure, a_replica_in_a_large_cluster_announces_only_its_own_master_at_once)
{
    begin_large();
    cr_expect_eq(suspects_for(B, C), 0);
    end();
    begin_large();
    cr_expect_eq(suspects_for(C, B), T);
    end();
}

Test(failure, a_large_cluster_does_not_repeat_a_verdict_that_is_on_its_way)
{
    begin_large();
    (void)suspects_for(C, B);
    hear_suspicion(A, C);
    cr_expect_not(sent(link_to(A), WIRE_FAIL));
    tick_after(T / 2);
    hear_suspicion(A, C);
    cr_expect(sent(link_to(A), WIRE_FAIL));
    end();
}

Test(failure, a_large_cluster_rarely_connects_to_an_absent_node_until_it_speaks)
{
    begin_large();
    int attempts = 0;
    for (int t = 0; t < T; t += 100) {
        tick_after(100);
        if (link_to(C)) {
            attempts++;
            link_event(CLUSTER_LINK_DOWN, link_to(C), CLUSTER_DOWN_REFUSED);
        }
    }
    cr_expect_eq(attempts, 2);
    while (!link_to(C))
        tick_after(100);
    link_event(CLUSTER_LINK_DOWN, link_to(C), CLUSTER_DOWN_REFUSED);
    struct frame f = frame_of(C, WIRE_PING);
    receive(accepted(), &f);
    tick_after(100);
    cr_expect_neq(link_to(C), 0);
    end();
}
