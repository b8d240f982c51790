/* See cut.h. */
#include "cut.h"

#include <stdlib.h>

#include "cluster/gateway/tx_message.h"
#include "common/memory/alloc.h"

struct cut_record {
    struct tx_id id;
    struct cut_block block;
    int file;
    uint8_t kind;
    bool unlocks;
};

/* The records of one transaction, ordered by file and position. */
struct span {
    const struct cut_record *first, *end;
};

#define EACH_RECORD(tx, r) for (const struct cut_record *(r) = (tx).first; (r) < (tx).end; (r)++)
#define COMPARE(a, b)      (((a) > (b)) - ((a) < (b)))

void cut_add_records(struct cut *c, int file, struct bytes records)
{
    for (struct tx_message m; tx_message_read(&records, &m); tx_message_done(&m)) {
        if (m.kind > TX_RECORD_BEGIN)
            continue;
        if ((c->n & (c->n - 1)) == 0)
            c->records = mem_realloc(c->records, (2 * c->n + 1) * sizeof(*c->records));
        c->records[c->n++] = (struct cut_record){
            .id = m.id, .file = file, .kind = (uint8_t)m.kind, .unlocks = m.last || m.kind == TX_RECORD_RELEASE
        };
    }
}

void cut_end_block(struct cut *c, const struct cut_block *block)
{
    while (block && c->placed < c->n)
        c->records[c->placed++].block = *block;
    c->n = c->placed;
}

void cut_done(struct cut *c)
{
    mem_free(c->records);
    *c = (struct cut){ 0 };
}

static int by_transaction(const void *a, const void *b)
{
    const struct cut_record *x = a, *y = b;
    int order = memcmp(&x->id, &y->id, sizeof(x->id));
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

/* Returns the first of the locks that a later write needs and that are cut off, or NULL. */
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
        moved |= has_written(tx, files) && missing_lock(tx, files) && exclude(tx, files);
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
        (void)buf_append(&files[r->file].steps, bytes_of(&r->block, sizeof(r->block)));
        added = r;
    }
    return added != NULL;
}

struct cut_result cut_choose(struct cut *c, struct cut_file *files, bool may_complete)
{
    struct cut_result result = { 0 };
    if (!c->n)
        return result;
    qsort(c->records, c->n, sizeof(*c->records), by_transaction);
    for (bool moved = may_complete; moved;)
        moved = exclude_unlocked(c, files);
    for (struct span tx = { .end = c->records }; next_transaction(c, &tx);) {
        if (!has_written(tx, files))
            continue;
        const struct cut_record *r = obstacle(tx, files, may_complete);
        if (r) {
            result.partial++;
            result.file = r->file;
        } else {
            result.completed += complete(tx, files);
        }
    }
    return result;
}
