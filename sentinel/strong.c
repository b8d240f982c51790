/* Sentinel as a witness for strong mode (common/witness.h).
 *
 * The messages travel on the hello channel, so they need no other connection or permission. A server consumes what a
 * Sentinel publishes to it, and gives its questions to its own subscribers, which are all of the Sentinels. */
#include <inttypes.h>

#include "common/crc64.h"
#include "common/restart.h"
#include "sentinel/inner.h"

static enum strong_role role_of(struct bytes state)
{
    static const struct {
        const char *state;
        enum strong_role role;
    } roles[] = {
        { "off", STRONG_ROLE_OFF },       { "founding", STRONG_ROLE_NEW },        { "master", STRONG_ROLE_MASTER },
        { "member", STRONG_ROLE_MEMBER }, { "candidate", STRONG_ROLE_CANDIDATE },
    };
    for (size_t i = 0; i < sizeof roles / sizeof *roles; i++)
        if (bytes_is(state, roles[i].state))
            return roles[i].role;
    return STRONG_ROLE_UNFIT;
}

void strong_take_state(struct instance *i, struct bytes state)
{
    i->strong = role_of(state);
    i->deposed = bytes_is(state, "deposed");
}

static bool is_unfit_replica(const struct instance *i)
{
    return i->strong == STRONG_ROLE_UNFIT && i->role == REPLICA;
}

static void introduce(struct sentinel *s, struct instance *i, const struct instance *member)
{
    if (is_unfit_replica(i) && send_replicaof(s, i, &member->at))
        note(s, SENTINEL_NOTICE, "No member of '%s' can take over. Pointing %s to the member %s.", i->master->i.name,
             i->kind == MASTER ? "the former master" : i->name, member->name);
}

/* A member that has lost a vote can take over once it hears that the winner has retired. Only the winner can say so,
 * and it does when it contacts that member. The winner may be the master itself, restarted as a replica. */
static void introduce_members(struct sentinel *s, struct master *m, bool master_answers)
{
    struct instance *member = NULL;
    EACH_INSTANCE(&m->replicas, i)
        if (i->strong == STRONG_ROLE_MEMBER && !is_down(i) && !i->serves &&
            (!member || i->failed_at < member->failed_at))
            member = i;
    if (!member)
        return;
    member->failed_at = s->env.now;
    EACH_INSTANCE(&m->replicas, i)
        if (!is_down(i) && !replica_of(i)->stranger && !replica_of(i)->link_ok)
            introduce(s, i, member);
    if (master_answers)
        introduce(s, &m->i, member);
}

/* A master that restarted before it had saved its promotion waits to be promoted again. The witnesses still decide. */
static void repeat_promotion(struct sentinel *s, struct master *m)
{
    EACH_INSTANCE(&m->replicas, i)
        if (!is_down(i) && i->strong != STRONG_ROLE_UNFIT && i->strong != STRONG_ROLE_OFF)
            return;
    if (m->i.deposed && send_replicaof(s, &m->i, NULL))
        note(s, SENTINEL_NOTICE, "No other member of '%s' is left. Promoting its master again.", m->i.name);
}

void strong_revive_shard(struct sentinel *s, struct master *m)
{
    msec_t since = m->revived_at > m->i.down_since ? m->revived_at : m->i.down_since;
    msec_t due = since + clock_duration_ms(m->failover_timeout);
    if (!is_odown(m) || m->state != FAILOVER_NONE || s->env.now < due || choice_exists(s, m))
        return;
    m->revived_at = s->env.now;
    /* A host that is switched off does not refuse connections, so there is always one that is being opened. */
    bool master_answers = link_ok(m->i.link) && s->env.now - m->i.link->answered_at < m->failover_timeout;
    if (master_answers && !is_unfit_replica(&m->i))
        repeat_promotion(s, m);
    else
        introduce_members(s, m, master_answers);
}

static void publish(struct sentinel *s, struct instance *i, struct witness_line line)
{
    char text[WITNESS_LINE_MAX];
    (void)witness_line_format(&line, text);
    (void)ask_instance(s, i, REPLY_IGNORED, "PUBLISH", SENTINEL_HELLO, text, NULL);
}

void strong_announce(struct sentinel *s, struct instance *i)
{
    if (i->strong == STRONG_ROLE_OFF)
        return;
    witness_use(&s->witness);
    publish(s, i, witness_here(&s->witness));
}

/* The answer depends on no clock, so it is also given in TILT mode. */
void strong_on_line(struct sentinel *s, struct instance *i, const struct witness_line *line)
{
    struct witness_line answer;
    if (line->witness == s->witness.id && witness_answer(&s->witness, line, &answer))
        publish(s, i, answer);
}

struct witness *sentinel_witness(struct sentinel *s)
{
    return &s->witness;
}

/* ---- the veto against a second founding ---- */

/* A Sentinel whose configuration file was written from scratch has a new ID, and may monitor another deployment. */
static uint64_t group_of(const struct sentinel *s, const struct master *m)
{
    return crc64(crc64(0, bytes_of_str(s->id)), bytes_of_str(m->i.name));
}

void strong_forget_shard(struct sentinel *s, const struct master *m)
{
    witness_remember(&s->witness, (struct witness_shard){ .group = group_of(s, m) });
}

bool strong_is_of_shard(const struct sentinel *s, const struct instance *i)
{
    return i->shard && i->shard == witness_recall(&s->witness, group_of(s, i->master)).id;
}

static bool was_turned_off(const struct master *m)
{
    EACH_INSTANCE(&m->replicas, i)
        if (i->shard && !is_down(i))
            return false;
    return m->i.role == MASTER && m->i.strong == STRONG_ROLE_OFF;
}

static void send_veto(struct sentinel *s, struct instance *i)
{
    struct witness_shard known = witness_recall(&s->witness, group_of(s, i->master));
    if (!known.id)
        return;
    struct bytes veto = arena_printf(&s->arena, RESTART_SHARD "%" PRIx64 ":%" PRIu64, known.id, known.number);
    (void)ask_instance(s, i, REPLY_IGNORED, "PUBLISH", SENTINEL_HELLO, veto.p, NULL);
}

void strong_on_info(struct sentinel *s, struct instance *i)
{
    struct master *m = i->master;
    struct witness_shard known = witness_recall(&s->witness, group_of(s, m));
    struct witness_shard shown = { known.group, i->shard, (uint64_t)i->membership };
    if (i->kind == REPLICA && replica_of(i)->stranger)
        return;
    if (known.id && i->strong != STRONG_ROLE_OFF && !i->shard) {
        send_veto(s, i);
    } else if (i->kind == MASTER && was_turned_off(m)) {
        strong_forget_shard(s, m);
    } else if (shown.id && (!known.id || (shown.id == known.id && shown.number >> 32 > known.number >> 32))) {
        witness_remember(&s->witness, shown);
    } else if (shown.id && shown.id != known.id && i->kind == MASTER && i->serves) {
        note(s, SENTINEL_WARNING, "Master '%s' has founded a new shard in strong mode. Unless the mode was turned off "
             "and on, it may lack acknowledged writes of shard %" PRIx64 ".", m->i.name, known.id);
        witness_remember(&s->witness, shown);
    }
}
