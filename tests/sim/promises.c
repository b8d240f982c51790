/* The guarantees about data and availability that hold in clusters and under Sentinel alike.
 *
 * Data that every member of a shard has had is promised. Only two things release it: a fault that destroys its last
 * copy, and an operator who forces a failover. A full sync must never replace the last copy. */
#include "common/lineage.h"
#include "tests/sim/play.h"

static int member_of(const struct play *p, const struct node *data)
{
    int i = 0;
    while (p->members[i].data != data)
        i++;
    return i;
}

/* The longest part of the promised data that some member of the shard still has, or can prove that it has. */
static write_id surviving(const struct play *p, int shard, bool provably)
{
    write_id best = 0;
    for (int i = 0; i < p->n; i++) {
        if (p->members[i].shard != shard)
            continue;
        const struct node *n = p->members[i].data;
        write_id part = ledger_common(p->ledger, p->shards[shard].promised, provably ? node_proves(n) : node_holds(n));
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
    if (ledger_contains(p->ledger, common, s->promised))
        s->promised = common;
}

void promises_give_up(struct play *p, int shard, write_id kept)
{
    p->shards[shard].promised = ledger_common(p->ledger, p->shards[shard].promised, kept);
}

/* Nothing tells whether an append-only file of unknown position is complete, so its data has to be trusted. And files
 * from before a total loss take precedence over the data that was written since. */
void promises_after_crash(struct play *p, int member)
{
    struct member *m = &p->members[member];
    struct shard *s = &p->shards[m->shard];
    write_id files = node_holds(m->data);
    s->promised = surviving(p, m->shard, true);
    if (s->death.member == member && !ledger_contains(p->ledger, files, s->acknowledged))
        s->death.stale = 0; /* the master returns without writes, so even a stale replica may have more */
    m->position_lost = node_position_unknown(m->data);
    s->position_lost |= m->position_lost;
    if (node_proves(m->data) != files) {
        m->proved = node_proves(m->data);
        m->kept = files;
    }
    bool older_origin = files < s->promised && !ledger_common(p->ledger, files, s->promised);
    if (files && (node_position_unknown(m->data) || older_origin))
        promises_give_up(p, m->shard, files);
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

/* A start from an append-only file of unknown position forgets the earlier IDs. Two datasets of the same origin may
 * then have no ID in common, and nothing proves which of them is newer. That
 * node does not know its origin either, so it also copies an unrelated master, unless that is empty. */
static bool is_unprovable(const struct play *p, int member, int master, write_id kept)
{
    const struct repl *theirs = node_repl(p->members[master].data);
    bool unknown_origin = p->members[member].position_lost && node_keys(p->members[member].data);
    return (kept || unknown_origin) && p->shards[p->members[member].shard].position_lost &&
           (!theirs || !share_an_id(node_repl(p->members[member].data), theirs));
}

/* A node of unknown position has had these writes, and has since copied this member, which cannot prove them either. */
static bool loses_only_unsynced(const struct play *p, const struct member *m, write_id left)
{
    const struct shard *s = &p->shards[m->shard];
    return s->position_lost && ledger_contains(p->ledger, m->kept, s->promised) &&
           ledger_contains(p->ledger, left, m->proved);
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
    write_id left = surviving(p, m->shard, false);
    if (left == s->promised)
        return;
    int master = 0;
    while (p->members[master].hosts[0] != node_master(m->data))
        master++;
    if (is_unprovable(p, member, master, ledger_common(p->ledger, s->promised, node_holds(m->data))) ||
        loses_only_unsynced(p, m, left)) {
        s->promised = left;
        return;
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
}

static void promoted(struct play *p, int member)
{
    struct member *m = &p->members[member];
    m->promoted_behind = !ledger_contains(p->ledger, node_holds(m->data), p->shards[m->shard].promised);
    if (!p->master_hurt && !p->ordered_at)
        world_fail(p->w, "needless-failover", "%s is promoted, although only replicas had faults",
                   play_name(p, member));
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
    if (news == NODE_REPLACED) {
        p->members[member].position_lost = false;
        p->members[member].kept = 0;
    }
}

/* Faults of replicas stop no writes. An ordered failover pauses them for 10 s at most, also when it fails. */
void promises_check_service(const struct play *p)
{
    enum { OUTAGE_MS = 18 * 1000 };
    const struct shard *s = &p->shards[0];
    msec_t since = s->written_at > p->ordered_at ? s->written_at : p->ordered_at;
    if (p->strong && p->ordered_at) /* a forced failover can leave the new master without a majority of witnesses */
        return;
    if (!p->master_hurt && !p->idle && p->faults && world_now(p->w) - since > OUTAGE_MS)
        world_fail(p->w, "healthy-master-stops", "no write was accepted for %d s, although only replicas had faults",
                   OUTAGE_MS / 1000);
}
