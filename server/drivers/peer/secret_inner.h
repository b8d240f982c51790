/* What the files about the cluster secret share.
 *
 *     secret.c          the secrets, and their file
 *     secret_link.c     the list of links; the dialer's side, with renewals
 *     secret_accept.c   the acceptor's side, on the bus and on client ports */
#pragma once

#include "common/clock.h"
#include "common/list.h"
#include "server/drivers/peer/secret.h"
#include "server/drivers/peer/secret_link.h"

/* All times are monotonic. */
struct secret {
    struct node *node;
    struct secret_set set;  /* in effect */
    struct secret_set next; /* from secret_prepare, or from the last reading of the file */
    struct job *reading;    /* of the file, or NULL */
    msec_t read_at;         /* when the file is read again */
    const char *file_error; /* why the last reading was unusable, or NULL */
    struct acl_user *node_user, *operator_user;
    struct list links;
    unsigned char seed[SHA256_BYTES]; /* of the acceptor's nonces */
    uint64_t bus_numbers;
    bool stopped; /* The loop no longer runs, so connections must not be touched. */
    msec_t review_at;
    uint64_t rejections, unlogged;
    msec_t rejected_at, log_at;
    char rejected_peer[PROOF_FIELD_MAX];
};

struct secret_link {
    struct list_node in_all;
    struct secret *secret;
    enum proof_kind kind;
    bool accepted;
    bool pending;
    bool ended;                 /* It has been rejected or revoked. */
    bool peer_is_full;          /* It was rejected because of the peer's maxclients. */
    struct conn *conn;          /* NULL until it is connected, and for the link of a client */
    struct secret_set proven;   /* Some of these may no longer be in effect. */
    char peer[PROOF_FIELD_MAX]; /* a node ID, or PROOF_UNKNOWN */
    msec_t deadline;            /* for a proof; 0: none is owed */
    void (*revoke)(void *);
    void *owner;

    /* Accepted links. The list owns those of clients. */
    uint64_t number;         /* the client's ID, or a number with BUS_NUMBER */
    struct proof_line *line; /* while a bus link proves */
    bool challenged;

    /* Dialed links. */
    struct proof_dialer *dialer; /* during a proof, on `conn` or on `renewal` */
    char name[PROOF_FIELD_MAX];  /* by which the acceptor knows it: its number, or else its source address */
    struct conn *renewal;
    msec_t renew_at, backoff_ms;
    bool unrenewable; /* The acceptor does not know it by that name. */
};
#define BUS_NUMBER (UINT64_C(1) << 63)

#define REFUSAL_NO_LINK "NOLINK"

msec_t secret_now(const struct secret *);
const char *secret_own_id(const struct secret *);
struct secret_link *secret_link_new(struct secret *, enum proof_kind);
/* Records a successful proof. Returns false if its secrets have been removed meanwhile, and the node requires one. */
bool secret_link_record(struct secret_link *, const struct secret_set *common);
void secret_note_rejection(struct secret *, const char *peer, const char *why); /* counts, and logs at a limited rate */

void secret_links_changed(struct secret *); /* after the secrets have */
void secret_links_review(struct secret *, msec_t now);
/* A peer has proven these secrets, so renewals that it had refused may succeed now. */
void secret_links_retry(struct secret *, const char *peer, const struct secret_set *common);
uint64_t secret_links_outdated(const struct secret *); /* dialed links that have yet to prove one of the secrets */
void secret_links_free(struct secret *);

enum secret_verdict secret_accept_input(struct secret_link *, struct bytes *in);
struct client *secret_link_client(const struct secret_link *); /* NULL if it has left, or has logged in as a user */
