/* Decides when strong.conf is saved, and restores the state from it at startup.
 *
 * One save runs at a time and writes the whole state. A change is "required" if other nodes would be misled by the old
 * file after a crash: a new membership, a retired incarnation, or data files that are no longer complete. Until such a
 * change is saved, this node neither acknowledges nor commits. Other changes only improve availability. */
#include <stdio.h>

#include "replication/inner.h"

#define RETRY_MS 500

/* ---- slow disks ----
 *
 * A member is silent while it saves, and joining takes saves. If the master allowed only the timeout for them, it would
 * drop a member with a slow disk each time that it joined. Waiting longer is always safe. */

enum {
    SAVE_TIME_VALID_MS = 60000,
    SAVES_PER_WAIT = 4, /* A former master saves a vote, a proposal, its role and the membership before it answers. */
};

static msec_t if_slow(const struct repl *r, struct save_time t)
{
    return r->env.now < t.valid_until && t.ms * SAVES_PER_WAIT > strong_timeout(r) ? t.ms : 0;
}

/* One very slow save may be a hang that is over, so it counts as at most two timeouts. */
static void note_save_time(struct repl *r)
{
    struct strong_store *st = &r->strong.store;
    msec_t limit = st->took_ms > 2 * strong_timeout(r) ? st->took_ms : 2 * strong_timeout(r);
    st->took_ms = r->env.now - st->began_at;
    st->own = (struct save_time){ sooner(st->took_ms, limit), r->env.now + SAVE_TIME_VALID_MS };
}

msec_t store_slow_save_ms(const struct repl *r)
{
    return if_slow(r, r->strong.store.own);
}

void store_heard_save_time(struct repl *r, msec_t ms)
{
    struct strong_store *st = &r->strong.store;
    if (ms >= if_slow(r, st->reported))
        st->reported = (struct save_time){ ms, r->env.now + SAVE_TIME_VALID_MS };
}

/* A stable shard has no recent saves, but a member is also silent while it finishes a rewrite of its append-only file.
 * If this node's disk is just as slow, dropping that member would take longer than waiting for it. */
msec_t store_expected_save_ms(const struct repl *r)
{
    msec_t own = store_slow_save_ms(r), shared = if_slow(r, (struct save_time){ r->env.save_ms, REPL_NEVER });
    return own > shared ? own : shared;
}

/* The election of a candidate may have been the first save since the disks became slow, so that no other node has
 * reported one yet. The time that the cluster allows for the promotion already reflects it. */
msec_t store_allowance_ms(const struct repl *r)
{
    msec_t own = store_expected_save_ms(r), reported = if_slow(r, r->strong.store.reported);
    msec_t allowance = SAVES_PER_WAIT * (own > reported ? own : reported);
    bool has_slow_election = r->strong.candidate && r->env.handover_ms > strong_timeout(r);
    return !allowance && has_slow_election ? r->env.handover_ms : allowance;
}

/* ---- saving ---- */

void store_changed(struct repl *r, bool required)
{
    r->strong.store.dirty = true;
    r->strong.store.required |= required;
}

void store_changed_without_hurry(struct repl *r)
{
    struct strong_store *st = &r->strong.store;
    msec_t allowance = store_allowance_ms(r);
    if (!allowance)
        store_changed(r, false);
    else if (!st->dirty_at)
        st->dirty_at = r->env.now + allowance;
}

bool store_blocks(const struct repl *r)
{
    const struct strong_store *st = &r->strong.store;
    return st->required || st->saving_required || st->clean.files_id;
}

static struct bytes contents(struct repl *r)
{
    const struct strong *s = &r->strong;
    struct strong_file f = {
        .membership = s->term.proposed ? s->term.proposal : s->membership,
        .committed = s->committed,
        .incarnation = s->id,
        .joined = s->id ? s->joined : 0,
        .retired = s->retired,
        .contested = s->contested,
        .durable = s->confirmed && !s->doubt ? s->store.durable : 0,
        .clean = s->store.clean,
        .written = s->confirmed ? s->store.written : 0,
        .doubt = s->doubt,
        .data_at = s->data_at,
        .resumed = s->resumed,
    };
    return f.membership.shard ? strong_file_format(&f, &r->arena) : BYTES("");
}

/* After a reboot, this master would resume without asking a member that it has dropped. So it must not lose any write
 * that this member has acknowledged. */
static bool must_sync_data(const struct repl *r)
{
    const struct strong *s = &r->strong;
    if (!s->term.proposed || !r->config.strong_resume_ms || !s->store.written)
        return false;
    for (int i = 0; i < s->membership.n; i++)
        if (!membership_find(&s->term.proposal, s->membership.members[i].id))
            return true;
    return false;
}

void store_flush(struct repl *r)
{
    struct strong_store *st = &r->strong.store;
    st->dirty |= st->dirty_at && r->env.now >= st->dirty_at;
    if (!st->dirty || st->saving || r->env.now < st->retry_at)
        return;
    st->dirty_at = 0;
    st->saving = true;
    st->began_at = r->env.now;
    st->saving_required = st->required;
    st->saving_proposal = r->strong.term.proposed;
    st->dirty = st->required = false;
    struct bytes text = contents(r);
    struct repl_action *a = repl_act(r, REPL_STRONG_SAVE);
    a->bytes = text;
    a->on = must_sync_data(r);
}

void store_saved(struct repl *r, struct bytes failure)
{
    struct strong_store *st = &r->strong.store;
    ASSERT(st->saving);
    note_save_time(r);
    if (failure.n) {
        if (!st->failure[0])
            repl_trace(r, REPL_WARNING, STRONG_SAYS "can't save strong.conf: %s. Retrying until it succeeds.",
                       shown(r, failure).p);
        (void)snprintf(st->failure, sizeof(st->failure), "%s", shown(r, failure).p);
        store_changed(r, st->saving_required);
        st->retry_at = r->env.now + RETRY_MS;
    } else if (st->failure[0]) {
        repl_trace(r, REPL_NOTICE, STRONG_SAYS "strong.conf can be saved again.");
        st->failure[0] = 0;
    }
    bool proposal = st->saving_proposal;
    st->saving = st->saving_required = st->saving_proposal = false;
    if (proposal)
        term_saved(r, failure.n == 0);
}

void store_durable(struct repl *r, uint64_t files_id, uint64_t file_id)
{
    struct strong *s = &r->strong;
    if (s->confirmed && (files_id != s->store.durable || file_id != s->store.written))
        store_changed(r, s->store.durable != 0);
    s->store.durable = files_id;
    s->store.written = file_id;
}

void store_stopped(struct repl *r, uint64_t files_id)
{
    struct strong *s = &r->strong;
    if (!s->id || !files_id || s->doubt)
        return;
    s->term.proposed = s->store.saving_proposal = false;
    s->store.clean = (struct clean_stop){ files_id, r->id, r->quiet_from, history_offset(r) };
    s->store.retry_at = 0;
    store_changed(r, true);
}

/* ---- the start ---- */

/* Returns why the incarnation in the file has not survived, or NULL. */
static const char *why_lost(const struct strong_file *f, const struct repl_event *e)
{
    const struct clean_stop *clean = &f->clean;
    uint64_t files_id = e->started.files_id;
    bool same_position = !e->started.unknown && bytes_is(e->started.replid, clean->replid.hex) &&
                         e->started.offset >= clean->last_change && e->started.offset <= clean->offset;
    if (files_id && (files_id == f->durable || (files_id == clean->files_id && same_position)))
        return NULL;
    if (f->durable || clean->files_id)
        return "restarted with data files that are missing, replaced or possibly incomplete";
    return "restarted without data files that are known to be complete";
}

/* Returns the doubt with which a lost incarnation survives after all, or 0. A master in doubt may have appended
 * memberships, so the offset of an earlier start stays valid. */
static int64_t doubt_at_start(const struct repl *r, const struct strong_file *f, const struct repl_event *e)
{
    if (!r->config.strong_resume_ms || !membership_is_full(&f->membership, f->incarnation))
        return 0;
    if (!f->written || f->written != e->started.file_id || e->started.unknown)
        return 0; /* The file is a copy, or its offset cannot be compared with that of another member. */
    int64_t doubt = history_offset(r) + 1;
    return f->doubt && f->doubt < doubt ? f->doubt : doubt;
}

static void restore(struct repl *r, const struct strong_file *f, const struct repl_event *e)
{
    struct strong *s = &r->strong;
    s->membership = f->membership;
    s->committed = f->committed;
    s->master_is_strong = r->replica;
    store_changed(r, true); /* a clean shutdown vouches for one start only */
    s->resumed = f->resumed;
    s->data_at = e->started.strong_file.copied ? 0 : f->doubt ? f->data_at : e->started.written_at;
    const char *lost = why_lost(f, e);
    s->may_be_ahead = lost && r->config.strong_resume_ms;
    int64_t doubt = lost ? doubt_at_start(r, f, e) : 0;
    if (e->started.strong_file.copied) { /* its members may have been dropped since, so they are told nothing */
        s->why_retired = "restarted with a copy of strong.conf, which may be out of date";
    } else if (!f->incarnation) {
        s->retired = f->retired;
        s->why_retired = "was not a member when it restarted";
    } else if (lost && !doubt) {
        s->why_retired = lost;
        s->retired = retirement_of(f->incarnation, &f->membership);
    } else {
        s->id = f->incarnation;
        s->joined = f->joined ? f->joined : f->membership.number;
        s->retired = f->retired;
        s->contested = f->contested;
        s->confirmed = s->restarted = true;
        s->unwritten_from = doubt;
        s->doubt = doubt;
        if (doubt)
            repl_trace(r, REPL_WARNING, STRONG_SAYS "the append-only file may lack its last writes, so this node "
                       "compares it with the other members.");
        else
            repl_trace(r, REPL_NOTICE, STRONG_SAYS "the data files are complete, so this node is still a member.");
        return;
    }
    repl_trace(r, r->replica ? REPL_NOTICE : REPL_WARNING, STRONG_SAYS "this node is not a member of its shard, "
               "because it %s.", s->why_retired);
}

void store_restore(struct repl *r, const struct repl_event *e)
{
    struct strong *s = &r->strong;
    struct strong_file f = { 0 };
    if (!e->started.strong_file.exists)
        return;
    if (!s->on) { /* the file would vouch for data that is about to change without it */
        repl_trace(r, REPL_WARNING, "This node was in strong mode, but has started with `strong no`. It leaves its "
                   "shard, whose members will not follow it. Deleting strong.conf.");
        store_changed(r, true);
        return;
    }
    struct bytes error = e->started.strong_file.error;
    const char *damage = error.n ? arena_printf(&r->arena, "can't be read (%.120s)", shown(r, error).p).p
                                 : strong_file_parse(e->started.strong_file.text, &f);
    if (!damage) {
        restore(r, &f, e);
        return;
    }
    /* The file stays until this node has a shard again. Without it, the next start would found a new one. */
    (void)snprintf(s->store.damage, sizeof(s->store.damage), "found that strong.conf %s", damage);
    s->why_retired = s->store.damage;
    repl_trace(r, REPL_WARNING, STRONG_SAYS "this node is not a member of its shard, because it %s.", s->why_retired);
}
