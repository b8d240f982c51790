/* See moment.h. All masters pause writes until each has started its snapshot. Slots can still change owners during
 * the pause, so the masters report their slots before and after, and the attempt is repeated if the reports differ. */
#include "moment.h"

#include <stdlib.h>

#include "common/memory/alloc.h"
#include "records.h"

enum { FIRST_LIMIT_MS = 500, LAST_LIMIT_MS = 16000 };

void moment_done(struct moment *m)
{
    for (int i = 0; i < m->n; i++)
        sync_close(&m->links[i]);
    mem_free(m->links);
    mem_free(m->claims);
    m->links = NULL;
    m->claims = NULL;
    m->n = 0;
}

/* A running save would delay the snapshot, or provide an older one. */
static bool is_idle(struct member *m, const char *info)
{
    return (info_is(info, "rdb_bgsave_in_progress", "0") && info_is(info, "aof_rewrite_in_progress", "0")) ||
           fleet_pending(m->fleet, "%s is saving a snapshot or rewriting its append-only file", m->address);
}

static bool link_failed(struct fleet *f, const struct sync_link *l)
{
    return l->forbidden ? fleet_fail(f, "%s", l->error) : fleet_pending(f, "%s", l->error);
}

/* Reads the replies to CLUSTER NODES and CLUSTER GETSLOTMIGRATIONS. The keys that an atomic migration has copied so
 * far do not count, even if the slot is also marked as importing. */
static void read_claims(struct member *m, uint8_t ret_claims[SLOTS])
{
    struct reply *nodes = member_reply(m), *jobs = member_reply(m);
    uint8_t copying[SLOTS] = { 0 };
    claims_parse(nodes && nodes->str ? nodes->str : "", ret_claims);
    for (size_t i = 0; jobs && i < jobs->elements; i++)
        if (migration_is_running(jobs->element[i]))
            (void)slot_ranges_parse(reply_text(jobs->element[i], "slot_ranges"), copying, 1);
    for (int s = 0; s < SLOTS; s++)
        if (copying[s] && ret_claims[s] == CLAIM_IMPORTING)
            ret_claims[s] = CLAIM_NONE;
    reply_free(nodes);
    reply_free(jobs);
}

static void request_claims(struct fleet *f)
{
    masters_send(f, "CLUSTER NODES");
    masters_send(f, "CLUSTER GETSLOTMIGRATIONS");
}

static bool read_slot_map(struct fleet *f, struct moment *m)
{
    uint16_t owners[SLOTS] = { 0 };
    bool idle = true;
    request_claims(f);
    masters_send(f, "INFO persistence");
    for (int i = 0; i < m->n; i++) {
        read_claims(m->links[i].master, m->claims[i]);
        struct reply *info = member_reply(m->links[i].master);
        idle &= is_idle(m->links[i].master, info ? info->str : NULL);
        reply_free(info);
        for (int s = 0; s < SLOTS; s++)
            owners[s] += m->claims[i][s] == CLAIM_OWNED;
    }
    for (int s = 0; s < SLOTS; s++)
        if (owners[s] != 1)
            return fleet_pending(f, "slot %d is changing its owner", s);
    return idle;
}

/* Reads the replies to INFO commandstats. Another backup would end this pause with CLIENT UNPAUSE. */
static uint64_t count_unpauses(struct fleet *f)
{
    uint64_t calls = 0;
    EACH_MASTER(f, master)
    {
        struct reply *info = member_reply(master);
        const char *line = info ? info_find(info->str, "cmdstat_client|unpause") : NULL;
        calls += line && strncmp(line, "calls=", 6) == 0 ? strtoull(line + 6, NULL, 10) : 0;
        reply_free(info);
    }
    return calls;
}

/* The running snapshots make each round trip slower, so the last checks and the end of the pause share one. */
static bool check_and_unpause(struct fleet *f, const struct moment *m, uint64_t unpauses)
{
    uint8_t claims[SLOTS];
    bool same = true;
    request_claims(f);
    masters_send(f, "INFO commandstats");
    masters_send(f, "CLIENT UNPAUSE");
    for (int i = 0; i < m->n; i++) {
        read_claims(m->links[i].master, claims);
        for (int s = 0; s < SLOTS; s++)
            same &= (claims[s] == CLAIM_OWNED) == (m->claims[i][s] == CLAIM_OWNED);
    }
    bool ended_early = count_unpauses(f) != unpauses;
    masters_finish_unpause(f);
    if (ended_early)
        return fleet_pending(f, "another client has ended the write pause");
    return same || fleet_pending(f, "slots are changing their owners");
}

static bool start_snapshots(struct fleet *f, struct moment *m, double deadline)
{
    m->time = wall_ms();
    for (int i = 0; i < m->n; i++)
        if (!sync_request(&m->links[i], false))
            return link_failed(f, &m->links[i]);
    for (int i = 0; i < m->n; i++) {
        struct sync_link *l = &m->links[i];
        while (l->state == SYNC_REQUESTED) {
            if (!sync_receive(l, 10))
                return link_failed(f, l);
            if (progress_now() < deadline && fleet_continues(f))
                continue;
            m->limit_ms *= 2;
            (void)fleet_pending(f, "%s did not start its snapshot in time", l->master->address);
            return m->limit_ms > LAST_LIMIT_MS && fleet_fail(f, "%s", f->pending);
        }
    }
    return true;
}

static bool try_to_capture(struct fleet *f, void *context)
{
    struct moment *m = context;
    moment_done(m);
    if (!masters_serve(f, NULL))
        return false;
    m->links = mem_zalloc((size_t)f->n * sizeof(*m->links));
    m->claims = mem_zalloc((size_t)f->n * sizeof(*m->claims));
    EACH_MASTER(f, master) {
        struct sync_link *l = &m->links[m->n++];
        if (!is_idle(master, master->info))
            return false;
        if (!sync_open(l, master, f->group ? SYNC_ONLY_SNAPSHOT : SYNC_ONLY_SNAPSHOT | SYNC_AT_ONCE))
            return link_failed(f, l);
    }
    masters_send(f, "INFO commandstats");
    uint64_t unpauses = count_unpauses(f);
    double start = progress_now();
    if (f->group) { /* A single snapshot needs no pause. */
        memset(m->claims[0], CLAIM_OWNED, SLOTS);
        return start_snapshots(f, m, start + SYNC_SILENCE_S);
    }
    bool ok = masters_finish_transactions(f);
    double deadline = progress_now() + 0.9 * m->limit_ms / 1000;
    ok = ok && masters_pause(f, m->limit_ms) && read_slot_map(f, m) && start_snapshots(f, m, deadline);
    if (ok)
        ok = check_and_unpause(f, m, unpauses);
    else
        masters_unpause(f);
    double paused = progress_now() - start;
    m->pause_s = paused > m->pause_s ? paused : m->pause_s;
    if (!ok) {
        moment_done(m);
        progress_sleep(4 * paused); /* Clients get most of the time. */
    }
    return ok;
}

bool moment_capture(struct fleet *f, struct moment *ret_moment)
{
    *ret_moment = (struct moment){ .limit_ms = FIRST_LIMIT_MS };
    return fleet_wait(f, f->o->wait_s, try_to_capture, ret_moment);
}
