/* See heavy_slots.h. */
#include "server/observe/heavy_slots.h"

#include <math.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "server/base/parts.h"
#include "server/drivers/cluster/cluster.h"
#include "server/io.h"
#include "server/request/background.h"

enum {
    STEP_SLOTS = 64,
    CRON_STEPS = 16, /* that every second call of the cron schedules */
    SPAN_MS = 300000,
    SPANS_US = 700000000, /* more CPU time than one core can use in two spans */
};

struct heavy_slots {
    struct node *node;
    unsigned next;                                                          /* the next slot to scan */
    struct slot_ranking now[SLOT_MEASURES];                                 /* the current round */
    struct slot_ranking last[SLOT_MEASURES];                                /* the last complete round */
    uint8_t codes[SLOT_MEASURES][KEY_SLOTS];                                /* see code_of */
    struct { /* CPU time of commands, in us modulo 2^32 */
        /* totals now, one span ago and two spans ago */
        uint32_t now[KEY_SLOTS], span_ago[KEY_SLOTS], spans_ago[KEY_SLOTS];
        msec_t began_at;                                                    /* start of the current span */
        struct slot_ranking ranking, last;                                  /* over the last one to two spans */
    } lately;
    msec_t began_at, last_began_at; /* monotonic; last_began_at is 0 until a round completes */
    unsigned crons, steps_due;
    struct background_work work;
};

struct heavy_slots *heavy_slots_new(struct node *n)
{
    struct heavy_slots *h = mem_zalloc(sizeof(*h));
    h->node = n;
    return h;
}

void heavy_slots_free(struct heavy_slots *h)
{
    mem_free(h);
}

/* ---- a value in a byte ---- */

/* Values are stored logarithmically, with five codes per doubling so that 2^51 fits. They cannot be scaled for the map
 * yet, because the maximum is known only after the round. A float's bits, read as an integer, approximate its
 * logarithm. */
#define CODES_A_DOUBLING 5
#define FLOAT_FRACTION   23

static int32_t bits_of(float f)
{
    int32_t i;
    memcpy(&i, &f, sizeof(i));
    return i;
}

static uint8_t code_of(uint64_t value)
{
    int64_t log = bits_of((float)value + 1) - bits_of(1);
    int64_t code = (log * CODES_A_DOUBLING) >> FLOAT_FRACTION;
    return value == 0 ? 0 : code > UINT8_MAX ? UINT8_MAX : (uint8_t)code;
}

/* The middle of the values with this code, plus 1. */
static double value_of_code(unsigned code)
{
    int32_t bits = (int32_t)((((int64_t)code * 2 + 1) << (FLOAT_FRACTION - 1)) / CODES_A_DOUBLING) + bits_of(1);
    float f;
    memcpy(&f, &bits, sizeof(f));
    return f;
}

/* Time counts in microseconds: in nanoseconds a slot would reach 2^51 within a month. */
static uint64_t in_map(enum slot_measure by, uint64_t value)
{
    return by == SLOT_CPU_NS ? value / 1000 : value;
}

/* ---- a round ---- */

static void rank(struct slot_ranking *r, unsigned slot, uint64_t value)
{
    r->sum += value;
    r->used += value > 0;
    if (value == 0 || (r->n == HEAVY_SLOTS && value <= r->top[r->n - 1].value))
        return;
    int at = r->n < HEAVY_SLOTS ? r->n++ : r->n - 1;
    for (; at > 0 && r->top[at - 1].value < value; at--)
        r->top[at] = r->top[at - 1];
    r->top[at].slot = slot;
    r->top[at].value = value;
}

/* Returns the slot's CPU microseconds over the last one to two spans. A new or reset slot starts from zero. */
static uint32_t time_lately(struct heavy_slots *h, unsigned slot, uint32_t us)
{
    uint32_t since = us - h->lately.spans_ago[slot];
    h->lately.now[slot] = us;
    if (since < SPANS_US)
        return since;
    h->lately.spans_ago[slot] = h->lately.span_ago[slot] = 0;
    return us < SPANS_US ? us : 0;
}

static void scan_slot(struct heavy_slots *h, const struct keyspace *ks, unsigned slot, bool ours)
{
    uint64_t v[SLOT_MEASURES] = { 0 };
    if (ours) {
        const struct ks_slot_stats use = ks_slot_stats(ks, slot);
        v[SLOT_CPU_NS] = use.cpu_ns;
        v[SLOT_READS] = use.reads;
        v[SLOT_WRITES] = use.writes;
        v[SLOT_KEYS] = ks_slot_size(ks, slot);
        v[SLOT_MEMORY] = v[SLOT_KEYS] ? ks_slot_memory(ks, slot) : 0;
    }
    rank(&h->lately.ranking, slot, time_lately(h, slot, (uint32_t)(v[SLOT_CPU_NS] / 1000)));
    for (int m = 0; m < SLOT_MEASURES; m++) {
        rank(&h->now[m], slot, v[m]);
        h->codes[m][slot] = code_of(in_map(m, v[m]));
    }
}

static msec_t now_ms(const struct heavy_slots *h)
{
    return io_now_monotonic(node_io(h->node)) / 1000;
}

void heavy_slots_begin(struct heavy_slots *h)
{
    h->next = 0;
    memset(h->now, 0, sizeof(h->now));
    memset(&h->lately.ranking, 0, sizeof(h->lately.ranking));
    h->began_at = now_ms(h);
}

void heavy_slots_next_span(struct heavy_slots *h)
{
    memcpy(h->lately.spans_ago, h->lately.span_ago, sizeof(h->lately.spans_ago));
    memcpy(h->lately.span_ago, h->lately.now, sizeof(h->lately.span_ago));
    h->lately.began_at = h->began_at;
}

static void end_round(struct heavy_slots *h)
{
    memcpy(h->last, h->now, sizeof(h->last));
    h->lately.last = h->lately.ranking;
    if (!h->lately.began_at)
        h->lately.began_at = h->began_at;
    if (h->began_at - h->lately.began_at >= SPAN_MS)
        heavy_slots_next_span(h);
    h->last_began_at = h->began_at;
    h->next = 0;
}

/* Returns the node whose slots are scanned: this one, or its master on a replica. */
static const struct cluster_node *owner_of_ours(const struct cluster *c)
{
    struct cluster_node_view me;
    cluster_view(c, cluster_myself(c), &me);
    return me.master ? me.master : cluster_myself(c);
}

bool heavy_slots_step(struct heavy_slots *h)
{
    const struct cluster *c = cluster_driver_machine(node_cluster(h->node));
    const struct cluster_node *owner = owner_of_ours(c);
    const struct keyspace *ks = node_keyspace(h->node);
    if (h->next == 0)
        heavy_slots_begin(h);
    for (unsigned end = h->next + STEP_SLOTS; h->next < end; h->next++)
        scan_slot(h, ks, h->next, cluster_owner(c, h->next) == owner);
    if (h->next < KEY_SLOTS)
        return true;
    end_round(h);
    return false;
}

void heavy_slots_cron(struct heavy_slots *h)
{
    if (h->crons++ % 2 == 0)
        h->steps_due = CRON_STEPS;
}

static bool take_due_step(void *heavy_slots)
{
    struct heavy_slots *h = heavy_slots;
    h->steps_due = heavy_slots_step(h) ? h->steps_due - 1 : 0;
    return h->steps_due > 0;
}

bool heavy_slots_turn(struct heavy_slots *h)
{
    return h->steps_due && background_run(h->node, &h->work, WORK_COPY, take_due_step, h);
}

/* ---- queries ---- */

const struct slot_ranking *heavy_slots_ranking(const struct heavy_slots *h, enum slot_measure by)
{
    return &h->last[by];
}

double heavy_slots_share(const struct heavy_slots *h, enum slot_measure by, int *ret_slot)
{
    const struct slot_ranking *r = !h ? NULL : by == SLOT_CPU_NS ? &h->lately.last : &h->last[by];
    bool any = r && r->n > 0;
    *ret_slot = any ? (int)r->top[0].slot : -1;
    return any ? (double)r->top[0].value / (double)r->sum : 0;
}

msec_t heavy_slots_age(const struct heavy_slots *h)
{
    return h->last_began_at ? now_ms(h) - h->last_began_at : -1;
}

void heavy_slots_map(const struct heavy_slots *h, enum slot_measure by, uint8_t ret_map[KEY_SLOTS])
{
    const struct slot_ranking *r = &h->last[by];
    uint64_t most = r->n ? in_map(by, r->top[0].value) : 0;
    double scale = 255 / log2((double)most + 1);
    uint8_t bytes[UINT8_MAX + 1] = { 0 };
    for (unsigned code = 1; most && code <= UINT8_MAX; code++) {
        double b = code < code_of(most) ? round(log2(value_of_code(code)) * scale) : UINT8_MAX;
        bytes[code] = b < 1 ? 1 : b > UINT8_MAX ? UINT8_MAX : (uint8_t)b;
    }
    for (unsigned slot = 0; slot < KEY_SLOTS; slot++)
        ret_map[slot] = bytes[h->codes[by][slot]];
}
