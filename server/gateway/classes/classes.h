/* The command classes that need more than forwarding: blocking commands, subscriptions, tracking, and commands for the
 * whole cluster. This header has what the rest of the server calls; forwarding uses hooks.h. */
#pragma once

#include "cluster/gateway/tx_sets.h"
#include "common/clock.h"
#include "server/clients/client.h"
#include "server/clients/pubsub.h"
#include "server/gateway/hooks.h"

struct call;
struct gateway_classes;

struct gateway_classes *classes_new(struct node *);
void classes_stop(struct gateway_classes *); /* before the clients are freed; accepts NULL */
void classes_free(struct gateway_classes *);
void classes_execute(struct gateway_classes *);          /* once per event loop iteration, between commands */
usec_t classes_deadline(const struct gateway_classes *); /* monotonic */

/* The IDs of gateway clients are unique in the cluster, because their high bits come from the node's ID. */
uint64_t gateway_new_client_id(struct node *);
uint64_t gateway_origin(const struct client *); /* the ID of the gateway client that it is or acts for, or 0 */
const char *gateway_node_of_client(struct node *, uint64_t id); /* another node that may have it, or NULL */
/* Whether CLIENT LIST, KILL and UNBLOCK of `asker` apply to the other client. */
bool gateway_shows_client(const struct client *asker, const struct client *, bool by_id);
/* For connected_clients. Through the gateway, the links between nodes do not count. */
uint64_t gateway_count_clients(struct node *);

bool gateway_owns_all_slots(struct node *);
bool gateway_owns_key(struct node *, struct bytes key);
enum pubsub_audience gateway_event_audience(struct node *, struct bytes key);
/* Whether the command changes subscriptions, MONITOR or tracking, which other nodes must learn. If it has run with its
 * own handler, as in EXEC, call gateway_refresh_mirrors. */
bool gateway_is_mirrored(const struct command_entry *);
void gateway_refresh_mirrors(struct client *);
bool gateway_respects_turns(const struct client *); /* False if the request is itself that of a blocked client. */
/* Whether a request that arrived at that time (monotonic) would overtake a woken client in one of the slots. */
bool gateway_slots_have_turn(struct node *, struct tx_slots, usec_t arrived);
/* In a transaction or script of a gateway's client, PUBSUB runs only on the masters with slots. The owner of slot 0
 * then also answers for the gateways of the other nodes. */
bool gateway_asks_all_masters(const struct call *);
bool gateway_answers_for_nodes_without_slots(const struct call *);
bool gateway_mirrors_node_without_slots(struct client *session);
bool gateway_mirrors_master(struct client *session); /* one with slots */
bool gateway_mirrors_master_with_lower_id(struct client *session);
/* Sends the message of any PUBLISH or SPUBLISH in a cluster, and returns the number of its receivers. */
uint64_t gateway_publish(struct call *, bool shard);
/* Call this before a request while gateway.watches_counts is set. If it returns true, the client is held until this
 * node knows the subscribers of all gateways. */
bool gateway_awaits_counts(struct client *, const struct command_entry *);
/* Call this before a request is forwarded, and before a session sends its reply. If it returns true, the client is held
 * until its earlier messages have been delivered. A session then gets client_end_of_request again. */
bool gateway_awaits_messages(struct client *, const struct command_entry *);
/* Call this before a session sends pushes, with the bytes by which it is ahead of its credit. It may add pushes or
 * close the session. */
void gateway_limit_pushes(struct client *session, struct bytes pushes, size_t backlog);
bool gateway_holds_reply(struct client *session);
/* For WAIT: a request may write through a transaction, and so on nodes that its channel never sees. */
void gateway_note_writes(struct client *, const struct command_entry *, int argc, const struct bytes *argv);

/* ---- for the direct path ---- */
/* Turns the clients that have blocked with CLIENT_DIRECT into waiters. Writes are held until gateway_end_adoption, so
 * that nothing overtakes them while their probes are on the way to this node's own sessions. */
void gateway_adopt_blocked(struct node *);
bool gateway_end_adoption(struct node *); /* Returns false if there was none. */
bool gateway_lacks_script(struct node *, const struct command_entry *, const struct bytes *argv); /* of an EVALSHA */
/* Returns true if the session now waits for the text of a script. */
bool script_search_holds(struct client *session, const struct command_entry *, const struct bytes *argv);
/* Whether the command must also reach the nodes without slots. The handler does that, and is NULL if nothing has to. */
bool gateway_is_repeated(const struct command_entry *, int argc, const struct bytes *argv);
gateway_handler *gateway_repeat_handler(struct client *session, const struct command_entry *, int argc,
                                        const struct bytes *argv);
void gateway_run_own_part(struct call *); /* of a command for all nodes */
