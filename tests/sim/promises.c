/* The guarantees about data and availability that hold in clusters and under Sentinel alike.
 *
 * Data that every member of a shard has had is promised. A full sync must never replace the last copy, and every
 * exception is counted (excuses.h). In turn, a master that has resumed service is not replaced for a tail. */
#include "common/lineage.h"
#include "tests/sim/excuses.h"
#include "tests/sim/play.h"
#include "tests/sim/rules.h"

enum { PRECISION_MS = 1500 }; /* of the start of a tail */

struct ack {
    write_id write;
    msec_t at;
};

static int member_of(const struct play *p, const struct node *data)
{
    int i = 0;
    while (p->members[i].data != data)
        i++;
    return i;
}

/* The longest part of the promised data that some member of the shard still has. */
static write_id surviving(const struct play *p, int shard)
{
    write_id best = 0;
    for (int i = 0; i < p->n; i++) {
        if (p->members[i].shard != shard)
            continue;
        const struct node *n = p->members[i].data;
        write_id part = ledger_common(p->ledger, p->shards[shard].promised, node_holds(n));
        if (ledger_count(p->ledger, part) > ledger_count(p->ledger, best))
            best = part;
    }
    return best;
}

void promises_advance(struct play *p, int shard)
{
    struct shard *s = &p->shards[shard];
    write_id common = s->acknowledged;
    for (int i = 0; i < p->n; i++)
        if (p->members[i].shard == shard)
            common = ledger_common(p->ledger, common, node_holds(p->members[i].data));
    if (common == s->promised || !ledger_contains(p->ledger, common, s->promised))
        return;
    s->promised = common;
    s->promised_at = world_now(p->w);
}

static void release(struct play *p, int shard, write_id kept, const char *why)
{
    struct shard *s = &p->shards[shard];
    write_id left = ledger_common(p->ledger, s->promised, kept);
    if (left != s->promised)
        excuse_run(p->w, why);
    s->promised = left;
}

void promises_give_up(struct play *p, int shard, write_id kept)
{
    release(p, shard, kept, "an operator gave up replicated data");
}

/* A copy of an append-only file is an operator's choice, so replicas follow it. And files from before a total loss take
 * precedence over the data that was written since. */
void promises_after_crash(struct play *p, int member)
{
    struct member *m = &p->members[member];
    struct shard *s = &p->shards[m->shard];
    write_id files = node_holds(m->data);
    release(p, m->shard, surviving(p, m->shard), "a fault destroyed the last copy of replicated data");
    if (s->death.member == member && !ledger_contains(p->ledger, files, s->acknowledged))
        s->death.stale = s->death.slow = 0; /* The master returns without writes, so any replica may have more. */
    m->restored = node_position_unknown(m->data);
    s->restored |= m->restored;
    if (files && m->restored)
        release(p, m->shard, files, "a restored append-only file replaced replicated data");
    else if (files && files < s->promised && !ledger_common(p->ledger, files, s->promised))
        release(p, m->shard, files, "files from before a total loss took precedence");
}

static bool share_an_id(const struct repl *a, const struct repl *b)
{
    char text[REPL_PAST_TEXT];
    struct lineage of_a, of_b;
    lineage_parse(repl_past(a, text), &of_a);
    lineage_parse(repl_past(b, text), &of_b);
    for (int i = 0; i < of_a.n; i++)
        if (lineage_find(&of_b, bytes_of_str(of_a.v[i].id)))
            return true;
    return false;
}

/* A start from a copy of an append-only file forgets the earlier IDs. Two datasets of the same origin may
 * then have no ID in common, and nothing proves which of them is newer. That
 * node does not know its origin either, so it also copies an unrelated master, unless that is empty. */
static bool is_unprovable(const struct play *p, int member, int master, write_id kept)
{
    const struct repl *theirs = node_repl(p->members[master].data);
    bool unknown_origin = p->members[member].restored && node_keys(p->members[member].data);
    return (kept || unknown_origin) && p->shards[p->members[member].shard].restored &&
           (!theirs || !share_an_id(node_repl(p->members[member].data), theirs));
}

static int master_of(const struct play *p, int member)
{
    int master = 0;
    while (p->members[master].hosts[0] != node_master(p->members[member].data))
        master++;
    return master;
}

static bool uses_tails(const struct play *p)
{
    return p->config.persistence >= NODE_AOF_EVERYSEC && play_mode != PLAY_STRONG;
}

static bool outweighs(const struct play *p, write_id master, write_id replica)
{
    return play_mode != PLAY_STRONG && ledger_count(p->ledger, master) > ledger_count(p->ledger, replica);
}

/* Some master must have resumed service without the promised data. The start of a tail is known to a quarter of a
 * second, and files record it once a second. For a promoted replica, the rule also compares bytes of the stream. The
 * ledger does not know them, so it only requires that the replica has accepted writes. */
static bool gives_up_a_tail(const struct play *p, int member)
{
    const struct member *m = &p->members[member];
    const struct shard *s = &p->shards[m->shard];
    struct node_age age = node_age_beyond(m->data, m->replaced, node_holds(m->data));
    for (int i = 0; i < p->n && uses_tails(p); i++) {
        if (p->members[i].shard != m->shard)
            continue;
        struct node_service service = node_resumed_service(p->members[i].data);
        bool may_outweigh = p->members[i].promoted_behind && !ledger_contains(p->ledger, m->replaced, service.data);
        if (service.at > s->promised_at && !ledger_contains(p->ledger, service.data, s->promised) &&
            (may_outweigh || age.in_one_run <= LINEAGE_TAIL_MS + PRECISION_MS))
            return true;
    }
    return false;
}

/* The member has given up only a tail, and min-replicas-to-write has rejected writes in its shard. */
static bool ends_an_outage(const struct play *p, int member)
{
    const struct member *m = &p->members[member];
    if (node_age_beyond(m->data, m->replaced, node_holds(m->data)).in_one_run > LINEAGE_TAIL_MS + PRECISION_MS)
        return false;
    for (int i = 0; i < p->n; i++)
        if (p->members[i].shard == m->shard && node_rejected_bytes(p->members[i].data))
            return true;
    return false;
}

/* The member has copied more writes than it gave up, and they span LINEAGE_TAIL_MS in some process. */
static bool is_outweighed(const struct play *p, int member)
{
    const struct member *m = &p->members[member];
    write_id copied = node_holds(m->data);
    for (int i = 0; i < p->n; i++)
        if (p->members[i].shard == m->shard &&
            node_age_beyond(p->members[i].data, copied, m->replaced).in_one_run >= LINEAGE_TAIL_MS)
            return outweighs(p, copied, m->replaced);
    return false;
}

/* Fails if the member has only a tail more than a master that has been open to clients for longer than `limit_ms`. */
static void check_tail(const struct play *p, int member, int master, msec_t limit_ms, const char *kind)
{
    const struct node *ours = p->members[member].data, *theirs = p->members[master].data;
    const struct shard *s = &p->shards[p->members[member].shard];
    msec_t open_ms = node_facts(theirs)->open_ms;
    if (!uses_tails(p) || p->mixes_persistence || !play_is_master(p, master) || open_ms <= limit_ms ||
        !ledger_common(p->ledger, node_holds(theirs), node_holds(ours)))
        return;
    struct node_age age = node_age_beyond(ours, node_holds(ours), node_holds(theirs));
    if (age.in_total < LINEAGE_TAIL_MS / 2 + LINEAGE_RESUME_MS &&
        !excused(p->w, node_facts(theirs)->below_floor, "a replica kept a tail because its master lacked an import") &&
        !excused(p->w, s->restored, "a replica kept a tail after an append-only file was restored"))
        world_fail(p->w, kind, "%s has %lld ms of writes that %s lacks, which has been open to clients for %lld ms",
                   play_name(p, member), (long long)age.in_total, play_name(p, master), (long long)open_ms);
}

/* The answer on which a replica decides can be a little old, or very old if the network delays it. */
static void refused(struct play *p, int member)
{
    enum { HANDSHAKE_MS = 600 };
    int master = master_of(p, member);
    struct member *m = &p->members[member];
    if (repl_wants_failover(node_repl(m->data)))
        m->yielded_early = false;
    else
        m->yielded_early |= !outweighs(p, node_holds(p->members[master].data), node_holds(m->data));
    if (world_now(p->w) - node_facts(p->members[member].data)->dialed_at < HANDSHAKE_MS / 3)
        check_tail(p, member, master, LINEAGE_RESUME_MS + HANDSHAKE_MS, "refused-for-a-tail");
}

/* The election takes time after the last refusal. Other faults can be a better reason for the failover. */
static void took_over(struct play *p, int member)
{
    enum { ELECTION_MS = 3000 };
    int master = p->shards[p->members[member].shard].writer;
    p->takeovers++;
    if (master != member && !p->ordered_at && world_now(p->w) - p->trouble_until > 4 * p->timeout)
        check_tail(p, member, master, LINEAGE_RESUME_MS + ELECTION_MS, "takeover-for-a-tail");
}

/* The kinds tell which defense has failed. */
static const char *kind_of_loss(const struct play *p, int member, int master)
{
    const struct node_facts *facts = node_facts(p->members[member].data);
    if (p->members[master].promoted_behind)
        return "lost-by-promoting-a-node-without-it";
    if (facts->refused)
        return "lost-after-refusing-the-master";
    if (facts->master == p->members[master].hosts[0] && !facts->acknowledged)
        return "lost-by-copying-the-same-master";
    if (facts->master >= 0 || facts->acknowledged || facts->changed_master)
        return "lost-by-copying-a-new-master";
    return "lost-by-copying-after-a-restart";
}

static void replaced(struct play *p, int member)
{
    const struct member *m = &p->members[member];
    struct shard *s = &p->shards[m->shard];
    write_id left = surviving(p, m->shard);
    if (left == s->promised)
        return;
    int master = master_of(p, member);
    if (is_unprovable(p, member, master, ledger_common(p->ledger, s->promised, node_holds(m->data))))
        return release(p, m->shard, left, "a restored append-only file replaced replicated data");
    if (gives_up_a_tail(p, member))
        return release(p, m->shard, left, "a replica gave up a replicated tail");
    if (is_outweighed(p, member))
        return release(p, m->shard, left, "a late replica gave up fewer writes than its master had accepted since");
    if (ends_an_outage(p, member)) {
        rules_reach(p->w, "A master wins against a tail after rejecting writes.");
        return release(p, m->shard, left, "a replica gave up a tail because its master rejected writes");
    }
    world_fail(p->w, kind_of_loss(p, member, master), "%s had the last copy of replicated data and copies %s: "
               "%u of %u writes are left (%u are from before the faults)", play_name(p, member), play_name(p, master),
               ledger_count(p->ledger, left), ledger_count(p->ledger, s->promised),
               ledger_count(p->ledger, ledger_common(p->ledger, s->promised, s->baseline)));
}

static void wrote(struct play *p, int member)
{
    const struct member *m = &p->members[member];
    struct shard *s = &p->shards[m->shard];
    s->lost_writes |= !ledger_contains(p->ledger, node_holds(m->data), s->acknowledged);
    s->acknowledged = node_holds(m->data);
    s->writer = member;
    s->written_at = world_now(p->w);
    p->writes++;
    (void)buf_append(&s->acks, bytes_of(&(struct ack){ s->acknowledged, s->written_at }, sizeof(struct ack)));
    for (int i = 0; i < p->n; i++)
        node_inherit_service(p->members[i].data, m->data);
}

msec_t promises_missed_ms(const struct play *p, int shard, write_id data)
{
    const struct shard *s = &p->shards[shard];
    const struct ack *acks = (const void *)s->acks.p;
    for (size_t i = 0; i < s->acks.n / sizeof(*acks); i++)
        if (!ledger_contains(p->ledger, data, acks[i].write) &&
            ledger_contains(p->ledger, s->acknowledged, acks[i].write))
            return s->written_at - acks[i].at;
    return 0;
}

static void promoted(struct play *p, int member)
{
    struct member *m = &p->members[member];
    m->promoted_behind = !ledger_contains(p->ledger, node_holds(m->data), p->shards[m->shard].promised);
    if (!p->master_hurt && !p->ordered_at)
        world_fail(p->w, "needless-failover", "%s is promoted, although only replicas had faults",
                   play_name(p, member));
    if (node_facts(m->data)->refused)
        took_over(p, member);
    p->master_hurt |= m->hurt && member != p->shards[m->shard].writer;
}

void promises_observe(void *play, struct node *data, enum node_news news)
{
    struct play *p = play;
    int member = member_of(p, data);
    if (news == NODE_WROTE)
        wrote(p, member);
    else if (news == NODE_REPLACED)
        replaced(p, member);
    else if (news == NODE_PROMOTED)
        promoted(p, member);
    else if (news == NODE_REPLACING)
        p->members[member].replaced = node_holds(data);
    else if (news == NODE_REFUSED)
        refused(p, member);
    if (news == NODE_REPLACED)
        p->members[member].restored = p->members[member].yielded_early = false;
}

/* Faults of replicas stop no writes. An ordered failover pauses them for 10 s at most, also when it fails. */
void promises_check_service(const struct play *p)
{
    enum { OUTAGE_MS = 18 * 1000 };
    const struct shard *s = &p->shards[0];
    msec_t since = s->written_at > p->ordered_at ? s->written_at : p->ordered_at;
    /* A forced failover can leave the new master without a majority of witnesses. */
    if (!p->master_hurt && !p->idle && p->faults && world_now(p->w) - since > OUTAGE_MS &&
        !excused(p->w, p->strong && p->ordered_at, "writes stopped after an ordered failover in strong mode"))
        world_fail(p->w, "healthy-master-stops", "no write was accepted for %d s, although only replicas had faults",
                   OUTAGE_MS / 1000);
}
