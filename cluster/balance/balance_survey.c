/* See balance_survey.h. */
#include "cluster/balance/balance_survey.h"

#include <math.h>
#include <string.h>

#include "cluster/migration/migration.h"
#include "common/memory/alloc.h"

enum { AVERAGED = 6 }; /* a new measurement of a rate has at least 1/6 of the weight */

bool survey_is_rate(enum balance_metric by)
{
    return by == BALANCE_CPU || by == BALANCE_OPS;
}

/* FNV-1a, never 0. */
static uint32_t hash_id(const char *id)
{
    uint32_t hash = 2166136261U;
    for (; *id; id++)
        hash = (hash ^ (uint8_t)*id) * 16777619U;
    return hash | 1;
}

static bool is_consistent(const struct survey_round *r)
{
    bool claimed[CLUSTER_SLOTS] = { false };
    int count = 0;
    for (int i = 0; i < r->n; i++) {
        if (!r->replies[i].required)
            continue;
        struct bytes rest = r->reports[i].slots;
        struct balance_slot_sample sample;
        for (; balance_slots_next(&rest, &sample); count++) {
            if (claimed[sample.slot])
                return false;
            claimed[sample.slot] = true;
        }
    }
    return count == CLUSTER_SLOTS;
}

/* A slot keeps its estimate across a migration, a failover and CONFIG RESETSTAT, which all restart its total.
 * Returns the rate that was measured. */
static double update_rate(struct balance_survey *s, const struct balance_slot_sample *sample, uint32_t node, msec_t now)
{
    typeof(*s->history) *h = &s->history[sample->slot];
    double *load = &s->slots[sample->slot].load, rate = *load;
    if (s->samples > 0 && h->counter == node && sample->value >= h->total && now > s->sampled_at) {
        rate = (double)(sample->value - h->total) * 1000 / (double)(now - s->sampled_at);
        *load += (rate - *load) / (s->samples < AVERAGED ? s->samples : AVERAGED);
    }
    h->counter = node;
    h->total = sample->value;
    return rate;
}

/* Returns true if the master owns a slot that another shard owned before. Adds its measured load to *load. */
static bool add_master(struct balance_survey *s, const struct survey_round *r, int i, double *load)
{
    const struct balance_report *report = &r->reports[i];
    int index = s->nodes_n++;
    memcpy(s->nodes[index].id, r->replies[i].id, sizeof(s->nodes[index].id));
    memcpy(s->nodes[index].address, r->replies[i].address, sizeof(s->nodes[index].address));
    s->limits[index] = (struct planner_node){
        .weight = 1,
        .used_memory = (double)report->used_memory,
        .maxmemory = (double)report->maxmemory,
    };
    uint32_t node = hash_id(report->id), shard = hash_id(report->shard);
    struct bytes rest = report->slots;
    struct balance_slot_sample sample;
    bool moved = false;
    while (balance_slots_next(&rest, &sample)) {
        struct planner_slot *slot = &s->slots[sample.slot];
        typeof(*s->history) *h = &s->history[sample.slot];
        moved |= h->shard != 0 && h->shard != shard;
        h->shard = shard;
        slot->owner = (int16_t)index;
        slot->memory = (double)sample.memory;
        slot->pinned = r->now < h->stays_until;
        if (!survey_is_rate(r->by))
            slot->load = (double)sample.value;
        *load += survey_is_rate(r->by) && r->measures ? update_rate(s, &sample, node, r->now) : slot->load;
    }
    return moved;
}

/* The protection that most masters with slots have, and the best one in a tie. */
static uint64_t usual_protection(const struct survey_round *r)
{
    int counts[UINT8_MAX + 1] = { 0 }, usual = UINT8_MAX;
    for (int i = 0; i < r->n; i++)
        counts[r->reports[i].protection & UINT8_MAX] += r->replies[i].required && r->reports[i].slots.n;
    for (int protection = UINT8_MAX; protection > 0; protection--)
        usual = counts[protection] > counts[usual] ? protection : usual;
    return counts[usual] ? (uint64_t)usual : 0;
}

/* Slots may move in either direction between the remaining masters without weakening their data. */
static void skip_unsafe_masters(struct balance_survey *s, const struct survey_round *r)
{
    uint64_t usual = usual_protection(r);
    s->skip_reason = NULL;
    s->by_snapshots = (usual & CLUSTER_PROTECTION_PERSISTENCE) == CLUSTER_PERSISTENCE_SNAPSHOTS;
    for (int i = 0, index = 0; i < r->n; index += r->replies[i++].required) {
        const struct balance_report *report = &r->reports[i];
        bool differs = usual && report->protection && report->protection != usual;
        if (!r->replies[i].required || !(report->degraded || differs))
            continue;
        s->limits[index].frozen = true;
        s->skipped = index;
        s->skip_reason = differs ? "its persistence or strong mode setting differs from that of the other masters"
                                 : "one of its replicas has failed or is not in sync";
    }
}

enum survey_result survey_update(struct balance_survey *s, const struct survey_round *r)
{
    if (!is_consistent(r))
        return SURVEY_INCONSISTENT;
    s->nodes = mem_realloc(s->nodes, (size_t)r->n * sizeof(*s->nodes));
    s->limits = mem_realloc(s->limits, (size_t)r->n * sizeof(*s->limits));
    s->nodes_n = 0;
    bool moved = false;
    double total = 0, most = 0;
    for (int i = 0; i < r->n; i++) {
        double load = 0;
        if (r->replies[i].required)
            moved |= add_master(s, r, i, &load);
        total += load;
        most = fmax(most, load);
    }
    skip_unsafe_masters(s, r);
    s->latest_ratio = total > 0 ? most * s->nodes_n / total : 1;
    if (r->measures) {
        s->samples += s->samples <= AVERAGED;
        s->sampled_at = r->now;
    }
    return moved ? SURVEY_SLOTS_MOVED : SURVEY_OK;
}

void survey_done(struct balance_survey *s)
{
    mem_free(s->nodes);
    mem_free(s->limits);
}

int survey_find(const struct balance_survey *s, const char *id)
{
    for (int i = 0; i < s->nodes_n; i++)
        if (strcmp(s->nodes[i].id, id) == 0)
            return i;
    return -1;
}

double survey_excess(const struct balance_survey *s, double *ret_ratio)
{
    double *loads = mem_zalloc((size_t)s->nodes_n * sizeof(*loads)), total = 0, most = 0;
    for (int slot = 0; slot < CLUSTER_SLOTS; slot++) {
        loads[s->slots[slot].owner] += s->slots[slot].load;
        total += s->slots[slot].load;
    }
    for (int i = 0; i < s->nodes_n; i++)
        most = fmax(most, loads[i]);
    mem_free(loads);
    *ret_ratio = total > 0 ? most * s->nodes_n / total : 1;
    return most - total / s->nodes_n;
}
