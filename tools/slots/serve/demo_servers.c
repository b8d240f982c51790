/* Starts and stops the servers of the demo (see demo.h). */
#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "demo.h"
#include "tools/slots/fleet/nodeline.h"
#include "tools/slots/launch.h"

enum { PATH_SIZE = PATH_MAX + 64 };

#define FAIL(d, ...) ((void)snprintf((d)->error, sizeof((d)->error), __VA_ARGS__), false)

struct remote *demo_connect(int port)
{
    return remote_open(&(struct dialer){ 0 }, "127.0.0.1", port, 1);
}

static bool port_is_free(struct demo *d, int port)
{
    int error = launch_probe_port(port);
    return error == 0 || FAIL(d, "cannot use port %d: %s. Choose another first port with -p", port, strerror(-error));
}

static bool make_directory(struct demo *d)
{
    int error = scratch_create(&d->scratch, "demo");
    return error == 0 || FAIL(d, "cannot create a directory %s: %s", d->scratch.path, strerror(-error));
}

static bool write_config(struct demo *d, const struct demo_server *s, const char *directory)
{
    char path[PATH_SIZE + 16];
    (void)snprintf(path, sizeof(path), "%s/ouro.conf", directory);
    FILE *f = mkdir(directory, 0700) == 0 ? fopen(path, "w") : NULL;
    if (!f)
        return FAIL(d, "%s: %s", path, strerror(errno));
    (void)fprintf(f, "port %d\nbind 127.0.0.1\n", s->port);
    if (s->sentinel)
        (void)fprintf(f,
                      "sentinel monitor mymaster 127.0.0.1 %d 2\nsentinel down-after-milliseconds mymaster 5000\n"
                      "sentinel failover-timeout mymaster 10000\n",
                      s->master_port);
    else
        (void)fprintf(f, "http-port %d\nsave \"\"\nmaxmemory 256mb\nrepl-diskless-sync-delay 0\n", s->http_port);
    if (d->strong && !s->sentinel)
        (void)fprintf(f, "strong yes\n");
    if (s->bus_port)
        (void)fprintf(f, "cluster-enabled yes\ncluster-port %d\ncluster-node-timeout 5000\n", s->bus_port);
    if (d->one_shard)
        (void)fprintf(f, "cluster-voter yes\n");
    if (d->gateway_port)
        (void)fprintf(f, "gateway-port %d\ngateway-reuse-port yes\ncluster-databases 16\n", d->gateway_port);
    if (s->discovery_port)
        (void)fprintf(f, "discovery-port %d\ngateway-replica-port %d\n", s->discovery_port, s->replica_port);
    if (s->master_port && !s->sentinel)
        (void)fprintf(f, "replicaof 127.0.0.1 %d\n", s->master_port);
    return fclose(f) == 0 || FAIL(d, "%s: %s", path, strerror(errno));
}

static bool spawn(struct demo *d, struct demo_server *s)
{
    char directory[PATH_SIZE];
    (void)snprintf(directory, sizeof(directory), "%s/%d", d->scratch.path, s->port);
    if (!write_config(d, s, directory))
        return false;
    pid_t child = scratch_start_server(directory, s->sentinel ? "--sentinel" : NULL);
    s->pid = child > 0 ? child : 0;
    return child > 0 || FAIL(d, "cannot start a process: %s", strerror(errno));
}

typedef bool info_condition(const struct demo *, const struct demo_server *, const char *info);

static bool has_started(const struct demo *d, const struct demo_server *s, const char *info)
{
    if (s->sentinel)
        return strstr(info, "slaves=2,sentinels=3");
    return !s->master_port || info_is(info, "master_link_status", "up");
}

static bool is_protected(const struct demo *d, const struct demo_server *s, const char *info)
{
    bool has_witnesses = s->bus_port || d->servers[d->n - 1].sentinel;
    return s->sentinel || (info_is(info, "strong_serving", "1") && info_number(info, "strong_members") > 1 &&
                           (!has_witnesses || info_number(info, "strong_witnesses") >= 3));
}

/* The PID shows that this is our server, and not one that has taken the port in the meantime. */
static bool is_ready(const struct demo *d, const struct demo_server *s, info_condition *holds)
{
    struct remote *c = demo_connect(s->port);
    struct reply *r = remote_ask(c, NULL, "INFO");
    bool ready = r && info_number(r->str, "process_id") == s->pid && holds(d, s, r->str);
    reply_free(r);
    remote_close(c);
    return ready;
}

static bool report_exit(struct demo *d, const struct demo_server *s)
{
    char path[PATH_SIZE], line[256] = "";
    (void)snprintf(path, sizeof(path), "%s/%d/log", d->scratch.path, s->port);
    FILE *f = fopen(path, "r");
    while (f && fgets(line, sizeof(line), f))
        line[strcspn(line, "\n")] = '\0';
    if (f)
        (void)fclose(f);
    return FAIL(d, "the server on port %d exited: %s", s->port, line);
}

static bool await_servers(struct demo *d, int from, int to, double end, info_condition *holds)
{
    for (int i = from; i < to;) {
        const struct demo_server *exited = demo_reap(d);
        if (exited)
            return report_exit(d, exited);
        if (progress_interrupted() || progress_now() > end)
            return FAIL(d, "stopped before the server on port %d was ready", d->servers[i].port);
        progress_bar(i, d->n, "waiting for the server on port %d", d->servers[i].port);
        if (is_ready(d, &d->servers[i], holds))
            i++;
        else
            progress_sleep(0.05);
    }
    return true;
}

bool demo_start(struct demo *d, double seconds)
{
    for (const struct demo_server *s = d->servers; s < d->servers + d->n; s++)
        if (!port_is_free(d, s->port) || !port_is_free(d, s->http_port) || !port_is_free(d, s->bus_port) ||
            !port_is_free(d, s->discovery_port) || !port_is_free(d, s->replica_port))
            return false;
    if (!port_is_free(d, d->gateway_port) || !make_directory(d))
        return false;
    /* A master starts before its replicas, and they are in sync before the Sentinels look for them. */
    double end = progress_now() + seconds;
    for (int first = 0, i = 0; i < d->n; i++) {
        const struct demo_server *s = &d->servers[i], *next = i + 1 < d->n ? s + 1 : NULL;
        if (!spawn(d, &d->servers[i]))
            return false;
        if (next && next->master_port == s->master_port && next->sentinel == s->sentinel)
            continue;
        if (!await_servers(d, first, i + 1, end, has_started))
            return false;
        first = i + 1;
    }
    return true;
}

bool demo_await_strong(struct demo *d, double seconds)
{
    return !d->strong || await_servers(d, 0, d->n, progress_now() + seconds, is_protected);
}

struct demo_server *demo_reap(struct demo *d)
{
    for (struct demo_server *s = d->servers; s < d->servers + d->n; s++) {
        if (s->pid && waitpid(s->pid, NULL, WNOHANG) == s->pid) {
            s->pid = 0;
            return s;
        }
    }
    return NULL;
}

void demo_stop(struct demo *d)
{
    for (struct demo_server *s = d->servers; s < d->servers + d->n; s++) {
        if (s->pid && kill(-s->pid, SIGKILL) < 0) /* The group includes a child that is saving a snapshot. */
            (void)kill(s->pid, SIGKILL);
        if (s->pid)
            (void)waitpid(s->pid, NULL, 0);
        s->pid = 0;
    }
    scratch_remove(&d->scratch);
}
