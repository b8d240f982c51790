/* Publish/subscribe: channels, patterns, shard channels. Delivery is an append to each subscriber's output. */
#pragma once

#include "server/clients/client.h"
#include "server/clients/laggards.h"

struct pubsub;

enum pubsub_kind { PUBSUB_CHANNEL, PUBSUB_PATTERN, PUBSUB_SHARD };

/* Who gets a message. A gateway's client must get it once, although several nodes may publish it. */
enum pubsub_audience {
    PUBSUB_NORMAL_PORT,  /* It originated on another node, which has told the gateways. */
    PUBSUB_THIS_NODE,    /* Every node publishes it to its own clients. */
    PUBSUB_ALL_GATEWAYS, /* It originates here, so the sessions of other gateways get it too. */
};

struct pubsub *pubsub_new(void);
void pubsub_free(struct pubsub *);
bool pubsub_add(struct pubsub *, struct client *, enum pubsub_kind, struct bytes name);    /* false: had it already */
bool pubsub_remove(struct pubsub *, struct client *, enum pubsub_kind, struct bytes name); /* false: had it not */
/* For a session that stands for this many clients of a gateway. */
void pubsub_add_shared(struct pubsub *, struct client *session, enum pubsub_kind, struct bytes name,
                       uint32_t subscribers);
bool pubsub_has(struct pubsub *, const struct client *, enum pubsub_kind, struct bytes name);
void pubsub_forget(struct pubsub *, struct client *); /* the client goes: all without replies */
uint64_t pubsub_clients(const struct pubsub *); /* that have subscriptions */
uint64_t pubsub_client_count(const struct client *, enum pubsub_kind);
/* Channels + patterns: RESP2 subscriber mode while > 0 (or shard). */
uint64_t pubsub_client_total(const struct client *);
uint64_t pubsub_publish(struct pubsub *, struct bytes channel, struct bytes message, bool shard); /* receivers */
/* For SPUBLISH on a cluster node. */
uint64_t pubsub_publish_to_shard(struct pubsub *, struct bytes channel, struct bytes message);
/* For a message from the cluster bus. A late one was counted as lost, and a subscriber of the gateway would get it
 * ahead of a gap. */
void pubsub_relay(struct pubsub *, struct bytes channel, struct bytes message, bool shard, bool is_late);
/* The subscribers that would get a message, among this node's own clients and among those of other gateways. */
uint64_t pubsub_receivers(struct pubsub *, struct bytes channel, bool shard);
uint64_t pubsub_remote_receivers(struct pubsub *, struct bytes channel, bool shard);
/* Sets a function that is called for a subscriber before each message is written to it. NULL removes it. */
void pubsub_before_delivery(struct pubsub *, void (*callback)(struct client *));
uint64_t pubsub_delivered(const struct pubsub *); /* messages to subscribers, since the start */
uint64_t pubsub_count(const struct pubsub *, enum pubsub_kind);       /* distinct names */
uint64_t pubsub_subscribers(const struct pubsub *, enum pubsub_kind, struct bytes name);
/* Calls for every name (of a client, or of all when client is NULL). */
void pubsub_each(struct pubsub *, struct client *, enum pubsub_kind, void (*visit)(void *ctx, struct bytes name),
                 void *ctx);
/* The same for the clients of other gateways. Only those behind the sessions that `counts` accepts are subscribers,
 * but the names of all sessions are visited. */
uint64_t pubsub_remote_subscribers(const struct pubsub *, enum pubsub_kind, struct bytes name,
                                   bool (*counts)(struct client *session));
void pubsub_each_remote(struct pubsub *, enum pubsub_kind, void (*visit)(void *ctx, struct bytes name), void *ctx);
/* Unsubscribes all clients of the normal port from the name, and tells them. */
void pubsub_end_channel(struct pubsub *, enum pubsub_kind, struct bytes name);
size_t pubsub_client_memory(const struct client *);
/* The keyspace's notify hook: publishes __keyspace@db__:key and __keyevent@db__:event as flags ask. */
void pubsub_keyspace_event(struct pubsub *, enum pubsub_audience, unsigned notify_flags, int db, const char *event,
                           struct bytes key);

/* ---- subscribers that fall behind (laggards.h) ---- */
void pubsub_set_expiring(struct pubsub *, bool); /* While it is set, all messages come from active expiration. */
void pubsub_note_lag(struct pubsub *, struct client *subscriber, enum lag_source); /* after a relayed message */
unsigned pubsub_laggards(struct pubsub *, enum lag_source);                        /* see laggards_review */
void pubsub_note_remote_lag(struct pubsub *, usec_t until); /* Another node's gateway has a laggard of expiration. */
bool pubsub_slows_expiration(struct pubsub *, usec_t now);
