/* Figures for INFO, ROLE, REPLICATION LAG, and the cheap questions that gates ask. */
#include "replication/inner.h"

bool repl_is_replica(const struct repl *r)
{
    return r->replica;
}

bool repl_has_synced(const struct repl *r)
{
    return r->replica && r->link.synced && !r->follow_deferred;
}

enum repl_product repl_master_product(const struct repl *r)
{
    if (r->link.master_is_ouro)
        return r->link.master_relays_valkey ? REPL_VALKEY : REPL_OURO;
    return r->link.master_takes_version ? REPL_VALKEY : REPL_REDIS;
}

bool repl_link_up(const struct repl *r)
{
    return r->replica && r->link.state == REPL_LINK_CONNECTED;
}

bool repl_streams(const struct repl *r)
{
    return r->has_backlog && !r->replica;
}

static bool in_full_sync(const struct link *l)
{
    return l->state == REPL_LINK_TRANSFER || l->state == REPL_LINK_LOADING;
}

int64_t repl_offset(const struct repl *r)
{
    return history_offset(r);
}

bool repl_awaits_snapshot(const struct repl *r)
{
    const struct link *l = &r->link;
    bool may_resume_shard = r->config.strong_resume_ms && !r->strong.id;
    if (!r->replica || (r->strong.on && !may_resume_shard))
        return false;
    if (l->state == REPL_LINK_TRANSFER)
        return !l->load_begun || l->load_mode != REPL_LOAD_ON_EMPTY;
    return l->state == REPL_LINK_HANDSHAKE && l->agreed;
}

int64_t repl_kept_offset(const struct repl *r)
{
    if (r->replica && !(r->link.trusted || history_is_lower_bound(r)))
        return 0;
    return r->whole_to >= 0 ? r->whole_to : history_offset(r);
}

int64_t repl_data_offset(const struct repl *r)
{
    return r->replica && in_full_sync(&r->link) ? 0 : repl_kept_offset(r);
}

int64_t repl_last_change(const struct repl *r)
{
    return r->quiet_from;
}

const char *repl_replid(const struct repl *r)
{
    return r->id.hex;
}

int repl_good_replicas(const struct repl *r, msec_t now)
{
    const struct repl_config *c = &r->config;
    int good = 0;
    LIST_EACH(&r->replicas, n)
    {
        const struct replica *p = LIST_ITEM(n, struct replica, in_list);
        if (p->state != ONLINE)
            continue;
        /* Redis counts whole seconds. */
        if (c->min_replicas_max_lag_ms && (now - p->ack_at) / SECOND_MS > c->min_replicas_max_lag_ms / SECOND_MS)
            continue;
        msec_t age = c->min_replicas_max_staleness_ms ? lag_of(r, p, now) : 0;
        good += age >= 0 && age <= c->min_replicas_max_staleness_ms;
    }
    return good;
}

bool repl_writes_allowed(const struct repl *r, msec_t now)
{
    if (r->replica || strong_copies_required(r) == 0 || repl_strong_needs_successor(r))
        return true; /* the last one is refused with a better reason */
    if (r->strong.term.active && !r->strong.term.writable)
        return false;
    return repl_good_replicas(r, now) >= r->config.min_replicas;
}

bool repl_replicas_have_all(const struct repl *r)
{
    LIST_EACH(&r->replicas, n)
    {
        const struct replica *p = LIST_ITEM(n, struct replica, in_list);
        if (!p->sync_only && !p->rdb_only && (p->state != ONLINE || p->acked < history_offset(r)))
            return false;
    }
    return true;
}

static void view_link(const struct repl *r, msec_t now, struct repl_view *v)
{
    const struct link *l = &r->link;
    bool up = l->state == REPL_LINK_CONNECTED;
    v->master_host = l->host;
    v->master_port = l->port;
    v->link = l->state;
    v->link_peer = l->peer;
    v->read_offset = up ? l->received_to : history_offset(r);
    v->last_io_ms = up ? now - l->last_io : -1;
    v->last_stream_ms = up ? now - l->stream_at : -1;
    v->down_ms = up || l->down_since < 0 ? -1 : now - l->down_since;
    v->link_failure = !up && l->told_down ? l->failure : NULL;
    v->sync_in_progress = in_full_sync(l);
    if (v->sync_in_progress) {
        v->sync_total = !l->load_begun ? REPL_SIZE_UNKNOWN : l->mark_known ? 0 : l->size;
        v->sync_read = l->load_begun ? l->received : 0;
        v->sync_last_io_ms = now - l->last_io;
    }
    v->staleness_ms = repl_staleness(r, now);
    v->caught_up = repl_is_caught_up(r, now);
    v->catching_up = repl_progress(r).state == REPL_CATCHING_UP;
    v->guard_text = r->strong.refuses ? r->strong.refuses : l->guard_since >= 0 ? l->guard_text : NULL;
    v->guard_left_ms = r->strong.refuses ? -1 : guard_left(r, now);
    v->halt_text = l->halt.kind != HALT_NONE ? l->halt.text : NULL;
    v->halt_left_ms = halt_left(r, now);
    v->unequal = v->halt_text || r->whole_to >= 0;
    v->forced_syncs = r->stats.forced;
    v->omit_text = omit_on(r) ? l->omit.why : NULL;
    v->omit_left_ms = omit_left(r, now);
}

/* Bytes that left the backlog and are still queued for replicas, or wait for the next step, which frees them. Replicas
 * that stand at the same place share them. */
static size_t queued_memory(const struct repl *r)
{
    int64_t oldest = r->backlog.first, sum = 0;
    LIST_EACH(&r->fed, n) {
        const struct replica *p = LIST_ITEM(n, struct replica, in_fed);
        int64_t from = p->next - (int64_t)p->queued, to = p->next < r->backlog.first ? p->next : r->backlog.first;
        if (p->state != ONLINE || from >= to)
            continue;
        sum += to - from;
        oldest = from < oldest ? from : oldest;
    }
    int64_t range = r->backlog.first - oldest, queued = sum < range ? sum : range;
    int64_t leaving = ring_count(&r->leaving) ? r->backlog.first - r->leaving_from : 0;
    return (size_t)(queued > leaving ? queued : leaving);
}

size_t repl_replicas_behind(const struct repl *r)
{
    size_t memory = r->backlog.memory + queued_memory(r);
    if (r->observers_n || feed_awaits_observer(r)) { /* Some of that memory may be theirs. */
        size_t unsent = 0;
        LIST_EACH(&r->replicas, n) {
            size_t its = feed_unsent(r, LIST_ITEM(n, struct replica, in_list));
            unsent = its > unsent ? its : unsent;
        }
        memory = unsent < memory ? unsent : memory;
    }
    return memory > r->config.backlog_size ? memory - r->config.backlog_size : 0;
}

void repl_view(const struct repl *r, msec_t now, struct repl_view *ret_view)
{
    size_t queued = queued_memory(r), memory = r->backlog.memory + queued;
    size_t counted_max = r->observed_only && !r->replica ? 0 : r->config.backlog_size;
    *ret_view = (struct repl_view){
        .replica = r->replica,
        .replid = r->id.hex,
        .replid2 = r->id2.hex,
        .offset = history_offset(r),
        .second_offset = r->second_offset,
        .origin = r->past.origin,
        .last_write = r->tail.written,
        .backlog = r->has_backlog,
        .backlog_size = r->config.backlog_size,
        .backlog_memory = r->backlog.memory,
        .queued_memory = queued,
        .counted_memory = memory < counted_max ? memory : counted_max,
        .backlog_first = r->has_backlog ? r->backlog.first + 1 : 0,
        .backlog_histlen = r->backlog.shown - r->backlog.first,
        .spilled = (uint64_t)(r->spill.end - r->spill.first),
        .spill_failure = now < r->spill.retry_at ? r->spill.failure : NULL,
        .failover = r->failover.state,
        .replicas = r->replicas_n,
        .observers = r->observers_n,
        .sync_full = r->stats.full,
        .sync_partial_ok = r->stats.partial_ok,
        .sync_partial_err = r->stats.partial_err,
        .last_io_ms = -1,
        .last_stream_ms = -1,
        .down_ms = -1,
        .input_bytes = r->stats.input,
        .output_bytes = r->stats.output,
    };
    if (r->replica)
        view_link(r, now, ret_view);
}

bool repl_strong_keeps_ledger(const struct repl *r)
{
    LIST_EACH(&r->replicas, n) {
        const struct replica *p = LIST_ITEM(n, struct replica, in_list);
        if (!(p->capa & CAPA_LEDGER) && strong_member_of(r, p) != REPL_MEMBER_NO)
            return false;
    }
    return true;
}

static const struct replica *nth(const struct repl *r, int i)
{
    LIST_EACH(&r->replicas, n)
    {
        if (i-- == 0)
            return LIST_ITEM(n, struct replica, in_list);
    }
    PANIC("no such replica");
}

/* As Redis says it: what is streamed while the child runs is no bulk that is sent. */
static enum repl_replica_state state_of(const struct replica *p)
{
    if (p->state == ONLINE)
        return REPL_REPLICA_ONLINE;
    bool streamed = p->snapshot && p->snapshot->stream;
    return p->state == SENDING && !streamed ? REPL_REPLICA_SENDING : REPL_REPLICA_WAITING;
}

void repl_replica_at(const struct repl *r, int i, msec_t now, struct repl_replica_view *ret_view)
{
    const struct replica *p = nth(r, i);
    *ret_view = (struct repl_replica_view){
        .peer = p->peer,
        .ip = p->ip[0] ? p->ip : p->ip_seen,
        .port = p->port,
        .state = state_of(p),
        .node_id = p->node_id,
        .ack_offset = p->acked,
        .ack_age_ms = now - p->ack_at,
        .lag_ms = lag_of(r, p, now),
        .lag_bytes = p->state == ONLINE ? (uint64_t)(history_offset(r) - p->acked) : 0,
        .unsent = feed_unsent(r, p),
        .spilled = feed_spilled(r, p),
        .drain = p->drain * 1000.0,
        .rdb_only = p->rdb_only,
        .ouro = p->capa & CAPA_OURO,
        .strong = p->strong.enabled,
        .too_slow = now < p->strong.rests_until || (p->strong.saves_slowly && p->strong.join),
        .member = strong_member_of(r, p),
    };
}
