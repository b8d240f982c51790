/* Metrics that redis_exporter lacks and that are not fields of INFO, such as the lag of each replica. */
#include "server/http/scrape_inner.h"

#include <stdio.h>
#include <string.h>

#include "replication/strong.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/base/version.h"
#include "server/clients/client.h"
#include "server/clients/libraries.h"
#include "server/disk/aof.h"
#include "server/drivers/replication/replication.h"
#include "server/io.h"
#include "server/observe/doctor.h"
#include "server/observe/info.h"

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
    static const char *const states[] = { "wait_bgsave", "send_bulk", "online" };
    const struct replication *rep = node_replication(s->node);
    struct repl_view v;
    struct repl_replica_view r;
    repl_view(replication_machine(rep), replication_now(rep), &v);
    if (comes_again(replication_machine(rep), replication_now(rep), v.replicas, i))
        return;
    repl_replica_at(replication_machine(rep), i, replication_now(rep), &r);
    const struct sample samples[] = {
        { "redis_connected_slave_offset_bytes", GAUGE, "Offset that the replica has acknowledged",
          (double)r.ack_offset },
        { "redis_connected_slave_lag_seconds", GAUGE,
          "Replication lag, or time since the last contact with the replica", lag_of(&r) },
        { "ouro_replica_lag_seconds", GAUGE, "Replication lag; NaN until the replica is online",
          r.lag_ms < 0 ? __builtin_nan("") : (double)r.lag_ms / 1000 },
        { "ouro_replica_behind_bytes", GAUGE, "Bytes that the replica has not acknowledged", (double)r.lag_bytes },
        { "ouro_replica_unsent_bytes", GAUGE, "Bytes not yet sent to the replica; grows if the link is too slow",
          (double)r.unsent },
        { "ouro_replica_spilled_bytes", GAUGE, "Bytes queued in the spill file", (double)r.spilled },
        { "ouro_replica_ack_age_seconds", GAUGE, "Time since the last contact with the replica",
          (double)r.ack_age_ms / 1000 },
    };
    char address[METRICS_LABEL_MAX];
    (void)snprintf(address, sizeof(address), "%s:%d", r.ip, r.port);
    if (family < 2)
        scrape_put(
            s, samples[family],
            LABELS(LABEL("slave_ip", r.ip), NUMBER_LABEL("slave_port", r.port), LABEL("slave_state", states[r.state])));
    else
        scrape_put(s, samples[family], LABELS(LABEL("replica", address)));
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
    const struct sample sample = { "ouro_clients_by_library", GAUGE,
                                   "Clients by client library, for the most common libraries", (double)clients };
    if (clients)
        scrape_put(s, sample, LABELS(LABEL("library", name)));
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

static void write_phase(struct scrape *s, const char *phase, double seconds)
{
    scrape_put(s,
               (struct sample){ "ouro_turn_phase_seconds_total", COUNTER, "Time spent in each phase of the event loop",
                                seconds },
               LABELS(LABEL("phase", phase)));
}

bool scrape_build(struct scrape *s)
{
    scrape_put(s, (struct sample){ "ouro_build_info", GAUGE, "Version and event loop backend in labels; always 1", 1 },
               LABELS(LABEL("version", OURO_VERSION), LABEL("io_backend", io_backend_name(node_io(s->node)))));
    write_phase(s, "commands", info_value(s->node, info_stats, "eventloop_duration_cmd_sum") / 1e6);
    write_phase(s, "cron", info_value(s->node, info_debug, "eventloop_duration_cron_sum") / 1e6);
    write_phase(s, "aof", info_value(s->node, info_debug, "eventloop_duration_aof_sum") / 1e6);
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
    const struct sample state = { "ouro_strong_state", GAUGE, "State in strong mode, in a label; always 1", 1 };
    const struct replication *rep = node_replication(s->node);
    struct strong_view v;
    repl_strong_view(replication_machine(rep), replication_now(rep), &v);
    if (v.state != STRONG_OFF)
        scrape_put(s, state, LABELS(LABEL("state", strong_state_name(v.state))));
    return false;
}

/* ---- DOCTOR ---- */

bool scrape_findings(struct scrape *s)
{
    struct doctor_finding f;
    for (int i = 0; doctor_finding(node_doctor(s->node), i, &f); i++)
        scrape_put(s, (struct sample){ "ouro_doctor_finding", GAUGE, "1 for each active DOCTOR finding", 1 },
                   LABELS(LABEL("check", f.id), LABEL("severity", doctor_severity_names[f.severity])));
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
    static const char *const paths[SCRAPE_PATHS] = {
        "other", "/metrics", "/health", "/r", "/", "/health/cluster", "/health/ready", "/health/master",
    };
    for (int i = 0; i < SCRAPE_STATUSES * SCRAPE_PATHS; i++) {
        int status = s->requests[i / SCRAPE_PATHS].status;
        uint64_t n = s->requests[i / SCRAPE_PATHS].n[i % SCRAPE_PATHS];
        if (n)
            scrape_put(s, (struct sample){ "ouro_http_requests_total", COUNTER, "HTTP requests received", (double)n },
                       LABELS(LABEL("path", paths[i % SCRAPE_PATHS]), NUMBER_LABEL("code", status)));
    }
    return false;
}
