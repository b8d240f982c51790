/* See slot_locks.h. An unlock that concerns any waiting request resumes all of them, in their order, and those that
 * still cannot run wait again. */
#include "server/request/slot_locks.h"

#include "cluster/gateway/changes.h"
#include "common/keyslot.h"
#include "common/memory/alloc.h"
#include "common/num.h"
#include "server/base/parts.h"
#include "server/clients/blocked.h"
#include "server/clients/multi.h"
#include "server/clients/watch.h"
#include "server/keyspace/locks.h"
#include "server/request/dispatch_inner.h"
#include "server/request/published.h"
#include "server/request/route.h"

enum { MAP_BYTES = KEY_SLOTS / 8 };

struct slot_locks {
    struct node *node;
    const struct cluster *cluster;
    uint8_t served[MAP_BYTES]; /* node_served while any slot is locked */
    uint8_t wanted[MAP_BYTES]; /* the slots of the waiting requests */
    struct list waiting;
    struct list migrating; /* clients that wait until no record names a slot */
    struct {
        uint64_t client, commands;
        msec_t since;
    } oldest; /* of the waiting requests */
};

struct slot_locks *slot_locks_new(struct node *node)
{
    struct slot_locks *l = mem_zalloc(sizeof(*l));
    l->node = node;
    l->cluster = node_published(node)->cluster;
    list_init(&l->waiting);
    list_init(&l->migrating);
    return l;
}

void slot_locks_free(struct slot_locks *l)
{
    slot_locks_resume_all(l);
    node_dispatch(l->node)->locks = NULL;
    mem_free(l);
}

/* ---- locking ---- */

static void put_bit(uint8_t *map, unsigned slot, bool on)
{
    map[slot / 8] = (uint8_t)((map[slot / 8] & ~(1U << slot % 8)) | (unsigned)on << slot % 8);
}

void slot_locks_follow_cluster(struct slot_locks *l)
{
    const uint8_t *locked = ks_locked_slots(node_keyspace(l->node)), *served = cluster_served(l->cluster);
    for (size_t i = 0; locked && i < MAP_BYTES; i++)
        l->served[i] = served[i] & ~locked[i];
}

void slot_locks_resume_all(struct slot_locks *l)
{
    memset(l->wanted, 0, sizeof(l->wanted));
    wait_end_queue(&l->waiting);
    wait_end_queue(&l->migrating);
}

bool slot_locks_set(struct slot_locks *l, const uint16_t *slots, size_t n, bool locked)
{
    struct keyspace *ks = node_keyspace(l->node);
    const uint8_t *served = cluster_served(l->cluster);
    bool wanted = false;
    if (!ks_locked_slots(ks))
        memcpy(l->served, served, sizeof(l->served));
    for (size_t i = 0; i < n; i++) {
        ks_lock_slot(ks, slots[i], locked);
        put_bit(l->served, slots[i], !locked && cluster_serves(served, slots[i]));
        wanted |= cluster_serves(l->wanted, slots[i]);
        if (!locked && l->node->changes)
            changes_note_unlock(l->node->changes, slots[i]);
    }
    l->node->served = ks_locked_slots(ks) ? l->served : served;
    node_dispatch(l->node)->locks = l;
    if (locked)
        return false;
    if (wanted)
        slot_locks_resume_all(l);
    blocked_slots_unlocked(node_blocked(l->node));
    return wanted || blocked_any_ready(l->node);
}

bool slot_locks_is_awaited(const struct slot_locks *l, unsigned slot)
{
    return cluster_serves(l->wanted, slot) || blocked_awaits_slot(node_blocked(l->node), slot);
}

/* A request for several slots may never find all of them free. New transactions then make room for it, but only for a
 * part of each period, because a lock can also last as long as another shard is down. */
static void prevent_starvation(struct slot_locks *l, const struct client *oldest, msec_t now)
{
    enum { PATIENCE_MS = 50, ROOM_MS = 250, PERIOD_MS = 1000 };
    if (oldest->id != l->oldest.client || oldest->commands != l->oldest.commands)
        l->oldest.since = now;
    l->oldest.client = oldest->id;
    l->oldest.commands = oldest->commands;
    msec_t phase = (now - l->oldest.since) % PERIOD_MS;
    if (phase >= PATIENCE_MS && phase < PATIENCE_MS + ROOM_MS)
        (void)node_vacate_slots(l->node, l->wanted);
}

void slot_locks_turn(struct slot_locks *l, bool has_entries, msec_t now)
{
    node_dispatch(l->node)->locks = has_entries ? l : NULL;
    wait_end_queue(&l->migrating);
    if (!list_empty(&l->waiting))
        prevent_starvation(l, LIST_ITEM(list_first(&l->waiting), struct wait, in_queue)->client, now);
}

/* ---- requests ---- */

struct survey {
    struct slot_locks *locks;
    bool marks;   /* the request's slots as wanted */
    bool refused; /* The gates will answer CLUSTERDOWN if it has keys. */
    bool locked, remote;
};

/* A blocked client that has met a locked key is served once the slot is free, and the request must not overtake it. */
static bool may_share(const struct slot_locks *l, unsigned slot, struct bytes key)
{
    return !ks_key_is_held(node_keyspace(l->node), key) && cluster_serves(cluster_served(l->cluster), slot) &&
           !blocked_awaits_slot(node_blocked(l->node), slot);
}

bool slot_locks_spare_keys(struct node *node, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    const struct slot_locks *l = node_dispatch(node)->locks;
    struct key_refs keys;
    if (!l || !ks_locked_slots(node_keyspace(node)) || command_keys(cmd, argv, argc, &keys) < 0)
        return false;
    bool spares = keys.n > 0;
    for (int i = 0; spares && i < keys.n; i++) {
        struct bytes key = argv[keys.refs[i].index];
        spares = ks_key_is_locked(node_keyspace(node), key) && may_share(l, key_slot(key), key);
    }
    key_refs_done(&keys);
    return spares;
}

static void survey_key(struct survey *s, unsigned slot, struct bytes key, bool needs_whole_slot)
{
    if (ks_slot_is_locked(node_keyspace(s->locks->node), slot))
        s->locked |= needs_whole_slot || !may_share(s->locks, slot, key);
    if (s->marks)
        put_bit(s->locks->wanted, slot, true);
}

static void survey_watched(void *ctx, struct bytes key)
{
    survey_key(ctx, key_slot(key), key, false);
}

static bool may_use_other_keys(const struct command_entry *cmd)
{
    return (cmd->row->flags & CMD_SCRIPT) || cmd->row->routing == ROUTING_MIGRATE || command_is(cmd, "sort") ||
           command_is(cmd, "sort_ro");
}

bool slot_locks_spare_key(struct node *node, const struct command_entry *cmd, struct bytes key)
{
    const struct slot_locks *l = node_dispatch(node)->locks;
    return l && ks_key_is_locked(node_keyspace(node), key) && !may_use_other_keys(cmd) &&
           may_share(l, key_slot(key), key);
}

static bool survey_command(void *ctx, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    struct survey *s = ctx;
    struct key_refs keys;
    bool flushes = command_is_flush(cmd) || (cmd->parent && strcmp(cmd->full_name, "cluster|flushslot") == 0);
    s->locked |= flushes;
    if (flushes && s->marks)
        memset(s->locks->wanted, 0xff, MAP_BYTES);
    if (cmd->row->routing == ROUTING_CHANNEL || command_keys(cmd, argv, argc, &keys) < 0)
        return false;
    for (int i = 0; i < keys.n; i++) {
        unsigned slot = key_slot(argv[keys.refs[i].index]);
        s->remote |= s->refused || cluster_owner(s->locks->cluster, slot) != cluster_myself(s->locks->cluster);
        survey_key(s, slot, argv[keys.refs[i].index], may_use_other_keys(cmd));
    }
    key_refs_done(&keys);
    return false;
}

/* The client of an EXEC may already have seen, on another shard, a transaction that will change a watched key. */
static void survey_request(struct survey *s, struct client *client, const struct command_entry *cmd, int argc,
                           const struct bytes *argv)
{
    if (!(client->flags & CLIENT_MULTI)) {
        (void)survey_command(s, cmd, argc, argv);
    } else if (command_is_exec(cmd)) {
        (void)multi_any(client, survey_command, s);
        watch_each_key(client, survey_watched, s);
    }
}

/* An open slot gets no new locks, but an earlier transaction may still add keys to it. So a key-by-key migration must
 * not find the slot empty, or give it away, until those transactions have ended. */
static bool ends_migration_early(struct slot_locks *l, const struct command_entry *cmd, int argc,
                                 const struct bytes *argv)
{
    int64_t slot;
    if (!cmd->parent || argc < 3 || !command_is(cmd->parent, "cluster") || !num_parse_i64(argv[2], &slot) || slot < 0 ||
        slot >= KEY_SLOTS || !cluster_migrating_to(l->cluster, (unsigned)slot))
        return false;
    if (!bytes_is(argv[1], "getkeysinslot") && !bytes_is(argv[1], "countkeysinslot") &&
        !(bytes_is(argv[1], "setslot") && bytes_is(argv[3], "node")))
        return false;
    uint8_t slots[MAP_BYTES] = { 0 };
    put_bit(slots, (unsigned)slot, true);
    return !node_vacate_slots(l->node, slots);
}

void slot_locks_hold(struct slot_locks *l, struct client *client, const struct command_entry *cmd, int argc,
                     const struct bytes *argv)
{
    if (!cmd || !command_arity_ok(cmd->row, argc) || !(client->flags & CLIENT_AUTHENTICATED) ||
        client_is_replica(client) || cluster_is_replica(l->cluster) || (node_gates(l->node) & GATE_LOADING))
        return;
    struct survey s = { .locks = l };
    s.refused = !cluster_ok(l->cluster) && client->kind->gates == CLIENT_GATES_ALL &&
                !node_options(l->node)->cluster.allow_reads_when_down;
    if (ks_locked_slots(node_keyspace(l->node)))
        survey_request(&s, client, cmd, argc, argv);
    if (s.locked && !s.remote) { /* Otherwise it is redirected or refused, or becomes a transaction itself. */
        s.marks = true;
        survey_request(&s, client, cmd, argc, argv);
        wait_in_queue(client, &l->waiting);
    } else if (ends_migration_early(l, cmd, argc, argv)) {
        wait_in_queue(client, &l->migrating);
    }
}
