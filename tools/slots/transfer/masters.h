/* Requests to all masters of a fleet, and what their replies say. */
#pragma once

#include "tools/slots/fleet/fleet.h"

enum { DATABASES_MAX = 10000 };

#define EACH_MASTER(f, m)                                                                                              \
    EACH_MEMBER(f, m)                                                                                                  \
        if (!member_is_master(m)) {                                                                                    \
        } else

static inline bool member_is_master(const struct member *m)
{
    return m->reachable && !m->replica && (m->slots || !m->fleet->group);
}

/* Every slot has a master that serves it. Unlike fleet_serves, this also holds while slots keep moving. */
fleet_condition masters_serve;

/* Sends a command to all masters without waiting. Read each reply with member_reply. */
void masters_send(struct fleet *, const char *command);
bool masters_succeed(struct fleet *); /* reads one reply of each master; an error is the fleet's failure */
bool masters_do(struct fleet *, const char *command);
/* Call this before masters_pause, which fails while a transaction across shards is partly applied. */
bool masters_finish_transactions(struct fleet *);
bool masters_pause(struct fleet *, int ms); /* pauses writes */
void masters_unpause(struct fleet *);       /* It only warns if it fails. */
void masters_finish_unpause(struct fleet *); /* the same, after masters_send has sent CLIENT UNPAUSE */
bool masters_update_info(struct fleet *);

/* These use the last INFO. */
uint64_t masters_keys(struct fleet *);
int masters_last_db(struct fleet *);                       /* the highest database that has keys, or 0 */
uint64_t masters_persistent_keys(struct fleet *, int db); /* keys without a TTL */

enum claim { CLAIM_NONE, CLAIM_OWNED, CLAIM_IMPORTING };

/* Reads the slots that a node claims in its own CLUSTER NODES. */
void claims_parse(const char *nodes, uint8_t ret_claims[SLOTS]);
