/* The health verdict for three masters and three replicas. */
#include "cluster/health.h"

#include <criterion/criterion.h>
#include <stdio.h>
#include <string.h>

enum { NODES = 6, DEAD = SYMPTOM_UNREACHABLE, REFUSING = SYMPTOM_CLUSTERDOWN, ORPHAN = SYMPTOM_DISCONNECTED };

/* Node i + 3 is the replica of node i. */
static const struct example {
    const char *hosts;
    unsigned symptoms[NODES];
    enum health_state state;
    unsigned unavailable, read_only;
    const char *reasons, *first_fix;
} examples[] = {
    { "abcbca", { 0 }, HEALTH_OK, 0, 0, "", NULL },
    { "aaaaaa", { 0 }, HEALTH_OK, 0, 0, "", NULL },
    { "abcbca", { 1 << 14 }, HEALTH_OK, 0, 0, "", NULL }, /* a symptom of a later release */
    { "bbcaca", { 0 }, HEALTH_DEGRADED, 0, 0, "placement ", "ouro-slots fix SEED" },
    { "bbcaca", { [3] = SYMPTOM_SYNCING, [5] = DEAD }, HEALTH_DEGRADED, 0, 0, "syncing unreachable ", "wait" },
    { "abcbca", { SYMPTOM_OOM, SYMPTOM_NOREPLICAS }, HEALTH_DEGRADED, 0, 12288, "oom noreplicas ", "maxmemory" },
    { "abcbca", { SYMPTOM_FINDING }, HEALTH_DEGRADED, 0, 0, "finding ", "DOCTOR" },
    { "abcbca", { SYMPTOM_FINDING, [3] = DEAD }, HEALTH_DEGRADED, 0, 0, "unreachable ", "replace SEED NEW" },
    { "abcbca", { SYMPTOM_NO_LOGIN }, HEALTH_DEGRADED, 0, 0, "refused ", "password" },
    { "abcbca", { REFUSING }, HEALTH_DOWN, 0, 0, "clusterdown ", "CLUSTER NODES" },
    { "abcbca", { SYMPTOM_STOPPED | REFUSING }, HEALTH_DOWN, 8192, 0, "stopped ", "reconnect" },
    { "abcbca", { DEAD, REFUSING, REFUSING, ORPHAN }, HEALTH_DOWN, 8192, 0, "unreachable ", "for the failover" },
    { "abcbca", { DEAD, REFUSING, REFUSING, DEAD }, HEALTH_DOWN, 8192, 0, "unreachable unreachable ", "--from BACKUP" },
    { "bbcaca", { DEAD, [3] = ORPHAN }, HEALTH_DOWN, 8192, 0, "unreachable ", "for the failover" },
    { "bbcaca", { [2] = DEAD, [5] = ORPHAN }, HEALTH_DOWN, 4096, 0, "unreachable ", "for the failover" },
    { "bbcaca", { DEAD, DEAD, REFUSING }, HEALTH_DOWN, 12288, 0, "no-majority unreachable unreachable ", "--takeover" },
};

Test(health, each_situation_has_its_state_reasons_and_fix)
{
    static const char *const hosts[] = { "a", "b", "c" };
    static const unsigned slots[NODES] = { 8192, 4096, 4096 };
    for (const struct example *e = examples; e < examples + sizeof(examples) / sizeof(*examples); e++) {
        struct health_node nodes[NODES];
        for (int i = 0; i < NODES; i++)
            nodes[i] = (struct health_node){ .host = hosts[e->hosts[i] - 'a'],
                                             .zone = "",
                                             .replica = i >= 3,
                                             .master = i >= 3 ? i - 3 : -1,
                                             .slots = slots[i],
                                             .symptoms = e->symptoms[i] };
        struct health_verdict v;
        health_judge(&(struct health_input){ nodes, NODES, true, "SEED" }, &v);
        char reasons[128] = "";
        for (int i = 0; i < v.reasons_n; i++)
            (void)snprintf(reasons + strlen(reasons), sizeof(reasons) - strlen(reasons), "%s ", v.reasons[i].id);
        cr_assert_str_eq(reasons, e->reasons);
        cr_expect_eq(v.state, e->state, "%s", reasons);
        cr_expect(v.unavailable_slots == e->unavailable && v.read_only_slots == e->read_only, "%s", reasons);
        cr_expect(!e->first_fix || strstr(v.reasons[0].fix, e->first_fix), "%s", reasons);
        cr_expect_eq(v.handover >= 0, strstr(reasons, "placement") != NULL, "%s", reasons);
        health_verdict_done(&v);
    }
}
