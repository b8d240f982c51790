/* The TLS layer of the event loop, as called by conn.c, the backends and the loop itself. A connection without TLS has
 * no struct secure and pays only for that NULL check. */
#pragma once

#include "server/loop/loop.h"

/* ---- connecting ---- */
/* Returns true if handshakes hold half of the descriptors, and this listener must therefore pause. */
bool secures_are_full(const struct listener *);
/* Returns true if there are enough descriptors to accept the whole listen backlog at once. */
bool secures_have_room(const struct io *, int backlog);
void secure_accepted(struct conn *, struct listener *); /* `opened` follows when its handshake is done */
bool secure_dials(struct conn *); /* call before connecting; false if outgoing TLS is not configured */
void secure_connected(struct conn *);                   /* `connected` follows when its handshake is done */

/* ---- input and output ---- */
void secure_deliver(struct conn *, const char *p, size_t n);
/* For conn_sends: returns true if there is ciphertext to send. Encrypts the next block if none is in flight. */
bool secure_sends(struct conn *);
unsigned secure_block(const struct conn *, struct iovec *ret_iov); /* for conn_iovec */
void secure_returned(struct conn *); /* from a lane, which leaves failures and close_notify to the loop */
void secure_sent(struct conn *, size_t n);
bool secure_is_idle(const struct conn *); /* all ciphertext was sent */

/* ---- closing ---- */
bool secure_is_up(const struct conn *);
bool secure_waits_for_us(const struct conn *); /* a handshake step is queued or running */
bool secure_eof(struct conn *);    /* handles EOF; true if the handshake was incomplete and deals with it */
bool secure_bye(struct conn *);    /* call after the last output; true if close_notify must be sent first */
void secure_closing(struct conn *); /* on CONN_CLOSING: sends any final alert and reports a failed handshake */
void secure_free(struct conn *);

const struct tls_side *secures_dials(const struct io *); /* what outgoing connections use, or NULL */

/* ---- each event loop iteration ---- */
void secures_step(struct io *);     /* continues the handshakes whose steps have finished */
void secures_executed(struct io *); /* releases the plaintext that was lent to the owners */
void secures_hand_out(struct io *); /* submits steps to the thread; call after input, to skip closed peers */
usec_t secures_deadline(const struct io *);
void secures_stop(struct io *); /* call before the connections are freed */
void secures_free(struct io *);
