/* Puts imported keys on disk (MIGRATION_PERSIST and MIGRATION_SAVE_SLOT), because the source gives up keys that have
 * long been on its own. That takes an fsync of the append-only file, a snapshot, or a slot file (slot_files.h). */
#include "server/drivers/migration/migrations_inner.h"

#include "common/log.h"
#include "replication/repl.h"
#include "server/base/parts.h"
#include "server/clients/client.h"
#include "server/clients/wait.h"
#include "server/disk/aof.h"
#include "server/disk/loading.h"
#include "server/disk/saving.h"
#include "server/drivers/replication/replication.h"
#include "server/request/published.h"

enum {
    QUIET_US = 1000000,       /* a reshard is a series of imports, so a snapshot that nothing waits for is postponed */
    POSTPONED_MAX_US = 30000000,
    RECHECK_US = 10000,
};

static uint64_t changes_of(struct node *node)
{
    return ks_stats(node_keyspace(node))->dirty;
}

static struct saving_figures figures_of(struct node *node)
{
    struct saving_figures f;
    saving_figures(node_saving(node), &f);
    return f;
}

static uint64_t saved_changes(struct node *node)
{
    return changes_of(node) - figures_of(node).dirty;
}

static bool relies_on_snapshots(struct node *node)
{
    return saving_has_points(node_saving(node)) && !aof_is_on(node_aof(node));
}

/* Starts a snapshot if none has these changes and none is running. */
static bool snapshot_has(struct node *node, uint64_t changes)
{
    if (!relies_on_snapshots(node) || saved_changes(node) >= changes)
        return true;
    if (figures_of(node).current_s < 0 && loading_state(node_loading(node)) == LOADING_NONE)
        saving_schedule(node_saving(node));
    return false;
}

static void plan_snapshot(struct slot_jobs *j)
{
    struct slot_durability *d = &j->durability;
    usec_t now = io_now_monotonic(node_io(j->node));
    if (!d->snapshot_at)
        d->snapshot_by = now + POSTPONED_MAX_US;
    d->snapshot_at = now + QUIET_US < d->snapshot_by ? now + QUIET_US : d->snapshot_by;
    d->changes = changes_of(j->node);
}

static bool write_slot_file(struct slot_jobs *j, unsigned slot)
{
    if (!relies_on_snapshots(j->node))
        return false;
    bool written = slot_files_write(&j->durability.files, j->machine, slot);
    plan_snapshot(j);
    return written;
}

void slot_durability_perform(struct slot_jobs *j, struct slot_link *l, const struct migration_action *a)
{
    struct migration_view v;
    if (a->kind == MIGRATION_SAVE_SLOT) {
        (void)write_slot_file(j, a->slot);
    } else if (!a->job) {
        plan_snapshot(j);
    } else if (l && migration_find(j->machine, a->job, &v)) {
        bool written = v.classic && v.n_slots == 1 && write_slot_file(j, (unsigned)v.ranges[0].first);
        l->persist = (struct slot_persist){ .waits = true,
                                            .is_needless = v.state == MIGRATION_STATE_REQUESTED && !l->persist.unsaved,
                                            .changes = written ? 0 : changes_of(j->node),
                                            .offset = repl_offset(node_published(j->node)->repl),
                                            .saves = figures_of(j->node).saves };
    }
}

static bool is_migrated_key(const struct call *c)
{
    return slot_jobs_of(c->node) && !(node_gates(c->node) & GATE_LOADING) && !client_is_import(c->client);
}

static void recheck_base_later(struct wait *w)
{
    wait_set_deadline(w, io_now_monotonic(node_io(w->client->node)) + RECHECK_US);
}

/* The command runs like a new request, because the slot may have been closed meanwhile. */
static void recheck_base(struct wait *w, bool writes_paused)
{
    (void)writes_paused;
    if (aof_begins(node_aof(w->client->node)))
        return recheck_base_later(w);
    client_stash(w->client, w->request);
    w->request = NULL;
    wait_end(w->client);
}

/* An append-only file cannot be loaded until its first base is complete, so an fsync would not save the key. */
bool slot_durability_admits_key(struct call *c)
{
    static const struct wait_kind for_base = {
        .size = sizeof(struct wait),
        .counted = true,
        .retries = true,
        .consumes = true, /* After the source has timed out, its key could replace a newer copy. */
        .time_out = recheck_base,
    };
    if (!is_migrated_key(c) || c->flags & CALL_FROM_MASTER || !aof_begins(node_aof(c->node)))
        return true;
    if (call_may_block(c))
        recheck_base_later(wait_in_call(c, &for_base));
    else
        reply_error(c, "TRYAGAIN The append-only file is still being created");
    return false;
}

/* A replica needs no fsync of its append-only file, because it replaces a restarted master only if it has more. */
void slot_durability_key_arrived(struct call *c)
{
    struct slot_jobs *j = slot_jobs_of(c->node);
    if (!is_migrated_key(c))
        return;
    struct entry *e = ks_find(c->db, c->argv[1], KS_NO_TOUCH | KS_NO_STATS | KS_NO_NOTIFY);
    if (e && relies_on_snapshots(c->node)) {
        slot_files_append(&j->durability.files, j->machine, db_id(c->db), e, figures_of(c->node).saves);
        plan_snapshot(j);
    } else if (!aof_is_on(node_aof(c->node)) || c->flags & CALL_FROM_MASTER) {
        return;
    }
    (void)buf_append(&j->durability.senders, bytes_of(&c->client->id, sizeof(uint64_t)));
}

/* The source deletes a key when it reads the reply. One fsync covers all replies of this event loop iteration. */
static void sync_arrived_keys(struct slot_jobs *j)
{
    struct buf *senders = &j->durability.senders;
    int r = slot_files_sync(&j->durability.files);
    if (r == 0)
        r = aof_sync(node_aof(j->node));
    if (r < 0)
        log_warning("Could not save the keys that MIGRATE has sent to this node: %s", strerror(-r));
    for (size_t at = 0; r < 0 && at < senders->n; at += sizeof(uint64_t)) {
        uint64_t id;
        memcpy(&id, senders->p + at, sizeof(id));
        struct client *client = client_by_id(node_clients(j->node), id);
        if (client && !client_is_master(client))
            client_close(client);
    }
    buf_clear(senders);
}

static void report_saved(struct slot_link *l)
{
    l->persist.waits = false;
    slot_link_report(l, (struct migration_event){ .kind = MIGRATION_PERSISTED });
}

static void check_link(struct slot_link *l)
{
    if (l->persist.is_needless)
        return report_saved(l);
    struct node *node = l->jobs->node;
    struct aof *aof = node_aof(node);
    struct saving_figures f = figures_of(node);
    bool snapshot_failed = !f.last_ok && f.saves > l->persist.saves && f.current_s < 0;
    if (aof_is_on(aof) ? node_gates(node) & GATE_AOF_ERROR : snapshot_failed)
        return slot_link_fail(l, "The target could not save the imported keys to disk; see its log");
    if (aof_is_on(aof) && !aof_has_synced(aof, l->persist.offset))
        return aof_start_sync(aof);
    if (snapshot_has(node, l->persist.changes))
        report_saved(l);
}

static void remove_replaced_files(struct slot_jobs *j)
{
    struct slot_files *files = &j->durability.files;
    if (files->n && !files->unloaded && j->durability.saved != saved_changes(j->node)) {
        j->durability.saved = saved_changes(j->node);
        slot_files_remove(files, j->durability.saved);
    }
}

/* Its own snapshot will include the earlier imports. One that started now would only delay that. */
static bool import_is_running(const struct slot_jobs *j)
{
    for (size_t i = 0; migration_running(j->machine) && i < migration_count(j->machine); i++) {
        struct migration_view v;
        migration_at(j->machine, i, &v);
        if (!v.ended && !v.exports)
            return true;
    }
    return false;
}

usec_t slot_durability_turn(struct slot_jobs *j)
{
    struct slot_durability *d = &j->durability;
    usec_t now = io_now_monotonic(node_io(j->node)), next = INT64_MAX;
    if (d->senders.n)
        sync_arrived_keys(j);
    remove_replaced_files(j);
    LIST_EACH(&j->links, at) {
        struct slot_link *l = LIST_ITEM(at, struct slot_link, in_jobs);
        if (!l->persist.waits || l->closed)
            continue;
        check_link(l);
        next = now + RECHECK_US;
    }
    if (!d->snapshot_at || now < d->snapshot_at)
        return next; /* the cluster's timer is precise enough */
    if (now < d->snapshot_by && import_is_running(j)) {
        d->snapshot_at = now + QUIET_US < d->snapshot_by ? now + QUIET_US : d->snapshot_by;
        return next;
    }
    d->snapshot_by = now + POSTPONED_MAX_US;
    if (snapshot_has(j->node, d->changes))
        d->snapshot_at = 0;
    return next;
}

void slot_durability_after_step(struct slot_jobs *j)
{
    struct slot_files *files = &j->durability.files;
    if (!files->unloaded)
        return;
    const struct repl *repl = replication_machine(node_replication(j->node));
    bool serves = migration_may_restore(j->machine) && !repl_is_replica(repl);
    if (cluster_is_replica(j->machine) ? !repl_link_up(repl) : !serves)
        return;
    slot_files_load(files, j->machine);
    plan_snapshot(j);
}

/* After a diskless load, the snapshot on disk is still the old one, which needs the slot files. */
void slot_durability_synced(struct slot_jobs *j)
{
    struct slot_files *files = &j->durability.files;
    if (!files->n || !relies_on_snapshots(j->node) || saving_is_taking_file(node_saving(j->node))) {
        slot_files_remove(files, UINT64_MAX);
    } else {
        slot_files_await_snapshot(files);
        plan_snapshot(j);
    }
}

void slot_durability_init(struct slot_jobs *j)
{
    j->durability.senders = BUF_INIT(BUF_UNLIMITED);
    slot_files_open(&j->durability.files, j->node, cluster_myid(j->machine));
}

void slot_durability_started(struct node *node, bool from_aof)
{
    slot_files_started(&slot_jobs_of(node)->durability.files, from_aof);
}

void slot_durability_done(struct slot_jobs *j)
{
    remove_replaced_files(j);
    buf_done(&j->durability.senders);
    slot_files_done(&j->durability.files);
}
