/* Connections are opened in groups: each is greeted and the group's replies are read before the
 * next group starts, so that the server's listen backlog never overflows (a dropped SYN is repeated
 * only after a second). */
#include "tools/bench/conns.h"

#include <errno.h>
#include <string.h>
#include <sys/resource.h>

#include "common/memory/alloc.h"

#define GROUP 100 /* below every server's backlog */
#define TIMEOUT_S        10
#define TLS_TIMEOUT_S    60 /* A busy server can postpone a group of handshakes for long. */
#define FILES_SPARE 64
#define OUTPUT_BYTES_MAX ((uint64_t)8 << 30)

/* Starts to connect, and queues HELLO and SELECT as needed, and PING. `login` must outlive the greeting. */
static struct remote *greet(const struct options *o, struct connection_options *login)
{
    *login = o->server;
    login->user = login->user ? login->user : "default";
    struct remote *c = remote_open(&(struct dialer){ login, o->side }, o->socket ? o->socket : login->host,
                                   o->socket ? 0 : login->port, o->side ? TLS_TIMEOUT_S : TIMEOUT_S);
    if (o->resp3)
        remote_send(c, "HELLO 3");
    if (login->db)
        remote_send(c, "SELECT %lld", (long long)login->db);
    remote_send(c, "PING");
    return c;
}

static int settle(struct remote *c, const struct options *o, struct buf *ret_error)
{
    struct fault fault = { 0 };
    for (int replies = 1 + o->resp3 + (o->server.db != 0); replies > 0 && !fault.kind; replies--)
        reply_free(remote_reply(c, &fault));
    if (fault.kind)
        (void)buf_printf(ret_error, "%s%s", c->state == REMOTE_CONNECTING ? "cannot connect to " : "", fault.text);
    return fault.kind ? -EPROTO : 0;
}

int conns_probe(const struct options *o, struct target *ret_target, struct buf *ret_error)
{
    struct connection_options login;
    struct remote *c = greet(o, &login);
    int e = settle(c, o, ret_error);
    if (e == 0 && !target_probe(ret_target, o, c)) {
        (void)buf_append_str(ret_error, c->fault.text);
        e = -EPROTO;
    }
    remote_close(c);
    return e;
}

/* The engines take over the sockets. */
static int open_group(struct conn *conns, uint32_t n, const struct options *o, struct buf *ret_error)
{
    struct connection_options login;
    struct remote *group[GROUP] = { 0 };
    for (uint32_t i = 0; i < n; i++)
        group[i] = greet(o, &login);
    remote_await(group, n);
    int e = 0;
    for (uint32_t i = 0; i < n; i++) {
        e = e ? e : settle(group[i], o, ret_error);
        conns[i].fd = group[i]->wire.fd;
        conns[i].tls = group[i]->wire.tls;
        group[i]->wire.fd = -1;
        group[i]->wire.tls = NULL;
        remote_close(group[i]);
    }
    return e;
}

static void allow_files(uint32_t n)
{
    struct rlimit l;
    if (getrlimit(RLIMIT_NOFILE, &l) == 0 && l.rlim_cur < n) {
        l.rlim_cur = n < l.rlim_max ? n : l.rlim_max;
        (void)setrlimit(RLIMIT_NOFILE, &l);
    }
}

/* Buffers; a fixed workload's requests are put in place once, later only their digits change. */
static void equip(struct conn *c, const struct options *o, const struct workload *w)
{
    bool open = o->rate > 0;
    c->out_cap = (size_t)o->pipeline * w->request_max;
    c->out = mem_alloc(c->out_cap);
    if (w->commands_n > 1)
        c->kinds = mem_zalloc(o->pipeline);
    if (open)
        c->due = mem_zalloc(o->pipeline * sizeof *c->due);
    for (uint32_t i = 0; w->fixed && !open && i < o->pipeline; i++)
        memcpy(c->out + i * w->request_max, w->commands[0].forms[0].bytes, w->request_max);
}

int conns_open(const struct options *o, const struct workload *w, struct conn **ret_conns,
               uint32_t *ret_n, struct buf *ret_error)
{
    uint32_t n = o->connections;
    if ((uint64_t)n * o->pipeline * w->request_max > OUTPUT_BYTES_MAX && !o->idle) {
        (void)buf_append_str(ret_error, "not enough memory for connections x pipeline x request size");
        return -EINVAL;
    }
    allow_files(n + FILES_SPARE);
    struct conn *conns = mem_zalloc(n * sizeof *conns);
    for (uint32_t i = 0; i < n; i++)
        conns[i] = (struct conn){
            .fd = -1, .index = i, .sealed = BUF_INIT(BUF_UNLIMITED), .answers = BUF_INIT(BUF_UNLIMITED)
        };
    int e = 0;
    for (uint32_t i = 0; i < n && e == 0; i += GROUP)
        e = open_group(conns + i, n - i < GROUP ? n - i : GROUP, o, ret_error);
    if (e < 0) {
        conns_close(conns, n);
        return e;
    }
    for (uint32_t i = 0; i < n && !o->idle; i++)
        equip(&conns[i], o, w);
    *ret_conns = conns;
    *ret_n = n;
    return 0;
}

void conns_close(struct conn *conns, uint32_t n)
{
    for (uint32_t i = 0; conns && i < n; i++) {
        wire_close(&(struct wire){ conns[i].fd, conns[i].tls });
        buf_done(&conns[i].sealed);
        buf_done(&conns[i].answers);
        mem_free(conns[i].out);
        mem_free(conns[i].kinds);
        mem_free(conns[i].due);
    }
    mem_free(conns);
}
