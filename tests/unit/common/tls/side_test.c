/* tls_side_new: which settings and files it accepts, and its error messages. */
#include <criterion/criterion.h>
#include <errno.h>

#include "common/tls/tls.h"

#define AT(name) CERTIFICATES "/" name

static const struct tls_rules plain_rules = { .cert_file = AT("server.crt"), .key_file = AT("server.key"),
                                              .ca_file = AT("ca.crt"), .asks = TLS_ASK_YES, .resumes = true,
                                              .resume_s = 300 };

static struct tls_side *side_of(const struct tls_rules *rules, enum tls_role role)
{
    struct buf why = BUF_INIT(BUF_UNLIMITED);
    struct tls_side *side = NULL;
    cr_assert_eq(tls_side_new(rules, role, &side, &why), 0, "%s", buf_cstr(&why));
    buf_done(&why);
    return side;
}

#define SYSTEM_NONE "error:80000002:system library::No such file or directory"

static const struct {
    struct tls_rules rules; /* over plain_rules; "-": not set */
    enum tls_role role;
    const char *why;
} refused[] = {
    { { .cert_file = "" }, TLS_ACCEPTS, "No tls-cert-file configured!" },
    { { .key_file = "" }, TLS_ACCEPTS, "No tls-key-file configured!" },
    { { .ca_file = "" }, TLS_ACCEPTS,
      "Either tls-ca-cert-file or tls-ca-cert-dir must be specified when tls-cluster, tls-replication or "
      "tls-auth-clients are enabled!" },
    { { .cert_file = "/none" }, TLS_ACCEPTS, "Failed to load certificate: /none: " SYSTEM_NONE },
    { { .cert_file = AT("server.key") }, TLS_ACCEPTS,
      "Failed to load certificate: " AT("server.key") ": error:0480006C:PEM routines::no start line"
      " (the file contains a private key instead)" },
    { { .key_file = "/none" }, TLS_ACCEPTS, "Failed to load private key: /none: " SYSTEM_NONE },
    { { .key_file = AT("client.key") }, TLS_DIALS,
      "Failed to load private key: " AT("client.key") ": error:05800074:x509 certificate routines::key values "
      "mismatch" },
    { { .key_file = AT("secret.key") }, TLS_ACCEPTS,
      "Failed to load private key: " AT("secret.key") ": error:07880109:common libcrypto routines::interrupted or "
      "cancelled (the file is encrypted, and tls-key-file-pass is not set)" },
    { { .key_file = AT("secret.key"), .key_pass = "wrong" }, TLS_ACCEPTS,
      "Failed to load private key: " AT("secret.key") ": error:1C800064:Provider routines::bad decrypt"
      " (the file is encrypted, and the passphrase does not decrypt it)" },
    { { .ca_file = "/none" }, TLS_ACCEPTS, "Failed to configure CA certificate(s) file/directory: " SYSTEM_NONE },
    { { .ca_file = AT("server.key") }, TLS_DIALS,
      "Failed to configure CA certificate(s) file/directory: error:05800088:x509 certificate routines::no certificate "
      "or crl found (the file contains a private key instead)" },
    { { .protocols = "TLSv1.2 SSLv3" }, TLS_ACCEPTS,
      "Invalid tls-protocols specified. Use a combination of 'TLSv1', 'TLSv1.1', 'TLSv1.2' and 'TLSv1.3'." },
    { { .ciphers = "x" }, TLS_ACCEPTS, "Failed to configure ciphers: x" },
    { { .ciphersuites = "x" }, TLS_ACCEPTS, "Failed to configure ciphersuites: x" },
    { { .dh_file = "/none" }, TLS_ACCEPTS, "Failed to load /none: No such file or directory" },
    { { .dh_file = AT("ca.crt") }, TLS_ACCEPTS,
      AT("ca.crt") ": failed to read DH params. (the file contains a certificate instead)" },
};

static struct tls_rules over_plain(struct tls_rules r)
{
    r.cert_file = r.cert_file ? r.cert_file : plain_rules.cert_file;
    r.key_file = r.key_file ? r.key_file : plain_rules.key_file;
    r.ca_file = r.ca_file ? r.ca_file : plain_rules.ca_file;
    r.asks = plain_rules.asks;
    return r;
}

Test(side, what_cannot_be_used_is_refused_in_the_words_of_redis)
{
    for (size_t i = 0; i < sizeof(refused) / sizeof(*refused); i++) {
        struct tls_rules rules = over_plain(refused[i].rules);
        struct tls_side *side = NULL;
        struct buf why = BUF_INIT(BUF_UNLIMITED);
        cr_expect_eq(tls_side_new(&rules, refused[i].role, &side, &why), -EINVAL, "case %zu", i);
        cr_expect_str_eq(buf_cstr(&why), refused[i].why);
        cr_expect_null(side);
        buf_done(&why);
    }
}

Test(side, a_key_of_another_kind_is_refused)
{
    struct tls_rules rules = plain_rules;
    rules.key_file = AT("rsa.key");
    struct tls_side *side = NULL;
    struct buf why = BUF_INIT(BUF_UNLIMITED);
    cr_expect_eq(tls_side_new(&rules, TLS_ACCEPTS, &side, &why), -EINVAL);
    cr_expect(strstr(buf_cstr(&why), "Failed to load private key: " AT("rsa.key") ": error:"), "%s", buf_cstr(&why));
    buf_done(&why);
}

Test(side, all_that_redis_takes_is_taken)
{
    static const struct tls_rules good[] = {
        { .key_file = AT("secret.key"), .key_pass = "secret" },
        { .dh_file = AT("dh.pem") },
        { .protocols = "tlsv1.3" },
        { .protocols = "TLSv1 TLSv1.1 TLSv1.2 TLSv1.3" },
        { .ciphers = "DEFAULT:!MEDIUM", .ciphersuites = "TLS_CHACHA20_POLY1305_SHA256", .prefer_own_ciphers = true },
        { .ca_dir = "/none" },
        { .cert_file = AT("expired.crt"), .key_file = AT("expired.key") },
    };
    for (size_t i = 0; i < sizeof(good) / sizeof(*good); i++) {
        struct tls_rules rules = over_plain(good[i]);
        tls_side_free(side_of(&rules, TLS_ACCEPTS));
    }
    struct tls_rules open = plain_rules;
    open.ca_file = NULL;
    open.asks = TLS_ASK_NO;
    tls_side_free(side_of(&open, TLS_ACCEPTS));
}

Test(side, dates_are_known)
{
    struct tls_rules rules = plain_rules;
    rules.cert_file = AT("expired.crt");
    rules.key_file = AT("expired.key");
    struct tls_side *side = side_of(&rules, TLS_ACCEPTS);
    cr_expect_eq(tls_side_certificate(side).expires, 1609459200); /* 2021-01-01 */
    cr_expect_gt(tls_side_authority(side).expires, 1609459200);
    size_t digits = strlen(tls_side_certificate(side).serial); /* 20 random bytes, without leading zeros */
    cr_expect(digits >= 32 && digits <= 40);
    tls_side_free(side);
}
