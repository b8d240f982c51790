/* How far behind each replica is, in time, as its master sees it. freshness.c has the replica's own view.
 *
 * The master remembers when it produced each write. The lag of a replica is the age of the first write that it has not
 * acknowledged, so no clock but the master's is needed. The result is an upper bound: the replica may have applied more
 * since its last acknowledgment. The record consists of up to LAG_POINTS pairs of offset and time. When it is full,
 * neighbors are merged under the earlier time, so that old writes appear slightly older than they are. */
#include "replication/inner.h"

#include "common/memory/alloc.h"

#define LAG_POINTS 2048
#define POINT_MS   5 /* writes produced within this time share a point */

void lag_forget(struct repl *r)
{
    r->lag.n = 0;
    r->lag.known = r->lag.begin = r->quiet_from;
}

/* Merges neighbors that together span no more than a fiftieth of their age, so a few hundred points cover a day. */
static void thin(struct lag *lag, msec_t now)
{
    struct lag_point *p = lag->points;
    int kept = 0;
    for (int i = 1; i < lag->n; i++) {
        if ((p[i].to - p[kept].from) * 50 <= now - p[i].to)
            p[kept] = (struct lag_point){ p[i].offset, p[kept].from, p[i].to };
        else
            p[++kept] = p[i];
    }
    lag->n = kept + 1;
    if (lag->n < LAG_POINTS)
        return;
    lag->begin = p->offset;
    memmove(p, p + 1, (size_t)--lag->n * sizeof(*p));
}

void lag_produced(struct repl *r)
{
    struct lag *lag = &r->lag;
    int64_t offset = r->quiet_from; /* a replica that lacks only PINGs is up to date */
    msec_t now = r->env.now;
    if (offset == lag->known || !r->has_backlog)
        return;
    lag->known = offset;
    struct lag_point *last = lag->n ? &lag->points[lag->n - 1] : NULL;
    if (last && now - last->from < POINT_MS) {
        last->offset = offset;
        last->to = now;
        return;
    }
    if (!lag->points)
        lag->points = mem_alloc(LAG_POINTS * sizeof(*lag->points));
    if (lag->n == LAG_POINTS)
        thin(lag, now);
    lag->points[lag->n++] = (struct lag_point){ offset, now, now };
}

msec_t lag_of(const struct repl *r, const struct replica *p, msec_t now)
{
    const struct lag *lag = &r->lag;
    if (p->state != ONLINE || !p->acked_once || p->acked < lag->begin)
        return -1;
    if (p->acked >= lag->known)
        return 0;
    int low = 0, high = lag->n - 1; /* finds the first point that ends after the acknowledged offset */
    while (low < high) {
        int mid = (low + high) / 2;
        if (lag->points[mid].offset > p->acked)
            high = mid;
        else
            low = mid + 1;
    }
    return now > lag->points[low].from ? now - lag->points[low].from : 0;
}

/* Redis and Valkey replicas acknowledge only once a second unless they are asked. That is too rare to prove that they
 * are within min-replicas-max-staleness-ms. */
msec_t lag_deadline(const struct repl *r)
{
    msec_t limit = r->config.min_replicas ? r->config.min_replicas_max_staleness_ms : 0;
    if (!limit || r->replica || r->env.paused || r->lag.asked == r->lag.known)
        return REPL_NEVER;
    LIST_EACH(&r->replicas, n)
    {
        const struct replica *p = LIST_ITEM(n, struct replica, in_list);
        if (p->state == ONLINE && !(p->capa & CAPA_OURO) && p->acked < r->lag.known)
            return r->getack_at + limit / 4 + 1;
    }
    return REPL_NEVER;
}

void lag_tick(struct repl *r)
{
    if (r->env.now < lag_deadline(r))
        return;
    r->getack_wanted = true;
    r->lag.asked = r->lag.known;
}
