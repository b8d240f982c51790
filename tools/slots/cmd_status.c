/* ouro-slots status: asks every node and judges the cluster's health (see status.h). */
#include <math.h>
#include <stdarg.h>
#include <stdlib.h>

#include "commands.h"
#include "common/alloc.h"
#include "join.h"
#include "status.h"

enum { EXIT_DOWN = 1, EXIT_DEGRADED = 3, LAG_LIMIT_MS = 10000 };

PRINTF_LIKE(4)
static struct status_note *note(struct status *s, const char *kind, const struct member *m, const char *format, ...)
{
    s->notes = mem_realloc(s->notes, ((size_t)s->notes_n + 1) * sizeof(*s->notes));
    struct status_note *n = &s->notes[s->notes_n++];
    *n = (struct status_note){ .nodes = 1 };
    (void)snprintf(n->kind, sizeof(n->kind), "%s", kind);
    (void)snprintf(n->node, sizeof(n->node), "%s", m ? m->address : "");
    va_list args;
    va_start(args, format);
    (void)vsnprintf(n->text, sizeof(n->text), format, args);
    va_end(args);
    printable(n->kind);
    printable(n->text);
    if (strcmp(kind, "outage") == 0)
        s->health = HEALTH_DOWN;
    else if (s->health == HEALTH_OK && (strcmp(kind, "problem") == 0 || strcmp(kind, "error") == 0))
        s->health = HEALTH_DEGRADED;
    return n;
}

/* The master's figure is exact. The replica's own is an upper bound, which is used if the master's list is ambiguous.
 */
static double lag_ms(const struct member *m)
{
    char name[32], line[400], address[320];
    (void)snprintf(address, sizeof(address), "ip=%s,port=%d,", m->host, m->port);
    for (int i = 0; i < info_number(m->master->info, "connected_slaves") && i < FLEET_MAX; i++) {
        (void)snprintf(name, sizeof(name), "slave%d", i);
        info_copy(m->master->info, name, line, sizeof(line));
        (void)snprintf(name, sizeof(name), "replica%d_lag_ms", i);
        if (strstr(line, address) && info_find(m->master->info, name))
            return info_number(m->master->info, name);
    }
    return info_find(m->info, "slave_lag_ms") ? info_number(m->info, "slave_lag_ms") : -1;
}

static void judge_replica(struct status *s, struct status_row *row)
{
    const struct member *m = row->node;
    if (!info_is(m->info, "master_link_status", "up") || !m->master || !m->master->reachable) {
        row->state = info_is(m->info, "master_sync_in_progress", "1") ? "syncing" : "disconnected";
        note(s, "problem", m, "The replica is not in sync with a reachable master.");
        return;
    }
    double ms = lag_ms(m);
    row->lag_ms = ms >= 0 ? ms : NAN;
    row->lag_bytes =
        fmax(0, info_number(m->master->info, "master_repl_offset") - info_number(m->info, "slave_repl_offset"));
    if (ms > LAG_LIMIT_MS) {
        row->state = "lagging";
        note(s, "problem", m, "The replica is %.0f s behind its master.", ms / 1000);
    }
}

static void add_row(struct status *s, struct member *m)
{
    for (int i = 0; i < s->rows_n; i++)
        if (s->rows[i].node == m)
            return;
    struct status_row *row = &s->rows[s->rows_n++];
    *row = (struct status_row){ m, NAN, NAN, NAN, "ok" };
    char reason[STOP_REASON_SIZE];
    if (!m->reachable) {
        /* A master that only rejects our login may well be serving its clients. */
        bool down = m->slots && (!m->refuses || m->failing);
        row->state = strstr(m->error, "LOADING") ? "loading" : "unreachable";
        s->unavailable_slots += down ? m->slots : 0;
        note(s, down ? "outage" : "problem", NULL, "A %s is unreachable: %s",
             m->replica ? "replica"
             : m->slots ? "master"
                        : "node without slots",
             m->error);
    } else if (member_is_stopped(m, reason)) {
        bool joining = info_is(m->info, "strong_state", "outside") || info_is(m->info, "strong_state", "joining");
        row->state = joining ? "nonmember" : "stopped";
        s->unavailable_slots += m->slots;
        note(s, m->slots ? "outage" : "problem", m, "%s", reason);
    } else if (!m->state_ok) {
        row->state = "clusterdown";
        note(s, m->slots ? "outage" : "problem", m, "The node reports that the cluster is down.");
    } else if (m->failing) {
        row->state = "suspected";
        note(s, "problem", m, "Other nodes flag this node as failed or unreachable.");
    }
    if (m->reachable && m->replica)
        judge_replica(s, row);
}

static void add_shard(struct status *s, struct member *master)
{
    add_row(s, master);
    EACH_MEMBER(s->fleet, m)
        if (m->master == master)
            add_row(s, m);
}

static void collect_rows(struct status *s)
{
    struct fleet *f = s->fleet;
    int unassigned = 0;
    for (int slot = 0; slot < SLOTS; slot++) {
        unassigned += !f->owner[slot];
        if (f->owner[slot] && (slot == 0 || f->owner[slot] != f->owner[slot - 1]))
            add_shard(s, f->owner[slot]);
    }
    EACH_MEMBER(f, m) {
        s->shards += m->slots > 0;
        s->strong_shards += m->slots && info_find(m->info, "strong_serving");
        add_shard(s, member_shard(m));
        if (m->slots && !member_replicas(m))
            note(s, "warning", m, "The master has no replica.");
    }
    s->unavailable_slots += unassigned;
    if (unassigned)
        note(s, "outage", NULL, "%d slots have no owner. Run 'ouro-slots %s'.", unassigned,
             unassigned == SLOTS ? "create" : "fix");
}

static void collect_load(struct status *s)
{
    redisReply *r = NULL;
    EACH_MEMBER(s->fleet, m)
        r = r ? r : member_ask(m, "CLUSTER LOAD");
    for (size_t i = 0; r && i < r->elements; i++) {
        const redisReply *busy = reply_field(r->element[i], "busy");
        const struct member *m = fleet_by_id(s->fleet, reply_text(r->element[i], "id"));
        for (int k = 0; busy && busy->str && m && m->reachable && k < s->rows_n; k++)
            if (s->rows[k].node == m)
                s->rows[k].busy = strtod(busy->str, NULL);
    }
    if (r)
        freeReplyObject(r);
}

static void collect_migrations(struct status *s, struct member *m)
{
    redisReply *jobs = member_ask(m, "CLUSTER GETSLOTMIGRATIONS PROGRESS");
    jobs = jobs ? jobs : member_ask(m, "CLUSTER GETSLOTMIGRATIONS");
    for (size_t i = 0; jobs && i < jobs->elements; i++) {
        const redisReply *job = jobs->element[i], *done = reply_field(job, "keys_done");
        const redisReply *total = reply_field(job, "keys_total");
        if (!migration_is_running(job) || strcmp(reply_text(job, "operation"), "EXPORT") != 0)
            continue;
        const struct member *to = fleet_by_id(s->fleet, reply_text(job, "target_node"));
        char keys[64] = "";
        if (done && total)
            (void)snprintf(keys, sizeof(keys), ", %lld of %lld keys", done->integer, total->integer);
        note(s, "migration", m, "Slots %.60s are moving to %s: %s%s.", reply_text(job, "slot_ranges"),
             to ? to->address : "an unknown node", reply_text(job, "state"), keys);
    }
    if (jobs)
        freeReplyObject(jobs);
}

static void collect_findings(struct status *s, struct member *m)
{
    redisReply *r = member_ask(m, "DOCTOR LIST");
    for (size_t i = 0; r && i < r->elements; i++) {
        const redisReply *found = r->element[i];
        if (strcmp(reply_text(found, "state"), "ended") == 0)
            continue; /* DOCTOR keeps it for a minute, but it says nothing about the cluster now */
        if (strcmp(reply_text(found, "id"), "strong-stopped") == 0)
            continue; /* add_row has reported it for each node. */
        int k = 0;
        while (k < s->notes_n && (!s->notes[k].id[0] || strcmp(s->notes[k].id, reply_text(found, "id")) != 0))
            k++;
        if (k < s->notes_n) {
            s->notes[k].nodes++;
            continue;
        }
        struct status_note *n = note(s, reply_text(found, "severity"), m, "%s", reply_text(found, "say"));
        (void)snprintf(n->id, sizeof(n->id), "%s", reply_text(found, "id"));
        (void)snprintf(n->fix, sizeof(n->fix), "%s", reply_text(found, "do"));
        printable(n->id);
        printable(n->fix);
    }
    if (r)
        freeReplyObject(r);
}

static void collect(struct status *s)
{
    struct fleet *f = s->fleet;
    /* The nodes are asked one after another, so they can appear to disagree while a slot or a role changes. */
    for (int i = 0; i < 3 && !fleet_agrees(f, NULL); i++) {
        progress_sleep(0.2);
        fleet_refresh(f);
    }
    collect_rows(s);
    collect_load(s);
    if (!fleet_agrees(f, NULL))
        note(s, "problem", NULL, "%s.", f->pending);
    for (int i = 0; i < f->marks_n; i++)
        note(s, "problem", f->marks[i].at, "Slot %d is %s %s. If the migration was interrupted, run 'ouro-slots fix'.",
             f->marks[i].slot, f->marks[i].importing ? "being imported from" : "migrating to",
             f->marks[i].peer ? f->marks[i].peer->address : "an unknown node");
    char risk[512];
    struct seat *seats = join_seats(f);
    if (spread_risk(seats, f->n, risk, sizeof(risk)))
        note(s, "warning", NULL, "T%s.", risk + 1);
    mem_free(seats);
    EACH_MEMBER(f, m)
        if (m->reachable)
            collect_migrations(s, m);
    EACH_MEMBER(f, m)
        if (m->reachable)
            collect_findings(s, m);
}

int cmd_status(const struct options *o)
{
    struct status *s = mem_zalloc(sizeof(*s));
    s->fleet = fleet_new(o);
    int code = EXIT_DOWN;
    if (fleet_open(s->fleet)) {
        collect(s);
        (o->json ? status_print_json : status_print_text)(s);
        code = s->health == HEALTH_DOWN ? EXIT_DOWN : s->health == HEALTH_DEGRADED ? EXIT_DEGRADED : 0;
    } else {
        progress_start(o, true);
        (void)progress_finish(s->fleet->error, "The state is unknown.");
    }
    fleet_free(s->fleet);
    mem_free(s->notes);
    mem_free(s);
    return code;
}
