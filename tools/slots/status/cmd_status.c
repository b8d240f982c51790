/* ouro-slots status: asks every node and judges the cluster's health (see status.h). */
#include <math.h>
#include <stdarg.h>
#include <stdlib.h>

#include "common/memory/alloc.h"
#include "status.h"
#include "tools/slots/commands.h"
#include "tools/slots/settings/drift.h"
#include "tools/slots/settings/omissions.h"
#include "tools/slots/transfer/flush.h"

enum { EXIT_DOWN = 1, EXIT_DEGRADED = 3 };

struct status_note *status_note(struct status *s, const char *kind, const struct member *m, const char *format, ...)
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

static void add_row(struct status *s, struct member *m)
{
    for (int i = 0; i < s->rows_n; i++)
        if (s->rows[i].node == m)
            return;
    s->rows[s->rows_n++] = (struct status_row){ m, NAN, NAN, NAN, "ok" };
}

static void add_shard(struct status *s, struct member *master)
{
    add_row(s, master);
    EACH_MEMBER(s->fleet, m)
        if (m->master == master)
            add_row(s, m);
}

static void note_lone_master(struct status *s, const struct member *m)
{
    struct status_note *n = status_note(s, "warning", m, "The master has no replica.");
    if (m->reachable && m->may_vote && !m->peers)
        (void)snprintf(n->fix, sizeof(n->fix),
                       "start two empty nodes on other hosts, and run: ouro-slots add %s NEW... --replica-of auto",
                       m->address);
}

static void collect_rows(struct status *s)
{
    struct fleet *f = s->fleet;
    for (int slot = 0; slot < SLOTS; slot++)
        if (f->owner[slot] && (slot == 0 || f->owner[slot] != f->owner[slot - 1]))
            add_shard(s, f->owner[slot]);
    EACH_MEMBER(f, m) {
        s->shards += m->slots > 0;
        s->strong_shards += m->slots && info_find(m->info, "strong_serving");
        add_shard(s, member_shard(m));
        if (m->slots && !member_replicas(m))
            note_lone_master(s, m);
    }
}

static void collect_load(struct status *s)
{
    struct reply *r = NULL;
    EACH_MEMBER(s->fleet, m)
        r = r ? r : member_ask(m, "CLUSTER LOAD");
    for (size_t i = 0; r && i < r->elements; i++) {
        const struct reply *busy = reply_field(r->element[i], "busy");
        const struct member *m = fleet_by_id(s->fleet, reply_text(r->element[i], "id"));
        for (int k = 0; busy && busy->str && m && m->reachable && k < s->rows_n; k++)
            if (s->rows[k].node == m)
                s->rows[k].busy = strtod(busy->str, NULL);
    }
    reply_free(r);
}

static void collect_migrations(struct status *s, struct member *m)
{
    struct reply *jobs = member_migrations(m);
    for (size_t i = 0; jobs && i < jobs->elements; i++) {
        const struct reply *job = jobs->element[i], *done = reply_field(job, "keys_done");
        const struct reply *total = reply_field(job, "keys_total");
        if (!migration_is_running(job) || strcmp(reply_text(job, "operation"), "EXPORT") != 0)
            continue;
        const struct member *to = fleet_by_id(s->fleet, reply_text(job, "target_node"));
        char keys[64] = "";
        if (done && total)
            (void)snprintf(keys, sizeof(keys), ", %lld of %lld keys", done->integer, total->integer);
        status_note(s, "migration", m, "Slots %.60s are moving to %s: %s%s.", reply_text(job, "slot_ranges"),
                    to ? to->address : "an unknown node", reply_text(job, "state"), keys);
    }
    reply_free(jobs);
}

static bool is_judged_afresh(const char *check)
{
    return strcmp(check, "cluster-down") == 0 || strcmp(check, "strong-stopped") == 0 ||
           strcmp(check, "placement") == 0 || strcmp(check, "few-shards") == 0 ||
           strcmp(check, "restore-unfinished") == 0 || strcmp(check, "users-differ") == 0 ||
           strcmp(check, "limits-differ") == 0;
}

/* DOCTOR reports it only after ten seconds, and only on Ouro. */
static void collect_restore(struct status *s)
{
    struct buf mark = BUF_INIT(BUF_UNLIMITED);
    if (flush_read_mark(s->fleet, &mark)) {
        const char *undo = strchr(printable((char *)buf_cstr(&mark)), ' ');
        struct status_note *n = status_note(s, "problem", NULL, "A restore is unfinished, so keys may be missing.");
        (void)snprintf(n->fix, sizeof(n->fix), "unless it is still running, run the same restore again");
        if (undo && undo[1])
            status_note(s, "warning", NULL, "To undo that restore instead, run this on its host:%s", undo);
    }
    buf_done(&mark);
}

static void collect_findings(struct status *s, struct member *m)
{
    struct reply *r = member_ask(m, "DOCTOR LIST");
    for (size_t i = 0; r && i < r->elements; i++) {
        const struct reply *found = r->element[i];
        if (strcmp(reply_text(found, "state"), "ended") == 0)
            continue; /* DOCTOR keeps it for a minute, but it says nothing about the cluster now */
        if (is_judged_afresh(reply_text(found, "id")))
            continue;
        int k = 0;
        while (k < s->notes_n && (!s->notes[k].id[0] || strcmp(s->notes[k].id, reply_text(found, "id")) != 0))
            k++;
        if (k < s->notes_n) {
            s->notes[k].nodes++;
            continue;
        }
        struct status_note *n = status_note(s, reply_text(found, "severity"), m, "%s", reply_text(found, "say"));
        (void)snprintf(n->id, sizeof(n->id), "%s", reply_text(found, "id"));
        (void)snprintf(n->fix, sizeof(n->fix), "%s", reply_text(found, "do"));
        printable(n->id);
        printable(n->fix);
    }
    reply_free(r);
}

static void rank_keys(struct status_keys *keys, const struct member *m, const struct reply *list, const char *field)
{
    for (size_t i = 0; list && i < list->elements; i++) {
        const struct reply *entry = list->element[i], *name = reply_field(entry, "key"), *db = reply_field(entry, "db");
        const struct reply *amount = reply_field(entry, field), *truncated = reply_field(entry, "truncated");
        if (!name || !name->str || (size_t)name->len > sizeof(keys->top->name) || !db || !amount || !truncated)
            continue;
        if (keys->n == STATUS_KEYS && amount->integer <= keys->top[STATUS_KEYS - 1].amount)
            continue;
        int at = keys->n < STATUS_KEYS ? keys->n++ : STATUS_KEYS - 1;
        for (; at > 0 && keys->top[at - 1].amount < amount->integer; at--)
            keys->top[at] = keys->top[at - 1];
        keys->top[at] =
            (struct status_key){ m, "", (size_t)name->len, truncated->integer, db->integer, amount->integer };
        memcpy(keys->top[at].name, name->str, (size_t)name->len);
    }
}

/* Replicas have their own hot keys, but the large keys of their master. */
static void collect_keys(struct status *s)
{
    s->hot.n = s->large.n = 0;
    s->scanning = false;
    EACH_MEMBER(s->fleet, m) {
        struct reply *r = m->reachable ? member_ask(m, "DOCTOR KEYS") : NULL;
        const struct reply *scanned = r ? reply_field(r, "scanned-percent") : NULL;
        if (scanned)
            rank_keys(&s->hot, m, reply_field(r, "hot"), "requests-per-second");
        if (scanned && !m->replica) {
            rank_keys(&s->large, m, reply_field(r, "large"), "bytes");
            s->scanning |= scanned->integer < 100;
        }
        reply_free(r);
    }
}

static void collect_group(struct status *s)
{
    struct fleet *f = s->fleet;
    EACH_MEMBER(f, m) {
        if (m->reachable && m->slots && m->replica)
            status_note(s, "outage", m, "This server should be the master, but it is a replica.");
        else if (m->reachable && !m->slots && !m->replica)
            status_note(s, "problem", m, "This server should be a replica, but it is a master.");
    }
    if (!f->sentinels)
        return;
    status_judge_sentinels(s);
    EACH_MEMBER(f->sentinels, m)
        if (m->reachable)
            collect_findings(s, m);
}

static void note_omission(void *context, const struct omission *o)
{
    struct status_note *n = status_note(context, o->is_problem ? "problem" : "warning", o->node, "%s", o->text);
    (void)snprintf(n->fix, sizeof(n->fix), "%s", o->fix);
}

static const char *format_limit(char ret[static METRIC_TEXT_MAX], const struct member *m)
{
    double limit = info_number(m->info, "maxmemory");
    return limit > 0 ? metric_format(ret, BY_MEMORY, limit) : "unlimited";
}

static void collect_limits(struct status *s)
{
    const struct member *first = NULL;
    EACH_MEMBER(s->fleet, m) {
        if (!m->reachable || m->only_votes || !info_find(m->info, "maxmemory"))
            continue;
        first = first ? first : m;
        if (!health_limits_differ((uint64_t)info_number(first->info, "maxmemory"),
                                  (uint64_t)info_number(m->info, "maxmemory")))
            continue;
        char texts[2][METRIC_TEXT_MAX];
        struct status_note *n =
            status_note(s, "warning", NULL, "The directive maxmemory differs: %s on %s; %s on %s.",
                        format_limit(texts[0], first), first->address, format_limit(texts[1], m), m->address);
        (void)snprintf(n->id, sizeof(n->id), "limits-differ");
        (void)snprintf(n->fix, sizeof(n->fix), "ouro-slots config %s set maxmemory SIZE", first->address);
        return;
    }
}

static void collect_cluster(struct status *s)
{
    struct fleet *f = s->fleet;
    collect_load(s);
    omissions_find(f, note_omission, s);
    if (!fleet_agrees(f, NULL))
        status_note(s, "problem", NULL, "%s.", f->pending);
    for (int i = 0; i < f->marks_n; i++)
        status_note(s, "problem", f->marks[i].at,
                    "Slot %d is %s %s. If the migration was interrupted, run 'ouro-slots fix'.", f->marks[i].slot,
                    f->marks[i].importing ? "being imported from" : "migrating to",
                    f->marks[i].peer ? f->marks[i].peer->address : "an unknown node");
    EACH_MEMBER(f, m)
        if (m->reachable)
            collect_migrations(s, m);
}

/* Only the differences that the nodes report as symptoms change the state, so that it is the same as theirs. */
static void note_drift(void *context, const char *text)
{
    status_note(context, "warning", NULL, "%s", text);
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
    status_judge(s);
    (f->group ? collect_group : collect_cluster)(s);
    drift_find(f, note_drift, s);
    collect_limits(s);
    collect_restore(s);
    EACH_MEMBER(f, m)
        if (m->reachable)
            collect_findings(s, m);
}

static void status_free(struct status *s)
{
    mem_free(s->notes);
    mem_free(s->places);
    mem_free(s);
}

bool status_is_ok(struct fleet *f, bool *ret_needs_handover)
{
    struct status *s = mem_zalloc(sizeof(*s));
    s->fleet = f;
    collect(s);
    for (int i = s->notes_n - 1; i >= 0; i--) { /* Outages come first, so the first one must remain. */
        const struct status_note *n = &s->notes[i];
        if (strcmp(n->kind, "outage") == 0 || strcmp(n->kind, "problem") == 0 || strcmp(n->kind, "error") == 0)
            (void)fleet_pending(f, "%s%s%s", n->names_node ? "" : n->node, n->names_node || !n->node[0] ? "" : ": ",
                                n->text);
    }
    bool ok = s->health == HEALTH_OK;
    *ret_needs_handover = s->needs_handover;
    status_free(s);
    return ok;
}

int cmd_status(const struct options *o)
{
    struct status *s = mem_zalloc(sizeof(*s));
    s->fleet = fleet_new(o);
    int code = EXIT_DOWN;
    if (fleet_open_any(s->fleet)) {
        fleet_add_forgotten_seats(s->fleet);
        collect(s);
        collect_keys(s);
        for (int i = 0; i < 3 && s->scanning; i++) {
            progress_sleep(0.1);
            collect_keys(s);
        }
        for (int i = 0; i < s->notes_n; i++)
            status_complete_fix(&s->notes[i], &o->server);
        (o->json ? status_print_json : status_print_text)(s);
        code = s->health == HEALTH_DOWN ? EXIT_DOWN : s->health == HEALTH_DEGRADED ? EXIT_DEGRADED : 0;
    } else {
        progress_start(o, true);
        (void)progress_finish(s->fleet->error, "The state is unknown.");
    }
    fleet_free(s->fleet);
    status_free(s);
    return code;
}
