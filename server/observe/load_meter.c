/* See load_meter.h. */
#include "server/observe/load_meter.h"

#include "common/memory/alloc.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/base/stats.h"
#include "server/clients/clients.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/replication/replication.h"
#include "server/drivers/migration/migrations.h"
#include "server/gateway/discovery/addresses.h"
#include "server/loop/process.h"
#include "server/observe/agreement.h"
#include "server/observe/checkup.h"
#include "server/observe/doctor.h"
#include "server/observe/heavy_slots.h"

#define EVERY_US ((usec_t)1000000)

static int64_t oldest_replica(const struct repl *r, msec_t now)
{
    struct repl_view v;
    repl_view(r, now, &v);
    msec_t oldest = -1;
    for (int i = 0; i < v.replicas; i++) {
        struct repl_replica_view replica;
        repl_replica_at(r, i, now, &replica);
        if (replica.lag_ms > oldest)
            oldest = replica.lag_ms;
    }
    return oldest;
}

static uint32_t in_32_bits(uint64_t n)
{
    return n < UINT32_MAX ? (uint32_t)n : UINT32_MAX;
}

static uint32_t own_lag(const struct repl *r, msec_t now)
{
    msec_t lag = repl_is_replica(r) ? repl_staleness(r, now) : -1;
    return lag < 0 ? 0 : in_32_bits(lag > 0 ? (uint64_t)lag : 1);
}

static void measure_exports(struct node *n, struct cluster_figures *f)
{
    const struct cluster *cluster = cluster_driver_machine(node_cluster(n));
    uint64_t done = 0, total = 0;
    for (size_t i = 0; i < migration_count(cluster); i++) {
        struct migration_view v;
        migration_at(cluster, i, &v);
        if (v.ended || !v.exports)
            continue;
        struct slot_job_progress p = slot_jobs_progress_of(n, v.id);
        f->migrating += (uint16_t)v.n_slots;
        done += p.bytes_done;
        total += p.bytes_total;
    }
    f->migrated = total ? (double)done / (double)total : 0;
}

/* A replica may not have tried to save since its disk filled up, so it has no error to report yet. */
static bool lacks_disk_space(struct node *n)
{
    enum { LEAST_BYTES = 64 * 1024 };
    const struct options *o = node_options(n);
    bool needs_snapshots = o->persist.save_n && o->persist.stop_writes_on_bgsave_error && !o->persist.appendonly;
    if (!o->cluster.voter || !replication_is_replica(node_replication(n)))
        return false;
    return (needs_snapshots || o->persist.appendonly) &&
           process_disk_is_full(LEAST_BYTES, needs_snapshots ? o->persist.dbfilename : "");
}

void load_meter_cron(struct load_meter *m, struct node *n, usec_t now)
{
    if (now - m->at < EVERY_US)
        return;
    /* Thread CPU time includes the kernel's work for sends, which the iteration durations miss. */
    usec_t cpu = (usec_t)(1e6 * io_capacity_used_s(node_io(n), (double)clock_thread_cpu_us() / 1e6));
    struct cluster_figures f = {
        .busy = (double)(cpu - m->cpu) / (double)(now - m->at),
        .memory = mem_used(),
        .maxmemory = node_options(n)->keyspace.maxmemory,
        .commands = in_32_bits(recent_per_second(&node_stats(n)->rates, RATE_COMMANDS)),
        .clients = in_32_bits(clients_count(node_clients(n))),
        .replica_lag_ms = oldest_replica(replication_machine(node_replication(n)), now / 1000),
        .http_port = (uint16_t)node_options(n)->net.http_port,
        .gateway_port = (uint16_t)node_options(n)->gateway.port,
        .gateway_tls_port = (uint16_t)node_options(n)->tls.gateway_port,
        .discovery = discovery_own_figures(n),
        .own_lag_ms = own_lag(replication_machine(node_replication(n)), now / 1000),
        .symptoms = (uint16_t)checkup_symptoms(n),
        .min_replicas = checkup_min_replicas(n),
        .lacks_disk_space = lacks_disk_space(n),
    };
    const struct cluster *c = cluster_driver_machine(node_cluster(n));
    f.witnesses_n = (uint8_t)cluster_witnesses(c, cluster_myself(c), f.witnesses);
    f.heaviest_share = heavy_slots_share(node_heavy_slots(n), SLOT_CPU_NS, &f.heaviest_slot);
    measure_exports(n, &f);
    for (int i = 0; i < CLUSTER_DIGESTS; i++)
        f.digests[i] = doctor_agreement(node_doctor(n))->topics[i].digest;
    bool first = m->at == 0;
    m->at = now;
    m->cpu = cpu;
    if (!first)
        cluster_driver_measured(node_cluster(n), &f);
}
