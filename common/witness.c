/* The witness's table of decided pairs, and the text form of its messages. */
#include "common/witness.h"

#include <inttypes.h>
#include <stdio.h>

#include "common/alloc.h"
#include "common/text.h"

enum { ID_DIGITS = 16, CAPACITY_MIN = 16 };

/* An entry of the open-addressing table. It is free while `winner` is 0. */
struct witness_pair {
    uint64_t winner, loser;
};

static const struct {
    const char *prefix;
    size_t ids;
} kinds[] = {
    [WITNESS_HERE] = { "strong:here", 1 },
    [WITNESS_ASK] = { "strong:ask", 3 },
    [WITNESS_SAYS] = { "strong:says", 3 },
};

/* Reads a colon and the ID after it. Returns 0 if they are invalid. */
static uint64_t parse_id(const char *p)
{
    uint8_t raw[ID_DIGITS / 2];
    if (p[0] != ':' || !text_unhex(raw, sizeof raw, bytes_of(p + 1, ID_DIGITS)))
        return 0;
    uint64_t id = 0;
    for (size_t i = 0; i < sizeof raw; i++)
        id = id << 8 | raw[i];
    return id;
}

bool witness_line_parse(struct bytes text, struct witness_line *ret)
{
    for (enum witness_kind kind = WITNESS_HERE; kind <= WITNESS_SAYS; kind++) {
        size_t at = strlen(kinds[kind].prefix);
        if (text.n != at + kinds[kind].ids * (1 + ID_DIGITS) || memcmp(text.p, kinds[kind].prefix, at) != 0)
            continue;
        uint64_t ids[3] = { 0 };
        for (size_t i = 0; i < kinds[kind].ids; i++) {
            ids[i] = parse_id(text.p + at + i * (1 + ID_DIGITS));
            if (ids[i] == 0)
                return false;
        }
        if (kind != WITNESS_HERE && ids[1] == ids[2])
            return false;
        *ret = (struct witness_line){ kind, ids[0], ids[1], ids[2] };
        return true;
    }
    return false;
}

size_t witness_line_format(const struct witness_line *line, char text[WITNESS_LINE_MAX])
{
    const char *prefix = kinds[line->kind].prefix;
    if (line->kind == WITNESS_HERE)
        return (size_t)snprintf(text, WITNESS_LINE_MAX, "%s:%016" PRIx64, prefix, line->witness);
    return (size_t)snprintf(text, WITNESS_LINE_MAX, "%s:%016" PRIx64 ":%016" PRIx64 ":%016" PRIx64, prefix,
                            line->witness, line->first, line->second);
}

/* Forgetting and taking a new ID are one step, so that no ID ever gives two answers about one pair. */
static void start_over(struct witness *w)
{
    witness_done(w);
    do
        w->id = prng_u64(&w->prng);
    while (w->id == 0);
}

void witness_init(struct witness *w, uint64_t seed)
{
    *w = (struct witness){ 0 };
    prng_init(&w->prng, seed);
    start_over(w);
}

void witness_done(struct witness *w)
{
    mem_free(w->pairs);
    w->pairs = NULL;
    w->n = w->capacity = 0;
}

struct witness_line witness_here(const struct witness *w)
{
    return (struct witness_line){ .kind = WITNESS_HERE, .witness = w->id };
}

/* Returns the entry of the pair, in either order, or the free entry where it belongs. */
static struct witness_pair *find(const struct witness *w, uint64_t a, uint64_t b)
{
    uint64_t x = a, y = b;
    for (size_t i = prng_split(&x) + prng_split(&y);; i++) {
        struct witness_pair *p = &w->pairs[i & (w->capacity - 1)];
        if (p->winner == 0 || (p->winner == a && p->loser == b) || (p->winner == b && p->loser == a))
            return p;
    }
}

static void grow(struct witness *w)
{
    struct witness_pair *old = w->pairs;
    size_t old_capacity = w->capacity;
    w->capacity = old_capacity ? 2 * old_capacity : CAPACITY_MIN;
    w->pairs = mem_zalloc(w->capacity * sizeof *w->pairs);
    for (size_t i = 0; i < old_capacity; i++)
        if (old[i].winner != 0)
            *find(w, old[i].winner, old[i].loser) = old[i];
    mem_free(old);
}

bool witness_answer(struct witness *w, const struct witness_line *ask, struct witness_line *ret)
{
    if (ask->kind != WITNESS_ASK)
        return false;
    if (ask->witness != w->id) {
        *ret = witness_here(w);
        return true;
    }
    if (2 * w->n >= w->capacity)
        grow(w);
    struct witness_pair *p = find(w, ask->first, ask->second);
    if (p->winner == 0 && w->n == WITNESS_PAIRS_MAX) {
        start_over(w);
        *ret = witness_here(w);
        return true;
    }
    if (p->winner == 0) {
        *p = (struct witness_pair){ ask->first, ask->second };
        w->n++;
    }
    *ret = (struct witness_line){ WITNESS_SAYS, w->id, p->winner, p->loser };
    return true;
}
