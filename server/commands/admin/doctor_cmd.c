/* DOCTOR: reports problems of this server with suggested fixes (server/observe/doctor.h). */
#include "server/base/call.h"
#include "server/base/parts.h"
#include "server/observe/doctor.h"

static void cmd_doctor(struct call *c)
{
    if (c->argc > 1) {
        reply_subcommand_error(c);
        return;
    }
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    doctor_write(node_doctor(c->node), &text);
    resp_verbatim(c->w, "txt", buf_bytes(&text));
    buf_done(&text);
}

static void put(struct call *c, const char *name, const char *value)
{
    resp_bulk_str(c->w, name);
    resp_bulk_str(c->w, value);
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
        resp_bulk_str(c->w, "since");
        reply_int(c, f.since);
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

static void cmd_doctor_reset(struct call *c)
{
    doctor_reset(node_doctor(c->node));
    reply_ok(c);
}

static void cmd_doctor_help(struct call *c)
{
    static const char *const lines[] = {
        "(no subcommand)",
        "    Return the findings as text, each with its consequence and a suggested fix.",
        "LIST",
        "    Return the findings as an array of maps, the worst first: id, severity (note, warning, error), group,",
        "    since (ms since 1970), say, do, state (found, or ended if the condition has cleared).",
        "CHECKS",
        "    Return all checks: id, severity, group, when (the condition), state (fine, pending, found, not looked at,",
        "    ignored), why (it was not looked at).",
        "RESET",
        "    Acknowledge past events: replicas that have left, full syncs, and slow commands before the last restart.",
        NULL,
    };
    reply_help(c, lines);
}

#define FLAGS (CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE)
static const struct command doctor_subs[] = {
    { "checks", cmd_doctor_checks, 2, FLAGS, NO_KEYS, NULL },
    { "help", cmd_doctor_help, 2, CMD_LOADING | CMD_STALE, NO_KEYS, NULL },
    { "list", cmd_doctor_list, 2, FLAGS, NO_KEYS, NULL },
    { "reset", cmd_doctor_reset, 2, FLAGS, NO_KEYS, NULL },
    COMMANDS_END,
};

const struct command doctor_commands[] = {
    { "doctor", cmd_doctor, -1, FLAGS | CMD_CONTAINER, NO_KEYS, doctor_subs },
    COMMANDS_END,
};
