/* The gateway's part in shared users and settings (drivers/shared/shared.h): it holds requests while this node may have
 * missed a change, and shares the changes that a transaction has made on the master. */
#include "server/gateway/classes/sharing.h"

#include "cluster/contact.h"
#include "common/memory/alloc.h"
#include "server/base/options.h"
#include "server/clients/multi.h"
#include "server/clients/watch.h"
#include "server/drivers/shared/shared.h"
#include "server/gateway/classes/inner.h"
#include "server/gateway/health.h"
#include "server/request/gates.h"

/* ---- catching up ---- */

static void reject_behind(struct call *c)
{
    if (command_is_exec(c->cmd)) {
        multi_discard(c->client);
        watch_drop_all(node_watches(c->node), c->client);
    }
    reply_error(c, "CLUSTERDOWN The gateway cannot confirm its users and settings with the other nodes");
}

/* Health checks and diagnostics must work on a node that is cut off, as must the reads that its settings allow. */
static bool needs_table(struct client *c, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    if (!(c->flags & CLIENT_AUTHENTICATED) || ((c->flags & CLIENT_MULTI) && command_is_queued(cmd)) ||
        !gate_touches_data(c, cmd, argc, argv) || (gateway_is_isolated(c->node) && command_is(cmd, "publish")))
        return false;
    bool only_reads = (cmd->row->flags & (CMD_READ | CMD_WRITE)) == CMD_READ;
    return !(only_reads && node_options(c->node)->cluster.allow_reads_when_down &&
             cluster_is_cut_off(classes_cluster(c->node)));
}

gateway_handler *sharing_hold(struct client *c, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    struct shared_driver *d = c->node->shared;
    if (!cmd || (node_gates(c->node) & GATE_BUSY))
        return NULL;
    bool is_waking = shared_driver_has_just_woken(d);
    if (!is_waking && !needs_table(c, cmd, argc, argv))
        return NULL;
    if (!is_waking && shared_driver_behind_ms(d) >= node_options(c->node)->gateway.timeout_ms)
        return reject_behind;
    shared_driver_hold(d, c);
    return NULL;
}

/* ---- transactions ---- */

struct shared_command {
    struct sharing *sharing;
    struct shared_request *request; /* NULL for other commands, and once it has ended */
    struct buf reply;
};

struct sharing {
    struct client *client;
    void (*done)(void *ctx, struct bytes reply);
    void *ctx;
    int n, unanswered;
    struct shared_command commands[];
};

bool sharing_takes_from_exec(struct node *node, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    enum shared_verb verb = shared_driver_classify(node, cmd, argc, argv);
    return verb != SHARED_NO_CHANGE && verb != SHARED_CONFIG_SET_MIXED && verb != SHARED_SAVE_USERS;
}

static bool changes_table(void *node, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    enum shared_verb verb = shared_driver_classify(node, cmd, argc, argv);
    return verb != SHARED_NO_CHANGE && verb != SHARED_CONFIG_SET_MIXED;
}

bool sharing_concerns(struct client *c)
{
    return shared_driver_runs(c->node->shared) && multi_any(c, changes_table, c->node);
}

struct sharing *sharing_new(struct client *c)
{
    if (!sharing_concerns(c))
        return NULL;
    struct sharing *s = mem_zalloc(sizeof(*s) + ((size_t)multi_count(c) * sizeof(*s->commands)));
    s->client = c;
    for (int i = 0; i < multi_count(c); i++) {
        struct command_entry *cmd;
        const struct kept *k = multi_at(c, i, &cmd);
        struct shared_command *command = &s->commands[s->n++];
        *command = (struct shared_command){ .sharing = s, .reply = BUF_INIT(BUF_UNLIMITED) };
        if (changes_table(c->node, cmd, k->argc, k->argv))
            command->request = shared_request_new(c->node, shared_driver_classify(c->node, cmd, k->argc, k->argv),
                                                  k->argc - 2, k->argv + 2);
    }
    return s;
}

void sharing_free(struct sharing *s)
{
    for (int i = 0; s && i < s->n; i++) {
        shared_request_free(s->commands[i].request);
        buf_done(&s->commands[i].reply);
    }
    mem_free(s);
}

static void on_shared(void *ctx, struct bytes reply)
{
    struct shared_command *command = ctx;
    struct sharing *s = command->sharing;
    shared_request_free(command->request);
    command->request = NULL;
    if (token_is_error(reply)) {
        buf_clear(&command->reply);
        (void)buf_append(&command->reply, reply);
    }
    if (--s->unanswered)
        return;
    struct buf whole = BUF_INIT(BUF_UNLIMITED);
    token_put(&whole, '*', s->n);
    for (int i = 0; i < s->n; i++)
        (void)buf_append(&whole, buf_bytes(&s->commands[i].reply));
    s->done(s->ctx, buf_bytes(&whole));
    buf_done(&whole);
}

bool sharing_begin(struct sharing *s, struct bytes reply, void (*done)(void *ctx, struct bytes reply), void *ctx)
{
    struct resp_token head = token_take(&reply);
    if (head.kind != '*' || head.null || head.n != s->n || !shared_driver_runs(s->client->node->shared))
        return false;
    s->done = done;
    s->ctx = ctx;
    for (struct shared_command *command = s->commands; command < s->commands + s->n; command++) {
        (void)buf_append(&command->reply, token_take_value(&reply));
        if (!command->request || token_is_error(buf_bytes(&command->reply)))
            continue;
        shared_request_submit(command->request, s->client, on_shared, command);
        s->unanswered++;
    }
    return s->unanswered > 0;
}
