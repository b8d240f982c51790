/* See remote.h. */
#include "tools/client/remote.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>

#include "common/assert.h"
#include "common/clock.h"
#include "common/crc64.h"
#include "common/memory/alloc.h"
#include "common/proof.h"
#include "common/num.h"
#include "common/reserve_request.h"

enum { POLL_MS = 100, RETRIED_BYTES_MAX = 65536 };

static double now(void)
{
    return (double)clock_monotonic_us() / 1e6;
}

__attribute__((format(printf, 3, 4))) static void fail(struct remote *c, enum fault_kind kind, const char *format, ...)
{
    if (c->fault.kind)
        return;
    c->fault.kind = kind;
    int used = snprintf(c->fault.text, sizeof(c->fault.text), "%s: ", c->address);
    va_list args;
    va_start(args, format);
    (void)vsnprintf(c->fault.text + used, sizeof(c->fault.text) - (size_t)used, format, args);
    va_end(args);
}

/* In TLS 1.3, a server rejects a client's certificate only after the client has finished its handshake. */
static void fail_transfer(struct remote *c, int error)
{
    const char *why = error == -EPROTO && c->wire.tls ? tls_why(c->wire.tls) : "";
    if (why[0] && !c->answered)
        fail(c, FAULT_DENIED, "TLS handshake: %s%s", why,
             strstr(why, "certificate required") ? "; give one with --cert and --key" : "");
    else
        fail(c, FAULT_CLOSED, "%s: %s", c->wire.shaking ? "TLS handshake" : "lost the connection",
             why[0] ? why : (error == -ECONNRESET ? "the server closed it" : strerror(-error)));
}

/* ---- Connecting ---- */

/* The socket is left in blocking mode for callers that take over the wire. */
static int start_connecting(struct remote *c, const struct sockaddr *address, socklen_t size)
{
    wire_close(&c->wire);
    c->active_at = now();
    int fd = c->wire.fd = socket(address->sa_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0 || (connect(fd, address, size) < 0 && errno != EINPROGRESS))
        return errno;
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){ 1 }, sizeof(int));
    (void)fcntl(fd, F_SETFL, 0);
    return 0;
}

/* IPv4 comes first, because the address that reaches a new node becomes its address in the cluster. */
static const struct addrinfo *nth_address(const struct addrinfo *list, int n)
{
    for (int ipv4 = 1; ipv4 >= 0; ipv4--)
        for (const struct addrinfo *a = list; a; a = a->ai_next)
            if ((a->ai_family == AF_INET) == ipv4 && n-- == 0)
                return a;
    return NULL;
}

static void try_next_address(struct remote *c, int error)
{
    for (const struct addrinfo *a; error && (a = nth_address(c->addresses, c->tried++));) {
        (void)getnameinfo(a->ai_addr, a->ai_addrlen, c->ip, sizeof(c->ip), NULL, 0, NI_NUMERICHOST);
        error = start_connecting(c, a->ai_addr, a->ai_addrlen);
    }
    if (error == ETIMEDOUT)
        fail(c, FAULT_TIMEOUT, "timed out after %g s while connecting", c->timeout);
    else if (error)
        fail(c, FAULT_CLOSED, "%s", strerror(error));
}

static void dial(struct remote *c, const char *host)
{
    if (!c->port) {
        struct sockaddr_un a = { .sun_family = AF_UNIX };
        bool fits = snprintf(a.sun_path, sizeof(a.sun_path), "%s", host) < (int)sizeof(a.sun_path);
        try_next_address(c, fits ? start_connecting(c, (struct sockaddr *)&a, sizeof(a)) : ENAMETOOLONG);
        return;
    }
    char port[12];
    (void)snprintf(port, sizeof(port), "%d", c->port);
    int error = getaddrinfo(host, port, &(struct addrinfo){ .ai_socktype = SOCK_STREAM }, &c->addresses);
    if (error)
        fail(c, FAULT_CLOSED, "%s", gai_strerror(error));
    else
        try_next_address(c, EHOSTUNREACH);
}

static uint64_t files_version(const struct connection_options *o)
{
    const char *const paths[] = { o->cert, o->key, o->cacert, o->cacertdir };
    uint64_t version = 0;
    for (size_t i = 0; i < sizeof(paths) / sizeof(*paths); i++) {
        struct stat st = { 0 };
        if (paths[i])
            (void)stat(paths[i], &st);
        const int64_t facts[] = { (int64_t)st.st_ino, st.st_size, st.st_ctim.tv_sec, st.st_ctim.tv_nsec };
        version = crc64(version, bytes_of(facts, sizeof(facts)));
    }
    return version | 1;
}

/* A tool can run for longer than a certificate is valid. During a renewal, the certificate and the key can be from
 * different pairs, so the old ones stay in use until the new ones load. */
static bool load_tls(struct dialer *d, struct buf *ret_why)
{
    if (!d->options || !d->options->tls || (d->side && !d->files_version))
        return true;
    uint64_t version = files_version(d->options);
    struct tls_side *side;
    if (d->side && version == d->files_version)
        return true;
    if (connection_load_tls(d->options, &side, ret_why) < 0)
        return d->side != NULL;
    tls_side_free(d->side);
    d->side = side;
    d->files_version = version;
    return true;
}

#define EACH_NAME(c, name)                                                                                             \
    for (const char *(name) = (c)->names.p; (name) && (name) < (c)->names.p + (c)->names.n; (name) += strlen(name) + 1)

void remote_accept_name(struct remote *c, const char *name)
{
    if (!name || !name[0])
        return;
    EACH_NAME(c, known)
        if (strcmp(known, name) == 0)
            return;
    (void)buf_append(&c->names, bytes_of(name, strlen(name) + 1));
}

/* A server with several certificates chooses by the SNI. An IP address is not allowed there. */
static const char *first_host_name(const struct remote *c)
{
    struct in6_addr address;
    EACH_NAME(c, name)
        if (inet_pton(AF_INET, name, &address) != 1 && inet_pton(AF_INET6, name, &address) != 1)
            return name;
    return NULL;
}

static void start_tls(struct remote *c)
{
    const struct connection_options *o = c->dialer.options;
    remote_accept_name(c, o->sni);
    if (o->address_given || !c->names.n)
        remote_accept_name(c, o->given_host[0] ? o->given_host : o->host);
    bool sends_name = !o->sni && tls_side_needs_name(c->dialer.side);
    wire_secure(&c->wire, c->dialer.side, sends_name ? first_host_name(c) : o->sni);
}

static bool check_name(struct remote *c)
{
    if (!c->dialer.side || !tls_side_needs_name(c->dialer.side))
        return true;
    EACH_NAME(c, name)
        if (tls_is_issued_to(c->wire.tls, name))
            return true;
    struct buf names = BUF_INIT(BUF_UNLIMITED);
    EACH_NAME(c, name)
        (void)buf_printf(&names, "%s%s", names.n ? " or " : "", name);
    fail(c, FAULT_DENIED, "TLS handshake: the certificate is not for %s; give the server's name with %s",
         buf_cstr(&names), c->dialer.options->is_source ? "--source-sni" : "--sni");
    buf_done(&names);
    return false;
}

struct remote *remote_open(struct dialer *d, const char *host, int port, double timeout)
{
    struct remote *c = mem_zalloc(sizeof(*c));
    c->port = port;
    c->timeout = timeout;
    c->wire.fd = -1;
    c->out = c->in = c->sent = c->names = BUF_INIT(BUF_UNLIMITED);
    remote_accept_name(c, port ? host : NULL);
    c->may_retry = !d->avoids_reserve;
    (void)snprintf(c->address, sizeof(c->address), port ? "%s:%d" : "%s", host, port);
    struct buf why = BUF_INIT(BUF_UNLIMITED);
    if (!load_tls(d, &why))
        fail(c, FAULT_DENIED, "%s", buf_cstr(&why));
    else
        dial(c, host);
    buf_done(&why);
    c->dialer = *d;
    c->dialer.side = d->side ? tls_side_ref(d->side) : NULL;
    return c;
}

void remote_close(struct remote *c)
{
    if (!c)
        return;
    wire_close(&c->wire);
    tls_side_free(c->dialer.side);
    if (c->addresses)
        freeaddrinfo(c->addresses);
    buf_done(&c->out);
    buf_done(&c->in);
    buf_done(&c->sent);
    buf_done(&c->names);
    mem_free(c->proof);
    mem_free(c);
}

/* ---- Commands ---- */

static void put_header(struct buf *b, char kind, size_t n)
{
    (void)buf_reserve(b, NUM_I64_MAX + 3);
    b->p[b->n++] = kind;
    b->n += num_format_i64(b->p + b->n, (int64_t)n);
    b->p[b->n++] = '\r';
    b->p[b->n++] = '\n';
}

void remote_encode_count(struct buf *b, size_t words)
{
    put_header(b, '*', words);
}

size_t remote_encode_word(struct buf *b, struct bytes word)
{
    put_header(b, '$', word.n);
    size_t start = b->n;
    (void)buf_append(b, word);
    (void)buf_append(b, bytes_of("\r\n", 2));
    return start;
}

static void encode(struct buf *b, size_t n, const struct bytes *words)
{
    remote_encode_count(b, n);
    for (size_t i = 0; i < n; i++)
        (void)remote_encode_word(b, words[i]);
}

void remote_send_words(struct remote *c, size_t n, const struct bytes *words)
{
    if (c)
        encode(&c->out, n, words);
}

void remote_write(struct remote *c, struct bytes encoded)
{
    if (c)
        (void)buf_append(&c->out, encoded);
}

void remote_vsend(struct remote *c, const char *format, va_list args)
{
    if (!c)
        return;
    size_t words = 0;
    for (const char *at = format; *at; at++)
        words += *at != ' ' && (at[1] == ' ' || !at[1]);
    remote_encode_count(&c->out, words);
    struct buf word = BUF_INIT(BUF_UNLIMITED);
    for (const char *at = format; *at; at++) {
        if (*at == ' ')
            continue;
        if (*at != '%') {
            (void)buf_append_char(&word, *at);
        } else if (*++at == 's') {
            (void)buf_append_str(&word, va_arg(args, const char *));
        } else if (*at == 'b') {
            const char *start = va_arg(args, const char *);
            (void)buf_append(&word, bytes_of(start, va_arg(args, size_t)));
        } else if (*at == 'd') {
            (void)buf_printf(&word, "%d", va_arg(args, int));
        } else {
            ASSERT(strncmp(at, "lld", 3) == 0);
            (void)buf_printf(&word, "%lld", va_arg(args, long long));
            at += 2;
        }
        if (at[1] == ' ' || !at[1]) {
            (void)remote_encode_word(&c->out, buf_bytes(&word));
            buf_clear(&word);
        }
    }
    buf_done(&word);
}

void remote_send(struct remote *c, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    remote_vsend(c, format, args);
    va_end(args);
}

void remote_flush(struct remote *c)
{
    if (!c || c->fault.kind || c->state == REMOTE_CONNECTING)
        return;
    int error = 0;
    if (c->state == REMOTE_READY && c->out.n) {
        error = wire_put(&c->wire, buf_bytes(&c->out));
        c->may_retry &= c->sent.n + c->out.n <= RETRIED_BYTES_MAX;
        if (c->may_retry)
            (void)buf_append(&c->sent, buf_bytes(&c->out));
        buf_clear(&c->out);
        c->active_at = now();
    }
    if (error || (error = wire_flush(&c->wire))) {
        int cause = wire_get(&c->wire, &c->in); /* The server may have said why it has closed the connection. */
        fail_transfer(c, cause ? cause : error);
    }
}

/* ---- Replies ---- */

static bool has_reply(struct remote *c)
{
    if (c->taken == c->in.n)
        return false;
    enum resp_read_status status = reply_scan(&c->scan, bytes_of(c->in.p + c->taken, c->in.n - c->taken));
    if (status == RESP_READ_ERROR)
        fail(c, FAULT_CLOSED, "invalid reply: this is not the Redis protocol");
    return status == RESP_READ_TOKEN;
}

static struct bytes take(struct remote *c)
{
    struct bytes whole = bytes_of(c->in.p + c->taken, c->scan.size);
    c->taken += whole.n;
    c->scan = (struct reply_scan){ 0 };
    return whole;
}

bool remote_take(struct remote *c, struct bytes *ret_whole)
{
    if (c->state != REMOTE_READY || !has_reply(c))
        return false;
    *ret_whole = take(c);
    return true;
}

size_t remote_take_input(struct remote *c, struct buf *to)
{
    size_t n = c->in.n - c->taken;
    if (n)
        (void)buf_append(to, bytes_of(c->in.p + c->taken, n));
    c->in.n = c->taken = 0;
    c->scan = (struct reply_scan){ 0 };
    return n;
}

/* ---- Logging in ---- */

static void put_before_queue(struct remote *c, struct buf *take_command)
{
    int error = take_command->n ? wire_put(&c->wire, buf_bytes(take_command)) : 0;
    if (error)
        fail_transfer(c, error);
    buf_done(take_command);
}

static void send_before_queue(struct remote *c, size_t n, const struct bytes *words)
{
    struct buf command = BUF_INIT(BUF_UNLIMITED);
    encode(&command, n, words);
    put_before_queue(c, &command);
}

static void start_proof(struct remote *c, const struct secret_set *secrets)
{
    c->state = REMOTE_LOGGING_IN;
    c->proof = mem_alloc(sizeof(*c->proof));
    *c->proof = (struct proof_dialer){
        .secrets = *secrets,
        .claim = { PROOF_OPERATOR, "ouro-slots", PROOF_UNKNOWN, PROOF_UNKNOWN, PROOF_UNKNOWN },
    };
    clock_random(c->proof->nonces.dialer, PROOF_NONCE_BYTES);
    struct buf request = BUF_INIT(BUF_UNLIMITED);
    proof_dialer_begin(&request);
    put_before_queue(c, &request);
}

static void continue_proof(struct remote *c)
{
    struct bytes reply = take(c);
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    enum proof_status status = proof_dialer_read(c->proof, &reply, &text);
    if (status == PROOF_MORE) {
        put_before_queue(c, &text);
    } else if (status == PROOF_PROVEN) {
        c->state = REMOTE_READY;
    } else if (reserve_is_refusal(bytes_of_str(c->proof->refusal))) {
        c->fault = fault_of_error(c->address, bytes_of_str(c->proof->refusal));
    } else {
        (void)buf_printf(&text, "WRONGPASS the login with the cluster secret has failed: %s", c->proof->refusal);
        c->fault = fault_of_error(c->address, buf_bytes(&text));
        c->fault.kind = FAULT_DENIED;
    }
    buf_done(&text);
}

static void start_login(struct remote *c)
{
    const struct connection_options *o = c->dialer.options;
    if (o && o->secrets) {
        start_proof(c, o->secrets);
        return;
    }
    if (c->is_retry) {
        struct buf request = BUF_INIT(BUF_UNLIMITED);
        (void)buf_append_str(&request, RESERVE_REQUEST);
        put_before_queue(c, &request);
    }
    c->state = o && o->password ? REMOTE_LOGGING_IN : REMOTE_READY;
    if (c->state == REMOTE_READY)
        return;
    struct bytes password = bytes_of_str(o->password), user = o->user ? bytes_of_str(o->user) : password;
    send_before_queue(c, o->user ? 3 : 2, (struct bytes[]){ bytes_of_str("AUTH"), user, password });
}

/* A password may contain any byte, so one that comes from a file with Windows line endings is not corrected. */
static void explain_line_ending(struct remote *c)
{
    struct bytes password = bytes_of_str(c->dialer.options->password);
    size_t used = strlen(c->login_fault.text);
    if (password.n && (password.p[password.n - 1] == '\r' || password.p[password.n - 1] == '\n'))
        (void)snprintf(c->login_fault.text + used, sizeof(c->login_fault.text) - used,
                       " (The password ends with a line break. Check the line endings of its file.)");
}

/* Takes the reply to AUTH, or to the PING that shows whether the server needs a login at all. */
static void continue_login(struct remote *c)
{
    struct resp_token t;
    (void)resp_read_own(take(c), &t);
    if (t.kind != '-') {
        c->state = REMOTE_READY;
        return;
    }
    if (reserve_is_refusal(t.text)) {
        c->fault = fault_of_error(c->address, t.text);
        return;
    }
    if (!c->login_fault.kind) {
        c->login_fault = fault_of_error(c->address, t.text);
        c->login_fault.kind = FAULT_DENIED;
        explain_line_ending(c);
        if (c->dialer.allows_anonymous && !c->fault.kind) {
            send_before_queue(c, 1, (struct bytes[]){ bytes_of_str("PING") });
            return;
        }
    }
    c->fault = c->login_fault;
}

/* ---- Waiting ---- */

static void finish_connecting(struct remote *c)
{
    int error = 0;
    (void)getsockopt(c->wire.fd, SOL_SOCKET, SO_ERROR, &error, &(socklen_t){ sizeof(error) });
    if (error) {
        try_next_address(c, error);
        return;
    }
    c->state = REMOTE_SECURING;
    if (c->dialer.side)
        start_tls(c);
}

static void receive(struct remote *c)
{
    if (c->taken)
        buf_consume(&c->in, c->taken);
    c->taken = 0;
    int error = wire_get(&c->wire, &c->in);
    c->answered |= c->in.n > 0;
    if (error)
        fail_transfer(c, error);
}

/* A server at maxclients has run nothing, so the commands can be sent again. The first attempt does not ask for the
 * reserve, because a proxy might not accept that request. */
static void retry_in_reserve(struct remote *c)
{
    (void)buf_append(&c->sent, buf_bytes(&c->out));
    buf_clear(&c->out);
    (void)buf_append(&c->out, buf_bytes(&c->sent));
    buf_clear(&c->in);
    mem_free(c->proof);
    c->proof = NULL;
    c->fault = (struct fault){ 0 };
    c->state = REMOTE_CONNECTING;
    c->is_retry = true;
    c->answered = false;
    if (!c->port) {
        dial(c, c->address);
        return;
    }
    c->tried--;
    try_next_address(c, EHOSTUNREACH);
}

static void review_first_reply(struct remote *c)
{
    if (reserve_is_refusal(buf_bytes(&c->in)))
        retry_in_reserve(c);
    c->may_retry = false;
    buf_done(&c->sent);
}

static void advance(struct remote *c)
{
    c->active_at = now();
    if (c->state == REMOTE_CONNECTING)
        finish_connecting(c);
    else
        receive(c);
    if (c->may_retry && c->in.n)
        review_first_reply(c);
    if (c->state == REMOTE_SECURING && !c->wire.shaking && !c->fault.kind && check_name(c))
        start_login(c);
    if (c->state == REMOTE_LOGGING_IN && has_reply(c))
        (c->proof ? continue_proof : continue_login)(c);
    remote_flush(c);
}

void remote_poll(struct remote *const *all, size_t n, int ms)
{
    struct pollfd *fds = mem_alloc((n + 1) * sizeof(*fds));
    for (size_t i = 0; i < n; i++) {
        struct remote *c = all[i];
        bool was_open = c && !c->fault.kind;
        remote_flush(c);
        bool is_open = c && !c->fault.kind, writes = is_open && (c->state == REMOTE_CONNECTING || c->wire.unsent.n);
        fds[i] = (struct pollfd){ .fd = is_open ? c->wire.fd : -1, .events = writes ? POLLIN | POLLOUT : POLLIN };
        ms = was_open == is_open ? ms : 0;
    }
    bool polled = poll(fds, n, ms) >= 0;
    for (size_t i = 0; polled && i < n; i++) {
        struct remote *c = all[i];
        if (!c || c->fault.kind || (!fds[i].revents && now() - c->active_at < c->timeout))
            continue;
        if (fds[i].revents)
            advance(c);
        else if (c->state == REMOTE_CONNECTING)
            try_next_address(c, ETIMEDOUT);
        else
            fail(c, FAULT_TIMEOUT, "timed out after %g s without a reply", c->timeout);
    }
    mem_free(fds);
}

void remote_await(struct remote *const *all, size_t n)
{
    struct remote **waiting = mem_alloc((n + 1) * sizeof(*waiting));
    for (size_t i = 0; i < n; i++)
        if ((waiting[i] = all[i]))
            all[i]->active_at = now();
    while (n) {
        size_t left = 0;
        for (size_t i = 0; i < n; i++)
            if (waiting[i] && !(waiting[i]->state == REMOTE_READY && has_reply(waiting[i])) && !waiting[i]->fault.kind)
                waiting[left++] = waiting[i];
        if ((n = left))
            remote_poll(waiting, n, POLL_MS);
    }
    mem_free((void *)waiting);
}

bool remote_ready(struct remote *c)
{
    while (c->state != REMOTE_READY && !c->fault.kind)
        remote_poll(&c, 1, POLL_MS);
    return !c->fault.kind;
}

struct reply *remote_reply(struct remote *c, struct fault *ret_fault)
{
    struct bytes whole;
    remote_await(&c, 1);
    struct reply *r = remote_take(c, &whole) ? reply_parse(whole) : NULL;
    if (r && r->type != REPLY_ERROR)
        return r;
    if (ret_fault)
        *ret_fault = r ? fault_of_error(c->address, bytes_of(r->str, r->len)) : c->fault;
    reply_free(r);
    return NULL;
}

struct reply *remote_ask(struct remote *c, struct fault *ret_fault, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    remote_vsend(c, format, args);
    va_end(args);
    return remote_reply(c, ret_fault);
}
