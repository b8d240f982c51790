/* A script that starts on one shard without locks (see scripts.h). */
#include "cluster/cluster.h"
#include "server/base/parts.h"
#include "server/gateway/classes/classes.h"
#include "server/gateway/hooks.h"
#include "server/gateway/program/scheduler.h"
#include "server/request/route.h"
#include "server/request/scripting.h"
#include "server/request/slot_locks.h"

enum { JOURNAL_MAX = 32 << 20 }; /* half of what a script may record, so that its second run has room */

struct local_script {
    struct script_detour detour; /* first */
    struct call *call;
    const struct instruction *in;
    struct buf replies, slots;
    uint64_t hash;
    bool has_written, is_too_long;
    bool shares_slot; /* A transaction has locked other keys of its declared slot. */
};

static bool has_only_declared_keys(const struct local_script *s, const struct instruction *in)
{
    for (int i = 0; i < in->keys_n; i++) {
        bool is_declared = false;
        for (int j = 0; j < s->in->keys_n && !is_declared; j++)
            is_declared = bytes_eq(instruction_key(in, i), instruction_key(s->in, j));
        if (!is_declared)
            return false;
    }
    return true;
}

/* The script has waited for the woken clients of its declared slots. For another slot, only a transaction can wait. */
static bool would_overtake(const struct local_script *s, const struct instruction *in)
{
    for (int i = 0; i < in->keys_n; i++) {
        bool overtakes = gateway_slots_have_turn(s->call->node, (struct tx_slots){ &in->keys[i].slot, 1 }, INT64_MAX);
        for (int j = 0; overtakes && j < s->in->keys_n; j++)
            overtakes = s->in->keys[j].slot != in->keys[i].slot;
        if (overtakes)
            return true;
    }
    return false;
}

static bool runs_here(const struct local_script *s, struct client *inner, const struct instruction *in)
{
    bool served = true;
    if (instruction_patterns(in->cmd, in->argc, in->argv))
        return false;
    /* A script that has only read can still start again, and one without its journal would have to be stopped. */
    if ((s->has_written || !instruction_only_reads(in->cmd)) && !s->is_too_long && would_overtake(s, in))
        return false;
    if (s->shares_slot && in->keys_n && has_only_declared_keys(s, in))
        return true;
    for (int i = 0; i < in->keys_n; i++)
        served &= cluster_serves(node_served(inner->node), in->keys[i].slot);
    if (instruction_crosses_slots(in))
        return served && step_may_cross_slots(inner->node, in);
    if (instruction_needs_all_shards(in->cmd))
        return false;
    struct route_reason reason;
    if (served || route_pass(inner, in->cmd, in->argc, in->argv, NULL, &reason) == ROUTE_SERVE)
        return true;
    /* In a key-by-key migration, a declared key that the script has deleted has not moved to the other node. */
    return (reason.answer == CLUSTER_ROUTE_ASK || reason.answer == CLUSTER_ROUTE_TRYAGAIN) &&
           inner->db == s->call->db && has_only_declared_keys(s, in);
}

static bool on_call(struct script_detour *detour, const struct script_call *call, struct bytes *ret_reply)
{
    struct local_script *s = (struct local_script *)detour;
    if (gateway_is_rejected(call->cmd)) {
        *ret_reply = scripts_reject(call);
        return true;
    }
    struct arena_mark mark = arena_mark(s->call->arena);
    struct instruction in = instruction_of(s->call->arena, call->cmd, call->argc, call->argv);
    bool here = runs_here(s, call->inner, &in);
    for (int i = 0; here && !s->is_too_long && i < in.keys_n; i++)
        slot_list_add(&s->slots, in.keys[i].slot);
    arena_release(s->call->arena, mark);
    if (here) {
        s->has_written |= !instruction_only_reads(call->cmd);
        return false;
    }
    detour->stop = SCRIPT_STOPPED "it used an undeclared key after more than 32 MB of replies";
    detour->discards = !(s->has_written && s->is_too_long);
    *ret_reply = BYTES("");
    return true;
}

static void on_answered(struct script_detour *detour, const struct script_call *call, struct bytes reply)
{
    struct local_script *s = (struct local_script *)detour;
    s->is_too_long |= s->replies.n + s->slots.n + reply.n > JOURNAL_MAX;
    s->hash = scripts_hash_call(s->hash, call);
    if (s->is_too_long)
        buf_done(&s->replies);
    else if (!detour->stop)
        encode_string(&s->replies, reply);
}

static void continue_late(struct programs *p, struct local_script *s)
{
    struct buf journal = BUF_INIT(BUF_UNLIMITED);
    encode_number(&journal, s->detour.random);
    encode_number(&journal, (uint64_t)scripting_time(node_scripting(p->node)));
    encode_number(&journal, s->hash);
    (void)buf_append(&journal, buf_bytes(&s->replies));
    struct task *task = task_new(s->call, buf_bytes(&journal));
    (void)buf_append(&task->slots, buf_bytes(&s->slots));
    scheduler_submit_late(p, task);
    buf_done(&journal);
}

void scripts_run_locally(struct call *c, const struct instruction *in)
{
    struct programs *p = c->node->programs;
    struct local_script s = { .detour = { .call = on_call, .answered = on_answered }, .call = c, .in = in };
    s.replies = s.slots = BUF_INIT(BUF_UNLIMITED);
    s.shares_slot = slot_locks_spare_keys(c->node, c->cmd, c->argc, c->argv);
    scripting_call_with(c, &s.detour);
    struct bytes source;
    if (s.detour.stop && scripts_find_source(c->node, in, &source))
        (void)scripts_mark_open(p, in, source);
    if (s.detour.discards && s.has_written)
        continue_late(p, &s);
    else if (s.detour.discards)
        scheduler_submit(p, task_new(c, BYTES("")));
    else if (s.detour.stop)
        p->stats.stopped_scripts++;
    buf_done(&s.replies);
    buf_done(&s.slots);
}
