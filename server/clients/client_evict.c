/* maxmemory-clients (see client_evict.h).
 *
 * The sum of all clients' memory is updated whenever a client's input or output grows (client_memory_changed), and by
 * clients_cron. Only a sum over the limit has the clients looked through; as many of the largest are closed as bring it
 * below. */
#include "server/clients/client_evict.h"

#include "common/log.h"
#include "server/clients/clients.h"
#include "server/base/options.h"
#include "server/base/parts.h"

enum { BUCKETS = 64 };

uint64_t clients_memory_limit(struct clients *all)
{
    struct node *node = clients_node(all);
    int64_t limit = node_options(node)->client.maxmemory_clients;
    if (limit >= 0)
        return (uint64_t)limit;
    return ks_config(node_keyspace(node))->maxmemory / 100 * (uint64_t)-limit;
}

bool clients_have_room(struct clients *all, size_t bytes)
{
    uint64_t limit = clients_memory_limit(all);
    return limit == 0 || clients_stats(all)->memory_normal + bytes <= limit;
}

static bool may_go(const struct client *c)
{
    return !(c->flags & (CLIENT_NO_EVICT | CLIENT_CLOSE_ASAP)) && !c->kind->is_link && client_has_peer(c);
}

static unsigned bucket_of(const struct client *c)
{
    return 63 - (unsigned)__builtin_clzll(c->memory_counted | 1);
}

void client_evict(struct client *c, size_t bytes)
{
    struct buf line = BUF_INIT(BUF_UNLIMITED);
    client_describe_for_log(c, &line);
    log_notice("Evicting client: %s", line.n ? buf_cstr(&line) : "");
    buf_done(&line);
    client_note_killed(c, "maxmemory-clients", bytes);
    clients_stats(node_clients(c->node))->evicted++;
    c->oversized = true;
    client_close(c);
}

/* Sorts clients into powers of two, then closes from the top. */
static void evict_largest(struct clients *all, uint64_t limit)
{
    struct clients_stats *stats = clients_stats(all);
    uint64_t in_bucket[BUCKETS] = { 0 };
    LIST_EACH(clients_list(all), n) {
        struct client *c = LIST_ITEM(n, struct client, all);
        client_count_memory(c);
        if (may_go(c))
            in_bucket[bucket_of(c)]++;
    }
    for (int b = BUCKETS - 1; b >= 0 && stats->memory_normal > limit; b--) {
        if (!in_bucket[b])
            continue;
        LIST_EACH(clients_list(all), n) {
            struct client *c = LIST_ITEM(n, struct client, all);
            if (stats->memory_normal <= limit)
                break;
            if (may_go(c) && bucket_of(c) == (unsigned)b)
                client_evict(c, c->memory_counted);
        }
    }
}

void clients_evict(struct clients *all)
{
    uint64_t limit = clients_memory_limit(all);
    struct clients_stats *stats = clients_stats(all);
    if (limit == 0 || stats->memory_normal <= limit) {
        stats->memory_kept = 0;
        return;
    }
    /* Clients that may not be closed use more than the limit: looking through all of them again is of use only when
     * the others have grown. */
    if (stats->memory_kept && stats->memory_normal - limit / 16 <= stats->memory_kept)
        return;
    evict_largest(all, limit);
    stats->memory_kept = stats->memory_normal > limit ? stats->memory_normal : 0;
}

void clients_limit_changed(struct clients *all)
{
    LIST_EACH(clients_list(all), n)
        client_count_memory(LIST_ITEM(n, struct client, all));
    clients_stats(all)->memory_kept = 0;
    clients_evict(all);
}

/* Smallest and largest that are told apart, as powers of two. */
enum { TOLD_FROM = 15, TOLD_TO = 32 };

void clients_evict_describe(struct clients *all, struct buf *b)
{
    uint64_t number[BUCKETS] = { 0 }, bytes[BUCKETS] = { 0 };
    LIST_EACH(clients_list(all), n) {
        struct client *c = LIST_ITEM(n, struct client, all);
        client_count_memory(c);
        if (!may_go(c))
            continue;
        unsigned k = bucket_of(c) < TOLD_FROM ? TOLD_FROM - 1 : bucket_of(c) > TOLD_TO ? TOLD_TO : bucket_of(c);
        number[k]++;
        bytes[k] += c->memory_counted;
    }
    for (unsigned k = TOLD_FROM - 1; k <= TOLD_TO; k++) {
        unsigned long long from = k < TOLD_FROM ? 0 : 1ULL << k, to = (2ULL << k) - 1;
        if (k < TOLD_TO)
            buf_printf(b, "bucket %10llu - %10llu", from, to);
        else
            buf_printf(b, "bucket %10llu+            ", from);
        buf_printf(b, ": tot-mem: %10llu, clients: %llu\n", (unsigned long long)bytes[k],
                   (unsigned long long)number[k]);
    }
}
