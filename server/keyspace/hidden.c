/* Hidden slots (keyspace.h) and locked slots (locks.h). Their keys stay in the ordinary tables, so snapshots and
 * lookups by name include them; only the operations that select their own keys skip them. */
#include "common/memory/alloc.h"
#include "server/keyspace/inner.h"
#include "server/keyspace/locks.h"

enum { MAP_BYTES = KEY_SLOTS / 8 };

/* Expiration dropped the slot from its heap while it was hidden or locked. */
static void reveal(struct keyspace *ks, unsigned slot)
{
    for (int i = 0; i < ks->databases; i++) {
        struct db *db = &ks->dbs[i];
        if (db_slot_size(db, slot) == 0 || (db->sums.volatile_n == 0 && db->sums.timed_n == 0))
            continue;
        slots_note_due(db->slots, slots_at(db->slots, slot));
        db_note_due(db, DUE_KEYS, DUE_UNKNOWN);
    }
}

void ks_hide_slots(struct keyspace *ks, const uint8_t *slots)
{
    bool any = false;
    for (unsigned i = 0; i < MAP_BYTES; i++) {
        any |= slots[i] != 0;
        ks->hidden_or_locked[i] = slots[i] | ks->locked[i];
        for (unsigned shown = ks->hidden ? ks->hidden[i] & ~slots[i] : 0; shown; shown &= shown - 1) {
            reveal(ks, i * 8 + (unsigned)__builtin_ctz(shown));
            ks->stats.dirty_hidden = 0;
        }
    }
    mem_free(ks->hidden);
    ks->hidden = any ? mem_dup(slots, MAP_BYTES) : NULL;
}

void ks_lock_slot(struct keyspace *ks, unsigned slot, bool locked)
{
    unsigned i = slot / 8;
    ASSERT(slot_in(ks->locked, slot) != locked);
    ks->locked[i] ^= (uint8_t)(1U << slot % 8);
    ks->locked_n += locked ? 1 : -1;
    ks->hidden_or_locked[i] = ks->locked[i] | (ks->hidden ? ks->hidden[i] : 0);
    if (!locked)
        reveal(ks, slot);
}

const uint8_t *ks_locked_slots(const struct keyspace *ks)
{
    return ks->locked_n ? ks->locked : NULL;
}

bool ks_slot_is_locked(const struct keyspace *ks, unsigned slot)
{
    return slot_in(ks_locked_slots(ks), slot);
}

bool ks_key_is_locked(const struct keyspace *ks, struct bytes key)
{
    return ks->locked_n && slot_in(ks->locked, key_slot(key));
}

void ks_set_reserved(struct keyspace *ks, ks_reserved_fn *is_reserved, void *ctx)
{
    ks->is_reserved = is_reserved;
    ks->reserved_ctx = ctx;
}

bool ks_key_is_held(const struct keyspace *ks, struct bytes key)
{
    return ks_key_is_locked(ks, key) && (!ks->is_reserved || ks->is_reserved(ks->reserved_ctx, key_slot(key), key));
}

void ks_set_in_step(struct keyspace *ks, bool on)
{
    ks->in_step = on;
}

bool ks_key_is_hidden(const struct keyspace *ks, struct bytes key)
{
    return ks->hidden && slot_in(ks->hidden, key_slot(key));
}

uint64_t db_visible_size(const struct db *db)
{
    const uint8_t *hidden = db->ks->hidden;
    uint64_t n = db_count(db);
    for (unsigned i = 0; hidden && n && i < MAP_BYTES; i++)
        for (unsigned bits = hidden[i]; bits; bits &= bits - 1)
            n -= db_slot_size(db, i * 8 + (unsigned)__builtin_ctz(bits));
    return n;
}

uint64_t db_visible_volatile(const struct db *db)
{
    uint64_t visible = db_visible_size(db);
    return db->sums.volatile_n < visible ? db->sums.volatile_n : visible;
}

/* Returns the first visible slot with keys from this one on, or KEY_SLOTS. */
static unsigned next_visible(const struct db *db, unsigned slot)
{
    slot = slots_next(db->slots, slot);
    while (slot < KEY_SLOTS && slot_in(db->ks->hidden, slot))
        slot = slots_next(db->slots, slot + 1);
    return slot;
}

uint64_t db_scan_visible(struct db *db, uint64_t cursor, void (*visit)(void *ctx, struct entry *), void *ctx)
{
    uint64_t from = cursor >> TABLE_CURSOR_BITS;
    if (db->ks->hidden && from < KEY_SLOTS) {
        uint64_t slot = next_visible(db, (unsigned)from);
        if (slot == KEY_SLOTS)
            return 0;
        cursor = slot == from ? cursor : slot << TABLE_CURSOR_BITS;
    }
    return db_scan(db, cursor, visit, ctx);
}

uint64_t db_scan_visible_slot(struct db *db, unsigned slot, uint64_t cursor, void (*visit)(void *ctx, struct entry *),
                              void *ctx)
{
    uint64_t from = cursor >> TABLE_CURSOR_BITS, start = (uint64_t)slot << TABLE_CURSOR_BITS;
    if (from > slot || db_slot_size(db, slot) == 0 || (db->ks->hidden && slot_in(db->ks->hidden, slot)))
        return 0;
    uint64_t next = db_scan_slot(db, slot, from == slot ? cursor - start : 0, visit, ctx);
    return next ? start + next : 0;
}

struct slot *db_pick_visible(struct db *db)
{
    struct slot *picked = slots_pick(db->slots, &db->ks->prng);
    if (!slot_in(db->ks->hidden, picked->number))
        return picked;
    unsigned slot = next_visible(db, (unsigned)prng_below(&db->ks->prng, KEY_SLOTS));
    slot = slot < KEY_SLOTS ? slot : next_visible(db, 0);
    return slot < KEY_SLOTS ? slots_at(db->slots, slot) : NULL;
}
