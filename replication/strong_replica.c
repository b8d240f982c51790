/* A replica in strong mode: whom it follows (rule 5), how it joins (2), what it acknowledges (1), and its lease (6).
 * The rules are those of docs/protocols/strong.md. */
#include <inttypes.h>

#include "common/restart.h"
#include "replication/inner.h"

#define BACKOFF_MAX  3     /* a replica that is dropped again and again waits up to 2^3 timeouts before it joins */
#define STABLE       10    /* a membership that has lasted this many timeouts resets that wait */
#define STOPPING_MS  10000 /* if the process is still running after this, the shutdown has failed */

static void abandon_join(struct repl *r)
{
    struct strong *s = &r->strong;
    if (!s->link.join)
        return;
    s->abandoned = s->link.join;
    s->link.join = 0;
    s->link.told_retired = false;
}

void member_link_reset(struct repl *r)
{
    abandon_join(r);
    r->strong.link = (struct strong_link){ .acked = -1 };
}

/* A sub-replica is never a member. The target of FAILOVER answers as a replica, but our PSYNC promotes it. */
static bool follows_master(const struct repl *r)
{
    return r->link.master_is_ouro && !r->strong.link.to_replica;
}

/* ---- the handshake ---- */

/* A restart could bring the incarnation back until its retirement is saved. */
static struct bytes retired_text(struct repl *r)
{
    struct strong *s = &r->strong;
    struct retirement none = { 0 };
    s->link.told_retired = !store_blocks(r);
    return arena_printf(&r->arena, "%" PRIx64 ":%s", s->abandoned,
                        retirement_format(s->link.told_retired ? &s->retired : &none, &r->arena).p);
}

struct bytes member_handshake(struct repl *r)
{
    const struct strong *s = &r->strong;
    if (!s->on)
        return BYTES("");
    return arena_printf(&r->arena, STRONG_LINE_PREFIX "%" PRIx64 ":%" PRIx64 ":%" PRIu64 ":%d:%s:1%s",
                        s->membership.shard, s->id, s->membership.number, s->restarted, retired_text(r).p,
                        doubt_field(r).p);
}

/* strong:<shard>:<incarnation>:<committed number>:<offset>:<retired incarnation>:<another>:<stalled>[:<doubt>]
 * [committed:...] */
void member_heard_answer(struct repl *r, struct bytes rest)
{
    struct strong *s = &r->strong;
    struct bytes word = take_word(&rest);
    uint64_t shard, id, retired;
    int64_t number, offset, stalled;
    s->veto.pending = false;
    if (!field_skip(&word, STRONG_LINE_PREFIX) || !field_take_id(&word, &shard) || !field_take_id(&word, &id) ||
        !field_take_number(&word, 0, MEMBERSHIP_NUMBER_MAX, &number) ||
        !field_take_number(&word, 0, OFFSET_MAX, &offset) || !field_take_id(&word, &retired)) {
        s->master_is_strong = false;
        return;
    }
    s->link.shard = shard;
    s->link.id = id;
    s->left_author &= id != s->membership.members[0].id;
    s->link.number_committed = (uint64_t)number;
    s->link.offset = offset;
    s->master_is_strong |= shard != 0;
    if (s->id)
        strong_release(r, retired);
    if (field_take_id(&word, &retired) && s->id)
        strong_release(r, retired);
    if (field_take_number(&word, 0, 1, &stalled)) {
        s->link.stalled = stalled;
        if (s->id && membership_find(&s->membership, id))
            s->author_stalled = stalled;
    }
    (void)field_take_number(&word, 1, OFFSET_MAX, &s->link.doubt);
    (void)strong_heard_committed(r, take_word(&rest));
}

/* A master founds a shard only with a replica, so it is enough that a Sentinel reaches either of them. */
void member_relay_veto(struct repl *r, uint64_t shard, uint64_t number)
{
    struct strong *s = &r->strong;
    if (!s->on || s->membership.shard || repl_link_up(r))
        return;
    if (shard != s->veto.shard)
        repl_trace(r, REPL_NOTICE, STRONG_SAYS "Sentinel reports that shard %" PRIx64 " exists.", shard);
    if (shard != s->veto.shard && r->link.peer && !s->link.shard) { /* The handshake has to be repeated. */
        repl_link_close(r);
        r->link.retry_at = r->env.now;
    }
    s->veto.shard = shard;
    s->veto.number = number;
    s->veto.pending = !s->link.shard;
}

struct bytes member_veto_word(struct repl *r)
{
    const struct strong *s = &r->strong;
    if (!s->on || !s->veto.pending || s->membership.shard)
        return BYTES("");
    return arena_printf(&r->arena, RESTART_SHARD "%" PRIx64 ":%" PRIu64, s->veto.shard, s->veto.number);
}

static const char out_of_date[] =
    STRONG_SAYS "this member keeps its data and does not follow a master whose membership is out of date. Promote a "
                "member, for example with REPLICAOF NO ONE on this node";

/* Rule 5. Returns why a member must not sync with the node that has answered, or NULL. */
static const char *objection(const struct repl *r)
{
    const struct strong *s = &r->strong;
    const struct strong_link *l = &s->link;
    if (l->shard != s->membership.shard)
        return STRONG_SAYS "this member keeps its data and does not follow a master from outside its shard. Promote "
                           "a member. To discard the data instead, run CONFIG SET strong no";
    if (!l->id)
        return STRONG_SAYS "this member keeps its data and does not follow a master that may have lost acknowledged "
                           "writes. Promote a member, for example with REPLICAOF NO ONE on this node";
    if (l->id == s->id || (!membership_find(&s->membership, l->id) && l->number_committed <= s->membership.number))
        return out_of_date;
    return NULL;
}

/* A former member may have the last copy of writes that an outdated master lacks. A master has them all if it has
 * committed since its start, or if it wrote this replica's stream itself and is still a member. */
static bool master_has_all_commits(const struct repl *r)
{
    const struct strong *s = &r->strong;
    bool is_author = s->link.id && s->membership.n && s->link.id == s->membership.members[0].id &&
                     lineage_find(&r->link.report.lineage, bytes_of_str(r->id.hex));
    return s->link.shard == s->membership.shard && (s->link.number_committed || is_author);
}

bool repl_strong_was_overruled(const struct repl *r)
{
    const struct strong *s = &r->strong;
    if (!s->on || !s->link.shard || s->link.shard != s->membership.shard ||
        s->link.number_committed / FORCE_GAP <= s->membership.number / FORCE_GAP)
        return false;
    struct lineage ours;
    repl_history(r, &ours);
    return !r->link.report.has_lineage || lineage_judge(&r->link.report.lineage, &ours, NULL) != LINEAGE_KEPT;
}

bool member_refuses(struct repl *r)
{
    struct strong *s = &r->strong;
    struct link *l = &r->link;
    s->link.to_replica = l->master_is_replica && !l->psync_failover;
    if (s->id && s->link.shard != s->membership.shard && s->membership.n == 1 && r->env.keys == 0)
        strong_leave_shard(r, "has no data and follows a master of another shard");
    if (s->id && s->link.to_replica && s->link.id == s->membership.members[0].id)
        s->author_stalled = true;
    const char *why = s->id ? objection(r) : NULL;
    if (!why && doubt_yields_to(r, s->link.doubt, !s->link.to_replica))
        strong_retire(r, "may have lost writes in a reboot, and another member has at least its data");
    if (!why && s->id && (s->doubt || s->link.doubt))
        why = STRONG_SAYS "this member keeps its data, because its master may have lost more writes in a reboot";
    if (why && why != s->refuses) {
        repl_trace(r, REPL_WARNING, "Refusing to sync with master %s. %s.", l->name, why);
        s->refuses_since = r->env.now;
    }
    s->refuses = why;
    if (s->link.shard == s->membership.shard)
        s->master_of_other_shard = false;
    else if (s->id && s->link.id) /* this outlasts a failover in that shard */
        s->master_of_other_shard = true;
    if (!why) {
        s->link.trusted = s->on && (s->id || master_has_all_commits(r));
        return false;
    }
    /* A rightful master may need some time to commit a higher number than the one that we have just shown it. */
    bool patient = why == out_of_date && r->env.now - s->refuses_since < 2 * strong_timeout(r);
    s->wants_failover = !s->link.to_replica && !patient;
    repl_link_close(r);
    link_move(r, REPL_LINK_GUARDED);
    l->retry_at = r->env.now + sooner(strong_timeout(r) / 4, SECOND_MS);
    l->down_since = r->env.now; /* the master is alive, so an election must not take our data for outdated */
    return true;
}

void member_connected(struct repl *r)
{
    struct strong *s = &r->strong;
    s->lost = false;
    s->waiting_since = r->env.now;
    if (!s->on || s->id || !s->link.shard || s->link.shard == s->membership.shard)
        return;
    /* From now on we have data of this shard, and a master that has lost its files must learn that from us. */
    s->membership = (struct membership){ .shard = s->link.shard, .timeout_ms = strong_timeout(r) };
    s->store.damage[0] = 0;
    store_changed(r, false);
}

/* ---- the stream ---- */

static void joined(struct repl *r)
{
    struct strong *s = &r->strong;
    s->id = s->link.join;
    s->joined = s->membership.number;
    s->link.join = 0;
    s->link.id = s->membership.members[0].id; /* a founding master had none in the handshake */
    s->link.heartbeats_n = 0;
    s->joined_at = s->waiting_since = r->env.now;
    strong_heard_heartbeat(r); /* the master's lease may date from when it was the only member */
    repl_trace(r, REPL_NOTICE, STRONG_SAYS "this replica has joined the shard.");
}

static void dropped(struct repl *r)
{
    struct strong *s = &r->strong;
    msec_t timeout = strong_timeout(r);
    if (r->env.now - s->joined_at > STABLE * timeout)
        s->times_dropped = 0;
    if (s->times_dropped)
        s->join_after = r->env.now + (timeout << (s->times_dropped - 1));
    s->times_dropped += s->times_dropped <= BACKOFF_MAX;
    strong_retire(r, "was dropped by the master");
}

static void apply_membership(struct repl *r, struct bytes text)
{
    struct strong *s = &r->strong;
    struct membership m;
    r->quiet_from = history_offset(r);
    if (!s->on)
        return;
    if (!membership_parse(text, &m) || m.n == 0) {
        strong_retire(r, "received a membership that it cannot read");
        return;
    }
    if (s->id && m.shard == s->membership.shard && m.number < s->membership.number)
        return; /* after a restart, the stream may resume before the membership in strong.conf */
    strong_set_membership(r, &m);
    s->membership_end = history_offset(r);
    s->restarted = false;
    s->store.damage[0] = 0;
    if (membership_find(&m, s->link.join))
        joined(r);
    else if (s->id && !membership_find(&m, s->id))
        dropped(r);
    if (s->contested != CONTESTED_SEVERAL && !membership_find(&m, s->contested))
        s->contested = 0;
    store_changed(r, s->id != 0);
}

static void apply_commit(struct repl *r, struct bytes text)
{
    struct strong *s = &r->strong;
    int64_t commit;
    if (s->id && field_take_number(&text, 0, history_offset(r), &commit) && commit > s->commit)
        strong_commit(r, commit);
}

/* The third heartbeat proves that all members have acknowledged the second, which was appended after we applied the
 * first. A node that drops us has seen the second, and waits longer than the lease lasts. Heartbeats from before
 * the handshake prove nothing, because we may have acknowledged them on an earlier connection. */
static void apply_heartbeat(struct repl *r)
{
    struct strong *s = &r->strong;
    struct strong_link *l = &s->link;
    strong_heard_heartbeat(r);
    l->ack_needed = history_offset(r);
    if (!s->id || !follows_master(r) || history_offset(r) <= l->offset)
        return;
    bool grants = l->heartbeats_n == 2;
    if (grants && l->heartbeats[0] + strong_timeout(r) > s->lease_until)
        s->lease_until = l->heartbeats[0] + strong_timeout(r);
    l->heartbeats[0] = l->heartbeats[1];
    l->heartbeats[1] = r->env.now;
    l->heartbeats_n += !grants;
    if (grants && s->contested && s->lease_until > r->env.now) {
        strong_retire(r, "was voted on by the witnesses and must join again");
    } else if (grants && !s->confirmed) {
        s->confirmed = true;
        if (s->store.durable)
            store_changed(r, false);
    }
}

void member_applied(struct repl *r, struct bytes line)
{
    struct strong *s = &r->strong;
    uint64_t id;
    if (!field_skip(&line, STRONG_LINE_PREFIX))
        return;
    struct bytes kind = field_take(&line, ':');
    s->master_is_strong = !bytes_is(kind, "off");
    pace_leave_if_drained(r);
    if (bytes_is(kind, "commit")) {
        apply_commit(r, line);
    } else if (bytes_is(kind, "stalled")) {
        s->author_stalled = s->link.stalled = true;
    } else if (bytes_is(kind, "heartbeat")) {
        apply_commit(r, line);
        (void)field_take(&line, ':');
        strong_set_map_line(r, field_take(&line, ':'));
        apply_heartbeat(r);
        deferral_heard_heartbeat(r);
        s->author_stalled = s->link.stalled = false;
    } else if (bytes_is(kind, "members")) {
        apply_membership(r, line);
        s->author_stalled = s->left_author = false;
    } else if (bytes_is(kind, "map")) {
        strong_set_map_line(r, field_take(&line, ':'));
        r->quiet_from = history_offset(r);
    } else if (bytes_is(kind, "deferred")) {
        deferral_heard(r);
    } else if (bytes_is(kind, "leave")) {
        if (s->id && field_take_id(&line, &id) && id == s->id)
            pace_heard_leave(r);
    } else if (bytes_is(kind, "renew")) {
        if (s->id && field_take_id(&line, &id) && id == s->id)
            s->contested = CONTESTED_SEVERAL;
    } else if (bytes_is(kind, "off") && !s->id) {
        strong_leave_shard(r, "follows a master that has turned strong mode off");
    }
}

/* ---- acknowledgments ---- */

static bool has_all_commands(const struct repl *r)
{
    return r->whole_to < 0 && !r->link.omit.lacks;
}

/* A replica that cannot save its state would stall the shard as soon as it joined. It finishes its saves first, so that
 * it can report how long they take. */
static bool wants_to_join(const struct repl *r)
{
    const struct strong *s = &r->strong;
    if (s->was_reset) /* The link is about to close, and the master would wait for the new member. */
        return false;
    return s->on && !s->id && !s->link.join && follows_master(r) && has_all_commands(r) && !store_blocks(r) &&
           !s->store.dirty && !s->store.saving && !s->store.failure[0] && r->env.now >= s->join_after;
}

static bool must_tell_retired(const struct repl *r)
{
    const struct strong *s = &r->strong;
    return (s->retired.id || s->abandoned) && !s->link.told_retired && !store_blocks(r) && r->link.master_is_ouro;
}

static bool may_acknowledge(const struct repl *r)
{
    return r->strong.id && !r->strong.doubt && !store_blocks(r) && has_all_commands(r);
}

bool repl_strong_withholds_acks(const struct repl *r)
{
    return r->replica && r->strong.id && store_blocks(r);
}

bool member_ack_due(const struct repl *r)
{
    const struct strong_link *l = &r->strong.link;
    if (may_acknowledge(r) && (l->acked < r->quiet_from || l->acked < l->ack_needed || deferral_must_object(r)))
        return true;
    if (may_acknowledge(r) && transfer_report_due(r))
        return true;
    return wants_to_join(r) || must_tell_retired(r);
}

int member_ack(struct repl *r, struct bytes argv[8])
{
    struct strong *s = &r->strong;
    int n = 0;
    if (must_tell_retired(r)) {
        argv[n++] = BYTES("RETIRED");
        argv[n++] = retired_text(r);
    }
    if (wants_to_join(r))
        s->link.join = strong_new_id(r);
    if (may_acknowledge(r))
        s->link.acked = history_offset(r);
    else if (!s->link.join)
        return n;
    argv[n++] = s->id ? BYTES("MEMBER") : BYTES("JOIN");
    argv[n++] = arena_printf(&r->arena, "%" PRIx64, s->id ? s->id : s->link.join);
    if (s->id) {
        n += deferral_ack(r, argv + n);
        n += transfer_ack(r, argv + n);
    } else if (store_slow_save_ms(r)) {
        argv[n++] = BYTES("SAVETIME");
        argv[n++] = arena_printf(&r->arena, "%lld", (long long)store_slow_save_ms(r));
    }
    return n;
}

/* ---- steps ---- */

void member_withdraw(struct repl *r, const char *why)
{
    abandon_join(r);
    strong_retire(r, why);
}

void member_settle(struct repl *r)
{
    struct strong *s = &r->strong;
    if (!has_all_commands(r))
        member_withdraw(r, "could not execute a command of its master");
    if (s->commit > history_offset(r)) /* history_rewind has taken heartbeats back */
        s->commit = history_offset(r);
    bool pair = s->membership.n == 2 && s->link.id != s->id && membership_find(&s->membership, s->link.id);
    if (pair && may_acknowledge(r) && repl_link_up(r))
        strong_commit(r, history_offset(r));
    pace_measure_again(r);
    if (!must_tell_retired(r))
        return;
    if (r->link.state == REPL_LINK_HANDSHAKE && s->link.stalled) {
        /* Without this report, the master may never start the sync after which we could send it. */
        repl_link_close(r);
        r->link.retry_at = r->env.now;
    } else {
        link_ack(r); /* a process that shuts down has no later step */
    }
}

/* Leaving spares the master a timeout. A replica stays a member if its master may be gone or cannot do without it,
 * because its data files may then be the last complete copy. */
void member_stopping(struct repl *r)
{
    struct strong *s = &r->strong;
    bool needed = strong_is_full(r) && membership_count_full(&s->membership) - 2 < strong_copies_required(r);
    if (!s->on || !r->replica)
        return;
    s->join_after = r->env.now + STOPPING_MS;
    if (repl_link_up(r) && !needed && (s->lease_until > r->env.now || !strong_is_full(r)))
        member_withdraw(r, "is shutting down");
}
