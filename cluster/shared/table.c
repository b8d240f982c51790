/* See table.h. */
#include "cluster/shared/table.h"

#include "cluster/gateway/frame.h"
#include "common/hash.h"
#include "common/memory/alloc.h"
#include "common/prng.h"

enum { NUMBER_BYTES = 8, ENTRY_BYTES = 8 * NUMBER_BYTES, RUN_BYTES = 3 * NUMBER_BYTES };
enum { WAS_PINNED = SHARED_KINDS }; /* in place of the kind of such a value */

static struct bytes key_of(const void *entry)
{
    return ((const struct shared_entry *)entry)->key;
}

static const struct table_kind entry_kind = { .key = key_of, .hash = hash_bytes };

static uint64_t digest_of(struct shared_stamp stamp)
{
    uint64_t state = prng_split(&stamp.run) ^ stamp.count;
    return stamp.count ? prng_split(&state) : 0;
}

static bool is_lasting(enum shared_kind kind)
{
    return kind == SHARED_VALUE || kind == SHARED_PINNED;
}

static bool is_deletion(enum shared_kind kind)
{
    return kind == SHARED_DELETED || kind == SHARED_PINNED;
}

static int compare_stamps(struct shared_stamp a, struct shared_stamp b)
{
    if (a.run != b.run)
        return a.run < b.run ? -1 : 1;
    return (a.count > b.count) - (a.count < b.count);
}

/* ---- the clock ---- */

static size_t place_of_run(const struct shared_table *t, uint64_t id)
{
    size_t from = 0;
    for (size_t to = t->runs_n; from < to;) {
        size_t middle = (from + to) / 2;
        if (t->runs[middle]->id < id)
            from = middle + 1;
        else
            to = middle;
    }
    return from;
}

struct shared_run *shared_table_run(const struct shared_table *t, uint64_t id)
{
    size_t at = place_of_run(t, id);
    return at < t->runs_n && t->runs[at]->id == id ? t->runs[at] : NULL;
}

static struct shared_run *need_run(struct shared_table *t, uint64_t id)
{
    size_t at = place_of_run(t, id);
    if (at < t->runs_n && t->runs[at]->id == id)
        return t->runs[at];
    struct shared_run *run = mem_zalloc(sizeof(*run));
    run->id = id;
    list_init(&run->entries);
    t->runs = (struct shared_run **)mem_realloc((void *)t->runs, (t->runs_n + 1) * sizeof(*t->runs));
    memmove((void *)&t->runs[at + 1], (void *)&t->runs[at], (t->runs_n++ - at) * sizeof(*t->runs));
    t->runs[at] = run;
    t->bytes += RUN_BYTES;
    return run;
}

static void advance(struct shared_table *t, struct shared_run *run, uint64_t count)
{
    if (count <= run->count)
        return;
    t->clock_digest ^= digest_of((struct shared_stamp){ run->id, run->count });
    run->count = count;
    t->clock_digest ^= digest_of((struct shared_stamp){ run->id, run->count });
}

/* Looks up runs in ascending order. *at starts as 0. */
static uint64_t count_in(const struct shared_clock *clock, uint64_t run, size_t *at)
{
    while (*at < clock->n && clock->v[*at].run < run)
        ++*at;
    return *at < clock->n && clock->v[*at].run == run ? clock->v[*at].count : 0;
}

bool shared_table_covers(const struct shared_table *t, const struct shared_clock *clock)
{
    for (size_t i = 0; i < clock->n; i++) {
        const struct shared_run *run = shared_table_run(t, clock->v[i].run);
        if (!run || run->count < clock->v[i].count)
            return false;
    }
    return true;
}

bool shared_table_has_dropped_beyond(const struct shared_table *t, const struct shared_clock *clock)
{
    size_t at = 0;
    for (size_t i = 0; i < t->runs_n; i++)
        if (t->runs[i]->dropped > count_in(clock, t->runs[i]->id, &at))
            return true;
    return false;
}

void shared_table_put_clock(const struct shared_table *t, struct buf *out)
{
    for (size_t i = 0; i < t->runs_n; i++) {
        frame_put_number(out, t->runs[i]->id);
        frame_put_number(out, t->runs[i]->count);
    }
}

static bool take_stamp(struct bytes *in, struct shared_stamp *ret)
{
    return frame_take_number(in, &ret->run) && frame_take_number(in, &ret->count) && ret->run && ret->count &&
           ret->count < SHARED_NUMBER_MAX;
}

bool shared_clock_parse(struct bytes in, struct shared_clock *ret)
{
    struct shared_clock clock = { .v = mem_alloc(in.n + sizeof(*clock.v)) };
    for (; in.n; clock.n++) {
        if (!take_stamp(&in, &clock.v[clock.n]) || (clock.n && clock.v[clock.n].run <= clock.v[clock.n - 1].run)) {
            mem_free(clock.v);
            return false;
        }
    }
    mem_free(ret->v);
    *ret = clock;
    return true;
}

/* ---- entries ---- */

void shared_table_init(struct shared_table *t)
{
    *t = (struct shared_table){ 0 };
    table_init(&t->by_key);
    list_init(&t->new_marks);
    list_init(&t->marks);
    list_init(&t->pinned);
    list_init(&t->overridden);
}

struct shared_entry *shared_table_find(const struct shared_table *t, struct bytes key)
{
    return table_find(&t->by_key, &entry_kind, hash_bytes(key), key, NULL);
}

void shared_table_each(const struct shared_table *t, void (*visit)(void *ctx, const struct shared_entry *), void *ctx)
{
    for (size_t i = 0; i < t->runs_n; i++)
        LIST_EACH(&t->runs[i]->entries, at)
            visit(ctx, LIST_ITEM(at, struct shared_entry, in_run));
}

static void report(const struct shared_table *t, struct bytes key)
{
    if (t->changed)
        t->changed(t->ctx, key);
}

static size_t baseline_bytes(const struct shared_entry *e)
{
    return e->baseline.n ? ENTRY_BYTES + e->key.n + e->baseline.n : 0;
}

void shared_table_set_baseline(struct shared_table *t, struct shared_entry *e, struct bytes baseline)
{
    t->local_bytes -= baseline_bytes(e);
    buf_done(&e->baseline);
    e->baseline = BUF_INIT(BUF_UNLIMITED);
    if (baseline.n)
        (void)buf_append(&e->baseline, baseline);
    t->local_bytes += baseline_bytes(e);
}

static void remove_entry(struct shared_table *t, struct shared_entry *e)
{
    struct table_at at = table_locate(&t->by_key, hash_bytes(e->key), e);
    table_remove(&t->by_key, &entry_kind, &at);
    list_remove(&e->in_run);
    list_remove(&e->in_marks);
    list_remove(&e->in_overridden);
    shared_table_set_baseline(t, e, BYTES(""));
    t->pinned_n -= e->kind == SHARED_PINNED;
    t->digest ^= is_lasting(e->kind) ? digest_of(e->stamp) : 0;
    t->bytes -= ENTRY_BYTES + e->key.n + e->value.n;
    buf_done(&e->note);
    mem_free(e);
}

static void remove_and_report(struct shared_table *t, struct shared_entry *e)
{
    if (is_lasting(e->kind))
        report(t, e->key);
    remove_entry(t, e);
}

static struct shared_entry *copy_entry(const struct shared_entry *from)
{
    struct shared_entry *e = mem_alloc(sizeof(*e) + from->key.n + from->value.n);
    char *text = (char *)(e + 1);
    *e = (struct shared_entry){
        .key = bytes_of(text, from->key.n),
        .value = bytes_of(text + from->key.n, from->value.n),
        .kind = from->kind,
        .was_pinned = from->was_pinned,
        .version = from->version,
        .revision = from->revision,
        .stamp = from->stamp,
        .note = BUF_INIT(BUF_UNLIMITED),
        .baseline = BUF_INIT(BUF_UNLIMITED),
    };
    memcpy(text, from->key.p, from->key.n);
    if (from->value.n)
        memcpy(text + from->key.n, from->value.p, from->value.n);
    return e;
}

/* `from` may point into the entry that it replaces. */
static struct shared_entry *store(struct shared_table *t, struct shared_run *run, const struct shared_entry *from)
{
    struct shared_entry *e = copy_entry(from);
    struct shared_entry *old = shared_table_find(t, e->key);
    bool is_news = !old || old->version != e->version || !is_deletion(old->kind) || !is_deletion(e->kind);
    if (old) {
        e->note = old->note;
        old->note = BUF_INIT(0);
        shared_table_set_baseline(t, e, buf_bytes(&old->baseline));
        e->is_overridden = old->is_overridden && old->version == e->version && shared_entry_is_released(e);
        remove_entry(t, old);
    }
    table_insert(&t->by_key, &entry_kind, hash_bytes(e->key), e, TABLE_NOT_DUE);
    list_push_back(&run->entries, &e->in_run);
    if (e->kind != SHARED_VALUE)
        list_push_back(e->kind == SHARED_PINNED ? &t->pinned : &t->new_marks, &e->in_marks);
    t->pinned_n += e->kind == SHARED_PINNED;
    t->digest ^= is_lasting(e->kind) ? digest_of(e->stamp) : 0;
    t->bytes += ENTRY_BYTES + e->key.n + e->value.n;
    t->version = e->version > t->version ? e->version : t->version;
    if (is_news)
        report(t, e->key);
    return e;
}

void shared_table_write(struct shared_table *t, uint64_t run_id, const struct shared_entry *from)
{
    struct shared_run *run = need_run(t, run_id);
    advance(t, run, run->count + 1);
    struct shared_entry e = *from;
    e.stamp = (struct shared_stamp){ run->id, run->count };
    (void)store(t, run, &e);
}

void shared_table_drop_marks(struct shared_table *t)
{
    LIST_EACH_SAFE(&t->marks, at) {
        struct shared_entry *e = LIST_ITEM(at, struct shared_entry, in_marks);
        struct shared_run *run = need_run(t, e->stamp.run);
        run->dropped = e->stamp.count > run->dropped ? e->stamp.count : run->dropped;
        t->horizon = e->version > t->horizon ? e->version : t->horizon;
        t->has_lost |= e->kind == SHARED_RESET; /* The next start would compare it with files that may be newer. */
        remove_entry(t, e);
    }
}

void shared_table_clear(struct shared_table *t)
{
    for (size_t i = 0; i < t->runs_n; i++) {
        LIST_EACH_SAFE(&t->runs[i]->entries, at)
            remove_and_report(t, LIST_ITEM(at, struct shared_entry, in_run));
        mem_free(t->runs[i]);
    }
    mem_free((void *)t->runs);
    table_done(&t->by_key);
    const struct shared_table old = *t;
    shared_table_init(t);
    t->changed = old.changed;
    t->ctx = old.ctx;
}

/* ---- updates ---- */

static void put_entry(const struct shared_entry *e, enum shared_encoding encoding, struct buf *out)
{
    if (encoding == SHARED_BASELINES && !e->baseline.n)
        return;
    const uint64_t numbers[] = { htole64(e->stamp.run), htole64(e->stamp.count), htole64(e->version),
                                 htole64(e->revision), htole64(e->was_pinned ? WAS_PINNED : e->kind) };
    const struct buf *local = encoding == SHARED_BASELINES ? &e->baseline : &e->note;
    (void)buf_append(out, bytes_of(numbers, sizeof(numbers)));
    frame_put_prefix(out, e->key);
    frame_put_prefix(out, encoding == SHARED_BASELINES ? BYTES("") : e->value);
    frame_put_prefix(out, encoding == SHARED_FOR_PEER ? BYTES("") : buf_bytes(local));
}

/* It starts from the end, so that a small update of a large table is cheap. */
static void put_entries_above(const struct shared_run *run, uint64_t count, enum shared_encoding encoding,
                              struct buf *out)
{
    const struct list_node *end = &run->entries.head;
    const struct list_node *at = count ? end->prev : end;
    while (at != end && LIST_ITEM(at, struct shared_entry, in_run)->stamp.count > count)
        at = at->prev;
    for (at = at->next; at != end; at = at->next)
        put_entry(LIST_ITEM(at, struct shared_entry, in_run), encoding, out);
}

void shared_table_encode(const struct shared_table *t, const struct shared_clock *base, enum shared_encoding encoding,
                         struct buf *out)
{
    const struct shared_clock *known = base ? base : &(const struct shared_clock){ 0 };
    struct buf runs = BUF_INIT(BUF_UNLIMITED);
    size_t at = 0;
    for (size_t i = 0; i < t->runs_n; i++) {
        if (t->runs[i]->count <= count_in(known, t->runs[i]->id, &at))
            continue;
        frame_put_number(&runs, t->runs[i]->id);
        frame_put_number(&runs, t->runs[i]->count);
        frame_put_number(&runs, t->runs[i]->dropped);
    }
    (void)buf_reserve(out, base ? 0 : t->bytes);
    frame_put_number(out, !base && encoding != SHARED_BASELINES);
    frame_put_number(out, t->version);
    frame_put_number(out, t->horizon);
    frame_put_prefix(out, buf_bytes(&runs));
    buf_done(&runs);
    at = 0;
    for (size_t i = 0; i < t->runs_n; i++)
        put_entries_above(t->runs[i], count_in(known, t->runs[i]->id, &at), encoding, out);
}

struct update {
    uint64_t full, version, horizon;
    struct bytes runs, entries;
};

struct run_record {
    struct shared_stamp stamp;
    uint64_t dropped;
};

static bool take_run(struct bytes *in, struct run_record *ret)
{
    return take_stamp(in, &ret->stamp) && frame_take_number(in, &ret->dropped) && ret->dropped <= ret->stamp.count;
}

static bool take_entry(struct bytes *in, struct shared_entry *ret, struct bytes *ret_note)
{
    uint64_t kind = 0;
    bool ok = take_stamp(in, &ret->stamp) && frame_take_number(in, &ret->version) &&
              frame_take_number(in, &ret->revision) && frame_take_number(in, &kind) && kind <= WAS_PINNED &&
              frame_take_prefix(in, &ret->key) && frame_take_prefix(in, &ret->value) && frame_take_prefix(in, ret_note);
    ret->was_pinned = kind == WAS_PINNED;
    ret->kind = kind < SHARED_KINDS ? (enum shared_kind)kind : SHARED_VALUE;
    return ok && ret->key.n && ret->revision < SHARED_NUMBER_MAX;
}

/* The runs and the entries ascend, and each entry is within the update's clock. */
static bool is_valid(struct update u)
{
    struct shared_stamp last = { 0 };
    struct shared_entry e = { 0 };
    struct bytes note;
    bool has_entry = u.entries.n > 0;
    if (u.full > 1 || u.version >= SHARED_NUMBER_MAX || u.horizon > u.version ||
        (has_entry && !take_entry(&u.entries, &e, &note)))
        return false;
    for (struct run_record run; u.runs.n; last = (struct shared_stamp){ run.stamp.run, SHARED_NUMBER_MAX }) {
        if (!take_run(&u.runs, &run) || run.stamp.run <= last.run)
            return false;
        while (has_entry && e.stamp.run == run.stamp.run) {
            if (compare_stamps(e.stamp, last) <= 0 || e.stamp.count > run.stamp.count || e.version > u.version)
                return false;
            last = e.stamp;
            has_entry = u.entries.n > 0;
            if (has_entry && !take_entry(&u.entries, &e, &note))
                return false;
        }
    }
    return !has_entry;
}

/* When a mark was dropped, all nodes had the same changes. An older change that appears later had timed out, and has
 * come back from a restored file. If its key has no entry, that mark may have deleted it. */
static bool is_below(const struct shared_entry *e, uint64_t horizon)
{
    return e->kind == SHARED_VALUE && !e->revision && e->version < horizon;
}

/* Collects the values below the horizon of a full update whose keys it lacks. Values are in no other such list. */
static void find_outdated(struct shared_table *t, struct update u, struct list *absent)
{
    for (size_t i = 0; i < t->runs_n; i++) {
        LIST_EACH(&t->runs[i]->entries, at) {
            struct shared_entry *e = LIST_ITEM(at, struct shared_entry, in_run);
            if (is_below(e, u.horizon))
                list_push_back(absent, &e->in_marks);
        }
    }
    struct shared_entry theirs = { 0 };
    for (struct bytes note; !list_empty(absent) && u.entries.n && take_entry(&u.entries, &theirs, &note);) {
        struct shared_entry *e = shared_table_find(t, theirs.key);
        if (e && e->kind == SHARED_VALUE)
            list_remove(&e->in_marks);
    }
}

/* Collects the entries that the sender of a full update has seen, but no longer has. */
static void find_absent(struct shared_table *t, struct update u, struct list *absent)
{
    struct shared_entry theirs = { 0 };
    struct bytes note;
    for (struct run_record record; take_run(&u.runs, &record);) {
        struct shared_run *run = need_run(t, record.stamp.run);
        t->has_lost |= record.dropped > run->dropped;
        run->dropped = record.dropped > run->dropped ? record.dropped : run->dropped;
        LIST_EACH(&run->entries, at) {
            struct shared_entry *e = LIST_ITEM(at, struct shared_entry, in_run);
            while (compare_stamps(theirs.stamp, e->stamp) < 0 && u.entries.n)
                (void)take_entry(&u.entries, &theirs, &note);
            if (e->stamp.count > record.stamp.count || compare_stamps(theirs.stamp, e->stamp) == 0)
                continue;
            list_remove(&e->in_marks);
            list_push_back(absent, &e->in_marks);
            e->version = e->revision = 0; /* Any entry replaces it now, and inherits its note. */
        }
    }
}

static bool wins(const struct shared_entry *e, const struct shared_entry *old)
{
    if (e->version != old->version)
        return e->version > old->version;
    if (e->revision != old->revision)
        return e->revision > old->revision;
    return compare_stamps(e->stamp, old->stamp) > 0;
}

static void take_news(struct shared_table *t, struct bytes entries)
{
    struct shared_entry e = { 0 };
    for (struct bytes note; entries.n && take_entry(&entries, &e, &note);) {
        struct shared_run *run = need_run(t, e.stamp.run);
        if (e.stamp.count <= run->count)
            continue;
        const struct shared_entry *old = shared_table_find(t, e.key);
        if (old ? !wins(&e, old) : is_below(&e, t->horizon))
            continue;
        struct shared_entry *stored = store(t, run, &e);
        if (note.n) {
            buf_clear(&stored->note);
            (void)buf_append(&stored->note, note);
        }
    }
}

static bool parse_update(struct bytes in, struct update *ret)
{
    if (!frame_take_number(&in, &ret->full) || !frame_take_number(&in, &ret->version) ||
        !frame_take_number(&in, &ret->horizon) || !frame_take_prefix(&in, &ret->runs))
        return false;
    ret->entries = in;
    return is_valid(*ret);
}

bool shared_table_merge_baselines(struct shared_table *t, struct bytes in)
{
    struct update u;
    if (!parse_update(in, &u))
        return false;
    struct shared_entry saved = { 0 };
    for (struct bytes baseline; u.entries.n && take_entry(&u.entries, &saved, &baseline);) {
        struct shared_entry *e = shared_table_find(t, saved.key);
        if (e && compare_stamps(e->stamp, saved.stamp) == 0)
            shared_table_set_baseline(t, e, baseline);
    }
    return true;
}

bool shared_table_merge(struct shared_table *t, struct bytes in)
{
    struct update u;
    if (!parse_update(in, &u))
        return false;
    struct list absent;
    list_init(&absent);
    if (u.full) {
        find_outdated(t, u, &absent);
        find_absent(t, u, &absent);
    }
    take_news(t, u.entries);
    t->has_lost |= !list_empty(&absent);
    LIST_EACH_SAFE(&absent, at)
        remove_and_report(t, LIST_ITEM(at, struct shared_entry, in_marks));
    for (struct run_record record; take_run(&u.runs, &record);)
        advance(t, need_run(t, record.stamp.run), record.stamp.count);
    t->horizon = u.horizon > t->horizon ? u.horizon : t->horizon;
    t->version = u.version > t->version ? u.version : t->version;
    return true;
}
