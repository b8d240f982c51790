/* Fuzzes the certificate names that select the ACL user.
 *
 * The first input byte is the ASN.1 type of the common name. The rest is that name, and also the DER value of
 * subjectAltName. */
#include <openssl/err.h>
#include <openssl/x509v3.h>
#include <stdint.h>
#include <string.h>

#include "common/assert.h"
#include "common/tls/side.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static X509 *certificate_with(int type, const uint8_t *text, int n)
{
    X509 *cert = X509_new();
    ASN1_OCTET_STRING *der = ASN1_OCTET_STRING_new();
    if (!X509_NAME_add_entry_by_NID(X509_get_subject_name(cert), NID_commonName, type, text, n, -1, 0))
        ERR_clear_error(); /* no name can have this type */
    ASSERT(ASN1_OCTET_STRING_set(der, text, n));
    X509_EXTENSION *names = X509_EXTENSION_create_by_NID(NULL, NID_subject_alt_name, 0, der);
    ASSERT(X509_add_ext(cert, names, -1));
    X509_EXTENSION_free(names);
    ASN1_OCTET_STRING_free(der);
    return cert;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size < 1 || size > 4000)
        return 0;
    int type = data[0] % (V_ASN1_BMPSTRING + 1);
    X509 *cert = certificate_with(type, data + 1, (int)size - 1);
    struct buf name = BUF_INIT(BUF_UNLIMITED);
    for (enum tls_field field = TLS_COMMON_NAME; field <= TLS_URI; field++) {
        for (int i = 0; tls_name(cert, field, i, &name); i++) {
            ASSERT(name.n > 0 && !memchr(name.p, 0, name.n));
            if (field == TLS_COMMON_NAME && type == V_ASN1_UTF8STRING)
                ASSERT(i == 0 && bytes_eq(buf_bytes(&name), bytes_of(data + 1, size - 1)));
            buf_clear(&name);
        }
        ASSERT(name.n == 0);
        ASSERT(ERR_peek_error() == 0); /* the next connection would take it for its own */
    }
    buf_done(&name);
    X509_free(cert);
    return 0;
}
