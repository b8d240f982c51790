/* Loads and reloads the TLS files (see certificates.h). Nothing is loaded or checked unless a directive enables TLS.
 *
 * There is one side for incoming connections and one for outgoing ones. The outgoing side exists only if a CA is
 * configured.
 *
 * Renewals are detected by file content, which works with any kind of link or copy. Changed files are loaded once they
 * have been stable for one interval, so that a new certificate is not paired with a key that is still being written. A
 * job loads them, because a system CA bundle takes tens of milliseconds; CONFIG SET waits for such a job too. Loading
 * is synchronous only at startup and when the client cannot wait, as in a transaction. */
#include "server/clients/certificates.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>

#include "common/memory/alloc.h"
#include "common/hash.h"
#include "common/log.h"
#include "common/tls/tls.h"
#include "common/stat_rows.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/wait.h"
#include "server/loop/jobs.h"

enum { DAY_S = 24 * 3600, WARN_S = 7 * DAY_S };
enum { SERVER, CLIENT, AUTHORITY }; /* the CERTIFICATE_KINDS */

struct sides {
    struct tls_side *accepts, *dials;
};

/* One attempt to load the files. */
struct renewal {
    struct job *job;          /* NULL unless it is running */
    void *owner;              /* the certificates, or the wait of a CONFIG SET */
    struct tls_config config; /* a deep copy */
    struct sides sides;
    uint64_t fingerprint; /* of the files, before they were loaded */
    int result;
};

struct certificates {
    struct node *node;
    struct renewal *renewal;  /* the automatic reload in progress, or NULL */
    struct renewal *prepared; /* between the two phases of CONFIG SET, or NULL */
    struct sides sides;
    uint64_t loaded, seen;           /* file fingerprints at the last load attempt and at the last check */
    usec_t checked_at, next_warning; /* monotonic */
    int64_t loaded_at;               /* Unix seconds */
    int64_t retry_at;                /* Unix seconds at which the rejected certificate becomes valid, or 0 */
};

static bool is_set(const char *text)
{
    return text && text[0];
}

static bool is_wanted(const struct tls_config *t)
{
    return t->port || t->gateway_port || t->replica_port || t->discovery_port || t->replication || t->cluster;
}

static struct tls_rules rules_of(const struct tls_config *t, enum tls_role role)
{
    bool own_pair = role == TLS_DIALS && is_set(t->client_cert_file) && is_set(t->client_key_file);
    return (struct tls_rules){
        .cert_file = own_pair ? t->client_cert_file : t->cert_file,
        .key_file = own_pair ? t->client_key_file : t->key_file,
        .key_pass = own_pair ? t->client_key_file_pass : t->key_file_pass,
        .ca_file = t->ca_cert_file,
        .ca_dir = t->ca_cert_dir,
        .protocols = t->protocols,
        .ciphers = t->ciphers,
        .ciphersuites = t->ciphersuites,
        .dh_file = t->dh_params_file,
        .prefer_own_ciphers = t->prefer_server_ciphers,
        .resumes = t->session_caching,
        .resume_s = t->session_cache_timeout,
        .asks = (enum tls_ask)t->auth_clients,
    };
}

/* The files are read more than once: for each direction, and to detect renewals. Opening a pipe again would block. */
static int side_new(const struct tls_rules *r, enum tls_role role, struct tls_side **ret_side, struct buf *why)
{
    const char *paths[] = { r->cert_file, r->key_file, r->ca_file, r->dh_file };
    for (size_t i = 0; i < sizeof(paths) / sizeof(*paths); i++) {
        if (is_set(paths[i]) && io_file_kind(paths[i]) == IO_FILE_PIPE) {
            (void)buf_printf(why, "Failed to load %s: it is a pipe, and TLS files must be regular files", paths[i]);
            return -EINVAL;
        }
    }
    return tls_side_new(r, role, ret_side, why);
}

static void sides_free(struct sides *s)
{
    tls_side_free(s->accepts);
    tls_side_free(s->dials);
    *s = (struct sides){ NULL, NULL };
}

/* Loads the sides that the configuration needs. Logs the reason on failure. */
static int load(const struct tls_config *t, struct sides *ret_sides)
{
    struct sides s = { NULL, NULL };
    struct buf why = BUF_INIT(BUF_UNLIMITED);
    const struct tls_rules accepts = rules_of(t, TLS_ACCEPTS), dials = rules_of(t, TLS_DIALS);
    bool wanted = is_wanted(t);
    bool trusts = t->replication || t->cluster || is_set(t->ca_cert_file) || is_set(t->ca_cert_dir);
    int r = wanted ? side_new(&accepts, TLS_ACCEPTS, &s.accepts, &why) : 0;
    if (r == 0 && wanted && trusts)
        r = side_new(&dials, TLS_DIALS, &s.dials, &why);
    if (r < 0) {
        log_warning("%s", buf_cstr(&why));
        sides_free(&s);
    } else {
        *ret_sides = s;
    }
    buf_done(&why);
    return r;
}

static uint64_t add_file(uint64_t sum, const char *path)
{
    enum { FILE_MAX = 16 * 1024 * 1024 };
    struct buf text = BUF_INIT(FILE_MAX);
    if (is_set(path) && io_file_kind(path) == IO_FILE_REGULAR && io_read_file(path, FILE_MAX, &text) == 0)
        sum = hash_u64(sum + 1) ^ hash_bytes(buf_bytes(&text));
    buf_done(&text);
    return sum;
}

/* Hashes the files that `load` reads. The CA directory is excluded because OpenSSL searches it for each connection. */
static uint64_t fingerprint(const struct tls_config *t)
{
    const char *paths[] = { t->cert_file,       t->key_file,     t->client_cert_file,
                            t->client_key_file, t->ca_cert_file, t->dh_params_file };
    uint64_t sum = 0;
    for (size_t i = 0; i < sizeof(paths) / sizeof(*paths); i++)
        sum = add_file(sum, paths[i]);
    return sum;
}

static struct tls_certificate certificate_of(const struct certificates *c, int i)
{
    const struct tls_certificate none = { .serial = "" };
    const struct sides *s = &c->sides;
    switch (i) {
    case SERVER: return s->accepts ? tls_side_certificate(s->accepts) : none;
    case CLIENT:
        return s->dials && is_set(node_options(c->node)->tls.client_cert_file) ? tls_side_certificate(s->dials) : none;
    default: return s->accepts ? tls_side_authority(s->accepts) : none;
    }
}

static int64_t now_s(const struct certificates *c)
{
    return io_now_wall(node_io(c->node)) / 1000000;
}

/* `whose` precedes the path in the message. `harm` describes the consequence of an invalid certificate. */
static void warn_of_dates(struct tls_certificate cert, int64_t now, const char *whose, const char *path,
                          const char *harm)
{
    if (!cert.serial[0])
        return;
    if (cert.expires <= now)
        log_warning("WARNING: The certificate %s%s has expired: %s", whose, path, harm);
    else if (cert.begins > now)
        log_warning("WARNING: The certificate %s%s is not valid for another %" PRId64 " seconds: %s", whose, path,
                    cert.begins - now, harm);
    else if (cert.expires - now < WARN_S)
        log_warning("WARNING: The certificate %s%s expires in %" PRId64 " hours", whose, path,
                    (cert.expires - now) / 3600);
}

static void warn(struct certificates *c)
{
    const struct tls_config *t = &node_options(c->node)->tls;
    int64_t now = now_s(c);
    c->next_warning = io_now_monotonic(node_io(c->node)) + DAY_S * (usec_t)1000000;
    warn_of_dates(certificate_of(c, SERVER), now, "", t->cert_file, "clients will reject it");
    warn_of_dates(certificate_of(c, CLIENT), now, "", t->client_cert_file, "servers will reject it");
    warn_of_dates(certificate_of(c, AUTHORITY), now, "of a CA in ", t->ca_cert_file,
                  "certificates that it signed will be rejected");
}

static void use(struct certificates *c, struct sides fresh)
{
    if (fresh.accepts && c->sides.accepts)
        tls_side_inherit(fresh.accepts, c->sides.accepts);
    io_use_tls(node_io(c->node), fresh.accepts, fresh.dials);
    sides_free(&c->sides);
    c->sides = fresh;
    c->loaded_at = now_s(c);
    c->retry_at = 0;
    warn(c);
}

static void use_as_asked(struct certificates *c, struct sides fresh, uint64_t files)
{
    c->loaded = c->seen = fresh.accepts ? files : 0;
    use(c, fresh);
}

/* ---- loading in the background ---- */

/* Applies `change` to each string that `load` reads. */
static void each_text(struct tls_config *t, void (*change)(char **text))
{
    char **const texts[] = { &t->cert_file,        &t->key_file,        &t->key_file_pass,
                             &t->client_cert_file, &t->client_key_file, &t->client_key_file_pass,
                             &t->dh_params_file,   &t->ca_cert_file,    &t->ca_cert_dir,
                             &t->protocols,        &t->ciphers,         &t->ciphersuites };
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++)
        change(texts[i]);
}

static void copy_text(char **text)
{
    *text = *text ? mem_strdup(*text) : NULL;
}

static void free_text(char **text)
{
    mem_free(*text);
}

static struct renewal *renewal_new(const struct tls_config *t)
{
    struct renewal *r = mem_zalloc(sizeof(*r));
    r->config = *t;
    each_text(&r->config, copy_text);
    return r;
}

static void renewal_load(void *arg)
{
    struct renewal *r = arg;
    r->fingerprint = fingerprint(&r->config);
    r->result = load(&r->config, &r->sides);
}

static struct renewal *renewal_start(struct node *n, job_fn *done, void *owner)
{
    static struct job_queue queue = { .name = "tls_files" };
    struct renewal *r = renewal_new(&node_options(n)->tls);
    r->owner = owner;
    r->job = job_start(node_io(n), &queue, renewal_load, done, r);
    return r;
}

static void renewal_free(void *arg)
{
    struct renewal *r = arg;
    each_text(&r->config, free_text);
    sides_free(&r->sides);
    mem_free(r);
}

/* Cancels or frees it, and clears the pointer, which may already be NULL. */
static void renewal_drop(struct renewal **r)
{
    if (*r && (*r)->job)
        job_cancel((*r)->job, renewal_free);
    else if (*r)
        renewal_free(*r);
    *r = NULL;
}

static struct sides take_sides(struct renewal *r)
{
    struct sides s = r->sides;
    r->sides = (struct sides){ NULL, NULL };
    return s;
}

/* ---- automatic reload ---- */

static bool is_valid(struct tls_certificate cert, int64_t now)
{
    return cert.begins <= now && now < cert.expires;
}

/* A valid certificate is not replaced by one that peers would refuse. One that is not valid yet is tried again then. */
static bool may_replace(struct certificates *c, const struct tls_side *old, const struct tls_side *fresh)
{
    if (!old || !fresh)
        return true;
    const struct tls_certificate cert = tls_side_certificate(fresh);
    int64_t now = now_s(c);
    if (is_valid(cert, now) || !is_valid(tls_side_certificate(old), now))
        return true;
    c->retry_at = cert.begins > now ? cert.begins : 0;
    log_warning("The TLS files have changed, but the certificate with serial %s %s; still using the previous "
                "certificates",
                cert.serial, c->retry_at ? "is not valid yet" : "has expired");
    return false;
}

static void finish_renewal(void *arg)
{
    struct renewal *r = arg;
    struct certificates *c = r->owner;
    if (r->result < 0) {
        log_warning("The TLS files have changed but cannot be loaded; still using the previous certificates");
    } else if (may_replace(c, c->sides.accepts, r->sides.accepts) && may_replace(c, c->sides.dials, r->sides.dials)) {
        use(c, take_sides(r));
        log_notice("The TLS files were reloaded and apply to new connections");
    }
    renewal_free(r);
    c->renewal = NULL;
}

/* ---- CONFIG SET ---- */

static void describe(const struct tls_config *t, struct buf *b)
{
    const char *texts[] = { t->cert_file,        t->key_file,        t->key_file_pass,
                            t->client_cert_file, t->client_key_file, t->client_key_file_pass,
                            t->dh_params_file,   t->ca_cert_file,    t->ca_cert_dir,
                            t->protocols,        t->ciphers,         t->ciphersuites };
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++)
        (void)buf_append(b, bytes_of(texts[i] ? texts[i] : "", texts[i] ? strlen(texts[i]) + 1 : 1));
    (void)buf_printf(b, "%d %d %d %d %d %d", is_wanted(t), t->replication || t->cluster, t->auth_clients,
                     t->prefer_server_ciphers, t->session_caching, t->session_cache_timeout);
}

/* Returns true if `load` gives the same result for both configurations. */
static bool are_alike(const struct tls_config *t, const struct tls_config *u)
{
    struct buf a = BUF_INIT(BUF_UNLIMITED), b = BUF_INIT(BUF_UNLIMITED);
    describe(t, &a);
    describe(u, &b);
    bool alike = bytes_eq(buf_bytes(&a), buf_bytes(&b));
    buf_done(&a);
    buf_done(&b);
    return alike;
}

struct files_wait {
    struct wait wait;
    struct renewal *renewal;
};

static void on_loaded(void *arg)
{
    struct renewal *r = arg;
    r->job = NULL;
    wait_wake(r->owner);
}

static void on_release(struct wait *w)
{
    renewal_drop(&((struct files_wait *)w)->renewal);
}

static const struct wait_kind for_files = {
    .size = sizeof(struct files_wait), .counted = true, .retries = true, .survives_eof = true, .release = on_release,
};

int certificates_prepare(struct node *n, struct call *call, const char **ret_error)
{
    struct certificates *c = node_certificates(n);
    const struct tls_config *t = &node_options(n)->tls;
    struct files_wait *w = call ? wait_of(call->client, &for_files) : NULL;
    /* The files or other directives may have changed while the client waited. */
    if (w && are_alike(&w->renewal->config, t) && w->renewal->fingerprint == fingerprint(t)) {
        c->prepared = w->renewal;
        w->renewal = NULL;
    } else if (call && is_wanted(t)) {
        w = wait_in_call(call, &for_files);
        renewal_drop(&w->renewal);
        w->renewal = renewal_start(n, on_loaded, w);
        return -EINPROGRESS;
    } else {
        c->prepared = renewal_new(t);
        renewal_load(c->prepared);
    }
    *ret_error = "Unable to update TLS configuration. Check server logs.";
    return c->prepared->result;
}

void certificates_commit(struct node *n)
{
    struct certificates *c = node_certificates(n);
    renewal_drop(&c->renewal); /* it was started with the old directives */
    if (c->prepared->sides.accepts || c->sides.accepts)
        use_as_asked(c, take_sides(c->prepared), c->prepared->fingerprint);
    renewal_drop(&c->prepared);
}

void certificates_abort(struct node *n)
{
    renewal_drop(&node_certificates(n)->prepared);
}

/* ---- lifecycle ---- */

int certificates_new(struct node *node, struct certificates **ret_certificates)
{
    struct sides fresh;
    uint64_t files = fingerprint(&node_options(node)->tls);
    int r = load(&node_options(node)->tls, &fresh);
    if (r < 0) {
        log_warning("Failed to configure TLS. Check logs for more info.");
        return r;
    }
    struct certificates *c = mem_zalloc(sizeof(*c));
    c->node = node;
    if (fresh.accepts)
        use_as_asked(c, fresh, files);
    *ret_certificates = c;
    return 0;
}

void certificates_free(struct certificates *c)
{
    if (!c)
        return;
    renewal_drop(&c->renewal);
    sides_free(&c->sides);
    mem_free(c);
}

void certificates_cron(struct certificates *c)
{
    const struct tls_config *t = &node_options(c->node)->tls;
    usec_t now = io_now_monotonic(node_io(c->node));
    if (!c->sides.accepts || c->renewal)
        return;
    if (now >= c->next_warning)
        warn(c);
    if (t->auto_reload_interval == 0 || now - c->checked_at < t->auto_reload_interval * (usec_t)1000000)
        return;
    c->checked_at = now;
    uint64_t sum = fingerprint(t);
    bool settled = sum == c->seen;
    c->seen = sum;
    bool due = c->retry_at && now_s(c) >= c->retry_at;
    if (!settled || (sum == c->loaded && !due))
        return;
    c->loaded = sum; /* do not retry the same files */
    c->retry_at = 0;
    c->renewal = renewal_start(c->node, finish_renewal, c);
}

/* ---- DOCTOR, INFO ---- */

int64_t certificates_left(const struct certificates *c, int64_t *ret_loaded_at)
{
    if (!c->sides.accepts)
        return INT64_MAX;
    *ret_loaded_at = c->loaded_at;
    return tls_side_certificate(c->sides.accepts).expires - now_s(c);
}

int64_t certificates_early(const struct certificates *c)
{
    int64_t early = certificate_of(c, SERVER).begins - now_s(c);
    return early > 0 ? early : 0;
}

struct certificate_view certificates_at(const struct certificates *c, int i)
{
    static const char *const kinds[CERTIFICATE_KINDS] = { "server", "client", "ca" };
    const struct tls_certificate cert = certificate_of(c, i);
    int64_t left = cert.expires - now_s(c);
    struct certificate_view v = { .kind = kinds[i], .left_s = cert.serial[0] && left > 0 ? left : 0 };
    memcpy(v.serial, cert.serial, sizeof(v.serial));
    return v;
}

static const char *serial_text(const struct certificate_view *v)
{
    return v->serial[0] ? v->serial : "none";
}

void certificates_info(const struct certificates *c, struct stat_out *out)
{
    const struct io_tls_stats io = io_tls_stats(node_io(c->node));
    const struct certificate_view server = certificates_at(c, 0), client = certificates_at(c, 1),
                                  ca = certificates_at(c, 2);
    FIELD("tls_server_cert_serial", TEXT, ONE, "Serial number for incoming connections", serial_text(&server));
    FIELD("tls_server_cert_expires_in_seconds", SEC, ONE, "Time left; 0 if expired or absent", server.left_s);
    FIELD("tls_client_cert_serial", TEXT, ONE, "Serial number for outgoing connections", serial_text(&client));
    FIELD("tls_client_cert_expires_in_seconds", SEC, ONE, "Time left; 0 if expired or absent", client.left_s);
    FIELD("tls_ca_cert_serial", TEXT, ONE, "Serial number of the CA certificate that expires first", serial_text(&ca));
    FIELD("tls_ca_cert_expires_in_seconds", SEC, ONE, "Time left; 0 if expired or absent", ca.left_s);
    FIELD("tls_handshakes", NUM, ONE, "Successful handshakes", io.handshakes);
    FIELD("tls_handshakes_resumed", NUM, ONE, "Handshakes that resumed a session", io.resumed);
    FIELD("tls_handshake_errors", NUM, ONE, "Failed handshakes on incoming connections", io.errors);
    FIELD("tls_errors_other", NUM, ONE, "Failures with no listed cause", io.faults[TLS_FAULT_OTHER]);
    FIELD("tls_errors_no_certificate", NUM, ONE, "The client had no certificate", io.faults[TLS_FAULT_NO_CERTIFICATE]);
    FIELD("tls_errors_bad_certificate", NUM, ONE, "Its certificate was rejected", io.faults[TLS_FAULT_CERTIFICATE]);
    FIELD("tls_errors_refused", NUM, ONE, "The client rejected the server", io.faults[TLS_FAULT_REFUSED]);
    FIELD("tls_errors_version", NUM, ONE, "No common protocol version or cipher", io.faults[TLS_FAULT_VERSION]);
    FIELD("tls_errors_plain", NUM, ONE, "The client did not use TLS", io.faults[TLS_FAULT_NOT_TLS]);
    FIELD("tls_errors_gone", NUM, ONE, "The client disconnected, as port probes do, or took over 10 s", io.gone);
    FIELD("tls_handshakes_waiting", NUM, ONE, "Queued handshakes", io.waiting);
    FIELD("tls_handshake_usec", USEC, ONE, "Total time of handshakes", io.usec);
}
