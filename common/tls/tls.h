/* TLS as a machine over bytes: ciphertext in, plaintext out, and the reverse. It knows no socket and no clock: the
 * event loop feeds it, and tests drive it from memory.
 *
 * OpenSSL does the cryptography; only this folder includes its headers. A build without it has tls_built() false, and
 * tls_side_new fails. One thread at a time may use a struct tls. */
#pragma once

#include <sys/uio.h>

#include "common/buf.h"
#include "common/bytes.h"

struct tls_side; /* certificates, trust and rules of one direction */
struct tls;      /* a connection */

enum tls_role { TLS_ACCEPTS, TLS_DIALS };
enum tls_ask { TLS_ASK_NO, TLS_ASK_YES, TLS_ASK_OPTIONAL }; /* the peer for its certificate */

/* What the directives tls-* say. Texts: NULL = not set. */
struct tls_rules {
    const char *cert_file, *key_file, *key_pass;
    const char *ca_file, *ca_dir;
    const char *protocols, *ciphers, *ciphersuites, *dh_file;
    bool prefer_own_ciphers, resumes;
    int resume_s;      /* lifetime of a ticket */
    enum tls_ask asks; /* TLS_ACCEPTS. Who dials always checks its peer */
    /* TLS_DIALS, of a tool: it needs no certificate, and without ca_* the system's authorities count. */
    bool is_tool, checks_nobody;
};

bool tls_built(void);

/* Loads the files, in any thread. -EINVAL: `ret_why` has the reason, in Redis' words. Connections outlive their
 * side. */
int tls_side_new(const struct tls_rules *, enum tls_role, struct tls_side **ret_side, struct buf *ret_why);
struct tls_side *tls_side_ref(struct tls_side *); /* for any thread; each needs its tls_side_free */
void tls_side_free(struct tls_side *);            /* NULL is fine */
/* Tickets of the old side stay good for the new one, unless it trusts others or asks for other certificates: who
 * resumes is not checked again. */
void tls_side_inherit(struct tls_side *, const struct tls_side *old);

#define TLS_SERIAL 48
struct tls_certificate {
    char serial[TLS_SERIAL]; /* hex digits; "": there is none */
    int64_t begins, expires; /* s since 1970 */
};
/* Our own one; of those we trust, the one that expires first. */
struct tls_certificate tls_side_certificate(const struct tls_side *);
struct tls_certificate tls_side_authority(const struct tls_side *);

enum tls_state {
    TLS_MORE,   /* all input was used */
    TLS_UP,     /* tls_shake: the handshake is done; tls_take: there may be more plaintext */
    TLS_ENDED,  /* the peer said close_notify */
    TLS_FAILED, /* see tls_why; an alert for the peer may have been written */
};

/* `demands`: a certificate of the peer, whatever the side asks. */
struct tls *tls_new(const struct tls_side *, enum tls_role, bool demands);
void tls_free(struct tls *); /* NULL is fine */
void tls_set_sni(struct tls *, const char *host); /* TLS_DIALS: the name that the server is asked for */

/* The next ciphertext. Borrowed until tls_shake or tls_take returns TLS_MORE, or the next tls_feed. */
void tls_feed(struct tls *, struct bytes cipher);
/* What these write for the peer is appended to `out`. tls_shake: one step of the handshake, up to some milliseconds. */
enum tls_state tls_shake(struct tls *, struct buf *out);
/* Up to n bytes of plaintext; *ret_n may be positive with any result. */
enum tls_state tls_take(struct tls *, char *to, size_t n, size_t *ret_n, struct buf *out);
/* Encrypts the beginning of v, at most `most` bytes; returns how many. 0: it failed. */
size_t tls_seal(struct tls *, const struct iovec *v, unsigned n, size_t most, struct buf *out);
void tls_bye(struct tls *, struct buf *out); /* close_notify; nothing can be sealed afterwards */

const char *tls_why(const struct tls *); /* OpenSSL's text of what failed, or "" */
enum tls_fault {
    TLS_FAULT_OTHER,
    TLS_FAULT_NO_CERTIFICATE, /* the peer has none, and one is demanded */
    TLS_FAULT_CERTIFICATE,    /* the peer's is no good */
    TLS_FAULT_REFUSED,        /* the peer sent an alert: ours is no good for it */
    TLS_FAULT_VERSION,        /* there is no version, or cipher, that both allow */
    TLS_FAULT_PLAIN,          /* the peer speaks something else */
    TLS_FAULTS
};
enum tls_fault tls_fault(const struct tls *); /* the kind of what failed */
bool tls_resumed(const struct tls *);

enum tls_field { TLS_COMMON_NAME, TLS_URI };
/* The i-th name of this kind in the peer's certificate, appended; false: it has no such one. */
bool tls_identity(const struct tls *, enum tls_field, int i, struct buf *ret_name);
