/* Formats the reply of DOCTOR for a terminal with 100 columns. */
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "server/base/options.h"
#include "server/observe/doctor_facts.h"

enum { COLUMNS = 100, INDENT = 9 };

/* Wraps the text at spaces and indents each line. */
static void write_wrapped(struct buf *b, const char *text)
{
    enum { ROOM = COLUMNS - INDENT };
    while (*text) {
        size_t n = strlen(text);
        if (n > ROOM) {
            n = ROOM;
            while (n > 0 && text[n] != ' ')
                n--;
            n = n ? n : ROOM;
        }
        buf_printf(b, "%*s%.*s\n", INDENT, "", (int)n, text);
        text += n;
        text += *text == ' ';
    }
}

/* "02:10" today, "Mon" in the last days, else the date. */
static void write_since(struct buf *b, msec_t since, msec_t now)
{
    enum { DAY_S = 24 * 3600, WEEK_S = 7 * DAY_S };
    time_t then = (time_t)(since / 1000), today = (time_t)(now / 1000);
    struct tm t, n;
    char text[32];
    localtime_r(&then, &t);
    localtime_r(&today, &n);
    bool same_day = t.tm_yday == n.tm_yday && t.tm_year == n.tm_year;
    const char *format = same_day ? "%H:%M" : today - then < WEEK_S - DAY_S ? "%a %H:%M" : "%d %b %Y";
    (void)strftime(text, sizeof(text), format, &t);
    buf_printf(b, "since %s", text);
}

static void write_finding(struct buf *b, const struct doctor_finding *f, msec_t now)
{
    buf_printf(b, "\n%-*s%-20s", INDENT, doctor_severity_names[f->severity], f->id);
    write_since(b, f->since, now);
    buf_append_str(b, f->ended ? ", now resolved:\n" : "\n");
    write_wrapped(b, f->say);
    if (!f->ended)
        buf_printf(b, "%*sdo: %s\n", INDENT, "", f->fix);
}

static void write_cluster(struct buf *b, const struct doctor_facts *f)
{
    buf_printf(b, "cluster: %s", health_state_names[f->health.state]);
    if (f->health.reasons > 1)
        buf_printf(b, "; DOCTOR HEALTH lists the %d reasons", f->health.reasons);
    buf_append_str(b, "\n");
    if (f->health.unchecked_nodes)
        buf_printf(b, "%*snodes without a health report: %d; run ouro-slots status\n", INDENT, "",
                   f->health.unchecked_nodes);
    if (!f->health.reasons)
        return;
    write_wrapped(b, f->health.reason.say);
    buf_printf(b, "%*sdo: %s\n", INDENT, "", f->health.reason.fix);
}

/* ---- load and limits ---- */

/* Shards make the pipelines and multi-key commands of plain clients slower, so they are not the general answer. */
const char *doctor_load_advice(const struct doctor_facts *f)
{
    if (f->is_gateway)
        return "restart ouro-slots serve with more --gateways";
    if (f->gateways)
        return "more gateways will not help this master\ncluster clients: add shards";
    return f->cluster ? "spread them over the gateway ports of replicas\ncluster clients: add shards"
                      : "use ouro-slots serve --gateways N, or read from replicas\ncluster clients: add shards";
}

/* The threads take over only the work for sockets, and only if many clients are active. */
int doctor_helpful_threads(const struct doctor_facts *f)
{
    enum { THREADS_MAX = 8, CLIENTS_MIN = 8 };
    const double commands_max = 0.4; /* With more time in commands, the main thread remains the limit. */
    const double threads_min = 0.6;  /* The same is true while the existing threads are less busy than this. */
    double in_commands = (double)f->last[SERIES_COMMANDS] * (double)f->last[SERIES_COMMAND_MEAN];
    int threads = f->system.cpus < THREADS_MAX ? f->system.cpus : THREADS_MAX;
    if (!f->options || f->clients < CLIENTS_MIN || in_commands > commands_max)
        return 0;
    if (f->options->net.io_threads > 1 && f->io_threads_busy < threads_min)
        return 0;
    return threads > f->options->net.io_threads ? threads : 0;
}

static void write_saturated(struct buf *b, const struct doctor_facts *f)
{
    int threads = doctor_helpful_threads(f);
    buf_append_str(b, "; the node is saturated\n");
    if (threads > 1)
        buf_printf(b, "if the host has idle CPUs, first try: CONFIG SET io-threads %d\n", threads);
    buf_printf(b, "plain clients: %s", doctor_load_advice(f));
}

/* Reports whether one node is enough, from the utilization of its threads (io_capacity_used_s). Under CPU contention,
 * the capacity is unknown. */
static void write_load(struct buf *b, const struct doctor_facts *f)
{
    const double full = 0.8, crowded = 0.1;
    double busy = (double)f->last[SERIES_LOOP_BUSY], waits = (double)f->last[SERIES_LOOP_WAIT];
    if (!f->rows)
        return;
    buf_printf(b, "load: %.0f%% of one node's capacity", 100 * busy);
    if (f->hour.minutes)
        buf_printf(b, ", %.0f%% over the last %d min", 100 * (double)f->hour.mean[SERIES_LOOP_BUSY], f->hour.minutes);
    if (f->oom_lately)
        buf_append_str(b, "; memory is the limit");
    else if (waits > crowded)
        buf_printf(b, "\ncapacity is unknown because of CPU contention: the server waits for a CPU %.0f%% of the time",
                   100 * waits);
    else if (busy < full)
        buf_append_str(b, "; one node is enough");
    else
        write_saturated(b, f);
    buf_append_str(b, "\n");
    if (f->is_gateway)
        buf_append_str(b, "this node is a gateway without data; ouro-slots status also checks the master\n");
    if (f->cluster && f->masters > 1 && f->load_known)
        buf_printf(b, "total of all %d masters: %.0f%% of one node's capacity\n", f->masters, 100 * f->all_busy);
}

struct figure {
    double share; /* fraction of its limit; negative if there is none */
    const char *what, *limit;
};

static double share(double used, double limit)
{
    return limit > 0 ? used / limit : -1;
}

static void write_nearest(struct buf *b, const struct doctor_facts *f)
{
    const struct process_system *s = &f->system;
    double most = f->options ? (double)f->options->keyspace.maxmemory : 0;
    struct figure all[] = {
        { share((double)f->counted, most), "memory", "of maxmemory" },
        { share((double)f->resident, (double)(s->memory_limit > 0 ? s->memory_limit : f->memory_total)), "RSS",
          s->memory_limit > 0 ? "of the container limit" : "of host memory" },
        { share((double)f->clients, (double)f->maxclients), "clients", "of maxclients" },
        { share((double)(s->disk_size - s->disk_free), (double)s->disk_size), "data disk", "full" },
    };
    const char *before = "closest to a limit: ";
    for (int i = 0; i < 3; i++) {
        struct figure *next = all;
        for (size_t k = 1; k < sizeof(all) / sizeof(*all); k++)
            next = all[k].share > next->share ? &all[k] : next;
        if (next->share < 0)
            break;
        buf_printf(b, "%s%s %.0f%% %s", before, next->what, 100 * next->share, next->limit);
        next->share = -1;
        before = ", ";
    }
    buf_append_str(b, "\n");
}

void doctor_write_gone(const struct doctor *d, struct buf *b)
{
    const struct doctor_facts *f = doctor_facts(d);
    const char *before = "";
    for (int i = 0; i < f->gone_n; i++) {
        if (f->gone[i].connected)
            continue;
        buf_printf(b, "%s%s=%.0f", before, f->gone[i].name, f->gone[i].s);
        before = ",";
    }
}

void doctor_write(const struct doctor *d, struct buf *b)
{
    struct doctor_finding f;
    const struct doctor_facts *facts = doctor_facts(d);
    int n = doctor_findings(d), unknown = 0, pending = 0;
    for (int i = 0; i < doctor_checks(); i++) {
        struct doctor_report r;
        doctor_report(d, i, &r);
        unknown += r.state == DOCTOR_UNKNOWN && !r.early;
        pending += r.state == DOCTOR_PENDING;
    }
    int checks = doctor_checks() - (facts->sentinel ? unknown : 0); /* the others do not apply to a Sentinel */
    const char *plural = checks == 1 ? "" : "s";
    if (n)
        buf_printf(b, "%d finding%s from %d check%s\n", n, n > 1 ? "s" : "", checks, plural);
    else
        buf_printf(b, "%d check%s, no findings\n", checks, plural);
    if (pending)
        buf_printf(b, "%d pending for up to 10 seconds; see DOCTOR CHECKS\n", pending);
    if (unknown && !facts->sentinel)
        buf_printf(b, "%d could not be checked; see DOCTOR CHECKS for the reasons\n", unknown);
    if (!facts->sentinel)
        write_load(b, facts);
    if (n == 0 && !facts->sentinel)
        write_nearest(b, facts);
    if (facts->cluster)
        write_cluster(b, facts);
    for (int i = 0; doctor_finding(d, i, &f); i++)
        write_finding(b, &f, facts->now);
}

static bool is_about(enum doctor_topic topic, const char *group, const char *id)
{
    static const char *const ids[][9] = {
        [DOCTOR_MEMORY] = { "overcommit", "huge-pages", "swap" },
        [DOCTOR_LATENCY] = { "clock", "huge-pages", "cpu-throttled", "cpu-neighbours", "swap", "fsync-slow",
                             "fork-slow", "keys-command" },
    };
    for (const char *const *p = ids[topic]; *p; p++)
        if (strcmp(*p, id) == 0)
            return true;
    return topic == DOCTOR_MEMORY && strcmp(group, "memory") == 0;
}

void doctor_write_topic(const struct doctor *d, enum doctor_topic topic, struct buf *b)
{
    static const char *const states[] = { [DOCTOR_FINE] = "fine",
                                          [DOCTOR_PENDING] = "pending for up to 10 seconds",
                                          [DOCTOR_FOUND] = "found; see below",
                                          [DOCTOR_UNKNOWN] = "unknown: ",
                                          [DOCTOR_IGNORED] = "ignored" };
    buf_append_str(b, "\nRelated checks (DOCTOR reports on all checks):\n");
    for (int i = 0; i < doctor_checks(); i++) {
        struct doctor_report r;
        doctor_report(d, i, &r);
        if (is_about(topic, r.group, r.id))
            buf_printf(b, "  %-16s%s%s\n", r.id, states[r.state], r.why);
    }
    struct doctor_finding f;
    for (int i = 0; doctor_finding(d, i, &f); i++)
        if (is_about(topic, f.group, f.id))
            write_finding(b, &f, doctor_facts(d)->now);
}
