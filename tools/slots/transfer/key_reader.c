/* See key_reader.h. */
#include "key_reader.h"

#include <stdlib.h>

#include "common/keyslot.h"
#include "common/memory/alloc.h"
#include "large_value.h"
#include "pieces.h"

enum { BATCH_KEYS = 256, SCAN_KEYS = 1000, BUDGET_MIN = 4 << 10, BUDGET_MAX = 4 << 20, BYTES_PER_KEY = 256 };
enum { PLACES_MAX = 256, PIECE_SIZE = 256 << 10, ATTEMPTS = 3, WARNINGS_MAX = 10 };

struct reading {
    struct member *m;
    unsigned flags;
    key_visitor *visit;
    void *context;
    int db;
    struct key_state states[BATCH_KEYS];
    uint64_t sizes[BATCH_KEYS];
    bool is_large[BATCH_KEYS];
};

bool keys_have_exact_ttls(const struct member *m)
{
    return info_number(m->info, "redis_version") >= 7;
}

bool keys_stay_untouched(const struct member *m)
{
    return info_number(m->info, "redis_version") > 7.1 || info_find(m->info, "ouro_version");
}

static bool counts_accesses(const struct member *m)
{
    return info_is(m->info, "maxmemory_policy", "allkeys-lfu") || info_is(m->info, "maxmemory_policy", "volatile-lfu");
}

/* The bytes of requests and replies that the server may have to hold at one time. */
static uint64_t budget_of(const struct member *m)
{
    double limit = info_number(m->info, "maxmemory");
    double share =
        (limit - info_number(m->info, "used_memory") + info_number(m->info, "mem_not_counted_for_evict")) / 8;
    return limit <= 0 || share > BUDGET_MAX ? BUDGET_MAX : share < BUDGET_MIN ? BUDGET_MIN : (uint64_t)share;
}

static size_t keys_within_budget(const struct member *m, size_t wanted)
{
    size_t fit = budget_of(m) / BYTES_PER_KEY;
    return fit < wanted ? fit : wanted;
}

/* The connection may be new, so its settings are sent each time. */
static bool select_database(struct member *m, int db)
{
    int optional = 0;
    if (keys_stay_untouched(m) && ++optional)
        remote_send(m->c, "CLIENT NO-TOUCH ON");
    if (!m->fleet->group && info_is(m->info, "role", "slave") && ++optional)
        remote_send(m->c, "READONLY");
    remote_send(m->c, "SELECT %d", db);
    while (optional--)
        reply_free(member_reply(m));
    struct reply *r = member_reply(m);
    bool ok = r || member_failed(m);
    reply_free(r);
    return ok;
}

/* Returns `otherwise` for an error or a missing key. */
static int64_t read_number(struct member *m, int64_t otherwise)
{
    struct reply *r = member_reply(m);
    int64_t number = r && r->type == REPLY_INTEGER ? r->integer : otherwise;
    reply_free(r);
    return number;
}

/* If the server hides a size and has a memory limit, that key is read on its own. */
static void measure(struct reading *r, size_t n)
{
    struct member *m = r->m;
    bool frequency = counts_accesses(m);
    uint64_t whole_max = budget_of(m) > PIECES_FROM ? budget_of(m) : PIECES_FROM;
    for (size_t i = 0; i < n; i++) {
        struct bytes key = r->states[i].name->key, field = r->states[i].name->text;
        remote_send(m->c, r->flags & KEYS_FIELDS ? "HSTRLEN %b %b" : "MEMORY USAGE %b SAMPLES 100", key.p, key.n,
                    field.p, field.n);
        if (r->flags & KEYS_USAGE)
            remote_send(m->c, "OBJECT %s %b", frequency ? "FREQ" : "IDLETIME", key.p, key.n);
    }
    for (size_t i = 0; i < n; i++) {
        struct reply *size = member_reply(m);
        r->sizes[i] = size ? (uint64_t)size->integer : info_number(m->info, "maxmemory") > 0 ? BUDGET_MAX : 0;
        r->is_large[i] = size && r->sizes[i] > whole_max && !(r->flags & KEYS_FIELDS);
        reply_free(size);
        if (r->flags & KEYS_USAGE)
            *(frequency ? &r->states[i].usage.freq : &r->states[i].usage.idle_s) = read_number(m, -1);
    }
}

static bool read_offset(struct member *m, int64_t *ret_offset)
{
    struct reply *role = member_reply(m);
    if (!role)
        return member_failed(m);
    *ret_offset = role->elements == 3   ? role->element[1]->integer
                  : role->elements == 5 ? role->element[4]->integer
                                        : -1;
    reply_free(role);
    return *ret_offset >= 0 || fleet_fail(m->fleet, "%s has lost the link to its master", m->address);
}

static const char *ttl_request(const struct member *m)
{
    return keys_have_exact_ttls(m) ? "PEXPIRETIME %b" : "PTTL %b";
}

static void set_ttl(const struct member *m, struct key_state *k, int64_t time)
{
    k->exists = time >= -1;
    k->expire = time < 0 ? NO_EXPIRE : time + (keys_have_exact_ttls(m) ? 0 : wall_ms());
}

static bool read_state(struct reading *r, struct key_state *k, int64_t *offset)
{
    struct member *m = r->m;
    bool values = r->flags & KEYS_VALUES;
    struct reply *ttl = member_reply(m), *dump = ttl && values ? member_reply(m) : NULL;
    bool ok = ttl && (dump || !values);
    if (!ok)
        (void)member_failed(m);
    k->from = *offset;
    ok = ok && (!(r->flags & KEYS_OFFSETS) || read_offset(m, offset));
    k->until = *offset;
    if (ok) {
        set_ttl(m, k, (ttl->elements ? ttl->element[0] : ttl)->integer);
        k->exists &= !dump || dump->str;
        k->dump = dump ? bytes_of(dump->str, dump->len) : BYTES("");
        ok = r->visit(r->context, k);
    }
    reply_free(ttl);
    reply_free(dump);
    return ok;
}

/* Without KEYS_OFFSETS, DUMP is the last request, so the server does not check its memory while it holds that reply. */
static bool read_pipelined(struct reading *r, struct key_state *keys, size_t n)
{
    struct member *m = r->m;
    bool offsets = r->flags & KEYS_OFFSETS, fields = r->flags & KEYS_FIELDS;
    if (offsets)
        remote_send(m->c, "ROLE");
    for (size_t i = 0; i < n; i++) {
        struct bytes key = keys[i].name->key, field = keys[i].name->text;
        remote_send(m->c, fields ? "HPEXPIRETIME %b FIELDS 1 %b" : ttl_request(m), key.p, key.n, field.p, field.n);
        if (r->flags & KEYS_VALUES)
            remote_send(m->c, fields ? "HGET %b %b" : "DUMP %b", key.p, key.n, field.p, field.n);
        if (offsets)
            remote_send(m->c, "ROLE");
    }
    int64_t offset = 0;
    bool ok = !offsets || read_offset(m, &offset);
    for (size_t i = 0; ok && i < n; i++)
        ok = read_state(r, &keys[i], &offset);
    if (!ok) /* Replies are still pending. */
        member_disconnect(m);
    return ok;
}

static bool ask_offset(struct reading *r, int64_t *ret_offset)
{
    if (!(r->flags & KEYS_OFFSETS))
        return true;
    remote_send(r->m->c, "ROLE");
    return read_offset(r->m, ret_offset);
}

/* Returns false if the key cannot be read at all. If `payload` stays empty, `v` has the reason. */
static bool try_pieces(struct reading *r, struct key_state *k, struct large_value *v, struct buf *payload)
{
    struct member *m = r->m;
    uint64_t size = budget_of(m) / 2;
    *v = (struct large_value){ m, k->name->key, size < PIECE_SIZE ? size : PIECE_SIZE };
    large_value_begin(v);
    bool ok = ask_offset(r, &k->from);
    large_value_read_groups(v);
    struct reply *ttl = member_ask(m, ttl_request(m), v->key.p, v->key.n);
    if (ttl && ttl->type != REPLY_INTEGER)
        ok = fleet_fail(m->fleet, "%s allows MULTI, but neither EXEC nor DISCARD", m->address);
    ok = ok && (ttl || member_failed(m)) && ask_offset(r, &k->until);
    set_ttl(m, k, ttl ? ttl->integer : -1);
    reply_free(ttl);
    if (!large_value_end(v, payload))
        buf_clear(payload);
    return ok && (m->c || member_failed(m)) && fleet_continues(m->fleet);
}

static bool read_large(struct reading *r, struct key_state *k)
{
    static int warnings;
    struct large_value v = { .has_changed = true };
    struct buf payload = BUF_INIT(BUF_UNLIMITED);
    char text[KEY_TEXT_SIZE];
    bool ok = true;
    for (int i = 0; ok && v.has_changed && i < ATTEMPTS; i++)
        ok = try_pieces(r, k, &v, &payload);
    bool is_read = payload.n || !k->exists;
    k->dump = k->exists ? buf_bytes(&payload) : BYTES("");
    if (ok && !is_read && ++warnings <= WARNINGS_MAX)
        progress_warn("reading the large key %s with DUMP, which blocks %s, instead of in pieces: %s%s",
                      key_text(k->name->db, v.key, text), r->m->address, v.error,
                      warnings == WARNINGS_MAX ? "; further such keys are not listed" : "");
    ok = ok && (is_read ? r->visit(r->context, k) : read_pipelined(r, k, 1));
    buf_done(&payload);
    return ok;
}

/* The keys are in the selected database. */
static bool read_batch(struct reading *r, size_t n)
{
    if (r->flags & KEYS_VALUES)
        measure(r, n);
    uint64_t budget = budget_of(r->m);
    for (size_t first = 0, end = 0; first < n; first = end) {
        uint64_t bytes = r->sizes[end++];
        while (end < n && (bytes += r->sizes[end]) <= budget)
            end++;
        struct key_state *keys = r->states + first; /* A large key exceeds the budget, so it is alone. */
        if (!(r->is_large[first] ? read_large(r, keys) : read_pipelined(r, keys, end - first)))
            return false;
    }
    return true;
}

bool keys_read(struct member *m, const struct keyset_item *keys, size_t n, unsigned flags, key_visitor *visit,
               void *context)
{
    struct reading r = { m, flags, visit, context, .db = -1 };
    size_t batch_max = keys_within_budget(m, BATCH_KEYS);
    for (size_t at = 0; at < n;) {
        if (keys[at].db != r.db && !select_database(m, r.db = keys[at].db))
            return false;
        size_t batch = 0;
        for (; at < n && batch < batch_max && keys[at].db == r.db; at++)
            r.states[batch++] = (struct key_state){ .name = &keys[at], .usage = { -1, -1 } };
        if (!read_batch(&r, batch))
            return false;
    }
    return true;
}

static bool read_places(struct member *m, struct bytes value, struct list_ends *e)
{
    struct reply *r = member_reply(m);
    bool ok = r && r->elements < PLACES_MAX;
    if (ok && r->elements)
        e->places = mem_realloc(e->places, (e->places_n + r->elements) * sizeof(*e->places));
    for (size_t i = 0; ok && i < r->elements; i++)
        e->places[e->places_n++] = (struct list_place){ r->element[i]->integer, value };
    reply_free(r);
    return ok || fleet_fail(m->fleet, "%s cannot list the positions of a value", m->address);
}

static int by_index(const void *a, const void *b)
{
    const struct list_place *x = a, *y = b;
    return (x->index > y->index) - (x->index < y->index);
}

bool list_ends_read(struct member *m, const struct keyset_item *key, int64_t head, int64_t tail,
                    const struct keyset *values, struct list_ends *e)
{
    if (!select_database(m, key->db))
        return false;
    remote_send(m->c, "ROLE");
    remote_send(m->c, "LLEN %b", key->key.p, key->key.n);
    remote_send(m->c, "LRANGE %b 0 %lld", key->key.p, key->key.n, (long long)head);
    remote_send(m->c, "LRANGE %b %lld -1", key->key.p, key->key.n, (long long)-tail - 1);
    for (size_t i = 0; i < values->n; i++)
        remote_send(m->c, "LPOS %b %b COUNT %d", key->key.p, key->key.n, values->items[i].key.p, values->items[i].key.n,
                    PLACES_MAX);
    remote_send(m->c, "ROLE");
    bool ok = read_offset(m, &e->from);
    e->length = read_number(m, -1);
    e->head = member_reply(m);
    e->tail = member_reply(m);
    ok = ok && ((e->head && e->tail) || member_failed(m));
    for (size_t i = 0; i < values->n; i++)
        ok &= read_places(m, values->items[i].key, e);
    if (e->places_n)
        qsort(e->places, e->places_n, sizeof(*e->places), by_index);
    return read_offset(m, &e->until) && ok;
}

void list_ends_done(struct list_ends *e)
{
    reply_free(e->head);
    reply_free(e->tail);
    mem_free(e->places);
    *e = (struct list_ends){ 0 };
}

bool keys_scan(struct member *m, int db, const char *match, page_visitor *visit, void *context)
{
    char cursor[64] = "0";
    bool ok = true;
    do {
        if (!select_database(m, db))
            return false;
        int count = (int)keys_within_budget(m, SCAN_KEYS);
        struct reply *r = member_ask(m, "SCAN %s COUNT %d MATCH %s", cursor, count, match ? match : "*");
        if (!r || r->elements != 2 || !r->element[0]->str) {
            (void)fleet_fail(m->fleet, "SCAN failed: %s", r ? "invalid reply" : m->error);
            reply_free(r);
            return false;
        }
        (void)snprintf(cursor, sizeof(cursor), "%s", r->element[0]->str);
        struct keyset page = { 0 };
        for (size_t i = 0; i < r->element[1]->elements; i++) {
            struct bytes key = bytes_of(r->element[1]->element[i]->str, r->element[1]->element[i]->len);
            const struct member *owner = m->fleet->owner[key_slot(key)];
            if (m->fleet->group || owner == m || owner == m->master)
                (void)keyset_add(&page, db, key);
        }
        reply_free(r);
        ok = visit(context, &page) && fleet_continues(m->fleet);
        keyset_clear(&page);
    } while (ok && strcmp(cursor, "0") != 0);
    return ok;
}
