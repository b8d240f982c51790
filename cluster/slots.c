/* Who owns which slot, and what happens when somebody claims some. */
#include "cluster/machine.h"

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/hash.h"

/* The slot changes hands: its move may be over. A successor of ours goes on with it. */
static void moves_end(struct cluster *c, unsigned slot, const struct cluster_node *old, const struct cluster_node *new)
{
    const struct cluster_node *mine = c->me->master ? c->me->master : c->me;
    if (old == mine && !(new && same_shard(new, mine)))
        move_set(&c->migrating, slot, NULL);
    if (old == c->me)
        move_set(&c->arrived, slot, NULL);
    else if (old ? old == mine && new && !same_shard(new, mine) : bit_get(c->departed, slot))
        moves_note_departure(c, slot);
    if (new == mine) {
        move_set(&c->importing, slot, NULL);
        move_set(&c->rivals, slot, NULL);
    }
}

void slot_assign(struct cluster *c, unsigned slot, struct cluster_node *n)
{
    struct cluster_node *old = slot_owner(c, slot);
    if (old == n)
        return;
    if (old)
        old->n_slots--;
    if (old && n && !c->ownership.live && same_shard(old, n) && !bit_get(c->unclaimed, slot)) {
        old->deposed = true;
        n->deposed = false;
    }
    bool any_moves = c->migrating.n | c->importing.n | c->rivals.n | c->arrived.n;
    bool infers = c->me && !c->ownership.live; /* c->me is NULL while nodes.conf is being read */
    if (infers && (any_moves || old || bit_get(c->departed, slot)))
        moves_end(c, slot, old, n);
    if (n) {
        uint16_t w = (uint16_t)(slot / 64);
        n->first_word = n->n_slots && n->first_word < w ? n->first_word : w;
        n->last_word = n->n_slots && n->last_word > w ? n->last_word : w;
        n->n_slots++;
    }
    if (n == c->me)
        c->record.gained_at = c->now;
    if (infers && c->first_step_done)
        possession_assigned(c, slot, n);
    c->slots_assigned += (n != NULL) - (old != NULL);
    c->owner[slot] = n ? (uint16_t)n->index : NOBODY;
    bit_clear(c->unclaimed, slot);
    bit_clear(c->migrations.granted, slot);
    bit_clear(c->migrations.inferred, slot);
    c->slots_version++;
    c->todo_state = c->todo_slots = true;
    if (!c->todo_save)
        save_later(c);
}

bool slot_is_disowned(const struct cluster *c, unsigned slot)
{
    return bit_get(c->unclaimed, slot) && !bit_get(c->migrations.granted, slot) && !bit_get(c->migrations.busy, slot) &&
           !move_get(&c->migrating, slot);
}

void slots_drop_all(struct cluster *c, struct cluster_node *n)
{
    uint8_t slots[WIRE_SLOTS];
    slots_bitmap(c, n, slots);
    EACH_BIT(slots, s)
    slot_assign(c, s, NULL);
}

void slot_vacate(struct cluster *c, unsigned slot)
{
    slot_assign(c, slot, NULL);
    bit_set(c->unclaimed, slot);
}

void slot_export(struct cluster *c, unsigned slot, struct cluster_node *to)
{
    if (to)
        return slot_assign(c, slot, to);
    slot_vacate(c, slot);
    possession_lose(c, slot);
}

void slots_vacate(struct cluster *c, struct cluster_node *n)
{
    uint8_t slots[WIRE_SLOTS];
    slots_bitmap(c, n, slots);
    EACH_BIT(slots, s)
    slot_vacate(c, s);
}

/* ---- slots on their way ---- */

static size_t move_place(const struct moves *m, unsigned slot)
{
    size_t lo = 0, hi = m->n;
    while (lo < hi) {
        size_t mid = (lo + hi) / 2;
        if (m->v[mid].slot < slot)
            lo = mid + 1;
        else
            hi = mid;
    }
    return lo;
}

struct cluster_node *move_get(const struct moves *m, unsigned slot)
{
    if (!m->n)
        return NULL;
    size_t i = move_place(m, slot);
    return i < m->n && m->v[i].slot == slot ? m->v[i].node : NULL;
}

unsigned cluster_next_move(const struct cluster *c, unsigned slot)
{
    size_t out = move_place(&c->migrating, slot), in = move_place(&c->importing, slot);
    unsigned a = out < c->migrating.n ? c->migrating.v[out].slot : CLUSTER_SLOTS;
    unsigned b = in < c->importing.n ? c->importing.v[in].slot : CLUSTER_SLOTS;
    return a < b ? a : b;
}

void move_set(struct moves *m, unsigned slot, struct cluster_node *n)
{
    if (!n && !m->n)
        return;
    size_t i = move_place(m, slot);
    bool there = i < m->n && m->v[i].slot == slot;
    if (!n) {
        if (there)
            memmove(m->v + i, m->v + i + 1, (--m->n - i) * sizeof *m->v);
        return;
    }
    if (!there) {
        if (m->n == m->cap) {
            m->cap = m->cap ? m->cap * 2 : 4;
            m->v = mem_realloc(m->v, m->cap * sizeof *m->v);
        }
        memmove(m->v + i + 1, m->v + i, (m->n++ - i) * sizeof *m->v);
    }
    m->v[i] = (struct move){ (uint16_t)slot, n };
}

void moves_set_all(struct moves *m, const uint8_t *slots, struct cluster_node *n)
{
    size_t kept = 0, added = 0;
    for (size_t i = 0; i < m->n; i++)
        if (!bit_get(slots, m->v[i].slot))
            m->v[kept++] = m->v[i];
    for (unsigned w = 0; n && w < SLOT_WORDS; w++)
        added += bits_word(slots, w) ? (size_t)__builtin_popcountll(bits_word(slots, w)) : 0;
    m->n = kept + added;
    if (m->n > m->cap) {
        m->cap = 2 * m->n;
        m->v = mem_realloc(m->v, m->cap * sizeof *m->v);
    }
    for (unsigned s = CLUSTER_SLOTS; added && s-- > 0;) { /* merges from the end, in place */
        if (!bits_word(slots, s / 64))
            s &= ~63U;
        if (!bit_get(slots, s))
            continue;
        for (; kept && m->v[kept - 1].slot > s; kept--)
            m->v[kept - 1 + added] = m->v[kept - 1];
        m->v[kept + --added] = (struct move){ (uint16_t)s, n };
    }
}

/* `n` may have taken over from a master to which slots are on their way: they go to it now. */
static void moves_follow(struct moves *m, struct cluster_node *n)
{
    for (size_t i = 0; i < m->n; i++)
        if (m->v[i].node->n_slots == 0 && same_shard(m->v[i].node, n))
            m->v[i].node = n;
}

/* ---- bitmaps ---- */

uint64_t slots_word(const struct cluster *c, const struct cluster_node *n, unsigned w)
{
    if (!n->n_slots || w < n->first_word || w > n->last_word)
        return 0;
    const uint16_t *owner = c->owner + (size_t)w * 64, index = (uint16_t)n->index;
    uint16_t differ = 0;
    for (unsigned i = 0; i < 64; i++) /* the compiler vectorizes this, and most words have a single owner */
        differ |= owner[i] ^ owner[0];
    if (!differ)
        return owner[0] == index ? UINT64_MAX : 0;
    uint64_t word = 0;
    for (unsigned i = 0; i < 64; i++)
        word |= (uint64_t)(owner[i] == index) << i;
    return word;
}

const uint8_t *slots_bitmap(const struct cluster *c, const struct cluster_node *n, uint8_t *space)
{
    memset(space, 0, WIRE_SLOTS);
    for (unsigned w = n->first_word; n->n_slots && w <= n->last_word; w++)
        bits_set_word(space, w, slots_word(c, n, w));
    return space;
}

bool slots_any_of(const struct cluster *c, const struct cluster_node *n, const uint8_t *slots)
{
    for (unsigned w = n->first_word; w <= n->last_word; w++)
        if (bits_word(slots, w) && bits_word(slots, w) & slots_word(c, n, w))
            return true;
    return false;
}

/* ---- claims ---- */

static uint64_t claim_hash(uint64_t epoch, const uint8_t *slots)
{
    return hash_bytes(bytes_of(slots, WIRE_SLOTS)) ^ epoch * UINT64_C(0x9e3779b97f4a7c15);
}

bool slots_claim_is_known(struct cluster *c, struct cluster_node *n, uint64_t epoch, const uint8_t *slots)
{
    return n->claim_version == c->slots_version + 1 && n->claim_hash == claim_hash(epoch, slots);
}

/* A slot that its owner no longer claims goes to a claim with any epoch, because the owner may have taken a new epoch
 * since it gave the slot away. But the target of a job claims with a higher epoch than the source had before it. */
bool slot_claim_is_outdated(const struct cluster *c, unsigned slot, uint64_t epoch)
{
    const struct cluster_node *owner = slot_owner(c, slot);
    return owner->config_epoch > epoch &&
           (!bit_get(c->unclaimed, slot) || (bit_get(c->migrations.granted, slot) && owner->granted_after >= epoch));
}

/* The owner may have granted the slots that it does not claim to the very node that is told. So they are named only to
 * the master that it has replaced, and to a node whose claim for them is outdated. */
void slots_tell_owner(struct cluster *c, struct cluster_node *to, struct cluster_node *owner, uint64_t epoch,
                      const uint8_t *claimed)
{
    uint8_t space[WIRE_SLOTS];
    struct frame f = frame_begin(c, WIRE_UPDATE);
    f.update.epoch = owner->config_epoch;
    f.update.name = owner->name;
    f.update.slots = slots_bitmap(c, owner, space);
    bool replaced = node_is(to, CLUSTER_NODE_MASTER) && same_shard(to, owner);
    for (unsigned i = 0; i < WIRE_SLOTS; i++) {
        uint8_t granted = c->migrations.withheld[i] | (c->migrations.granted[i] & c->unclaimed[i]);
        if (owner == c->me->master)
            granted |= c->migrations.busy[i] & (uint8_t)~c->migrations.hidden[i];
        uint8_t named = replaced ? granted : owner->granted_after >= epoch ? granted & claimed[i] : 0;
        space[i] &= (uint8_t)((named | ~(c->unclaimed[i] | granted)) & ~c->migrations.inferred[i]);
        if (owner == c->me->master && c->possession.behind) /* this replica may know them only from an UPDATE */
            space[i] &= (uint8_t)~c->possession.lacking[i];
    }
    if (owner == c->me && to->master) /* Otherwise, a candidate would repeat the claim that costs it our vote. */
        cluster_jobs_add_outdated(c, space, claimed, epoch);
    node_send(c, to, frame_end(c, &f), WIRE_UPDATE);
}

/* A node leaves its shard only when that has no slots. A successor may have the remaining ones. */
static struct cluster_node *heir_of_last_slots(const struct cluster *c, struct cluster_node *receiver)
{
    for (size_t i = 0; i < c->n_nodes && !same_shard(receiver, c->me); i++)
        if (c->nodes[i] != c->me && c->nodes[i]->n_slots && same_shard(c->nodes[i], c->me))
            return c->nodes[i];
    return receiver;
}

void follow_last_slots(struct cluster *c, struct cluster_node *heir)
{
    if (!c->me->master && epoch_is_final(c))
        heir = heir_of_last_slots(c, heir);
    if (!same_shard(heir, c->me) && strong_binds_to_shard(c)) {
        if (!c->me->master) /* a replica will follow its master */
            memcpy(c->record.heir, heir->name, sizeof c->record.heir);
        return;
    }
    if (!same_shard(heir, c->me) && may_reclaim_orphans(c))
        return; /* The full sync would delete the only copy of their keys. */
    trace(c, CLUSTER_TRACE_NOTICE, "Configuration change detected. Reconfiguring myself as a replica of %.40s",
          heir->name);
    become_replica_of(c, heir, false);
}

/* The slots of ours (or of our master) that were the last ones went to `sender`: we serve it from now on. */
static void follow_the_slots(struct cluster *c, struct cluster_node *sender, struct cluster_node *loser,
                             unsigned taken, const uint8_t *slots)
{
    if (!loser->n_slots)
        sender = heir_of_last_slots(c, sender);
    /* A failover of this shard: it holds nothing but what was ours; or more by now, but is of the same shard. */
    bool ids_decide = sender->told_shard && loser->told_shard;
    bool successor = (taken == sender->n_slots && !c->migrations.n_running && !ids_decide) || same_shard(sender, c->me);
    /* The shard is about to have other slots. A predecessor that has claimed them will give them to this master. */
    if (cluster_jobs_importing(c) && (!same_shard(sender, c->me) || sender->config_epoch < loser->config_epoch))
        return;
    /* In strong mode, the slot record keeps the remaining slots for the member that turns out to be the master. */
    bool all_lost = loser->n_slots == 0 || (loser == c->me && c->repl.strong.on && same_shard(sender, c->me));
    if (all_lost && (c->config.allow_replica_migration || successor))
        follow_last_slots(c, sender);
}

/* What we hold for its own and it does not name. It stays the owner until another one claims the slot: we may have been
 * told of a move that was never finished, or was undone. */
void slots_note_unclaimed(struct cluster *c, const struct cluster_node *sender, const uint8_t *slots)
{
    for (unsigned w = sender->first_word; w <= sender->last_word; w++) {
        uint64_t claimed = bits_word(slots, w), unclaimed = bits_word(c->unclaimed, w);
        uint64_t changed = claimed ^ ~unclaimed;
        if (!changed || !(changed &= slots_word(c, sender, w)))
            continue;
        save_later(c); /* after a restart, the sender's latest epoch must not seem to cover these slots */
        bits_set_word(c->migrations.granted, w, bits_word(c->migrations.granted, w) & ~changed);
        bits_set_word(c->unclaimed, w, unclaimed ^ changed);
        if (changed & ~claimed)
            c->slots_version++; /* claims that were refused are looked at again */
    }
}

static bool beats(const struct cluster *c, const struct cluster_node *sender, unsigned slot, uint64_t epoch)
{
    const struct cluster_node *owner = slot_owner(c, slot);
    if (!owner || owner->config_epoch < epoch)
        return true;
    /* Two masters of a shard can take the same epoch without hearing of each other. If the one that this node believed
     * has failed, no epoch collision will decide between them. */
    bool ties = owner->config_epoch == epoch && same_shard(sender, owner);
    if (ties && (node_is_newer(sender, owner) || (node_is(owner, CLUSTER_NODE_FAIL) && !c->record.hearsay)))
        return true;
    /* A failed master cannot say which slots it gave up, and they keep its replica from following the successor.
     * A claim from before its last answer cannot be for one of those. */
    bool predates = epoch <= owner->granted_after && !bit_get(c->unclaimed, slot) &&
                    !bit_get(c->migrations.inferred, slot);
    if (owner == c->me->master && node_is(owner, CLUSTER_NODE_FAIL) && !c->repl.strong.on && !c->record.hearsay &&
        !same_shard(sender, owner) && node_successor(c, owner) && !node_successor(c, sender) && !predates)
        return true;
    bool withheld = bit_get(c->migrations.granted, slot) || bit_get(c->migrations.busy, slot);
    if (withheld && same_shard(sender, owner) && (owner->config_epoch > epoch || node_is_newer(owner, sender)))
        return false; /* a job grants slots to another shard, never to a master that the owner has replaced */
    return bit_get(c->unclaimed, slot) && !slot_claim_is_outdated(c, slot, epoch);
}

/* We import it from another one. It will be ours: the end of the move decides. A replica only remembers the move. */
static bool held_back(struct cluster *c, unsigned slot, struct cluster_node *sender)
{
    const struct cluster_node *from = move_get(&c->importing, slot);
    if (!from || sender == c->me->master)
        return false;
    bool goes_on = same_shard(from, sender) || from->placeholder; /* its shard is unknown, so the slot stays open */
    /* In strong mode, the slot may have been opened by give_up, and its owner may have migrated it since. */
    const struct cluster_node *owner = slot_owner(c, slot);
    goes_on |= c->repl.strong.on && sender->standing == STANDING_SETTLED && (!owner || owner == from) &&
               bit_get(c->unclaimed, slot);
    if (goes_on || c->me->master) {
        move_set(&c->importing, slot, goes_on ? sender : NULL);
        return false;
    }
    move_set(&c->rivals, slot, sender);
    return true;
}

/* Who names the slot no more is no rival for it. */
static void rivals_yield(struct cluster *c, const struct cluster_node *sender, const uint8_t *slots)
{
    for (size_t i = c->rivals.n; i-- > 0;) {
        struct move r = c->rivals.v[i];
        if (r.node == sender && !bit_get(slots, r.slot))
            move_set(&c->rivals, r.slot, NULL);
    }
}

/* Two moves that end at once: the source of the one took a new epoch for the other before it heard that the slot had
 * left, and claims it with the rest. A source that has joined this shard since then claims it as our successor. */
static bool was_given(const struct cluster *c, unsigned slot, const struct cluster_node *sender)
{
    const struct cluster_node *from = move_get(&c->arrived, slot);
    return from && same_shard(from, sender) && !same_shard(sender, c->me);
}

/* Returns whether it is as if we had never had the slot. When two moves of one slot have ended at once, each end has
 * some of the keys: the loser keeps its own, for `redis-cli --cluster fix` to take them to the owner. */
static bool give_up(struct cluster *c, unsigned slot, struct cluster_node *sender, bool conflicts)
{
    if ((conflicts || move_get(&c->arrived, slot)) && !same_shard(sender, c->me)) {
        move_set(&c->importing, slot, sender);
        return false;
    }
    /* We have been replaced, and are about to hear that the remaining slots moved on. As a replica we may then have the
     * only copy of these keys. */
    if (same_shard(sender, c->me))
        c->keep_lost_until = c->now + c->config.node_timeout_ms + 2000;
    bit_set(c->lost, slot);
    c->any_lost = true;
    return true;
}

static void log_conflict(struct cluster *c, const struct cluster_node *rival, unsigned count, unsigned first)
{
    if (count)
        trace(c, CLUSTER_TRACE_WARNING,
              "Both this node and %.40s were assigned %u slot%s starting at %u. The keys remain here until "
              "`redis-cli --cluster fix` moves them.",
              rival->name, count, count == 1 ? "" : "s", first);
}

/* Redis 7.0 does not notice that a master has stopped claiming a slot. If the source of a migration took a new epoch
 * before such a node heard our claim, only a higher epoch can convince it. The same holds for any node if the source
 * took its epoch just before the handoff, and has been silent since. A node without a lease does not insist, because it
 * may have been replaced, and its successor may have returned the slot. */
void slots_insist(struct cluster *c, const struct cluster_node *owner, uint64_t epoch, const uint8_t *slots)
{
    strong_defend(c, owner, epoch, slots);
    if (epoch < c->me->config_epoch || same_shard(owner, c->me) || !has_lease(c) || epoch_is_final(c))
        return;
    for (size_t i = 0; i < c->arrived.n; i++) {
        if (!bit_get(slots, c->arrived.v[i].slot) || !same_shard(c->arrived.v[i].node, owner))
            continue;
        if (epoch > c->current_epoch)
            c->current_epoch = epoch;
        if (epoch_bump(c))
            broadcast_pong(c, NULL);
        return;
    }
}

void slots_give(struct cluster *c, const uint8_t *slots, struct cluster_node *to)
{
    EACH_BIT(slots, s)
    {
        if (slot_owner(c, s) != c->me)
            continue;
        bit_set(c->lost, s);
        c->any_lost = true;
        slot_export(c, s, to);
    }
    if (to && !c->me->n_slots && c->config.allow_replica_migration && !cluster_jobs_importing(c))
        follow_last_slots(c, to);
}

/* Accepts the claim for the slots that the sender already owns, and returns the remaining ones. */
static void confirm_owned(struct cluster *c, const struct cluster_node *sender, const uint8_t *slots, uint8_t *ret_rest)
{
    memcpy(ret_rest, slots, WIRE_SLOTS);
    for (unsigned w = sender->first_word; w <= sender->last_word; w++) {
        uint64_t claimed = bits_word(slots, w), owned = claimed ? claimed & slots_word(c, sender, w) : 0;
        bits_set_word(c->unclaimed, w, bits_word(c->unclaimed, w) & ~owned);
        if (!c->record.hearsay)
            bits_set_word(c->migrations.inferred, w, bits_word(c->migrations.inferred, w) & ~owned);
        bits_set_word(ret_rest, w, claimed & ~owned);
    }
}

void slots_claim(struct cluster *c, struct cluster_node *sender, uint64_t epoch, const uint8_t *slots)
{
    if (sender == c->me)
        return;
    struct cluster_node *mine = c->me->master ? c->me->master : c->me, *newer = NULL;
    unsigned taken = 0, kept = 0, first_kept = 0;
    bool insist = false, refused = false;
    rivals_yield(c, sender, slots);
    uint8_t contested[WIRE_SLOTS];
    confirm_owned(c, sender, slots, contested);
    EACH_BIT(contested, s)
    {
        struct cluster_node *owner = slot_owner(c, s);
        enum claim_verdict verdict = owner == c->me ? strong_judge_claim(c, s, sender) : CLAIM_BY_EPOCH;
        refused |= verdict == CLAIM_REFUSED;
        bool wins = verdict == CLAIM_ACCEPTED || verdict == CLAIM_OVERRULES;
        bool defends = owner == c->me && was_given(c, s, sender) && !epoch_is_final(c);
        insist |= defends && epoch == owner->config_epoch && !c->repl.strong.on; /* In a tie, both nodes would serve. */
        if (verdict == CLAIM_REFUSED || (!wins && !beats(c, sender, s, epoch))) {
            bool tells_tie = sender->standing == STANDING_SETTLED; /* the owner may never resolve the collision */
            newer = owner->config_epoch + tells_tie > epoch ? owner : newer;
            continue;
        }
        if (held_back(c, s, sender))
            continue;
        if (defends) {
            insist = true;
            continue;
        }
        bool conflicts = verdict == CLAIM_CONFLICTS || verdict == CLAIM_OVERRULES;
        if (owner != c->me || give_up(c, s, sender, conflicts))
            taken += owner == mine;
        else if (kept++ == 0)
            first_kept = s;
        slot_assign(c, s, sender);
    }
    log_conflict(c, sender, kept, first_kept);
    if (insist && has_lease(c) && epoch_bump(c))
        broadcast_pong(c, NULL);
    if (refused && sender->standing == STANDING_UNSETTLED)
        strong_defend(c, sender, epoch, slots);
    moves_follow(&c->migrating, sender);
    if (newer)
        slots_tell_owner(c, sender, newer, epoch, slots);
    sender->claim_version = c->slots_version + 1;
    sender->claim_hash = claim_hash(epoch, slots);
    if (newer || refused || (insist && !has_lease(c)))
        sender->claim_version = 0; /* it is to be told again until it knows */
    /* This comes last: a claim that our own import held back has to be examined again once we are a replica. */
    if (taken && mine != sender)
        follow_the_slots(c, sender, mine, taken, slots);
}

/* A slot that its owner has granted and no longer claims goes to whoever claims it, but not to an earlier owner that
 * some node with an outdated table reports. A failed master cannot confirm its claim to its replica, though. */
void slots_claim_by_hearsay(struct cluster *c, const struct cluster_node *teller, struct cluster_node *owner,
                            uint64_t epoch, const uint8_t *slots)
{
    uint8_t believed[WIRE_SLOTS];
    memcpy(believed, slots, WIRE_SLOTS);
    bool failed_master = owner == c->me->master && node_is(owner, CLUSTER_NODE_FAIL);
    EACH_BIT(c->unclaimed, s)
    {
        const struct cluster_node *last = slot_owner(c, s);
        if (last && last->config_epoch > epoch && (!failed_master || (last->has_jobs && last != teller)))
            bit_clear(believed, s);
    }
    c->record.hearsay = true;
    slots_claim(c, owner, epoch, believed);
    c->record.hearsay = false;
    owner->claim_version = 0; /* Only its own answer shows which slots it has given up, even if the claim is equal. */
}
