/* See large_keys.h. */
#include "server/observe/large_keys.h"

#include <math.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "server/base/parts.h"
#include "server/disk/loading.h"

enum {
    BYTES_MIN = 64 * 1024,
    ELEMENT_SAMPLES = 16,
    STEP_US = 200,
    STEP_EVERY_US = 10000,
    REST_FACTOR = 10,
    RECENT_US = 60000000,
};

struct large_keys {
    struct node *node;
    usec_t step_at; /* INT64_MAX between scans */
    usec_t began_at, rests_until;
    uint64_t scan, cursor, visited;
    int db, n;
    struct large_key top[TOP_KEYS]; /* in descending order */
};

struct large_keys *large_keys_new(struct node *n)
{
    struct large_keys *l = mem_zalloc(sizeof(*l));
    l->node = n;
    l->step_at = INT64_MAX;
    return l;
}

void large_keys_free(struct large_keys *l)
{
    mem_free(l);
}

static void insert(struct large_keys *l, const struct large_key *key)
{
    int kept = 0;
    for (int i = 0; i < l->n; i++)
        if (l->top[i].name.hash != key->name.hash)
            l->top[kept++] = l->top[i];
    l->n = kept;
    if (l->n == TOP_KEYS && key->bytes <= l->top[l->n - 1].bytes)
        return;
    int at = l->n < TOP_KEYS ? l->n++ : l->n - 1;
    for (; at > 0 && l->top[at - 1].bytes < key->bytes; at--)
        l->top[at] = l->top[at - 1];
    l->top[at] = *key;
}

static void measure(struct large_keys *l, int db, const struct entry *e)
{
    size_t bytes = entry_memory(e, ELEMENT_SAMPLES);
    if (bytes < BYTES_MIN)
        return;
    struct large_key key = { .type = value_type_name(entry_type(e)), .bytes = bytes, .seen_in = l->scan };
    key_name_init(&key.name, db, entry_key(e));
    insert(l, &key);
}

static void visit(void *ctx, struct entry *e)
{
    struct large_keys *l = ctx;
    l->visited++;
    measure(l, l->db, e);
}

static void step(struct large_keys *l, usec_t now)
{
    struct keyspace *ks = node_keyspace(l->node);
    l->step_at = now + STEP_EVERY_US;
    if (loading_state(node_loading(l->node)) != LOADING_NONE)
        return;
    usec_t end = clock_monotonic_us() + STEP_US;
    do {
        struct db *db = ks_db(ks, l->db);
        l->cursor = db_size(db) ? db_scan_visible(db, l->cursor, visit, l) : 0;
        l->db += l->cursor == 0;
    } while (l->db < ks_databases(ks) && clock_monotonic_us() < end);
    if (l->db < ks_databases(ks))
        return;
    l->step_at = INT64_MAX;
    l->rests_until = now + REST_FACTOR * (now - l->began_at);
}

usec_t large_keys_turn(struct large_keys *l, usec_t now)
{
    if (__builtin_expect(now >= l->step_at, 0))
        step(l, now);
    return l->step_at;
}

/* A key whose name was cut cannot be looked up, so it stays until a whole scan has missed it. */
static void measure_again(struct large_keys *l)
{
    struct large_key old[TOP_KEYS];
    int n = l->n;
    memcpy(old, l->top, sizeof(old));
    l->n = 0;
    for (const struct large_key *key = old; key < old + n; key++) {
        if (key->name.length > TOP_KEY_NAME) {
            if (key->seen_in + (l->step_at != INT64_MAX) >= l->scan)
                insert(l, key);
            continue;
        }
        struct entry *e = ks_find(ks_db(node_keyspace(l->node), key->name.db), key_name_text(&key->name), KS_ASIDE);
        if (e)
            measure(l, key->name.db, e);
    }
}

int large_keys_top(struct large_keys *l, struct large_key ret_keys[static TOP_KEYS])
{
    usec_t now = io_now_monotonic(node_io(l->node));
    if (loading_state(node_loading(l->node)) == LOADING_BLOCKING)
        l->n = 0;
    measure_again(l);
    if (l->step_at == INT64_MAX && now >= l->rests_until) {
        l->scan++;
        l->began_at = now;
        l->visited = 0;
        l->db = 0;
        step(l, now);
    }
    memcpy(ret_keys, l->top, sizeof(l->top));
    return l->n;
}

double large_keys_progress(const struct large_keys *l)
{
    if (l->step_at == INT64_MAX || (l->rests_until && l->began_at - l->rests_until < RECENT_US))
        return 1;
    return fmin(0.99, (double)l->visited / (double)(ks_keys(node_keyspace(l->node)) + 1));
}
