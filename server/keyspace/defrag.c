/* A round of compaction: visits every key and relocates what lies in sparse memory (common/memory/relocate.h).
 *
 * An entry is one allocation that only its table points to, and whatever else remembers its address checks it with the
 * table first. The round visits up to TABLE_RELOCATE_MAX keys at a time and does one step of each collection among
 * them, unless it has already copied STEP_BYTES. The remaining collections are finished before the next keys. */
#include "common/memory/relocate.h"
#include "server/keyspace/inner.h"
#include "server/keyspace/json.h"
#include "server/types/doc_index.h"

#define STEP_BYTES ((uint64_t)256 * 1024)

/* Does one step for a collection. Returns true if the value is finished. */
static bool relocate_value(struct entry *e, struct value_position *at)
{
    if (head_form(e) == FORM_BLOB) {
        struct blob *b = blob_relocate(entry_blob(e));
        if (b != entry_blob(e))
            memcpy(value_at(e), (const void *)&b, sizeof(struct blob *));
        return true;
    }
    if (head_form(e) == FORM_LARGE_JSON) {
        struct doc_large *large = doc_large_relocate(entry_large_json(e));
        if (large != entry_large_json(e))
            memcpy(value_at(e), (const void *)&large, sizeof(struct doc_large *));
        return true;
    }
    struct value_ref value = entry_collection(e);
    bool done = value_ops(head_type(e))->relocate(&value, at);
    entry_set_collection(e, value);
    return done;
}

static void begin_value(struct db *db, struct entry *e, bool is_step_over)
{
    struct defrag_round *round = &db->ks->defrag;
    struct value_position at = { 0 };
    bool waits = is_step_over && !value_is_bytes(head_type(e));
    if (waits || !relocate_value(e, &at))
        round->large[round->large_n++] = (struct defrag_large){ entry_hash(db, e), e, head_type(e), at };
}

static void move_entries(void *ctx, void **items, unsigned n)
{
    struct db *db = ctx;
    for (unsigned i = 0; i < n; i++) {
        if (entry_has_pointer(items[i]))
            table_fetch(pointer_at(value_at(items[i])));
    }
    uint64_t end = relocate_stats().heap_bytes + STEP_BYTES;
    for (unsigned i = 0; i < n; i++) {
        if (items[i] == db->ks->walk.large)
            continue;
        struct relocate_stats before = relocate_stats();
        struct entry *e = items[i] = entry_relocate(items[i]);
        if (entry_has_pointer(e))
            begin_value(db, e, before.heap_bytes >= end);
        bool moved = relocate_stats().moved != before.moved;
        db->ks->stats.defrag_key_hits += moved;
        db->ks->stats.defrag_key_misses += !moved;
    }
}

/* Returns true if the collection is finished, or no longer there. */
static bool continue_large(struct db *db, struct defrag_large *large)
{
    uint64_t hash = large->hash;
    const struct table *t = db_table(db, &hash);
    struct table_at at;
    if (!table_try_locate(t, hash, large->entry, &at) || head_type(large->entry) != large->type ||
        large->entry == db->ks->walk.large)
        return true;
    return relocate_value(large->entry, &large->at);
}

/* Visits the next keys. Returns true after the last ones of the database. */
static bool continue_db(struct db *db, struct defrag_round *round)
{
    if (!db->slots)
        return table_relocate(&db->table, &round->position, move_entries, db);
    unsigned slot = slots_next(db->slots, round->slot);
    if (slot == KEY_SLOTS)
        return true;
    if (slot != round->slot)
        round->position = 0;
    round->slot = slot + table_relocate(&slots_at(db->slots, slot)->table, &round->position, move_entries, db);
    return round->slot == KEY_SLOTS;
}

/* Returns true at the end of the round. */
static bool continue_round(struct keyspace *ks)
{
    struct defrag_round *round = &ks->defrag;
    struct db *db = &ks->dbs[round->db];
    if (round->large_n) {
        round->large_n -= continue_large(db, &round->large[round->large_n - 1]);
        return false;
    }
    if (!round->db_is_done) {
        round->db_is_done = continue_db(db, round);
        return false;
    }
    round->db_is_done = false;
    round->position = 0;
    round->slot = 0;
    do
        round->db = (round->db + 1) % ks->databases;
    while (round->db && db_count(&ks->dbs[round->db]) == 0);
    return round->db == 0;
}

void ks_defrag_rewind(struct keyspace *ks)
{
    ks->defrag = (struct defrag_round){ 0 };
}

static void count_since(struct keyspace *ks, struct relocate_stats before)
{
    struct relocate_stats after = relocate_stats();
    ks->stats.defrag_hits += after.moved - before.moved;
    ks->stats.defrag_misses += after.kept - before.kept;
}

bool ks_defrag_step(struct keyspace *ks, usec_t (*clock_us)(void), usec_t budget_us)
{
    struct relocate_stats before = relocate_stats();
    usec_t end = clock_us() + budget_us;
    bool over;
    do
        over = continue_round(ks);
    while (!over && clock_us() < end);
    count_since(ks, before);
    return over;
}
