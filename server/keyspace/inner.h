/* What the files of the keyspace share. Nobody else includes this. */
#pragma once

#include "common/list.h"
#include "common/prng.h"
#include "server/keyspace/entry.h"
#include "server/keyspace/keyspace.h"
#include "server/keyspace/locks.h"
#include "server/keyspace/slots.h"
#include "server/keyspace/walk.h"

struct garbage;

/* What expires in a database, each found by its time: see ks_expire_cycle. */
enum due_kind {
    DUE_KEYS, /* and fields of hashes */
    DUE_OWN,  /* own.c */
    DUE_KINDS
};

/* What a scan of weigh.c has found. */
struct weight_round {
    uint64_t collections, bytes;
    uint64_t ordinary_bytes; /* as `bytes`, but with a limit for each collection */
};

struct db_weight {
    uint64_t own_bytes;   /* the sum of entry_own_bytes */
    uint64_t collections; /* keys that hold one */
    struct weight_round last, running;
    uint64_t cursor; /* of the running scan */
    uint64_t dirty;  /* stats.dirty when the latest scan began */
    bool is_current; /* No collection was added or removed since then. */
};

/* What the databases hold together, so that nobody has to ask all of them. */
struct db_sums {
    uint64_t volatile_n;
    uint64_t timed_n; /* hashes whose fields have times; fields_settle first */
    uint64_t json_n;  /* kept only for each database */
    struct db_weight weight; /* likewise */
};

/* Says which walk may still need the keys of a table, and under which database number it saves them. */
struct walk_origin {
    uint32_t walk; /* its number, or 0 for none */
    int db;
};

struct walk {
    uint32_t number;       /* 0 if no walk is active */
    struct ks_saver saver; /* zeroed when the walk is canceled */
    uint32_t unsaved_mark;
    uint64_t unsaved;    /* keys */
    struct db *db;       /* The databases before this one have been scanned. */
    struct entry *large; /* the key that is being saved in parts; compaction must not move it or its value */
    int large_db;
    bool large_begun; /* A part of it has been saved. Until then, a smaller value can take its place. */
    bool awaited;
};

enum { HUGE_KEYS = 16 };
struct huge_key { /* see huge.h */
    char *name;   /* NULL if the record is unused */
    size_t name_n, bytes;
    int db;
};

struct db {
    struct table table;
    struct slots *slots; /* or NULL: then the keys are in it, and `table` is empty */
    struct keyspace *ks;
    struct walk_origin origin;
    uint64_t walk_cursor;
    struct table own; /* own.c; empty but on a writable replica */
    int id;
    struct db_sums sums;
    __int128 expire_sum; /* of the volatile keys' times: db_avg_ttl is exact */
    struct heap_node due[DUE_KINDS]; /* in keyspace.due */
    uint64_t evict_cursor;           /* evict.c */
    uint64_t sample_at[2];           /* the same: hashes near which it samples next, and after that */
    uint64_t evicted;                /* keys; this stays with the database's number */
    uint64_t tidy_pos;               /* ks_housekeep */
    struct list_node filled;         /* in keyspace.filled */
    struct list_node untidy;         /* in keyspace.untidy */
    unsigned tidy_rounds;            /* through the table that are due */
};

/* A database that eviction will sample. */
#define EVICT_DRAWS 256
struct evict_draw {
    int db;
    float share; /* its fraction of all candidates when it was drawn */
};

/* A candidate for eviction: it may have gone since, see evict.c. */
#define EVICT_POOL 16
struct evict_candidate {
    uint64_t score; /* the higher the sooner */
    uint64_t hash;
    struct entry *entry;
    int db;
};

/* The position of a round of compaction (defrag.c). */
struct defrag_round {
    int db;
    bool db_is_done;
    unsigned slot;
    uint64_t position; /* of table_relocate */
    unsigned large_n;
    struct defrag_large {
        uint64_t hash;
        struct entry *entry; /* may be stale, like those of the eviction pool */
        enum value_type type;
        struct value_position at;
    } large[TABLE_RELOCATE_MAX]; /* collections that need more steps */
};

struct keyspace {
    const struct ks_config *config;
    msec_t now;
    uint32_t lru_now; /* seconds, 24 bits */
    uint16_t lfu_now; /* minutes */
    bool touching;    /* lookups write access bits: touch_wanted and not shared */
    bool touch_wanted, shared;
    int16_t children; /* forked processes that share our pages */
    msec_t undecided_from; /* see ks_awaits_deletion */
    bool expire_passive; /* replica || paused */
    bool expire_by_deletion;
    bool replica, paused, expire_blind, expire_own, active_expire;
    bool scans_json; /* Documents get no indexes; see ks_set_json_index. */
    int databases;
    uint32_t mark; /* 0 or HEAD_MARK, for new entries */
    uint64_t keys; /* in all databases, expired or not */
    struct db_sums sums;
    struct heap due[DUE_KINDS]; /* databases: nothing of one is due before its time here, which may be too early */
    struct list filled;         /* all databases that eviction may take from; others leave it when it meets them */
    struct list untidy;         /* databases whose tables may have too much room */
    uint64_t *used;             /* a bitmap of the databases that have ever held keys or memory */
    struct ks_known known;
    struct ks_stats stats;
    struct ks_hooks hooks;
    struct prng prng;

    struct garbage *garbage, **garbage_end; /* lazyfree.c: a queue */
    uint64_t garbage_pending;               /* objects (keys of a dropped database) in it */
    size_t garbage_level;                   /* mem_used() when the queue began, or was last worked on */
    msec_t freed_at;                        /* the millisecond in which KS_DEL_AUTO has freed `freed_blocks` at once */
    uint64_t freed_blocks;

    struct evict_candidate pool[EVICT_POOL]; /* ascending score */
    unsigned pool_n;
    struct evict_draw drawn[EVICT_DRAWS];
    unsigned drawn_n;
    struct db *victim_db;   /* the database of the last key that was taken from the pool, or NULL */
    unsigned cache_dbs_version; /* of the setting that `filled` follows */
    unsigned evict_retries; /* that are left in the search for one victim (see table_may_retry) */
    size_t evicted_to; /* the counted memory that an unfinished eviction has reached; otherwise 0 */
    int64_t hook_bytes; /* memory that the hooks of removed keys took: messages to clients, the stream of replicas */
    struct {
        struct db *db; /* NULL: none */
        char *key;
        size_t key_n;
    } written; /* the hash with times that may have lost its last one: fields_settle */
    const struct db *measured_db; /* the last one that ks_measure has visited, or NULL */
    struct defrag_round defrag;
    struct walk walk;
    struct huge_key huge[HUGE_KEYS];
    size_t huge_sampled_at; /* mem_used() at the last write that was sampled */
    uint32_t walks; /* that have begun */
    uint8_t *hidden; /* a bitmap of slots (hidden.c); NULL if there are none */
    unsigned locked_n;
    bool in_step;
    ks_reserved_fn *is_reserved;
    void *reserved_ctx;
    ks_event_fn *diverted_events;
    void *diverted_ctx;
    uint8_t locked[KEY_SLOTS / 8], hidden_or_locked[KEY_SLOTS / 8]; /* see locks.h */
    struct db dbs[];
};

/* ---- access.c ---- */
/* Bits of a key that is born now, and of one that gets another value. `looked_up`: it is changed in the place where the
 * command found it, which has been counted. */
uint32_t access_new(const struct keyspace *);
uint32_t access_overwritten(struct keyspace *, const struct entry *old, bool looked_up);
void access_touch_lfu(struct keyspace *, struct entry *);

static inline bool policy_is_lfu(int policy)
{
    return policy == POLICY_VOLATILE_LFU || policy == POLICY_ALLKEYS_LFU;
}

static inline void access_touch(struct keyspace *ks, struct entry *e)
{
    if (__builtin_expect(!ks->touching, 0))
        return;
    if (__builtin_expect(policy_is_lfu(ks->config->maxmemory_policy), 0))
        access_touch_lfu(ks, e);
    else
        head_set_access(e, ks->lru_now);
}

/* ---- keyspace.c ---- */
/* The hash of a key that all verbs here take. Kept by slot: slot and hash, see slots.h. */
static inline __attribute__((always_inline)) uint64_t db_hash(const struct db *db, struct bytes key)
{
    const struct ks_known *known = &db->ks->known;
    if (key.p == known->key.p && key.n == known->key.n)
        return known->hash;
    return __builtin_expect(db->slots != NULL, 0) ? key_slot_hash(key) : hash_bytes(key);
}

struct slot *db_make_slot(struct db *, unsigned slot); /* for a new key; it may move all slots to pages */

/* The table of a key's hash; the hash becomes the table's. */
static inline __attribute__((always_inline)) struct table *db_table(const struct db *db, uint64_t *hash)
{
    if (__builtin_expect(db->slots == NULL, 1))
        return (struct table *)&db->table;
    struct slot *slot = slots_at(db->slots, (unsigned)(*hash >> SLOT_HASH_BITS));
    *hash <<= 64 - SLOT_HASH_BITS;
    return &slot->table;
}

/* Where in it: what lookups need of the table. The hash becomes the table's. */
static inline __attribute__((always_inline)) struct table_place db_place(const struct db *db, uint64_t *hash)
{
    if (__builtin_expect(db->slots == NULL, 1))
        return table_place(&db->table, *hash);
    unsigned slot = (unsigned)(*hash >> SLOT_HASH_BITS);
    *hash <<= 64 - SLOT_HASH_BITS;
    return slots_place(db->slots, slot, *hash);
}

/* Where a key is. */
struct key_at {
    struct table *table;
    struct table_at in;
};

static inline __attribute__((always_inline)) struct entry *
db_find(const struct db *db, uint64_t hash, struct bytes key, struct key_at *ret_at)
{
    uint64_t in_table = hash;
    struct table_place p = db_place(db, &in_table);
    table_hint hint = hash == db->ks->known.hash ? db->ks->known.hint : TABLE_NO_HINT;
    ret_at->table = db_table(db, &hash);
    struct entry *e = table_find_hinted(p, &entry_kind, in_table, hint, key, &ret_at->in);
    return e ? e : table_find_in(p, &entry_kind, in_table, key, &ret_at->in);
}

static inline uint64_t db_count(const struct db *db)
{
    return db->slots ? db->slots->count : db->table.count;
}

struct entry *db_any(struct db *); /* a random one, expired or not; NULL when empty (db.c) */
/* Where an entry is that is known to be there. */
struct key_at db_locate(const struct db *, const struct entry *);
/* The entry in another form, or with another expiry (as it is stored). */
void db_replace(struct db *, const struct key_at *, struct entry *, msec_t expire);

/* A key whose time has come goes now: removes it unless this node only hides it. True when it may
 * not be seen. */
bool db_expire_if_due(struct db *, struct entry *, const struct key_at *);
/* The key as a write meets it. An expired one that was only hidden goes, too: else the new value would get its old
 * expiry, or be added to its content. */
struct entry *db_find_present(struct db *, uint64_t hash, struct bytes key,
                              struct key_at *ret_at);
struct entry *db_add(struct db *, uint64_t hash, struct entry *take); /* counts, notifies "new" */
/* Takes the entry out, counts; its memory and value are the caller's. */
void db_take_out(struct db *, struct entry *, const struct key_at *);
/* The keyspace itself removes a key: hooks, events, statistics, and frees it. */
void db_drop(struct db *, struct entry *, const struct key_at *, enum notify_class why);

/* Something in the database is due at `at`, or perhaps later. */
static inline void db_note_due(struct db *db, enum due_kind kind, msec_t at)
{
    struct heap *heap = &db->ks->due[kind];
    struct heap_node *node = &db->due[kind];
    if (!heap_has(node) || at < heap_key(heap, node))
        heap_set(heap, node, at);
}

#define DUE_UNKNOWN INT64_MIN /* the table is asked when */

static inline void db_note_used(struct db *db)
{
    db->ks->used[db->id / 64] |= (uint64_t)1 << (db->id % 64);
}

/* The database has keys, or may have. */
static inline void db_note_filled(struct db *db)
{
    if (__builtin_expect(!list_linked(&db->filled), 0)) {
        list_push_back(&db->ks->filled, &db->filled);
        db_note_used(db);
    }
}

/* The database's tables may have room that can be given back. */
static inline void db_note_room(struct db *db)
{
    enum { ROUNDS = 32 }; /* a round halves at most what a segment, or the directory, has too much */
    db->tidy_rounds = ROUNDS;
    if (!list_linked(&db->untidy))
        list_push_back(&db->ks->untidy, &db->untidy);
}

static inline void db_count_json(struct db *db, const struct entry *e, int sign)
{
    if (__builtin_expect(e->head & HEAD_MAY_BE_JSON, 0) && head_type(e) == TYPE_JSON)
        db->sums.json_n += (uint64_t)(int64_t)sign;
}

/* An expiry that a key had and has, as they are stored. */
static inline void db_count_expire(struct db *db, msec_t old, msec_t new)
{
    if (__builtin_expect(old < NO_EXPIRE || new < NO_EXPIRE, 0)) {
        uint64_t more = (uint64_t)expiry_has_fields(new) - expiry_has_fields(old);
        db->sums.timed_n += more;
        db->ks->sums.timed_n += more;
        if (expiry_has_fields(new))
            db_note_due(db, DUE_KEYS, DUE_UNKNOWN);
        old = expiry_of_key(old);
        new = expiry_of_key(new);
    }
    if (old != NO_EXPIRE) {
        db->sums.volatile_n--;
        db->ks->sums.volatile_n--;
        db->expire_sum -= old;
    }
    if (new != NO_EXPIRE) {
        db->sums.volatile_n++;
        db->ks->sums.volatile_n++;
        db->expire_sum += new;
        db_note_due(db, DUE_KEYS, new);
    }
}
/* Sets a key: whatever was there is replaced. The heart of all ks_set_* and ks_replace_object. */
struct entry *db_put(struct db *, struct bytes key, const struct entry_value *, unsigned flags,
                     msec_t expire);

/* ---- walk.c ---- */
static inline bool walk_is_saving(const struct keyspace *ks)
{
    return ks->walk.saver.save != NULL;
}

static inline bool walk_is_unsaved(const struct keyspace *ks, const struct walk_origin *from, const struct entry *e)
{
    return __builtin_expect(from->walk != 0, 0) && from->walk == ks->walk.number &&
           (e->head & HEAD_MARK) == ks->walk.unsaved_mark;
}

/* These four take an unsaved key. */
bool walk_is_large(const struct keyspace *, const struct entry *);
__attribute__((noinline)) void walk_save(struct keyspace *, struct walk_origin, struct entry *);
__attribute__((noinline)) void walk_save_for_write(struct db *, struct entry *); /* It must still be in its table. */
bool walk_save_some(struct keyspace *, struct walk_origin, struct entry *); /* bounded work; true if it is now saved */

__attribute__((noinline)) void walk_save_if_written(struct db *, struct entry *);
struct entry *walk_find_unsaved(struct db *, struct bytes key); /* NULL if the key is missing or saved */
void walk_swapped(struct db *, struct db *);
size_t walk_bytes_to_save(const struct entry *); /* an estimate; 0 for a value that cannot be saved in parts */
void huge_swapped(struct db *, struct db *);
void huge_forget(struct keyspace *);
void huge_take(struct keyspace *, struct keyspace *from);

static inline void walk_found(struct db *db, struct entry *e)
{
    if (__builtin_expect(db->origin.walk != 0, 0))
        walk_save_if_written(db, e);
}

static inline void walk_before_change(struct db *db, struct entry *e)
{
    if (walk_is_unsaved(db->ks, &db->origin, e))
        walk_save_for_write(db, e);
}

/* ---- hidden.c ---- */
/* The slots that active expiration and eviction skip, or NULL. */
static inline const uint8_t *ks_spared(const struct keyspace *ks)
{
    return ks->locked_n ? ks->hidden_or_locked : ks->hidden;
}

static inline bool ks_key_is_spared(const struct keyspace *ks, struct bytes key)
{
    return ks_spared(ks) && slot_in(ks_spared(ks), key_slot(key));
}

/* A command such as SCAN has reached a locked key, which it must not delete. */
static inline bool ks_key_is_reserved(const struct keyspace *ks, struct bytes key)
{
    return ks->locked_n && !ks->in_step && ks_key_is_held(ks, key);
}

/* A random slot of a database that has keys; NULL if all of them are hidden. */
struct slot *db_pick_visible(struct db *);

/* ---- weigh.c ---- */
/* The entry, which is in table `t`, counts toward the memory of its database and slot from now on (+1), or no longer
 * (-1). Code that changes the size of an entry or of its string takes it out before, and puts it in again afterward. */
void db_weigh(struct db *, struct table *t, const struct entry *, int sign);
void db_unweigh_slot(struct db *, struct slot *); /* takes out all its entries */
void ks_measure(struct keyspace *, usec_t (*clock_us)(void), usec_t budget_us); /* continues the scan of collections */

/* ---- string.c ---- */
struct entry_value entry_value_of(struct bytes, size_t key_n); /* as SET takes it: an integer if it is one */

/* ---- lazyfree.c ---- */
void value_free(struct keyspace *, struct entry *, enum ks_del);     /* what the entry points to */
void entry_free_all(struct keyspace *, struct entry *, enum ks_del); /* and the entry */
/* Takes the keys away, empties the database. Few: a database by slot keeps its tables. */
void lazyfree_db(struct db *, bool few);
/* If a walk still needs a key that has left its table, this saves it, or takes it and returns true. */
bool lazyfree_takes_unsaved(struct keyspace *, const struct walk_origin *, struct entry *);
void lazyfree_step(struct keyspace *);            /* frees a slice of the queue, which must not be empty */
void lazyfree_table(struct db *, struct table *); /* takes the keys away, leaves it empty */
/* Returns whether KS_DEL_AUTO may free all keys at once, and counts that work if so. */
bool lazyfree_affords_db(struct db *);
void lazyfree_all(struct keyspace *); /* finishes everything now */
void ks_end(struct keyspace *take);   /* its databases have gone */

/* ---- fields.c ---- */
/* Removes fields that are due, about `max` at most, and has the table know when the next one is. Returns how many. The
 * key goes with its last field. */
void fields_fetch(const struct entry *); /* into the cache: for a batch */
unsigned fields_expire(struct db *, struct entry **, const struct key_at *, unsigned max); /* may move it; NULL: gone */
void fields_settle(struct keyspace *); /* timed_n becomes exact; to be called before a key gets another name or place */

/* ---- own.c ---- */
void own_changed(struct db *, struct bytes key, msec_t at);
void own_clear(struct db *);
void own_expire_some(struct db *); /* that are due */
msec_t own_next_due(const struct db *);

static inline bool own_matters(const struct db *db)
{
    return __builtin_expect(db->own.count || db->ks->expire_own, 0);
}

/* ---- defrag.c ---- */
/* ---- evict.c ---- */
static inline uint64_t entry_hash(const struct db *db, const struct entry *e)
{
    return db_hash(db, key_of(e));
}
