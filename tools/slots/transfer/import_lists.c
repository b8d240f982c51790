/* Updates a large list that has received an unknown element, without fetching all of it (see import.h).
 *
 * The stream does not say which element LMOVE has moved, and the target cannot tell either unless it has an exact copy
 * of the list that the element came from. The target's copy of the destination is then frozen. Later commands only
 * update two ranges, whose positions are indexes into that copy:
 *
 *     the target's copy             0 [.......=================....)
 *     `shared`                                [===============)
 *     `whole`, in the source     [????????????=================??)
 *
 * The unknown ends are read from the source, which is ahead of the stream. When the stream reaches the offset of that
 * read, the ranges describe what was read, and the ends are written to the target. One list is read at a time.
 *
 * LREM and LINSERT find their place by value, so they may act on an unknown end or anywhere between. The ranges ignore
 * them, and `drift` bounds the resulting error. The shared range is then narrowed to two anchors, which are elements
 * that must still exist and that are recognized in the ends. Between them, the target runs every LREM and no LINSERT.
 * That leaves a subsequence of the source's elements, so equal lengths prove that the two are equal. Otherwise, the
 * list stays frozen, and the next read also asks for the positions of the values that the target may lack.
 *
 * If anything else happens, the key becomes stale, which overrides all of this. README.md lists those cases. */
#include <stdlib.h>
#include <sys/param.h>

#include "common/clock.h"
#include "common/keyslot.h"
#include "common/memory/alloc.h"
#include "import.h"

enum { READS_MAX = 16, ANCHOR_TRIES = 16, FAILED = -1 };
/* Searching through more elements than this for one update would block a server for longer than a copy does. */
enum { SOURCE_SEARCH_MAX = 1 << 26, TARGET_SEARCH_MAX = 1 << 29 };
enum side { HEAD = 1, TAIL = -1 }; /* the direction from that end into the list */

struct range {
    int64_t start, end; /* The end is exclusive. */
};

struct frozen_list {
    struct frozen_list *next;
    struct keyset_item name;
    struct range whole, shared;
    int64_t drift;         /* LREM and LINSERT have removed or added at most this many elements. */
    int64_t added;         /* elements that the target lacks, and whose removal `drift` does not cover yet */
    struct keyset removed; /* the values of LREM. `db` is its side, and `number` is the sum of its counts. */
    struct keyset missing; /* the values that the target may lack within `shared` */
    int64_t changed_at;    /* The last change was at or before this offset of the stream. */
    int reads;
    struct list_ends ends; /* `head` is NULL unless a read waits for the stream. */
    char key[];
};

static struct frozen_list *find(const struct source_shard *s, int db, struct bytes key)
{
    const struct keyset_item *item = keyset_find(&s->frozen_names, db, key);
    return item ? (void *)item->text.p : NULL;
}

bool import_is_frozen(struct source_shard *s, int db, struct bytes key)
{
    return find(s, db, key) != NULL;
}

static void enqueue(struct source_shard *s, struct frozen_list *l)
{
    *(s->frozen ? &s->frozen_last->next : &s->frozen) = l;
    s->frozen_last = l;
    keyset_add(&s->frozen_names, l->name.db, l->name.key)->text = bytes_of(l, sizeof(*l));
}

static struct frozen_list *dequeue(struct source_shard *s)
{
    struct frozen_list *l = s->frozen;
    s->frozen = l->next;
    l->next = NULL;
    keyset_add(&s->frozen_names, l->name.db, l->name.key)->text.p = NULL;
    if (!s->frozen)
        keyset_clear(&s->frozen_names);
    return l;
}

static void list_free(struct frozen_list *l)
{
    list_ends_done(&l->ends);
    keyset_clear(&l->removed);
    keyset_clear(&l->missing);
    mem_free(l);
}

static bool give_up(struct source_shard *s, const struct frozen_list *l)
{
    (void)keyset_add(&s->stale, l->name.db, l->name.key);
    return false;
}

static bool is_stale(const struct source_shard *s, const struct frozen_list *l)
{
    return keyset_find(&s->stale, l->name.db, l->name.key) != NULL;
}

void import_abandon_lists(struct source_shard *s, bool only_stale)
{
    const struct frozen_list *last = s->frozen_last;
    for (bool done = false; !done && s->frozen;) {
        struct frozen_list *l = dequeue(s);
        done = l == last;
        if (only_stale && !is_stale(s, l)) {
            enqueue(s, l);
            continue;
        }
        (void)give_up(s, l);
        list_free(l);
    }
}

/* ---- The target's copy ---- */

#define WORDS(...)                                                                                                     \
    (int)(sizeof((struct bytes[]){ __VA_ARGS__ }) / sizeof(struct bytes)), (struct bytes[])                            \
    {                                                                                                                  \
        __VA_ARGS__                                                                                                    \
    }

static struct bytes decimal(struct source_shard *s, int64_t n)
{
    return arena_printf(&s->batch.arena, "%lld", (long long)n);
}

static void on_answer(const struct request *r, struct bytes key, const struct resp_token *reply)
{
    struct source_shard *s = r->context;
    bool failed = reply->kind == '-' || reply->null;
    s->batch.answer = failed ? FAILED : reply->n;
    s->batch.element = !failed && reply->kind == '$' && reply->n ? arena_copy(&s->batch.arena, reply->text) : BYTES("");
    if (failed)
        (void)keyset_add(&s->stale, (int)r->number, key);
}

/* A failure makes the key stale. */
static int64_t ask_target(struct source_shard *s, int db, int argc, const struct bytes *argv)
{
    import_send(s, db, on_answer, argc, argv, 1);
    return sender_drain(s->import->loader.sender) ? s->batch.answer : FAILED;
}

static struct bytes element_at(struct source_shard *s, const struct frozen_list *l, int64_t index)
{
    bool ok = ask_target(s, l->name.db, WORDS(BYTES("LINDEX"), l->name.key, decimal(s, index))) != FAILED;
    return ok ? s->batch.element : BYTES("");
}

/* ---- Following the stream ---- */

void import_freeze(struct source_shard *s, int db, struct bytes key)
{
    if (keyset_find(&s->stale, db, key) || import_is_frozen(s, db, key))
        return;
    int64_t length = keyset_find(&s->large, db, key) ? ask_target(s, db, WORDS(BYTES("LLEN"), key)) : 0;
    if (length <= 0) {
        (void)keyset_add(&s->stale, db, key);
        return;
    }
    struct frozen_list *l = mem_zalloc(sizeof(*l) + key.n);
    l->name = (struct keyset_item){ db, bytes_of(memcpy(l->key, key.p, key.n), key.n) };
    l->whole.end = l->shared.end = length;
    enqueue(s, l);
}

/* If the position is not exact, the longer side of it remains shared. */
static void follow_lset(struct source_shard *s, struct frozen_list *l, int64_t at, struct bytes value)
{
    if (!l->drift && at >= l->shared.start && at < l->shared.end)
        import_send_write(s, l->name.db, WORDS(BYTES("LSET"), l->name.key, decimal(s, at), value), 1);
    else if (l->shared.end - at > at - l->shared.start)
        l->shared.start = MAX(l->shared.start, at + 1);
    else
        l->shared.end = MIN(l->shared.end, at);
    l->added++;
}

static void on_occurrences(const struct request *r, struct bytes key, const struct resp_token *reply)
{
    struct frozen_list *l = find(r->context, (int)r->number, key);
    if (l && reply->kind == '*')
        l->drift += reply->n;
    else if (l)
        (void)give_up(r->context, l);
}

static void follow_lrem(struct source_shard *s, struct frozen_list *l, int64_t count, struct bytes value)
{
    int64_t most = count && count > -INT32_MAX && count < INT32_MAX ? llabs(count) : INT32_MAX;
    keyset_add(&l->removed, count < 0 ? TAIL : HEAD, value)->number += most;
    l->drift++;
    if (most == 1)
        return;
    l->drift += l->added;
    l->added = 0;
    import_send(s, l->name.db, on_occurrences, WORDS(BYTES("LPOS"), l->name.key, value, BYTES("COUNT"), BYTES("0")), 1);
}

static void follow_linsert(struct frozen_list *l, struct bytes value)
{
    (void)keyset_add(&l->missing, 0, value);
    l->drift++;
    l->added++;
}

static int64_t position_of(const struct frozen_list *l, int64_t index)
{
    int64_t length = l->whole.end - l->whole.start;
    return index < 0 ? l->whole.end + MAX(index, -length - 1) : l->whole.start + MIN(index, length);
}

/* Returns false if the ranges cannot describe the command's effect. */
static bool follow(struct source_shard *s, struct frozen_list *l, int argc, const struct bytes *argv)
{
    struct bytes name = argv[0];
    struct range *whole = &l->whole;
    int64_t n = 1, stop;
    bool has_number = argc == 2 || num_parse_i64(argv[2], &n);
    if (bytes_is(name, "lpush") || bytes_is(name, "lpushx"))
        whole->start -= argc - 2;
    else if (bytes_is(name, "rpush") || bytes_is(name, "rpushx"))
        whole->end += argc - 2;
    else if (bytes_is(name, "lpop") && has_number && n > 0)
        whole->start = position_of(l, n);
    else if (bytes_is(name, "rpop") && has_number && n > 0)
        whole->end = position_of(l, -n);
    else if (bytes_is(name, "ltrim") && has_number && argc == 4 && num_parse_i64(argv[3], &stop))
        *whole = (struct range){ MAX(whole->start, position_of(l, n)), MIN(whole->end, position_of(l, stop) + 1) };
    else if (bytes_is(name, "lset") && has_number && argc == 4)
        follow_lset(s, l, position_of(l, n), argv[3]);
    else if (bytes_is(name, "lrem") && has_number && argc == 4)
        follow_lrem(s, l, n, argv[3]);
    else if (bytes_is(name, "linsert") && argc == 5)
        follow_linsert(l, argv[4]);
    else
        return false;
    return true;
}

static int64_t length_of(struct range r)
{
    return r.end - r.start;
}

bool import_defer(struct source_shard *s, int db, int argc, const struct bytes *argv, int key)
{
    struct frozen_list *l = find(s, db, argv[key]);
    if (!l || bytes_is(argv[0], "pexpireat") || bytes_is(argv[0], "persist"))
        return false;
    int64_t length = length_of(l->whole);
    bool followed = follow(s, l, argc, argv);
    l->added += MAX(length_of(l->whole) - length, 0);
    l->shared = (struct range){ MAX(l->shared.start, l->whole.start), MIN(l->shared.end, l->whole.end) };
    l->changed_at = s->link->offset;
    if (!followed || length_of(l->shared) <= 2 * l->drift)
        (void)give_up(s, l);
    return true;
}

/* ---- Updating the target ---- */

static int64_t unknown_at(const struct frozen_list *l, enum side side)
{
    return side == HEAD ? l->shared.start - l->whole.start : l->whole.end - l->shared.end;
}

/* `depth` counts from that end of the list. */
static struct bytes element_of(const struct list_ends *e, enum side side, int64_t depth)
{
    const struct reply *r =
        side == HEAD ? e->head->element[depth] : e->tail->element[e->tail->elements - 1 - (size_t)depth];
    return bytes_of(r->str, r->len);
}

struct anchor {
    int64_t index; /* in the target's copy */
    int64_t depth; /* in the source */
};

/* Returns false if the read does not reach an anchor. */
static bool find_anchor(struct source_shard *s, const struct frozen_list *l, enum side side, struct anchor *a)
{
    int64_t known = (int64_t)(side == HEAD ? l->ends.head : l->ends.tail)->elements;
    int64_t edge = side == HEAD ? l->shared.start : l->shared.end - 1;
    for (int64_t skip = l->drift; skip < l->drift + ANCHOR_TRIES && 2 * skip < length_of(l->shared); skip++) {
        int64_t expected = unknown_at(l, side) + skip;
        *a = (struct anchor){ edge + side * skip, expected };
        if (!l->drift || expected + l->drift >= known)
            return !l->drift && expected <= known;
        struct bytes value = element_at(s, l, a->index);
        int matches = 0;
        for (int64_t depth = expected - l->drift; depth <= expected + l->drift; depth++)
            if (bytes_eq(element_of(&l->ends, side, depth), value) && ++matches)
                a->depth = depth;
        if (matches == 1 && !keyset_find(&l->removed, HEAD, value) && !keyset_find(&l->removed, TAIL, value) &&
            !keyset_find(&l->missing, 0, value))
            return true;
    }
    return give_up(s, l);
}

static void replay(struct source_shard *s, int argc, const struct bytes *argv)
{
    (void)import_replay(s, argc, argv, 1, false);
}

/* Returns the number of removed elements. */
static int64_t remove_value(struct source_shard *s, struct frozen_list *l, int64_t count, struct bytes value)
{
    int64_t n = ask_target(s, l->name.db, WORDS(BYTES("LREM"), l->name.key, decimal(s, count), value));
    s->import->loader.sent += n != FAILED;
    if (n > 0)
        (void)keyset_add(&l->missing, 0, value);
    return n;
}

/* No command inserts at an index, so a random value marks the place. */
static void insert_at(struct source_shard *s, const struct frozen_list *l, int64_t index, struct bytes value)
{
    char random[16];
    clock_random(random, sizeof(random));
    struct bytes key = l->name.key, mark = arena_copy(&s->batch.arena, bytes_of(random, sizeof(random)));
    struct bytes displaced = element_at(s, l, index);
    replay(s, WORDS(BYTES("LSET"), key, decimal(s, index), mark));
    replay(s, WORDS(BYTES("LINSERT"), key, BYTES("AFTER"), mark, displaced));
    replay(s, WORDS(BYTES("LSET"), key, decimal(s, index), value));
}

/* The target has only the `length` elements from one anchor to the other, which the source has at `middle`. Returns how
 * many elements the target still lacks afterward. */
static int64_t update_middle(struct source_shard *s, struct frozen_list *l, int64_t length, struct range middle)
{
    const struct list_ends *e = &l->ends;
    int64_t lacking = length_of(middle) - length;
    if (!lacking && !l->missing.n)
        return 0;
    if ((int64_t)(l->removed.n + 2 * e->places_n) * length > TARGET_SEARCH_MAX)
        return FAILED;
    for (size_t i = 0; i < l->removed.n; i++)
        lacking += remove_value(s, l, l->removed.items[i].db * l->removed.items[i].number, l->removed.items[i].key);
    if (!lacking)
        return 0;
    size_t first = 0, end;
    while (first < e->places_n && e->places[first].index < middle.start)
        first++;
    for (end = first; end < e->places_n && e->places[end].index < middle.end; end++)
        lacking += remove_value(s, l, 0, e->places[end].value);
    if (lacking != (int64_t)(end - first))
        return lacking;
    for (size_t i = first; i < end; i++)
        insert_at(s, l, e->places[i].index - middle.start, e->places[i].value);
    return 0;
}

/* Returns true if the target's copy is exact again. */
static bool update(struct source_shard *s, struct frozen_list *l)
{
    const struct list_ends *e = &l->ends;
    struct bytes key = l->name.key;
    struct anchor head, tail;
    if (l->changed_at > e->from || !find_anchor(s, l, HEAD, &head) || !find_anchor(s, l, TAIL, &tail) || is_stale(s, l))
        return false;
    replay(s, WORDS(BYTES("LTRIM"), key, decimal(s, head.index), decimal(s, tail.index)));
    int64_t lacking =
        update_middle(s, l, tail.index - head.index + 1, (struct range){ head.depth, e->length - tail.depth });
    if (lacking < 0 || (lacking && !l->missing.n))
        return give_up(s, l);
    while (head.depth--)
        replay(s, WORDS(BYTES("LPUSH"), key, element_of(e, HEAD, head.depth)));
    while (tail.depth--)
        replay(s, WORDS(BYTES("RPUSH"), key, element_of(e, TAIL, tail.depth)));
    l->whole = l->shared = (struct range){ 0, e->length - lacking };
    l->drift = l->added = lacking;
    keyset_clear(&l->removed);
    return !lacking;
}

bool import_list_is_due(const struct source_shard *s)
{
    return s->frozen && s->frozen->ends.head && s->link->offset >= s->frozen->ends.until;
}

/* The ends may have grown in the source, so twice their known size is read. */
static bool read_ends(struct source_shard *s, struct frozen_list *l)
{
    int64_t margin = 2 * l->drift + l->reads, length = length_of(l->whole);
    int64_t head = 2 * (unknown_at(l, HEAD) + margin), tail = 2 * (unknown_at(l, TAIL) + margin);
    if (l->reads++ == READS_MAX || head + tail > length || (int64_t)l->missing.n * length > SOURCE_SEARCH_MAX)
        return give_up(s, l);
    if (list_ends_read(s->reader, &l->name, head, tail, &l->missing, &l->ends))
        return true;
    import_forgive_read(s->reader); /* The key may have another type by now. */
    return give_up(s, l);
}

void import_update_lists(struct source_shard *s)
{
    while (s->frozen && import_continues(s->import)) {
        if (is_stale(s, s->frozen) || (!s->frozen->ends.head && !read_ends(s, s->frozen))) {
            list_free(dequeue(s));
            continue;
        }
        if (!import_list_is_due(s))
            return;
        struct frozen_list *l = dequeue(s);
        int db = s->db;
        s->db = l->name.db;
        s->batch.started_at = progress_now();
        bool is_exact = update(s, l);
        import_end_batch(s);
        s->db = db;
        list_ends_done(&l->ends);
        if (is_exact)
            list_free(l);
        else
            enqueue(s, l);
    }
}
