/* Placing masters and replicas on hosts and zones. */
#include "tools/slots/fleet/spread.h"

#include <criterion/criterion.h>
#include <stdlib.h>
#include <string.h>

enum { SEATS_MAX = 32 };

static const char *const names[] = { "a", "b", "c", "d", "e", "f" };

/* Each letter is the host of one node. Hosts a and b are in one zone, c and d in the next, and so on. */
static int place(struct seat *seats, const char *hosts, bool zones, int masters)
{
    int n = (int)strlen(hosts);
    for (int i = 0; i < n; i++)
        seats[i] = (struct seat){ names[hosts[i] - 'a'], zones ? names[(hosts[i] - 'a') / 2] : "", .master = -1 };
    spread_seats(seats, n, masters);
    return n;
}

Test(slots_spread, the_order_of_the_arguments_does_not_matter)
{
    static const struct {
        const char *hosts;
        bool zones;
        int masters;
    } cases[] = { { "aabbcc", false, 3 },
                  { "aaabbbccc", false, 3 },
                  { "aaaabbbbcccc", false, 6 },
                  { "abcdef", true, 3 },
                  { "aabbccddeeff", true, 6 } };
    unsigned seed = 1;
    for (size_t c = 0; c < sizeof(cases) / sizeof(*cases); c++) {
        char hosts[SEATS_MAX], risk[256];
        memcpy(hosts, cases[c].hosts, strlen(cases[c].hosts) + 1);
        for (int round = 0; round < 200; round++) {
            struct seat seats[SEATS_MAX];
            int n = place(seats, hosts, cases[c].zones, cases[c].masters), replicas[SEATS_MAX] = { 0 };
            cr_assert_not(spread_risk(seats, n, risk, sizeof(risk)), "%s: %s", hosts, risk);
            for (int i = 0; i < n; i++) {
                if (seats[i].role != SEAT_REPLICA)
                    continue;
                cr_assert_str_neq(seats[i].host, seats[seats[i].master].host, "%s", hosts);
                cr_assert_lt(replicas[seats[i].master]++, n / cases[c].masters - 1, "%s", hosts);
            }
            int i = rand_r(&seed) % n, k = rand_r(&seed) % n;
            char swapped = hosts[i];
            hosts[i] = hosts[k];
            hosts[k] = swapped;
        }
    }
}

Test(slots_spread, a_placement_that_cannot_be_safe_is_reported)
{
    struct seat seats[SEATS_MAX];
    char risk[256];
    cr_assert(spread_risk(seats, place(seats, "aaaaaa", false, 3), risk, sizeof(risk)));
    cr_expect(strstr(risk, "host a") && seats[3].master == 0 && seats[4].master == 1 && seats[5].master == 2);
    cr_assert(spread_risk(seats, place(seats, "aaabbb", false, 3), risk, sizeof(risk)));
    cr_expect(strstr(risk, "2 of the 3 masters"));
    cr_assert(spread_risk(seats, place(seats, "abcabc", true, 3), risk, sizeof(risk)));
    cr_expect(strstr(risk, "zone a"));
}
