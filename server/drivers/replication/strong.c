/* See strong.h. */
#include "server/drivers/replication/strong.h"

#include <errno.h>

#include "cluster/contact.h"
#include "common/memory/alloc.h"
#include "common/log.h"
#include "replication/strong_expiry.h"
#include "server/base/config.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/clients.h"
#include "server/clients/tracking.h"
#include "server/disk/aof.h"
#include "server/drivers/observer.h"
#include "server/drivers/replication/hello_channel.h"
#include "server/drivers/replication/loading_notice.h"
#include "server/drivers/replication/replication_inner.h"
#include "server/drivers/replication/strong_file.h"
#include "server/request/dispatch.h"
#include "server/request/gates.h"
#include "server/request/propagate.h"
#include "server/request/published.h"

struct strong_driver {
    struct node *node;
    const struct replication_config *config;
    struct strong_file *file;
    struct loading_notice *notice; /* NULL once the data files are loaded */
    bool enabled; /* `strong`, as last applied */
    bool fenced;  /* the loop's fence is on */
    bool newly_locked; /* by the CONFIG SET that is being prepared */
    bool warned_of_eviction;
    bool rewrite_due; /* CONFIG REWRITE ran during the candidacy */
    enum strong_state state;
    struct fence_state before_step; /* what held output may still rely on if the step ends the fence's validity */
    msec_t delay_until;             /* requests wait until then instead of being refused; 0: none has asked yet */
    bool delay_over;                /* that time has passed, and the state is still the same */
    int64_t resumed_offset;         /* of the stream when reads of expired keys were last resumed */
    enum aof_safety safety;         /* of the append-only file, as last reported */
    int64_t aof_sequence;
    bool reports_less_safety;       /* see report_safety */
    struct held_messages messages;
};

static struct replication *replication_of(const struct strong_driver *s)
{
    return node_replication(s->node);
}

static const struct repl *machine_of(const struct strong_driver *s)
{
    return replication_of(s)->machine;
}

/* A node with `cluster-voter only` never founds a shard. It has no data to protect, and its gateway must answer. */
static bool only_votes(const struct strong_driver *s)
{
    if (!node_cluster(s->node) || repl_strong_state(machine_of(s)) != STRONG_FOUNDING)
        return false;
    const struct cluster *cluster = node_published(s->node)->cluster;
    struct cluster_node_view me;
    cluster_view(cluster, cluster_myself(cluster), &me);
    return me.voter == CLUSTER_VOTER_ONLY && me.slots == 0;
}

/* ---- the fence ---- */

/* Output may reveal changes that the machine has not heard of yet: those of a suspended script, or of the stream. */
static int64_t last_change(const struct strong_driver *s)
{
    const struct replication *r = replication_of(s);
    bool known = propagate_is_settled(node_propagate(s->node)) && r->applied == r->told_applied;
    return known ? repl_last_change(r->machine) : FENCE_UNKNOWN;
}

static struct fence_state state_without_clock(const struct strong_driver *s)
{
    struct strong_fence f = repl_strong_fence(machine_of(s));
    return (struct fence_state){ last_change(s), f.commit, f.serving ? f.lease_until : 0 };
}

static void on_fence_state(void *ctx, struct fence_state *ret)
{
    *ret = state_without_clock(ctx);
    ret->now = clock_monotonic_us() / 1000;
}

static void close_held(struct strong_driver *s, struct fence_state last, const char *why)
{
    struct io *io = node_io(s->node);
    last.now = clock_monotonic_us() / 1000;
    held_messages_reset(&s->messages, &last);
    uint64_t closed = io_fence_reset(io, &last);
    if (closed)
        log_warning("Strong mode: closed %llu connections whose replies were not committed (%s)",
                    (unsigned long long)closed, why);
}

static void set_fenced(struct strong_driver *s, bool on)
{
    struct io *io = node_io(s->node);
    s->fenced = on;
    if (on) {
        io_fence_begin(io, on_fence_state, s);
        return;
    }
    const struct fence_state open = { .commit = INT64_MAX, .lease_until = INT64_MAX };
    held_messages_reset(&s->messages, &open);
    (void)io_fence_reset(io, &open);
    io_fence_end(io);
}

bool strong_driver_hold_message(struct strong_driver *s, struct bytes channel, struct bytes message, bool sharded)
{
    if (!s->fenced && s->messages.bytes.n == 0)
        return false;
    held_messages_add(&s->messages, channel, message, sharded);
    return true;
}

uint64_t strong_driver_held_messages(const struct strong_driver *s)
{
    return held_messages_count(&s->messages);
}

void strong_driver_send_messages(struct strong_driver *s, held_messages_sender *send, void *ctx)
{
    int64_t sequence;
    if (s->messages.bytes.n == 0)
        return;
    if (aof_safety(node_aof(s->node), &sequence) < s->safety)
        return; /* They may reveal a write that the file lacks, so report_safety must decide about them first. */
    struct fence_state state = { .commit = INT64_MAX, .lease_until = INT64_MAX };
    if (s->fenced)
        on_fence_state(s, &state);
    held_messages_send(&s->messages, &state, send, ctx);
}

/* ---- the gate ---- */

/* Whether the node will probably serve soon. Cluster clients retry automatically, and may need another node. */
static bool is_transient(const struct strong_driver *s, bool writes)
{
    if (node_cluster(s->node))
        return false;
    switch (s->state) {
    case STRONG_FOUNDING:
    case STRONG_CANDIDATE: return true;
    case STRONG_JOINING:
    case STRONG_MEMBER: return !writes;
    case STRONG_OUTSIDE: return !writes && repl_link_up(machine_of(s));
    case STRONG_OFF:
    case STRONG_MASTER:
    case STRONG_DEPOSED:
    case STRONG_VOID: break;
    }
    return false;
}

bool strong_delays(struct strong_driver *s, bool writes)
{
    enum { DELAY_MS = 2500 }; /* longer than founding takes, and shorter than the read timeout of go-redis */
    if (s->delay_over || !is_transient(s, writes))
        return false;
    if (s->delay_until == 0)
        s->delay_until = replication_now(replication_of(s)) + DELAY_MS;
    return true;
}

static void refresh_gate(struct strong_driver *s)
{
    enum strong_state state = repl_strong_state(machine_of(s));
    bool refuses = (repl_strong_refusal(machine_of(s)) && !only_votes(s)) || repl_is_held(machine_of(s));
    if (state == s->state && refuses == !!(node_gates(s->node) & GATE_STRONG))
        return;
    /* Invalidations may stop now. The fence closes these connections, which makes their clients drop their caches. */
    if (refuses && !(node_gates(s->node) & GATE_STRONG) && tracking_active(node_tracking(s->node)))
        tracking_touched(node_tracking(s->node), NULL, bytes_of(NULL, 0), NULL, false);
    s->state = state;
    node_published(s->node)->founding = state == STRONG_FOUNDING;
    ks_set_expire_by_deletion(node_keyspace(s->node), !repl_may_hide_expired(machine_of(s)));
    node_set_gate(s->node, GATE_STRONG, refuses);
    if (!refuses || s->delay_over)
        s->delay_until = 0;
    s->delay_over = false;
    dispatch_shard_changed(node_dispatch(s->node));
}

/* ---- expiration ---- */

static void refresh_expiry_gate(struct strong_driver *s)
{
    bool on = s->enabled && replication_of(s)->replica && ks_first_due(node_keyspace(s->node)) != INT64_MAX;
    if (!on && (node_gates(s->node) & GATE_EXPIRY)) {
        dispatch_shard_changed(node_dispatch(s->node));
        io_wake(node_io(s->node));
    }
    node_set_gate(s->node, GATE_EXPIRY, on);
}

/* The stream may have brought a deletion, a renewal, or a heartbeat that proves that the master has sent neither. */
static void resume_expired_reads(struct strong_driver *s)
{
    if (!(node_gates(s->node) & GATE_EXPIRY) || s->resumed_offset == repl_offset(machine_of(s)))
        return;
    s->resumed_offset = repl_offset(machine_of(s));
    msec_t age = replication_now(replication_of(s)) - repl_strong_current_at(machine_of(s));
    msec_t from = repl_is_expiration_deferred(machine_of(s)) ? 0 : (io_now_wall(node_io(s->node)) / 1000) - age;
    ks_set_undecided_from(node_keyspace(s->node), from);
    dispatch_shard_changed(node_dispatch(s->node));
}

static void report_waiting_reads(struct strong_driver *s)
{
    struct replication *r = replication_of(s);
    if ((node_gates(s->node) & GATE_EXPIRY) && dispatch_awaits_shard(node_dispatch(s->node)) &&
        repl_note_waiting_read(r->machine))
        repl_heard_kind(r, REPL_TICK);
}

bool strong_driver_may_defer_expiration(const struct strong_driver *s)
{
    return repl_may_defer_expiration(machine_of(s));
}

void strong_driver_set_expiration_deferred(struct strong_driver *s, bool is_deferred)
{
    repl_set_expiration_deferred(replication_of(s)->machine, is_deferred);
}

/* ---- steps of the machine ---- */

static void report_durable(struct strong_driver *s, uint64_t files_id, uint64_t file_id)
{
    struct repl_event e = { .kind = REPL_STRONG_DURABLE, .n = files_id, .file_id = file_id };
    repl_heard(replication_of(s), &e);
}

void strong_driver_starting(struct strong_driver *s, bool from_aof, struct repl_event *started)
{
    loading_notice_free(s->notice, true);
    s->notice = NULL;
    strong_file_load(s->file, from_aof, started);
    if (!s->enabled || !from_aof)
        return;
    /* The file is as complete as it was, so a second crash right after the start must not cost the membership. */
    s->aof_sequence = -1; /* report_safety corrects this before anything is sent */
    report_durable(s, started->started.files_id, started->started.file_id);
}

void strong_driver_before_step(struct strong_driver *s, const struct repl_event *e)
{
    if (!s->fenced)
        return;
    s->before_step = state_without_clock(s);
    if (e->kind == REPL_APPLIED || s->reports_less_safety)
        s->before_step.offset = FENCE_UNKNOWN;
}

static void save(struct strong_driver *s, struct bytes text, bool syncs_data)
{
    struct aof *aof = node_aof(s->node);
    int e = syncs_data && aof_is_on(aof) ? aof_sync(aof) : 0;
    const char *error = e < 0 ? strerror(-e) : strong_file_save(s->file, text);
    io_refresh_now(node_io(s->node));
    repl_heard(replication_of(s),
               &(struct repl_event){ .kind = REPL_STRONG_SAVED, .text = bytes_of_str(error ? error : "") });
}

void strong_driver_perform(struct strong_driver *s, const struct repl_action *a)
{
    if (a->kind == REPL_STRONG_SAVE)
        save(s, a->bytes, a->on);
    else if (a->kind == REPL_STRONG_CLOSE_HELD && s->fenced)
        close_held(s, s->before_step, a->text.p);
    else if (a->kind == REPL_WITNESS_ASK && node_cluster(s->node))
        DRIVERS_NOTIFY(s->node, witness_asked, a);
    else if (a->kind == REPL_WITNESS_ASK)
        hello_channel_ask(s->node, a);
}

bool strong_driver_after_step(struct strong_driver *s)
{
    if ((repl_strong_fence(machine_of(s)).on && !only_votes(s)) != s->fenced)
        set_fenced(s, !s->fenced);
    refresh_gate(s);
    return s->enabled || s->fenced || s->state != STRONG_OFF || repl_is_held(machine_of(s));
}

/* ---- the data files ---- */

/* Replies and acknowledgments are queued before the append-only file is written. If the file has become less safe and
 * strong.conf cannot be updated to say so, a restart would trust a file that lacks the changes of this iteration, so
 * none of them may be sent. The node then stops serving, and the fence must not count that output as committed. */
static void report_safety(struct strong_driver *s)
{
    int64_t sequence = 0;
    enum aof_safety safety = s->enabled ? aof_safety(node_aof(s->node), &sequence) : AOF_INCOMPLETE;
    if (safety == s->safety && sequence == s->aof_sequence)
        return;
    s->reports_less_safety = safety < s->safety;
    s->safety = safety;
    s->aof_sequence = sequence;
    uint64_t id = safety == AOF_INCOMPLETE ? 0 : strong_file_id_of_aof(s->file, safety == AOF_SYNCED);
    report_durable(s, id, id ? strong_file_id_of_last_aof(s->file) : 0);
    if (s->reports_less_safety && repl_strong_withholds_acks(machine_of(s)))
        upstream_abort(replication_of(s), "the append-only file may be incomplete and strong.conf can't be saved");
    if (s->reports_less_safety && s->messages.bytes.n)
        io_wake(node_io(s->node)); /* strong_driver_send_messages has skipped them. */
    s->reports_less_safety = false;
}

void strong_driver_shutdown(struct strong_driver *s, bool snapshot)
{
    if (s->state == STRONG_OFF)
        return;
    struct aof *aof = node_aof(s->node);
    int64_t sequence;
    uint64_t id = 0;
    replication_tell(replication_of(s), &(struct repl_event){ .kind = REPL_STRONG_STOPPING });
    if (aof_is_on(aof) && aof_safety(aof, &sequence) != AOF_INCOMPLETE && aof_unsynced(aof) == 0)
        id = strong_file_id_of_aof(s->file, true);
    else if (!aof_is_on(aof) && snapshot)
        id = strong_file_id_of_snapshot(s->file);
    if (id)
        replication_tell(replication_of(s), &(struct repl_event){ .kind = REPL_STRONG_STOPPED, .n = id });
}

/* ---- the configuration file ---- */

void strong_driver_config_rewritten(struct strong_driver *s)
{
    s->rewrite_due = s->state == STRONG_CANDIDATE;
}

/* Sentinel sends CONFIG REWRITE right after REPLICAOF NO ONE, when a candidate is still a replica. */
static void repeat_rewrite(struct strong_driver *s)
{
    s->rewrite_due = false;
    struct buf error = BUF_INIT(BUF_UNLIMITED);
    if (!replication_of(s)->replica && config_rewrite(node_config(s->node), false, &error) < 0)
        log_warning("Can't record the promotion in the configuration file: %s", buf_cstr(&error));
    buf_done(&error);
}

/* ---- each event loop iteration ---- */

void strong_driver_turn(struct strong_driver *s)
{
    resume_expired_reads(s);
    if (s->notice)
        loading_notice_turn(s->notice, replication_now(replication_of(s)));
    if (s->delay_until == 0 || s->delay_over || replication_now(replication_of(s)) < s->delay_until)
        return;
    s->delay_over = true;
    dispatch_shard_changed(node_dispatch(s->node));
}

usec_t strong_driver_before_wait(struct strong_driver *s)
{
    struct replication *r = replication_of(s);
    if (WITH_CHECKS)
        ASSERT(node_published(s->node)->founding == (s->state == STRONG_FOUNDING));
    if (s->state == STRONG_FOUNDING) /* cluster-voter may have changed. */
        (void)strong_driver_after_step(s);
    if (r->started)
        report_safety(s);
    if (s->rewrite_due && s->state != STRONG_CANDIDATE)
        repeat_rewrite(s);
    upstream_tell_applied(r);
    refresh_expiry_gate(s);
    report_waiting_reads(s);
    if (s->fenced && !repl_strong_fence(r->machine).serving)
        close_held(s, state_without_clock(s), "this node cannot serve data");
    msec_t next = repl_next_tick(r); /* it may have changed since replication_before_wait */
    if (s->delay_until && !s->delay_over && s->delay_until < next)
        next = s->delay_until;
    return clock_deadline_us(next);
}

/* ---- administration ---- */

const char *strong_driver_check_config(struct strong_driver *s)
{
    s->newly_locked = s->config->strong && !strong_file_is_locked(s->file);
    if (s->enabled && strong_file_moved(s->file))
        return "dir can't be changed in strong mode, because the state file has to stay with the data files";
    if (s->config->strong == s->enabled)
        return NULL;
    return s->config->strong ? strong_file_lock(s->file) : repl_strong_disable_refusal(machine_of(s));
}

void strong_driver_config_rejected(struct strong_driver *s)
{
    if (s->newly_locked)
        strong_file_unlock(s->file);
    s->newly_locked = false;
}

static void warn_of_eviction(struct strong_driver *s)
{
    const struct options *o = node_options(s->node);
    bool evicts = s->enabled && o->keyspace.maxmemory && o->keyspace.maxmemory_policy != POLICY_NOEVICTION &&
                  o->keyspace.cache_dbs.n == 0 && !o->cluster.enabled; /* There, DOCTOR advises `strong no`. */
    if (evicts && !s->warned_of_eviction)
        log_warning("Strong mode: with maxmemory-policy %s, eviction deletes acknowledged writes. Use noeviction.",
                    maxmemory_policy_name(o));
    s->warned_of_eviction = evicts;
}

void strong_driver_configured(struct strong_driver *s)
{
    struct replication *r = replication_of(s);
    bool turned_on = s->config->strong && !s->enabled;
    s->newly_locked = false;
    s->enabled = s->config->strong;
    warn_of_eviction(s);
    if (!s->enabled)
        report_safety(s); /* nothing keeps it up to date from now on */
    refresh_expiry_gate(s);
    if (turned_on && r->replica && r->may_differ) {
        log_notice("Strong mode: this replica could write or evict keys, so it needs a full sync before it joins");
        replication_change_id(r);
    }
}

const char *strong_driver_force(struct strong_driver *s)
{
    struct replication *r = replication_of(s);
    const char *refusal = repl_strong_force_refusal(r->machine, replication_now(r));
    if (refusal)
        return refusal;
    struct buf absent = BUF_INIT(BUF_UNLIMITED);
    if (node_cluster(s->node))
        cluster_list_absent(node_published(s->node)->cluster, &absent);
    replication_tell(r, &(struct repl_event){ .kind = REPL_STRONG_FORCE, .text = bytes_of_str(buf_cstr(&absent)) });
    buf_done(&absent);
    return NULL;
}

int strong_driver_start(struct strong_driver *s)
{
    if (s->enabled || !s->config->strong)
        return 0;
    s->enabled = true;
    warn_of_eviction(s);
    const char *error = strong_file_lock(s->file);
    if (error)
        log_warning("Can't start in strong mode: %s", error);
    else
        s->notice = loading_notice_new(s->node, strong_file_peek(s->file));
    return error ? -EINVAL : 0;
}

int strong_driver_new(struct node *node, struct strong_driver **ret_driver)
{
    struct strong_driver *s = *ret_driver = mem_zalloc(sizeof(*s));
    s->node = node;
    s->config = &node_options(node)->replication;
    s->file = strong_file_new(node);
    held_messages_init(&s->messages);
    return strong_driver_start(s);
}

void strong_driver_free(struct strong_driver *s)
{
    if (!s)
        return;
    loading_notice_free(s->notice, false);
    strong_file_free(s->file);
    held_messages_done(&s->messages);
    mem_free(s);
}
