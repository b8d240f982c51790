/* See lending.h. */
#include "server/loop/lending.h"

#include <stddef.h>
#include <stdint.h>

enum {
    SATURATED = 90, /* percent of one CPU */
    FITS = 85,      /* The loop takes all clients back if it would stay below this. */
    RELAXED = 70,
    IDLE = 25,
    MARGIN = 10, /* by which the loads of two threads must differ before clients move between them */

    FIRST_PERIODS = 3,  /* of saturation before the first step, so that one slow command starts no thread */
    RECALL_PERIODS = 2, /* for which a recall must be wanted, without regrets */
    REGRET_PERIODS = 10,
    REGRETS_MAX = 6,

    /* Waking a lane costs the loop about as much as it saves on a few requests, so a small share does not pay. */
    FIRST_STEP = 3, /* a third of the active clients */
    LEAST_SHARE = 4,
    STEP = 8,
};

static struct thread_load sum_of_lanes(const struct lending_period *p)
{
    struct thread_load sum = { 0 };
    for (unsigned i = 0; i < p->n_lanes; i++) {
        sum.percent += p->lanes[i].percent;
        sum.active += p->lanes[i].active;
        sum.reads += p->lanes[i].reads;
    }
    return sum;
}

static struct lending_step move(enum lending_move kind, unsigned lane, unsigned clients)
{
    return (struct lending_step){ clients ? kind : LENDING_STAY, lane, clients };
}

/* Filling the lanes in order keeps them busy, and the loop does not have to wake a busy lane. */
static struct lending_step lend(const struct lending_period *p, unsigned clients)
{
    const struct thread_load *best = NULL;
    for (unsigned i = 0; i < p->n_lanes && !(best && best->percent < RELAXED); i++)
        if (p->lanes[i].room && (!best || p->lanes[i].percent < best->percent))
            best = &p->lanes[i];
    if (!best || best->percent + MARGIN >= p->loop.percent)
        return move(LENDING_STAY, 0, 0);
    return move(LENDING_LEND, (unsigned)(best - p->lanes), clients < best->room ? clients : best->room);
}

/* The clients of a saturated lane move to the loop if that has time. From there they can move to another lane. */
static struct lending_step relieve(const struct lending_period *p)
{
    unsigned busiest = 0;
    bool has_spare_lane = false;
    for (unsigned i = 0; i < p->n_lanes; i++) {
        busiest = p->lanes[i].percent > p->lanes[busiest].percent ? i : busiest;
        has_spare_lane |= p->lanes[i].room && p->lanes[i].percent < RELAXED;
    }
    const struct thread_load *l = &p->lanes[busiest];
    bool helps = p->loop.percent + MARGIN < l->percent || (has_spare_lane && p->loop.active < l->active / STEP);
    return move(LENDING_RECALL, busiest, l->percent >= SATURATED && helps ? l->active / STEP : 0);
}

/* Both estimates are too high: a lane spends time on wakeups, and the loop also works for the lent clients. */
static bool all_would_fit(const struct lending_period *p, const struct thread_load *lent)
{
    int64_t reads = (int64_t)p->loop.reads + lent->reads;
    return p->loop.percent + lent->percent < FITS || p->loop.percent * reads < FITS * (int64_t)p->loop.reads;
}

static struct lending_step shrink(const struct lending_period *p, const struct thread_load *lent)
{
    unsigned last = p->n_lanes - 1;
    while (last > 0 && p->lanes[last].active == 0)
        last--;
    unsigned clients = (p->lanes[last].active + STEP - 1) / STEP;
    bool leaves_enough = (lent->active - clients) * LEAST_SHARE >= p->loop.active + lent->active;
    return move(LENDING_RECALL, last, leaves_enough ? clients : 0);
}

static struct lending_step when_saturated(struct lending *s, const struct lending_period *p,
                                          const struct thread_load *lent)
{
    if (++s->saturated < FIRST_PERIODS && lent->active == 0)
        return move(LENDING_STAY, 0, 0);
    unsigned part = lent->active ? STEP : FIRST_STEP;
    struct lending_step step = lend(p, (p->loop.active + part - 1) / part);
    return step.move == LENDING_STAY ? relieve(p) : step;
}

static struct lending_step when_not_saturated(const struct lending_period *p, const struct thread_load *lent,
                                              bool could_use)
{
    if (!could_use || all_would_fit(p, lent))
        return (struct lending_step){ .move = LENDING_RECALL_ALL };
    struct lending_step step = relieve(p);
    return step.move == LENDING_STAY && p->loop.percent < RELAXED ? shrink(p, lent) : step;
}

/* A dominant client can saturate whichever thread has it. So a recall must be wanted for some periods in a row, and for
 * twice as many each time that the loop soon had to lend to the same lane again. */
static struct lending_step damp(struct lending *s, struct lending_step step, bool has_lent)
{
    if (step.move == LENDING_LEND && s->since_recall && step.lane == s->recalled_from) {
        s->regrets += s->regrets < REGRETS_MAX;
        s->since_recall = 0;
    } else if (s->since_recall && --s->since_recall == 0) {
        s->regrets -= s->regrets > 0;
    }
    bool recalls = step.move == LENDING_RECALL || step.move == LENDING_RECALL_ALL;
    s->wanted = recalls ? s->wanted + 1 : 0;
    if (!recalls)
        return step;
    if (s->wanted < (unsigned)RECALL_PERIODS << s->regrets)
        return move(LENDING_STAY, 0, 0);
    s->wanted = 0;
    s->recalled_from = step.lane;
    s->since_recall = has_lent ? REGRET_PERIODS : 0;
    s->regrets = has_lent ? s->regrets : 0;
    return step;
}

/* Background work can fill all the time between requests. Most iterations then have no input. */
static bool could_use_lanes(const struct lending_period *p, const struct thread_load *lent)
{
    return p->loop.active + lent->active >= LENDING_ACTIVE_MIN &&
           (p->loop.reads + lent->reads >= p->turns || lent->percent >= IDLE);
}

struct lending_step lending_decide(struct lending *s, const struct lending_period *p)
{
    const struct thread_load lent = sum_of_lanes(p);
    const bool could_use = could_use_lanes(p, &lent);
    if (could_use && p->loop.percent >= SATURATED)
        return damp(s, when_saturated(s, p, &lent), lent.active > 0);
    s->saturated = 0;
    return damp(s, when_not_saturated(p, &lent, could_use), lent.active > 0);
}

int lending_utilization(const struct lending_period *p, int kernel_percent)
{
    enum { SOCKETS_MAX = 90 }; /* percent of the work for a request */
    const struct thread_load lent = sum_of_lanes(p);
    if (!could_use_lanes(p, &lent))
        return p->loop.percent > lent.percent ? p->loop.percent : lent.percent;
    int64_t lendable = lent.reads ? (int64_t)lent.percent * p->loop.reads / lent.reads
                                  : (int64_t)p->loop.percent * kernel_percent / 100;
    int64_t at_home = (int64_t)p->loop.percent * SOCKETS_MAX / 100;
    int own = p->loop.percent - (int)(lendable < at_home ? lendable : at_home);
    int average = (p->loop.percent + lent.percent) / (int)(p->n_lanes + 1);
    return own > average ? own : average;
}
