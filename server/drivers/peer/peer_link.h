/* A connection of ours to another server that speaks RESP: requests go out through a writer, replies come back as
 * tokens.
 *
 * A link is made by peer_link_new and gone after `down` or peer_link_close, whichever comes first; neither is followed
 * by another event. Events come from the loop, never from inside of the verbs here. */
#pragma once

#include "common/proof.h"
#include "common/resp/read.h"
#include "server/io.h"

struct node;
struct peer_link;

struct peer_link_events {
    void (*up)(void *owner); /* may be NULL */
    /* May close the link: then no further token comes. The token's text is borrowed. */
    void (*token)(void *owner, const struct resp_token *);
    /* It failed or ended: errno, EPROTO for bytes that are no RESP, 0 when the peer closed in order. `unsent`: bytes
     * that the kernel had not taken. */
    void (*down)(void *owner, int err, size_t unsent);
};

/* `addresses` as for io_connect. What is written before it is up is sent then. 0 or -errno (nothing begun). */
int peer_link_new(struct io *, const char *addresses, int port, const char *source_addr, bool secure,
                  const struct peer_link_events *must_outlive, void *owner, struct peer_link **ret_link);
/* The same for another node of the cluster, with bind-source-addr. The link proves the cluster secret before it is up,
 * if this node has one. `target` is the ID of that node, or NULL to look it up by the address. */
struct peer_address {
    const char *addresses, *target;
    int port;
    bool secure;
};
int peer_link_to_node(struct node *, enum proof_kind, const struct peer_address *,
                      const struct peer_link_events *must_outlive, void *owner, struct peer_link **ret_link);
bool peer_link_is_proven(const struct peer_link *);
/* Connects as a replica would: as a node, with tls-replication, and with AUTH if it has a password. The owner then gets
 * the reply to AUTH as the first token, which is OK if a proof of the secret has replaced that login. */
int peer_link_login(struct node *, const char *addresses, int port, const struct peer_link_events *must_outlive,
                    void *owner, struct peer_link **ret_link);
struct writer *peer_link_writer(struct peer_link *); /* as conn_writer: ask again after writing elsewhere */
size_t peer_link_unsent(struct peer_link *);         /* bytes that the kernel has not taken yet */
void peer_link_close(struct peer_link *);            /* NULL is fine */
void peer_link_end(struct peer_link *);              /* the same, but it first sends what is queued */

void peer_link_free(struct peer_link *); /* the loop runs no more; NULL is fine */

/* Writes AUTH. `user` may be empty. */
void peer_auth(struct writer *, struct bytes user, struct bytes password);
/* Returns masteruser and masterauth, for which `ouro-slots serve` has a default. Either may be empty. */
struct peer_login {
    struct bytes user, password;
} peer_login_of(struct node *);
/* Writes AUTH with that login. Returns false, and writes nothing, if it has no password. */
bool peer_auth_as_replica(struct writer *, struct node *);
/* Describes the `err` of a `down` event. */
struct bytes peer_link_error(int err);
