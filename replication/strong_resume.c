/* Strong mode with strong-resume-after: how a shard continues when no member is known to have every write.
 *
 * A reboot takes only the end of an append-only file, so a full member keeps its incarnation, *in doubt*. It does not
 * serve, acknowledge, give a sync or ask the witnesses. It retires when it meets a member that has at least its data.
 * The last one that remains has the best disk, and resumes as the only member.
 *
 * If a member stays away, only the cluster can give it up (cluster/ownership/resumption.c). It then begins a new *era*,
 * which is the upper half of the membership number, and every incarnation of an earlier era retires. */
#include <stdio.h>

#include "replication/inner.h"

/* ---- the doubt ---- */

/* The order is strict, so two members never yield to each other. */
bool doubt_yields_to(const struct repl *r, int64_t other, bool wins_tie)
{
    int64_t own = r->strong.doubt;
    if (!own)
        return false;
    if (!other)
        return true; /* That member has every acknowledged write. */
    return other > own || (other == own && wins_tie);
}

struct bytes doubt_field(struct repl *r)
{
    return r->strong.doubt ? arena_printf(&r->arena, ":%lld", (long long)r->strong.doubt) : BYTES("");
}

bool doubt_awaits_members(const struct repl *r)
{
    const struct strong *s = &r->strong;
    for (int i = 0; s->doubt && i < s->term.followers_n; i++)
        if (!strong_is_released(r, s->term.followers[i].id))
            return true;
    return false;
}

/* ---- the report ---- */

static void report(struct repl *r, const char *cause, struct bytes absent)
{
    struct strong *s = &r->strong;
    s->resumed = (struct strong_resumption){ .at = r->env.wall, .data_at = s->data_at };
    (void)snprintf(s->resumed.absent, sizeof(s->resumed.absent), "%.*s", (int)absent.n, absent.n ? absent.p : "");
    store_changed(r, false);
    long long age_s = (r->env.wall - s->data_at) / SECOND_MS;
    struct bytes age = s->data_at ? arena_printf(&r->arena, "%lld seconds old", age_s) : BYTES("of unknown age");
    struct bytes without = absent.n ? arena_printf(&r->arena, " without %s", s->resumed.absent) : BYTES("");
    repl_trace(r, REPL_WARNING, STRONG_SAYS "the shard resumes%s, because %s. The last surviving write is %s. Later "
               "writes may be lost, so counters and locks may have gone back.", without.p, cause, age.p);
    repl_note(r, REPL_ABOUT_FAILOVER, "resumed%s; writes may be lost, the last one is %s", without.p, age.p);
}

/* No member acknowledges a master in doubt, so a commit proves that all others have retired. */
void doubt_end_after_commit(struct repl *r)
{
    struct strong *s = &r->strong;
    if (!s->doubt || !s->term.has_committed || s->term.followers_n)
        return;
    s->doubt = 0;
    report(r, "all members have rebooted and this one has the most data", BYTES(""));
}

/* In a shard that resumes without an operator, a tool may have sent the command, whose output nobody reads. */
void resume_note_force(struct repl *r, struct bytes absent)
{
    if (r->config.strong_resume_ms)
        report(r, "this node was forced to continue", absent);
}

void resume_note_time(struct repl *r)
{
    struct strong *s = &r->strong;
    if (s->term.exclusive ? !s->refusal : r->env.now < s->lease_until) {
        s->data_at = r->env.wall;
        s->may_be_ahead = false;
    } else if (r->replica && !s->id && repl_link_up(r) && !s->link.stalled) {
        msec_t lag = repl_progress(r).lag_ms, age = r->env.now - r->link.last_io + lag;
        s->data_at = lag >= 0 ? r->env.wall - age : s->data_at;
    }
}

/* ---- eras ---- */

void resume_heard_era(struct repl *r, uint64_t era)
{
    struct strong *s = &r->strong;
    s->era = era;
    if (s->membership.number / FORCE_GAP >= era)
        return;
    s->may_be_ahead = true;
    if (!s->id)
        return;
    strong_retire(r, "was given up when its shard resumed");
    if (!r->replica)
        replica_drop_all(r, "this master is no longer a member of its shard");
}

void resume_in_era(struct repl *r, uint64_t era, struct bytes absent)
{
    if (!r->strong.on)
        return;
    r->strong.era = era;
    strong_continue_alone(r, era);
    report(r, "no node could prove within strong-resume-after that it has every write", absent);
}
