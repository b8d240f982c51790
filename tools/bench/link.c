/* Blocking sockets with time-outs; replies are read with the same scanner that counts them in the
 * run. */
#include "tools/bench/link.h"

#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/un.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "tools/bench/replies.h"

static int connect_unix(const struct options *o, int *ret_fd)
{
    struct sockaddr_un a = { .sun_family = AF_UNIX };
    if (strlen(o->socket) >= sizeof a.sun_path)
        return -ENAMETOOLONG;
    memcpy(a.sun_path, o->socket, strlen(o->socket) + 1);
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return -errno;
    if (connect(fd, (struct sockaddr *)&a, sizeof a) < 0) {
        int r = -errno;
        close(fd);
        return r;
    }
    *ret_fd = fd;
    return 0;
}

static int connect_tcp(const struct options *o, int *ret_fd)
{
    struct addrinfo hints = { .ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV }, *list;
    char port[8];
    (void)snprintf(port, sizeof port, "%u", (unsigned)o->server.port);
    if (getaddrinfo(o->server.host, port, &hints, &list) != 0)
        return -EHOSTUNREACH;
    int r = -EHOSTUNREACH;
    for (struct addrinfo *a = list; a && r < 0; a = a->ai_next) {
        int fd = socket(a->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
        struct timeval limit = { .tv_sec = LINK_TIMEOUT_S };
        if (fd >= 0)
            (void)setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof limit); /* for connect */
        if (fd >= 0 && connect(fd, a->ai_addr, a->ai_addrlen) == 0) {
            (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){ 1 }, sizeof(int));
            *ret_fd = fd;
            r = 0;
        } else {
            r = -errno;
            if (fd >= 0)
                close(fd);
        }
    }
    freeaddrinfo(list);
    return r;
}

int link_open(const struct options *o, struct wire *ret_wire, struct buf *ret_error)
{
    int fd = -1;
    int r = o->socket ? connect_unix(o, &fd) : connect_tcp(o, &fd);
    if (r < 0)
        return r;
    struct timeval limit = { .tv_sec = LINK_TIMEOUT_S };
    (void)setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof limit);
    (void)setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit);
    struct wire w = { .fd = fd };
    r = o->side ? wire_secure(&w, o->side, o->server.sni, ret_error) : 0;
    if (r < 0)
        wire_close(&w);
    else
        *ret_wire = w;
    return r;
}

static void put_command(struct buf *b, const char *const *words, size_t n)
{
    (void)buf_printf(b, "*%zu\r\n", n);
    for (size_t i = 0; i < n; i++)
        (void)buf_printf(b, "$%zu\r\n%s\r\n", strlen(words[i]), words[i]);
}

/* The commands that open a connection, PING last; returns how many they are. */
static uint64_t greeting(const struct options *o, struct buf *b)
{
    char db[16];
    (void)snprintf(db, sizeof db, "%u", (unsigned)o->server.db);
    uint64_t n = 1;
    if (o->server.password) {
        put_command(b, (const char *[]){ "AUTH", o->server.user ? o->server.user : "default", o->server.password }, 3);
        n++;
    }
    if (o->resp3) {
        put_command(b, (const char *[]){ "HELLO", "3" }, 2);
        n++;
    }
    if (o->server.db) {
        put_command(b, (const char *[]){ "SELECT", db }, 2);
        n++;
    }
    put_command(b, (const char *[]){ "PING" }, 1);
    return n;
}

int link_greet(const struct wire *wire, const struct options *o)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    (void)greeting(o, &b);
    int r = wire_put(wire, buf_bytes(&b));
    buf_done(&b);
    return r;
}

static void keep_first_error(void *ctx, uint64_t nth, const char *text, size_t n)
{
    struct buf *b = ctx;
    if (b->n == 0)
        (void)buf_append(b, bytes_of(text, n));
}

/* Reads until `count` replies are whole; their bytes land in *raw, the first error's text in
 * *ret_error. */
static int read_replies(const struct wire *wire, uint64_t count, struct buf *raw, struct buf *ret_error)
{
    struct replies state = { 0 };
    struct replies_errors errors = { keep_first_error, ret_error };
    while (count) {
        size_t before = raw->n;
        int r = wire_get(wire, raw);
        if (r == -EPROTO)
            (void)buf_append_str(ret_error, tls_why(wire->tls));
        if (r < 0)
            return r;
        uint64_t got = replies_scan(&state, raw->p + before, raw->n - before, &errors);
        if (state.broken || got > count)
            return -EBADMSG;
        count -= got;
    }
    return ret_error->n ? -EPROTO : 0;
}

int link_settle(const struct wire *wire, const struct options *o, struct buf *ret_error)
{
    struct buf hello = BUF_INIT(BUF_UNLIMITED), raw = BUF_INIT(1 << 20);
    uint64_t n = greeting(o, &hello);
    int r = read_replies(wire, n, &raw, ret_error);
    buf_done(&hello);
    buf_done(&raw);
    return r;
}

int link_ask(const struct wire *wire, const char *const *words, size_t n, struct buf *ret_text)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED), error = BUF_INIT(1024);
    put_command(&b, words, n);
    int r = wire_put(wire, buf_bytes(&b));
    buf_done(&b);
    if (r == 0)
        r = read_replies(wire, 1, ret_text, &error);
    buf_done(&error);
    if (r < 0)
        return r;
    /* the header's line goes; '$' and '=' differ only there */
    const char *newline = memchr(ret_text->p, '\n', ret_text->n);
    if (newline)
        buf_consume(ret_text, (size_t)(newline - ret_text->p) + 1);
    return 0;
}
