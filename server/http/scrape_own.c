/* Metrics that redis_exporter lacks and that are not fields of INFO, such as the lag of each replica. */
#include "server/http/scrape_inner.h"

#include <stdio.h>
#include <string.h>

#include "replication/strong.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/base/stats.h"
#include "server/base/version.h"
#include "server/clients/client.h"
#include "server/clients/libraries.h"
#include "server/disk/aof.h"
#include "server/drivers/replication/replication.h"
#include "server/io.h"
#include "server/observe/doctor.h"

/* ---- replicas ---- */

/* Returns the larger of the lag and the time since the last ACK, so that alerts written for redis_exporter still
 * fire. */
static double lag_of(const struct repl_replica_view *r)
{
    msec_t lag = r->lag_ms > r->ack_age_ms ? r->lag_ms : r->ack_age_ms;
    return (double)(lag > 0 ? lag : 0) / 1000;
}

/* Returns true if the replica also has a newer connection. Two samples with the same labels would be invalid. */
static bool comes_again(const struct repl *machine, msec_t now, int replicas, int i)
{
    struct repl_replica_view r, other;
    repl_replica_at(machine, i, now, &r);
    for (int k = i + 1; k < replicas; k++) {
        repl_replica_at(machine, k, now, &other);
        if (r.port == other.port && strcmp(r.ip, other.ip) == 0)
            return true;
    }
    return false;
}

static void write_replica(struct scrape *s, int family, int i)
{
    static const struct family families[] = {
        { "redis_connected_slave_offset_bytes", GAUGE, "Offset that the replica has acknowledged" },
        { "redis_connected_slave_lag_seconds", GAUGE,
          "Replication lag, or time since the last contact with the "
          "replica" },
        { "ouro_replica_lag_seconds", GAUGE, "Replication lag; NaN until the replica is online" },
        { "ouro_replica_behind_bytes", GAUGE, "Bytes that the replica has not acknowledged" },
        { "ouro_replica_unsent_bytes", GAUGE, "Bytes not yet sent to the replica; grows if the link is too slow" },
        { "ouro_replica_spilled_bytes", GAUGE, "Bytes queued in the spill file" },
        { "ouro_replica_ack_age_seconds", GAUGE, "Time since the last contact with the replica" },
    };
    static const char *const states[] = { "wait_bgsave", "send_bulk", "online" };
    const struct replication *rep = node_replication(s->node);
    struct repl_view v;
    struct repl_replica_view r;
    repl_view(replication_machine(rep), replication_now(rep), &v);
    if (comes_again(replication_machine(rep), replication_now(rep), v.replicas, i))
        return;
    repl_replica_at(replication_machine(rep), i, replication_now(rep), &r);
    char port[16], address[METRICS_LABEL_MAX];
    snprintf(port, sizeof(port), "%d", r.port);
    snprintf(address, sizeof(address), "%s:%d", r.ip, r.port);
    if (family < 2)
        scrape_open(s, &families[family], 3,
                    (struct metrics_label[]){ { "slave_ip", bytes_of_str(r.ip) },
                                              { "slave_port", bytes_of_str(port) },
                                              { "slave_state", bytes_of_str(states[r.state]) } });
    else
        scrape_open(s, &families[family], 1, &(struct metrics_label){ "replica", bytes_of_str(address) });
    const double values[] = {
        (double)r.ack_offset,        lag_of(&r),       r.lag_ms < 0 ? __builtin_nan("") : (double)r.lag_ms / 1000,
        (double)r.lag_bytes,         (double)r.unsent, (double)r.spilled,
        (double)r.ack_age_ms / 1000,
    };
    metrics_value(&s->text, values[family]);
}

bool scrape_replicas(struct scrape *s)
{
    const struct replication *rep = node_replication(s->node);
    struct repl_view v;
    repl_view(replication_machine(rep), replication_now(rep), &v);
    return scrape_each(s, 7, v.replicas, write_replica);
}

/* ---- clients ---- */

static void write_library(struct scrape *s, const char *name, uint64_t clients)
{
    static const struct family libraries = { "ouro_clients_by_library", GAUGE,
                                             "Clients by client library, for the most common libraries" };
    if (!clients)
        return;
    scrape_open(s, &libraries, 1, &(struct metrics_label){ "library", bytes_of_str(name) });
    metrics_count(&s->text, clients);
}

bool scrape_libraries(struct scrape *s)
{
    enum { SHOWN = 10 };
    const struct libraries *all = clients_libraries(node_clients(s->node));
    const struct library *top[SHOWN];
    uint64_t named = all->others, shown = 0, connected = clients_connections(node_clients(s->node));
    for (size_t i = 0; i < sizeof(all->row) / sizeof(*all->row); i++)
        named += all->row[i].clients;
    int n = libraries_top(all, SHOWN, top);
    for (int i = 0; i < n; i++) {
        if (strcmp(top[i]->text, "other") == 0 || strcmp(top[i]->text, "unknown") == 0)
            continue; /* counted as "other", because a series must not appear twice */
        write_library(s, top[i]->text, top[i]->clients);
        shown += top[i]->clients;
    }
    write_library(s, "other", named - shown);
    write_library(s, "unknown", connected > named ? connected - named : 0);
    return false;
}

/* ---- the node ---- */

static void write_phases(struct scrape *s)
{
    static const struct family phases = { "ouro_turn_phase_seconds_total", COUNTER,
                                          "Time spent in each phase of the event loop" };
    const struct stats *st = node_stats(s->node);
    uint64_t commands_ns = 0;
    for (int i = 0; i < command_ids(); i++)
        commands_ns += command_by_id(i)->stats->nsec;
    const struct {
        const char *name;
        double seconds;
    } all[] = { { "commands", (double)commands_ns / 1e9 },
                { "cron", (double)st->cron_us_sum / 1e6 },
                { "aof", (double)st->aof_us_sum / 1e6 } };
    for (size_t i = 0; i < sizeof(all) / sizeof(*all); i++) {
        scrape_open(s, &phases, 1, &(struct metrics_label){ "phase", bytes_of_str(all[i].name) });
        metrics_value(&s->text, all[i].seconds);
    }
    s->headed = false;
}

bool scrape_build(struct scrape *s)
{
    static const struct family build = { "ouro_build_info", GAUGE,
                                         "Version and event loop backend in labels; always 1" };
    scrape_open(s, &build, 2,
                (struct metrics_label[]){ { "version", bytes_of_str(OURO_VERSION) },
                                          { "io_backend", bytes_of_str(io_backend_name(node_io(s->node))) } });
    metrics_count(&s->text, 1);
    s->headed = false;
    write_phases(s);
    return false;
}

bool scrape_own(struct scrape *s)
{
    struct node *n = s->node;
    const struct replication *rep = node_replication(n);
    struct repl_view v;
    repl_view(replication_machine(rep), replication_now(rep), &v);
    scrape_one(s, "ouro_client_output_bytes", GAUGE, "Reply bytes not yet sent to clients",
               (double)io_stats(node_io(n))->out_bytes);
    scrape_one(s, "ouro_scrape_loop_seconds", GAUGE, "Event loop time used by the last scrape",
               (double)s->spent_before / 1e6);
    if (v.replica && v.staleness_ms >= 0)
        scrape_one(s, "ouro_data_age_seconds", GAUGE, "Replication lag of this server", (double)v.staleness_ms / 1000);
    if (aof_is_on(node_aof(n)))
        scrape_one(s, "ouro_aof_unsynced_bytes", GAUGE, "Bytes that would be lost in a power failure",
                   (double)aof_unsynced(node_aof(n)));
    return false;
}

bool scrape_strong_state(struct scrape *s)
{
    static const struct family state = { "ouro_strong_state", GAUGE, "State in strong mode, in a label; always 1" };
    const struct replication *rep = node_replication(s->node);
    struct strong_view v;
    repl_strong_view(replication_machine(rep), replication_now(rep), &v);
    if (v.state == STRONG_OFF)
        return false;
    scrape_open(s, &state, 1, &(struct metrics_label){ "state", bytes_of_str(strong_state_name(v.state)) });
    metrics_count(&s->text, 1);
    return false;
}

/* ---- DOCTOR ---- */

bool scrape_findings(struct scrape *s)
{
    static const struct family findings = { "ouro_doctor_finding", GAUGE, "1 for each active DOCTOR finding" };
    struct doctor_finding f;
    for (int i = 0; doctor_finding(node_doctor(s->node), i, &f); i++) {
        scrape_open(s, &findings, 2,
                    (struct metrics_label[]){ { "check", bytes_of_str(f.id) },
                                              { "severity", bytes_of_str(doctor_severity_names[f.severity]) } });
        metrics_count(&s->text, 1);
    }
    return false;
}

/* ---- the endpoint itself ---- */

void scrape_count(struct scrape *s, enum scrape_path path, int status)
{
    for (int i = 0; i < SCRAPE_STATUSES; i++) {
        if (s->requests[i].status && s->requests[i].status != status)
            continue;
        s->requests[i].status = status;
        s->requests[i].n[path]++;
        return;
    }
}

bool scrape_requests(struct scrape *s)
{
    static const struct family requests = { "ouro_http_requests_total", COUNTER, "HTTP requests received" };
    static const char *const paths[SCRAPE_PATHS] = {
        "other", "/metrics", "/health", "/r", "/", "/health/cluster", "/health/ready",
    };
    for (int i = 0; i < SCRAPE_STATUSES * SCRAPE_PATHS; i++) {
        int status = s->requests[i / SCRAPE_PATHS].status;
        uint64_t n = s->requests[i / SCRAPE_PATHS].n[i % SCRAPE_PATHS];
        char code[8];
        if (!n)
            continue;
        snprintf(code, sizeof(code), "%d", status);
        scrape_open(s, &requests, 2,
                    (struct metrics_label[]){ { "path", bytes_of_str(paths[i % SCRAPE_PATHS]) },
                                              { "code", bytes_of_str(code) } });
        metrics_count(&s->text, n);
    }
    return false;
}
