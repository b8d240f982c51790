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
    { "abcbca", { 1 << 15 }, HEALTH_OK, 0, 0, "", NULL }, /* a symptom of a later release */
    { "bbcaca", { 0 }, HEALTH_DEGRADED, 0, 0, "placement ", "ouro-slots fix SEED" },
    { "bbcaca", { [3] = SYMPTOM_SYNCING, [5] = DEAD }, HEALTH_DEGRADED, 0, 0, "syncing unreachable ", "wait" },
    { "abcbca", { SYMPTOM_OOM, SYMPTOM_NOREPLICAS }, HEALTH_DEGRADED, 0, 12288, "oom noreplicas ", "maxmemory" },
    { "abcbca", { SYMPTOM_FINDING }, HEALTH_DEGRADED, 0, 0, "finding ", "DOCTOR" },
    { "abcbca", { SYMPTOM_FINDING, [3] = DEAD }, HEALTH_DEGRADED, 0, 0, "unreachable ", "replace SEED NEW" },
    { "abcbca", { SYMPTOM_BUSY, [3] = ORPHAN }, HEALTH_DOWN, 8192, 0, "busy ", "SCRIPT KILL" },
    { "abcbca", { SYMPTOM_DISK }, HEALTH_DEGRADED, 0, 8192, "disk-error ", "CLUSTER FAILOVER" },
    { "abcbca", { SYMPTOM_SUSPECTED, [3] = SYMPTOM_DISK | REFUSING }, HEALTH_DEGRADED, 0, 0, "disk-error ", "space" },
    { "abcbca", { SYMPTOM_NO_LOGIN }, HEALTH_DEGRADED, 0, 0, "refused ", "password" },
    { "abcbca", { REFUSING }, HEALTH_DOWN, 8192, 0, "clusterdown ", "CLUSTER NODES" },
    { "abcbca", { SYMPTOM_STOPPED | REFUSING }, HEALTH_DOWN, 8192, 0, "stopped ", "reconnect" },
    { "abcbca", { SYMPTOM_STOPPED, [3] = SYMPTOM_NONMEMBER }, HEALTH_DOWN, 8192, 0, "stopped nonmember ", "FORCE" },
    { "abcbca", { DEAD, REFUSING, REFUSING, ORPHAN }, HEALTH_DOWN, 16384, 0, "unreachable ", "for the failover" },
    { "abcbca", { DEAD, [3] = ORPHAN | SYMPTOM_INELIGIBLE }, HEALTH_DOWN, 8192, 0, "unreachable ineligible ",
      "and run: ouro-slots replace SEED --takeover" },
    { "abcbca", { DEAD, REFUSING, 0, DEAD }, HEALTH_DOWN, 12288, 0, "unreachable unreachable ", "--from BACKUP" },
    { "bbcaca", { DEAD, [3] = ORPHAN }, HEALTH_DOWN, 8192, 0, "unreachable ", "for the failover" },
    { "bbcaca", { [2] = DEAD, [5] = ORPHAN }, HEALTH_DOWN, 4096, 0, "unreachable ", "for the failover" },
    { "bbcaca", { DEAD, DEAD, REFUSING }, HEALTH_DOWN, 16384, 0, "no-majority unreachable ", "--takeover" },
    { "abcbca", { DEAD, DEAD, REFUSING, DEAD, ORPHAN, DEAD }, HEALTH_DOWN, 16384, 0,
      "no-majority unreachable unreachable ", "replace SEED NEW... --from BACKUP --takeover" },
    { "abcddd", { [3] = DEAD, DEAD, DEAD }, HEALTH_DEGRADED, 0, 0, "unreachable ", "start 3 empty nodes" },
};

static struct health_verdict judge_six(const char *host_of, const unsigned symptoms[NODES])
{
    static const char *const hosts[] = { "a", "b", "c", "d" };
    static const unsigned slots[NODES] = { 8192, 4096, 4096 };
    struct health_node nodes[NODES];
    for (int i = 0; i < NODES; i++)
        nodes[i] = (struct health_node){ .host = hosts[host_of[i] - 'a'],
                                         .zone = "",
                                         .replica = i >= 3,
                                         .master = i >= 3 ? i - 3 : -1,
                                         .slots = slots[i],
                                         .symptoms = symptoms[i] };
    struct health_verdict v;
    health_judge(&(struct health_input){ nodes, NODES, true, "SEED" }, &v);
    return v;
}

Test(health, every_set_of_dead_nodes_gets_one_plan_with_the_options_that_it_needs)
{
    for (unsigned dead = 1; dead < (1U << NODES) - 1; dead++) {
        unsigned symptoms[NODES], masters = dead & 7, replicas = dead >> 3;
        for (int i = 0; i < NODES; i++)
            symptoms[i] = dead >> i & 1 ? DEAD : 0;
        struct health_verdict v = judge_six("abcbca", symptoms);
        const char *plan = v.reasons[0].fix;
        for (int i = 0; i < v.reasons_n; i++)
            cr_assert_str_eq(v.reasons[i].fix, plan, "%#x", dead);
        cr_expect_eq(!strstr(plan, "--from BACKUP"), !(masters & replicas), "%#x: %s", dead, plan);
        cr_expect_eq(!strstr(plan, "--takeover"), !(masters & ~replicas), "%#x: %s", dead, plan);
        cr_expect(!strstr(plan, "wait") || __builtin_popcount(masters) == 1, "%#x: %s", dead, plan);
        health_verdict_done(&v);
    }
}

Test(health, each_situation_has_its_state_reasons_and_fix)
{
    for (const struct example *e = examples; e < examples + sizeof(examples) / sizeof(*examples); e++) {
        struct health_verdict v = judge_six(e->hosts, e->symptoms);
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

/* ---- Places ---- */

enum { PLACES_NODES = 16 };

/* A node is a letter for its host. Hosts a and b are in zone a, c and d in zone b, and so on; an uppercase host has no
 * zone. Spaces separate the shards, and each begins with its master. The settings apply to the first shard. */
static const struct layout {
    const char *shards;
    const char *witnesses; /* indexes of nodes as digits, or "?" */
    int min_replicas;
    bool no_failover;
    enum health_state state;
    const char *unsafe, *fix;
} layouts[] = {
    { "AB BC CA", "243", 0, false, HEALTH_OK, "", "" },
    { "AB BC CA", "025", 0, false, HEALTH_DEGRADED, "A:witnesses ", "replace its witnesses" },
    { "AB BC CA", "24", 0, false, HEALTH_DEGRADED, "B:witnesses ", "replace its witnesses" },
    { "ac df eb", "245", 0, false, HEALTH_OK, "", "" },
    { "ac df eb", "025", 0, false, HEALTH_DEGRADED, "zone a:witnesses ", "in a zone without" },
    { "AB BC CA", "?", 0, false, HEALTH_OK, "A:unknown B:unknown ", "upgrade" },
    { "ac df eG", "", 0, false, HEALTH_OK, "zone a:unknown zone b:unknown zone c:unknown ", "availability-zone" },
    { "AB BC CA", "", 1, false, HEALTH_OK, "A:min-replicas B:min-replicas ", "outside host A" },
    { "ABB BC CA", "", 1, false, HEALTH_DEGRADED, "B:min-replicas ", "outside host B" },
    { "ABC BC CA", "", 1, false, HEALTH_OK, "", "" },
    { "AB BC CA", "", 0, true, HEALTH_OK, "A:no-replica ", "cluster-replica-no-failover" },
    { "AA BC CB", "", 0, false, HEALTH_DEGRADED, "A:no-replica ", "outside host A" },
    { "AB AB CA CA CB", "", 0, false, HEALTH_DEGRADED, "C:majority ", "ouro-slots fix" },
    { "AB AB AB BC BC", "", 0, false, HEALTH_DEGRADED, "A:majority ", "ouro-slots fix" },
    { "AB AB BA CA", "", 0, false, HEALTH_OK, "A:majority ", "elsewhere" }, /* four masters need four hosts */
    { "AB AB BA AC BA", "", 0, false, HEALTH_DEGRADED, "A:majority ", "ouro-slots fix" },
    { "AB AB BA", "", 0, false, HEALTH_OK, "A:majority ", "elsewhere" },
    { "AB AB BAC", "", 0, false, HEALTH_DEGRADED, "A:majority ", "ouro-slots fix" },
    { "AB AB AB BA BA CA", "", 0, false, HEALTH_DEGRADED, "A:majority ", "NEW on host C" },
    { "A A B C", "", 0, false, HEALTH_OK, "A:majority B:no-replica C:no-replica ", "elsewhere" },
    { "AB CD", "", 0, false, HEALTH_OK, "A:few-shards C:few-shards ", "" },
};

static int build(const struct layout *l, struct health_node *nodes)
{
    static char names[128][2];
    int n = 0, master = 0;
    for (const char *at = l->shards; *at; at++) {
        if (*at == ' ') {
            master = n;
            continue;
        }
        int zone = *at < 'a' ? 0 : 'a' + (*at - 'a') / 2;
        names[(int)*at][0] = *at;
        names[zone][0] = (char)zone;
        nodes[n] = (struct health_node){ .host = names[(int)*at],
                                         .zone = names[zone],
                                         .replica = n != master,
                                         .no_failover = n != master && !master && l->no_failover,
                                         .master = n == master ? -1 : master,
                                         .slots = n == master ? 16384 : 0,
                                         .min_replicas = master ? 0 : l->min_replicas };
        n++;
    }
    nodes->witnesses.n = l->witnesses[0] == '?' ? -1 : (int)strlen(l->witnesses);
    for (int i = 0; i < nodes->witnesses.n; i++)
        nodes->witnesses.nodes[i] = l->witnesses[i] - '0';
    return n;
}

static const char *unsafe_places(const struct health_verdict *v)
{
    static char text[256];
    text[0] = '\0';
    for (const struct placement_risk *r = v->places; r < v->places + v->places_n; r++)
        if (r->danger != PLACEMENT_SAFE)
            (void)snprintf(text + strlen(text), sizeof(text) - strlen(text), "%s%s:%s ", r->zone ? "zone " : "",
                           r->name, placement_danger_name(r->danger));
    return text;
}

Test(health, each_place_is_judged_and_an_avoidable_risk_is_degraded)
{
    for (const struct layout *l = layouts; l < layouts + sizeof(layouts) / sizeof(*layouts); l++) {
        struct health_node nodes[PLACES_NODES];
        struct health_verdict v;
        health_judge(&(struct health_input){ nodes, build(l, nodes), true, "SEED" }, &v);
        const char *unsafe = unsafe_places(&v);
        cr_expect_str_eq(unsafe, l->unsafe, "%s: %s", l->shards, unsafe);
        cr_expect_eq(v.state, l->state, "%s: %s", l->shards, v.risk_text);
        cr_expect(strstr(v.risk_fix, l->fix), "%s: %s", l->shards, v.risk_fix);
        health_verdict_done(&v);
    }
}

Test(health, nobody_is_told_to_wait_for_a_failover_that_cannot_happen)
{
    for (int barred = 0; barred < 2; barred++) {
        struct health_node nodes[PLACES_NODES];
        int n = build(&(struct layout){ "AB BC CD", "", 0, barred, HEALTH_OK, "", "" }, nodes);
        nodes[1].witnesses = (struct placement_witnesses){ barred ? 0 : 3, { 2, 3, 5 } };
        nodes[0].symptoms = nodes[3].symptoms = nodes[5].symptoms = DEAD;
        struct health_verdict v;
        health_judge(&(struct health_input){ nodes, n, true, "SEED" }, &v);
        cr_expect(strstr(v.reasons[0].say, barred ? "may take over" : "witnesses"), "%s", v.reasons[0].say);
        cr_expect(strstr(v.reasons[0].fix, "--takeover") && !strstr(v.reasons[0].fix, "wait"));
        health_verdict_done(&v);
    }
}

/* ---- Seats ---- */

/* Each node has cluster-voter yes (y) or no (n), lacks support (u), has a seat (s), has a seat and no data (o), or is
 * a dead voter (x). */
static const struct seating {
    const char *shards, *votes;
    enum health_state state;
    const char *unsafe, *fix;
} seatings[] = {
    { "ABC", "yss", HEALTH_OK, "", "" },
    { "ABC", "yso", HEALTH_OK, "", "" },
    { "AB BC", "yyys", HEALTH_OK, "", "" },
    { "AB AB BC CA", "ysyyyyyy", HEALTH_OK, "", "" },
    { "ABC", "yoo", HEALTH_OK, "A:no-replica ", "" },
    { "ABB", "yss", HEALTH_OK, "B:majority ", "half of the voters" },
    { "abc", "yso", HEALTH_OK, "zone a:no-replica ", "outside zone a" },
    { "ABBC", "yssy", HEALTH_DEGRADED, "B:majority ", "wait" },
    { "ABBC", "yssn", HEALTH_DEGRADED, "B:majority ", "set cluster-voter yes" },
    { "AB AC", "yyys", HEALTH_DEGRADED, "A:majority ", "ouro-slots fix" },
    { "AB AB AC CA", "ysyyyyyy", HEALTH_DEGRADED, "A:majority ", "ouro-slots fix" },
    { "AB AB BC CA", "nnnnnnnn", HEALTH_OK, "A:majority ", "set cluster-voter yes" },
    { "ABC", "yyn", HEALTH_OK, "A:few-shards ", "config SEED set cluster-voter yes" },
    { "AB", "yy", HEALTH_OK, "A:few-shards ", "a third node" },
    { "ABCD", "yyyu", HEALTH_OK, "A:few-shards ", "ouro-slots remove" },
    { "ABC", "uuu", HEALTH_OK, "A:few-shards ", "add shards" },
    { "ABC", "ysx", HEALTH_DEGRADED, "A:majority B:majority ", "replace SEED NEW" },
    { "ABC", "xss", HEALTH_DOWN, "", "wait for the failover" },
    { "ABC", "yxx", HEALTH_DOWN, "", "and run: ouro-slots replace SEED --takeover" },
    { "ABC", "xsx", HEALTH_DOWN, "", "and run: ouro-slots replace SEED --takeover" },
    { "ABC", "xxo", HEALTH_DOWN, "", "--from BACKUP" },
};

static void give_vote(struct health_node *node, char vote)
{
    node->consent = vote == 'u' ? PLACEMENT_UNSUPPORTED : vote == 'n' ? PLACEMENT_UNWILLING : PLACEMENT_WILLING;
    node->seat = !node->slots && strchr("sox", vote);
    node->symptoms = vote == 'x' ? DEAD : 0;
    node->replica &= vote != 'o';
    node->master = node->replica ? node->master : -1;
}

Test(health, seats_count_as_voters_and_the_fix_says_how_to_get_them)
{
    for (const struct seating *s = seatings; s < seatings + sizeof(seatings) / sizeof(*seatings); s++) {
        struct health_node nodes[PLACES_NODES];
        int n = build(&(struct layout){ .shards = s->shards, .witnesses = "" }, nodes);
        for (int i = 0; i < n; i++)
            give_vote(&nodes[i], s->votes[i]);
        struct health_verdict v;
        health_judge(&(struct health_input){ nodes, n, true, "SEED" }, &v);
        const char *fix = v.reasons_n ? v.reasons[0].fix : v.voters_fix[0] ? v.voters_fix : v.risk_fix;
        cr_expect_str_eq(unsafe_places(&v), s->unsafe, "%s %s: %s", s->shards, s->votes, unsafe_places(&v));
        cr_expect_eq(v.state, s->state, "%s %s", s->shards, s->votes);
        cr_expect(s->fix[0] ? strstr(fix, s->fix) != NULL : !fix[0], "%s %s: %s", s->shards, s->votes, fix);
        health_verdict_done(&v);
    }
}
