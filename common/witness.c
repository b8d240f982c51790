/* The witness's table of decided pairs, and the text form of its messages and its file. */
#include "common/witness.h"

#include <inttypes.h>
#include <stdio.h>

#include "common/memory/alloc.h"
#include "common/crc64.h"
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
    mem_free(w->pairs);
    w->pairs = NULL;
    w->n = w->capacity = 0;
    w->on_disk = false;
    w->unsaved = w->in_use;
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
    mem_free(w->shards);
    *w = (struct witness){ 0 };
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
        w->unsaved = w->in_use;
    }
    if (w->on_disk && w->unsaved)
        return false;
    *ret = (struct witness_line){ WITNESS_SAYS, w->id, p->winner, p->loser };
    return true;
}

/* ---- shards ---- */

static size_t shard_index(const struct witness *w, uint64_t group)
{
    size_t i = 0;
    while (i < w->shards_n && w->shards[i].group != group)
        i++;
    return i;
}

struct witness_shard witness_recall(const struct witness *w, uint64_t group)
{
    size_t i = shard_index(w, group);
    return i < w->shards_n ? w->shards[i] : (struct witness_shard){ .group = group };
}

void witness_remember(struct witness *w, struct witness_shard shard)
{
    size_t i = shard_index(w, shard.group);
    if (i == w->shards_n && !shard.id)
        return;
    if (i == w->shards_n)
        w->shards = mem_realloc(w->shards, ++w->shards_n * sizeof *w->shards);
    w->shards[i] = shard.id ? shard : w->shards[--w->shards_n];
    w->unsaved = w->in_use = true;
}

/* ---- the file ---- */

#define FIELD ":%016" PRIx64

static const char version[] = "ouro-witness 1\n";

void witness_use(struct witness *w)
{
    w->unsaved |= !w->in_use;
    w->in_use = true;
}

void witness_format(const struct witness *w, struct buf *b)
{
    buf_clear(b);
    (void)buf_printf(b, "%sid" FIELD "\n", version, w->id);
    for (size_t i = 0; i < w->capacity; i++)
        if (w->pairs[i].winner)
            (void)buf_printf(b, "vote" FIELD FIELD "\n", w->pairs[i].winner, w->pairs[i].loser);
    for (size_t i = 0; i < w->shards_n; i++)
        (void)buf_printf(b, "shard" FIELD FIELD FIELD "\n", w->shards[i].group, w->shards[i].id, w->shards[i].number);
    (void)buf_printf(b, "checksum" FIELD "\n", crc64(0, buf_bytes(b)));
}

/* After a failure, the next change tries again. */
void witness_saved(struct witness *w, enum witness_save result)
{
    if (result == WITNESS_OUTDATED)
        start_over(w);
    w->on_disk = result == WITNESS_SAVED;
    w->unsaved = false;
}

static bool parse_fields(struct bytes line, const char *name, size_t count, uint64_t *ret)
{
    size_t at = strlen(name);
    if (line.n != at + count * (1 + ID_DIGITS) || memcmp(line.p, name, at) != 0)
        return false;
    for (size_t i = 0; i < count; i++)
        ret[i] = parse_id(line.p + at + i * (1 + ID_DIGITS));
    return true;
}

bool witness_restore(struct witness *w, struct bytes text, bool copied)
{
    const size_t last_line = sizeof("checksum:") + ID_DIGITS;
    uint64_t v[3], saved_id = 0;
    struct witness_line answer;
    if (text.n < strlen(version) + last_line || memcmp(text.p, version, strlen(version)) != 0)
        return false;
    text.n -= last_line;
    if (!parse_fields(bytes_of(text.p + text.n, last_line - 1), "checksum", 1, v) || v[0] != crc64(0, text))
        return false;
    for (const char *p = text.p, *end; (end = memchr(p, '\n', (size_t)(text.p + text.n - p))); p = end + 1) {
        struct bytes line = bytes_of(p, (size_t)(end - p));
        if (parse_fields(line, "shard", 3, v))
            witness_remember(w, (struct witness_shard){ v[0], v[1], v[2] });
        else if (!copied && parse_fields(line, "id", 1, v) && v[0])
            w->id = saved_id = v[0];
        else if (!copied && parse_fields(line, "vote", 2, v))
            (void)witness_answer(w, &(struct witness_line){ WITNESS_ASK, w->id, v[0], v[1] }, &answer);
    }
    w->in_use = true;
    w->on_disk = w->id == saved_id;
    w->unsaved = !w->on_disk;
    return true;
}
