/* Resolves host names in background jobs. Resolvers block, so each name has its own thread.
 *
 * Lookups of one name share a query, which continues when they give up. A resolver that hangs therefore costs one
 * thread per name, and one that is slower than a caller's timeout still serves that caller's next attempt. */
#include <arpa/inet.h>
#include <errno.h>
#include <netdb.h>

#include "common/list.h"
#include "common/memory/alloc.h"
#include "server/loop/jobs.h"
#include "server/loop/loop.h"

struct lookup_query {
    struct lookup_query *next; /* in io->queries */
    struct io *io;             /* NULL for lookup_wait */
    struct job *job;
    struct list lookups;
    int result;
    char addresses[IO_ADDRESSES_MAX];
    char host[];
};

struct io_lookup {
    struct list_node in_query;
    struct conn *conn; /* that waits for the result, or NULL */
    int result;
    char addresses[IO_ADDRESSES_MAX];
};

/* The addresses in the resolver's order, with spaces between; as many as fit. */
static int look_up(const char *host, char addresses[IO_ADDRESSES_MAX])
{
    struct addrinfo hints = { .ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM };
    struct addrinfo *found = NULL;
    if (getaddrinfo(host, NULL, &hints, &found) != 0)
        return -EHOSTUNREACH;
    size_t n = 0;
    for (const struct addrinfo *a = found; a && n + INET6_ADDRSTRLEN + 1 < IO_ADDRESSES_MAX; a = a->ai_next) {
        char *to = addresses + n + (n > 0);
        if (getnameinfo(a->ai_addr, a->ai_addrlen, to, INET6_ADDRSTRLEN, NULL, 0, NI_NUMERICHOST) != 0)
            continue;
        if (n)
            addresses[n] = ' ';
        n = (size_t)(to - addresses) + strlen(to);
    }
    freeaddrinfo(found);
    return n ? 0 : -EHOSTUNREACH;
}

static void run(void *arg)
{
    struct lookup_query *q = arg;
    q->result = look_up(q->host, q->addresses);
}

static void done(void *arg)
{
    struct lookup_query *q = arg;
    if (q->io) {
        struct lookup_query **at = &q->io->queries;
        while (*at != q)
            at = &(*at)->next;
        *at = q->next;
    }
    for (struct list_node *n; (n = list_pop_front(&q->lookups));) {
        struct io_lookup *l = LIST_ITEM(n, struct io_lookup, in_query);
        l->result = q->result;
        memcpy(l->addresses, q->addresses, IO_ADDRESSES_MAX);
        if (l->conn)
            conn_resolved(l->conn, l->addresses);
    }
    mem_free(q);
}

static void discard(void *arg)
{
    mem_free(arg);
}

static void cancel(struct lookup_query *q)
{
    while (!list_empty(&q->lookups))
        list_remove(list_first(&q->lookups));
    job_cancel(q->job, discard);
}

static struct lookup_query *query_for(struct io *io, const char *host)
{
    static struct job_queue queue = { .name = "lookup", .parallel = true };
    for (struct lookup_query *q = io ? io->queries : NULL; q; q = q->next)
        if (strcmp(q->host, host) == 0)
            return q;
    struct lookup_query *q = mem_zalloc(sizeof(*q) + strlen(host) + 1);
    memcpy(q->host, host, strlen(host) + 1);
    list_init(&q->lookups);
    q->io = io;
    if (io) {
        q->next = io->queries;
        io->queries = q;
    }
    q->job = job_start(io, &queue, run, done, q);
    return q;
}

bool lookup_is_needed(const char *host)
{
    struct sockaddr_storage addr;
    socklen_t n;
    return addr_parse(host, 0, &addr, &n) != 0;
}

/* Returns the query that `l` waits for, or NULL if the host is an IP address. */
static struct lookup_query *begin(struct io *io, const char *host, struct io_lookup *l)
{
    if (!lookup_is_needed(host)) {
        (void)snprintf(l->addresses, sizeof(l->addresses), "%s", host);
        return NULL;
    }
    struct lookup_query *q = query_for(io, host);
    l->result = -EINPROGRESS;
    list_push_back(&q->lookups, &l->in_query);
    return q;
}

struct io_lookup *io_lookup_begin(struct io *io, const char *host)
{
    struct io_lookup *l = mem_zalloc(sizeof(*l));
    (void)begin(io, host, l);
    return l;
}

struct io_lookup *lookup_for_conn(struct conn *c, const char *host)
{
    struct io_lookup *l = io_lookup_begin(c->io, host);
    l->conn = c;
    return l;
}

int io_lookup_result(struct io_lookup *l, char ret_addresses[IO_ADDRESSES_MAX])
{
    if (l->result == 0)
        memcpy(ret_addresses, l->addresses, IO_ADDRESSES_MAX);
    return l->result;
}

void io_lookup_drop(struct io_lookup *l)
{
    if (l)
        list_remove(&l->in_query);
    mem_free(l);
}

void lookups_free(struct io *io)
{
    for (struct lookup_query *q; (q = io->queries);) {
        io->queries = q->next;
        cancel(q);
    }
}

int lookup_wait(const char *host, msec_t timeout, char ret_addresses[IO_ADDRESSES_MAX])
{
    struct io_lookup l = { 0 };
    struct lookup_query *q = begin(NULL, host, &l);
    if (!q || job_wait(q->job, timeout))
        return io_lookup_result(&l, ret_addresses);
    cancel(q);
    return -ETIMEDOUT;
}
