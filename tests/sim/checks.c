#include "tests/sim/checks.h"

#include "common/memory/alloc.h"

struct seen {
    uint64_t key, digest; /* key 0 = free */
    int host;
};

struct checks {
    struct world *world;
    struct ledger *ledger;
    struct seen *table;
    size_t n, cap;
};

struct checks *checks_new(struct world *w)
{
    struct checks *c = mem_zalloc(sizeof(*c));
    c->world = w;
    c->ledger = ledger_new();
    c->cap = 1 << 10;
    c->table = mem_zalloc(c->cap * sizeof(*c->table));
    return c;
}

void checks_free(struct checks *c)
{
    ledger_free(c->ledger);
    mem_free(c->table);
    mem_free(c);
}

struct ledger *checks_ledger(const struct checks *c)
{
    return c->ledger;
}

static struct seen *slot(const struct checks *c, uint64_t key)
{
    size_t i = key & (c->cap - 1);
    while (c->table[i].key && c->table[i].key != key)
        i = (i + 1) & (c->cap - 1);
    return &c->table[i];
}

static void grow(struct checks *c)
{
    struct seen *old = c->table;
    size_t n = c->cap;
    c->cap *= 2;
    c->table = mem_zalloc(c->cap * sizeof(*c->table));
    for (size_t i = 0; i < n; i++)
        if (old[i].key)
            *slot(c, old[i].key) = old[i];
    mem_free(old);
}

static uint64_t key_of(const char *id, int64_t offset)
{
    uint64_t words[2];
    memcpy(words, id, sizeof(words)); /* IDs are random, so a part of one identifies it */
    uint64_t state = prng_split(&words[0]) ^ words[1];
    state = prng_split(&state) + (uint64_t)offset;
    return prng_split(&state) | 1ull << 63;
}

uint64_t checks_digest(const struct checks *c, const char *id, int64_t offset)
{
    return slot(c, key_of(id, offset))->digest;
}

void checks_state(struct checks *c, int host, const char *id, int64_t offset, uint64_t digest)
{
    uint64_t key = key_of(id, offset);
    struct seen *s = slot(c, key);
    if (!s->key) {
        *s = (struct seen){ key, digest, host };
        if (++c->n > c->cap / 2)
            grow(c);
    } else if (s->digest != digest) {
        world_fail(c->world, "data-differs", "%s:%lld names different data on %s and on %s", id, (long long)offset,
                   world_name(c->world, host), world_name(c->world, s->host));
    }
}

void checks_monotone(struct checks *c, int host, const char *id_before, int64_t before, const char *id, int64_t after)
{
    if (memcmp(id_before, id, REPL_ID_LEN) == 0 && after < before)
        world_fail(c->world, "offset-went-back", "the offset of %s went from %lld to %lld within %s",
                   world_name(c->world, host), (long long)before, (long long)after, id);
}

uint64_t checks_states(const struct checks *c)
{
    return c->n;
}
