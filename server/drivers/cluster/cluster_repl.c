/* See cluster_repl.h. */
#include "server/drivers/cluster/cluster_repl.h"

#include "cluster/contact.h"
#include "replication/strong.h"

static struct cluster_strong strong_state_of(const struct repl *repl, const struct strong_record *record)
{
    enum strong_state state = repl_strong_state(repl);
    bool replica = repl_is_replica(repl);
    return (struct cluster_strong){
        .on = state != STRONG_OFF,
        .replica = replica && state != STRONG_OFF,
        .candidate = state == STRONG_CANDIDATE,
        .joining = state == STRONG_JOINING,
        .barred = replica && state != STRONG_CANDIDATE && !repl_strong_may_promote(repl),
        .serves = state == STRONG_MASTER && !repl_strong_refusal(repl),
        .refuses = repl_strong_refusal(repl) != NULL,
        .needs_successor = repl_strong_needs_successor(repl),
        .lacks_member = record->resume_after_ms > 0,
        .foreign_master = record->foreign_master,
        .starting = record->starting,
        .committed = record->committed,
        .has_committed = record->has_committed,
    };
}

/* A dead host closes no link, so the full sync would hide the replica's data from the election until repl-timeout. */
static bool sync_is_stuck(const struct cluster *cluster, const struct repl *repl)
{
    return repl_awaits_snapshot(repl) && cluster_master_is_out_of_reach(cluster);
}

static int64_t offset_of(const struct cluster *cluster, const struct repl *repl)
{
    return sync_is_stuck(cluster, repl) ? repl_kept_offset(repl) : repl_data_offset(repl);
}

/* A replica whose offset is 0 may be in the middle of a full sync. */
static int64_t last_offset_in(const struct repl *repl, int64_t offset, uint64_t history)
{
    if (history == cluster_lineage(repl_replid(repl)))
        return offset;
    bool has_data = !repl_is_replica(repl) || offset > 0;
    for (int i = 0; history && has_data && repl_past_id(repl, i); i++)
        if (cluster_lineage(repl_past_id(repl, i)) == history)
            return repl_past_end(repl, i);
    return -1;
}

/* A replica in a full sync is no evidence of an open port, because its transfer may have stalled. */
static bool replicas_are_silent(const struct repl *repl, msec_t now)
{
    enum { SILENT_MS = 2000 }; /* Replicas acknowledge at least once a second. */
    struct repl_view view;
    repl_view(repl, now, &view);
    for (int i = 0; i < view.replicas; i++) {
        struct repl_replica_view r;
        repl_replica_at(repl, i, now, &r);
        if (r.node_id[0] && r.state == REPL_REPLICA_ONLINE && r.ack_age_ms < SILENT_MS)
            return false;
    }
    return true;
}

/* While the link is down, `heard` keeps its last value. Old writes that are only now arriving do not advance it. */
static void note_progress(struct cluster_repl *s, const struct repl *repl, msec_t now)
{
    struct repl_progress progress = repl_progress(repl);
    s->is_behind = progress.state != REPL_CAUGHT_UP;
    s->is_catching_up = progress.state == REPL_CATCHING_UP;
    s->lag_ms = progress.lag_ms;
    if (!s->link_up || progress.lag_ms < 0)
        return;
    struct repl_view v;
    repl_view(repl, now, &v);
    s->heard = now - v.last_io_ms - (s->is_catching_up ? progress.lag_ms : 0);
}

/* Other nodes send no clients to a replica whose offset is 0, and prefer any other replica in an election. */
static bool holds_replies(const struct repl *repl)
{
    struct strong_fence fence = repl_strong_fence(repl);
    return fence.on && fence.serving && !repl_is_replica(repl) && !repl_strong_committed(repl, repl_last_change(repl));
}

struct cluster_repl cluster_repl_update(struct cluster_repl_memory *memory, const struct cluster *cluster,
                                        const struct repl *repl, uint64_t keys, msec_t now)
{
    struct cluster_repl *s = &memory->state;
    s->offset = offset_of(cluster, repl);
    int64_t quiet = s->offset - repl_last_change(repl);
    s->quiet = quiet > 0 && quiet < UINT32_MAX ? quiet : 0;
    bool has_data = !repl_is_replica(repl) || keys > 0;
    const char *lineage = sync_is_stuck(cluster, repl) ? repl_kept_lineage(repl) : repl_lineage(repl);
    s->lineage = has_data ? cluster_lineage(lineage) : 0;
    s->id = cluster_lineage(repl_replid(repl));
    s->history = repl_history;
    s->machine = repl;
    s->floor_history = cluster_floor_history(cluster);
    s->floor_offset = s->floor_history ? last_offset_in(repl, s->offset, s->floor_history) : -1;
    s->follows = repl_is_replica(repl);
    s->loading = repl_defers_role_change(repl);
    s->master_lost = repl_wants_failover(repl);
    struct strong_record record = repl_strong_record(repl);
    s->strong = strong_state_of(repl, &record);
    struct strong_fence fence = repl_strong_fence(repl);
    s->incarnation = fence.incarnation;
    s->leased = fence.lease_until > now;
    s->holds_replies = holds_replies(repl);
    s->map_line = record.map_line;
    s->map_line_version = record.version;
    s->strong_shard = (struct cluster_strong_shard){ record.shard, record.number };
    s->resume_after_ms = record.resume_after_ms;
    s->needs_votes = record.needs_votes;
    s->witnesses_n = record.witnesses_n;
    _Static_assert(sizeof(s->witnesses) == STRONG_WITNESSES_MAX * sizeof(*record.witnesses), "the limits are equal");
    memcpy(s->witnesses, record.witnesses, sizeof(s->witnesses));
    s->past = memory->past;
    s->past_n = 0;
    const char *id;
    while (cluster_holds_back(cluster) && (id = repl_past_id(repl, s->past_n)))
        memory->past[s->past_n++] = cluster_lineage(id);
    if (now - memory->acks_read_at >= CLUSTER_TICK_MS) {
        memory->acks_read_at = now;
        s->replicas_are_silent = !s->follows && replicas_are_silent(repl, now);
    }
    s->synced = repl_has_synced(repl);
    s->link_up = repl_link_up(repl);
    note_progress(s, repl, now);
    return *s;
}

bool cluster_repl_changed(const struct cluster_repl_memory *memory, const struct cluster *cluster,
                          const struct repl *repl)
{
    bool moved = cluster_watches_offset(cluster) && offset_of(cluster, repl) != memory->state.offset;
    struct strong_record record = repl_strong_record(repl);
    struct cluster_strong strong = strong_state_of(repl, &record);
    bool loaded = memory->state.loading && !cluster_is_replica(cluster) && !repl_defers_role_change(repl);
    if (cluster_hands_over(cluster) && holds_replies(repl) != memory->state.holds_replies)
        return true;
    return moved || loaded || repl_link_up(repl) != memory->state.link_up ||
           repl_wants_failover(repl) != memory->state.master_lost ||
           record.version != memory->state.map_line_version ||
           memcmp(&strong, &memory->state.strong, sizeof strong) != 0;
}

static struct repl_event witness_event(enum repl_event_kind kind, const struct cluster_action *a)
{
    const struct witness_line *line = &a->witness.line;
    return (struct repl_event){
        .kind = kind,
        .witness = { .id = line->witness,
                     .name = a->witness.name,
                     .host = a->witness.ip,
                     .local = a->witness.local,
                     .winner = line->first,
                     .loser = line->second },
    };
}

bool cluster_repl_event(const struct cluster_action *a, struct repl_event *ret)
{
    switch (a->kind) {
    case CLUSTER_FOLLOW:
        *ret = (struct repl_event){ .kind = REPL_FOLLOW,
                                    .follow = { .host = bytes_of_str(a->follow.ip),
                                                .port = a->follow.port,
                                                .node_id = bytes_of(a->follow.name, CLUSTER_NAME),
                                                .moved = a->follow.moved,
                                                .ordered = a->follow.ordered,
                                                .other_shard = a->follow.other_shard } };
        return true;
    case CLUSTER_BECOME_MASTER:
        *ret = (struct repl_event){ .kind = REPL_FOLLOW,
                                    .follow = { .ordered = a->follow.ordered,
                                                .resumes = a->follow.resumes,
                                                .replaces_unreachable = a->follow.replaces_unreachable } };
        return true;
    case CLUSTER_PROMOTE:
        *ret = (struct repl_event){ .kind = REPL_FOLLOW, .follow.handover = a->promote.handover };
        return true;
    case CLUSTER_LEAVE_SHARD:
        *ret = (struct repl_event){ .kind = REPL_STRONG_RESET };
        return true;
    case CLUSTER_TELL_MEMBERS:
        *ret = (struct repl_event){ .kind = REPL_STRONG_MAP, .text = a->map_line };
        return true;
    case CLUSTER_SHARD_EXISTS:
        *ret = (struct repl_event){ .kind = REPL_STRONG_EXISTS, .n = a->strong_shard.id,
                                    .offset = (int64_t)a->strong_shard.number };
        return true;
    case CLUSTER_RESUME:
        *ret = (struct repl_event){ .kind = REPL_STRONG_RESUME, .n = a->resume.era, .text = a->resume.absent };
        return true;
    case CLUSTER_ERA:
        *ret = (struct repl_event){ .kind = REPL_STRONG_ERA, .n = a->resume.era };
        return true;
    case CLUSTER_WITNESS_HEARD:
        *ret = witness_event(REPL_WITNESS_HEARD, a);
        return true;
    case CLUSTER_WITNESS_GONE:
        *ret = witness_event(REPL_WITNESS_GONE, a);
        return true;
    case CLUSTER_WITNESS_ANSWER:
        *ret = witness_event(REPL_WITNESS_ANSWER, a);
        return true;
    default:
        return false;
    }
}

struct cluster_event cluster_repl_question(const struct repl_action *a)
{
    return (struct cluster_event){
        .kind = CLUSTER_WITNESS_ASK,
        .question = { WITNESS_ASK, a->ask.witness, a->ask.own, a->ask.other },
    };
}

struct acks {
    int acked, awaited;
};

/* Counts the connections with this node ID. A silent one may be left over from a node that has failed. */
static struct acks count_acks(const struct repl *repl, const char *node_id, int64_t offset, msec_t now)
{
    enum { ACK_AGE_MS = 1500 }; /* replicas acknowledge at least once a second */
    struct acks acks = { 0 };
    struct repl_view view;
    repl_view(repl, now, &view);
    for (int i = 0; i < view.replicas; i++) {
        struct repl_replica_view r;
        repl_replica_at(repl, i, now, &r);
        if (r.state == REPL_REPLICA_ONLINE && r.ack_age_ms < ACK_AGE_MS && !strncmp(r.node_id, node_id, CLUSTER_NAME))
            *(r.ack_offset >= offset ? &acks.acked : &acks.awaited) += 1;
    }
    return acks;
}

/* While the cluster is down, there may be no majority to turn a suspicion into FAIL. */
bool cluster_repl_shard_has(const struct cluster *cluster, const struct repl *repl, int64_t offset, msec_t now)
{
    if (repl_strong_state(repl) != STRONG_OFF)
        return repl_strong_committed(repl, offset);
    unsigned dead = cluster_ok(cluster) ? CLUSTER_NODE_FAIL : CLUSTER_NODE_FAIL | CLUSTER_NODE_PFAIL;
    int missing = 0;
    const struct cluster_node *replica;
    for (size_t i = 0; (replica = cluster_replica(cluster, cluster_myself(cluster), i)); i++) {
        struct cluster_node_view v;
        cluster_view(cluster, replica, &v);
        missing += !(v.flags & dead) && !count_acks(repl, v.name, offset, now).acked;
    }
    /* Redis replicas do not send their node ID, so all such connections have to acknowledge. */
    struct acks unnamed = count_acks(repl, "", offset, now);
    return !missing || (unnamed.acked >= missing && !unnamed.awaited);
}
