/* Loading streams. The nodes' listpacks are kept as they come, so all that the verbs of a stream
 * rely on is checked here: the master of each node, every entry with its counts, the order of all
 * IDs, the last ID. Of groups: each pending entry belongs to exactly one consumer.
 *
 * Newer servers have two things more. Ids that producers gave to their entries (Redis 8.6) are passed over. Pending
 * entries that a consumer gave back (Redis 8.8) are in no consumer's list; here they go to the first one, as idle since
 * ever, so that whoever claims idle entries gets them. */
#include "common/memory/alloc.h"
#include "common/log.h"
#include "common/memory/slab.h"
#include "server/persist/rdb_inner.h"
#include "server/types/listpack_form.h"
#include "server/types/stream.h"

enum { ENTRY_DELETED = 1, ENTRY_SAME_FIELDS = 2 };

struct stream_loading {
    struct rdb_reader *r;
    struct stream *s;
    unsigned type;
    bool any;              /* an entry was seen, deleted or not: */
    struct stream_id last; /* the last of them */
    uint64_t live;
};

/* ---- nodes ---- */

/* Steps through a listpack that is valid by itself. */
struct steps {
    const uint8_t *p, *end;
    bool ok;
};

static int64_t next_number(struct steps *s)
{
    int64_t v = 0;
    if (__builtin_expect(*s->p <= LP_INT_7_MAX, 1) || (!lp_is_end(s->p) && lp_is_int(s->p)))
        s->p += lp_read_int(s->p, &v);
    else
        s->ok = false;
    return v;
}

static void pass(struct steps *s, uint64_t n)
{
    for (; n >= LP_GROUP && s->end - s->p >= LP_GROUP_BYTES && lp_is_small_group(s->p); n -= LP_GROUP)
        s->p += LP_GROUP_BYTES;
    for (; n > 0 && !lp_is_end(s->p); n--)
        s->p = lp_skip(s->p);
    s->ok &= n == 0;
}

static bool check_entry(struct stream_loading *l, struct steps *s, struct stream_id master,
                        int64_t master_fields, bool *ret_deleted)
{
    int64_t flags = next_number(s), ms = next_number(s), seq = next_number(s);
    bool same = flags & ENTRY_SAME_FIELDS;
    int64_t fields = same ? master_fields : next_number(s);
    if (!s->ok || flags < 0 || flags > (ENTRY_DELETED | ENTRY_SAME_FIELDS) || fields < 1 ||
        fields > UINT32_MAX)
        return false;
    pass(s, same ? (uint64_t)fields : 2 * (uint64_t)fields);
    int64_t before = next_number(s);
    if (!s->ok || before != (same ? fields + 3 : 2 * fields + 4))
        return false;
    struct stream_id id = { master.ms + (uint64_t)ms, master.seq + (uint64_t)seq };
    if (stream_id_cmp(id, master) < 0 || (l->any && stream_id_cmp(id, l->last) <= 0))
        return false;
    l->any = true;
    l->last = id;
    *ret_deleted = flags & ENTRY_DELETED;
    if (!*ret_deleted && l->live++ == 0)
        l->s->first = id;
    return true;
}

static __attribute__((flatten)) bool check_node(struct stream_loading *l, const uint8_t *lp, struct stream_id master)
{
    struct steps s = { lp_begin(lp), lp_end(lp), true };
    int64_t count = next_number(&s), deleted = next_number(&s), fields = next_number(&s);
    if (!s.ok || count < 1 || deleted < 0 || fields < 1 || fields > UINT32_MAX)
        return false;
    if (l->any && stream_id_cmp(master, l->last) <= 0)
        return false;
    pass(&s, (uint64_t)fields);
    if (next_number(&s) != 0 || !s.ok)
        return false;
    int64_t live = 0, dead = 0;
    while (!lp_is_end(s.p)) {
        bool is_deleted;
        if (!check_entry(l, &s, master, fields, &is_deleted))
            return false;
        *(is_deleted ? &dead : &live) += 1;
    }
    return live == count && dead == deleted;
}

static bool load_node(struct stream_loading *l)
{
    struct rdb_reader *r = l->r;
    struct bytes key, b;
    struct lp_facts facts;
    if (!rdb_get_string(r, RDB_SLOT_A, &key) || !rdb_get_string(r, RDB_SLOT_B, &b))
        return false;
    if (key.n != 2 * sizeof(uint64_t))
        return rdb_corrupt(r, "a stream node ID has an invalid length of %zu bytes", key.n);
    uint64_t raw[2];
    memcpy(raw, key.p, sizeof raw);
    struct stream_id master = { __builtin_bswap64(raw[0]), __builtin_bswap64(raw[1]) };
    if (!lp_validate(b, &facts))
        return rdb_corrupt(r, "Stream listpack integrity check failed.");
    uint8_t *lp = lp_from_bytes(b, &facts);
    if (!check_node(l, lp, master)) {
        lp_free(lp);
        return rdb_corrupt(r, "Stream listpack integrity check failed: invalid entries in node %llu-%llu.",
                           (unsigned long long)master.ms, (unsigned long long)master.seq);
    }
    stream_add_node(l->s, master, lp);
    return true;
}

/* ---- numbers ---- */

static bool get_id(struct rdb_reader *r, struct stream_id *ret)
{
    struct stream_id id;
    if (!rdb_get_length(r, &id.ms) || !rdb_get_length(r, &id.seq))
        return false;
    *ret = id;
    return true;
}

static bool get_raw_id(struct rdb_reader *r, struct stream_id *ret)
{
    struct stream_id id;
    if (!rdb_get_u64be(r, &id.ms) || !rdb_get_u64be(r, &id.seq))
        return false;
    *ret = id;
    return true;
}

static bool get_time(struct rdb_reader *r, msec_t *ret)
{
    uint64_t v;
    if (!rdb_get_u64le(r, &v))
        return false;
    *ret = (msec_t)v;
    return true;
}

static bool load_totals(struct stream_loading *l)
{
    struct stream *s = l->s;
    struct stream_id first;
    if (!rdb_get_length(l->r, &s->length) || !get_id(l->r, &s->last))
        return false;
    /* Some versions of Redis miscount and never count again. A client's payload must not be able to fill the log. */
    if (s->length != l->live && l->r->source.read)
        log_warning("A stream in the RDB data has %llu entries but a stored length of %llu. Using the actual number",
                    (unsigned long long)l->live, (unsigned long long)s->length);
    s->entries_added = s->length = l->live;
    /* Where the file says another first ID than the entries do, the entries are right. */
    if (l->type != RDB_STREAM_LISTPACKS &&
        (!get_id(l->r, &first) || !get_id(l->r, &s->max_deleted) ||
         !rdb_get_length(l->r, &s->entries_added)))
        return false;
    if (l->any && stream_id_cmp(l->last, s->last) > 0)
        return rdb_corrupt(l->r, "the stream's last ID is smaller than the ID of an entry");
    return true;
}

/* ---- groups ---- */

static bool load_pending(struct rdb_reader *r, struct stream_group *g)
{
    struct stream_id id;
    struct stream_pending p = { 0 };
    if (!get_raw_id(r, &id) || !get_time(r, &p.delivered) || !rdb_get_length(r, &p.deliveries))
        return false;
    if (id_tree_find(&g->pending, id))
        return rdb_corrupt(r, "duplicate pending entry in a consumer group");
    struct stream_pending *kept = slab_alloc(sizeof *kept);
    *kept = p;
    id_tree_insert(&g->pending, id, kept);
    return true;
}

static bool load_owned(struct rdb_reader *r, struct stream_group *g, struct stream_consumer *c)
{
    struct stream_id id;
    if (!get_raw_id(r, &id))
        return false;
    struct stream_pending *p = id_tree_find(&g->pending, id);
    if (!p)
        return rdb_corrupt(r, "Consumer entry not found in group global PEL");
    if (p->consumer)
        return rdb_corrupt(r, "two consumers have the same pending entry");
    p->consumer = c;
    id_tree_insert(&c->pending, id, p);
    return true;
}

static bool get_name(struct rdb_reader *r, struct bytes *ret)
{
    if (!rdb_get_string(r, RDB_SLOT_A, ret))
        return false;
    return ret->n < UINT32_MAX || rdb_corrupt(r, "invalid name length of %zu bytes", ret->n);
}

static bool load_consumer(struct stream_loading *l, struct stream_group *g, uint64_t *owned)
{
    struct bytes name;
    msec_t seen, active;
    uint64_t n;
    if (!get_name(l->r, &name) || !get_time(l->r, &seen))
        return false;
    active = seen;
    if (l->type >= RDB_STREAM_LISTPACKS_3 && !get_time(l->r, &active))
        return false;
    struct stream_consumer *c = stream_consumer_add(g, name, seen);
    if (!c)
        return rdb_corrupt(l->r, "Duplicate stream consumer detected");
    c->active = active;
    if (!rdb_get_length(l->r, &n))
        return false;
    for (uint64_t i = 0; i < n; i++) {
        if (!load_owned(l->r, g, c))
            return false;
    }
    *owned += n;
    return true;
}

static struct stream_consumer *first_consumer(struct stream_group *g)
{
    size_t n;
    struct stream_consumer **all = stream_consumers_sorted(g, &n), *first = n ? all[0] : NULL;
    mem_free(all);
    return first ? first : stream_consumer_add(g, BYTES("given-back"), 0);
}

static bool load_given_back(struct rdb_reader *r, struct stream_group *g, uint64_t *owned)
{
    uint64_t n;
    struct stream_id id;
    if (!rdb_get_length(r, &n))
        return false;
    struct stream_consumer *c = n ? first_consumer(g) : NULL;
    for (uint64_t i = 0; i < n; i++) {
        if (!get_raw_id(r, &id))
            return false;
        struct stream_pending *p = id_tree_find(&g->pending, id);
        if (!p || p->consumer)
            return rdb_corrupt(r, "a released entry is not pending or still has a consumer");
        p->consumer = c;
        p->delivered = 0;
        id_tree_insert(&c->pending, id, p);
    }
    *owned += n;
    return true;
}

static bool load_group(struct stream_loading *l)
{
    struct rdb_reader *r = l->r;
    struct bytes name;
    struct stream_id last;
    uint64_t read, n, owned = 0;
    if (!get_name(r, &name) || !get_id(r, &last))
        return false;
    if (l->type == RDB_STREAM_LISTPACKS)
        read = (uint64_t)stream_entries_read(l->s, last);
    else if (!rdb_get_length(r, &read))
        return false;
    struct stream_group *g = stream_group_add(l->s, name, last, (int64_t)read);
    if (!g)
        return rdb_corrupt(r, "duplicate consumer group in a stream");
    if (!rdb_get_length(r, &n))
        return false;
    for (uint64_t i = 0; i < n; i++) {
        if (!load_pending(r, g))
            return false;
    }
    if (!rdb_get_length(r, &n))
        return false;
    for (uint64_t i = 0; i < n; i++) {
        if (!load_consumer(l, g, &owned))
            return false;
    }
    if (l->type == RDB_STREAM_LISTPACKS_5 && !load_given_back(r, g, &owned))
        return false;
    stream_group_recount(g);
    return owned == g->pending.count || rdb_corrupt(r, "Stream CG PEL entry without consumer");
}

/* ---- producers ---- */

static bool skip_producer(struct rdb_reader *r)
{
    uint64_t n;
    struct stream_id id;
    if (!rdb_skip_string(r) || !rdb_get_length(r, &n))
        return false;
    for (uint64_t i = 0; i < n; i++) {
        if (!rdb_skip_string(r) || !get_id(r, &id))
            return false;
    }
    return true;
}

/* How long and how many of their ids are kept, the ids, and two counts. */
static bool skip_producers(struct rdb_reader *r)
{
    uint64_t v, n;
    if (!rdb_get_length(r, &v) || !rdb_get_length(r, &v) || !rdb_get_length(r, &n))
        return false;
    for (uint64_t i = 0; i < n; i++) {
        if (!skip_producer(r))
            return false;
    }
    return rdb_get_length(r, &v) && rdb_get_length(r, &v);
}

/* ---- the whole ---- */

static bool load(struct stream_loading *l)
{
    uint64_t n;
    if (!rdb_get_length(l->r, &n))
        return false;
    for (uint64_t i = 0; i < n; i++) {
        if (!load_node(l))
            return false;
    }
    if (!load_totals(l) || !rdb_get_length(l->r, &n))
        return false;
    for (uint64_t i = 0; i < n; i++) {
        if (!load_group(l))
            return false;
    }
    return l->type < RDB_STREAM_LISTPACKS_4 || skip_producers(l->r);
}

struct stream *rdb_load_stream(struct rdb_reader *r, unsigned type)
{
    struct stream_loading l = { .r = r, .s = stream_new(), .type = type };
    if (load(&l))
        return l.s;
    stream_free(l.s);
    return NULL;
}
