/* During a snapshot without fork, a request that would modify a large unsaved value waits until that value is saved, so
 * that other clients keep running. This only avoids a stall: if a write does not wait here, the keyspace saves the
 * value at once. */
#include "server/request/dispatch_inner.h"

#include "common/num.h"
#include "server/clients/multi.h"
#include "server/keyspace/walk.h"

/* `ctx` points to the selected database, which a transaction may change. */
static bool writes_unsaved(void *ctx, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    struct db **db = (struct db **)ctx;
    struct keyspace *ks = db_keyspace(*db);
    struct key_refs keys;
    int64_t id;
    if (!(cmd->row->flags & (CMD_WRITE | CMD_SCRIPT)) || (cmd->row->flags & CMD_READ)) {
        if (command_is(cmd, "select") && num_parse_i64(argv[1], &id) && id >= 0 && id < ks_databases(ks))
            *db = ks_db(ks, (int)id);
        return false;
    }
    /* The walk takes over a deleted value. */
    if (command_is(cmd, "del") || command_is(cmd, "unlink") || command_keys(cmd, argv, argc, &keys) < 0)
        return false;
    bool found = false;
    for (int i = 0; i < keys.n && !found; i++)
        found = ks_walk_delays_write(*db, argv[keys.refs[i].index]);
    key_refs_done(&keys);
    return found;
}

static bool must_wait(const struct request *r)
{
    struct db *db = r->client->db;
    if (!command_arity_ok(r->cmd->row, (int)r->argc))
        return false;
    if (r->client->flags & CLIENT_MULTI)
        return command_is_exec(r->cmd) && multi_any(r->client, writes_unsaved, (void *)&db);
    return writes_unsaved((void *)&db, r->cmd, (int)r->argc, r->argv);
}

bool dispatch_walk_may_hold(struct dispatch *d, const struct request *r)
{
    if (r->keys_n != 1 || r->hashes || (r->cmd->row->flags & (CMD_MOVABLE_KEYS | CMD_SCRIPT)))
        return true;
    dispatch_know_key(d, r);
    return ks_walk_has_large(r->client->db, r->argv[r->cmd->row->keys.first]);
}

void dispatch_hold_for_walk(struct dispatch *d, const struct request *r)
{
    struct client *client = r->client;
    bool waits = !dispatch_is_busy(d) && dispatch_walk_may_hold(d, r) && must_wait(r);
    if (client_is_master(client) && !(waits && d->walk.master_held_at))
        d->walk.master_held_at = waits ? clock_monotonic_us() : 0;
    if (!waits)
        return;
    client->last_cmd = r->cmd;
    wait_yield(client, &d->walk.waiting);
    io_wake(d->io);
}

void dispatch_set_walking(struct dispatch *d, bool on)
{
    d->walk.commands = on ? CMD_WRITE | CMD_SCRIPT : 0;
    d->walk.master_held_at = 0;
    dispatch_walk_advanced(d);
}

void dispatch_walk_advanced(struct dispatch *d)
{
    wait_end_queue(&d->walk.waiting);
}

usec_t dispatch_master_held_us(const struct dispatch *d)
{
    return d->walk.master_held_at && !list_empty(&d->walk.waiting) ? clock_monotonic_us() - d->walk.master_held_at : 0;
}
