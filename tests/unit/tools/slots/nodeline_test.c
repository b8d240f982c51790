/* Parsing CLUSTER NODES and INFO. */
#include "tools/slots/fleet/nodeline.h"

#include <criterion/criterion.h>

#define A "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
#define B "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb"

Test(slots_nodeline, roles_addresses_and_slots)
{
    const char *at = A " ::1:7000@17000,name myself,master,nofailover - 0 0 5 connected 0-9 12 16384 9-3 [12->-" B "]\n"
                       "nonsense\n" B " 10.0.0.9:1@2 handshake - 0 0 0 connected\n" B " 10.0.0.2:7001@9 slave,fail? " A
                       " 0 0 5 disconnected";
    struct node_line line;
    struct slot_word w;
    cr_assert(node_line_next(&at, &line));
    cr_expect(line.myself && !line.replica && !line.failing && line.epoch == 5 && line.port == 7000);
    cr_expect_str_eq(line.host, "::1");
    cr_expect(node_line_slots(&line.slots, &w) && w.first == 0 && w.last == 9 && !w.direction);
    cr_expect(node_line_slots(&line.slots, &w) && w.first == 12 && w.last == 12);
    cr_expect(node_line_slots(&line.slots, &w) && w.first == 12 && w.direction == '>');
    cr_expect_str_eq(w.peer, B);
    cr_expect_not(node_line_slots(&line.slots, &w));
    cr_assert(node_line_next(&at, &line));
    cr_expect(line.replica && line.failing && line.bus_port == 9 && !node_line_slots(&line.slots, &w));
    cr_expect_str_eq(line.master_id, A);
    cr_expect_not(node_line_next(&at, &line));
}

Test(slots_nodeline, a_host_that_is_not_a_name_is_dropped)
{
    const char *at = A " $(x):1@2 master - 0 0 1 connected\n" B " -x:1@2 master - 0 0 1 connected\n";
    struct node_line line;
    for (int i = 0; i < 2; i++)
        cr_expect(node_line_next(&at, &line) && line.host[0] == '\0');
}

Test(slots_nodeline, info_fields_match_whole_names)
{
    const char *info = "a_maxmemory:1\r\nmaxmemory_policy:x\r\nmaxmemory:20\r\ndb0:keys=3,expires=1\r\ndb12:keys=4\r\n";
    cr_expect_eq(info_number(info, "maxmemory"), 20);
    cr_expect(info_is(info, "maxmemory", "20") && !info_is(info, "maxmemory", "2") && !info_is(NULL, "a", ""));
    cr_expect_eq(info_keys(info), 7);
}
