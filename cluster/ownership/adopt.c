/* What a node does with a committed map: its term, its role, its slot table and its keys. */
#include "cluster/machine.h"

enum { PAUSE_MS = 1000, FORCED_SERIES_MS = 1000 };

uint64_t cluster_map_version(const struct cluster *c)
{
    return c->ownership.live ? c->ownership.map->version : 0;
}

const struct map_line *ownership_line(const struct cluster *c)
{
    const struct ownership *o = &c->ownership;
    return o->named && strcmp(o->named->shard, c->me->shard) == 0 ? o->named : map_shard(o->map, c->me->shard);
}

bool ownership_in_term(const struct cluster *c)
{
    const struct ownership *o = &c->ownership;
    return o->term && node_is(c->me, CLUSTER_NODE_MASTER) && o->named && o->named == ownership_line(c);
}

/* A node that is ahead may have a role that only its map explains, and so may a replica outside the map, for which the
 * lease has to wait. A proposer stays in its shard. A node that has yet to hear of the end may not know its role. */
bool ownership_fixes_role(const struct cluster *c, const struct cluster_node *n)
{
    const struct ownership *o = &c->ownership;
    const struct ownership_note *said = &n->ownership.said;
    if (!o->live)
        return o->map && o->map->ended && n->ownership.support & WIRE_MAP_LIVE && (!said->id || said->id == o->map->id);
    return n->n_slots || (n == c->me->master && o->unsettled) || (n->master == c->me && n->ownership.stray_since) ||
           (said->id == o->map->id && said->version > o->map->version);
}

/* ---- roles and slots ---- */

struct cluster_node *ownership_make_master(struct cluster *c, const struct map_line *line)
{
    struct cluster_node *n = node_find(c, line->master);
    if (n && n != c->me && !node_is(n, CLUSTER_NODE_MASTER)) {
        election_order_note(c, n, c->current_epoch); /* The next failed shard has its turn. */
        node_set_master(c, n, NULL);
    }
    if (n) {
        node_set_shard(c, n, line->shard);
        n->config_epoch = line->epoch;
    }
    return n;
}

static void give_up_data(struct cluster *c)
{
    cluster_jobs_demoted(c, false);
    c->migrating.n = c->importing.n = 0;
    note_foreign_data(c);
    follow_master(c, false);
}

static void take_own_role(struct cluster *c)
{
    struct ownership *o = &c->ownership;
    const struct map_line *line = o->named && o->named->n_slots ? o->named : ownership_line(c);
    const struct cluster_node *old = c->me->master;
    if (line && line == o->named) {
        if (node_is(c->me, CLUSTER_NODE_REPLICA)) {
            trace(c, CLUSTER_TRACE_NOTICE, "Failover election won: I'm the new master.%s",
                  ownership_reaches_floor(c) ? "" : " This node lacks the keys of its shard's last import.");
            cluster_note(c, CLUSTER_ABOUT_FAILOVER, "election for epoch %llu won", (unsigned long long)line->epoch);
        }
        become_master(c);
        (void)ownership_make_master(c, line);
    } else if (line && !o->takeover && !o->strong.promoted && !(old && strcmp(old->name, line->master) == 0)) {
        follow_successor(c, ownership_make_master(c, line));
    } else if (!line && old && old->master) {
        follow_chain(c);
    }
    /* A replica's shard ID changes with that of its master, but its data does not. */
    bool has_moved = c->master_changed_shard && c->repl.strong.foreign_master; /* before this node had a map */
    if ((has_moved || memcmp(o->shard, c->me->shard, CLUSTER_NAME) != 0) && c->me->master && !c->foreign_data)
        give_up_data(c);
    memcpy(o->shard, c->me->shard, CLUSTER_NAME);
}

void ownership_fill_table(struct cluster *c)
{
    const struct ownership_map *m = c->ownership.map;
    if (c->ownership.edited)
        return;
    take_own_role(c); /* first, because the new shard ID of a former master would carry over to its replicas */
    uint16_t *index = arena_array(&c->out->arena, m->n + 1, sizeof *index);
    for (size_t i = 0; i < m->n; i++) {
        const struct cluster_node *n = m->lines[i].n_slots ? ownership_make_master(c, &m->lines[i]) : NULL;
        index[i] = n ? (uint16_t)n->index : NOBODY;
    }
    for (unsigned first = 0, last; first < CLUSTER_SLOTS; first = last + 1) {
        uint16_t owner = m->owner[first] == MAP_NO_LINE ? NOBODY : index[m->owner[first]];
        last = owners_run_end(m->owner, first);
        for (unsigned s = c->owner[first] == owner ? owners_run_end(c->owner, first) + 1 : first; s <= last; s++) {
            bool is_released = owner == NOBODY && slot_owner(c, s) && slot_owner(c, s) != c->me;
            slot_assign(c, s, owner == NOBODY ? NULL : c->nodes[owner]);
            if (is_released) /* Scripts send DELSLOTS to every node, so it has to succeed here once more. */
                bit_set(c->unclaimed, s);
        }
    }
    for (size_t i = 0; i < c->migrating.n + c->importing.n; i++) { /* Open slots outlast a failover of their peer. */
        struct move *open = i < c->migrating.n ? &c->migrating.v[i] : &c->importing.v[i - c->migrating.n];
        const struct map_line *line = map_shard(m, open->node->shard);
        if (line && line != c->ownership.named && node_find(c, line->master))
            open->node = node_find(c, line->master);
    }
    c->slots_version++;
    c->todo_state = c->todo_served = true;
}

/* As in Redis, BUMPEPOCH and then SETSLOT NODE on another master discards a slot's keys. No other change gives a master
 * slots without a new epoch. */
static bool is_discarded(const struct cluster *c, const struct ownership_map *old, unsigned slot)
{
    const struct cluster_node *owner = slot_owner(c, slot);
    const struct map_line *before = old ? map_naming(old, owner->name) : NULL;
    return before && before->epoch == owner->config_epoch && !c->repl.strong.on && !move_get(&c->migrating, slot);
}

/* `had` lists the slots of this shard in the previous table, and `granted` those that were expected to leave. `old` is
 * NULL unless a majority has committed this map. Returns whether this master has lost slots. */
static bool note_moved_slots(struct cluster *c, const uint8_t *had, const uint8_t *granted, bool keeps,
                             const struct ownership_map *old)
{
    const struct cluster_node *mine = c->me->master ? c->me->master : c->me;
    bool has_lost = false;
    uint8_t changed[WIRE_SLOTS];
    slots_bitmap(c, mine, changed);
    for (size_t i = 0; i < WIRE_SLOTS; i++)
        changed[i] ^= had[i];
    EACH_BIT(changed, s)
    {
        struct cluster_node *owner = slot_owner(c, s);
        c->ownership.strong.needed = owner == mine ? c->ownership.strong.needed : c->ownership.map->version;
        if (owner && !same_shard(owner, c->me)) {
            departure_note(c, s, owner, keeps && !bit_get(granted, s) && !is_discarded(c, old, s));
            c->departures.heir_has_keys = bit_get(granted, s);
            has_lost = mine == c->me;
        }
        move_set(owner == mine ? &c->importing : &c->migrating, s, NULL);
    }
    return has_lost;
}

/* ---- a new version ---- */

static void store(struct cluster *c, struct ownership_map *m, struct bytes text)
{
    struct ownership *o = &c->ownership;
    buf_clear(&o->change);
    if (o->live && m->version == o->map->version + 1)
        (void)buf_append(&o->change, text);
    buf_clear(&o->text);
    map_write(m, &o->text);
    buf_clear(&o->accepted);
    o->map = m;
    o->named = map_naming(m, c->me->name);
    o->accepted_epoch = o->digest = 0;
    o->unsettled = false;
    o->reported_at = 0;
    for (size_t i = 0; i < c->n_nodes; i++)
        c->nodes[i]->ownership.has_successor = false;
    round_stop(c);
    o->round.start_at = c->now;
    o->round.backoff_ms = o->round.yielded_at = 0;
    o->round.yields = 0;
    c->current_epoch = m->epoch > c->current_epoch ? m->epoch : c->current_epoch;
    if (!o->live || c->loaded) /* During the load, take_own_role may not have seen the last change of shards. */
        memcpy(o->shard, c->me->shard, CLUSTER_NAME);

    uint64_t term = o->named ? o->named->term : 0;
    bool is_new = term == o->next_term;
    for (unsigned s = 0; s < CLUSTER_SLOTS && is_new && !o->term && o->live; s++)
        departure_suspect(c, s);
    if (is_new && o->term && o->paused_term == o->term && !cluster_hands_over(c))
        c->manual.paused_until = 0;
    if (is_new || !o->live)
        o->next_term = prng_u64(&c->rng) | 1;
    o->term = is_new || term == o->term ? term : 0;
    o->takeover &= !is_new;
    o->strong.promoted &= !is_new;
    o->strong.needed = is_new ? m->version : o->strong.needed;
    o->live = true;
}

/* `redis-cli --cluster fix` forces one map for each slot, so only the first of a series is a notice. */
static void log_version(struct cluster *c, uint64_t version, bool is_first, bool is_forced)
{
    struct ownership *o = &c->ownership;
    bool is_notable = is_first || (is_forced && (!o->forced_at || c->now - o->forced_at > FORCED_SERIES_MS));
    o->forced_at = is_forced ? c->now : o->forced_at;
    trace(c, is_notable ? CLUSTER_TRACE_NOTICE : CLUSTER_TRACE_VERBOSE, "Using version %llu of the ownership map%s.",
          (unsigned long long)version, is_forced ? ", which was forced without a majority of the masters" : "");
}

/* The rest of the step may depend on the seats. */
static void recount_voters(struct cluster *c)
{
    (void)state_count(c);
    witnesses_reconsider(c);
}

/* After a power failure, a master serves only in a new term, and the round for that term first completes the proposal
 * that it has saved. Clients therefore need not wait for a second fsync of the same change. A map that ends without a
 * commit would ignore the proposal, which strong mode cannot allow. */
static bool is_saved_as_proposal(const struct cluster *c, const struct ownership_map *m, struct bytes text)
{
    const struct ownership *o = &c->ownership;
    return o->accepted.n && bytes_eq(text, buf_bytes(&o->accepted)) && !c->todo_soon && !c->repl.strong.on &&
           map_has_same_voters(o->map, m);
}

/* The clients that the source has held are about to arrive, and would otherwise wait for one more save in a row. */
static void save_after_redirects(struct cluster *c)
{
    enum { DELAY_MS_MAX = 100 };
    save_soon(c);
    c->save_at += min_ms(save_times_own(c) / 8, DELAY_MS_MAX);
}

void ownership_adopt(struct cluster *c, struct ownership_map *m, struct bytes text)
{
    struct ownership *o = &c->ownership;
    o->edited &= o->live;
    if (o->edited && !edits_rebase(c, m))
        return map_free(m);
    struct ownership_map *old = o->map;
    const struct map_line *old_line = o->live ? ownership_line(c) : NULL, *line = map_shard(m, c->me->shard);
    bool is_first = !o->live, is_forced = !is_first && m->version - old->version >= MAP_FORCED_STEP;
    bool had_slots = c->me->n_slots > 0, had_term = ownership_in_term(c);
    bool stood = c->me->master || o->takeover || o->strong.promoted;
    uint64_t old_epoch = c->me->config_epoch;
    uint8_t had[WIRE_SLOTS], granted[WIRE_SLOTS];
    slots_bitmap(c, c->me->master ? c->me->master : c->me, had);
    memcpy(granted, c->migrations.withheld, WIRE_SLOTS);
    log_version(c, m->version, is_first, is_forced);
    seats_log_change(c, is_first ? NULL : old, m);
    if (is_first)
        memset(c->unclaimed, 0, WIRE_SLOTS);
    for (size_t i = 0; i < c->n_nodes && is_first; i++)
        c->nodes[i]->ownership.stray_since = 0;
    if (c->me->master && manual_relies_on_pause(c) && old_line && (!line || line->term != old_line->term)) {
        c->pause_ended_step = c->steps;
        manual_cancel(c); /* The master's pause holds only in the term in which it began. */
    }
    /* Two members can be promoted at once. The one that has not committed yields. */
    if (old_line && line && line->term != old_line->term && line->term != o->next_term && !ownership_can_commit(c))
        o->takeover = o->strong.promoted = false;
    if (old_line && line && strcmp(line->master, c->me->name) != 0)
        lease_note_successor(c);
    bool reseats = !is_first && (m->n_seats || old->n_seats) && !map_has_same_voters(old, m);
    bool ends_import = had_term && handoff_is_running(c) && cluster_jobs_importing(c);
    bool is_on_disk = had_term && !is_forced && is_saved_as_proposal(c, m, text);
    store(c, m, text);
    handoff_settle(c);
    ownership_fill_table(c);
    if (!is_first && c->me->master && edits_replace_shard(c, old, m))
        give_up_data(c);
    if (m->n_seats || c->voters > c->size)
        recount_voters(c);
    bool keeps = (had_term && o->term) || is_forced;
    bool has_lost = note_moved_slots(c, had, granted, keeps, is_first || is_forced ? NULL : old);
    if (!had_term && ownership_in_term(c))
        moves_close_finished(c);
    order_step(c, is_first ? NULL : old);
    map_free(old);
    /* A node that was not just elected may have restarted with less data than a replica, or been replaced since. */
    bool is_elected = stood && o->term, is_late = c->now - o->round.entered_at > c->config.node_timeout_ms / 2;
    if (c->me->n_slots && !had_slots && !had_term && (!is_elected || is_late))
        c->lease = (struct lease){ .earning = true, .starting = !is_elected, .since = c->now };
    /* A vote saves the map that it is cast on, so other changes can wait. */
    bool ends_seats = reseats && !m->n_seats; /* An older release may then be started on the file. */
    is_on_disk &= ownership_in_term(c);
    if (is_on_disk && has_lost && c->me->config_epoch == old_epoch)
        save_now_sync_later(c);
    else if (is_on_disk && ends_import && !has_lost && c->me->config_epoch != old_epoch)
        save_after_redirects(c);
    else if (is_first || has_lost || ends_seats)
        save_durable(c);
    else if (c->me->config_epoch != old_epoch) /* The source of an import holds its clients until it has this map. */
        (ends_import ? save_soon : save_durable)(c);
    else /* Seats that had lost this map in a power failure could not replace the only master that has it. */
        (reseats ? save_soon : save_later)(c);
    if (m->ended)
        ownership_leave(c);
}

void ownership_leave(struct cluster *c)
{
    struct ownership *o = &c->ownership;
    if (!o->live)
        return;
    trace(c, CLUSTER_TRACE_WARNING, "The ownership map has ended. Slots are now assigned by config epochs.");
    if (o->takeover || o->strong.promoted) { /* It has to be elected again, under the other rules. */
        o->takeover = o->strong.promoted = false;
        take_own_role(c);
    }
    if (c->election.state == ELECTION_STANDING)
        election_stop(c);
    round_stop(c);
    handoff_leave(c);
    if (!o->map->ended) /* A later version may have given those slots to this shard. */
        c->departures = (struct departures){ 0 };
    o->left_at = c->now;
    memset(c->imported, 0, WIRE_SLOTS);
    c->unreleased.n = 0;
    o->left = (struct ownership_left){ o->map->id, o->map->version };
    o->live = o->must_end = false;
    o->term = 0;
    o->named = NULL;
    o->next_term = prng_u64(&c->rng) | 1;
    buf_clear(&o->drops);
    for (size_t i = 0; i < c->n_nodes; i++) {
        if (c->nodes[i]->ownership.stray_since) /* It may have replaced this node. */
            probe(c, c->nodes[i]);
        c->nodes[i]->ownership.stray_since = 0;
    }
    if (o->map->n_seats)
        recount_voters(c);
    c->lease.since = c->now + 1; /* The claims in earlier answers were ignored. */
    order_step(c, NULL);
    c->todo_state = true;
    save_durable(c);
}

/* ---- each step ---- */

void ownership_start(struct cluster *c)
{
    struct ownership *o = &c->ownership;
    if (o->next_term || !ownership_support(c))
        return;
    o->next_term = prng_u64(&c->rng) | 1;
    memcpy(o->shard, c->me->shard, CLUSTER_NAME);
    o->pending_at = c->now;
    o->named = o->live ? map_naming(o->map, c->me->name) : NULL;
}

void ownership_step(struct cluster *c)
{
    struct ownership *o = &c->ownership;
    if (o->edited && !o->live && c->confirmed) {
        o->edited = false;
        save_durable(c);
    }
    if (!o->live)
        return;
    if (o->term && (c->me->master || (c->repl.strong.on && c->repl.strong.replica))) {
        o->term = 0;
        c->todo_state = true;
    }
    o->forgets_seats = seats_are_forgotten(c);
    if (c->me->master) /* CLUSTER REPLICATE can undo a promotion that the map does not have yet. */
        o->takeover = o->strong.promoted = false;
    if (c->loaded && !o->edited)
        take_own_role(c);
    round_step(c);
    if (o->live)
        handoff_settle(c);
    order_step(c, NULL);
    if (!ownership_in_term(c))
        return;
    if (c->lease.due)
        lease_heard(c);
    /* A pause for CLUSTER FAILOVER ends only with the term. Without a majority, writes are refused instead. */
    if (o->paused_term == o->term && !c->lease.minority && c->manual.paused_until < c->now + PAUSE_MS)
        c->manual.paused_until = c->now + ((msec_t)2 * PAUSE_MS);
}
