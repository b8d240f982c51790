/* See defrag.h.
 *
 * A round first plans what to empty (common/memory/relocate.h) and then visits all keys (keyspace/defrag.c). The blocks
 * of a slab are spread over the whole keyspace, so nearly all memory comes free at the end of the round. A round must
 * therefore start early and finish before the process reaches 1.25 times maxmemory.
 *
 * Pressure is the resident memory above maxmemory that cannot simply be released, in thousandths of maxmemory. From
 * PRESSURE_START on, each newly allocated byte incurs a debt of compaction time, which the iterations that allocate
 * pay first. What they leave is background work. The rate doubles with each PRESSURE_DOUBLING, so it finds the level
 * that the data and the machine need. Without pressure, or if it comes from lowering maxmemory, rounds run in the
 * background with a share of the CPU.
 *
 * Time slices achieve little when the process lacks CPU or a command writes megabytes. From PRESSURE_CRITICAL on, work
 * is therefore counted instead of timed: a command that makes the process grow visits its share of all blocks, so that
 * the round ends within ROUND_GROWTH. */
#include "server/memory/defrag.h"

#include "common/memory/alloc.h"
#include "common/memory/free_later.h"
#include "common/memory/growth.h"
#include "common/memory/heap_purge.h"
#include "common/memory/mapping.h"
#include "common/memory/relocate.h"
#include "common/sizes.h"
#include "common/memory/slab.h"
#include "common/memory/value_heap.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/disk/loading.h"
#include "server/disk/upcalls.h"
#include "server/memory/footprint.h"
#include "server/memory/memory.h"
#include "server/request/background.h"
#include "server/request/scripting.h"

enum {
    BURST_US = 500,    /* Background slices follow each other for this long, and then compaction rests. */
    RELEASE_US = 500,  /* see release_own */
    PAYMENT_US = 2000, /* per loop iteration, for releasing pages and compacting together */
    DEBT_MAX_US = 100000,
    CHECK_US = 1000000,    /* between measurements without pressure */
    PATIENCE_US = 2000000, /* Without pressure, holes must last this long, because new data often fills them. */
    RETRY_US = 30000000,   /* after a round that gained little */
    REST_FACTOR = 10,      /* Without pressure, a round is followed by a pause of this many times its CPU time. */
};

/* In thousandths of the scale (see look). */
enum {
    PRESSURE_START = 90,
    PRESSURE_DOUBLING = 15,
    PRESSURE_CRITICAL = 160,
    NEXT_WRITE_MAX = 180, /* A lower pressure is critical, too, if another write like the last would reach this. */
    CRITICAL_GROWTH = 20,
    ROUND_GROWTH = 40,
    URGENT_HOLES_MIN = 40,
    IDLE_KEPT = 120, /* Free pages are released down to this level, */
    IDLE_MAX = 140,  /* once they take the process above this one. */
    LOAN_MAX = 50,   /* see release_idle */
    LARGE_BLOCK_MIN = 5, /* A script can allocate several smaller blocks between two measurements. */
    ORDINARY_WRITE_MAX = 90, /* see extra_room */
    EXTRA_ROOM_MAX = 50,
    PURGE_MIN = 15,
    PADDING_MAX = 60,
    BUFFERS_MAX = 50, /* see base_of */
    CEILING = 200,    /* leaves room for what the allocators do not know about */
    LOOK_EVERY_MIN = 8,
    LOOK_EVERY_MAX = 60,
};

#define MIB            ((size_t)1024 * 1024)
#define SCALE_MIN      (16 * MIB) /* Below it, fixed overheads would look like pressure. */
#define HOLES_MIN      MIB        /* for a round without pressure, which also needs a fifth of the used memory */
#define RELEASE_FACTOR 2 /* bytes that are released per allocated byte, if the process is close to the bound */
#define DEBT_START_NS  4 /* per byte */
#define GROWTH_MIN     ((uint64_t)32 * 1024) /* Commands that have allocated less do not look at the pressure. */

enum stage { STAGE_NONE, STAGE_PLAN, STAGE_MOVE };

struct defrag {
    struct node *node;
    struct footprint_baseline empty;
    enum stage stage;
    int cpu_percent;   /* for the background slices of the current round */
    usec_t next_slice; /* or, between rounds, the next measurement */
    usec_t burst_began, burst_us;
    struct background_work compaction, release;
    bool is_releasing; /* The last step has found free pages. */
    usec_t next_collapse;
    usec_t began, total; /* wall-clock time of the current round, and of all earlier ones */

    usec_t spent; /* on the current round */
    size_t holes_at_start;
    bool has_heap_holes;
    uint64_t emptied_at_start;
    size_t claimed; /* bytes of new pages that moved values took, less those that were released in exchange */

    usec_t not_before; /* for a round without pressure; 0 until holes are seen */
    size_t stuck;      /* holes that the last round could not reclaim */
    usec_t stuck_until;

    uint64_t limit;                 /* maxmemory at the last measurement */
    uint64_t next_look, charged_to; /* values of mem_growth_bound */
    size_t smallest;                /* resident size since the limit last changed; see change_limit */
    bool has_grown;                 /* since it was that small */
    size_t pressure;
    size_t pinned;  /* footprint without free pages, at the last measurement */
    size_t overrun; /* its growth under critical pressure, less what has been paid for with work */
    bool is_close;  /* to the bound, including free pages */
    size_t surplus; /* bytes that are to be released regardless of time */
    usec_t debt, paid_in_turn;
};

static size_t part(size_t scale, size_t thousandths)
{
    return scale / 1000 * thousandths;
}

static const struct process_config *options_of(const struct defrag *d)
{
    return &node_options(d->node)->process;
}

struct defrag *defrag_new(struct node *node)
{
    struct defrag *d = mem_zalloc(sizeof(*d));
    d->node = node;
    d->empty = footprint_baseline();
    return d;
}

void defrag_free(struct defrag *d)
{
    mem_free(d);
}

/* With a child, each page that changes would be copied. While a snapshot loads, not all keys are in their tables. */
static bool may_move(const struct defrag *d)
{
    return !loading_reads_snapshot(node_loading(d->node)) && !ks_is_shared(node_keyspace(d->node));
}

static size_t holes_of(const struct footprint *f)
{
    return f->own_holes + f->heap_holes;
}

/* ---- the budget of an iteration ---- */

/* Returns the time that the next slice gets: `most`, or less if the budget is nearly used up. It can be negative. */
static usec_t slice_length(const struct defrag *d, usec_t most)
{
    usec_t left = PAYMENT_US - d->paid_in_turn;
    return left < most ? left : most;
}

/* Charges the slice that began at `start`, and returns its length. */
static usec_t end_slice(struct defrag *d, usec_t start)
{
    usec_t took = clock_monotonic_us() - start;
    d->paid_in_turn += took;
    return took;
}

/* ---- rounds ---- */

static size_t new_holes(struct defrag *d, const struct footprint *f, usec_t now)
{
    size_t holes = holes_of(f);
    if (now >= d->stuck_until)
        d->stuck = 0;
    d->stuck = least(holes, d->stuck);
    return holes - d->stuck;
}

static void begin_round(struct defrag *d, const struct footprint *f, int cpu_percent, usec_t now)
{
    d->stage = STAGE_PLAN;
    d->cpu_percent = cpu_percent;
    d->began = d->next_slice = now;
    d->spent = d->burst_us = 0;
    d->burst_began = 0;
    d->claimed = 0;
    d->holes_at_start = holes_of(f);
    d->has_heap_holes = f->heap_holes > d->holes_at_start / 8;
    d->emptied_at_start = relocate_stats().emptied_bytes;
    if (d->has_heap_holes) /* Lua's blocks cannot move, and those of past scripts are spread all over the heap. */
        scripting_release_garbage(node_scripting(d->node));
    relocate_plan_begin();
    ks_defrag_rewind(node_keyspace(d->node));
}

static void stop_round(struct defrag *d, usec_t now)
{
    d->total += now - d->began;
    d->stage = STAGE_NONE;
    d->cpu_percent = 0;
    d->debt = 0;
    d->next_look = 0;
}

static void finish_round(struct defrag *d, usec_t now)
{
    struct footprint f = footprint_read(&d->empty);
    bool gained_little = relocate_stats().emptied_bytes - d->emptied_at_start < d->holes_at_start / 8;
    size_t tried = least(holes_of(&f), d->holes_at_start); /* The plan knew no others. */
    d->stuck = gained_little ? tried : 0;
    d->stuck_until = now + RETRY_US + (d->spent * REST_FACTOR * REST_FACTOR);
    d->not_before = now + PATIENCE_US + (d->spent * REST_FACTOR);
    if (d->has_heap_holes && d->pressure < PRESSURE_START)
        heap_purge_later();
    stop_round(d, now);
}

static size_t value_heap_resident(void)
{
    struct value_heap_stats values = value_heap_stats();
    return values.active + values.idle;
}

/* The value heap does not reuse the pages of a zone that is being emptied, so moved values often take new pages. One
 * time slice can add several percent of a small limit that way. This function releases as many free pages as the values
 * take, without waiting for the next measurement. It returns true at the end of the round. */
static bool move_and_release(struct defrag *d, usec_t end)
{
    enum { RELEASE_MIN = 128 * 1024 };
    bool over;
    do {
        size_t before = value_heap_resident();
        over = ks_defrag_step(node_keyspace(d->node), clock_monotonic_us, 0);
        d->claimed += excess(value_heap_resident(), before);
        if (d->claimed >= RELEASE_MIN)
            d->claimed = excess(d->claimed, value_heap_release(least(d->claimed, MIB)));
    } while (!over && clock_monotonic_us() < end);
    return over;
}

/* Returns true at the end of the round. */
static bool continue_round(struct defrag *d, usec_t end)
{
    size_t planned = 0;
    while (d->stage == STAGE_PLAN) {
        if (relocate_plan_step(&planned)) {
            if (planned <= d->holes_at_start / 16 && !d->has_heap_holes)
                return true;
            d->stage = STAGE_MOVE;
        }
        if (clock_monotonic_us() >= end)
            return false;
    }
    relocate_set_scope(d->has_heap_holes ? RELOCATE_HEAP_TOO : RELOCATE_SLABS);
    if (d->limit && d->is_close)
        return move_and_release(d, end);
    return ks_defrag_step(node_keyspace(d->node), clock_monotonic_us, end - clock_monotonic_us());
}

static void work(struct defrag *d, usec_t budget_us)
{
    usec_t start = clock_monotonic_us();
    bool over = continue_round(d, start + budget_us);
    usec_t end = clock_monotonic_us();
    d->spent += end - start;
    if (over)
        finish_round(d, end);
}

/* ---- under maxmemory ---- */

/* Starts a purge of the heap if that helps to release `bytes`, and returns the bytes that remain. */
static size_t purge_heap(const struct footprint *f, size_t bytes, size_t scale)
{
    if (!bytes || f->heap_idle < part(scale, PURGE_MIN) || (f->heap_idle <= f->own_idle && f->own_idle >= bytes))
        return bytes;
    heap_purge_later();
    return excess(bytes, f->heap_idle);
}

/* Releases up to `bytes` of the slabs and the value heap, and returns the bytes that remain. It gets a short slice even
 * if the iteration's time is used up, because releasing reclaims memory faster than compaction. */
static size_t release_own(struct defrag *d, size_t bytes)
{
    usec_t start = clock_monotonic_us(), length = slice_length(d, PAYMENT_US);
    usec_t end = start + (length > RELEASE_US ? length : RELEASE_US);
    for (size_t released = 1; bytes && released && clock_monotonic_us() < end; bytes = excess(bytes, released))
        released = footprint_release_own(least(bytes, SLAB_BYTES));
    (void)end_slice(d, start);
    return bytes;
}

/* `level` is the size of the process above its base. Returns the bytes that are still to be released.
 *
 * Values of mixed sizes always leave some free pages between them, and they would only fault them in again. Those
 * pages may use a part of the room that is kept for a large write, because such a write releases them first. */
static size_t release_idle(struct defrag *d, const struct footprint *f, size_t level, size_t scale, bool may_borrow)
{
    size_t room = excess(part(scale, IDLE_MAX + LOAN_MAX), excess(level, f->own_idle));
    size_t loan = may_borrow ? least(least(f->own_idle, part(scale, LOAN_MAX)), room) : 0;
    if (level <= loan + part(scale, IDLE_MAX))
        return 0;
    size_t bytes = purge_heap(f, mapping_release_spares(level - loan - part(scale, IDLE_KEPT)), scale);
    return release_own(d, least(bytes, f->own_idle - loan));
}

/* The size that the process should stay close to. Eviction may lag a little, but if the memory in use is far above
 * maxmemory, as it can be on a replica, that is the best that compaction can reach.
 *
 * Buffers for replicas and the append-only file do not count toward maxmemory, but they are part of the process. Up to
 * BUFFERS_MAX, they take their room from the margin for holes and free pages. A larger share would make compaction
 * chase holes that are too small to reclaim. */
static size_t base_of(const struct defrag *d, size_t used)
{
    size_t buffers = memory_not_counted(d->node), lag = d->limit / 16;
    size_t counted = excess(used, buffers);
    return (counted > d->limit + lag ? counted - lag : d->limit) + excess(buffers, part(d->limit, BUFFERS_MAX));
}

static size_t scale_of(size_t base)
{
    return base > SCALE_MIN ? base : SCALE_MIN;
}

/* Growth is measured again from here. What has taken the process close to the old bound still counts, because otherwise
 * a limit that keeps changing would hide all growth. */
static void change_limit(struct defrag *d, uint64_t limit)
{
    struct footprint f = footprint_read(&d->empty);
    size_t base = base_of(d, f.used), mark = base + part(scale_of(base), PRESSURE_CRITICAL - CRITICAL_GROWTH);
    size_t level = excess(f.resident, d->limit ? excess(f.total, mark) : 0);
    d->smallest = d->smallest > level ? d->smallest : level;
    d->limit = limit;
    d->next_look = 0;
    d->pressure = 0;
    mem_release_padding(false);
    footprint_guard(&d->empty, 0, 0);
}

static bool is_critical(size_t above, uint64_t grown, size_t scale)
{
    return above >= part(scale, PRESSURE_CRITICAL) || above + grown >= part(scale, NEXT_WRITE_MAX);
}

/* A script that builds a large value also allocates temporary copies. Fewer free pages are kept after such a write, so
 * that the next one fits, too. */
static size_t extra_room(uint64_t grown, size_t scale)
{
    return least(excess(grown, part(scale, ORDINARY_WRITE_MAX)), part(scale, EXTRA_ROOM_MAX));
}

/* Measures the pressure, and acts on it. `grown` is the number of bytes that the last commands allocated. */
static void look(struct defrag *d, uint64_t growth, uint64_t grown)
{
    struct footprint f = footprint_read(&d->empty);
    usec_t now = clock_monotonic_us();
    size_t base = base_of(d, f.used), scale = scale_of(base);
    size_t above = excess(f.total, base);
    d->pressure = excess(above, footprint_idle(&f)) / part(scale, 1);
    /* A lowered limit causes pressure at once, but the process is in no new danger unless it grows. */
    d->smallest = least(f.resident, d->smallest);
    d->has_grown = f.resident - d->smallest >= part(scale, CRITICAL_GROWTH);
    size_t pinned = excess(f.total, footprint_idle(&f));
    bool must_compact = d->has_grown && is_critical(excess(pinned, base), grown, scale);
    d->overrun = must_compact ? d->overrun + excess(pinned, d->pinned) : 0;
    d->pinned = pinned;
    /* The value heap reports every page that it touches. The slabs and jemalloc can touch pages that they already hold
     * without notice, so the kernel's figure is a safe guide only where they hold little. */
    bool is_mostly_values = value_heap_stats().used > f.used / 2;
    size_t size = is_mostly_values ? least(f.total, f.resident) : f.total;
    size_t left = release_idle(d, &f, excess(size, base) + extra_room(grown, scale), scale, is_mostly_values);
    footprint_guard(&d->empty, part(scale, LARGE_BLOCK_MIN), is_mostly_values ? base + part(scale, CEILING) : 0);
    d->is_close = d->has_grown && is_critical(above, grown, scale);
    /* Large values cannot use empty slabs, and one such value can displace more slabs than a time slice releases. */
    d->surplus = d->is_close ? left : 0;
    mem_release_padding(f.padding > part(scale, PADDING_MAX));
    bool is_urgent = d->pressure >= PRESSURE_START && new_holes(d, &f, now) >= part(scale, URGENT_HOLES_MIN);
    if (is_urgent && d->stage == STAGE_NONE && may_move(d) && !ks_has_garbage(node_keyspace(d->node)))
        begin_round(d, &f, options_of(d)->defrag_cycle_max, now);

    size_t distance = excess(base + part(scale, CEILING), size) / 3;
    if (distance < part(scale, LOOK_EVERY_MIN) || (is_urgent && d->stage != STAGE_NONE))
        distance = part(scale, LOOK_EVERY_MIN);
    d->next_look = growth + least(distance, part(scale, LOOK_EVERY_MAX));
}

static bool has_urgent_work(const struct defrag *d)
{
    return d->pressure >= PRESSURE_START && may_move(d) &&
           (d->stage != STAGE_NONE || ks_has_garbage(node_keyspace(d->node)));
}

/* Returns the debt that this has added. */
static usec_t charge(struct defrag *d, uint64_t bytes)
{
    enum { DOUBLINGS_MAX = 8 };
    size_t doublings = (d->pressure - PRESSURE_START) / PRESSURE_DOUBLING;
    uint64_t ns = (uint64_t)DEBT_START_NS << least(doublings, DOUBLINGS_MAX);
    usec_t before = d->debt;
    d->debt += (usec_t)(bytes * ns / 1000);
    d->debt = d->debt < DEBT_MAX_US ? d->debt : DEBT_MAX_US;
    return d->debt - before;
}

/* Values that wait to be freed come first, because they pin memory that compaction cannot reach. */
static void pay(struct defrag *d, usec_t most)
{
    struct keyspace *ks = node_keyspace(d->node);
    usec_t budget = slice_length(d, d->debt < most ? d->debt : most);
    if (budget <= 0)
        return;
    usec_t start = clock_monotonic_us();
    if (!ks_has_garbage(ks))
        work(d, budget);
    else if (!ks_lazyfree_step(ks, clock_monotonic_us, budget))
        d->next_look = 0;
    usec_t took = end_slice(d, start);
    d->debt = d->debt > took ? d->debt - took : 0;
}

/* Returns the growth that visiting one block pays for. Only the blocks in slabs are counted, so this assumes that each
 * of them points to another block. Small heap blocks can outnumber them, and pressure then reaches CEILING. */
static size_t bytes_per_block(const struct defrag *d)
{
    enum { HEAP_BLOCK_BYTES = 1024 };
    size_t blocks = (2 * slab_plan_blocks()) + (excess(mem_used(), slab_used_bytes()) / HEAP_BLOCK_BYTES) + 1;
    size_t bytes = part(d->limit, ROUND_GROWTH) / blocks;
    return bytes && d->pressure < CEILING ? bytes : 1;
}

/* Does the smallest possible step of the urgent work, and returns the growth that it pays for, in bytes. */
static size_t step(struct defrag *d)
{
    enum { FREEING_STEP = 32, PLANNING_STEP = 256 }; /* about the number of blocks or slabs that a step touches */
    struct keyspace *ks = node_keyspace(d->node);
    if (ks_has_garbage(ks)) {
        if (!ks_lazyfree_step(ks, clock_monotonic_us, 0))
            d->next_look = 0;
        return FREEING_STEP;
    }
    bool plans = d->stage == STAGE_PLAN;
    struct relocate_stats before = relocate_stats();
    work(d, 0);
    struct relocate_stats after = relocate_stats();
    return plans ? PLANNING_STEP : (1 + (after.moved - before.moved) + (after.kept - before.kept)) * bytes_per_block(d);
}

/* Has no time limit. The work is in proportion to `grown`, the bytes that were allocated since the last call. */
static void make_room(struct defrag *d, uint64_t growth, uint64_t grown)
{
    for (size_t paid = 0;;) {
        if (d->next_look == 0) /* The round or the freeing has ended. */
            look(d, growth, grown);
        if (paid >= grown || d->overrun == 0 || !has_urgent_work(d))
            break;
        size_t bytes = step(d);
        paid += bytes;
        d->overrun = excess(d->overrun, bytes);
    }
    if (!d->is_close)
        return;
    size_t most = RELEASE_FACTOR * grown;
    size_t released = d->surplus ? footprint_release_own(least(d->surplus, most)) : 0;
    d->surplus = excess(d->surplus, released);
    free_later_help(excess(most, released));
    footprint_await_purge(grown);
}

/* Relocation allocates, too. `since` is mem_growth_bound before it. */
static void excuse_growth(struct defrag *d, uint64_t since)
{
    uint64_t own = mem_growth_bound() - since;
    d->charged_to += own;
    if (d->next_look)
        d->next_look += own;
}

static __attribute__((noinline)) void catch_up(struct defrag *d, uint64_t growth)
{
    uint64_t limit = options_of(d)->auto_compaction ? ks_config(node_keyspace(d->node))->maxmemory : 0;
    uint64_t grown = growth - d->charged_to;
    if (limit != d->limit)
        change_limit(d, limit);
    if (limit && growth >= d->next_look)
        look(d, growth, grown);
    if (d->has_grown && has_urgent_work(d)) {
        usec_t added = charge(d, grown);
        pay(d, grown >= GROWTH_MIN ? d->debt : added);
    } else {
        d->debt = 0;
    }
    if (limit && (d->overrun || d->is_close))
        make_room(d, growth, grown);
    d->charged_to = growth;
    excuse_growth(d, growth);
}

void defrag_keep_up(struct defrag *d)
{
    slab_yield_to_heap();
    uint64_t growth = mem_growth_bound();
    if (growth - d->charged_to >= GROWTH_MIN)
        catch_up(d, growth);
}

void node_compact(struct node *n)
{
    if (ks_config(node_keyspace(n))->maxmemory)
        defrag_keep_up(node_defrag(n));
}

/* ---- in the background ---- */

/* For activedefrag. Between the two thresholds, the effort grows from cycle-min to cycle-max. */
static int configured_effort(const struct process_config *o, size_t holes, size_t used)
{
    size_t percent = used ? holes * 100 / used : 0;
    if (holes < o->defrag_ignore_bytes || percent < (size_t)o->defrag_threshold_lower)
        return 0;
    int low = o->defrag_threshold_lower, range = o->defrag_threshold_upper - low;
    int more = o->defrag_cycle_max - o->defrag_cycle_min;
    if (range <= 0 || percent >= (size_t)o->defrag_threshold_upper || more <= 0)
        return o->defrag_cycle_max;
    return o->defrag_cycle_min + (more * ((int)percent - low) / range);
}

static int automatic_effort(struct defrag *d, size_t holes, size_t used, usec_t now)
{
    if (holes < HOLES_MIN || holes < used / 5) {
        d->not_before = now < d->not_before ? d->not_before : 0;
        return 0;
    }
    if (d->not_before == 0)
        d->not_before = now + PATIENCE_US;
    return now >= d->not_before ? options_of(d)->defrag_cycle_max : 0;
}

static void consider_round(struct defrag *d, usec_t now)
{
    const struct process_config *o = options_of(d);
    struct footprint f = footprint_read(&d->empty);
    size_t holes = new_holes(d, &f, now);
    int automatic = o->auto_compaction ? automatic_effort(d, holes, f.used, now) : 0;
    int configured = o->activedefrag && holes > d->stuck / 8 ? configured_effort(o, holes, f.used) : 0;
    if (automatic || configured)
        begin_round(d, &f, automatic > configured ? automatic : configured, now);
}

/* The rests keep compaction within its share of the CPU. They follow whole bursts, because waking up costs about as
 * much as a short slice, and epoll cannot sleep for less than a millisecond. */
static void continue_burst(struct defrag *d, usec_t now)
{
    int percent = d->cpu_percent;
    d->next_slice = now;
    d->burst_began = d->burst_began ? d->burst_began : now;
    usec_t slice_us = background_begin(d->node, &d->compaction, WORK_UPKEEP, 1);
    if (!slice_us)
        return;
    work(d, slice_us);
    d->burst_us += end_slice(d, d->compaction.began);
    bool rests = d->burst_us >= BURST_US || d->stage == STAGE_NONE;
    (void)background_end(d->node, &d->compaction, !rests);
    if (!rests)
        return;
    d->next_slice = d->burst_began + (d->burst_us * 100 / percent);
    d->burst_began = d->burst_us = 0;
}

static void compact_in_background(struct defrag *d, usec_t now)
{
    const struct process_config *o = options_of(d);
    bool is_enabled = o->auto_compaction || o->activedefrag;
    d->next_slice = now + CHECK_US;
    d->next_look = d->stage == STAGE_NONE ? 0 : d->next_look; /* Deletions change the picture without any growth. */
    if (!is_enabled && d->stage != STAGE_NONE)
        stop_round(d, now);
    if (!is_enabled || !may_move(d) || loading_state(node_loading(d->node)) != LOADING_NONE)
        return;
    if (d->stage == STAGE_NONE && !ks_has_garbage(node_keyspace(d->node)))
        consider_round(d, now);
    if (d->stage != STAGE_NONE)
        continue_burst(d, now);
}

/* Requests that allocate nothing do not wait for the debt of an earlier write. */
static void pay_in_background(struct defrag *d)
{
    if (!has_urgent_work(d)) {
        d->debt = 0;
        return;
    }
    usec_t slice_us = background_begin(d->node, &d->compaction, WORK_UPKEEP, 1);
    if (!slice_us)
        return;
    uint64_t before = mem_growth_bound();
    pay(d, slice_us);
    (void)background_end(d->node, &d->compaction, d->debt > 0);
    excuse_growth(d, before);
}

static inline __attribute__((always_inline)) bool release_step(const struct defrag *d, usec_t now)
{
    return (slab_has_surplus() && !ks_has_garbage(node_keyspace(d->node)) && slab_trim()) || value_heap_trim(now);
}

/* Returns the memory of a mass deletion faster than ks_housekeep would. Only a step can tell whether there is any, so
 * the first one does not wait for a slice. */
static void release_free_pages(struct defrag *d, usec_t now)
{
    if (!d->is_releasing) {
        if (release_step(d, now))
            d->is_releasing = true;
        return;
    }
    usec_t slice_us = background_begin(d->node, &d->release, WORK_UPKEEP, 1);
    if (!slice_us)
        return;
    usec_t end = d->release.began + slice_length(d, slice_us);
    do
        d->is_releasing = release_step(d, now);
    while (d->is_releasing && clock_monotonic_us() < end);
    (void)background_end(d->node, &d->release, d->is_releasing);
}

usec_t defrag_turn(struct defrag *d, usec_t now)
{
    if (now >= d->next_collapse) {
        d->next_collapse = now + CHECK_US + ((usec_t)(mem_used() / MIB) * 500); /* It examines all chunks. */
        slab_collapse_full();
    }
    mapping_balance(now);
    if (now >= d->next_slice) {
        if (d->paid_in_turn == 0)
            compact_in_background(d, now);
        catch_up(d, mem_growth_bound());
    } else if (d->limit) {
        defrag_keep_up(d);
    }
    if (d->debt)
        pay_in_background(d);
    release_free_pages(d, now);
    d->paid_in_turn = 0;
    if (d->is_releasing || d->debt)
        return now;
    return d->stage == STAGE_NONE ? INT64_MAX : d->next_slice;
}

struct defrag_figures defrag_figures(const struct defrag *d, usec_t now)
{
    usec_t current = d->cpu_percent && now > d->began ? now - d->began : 0;
    return (struct defrag_figures){ d->cpu_percent, (d->total + current) / 1000, current / 1000 };
}
