/* Entries of streams (see stream.h). Groups are stream_group.c. */
#include "server/types/stream.h"

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/num.h"
#include "common/sha.h"
#include "server/types/block.h"
#include "server/types/relocate.h"

enum { ENTRY_BYTES = 512 }; /* of an entry that is built on the stack */

/* ---- the whole ---- */

struct stream *stream_new(void)
{
    struct stream *s = mem_zalloc(sizeof(*s));
    table_init(&s->groups);
    return s;
}

/* It is stored in place of a pointer in stream->purged. */
union purged {
    struct {
        uint32_t entries, bytes;
    };
    void *value;
};
STATIC_ASSERT(sizeof(union purged) == sizeof(void *), "the counts fit into a value of the tree");

static union purged purged_from(const struct stream *s, struct stream_id master)
{
    return (union purged){ .value = s->purged ? id_tree_find(s->purged, master) : NULL };
}

static void set_purged(struct stream *s, struct stream_id master, union purged counts)
{
    if (!s->purged)
        s->purged = mem_zalloc(sizeof *s->purged);
    if (!id_tree_insert(s->purged, master, counts.value))
        id_at_set(id_tree_ge(s->purged, master), counts.value);
}

static void drop_node(struct stream *s, struct stream_id master, uint8_t *lp)
{
    if (s->purged)
        (void)id_tree_remove(s->purged, master);
    s->node_bytes -= stream_node_memory(lp);
    id_tree_remove(&s->nodes, master);
    stream_node_free(lp);
}

void stream_free(struct stream *s)
{
    if (!s)
        return;
    for (struct id_at at = id_tree_first(&s->nodes); at.leaf; id_at_next(&at))
        stream_node_free(id_at_value(at));
    id_tree_done(&s->nodes);
    if (s->purged)
        id_tree_done(s->purged);
    mem_free(s->purged);
    stream_groups_done(s);
    mem_free(s);
}

static void object_free(void *object, enum value_encoding enc)
{
    (void)enc;
    stream_free(object);
}

/* Nodes count as much as their elements would: some hundred each. */
static int object_free_some(void *object, enum value_encoding enc, unsigned effort)
{
    struct stream *s = object;
    (void)enc;
    for (unsigned done = 0; s->nodes.count && done < effort; done += 64) {
        struct id_at at = id_tree_first(&s->nodes);
        drop_node(s, id_at_id(at), id_at_value(at));
    }
    if (s->nodes.count || !stream_groups_free_some(s, effort))
        return false;
    stream_free(s);
    return true;
}

static void *object_copy(const void *object, enum value_encoding enc)
{
    const struct stream *from = object;
    struct stream *s = stream_new();
    (void)enc;
    s->length = from->length;
    s->last = from->last;
    s->first = from->first;
    s->max_deleted = from->max_deleted;
    s->entries_added = from->entries_added;
    s->node_bytes = from->node_bytes;
    for (struct id_at at = id_tree_first(&from->nodes); at.leaf; id_at_next(&at)) {
        union purged counts = purged_from(from, id_at_id(at));
        id_tree_insert(&s->nodes, id_at_id(at), stream_node_copy(id_at_value(at)));
        if (counts.value)
            set_purged(s, id_at_id(at), counts);
    }
    stream_groups_copy(s, from);
    return s;
}

static uint64_t object_elements(const void *object, enum value_encoding enc)
{
    (void)enc;
    return ((const struct stream *)object)->length;
}

/* A node has a place in the tree as well. */
static uint64_t object_blocks(const void *object)
{
    const struct stream *s = object;
    return 2 * s->nodes.count + stream_groups_blocks(s);
}

static uint64_t object_memory(const void *object, enum value_encoding enc, uint64_t samples)
{
    const struct stream *s = object;
    (void)enc;
    (void)samples;
    size_t purged = s->purged ? mem_usable(s->purged) + s->purged->bytes : 0;
    return mem_good_size(sizeof(*s)) + purged + s->nodes.bytes + s->node_bytes + stream_groups_memory(s);
}

static void object_digest(const void *object, enum value_encoding enc, unsigned char bits[SHA1_BYTES])
{
    struct stream_walk w;
    (void)enc;
    stream_walk_begin(&w, object, STREAM_ID_MIN, STREAM_ID_MAX, false);
    while (stream_walk_next(&w)) {
        char id[48];
        size_t n = num_format_u64(id, w.id.ms);
        id[n++] = '.';
        n += num_format_u64(id + n, w.id.seq);
        digest_mix(bits, bytes_of(id, n));
        for (uint32_t i = 0; i < w.fields; i++) {
            char scratch[ELEMENT_SCRATCH];
            struct element field, value;
            stream_walk_field(&w, &field, &value);
            digest_mix(bits, element_text(&field, scratch));
            digest_mix(bits, element_text(&value, scratch));
        }
    }
}

const struct value_ops stream_value_ops = { VALUE_OPS_HERE, .blocks = object_blocks, .relocate = stream_relocate };

/* ---- walking ---- */

/* Reads the entry at p (its ID, flags, where its fields are), gives its flags. */
static int64_t read_entry(struct stream_walk *w, const uint8_t *p)
{
    int64_t flags, ms, seq, fields = w->m.fields;
    p = stream_node_take(&w->m, p, &flags);
    p = stream_node_take(&w->m, p, &ms);
    p = stream_node_take(&w->m, p, &seq);
    w->id = (struct stream_id){ w->master.ms + (uint64_t)ms, w->master.seq + (uint64_t)seq };
    w->same = flags & STREAM_ENTRY_SAME_FIELDS;
    if (!w->same)
        p = stream_node_take(&w->m, p, &fields);
    w->fields = (uint32_t)fields;
    w->field = w->m.field;
    w->value = p;
    return flags;
}

/* Goes to the entry i of a sealed node. */
static void go_to(struct stream_walk *w, uint32_t i)
{
    w->i = i;
    w->p = i < stream_node_entries(&w->m) ? stream_node_entry(&w->m, i) : w->m.end;
}

/* Goes one entry back; in a listpack that is told by the number of its elements. */
static void step_back(struct stream_walk *w)
{
    if (w->m.sealed) {
        go_to(w, w->i - 1);
        return;
    }
    const uint8_t *p = lp_prev(w->lp, w->p);
    for (int64_t n = stream_node_number(p); n > 0; n--)
        p = lp_prev(w->lp, p);
    w->p = p;
}

/* In a sealed node: behind all entries that come before what is walked, or (reverse) in front of
 * all that come after. */
static void bisect(struct stream_walk *w)
{
    struct stream_id bound = w->reverse ? w->end : w->start;
    int most = w->reverse ? 0 : -1; /* of the comparison with the bound, for what is passed */
    uint32_t low = 0, high = stream_node_entries(&w->m);
    while (low < high) {
        uint32_t mid = (low + high) / 2;
        read_entry(w, stream_node_entry(&w->m, mid));
        if (stream_id_cmp(w->id, bound) <= most)
            low = mid + 1;
        else
            high = mid;
    }
    go_to(w, low);
}

static void walk_enter(struct stream_walk *w)
{
    w->lp = id_at_value(w->at);
    w->master = id_at_id(w->at);
    stream_node_read(w->lp, &w->m);
    w->p = w->reverse ? w->m.end : w->m.entries;
    w->i = w->reverse ? stream_node_entries(&w->m) : 0;
    if (w->m.sealed && (w->reverse || stream_id_cmp(w->start, w->master) > 0))
        bisect(w);
}

/* Readers of what is new start near the end of the last node: that is found from behind. */
static void skip_from_behind(struct stream_walk *w)
{
    w->p = w->m.end;
    while (w->p != w->m.entries) {
        const uint8_t *behind = w->p;
        step_back(w);
        read_entry(w, w->p);
        if (stream_id_cmp(w->id, w->start) < 0) {
            w->p = behind;
            break;
        }
    }
}

void stream_walk_begin(struct stream_walk *w, const struct stream *s, struct stream_id start,
                       struct stream_id end, bool reverse)
{
    *w = (struct stream_walk){ .start = start, .end = end, .reverse = reverse };
    if (stream_id_cmp(start, end) > 0)
        return;
    w->at = id_tree_le(&s->nodes, reverse ? end : start);
    if (!w->at.leaf && !reverse)
        w->at = id_tree_first(&s->nodes);
    if (!w->at.leaf)
        return;
    walk_enter(w);
    if (!reverse && !w->m.sealed && stream_id_cmp(start, w->master) > 0 &&
        w->lp == id_at_value(id_tree_last(&s->nodes)))
        skip_from_behind(w);
}

/* Steps over the entry just read: its values are still ahead. */
static const uint8_t *behind_entry(const struct stream_walk *w)
{
    const uint8_t *p = w->value;
    for (uint32_t n = w->same ? w->fields : 2 * w->fields; n > 0; n--)
        p = stream_node_skip(&w->m, p);
    return w->m.sealed ? p : lp_skip(p); /* the number of elements */
}

static bool next_node(struct stream_walk *w)
{
    if (w->reverse)
        id_at_prev(&w->at);
    else
        id_at_next(&w->at);
    if (!w->at.leaf)
        return false;
    walk_enter(w);
    return true;
}

bool stream_walk_next(struct stream_walk *w)
{
    while (w->at.leaf) {
        if (w->p == (w->reverse ? w->m.entries : w->m.end)) {
            if (!next_node(w))
                return false;
            continue;
        }
        int64_t flags;
        if (w->reverse) {
            step_back(w);
            flags = read_entry(w, w->p);
        } else {
            flags = read_entry(w, w->p);
            w->p = behind_entry(w);
        }
        if (stream_id_cmp(w->id, w->start) < 0) {
            if (w->reverse)
                break;
            continue;
        }
        if (stream_id_cmp(w->id, w->end) > 0) {
            if (!w->reverse)
                break;
            continue;
        }
        if (!(flags & STREAM_ENTRY_DELETED))
            return true;
    }
    w->at = (struct id_at){ 0 };
    return false;
}

void stream_walk_field(struct stream_walk *w, struct element *ret_field, struct element *ret_value)
{
    if (w->same) {
        lp_get(w->field, ret_field);
        w->field = stream_node_skip(&w->m, w->field);
    } else {
        lp_get(w->value, ret_field);
        w->value = stream_node_skip(&w->m, w->value);
    }
    lp_get(w->value, ret_value);
    w->value = stream_node_skip(&w->m, w->value);
}

bool stream_has(const struct stream *s, struct stream_id id)
{
    struct stream_walk w;
    stream_walk_begin(&w, s, id, id, false);
    return stream_walk_next(&w);
}

bool stream_last_valid(const struct stream *s, struct stream_id *ret_id)
{
    struct stream_walk w;
    stream_walk_begin(&w, s, STREAM_ID_MIN, STREAM_ID_MAX, true);
    if (!stream_walk_next(&w))
        return false;
    *ret_id = w.id;
    return true;
}

/* ---- appending ---- */

/* Whether the fields are the master's. */
static bool has_fields(const struct stream_master *m, const struct bytes *fields, int n)
{
    if (m->fields != n / 2)
        return false;
    const uint8_t *p = m->field;
    for (int i = 0; i < n; i += 2, p = stream_node_skip(m, p)) {
        if (!lp_equals(p, fields[i]))
            return false;
    }
    return true;
}

/* Bytes of all fields and values, or false when they are more than a listpack may have. */
static bool total_bytes(const struct bytes *fields, int n, size_t *ret_n)
{
    size_t sum = 0;
    for (int i = 0; i < n; i++) {
        if (fields[i].n >= LP_MAX || (sum += fields[i].n) >= LP_MAX)
            return false;
    }
    *ret_n = sum;
    return true;
}

/* Whether an entry of `more` bytes goes to the last node. */
static bool node_takes(union purged gone, const uint8_t *lp, const struct stream_master *m, size_t more,
                       const struct types_limits *limits)
{
    size_t max = LP_MAX;
    if (limits->stream_node_max_bytes > 0 && (uint64_t)limits->stream_node_max_bytes < LP_MAX)
        max = (size_t)limits->stream_node_max_bytes;
    if (stream_node_lp_bytes(lp) + gone.bytes + more >= max)
        return false;
    return limits->stream_node_max_entries <= 0 ||
           m->count + m->deleted + gone.entries < limits->stream_node_max_entries;
}

static uint8_t *master_new(const struct bytes *fields, int n)
{
    uint8_t *lp = lp_new();
    lp_append_i64(&lp, 0);
    lp_append_i64(&lp, 0);
    lp_append_i64(&lp, n / 2);
    for (int i = 0; i < n; i += 2)
        lp_append(&lp, fields[i]);
    lp_append_i64(&lp, 0);
    return lp;
}

/* Writes the entry's elements, gives how many bytes. */
static size_t entry_write(uint8_t *to, struct stream_id after, const struct bytes *fields, int n,
                          bool same)
{
    uint8_t *p = to;
    p += lp_encode_i64(p, same ? STREAM_ENTRY_SAME_FIELDS : 0);
    p += lp_encode_i64(p, (int64_t)after.ms);
    p += lp_encode_i64(p, (int64_t)after.seq);
    if (!same)
        p += lp_encode_i64(p, n / 2);
    for (int i = same; i < n; i += 1 + same)
        p += lp_encode(p, fields[i]);
    p += lp_encode_i64(p, same ? n / 2 + 3 : n + 4);
    return (size_t)(p - to);
}

/* Appends the entry to a node that is a listpack. `size`: bytes of the fields and values. */
static void entry_append(uint8_t **lp, struct stream_id after, const struct bytes *fields, int n,
                         bool same, size_t size)
{
    uint8_t few[ENTRY_BYTES];
    size_t most = size + ((size_t)n + 5) * LP_OVERHEAD_MAX;
    uint32_t count = (uint32_t)(same ? n / 2 + 4 : n + 5);
    if (most <= sizeof few) {
        lp_append_entries(lp, few, entry_write(few, after, fields, n, same), count);
        return;
    }
    uint8_t *room = lp_append_begin(lp, most);
    lp_append_end(lp, room + entry_write(room, after, fields, n, same), count);
}

void stream_add_node(struct stream *s, struct stream_id master, uint8_t *lp)
{
    struct id_at at = id_tree_last(&s->nodes);
    if (at.leaf) {
        uint8_t *last = id_at_value(at);
        s->node_bytes -= stream_node_memory(last);
        last = stream_node_seal(last);
        s->node_bytes += stream_node_memory(last);
        id_at_set(at, last);
    }
    bool added = id_tree_insert(&s->nodes, master, lp);
    ASSERT(added);
    s->node_bytes += lp_memory(lp);
}

/* The place of the node that the entry goes to, opened; a new one if none takes it. `m`: what its
 * master was then. */
static struct id_at node_for(struct stream *s, struct stream_id id, const struct bytes *fields,
                             int n, size_t more, const struct types_limits *limits,
                             struct stream_master *m)
{
    struct id_at at = id_tree_last(&s->nodes);
    if (at.leaf) {
        uint8_t *node = id_at_value(at);
        stream_node_read(node, m);
        if (node_takes(purged_from(s, id_at_id(at)), node, m, more, limits)) {
            if (!m->sealed)
                return at;
            s->node_bytes -= stream_node_memory(node);
            node = stream_node_open(node);
            s->node_bytes += stream_node_memory(node);
            id_at_set(at, node);
            stream_node_read(node, m);
            return at;
        }
    }
    stream_add_node(s, id, master_new(fields, n));
    at = id_tree_last(&s->nodes);
    stream_node_read(id_at_value(at), m);
    return at;
}

enum stream_added stream_append(struct stream *s, struct stream_id id, const struct bytes *fields,
                                int n, const struct types_limits *limits)
{
    size_t more;
    struct stream_master m;
    ASSERT(n > 0 && n % 2 == 0 && stream_id_cmp(id, s->last) > 0);
    if (!total_bytes(fields, n, &more) || more + (size_t)n * LP_OVERHEAD_MAX >= LP_MAX / 2)
        return STREAM_TOO_LARGE;
    struct id_at at = node_for(s, id, fields, n, more, limits, &m);
    struct stream_id master = id_at_id(at);
    struct stream_id after = { id.ms - master.ms, id.seq - master.seq };
    uint8_t *lp = id_at_value(at);
    s->node_bytes -= lp_memory(lp);
    entry_append(&lp, after, fields, n, has_fields(&m, fields, n), more);
    lp_replace_i64(&lp, lp_begin(lp), m.count + 1);
    id_at_set(at, lp);
    s->node_bytes += lp_memory(lp);
    if (s->length++ == 0)
        s->first = id;
    s->last = id;
    s->entries_added++;
    return STREAM_ADDED;
}

/* ---- removing ---- */

/* Marks the entry at p as deleted: the flags keep their size. */
static void mark_deleted(uint8_t *p)
{
    *p |= STREAM_ENTRY_DELETED;
}

static void find_first(struct stream *s)
{
    struct stream_walk w;
    stream_walk_begin(&w, s, STREAM_ID_MIN, STREAM_ID_MAX, false);
    s->first = stream_walk_next(&w) ? w.id : STREAM_ID_MIN;
}

/* Deleted entries are removed when they take about a fifth of a node, so each deletion pays for copying four others.
 * `just_deleted` is the size of the latest ones. The size of earlier ones is estimated from their number. */
static bool is_worth_purging(const uint8_t *node, int64_t entries, int64_t deleted, size_t just_deleted)
{
    enum { SHARE = 5, GAIN_MIN = 256 };
    size_t bytes = stream_node_lp_bytes(node);
    size_t least = bytes / SHARE > GAIN_MIN ? bytes / SHARE : GAIN_MIN;
    return just_deleted >= least || bytes * (size_t)deleted >= least * (size_t)entries;
}

static uint8_t *purge(struct stream *s, struct stream_id master, uint8_t *node, int64_t deleted)
{
    size_t bytes = stream_node_lp_bytes(node);
    node = stream_node_purge(node);
    struct stream_master m;
    stream_node_read(node, &m);
    union purged counts = purged_from(s, master);
    counts.entries += (uint32_t)(deleted - m.deleted);
    counts.bytes += (uint32_t)(bytes - stream_node_lp_bytes(node));
    if (counts.value)
        set_purged(s, master, counts);
    return node;
}

/* `n` entries of the node, with a size of `bytes`, have been marked as deleted. */
static void node_lost(struct stream *s, struct id_at at, int64_t n, size_t bytes)
{
    struct stream_master m;
    uint8_t *node = id_at_value(at);
    stream_node_read(node, &m);
    if (m.count <= n) {
        drop_node(s, id_at_id(at), node);
    } else {
        s->node_bytes -= stream_node_memory(node);
        node = stream_node_set_counts(node, m.count - n, m.deleted + n);
        if (is_worth_purging(node, m.count + m.deleted, m.deleted + n, bytes))
            node = purge(s, id_at_id(at), node, m.deleted + n);
        s->node_bytes += stream_node_memory(node);
        id_at_set(at, node);
    }
    s->length -= (uint64_t)n;
}

bool stream_delete(struct stream *s, struct stream_id id)
{
    struct stream_walk w;
    stream_walk_begin(&w, s, id, id, true); /* reverse: w.p is the entry's begin */
    if (!stream_walk_next(&w))
        return false;
    mark_deleted((uint8_t *)w.p);
    node_lost(s, w.at, 1, (size_t)(behind_entry(&w) - w.p));
    if (stream_id_cmp(id, s->max_deleted) > 0)
        s->max_deleted = id;
    if (stream_id_cmp(id, s->first) == 0)
        find_first(s);
    return true;
}

/* The ID of the last entry of a node, deleted or not. */
static struct stream_id node_last(struct id_at at)
{
    struct stream_walk w = { .at = at, .end = STREAM_ID_MAX, .reverse = true };
    walk_enter(&w);
    step_back(&w);
    read_entry(&w, w.p);
    return w.id;
}

/* Whether all that the node has is to go. */
static bool trims_node(const struct stream *s, const struct stream_trim *t, struct id_at at,
                       int64_t count)
{
    if (t->by == STREAM_TRIM_MAXLEN)
        return s->length - (uint64_t)count >= t->maxlen;
    return stream_id_cmp(node_last(at), t->minid) < 0;
}

/* Removes entry by entry from the front of the node what is too much. */
static uint64_t trim_within(struct stream *s, const struct stream_trim *t, struct id_at at)
{
    struct stream_walk w = { .at = at, .end = STREAM_ID_MAX };
    int64_t removed = 0;
    size_t bytes = 0;
    walk_enter(&w);
    for (const uint8_t *p = w.p; p != w.m.end;) {
        uint8_t *entry = (uint8_t *)p;
        int64_t flags = read_entry(&w, p);
        p = behind_entry(&w);
        if (t->by == STREAM_TRIM_MAXLEN ? s->length - (uint64_t)removed <= t->maxlen
                                        : stream_id_cmp(w.id, t->minid) >= 0)
            break;
        if (t->may_go && stream_id_cmp(w.id, *t->last) > 0)
            break;
        if (!(flags & STREAM_ENTRY_DELETED) && (!t->may_go || t->may_go(t->ctx, w.id))) {
            mark_deleted(entry);
            removed++;
            bytes += (size_t)(p - entry);
        }
    }
    if (removed)
        node_lost(s, at, removed, bytes);
    return (uint64_t)removed;
}

/* Some entries may stay in front of others that go: all nodes are looked at. */
static uint64_t trim_chosen(struct stream *s, const struct stream_trim *t)
{
    uint64_t removed = 0;
    struct stream_id limit = t->by == STREAM_TRIM_MINID ? t->minid : STREAM_ID_MAX, next = STREAM_ID_MIN;
    while (t->by == STREAM_TRIM_MINID || s->length > t->maxlen) {
        struct id_at at = id_tree_ge(&s->nodes, next);
        struct stream_master m;
        if (!at.leaf || stream_id_cmp(id_at_id(at), limit) > 0 || stream_id_cmp(id_at_id(at), *t->last) > 0)
            break;
        stream_node_read(id_at_value(at), &m);
        if (t->limit && removed + (uint64_t)m.count > t->limit)
            break;
        next = id_at_id(at);
        bool more = stream_id_next(&next);
        removed += trim_within(s, t, at);
        if (!more)
            break;
    }
    if (removed)
        find_first(s);
    return removed;
}

/* Counts the nodes at the end that hold the newest `entries` entries. */
static uint64_t nodes_of_newest(const struct stream *s, uint64_t entries)
{
    uint64_t nodes = 0, found = 0;
    for (struct id_at at = id_tree_last(&s->nodes); at.leaf && found < entries; id_at_prev(&at), nodes++) {
        struct stream_master m;
        stream_node_read(id_at_value(at), &m);
        found += (uint64_t)m.count;
    }
    return nodes;
}

/* Counts the nodes before the one in which the ID would be. */
static uint64_t nodes_before(const struct stream *s, struct stream_id id)
{
    struct id_at at = id_tree_le(&s->nodes, id);
    uint64_t nodes = at.i;
    for (const struct id_node *leaf = at.leaf; leaf && leaf->prev; leaf = leaf->prev)
        nodes += leaf->prev->n;
    return nodes;
}

/* Returns a lower bound of the nodes that the trim removes whole. XADD asks this each time, so the answer for a small
 * trim is 0 and takes constant time. */
static uint64_t nodes_trimmed(const struct stream *s, const struct stream_trim *t)
{
    if (t->by == STREAM_TRIM_NONE || s->nodes.count < CUT_MIN || t->may_go || (t->limit && t->limit < s->length))
        return 0;
    if (t->by == STREAM_TRIM_MAXLEN)
        return t->maxlen <= s->length / 2 ? s->nodes.count - nodes_of_newest(s, t->maxlen) : 0;
    const struct id_node *leaf = s->nodes.first;
    return stream_id_cmp(leaf->slot[leaf->n - 1].id, t->minid) < 0 ? nodes_before(s, t->minid) : 0;
}

/* The whole tree is cut off, and the nodes that stay are moved back. */
struct value_ref stream_cut_front(struct stream *s, const struct stream_trim *t)
{
    uint64_t trimmed = nodes_trimmed(s, t), kept = s->nodes.count - trimmed;
    if (trimmed < CUT_MIN || trimmed < kept)
        return CUT_NOTHING;
    struct stream *cut = stream_new();
    cut->nodes = s->nodes;
    cut->node_bytes = s->node_bytes;
    s->nodes = (struct id_tree){ 0 };
    s->node_bytes = 0;
    s->length = 0;
    struct id_at at = id_tree_last(&cut->nodes);
    for (uint64_t i = 1; i < kept; i++)
        id_at_prev(&at);
    for (uint64_t i = 0; i < kept; i++, id_at_next(&at)) { /* in ascending order, which fills the leaves */
        struct stream_master m;
        stream_node_read(id_at_value(at), &m);
        id_tree_insert(&s->nodes, id_at_id(at), id_at_value(at));
        s->node_bytes += stream_node_memory(id_at_value(at));
        s->length += (uint64_t)m.count;
    }
    while (cut->nodes.count > trimmed)
        id_tree_remove(&cut->nodes, id_at_id(id_tree_last(&cut->nodes)));
    cut->node_bytes -= s->node_bytes;
    find_first(s);
    return (struct value_ref){ cut, ENC_STREAM };
}

uint64_t stream_trim(struct stream *s, const struct stream_trim *t)
{
    uint64_t removed = 0;
    if (t->by == STREAM_TRIM_NONE)
        return 0;
    if (t->may_go)
        return trim_chosen(s, t);
    while (s->nodes.count && !(t->by == STREAM_TRIM_MAXLEN && s->length <= t->maxlen)) {
        struct id_at at = id_tree_first(&s->nodes);
        struct stream_master m;
        stream_node_read(id_at_value(at), &m);
        if (t->limit && removed + (uint64_t)m.count > t->limit)
            break;
        if (trims_node(s, t, at, m.count)) {
            drop_node(s, id_at_id(at), id_at_value(at));
            s->length -= (uint64_t)m.count;
            removed += (uint64_t)m.count;
            continue;
        }
        if (!t->approximate)
            removed += trim_within(s, t, at);
        break;
    }
    if (removed)
        find_first(s);
    return removed;
}
