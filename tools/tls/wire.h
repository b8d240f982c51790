/* A connected, blocking socket with optional TLS. SO_RCVTIMEO and SO_SNDTIMEO bound every wait. Functions return 0 or
 * -errno; after -EPROTO, tls_why(wire->tls) describes the TLS failure. */
#pragma once

#include "common/buf.h"
#include "common/tls/tls.h"

struct wire {
    int fd;
    struct tls *tls; /* NULL without TLS */
};

/* Performs the handshake. `sni` may be NULL. On failure, `ret_why` has the reason and wire->tls stays NULL. */
int wire_secure(struct wire *, const struct tls_side *, const char *sni, struct buf *ret_why);
int wire_put(const struct wire *, struct bytes); /* sends all bytes */
/* Receives once and appends the plaintext, which may be empty. Returns -ECONNRESET on EOF. */
int wire_get(const struct wire *, struct buf *in);
void wire_close(struct wire *);

/* For libraries that need an unencrypted descriptor: starts a thread that takes ownership of the wire and relays
 * between it and *ret_fd. If TLS fails, the thread closes its end. It delivers the reason as a RESP error if the server
 * has not replied yet, and otherwise prints it to stderr. */
int wire_bridge(struct wire *, int *ret_fd);
