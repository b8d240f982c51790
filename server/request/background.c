/* See background.h. */
#include "server/request/background.h"

#include "server/base/parts.h"
#include "server/request/dispatch_inner.h"

/* Work that is still running has asked in the last iteration too, so that count also includes the work that follows. */
static void count_asker(struct background *b, uint32_t turn, enum work_kind kind)
{
    if (b->turn != turn) {
        b->before = b->turn + 1 == turn ? b->now : (struct background_askers){ 0 };
        b->now = (struct background_askers){ 0 };
        b->turn = turn;
    }
    b->now.all++;
    b->now.of_kind[kind]++;
}

/* The request path reads no clock for this, so a request seems recent until some work has noticed it. */
static usec_t time_since_request(struct background *b, usec_t now)
{
    if (b->noticed != b->served_in) {
        b->noticed = b->served_in;
        b->served_at = now;
    }
    return now - b->served_at;
}

usec_t background_begin(struct node *n, struct background_work *w, enum work_kind kind, int effort)
{
    struct dispatch *d = node_dispatch(n);
    struct background *b = &d->background;
    uint32_t turn = d->budget.turn;
    w->began = clock_monotonic_us();
    if (w->turn == turn)
        return w->left_us;
    count_asker(b, turn, kind);
    usec_t asked_at = w->began - b->spent_us;
    bool has_waited = w->continues && w->turn + 1 == turn;
    const struct pacing_turn t = {
        .kind = kind,
        .effort = effort,
        .askers = b->before.all,
        .askers_of_kind = b->before.of_kind[kind],
        .has_served = b->served_in == turn,
        .follows_served = b->served_in + 1 == turn,
        .quiet_us = time_since_request(b, w->began),
        .elapsed_us = has_waited ? asked_at - w->asked_at : w->began - io_now_monotonic(d->io),
    };
    struct pacing_decision decision = pacing_background(w->account, &t);
    w->account = decision.account;
    w->left_us = decision.slice_us;
    w->is_owed = decision.is_owed;
    w->turn = turn;
    w->asked_at = asked_at;
    w->continues = true;
    return w->left_us;
}

bool background_is_over(const struct background_work *w, usec_t extra_us)
{
    return clock_monotonic_us() + (w->is_owed ? extra_us : 0) >= w->began + w->left_us;
}

void background_charge(struct background_work *w, usec_t extra_us)
{
    w->account = pacing_spend(w->account, extra_us);
}

usec_t background_end(struct node *n, struct background_work *w, bool continues)
{
    usec_t took = clock_monotonic_us() - w->began;
    node_dispatch(n)->background.spent_us += took;
    w->left_us = took < w->left_us ? w->left_us - took : 0;
    w->continues = continues;
    if (!continues) /* The time until periodic work next asks includes the cron, which its slices do not cause. */
        w->account.overhead_us = 0;
    /* Work that has caught up in free time needs no more of it. Its debt would only delay the next requests. */
    background_charge(w, continues || w->is_owed ? took : w->account.owed_us);
    return took;
}

bool background_run(struct node *n, struct background_work *w, enum work_kind kind, bool (*step)(void *ctx), void *ctx)
{
    if (!background_begin(n, w, kind, 1))
        return true;
    bool continues;
    do
        continues = step(ctx);
    while (continues && !background_is_over(w, 0));
    (void)background_end(n, w, continues);
    return continues;
}

usec_t background_spent_us(struct node *n)
{
    return node_dispatch(n)->background.spent_us;
}
