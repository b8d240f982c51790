/* A socket with optional TLS. No function blocks: poll `fd`, and ask for POLLOUT while `unsent` is not empty. Functions
 * return 0 or -errno. After -EPROTO, tls_why(wire->tls) describes the TLS failure. */
#pragma once

#include "common/buf.h"
#include "common/tls/tls.h"

struct wire {
    int fd;
    struct tls *tls; /* NULL without TLS */
    bool shaking;    /* The handshake is not complete, so wire_put must not be called yet. */
    struct buf unsent;
    size_t sent; /* bytes at the start of `unsent` that are already gone */
};

/* Starts the handshake, which wire_flush and wire_get carry on. `sni` may be NULL. */
void wire_secure(struct wire *, const struct tls_side *, const char *sni);
int wire_put(struct wire *, struct bytes); /* only queues the bytes */
int wire_flush(struct wire *);             /* sends as much as the socket takes */
/* Receives once and appends the plaintext, which may be empty. Returns -ECONNRESET on EOF. */
int wire_get(struct wire *, struct buf *in);
void wire_close(struct wire *);
