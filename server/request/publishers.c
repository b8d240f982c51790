/* See publishers.h. A transaction or script cannot wait once it has begun, so it waits before it begins if it may
 * publish. Requests that cannot publish never wait. The waiting client is not read, so its pipeline stays in its own
 * socket, and its requests run even if it disconnects. */
#include "server/request/dispatch_inner.h"

#include <strings.h>

#include "server/base/parts.h"
#include "server/clients/multi.h"
#include "server/request/functions.h"
#include "server/request/scripting.h"

static bool mentions_publish(struct bytes text)
{
    const struct bytes word = BYTES("publish");
    for (size_t i = 0; i + word.n <= text.n; i++)
        if ((text.p[i] | 0x20) == 'p' && strncasecmp(text.p + i, word.p, word.n) == 0)
            return true;
    return false;
}

/* For a function, this is the text of its whole library. It is empty if the script or function is unknown. */
static struct bytes source_of(struct scripting *s, const struct command_entry *cmd, struct bytes name)
{
    if (scripting_kind_of(cmd) == SCRIPTING_FUNCTION) {
        const struct function *fn = functions_find(scripting_functions(s), name);
        return fn ? fn->library->source : BYTES("");
    }
    if (!command_is(cmd, "evalsha"))
        return name;
    const struct script *script = scripting_find(s, name);
    return script ? script_text(script) : BYTES("");
}

static bool may_publish(void *ctx, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    struct dispatch *d = ctx;
    const unsigned flags = cmd->row->flags;
    if (flags & CMD_PUBSUB)
        return flags & CMD_MAY_REPLICATE;
    if ((flags & (CMD_SCRIPT | CMD_READ)) != CMD_SCRIPT || argc < 2)
        return false;
    return d->pressure >= PRESSURE_SCRIPTS || mentions_publish(source_of(node_scripting(d->node), cmd, argv[1]));
}

bool publishers_must_wait(struct dispatch *d, const struct request *r)
{
    struct client *client = r->client;
    if (d->pressure == PRESSURE_NONE || !r->cmd || client->kind->is_link || client->wait)
        return false;
    bool is_exec = (client->flags & CLIENT_MULTI) && command_is_exec(r->cmd);
    if ((client->flags & CLIENT_MULTI) && !is_exec)
        return false; /* The command is only queued. */
    if (!(is_exec ? multi_any(client, may_publish, d) : may_publish(d, r->cmd, (int)r->argc, r->argv)))
        return false;
    if (d->pressure == PRESSURE_NO_SHARES)
        return true;
    size_t bytes = is_exec ? multi_request_bytes(client) : r->bytes;
    return !shares_admit(&d->shares, client->id, bytes, r->cmd->row->flags & CMD_PUBSUB);
}

void publishers_hold(struct dispatch *d, struct client *client)
{
    wait_yield(client, shares_has_had_turn(&d->shares, client->id) ? &d->served_publishers : &d->publishers);
}

/* Those that have had no turn go first, so every client gets one, even if it needs more than a share. */
static void release(struct dispatch *d)
{
    wait_end_queue(&d->publishers);
    wait_end_queue(&d->served_publishers);
}

void publishers_set_pressure(struct dispatch *d, enum publish_pressure pressure, size_t reserve)
{
    bool has_fallen = pressure < d->pressure;
    d->pressure = pressure;
    d->shares.reserve = reserve;
    if (has_fallen && pressure == PRESSURE_NONE)
        publishers_begin_round(d);
    else if (has_fallen)
        release(d);
}

void publishers_begin_round(struct dispatch *d)
{
    size_t rivals = 0;
    LIST_EACH(&d->publishers, at)
        rivals++;
    LIST_EACH(&d->served_publishers, at)
        rivals++;
    shares_begin_round(&d->shares, rivals);
    release(d);
}

void publishers_charge(struct dispatch *d, size_t bytes)
{
    if (d->pressure == PRESSURE_NONE)
        return;
    const struct client *actor = dispatch_actor(d);
    shares_charge(&d->shares, actor ? actor->id : 0, bytes);
}

/* On the normal port, only SPUBLISH counts them, and a read-only script cannot call it. */
static bool may_count(void *client, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    const unsigned flags = cmd->row->flags;
    if (client_is_gateway(client))
        return (flags & CMD_SCRIPT) || (flags & (CMD_PUBSUB | CMD_NOSCRIPT)) == CMD_PUBSUB;
    return (flags & (CMD_SCRIPT | CMD_READ)) == CMD_SCRIPT || ((flags & CMD_PUBSUB) && command_is(cmd, "spublish"));
}

bool publishers_may_count(struct client *client, const struct command_entry *cmd)
{
    return cmd && (command_is_exec(cmd) ? multi_any(client, may_count, client) : may_count(client, cmd, 0, NULL));
}

void publishers_await_counts(struct dispatch *d, struct list *queue)
{
    d->awaiting_counts = queue;
}

bool publishers_hold_for_counts(struct dispatch *d, struct client *client, const struct command_entry *cmd)
{
    if (!d->awaiting_counts || dispatch_is_busy(d) || !publishers_may_count(client, cmd))
        return false;
    wait_yield(client, d->awaiting_counts);
    return true;
}
