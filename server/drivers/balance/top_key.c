/* See top_key.h. */
#include "server/drivers/balance/top_key.h"

#include <string.h>

#include "common/memory/alloc.h"
#include "common/hash.h"
#include "server/base/parts.h"
#include "server/clients/monitor.h"
#include "server/request/background.h"
#include "server/request/route.h"

enum {
    SEARCH_MS = 250,
    RESULT_MS = 10000,
    SCAN_US = 125000, /* in all slices */
    CANDIDATES = 16,
    MEMORY_SAMPLES = 64,
};

/* The Space-Saving algorithm: a new name replaces the candidate with the lowest estimate and inherits that estimate. */
struct tally {
    struct candidate {
        uint64_t hash;
        double estimate, certain;
        struct balance_key name;
    } of[CANDIDATES];
};

struct top_key {
    struct node *node;
    unsigned slot;
    enum balance_metric by;
    msec_t began_at; /* 0: no search yet */
    bool searching;
    int db;
    uint64_t cursor;
    struct background_work work;
    usec_t scanned_us;
    double total;
    struct tally keys, tags;
    struct balance_key result;
};

struct top_key *top_key_new(struct node *n)
{
    struct top_key *t = mem_zalloc(sizeof(*t));
    t->node = n;
    return t;
}

void top_key_free(struct top_key *t)
{
    if (t && t->searching)
        monitors_tap(node_monitors(t->node), NULL, NULL);
    mem_free(t);
}

static void tally_add(struct tally *t, struct bytes name, bool is_tag, double weight)
{
    uint64_t hash = hash_bytes(name);
    struct candidate *c = &t->of[0];
    for (int i = 1; i < CANDIDATES && c->hash != hash; i++)
        if (t->of[i].hash == hash || t->of[i].estimate < c->estimate)
            c = &t->of[i];
    if (c->hash != hash) {
        c->hash = hash;
        c->certain = 0;
        c->name.found = true;
        c->name.is_tag = is_tag;
        c->name.n = name.n < BALANCE_KEY ? name.n : BALANCE_KEY;
        memcpy(c->name.text, name.p, c->name.n);
    }
    c->estimate += weight;
    c->certain += weight;
}

static struct balance_key tally_majority(const struct tally *t, double total)
{
    for (int i = 0; i < CANDIDATES; i++)
        if (t->of[i].certain > 0 && t->of[i].certain * 2 >= total)
            return t->of[i].name;
    return (struct balance_key){ 0 };
}

static void count(struct top_key *t, struct bytes key, double weight)
{
    t->total += weight;
    if (t->by != BALANCE_KEYS)
        tally_add(&t->keys, key, false, weight);
    const char *open = memchr(key.p, '{', key.n);
    const char *close = open ? memchr(open, '}', key.n - (size_t)(open - key.p)) : NULL;
    if (close && close > open + 1)
        tally_add(&t->tags, bytes_of(open, (size_t)(close - open) + 1), true, weight);
}

static void on_command(void *ctx, const struct call *c, uint64_t ns)
{
    struct top_key *t = ctx;
    struct route route;
    route_find(c->client, c->cmd, c->argc, c->argv, NULL, &route);
    if (route.slot == (int)t->slot)
        count(t, route.key, t->by == BALANCE_CPU ? (double)ns : 1);
}

static void on_entry(void *ctx, struct entry *e)
{
    struct top_key *t = ctx;
    count(t, entry_key(e), t->by == BALANCE_MEMORY ? (double)entry_memory(e, MEMORY_SAMPLES) : 1);
}

static bool watches_commands(const struct top_key *t)
{
    return t->by == BALANCE_CPU || t->by == BALANCE_OPS;
}

struct balance_key top_key_ask(struct top_key *t, unsigned slot, enum balance_metric by, msec_t now)
{
    (void)top_key_step(t, now);
    bool same = t->began_at && t->slot == slot && t->by == by;
    if (same && (t->searching || (t->result.found && now - t->began_at < RESULT_MS)))
        return t->result;
    struct balance_key last = same && now - t->began_at < 2 * (msec_t)RESULT_MS ? t->result : (struct balance_key){ 0 };
    *t =
        (struct top_key){ .node = t->node, .slot = slot, .by = by, .began_at = now, .searching = true, .result = last };
    monitors_tap(node_monitors(t->node), watches_commands(t) ? on_command : NULL, t);
    return last;
}

/* Returns true if the scan needs another iteration. */
static bool scan(struct top_key *t)
{
    struct keyspace *ks = node_keyspace(t->node);
    if (!background_begin(t->node, &t->work, WORK_UPKEEP, 1))
        return true;
    do {
        t->cursor = db_scan_slot(ks_db(ks, t->db), t->slot, t->cursor, on_entry, t);
        t->db += t->cursor == 0;
    } while (t->db < ks_databases(ks) && !background_is_over(&t->work, 0));
    bool continues = t->db < ks_databases(ks) && t->scanned_us < SCAN_US;
    t->scanned_us += background_end(t->node, &t->work, continues);
    return continues;
}

msec_t top_key_step(struct top_key *t, msec_t now)
{
    if (!t->searching)
        return INT64_MAX;
    if (watches_commands(t) && now < t->began_at + SEARCH_MS)
        return t->began_at + SEARCH_MS;
    if (!watches_commands(t) && scan(t))
        return now;

    /* An incomplete scan is a fair sample of the tags, but a key must be compared with the whole slot. */
    bool partial = t->by == BALANCE_MEMORY && t->db < ks_databases(node_keyspace(t->node));
    t->result = tally_majority(&t->keys, partial ? (double)ks_slot_memory(node_keyspace(t->node), t->slot) : t->total);
    if (!t->result.found)
        t->result = tally_majority(&t->tags, t->total);
    t->searching = false;
    monitors_tap(node_monitors(t->node), NULL, NULL);
    return INT64_MAX;
}
