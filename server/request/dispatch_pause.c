/* CLIENT PAUSE and the pauses that the node takes by itself: which is in force, and who waits for its end. */
#include "common/stat_rows.h"
#include "server/request/dispatch_inner.h"

#include <stdio.h>
#include <string.h>

#include "server/request/upcalls.h"
#include "server/clients/guard.h"
#include "server/clients/multi.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/request/route.h"
#include "server/request/scripting.h"

enum { PAUSES = PAUSE_REASONS + PAUSE_OWNERS_MAX };

/* Commands that change data, here or, like PUBLISH, elsewhere; a script may unless it says that it does not. */
static bool may_write(void *ctx, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    struct dispatch *d = ctx;
    unsigned flags = cmd->row->flags;
    if ((flags & (CMD_SCRIPT | CMD_READ)) == CMD_SCRIPT && !command_is_exec(cmd))
        return argc > 1 && !(scripting_flags(node_scripting(d->node), cmd, argv) & SCRIPT_NO_WRITES);
    return flags & (CMD_WRITE | CMD_MAY_REPLICATE);
}

static bool request_may_write(const struct dispatch *d, const struct request *r)
{
    return command_is_exec(r->cmd) ? multi_any(r->client, may_write, (void *)d)
                                   : may_write((void *)d, r->cmd, (int)r->argc, r->argv);
}

/* Client libraries retry a transaction only if all of its commands are redirected, not just EXEC or the writes.
 * So while a slot is handed off, a transaction waits before it queues any command for that slot. */
static bool is_being_queued(const struct request *r)
{
    return (r->client->flags & CLIENT_MULTI) && command_is_queued(r->cmd);
}

static bool transaction_awaits_failover(const struct dispatch *d, const struct request *r)
{
    return is_being_queued(r) && d->pauses[PAUSE_FOR_FAILOVER].kind != PAUSE_NONE && node_served(d->node) &&
           !client_is_master(r->client) && (r->cmd->row->keys.first || (r->cmd->row->flags & CMD_MOVABLE_KEYS));
}

bool dispatch_pause_applies(const struct dispatch *d, const struct request *r)
{
    if (d->pause == PAUSE_NONE || client_is_replica(r->client))
        return false;
    /* A strong shard would stall until it has dropped a member that applies nothing. */
    if (client_is_master(r->client) && node_options(d->node)->replication.strong)
        return false;
    /* The node's own pauses are about clients: the stream of a new master goes on. */
    enum pause_kind kind = client_is_master(r->client) ? d->pause_of_streams : d->pause;
    if (kind != PAUSE_WRITE)
        return kind == PAUSE_ALL;
    return r->cmd &&
           (request_may_write(d, r) || route_awaits_failover(r->client, r->cmd) || transaction_awaits_failover(d, r));
}

/* FLUSHALL affects every slot, and a script that declares no keys may use any. */
static bool may_write_any_slot(void *ctx, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    struct dispatch *d = ctx;
    if (command_is_flush(cmd))
        return guard_holds(d->guard) >= GUARD_HOLDS_FLUSH;
    return guard_holds(d->guard) >= GUARD_HOLDS_SCRIPTS && (cmd->row->flags & CMD_SCRIPT) && argc > 2 &&
           bytes_eq(argv[2], BYTES("0")) && may_write(d, cmd, argc, argv);
}

bool dispatch_migration_holds(struct dispatch *d, const struct request *r)
{
    struct client *client = r->client;
    const struct command_entry *cmd = r->cmd;
    int argc = (int)r->argc;
    if (!guard_holds(d->guard) || !cmd || !command_arity_ok(cmd->row, argc) || client_is_replica(client))
        return false;
    bool exec = command_is_exec(cmd), queued = is_being_queued(r);
    if (exec && !(client->flags & CLIENT_MULTI))
        return false;
    if (exec ? multi_any(client, may_write_any_slot, d) : !queued && may_write_any_slot(d, cmd, argc, r->argv))
        return true;
    if (!queued && request_may_write(d, r) && slot_import_holds_writes(d->node))
        return true;
    struct route route;
    route_find(client, cmd, argc, r->argv, &(struct route_hashes){ r->keys_n, r->hash, r->hashes }, &route);
    if (route.slot < 0 || cluster_serves(node_served(d->node), (unsigned)route.slot))
        return false;
    return route_holds(client, cmd, route.slot, queued || request_may_write(d, r));
}

static bool is_by_command(int index)
{
    return index == PAUSE_BY_COMMAND || index >= PAUSE_REASONS;
}

/* The pause in force, from those that were asked for. Who was held by more than that goes on, and may be held again. */
static void settle_pause(struct dispatch *d)
{
    enum pause_kind before = d->pause, of_streams = d->pause_of_streams;
    d->pause = d->pause_of_streams = PAUSE_NONE;
    for (int i = 0; i < PAUSES; i++) {
        if (d->pauses[i].kind > d->pause)
            d->pause = d->pauses[i].kind;
        if (d->pauses[i].kind > d->pause_of_streams && is_by_command(i))
            d->pause_of_streams = d->pauses[i].kind;
    }
    ks_set_paused(d->ks, d->pause != PAUSE_NONE);
    if (d->pause < before || d->pause_of_streams < of_streams)
        wait_end_queue(&d->paused);
}

static void begin_pause(struct dispatch *d, int why, enum pause_kind kind, msec_t until)
{
    /* A client's pause is told to replicas. FAILOVER tells them by itself. At the end of a server the image may be
     * written already, and who has lost its cluster may be a master no more: they must not have more than it has. */
    if (is_by_command(why) && d->pause == PAUSE_NONE && kind != PAUSE_NONE) {
        replication_pausing(node_replication(d->node));
        dispatch_retarget(d);
    }
    if (kind > d->pauses[why].kind)
        d->pauses[why].kind = kind; /* a pause in force is only made stricter or longer */
    if (until > d->pauses[why].until)
        d->pauses[why].until = until;
    settle_pause(d);
}

static void end_pause(struct dispatch *d, int why)
{
    d->pauses[why].kind = PAUSE_NONE;
    d->pauses[why].until = 0;
    d->pauses[why].owner[0] = '\0';
    settle_pause(d);
}

void dispatch_pause(struct dispatch *d, enum pause_reason why, enum pause_kind kind, msec_t until)
{
    begin_pause(d, (int)why, kind, until);
}

void dispatch_unpause(struct dispatch *d, enum pause_reason why)
{
    for (int i = PAUSE_REASONS; why == PAUSE_BY_COMMAND && i < PAUSES; i++)
        end_pause(d, i);
    end_pause(d, (int)why);
}

/* Returns the index of the owner's pause, or -1. The owner "" finds an unused one. */
static int find_owner(const struct dispatch *d, const char *owner)
{
    for (int i = PAUSE_REASONS; i < PAUSES; i++)
        if (strcmp(d->pauses[i].owner, owner) == 0)
            return i;
    return -1;
}

bool dispatch_pause_for(struct dispatch *d, const char *owner, msec_t until)
{
    int i = find_owner(d, owner);
    if (i < 0)
        i = find_owner(d, "");
    if (i < 0)
        return false;
    (void)snprintf(d->pauses[i].owner, PAUSE_OWNER_SIZE, "%s", owner);
    begin_pause(d, i, PAUSE_WRITE, until);
    return true;
}

bool dispatch_unpause_for(struct dispatch *d, const char *owner)
{
    int i = find_owner(d, owner);
    if (i >= 0)
        end_pause(d, i);
    return i >= 0;
}

void dispatch_pause_info(const struct dispatch *d, struct stat_out *out)
{
    static const char *const actions[] = { [PAUSE_NONE] = "none", [PAUSE_WRITE] = "write", [PAUSE_ALL] = "all" };
    const char *separator = "";
    FIELD("paused_actions", TEXT, WORST, "What is paused: `none`, `write` or `all`", actions[d->pause]);
    if (!LINES("paused_owners", "The names given to `CLIENT PAUSE ms WRITE OWNER name`", STAT_WORST))
        return;
    (void)buf_append_str(out->text, "paused_owners:");
    for (int i = PAUSE_REASONS; i < PAUSES; i++) {
        if (!d->pauses[i].owner[0])
            continue;
        (void)buf_printf(out->text, "%s%s", separator, d->pauses[i].owner);
        separator = ",";
    }
    (void)buf_append_str(out->text, "\r\n");
}

void dispatch_end_pauses(struct dispatch *d, msec_t now)
{
    for (int i = 0; d->pause != PAUSE_NONE && i < PAUSES; i++)
        if (d->pauses[i].kind != PAUSE_NONE && d->pauses[i].until <= now)
            end_pause(d, i);
}

enum pause_kind dispatch_paused(const struct dispatch *d)
{
    return d->pause;
}

bool dispatch_is_paused_by_command(const struct dispatch *d)
{
    return d->pause_of_streams != PAUSE_NONE;
}

bool dispatch_holds_writes(const struct dispatch *d)
{
    return d->pause != PAUSE_NONE || guard_holds(d->guard) >= GUARD_HOLDS_FLUSH;
}

usec_t dispatch_deadline(const struct dispatch *d)
{
    usec_t first = INT64_MAX;
    if (d->pause == PAUSE_NONE)
        return first;
    for (int i = 0; i < PAUSES; i++)
        if (d->pauses[i].kind != PAUSE_NONE && clock_deadline_us(d->pauses[i].until) < first)
            first = clock_deadline_us(d->pauses[i].until);
    return first;
}
