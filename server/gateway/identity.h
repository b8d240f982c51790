/* What a request needs from its client, as bytes: the database, the RESP version, NO-TOUCH, the ID, address and
 * name, and the user's name and permissions. Passwords are not included. CLIENT_TRACKING is set if the keys of
 * the next read must be tracked, but client->tracking stays NULL. */
#pragma once

#include "server/clients/client.h"

void gateway_identity_write(const struct client *, struct buf *); /* appends; for a client of any kind */
/* Returns a client with that state, or NULL if the bytes are invalid. It is not in the list of clients, and it is used
 * like a scripted client: client_scripted_begin, dispatch_call, client_scripted_reply. */
struct client *gateway_identity_client(struct node *, struct bytes);
void gateway_identity_client_free(struct client *);

/* What such a client or a session owns. It is at the start of client_extra. */
struct gateway_identity {
    struct acl_user *user;
    char *address;
    uint64_t origin; /* the ID of the real client */
    bool loopback, secure;
};
bool gateway_identity_is_secure(const struct client *); /* The real client uses TLS. For a client of any kind. */
bool gateway_identity_apply(struct client *, struct bytes); /* Returns false if the bytes are invalid. */
void gateway_identity_done(struct client *);
const char *gateway_identity_address(const struct client *);
