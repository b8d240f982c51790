/* Connections with TLS, inside of the loop: what conn.c, the backends and the turn ask. A connection without TLS has no
 * struct secure, and meets this file in no more than that comparison. */
#pragma once

#include "server/loop/loop.h"

/* ---- beginning ---- */
/* Handshakes have half of the descriptors: no more are accepted. */
bool secures_are_full(const struct io *);
/* All who wait may be accepted at once: the descriptors that handshakes may have are enough for them. */
bool secures_have_room(const struct io *, int backlog);
void secure_accepted(struct conn *, struct listener *); /* `opened` follows when its handshake is done */
bool secure_dials(struct conn *);                       /* before it connects. False: there is nothing to do it with */
void secure_connected(struct conn *);                   /* `connected` follows when its handshake is done */

/* ---- bytes ---- */
void secure_deliver(struct conn *, const char *p, size_t n);
/* For conn_sends: whether there is something for the kernel. Encrypts the next block when none is under way. */
bool secure_sends(struct conn *);
unsigned secure_block(const struct conn *, struct iovec *ret_iov); /* for conn_iovec */
void secure_sent(struct conn *, size_t n);
bool secure_is_idle(const struct conn *); /* all that was encrypted has left */

/* ---- ending ---- */
bool secure_is_up(const struct conn *);
bool secure_waits_for_us(const struct conn *); /* the next step of its handshake is ours */
bool secure_eof(struct conn *);    /* the peer sends no more. True: it had not finished its handshake, and ends */
bool secure_bye(struct conn *);    /* after its last output. True: close_notify has to leave first */
void secure_closing(struct conn *); /* it is CONN_CLOSING: tells who waits for its handshake, says its last words */
void secure_free(struct conn *);

const struct tls_side *secures_dials(const struct io *); /* what outgoing connections use, or NULL */

/* ---- the turn ---- */
void secures_step(struct io *);     /* handshakes go on whose steps are done */
void secures_executed(struct io *); /* plaintext that was lent may be overwritten */
void secures_hand_out(struct io *); /* next steps to the thread; after the turn's input: it tells who has gone */
usec_t secures_deadline(const struct io *);
void secures_stop(struct io *); /* before its connections are freed */
void secures_free(struct io *);
