/* See encoder.h. A large value is encoded on a fiber that pauses between elements, so a walk uses the same rdb_save_key
 * as SAVE and a forked child. */
#include "server/snapshot/encoder.h"

#include <errno.h>

#include "common/fiber.h"
#include "common/memory/alloc.h"
#include "server/persist/rdb_format.h"

enum {
    BLOCK_BYTES = (64 * 1024) - (int)sizeof(struct spool_block),
    STACK_BYTES = 256 * 1024,
    PART_ELEMENTS = 512,
    PART_BYTES = 16 * 1024,
};

struct encoder {
    struct keyspace *ks;
    struct spool *spool;
    struct rdb_writer small, large;
    int selected; /* the database that `small` has selected, or -1 */
    struct db_sizes {
        uint64_t keys, expiring;
    } *sizes; /* of each database at the start; cleared once they are written */
    uint64_t keys;

    struct fiber *fiber;       /* NULL if no stack could be mapped; large values are then encoded at once */
    const struct entry *entry; /* the key that the fiber is encoding, or NULL */
    uint64_t part_began;       /* large.written */
    size_t part_work;
};

static int append_small(void *ctx, struct bytes b)
{
    struct encoder *e = ctx;
    return spool_append(e->spool, b, e->entry != NULL);
}

static int append_large(void *ctx, struct bytes b)
{
    const struct encoder *e = ctx;
    return spool_append(e->spool, b, false);
}

/* Newer versions of Redis apply RESIZEDB to the database of the next key, so it cannot be in the header. */
static void select_db(struct encoder *e, struct rdb_writer *w, int db)
{
    rdb_save_select(w, db, e->sizes[db].keys, e->sizes[db].expiring);
    e->sizes[db].keys = 0;
}

void encoder_put(struct encoder *e, int db, const struct entry *entry)
{
    if (db != e->selected)
        select_db(e, &e->small, db);
    e->selected = db;
    rdb_save_key(&e->small, e->ks, entry);
    e->keys++;
}

static void pause_large(void *ctx, size_t bytes_read)
{
    struct encoder *e = ctx;
    e->part_work += bytes_read + (PART_BYTES / PART_ELEMENTS);
    if (!e->large.error && e->part_work + (e->large.written - e->part_began) >= PART_BYTES)
        fiber_rest(e->fiber);
}

static void encode_large_values(void *ctx)
{
    struct encoder *e = ctx;
    while (e->entry) {
        rdb_save_key(&e->large, e->ks, e->entry);
        (void)rdb_writer_flush(&e->large);
        e->entry = NULL;
        fiber_rest(e->fiber);
    }
}

bool encoder_put_part(struct encoder *e, int db, const struct entry *entry)
{
    if (!e->fiber) {
        encoder_put(e, db, entry);
        return true;
    }
    if (!e->entry) {
        (void)rdb_writer_flush(&e->small);
        select_db(e, &e->large, db);
        e->selected = db;
        e->entry = entry;
    }
    e->part_began = e->large.written;
    e->part_work = 0;
    (void)fiber_resume(e->fiber);
    if (e->entry)
        return false;
    spool_end_hold(e->spool);
    e->keys++;
    return true;
}

void encoder_flush(struct encoder *e)
{
    (void)rdb_writer_flush(e->entry ? &e->large : &e->small);
}

void encoder_finish(struct encoder *e)
{
    rdb_put_byte(&e->small, RDB_OP_EOF);
    (void)rdb_writer_flush(&e->small);
}

struct encoder *encoder_new(struct keyspace *ks, const struct rdb_save_options *o, struct spool *spool)
{
    struct encoder *e = mem_alloc(sizeof(*e));
    *e = (struct encoder){ .ks = ks, .spool = spool, .selected = -1 };
    int version = rdb_save_file_version(ks, o);
    rdb_writer_init(&e->small, &(struct rdb_sink){ append_small, e }, version, o->compress, false, BLOCK_BYTES);
    rdb_writer_init(&e->large, &(struct rdb_sink){ append_large, e }, version, o->compress, false, BLOCK_BYTES);
    e->small.short_edges = e->large.short_edges = o->short_edges;
    e->small.in_pieces = e->large.in_pieces = true;
    e->large.pause = pause_large;
    e->fiber = fiber_try_new(STACK_BYTES, 0, encode_large_values, e);
    e->sizes = mem_alloc((size_t)ks_databases(ks) * sizeof(*e->sizes));
    for (struct db *db = ks_next_used(ks, NULL); db; db = ks_next_used(ks, db))
        e->sizes[db_id(db)] = (struct db_sizes){ db_size(db), db_volatile(db) };
    rdb_save_header(&e->small, o);
    return e;
}

void encoder_free(struct encoder *e)
{
    e->large.error = -ECANCELED; /* rdb_save_key then skips the remaining elements. */
    while (e->fiber && fiber_resume(e->fiber))
        ;
    fiber_free(e->fiber);
    rdb_writer_done(&e->small);
    rdb_writer_done(&e->large);
    mem_free(e->sizes);
    mem_free(e);
}

int encoder_error(const struct encoder *e)
{
    return e->small.error ? e->small.error : e->large.error;
}

uint64_t encoder_keys(const struct encoder *e)
{
    return e->keys;
}

static size_t writer_memory(const struct rdb_writer *w)
{
    return mem_usable(w->buf) + (w->scratch ? mem_usable(w->scratch) : 0);
}

size_t encoder_memory(const struct encoder *e)
{
    return mem_usable(e) + mem_usable(e->sizes) + writer_memory(&e->small) + writer_memory(&e->large);
}
