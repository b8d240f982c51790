/* Clients in WAIT and WAITAOF (see waiting.h), found by their numbers. */
#include "server/drivers/waiting.h"

#include "common/alloc.h"
#include "common/assert.h"
#include "server/disk/aof.h"
#include "server/clients/client.h"
#include "server/request/dispatch.h"
#include "server/drivers/replication.h"
#include "server/base/parts.h"

struct waiter {
    struct list_node in_all, in_bucket;
    struct client *client;
    const struct command_entry *cmd;
    int64_t offset;
    bool fsynced, timed;
    int local; /* must it be on our disk? -1: WAIT */
};

enum { BUCKETS = 1024 };
const char waitaof_needs_aof[] = "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.";

struct waiting {
    struct node *node;
    struct list all;
    struct list buckets[BUCKETS]; /* by the client's number */
    uint64_t n, timed;
};

struct waiting *waiting_new(struct node *node)
{
    struct waiting *w = mem_zalloc(sizeof(*w));
    w->node = node;
    list_init(&w->all);
    for (int i = 0; i < BUCKETS; i++)
        list_init(&w->buckets[i]);
    return w;
}

void waiting_free(struct waiting *w)
{
    if (!w)
        return;
    ASSERT(list_empty(&w->all)); /* the clients went first */
    mem_free(w);
}

uint64_t waiting_clients(const struct waiting *w)
{
    return w->n;
}

uint64_t waiting_with_deadline(const struct waiting *w)
{
    return w->timed;
}

static struct list *bucket_of(struct waiting *w, const struct client *client)
{
    return &w->buckets[client->id % BUCKETS];
}

static struct waiter *waiter_of(struct waiting *w, const struct client *client)
{
    LIST_EACH(bucket_of(w, client), n) {
        struct waiter *k = LIST_ITEM(n, struct waiter, in_bucket);
        if (k->client == client)
            return k;
    }
    return NULL;
}

void wait_for_replicas(struct call *c, int replicas, msec_t timeout_ms, bool fsynced, int local)
{
    ASSERT(call_may_block(c));
    struct waiting *w = node_waiting(c->node);
    struct waiter *k = mem_zalloc(sizeof(*k));
    k->client = c->client;
    k->cmd = c->cmd;
    k->offset = c->client->write_offset;
    k->fsynced = fsynced;
    k->timed = timeout_ms != 0;
    k->local = local;
    list_push_back(&w->all, &k->in_all);
    list_push_back(bucket_of(w, c->client), &k->in_bucket);
    w->n++;
    w->timed += k->timed;
    c->client->flags |= CLIENT_BLOCKED;
    client_hold(c->client, true);
    replication_wait(node_replication(c->node), c->client, replicas, timeout_ms, fsynced, local > 0);
}

/* The client runs on. */
static void release(struct waiting *w, struct waiter *k)
{
    list_remove(&k->in_all);
    list_remove(&k->in_bucket);
    w->n--;
    w->timed -= k->timed;
    k->client->flags &= ~(unsigned)CLIENT_BLOCKED;
    client_hold(k->client, false);
    mem_free(k);
}

static void answer(struct waiting *w, struct waiter *k, int replicas)
{
    struct client *client = k->client;
    struct writer *out = client_writer(client);
    if (k->local >= 0) {
        resp_array(out, 2);
        resp_int(out, aof_has_synced(node_aof(w->node), k->offset));
    }
    resp_int(out, replicas);
    client_count_waited(client, k->cmd, NULL, false);
    release(w, k);
    client_end_of_request(client);
    dispatch_retarget(node_dispatch(w->node));
}

void waiting_wake(struct waiting *w, uint64_t client_id, int replicas)
{
    struct client *client = client_by_id(node_clients(w->node), client_id);
    struct waiter *k = client ? waiter_of(w, client) : NULL;
    if (k)
        answer(w, k, replicas);
}

static void refuse(struct waiting *w, struct waiter *k, const char *error)
{
    struct client *client = k->client;
    replication_unwait(node_replication(w->node), client);
    resp_error_str(client_writer(client), error);
    client_count_waited(client, k->cmd, NULL, true);
    release(w, k);
    client_end_of_request(client);
    dispatch_retarget(node_dispatch(w->node));
}

bool waiting_unblock(struct waiting *w, struct client *client, bool error)
{
    struct waiter *k = client->flags & CLIENT_BLOCKED ? waiter_of(w, client) : NULL;
    if (!k)
        return false;
    if (error) {
        refuse(w, k, "UNBLOCKED client unblocked via CLIENT UNBLOCK");
        return true;
    }
    replication_unwait(node_replication(w->node), client);
    answer(w, k, replication_acked(node_replication(w->node), k->offset, k->fsynced));
    return true;
}

void waiting_end_all(struct waiting *w, const char *error)
{
    while (!list_empty(&w->all)) {
        struct waiter *k = LIST_ITEM(list_first(&w->all), struct waiter, in_all);
        struct client *client = k->client;
        replication_unwait(node_replication(w->node), client);
        if (error)
            resp_error_str(client_writer(client), error);
        client_count_waited(client, k->cmd, NULL, true);
        release(w, k);
        client_close_after_reply(client);
    }
}

void waiting_end_local(struct waiting *w)
{
    LIST_EACH_SAFE(&w->all, n) {
        struct waiter *k = LIST_ITEM(n, struct waiter, in_all);
        if (k->local > 0)
            refuse(w, k, waitaof_needs_aof);
    }
}

void waiting_forget(struct waiting *w, struct client *client)
{
    struct waiter *k = client->flags & CLIENT_BLOCKED ? waiter_of(w, client) : NULL;
    if (!k)
        return;
    replication_unwait(node_replication(w->node), client);
    release(w, k);
}
