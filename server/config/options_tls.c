/* The TLS directives. Changing them reloads all TLS files, once per CONFIG SET (see certificates.h). Setting a file
 * directive to its current value also reloads them, which is how operators activate a renewed certificate. */
#include <limits.h>

#include "server/config/apply.h"
#include "server/config/options_private.h"

#define BASE tls_config

/* Without OpenSSL, TLS cannot be enabled. */
#ifdef HAVE_TLS
enum { SWITCH_EFFECTS = APPLY_CERTIFICATES | APPLY_TLS_PORT | APPLY_TITLE | APPLY_REPLICATION | APPLY_CLUSTER };
#define SWITCH .apply = (SWITCH_EFFECTS | (int)APPLY_SECRET), PER_NODE
#define GATEWAY_SWITCH .apply = (APPLY_CERTIFICATES | APPLY_GATEWAY_TLS_PORT | APPLY_CLUSTER), PER_NODE
#define EXTRA_SWITCH                                                                                                   \
    .apply = (APPLY_CERTIFICATES | APPLY_DISCOVERY_PORTS), .flags = CONFIG_PER_NODE | CONFIG_DROP_DEFAULT
#else
#define SWITCH .flags = CONFIG_DEFAULT_ONLY | CONFIG_PER_NODE
#define GATEWAY_SWITCH SWITCH
#define EXTRA_SWITCH SWITCH
#endif
/* Whether a rule works depends on a node's own files, and a node cannot start with one that does not. */
#define RULE .apply = APPLY_CERTIFICATES, PER_NODE
#define PASS .apply = APPLY_CERTIFICATES, .flags = CONFIG_SENSITIVE | CONFIG_PER_NODE
#define PATH .apply = APPLY_CERTIFICATES, .flags = CONFIG_APPLY_SAME | CONFIG_PER_NODE

static const struct config_word auth_words[] = {
    { "no", TLS_AUTH_NO }, { "yes", TLS_AUTH_YES }, { "optional", TLS_AUTH_OPTIONAL }, { NULL }
};

static const struct config_word user_words[] = {
    { "off", TLS_USER_OFF }, { "CN", TLS_USER_CN }, { "URI", TLS_USER_URI }, { NULL }
};

const struct config_row tls_rows[] = {
    INT("tls-port", port, "0", 0, 65535, SWITCH),
    INT("gateway-tls-port", gateway_port, "0", 0, 65535, GATEWAY_SWITCH),
    INT("gateway-replica-tls-port", replica_port, "0", 0, 65535, EXTRA_SWITCH),
    INT("discovery-tls-port", discovery_port, "0", 0, 65535, EXTRA_SWITCH),
    BOOL("tls-replication", replication, "no", SWITCH),
    BOOL("tls-cluster", cluster, "no", SWITCH),
    ENUM("tls-auth-clients", auth_clients, "yes", auth_words, RULE),
    ENUM("tls-auth-clients-user", auth_clients_user, "off", user_words),
    INT("tls-auto-reload-interval", auto_reload_interval, "60", 0, INT_MAX),
    STRING_OR_NULL("tls-cert-file", cert_file, PATH),
    STRING_OR_NULL("tls-key-file", key_file, PATH),
    STRING_OR_NULL("tls-key-file-pass", key_file_pass, PASS),
    STRING_OR_NULL("tls-client-cert-file", client_cert_file, PATH),
    STRING_OR_NULL("tls-client-key-file", client_key_file, PATH),
    STRING_OR_NULL("tls-client-key-file-pass", client_key_file_pass, PASS),
    STRING_OR_NULL("tls-dh-params-file", dh_params_file, PATH),
    STRING_OR_NULL("tls-ca-cert-file", ca_cert_file, PATH),
    STRING_OR_NULL("tls-ca-cert-dir", ca_cert_dir, PATH),
    STRING_OR_NULL("tls-protocols", protocols, RULE),
    STRING_OR_NULL("tls-ciphers", ciphers, RULE),
    STRING_OR_NULL("tls-ciphersuites", ciphersuites, RULE),
    BOOL("tls-prefer-server-ciphers", prefer_server_ciphers, "no", RULE),
    BOOL("tls-session-caching", session_caching, "yes", RULE),
    INT("tls-session-cache-size", session_cache_size, "20480", 0, INT_MAX, RULE),
    INT("tls-session-cache-timeout", session_cache_timeout, "300", 0, INT_MAX, RULE),
    CONFIG_ROWS_END,
};
