/* Loads PEM files into an OpenSSL context. Unlike OpenSSL's own functions, these accept what common/textfile.h decodes,
 * indented files, and files that were concatenated without a line break.
 *
 * On failure they return false and leave the reason in OpenSSL's error queue. If they recognize a common mistake, they
 * also set *ret_cause to a constant that completes the sentence "The file ...". */
#pragma once

#include <openssl/ssl.h>
#include <stdbool.h>

bool pem_use_chain(SSL_CTX *, const char *path, const char **ret_cause);
/* Also checks that the key belongs to the certificate. `pass` is NULL or empty if there is none. */
bool pem_use_key(SSL_CTX *, const char *path, const char *pass, const char **ret_cause);
bool pem_use_authorities(SSL_CTX *, const char *path, const char **ret_cause); /* certificates and CRLs */
bool pem_use_dh(SSL_CTX *, const char *path, const char **ret_cause);
