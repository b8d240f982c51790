/* The connection options that all tools share. They have the same names and meanings as in redis-cli. */
#pragma once

#include "common/tls/tls.h"

struct secret_set;

struct connection_options {
    char host[256];
    int port;
    bool address_given; /* An option set the host or the port. */
    uint32_t db;
    const char *user, *password; /* NULL if not given. They may point into `credentials`. */
    bool tls, insecure;
    bool is_source; /* The names of these options begin with --source-. */
    const char *sni, *cacert, *cacertdir, *cert, *key, *ciphers, *ciphersuites; /* NULL if not given */
    char credentials[1024]; /* the decoded user and password of a URI */
    char given_host[256]; /* the operator's, if a tool may have replaced `host` with one that it has discovered */
    const struct secret_set *secrets; /* If it is not NULL, a proof of a cluster secret replaces the password. */
};

#define CONNECTION_HELP \
    "Connection options, as in redis-cli:\n" \
    "  -h, --host HOST           Server host name or address (default: 127.0.0.1).\n" \
    "  -p, --port PORT           Server port (default: 6379).\n" \
    "  -u, --uri URI             redis://[[USER]:PASSWORD@]HOST[:PORT][/DB], or rediss://... for TLS.\n" \
    "  -a, --pass, --password PASSWORD\n" \
    "                            Password for AUTH (default: the environment variable REDISCLI_AUTH).\n" \
    "  -x, --stdin               Read further arguments from standard input, one per line, such as\n" \
    "                            --pass=PASSWORD. This keeps them out of the process list.\n" \
    "      --user NAME           ACL user for AUTH.\n" \
    "      --tls                 Connect with TLS.\n" \
    "      --cacert FILE         Trusted CA certificates (default: those of the system).\n" \
    "      --cacertdir DIR       Directory of trusted CA certificates.\n" \
    "      --insecure            Do not verify the server's certificate.\n" \
    "      --cert FILE           Client certificate.\n" \
    "      --key FILE            Private key of the client certificate.\n" \
    "      --sni HOST            Server name to send in the TLS handshake, and to accept in the certificate.\n" \
    "      --tls-ciphers LIST    Ciphers for TLS 1.2.\n" \
    "      --tls-ciphersuites LIST\n" \
    "                            Cipher suites for TLS 1.3.\n"

void connection_init(struct connection_options *); /* Sets the defaults and reads REDISCLI_AUTH. */

/* These return false if the text is not valid, and may then have changed some fields. */
bool connection_set_host(struct connection_options *, struct bytes); /* An IPv6 address may be in brackets. */
bool connection_set_port(struct connection_options *, struct bytes);
bool connection_set_address(struct connection_options *, const char *host_port); /* The host may be empty. */
bool connection_set_uri(struct connection_options *, const char *uri);

/* Loads the TLS files. *ret_side is NULL without --tls. On failure it returns a negative errno and fills `ret_why`. */
int connection_load_tls(const struct connection_options *, struct tls_side **ret_side, struct buf *ret_why);

/* These extend a shell command that a user can paste. The options are those for the user and TLS, never a password. */
void connection_append_word(struct buf *, const char *word); /* after a space, and quoted if necessary */
void connection_append_options(struct buf *, const struct connection_options *);
