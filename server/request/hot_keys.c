/* See hot_keys.h. It uses the Space-Saving algorithm: a new key replaces the candidate with the lowest estimate and
 * inherits that estimate. Only the requests that were seen for the key itself are reported. */
#include "server/request/hot_keys.h"

#include <string.h>

#include "cluster/cluster.h"
#include "common/hash.h"
#include "common/memory/alloc.h"
#include "common/prng.h"
#include "server/base/command.h"
#include "server/base/parts.h"
#include "server/base/stats.h"
#include "server/keyspace/huge.h"
#include "server/request/dispatch_inner.h"

enum {
    CANDIDATES = 32,
    KEYS_PER_REQUEST = 8,
    WINDOW_MS = 4000,
    WATCH_MS = 60000,
    DISTANCE = 2048,
    WATCHED_SAMPLES_PER_SECOND = 200,
    SAMPLES_MIN = 5,
};
#define SHARE_MIN 0.04

/* The arrays have the current window and the previous one. */
struct candidate {
    struct key_name name;
    uint64_t estimate, requests[2];
    uint32_t samples[2];
};

struct hot_keys {
    struct node *node;
    struct prng random;
    uint64_t weight; /* the number of requests that the next sample stands for */
    msec_t window, watched_until;
    uint64_t requests[2];
    struct candidate candidates[CANDIDATES];
};

void key_name_init(struct key_name *name, int db, struct bytes key)
{
    name->db = db;
    name->length = key.n;
    name->hash = hash_bytes(key) + (uint64_t)db;
    memcpy(name->text, key.p, key_name_text(name).n);
}

struct bytes key_name_text(const struct key_name *name)
{
    return bytes_of(name->text, name->length < TOP_KEY_NAME ? name->length : TOP_KEY_NAME);
}

struct hot_keys *hot_keys_new(struct node *n)
{
    struct hot_keys *h = mem_zalloc(sizeof(*h));
    h->node = n;
    h->weight = 1;
    prng_init(&h->random, 1);
    return h;
}

void hot_keys_free(struct hot_keys *h)
{
    mem_free(h);
}

/* Starts a new window if it is due, and returns the time. */
static msec_t advance(struct hot_keys *h)
{
    msec_t now = io_now_monotonic(node_io(h->node)) / 1000;
    for (int i = 0; i < 2 && h->window + i < now / WINDOW_MS; i++) {
        for (struct candidate *c = h->candidates; c < h->candidates + CANDIDATES; c++) {
            c->estimate = c->requests[1] = c->requests[0];
            c->samples[1] = c->samples[0];
            c->requests[0] = c->samples[0] = 0;
        }
        h->requests[1] = h->requests[0];
        h->requests[0] = 0;
    }
    h->window = now / WINDOW_MS;
    return now;
}

static void count_key(struct hot_keys *h, int db, struct bytes key)
{
    struct key_name name;
    key_name_init(&name, db, key);
    struct candidate *c = h->candidates;
    for (struct candidate *other = c + 1; other < h->candidates + CANDIDATES && c->name.hash != name.hash; other++)
        if (other->name.hash == name.hash || other->estimate < c->estimate)
            c = other;
    if (c->name.hash != name.hash)
        *c = (struct candidate){ .name = name, .estimate = c->estimate };
    c->estimate += h->weight;
    c->requests[0] += h->weight;
    c->samples[0]++;
    h->requests[0] += h->weight;
}

static void count_request(struct hot_keys *h, const struct client *client, const struct command_entry *cmd, int argc,
                          const struct bytes *argv)
{
    struct key_refs keys;
    if (!command_arity_ok(cmd->row, argc) || command_keys(cmd, argv, argc, &keys) < 0)
        return;
    const uint8_t *served = client->flags & CLIENT_READONLY ? NULL : node_served(h->node);
    for (int i = 0; i < keys.n && i < KEYS_PER_REQUEST; i++) {
        struct bytes key = argv[keys.refs[i].index];
        if ((keys.refs[i].flags & KEY_NOT_KEY) || (served && !cluster_serves(served, key_slot(key))))
            continue;
        count_key(h, db_id(client->db), key);
        ks_huge_note_key(client->db, key);
    }
    key_refs_done(&keys);
}

int64_t hot_keys_sample(struct hot_keys *h, const struct client *client, const struct command_entry *cmd, int argc,
                        const struct bytes *argv)
{
    msec_t now = advance(h);
    unsigned state = client->flags & (CLIENT_AUTHENTICATED | CLIENT_HELD | CLIENT_STASHING);
    if (cmd && state == CLIENT_AUTHENTICATED && !client->kind->is_link && !client_is_closing(client))
        count_request(h, client, cmd, argc, argv);
    uint64_t mean = DISTANCE;
    if (now < h->watched_until)
        mean = recent_per_second(&node_stats(h->node)->rates, RATE_COMMANDS) / WATCHED_SAMPLES_PER_SECOND + 2;
    h->weight = mean;
    return 1 + (int64_t)prng_below(&h->random, 2 * mean - 1); /* A fixed distance would miss periodic requests. */
}

int hot_keys_top(struct hot_keys *h, struct hot_key ret_keys[static TOP_KEYS])
{
    msec_t now = advance(h);
    double seconds = (double)(WINDOW_MS + now % WINDOW_MS) / 1000, all = (double)(h->requests[0] + h->requests[1]);
    if (now >= h->watched_until) {
        h->weight = 1;
        node_dispatch(h->node)->until_sample = 0;
    }
    h->watched_until = now + WATCH_MS;
    int n = 0;
    for (const struct candidate *c = h->candidates; c < h->candidates + CANDIDATES; c++) {
        double requests = (double)(c->requests[0] + c->requests[1]);
        if (c->samples[0] + c->samples[1] < SAMPLES_MIN || requests < SHARE_MIN * all)
            continue;
        struct hot_key key = { c->name, requests / seconds, requests / all };
        if (n == TOP_KEYS && key.share <= ret_keys[n - 1].share)
            continue;
        int at = n < TOP_KEYS ? n++ : n - 1;
        for (; at > 0 && ret_keys[at - 1].share < key.share; at--)
            ret_keys[at] = ret_keys[at - 1];
        ret_keys[at] = key;
    }
    return n;
}
