/* MIGRATE: keys go to another server, while this one serves on.
 *
 * Redis does nothing else until the other side has answered. Here the client alone waits, and the keys under way are
 * guarded (guard.h), so nobody can tell the difference by them. A key is deleted here when the other side has
 * acknowledged it, not before; whatever goes wrong, one that was not acknowledged is still here. */
#pragma once

#include "common/proof.h"
#include "server/base/call.h"

struct migrations;

/* With a cluster secret, a link to a node of the cluster proves it. */
struct migrate_proof {
    char target[PROOF_FIELD_MAX]; /* a node ID, or "" for no proof */
    enum proof_kind kind;         /* PROOF_NODE gives the link all permissions, and PROOF_RELAY gives it none. */
};

struct migrate_request {
    const char *host;
    int port, db;
    msec_t timeout; /* without any progress */
    bool copy, replace;
    struct bytes user, password; /* p NULL: none */
    struct migrate_proof proof;
    const struct bytes *keys;    /* that are there, each once; at least one */
    int keys_n;
};

struct migrations *migrations_new(struct node *);
void migrations_free(struct migrations *);
/* Holds the client of the call, which gets its reply when all is done. Only when call_may_block. */
void migrate_begin(struct call *, const struct migrate_request *);
/* The same for one that may not wait, in a transaction: the reply is there when it returns (migrate_now.c). */
void migrate_now(struct call *, const struct migrate_request *);
/* Ends what is done or took too long; once a turn. Time: monotonic us. */
void migrations_turn(struct migrations *, usec_t now);
void migrations_cron(struct migrations *, usec_t now); /* closes idle connections */
usec_t migrations_deadline(const struct migrations *); /* INT64_MAX none */
/* A MIGRATE without COPY is running. Planned failovers and SHUTDOWN wait for it. Accepts NULL. */
bool migrations_pending(const struct migrations *);
/* A MIGRATE is deleting the keys that it has moved, and so causes the current keyspace event. Accepts NULL. */
bool migrations_deleting(const struct migrations *);
uint64_t migrations_sockets(const struct migrations *); /* open connections to other servers */

/* ---- what both ways share ---- */
#define MIGRATE_FULL_ERROR "IOERR the target node has reached maxclients"
#define MIGRATE_SECRET_ERROR "IOERR the target node has no cluster secret in common with this node"
struct writer;
struct buf;
struct migrate_form {
    int version; /* of the payload */
    bool replace;
    msec_t now; /* what is left of a life is reckoned from here */
};
/* The RESTORE of a key; false when it is not there (any more). `payload` is scratch. */
bool migrate_write_key(struct node *, struct writer *, int db, struct bytes name, const struct migrate_form *,
                       struct buf *payload);
void migrate_note_refusal(struct buf *error, struct bytes text); /* the first error counts */
bool migrate_wants_older(int version, struct bytes refusal); /* a payload of this version */
