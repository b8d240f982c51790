/* See cut.h. */
#include "cut.h"

#include <stdlib.h>

#include "cluster/gateway/tx_message.h"
#include "cluster/gateway/tx_program.h"
#include "common/memory/alloc.h"

struct cut_record {
    struct tx_id id;
    struct cut_block block;
    uint16_t file, coordinator_slot, anchor;
    uint8_t kind;
    bool unlocks : 1, on_coordinator : 1, read_only : 1;
    bool only_slot_0 : 1, shared : 1; /* for LOCK */
    bool in_snapshot : 1; /* for BEGIN, which then follows other records */
};

struct cut_ending {
    uint64_t term, block_end;
    int file;
    struct tx_ranges numbers;
};

/* The ended transactions of one term whose writes a file may have without their records. */
struct term {
    uint64_t id;
    struct tx_ranges restored, known; /* `known` includes the skipped files. */
    uint64_t highest_old;             /* of those that ended before a point */
};

/* The records of one transaction, ordered by file and position. */
struct span {
    const struct cut_record *first, *end;
};

#define EACH_RECORD(tx, r) for (const struct cut_record *(r) = (tx).first; (r) < (tx).end; (r)++)
#define COMPARE(a, b)      (((a) > (b)) - ((a) < (b)))

static void add_record(struct cut *c, int file, struct tx_id id, const struct tx_message *m)
{
    if (c->n == c->capacity)
        c->records = mem_realloc(c->records, (c->capacity = 2 * c->n + 1) * sizeof(*c->records));
    c->records[c->n++] = (struct cut_record){
        .id = id,
        .file = (uint16_t)file,
        .coordinator_slot = (uint16_t)m->slot,
        .anchor = (uint16_t)m->anchor,
        .kind = (uint8_t)m->kind,
        .unlocks = m->kind == TX_RECORD_RELEASE || (m->last && m->kind != TX_RECORD_SHARD),
        .on_coordinator = m->kind == TX_RECORD_LOCK && tx_slots_has(m->slots, (unsigned)m->slot),
        .only_slot_0 = m->kind == TX_RECORD_LOCK && m->slots.n == 1 && m->slots.v[0] == 0,
        .shared = m->kind == TX_RECORD_LOCK && (m->flags & TX_SHARED),
        .read_only = m->kind == TX_RECORD_BEGIN && (m->flags & TX_READ_ONLY),
    };
}

static void add_shards(struct cut *c, int file, struct tx_id id, struct bytes data)
{
    struct tx_message shard;
    for (bool last = false; !last && tx_message_read(&data, &shard); tx_message_done(&shard)) {
        add_record(c, file, id, &shard);
        last = shard.last;
    }
}

static void add_ending(struct cut *c, int file, const struct tx_message *m)
{
    if ((c->endings_n & (c->endings_n - 1)) == 0)
        c->endings = mem_realloc(c->endings, (2 * c->endings_n + 1) * sizeof(*c->endings));
    c->endings[c->endings_n] = (struct cut_ending){ .term = m->id.term, .file = file };
    tx_ranges_add(&c->endings[c->endings_n++].numbers, &m->ended);
}

size_t cut_add_records(struct cut *c, int file, struct bytes records)
{
    size_t n = 0;
    for (struct tx_message m; tx_message_read(&records, &m); tx_message_done(&m), n++) {
        if (m.kind <= TX_RECORD_BEGIN)
            add_record(c, file, m.id, &m);
        if (m.kind == TX_RECORD_BEGIN) {
            c->records[c->n - 1].in_snapshot = n > 0;
            add_shards(c, file, m.id, m.data);
        }
        if (m.kind == TX_RECORD_ENDED && m.ended.n)
            add_ending(c, file, &m);
    }
    return n;
}

void cut_end_block(struct cut *c, const struct cut_block *block)
{
    while (block && c->placed < c->n)
        c->records[c->placed++].block = *block;
    c->n = c->placed;
    while (c->endings_placed < c->endings_n)
        c->endings[c->endings_placed++].block_end = block ? block->end : UINT64_MAX;
}

void cut_done(struct cut *c)
{
    for (size_t i = 0; i < c->endings_n; i++)
        tx_ranges_done(&c->endings[i].numbers);
    mem_free(c->endings);
    mem_free(c->records);
    *c = (struct cut){ 0 };
}

/* ---- Moving the cuts and completing transactions ---- */

static int by_transaction(const void *a, const void *b)
{
    const struct cut_record *x = a, *y = b;
    int order = COMPARE(x->id.term, y->id.term);
    order = order ? order : COMPARE(x->id.number, y->id.number);
    order = order ? order : COMPARE(x->file, y->file);
    order = order ? order : COMPARE(x->block.start, y->block.start);
    return order ? order : COMPARE(x->kind, y->kind);
}

static bool next_transaction(const struct cut *c, struct span *tx)
{
    tx->first = tx->end;
    while (tx->end < c->records + c->n && memcmp(&tx->end->id, &tx->first->id, sizeof(tx->first->id)) == 0)
        tx->end++;
    return tx->end > tx->first;
}

void cut_forget_ended(struct cut *c, size_t first, size_t recent)
{
    if (c->n - first <= recent)
        return;
    uint64_t before = c->records[c->n - recent].block.start;
    qsort(c->records + first, c->n - first, sizeof(*c->records), by_transaction);
    size_t n = first, endings_before = c->endings_n;
    for (struct span tx = { .end = c->records + first }; tx.end < c->records + c->n && next_transaction(c, &tx);) {
        struct cut_record last = tx.end[-1];
        bool unlocks = false;
        EACH_RECORD(tx, r)
        unlocks |= r->unlocks;
        if (!unlocks || last.block.end > before) {
            memmove(c->records + n, tx.first, (size_t)(tx.end - tx.first) * sizeof(last));
            n += (size_t)(tx.end - tx.first);
            continue;
        }
        struct tx_range range = { last.id.number, last.id.number };
        if (c->endings_n == endings_before || c->endings[c->endings_n - 1].term != last.id.term)
            add_ending(c, last.file, &(struct tx_message){ .id = last.id, .ended = { &range, 1, 1 } });
        c->endings[c->endings_n - 1].numbers.v->last = last.id.number;
    }
    c->n = c->placed = n;
    c->endings_placed = c->endings_n;
}

/* A script that writes before it needs another shard has those writes in the block of its BEGIN. */
static bool is_write(const struct cut_record *r)
{
    return r->block.writes && (r->kind == TX_RECORD_STEP || r->kind == TX_RECORD_BEGIN);
}

static bool is_cut_off(const struct cut_record *r, const struct cut_file *files)
{
    return !files[r->file].skipped && r->block.end > files[r->file].at;
}

static bool has_written(struct span tx, const struct cut_file *files)
{
    EACH_RECORD(tx, r)
        if (is_write(r) && !files[r->file].skipped && !is_cut_off(r, files))
            return true;
    return false;
}

static bool has_lock(struct span tx, unsigned anchor)
{
    EACH_RECORD(tx, r)
    if (r->kind == TX_RECORD_LOCK && r->anchor == anchor)
        return true;
    return false;
}

/* Both scripts of a loan lock slot 0, unlike most transactions that share a slot. Returns true if it has moved a mark.
 */
static bool mark_omitted_loans(struct span tx, struct cut_file *files)
{
    int borrowed_file = -1;
    bool moved = false;
    EACH_RECORD(tx, r)
    {
        uint64_t *mark = &files[r->file].omitted_loan;
        borrowed_file = r->shared && has_lock(tx, 0) ? r->file : borrowed_file;
        if (r->file == borrowed_file && is_write(r) && is_cut_off(r, files) && (!*mark || r->block.end < *mark)) {
            *mark = r->block.end;
            moved = true;
        }
    }
    return moved;
}

/* Returns the first of the locks that a later write needs and that are cut off, or a write that follows an omitted
 * loan, or NULL. */
static const struct cut_record *missing_lock(struct span tx, const struct cut_file *files)
{
    const struct cut_record *lock = NULL;
    EACH_RECORD(tx, r) {
        if (lock && lock->file != r->file)
            lock = NULL;
        if (!lock && r->kind == TX_RECORD_LOCK && is_cut_off(r, files))
            lock = r;
        if (lock && is_write(r))
            return lock;
        uint64_t loan = files[r->file].omitted_loan;
        if (loan && r->block.start >= loan && is_write(r) && has_lock(tx, 0))
            return r;
    }
    return NULL;
}

/* Moves the cuts back to before all writes of the transaction, if their limits allow that. */
static bool exclude(struct span tx, struct cut_file *files)
{
    EACH_RECORD(tx, r)
        if (is_write(r) && r->block.start < files[r->file].limit)
            return false;
    EACH_RECORD(tx, r)
        if (is_write(r) && r->block.start < files[r->file].at)
            files[r->file].at = r->block.start;
    return true;
}

/* Returns true if a cut has moved, which can cut off the locks of further transactions. */
static bool exclude_unlocked(const struct cut *c, struct cut_file *files)
{
    bool moved = false;
    for (struct span tx = { .end = c->records }; next_transaction(c, &tx);)
        moved |= has_written(tx, files) ? missing_lock(tx, files) && exclude(tx, files) : mark_omitted_loans(tx, files);
    return moved;
}

/* Returns a record that shows why the transaction cannot be completed, or NULL. */
static const struct cut_record *obstacle(struct span tx, const struct cut_file *files, bool may_complete)
{
    int unlocked_file = -1;
    EACH_RECORD(tx, r) {
        if (r->unlocks || files[r->file].skipped)
            unlocked_file = r->file;
        bool ends_locked = r->file != unlocked_file && (r + 1 == tx.end || r[1].file != r->file);
        if (ends_locked || (is_write(r) && is_cut_off(r, files) && (r->block.flushes || !may_complete)))
            return r;
    }
    return missing_lock(tx, files);
}

static bool complete(struct span tx, struct cut_file *files)
{
    const struct cut_record *added = NULL;
    EACH_RECORD(tx, r) {
        if (!is_write(r) || !is_cut_off(r, files) ||
            (added && added->file == r->file && added->block.start == r->block.start))
            continue;
        struct buf *steps = &files[r->file].steps;
        size_t n = steps->n / sizeof(r->block);
        while (n > 0 && ((const struct cut_block *)(void *)steps->p)[n - 1].start > r->block.start)
            n--;
        (void)buf_insert(steps, n * sizeof(r->block), bytes_of(&r->block, sizeof(r->block)));
        added = r;
    }
    return added != NULL;
}

/* ---- Shards that are in no file ---- */

/* A late script locks slot 0 before the slot that it needs. That is the same slot only if a step follows. */
static bool locks_keys(struct span tx, const struct cut_record *r)
{
    if (!r->only_slot_0 || r->on_coordinator)
        return r->kind == TX_RECORD_LOCK;
    return r + 1 < tx.end && r[1].file == r->file && r[1].kind == TX_RECORD_STEP;
}

/* Each LOCK names the coordinator, and BEGIN names the shards of the declared keys. A script that has written before
 * its BEGIN needs a second lock, whose slot is not recorded. */
static bool lacks_shard(struct span tx, int *ret_slot)
{
    int coordinator_slot = -1, locks = 0;
    bool has_coordinator = false, began_late = false;
    EACH_RECORD(tx, r) {
        if (r->kind == TX_RECORD_SHARD && !has_lock(tx, r->anchor)) {
            *ret_slot = r->anchor;
            return true;
        }
        coordinator_slot = r->kind == TX_RECORD_LOCK ? r->coordinator_slot : coordinator_slot;
        locks += locks_keys(tx, r);
        has_coordinator |= r->on_coordinator;
        began_late |= r->kind == TX_RECORD_BEGIN && r->block.writes && !r->in_snapshot;
    }
    if (!has_coordinator)
        *ret_slot = coordinator_slot;
    return !has_coordinator || (began_late && locks < 2);
}

/* A transaction has all its locks before it releases one. If it did so before a point, a lock that no file has was lost
 * in a failover or with its shard. The cluster itself then had only a part, so no other file or time can help. */
static bool ended_before_point(struct span tx, const struct cut_file *files)
{
    EACH_RECORD(tx, r)
    if (r->unlocks && files[r->file].is_point && r->block.end <= files[r->file].limit)
        return true;
    return false;
}

static uint64_t highest(const struct tx_ranges *numbers)
{
    return numbers->n ? numbers->v[numbers->n - 1].last : 0;
}

/* The coordinator takes part in every transaction of its term, so another file cannot have a later one. `last_lock` is
 * the coordinator's last lock of the term. */
static bool coordinator_ends_early(const struct cut *c, const struct term *term, const struct cut_record *last_lock)
{
    for (size_t i = 0; i < c->endings_n; i++) {
        const struct cut_ending *e = &c->endings[i];
        if (e->term == term->id && e->file == last_lock->file && highest(&e->numbers) >= highest(&term->restored))
            return false;
    }
    return last_lock->id.number < highest(&term->restored) && term->highest_old < highest(&term->restored);
}

/* ---- The result ---- */

static struct term term_of(const struct cut *c, const struct cut_file *files, uint64_t id)
{
    struct term term = { .id = id };
    for (size_t i = 0; i < c->endings_n; i++) {
        const struct cut_ending *e = &c->endings[i];
        if (e->term != id || e->block_end > files[e->file].at)
            continue;
        tx_ranges_add(&term.known, &e->numbers);
        if (!files[e->file].skipped)
            tx_ranges_add(&term.restored, &e->numbers);
        if (files[e->file].is_point && e->block_end <= files[e->file].limit && highest(&e->numbers) > term.highest_old)
            term.highest_old = highest(&e->numbers);
    }
    return term;
}

static bool is_restored(struct span tx, const struct term *term, const struct cut_file *files)
{
    EACH_RECORD(tx, r)
        if (r->read_only)
            return false;
    return has_written(tx, files) || tx_ranges_has(&term->restored, tx.first->id.number);
}

/* Judges the transactions of the term that begins at `first`, and returns the end of its records. */
static const struct cut_record *judge_term(const struct cut *c, const struct cut_record *first, struct cut_file *files,
                                           bool may_complete, struct cut_result *result)
{
    struct term term = term_of(c, files, first->id.term);
    const struct cut_record *last_lock = NULL;
    struct span tx = { .end = first };
    while (next_transaction(c, &tx) && tx.first->id.term == term.id) {
        EACH_RECORD(tx, r)
        last_lock = r->on_coordinator ? r : last_lock;
        if (!is_restored(tx, &term, files))
            continue;
        const struct cut_record *r = obstacle(tx, files, may_complete);
        if (r) {
            result->partial++;
            result->file = r->file;
            continue;
        }
        result->completed += complete(tx, files);
        result->absent += !tx_ranges_has(&term.known, tx.first->id.number) && !ended_before_point(tx, files) &&
                          lacks_shard(tx, &result->slot);
    }
    if (last_lock && !files[last_lock->file].skipped && coordinator_ends_early(c, &term, last_lock)) {
        result->partial++;
        result->file = last_lock->file;
    }
    tx_ranges_done(&term.restored);
    tx_ranges_done(&term.known);
    return tx.first;
}

struct cut_result cut_choose(struct cut *c, struct cut_file *files, bool may_complete)
{
    struct cut_result result = { .slot = -1 };
    if (!c->n)
        return result;
    qsort(c->records, c->n, sizeof(*c->records), by_transaction);
    for (bool moved = may_complete; moved;)
        moved = exclude_unlocked(c, files);
    for (const struct cut_record *r = c->records; r < c->records + c->n;)
        r = judge_term(c, r, files, may_complete, &result);
    return result;
}
