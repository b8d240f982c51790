/* Time marks for replicas that run an older Ouro release.
 *
 * Such replicas do not send probes (freshness.c). They estimate their lag from `PING ouro:<time>` in the stream, and
 * with replica-max-staleness-ms they refuse reads if these marks stop. They identify themselves with MARKS in their
 * acknowledgments, and the stream contains marks only while one of them is attached.
 *
 * A mark is sent every MARK_MS while writes flow. After the last write, an idle mark (`:i:<ms>`) announces when the
 * next one is due, and is repeated as a heartbeat. */
#include "replication/inner.h"

#define MARK_PREFIX "ouro:"
#define BEAT_MS     1000 /* the usual time between idle marks */

/* A replica that refuses old reads asks for a period below BEAT_MS. */
static bool has_limit(const struct replica *p)
{
    return p->marks_ms < BEAT_MS;
}

/* Heartbeats are as rare as PINGs while a Redis or Valkey replica is attached: after a failover, it cannot continue
 * from a stream that is longer than what the promoted replica had received. */
static bool marks_wanted(const struct repl *r, msec_t *ret_heartbeat)
{
    bool wanted = false, foreign = false, quiet = r->config.ping_period_ms >= QUIET_PING_MS;
    *ret_heartbeat = REPL_NEVER;
    if (r->replica || !r->has_backlog)
        return false;
    LIST_EACH(&r->replicas, n)
    {
        const struct replica *p = LIST_ITEM(n, struct replica, in_list);
        foreign |= p->state == ONLINE && !(p->capa & CAPA_OURO);
        if (p->state != ONLINE || !(p->capa & CAPA_OURO) || !p->marks_ms || (quiet && !has_limit(p)))
            continue;
        wanted = true;
        if (has_limit(p))
            *ret_heartbeat = sooner(*ret_heartbeat, p->marks_ms);
    }
    msec_t usual = foreign ? r->config.ping_period_ms : r->config.ping_period_ms / 10;
    if (wanted && *ret_heartbeat == REPL_NEVER)
        *ret_heartbeat = usual > BEAT_MS ? usual : BEAT_MS;
    return wanted;
}

/* The period to announce. A replica considers the link stalled after 5/2 of it. */
static msec_t announced(msec_t heartbeat)
{
    return heartbeat <= BEAT_MS ? heartbeat : (heartbeat + BEAT_MS) * 2 / 5;
}

/* `period` is 0 while writes flow. */
static void mark(struct repl *r, msec_t period)
{
    struct bytes argv[2] = { BYTES("PING") };
    if (period)
        argv[1] = arena_printf(&r->arena, MARK_PREFIX "%lld:i:%lld", (long long)r->env.stamp, (long long)period);
    else
        argv[1] = arena_printf(&r->arena, MARK_PREFIX "%lld", (long long)r->env.stamp);
    history_append_command(r, 2, argv);
    r->marks = (struct marks){ .at = r->env.now, .covers = r->lag.known, .idle = period != 0 };
    r->ping_at = r->env.now + r->config.ping_period_ms;
}

void marks_pausing(struct repl *r, msec_t ms)
{
    msec_t heartbeat;
    if (r->env.paused || !marks_wanted(r, &heartbeat))
        return;
    ms = ms == 0 ? r->config.timeout_ms : ms <= INT32_MAX ? ms : INT32_MAX;
    mark(r, announced(heartbeat) + ms * 2 / 5);
}

static bool has_new_writes(const struct repl *r)
{
    return r->lag.known != r->marks.covers;
}

msec_t marks_deadline(const struct repl *r)
{
    msec_t heartbeat;
    if (!marks_wanted(r, &heartbeat))
        return REPL_NEVER;
    if (r->env.paused) /* nothing may be appended, and no event reports the end of the pause */
        return r->env.now + MARK_MS;
    return r->marks.at + (r->marks.idle && !has_new_writes(r) ? heartbeat : MARK_MS);
}

void marks_tick(struct repl *r)
{
    msec_t heartbeat;
    if (r->env.now >= marks_deadline(r) && marks_wanted(r, &heartbeat))
        mark(r, has_new_writes(r) ? 0 : announced(heartbeat));
}
