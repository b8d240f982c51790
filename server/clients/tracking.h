/* Client-side caching: who read which key (default mode), or asked for which prefixes (broadcasting), and the
 * invalidation messages. */
#pragma once

#include "server/base/call.h"
#include "server/clients/client.h"
#include "server/base/relation.h"

struct tracking;
struct key_reader;

struct tracking_options {
    uint64_t redirect; /* client id that gets the messages, 0: itself */
    bool bcast, optin, optout, noloop;
    bool shared; /* The client is a session that tracks for all clients of a gateway. */
};

/* Whose keys a key_reader has: those of a client on this node, or else those of the gateway's client with this ID. */
struct tracking_reader {
    struct client *client;
    uint64_t id;
    struct key_reader *keys; /* NULL until it reads one */
};

struct client_tracking { /* of a client that tracks */
    struct tracking_options o;
    struct tracking_reader reader;
    struct relation_side prefixes;
    bool caching; /* CLIENT CACHING was given for the next command */
};

struct tracking *tracking_new(struct node *);
void tracking_free(struct tracking *);
bool tracking_active(const struct tracking *); /* some client tracks */

void tracking_enable(struct tracking *, struct client *, const struct tracking_options *); /* or changes the options */
void tracking_add_prefix(struct tracking *, struct client *, struct bytes prefix); /* "" = every key */
void tracking_remove_prefix(struct tracking *, struct client *, struct bytes prefix);
bool tracking_has_prefix(const struct tracking *, const struct client *, struct bytes prefix);
void tracking_forget(struct tracking *, struct client *); /* CLIENT TRACKING off, or the client goes */

/* A read-only command of a tracking client ran: remembers its keys. */
void tracking_remember(struct tracking *, struct call *);
void tracking_remember_key(struct tracking *, struct client *, struct bytes key); /* for any client */
/* The keyspace's `touched` hook; key.p NULL: everything (flush). `by` is the client that runs now, or NULL; `scripted`:
 * by a script. */
void tracking_touched(struct tracking *, struct db *, struct bytes key, struct client *by, bool scripted);
/* CACHING is good for one command or transaction; those about the client itself do not count. cmd: NULL if unknown. */
void tracking_end_of_request(struct client *, const struct command_entry *cmd);
void tracking_end_of_turn(struct tracking *);   /* sends broadcasts, and trims what this iteration has added */
void tracking_limit_changed(struct tracking *); /* Call it after a change of tracking-table-max-keys. */
/* The background work: freeing garbage, and trimming an older excess. A step returns whether any is left. */
bool tracking_has_upkeep(const struct tracking *);
bool tracking_upkeep_step(struct tracking *);
/* Garbage is the keys that were tracked before a flush, or by a client that has stopped tracking. Each call of
 * tracking_free_garbage frees a part of it. */
bool tracking_has_garbage(const struct tracking *);
void tracking_free_garbage(struct tracking *);

uint64_t tracking_clients(const struct tracking *);
uint64_t tracking_keys(const struct tracking *);     /* keys remembered */
uint64_t tracking_items(const struct tracking *);    /* pairs of key and client */
uint64_t tracking_prefixes(const struct tracking *);
size_t tracking_client_memory(const struct client *);

/* Takes the bitmap of the slots that are not served by this node's shard. This node will not see changes of their keys,
 * so it invalidates what clients have cached from the slots that are new in the bitmap. */
void tracking_set_foreign_slots(struct tracking *, const uint8_t *slots);

/* ---- clients of the gateway ----
 * A session tracks in place of such a client, on every node. If the session is shared, the table knows the client only
 * by its ID, and only while it has a key of that client. The session then gets these messages instead of "invalidate",
 * except for a flush. They name the writer, because the gateway applies NOLOOP. */
#define TRACKING_PUSH_KEY    "key"    /* the reader's ID, the writer's ID and the key */
#define TRACKING_PUSH_PREFIX "prefix" /* the prefix, and then the writer's ID and the key of each change */
struct tracking_gateways {
    uint64_t (*origin)(const struct client *); /* the ID of the gateway's client that it is or acts for, or 0 */
    struct client *(*stand_in)(struct node *, uint64_t origin); /* the session that tracks for it, or NULL */
    void (*invalidate)(struct node *, uint64_t reader, uint64_t writer, struct bytes key); /* TRACKING_PUSH_KEY */
};
void tracking_set_gateways(struct tracking *, const struct tracking_gateways *);
void tracking_forget_remote(struct tracking *, uint64_t id);
void tracking_forget_abandoned(struct tracking *); /* the keys of the clients that no longer have a session */
/* Passes on what a session has reported. `keys` is a RESP array, or empty for all keys. */
void tracking_relay(struct client *to, bool redirected, struct bytes keys);
void tracking_redirection_broken(struct client *);
