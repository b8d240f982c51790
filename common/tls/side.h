/* The inside of common/tls: what its files share. */
#pragma once

#include <openssl/ssl.h>
#include <stdatomic.h>

#include "common/tls/tls.h"

struct tls_side {
    atomic_uint refs;
    SSL_CTX *ctx;
    struct tls_certificate own, authority;
    unsigned char trust[EVP_MAX_MD_SIZE]; /* digest of all authorities */
    bool trusts_folder;                   /* whose content is not known */
};

void tls_make_transport(void); /* before the first connection; tls.c */
bool tls_name(const X509 *, enum tls_field, int i, struct buf *ret_name); /* as tls_identity, of any certificate */
