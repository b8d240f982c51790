/* See moment.h. All masters pause writes until each snapshot has started.
 *
 * The masters report their slots before and after the pause, and the attempt is repeated if the reports differ. A slot
 * cannot leave and return unnoticed, because that raises its owner's epoch. The pause itself therefore takes only three
 * round trips, whose sizes do not depend on the number of nodes. */
#include "moment.h"

#include <math.h>

#include "common/memory/alloc.h"
#include "pause.h"
#include "records.h"

enum { FIRST_LIMIT_MS = 500, LAST_LIMIT_MS = 16000 };

void moment_done(struct moment *m)
{
    for (int i = 0; i < m->n; i++)
        sync_close(&m->links[i]);
    mem_free(m->links);
    mem_free(m->shards);
    m->links = NULL;
    m->shards = NULL;
    m->n = 0;
}

/* ---- Choosing the nodes ---- */

static bool serves(const struct member *master)
{
    char reason[STOP_REASON_SIZE];
    return master->reachable && !master->replica && !member_is_stopped(master, reason) &&
           !info_is(master->info, "loading", "1");
}

/* Outside a cluster, the address of a replica selects it. */
static struct member *named_replica(struct fleet *f)
{
    struct member *first = f->members[0];
    return f->group && !f->sentinels && first->reachable && first->replica ? first : NULL;
}

static bool is_more_current(const struct member *a, const struct member *b)
{
    if ((info_keys(a->info) > 0) != (info_keys(b->info) > 0)) /* One may have restarted without its data. */
        return info_keys(a->info) > 0;
    return info_number(a->info, "master_repl_offset") > info_number(b->info, "master_repl_offset");
}

static struct member *survivor_of(const struct moment *m, struct member *master)
{
    struct fleet *f = master->fleet;
    struct member *best = NULL;
    if (named_replica(f))
        return m->refused[0] ? NULL : named_replica(f);
    EACH_MEMBER(f, node) {
        bool usable = node->reachable && !m->refused[member_index(node)] && !info_is(node->info, "loading", "1");
        if (usable && (f->group || node == master || node->master == master) && (!best || is_more_current(node, best)))
            best = node;
    }
    return best;
}

static struct member *source_of(const struct moment *m, struct member *master)
{
    struct member *replica = named_replica(master->fleet);
    if (!replica && m->from_replicas && master->slots)
        replica = fleet_successor(master);
    return replica && info_is(replica->info, "master_link_status", "up") ? replica : master;
}

bool moment_choose_sources(struct fleet *f, void *context)
{
    struct moment *m = context;
    moment_done(m);
    m->is_partial = !masters_serve(f, NULL);
    if (m->is_partial && !m->allows_partial && !named_replica(f))
        return false;
    m->links = mem_zalloc((size_t)f->n * sizeof(*m->links));
    m->shards = mem_zalloc((size_t)f->n * sizeof(*m->shards));
    EACH_MEMBER(f, master) {
        struct moment_shard *shard = &m->shards[m->n];
        if (!master->slots && !(member_is_master(master) && serves(master)))
            continue;
        shard->master = serves(master) ? master : NULL;
        shard->source = shard->master ? source_of(m, master) : survivor_of(m, master);
        for (int s = 0; s < SLOTS; s++)
            shard->claims[s] = f->owner[s] == master ? CLAIM_OWNED : CLAIM_NONE;
        m->n += shard->source != NULL;
    }
    return m->n || fleet_fail(f, "no node can send a snapshot: %s", f->pending);
}

/* A shard that is not serving is then taken from another node, or left out. */
static bool link_failed(struct fleet *f, struct moment *m, int i, const char *why)
{
    if (m->shards[i].master)
        return m->links[i].forbidden ? fleet_fail(f, "%s", why) : fleet_pending(f, "%s", why);
    m->refused[member_index(m->shards[i].source)] = true;
    progress_warn("%s", why);
    return false;
}

/* ---- Waiting for other snapshots, which would delay ours or provide an older one ---- */

static bool sources_are_idle(struct fleet *f, const struct moment *m, bool skips_reserved)
{
    bool idle = true;
    for (int i = 0; i < m->n; i++) {
        struct remote *c = m->shards[i].source->c;
        if (c && !(skips_reserved && m->shards[i].reserved)) {
            remote_send(c, "INFO persistence");
            remote_flush(c);
        }
    }
    for (int i = 0; i < m->n; i++) {
        if (skips_reserved && m->shards[i].reserved)
            continue;
        struct member *source = m->shards[i].source;
        struct reply *r = member_reply(source);
        if (r && !(info_is(r->str, "rdb_bgsave_in_progress", "0") && info_is(r->str, "aof_rewrite_in_progress", "0")))
            idle = fleet_pending(f, "%s is saving a snapshot or rewriting its append-only file", source->address);
        source->work[WORK_SAVE] = r ? info_number(r->str, "current_save_keys_processed") : 0;
        reply_free(r);
    }
    return idle;
}

/* Servers without rdb-reserve reject it, and may then start one snapshot after another. */
static bool await_idle_sources(struct fleet *f, struct moment *m)
{
    struct work_watch watch = { 0 };
    for (double silent_since = progress_now(); fleet_continues(f); progress_sleep(0.1)) {
        for (int i = 0; i < m->n; i++) {
            remote_send(m->links[i].c, "REPLCONF rdb-reserve 1");
            remote_flush(m->links[i].c);
        }
        for (int i = 0; i < m->n; i++) {
            struct reply *r = remote_reply(m->links[i].c, NULL);
            m->shards[i].reserved = r != NULL;
            reply_free(r);
            if (m->links[i].c->fault.kind)
                return fleet_pending(f, "%s", m->links[i].c->fault.text);
        }
        if (sources_are_idle(f, m, false))
            return true;
        if (fleet_work_advances(f, &watch))
            silent_since = progress_now();
        if (progress_now() - silent_since >= f->o->wait_s)
            break;
        progress_waiting(f->pending);
    }
    return false;
}

/* ---- Slots ---- */

/* Reads the replies to CLUSTER NODES and CLUSTER GETSLOTMIGRATIONS. The keys that an atomic migration has copied so
 * far do not count, even if the slot is also marked as importing. Returns the master's epoch. */
static uint64_t read_claims(struct member *m, uint8_t ret_claims[SLOTS])
{
    struct reply *nodes = member_reply(m);
    struct reply *jobs = member_reply(m);
    const char *text = nodes && nodes->str ? nodes->str : "";
    uint8_t copying[SLOTS] = { 0 };
    claims_parse(text, ret_claims);
    for (size_t i = 0; jobs && i < jobs->elements; i++)
        if (migration_is_running(jobs->element[i]))
            (void)slot_ranges_parse(reply_text(jobs->element[i], "slot_ranges"), copying, 1);
    for (int s = 0; s < SLOTS; s++)
        if (copying[s] && ret_claims[s] == CLAIM_IMPORTING)
            ret_claims[s] = CLAIM_NONE;
    struct node_line line = { 0 };
    while (node_line_next(&text, &line) && !line.myself)
        ;
    reply_free(nodes);
    reply_free(jobs);
    return (uint64_t)line.epoch;
}

/* Stores the masters' claims, and returns false if they have changed. */
static bool update_claims(struct moment *m)
{
    bool same = true;
    for (int i = 0; i < m->n; i++) {
        struct remote *c = m->shards[i].master ? m->shards[i].master->c : NULL;
        if (!c)
            continue;
        remote_send(c, "CLUSTER NODES");
        remote_send(c, "CLUSTER GETSLOTMIGRATIONS");
        remote_flush(c);
    }
    for (int i = 0; i < m->n; i++) {
        struct moment_shard *shard = &m->shards[i];
        if (!shard->master)
            continue;
        uint8_t claims[SLOTS];
        uint64_t epoch = read_claims(shard->master, claims);
        same &= epoch == shard->epoch && memcmp(claims, shard->claims, SLOTS) == 0;
        shard->epoch = epoch;
        memcpy(shard->claims, claims, SLOTS);
    }
    return same;
}

static bool slots_have_one_owner(struct fleet *f, const struct moment *m)
{
    for (int s = 0; s < SLOTS; s++) {
        int owners = 0;
        for (int i = 0; i < m->n; i++)
            owners += m->shards[i].claims[s] == CLAIM_OWNED;
        bool is_lost = m->is_partial && !(f->owner[s] && serves(f->owner[s]));
        if (owners > 1 || (!owners && !is_lost))
            return fleet_pending(f, "slot %d is changing its owner", s);
    }
    return true;
}

/* ---- The pause ---- */

static bool missed_deadline(struct fleet *f, struct moment *m, const struct member *late, const char *what)
{
    m->limit_ms *= 2;
    (void)fleet_pending(f, "%s did not %s in time", late->address, what);
    return m->limit_ms > LAST_LIMIT_MS && fleet_fail(f, "%s", f->pending);
}

/* Returns the offsets of the masters, or of their replicas, in the shards whose snapshots come from a replica. */
static void read_offsets(const struct moment *m, bool of_masters, double *ret_offsets)
{
    for (int pass = 0; pass < 2; pass++) {
        for (int i = 0; i < m->n; i++) {
            const struct moment_shard *shard = &m->shards[i];
            struct member *node = of_masters ? shard->master : shard->source;
            if (!shard->master || shard->master == shard->source)
                continue;
            if (pass == 0 && node->c) {
                remote_send(node->c, "INFO replication");
                remote_flush(node->c);
            }
            struct reply *r = pass == 1 ? member_reply(node) : NULL;
            bool is_valid = r && (of_masters || info_is(r->str, "master_link_status", "up"));
            ret_offsets[i] = is_valid ? info_number(r->str, "master_repl_offset") : of_masters ? INFINITY : -1;
            reply_free(r);
        }
    }
}

static bool await_replicas(struct fleet *f, struct moment *m, double deadline)
{
    double wanted[FLEET_MAX] = { 0 };
    double reached[FLEET_MAX] = { 0 };
    read_offsets(m, true, wanted);
    for (; fleet_continues(f); progress_sleep(0.001)) {
        read_offsets(m, false, reached);
        int i = 0;
        while (i < m->n && reached[i] >= wanted[i])
            i++;
        if (i == m->n)
            return true;
        if (progress_now() > deadline)
            return missed_deadline(f, m, m->shards[i].source, "catch up with its master");
    }
    return false;
}

static bool start_snapshots(struct fleet *f, struct moment *m, double deadline)
{
    m->time = wall_ms();
    if (!await_replicas(f, m, deadline) || !sources_are_idle(f, m, true))
        return false;
    for (int i = 0; i < m->n; i++)
        if (!sync_request(&m->links[i], false))
            return link_failed(f, m, i, m->links[i].error);
    for (int i = 0; i < m->n; i++) {
        struct sync_link *l = &m->links[i];
        while (l->state == SYNC_REQUESTED) {
            if (!sync_receive(l, 10))
                return link_failed(f, m, i, l->error);
            if (progress_now() >= deadline || !fleet_continues(f))
                return missed_deadline(f, m, l->master, "start its snapshot");
        }
    }
    return true;
}

/* Transactions cannot finish without all shards, so a partial backup may split them. */
static bool start_in_pause(struct fleet *f, struct moment *m)
{
    double start = progress_now();
    bool ok = masters_finish_transactions(f) || m->is_partial;
    double deadline = progress_now() + 0.9 * m->limit_ms / 1000;
    ok = ok && (masters_pause(f, m->limit_ms) || m->is_partial) && !fleet_error(f) && start_snapshots(f, m, deadline);
    if (!masters_unpause(f) && ok)
        ok = fleet_pending(f, "another client has ended the write pause");
    double paused = progress_now() - start;
    m->pause_s = paused > m->pause_s ? paused : m->pause_s;
    if (ok && (update_claims(m) || fleet_pending(f, "slots are changing their owners")))
        return true;
    moment_done(m);
    progress_sleep(4 * paused); /* Clients get most of the time. */
    return false;
}

static bool try_to_capture(struct fleet *f, void *context)
{
    struct moment *m = context;
    if (!moment_choose_sources(f, m))
        return false;
    for (int i = 0; i < m->n; i++)
        if (!sync_open(&m->links[i], m->shards[i].source, SYNC_ONLY_SNAPSHOT | (f->group ? 0 : SYNC_AT_ONCE)))
            return link_failed(f, m, i, m->links[i].error);
    if (!await_idle_sources(f, m))
        return false;
    if (f->group) /* A single snapshot needs no pause. */
        return start_snapshots(f, m, progress_now() + SYNC_SILENCE_S);
    (void)update_claims(m);
    return slots_have_one_owner(f, m) && start_in_pause(f, m);
}

bool moment_capture(struct fleet *f, struct moment *m)
{
    m->limit_ms = FIRST_LIMIT_MS;
    return fleet_wait(f, f->o->wait_s, try_to_capture, m);
}
