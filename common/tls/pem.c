/* See pem.h. */
#include "common/tls/pem.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <string.h>

#include "common/textfile.h"

#define BEGIN "-----BEGIN "

struct pem {
    struct buf text;
    BIO *bio;          /* reads `text`; NULL if the file could not be opened */
    const char *cause; /* why it is not text */
};

static bool contains(const struct pem *p, const char *text)
{
    return p->text.n && memmem(p->text.p, p->text.n, text, strlen(text));
}

static bool starts_with(const struct pem *p, const char *text)
{
    return p->text.n >= strlen(text) && memcmp(p->text.p, text, strlen(text)) == 0;
}

static void wipe(struct buf *text) /* it may hold a private key */
{
    if (text->p)
        OPENSSL_cleanse(text->p, text->n);
    buf_done(text);
}

/* OpenSSL skips indented blocks. If other blocks are not indented, that may be on purpose, and a CA that was disabled
 * this way must not become trusted. */
static void repair_layout(struct pem *p)
{
    static const char joint[] = "-----" BEGIN;
    bool indented = !starts_with(p, BEGIN) && !contains(p, "\n" BEGIN), in_margin = indented;
    struct buf out = BUF_INIT(BUF_UNLIMITED);
    (void)buf_reserve(&out, p->text.n + p->text.n / strlen(joint) + 1);
    for (size_t i = 0; i < p->text.n; i++) {
        struct bytes rest = bytes_of(p->text.p + i, p->text.n - i);
        size_t blank = *rest.p == ' ' || *rest.p == '\t' ? 1 : textfile_hard_space(rest);
        if (in_margin && blank) {
            i += blank - 1;
            continue;
        }
        if (i >= 5 && rest.n >= strlen(BEGIN) && memcmp(rest.p - 5, joint, strlen(joint)) == 0)
            (void)buf_append_char(&out, '\n');
        (void)buf_append_char(&out, *rest.p);
        in_margin = indented && *rest.p == '\n';
    }
    wipe(&p->text);
    p->text = out;
}

/* CR LF that was converted twice is CR CR LF. OpenSSL accepts that, but the decoder would make it two line breaks, and
 * an empty line is not allowed within a block. */
static void drop_doubled_cr(struct buf *text)
{
    size_t kept = 0;
    for (size_t i = 0; i < text->n; i++) {
        while (text->p[i] == '\n' && kept >= 2 && text->p[kept - 1] == '\r' && text->p[kept - 2] == '\r')
            kept--;
        text->p[kept++] = text->p[i];
    }
    text->n = kept;
}

static struct pem pem_open(const char *path)
{
    enum { PIECE = 16 * 1024, FILE_MAX = 64 << 20 };
    struct pem p = { .text = BUF_INIT(FILE_MAX) };
    BIO *file = BIO_new_file(path, "r");
    if (!file)
        return p;
    int n = 1;
    while (n > 0 && buf_reserve(&p.text, PIECE) == 0) {
        n = BIO_read(file, p.text.p + p.text.n, PIECE);
        p.text.n += n > 0 ? (size_t)n : 0;
    }
    BIO_free(file);
    if (n > 0)
        buf_clear(&p.text);
    drop_doubled_cr(&p.text);
    p.cause = n > 0 ? "is larger than 64 MB" : textfile_decode(&p.text);
    repair_layout(&p);
    p.bio = BIO_new_mem_buf(p.text.p, (int)p.text.n);
    return p;
}

/* `label` is the end of the BEGIN line that the file should have. */
static const char *likely_cause(const struct pem *p, const char *label)
{
    if (!p->bio)
        return NULL;
    if (p->text.n == 0 && !p->cause)
        return "is empty";
    if (starts_with(p, "\x30") && !contains(p, BEGIN) && (p->cause || p->text.p[p->text.n > 1] & 0x80))
        return "is in a binary format (DER or PKCS #12); convert it to PEM";
    if (p->cause)
        return p->cause;
    if (starts_with(p, "LS0tLS1CRUdJTi"))
        return "is a PEM file encoded in base64 once more, as in a Kubernetes Secret; decode it with base64 -d";
    if (!contains(p, BEGIN))
        return "has no -----BEGIN line";
    if (contains(p, "-----\\n"))
        return "has the two characters \\n in place of line breaks";
    if (!contains(p, "-----END "))
        return "is truncated: it has no -----END line";
    if (!contains(p, "\n-----END "))
        return "has lost its line breaks";
    if (contains(p, label))
        return NULL;
    return contains(p, "PRIVATE KEY-----")   ? "contains a private key instead"
           : contains(p, "REQUEST-----")     ? "contains a certificate signing request instead"
           : contains(p, "CERTIFICATE-----") ? "contains a certificate instead"
                                             : "contains another kind of PEM data";
}

static bool pem_close(struct pem *p, bool ok, const char *label, const char **ret_cause)
{
    if (!ok && !*ret_cause)
        *ret_cause = likely_cause(p, label);
    BIO_free(p->bio);
    wipe(&p->text);
    return ok;
}

/* Never asks on the terminal. */
static int on_passphrase(char *to, int n, int writes, void *pass)
{
    (void)writes;
    struct bytes text = bytes_of_str(pass ? pass : "");
    if (text.n == 0 || text.n > (size_t)n)
        return -1;
    memcpy(to, text.p, text.n);
    return (int)text.n;
}

static bool use_intermediates(SSL_CTX *ctx, BIO *bio)
{
    for (X509 *cert; (cert = PEM_read_bio_X509(bio, NULL, on_passphrase, NULL));) {
        if (SSL_CTX_add0_chain_cert(ctx, cert))
            continue;
        X509_free(cert);
        return false;
    }
    unsigned long last = ERR_peek_last_error();
    if (ERR_GET_LIB(last) != ERR_LIB_PEM || ERR_GET_REASON(last) != PEM_R_NO_START_LINE)
        return false;
    ERR_clear_error(); /* the end of the file */
    return true;
}

bool pem_use_chain(SSL_CTX *ctx, const char *path, const char **ret_cause)
{
    ERR_clear_error();
    struct pem p = pem_open(path);
    X509 *own = p.bio ? PEM_read_bio_X509_AUX(p.bio, NULL, on_passphrase, NULL) : NULL;
    bool ok = own && SSL_CTX_use_certificate(ctx, own) > 0 && use_intermediates(ctx, p.bio);
    X509_free(own);
    return pem_close(&p, ok, "CERTIFICATE-----", ret_cause);
}

bool pem_use_key(SSL_CTX *ctx, const char *path, const char *pass, const char **ret_cause)
{
    struct pem p = pem_open(path);
    EVP_PKEY *key = p.bio ? PEM_read_bio_PrivateKey(p.bio, NULL, on_passphrase, (void *)(uintptr_t)pass) : NULL;
    if (!key && contains(&p, "ENCRYPTED"))
        *ret_cause = pass && pass[0] ? "is encrypted, and the passphrase does not decrypt it"
                                     : "is encrypted, and tls-key-file-pass is not set";
    /* The check finds a key of another kind, which the loading leaves for the first handshake. */
    bool ok = key && SSL_CTX_use_PrivateKey(ctx, key) > 0 && SSL_CTX_check_private_key(ctx) > 0;
    EVP_PKEY_free(key);
    return pem_close(&p, ok, "PRIVATE KEY-----", ret_cause);
}

bool pem_use_authorities(SSL_CTX *ctx, const char *path, const char **ret_cause)
{
    struct pem p = pem_open(path);
    X509_STORE *store = SSL_CTX_get_cert_store(ctx);
    STACK_OF(X509_INFO) *all = p.bio ? PEM_X509_INFO_read_bio(p.bio, NULL, on_passphrase, NULL) : NULL;
    bool ok = all != NULL, any = false;
    for (int i = 0; ok && i < sk_X509_INFO_num(all); i++) {
        const X509_INFO *one = sk_X509_INFO_value(all, i);
        any = any || one->x509 || one->crl;
        ok = (!one->x509 || X509_STORE_add_cert(store, one->x509)) &&
             (!one->crl || X509_STORE_add_crl(store, one->crl));
    }
    if (ok && !any)
        ERR_raise(ERR_LIB_X509, X509_R_NO_CERTIFICATE_OR_CRL_FOUND);
    sk_X509_INFO_pop_free(all, X509_INFO_free);
    return pem_close(&p, ok && any, "CERTIFICATE-----", ret_cause);
}

bool pem_use_dh(SSL_CTX *ctx, const char *path, const char **ret_cause)
{
    struct pem p = pem_open(path);
    EVP_PKEY *dh = p.bio ? PEM_read_bio_Parameters(p.bio, NULL) : NULL;
    bool ok = dh && SSL_CTX_set0_tmp_dh_pkey(ctx, dh) > 0;
    if (!ok)
        EVP_PKEY_free(dh);
    return pem_close(&p, ok, "PARAMETERS-----", ret_cause);
}
