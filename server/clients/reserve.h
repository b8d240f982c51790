/* The connections that a server accepts beyond maxclients, so that it can still be replicated, diagnosed and drained.
 *
 * A login alone cannot earn a place, because applications often have the administrator's password. They must also get
 * Redis's error as their first reply, since libraries ignore errors of some later requests. A connection therefore has
 * to ask, and then to log in:
 *
 *     accepted --> waiting --------------------------> applicant -----------------------------> admitted
 *                  its first bytes are RESERVE_REQUEST            it proves the cluster secret, or logs in as a user
 *                  or begin a proof of the secret                 who may run PSYNC or SLAVEOF
 *
 * Any other input, and the end of a short time, gets the error. A waiting connection is no client yet. If too many
 * connections wait or apply, the oldest makes way, so only admitted ones can use up the reserve. */
#pragma once

#include "server/clients/client.h"

struct reserve;

struct reserve *reserve_new(struct clients *);
void reserve_free(struct reserve *);

/* For a connection that does not fit into maxclients. Returns its owner, or NULL if it must be refused at once. */
void *reserve_wait(struct reserve *, struct conn *);
/* Call it when all connections fit into maxclients again. The admitted ones then count like any others. */
void reserve_clear(struct reserve *);
void reserve_cron(struct reserve *, msec_t now);

/* Call it after each successful login. If it returns false, the client has been sent the error and will be closed. */
bool reserve_review_login(struct client *);
