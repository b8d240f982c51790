/* DOCTOR: reports problems of this server with suggested fixes (server/observe/doctor.h). */
#include <math.h>

#include "server/base/call.h"
#include "server/base/parts.h"
#include "server/clients/acl_user.h"
#include "server/observe/checkup.h"
#include "server/observe/doctor.h"
#include "server/observe/large_keys.h"

static void cmd_doctor(struct call *c)
{
    if (c->argc > 1) {
        reply_subcommand_error(c);
        return;
    }
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    doctor_catch_up(node_doctor(c->node));
    doctor_write(node_doctor(c->node), &text);
    resp_verbatim(c->w, "txt", buf_bytes(&text));
    buf_done(&text);
}

static void put(struct call *c, const char *name, const char *value)
{
    resp_bulk_str(c->w, name);
    resp_bulk_str(c->w, value);
}

static void put_int(struct call *c, const char *name, int64_t value)
{
    resp_bulk_str(c->w, name);
    reply_int(c, value);
}

static void put_array(struct call *c, const char *name, int n)
{
    resp_bulk_str(c->w, name);
    reply_array(c, n);
}

static void cmd_doctor_list(struct call *c)
{
    const struct doctor *d = node_doctor(c->node);
    struct doctor_finding f;
    reply_array(c, doctor_findings(d));
    for (int i = 0; doctor_finding(d, i, &f); i++) {
        resp_map(c->w, 7);
        put(c, "id", f.id);
        put(c, "severity", doctor_severity_names[f.severity]);
        put(c, "group", f.group);
        put_int(c, "since", f.since);
        put(c, "say", f.say);
        put(c, "do", f.fix);
        put(c, "state", f.ended ? "ended" : "found");
    }
}

static void cmd_doctor_checks(struct call *c)
{
    static const char *const states[] = { [DOCTOR_FINE] = "fine",
                                          [DOCTOR_PENDING] = "pending",
                                          [DOCTOR_FOUND] = "found",
                                          [DOCTOR_UNKNOWN] = "not looked at",
                                          [DOCTOR_IGNORED] = "ignored" };
    const struct doctor *d = node_doctor(c->node);
    doctor_catch_up(node_doctor(c->node));
    reply_array(c, doctor_checks());
    for (int i = 0; i < doctor_checks(); i++) {
        struct doctor_report r;
        doctor_report(d, i, &r);
        resp_map(c->w, 6);
        put(c, "id", r.id);
        put(c, "severity", doctor_severity_names[r.severity]);
        put(c, "group", r.group);
        put(c, "when", r.condition);
        put(c, "state", states[r.state]);
        put(c, "why", r.why);
    }
}

static void put_node_id(struct call *c, const char *name, const struct checkup *k, int node)
{
    resp_bulk_str(c->w, name);
    resp_bulk(c->w, k->views && node >= 0 ? bytes_of(k->views[node].name, CLUSTER_NAME) : BYTES(""));
}

static void cmd_doctor_health(struct call *c)
{
    struct checkup k;
    checkup_init(&k, c->node);
    resp_map(c->w, 8);
    put(c, "state", health_state_names[k.verdict.state]);
    put_int(c, "unavailable-slots", k.verdict.unavailable_slots);
    put_int(c, "read-only-slots", k.verdict.read_only_slots);
    put_array(c, "reasons", k.verdict.reasons_n);
    for (int i = 0; i < k.verdict.reasons_n; i++) {
        const struct health_reason *r = &k.verdict.reasons[i];
        resp_map(c->w, 5);
        put(c, "id", r->id);
        put(c, "state", health_state_names[r->state]);
        put_node_id(c, "node", &k, r->node);
        put(c, "say", r->say);
        put(c, "do", r->fix);
    }
    put_array(c, "symptoms", __builtin_popcount(k.nodes[k.myself].symptoms));
    for (unsigned rest = k.nodes[k.myself].symptoms; rest; rest &= rest - 1)
        resp_bulk_str(c->w, health_symptom_name(rest & -rest));
    put_array(c, "nodes", k.views ? k.n : 0);
    for (int i = 0; k.views && i < k.n; i++) {
        resp_map(c->w, 6);
        put_node_id(c, "id", &k, i);
        put(c, "host", k.nodes[i].host);
        put(c, "zone", k.nodes[i].zone);
        put(c, "state", health_symptom_name(k.nodes[i].symptoms));
        put_int(c, "voter", k.nodes[i].slots || k.nodes[i].seat);
        put_int(c, "voter-only", k.views[i].voter == CLUSTER_VOTER_ONLY);
    }
    put_int(c, "unchecked-nodes", k.unchecked);
    struct health_reason warnings[HEALTH_WARNINGS];
    int n = health_warnings(&k.verdict, warnings);
    put_array(c, "warnings", n);
    for (int i = 0; i < n; i++)
        resp_bulk_str(c->w, warnings[i].say);
    checkup_done(&k);
}

/* Starts a map to which the caller adds two fields. A name that was cut cannot be matched against key patterns. */
static void begin_key(struct call *c, const struct key_name *name)
{
    const struct acl_user *user = c->client->flags & CLIENT_RESTRICTED ? c->client->user : NULL;
    bool cut = name->length > TOP_KEY_NAME;
    resp_map(c->w, 5);
    resp_bulk_str(c->w, "key");
    if (!user || (cut ? acl_reads_all_keys(user, name->db) : acl_reads_key(user, name->db, key_name_text(name))))
        resp_bulk(c->w, key_name_text(name));
    else
        resp_null(c->w);
    put_int(c, "truncated", cut);
    put_int(c, "db", name->db);
}

static void cmd_doctor_keys(struct call *c)
{
    struct hot_key hot[TOP_KEYS];
    struct large_key large[TOP_KEYS];
    int hot_n = hot_keys_top(node_hot_keys(c->node), hot), large_n = large_keys_top(node_large_keys(c->node), large);
    resp_map(c->w, 3);
    put_array(c, "hot", hot_n);
    for (int i = 0; i < hot_n; i++) {
        begin_key(c, &hot[i].name);
        put_int(c, "requests-per-second", llround(hot[i].per_second));
        put_int(c, "percent", llround(100 * hot[i].share));
    }
    put_array(c, "large", large_n);
    for (int i = 0; i < large_n; i++) {
        begin_key(c, &large[i].name);
        put(c, "type", large[i].type);
        put_int(c, "bytes", (int64_t)large[i].bytes);
    }
    put_int(c, "scanned-percent", (int64_t)(100 * large_keys_progress(node_large_keys(c->node))));
}

static void cmd_doctor_reset(struct call *c)
{
    doctor_reset(node_doctor(c->node));
    reply_ok(c);
}

#define FLAGS (CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE)
static const struct command doctor_subs[] = {
    { "checks", cmd_doctor_checks, 2, FLAGS, NO_KEYS, NULL },
    { "health", cmd_doctor_health, 2, FLAGS, NO_KEYS, NULL },
    { "help", reply_help, 2, CMD_LOADING | CMD_STALE, NO_KEYS, NULL },
    { "keys", cmd_doctor_keys, 2, FLAGS, NO_KEYS, NULL },
    { "list", cmd_doctor_list, 2, FLAGS, NO_KEYS, NULL },
    { "reset", cmd_doctor_reset, 2, FLAGS, NO_KEYS, NULL },
    COMMANDS_END,
};

const struct command doctor_commands[] = {
    { "doctor", cmd_doctor, -1, FLAGS | CMD_CONTAINER, NO_KEYS, doctor_subs, ROUTING_LOCAL },
    COMMANDS_END,
};
