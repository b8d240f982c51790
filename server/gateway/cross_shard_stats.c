/* See cross_shard_stats.h. The kinds are counted with the Misra-Gries algorithm, and old requests fade out. */
#include "server/gateway/cross_shard_stats.h"

#include <ctype.h>
#include <string.h>

#include "common/memory/alloc.h"

enum { KINDS = 16, SEGMENTS = 5, NAME_SIZE = 20, KEY_BYTES_MAX = 512, EVIDENCE = 10, HALF_LIFE = 10000 };

struct segment {
    uint64_t hash;
    char name[NAME_SIZE];
    char separator[2]; /* that follows it */
    bool varies;
};

struct shape {
    int n;
    struct segment segments[SEGMENTS];
};

struct kind {
    const char *command;
    unsigned count;
    struct shape keys[2];
    bool differed[SEGMENTS][SEGMENTS]; /* a segment of the first key from one of the second key, in some request */
};

struct cross_shard_stats {
    unsigned total;
    struct kind kinds[KINDS]; /* by descending count */
};

_Static_assert(SEGMENTS *NAME_SIZE + sizeof("{tag}") <= CROSS_SHARD_TEXT, "a pattern must fit");

struct cross_shard_stats *cross_shard_stats_new(void)
{
    return mem_zalloc(sizeof(struct cross_shard_stats));
}

void cross_shard_stats_free(struct cross_shard_stats *c)
{
    mem_free(c);
}

/* Existing braces are dropped, because the advice replaces them. */
static void read_segment(struct bytes text, struct segment *s)
{
    size_t n = 0;
    bool is_id = false;
    for (size_t i = 0; i < text.n; i++) {
        unsigned char c = (unsigned char)text.p[i];
        if (c == '{' || c == '}')
            continue;
        s->hash = s->hash * 1000003 + c + 1;
        is_id |= isdigit(c) || c == '@' || n == NAME_SIZE - 1;
        if (!is_id)
            s->name[n++] = c < 0x80 && (isalpha(c) || c == '-' || c == ':' || c == '_') ? (char)c : '?';
    }
    if (is_id)
        memcpy(s->name, "*", sizeof("*"));
}

static struct shape shape_of(struct bytes key)
{
    struct shape shape = { 0 };
    size_t from = 0, end = key.n < KEY_BYTES_MAX ? key.n : KEY_BYTES_MAX;
    for (size_t i = 0; i < end && shape.n < SEGMENTS - 1; i++) {
        if (!key.p[i] || !strchr(":./|_", key.p[i]))
            continue;
        shape.segments[shape.n].separator[0] = key.p[i];
        read_segment(bytes_of(key.p + from, i - from), &shape.segments[shape.n++]);
        from = i + 1;
    }
    read_segment(bytes_of(key.p + from, end - from), &shape.segments[shape.n++]);
    return shape;
}

static bool is_similar(const struct shape *a, const struct shape *b)
{
    return a->n == b->n && strcmp(a->segments[0].name, b->segments[0].name) == 0;
}

/* Returns NULL if the table is full. */
static struct kind *find_or_add(struct cross_shard_stats *c, const char *command, const struct shape keys[2])
{
    for (struct kind *k = c->kinds; k < c->kinds + KINDS; k++) {
        if (k->count == 0)
            *k = (struct kind){ .command = command, .keys = { keys[0], keys[1] } };
        if (strcmp(k->command, command) == 0 && is_similar(&k->keys[0], &keys[0]) && is_similar(&k->keys[1], &keys[1]))
            return k;
    }
    return NULL;
}

static void learn(struct kind *k, const struct shape keys[2])
{
    k->count++;
    for (int i = 0; i < SEGMENTS; i++) {
        for (int side = 0; side < 2; side++)
            k->keys[side].segments[i].varies |= k->keys[side].segments[i].hash != keys[side].segments[i].hash;
        for (int j = 0; j < SEGMENTS; j++)
            k->differed[i][j] |= keys[0].segments[i].hash != keys[1].segments[j].hash;
    }
}

void cross_shard_stats_note(struct cross_shard_stats *c, const char *command, struct bytes key, struct bytes other)
{
    const struct shape keys[2] = { shape_of(key), shape_of(other) };
    struct kind *k = find_or_add(c, command, keys);
    for (int i = 0; !k && i < KINDS; i++)
        c->kinds[i].count--;
    if (k)
        learn(k, keys);
    for (; k && k > c->kinds && k->count > k[-1].count; k--) {
        struct kind overtaken = k[-1];
        k[-1] = *k;
        *k = overtaken;
    }
    if (++c->total < 2 * HALF_LIFE)
        return;
    c->total /= 2;
    for (int i = 0; i < KINDS; i++)
        c->kinds[i].count /= 2;
}

/* Prefers the last shared ID, which names the smallest entity. */
static enum cross_shard_remedy find_remedy(const struct kind *k, int ret_tags[2])
{
    bool varies = false;
    for (int i = SEGMENTS - 1; i >= 0; i--) {
        varies |= k->keys[0].segments[i].varies || k->keys[1].segments[i].varies;
        for (int j = 0; k->keys[0].segments[i].varies && j < SEGMENTS; j++) {
            if (k->differed[i][j])
                continue;
            ret_tags[0] = i;
            ret_tags[1] = j;
            return CROSS_SHARD_TAG_ID;
        }
    }
    return varies ? CROSS_SHARD_UNRELATED : CROSS_SHARD_TAG_FIXED;
}

static void write_pattern(const struct shape *key, const char *prefix, int tag, char ret_text[static CROSS_SHARD_TEXT])
{
    char *end = stpcpy(ret_text, prefix);
    for (int i = 0; i < key->n; i++) {
        const struct segment *s = &key->segments[i];
        const char *name = s->varies ? "*" : s->name;
        end = stpcpy(stpcpy(end, i == tag ? "{*}" : name), s->separator);
    }
}

bool cross_shard_stats_get(const struct cross_shard_stats *c, int rank, struct cross_shard_kind *ret_cross_shard)
{
    if (!c || rank >= KINDS || c->kinds[rank].count < EVIDENCE)
        return false;
    const struct kind *k = &c->kinds[rank];
    int tags[2] = { -1, -1 };
    enum cross_shard_remedy remedy = find_remedy(k, tags);
    *ret_cross_shard =
        (struct cross_shard_kind){ .command = k->command, .share = (double)k->count / c->total, .remedy = remedy };
    for (int side = 0; side < 2; side++) {
        write_pattern(&k->keys[side], "", -1, ret_cross_shard->keys[side]);
        if (remedy != CROSS_SHARD_UNRELATED)
            write_pattern(&k->keys[side], remedy == CROSS_SHARD_TAG_FIXED ? "{tag}" : "", tags[side],
                          ret_cross_shard->tagged[side]);
    }
    return true;
}
