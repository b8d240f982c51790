/* See sync_link.h. */
#include "sync_link.h"

#include <inttypes.h>
#include <poll.h>
#include <stdlib.h>

enum { REPLY_MAX = 4096 };

static bool sync_fail(struct sync_link *l, const char *why)
{
    (void)snprintf(l->error, sizeof(l->error), "cannot replicate from %s: %.320s", l->master->address, why);
    return false;
}

static bool is_open(struct sync_link *l)
{
    if (l->c->fault.kind)
        (void)snprintf(l->error, sizeof(l->error), "cannot replicate from %s; see its log", l->c->fault.text);
    return !l->c->fault.kind;
}

static bool offer(struct sync_link *l, const char *option, const char *value)
{
    struct reply *r = remote_ask(l->c, NULL, "REPLCONF %s %s", option, value);
    bool accepted = r != NULL;
    reply_free(r);
    return accepted;
}

bool sync_open(struct sync_link *l, struct member *m, unsigned flags)
{
    l->master = m;
    l->state = SYNC_REQUESTED;
    l->in = BUF_INIT(BUF_UNLIMITED);
    if (!(l->c = member_connect(m)))
        return sync_fail(l, m->error);
    (void)offer(l, "capa", "psync2");
    l->observer = offer(l, "observer", "1");
    /* The master chooses the RDB version by this. */
    (void)offer(l, "version", info_find(m->info, "valkey_version") ? "9.0.0" : "7.2.4");
    if (flags & SYNC_ONLY_SNAPSHOT)
        (void)offer(l, "rdb-only", "1");
    if (offer(l, "rdb-no-delay", "1") || !(flags & SYNC_AT_ONCE))
        (void)offer(l, "capa", "eof");
    l->c->timeout = SYNC_SILENCE_S;
    return is_open(l);
}

void sync_close(struct sync_link *l)
{
    remote_close(l->c);
    l->c = NULL;
    buf_done(&l->in);
}

static bool send_command(struct sync_link *l, const char *name, const char *argument, long long number)
{
    remote_send(l->c, "%s %s %lld", name, argument, number);
    remote_flush(l->c);
    return is_open(l);
}

bool sync_request(struct sync_link *l, bool resume)
{
    l->heard_at = progress_now();
    return send_command(l, "PSYNC", resume ? l->replid : "?", resume ? l->offset + 1 : -1);
}

/* A server without observers takes the link for a replica. At offset 0, WAIT does not count it and FAILOVER does not
 * choose it, but the stream continues. */
bool sync_acknowledge(struct sync_link *l)
{
    return send_command(l, "REPLCONF", "ACK", l->observer ? l->offset : 0);
}

void sync_keep_alive(struct sync_link *l)
{
    remote_write(l->c, bytes_of_str("\n"));
    remote_flush(l->c);
}

static bool take_line(struct sync_link *l, const char *line)
{
    int at = 0;
    if (l->state == SYNC_REQUESTED && sscanf(line, "+FULLRESYNC %40s %n", l->replid, &at) == 1) {
        l->offset = strtoll(line + at, NULL, 10);
        l->state = SYNC_STARTED;
    } else if (l->state == SYNC_REQUESTED && strncmp(line, "+CONTINUE", strlen("+CONTINUE")) == 0) {
        (void)sscanf(line, "+CONTINUE %40s", l->replid);
        l->state = SYNC_STREAM;
    } else if (l->state == SYNC_STARTED && line[0] == '$') {
        if (sscanf(line, "$EOF:%40s", l->mark) != 1)
            l->size = strtoull(line + 1, NULL, 10);
        l->state = SYNC_SNAPSHOT;
    } else if (line[0]) { /* Empty lines keep the connection alive. */
        l->forbidden = strncmp(line, "-ERR", 4) == 0 || strncmp(line, "-NOPERM", 7) == 0;
        return sync_fail(l, line + (line[0] == '-'));
    }
    return true;
}

bool sync_receive(struct sync_link *l, int ms)
{
    remote_poll(&l->c, 1, ms);
    if (!remote_take_input(l->c, &l->in))
        return is_open(l) && (progress_now() - l->heard_at < SYNC_SILENCE_S || sync_fail(l, "timed out"));
    l->heard_at = progress_now();
    while (l->state < SYNC_SNAPSHOT) {
        char *end = memchr(l->in.p, '\n', l->in.n);
        if (!end)
            return l->in.n < REPLY_MAX || sync_fail(l, "invalid reply");
        *end = '\0';
        l->in.p[strcspn(l->in.p, "\r")] = '\0';
        if (!take_line(l, l->in.p))
            return false;
        buf_consume(&l->in, (size_t)(end + 1 - l->in.p));
    }
    return true;
}

size_t sync_snapshot_part(const struct buf *in, const char *mark, uint64_t *left, bool *ret_ended)
{
    size_t n = mark[0] ? (in->n > SYNC_MARK_SIZE ? in->n - SYNC_MARK_SIZE : 0) : in->n < *left ? in->n : (size_t)*left;
    *ret_ended = mark[0] ? bytes_eq(bytes_of(in->p + n, in->n - n), bytes_of_str(mark)) : (*left -= n) == 0;
    return n;
}

void sync_wait(const struct sync_link *links, int n, int ms)
{
    struct pollfd fds[FLEET_MAX];
    for (int i = 0; i < n; i++)
        fds[i] = (struct pollfd){ .fd = links[i].c ? links[i].c->wire.fd : -1, .events = POLLIN };
    (void)poll(fds, (nfds_t)n, ms);
}
