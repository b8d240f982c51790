/* Finds the symptoms of every node by asking it, and gets the verdict from cluster/health.h (see status.h). */
#include <math.h>

#include "common/memory/alloc.h"
#include "status.h"

enum { REPLICA_LINE_SIZE = 400 };

/* Returns the number of the line in which the master's INFO describes this replica, or -1. */
static int find_replica_line(const struct member *m, char ret_line[static REPLICA_LINE_SIZE])
{
    char name[32], address[320];
    (void)snprintf(address, sizeof(address), "ip=%s,port=%d,", m->host, m->port);
    for (int i = 0; i < info_number(m->master->info, "connected_slaves") && i < FLEET_MAX; i++) {
        (void)snprintf(name, sizeof(name), "slave%d", i);
        info_copy(m->master->info, name, ret_line, REPLICA_LINE_SIZE);
        if (strstr(ret_line, address))
            return i;
    }
    return -1;
}

/* The master's figure is exact. The replica's own is an upper bound, which is used if the master's list is ambiguous.
 */
static double lag_ms(const struct member *m)
{
    char name[32], line[REPLICA_LINE_SIZE];
    (void)snprintf(name, sizeof(name), "replica%d_lag_ms", find_replica_line(m, line));
    if (info_find(m->master->info, name))
        return info_number(m->master->info, name);
    return info_find(m->info, "slave_lag_ms") ? info_number(m->info, "slave_lag_ms") : -1;
}

/* Until the snapshot starts, only the master reports the sync. */
static bool is_syncing(const struct member *m)
{
    char line[REPLICA_LINE_SIZE];
    if (info_is(m->info, "master_sync_in_progress", "1"))
        return true;
    return m->master && m->master->reachable && find_replica_line(m, line) >= 0 && strstr(line, "state=wait_bgsave");
}

static unsigned examine_link(struct status_row *row)
{
    const struct member *m = row->node;
    if (!info_is(m->info, "master_link_status", "up") || !m->master)
        return is_syncing(m) ? SYMPTOM_SYNCING : SYMPTOM_DISCONNECTED;
    if (!m->master->reachable)
        return m->master->refuses ? 0 : SYMPTOM_DISCONNECTED;
    double ms = lag_ms(m);
    row->lag_ms = ms >= 0 ? ms : NAN;
    row->lag_bytes =
        fmax(0, info_number(m->master->info, "master_repl_offset") - info_number(m->info, "slave_repl_offset"));
    return ms > HEALTH_LAG_MS ? SYMPTOM_LAGGING : 0;
}

/* For Redis, Valkey, an earlier release, or a user who may not run DOCTOR. */
static unsigned symptoms_in_info(const struct member *m)
{
    const char *info = m->info;
    unsigned set = m->state_ok ? 0 : SYMPTOM_CLUSTERDOWN;
    double limit = info_evicts(info) ? 0 : info_number(info, "maxmemory");
    bool joining = info_is(info, "strong_state", "outside") || info_is(info, "strong_state", "joining");
    if (info_is(info, "strong_serving", "0"))
        set |= joining ? SYMPTOM_NONMEMBER : SYMPTOM_STOPPED;
    if (info_is(info, "loading", "1"))
        set |= SYMPTOM_LOADING;
    if (info_is(info, "aof_last_write_status", "err"))
        set |= SYMPTOM_DISK;
    if (m->replica)
        return set;
    if (limit > 0 && info_number(info, "used_memory") - info_number(info, "mem_not_counted_for_evict") > limit)
        set |= SYMPTOM_OOM;
    if (info_is(info, "min_slaves_good_slaves", "0"))
        set |= SYMPTOM_NOREPLICAS;
    return set;
}

/* An unreachable node cannot report its cluster-voter, but its peers remember it. */
static void note_absent_voters(struct fleet *f, const struct reply *nodes)
{
    for (size_t i = 0; nodes && i < nodes->elements; i++) {
        const struct reply *id = reply_field(nodes->element[i], "id");
        const struct reply *only = reply_field(nodes->element[i], "voter-only");
        if (!id || !id->str || !only || !only->integer)
            continue;
        EACH_MEMBER(f, m)
            m->only_votes |= !m->reachable && strcmp(m->id, id->str) == 0;
    }
}

static unsigned own_symptoms(struct member *m)
{
    struct reply *r = member_ask(m, "DOCTOR HEALTH");
    const struct reply *names = r ? reply_field(r, "symptoms") : NULL;
    unsigned set = names ? 0 : symptoms_in_info(m);
    for (size_t i = 0; names && i < names->elements; i++)
        set |= names->element[i]->str ? health_symptom_find(names->element[i]->str) : 0;
    note_absent_voters(m->fleet, r ? reply_field(r, "nodes") : NULL);
    reply_free(r);
    return set;
}

/* This tool's own connection is then one of the reserve. */
static bool exceeds_maxclients(const struct member *m)
{
    double limit = info_number(m->info, "maxclients");
    double open = info_number(m->info, "connected_clients") + info_number(m->info, "connected_slaves") +
                  info_number(m->info, "cluster_connections");
    return limit > 0 && open > limit;
}

static unsigned examine(struct status_row *row)
{
    struct member *m = row->node;
    if (!m->reachable && member_replied(m, "LOADING"))
        return SYMPTOM_LOADING;
    if (!m->reachable && member_replied(m, "BUSY"))
        return SYMPTOM_BUSY;
    if (!m->reachable && m->cause == CAUSE_TOO_MANY_CLIENTS && !m->failing)
        return SYMPTOM_CLIENTS_FULL;
    if (!m->reachable)
        return m->refuses && !m->failing ? SYMPTOM_NO_LOGIN : SYMPTOM_UNREACHABLE;
    unsigned own = own_symptoms(m) | (exceeds_maxclients(m) ? SYMPTOM_CLIENTS_FULL : 0);
    return own | (m->failing ? SYMPTOM_SUSPECTED : 0) | (m->replica ? examine_link(row) : 0);
}

static int row_of(const struct status *s, const struct member *m)
{
    for (int i = 0; i < s->rows_n; i++)
        if (s->rows[i].node == m)
            return i;
    return -1;
}

/* Voters do not vote for the replica of a node that they have forgotten. */
static bool is_forgotten(const struct member *master)
{
    if (!master || master->reachable || !master->slots || master->fleet->group)
        return false;
    EACH_MEMBER(master->fleet, m)
        if (m->reachable && member_votes(m) && !member_knows(m, master))
            return true;
    return false;
}

static void describe(struct status *s, struct status_row *row, struct health_node *ret)
{
    struct member *m = row->node;
    *ret = (struct health_node){
        .host = m->host,
        .zone = m->zone,
        .replica = m->replica,
        .no_failover = (m->nodes && strstr(m->nodes, "myself,slave,nofailover")) || is_forgotten(m->master),
        .master = row_of(s, m->master),
        .slots = (unsigned)m->slots,
        .symptoms = examine(row),
        .min_replicas = member_min_replicas(m),
        .witnesses = member_witnesses(m),
        .seat = m->has_seat,
        .consent = member_consent(m),
    };
    (void)snprintf(ret->address, sizeof(ret->address), "%s", m->address);
    for (int *w = ret->witnesses.nodes, i = 0; i < ret->witnesses.n; i++)
        w[i] = w[i] < 0 ? -1 : row_of(s, s->fleet->members[w[i]]);
    unsigned only_in_notes = SYMPTOM_FINDING | SYMPTOM_OPEN_SLOT | SYMPTOM_SETTINGS | SYMPTOM_USERS;
    row->state = health_symptom_name(ret->symptoms & ~only_in_notes);
}

static void ask_refusal(struct member *m, char *ret, size_t size)
{
    static const char field[] = "cluster_failover_refusal:";
    struct reply *r = member_ask(m, "CLUSTER INFO");
    const char *text = r && r->str ? strstr(r->str, field) : NULL;
    text = text ? text + strlen(field) : "";
    (void)snprintf(ret, size, "%.*s", (int)strcspn(text, "\r\n"), text);
    printable(ret);
    reply_free(r);
}

/* Returns true if it advises REPLICATION FORCE, and then marks the row of that shard's master in `is_forced`. */
static bool note_reason(struct status *s, const struct health_reason *r, bool *is_forced)
{
    if (health_symptom_find(r->id) & (SYMPTOM_FINDING | SYMPTOM_OPEN_SLOT))
        return false; /* These are listed one by one. */
    struct member *m = r->node >= 0 ? s->rows[r->node].node : NULL;
    char reason[STOP_REASON_SIZE] = "";
    const char *detail = m && !member_is_stopped(m, reason) && !m->reachable ? m->error : reason;
    if (m && health_symptom_find(r->id) == SYMPTOM_INELIGIBLE)
        ask_refusal(m, reason, sizeof(reason));
    if (r->whole_host || is_forgotten(m))
        detail = r->whole_host ? "" : "other masters have forgotten it";
    struct status_note *n = status_note(s, r->state == HEALTH_DOWN ? "outage" : "problem", m, "%s%s%s%s", r->say,
                                        detail[0] ? " (" : "", detail, detail[0] ? ")" : "");
    n->names_node = true;
    (void)snprintf(n->id, sizeof(n->id), "%s", r->state == HEALTH_DOWN && !s->fleet->group ? "cluster-down" : r->id);
    (void)snprintf(n->fix, sizeof(n->fix), "%s", r->fix);
    printable(n->fix);
    int shard = m ? row_of(s, member_shard(m)) : -1;
    if (shard < 0)
        return false;
    if (r->state == HEALTH_DOWN)
        return is_forced[shard] = status_advise_force(n, m);
    if (is_forced[shard] && strstr(n->fix, " --takeover")) /* A stop gets only one command. */
        (void)snprintf(n->fix, sizeof(n->fix), "see the advice for the shard's master above");
    return false;
}

/* A takeover refuses to choose between restarted nodes of a strong shard, so REPLICATION FORCE has to come first. */
static bool needs_force_first(const struct status *s, const bool *is_forced)
{
    EACH_MEMBER(s->fleet, m)
        EACH_MEMBER(s->fleet, other) {
            bool both_answer = m != other && m->reachable && other->reachable;
            int shard = both_answer && member_shard(m) == member_shard(other) ? row_of(s, member_shard(m)) : -1;
            if (shard >= 0 && is_forced[shard])
                return true;
        }
    return false;
}

static void postpone_takeover(struct status *s)
{
    for (struct status_note *n = s->notes; n < s->notes + s->notes_n; n++)
        if (strstr(n->fix, " --takeover"))
            (void)snprintf(n->fix, sizeof(n->fix), "follow the advice for each stopped shard, and run status again");
}

static void note_places(struct status *s, const struct health_verdict *v)
{
    s->places = mem_zalloc(((size_t)v->places_n + 1) * sizeof(*s->places));
    for (const struct placement_risk *r = v->places; r < v->places + v->places_n; r++) {
        struct status_place *place = &s->places[s->places_n++];
        *place = (struct status_place){ .zone = r->zone, .danger = r->danger };
        (void)snprintf(place->name, sizeof(place->name), "%s", r->name);
        printable(place->name);
    }
    struct health_reason warnings[HEALTH_WARNINGS];
    for (int i = 0, count = health_warnings(v, warnings); i < count; i++) {
        struct status_note *n = status_note(s, "warning", NULL, "%s", warnings[i].say);
        (void)snprintf(n->id, sizeof(n->id), "%s", warnings[i].id);
        (void)snprintf(n->fix, sizeof(n->fix), "%s", warnings[i].fix);
        printable(n->fix);
    }
}

void status_judge(struct status *s)
{
    struct health_node *nodes = mem_alloc((size_t)s->rows_n * sizeof(*nodes));
    for (int i = 0; i < s->rows_n; i++)
        describe(s, &s->rows[i], &nodes[i]);
    struct health_verdict v;
    health_judge(&(struct health_input){ nodes, s->rows_n, !s->fleet->group, s->fleet->members[0]->address }, &v);
    s->health = v.state;
    s->unavailable_slots = (int)v.unavailable_slots;
    s->read_only_slots = (int)v.read_only_slots;
    s->needs_handover = v.handover >= 0;
    bool advises_force = false, is_forced[FLEET_MAX] = { false };
    for (int i = 0; i < v.reasons_n; i++)
        advises_force |= note_reason(s, &v.reasons[i], is_forced);
    if (advises_force && !s->fleet->group && !fleet_has_majority(s->fleet) && needs_force_first(s, is_forced))
        postpone_takeover(s);
    if ((v.needs_repair || advises_force) && v.has_data) {
        struct status_note *n = status_note(s, "note", NULL, "Before any repair, you can save the surviving shards.");
        (void)snprintf(n->fix, sizeof(n->fix), "ouro-slots backup %s survivors --allow-partial",
                       s->fleet->members[0]->address);
    }
    note_places(s, &v);
    health_verdict_done(&v);
    mem_free(nodes);
}

void status_judge_sentinels(struct status *s)
{
    const struct fleet *f = s->fleet;
    struct member *asked = NULL;
    EACH_MEMBER(f->sentinels, m) {
        if (!m->reachable)
            status_note(s, "problem", NULL, "A Sentinel is unreachable: %s", m->error);
        else if (m->master != f->owner[0])
            status_note(s, "problem", m, "This Sentinel names %s as the master.",
                        m->master ? m->master->address : "no server");
        else
            asked = m;
    }
    if (asked && !member_try(asked, "SENTINEL CKQUORUM %s", f->master_name) && member_replied(asked, "NOQUORUM"))
        status_note(s, "problem", NULL, "The Sentinels cannot fail over: %s", asked->error);
}
