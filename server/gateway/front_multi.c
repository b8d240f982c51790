/* WATCH and EXEC on the gateway port.
 *
 * The client's sessions watch the keys, each on its own node, and the gateway keeps one stamp per slot. MULTI queues
 * on the gateway, and EXEC travels to the coordinator as one request with the stamps and the commands. */
#include "server/gateway/inner.h"

#include "cluster/gateway/tx_sets.h"
#include "common/keyslot.h"
#include "common/memory/alloc.h"
#include "common/protocol.h"
#include "server/clients/multi.h"
#include "server/clients/watch.h"
#include "server/clients/wait.h"
#include "server/gateway/classes/classes.h"
#include "server/gateway/tokens.h"
#include "server/request/dispatch.h"
#include "server/request/transaction.h"

/* ---- WATCH ---- */

struct watching {
    struct wait wait;
    int unanswered;
};

static void add_watch(struct front *f, struct gateway_watch watch)
{
    uint32_t at = 0;
    for (uint32_t end = f->watches_n; at < end;) {
        uint32_t middle = (at + end) / 2;
        if (f->watches[middle].slot < watch.slot)
            at = middle + 1;
        else
            end = middle;
    }
    if (at < f->watches_n && f->watches[at].slot == watch.slot) {
        if (f->watches[at].stamp != watch.stamp) /* The slot has moved since an earlier WATCH. */
            watch_fire(f->client);
        return;
    }
    f->watches = mem_realloc(f->watches, (f->watches_n + 1) * sizeof(*f->watches));
    memmove(&f->watches[at + 1], &f->watches[at], (f->watches_n++ - at) * sizeof(*f->watches));
    f->watches[at] = watch;
}

static void add_watched_key(struct front *f, struct bytes key)
{
    enum { KEYS_MAX = 4096 };
    if (f->watched_keys_n >= KEYS_MAX) {
        mem_free(f->watched_keys);
        f->watched_keys = NULL;
        return;
    }
    f->watched_keys = mem_realloc(f->watched_keys, (f->watched_keys_n + 1) * sizeof(*f->watched_keys));
    f->watched_keys[f->watched_keys_n++] = tx_key(key_slot(key), key);
}

static void on_watched(void *ctx, const struct gateway_answer *a)
{
    struct watching *w = ctx;
    struct client *c = w->wait.client;
    struct bytes reply = a->reply;
    struct gateway_watch watch;
    if (!watch_take(&reply, &watch)) {
        watch_fire(c); /* A pipelined EXEC must not run without its protection. */
        front_finish_call(w, a);
        return;
    }
    add_watch(client_extra(c), watch);
    if (--w->unanswered == 0)
        front_finish_call(w, &(struct gateway_answer){ GATEWAY_REPLIED, BYTES("+OK\r\n"), NULL });
}

static void handle_watch(struct call *c)
{
    static const struct wait_kind kind = { sizeof(struct watching), .relays = true, .release = front_cancel_asks };
    if ((c->client->flags & CLIENT_MULTI) || watch_has_fired(c->client)) {
        c->cmd->row->handler(c);
        return;
    }
    struct watching *w = wait_in_call(c, &kind);
    w->unanswered = c->argc - 1;
    for (int i = 1; i < c->argc; i++) {
        const struct bytes argv[] = { c->argv[0], c->argv[i] };
        const struct gateway_ask ask = {
            .slot = (int)key_slot(argv[1]),
            .argc = 2,
            .argv = argv,
            .done = on_watched,
            .ctx = w,
        };
        add_watched_key(client_extra(c->client), argv[1]);
        gateway_ask(gateway_channel_of(c->client), &ask);
    }
}

void front_unwatch(struct client *c)
{
    struct front *f = client_extra(c);
    if (f->channel && (f->watches || watch_has_fired(c)))
        channel_unwatch(f->channel);
    mem_free(f->watches);
    mem_free(f->watched_keys);
    f->watches = NULL;
    f->watched_keys = NULL;
    f->watches_in_multi = false;
    f->watches_n = f->watched_keys_n = 0;
}

static void unwatch_and_run(struct call *c)
{
    size_t mark = client_output_bytes(c->client);
    front_unwatch(c->client);
    c->cmd->row->handler(c);
    (void)client_exempt_output(c->client, mark);
}

/* ---- EXEC ---- */

bool front_keeps_queued(const struct command_entry *cmd)
{
    return gateway_is_mirrored(cmd) || (cmd->row->flags & CMD_NO_AUTH) ||
           (command_routing(cmd) == ROUTING_LOCAL && cmd->parent && command_is(cmd->parent, "client"));
}

static bool concerns_connection(void *unused, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    (void)unused, (void)argc, (void)argv;
    return front_keeps_queued(cmd) || command_is(cmd, "select");
}

/* Runs the commands that were left out, and puts their replies between those from the coordinator. */
static void complete_reply(struct client *c, struct bytes elements)
{
    struct command_entry *cmd;
    struct kept *k;
    bool mirrored = false;
    c->flags |= CLIENT_PROTECTED;
    resp_array(client_writer(c), multi_count(c));
    for (int i = 0; (k = multi_at(c, i, &cmd)); i++) {
        if (front_keeps_queued(cmd)) {
            mirrored |= gateway_is_mirrored(cmd);
            if (!transaction_forbids(c, cmd, k))
                dispatch_call(node_dispatch(c->node), c, cmd, k->argc, k->argv, NULL,
                              CALL_IN_EXEC | CALL_DENY_BLOCKING);
            continue;
        }
        if (!token_is_error(elements))
            c->db = multi_select(c->db, cmd, k->argc, k->argv);
        writer_append(client_writer(c), token_take_value(&elements));
    }
    c->flags &= ~(unsigned)CLIENT_PROTECTED;
    channel_outdate(gateway_channel_of(c), true);
    if (mirrored)
        gateway_refresh_mirrors(c);
}

static void finish_exec(void *wait, const struct gateway_answer *a)
{
    struct client *c = ((struct wait *)wait)->client;
    size_t mark = client_output_bytes(c);
    struct bytes elements = a->reply;
    struct resp_token head = token_take(&elements);
    bool has_run = head.kind == '*' && !head.null;
    c->commands_offset += has_run ? multi_count(c) : 0;
    if (has_run && !client_is_closing(c) && multi_any(c, concerns_connection, NULL))
        complete_reply(c, elements);
    else
        gateway_relay(c, a);
    if (front_exempts(c, a))
        (void)client_exempt_output(c, mark);
    multi_discard(c);
    front_unwatch(c);
    wait_finish(wait, head.kind == '-');
}

static bool may_write(void *unused, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    (void)unused, (void)argc, (void)argv;
    return front_may_write(cmd);
}

static bool note_writes(void *client, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    gateway_note_writes(client, cmd, argc, argv);
    return false;
}

/* Without the watched keys, a transaction locks their whole slots, which matters if it waits for syncs. Any node can
 * become its coordinator, so all of them must understand the keys. */
static bool names_watched_keys(struct node *node)
{
    const struct cluster *cluster = node_gateway(node)->cluster;
    bool names = node_options(node)->gateway.sync_transactions;
    for (size_t i = 0; names && i < cluster_size(cluster); i++) {
        struct cluster_node_view v;
        cluster_view(cluster, cluster_at(cluster, i), &v);
        names = (v.flags & CLUSTER_NODE_MYSELF) || v.protocol > PROTOCOL_0_6;
    }
    return names;
}

static void handle_exec(struct call *c)
{
    static const struct wait_kind kind = { sizeof(struct wait), .relays = true, .release = front_cancel_asks };
    struct front *f = client_extra(c->client);
    (void)multi_any(c->client, note_writes, c->client);
    int slot = gateway_slots_of(c->client, c->cmd, c->argc, c->argv).first;
    const struct gateway_ask ask = {
        .slot = slot == GATEWAY_ANY_SLOT && f->watches ? (int)f->watches[0].slot : slot,
        .argc = c->argc,
        .argv = c->argv,
        .flags = multi_any(c->client, may_write, NULL) ? GATEWAY_WRITES : 0,
        .done = finish_exec,
        .ctx = wait_in_call(c, &kind),
    };
    struct buf watches = BUF_INIT(BUF_UNLIMITED);
    for (uint32_t i = 0; i < f->watches_n; i++)
        watch_put(&watches, f->watches[i]);
    for (uint32_t i = 0, n = f->watched_keys && names_watched_keys(c->node) ? f->watched_keys_n : 0; i < n; i++)
        watched_key_put(&watches, f->watched_keys[i]);
    channel_ask_exec(gateway_channel_of(c->client), &ask, buf_bytes(&watches));
    buf_done(&watches);
}

static bool leaves_gateway(void *client, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    if (front_keeps_queued(cmd) || command_is(cmd, "unwatch"))
        return gateway_is_mirrored(cmd); /* It needs complete_reply. */
    return cmd->row->keys.first || gateway_classify(client, cmd, argc, argv);
}

bool front_exec_is_local(struct client *c)
{
    const struct front *f = client_extra(c);
    return !(c->flags & CLIENT_MULTI) || (!f->watches && !multi_any(c, leaves_gateway, c));
}

gateway_handler *front_multi_handler(struct client *c, const struct command_entry *cmd)
{
    if (!(cmd->row->flags & CMD_NOSCRIPT))
        return NULL;
    if (command_is_exec(cmd))
        return watch_has_fired(c) || multi_state(c) == MULTI_REJECTED ? unwatch_and_run : handle_exec;
    if (command_is(cmd, "discard"))
        return c->flags & CLIENT_MULTI ? unwatch_and_run : cmd->row->handler;
    if (command_is(cmd, "watch"))
        return handle_watch;
    return command_is(cmd, "unwatch") ? unwatch_and_run : NULL;
}
