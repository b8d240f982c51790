/* See hot_keys.h. */
#include "hot_keys.h"

#include "common/memory/alloc.h"
#include "common/clock.h"
#include "common/hash.h"
#include "common/table/table.h"
#include "common/text.h"

enum { WATCH_US = 1000000, COMMANDS_MAX = 20000, COMMANDS_ON_REQUEST = 1000000, REQUESTS_MIN = 20 };

struct seen {
    unsigned requests;
    size_t n;
    char key[];
};

struct hot_keys {
    struct table table; /* of struct seen */
    bool wanted[SLOTS];
    unsigned requests[SLOTS];
    bool covers_all;
    struct reply *commands; /* the reply to COMMAND, or NULL */
};

static struct bytes seen_key(const void *item)
{
    const struct seen *s = item;
    return bytes_of(s->key, s->n);
}

static uint64_t key_hash(struct bytes key)
{
    return hash_bytes(key);
}

static const struct table_kind kind = { .key = seen_key, .hash = key_hash };

struct hot_keys *hot_keys_new(void)
{
    struct hot_keys *h = mem_zalloc(sizeof(*h));
    table_init(&h->table);
    return h;
}

static void free_item(void *ctx, void *item)
{
    (void)ctx;
    mem_free(item);
}

void hot_keys_free(struct hot_keys *h)
{
    if (!h)
        return;
    uint64_t pos = 0;
    while (!table_clear_some(&h->table, &pos, free_item, NULL))
        continue;
    reply_free(h->commands);
    mem_free(h);
}

static struct seen *find(struct hot_keys *h, struct bytes key)
{
    struct table_at at;
    return table_find(&h->table, &kind, key_hash(key), key, &at);
}

static void count(struct hot_keys *h, struct bytes key)
{
    struct seen *s = find(h, key);
    if (!s) {
        s = mem_zalloc(sizeof(*s) + key.n);
        s->n = key.n;
        memcpy(s->key, key.p, key.n);
        table_insert(&h->table, &kind, key_hash(key), s, TABLE_NOT_DUE);
    }
    s->requests++;
    h->requests[key_slot(key)]++;
}

/* An entry of COMMAND has the name, the arity, the flags and the position of the first key. */
static bool starts_with_key(const struct hot_keys *h, struct bytes name)
{
    for (size_t i = 0; h->commands && i < h->commands->elements; i++) {
        struct reply **all = h->commands->element, *entry = all[i];
        if (entry->elements < 4 || !entry->element[0]->str || !bytes_is(name, entry->element[0]->str))
            continue;
        all[i] = all[i / 2]; /* Frequent commands move to the front. */
        all[i / 2] = entry;
        return entry->element[3]->integer == 1;
    }
    return true;
}

/* Returns the index of the command's first key, or at least argc. MONITOR shows a script's commands individually. */
static size_t first_key(const struct hot_keys *h, const struct bytes *argv, size_t argc)
{
    static const char *const second[] = { "bitop", "lmpop", "memory",     "object", "sintercard", "xgroup",
                                          "xinfo", "zdiff", "zintercard", "zinter", "zmpop",      "zunion" };
    for (size_t i = 0; i < sizeof(second) / sizeof(*second); i++)
        if (bytes_is(argv[0], second[i]))
            return 2;
    if (bytes_is(argv[0], "blmpop") || bytes_is(argv[0], "bzmpop"))
        return 3;
    if (!bytes_is(argv[0], "xread") && !bytes_is(argv[0], "xreadgroup"))
        return starts_with_key(h, argv[0]) ? 1 : argc;
    size_t streams = 1;
    while (streams < argc && !bytes_is(argv[streams], "streams"))
        streams++;
    return streams + 1;
}

/* The line has the form: 1339518083.107412 [0 127.0.0.1:60866] "get" "key". */
static void read_line(struct hot_keys *h, const char *line)
{
    const char *command = strstr(line, "] \"");
    struct arena arena;
    struct bytes *argv;
    size_t argc;
    arena_init(&arena);
    if (command && text_split(bytes_of_str(command + 2), &arena, &argv, &argc) && argc > 1) {
        size_t at = first_key(h, argv, argc);
        if (at < argc && h->wanted[key_slot(argv[at])])
            count(h, argv[at]);
    }
    arena_done(&arena);
}

static bool watch(struct hot_keys *h, struct member *m, usec_t duration, int commands_max)
{
    if (!h->commands)
        h->commands = member_ask(m, "COMMAND");
    struct remote *c = member_connect(m);
    if (!c)
        return false;
    struct fault fault;
    struct reply *r = remote_ask(c, &fault, "MONITOR");
    bool accepted = r != NULL;
    if (!accepted)
        member_set_fault(m, &fault);
    usec_t end = clock_monotonic_us() + duration;
    c->timeout = (double)duration / 1e6; /* An idle server makes the last read time out. */
    for (int commands = 0; r; commands++) {
        if (r->str)
            read_line(h, r->str);
        reply_free(r);
        r = commands < commands_max && clock_monotonic_us() < end ? remote_reply(c, NULL) : NULL;
    }
    remote_close(c);
    return accepted;
}

bool hot_keys_observe_all(struct hot_keys *h, struct member *m, double seconds, struct load ret_slots[SLOTS])
{
    h->covers_all = true;
    for (int s = 0; s < SLOTS; s++)
        h->wanted[s] = true;
    if (!watch(h, m, seconds > 0 ? (usec_t)(seconds * 1e6) : WATCH_US,
               seconds > 0 ? COMMANDS_ON_REQUEST : COMMANDS_MAX))
        return member_failed(m);
    for (int s = 0; s < SLOTS; s++)
        ret_slots[s].of[BY_OPS] = h->requests[s];
    return true;
}

void hot_keys_observe(struct hot_keys *h, struct fleet *f, const int *slots, int slots_n)
{
    EACH_MEMBER(f, m) {
        bool owns_any = false;
        for (int i = 0; i < slots_n; i++) {
            h->wanted[slots[i]] = f->owner[slots[i]] == m;
            owns_any |= h->wanted[slots[i]];
        }
        if (owns_any)
            (void)watch(h, m, WATCH_US, COMMANDS_MAX);
    }
}

bool hot_keys_cover(const struct hot_keys *h, unsigned slot)
{
    return h->covers_all || h->requests[slot] >= REQUESTS_MIN;
}

double hot_keys_take(struct hot_keys *h, struct bytes key)
{
    struct seen *s = find(h, key);
    if (!s)
        return 0;
    double share = (double)s->requests / h->requests[key_slot(key)];
    s->requests = 0;
    return share;
}

struct visit {
    const struct hot_keys *h;
    void (*fn)(void *ctx, struct bytes key, double share);
    void *ctx;
};

static void visit_item(void *ctx, void *item)
{
    const struct visit *v = ctx;
    const struct seen *s = item;
    unsigned slot = key_slot(seen_key(s));
    if (s->requests > 0 && hot_keys_cover(v->h, slot))
        v->fn(v->ctx, seen_key(s), (double)s->requests / v->h->requests[slot]);
}

void hot_keys_each(const struct hot_keys *h, void (*visit)(void *ctx, struct bytes key, double share), void *ctx)
{
    struct visit v = { h, visit, ctx };
    uint64_t cursor = 0;
    do
        cursor = table_scan(&h->table, cursor, visit_item, &v);
    while (cursor);
}
