/* Measures the load of each slot (see fleet.h). */
#include <stdlib.h>

#include "common/memory/alloc.h"
#include "fleet.h"

enum { SAMPLE_KEYS = 5 };

static double number_of(const struct reply *r)
{
    return r->type == REPLY_INTEGER ? (double)r->integer : r->str ? strtod(r->str, NULL) : 0;
}

/* [name, number, ...] of one slot. */
static void take_figures(const struct reply *figures, struct load *to, bool has[METRICS])
{
    for (size_t i = 0; i + 1 < figures->elements; i += 2) {
        const char *name = figures->element[i]->str;
        double v = number_of(figures->element[i + 1]);
        int m = !name                                                       ? -1
                : strcmp(name, "key-count") == 0                            ? BY_KEYS
                : strcmp(name, "cpu-usec") == 0                             ? BY_CPU
                : strcmp(name, "memory-bytes") == 0                         ? BY_MEMORY
                : strcmp(name, "reads") == 0 || strcmp(name, "writes") == 0 ? BY_OPS
                                                                            : -1;
        if (m < 0)
            continue;
        to->of[m] += v;
        has[m] = true;
    }
}

static void take_slot_stats(struct member *m, const struct reply *r, struct load loads[SLOTS], bool has[METRICS])
{
    for (size_t i = 0; i < r->elements; i++) {
        const struct reply *one = r->element[i];
        long long slot = one->elements < 2 ? -1 : one->element[0]->integer;
        if (slot >= 0 && slot < SLOTS && m->fleet->owner[slot] == m)
            take_figures(one->element[1], &loads[slot], has);
    }
}

long long member_slot_keys(struct member *m, int slot)
{
    struct reply *r = member_ask(m, "CLUSTER SLOT-STATS SLOTSRANGE %d %d", slot, slot);
    struct load load = { 0 };
    bool has[METRICS] = { false };
    if (r && r->elements == 1 && r->element[0]->elements == 2)
        take_figures(r->element[0]->element[1], &load, has);
    reply_free(r);
    if (has[BY_KEYS])
        return (long long)load.of[BY_KEYS];
    if (member_update_info(m) && info_has_other_databases(m->info))
        (void)fleet_fail(m->fleet, "%s has multiple databases, which requires CLUSTER SLOT-STATS", m->address);
    return fleet_error(m->fleet) ? -1 : 0;
}

static bool count_keys(struct member *m, struct load loads[SLOTS])
{
    struct fleet *f = m->fleet;
    for (int s = 0; s < SLOTS; s++)
        if (f->owner[s] == m)
            remote_send(m->c, "CLUSTER COUNTKEYSINSLOT %d", s);
    for (int s = 0; s < SLOTS; s++) {
        struct reply *r = f->owner[s] == m ? member_reply(m) : NULL;
        if (r)
            loads[s].of[BY_KEYS] = (double)r->integer;
        else if (f->owner[s] == m)
            (void)member_failed(m);
        reply_free(r);
    }
    return !fleet_error(f);
}

double member_memory_reply(struct member *m)
{
    struct reply *r = member_reply(m);
    double memory = r && r->type == REPLY_INTEGER ? (double)r->integer : -1;
    if (!r && m->fault != FAULT_REDIRECTED)
        (void)member_failed(m);
    reply_free(r);
    return memory;
}

/* The mean of some keys of the slot, times their number. */
static bool sample_slot(struct member *m, int slot, int sample, struct load *to)
{
    struct reply *keys = member_ask(m, "CLUSTER GETKEYSINSLOT %d %d", slot, sample);
    if (!keys)
        return member_failed(m);
    double sum = 0;
    size_t measured = 0;
    for (size_t i = 0; i < keys->elements; i++)
        remote_send(m->c, "MEMORY USAGE %b", keys->element[i]->str, keys->element[i]->len);
    for (size_t i = 0; i < keys->elements; i++) {
        double memory = member_memory_reply(m);
        sum += memory > 0 ? memory : 0;
        measured += memory >= 0;
    }
    reply_free(keys);
    if (measured)
        to->of[BY_MEMORY] = sum / (double)measured * to->of[BY_KEYS];
    return !fleet_error(m->fleet);
}

/* Reads the reply to CLUSTER SLOT-STATS, and measures what it lacks. */
static void measure_master(struct member *m, int sample, struct load loads[SLOTS], bool has[METRICS])
{
    bool here[METRICS] = { false };
    struct reply *stats = member_reply(m);
    if (stats)
        take_slot_stats(m, stats, loads, here);
    else
        here[BY_KEYS] = count_keys(m, loads);
    reply_free(stats);
    for (int s = 0; s < SLOTS && !here[BY_MEMORY] && !fleet_error(m->fleet); s++)
        if (m->fleet->owner[s] == m && loads[s].of[BY_KEYS] > 0)
            (void)sample_slot(m, s, sample, &loads[s]);
    for (int by = 0; by < METRICS; by++)
        has[by] = has[by] && (here[by] || by == BY_MEMORY);
}

bool member_is_down(const struct member *m)
{
    return !m->reachable && (m->failing || !m->host[0]);
}

bool fleet_slot_totals(struct fleet *f, int sample, struct load ret_loads[SLOTS], bool ret_has[METRICS])
{
    struct member *masters[FLEET_MAX];
    int n = 0;
    EACH_MEMBER(f, m) {
        if (!m->slots || member_is_down(m))
            continue;
        if (!m->reachable)
            return member_failed(m);
        masters[n++] = m;
    }
    for (int by = 0; by < METRICS; by++)
        ret_has[by] = true;
    memset(ret_loads, 0, SLOTS * sizeof(*ret_loads));
    if (n)
        members_send(masters, n, "CLUSTER SLOT-STATS SLOTSRANGE 0 %d", SLOTS - 1);
    for (int i = 0; i < n; i++)
        measure_master(masters[i], sample, ret_loads, ret_has);
    return !fleet_error(f);
}

bool fleet_loads(struct fleet *f, struct load ret_loads[SLOTS])
{
    const struct options *o = f->o;
    int sample = o->sample ? o->sample : SAMPLE_KEYS;
    bool has[METRICS];
    if (!fleet_slot_totals(f, sample, ret_loads, has))
        return false;
    if (!has[o->by])
        return fleet_fail(f, "not all nodes report %s per slot", metric_names[o->by]);
    if (o->over_s <= 0 || (o->by != BY_CPU && o->by != BY_OPS))
        return true;
    if (o->which != COMMAND_PLAN)
        progress_step("Measure the load for %g s", o->over_s);
    struct load *before = mem_dup(ret_loads, SLOTS * sizeof(*before));
    progress_sleep(o->over_s);
    bool ok = fleet_slot_totals(f, sample, ret_loads, has);
    for (int s = 0; ok && s < SLOTS; s++) {
        for (int by = BY_CPU; by <= BY_OPS; by++) {
            double added = ret_loads[s].of[by] - before[s].of[by];
            ret_loads[s].of[by] = added > 0 ? added : 0;
        }
    }
    mem_free(before);
    return ok;
}
