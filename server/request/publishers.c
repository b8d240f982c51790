/* See publishers.h. A transaction or script cannot wait once it has begun, so it waits before it begins if it may
 * publish. Requests that cannot publish never wait. The waiting client is not read, so its pipeline stays in its own
 * socket, and its requests run even if it disconnects. */
#include "server/request/dispatch_inner.h"

#include <strings.h>

#include "server/base/parts.h"
#include "server/clients/multi.h"
#include "server/request/functions.h"
#include "server/request/scripting.h"

enum { LARGE_REQUEST_BYTES = 16 * 1024 };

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
    if (d->pressure == PRESSURE_LARGE && (is_exec ? multi_memory(client) : r->bytes) < LARGE_REQUEST_BYTES)
        return false;
    return is_exec ? multi_any(client, may_publish, d) : may_publish(d, r->cmd, (int)r->argc, r->argv);
}

void publishers_set_pressure(struct dispatch *d, enum publish_pressure pressure)
{
    bool has_fallen = pressure < d->pressure;
    d->pressure = pressure;
    if (has_fallen)
        wait_end_queue(&d->publishers);
}
