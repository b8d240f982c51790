/* Keeps the replicas of a master in step with its slot migrations, so that a promoted replica can continue them.
 *
 * CLUSTER SETSLOT is first sent to the replicas in the replication stream, as in Valkey 8, and takes effect on the
 * master when they have acknowledged it. Other servers would not apply the command, so it is sent only if all replicas
 * run Ouro; otherwise the master just waits until they have caught up. */
#pragma once

#include "cluster/cluster.h"
#include "common/list.h"

struct call;
struct node;

enum { MOVES_DEFAULT_TIMEOUT = -1 };

struct slot_moves {
    struct list waiting;                /* clients in CLUSTER SETSLOT */
    uint8_t revoked[CLUSTER_SLOTS / 8]; /* the replicas were sent a change of these slots that did not happen */
    bool any_revoked;
    int online;                         /* replicas that have been sent all open slots */
    usec_t save_us, saved_at;           /* how long the replicas took to save the last import, and when they finished */
};

void moves_init(struct slot_moves *);
void moves_done(struct slot_moves *);
void moves_turn(struct slot_moves *, struct node *);
void moves_revoke(struct slot_moves *, unsigned slot); /* the next turn sends its actual state to the replicas */

/* Runs CLUSTER SETSLOT and replies, or suspends the call until the replicas have acknowledged the change. It fails with
 * NOREPLICAS after timeout_ms; 0 means no limit, and MOVES_DEFAULT_TIMEOUT allows for slow disks. */
void moves_setslot(struct call *, struct cluster_command *, msec_t timeout_ms);

/* In strong mode, a new master commits nothing until its first replica has joined, so it could not finish an import.
 * Unless the operator has chosen that mode, an empty master without replicas therefore starts its shard alone. */
void moves_prepare_import(struct node *);

/* The replicas of this master that could replace it: they are not marked as failed and have reported data. */
int moves_successors(const struct cluster *, const struct cluster_node *master);
bool moves_must_wait(struct node *);                  /* a step must wait for the replicas of this node */
bool moves_replicated(struct node *, int64_t offset); /* they have given it; in strong mode, the offset is committed */
int moves_replicas_online(struct node *);
/* Sends a CLUSTER command to the replicas, wrapped so that other servers ignore it. Outside strong mode, this sends
 * nothing and returns false unless all replicas run Ouro. */
bool moves_replicate(struct node *, int argc, const struct bytes *argv);
