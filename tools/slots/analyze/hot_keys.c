/* See hot_keys.h. */
#include "hot_keys.h"

#include <stdlib.h>

#include "common/memory/alloc.h"
#include "common/clock.h"
#include "common/hash.h"
#include "common/table/table.h"
#include "common/text.h"

enum { WATCH_US = 1000000, COMMANDS_MAX = 20000, COMMANDS_ON_REQUEST = 1000000, REQUESTS_MIN = 20 };

struct seen {
    unsigned requests;
    size_t n;
    char name[]; /* the number of the database as an int, and the key */
};

struct hot_keys {
    struct table table; /* of struct seen */
    bool wanted[SLOTS];
    unsigned requests[SLOTS];
    bool covers_all;
    struct buf name;        /* of the last lookup */
    struct reply *commands; /* the reply to COMMAND, or NULL */
};

static struct bytes seen_name(const void *item)
{
    const struct seen *s = item;
    return bytes_of(s->name, s->n);
}

static uint64_t key_hash(struct bytes key)
{
    return hash_bytes(key);
}

static const struct table_kind kind = { .key = seen_name, .hash = key_hash };

struct hot_keys *hot_keys_new(void)
{
    struct hot_keys *h = mem_zalloc(sizeof(*h));
    table_init(&h->table);
    h->name = BUF_INIT(BUF_UNLIMITED);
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
    buf_done(&h->name);
    mem_free(h);
}

static struct seen *find(struct hot_keys *h, int db, struct bytes key)
{
    buf_clear(&h->name);
    (void)buf_append(&h->name, bytes_of(&db, sizeof(db)));
    (void)buf_append(&h->name, key);
    return table_find(&h->table, &kind, key_hash(buf_bytes(&h->name)), buf_bytes(&h->name), NULL);
}

static void count(struct hot_keys *h, int db, struct bytes key)
{
    struct seen *s = find(h, db, key);
    if (!s) {
        s = mem_zalloc(sizeof(*s) + h->name.n);
        s->n = h->name.n;
        memcpy(s->name, h->name.p, s->n);
        table_insert(&h->table, &kind, key_hash(seen_name(s)), s, TABLE_NOT_DUE);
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
    const char *client = strchr(line, '[');
    const char *command = strstr(line, "] \"");
    struct arena arena;
    struct bytes *argv;
    size_t argc;
    arena_init(&arena);
    if (client && command && text_split(bytes_of_str(command + 2), &arena, &argv, &argc) && argc > 1) {
        size_t at = first_key(h, argv, argc);
        if (at < argc && h->wanted[key_slot(argv[at])])
            count(h, (int)strtol(client + 1, NULL, 10), argv[at]);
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

double hot_keys_take(struct hot_keys *h, int db, struct bytes key)
{
    struct seen *s = find(h, db, key);
    if (!s)
        return 0;
    double share = (double)s->requests / h->requests[key_slot(key)];
    s->requests = 0;
    return share;
}

struct visit {
    const struct hot_keys *h;
    hot_key_fn *fn;
    void *ctx;
};

static void visit_item(void *ctx, void *item)
{
    const struct visit *v = ctx;
    const struct seen *s = item;
    int db;
    memcpy(&db, s->name, sizeof(db));
    struct bytes key = bytes_of(s->name + sizeof(db), s->n - sizeof(db));
    unsigned slot = key_slot(key);
    if (s->requests > 0 && hot_keys_cover(v->h, slot))
        v->fn(v->ctx, db, key, (double)s->requests / v->h->requests[slot]);
}

void hot_keys_each(const struct hot_keys *h, hot_key_fn *visit, void *ctx)
{
    struct visit v = { h, visit, ctx };
    uint64_t cursor = 0;
    do
        cursor = table_scan(&h->table, cursor, visit_item, &v);
    while (cursor);
}
