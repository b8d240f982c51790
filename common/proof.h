/* The exchange by which two ends of a connection prove that they have a cluster secret in common, without sending it.
 * docs/protocols/cluster-secret.md has the format and the reasons. This module does no I/O and draws no random numbers.
 *
 *     dialer                                                              acceptor
 *     AUTH CLUSTER-SECRET CHALLENGE 1                                 ->
 *                                                                     <-  +nonce
 *     AUTH CLUSTER-SECRET PROVE kind from to address renews nonce tags ->
 *                                                                     <-  +id number tags
 */
#pragma once

#include "common/secret_set.h"

enum { PROOF_NONCE_BYTES = 32, PROOF_FIELD_MAX = 64, PROOF_WORDS_MAX = 10, PROOF_LINE_MAX = 1024 };
#define PROOF_UNKNOWN "-" /* a field without a value */
#define PROOF_FIRST_REQUEST "AUTH CLUSTER-SECRET CHALLENGE 1\r\n"

enum proof_kind {
    PROOF_BUS,
    PROOF_NODE,     /* a link to a client port, which gets all permissions */
    PROOF_RELAY,    /* a link to a client port on behalf of a user, which gets none */
    PROOF_OPERATOR, /* ouro-slots, which gets all permissions */
};

/* What the dialer states. Each text is one word. */
struct proof_claim {
    enum proof_kind kind;
    char from[PROOF_FIELD_MAX], to[PROOF_FIELD_MAX]; /* node IDs */
    char address[PROOF_FIELD_MAX];                   /* that the dialer has connected to */
    char renews[PROOF_FIELD_MAX]; /* the number or the source address of another link, for which the proof counts */
};

struct proof_nonces {
    unsigned char dialer[PROOF_NONCE_BYTES], acceptor[PROOF_NONCE_BYTES];
};

/* What the acceptor states. */
struct proof_grant {
    char id[PROOF_FIELD_MAX], number[PROOF_FIELD_MAX]; /* its node ID, and its number for the link */
};

struct proof_line { /* starts zeroed */
    size_t n;
    char text[PROOF_LINE_MAX];
};
enum proof_line_status { PROOF_LINE_MORE, PROOF_LINE_WHOLE, PROOF_LINE_TOO_LONG };
/* Takes bytes from `in` up to the end of a line. The result lacks the line ending, and is valid until the next call. */
enum proof_line_status proof_line_feed(struct proof_line *, struct bytes *in, struct bytes *ret_line);

/* ---- the dialer ---- */

struct proof_dialer {
    /* The caller fills these and nonces.dialer, and zeroes the rest. */
    struct secret_set secrets;
    struct proof_claim claim;
    struct proof_nonces nonces;
    /* The results. */
    struct secret_set common; /* the secrets that the acceptor has proven */
    struct proof_grant grant;
    char refusal[128]; /* printable */

    bool challenged;
    struct proof_line line;
};

enum proof_status {
    PROOF_MORE,
    PROOF_PROVEN,
    PROOF_REFUSED, /* The acceptor has replied with an error. On a client port, the connection remains usable. */
    PROOF_INVALID, /* Its reply is malformed, or its proof is wrong. */
};

void proof_dialer_begin(struct buf *out);
/* Takes what belongs to the exchange from `in`, and appends what must be sent to `out`. Only after PROOF_MORE may it be
 * called again. */
enum proof_status proof_dialer_read(struct proof_dialer *, struct bytes *in, struct buf *out);

/* ---- the acceptor ---- */

enum proof_request { PROOF_NO_REQUEST, PROOF_ASKS_CHALLENGE, PROOF_OFFERED };

struct proof_offer {
    struct proof_claim claim;
    struct proof_nonces nonces; /* The caller adds the acceptor's. */
    int tags_n;
    unsigned char tags[SECRETS_MAX][SHA256_BYTES];
};

bool proof_is_meant(int argc, const struct bytes *argv); /* The request begins with AUTH CLUSTER-SECRET and a verb. */
enum proof_request proof_parse(int argc, const struct bytes *argv, struct proof_offer *ret_offer);
/* Returns the number of words, or 0 if there are too many. */
int proof_split(struct bytes line, struct bytes ret_words[static PROOF_WORDS_MAX]);
/* Returns false if the offer proves none of the secrets. Tags are compared in constant time. */
bool proof_verify(const struct proof_offer *, const struct secret_set *, struct secret_set *ret_common);
/* Both append the text of a reply, without the "+" and the line ending. */
void proof_write_challenge(const unsigned char nonce[static PROOF_NONCE_BYTES], struct buf *out);
void proof_write_grant(const struct proof_offer *, const struct secret_set *common, const struct proof_grant *,
                       struct buf *out);

/* Derives the acceptor's nonce from a random seed and a number that no other connection has with that seed. */
void proof_derive_nonce(const unsigned char seed[static SHA256_BYTES], uint64_t number,
                        unsigned char ret_nonce[static PROOF_NONCE_BYTES]);
/* Appends four hexadecimal digits for each secret, separated by commas. They tell secrets apart in diagnostics. */
void proof_write_fingerprints(const struct secret_set *, struct buf *out);
