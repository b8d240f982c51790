/* SUBSCRIBE PSUBSCRIBE SSUBSCRIBE and their UN forms, PUBLISH SPUBLISH, PUBSUB.
 * The machinery is server/clients/pubsub.c. */
#include "common/arena.h"
#include "common/glob.h"
#include "server/base/call.h"
#include "server/drivers/replication/hello_channel.h"
#include "server/drivers/sentinel/sentinel.h"
#include "server/base/parts.h"
#include "server/clients/pubsub.h"
#include "server/gateway/classes/classes.h"
#include "server/request/upcalls.h"

static const char *const verbs[] = { "subscribe", "psubscribe", "ssubscribe" };
static const char *const unverbs[] = { "unsubscribe", "punsubscribe", "sunsubscribe" };

/* What the third element of a confirmation counts: shard channels alone, or channels and patterns together. */
static uint64_t counted(const struct client *client, enum pubsub_kind kind)
{
    return kind == PUBSUB_SHARD ? pubsub_client_count(client, kind) : pubsub_client_total(client);
}

/* Goes out as a message does, even when replies are off. */
static void confirm(struct call *c, const char *verb, struct bytes name, enum pubsub_kind kind)
{
    bool muted = c->client->flags & CLIENT_MUTED;
    struct writer *w = muted ? client_push_writer(c->client) : c->w;
    resp_push(w, 3);
    resp_bulk_str(w, verb);
    if (name.p)
        resp_bulk(w, name);
    else
        resp_null(w);
    resp_int(w, (int64_t)counted(c->client, kind));
}

static void subscribe(struct call *c, enum pubsub_kind kind)
{
    for (int i = 1; i < c->argc; i++) {
        pubsub_add(node_pubsub(c->node), c->client, kind, c->argv[i]);
        confirm(c, verbs[kind], c->argv[i], kind);
    }
}

struct names {
    struct bytes *list;
    size_t n;
    struct arena *arena;
};

static void collect(void *ctx, struct bytes name)
{
    struct names *names = ctx;
    names->list[names->n++] = arena_copy(names->arena, name);
}

/* Without arguments: all of the kind. */
static void unsubscribe(struct call *c, enum pubsub_kind kind)
{
    struct pubsub *p = node_pubsub(c->node);
    struct bytes *list = c->argv + 1;
    size_t n = (size_t)c->argc - 1;
    if (n == 0) {
        n = pubsub_client_count(c->client, kind);
        if (n == 0) {
            confirm(c, unverbs[kind], (struct bytes){ 0 }, kind);
            return;
        }
        struct names names = { arena_array(c->arena, n, sizeof(struct bytes)), 0, c->arena };
        pubsub_each(p, c->client, kind, collect, &names);
        list = names.list;
    }
    for (size_t i = 0; i < n; i++) {
        pubsub_remove(p, c->client, kind, list[i]);
        confirm(c, unverbs[kind], list[i], kind);
    }
}

static void cmd_subscribe(struct call *c) { subscribe(c, PUBSUB_CHANNEL); }
static void cmd_psubscribe(struct call *c) { subscribe(c, PUBSUB_PATTERN); }

static void cmd_ssubscribe(struct call *c)
{
    if (call_may_block(c))
        subscribe(c, PUBSUB_SHARD);
    else
        reply_error(c, "ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client");
}

static void cmd_unsubscribe(struct call *c) { unsubscribe(c, PUBSUB_CHANNEL); }
static void cmd_punsubscribe(struct call *c) { unsubscribe(c, PUBSUB_PATTERN); }
static void cmd_sunsubscribe(struct call *c) { unsubscribe(c, PUBSUB_SHARD); }

static void publish(struct call *c, bool shard)
{
    uint64_t receivers = 0;
    if (!shard && hello_channel_take(c)) {
        effect_none(c);
    } else if (node_cluster(c->node)) { /* The bus reaches the replicas, so the stream would deliver it twice. */
        receivers = gateway_publish(c, shard);
    } else {
        receivers = pubsub_publish(node_pubsub(c->node), c->argv[1], c->argv[2], shard);
        effect_on_replicas(c);
    }
    c->w = client_writer(c->client); /* publishing wrote to others */
    reply_int(c, (int64_t)receivers);
}

static void cmd_publish(struct call *c)
{
    if (node_sentinel(c->node))
        sentinel_driver_publish(node_sentinel(c->node), c);
    else
        publish(c, false);
}

static void cmd_spublish(struct call *c) { publish(c, true); }

/* ---- PUBSUB ---- */

struct listing {
    struct call *c;
    enum pubsub_kind kind;
    const struct bytes *pattern; /* NULL: all */
    int64_t n;
};

static void list_one(void *ctx, struct bytes name)
{
    struct listing *l = ctx;
    if (l->pattern && !bytes_eq(*l->pattern, BYTES("*")) && !glob_match(*l->pattern, name))
        return;
    resp_bulk(l->c->w, name);
    l->n++;
}

static void list_remote(void *ctx, struct bytes name)
{
    struct listing *l = ctx;
    const struct pubsub *p = node_pubsub(l->c->node);
    if (pubsub_subscribers(p, l->kind, name))
        return; /* It is already listed. */
    if (pubsub_remote_subscribers(p, l->kind, name, gateway_mirrors_node_without_slots))
        list_one(l, name);
}

static void list_channels(struct call *c, enum pubsub_kind kind)
{
    if (c->argc > 3) {
        reply_subcommand_error(c);
        return;
    }
    struct listing l = { .c = c, .kind = kind, .pattern = c->argc > 2 ? &c->argv[2] : NULL };
    struct writer_mark m = resp_later(c->w);
    pubsub_each(node_pubsub(c->node), NULL, kind, list_one, &l);
    if (gateway_answers_for_nodes_without_slots(c))
        pubsub_each_remote(node_pubsub(c->node), kind, list_remote, &l);
    resp_later_array(c->w, m, l.n);
}

static void count_subscribers(struct call *c, enum pubsub_kind kind)
{
    const struct pubsub *p = node_pubsub(c->node);
    bool adds_remote = gateway_answers_for_nodes_without_slots(c);
    reply_array(c, 2 * (c->argc - 2));
    for (int i = 2; i < c->argc; i++) {
        uint64_t n = pubsub_subscribers(p, kind, c->argv[i]);
        if (adds_remote)
            n += pubsub_remote_subscribers(p, kind, c->argv[i], gateway_mirrors_node_without_slots);
        reply_bulk(c, c->argv[i]);
        reply_int(c, (int64_t)n);
    }
}

static void cmd_pubsub_channels(struct call *c) { list_channels(c, PUBSUB_CHANNEL); }
static void cmd_pubsub_shardchannels(struct call *c) { list_channels(c, PUBSUB_SHARD); }
static void cmd_pubsub_numsub(struct call *c) { count_subscribers(c, PUBSUB_CHANNEL); }
static void cmd_pubsub_shardnumsub(struct call *c) { count_subscribers(c, PUBSUB_SHARD); }

/* A transaction adds up the masters' numbers, so only one of them may count a pattern. The steps cannot return the
 * patterns instead, because a node of an earlier release may have to merge or repeat them. */
struct pattern_count {
    const struct pubsub *pubsub;
    int64_t n;
};

static void count_own_pattern(void *ctx, struct bytes name)
{
    struct pattern_count *count = ctx;
    if (!pubsub_remote_subscribers(count->pubsub, PUBSUB_PATTERN, name, gateway_mirrors_master_with_lower_id))
        count->n++;
}

static void count_remote_pattern(void *ctx, struct bytes name)
{
    struct pattern_count *count = ctx;
    if (pubsub_subscribers(count->pubsub, PUBSUB_PATTERN, name))
        return; /* It is one of this master's own patterns. */
    if (pubsub_remote_subscribers(count->pubsub, PUBSUB_PATTERN, name, gateway_mirrors_master))
        return; /* Another master counts it. */
    if (pubsub_remote_subscribers(count->pubsub, PUBSUB_PATTERN, name, gateway_mirrors_node_without_slots))
        count->n++;
}

static void cmd_pubsub_numpat(struct call *c)
{
    if (gateway_runs_unseen(c->client)) { /* The gateway counts the distinct patterns of all nodes. */
        list_channels(c, PUBSUB_PATTERN);
        return;
    }
    struct pubsub *p = node_pubsub(c->node);
    if (!gateway_asks_all_masters(c)) {
        reply_int(c, (int64_t)pubsub_count(p, PUBSUB_PATTERN));
        return;
    }
    struct pattern_count count = { .pubsub = p };
    pubsub_each(p, NULL, PUBSUB_PATTERN, count_own_pattern, &count);
    if (gateway_answers_for_nodes_without_slots(c))
        pubsub_each_remote(p, PUBSUB_PATTERN, count_remote_pattern, &count);
    reply_int(c, count.n);
}

#define SUB (CMD_PUBSUB | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE)
#define PUB (CMD_PUBSUB | CMD_LOADING | CMD_STALE | CMD_FAST)
#define ASK (CMD_PUBSUB | CMD_LOADING | CMD_STALE)
static const struct command pubsub_subs[] = {
    { "channels", cmd_pubsub_channels, -2, ASK, NO_KEYS, NULL, ROUTING_ALL_NODES, MERGE_UNION },
    { "numpat", cmd_pubsub_numpat, 2, ASK, NO_KEYS, NULL, ROUTING_ALL_NODES, MERGE_CUSTOM },
    { "numsub", cmd_pubsub_numsub, -2, ASK, NO_KEYS, NULL, ROUTING_ALL_NODES, MERGE_SUM },
    { "shardchannels", cmd_pubsub_shardchannels, -2, ASK, NO_KEYS, NULL, ROUTING_ALL_NODES, MERGE_UNION },
    { "shardnumsub", cmd_pubsub_shardnumsub, -2, ASK, NO_KEYS, NULL, ROUTING_ALL_NODES, MERGE_SUM },
    { "help", reply_help, 2, CMD_LOADING | CMD_STALE, NO_KEYS, NULL },
    COMMANDS_END,
};

const struct command pubsub_commands[] = {
    { "subscribe", cmd_subscribe, -2, SUB, NO_KEYS, NULL, ROUTING_LOCAL },
    { "psubscribe", cmd_psubscribe, -2, SUB, NO_KEYS, NULL, ROUTING_LOCAL },
    { "ssubscribe", cmd_ssubscribe, -2, SUB, KEYS_AT(1, -1, 1), NULL, ROUTING_CHANNEL },
    { "unsubscribe", cmd_unsubscribe, -1, SUB, NO_KEYS, NULL, ROUTING_LOCAL },
    { "punsubscribe", cmd_punsubscribe, -1, SUB, NO_KEYS, NULL, ROUTING_LOCAL },
    { "sunsubscribe", cmd_sunsubscribe, -1, SUB, KEYS_AT(1, -1, 1), NULL, ROUTING_CHANNEL },
    { "publish", cmd_publish, 3, PUB | CMD_MAY_REPLICATE, NO_KEYS, NULL, ROUTING_LOCAL },
    { "spublish", cmd_spublish, 3, PUB | CMD_MAY_REPLICATE, KEYS_AT(1, 1, 1), NULL, ROUTING_CHANNEL },
    { "pubsub", NULL, -2, CMD_CONTAINER, NO_KEYS, pubsub_subs, ROUTING_LOCAL },
    COMMANDS_END,
};
