/* Transactions between the gates and the calls (see transaction.h). */
#include "server/request/transaction.h"

#include "common/num.h"
#include "server/clients/acl_log.h"
#include "server/request/client_input.h"
#include "server/request/dispatch.h"
#include "server/request/gates.h"
#include "server/clients/multi.h"
#include "server/clients/watch.h"
#include "server/base/parts.h"
#include "server/request/propagate.h"
#include "server/request/published.h"

void transaction_queue(struct client *c, struct command_entry *cmd, struct kept *k)
{
    multi_queue(c, cmd, k, gate_command_flags(c->node, cmd, k->argc, k->argv));
    (void)client_input_fits(c, 0);
}

bool transaction_forbids(struct client *client, const struct command_entry *cmd, const struct kept *request)
{
    if (__builtin_expect(!(client->flags & CLIENT_RESTRICTED), 1))
        return false;
    static const char *const reasons[] = {
        [ACL_NO_COMMAND] = "no permission to execute the command or subcommand",
        [ACL_NO_DATABASE] = "no permission to access the database",
        [ACL_NO_KEY] = "no permission to touch the specified keys",
        [ACL_NO_CHANNEL] = "no permission to access one of the channels used as arguments",
    };
    int verdict = gate_forbids(client, client->db, cmd, request->argc, request->argv, ACL_IN_MULTI, NULL);
    if (verdict == ACL_ALLOWED)
        return false;
    resp_errorf(client_writer(client),
                "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This "
                "command is no longer allowed for the following reason: %s", reasons[verdict]);
    return true;
}

static void run_queue(struct call *c)
{
    struct client *client = c->client;
    struct dispatch *d = node_dispatch(c->node);
    struct propagate *p = node_propagate(c->node);
    int n = multi_count(client);
    propagate_multi_begin(p);
    unsigned flags = CALL_IN_EXEC | CALL_DENY_BLOCKING | (c->flags & (CALL_FROM_MASTER | CALL_UNHEARD));
    dispatch_freeze_time(d);
    resp_array(c->w, n);
    for (int i = 0; i < n; i++) {
        struct command_entry *cmd;
        struct kept *k = multi_at(client, i, &cmd);
        if (client->kind->skips && node_published(c->node)->stream_lacks_db && client->kind->skips(client, cmd))
            continue;
        if (!transaction_forbids(client, cmd, k) && ((flags & CALL_FROM_MASTER) || gate_role_allows(client, cmd)))
            dispatch_call(d, client, cmd, k->argc, k->argv, k->blobs, flags);
    }
    dispatch_thaw_time(d);
    propagate_multi_end(p);
}

void transaction_exec(struct call *c)
{
    struct client *client = c->client;
    struct watch_table *watches = node_watches(c->node);
    if (watch_is_stale(client))
        watch_fire(client);
    enum multi_state state = multi_state(client);
    watch_drop_all(watches, client);
    if (state == MULTI_OPEN)
        run_queue(c);
    else if (state == MULTI_CONFLICTED)
        resp_null_array(c->w);
    else
        resp_error_str(c->w, "EXECABORT Transaction discarded because of previous errors.");
    multi_discard(client);
}
