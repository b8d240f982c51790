/* The TLS state machine, connected in memory to itself and to an ordinary OpenSSL peer. */
#include <criterion/criterion.h>
#include <inttypes.h>
#include <openssl/err.h>
#include <openssl/ssl.h>

#include "common/memory/alloc.h"
#include "common/prng.h"
#include "common/tls/tls.h"

#define AT(name) CERTIFICATES "/" name
#define KB       ((size_t)1024)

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

static struct tls *accepting(const struct tls_rules *rules)
{
    struct tls_side *side = side_of(rules, TLS_ACCEPTS);
    struct tls *t = tls_new(side, TLS_ACCEPTS, false);
    tls_side_free(side); /* connections outlive it */
    return t;
}

static struct tls *dialing(const char *cert_file, const char *key_file)
{
    struct tls_rules rules = plain_rules;
    rules.cert_file = cert_file;
    rules.key_file = key_file;
    struct tls_side *side = side_of(&rules, TLS_DIALS);
    struct tls *t = tls_new(side, TLS_DIALS, false);
    tls_side_free(side);
    return t;
}

/* ---- two machines, whose bytes arrive `cut` at a time ---- */

struct pipe {
    struct tls *to;
    struct buf bytes; /* on their way to it */
};

static enum tls_state shake_some(struct pipe *in, struct buf *out, size_t cut, enum tls_state state)
{
    while (state == TLS_MORE && in->bytes.n) {
        size_t n = cut < in->bytes.n ? cut : in->bytes.n;
        char *piece = mem_dup(in->bytes.p, n); /* what is read behind it shows under valgrind */
        buf_consume(&in->bytes, n);
        tls_feed(in->to, bytes_of(piece, n));
        state = tls_shake(in->to, out);
        mem_free(piece);
    }
    return state;
}

static void join(struct pipe *server, struct pipe *client, size_t cut)
{
    enum tls_state s = TLS_MORE, c = tls_shake(client->to, &server->bytes);
    for (int i = 0; i < 10 && (s != TLS_UP || c != TLS_UP); i++) {
        s = shake_some(server, &client->bytes, cut, s);
        c = shake_some(client, &server->bytes, cut, c);
    }
    cr_assert_eq(s, TLS_UP, "%s", tls_why(server->to));
    cr_assert_eq(c, TLS_UP, "%s", tls_why(client->to));
}

/* All that is on its way, as plaintext. */
static struct buf take_all(struct pipe *in, struct buf *out, size_t cut)
{
    struct buf got = BUF_INIT(BUF_UNLIMITED);
    char to[3000];
    while (in->bytes.n) {
        size_t n = cut < in->bytes.n ? cut : in->bytes.n, k;
        enum tls_state state;
        tls_feed(in->to, bytes_of(in->bytes.p, n));
        do {
            state = tls_take(in->to, to, sizeof(to), &k, out);
            buf_append(&got, bytes_of(to, k));
        } while (state == TLS_UP);
        cr_assert_eq(state, TLS_MORE, "%s", tls_why(in->to));
        buf_consume(&in->bytes, n);
    }
    return got;
}

static struct pipe pipe_to(struct tls *t)
{
    return (struct pipe){ t, BUF_INIT(BUF_UNLIMITED) };
}

static void pipe_done(struct pipe *p)
{
    tls_free(p->to);
    buf_done(&p->bytes);
}

Test(tls, bytes_arrive_however_the_stream_is_cut)
{
    static const size_t cuts[] = { 1, 2, 5, 21, 22, 1000, 16384, 1 << 20 };
    char *text = mem_alloc(40 * KB);
    for (size_t i = 0; i < 40 * KB; i++)
        text[i] = (char)(i * 7 + i / 251);
    for (size_t i = 0; i < sizeof(cuts) / sizeof(*cuts); i++) {
        struct pipe server = pipe_to(accepting(&plain_rules));
        struct pipe client = pipe_to(dialing(AT("client.crt"), AT("client.key")));
        join(&server, &client, cuts[i]);
        static const size_t sizes[] = { 1, 100, 16383, 16384, 16385, 40 * KB };
        for (size_t k = 0; k < sizeof(sizes) / sizeof(*sizes); k++) {
            struct iovec v = { text, sizes[k] };
            cr_assert_eq(tls_seal(client.to, &v, 1, SIZE_MAX, &server.bytes), sizes[k]);
            struct buf got = take_all(&server, &client.bytes, cuts[i]);
            cr_assert(bytes_eq(buf_bytes(&got), bytes_of(text, sizes[k])), "%zu bytes, cut %zu", sizes[k], cuts[i]);
            buf_done(&got);
        }
        pipe_done(&server);
        pipe_done(&client);
    }
    mem_free(text);
}

Test(tls, pieces_of_any_size_are_sealed_in_order)
{
    struct pipe server = pipe_to(accepting(&plain_rules));
    struct pipe client = pipe_to(dialing(AT("client.crt"), AT("client.key")));
    join(&server, &client, 1 << 20);
    (void)take_all(&client, &server.bytes, 1 << 20); /* the ticket */
    struct prng r;
    prng_init(&r, 20);
    char *text = mem_alloc(200 * KB);
    for (size_t i = 0; i < 200 * KB; i++)
        text[i] = (char)prng_u64(&r);
    for (int round = 0; round < 200; round++) {
        struct iovec v[8];
        size_t at = 0;
        for (int i = 0; i < 8; i++) {
            size_t n = prng_below(&r, 4) ? prng_below(&r, 300) : prng_below(&r, 24 * KB);
            v[i] = (struct iovec){ text + at, n };
            at += n;
        }
        size_t most = prng_below(&r, 2) ? SIZE_MAX : 1 + prng_below(&r, 40 * KB), want = at < most ? at : most;
        size_t sealed = want ? tls_seal(server.to, v, 8, most, &client.bytes) : 0;
        cr_assert_eq(sealed, want);
        cr_assert_leq(client.bytes.n, want + (want / (16 * KB) + 2) * 22 + 600, "no more records than needed");
        struct buf got = take_all(&client, &server.bytes, 1 << 20);
        cr_assert(bytes_eq(buf_bytes(&got), bytes_of(text, want)));
        buf_done(&got);
    }
    mem_free(text);
    pipe_done(&server);
    pipe_done(&client);
}

Test(tls, an_end_is_told_and_nothing_follows_it)
{
    struct pipe server = pipe_to(accepting(&plain_rules));
    struct pipe client = pipe_to(dialing(AT("client.crt"), AT("client.key")));
    join(&server, &client, 1 << 20);
    struct iovec v = { (char *)"last", 4 };
    tls_seal(client.to, &v, 1, SIZE_MAX, &server.bytes);
    tls_bye(client.to, &server.bytes);
    cr_assert_eq(tls_seal(client.to, &v, 1, SIZE_MAX, &server.bytes), 0);
    char to[100];
    size_t n;
    tls_feed(server.to, buf_bytes(&server.bytes));
    cr_assert_eq(tls_take(server.to, to, 4, &n, &client.bytes), TLS_UP);
    cr_assert(n == 4 && memcmp(to, "last", 4) == 0);
    cr_assert_eq(tls_take(server.to, to, sizeof(to), &n, &client.bytes), TLS_ENDED);
    cr_assert_eq(n, 0);
    pipe_done(&server);
    pipe_done(&client);
}

Test(tls, a_changed_byte_is_noticed)
{
    struct pipe server = pipe_to(accepting(&plain_rules));
    struct pipe client = pipe_to(dialing(AT("client.crt"), AT("client.key")));
    join(&server, &client, 1 << 20);
    struct iovec v = { (char *)"value", 5 };
    tls_seal(client.to, &v, 1, SIZE_MAX, &server.bytes);
    server.bytes.p[server.bytes.n - 1] ^= 1;
    char to[100];
    size_t n;
    tls_feed(server.to, buf_bytes(&server.bytes));
    cr_assert_eq(tls_take(server.to, to, sizeof(to), &n, &client.bytes), TLS_FAILED);
    cr_assert_eq(n, 0);
    cr_expect(strstr(tls_why(server.to), "bad record mac"), "%s", tls_why(server.to));
    pipe_done(&server);
    pipe_done(&client);
}

/* ---- OpenSSL as a client ---- */

struct client {
    SSL_CTX *ctx;
    SSL *ssl;
    BIO *in, *out; /* of the client */
};

static int keep_session(SSL *ssl, SSL_SESSION *s)
{
    SSL_SESSION **keep = SSL_CTX_get_app_data(SSL_get_SSL_CTX(ssl));
    if (!keep)
        return 0;
    SSL_SESSION_free(*keep);
    *keep = s;
    return 1;
}

/* cert NULL: it has none. */
static struct client client_new(const char *cert, const char *key, int version, SSL_SESSION **session)
{
    struct client c = { .ctx = SSL_CTX_new(TLS_client_method()) };
    SSL_CTX_set_max_proto_version(c.ctx, version);
    if (version < TLS1_2_VERSION) {
        SSL_CTX_set_min_proto_version(c.ctx, version);
        SSL_CTX_set_cipher_list(c.ctx, "ALL:@SECLEVEL=0");
    }
    if (cert) {
        cr_assert_eq(SSL_CTX_use_certificate_file(c.ctx, cert, SSL_FILETYPE_PEM), 1);
        cr_assert_eq(SSL_CTX_use_PrivateKey_file(c.ctx, key, SSL_FILETYPE_PEM), 1);
    }
    SSL_CTX_set_app_data(c.ctx, session);
    SSL_CTX_set_session_cache_mode(c.ctx, SSL_SESS_CACHE_CLIENT | SSL_SESS_CACHE_NO_INTERNAL);
    SSL_CTX_sess_set_new_cb(c.ctx, keep_session);
    c.ssl = SSL_new(c.ctx);
    c.in = BIO_new(BIO_s_mem());
    c.out = BIO_new(BIO_s_mem());
    SSL_set_bio(c.ssl, c.in, c.out);
    SSL_set_connect_state(c.ssl);
    if (session && *session)
        SSL_set_session(c.ssl, *session);
    return c;
}

static void client_free(struct client *c)
{
    SSL_set_shutdown(c->ssl, SSL_SENT_SHUTDOWN | SSL_RECEIVED_SHUTDOWN); /* else its session is spoilt */
    SSL_free(c->ssl);
    SSL_CTX_free(c->ctx);
}

static struct bytes client_said(struct client *c)
{
    char *p;
    long n = BIO_get_mem_data(c->out, &p);
    return bytes_of(p, (size_t)n);
}

static void client_hears(struct client *c, struct buf *b)
{
    BIO_write(c->in, b->p, (int)b->n);
    buf_clear(b);
}

/* The state of the server in the end. */
static enum tls_state meet(struct tls *t, struct client *c)
{
    struct buf out = BUF_INIT(BUF_UNLIMITED);
    enum tls_state state = TLS_MORE;
    for (int i = 0; i < 5 && state == TLS_MORE; i++) {
        SSL_do_handshake(c->ssl);
        tls_feed(t, client_said(c));
        state = tls_shake(t, &out);
        (void)BIO_reset(c->out);
        client_hears(c, &out);
    }
    char none[10];
    if (state == TLS_UP)
        (void)SSL_read(c->ssl, none, sizeof(none)); /* takes the tickets */
    buf_done(&out);
    ERR_clear_error();
    return state;
}

static const struct {
    const char *cert, *key;
    int version;
    enum tls_ask asks;
    const char *why; /* "": it gets in */
} clients[] = {
    { AT("client.crt"), AT("client.key"), TLS1_3_VERSION, TLS_ASK_YES, "" },
    { AT("client.crt"), AT("client.key"), TLS1_2_VERSION, TLS_ASK_YES, "" },
    { AT("rsa.crt"), AT("rsa.key"), TLS1_3_VERSION, TLS_ASK_YES, "" },
    { AT("only-client.crt"), AT("only-client.key"), TLS1_3_VERSION, TLS_ASK_YES, "" },
    { AT("only-server.crt"), AT("only-server.key"), TLS1_3_VERSION, TLS_ASK_YES,
      "error:0A000086:SSL routines::certificate verify failed" },
    { AT("expired.crt"), AT("expired.key"), TLS1_3_VERSION, TLS_ASK_YES,
      "error:0A000086:SSL routines::certificate verify failed" },
    { AT("future.crt"), AT("future.key"), TLS1_3_VERSION, TLS_ASK_YES,
      "error:0A000086:SSL routines::certificate verify failed" },
    { AT("other-client.crt"), AT("other-client.key"), TLS1_3_VERSION, TLS_ASK_YES,
      "error:0A000086:SSL routines::certificate verify failed" },
    { AT("other-client.crt"), AT("other-client.key"), TLS1_3_VERSION, TLS_ASK_OPTIONAL,
      "error:0A000086:SSL routines::certificate verify failed" },
    { AT("other-client.crt"), AT("other-client.key"), TLS1_3_VERSION, TLS_ASK_NO, "" },
    { NULL, NULL, TLS1_3_VERSION, TLS_ASK_YES, "error:0A0000C7:SSL routines::peer did not return a certificate" },
    { NULL, NULL, TLS1_3_VERSION, TLS_ASK_OPTIONAL, "" },
    { NULL, NULL, TLS1_3_VERSION, TLS_ASK_NO, "" },
    { NULL, NULL, TLS1_1_VERSION, TLS_ASK_NO, "error:0A000102:SSL routines::unsupported protocol" },
    { NULL, NULL, TLS1_VERSION, TLS_ASK_NO, "error:0A000102:SSL routines::unsupported protocol" },
};

Test(tls, who_gets_in_and_why_not)
{
    for (size_t i = 0; i < sizeof(clients) / sizeof(*clients); i++) {
        struct tls_rules rules = plain_rules;
        rules.asks = clients[i].asks;
        struct tls *t = accepting(&rules);
        struct client c = client_new(clients[i].cert, clients[i].key, clients[i].version, NULL);
        enum tls_state state = meet(t, &c);
        cr_expect_str_eq(tls_why(t), clients[i].why, "client %zu: %s", i, tls_why(t));
        cr_expect_eq(state, clients[i].why[0] ? TLS_FAILED : TLS_UP, "client %zu", i);
        tls_free(t);
        client_free(&c);
    }
}

Test(tls, bytes_that_are_no_tls_fail)
{
    static const struct {
        const char *text, *why;
    } cases[] = { { "PING\r\n", "error:0A00010B:SSL routines::wrong version number" },
                  { "*1\r\n$4\r\nPING\r\n", "error:0A00010B:SSL routines::wrong version number" },
                  { "GET / HTTP/1.1\r\n\r\n", "error:0A00009C:SSL routines::http request" } };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        struct tls *t = accepting(&plain_rules);
        struct buf out = BUF_INIT(BUF_UNLIMITED);
        tls_feed(t, bytes_of_str(cases[i].text));
        cr_expect_eq(tls_shake(t, &out), TLS_FAILED);
        cr_expect_str_eq(tls_why(t), cases[i].why);
        cr_expect_eq(tls_shake(t, &out), TLS_FAILED, "it stays so");
        tls_free(t);
        buf_done(&out);
    }
}

static bool has_name(const struct tls *t, enum tls_field field, int i, const char *want)
{
    struct buf name = BUF_INIT(BUF_UNLIMITED);
    bool same = tls_identity(t, field, i, &name) == (want != NULL) && (!want || !strcmp(buf_cstr(&name), want));
    buf_done(&name);
    return same;
}

/* The next connection of a client that has a session, or gets one. */
static bool resumes(const struct tls_side *side, int version, SSL_SESSION **session)
{
    struct tls *t = tls_new(side, TLS_ACCEPTS, false);
    struct client c = client_new(AT("client.crt"), AT("client.key"), version, session);
    cr_assert_eq(meet(t, &c), TLS_UP, "%s", tls_why(t));
    bool resumed = tls_resumed(t);
    cr_expect(has_name(t, TLS_COMMON_NAME, 0, "client"), "also in a session that goes on");
    cr_expect(has_name(t, TLS_COMMON_NAME, 1, NULL));
    cr_expect(has_name(t, TLS_URI, 0, "spiffe://test/client"));
    cr_expect(has_name(t, TLS_URI, 1, NULL));
    tls_free(t);
    client_free(&c);
    return resumed;
}

/* mem_used() would not do: Criterion's libraries may have begun with OpenSSL before us, and with another allocator. */
static int64_t allocated(void)
{
    int64_t all = 0, freed = 0;
    if (mem_ctl_number("thread.allocated", NULL, &all) < 0 || mem_ctl_number("thread.deallocated", NULL, &freed) < 0)
        cr_skip_test("only jemalloc counts what a thread has");
    return all - freed;
}

struct offer {
    const char *cert, *key, *authority; /* which the client sends along, or NULL */
    const char *group, *ciphers;
};

/* Bytes that a connection has after its handshake with such a client. */
static int64_t memory_after(const struct tls_side *side, const struct offer *o)
{
    struct client c = client_new(o->cert, o->key, TLS1_3_VERSION, NULL);
    cr_assert_eq(SSL_CTX_load_verify_locations(c.ctx, o->authority, AT("")), 1);
    cr_assert_eq(SSL_set1_groups_list(c.ssl, o->group), 1);
    cr_assert_eq(SSL_set_cipher_list(c.ssl, o->ciphers), 1);
    struct tls *t = tls_new(side, TLS_ACCEPTS, false);
    cr_assert_eq(meet(t, &c), TLS_UP, "%s", tls_why(t));
    client_free(&c);
    int64_t with = allocated();
    tls_free(t);
    return with - allocated();
}

Test(tls, what_only_the_handshake_needs_is_freed_after_it)
{
    static const struct offer few = { AT("client.crt"), AT("client.key"), NULL, "X25519",
                                      "ECDHE-ECDSA-AES256-GCM-SHA384" };
    static const struct offer more[] = {
        { AT("client.crt"), AT("client.key"), NULL, "P-521", "ECDHE-ECDSA-AES256-GCM-SHA384" },
        { AT("client.crt"), AT("client.key"), NULL, "X25519", "ALL:@SECLEVEL=0" },
        { AT("client.crt"), AT("client.key"), AT("ca.crt"), "X25519", "ECDHE-ECDSA-AES256-GCM-SHA384" },
    };
    static const struct offer no_certificate = { NULL, NULL, NULL, "X25519", "ECDHE-ECDSA-AES256-GCM-SHA384" };
    struct tls_rules rules = plain_rules;
    rules.asks = TLS_ASK_OPTIONAL;
    struct tls_side *side = side_of(&rules, TLS_ACCEPTS);
    for (size_t i = 0; i < sizeof(more) / sizeof(*more); i++) {
        (void)memory_after(side, &more[i]); /* what OpenSSL keeps for all connections */
        int64_t small = memory_after(side, &few), large = memory_after(side, &more[i]);
        cr_expect_gt(small, 1000);
        cr_expect_leq(large, small + 500, "offer %zu: %" PRId64 " bytes instead of %" PRId64, i, large, small);
    }
    int64_t certificate = memory_after(side, &few) - memory_after(side, &no_certificate);
    cr_expect(certificate > 0 && certificate < 3600, "%" PRId64 " bytes: more than names", certificate);
    tls_side_free(side);
}

/* A session of a server that trusts `ca.crt` goes on in one that trusts `ca_file`. */
static bool trust_is_inherited(const char *ca_file)
{
    struct tls_rules rules = plain_rules;
    rules.ca_file = ca_file;
    struct tls_side *old = side_of(&plain_rules, TLS_ACCEPTS), *next = side_of(&rules, TLS_ACCEPTS);
    SSL_SESSION *session = NULL;
    (void)resumes(old, TLS1_3_VERSION, &session);
    tls_side_inherit(next, old);
    bool resumed = resumes(next, TLS1_3_VERSION, &session);
    SSL_SESSION_free(session);
    tls_side_free(old);
    tls_side_free(next);
    return resumed;
}

Test(tls, sessions_go_on_until_trust_changes)
{
    for (int version = TLS1_2_VERSION; version <= TLS1_3_VERSION; version++) {
        struct tls_side *side = side_of(&plain_rules, TLS_ACCEPTS), *next = side_of(&plain_rules, TLS_ACCEPTS);
        struct tls_rules never = plain_rules;
        never.resumes = false;
        struct tls_side *without = side_of(&never, TLS_ACCEPTS);
        SSL_SESSION *session = NULL;
        cr_expect(!resumes(side, version, &session), "the first time");
        cr_assert(session, "a ticket came");
        cr_expect(resumes(side, version, &session));
        cr_expect(!resumes(next, version, &session), "its keys are others");
        tls_side_inherit(side, next);
        cr_expect(resumes(side, version, &session));
        struct tls_rules other = plain_rules;
        other.asks = TLS_ASK_OPTIONAL;
        struct tls_side *asks_less = side_of(&other, TLS_ACCEPTS);
        tls_side_inherit(asks_less, side);
        cr_expect(!resumes(asks_less, version, &session), "it asks for other certificates");
        tls_side_free(asks_less);
        cr_expect(!trust_is_inherited(AT("two.crt")));
        cr_expect(trust_is_inherited(AT("ca.crt")));
        SSL_SESSION_free(session);
        session = NULL;
        cr_expect(!resumes(without, version, &session));
        cr_expect(!session || !resumes(without, version, &session), "tls-session-caching no");
        SSL_SESSION_free(session);
        tls_side_free(side);
        tls_side_free(next);
        tls_side_free(without);
    }
}

Test(tls, requests_for_new_keys_have_an_end)
{
    struct tls *t = accepting(&plain_rules);
    struct client c = client_new(AT("client.crt"), AT("client.key"), TLS1_3_VERSION, NULL);
    struct buf out = BUF_INIT(BUF_UNLIMITED);
    cr_assert_eq(meet(t, &c), TLS_UP);
    enum tls_state state = TLS_MORE;
    int asked = 0;
    char to[100];
    size_t n;
    for (; asked < 10000 && state != TLS_FAILED; asked++) {
        SSL_key_update(c.ssl, SSL_KEY_UPDATE_REQUESTED);
        SSL_do_handshake(c.ssl);
        SSL_write(c.ssl, "x", 1);
        tls_feed(t, client_said(&c));
        state = tls_take(t, to, sizeof(to), &n, &out);
        cr_assert(state == TLS_FAILED || (n == 1 && to[0] == 'x'));
        (void)BIO_reset(c.out);
        if (asked < 100) { /* one that reads goes on */
            client_hears(&c, &out);
            struct iovec v = { (char *)"y", 1 };
            cr_assert_eq(tls_seal(t, &v, 1, SIZE_MAX, &out), 1);
            client_hears(&c, &out);
            cr_assert_eq(SSL_read(c.ssl, to, 1), 1, "after %d new keys", asked);
        }
    }
    cr_expect_eq(state, TLS_FAILED);
    cr_expect(asked > 1000 && asked < 10000, "%d", asked);
    cr_expect_leq(out.n, 66 * KB);
    tls_free(t);
    client_free(&c);
    buf_done(&out);
}

Test(tls, new_keys_without_data_have_an_end)
{
    struct tls *t = accepting(&plain_rules);
    struct client c = client_new(AT("client.crt"), AT("client.key"), TLS1_3_VERSION, NULL);
    struct buf out = BUF_INIT(BUF_UNLIMITED);
    cr_assert_eq(meet(t, &c), TLS_UP);
    enum tls_state state = TLS_MORE;
    int keys = 0;
    for (; keys < 5000 && state == TLS_MORE; keys++) {
        SSL_key_update(c.ssl, SSL_KEY_UPDATE_NOT_REQUESTED);
        SSL_do_handshake(c.ssl);
        if (keys == 500)
            SSL_write(c.ssl, "x", 1);
        char to[10];
        size_t n;
        tls_feed(t, client_said(&c));
        state = tls_take(t, to, sizeof(to), &n, &out);
        cr_expect_eq(n, keys == 500);
        (void)BIO_reset(c.out);
    }
    cr_expect_eq(state, TLS_FAILED);
    cr_expect(keys > 1500 && keys < 2000, "%d", keys);
    cr_expect_str_eq(tls_why(t), "too many TLS key updates without application data");
    tls_free(t);
    client_free(&c);
    buf_done(&out);
}

/* The answer is an alert, and the connection serves on. */
Test(tls, a_second_handshake_is_refused)
{
    struct tls *t = accepting(&plain_rules);
    struct client c = client_new(AT("client.crt"), AT("client.key"), TLS1_2_VERSION, NULL);
    struct buf out = BUF_INIT(BUF_UNLIMITED);
    cr_assert_eq(meet(t, &c), TLS_UP);
    cr_assert_eq(SSL_renegotiate(c.ssl), 1);
    (void)SSL_do_handshake(c.ssl);
    cr_assert_gt(client_said(&c).n, 0);
    char to[10];
    size_t n;
    tls_feed(t, client_said(&c));
    cr_expect_eq(tls_take(t, to, sizeof(to), &n, &out), TLS_MORE, "%s", tls_why(t));
    cr_expect_eq(n, 0);
    client_hears(&c, &out);
    ERR_clear_error();
    cr_expect_leq(SSL_do_handshake(c.ssl), 0);
    cr_expect_eq(ERR_GET_REASON(ERR_peek_error()), SSL_R_NO_RENEGOTIATION);
    ERR_clear_error();
    tls_free(t);
    client_free(&c);
    buf_done(&out);
}

/* The cluster bus requires a certificate and shares its ticket keys with the client port, which may require none. */
Test(tls, a_resumed_session_cannot_skip_a_required_certificate)
{
    for (int version = TLS1_2_VERSION; version <= TLS1_3_VERSION; version++) {
        for (enum tls_ask asks = TLS_ASK_NO; asks <= TLS_ASK_OPTIONAL; asks += TLS_ASK_OPTIONAL) {
            struct tls_rules rules = plain_rules;
            rules.asks = asks;
            struct tls_side *side = side_of(&rules, TLS_ACCEPTS);
            SSL_SESSION *session = NULL;
            for (int i = 0; i < 3; i++) { /* get a ticket, use it, then try it where a certificate is required */
                bool required = i == 2;
                struct tls *t = tls_new(side, TLS_ACCEPTS, required);
                struct client c = client_new(NULL, NULL, version, &session);
                cr_expect_eq(meet(t, &c), required ? TLS_FAILED : TLS_UP, "version %x, connection %d", version, i);
                cr_expect_eq(tls_resumed(t), i == 1);
                cr_expect(!required || tls_fault(t) == TLS_FAULT_NO_CERTIFICATE, "%s", tls_why(t));
                tls_free(t);
                client_free(&c);
            }
            SSL_SESSION_free(session);
            tls_side_free(side);
        }
    }
}
