/* Sorted sets: unions, intersections and differences of sorted sets and sets (whose members have
 * the score 1), replied, counted or stored. Results are collected in a table and sorted once,
 * except for the reply of ZDIFF, which already has the order of its first sorted set. */
#include <math.h>

#include "common/memory/alloc.h"
#include "common/arena.h"
#include "common/num.h"
#include "common/sort.h"
#include "common/work.h"
#include "server/commands/data/name_index.h"
#include "server/commands/data/zset_cmd.h"
#include "server/types/set.h"

enum operation { OP_UNION, OP_INTER, OP_DIFF };
enum aggregate { AGG_SUM, AGG_MIN, AGG_MAX };

struct source {
    struct value_ref ref; /* object NULL: no such key */
    bool plain;           /* a set */
    double weight;
    uint64_t count;
    uint64_t lookups;           /* by an intersection */
    struct source_index *index; /* of a listpack with many lookups, in the arena; otherwise NULL */
};

struct source_index {
    struct name_index names;
    double scores[]; /* by the number of the name */
};

struct algebra {
    struct source *sources;
    int n;
    enum aggregate aggregate;
    bool with_scores;
    uint64_t limit; /* ZINTERCARD; 0: none */
};

void store_zset(struct call *c, struct bytes key, struct value_ref zset, const char *event)
{
    uint64_t n = zset_count(zset);
    if (n == 0) {
        zset_free(zset);
        store_nothing(c, key);
        reply_int(c, 0);
        return;
    }
    bool was_there = ks_exists(c->db, key); /* Redis wakes nobody for a key that is overwritten */
    ks_replace_object(c->db, key, TYPE_ZSET, zset.enc, zset.object, 0);
    ks_changed(c->db, key, NOTIFY_ZSET, event);
    if (!was_there)
        key_ready(c, key);
    reply_int(c, (int64_t)n);
}

/* ---- sources ---- */

static bool read_source(struct call *c, struct bytes key, struct source *s)
{
    struct entry *e = ks_read(c->db, key);
    *s = (struct source){ .weight = 1 };
    if (!e)
        return true;
    if (entry_type(e) != TYPE_ZSET && entry_type(e) != TYPE_SET) {
        reply_wrong_type(c);
        return false;
    }
    s->ref = ref_of(e);
    s->plain = entry_type(e) == TYPE_SET;
    s->count = s->plain ? set_count(s->ref) : zset_count(s->ref);
    return true;
}

static bool source_find(const struct source *s, struct bytes member, double *ret_score)
{
    if (s->index) {
        size_t at = name_index_find(&s->index->names, member);
        if (at != NAME_INDEX_NONE)
            *ret_score = s->index->scores[at];
        return at != NAME_INDEX_NONE;
    }
    work_count(1 + (s->ref.enc == ENC_LISTPACK ? s->count / NAME_INDEX_WALK_STEP : 0));
    if (!s->ref.object)
        return false;
    if (!s->plain)
        return zset_score(s->ref, member, ret_score);
    *ret_score = 1;
    return set_has(s->ref, member);
}

struct source_walk {
    bool plain, none;
    union {
        struct set_walk set;
        struct zset_walk zset;
    };
};

static void source_walk_begin(struct source_walk *w, const struct source *s)
{
    w->plain = s->plain;
    w->none = !s->ref.object;
    if (w->none)
        return;
    if (s->plain)
        set_walk_begin(&w->set, s->ref);
    else
        zset_walk_begin(&w->zset, s->ref, 0, false);
}

/* Integers are printed into `scratch`. */
static bool source_walk_next(struct source_walk *w, char scratch[ELEMENT_SCRATCH],
                             struct bytes *ret_member, double *ret_score)
{
    struct element e;
    if (w->none ||
        !(w->plain ? set_walk_next(&w->set, &e) : zset_walk_next(&w->zset, &e, ret_score)))
        return false;
    if (w->plain)
        *ret_score = 1;
    *ret_member = element_text(&e, scratch);
    return true;
}

static void index_source(struct call *c, struct source *s)
{
    struct source_walk w;
    struct bytes member;
    double score;
    char scratch[ELEMENT_SCRATCH];
    struct source_index *x = s->index = arena_alloc(c->arena, sizeof(*x) + s->count * sizeof(*x->scores));
    name_index_init(&x->names, s->count);
    source_walk_begin(&w, s);
    while (source_walk_next(&w, scratch, &member, &score)) {
        x->scores[x->names.n] = score;
        (void)name_index_add(&x->names, member.p == scratch ? arena_copy(c->arena, member) : member);
    }
}

/* The smallest first, as Redis does it: the order in which scores are added shows in their last
 * digits. */
static void sort_sources(struct call *c, struct algebra *a)
{
    size_t n = (size_t)a->n;
    struct sort_keyed *keyed = arena_array(c->arena, 2 * n, sizeof(*keyed));
    for (size_t i = 0; i < n; i++)
        keyed[i] = (struct sort_keyed){ a->sources[i].count, &a->sources[i] };
    keyed = sort_keyed(keyed, n, NULL, NULL);
    a->sources = arena_array(c->arena, n, sizeof(*a->sources));
    for (size_t i = 0; i < n; i++)
        a->sources[i] = *(const struct source *)keyed[i].item;
}

/* ---- arguments ---- */

/* numkeys key .. from argument `at` on. */
static bool parse_sources(struct call *c, int at, struct algebra *a)
{
    int64_t n;
    if (!arg_i64(c, at, &n))
        return false;
    if (n < 1) {
        resp_errorf(c->w, "ERR at least 1 input key is needed for '%s' command", c->cmd->full_name);
        return false;
    }
    if (n > c->argc - at - 1) {
        reply_syntax_error(c);
        return false;
    }
    a->n = (int)n;
    a->sources = arena_array(c->arena, (size_t)n, sizeof(*a->sources));
    for (int i = 0; i < a->n; i++) {
        if (!read_source(c, c->argv[at + 1 + i], &a->sources[i]))
            return false;
    }
    return true;
}

static bool parse_weights(struct call *c, int at, struct algebra *a)
{
    for (int i = 0; i < a->n; i++) {
        if (!num_parse_double(c->argv[at + i], &a->sources[i].weight)) {
            reply_error(c, "ERR weight value is not a float");
            return false;
        }
    }
    return true;
}

static bool parse_aggregate(struct call *c, int i, struct algebra *a)
{
    if (arg_is(c, i, "SUM"))
        a->aggregate = AGG_SUM;
    else if (arg_is(c, i, "MIN"))
        a->aggregate = AGG_MIN;
    else if (arg_is(c, i, "MAX"))
        a->aggregate = AGG_MAX;
    else
        return false;
    return true;
}

static bool parse_algebra(struct call *c, int at, enum operation op, bool store, struct algebra *a)
{
    if (!parse_sources(c, at, a))
        return false;
    for (int i = at + 1 + a->n; i < c->argc; i++) {
        int left = c->argc - i - 1;
        if (op != OP_DIFF && left >= a->n && arg_is(c, i, "WEIGHTS")) {
            if (!parse_weights(c, i + 1, a))
                return false;
            i += a->n;
        } else if (op != OP_DIFF && left >= 1 && arg_is(c, i, "AGGREGATE") &&
                   parse_aggregate(c, i + 1, a)) {
            i++;
        } else if (!store && arg_is(c, i, "WITHSCORES")) {
            a->with_scores = true;
        } else {
            reply_syntax_error(c);
            return false;
        }
    }
    return true;
}

/* ---- working it out ---- */

static double weighted(const struct source *s, double score)
{
    score *= s->weight;
    return isnan(score) ? 0 : score;
}

static double aggregated(enum aggregate how, double a, double b)
{
    switch (how) {
    case AGG_MIN:
        return b < a ? b : a;
    case AGG_MAX:
        return b > a ? b : a;
    default:
        a += b;
        return isnan(a) ? 0 : a; /* inf - inf */
    }
}

static void unite(const struct algebra *a, struct zset_build *b)
{
    for (int i = 0; i < a->n; i++) {
        const struct source *s = &a->sources[i];
        struct source_walk w;
        struct bytes member;
        double score;
        char scratch[ELEMENT_SCRATCH];
        source_walk_begin(&w, s);
        while (source_walk_next(&w, scratch, &member, &score)) {
            uint64_t hash = hash_bytes(member);
            void *item = i > 0 ? zset_build_find(b, hash, member) : NULL;
            score = weighted(s, score);
            if (item)
                zset_item_set_score(item, aggregated(a->aggregate, zset_item_score(item), score));
            else
                zset_build_add(b, hash, member, score);
        }
    }
}

/* The score of a member of the first source in the intersection; false: another source does not
 * have it. */
static bool in_all(struct call *c, struct algebra *a, struct bytes member, double *score)
{
    *score = weighted(&a->sources[0], *score);
    for (int i = 1; i < a->n; i++) {
        struct source *s = &a->sources[i];
        if (s->ref.enc == ENC_LISTPACK && !s->index && name_index_is_worthwhile(s->count, ++s->lookups))
            index_source(c, s);
        double other;
        if (!source_find(s, member, &other))
            return false;
        *score = aggregated(a->aggregate, *score, other * s->weight);
    }
    return true;
}

/* Members of the first source that belong to the result. They are gathered before the result is built, so that its
 * table has the final size from the start. */
struct survivors {
    struct scored {
        struct bytes name; /* borrowed from the source, or in the arena; p is NULL once it is subtracted */
        double score;
    } *v;
    size_t n, cap;
};

static void keep(struct call *c, struct survivors *k, struct bytes name, bool is_scratch, double score)
{
    if (k->n == k->cap) {
        k->cap = k->cap ? 2 * k->cap : 64;
        k->v = mem_realloc(k->v, k->cap * sizeof(*k->v));
    }
    k->v[k->n++] = (struct scored){ is_scratch ? arena_copy(c->arena, name) : name, score };
}

/* Returns the size of the intersection. If k is NULL, the members are only counted, up to the limit. */
static uint64_t intersect(struct call *c, struct algebra *a, struct survivors *k)
{
    struct source_walk w;
    struct bytes member;
    double score;
    char scratch[ELEMENT_SCRATCH];
    uint64_t n = 0;
    sort_sources(c, a);
    source_walk_begin(&w, &a->sources[0]);
    while (source_walk_next(&w, scratch, &member, &score)) {
        if (!in_all(c, a, member, &score))
            continue;
        n++;
        if (k)
            keep(c, k, member, member.p == scratch, score);
        else if (n == a->limit)
            break;
    }
    for (int i = 1; i < a->n; i++) {
        if (a->sources[i].index)
            name_index_done(&a->sources[i].index->names);
    }
    return n;
}

/* Whether looking up n members in the source costs no more than a small multiple of walking it. A lookup in a listpack
 * is itself a walk. */
static bool is_worth_asking(const struct source *s, uint64_t n)
{
    enum { FEW = 4 };
    return s->count > 0 && (n <= FEW || (s->ref.enc != ENC_LISTPACK && s->count >= n / FEW));
}

/* Removes the members of the sources from k, in one walk of each source. */
static void subtract_by_walking(struct survivors *k, const struct source *sources, int n)
{
    struct name_index index;
    size_t left = k->n;
    name_index_init(&index, k->n);
    for (size_t i = 0; i < k->n; i++)
        (void)name_index_add(&index, k->v[i].name);
    for (int i = 0; i < n && left > 0; i++) {
        struct source_walk w;
        struct bytes member;
        double score;
        char scratch[ELEMENT_SCRATCH];
        source_walk_begin(&w, &sources[i]);
        while (source_walk_next(&w, scratch, &member, &score)) {
            size_t at = name_index_find(&index, member);
            if (at == NAME_INDEX_NONE || !k->v[at].name.p)
                continue;
            k->v[at].name.p = NULL;
            left--;
        }
    }
    name_index_done(&index);
    left = 0;
    for (size_t i = 0; i < k->n; i++) {
        if (k->v[i].name.p)
            k->v[left++] = k->v[i];
    }
    k->n = left;
}

static bool in_any(const struct source *sources, int n, struct bytes member)
{
    double score;
    for (int i = 0; i < n; i++) {
        if (source_find(&sources[i], member, &score))
            return true;
    }
    return false;
}

/* Large sources are asked for each member of the first one, and small ones are walked. The total cost is linear in the
 * size of the input. */
static void subtract(struct call *c, struct algebra *a, struct survivors *k)
{
    struct source *others = a->sources + 1;
    int asked = 0;
    uint64_t walked = 0;
    for (int i = 0; i < a->n - 1; i++) {
        struct source s = others[i];
        if (is_worth_asking(&s, a->sources[0].count)) {
            others[i] = others[asked];
            others[asked++] = s;
        } else {
            walked += s.count;
        }
    }
    struct source_walk w;
    struct bytes member;
    double score;
    char scratch[ELEMENT_SCRATCH];
    source_walk_begin(&w, &a->sources[0]);
    while (source_walk_next(&w, scratch, &member, &score)) {
        if (!in_any(others, asked, member))
            keep(c, k, member, member.p == scratch, score);
    }
    if (walked && k->n)
        subtract_by_walking(k, others + asked, a->n - 1 - asked);
}

static struct value_ref work_out(struct call *c, struct algebra *a, enum operation op,
                                 const struct types_limits *limits)
{
    struct zset_build b;
    if (op == OP_UNION) {
        sort_sources(c, a);
        zset_build_begin(&b, a->sources[a->n - 1].count);
        unite(a, &b);
        return zset_build_end(&b, limits);
    }
    struct survivors k = { 0 };
    if (op == OP_INTER)
        (void)intersect(c, a, &k);
    else
        subtract(c, a, &k);
    zset_build_begin(&b, k.n);
    for (size_t i = 0; i < k.n; i++)
        zset_build_add(&b, hash_bytes(k.v[i].name), k.v[i].name, k.v[i].score);
    mem_free(k.v);
    return zset_build_end(&b, limits);
}

/* Sources stay while their result is built, in a table of its own. */
static bool could_work_out(struct call *c, const struct algebra *a, enum operation op)
{
    enum { ITEM_ROOM = 32 }; /* score, hash, and a share of the table */
    size_t sum = 0, least = SIZE_MAX;
    for (int i = 0; i < (op == OP_DIFF ? 1 : a->n); i++) {
        const struct source *s = &a->sources[i];
        size_t n = ref_memory(s->plain ? TYPE_SET : TYPE_ZSET, s->ref) + s->count * ITEM_ROOM;
        sum += n;
        least = n < least ? n : least;
    }
    return call_could_have(c, op == OP_INTER ? least : sum);
}

/* ---- commands ---- */

/* The first source is a sorted set, so the members are already in the order of the reply. */
static void reply_difference(struct call *c, struct algebra *a)
{
    struct survivors k = { 0 };
    subtract(c, a, &k);
    reply_members_head(c, (int64_t)k.n, a->with_scores);
    for (size_t i = 0; i < k.n; i++)
        reply_member(c, &(struct element){ .s = k.v[i].name }, k.v[i].score, a->with_scores);
    mem_free(k.v);
}

static void reply_algebra(struct call *c, enum operation op)
{
    struct algebra a = { 0 };
    if (!parse_algebra(c, 1, op, false, &a) || !could_work_out(c, &a, op))
        return;
    if (op == OP_DIFF && !a.sources[0].plain) {
        reply_difference(c, &a);
        return;
    }
    struct value_ref zset = work_out(c, &a, op, NULL);
    uint64_t n = zset_count(zset);
    reply_members_head(c, (int64_t)n, a.with_scores);
    reply_members(c, zset, 0, n, false, a.with_scores);
    zset_free(zset);
}

static void store_algebra(struct call *c, enum operation op, const char *event)
{
    struct algebra a = { 0 };
    if (parse_algebra(c, 2, op, true, &a) && could_work_out(c, &a, op))
        store_zset(c, c->argv[1], work_out(c, &a, op, c->limits), event);
}

static void cmd_zunion(struct call *c)
{
    reply_algebra(c, OP_UNION);
}

static void cmd_zinter(struct call *c)
{
    reply_algebra(c, OP_INTER);
}

static void cmd_zdiff(struct call *c)
{
    reply_algebra(c, OP_DIFF);
}

static void cmd_zunionstore(struct call *c)
{
    store_algebra(c, OP_UNION, "zunionstore");
}

static void cmd_zinterstore(struct call *c)
{
    store_algebra(c, OP_INTER, "zinterstore");
}

static void cmd_zdiffstore(struct call *c)
{
    store_algebra(c, OP_DIFF, "zdiffstore");
}

static void cmd_zintercard(struct call *c)
{
    struct algebra a = { 0 };
    if (!parse_sources(c, 1, &a))
        return;
    for (int i = 2 + a.n; i < c->argc; i += 2) {
        int64_t limit;
        if (i + 1 >= c->argc || !arg_is(c, i, "LIMIT")) {
            reply_syntax_error(c);
            return;
        }
        if (!num_parse_i64(c->argv[i + 1], &limit) || limit < 0) {
            reply_error(c, "ERR LIMIT can't be negative");
            return;
        }
        a.limit = (uint64_t)limit;
    }
    reply_int(c, (int64_t)intersect(c, &a, NULL));
}

#define READS  (CMD_READ | CMD_MOVABLE_KEYS)
#define STORES (CMD_WRITE | CMD_DENY_OOM | CMD_MOVABLE_KEYS)
const struct command zset_store_commands[] = {
    { "zunion", cmd_zunion, -3, READS, NO_KEYS, NULL, ROUTING_BORROWED },
    { "zinter", cmd_zinter, -3, READS, NO_KEYS, NULL, ROUTING_BORROWED },
    { "zdiff", cmd_zdiff, -3, READS, NO_KEYS, NULL, ROUTING_BORROWED },
    { "zintercard", cmd_zintercard, -3, READS, NO_KEYS, NULL, ROUTING_BORROWED },
    { "zunionstore", cmd_zunionstore, -4, STORES, KEY_1, NULL, ROUTING_BORROWED },
    { "zinterstore", cmd_zinterstore, -4, STORES, KEY_1, NULL, ROUTING_BORROWED },
    { "zdiffstore", cmd_zdiffstore, -4, STORES, KEY_1, NULL, ROUTING_BORROWED },
    COMMANDS_END,
};
