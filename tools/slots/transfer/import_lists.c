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
 * If anything else happens, the key becomes stale, which overrides all of this. */
#include <sys/param.h>

#include "common/keyslot.h"
#include "common/memory/alloc.h"
#include "import.h"

enum { FROZEN_MAX = 256, READS_MAX = 16 };

struct range {
    int64_t start, end; /* The end is exclusive. */
};

struct frozen_list {
    struct frozen_list *next;
    struct keyset_item name;
    struct range whole, shared;
    int64_t changed_at; /* The last change was at or before this offset of the stream. */
    int reads;
    struct list_ends ends; /* `head` is NULL unless a read waits for the stream. */
    char key[];
};

/* Returns the link to the list, or the link at the end of the queue. */
static struct frozen_list **find(struct source_shard *s, int db, struct bytes key)
{
    struct frozen_list **link = &s->frozen;
    while (*link && !((*link)->name.db == db && bytes_eq((*link)->name.key, key)))
        link = &(*link)->next;
    return link;
}

bool import_is_frozen(struct source_shard *s, int db, struct bytes key)
{
    return *find(s, db, key) != NULL;
}

static struct frozen_list *take(struct source_shard *s, struct frozen_list **link)
{
    struct frozen_list *l = *link;
    *link = l->next;
    l->next = NULL;
    s->frozen_n--;
    return l;
}

static void enqueue(struct source_shard *s, struct frozen_list *l)
{
    *find(s, l->name.db, l->name.key) = l;
    s->frozen_n++;
}

static void give_up(struct source_shard *s, struct frozen_list *take_list)
{
    (void)keyset_add(&s->stale, take_list->name.db, take_list->name.key);
    list_ends_done(&take_list->ends);
    mem_free(take_list);
}

void import_abandon_lists(struct source_shard *s, bool only_stale)
{
    for (struct frozen_list **link = &s->frozen; *link;) {
        if (!only_stale || keyset_find(&s->stale, (*link)->name.db, (*link)->name.key))
            give_up(s, take(s, link));
        else
            link = &(*link)->next;
    }
}

/* ---- Following the stream ---- */

enum { NOT_FOUND = -1, FAILED = -2 };

static void on_number(const struct request *r, struct bytes key, const struct resp_token *reply)
{
    (void)key;
    struct source_shard *s = r->context;
    s->batch.answer = reply->kind == ':' ? reply->n : reply->null ? NOT_FOUND : FAILED;
}

static int64_t ask_target(struct source_shard *s, int db, int argc, const struct bytes *argv)
{
    struct sender *sender = s->import->loader.sender;
    const struct request r = { import_target_db(s->import, db), (int)key_slot(argv[1]), on_number, s, true };
    return sender_add(sender, &r, argc, argv, 1) && sender_drain(sender) ? s->batch.answer : FAILED;
}

void import_freeze(struct source_shard *s, int db, struct bytes key)
{
    if (keyset_find(&s->stale, db, key) || import_is_frozen(s, db, key))
        return;
    bool is_worthwhile = keyset_find(&s->large, db, key) && s->frozen_n < FROZEN_MAX;
    int64_t length = is_worthwhile ? ask_target(s, db, 2, (struct bytes[]){ BYTES("LLEN"), key }) : 0;
    if (length <= 0) {
        (void)keyset_add(&s->stale, db, key);
        return;
    }
    struct frozen_list *l = mem_zalloc(sizeof(*l) + key.n);
    l->name = (struct keyset_item){ db, bytes_of(memcpy(l->key, key.p, key.n), key.n) };
    l->whole.end = l->shared.end = length;
    enqueue(s, l);
}

/* Something within `changed` has added `growth` elements. The longer side of it remains shared. */
static void edit(struct frozen_list *l, struct range changed, int growth)
{
    if (l->shared.end - changed.end > changed.start - l->shared.start) {
        l->shared.start = MAX(l->shared.start, changed.end);
        l->whole.start -= growth;
    } else {
        l->shared.end = MIN(l->shared.end, changed.start);
        l->whole.end += growth;
    }
}

/* The stream has the command only if it found the value, either where the target has it or in an unknown end. */
static bool edit_at_value(struct source_shard *s, struct frozen_list *l, struct bytes value, int growth)
{
    if (s->batch.waits++ >= WAITS_PER_BATCH)
        return false;
    struct bytes search[] = { BYTES("LPOS"), l->name.key, value, BYTES("RANK"), BYTES("-1") };
    int64_t first = ask_target(s, l->name.db, 3, search);
    int64_t last = first < 0 ? first : ask_target(s, l->name.db, 5, search);
    struct range changed = { first < 0 ? l->shared.end : first, last < 0 ? l->shared.start : last + 1 };
    if (l->whole.start < l->shared.start)
        changed.start = l->whole.start;
    if (l->whole.end > l->shared.end)
        changed.end = l->whole.end;
    edit(l, changed, growth);
    return last != FAILED;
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
    else if (bytes_is(name, "lset") && has_number)
        edit(l, (struct range){ position_of(l, n), position_of(l, n) + 1 }, 0);
    else if (bytes_is(name, "lrem") && has_number && argc == 4 && (n == 1 || n == -1))
        return edit_at_value(s, l, argv[3], -1);
    else
        return bytes_is(name, "linsert") && argc == 5 && edit_at_value(s, l, argv[3], 1);
    return true;
}

bool import_defer(struct source_shard *s, int db, int argc, const struct bytes *argv, int key)
{
    struct frozen_list **link = find(s, db, argv[key]), *l = *link;
    if (!l || bytes_is(argv[0], "pexpireat") || bytes_is(argv[0], "persist"))
        return false;
    bool followed = follow(s, l, argc, argv);
    l->shared = (struct range){ MAX(l->shared.start, l->whole.start), MIN(l->shared.end, l->whole.end) };
    l->changed_at = s->link->offset;
    if (!followed || l->shared.start >= l->shared.end)
        give_up(s, take(s, link));
    return true;
}

/* ---- Copying the ends ---- */

static void push(struct source_shard *s, struct bytes command, struct bytes key, const struct reply *element)
{
    (void)import_replay(s, 3, (struct bytes[]){ command, key, bytes_of(element->str, element->len) }, 1, false);
}

/* Returns false if the read does not cover the unknown ends. */
static bool write_ends(struct source_shard *s, const struct frozen_list *l)
{
    const struct list_ends *e = &l->ends;
    size_t head = (size_t)(l->shared.start - l->whole.start), tail = (size_t)(l->whole.end - l->shared.end);
    if (l->changed_at > e->from || e->length != l->whole.end - l->whole.start || head > e->head->elements ||
        tail > e->tail->elements)
        return false;
    char start[NUM_I64_MAX], stop[NUM_I64_MAX];
    const struct bytes trim[] = { BYTES("LTRIM"), l->name.key, bytes_of(start, num_format_i64(start, l->shared.start)),
                                  bytes_of(stop, num_format_i64(stop, l->shared.end - 1)) };
    int db = s->db;
    s->db = l->name.db;
    s->batch.started_at = progress_now();
    (void)import_replay(s, 4, trim, 1, false);
    while (head)
        push(s, BYTES("LPUSH"), l->name.key, e->head->element[--head]);
    while (tail)
        push(s, BYTES("RPUSH"), l->name.key, e->tail->element[e->tail->elements - tail--]);
    import_end_batch(s);
    s->db = db;
    return true;
}

bool import_list_is_due(const struct source_shard *s)
{
    return s->frozen && s->frozen->ends.head && s->link->offset >= s->frozen->ends.until;
}

/* The ends may have grown in the source, so twice their known size is read. */
static bool read_ends(struct source_shard *s, struct frozen_list *l)
{
    int64_t head = 2 * (l->shared.start - l->whole.start), tail = 2 * (l->whole.end - l->shared.end);
    if (l->reads++ == READS_MAX || head + tail > l->whole.end - l->whole.start)
        return false;
    if (list_ends_read(s->reader, &l->name, head, tail, &l->ends))
        return true;
    import_forgive_read(s->reader); /* The key may have another type by now. */
    return false;
}

void import_update_lists(struct source_shard *s)
{
    while (s->frozen && import_continues(s->import)) {
        if (!s->frozen->ends.head && !read_ends(s, s->frozen)) {
            give_up(s, take(s, &s->frozen));
            continue;
        }
        if (!import_list_is_due(s))
            return;
        struct frozen_list *l = take(s, &s->frozen);
        bool written = write_ends(s, l);
        list_ends_done(&l->ends);
        if (written)
            mem_free(l);
        else
            enqueue(s, l);
    }
}
