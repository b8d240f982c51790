/* Resolves host names in background jobs. Resolvers block, so each lookup has its own thread. */
#include <arpa/inet.h>
#include <errno.h>
#include <netdb.h>

#include "common/alloc.h"
#include "server/loop/jobs.h"
#include "server/loop/loop.h"

struct io_lookup {
    struct job *job; /* NULL once the result is known */
    int result;
    char *host;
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
    struct io_lookup *l = arg;
    l->result = look_up(l->host, l->addresses);
}

static void done(void *arg)
{
    ((struct io_lookup *)arg)->job = NULL;
}

static void discard(void *arg)
{
    mem_free(((struct io_lookup *)arg)->host);
    mem_free(arg);
}

struct io_lookup *io_lookup_begin(struct io *io, const char *host)
{
    static struct job_queue queue = { .name = "lookup", .parallel = true };
    struct io_lookup *l = mem_zalloc(sizeof(*l));
    struct sockaddr_storage addr;
    socklen_t n;
    l->host = mem_strdup(host);
    if (strlen(host) < sizeof(l->addresses) && addr_parse(host, 0, &addr, &n) == 0)
        (void)snprintf(l->addresses, sizeof(l->addresses), "%s", host);
    else
        l->job = job_start(io, &queue, run, done, l);
    return l;
}

int io_lookup_result(struct io_lookup *l, char ret_addresses[IO_ADDRESSES_MAX])
{
    if (l->job)
        return -EINPROGRESS;
    if (l->result == 0)
        memcpy(ret_addresses, l->addresses, IO_ADDRESSES_MAX);
    return l->result;
}

void io_lookup_drop(struct io_lookup *l)
{
    if (l && l->job)
        job_cancel(l->job, discard);
    else if (l)
        discard(l);
}

int lookup_wait(const char *host, msec_t timeout, char ret_addresses[IO_ADDRESSES_MAX])
{
    struct io_lookup *l = io_lookup_begin(NULL, host);
    int r = l->job && !job_wait(l->job, timeout) ? -ETIMEDOUT : io_lookup_result(l, ret_addresses);
    io_lookup_drop(l);
    return r;
}
