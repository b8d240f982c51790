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
