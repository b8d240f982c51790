/* The algebra of sets: SINTER, SUNION, SDIFF, their STORE and CARD forms.
 *
 * A set is walked in batches; a batch of members is asked of the other sets one after the other, so
 * that the cache misses of its members overlap, and since all tables share one order, the buckets
 * of both sides are visited from front to back. Reads need no set for the result: a member of a
 * union is written when no set before has it. The result of a STORE form is built aside, in the
 * encodings that Redis' results go through. */
#include <stdlib.h>

#include "common/arena.h"
#include "common/work.h"
#include "server/commands/data/collection.h"
#include "server/commands/data/name_index.h"
#include "server/types/set.h"

struct listpack_index {
    uint64_t lookups;
    struct name_index names; /* zeroed until it is worthwhile */
};

struct operands {
    size_t n;     /* sets that are there */
    bool missing; /* one of the keys is not */
    bool first_missing;
    struct value_ref *v;          /* in the arena */
    struct listpack_index *index; /* for each of v, so v must keep its order after the first probe; or NULL */
};

/* Where members of the result go: to the client, into a set, or only into the count. */
struct result {
    struct call *c;
    bool store, reply;
    struct value_ref set;     /* with store: what it begins as, then the result */
    struct set_gather gather; /* with store: members on their way to it */
    uint64_t n, limit;        /* members so far; enough of them (0: all are wanted) */
    uint64_t walked;          /* members that next_batch has read */
    struct writer_mark mark;
};

/* ---- operands ---- */

static bool read_operands(struct call *c, const struct bytes *keys, int n, struct operands *ret)
{
    struct operands o = { .v = arena_array(c->arena, (size_t)n, sizeof(*o.v)) };
    for (int i = 0; i < n; i++) {
        struct entry *e;
        if (!read_typed(c, keys[i], TYPE_SET, &e))
            return false;
        if (e)
            o.v[o.n++] = ref_of(e);
        else
            o.missing = true;
        if (i == 0)
            o.first_missing = !e;
    }
    *ret = o;
    return true;
}

static int smaller_first(const void *a, const void *b)
{
    uint64_t x = set_count(*(const struct value_ref *)a),
             y = set_count(*(const struct value_ref *)b);
    return (x > y) - (x < y);
}

static int larger_first(const void *a, const void *b)
{
    return smaller_first(b, a);
}

/* ---- results ---- */

/* Members that the result does not have yet. */
static void put(struct result *r, struct set_batch *b, uint32_t which)
{
    if (r->store) {
        set_gather_batch(&r->gather, b, which);
        return;
    }
    r->n += (uint64_t)__builtin_popcount(which);
    if (!r->reply)
        return;
    for (uint32_t left = which; left; left &= left - 1)
        reply_element(r->c->w, &b->member[__builtin_ctz(left)]);
}

static void begin_with(struct result *r, struct value_ref set)
{
    set_free(r->set);
    r->set = set;
}

static bool is_enough(const struct result *r)
{
    return r->limit && r->n >= r->limit;
}

/* Reads the next candidates, or returns false if there are none or the result is complete. With a LIMIT, a full batch
 * could look up many more members than the command needs. A batch therefore holds only as many as are still missing,
 * or a quarter of those read so far if that is more, which bounds the wasted lookups. */
static bool next_batch(struct result *r, struct set_walk *w, struct set_batch *b)
{
    if (is_enough(r))
        return false;
    uint64_t n = r->limit ? r->limit - r->n : SET_BATCH;
    n = n > r->walked / 4 ? n : r->walked / 4;
    bool more = set_walk_up_to(w, b, n < SET_BATCH ? (unsigned)n : SET_BATCH);
    r->walked += b->n;
    return more;
}

/* ---- lookups ---- */

/* Adds the members of a batch to `seen` and returns those that are new. */
static inline uint32_t remember(struct call *c, struct name_index *seen, struct set_batch *b)
{
    uint32_t added = 0;
    for (unsigned i = 0; i < b->n; i++) {
        struct bytes name = element_text(&b->member[i], b->scratch[i]);
        if (!name_index_add(seen, name))
            continue;
        if (!b->member[i].s.p) /* the text of an integer must outlive the batch */
            seen->names[seen->n - 1] = arena_copy(c->arena, name);
        added |= 1u << i;
    }
    return added;
}

static void index_set(struct call *c, struct name_index *names, struct value_ref set)
{
    struct set_walk w;
    struct set_batch b;
    name_index_init(names, set_count(set));
    set_walk_begin(&w, set);
    while (set_walk_batch(&w, &b))
        (void)remember(c, names, &b);
}

/* Returns the members among `which` that set i has. */
static uint32_t probe(struct call *c, struct operands *o, size_t i, struct set_batch *b, uint32_t which)
{
    struct value_ref set = o->v[i];
    if (set.enc != ENC_LISTPACK)
        return set_probe(set, b, which);
    if (!o->index)
        o->index = memset(arena_array(c->arena, o->n, sizeof(*o->index)), 0, o->n * sizeof(*o->index));
    struct listpack_index *x = &o->index[i];
    if (!x->names.slots) {
        uint64_t count = set_count(set), lookups = (uint64_t)__builtin_popcount(which);
        x->lookups += lookups;
        if (!name_index_is_worthwhile(count, x->lookups)) {
            work_count(count * lookups / NAME_INDEX_WALK_STEP);
            return set_probe(set, b, which);
        }
        index_set(c, &x->names, set);
    }
    uint32_t found = 0;
    for (uint32_t left = which; left; left &= left - 1) {
        int k = __builtin_ctz(left);
        struct bytes name = element_text(&b->member[k], b->scratch[k]);
        found |= (uint32_t)(name_index_find(&x->names, name) != NAME_INDEX_NONE) << k;
    }
    return found;
}

/* ---- the three operations ---- */

static void intersect(struct result *r, struct operands *o)
{
    if (o->missing)
        return;
    qsort(o->v, o->n, sizeof(*o->v), smaller_first);
    if (r->store && o->v[0].enc != ENC_INTSET) /* as Redis begins, see set_settle */
        begin_with(r, (struct value_ref){ lp_new(), ENC_LISTPACK });
    size_t n = 1;
    for (size_t i = 1; i < o->n; i++) /* A key that is repeated changes nothing. */
        if (o->v[i].object != o->v[n - 1].object)
            o->v[n++] = o->v[i];
    struct set_walk w;
    struct set_batch b;
    set_walk_begin(&w, o->v[0]);
    while (next_batch(r, &w, &b)) {
        uint32_t which = SET_BATCH_ALL(&b);
        for (size_t i = 1; i < n && which; i++)
            which = probe(r->c, o, i, &b, which);
        put(r, &b, which);
    }
    if (!r->store)
        return;
    r->set = set_gather_done(&r->gather, r->set, r->c->limits);
    set_settle(&r->set, r->c->limits);
}

static uint64_t largest(const struct operands *o)
{
    uint64_t most = 0;
    for (size_t i = 0; i < o->n; i++)
        most = set_count(o->v[i]) > most ? set_count(o->v[i]) : most;
    return most;
}

/* Sets may overlap, so a large sum is not allocated in advance. */
static size_t expected_in_union(const struct result *r, const struct operands *o)
{
    enum { SUM_MAX = 1 << 15 };
    uint64_t sum = 0, most = largest(o);
    for (size_t i = 0; i < o->n; i++)
        sum += set_count(o->v[i]);
    uint64_t n = sum < SUM_MAX ? sum : most > SUM_MAX ? most : SUM_MAX;
    return r->limit && r->limit < n ? r->limit : n;
}

static bool are_intsets(const struct operands *o)
{
    for (size_t i = 0; i < o->n; i++)
        if (o->v[i].enc != ENC_INTSET)
            return false;
    return true;
}

/* As `remember`, but by value, so only the members that are replied are converted to text. */
static uint32_t remember_integers(struct integer_index *seen, const struct set_batch *b)
{
    uint32_t added = 0;
    for (unsigned i = 0; i < b->n; i++)
        added |= (uint32_t)integer_index_add(seen, b->member[i].i) << i;
    return added;
}

/* A union for a client. With few sets the earlier ones are asked whether they had a member; with
 * more of them, which would be quadratic, an index remembers. */
static void unite_for_reply(struct result *r, struct operands *o)
{
    enum { ASK_MAX = 4 };
    bool ask = o->n <= ASK_MAX, by_value = !ask && are_intsets(o);
    qsort(o->v, o->n, sizeof(*o->v), larger_first);
    struct name_index seen = { 0 };
    struct integer_index seen_integers = { 0 };
    if (by_value)
        integer_index_init(&seen_integers, expected_in_union(r, o));
    else if (!ask)
        name_index_init(&seen, expected_in_union(r, o));
    for (size_t i = 0; i < o->n && !is_enough(r); i++) {
        struct set_walk w;
        struct set_batch b;
        set_walk_begin(&w, o->v[i]);
        while (next_batch(r, &w, &b)) {
            uint32_t which = ask        ? SET_BATCH_ALL(&b)
                             : by_value ? remember_integers(&seen_integers, &b)
                                        : remember(r->c, &seen, &b);
            for (size_t k = 0; ask && k < i && which; k++)
                which &= ~probe(r->c, o, k, &b, which);
            put(r, &b, which);
        }
    }
    name_index_done(&seen);
    integer_index_done(&seen_integers);
}

static void unite(struct result *r, struct operands *o)
{
    if (!r->store) {
        unite_for_reply(r, o);
        return;
    }
    begin_with(r, set_new_large(largest(o), r->c->limits));
    for (size_t i = 0; i < o->n; i++)
        set_add_all(&r->set, o->v[i], r->c->limits);
}

/* Whether removing an operand's members from the first set is cheaper than looking up that set's members in it. Each
 * removal from a listpack walks it, whereas lookups can use an index. */
static bool is_small_operand(struct value_ref first, struct value_ref operand)
{
    enum { LOOKUPS_PER_REMOVAL = 2 };
    uint64_t n = set_count(operand);
    return n * LOOKUPS_PER_REMOVAL < set_count(first) && (first.enc != ENC_LISTPACK || n <= NAME_INDEX_WALK_STEP);
}

/* The most members of the first set that are read. With a LIMIT, each one either counts or is in another operand. */
static uint64_t candidates_of_difference(const struct result *r, const struct operands *o)
{
    uint64_t first = set_count(o->v[0]), n = r->limit ? r->limit : first;
    for (size_t i = 1; i < o->n && n < first; i++)
        n += set_count(o->v[i]);
    return n < first ? n : first;
}

/* An operand costs one lookup for each member of the first set, however small it is. Those that are much smaller, which
 * must come last, are therefore applied to a copy of the first set. The copy pays off if it saves several lookups for
 * each member, or if it can become the stored result. Returns true if o->v[0] is now such a copy. */
static bool absorb_small_operands(const struct result *r, struct operands *o)
{
    enum { LOOKUPS_PER_COPY = 3 };
    const uint64_t first = set_count(o->v[0]);
    size_t large = o->n;
    while (large > 1 && is_small_operand(o->v[0], o->v[large - 1]))
        large--;
    bool becomes_result = r->store && large == 1 && o->v[0].enc != ENC_LISTPACK;
    if ((o->n - large) * candidates_of_difference(r, o) <= LOOKUPS_PER_COPY * first && !becomes_result)
        return false;
    o->v[0].object = set_value_ops.copy(o->v[0].object, o->v[0].enc);
    work_count(o->v[0].enc == ENC_HASHTABLE ? first : 1);
    while (o->n > large) {
        struct value_ref operand = o->v[--o->n];
        work_count(o->v[0].enc == ENC_LISTPACK ? first * set_count(operand) / NAME_INDEX_WALK_STEP : 0);
        set_remove_all(&o->v[0], operand);
    }
    return true;
}

/* Clients can see this rule in OBJECT ENCODING. A stored difference normally gets the encoding that its own members
 * need. If the first set has more than twice the average size of the operands, it gets that of a copy of that set. */
static enum value_encoding smallest_encoding_of_difference(const struct operands *o, const struct types_limits *limits)
{
    uint64_t first = set_count(o->v[0]), total = 0;
    for (size_t i = 0; i < o->n; i++)
        total += set_count(o->v[i]);
    if (first * o->n <= 2 * total + 1)
        return ENC_INTSET;
    struct value_ref copy = set_new_large(first, limits);
    if (copy.enc != ENC_HASHTABLE)
        set_add_all(&copy, o->v[0], limits);
    set_free(copy);
    return copy.enc;
}

static void subtract(struct result *r, struct operands *o)
{
    if (o->first_missing)
        return;
    for (size_t i = 1; i < o->n; i++) {
        if (o->v[i].object == o->v[0].object)
            return; /* from itself: nothing is left */
    }
    if (r->store)
        begin_with(r, set_new_in(smallest_encoding_of_difference(o, r->c->limits)));
    qsort(o->v + 1, o->n - 1, sizeof(*o->v), larger_first); /* likely to have it: first */
    bool is_copy = absorb_small_operands(r, o);
    if (is_copy && r->store && o->n == 1 && set_is_like_gathered(o->v[0], r->set.enc, r->c->limits)) {
        begin_with(r, o->v[0]);
        return;
    }
    struct set_walk w;
    struct set_batch b;
    set_walk_begin(&w, o->v[0]);
    while (next_batch(r, &w, &b)) {
        uint32_t which = SET_BATCH_ALL(&b);
        for (size_t i = 1; i < o->n && which; i++)
            which &= ~probe(r->c, o, i, &b, which);
        put(r, &b, which);
    }
    if (r->store)
        r->set = set_gather_done(&r->gather, r->set, r->c->limits);
    if (is_copy)
        set_free(o->v[0]);
}

/* ---- the commands ---- */

typedef void operation(struct result *, struct operands *);

static void apply(operation *op, struct result *r, struct operands *o)
{
    op(r, o);
    for (size_t i = 0; o->index && i < o->n; i++)
        if (o->index[i].names.slots)
            name_index_done(&o->index[i].names);
}

static void reply_result(struct call *c, operation *op)
{
    struct operands o;
    struct result r = { .c = c, .reply = true };
    if (!read_operands(c, c->argv + 1, c->argc - 1, &o))
        return;
    r.mark = resp_later(c->w);
    apply(op, &r, &o);
    resp_later_set(c->w, r.mark, (int64_t)r.n);
}

/* What the result takes at most: it is built while the sets are there. */
static size_t memory_of_result(operation *op, const struct operands *o)
{
    size_t sum = 0, least = SIZE_MAX;
    for (size_t i = 0; i < o->n; i++) {
        size_t n = ref_memory(TYPE_SET, o->v[i]);
        if (op == subtract)
            return o->first_missing ? 0 : n;
        sum += n;
        least = n < least ? n : least;
    }
    return op == unite ? sum : o->missing ? 0 : least;
}

static void store_result(struct call *c, operation *op, const char *event)
{
    struct bytes key = c->argv[1];
    struct operands o;
    if (!read_operands(c, c->argv + 2, c->argc - 2, &o))
        return;
    if (!call_could_have(c, memory_of_result(op, &o)))
        return;
    struct result r = { .c = c, .store = true, .set = set_new() };
    apply(op, &r, &o);
    uint64_t n = set_count(r.set);
    if (n > 0) {
        ks_replace_object(c->db, key, TYPE_SET, r.set.enc, r.set.object, 0);
        ks_changed(c->db, key, NOTIFY_SET, event);
    } else {
        set_free(r.set);
        store_nothing(c, key);
    }
    reply_int(c, (int64_t)n);
}

static void cmd_sinter(struct call *c)
{
    reply_result(c, intersect);
}

static void cmd_sunion(struct call *c)
{
    reply_result(c, unite);
}

static void cmd_sdiff(struct call *c)
{
    reply_result(c, subtract);
}

static void cmd_sinterstore(struct call *c)
{
    store_result(c, intersect, "sinterstore");
}

static void cmd_sunionstore(struct call *c)
{
    store_result(c, unite, "sunionstore");
}

static void cmd_sdiffstore(struct call *c)
{
    store_result(c, subtract, "sdiffstore");
}

static bool arg_limit(struct call *c, operation *op, int from, uint64_t *ret_limit)
{
    int64_t limit = 0;
    for (int i = from; i < c->argc; i += 2) {
        if (op == unite && arg_is(c, i, "APPROX")) { /* the exact number will do */
            i--;
            continue;
        }
        if (!arg_is(c, i, "LIMIT") || i + 1 >= c->argc) {
            reply_syntax_error(c);
            return false;
        }
        if (!num_parse_i64(c->argv[i + 1], &limit) || limit < 0) {
            reply_error(c, "ERR LIMIT can't be negative");
            return false;
        }
    }
    *ret_limit = (uint64_t)limit;
    return true;
}

/* numkeys key .. [LIMIT n] */
static void count_result(struct call *c, operation *op)
{
    int64_t keys;
    struct operands o;
    struct result r = { .c = c };
    if (!num_parse_i64(c->argv[1], &keys) || keys <= 0) {
        reply_error(c, "ERR numkeys should be greater than 0");
        return;
    }
    if (keys > c->argc - 2) {
        reply_error(c, "ERR Number of keys can't be greater than number of args");
        return;
    }
    if (!arg_limit(c, op, 2 + (int)keys, &r.limit) || !read_operands(c, c->argv + 2, (int)keys, &o))
        return;
    apply(op, &r, &o);
    reply_int(c, (int64_t)(is_enough(&r) ? r.limit : r.n));
}

static void cmd_sintercard(struct call *c)
{
    count_result(c, intersect);
}

static void cmd_sunioncard(struct call *c)
{
    count_result(c, unite);
}

static void cmd_sdiffcard(struct call *c)
{
    count_result(c, subtract);
}

#define STORE_FLAGS (CMD_WRITE | CMD_DENY_OOM)

const struct command set_ops_commands[] = {
    { "sinter", cmd_sinter, -2, CMD_READ, KEYS_AT(1, -1, 1), NULL, ROUTING_BORROWED },
    { "sunion", cmd_sunion, -2, CMD_READ, KEYS_AT(1, -1, 1), NULL, ROUTING_BORROWED },
    { "sdiff", cmd_sdiff, -2, CMD_READ, KEYS_AT(1, -1, 1), NULL, ROUTING_BORROWED },
    { "sinterstore", cmd_sinterstore, -3, STORE_FLAGS, KEYS_AT(1, -1, 1), NULL, ROUTING_BORROWED },
    { "sunionstore", cmd_sunionstore, -3, STORE_FLAGS, KEYS_AT(1, -1, 1), NULL, ROUTING_BORROWED },
    { "sdiffstore", cmd_sdiffstore, -3, STORE_FLAGS, KEYS_AT(1, -1, 1), NULL, ROUTING_BORROWED },
    { "sintercard", cmd_sintercard, -3, CMD_READ | CMD_MOVABLE_KEYS, NO_KEYS, NULL, ROUTING_BORROWED },
    { "sunioncard", cmd_sunioncard, -3, CMD_READ | CMD_MOVABLE_KEYS, NO_KEYS, NULL, ROUTING_BORROWED },
    { "sdiffcard", cmd_sdiffcard, -3, CMD_READ | CMD_MOVABLE_KEYS, NO_KEYS, NULL, ROUTING_BORROWED },
    COMMANDS_END,
};
