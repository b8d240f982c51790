/* Sessions: the clients without a socket that run a gateway's requests on this node.
 *
 * A session is in the list of clients, and can wait (clients/wait.h), subscribe and track keys. Everything that one
 * request writes to client_writer is one reply, and client_push_writer works too. After client_close, the outcome of
 * its unanswered writes is unknown to the gateway, which then disconnects the real client. */
#pragma once

#include "server/clients/client.h"

struct gateway_channel;

/* Call this instead of replying if the current request has changed nothing, and then return from the handler or call
 * wait_finish. The gateway sends the request again, to the node that owns its slot by then. */
void gateway_session_refuse(struct client *session);
void gateway_session_ask_owner(struct client *session, unsigned slot); /* the same, to the owner of another slot */
bool gateway_session_is_asking(const struct client *session);          /* The request was sent here in that way. */
void gateway_session_strayed(struct client *session); /* A script has written to a slot that it did not declare. */
/* Like writing the whole reply to client_writer, but a large one is not copied. It leaves the buffer empty. */
void gateway_session_take_reply(struct client *session, struct buf *reply);
struct buf gateway_session_retract_reply(struct client *session); /* Takes back what the request has written. */
void gateway_session_progress(struct client *session); /* Data for the request is moving, so its timeout restarts. */
struct bytes gateway_session_note(const struct client *session); /* from gateway_ask, for the current request */
/* When the current request had its first turn (monotonic). Not for plain data commands with one key. */
usec_t gateway_session_arrival(const struct client *session);

/* Whether the request is a read across shards from this node's own gateway. This node need not own any of its slots,
 * so it must be refused if it needs locks. */
bool gateway_session_reads_here(const struct client *session);
/* The channel for the steps of such reads. It is created on demand, and ends with the session at the latest. */
struct gateway_channel *gateway_session_channel(struct client *session);
void gateway_session_close_channel(struct client *session);

/* For a slot of this node. An export cannot forward an effect that names several slots. */
bool gateway_slot_is_exported(struct node *, unsigned slot);

/* The keys that a client watches in one slot. The stamp names the session that watches them, on any node. */
struct gateway_watch {
    uint64_t stamp;
    unsigned slot;
};
/* The watches of the EXEC that this session is running. Its commands are in the session's queue (clients/multi.h). */
size_t gateway_session_watches(const struct client *session, const struct gateway_watch **ret_watches);
/* All of their keys, from tx_key. Returns 0 if the gateway has not named them. */
size_t gateway_session_watched_keys(const struct client *session, const uint64_t **ret_keys);
/* Call this on the slot's owner. Returns false if EXEC must abort. The gateway removes the watches after EXEC. */
bool gateway_watch_holds(struct node *, struct gateway_watch);
