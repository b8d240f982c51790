/* Keyspace events during the handoff of a slot.
 *
 * Keys of paused slots still expire or are evicted on the source, but the target is not told. If the job succeeds, the
 * target removes its own copy and publishes that. The source therefore keeps these events until it knows the outcome,
 * and publishes them only if it still owns the slot. */
#include "server/drivers/migration/migrations_inner.h"

#include "common/keyslot.h"
#include "server/base/parts.h"
#include "server/drivers/replication/replication.h"

struct held_event {
    int db;
    enum notify_class class;
    size_t name_size, key_n; /* The name with its NUL and the key follow. */
};

static enum cluster_route route_write(const struct slot_jobs *j, struct bytes key)
{
    int slot = (int)key_slot(key);
    struct cluster_query q = { .slot = slot, .first_slot = slot, .write = true, .asking = true };
    struct cluster_redirect unused;
    return cluster_route(j->machine, &q, &unused);
}

bool slot_events_withhold(struct node *node, int db, enum notify_class class, const char *name, struct bytes key)
{
    struct slot_jobs *j = slot_jobs_of(node);
    bool removal = (class & (NOTIFY_EXPIRED | NOTIFY_EVICTED)) != 0;
    if (!j || !(removal || class == NOTIFY_GENERIC) || replication_is_replica(node_replication(node)))
        return false;
    if (cluster_has_other_master(j->machine)) /* It has been promoted, and is about to take over the slots. */
        return false;
    enum cluster_route route = route_write(j, key);
    if (route != CLUSTER_ROUTE_HOLD)
        return removal && route == CLUSTER_ROUTE_MOVED;
    struct held_event e = { db, class, strlen(name) + 1, key.n };
    (void)buf_append(&j->events, bytes_of(&e, sizeof(e)));
    (void)buf_append(&j->events, bytes_of(name, e.name_size));
    (void)buf_append(&j->events, key);
    return true;
}

void slot_events_release(struct slot_jobs *j)
{
    struct buf events = j->events;
    j->events = BUF_INIT(BUF_UNLIMITED);
    for (size_t at = 0; at < events.n;) {
        struct held_event e;
        memcpy(&e, events.p + at, sizeof(e));
        const char *name = events.p + at + sizeof(e);
        struct bytes key = bytes_of(name + e.name_size, e.key_n);
        if (route_write(j, key) != CLUSTER_ROUTE_MOVED) /* This withholds it again if its slot is still paused. */
            ks_notify(ks_db(node_keyspace(j->node), e.db), key, e.class, name);
        at += sizeof(e) + e.name_size + e.key_n;
    }
    buf_done(&events);
}
