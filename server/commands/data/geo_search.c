/* GEOSEARCH, GEOSEARCHSTORE and their older forms GEORADIUS and GEORADIUSBYMEMBER (_RO): members
 * within a circle, a box or a polygon.
 *
 * The area is covered by a few ranges of scores; what lies in them is looked at one by one. */
#include <math.h>

#include "common/memory/alloc.h"
#include "common/arena.h"
#include "common/buf.h"
#include "common/num.h"
#include "common/sort.h"
#include "server/commands/data/geo_options.h"

struct hit {
    double distance, score;
    size_t at, n; /* of the member's text */
};

struct hits {
    struct buf items; /* struct hit */
    struct buf texts;
};

/* ---- searching ---- */

static struct hit *hit_at(const struct hits *h, size_t i)
{
    return (struct hit *)(void *)h->items.p + i;
}

static size_t hits_n(const struct hits *h)
{
    return h->items.n / sizeof(struct hit);
}

static struct bytes hit_text(const struct hits *h, const struct hit *hit)
{
    return bytes_of(h->texts.p ? h->texts.p + hit->at : "", hit->n);
}

static void search(const struct entry *e, const struct geo_args *a, struct hits *h)
{
    struct geo_range ranges[GEO_RANGES_MAX];
    struct geo_area area;
    geo_area_init(&area, &a->shape);
    unsigned n = geo_area_ranges(&area, ranges);
    for (unsigned i = 0; i < n; i++) {
        struct zset_score_range range = { (double)ranges[i].from, (double)ranges[i].to, false,
                                          true };
        struct zset_span span = zset_span_by_score(ref_of(e), &range);
        struct zset_walk w;
        if (span.from == span.to)
            continue;
        zset_walk_begin(&w, ref_of(e), span.from, false);
        for (uint64_t k = span.from; k < span.to; k++) {
            struct element member;
            struct hit hit;
            char scratch[ELEMENT_SCRATCH];
            if (a->any && hits_n(h) == (uint64_t)a->count)
                return;
            if (!zset_walk_next(&w, &member, &hit.score))
                break;
            if (!geo_area_contains(&area, geo_of_score(hit.score), &hit.distance))
                continue;
            struct bytes text = element_text(&member, scratch);
            hit.at = h->texts.n;
            hit.n = text.n;
            buf_append(&h->texts, text);
            buf_append(&h->items, bytes_of(&hit, sizeof hit));
        }
    }
}

/* Keeps the first `wanted` hits by distance. Hits at the same distance stay in the order in which they were found. */
static void sort_hits(struct hits *h, bool descending, size_t wanted)
{
    size_t n = hits_n(h);
    struct sort_keyed *keyed = mem_alloc(2 * n * sizeof(*keyed));
    for (size_t i = 0; i < n; i++) {
        uint64_t key = sort_key_double(hit_at(h, i)->distance);
        keyed[i] = (struct sort_keyed){ descending ? ~key : key, hit_at(h, i) };
    }
    const struct sort_keyed *sorted = sort_keyed_first(keyed, n, wanted, NULL, NULL);
    struct buf items = BUF_INIT(BUF_UNLIMITED);
    buf_reserve(&items, wanted * sizeof(struct hit));
    for (size_t i = 0; i < wanted; i++)
        buf_append(&items, bytes_of(sorted[i].item, sizeof(struct hit)));
    mem_free(keyed);
    buf_done(&h->items);
    h->items = items;
}

/* ---- results ---- */

static void reply_hits(struct call *c, const struct geo_args *a, const struct hits *h, size_t n)
{
    int options = a->with_distance + a->with_hash + a->with_point;
    reply_array(c, (int64_t)n);
    for (size_t i = 0; i < n; i++) {
        const struct hit *hit = hit_at(h, i);
        if (options)
            reply_array(c, 1 + options);
        reply_bulk(c, hit_text(h, hit));
        if (a->with_distance)
            reply_geo_distance(c->w, hit->distance / a->metres);
        if (a->with_hash)
            reply_int(c, (int64_t)hit->score);
        if (a->with_point)
            reply_geo_point(c->w, geo_of_score(hit->score));
    }
}

/* Returns whether any replica computes the same result from the command. Older servers do not know polygons, each
 * server has its own choice among the members that COUNT allows, and Redis misses members in areas around a pole. */
static bool is_repeatable(const struct geo_args *a, size_t n)
{
    enum { POLAR_LATITUDE = 75 };
    return !a->shape.vertices && !(a->count && (uint64_t)a->count == n) &&
           fabs(a->shape.center.latitude) < POLAR_LATITUDE;
}

static double score_to_store(const struct geo_args *a, const struct hit *hit)
{
    return a->store_distance ? hit->distance / a->metres : hit->score;
}

/* Replicates the result instead of the command, in several ZADD commands if it is large. */
static void effect_hits(struct call *c, struct bytes key, const struct geo_args *a, const struct hits *h, size_t n)
{
    enum { PAIRS = 500 };
    struct bytes del[2] = { BYTES("DEL"), key }, zadd[2 + 2 * PAIRS] = { BYTES("ZADD"), key };
    char(*scores)[NUM_DOUBLE_MAX] = arena_array(c->arena, PAIRS, sizeof(*scores));
    effect_replace(c, 2, del);
    for (size_t i = 0; i < n;) {
        int argc = 2;
        for (int k = 0; k < PAIRS && i < n; k++, i++) {
            const struct hit *hit = hit_at(h, i);
            zadd[argc++] = bytes_of(scores[k], num_format_double(scores[k], score_to_store(a, hit)));
            zadd[argc++] = hit_text(h, hit);
        }
        effect_replace(c, argc, zadd);
    }
}

static void store_hits(struct call *c, const struct geo_args *a, const struct hits *h, size_t n,
                       const char *event)
{
    struct zset_build b;
    zset_build_begin(&b, n);
    for (size_t i = 0; i < n; i++) {
        const struct hit *hit = hit_at(h, i);
        struct bytes member = hit_text(h, hit);
        zset_build_add(&b, hash_bytes(member), member, score_to_store(a, hit));
    }
    store_zset(c, a->destination, zset_build_end(&b, c->limits), event);
    if (n)
        ks_stats(c->ks)->dirty += n - 1; /* here every member is a change */
    if (!is_repeatable(a, n))
        effect_hits(c, a->destination, a, h, n);
}

static void run(struct call *c, unsigned form)
{
    struct geo_args a;
    struct entry *e;
    if (!read_typed(c, c->argv[form & FORM_STORES ? 2 : 1], TYPE_ZSET, &e) ||
        !geo_args_read(c, form, e, &a))
        return;
    struct hits h = { BUF_INIT(BUF_UNLIMITED), BUF_INIT(BUF_UNLIMITED) };
    if (e)
        search(e, &a, &h);
    size_t n = hits_n(&h);
    if (a.count && (uint64_t)a.count < n)
        n = (size_t)a.count;
    if (n && a.order != UNSORTED)
        sort_hits(&h, a.order == DESCENDING, n);
    if (a.stores)
        store_hits(c, &a, &h, n, form & FORM_SEARCH ? "geosearchstore" : "georadiusstore");
    else
        reply_hits(c, &a, &h, n);
    buf_done(&h.items);
    buf_done(&h.texts);
}

static void cmd_geosearch(struct call *c)
{
    run(c, FORM_SEARCH);
}

static void cmd_geosearchstore(struct call *c)
{
    run(c, FORM_SEARCH | FORM_STORES);
}

static void cmd_georadius(struct call *c)
{
    run(c, FORM_MAY_STORE);
}

static void cmd_georadius_ro(struct call *c)
{
    run(c, 0);
}

static void cmd_georadiusbymember(struct call *c)
{
    run(c, FORM_BY_MEMBER | FORM_MAY_STORE);
}

static void cmd_georadiusbymember_ro(struct call *c)
{
    run(c, FORM_BY_MEMBER);
}

#define STORING (CMD_WRITE | CMD_DENY_OOM | CMD_MOVABLE_KEYS)

const struct command geo_search_commands[] = {
    { "geosearch", cmd_geosearch, -7, CMD_READ, KEY_1, NULL },
    { "geosearchstore", cmd_geosearchstore, -8, CMD_WRITE | CMD_DENY_OOM, KEYS_AT(1, 2, 1), NULL, ROUTING_BORROWED },
    { "georadius", cmd_georadius, -6, STORING, KEY_1, NULL, ROUTING_BORROWED },
    { "georadius_ro", cmd_georadius_ro, -6, CMD_READ, KEY_1, NULL },
    { "georadiusbymember", cmd_georadiusbymember, -5, STORING, KEY_1, NULL, ROUTING_BORROWED },
    { "georadiusbymember_ro", cmd_georadiusbymember_ro, -5, CMD_READ, KEY_1, NULL },
    COMMANDS_END,
};
