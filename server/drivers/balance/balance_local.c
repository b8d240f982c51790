/* See balance_local.h. */
#include "server/drivers/balance/balance_local.h"

#include <stdio.h>
#include <string.h>

#include "cluster/migration/migration.h"
#include "common/memory/alloc.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/base/stats.h"
#include "server/clients/client.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/shutdown/ending.h"
#include "server/drivers/migration/migrations.h"
#include "server/drivers/migration/moves.h"
#include "server/drivers/balance/top_key.h"

enum { MEASURE_MS = 500 };
#define TOOL_LOCK "ouro-slots-lock:" /* the name of a connection that ouro-slots holds while it changes the cluster */

struct balance_local {
    struct node *node;
    struct balance_member member;
    struct top_key *top_key;
    char job_name[CLUSTER_NAME + 1];
    unsigned job_slot; /* one of its slots */
    enum balance_job job;
    char job_error[BALANCE_TEXT];
    msec_t measure_at;
};

struct balance_local *balance_local_new(struct node *n)
{
    struct balance_local *l = mem_zalloc(sizeof(*l));
    l->node = n;
    l->top_key = top_key_new(n);
    return l;
}

void balance_local_free(struct balance_local *l)
{
    if (l)
        top_key_free(l->top_key);
    mem_free(l);
}

struct balance_member *balance_local_member(struct balance_local *l)
{
    return &l->member;
}

static const struct cluster *machine_of(const struct balance_local *l)
{
    return cluster_driver_machine(node_cluster(l->node));
}

/* ---- migrations ---- */

static void update_job(struct balance_local *l)
{
    if (l->job != BALANCE_JOB_RUNNING)
        return;
    struct migration_view v;
    for (size_t i = 0; i < migration_count(machine_of(l)); i++) {
        migration_at(machine_of(l), i, &v);
        if (memcmp(v.name, l->job_name, CLUSTER_NAME) != 0)
            continue;
        if (v.ended)
            l->job = v.state == MIGRATION_STATE_SUCCESS     ? BALANCE_JOB_DONE
                     : v.state == MIGRATION_STATE_CANCELLED ? BALANCE_JOB_CANCELED
                                                            : BALANCE_JOB_FAILED;
        (void)snprintf(l->job_error, sizeof(l->job_error), "%s", v.message);
        return;
    }
    /* The log of ended migrations is too short to have kept it. The next survey shows what has moved. */
    const struct cluster_node *owner = cluster_owner(machine_of(l), l->job_slot);
    l->job = owner != cluster_myself(machine_of(l)) ? BALANCE_JOB_DONE : BALANCE_JOB_FAILED;
    (void)snprintf(l->job_error, sizeof(l->job_error), "see the log of the source");
}

static void start_job(struct balance_local *l, const struct balance_request *r)
{
    struct slot_job_request job = {
        .ranges = r->order.ranges,
        .n_ranges = (size_t)r->order.ranges_n,
        .target = bytes_of_str(r->order.target),
        .max_rate = r->status.rate,
    };
    struct buf error = BUF_INIT(BUF_UNLIMITED);
    l->job = BALANCE_JOB_FAILED;
    if (ending_waits(node_ending(l->node)))
        (void)buf_append_str(&error, "the source is shutting down");
    else if (slot_jobs_start(l->node, &job, l->job_name, &error))
        l->job = BALANCE_JOB_RUNNING;
    l->job_slot = (unsigned)r->order.ranges[0].first;
    (void)snprintf(l->job_error, sizeof(l->job_error), "%s", buf_cstr(&error));
    buf_done(&error);
}

/* Each migration is reported by its source. */
static bool has_other_migrations(const struct balance_local *l)
{
    const struct cluster *c = machine_of(l);
    struct migration_view v;
    for (size_t i = 0; i < migration_count(c); i++) {
        migration_at(c, i, &v);
        if (!v.ended && v.exports && memcmp(v.name, l->job_name, CLUSTER_NAME) != 0)
            return true;
    }
    return cluster_next_move(c, 0) < CLUSTER_SLOTS;
}

static bool starts_with(const char *text, const char *prefix)
{
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

/* A lock pauses balancing for the whole cooldown. Changes of settings, such as enabling it, have no need for that. */
static bool is_locked_by_tool(const struct balance_local *l)
{
    LIST_EACH(clients_list(node_clients(l->node)), item) {
        const char *name = LIST_ITEM(item, struct client, all)->name;
        if (name && starts_with(name, TOOL_LOCK) && !starts_with(name, TOOL_LOCK "config:") &&
            !starts_with(name, TOOL_LOCK "acl:"))
            return true;
    }
    return false;
}

void balance_local_cancel(struct balance_local *l, msec_t now, msec_t hold_ms)
{
    balance_member_cancel(&l->member, now, hold_ms);
    if (l->job == BALANCE_JOB_RUNNING)
        (void)slot_jobs_cancel(l->node, l->job_name);
}

/* ---- reports ---- */

static void put_slots(const struct balance_local *l, enum balance_metric by, struct buf *out)
{
    const struct keyspace *ks = node_keyspace(l->node);
    const struct cluster *c = machine_of(l);
    for (unsigned slot = 0; slot < CLUSTER_SLOTS; slot++) {
        if (cluster_owner(c, slot) != cluster_myself(c))
            continue;
        uint64_t keys = ks_slot_size(ks, slot), memory = keys ? ks_slot_memory(ks, slot) : 0;
        struct ks_slot_stats use = ks_slot_stats(ks, slot);
        const uint64_t values[BALANCE_METRICS] = {
            [BALANCE_MEMORY] = memory,
            [BALANCE_CPU] = use.cpu_ns / 1000,
            [BALANCE_KEYS] = keys,
            [BALANCE_OPS] = use.reads + use.writes,
        };
        balance_slots_put(out, (struct balance_slot_sample){ slot, values[by], memory });
    }
}

static bool is_degraded(const struct balance_local *l)
{
    const struct cluster *c = machine_of(l);
    const struct cluster_node *replica;
    size_t n = 0;
    for (; (replica = cluster_replica(c, cluster_myself(c), n)); n++) {
        struct cluster_node_view v;
        cluster_view(c, replica, &v);
        if (v.flags & (CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL))
            return true;
    }
    return (size_t)moves_replicas_online(l->node) < n;
}

void balance_local_answer(struct balance_local *l, const struct balance_request *r, msec_t now, struct buf *ret_report)
{
    const struct cluster *c = machine_of(l);
    struct balance_report report = { .used_memory = mem_used(),
                                     .maxmemory = node_options(l->node)->keyspace.maxmemory };
    update_job(l);
    switch (balance_member_receive(&l->member, r, now, l->job == BALANCE_JOB_RUNNING, &report)) {
    case BALANCE_START_JOB:
        start_job(l, r);
        break;
    case BALANCE_SET_RATE:
        slot_jobs_set_rate(l->node, l->job_name, r->status.rate);
        break;
    case BALANCE_CANCEL_JOB:
        (void)slot_jobs_cancel(l->node, l->job_name);
        break;
    case BALANCE_NOTHING:
        break;
    }
    memcpy(report.id, cluster_myid(c), CLUSTER_NAME);
    memcpy(report.shard, cluster_myshardid(c), CLUSTER_NAME);
    report.degraded = is_degraded(l);
    report.protection = cluster_protection(c);
    report.job = l->job;
    memcpy(report.job_error, l->job_error, sizeof(report.job_error));
    report.other_migrations = has_other_migrations(l) || (r->wants_slots && is_locked_by_tool(l));

    int watched = r->status.limit_slot;
    if (r->wants_key && watched >= 0 && cluster_owner(c, (unsigned)watched) == cluster_myself(c))
        report.top_key = top_key_ask(l->top_key, (unsigned)watched, r->status.by, now);
    struct buf slots = BUF_INIT(BUF_UNLIMITED);
    if (r->wants_slots)
        put_slots(l, r->status.by, &slots);
    report.slots = buf_bytes(&slots);
    balance_report_encode(&report, ret_report);
    buf_done(&slots);
}

/* ---- latency ---- */

/* The histogram has only lower bounds, so an iteration counts as twice its bound. */
static uint64_t delay_total(const struct stats *s)
{
    uint64_t total = 0;
    for (int i = 0; i < TURN_STEPS; i++)
        total += s->longer_turns[i] * 2 * turn_steps_us[i] * turn_steps_us[i];
    return total;
}

msec_t balance_local_turn(struct balance_local *l, msec_t now)
{
    if (now >= l->measure_at) {
        bool migrating =
            migration_running(machine_of(l)) > 0 || balance_member_status(&l->member, now).state == BALANCE_RUNNING;
        balance_member_measure(&l->member, now, delay_total(node_stats(l->node)), migrating);
        l->measure_at = now + MEASURE_MS;
    }
    msec_t search_at = top_key_step(l->top_key, now);
    return search_at < l->measure_at ? search_at : l->measure_at;
}
