/* Requests and the slots of their keys: served, sent away, refused; what a client is told. */
#include "server/request/route.h"

#include "tests/unit/server/cluster_node.h"

TestSuite(route, .init = start_in_cluster, .fini = stop_in_cluster, .timeout = 60);

#define CROSS "-CROSSSLOT Keys in request don't hash to the same slot"
#define ASK_OTHER "-ASK " FOO " 127.0.0.1:1"

Test(route, keys_of_one_slot_are_served_and_the_error_for_several_names_a_cure)
{
    static const struct asked cases[] = {
        { "MSET {foo}a 1 {foo}b 2", "OK" },
        { "MGET {foo}a {foo}b foo", "['1' '2' nil]" },
        { "MGET user:1:a user:1:b",
          CROSS ". 'user:1:a' is in slot 323, 'user:1:b' in slot 12576: a common hash tag, as in "
                "'{user:1}:a' and '{user:1}:b', maps keys to the same slot" },
        { "CONFIG SET error-hints no", "OK" },
        { "MGET user:1:a user:1:b", CROSS },
        { "SUNIONSTORE foo a b", CROSS },
        { "PING", "PONG" },
        { "COPY foo a", CROSS },
    };
    ASK_ALL(p, cases);
}

Test(route, a_transaction_is_of_one_slot_as_a_whole)
{
    static const struct asked cases[] = {
        { "CONFIG SET error-hints no", "OK" },
        { "MULTI", "OK" },
        { "SET foo 1", "QUEUED" },
        { "SET bar 1", "QUEUED" },
        { "EXEC", CROSS },
        { "GET foo", "nil" },
        { "MULTI", "OK" },
        { "MGET foo bar", CROSS },
        { "EXEC", "-EXECABORT Transaction discarded because of previous errors." },
        { "MULTI", "OK" },
        { "SET foo 1", "QUEUED" },
        { "INCR {foo}n", "QUEUED" },
        { "EXEC", "[OK :1]" },
    };
    ASK_ALL(p, cases);
}

Test(route, a_slot_that_leaves_is_served_by_what_is_there)
{
    static const struct asked cases[] = {
        { "SET {foo}a 1", "OK" },
        { "CLUSTER SETSLOT " FOO " MIGRATING " OTHER, "OK" },
        { "GET {foo}a", "'1'" },
        { "GET {foo}b", ASK_OTHER },
        { "SET {foo}b 1", ASK_OTHER },
        { "MGET {foo}a {foo}b", "-TRYAGAIN Multiple keys request during rehashing of slot" },
        { "MGET {foo}b {foo}c", ASK_OTHER },
        { "MGET {foo}a {foo}a", "['1' '1']" },
        { "MULTI", "OK" },
        { "SET {foo}b 1", ASK_OTHER },
        { "EXEC", "-EXECABORT Transaction discarded because of previous errors." },
        { "CLUSTER SETSLOT " FOO " STABLE", "OK" },
        { "GET {foo}b", "nil" },
    };
    ASK_ALL(p, cases);
}

Test(route, a_slot_that_comes_is_for_those_who_ask)
{
    static const struct asked cases[] = {
        { "CLUSTER SETSLOT " FOO " NODE " OTHER, "OK" },
        { "GET foo", "-MOVED " FOO " 127.0.0.1:1" },
        { "ASKING", "OK" },
        { "GET foo", "-MOVED " FOO " 127.0.0.1:1" },
        { "CLUSTER SETSLOT " FOO " IMPORTING " OTHER, "OK" },
        { "SET foo 1", "-MOVED " FOO " 127.0.0.1:1" },
        { "ASKING", "OK" },
        { "SET foo 1", "OK" },
        { "GET foo", "-MOVED " FOO " 127.0.0.1:1" }, /* it was for one command */
        { "ASKING", "OK" },
        { "MGET foo {foo}2", "-TRYAGAIN Multiple keys request during rehashing of slot" },
        { "ASKING", "OK" },
        { "MULTI", "OK" },
        { "GET foo", "QUEUED" },
        { "APPEND foo 2", "QUEUED" },
        { "EXEC", "['1' :2]" },
        { "GET foo", "-MOVED " FOO " 127.0.0.1:1" },
    };
    ASK_ALL(p, cases);
}
