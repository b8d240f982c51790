/* See defrag.h. Rounds over all keys begin when slabs have more free room than the active-defrag directives allow. A
 * round that wins nothing more is the last one until more has become free. */
#include "server/memory/defrag.h"

#include "common/alloc.h"
#include "common/slab.h"
#include "server/disk/loading.h"
#include "server/base/options.h"
#include "server/base/parts.h"

enum { SLICE_US = 500, REST_US = 1000000 };

struct defrag {
    struct node *node;
    int cpu_percent;   /* 0: no round is under way */
    usec_t next;       /* slice, or look at the figures */
    usec_t began, total;
    size_t left;       /* free room that the last round could not win back */
};

struct defrag *defrag_new(struct node *node)
{
    struct defrag *d = mem_zalloc(sizeof(*d));
    d->node = node;
    return d;
}

void defrag_free(struct defrag *d)
{
    mem_free(d);
}

static size_t free_room(size_t *ret_percent)
{
    struct slab_stats s;
    slab_stats_get(&s);
    size_t room = s.active_bytes > s.used_bytes ? s.active_bytes - s.used_bytes : 0;
    *ret_percent = s.used_bytes ? room * 100 / s.used_bytes : 0;
    return room;
}

/* Between the two thresholds the effort grows from cycle-min to cycle-max. 0: it is not worth it. */
static int effort(struct defrag *d)
{
    const struct process_config *o = &node_options(d->node)->process;
    size_t percent, room = free_room(&percent);
    d->left = room < d->left ? room : d->left;
    if (room < o->defrag_ignore_bytes || percent < (size_t)o->defrag_threshold_lower || room <= d->left + d->left / 8)
        return 0;
    int low = o->defrag_threshold_lower, range = o->defrag_threshold_upper - low, above = (int)percent - low;
    int more = o->defrag_cycle_max - o->defrag_cycle_min;
    if (range <= 0 || above >= range || more <= 0)
        return o->defrag_cycle_max;
    return o->defrag_cycle_min + more * above / range;
}

static void end_round(struct defrag *d, usec_t now)
{
    size_t percent;
    d->left = free_room(&percent);
    d->total += now - d->began;
    d->cpu_percent = 0;
}

usec_t defrag_turn(struct defrag *d, usec_t now)
{
    struct node *n = d->node;
    if (!node_options(n)->process.activedefrag) {
        if (d->cpu_percent)
            end_round(d, now);
        d->left = 0;
        d->next = 0;
        return INT64_MAX;
    }
    if (now < d->next)
        return d->next;
    d->next = now + REST_US;
    if (loading_state(node_loading(n)) != LOADING_NONE || ks_is_shared(node_keyspace(n)))
        return d->next; /* a snapshot's child would have every page that changes copied */
    if (d->cpu_percent == 0) {
        d->cpu_percent = effort(d);
        d->began = now;
    }
    if (d->cpu_percent == 0)
        return d->next;
    usec_t start = clock_monotonic_us();
    bool over = ks_defrag_step(node_keyspace(n), clock_monotonic_us, SLICE_US);
    usec_t end = clock_monotonic_us();
    if (over)
        end_round(d, end);
    else
        d->next = end + (end - start) * (100 - d->cpu_percent) / d->cpu_percent;
    return d->next;
}

struct defrag_figures defrag_figures(const struct defrag *d, usec_t now)
{
    usec_t current = d->cpu_percent ? now - d->began : 0;
    return (struct defrag_figures){ d->cpu_percent, (d->total + current) / 1000, current / 1000 };
}
