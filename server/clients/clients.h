/* The set of clients, as client.c, client_input.c and node.c see it. */
#pragma once

#include "server/clients/client.h"

struct listener;

/* What the parts above have to say about clients. node.c wires it. */
struct clients_hooks {
    void *ctx;
    bool (*keeps)(void *ctx, const struct client *); /* its request rests: it stays without its connection */
    /* The client closed, or (RESET) begins anew: all parts forget it. */
    void (*leaves)(void *ctx, struct client *, bool closed);
    const struct call *(*running)(void *ctx); /* the command that runs now, or NULL */
    /* Whether others than clients (links of the cluster bus) leave room in maxclients for one more. */
    bool (*has_room)(void *ctx, uint64_t connections);
};
struct clients *clients_new(struct node *, const struct clients_hooks *);
const struct call *clients_running(struct clients *);
void clients_free(struct clients *);
struct node *clients_node(struct clients *);
struct backpressure *clients_backpressure(struct clients *);
struct list *clients_later(struct clients *); /* clients that need a look after the next run, by `later` */
void client_look_later(struct client *);      /* puts it on that list */
/* Stops or resumes reading. While it is stopped, the server cannot notice a disconnect. */
void client_pause_input(struct client *, bool pause);
/* A client is behind from when it yields until it has run its input or waits for something else (conn_set_behind). */
void client_set_behind(struct client *, bool behind);
bool client_awaits_commit(const struct client *); /* see conn_awaits_commit */
/* Whether a client other than `except` is in the middle of a request, and has a conn_idle_time of at most `idle_ms`. It
 * visits all clients. */
bool clients_are_receiving(struct clients *, const struct client *except, msec_t idle_ms);
struct kept *client_unstash(struct client *); /* the oldest request that client_stash kept; NULL: none */
void client_drop_input(struct client *);      /* the client goes: stash, query, parser */

/* What the attached replica whose request runs would be answered. It is none who may be, so if there is anything it is
 * disconnected. */
struct writer *clients_stray_writer(struct clients *);
struct bytes clients_stray(struct clients *);
void clients_disconnect_stray(struct clients *, struct client *, const char *command);

/* io_handler's opened and closed. */
/* Whether protected mode keeps this peer out, because the default user has no password. */
bool clients_protected_mode_bars(struct node *, const struct conn *);
void client_deny_unproven(struct client *); /* with CLIENT_MUST_PROVE: sends the error of protected mode, and closes */
/* Returns the connection's owner, or NULL after an error. Only for the normal kind can the owner be no client. */
void *clients_opened(struct clients *, struct conn *, const struct client_kind *);
void client_closed(struct client *, int err);
/* For reserve.c. clients_admit ignores maxclients, and returns NULL after the error of protected mode. */
struct reserve *clients_reserve(struct clients *);
struct client *clients_admit(struct clients *, struct conn *, const struct client_kind *);
void clients_reject(struct clients *, struct conn *, const char *error); /* The caller closes the connection. */
const char *clients_full_text(const struct clients *);
/* The client of a master's stream: obeyed, not answered, on a connection that we opened and whose bytes come by
 * client_input_stream. */
struct client *clients_add_master(struct clients *, struct conn *, struct db *, const struct client_kind *);
void client_set_id(struct client *, uint64_t unused_id);
void clients_mark_replica(struct client *, const struct client_kind *); /* Replicas are counted separately. */

/* A gateway session. It is in the set, but counts neither as connected nor toward maxclients. */
struct client *clients_add_session(struct clients *, const struct client_kind *);

/* A client that is none of the set: what it is answered is read by a script. */
struct client *client_new_scripted(struct clients *);
struct client *client_new_scripted_as(struct clients *, const struct client_kind *);
struct client *client_new_for_peer(struct clients *, struct conn *); /* the same, with the address of an HTTP peer */
void client_free_scripted(struct client *);
void client_scripted_begin(struct client *, int resp); /* drops the last reply */
void client_scripted_limit(struct client *, size_t reply_max); /* bytes; small replies always fit */
struct bytes client_scripted_reply(struct client *); /* borrowed until the next begin; empty if it was too large */
