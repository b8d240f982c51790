/* Requests to all masters of a fleet, and what their replies say. */
#pragma once

#include "keyset.h"
#include "tools/slots/fleet/fleet.h"

#define EACH_MASTER(f, m)                                                                                              \
    EACH_MEMBER(f, m)                                                                                                  \
        if (!member_is_master(m)) {                                                                                    \
        } else

static inline bool member_is_master(const struct member *m)
{
    return m->reachable && !m->replica && (m->slots || !(m->fleet->group || m->only_votes));
}

/* Every slot has a master that serves it. Unlike fleet_serves, this also holds while slots keep moving. */
fleet_condition masters_serve;

/* Sends a command to all masters without waiting. Read each reply with member_reply. */
void masters_send(struct fleet *, const char *command);
bool masters_succeed(struct fleet *); /* reads one reply of each master; an error is the fleet's failure */
bool masters_update_info(struct fleet *);

/* These use the last INFO. */
/* Adds the node IDs, the replication IDs and, outside a cluster, the addresses. Different deployments share none. */
void masters_identify(struct fleet *, struct keyset *);
bool masters_are_archived(struct fleet *); /* A running `ouro-slots archive` has their latest writes. */
uint64_t masters_keys(struct fleet *);
int masters_last_db(struct fleet *);                       /* the highest database that has keys, or 0 */

/* A note is a Lua comment in the script cache. It is not part of the data and works with every server, but a node
 * forgets it at a restart or SCRIPT FLUSH. */
bool member_add_note(struct member *, const char *text);
bool member_has_note(struct member *, const char *text);

enum claim { CLAIM_NONE, CLAIM_OWNED, CLAIM_IMPORTING };

/* Reads the slots that a node claims in its own CLUSTER NODES. */
void claims_parse(const char *nodes, uint8_t ret_claims[SLOTS]);
