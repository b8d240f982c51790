/* See large_keys.h. */
#include "server/observe/large_keys.h"

#include <math.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/disk/loading.h"
#include "server/request/background.h"

enum {
    BYTES_MIN = 64 * 1024,
    ELEMENT_SAMPLES = 16,
    FIRST_US = 200,        /* A query scans this long itself, so that a small data set gets a complete answer. */
    US_PER_SECOND = 20000, /* The rest may take 2% of a CPU. */
    REST_FACTOR = 10,
    RECENT_US = 60000000,
};

struct large_keys {
    struct node *node;
    bool is_scanning;
    struct background_work work;
    usec_t allowed_us; /* until the next run of the cron */
    usec_t began_at, rests_until;
    uint64_t scan, cursor, visited;
    int db, n;
    struct large_key top[TOP_KEYS]; /* in descending order */
};

struct large_keys *large_keys_new(struct node *n)
{
    struct large_keys *l = mem_zalloc(sizeof(*l));
    l->node = n;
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

static bool may_scan(const struct large_keys *l)
{
    return l->is_scanning && loading_state(node_loading(l->node)) == LOADING_NONE;
}

static void scan_for(struct large_keys *l, usec_t us)
{
    struct keyspace *ks = node_keyspace(l->node);
    usec_t now = clock_monotonic_us();
    do {
        struct db *db = ks_db(ks, l->db);
        l->cursor = db_size(db) ? db_scan_visible(db, l->cursor, visit, l) : 0;
        l->db += l->cursor == 0;
    } while (l->db < ks_databases(ks) && clock_monotonic_us() < now + us);
    if (l->db < ks_databases(ks))
        return;
    l->is_scanning = false;
    l->rests_until = now + REST_FACTOR * (now - l->began_at);
}

void large_keys_cron(struct large_keys *l)
{
    l->allowed_us = US_PER_SECOND / node_options(l->node)->process.hz;
}

bool large_keys_turn(struct large_keys *l)
{
    if (l->allowed_us <= 0 || !may_scan(l))
        return false;
    usec_t slice_us = background_begin(l->node, &l->work, WORK_COPY, 1);
    if (!slice_us)
        return true;
    scan_for(l, slice_us < l->allowed_us ? slice_us : l->allowed_us);
    l->allowed_us -= clock_monotonic_us() - l->work.began;
    bool continues = l->is_scanning && l->allowed_us > 0;
    (void)background_end(l->node, &l->work, continues);
    return continues;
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
            if (key->seen_in + l->is_scanning >= l->scan)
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
    if (!l->is_scanning && now >= l->rests_until) {
        l->scan++;
        l->began_at = now;
        l->visited = 0;
        l->db = 0;
        l->is_scanning = true;
        if (may_scan(l))
            scan_for(l, FIRST_US);
    }
    memcpy(ret_keys, l->top, sizeof(l->top));
    return l->n;
}

double large_keys_progress(const struct large_keys *l)
{
    if (!l->is_scanning || (l->rests_until && l->began_at - l->rests_until < RECENT_US))
        return 1;
    return fmin(0.99, (double)l->visited / (double)(ks_keys(node_keyspace(l->node)) + 1));
}
