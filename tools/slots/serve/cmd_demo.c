/* ouro-slots demo: runs a topology on the loopback interface, with web pages and a sample load, until interrupted. */
#include "common/memory/alloc.h"
#include "demo.h"
#include "tools/slots/commands.h"
#include "tools/slots/fleet/fleet.h"

/* These are added to a server's port. */
enum { SENTINEL_OFFSET = 10, GATEWAY_OFFSET = 10, HTTP_OFFSET = 20, BUS_OFFSET = 30, PORTS_USED = 36 };
enum { DISCOVERY_OFFSET = 13, REPLICA_OFFSET = 16 };

static bool lay_out(struct demo *d, const struct options *o)
{
    d->one_shard = strcmp(o->what, "shard") == 0;
    bool cluster = d->one_shard || strcmp(o->what, "cluster") == 0, sentinel = strcmp(o->what, "sentinel") == 0;
    int first = o->server.address_given ? o->server.port : cluster ? 7001 : sentinel ? 7201 : 7101;
    for (int i = 0; i < (cluster && !d->one_shard ? 6 : 3); i++)
        d->servers[d->n++] = (struct demo_server){ .port = first + i,
                                                   .http_port = first + HTTP_OFFSET + i,
                                                   .bus_port = cluster ? first + BUS_OFFSET + i : 0,
                                                   .master_port = cluster || i == 0 ? 0 : first };
    for (int i = 0; d->one_shard && i < d->n; i++) {
        d->servers[i].discovery_port = first + DISCOVERY_OFFSET + i;
        d->servers[i].replica_port = first + REPLICA_OFFSET + i;
    }
    for (int i = 0; sentinel && i < 3; i++)
        d->servers[d->n++] =
            (struct demo_server){ .port = first + SENTINEL_OFFSET + i, .master_port = first, .sentinel = true };
    d->gateway_port = cluster ? first + GATEWAY_OFFSET : 0;
    if (first + PORTS_USED > 65536)
        (void)snprintf(d->error, sizeof(d->error), "the first port must be at most %d", 65536 - PORTS_USED);
    return !d->error[0];
}

static bool form_cluster(struct demo *d, const struct options *given)
{
    struct options *o = mem_zalloc(sizeof(*o));
    char addresses[DEMO_SERVERS_MAX][32];
    o->replicas = d->one_shard ? 2 : 1;
    o->wait_s = given->wait_s;
    for (; o->nodes_n < d->n; o->nodes_n++) {
        (void)snprintf(addresses[o->nodes_n], sizeof(*addresses), "127.0.0.1:%d", d->servers[o->nodes_n].port);
        o->nodes[o->nodes_n] = addresses[o->nodes_n];
    }
    struct fleet *f = fleet_new(o);
    struct member *nodes[DEMO_SERVERS_MAX];
    bool changed, ok = create_cluster(f, true, nodes, &changed);
    for (int i = 0; ok && i < d->n; i++) {
        d->servers[i].master_port = nodes[i]->master ? nodes[i]->master->port : 0;
        ok = !nodes[i]->replica || fleet_wait_for_replica(nodes[i]);
    }
    (void)snprintf(d->error, sizeof(d->error), "%s", f->error);
    fleet_free(f);
    mem_free(o);
    return ok;
}

static const char *role_of(const struct demo_server *s, bool started)
{
    return s->sentinel ? "sentinel" : s->bus_port && !started ? "node" : s->master_port ? "replica" : "master";
}

static void print_json(const struct demo *d, bool started)
{
    struct json j = JSON_INIT;
    json_object(&j, NULL);
    json_str(&j, "event", started ? "ready" : "plan");
    json_str(&j, "directory", d->scratch.path);
    if (d->gateway_port)
        json_int(&j, "gateway_port", d->gateway_port);
    json_array(&j, "servers");
    for (const struct demo_server *s = d->servers; s < d->servers + d->n; s++) {
        json_object(&j, NULL);
        json_str(&j, "role", role_of(s, started));
        json_int(&j, "port", s->port);
        if (s->http_port)
            json_int(&j, "http_port", s->http_port);
        if (s->discovery_port) {
            json_int(&j, "discovery_port", s->discovery_port);
            json_int(&j, "replica_port", s->replica_port);
        }
        if (s->pid)
            json_int(&j, "pid", s->pid);
        json_end_object(&j);
    }
    json_end_array(&j);
    json_end_object(&j);
    json_print(&j, stdout);
}

static void print_text(const struct demo *d, bool started)
{
    const struct demo_server *first = d->servers, *last = &d->servers[d->n - 1];
    printf("%-9s %-16s %-8s %s\n", "ROLE", "ADDRESS", "PID", "WEB PAGE");
    for (const struct demo_server *s = first; s <= last; s++) {
        printf("%-9s 127.0.0.1:%-6d %-8.0d", role_of(s, started), s->port, s->pid);
        if (s->http_port)
            printf(" http://127.0.0.1:%d/", s->http_port);
        printf("\n");
    }
    if (!started)
        return;
    printf("\nThe demo is ready, and a sample load is running. In another terminal, try:\n\n");
    printf("    redis-cli %s-p %d SET greeting hello\n", first->bus_port ? "-c " : "", first->port);
    if (d->gateway_port)
        printf("    redis-cli -p %d MSET a 1 b 2    # on this port, the cluster looks like one server\n",
               d->gateway_port);
    if (last->discovery_port) {
        printf("    redis-cli -p %d GET greeting    # this port reads from a replica\n", last->replica_port);
        printf("    redis-cli -p %d SENTINEL GET-MASTER-ADDR-BY-NAME mymaster    # for Sentinel clients\n",
               last->discovery_port);
    }
    printf("    %s 127.0.0.1:%d\n", first->bus_port ? "ouro-slots status" : "ouro-lag", first->port);
    if (d->strong)
        printf("    redis-cli -p %d INFO replication    # shows the members and witnesses\n", first->port);
    if (first->bus_port || last->sentinel)
        printf("    kill -9 %d    # crashes a master, so that a replica takes over\n", first->pid);
    if (last->sentinel)
        printf("    redis-cli -p %d SENTINEL GET-MASTER-ADDR-BY-NAME mymaster\n", last->port);
    printf("\nThe logs are in %s. Ctrl-C stops the servers and deletes their data.\n", d->scratch.path);
}

static void print_servers(const struct demo *d, const struct options *o)
{
    progress_clear();
    (o->json ? print_json : print_text)(d, !o->dry_run);
    (void)fflush(stdout);
}

static void run_load(struct demo *d)
{
    struct demo_load *load = demo_load_new(d);
    for (int running = d->n; running && !progress_interrupted(); progress_sleep(0.02)) {
        for (const struct demo_server *s; (s = demo_reap(d)); running--)
            progress_step("The server on port %d has exited.", s->port);
        demo_load_step(load);
    }
    demo_load_free(load);
}

int cmd_demo(const struct options *o)
{
    progress_start(o, true);
    struct demo d = { .strong = o->strong };
    bool ok = lay_out(&d, o);
    if (ok && !o->dry_run)
        ok = demo_start(&d, o->wait_s) && (!d.servers[0].bus_port || form_cluster(&d, o)) &&
             demo_await_strong(&d, o->wait_s);
    if (ok)
        print_servers(&d, o);
    if (ok && !o->dry_run)
        run_load(&d);
    demo_stop(&d);
    return progress_finish(ok ? NULL : d.error, "The demo has stopped, and its files have been deleted.");
}
