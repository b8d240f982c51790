/* The keyspace: databases of keys with values, expiry and access history. No clients, no replies, no clock in here.
 *
 * A key is one allocation (struct entry, entry.h): header, optional expiry, key bytes, and the value when it is a
 * short string or an integer; longer strings hang off it as a blob, collections as an object of server/types.
 * An entry pointer is good until the next verb that may add, remove or resize a key of the same database; verbs that
 * may move the entry return the new one.
 *
 * Reads expire lazily: a key whose time has come is removed (its event goes out through ks_hooks) and is not found.
 * Verbs do not announce changes by themselves: the command says so with ks_changed (watch, notify, tracking, dirty). */
#pragma once

#include "common/memory/blob.h"
#include "common/bytes.h"
#include "common/clock.h"
#include "common/table/table.h"
#include "server/types/value.h"

struct keyspace;
struct db;
struct entry;

#define NO_EXPIRE ((msec_t)-1)

/* ---- notification classes (notify-keyspace-events), Redis' letters ---- */
enum notify_class {
    NOTIFY_KEYSPACE = 1 << 0, /* K */
    NOTIFY_KEYEVENT = 1 << 1, /* E */
    NOTIFY_GENERIC = 1 << 2,  /* g */
    NOTIFY_STRING = 1 << 3,   /* $ */
    NOTIFY_LIST = 1 << 4,     /* l */
    NOTIFY_SET = 1 << 5,      /* s */
    NOTIFY_HASH = 1 << 6,     /* h */
    NOTIFY_ZSET = 1 << 7,     /* z */
    NOTIFY_EXPIRED = 1 << 8,  /* x */
    NOTIFY_EVICTED = 1 << 9,  /* e */
    NOTIFY_STREAM = 1 << 10,  /* t */
    NOTIFY_KEY_MISS = 1 << 11, /* m, not in A */
    NOTIFY_MODULE = 1 << 13,  /* d */
    NOTIFY_NEW = 1 << 14,     /* n, not in A */
    NOTIFY_ALL = NOTIFY_GENERIC | NOTIFY_STRING | NOTIFY_LIST | NOTIFY_SET | NOTIFY_HASH | NOTIFY_ZSET |
                 NOTIFY_EXPIRED | NOTIFY_EVICTED | NOTIFY_STREAM | NOTIFY_MODULE, /* A */
};
int notify_parse(struct bytes text, unsigned *ret_flags);  /* "KEA"; -EINVAL for an unknown letter */
void notify_format(unsigned flags, char text[static 32]);

/* ---- configuration (rows in keyspace/config_rows.c) ---- */
enum maxmemory_policy {
    POLICY_VOLATILE_LRU, POLICY_VOLATILE_LFU, POLICY_VOLATILE_RANDOM, POLICY_VOLATILE_TTL,
    POLICY_ALLKEYS_LRU, POLICY_ALLKEYS_LFU, POLICY_ALLKEYS_RANDOM, POLICY_NOEVICTION,
};
/* How a value is freed. */
enum ks_del {
    KS_DEL_SYNC, /* at once */
    KS_DEL_LAZY, /* between commands, unless it is tiny */
    KS_DEL_AUTO, /* at once as long as that takes only a fraction of a millisecond, and otherwise between commands */
};
/* If there are any, only keys of these databases are evicted. */
enum { CACHE_DBS_MAX = 256 };
struct cache_dbs {
    int n, numbers[CACHE_DBS_MAX]; /* ascending; some may exceed the number of databases */
    unsigned version;              /* increases with each change */
};
struct ks_config {
    uint64_t maxmemory;      /* bytes, 0 = no limit */
    int maxmemory_percent;   /* if not 0, maxmemory was derived from this share of the available memory */
    int maxmemory_policy;    /* enum maxmemory_policy */
    int maxmemory_samples;
    int maxmemory_eviction_tenacity;
    int lfu_log_factor, lfu_decay_time;
    enum ks_del lazyfree_lazy_eviction, lazyfree_lazy_expire, lazyfree_lazy_server_del;
    enum ks_del lazyfree_lazy_user_del, lazyfree_lazy_user_flush;
    int active_expire_effort; /* 1..10 */
    unsigned notify_flags;    /* enum notify_class */
    struct cache_dbs cache_dbs;
};

/* The policy that chooses the keys to evict. Cache databases are evicted with noeviction too. */
static inline enum maxmemory_policy ks_eviction_policy(const struct ks_config *c)
{
    return c->maxmemory_policy == POLICY_NOEVICTION && c->cache_dbs.n ? POLICY_ALLKEYS_LRU : c->maxmemory_policy;
}

/* ---- what the keyspace tells the node ---- */
struct ks_hooks {
    void *ctx;
    /* A key was removed by the keyspace itself: expired (lazily or actively) or evicted. Called before the removal's
     * event is notified; the node propagates DEL/UNLINK. `key` is borrowed. */
    void (*removed)(void *ctx, struct db *, struct bytes key, enum notify_class why);
    /* An event that passed notify_flags. The node publishes __keyspace@N__ / __keyevent@N__. */
    void (*notify)(void *ctx, int db, enum notify_class, const char *event, struct bytes key);
    /* A key was changed or removed (watch, client tracking). key.p NULL: the whole db is flushed, or
     * swapped: both databases hear before (KS_SWAPPING) and after (KS_SWAPPED). */
    void (*touched)(void *ctx, struct db *, struct bytes key);
    /* Somebody emptied a database on purpose, or all of them (KS_ALL): so many keys went (ks_flushed). */
    void (*flushed)(void *ctx, int db, uint64_t keys);
    /* The collection of a key that expired or was evicted has been freed, at once: the clock from before to after.
     * Both or neither. */
    usec_t (*clock_us)(void);
    void (*freed)(void *ctx, enum notify_class why, usec_t us);
    /* Fields of a hash are about to be removed since they expired: the node propagates HDEL. All borrowed. */
    void (*fields_removed)(void *ctx, struct db *, struct bytes key, const struct bytes *fields, unsigned n);
};

#define KS_SWAPPED ((struct bytes){ NULL, 1 })
#define KS_FLUSHED_TOO ((struct bytes){ NULL, 2 }) /* flushed in one go with database 0 */
#define KS_SWAPPING ((struct bytes){ NULL, 3 })

struct ks_stats {
    uint64_t hits, misses;
    uint64_t expired, expired_stale_perc_x100, expired_time_cap_reached, expire_cycle_cpu_us;
    uint64_t expired_fields; /* of hashes */
    uint64_t evicted;
    uint64_t lazyfreed;
    uint64_t defrag_hits, defrag_misses;         /* allocations that moved, and that stayed */
    uint64_t defrag_key_hits, defrag_key_misses; /* the same for keys */
    uint64_t dirty;        /* changes since start, for rdb_changes_since_last_save and effects */
    uint64_t dirty_hidden; /* those in hidden slots, since a snapshot began or a slot became visible */
};

struct keyspace *ks_new(int databases, const struct ks_config *borrowed, const struct ks_hooks *copied);
void ks_free(struct keyspace *);
/* An empty one of the same shape, which tells nobody anything: to be filled beside. */
struct keyspace *ks_new_beside(const struct keyspace *);
/* Keeps the keys of all databases by hash slot from now on (cluster mode). Only before the first key. */
void ks_keep_by_slot(struct keyspace *);
bool ks_by_slot(const struct keyspace *);
bool ks_is_single(const struct keyspace *); /* by slot and without a second database: a cluster as Redis has it */
struct db *ks_db(struct keyspace *, int id);  /* 0 <= id < databases, asserted */
int ks_databases(const struct keyspace *);
/* Returns the next database after `previous` (NULL to start) that may hold keys or memory, or NULL at the end. It skips
 * databases that have never been used, 64 at a time. */
struct db *ks_next_used(struct keyspace *, const struct db *previous);
struct ks_stats *ks_stats(struct keyspace *);
void ks_reset_stats(struct keyspace *); /* CONFIG RESETSTAT, including the counters of databases and slots */
struct ks_config const *ks_config(const struct keyspace *);
struct keyspace *db_keyspace(struct db *);
int db_id(const struct db *);
/* The sum of MEMORY USAGE over its keys, in constant time. The part of collections follows changes with a delay. */
uint64_t db_memory(const struct db *);
uint64_t db_evicted(const struct db *); /* keys */

/* The time that expiry and LRU use, ms since 1970; frozen during a command. Set by dispatch before each command. */
void ks_set_now(struct keyspace *, msec_t now);
msec_t ks_now(const struct keyspace *);
/* Replica mode: expired keys are hidden, not removed (the master's DEL removes them). Default off. */
void ks_set_expire_passive(struct keyspace *, bool);
void ks_set_paused(struct keyspace *, bool); /* the same, while writes are paused: nothing changes then */
/* While a master's stream is applied: expired keys are as good as others (its DEL will come). Default off. */
void ks_set_expire_blind(struct keyspace *, bool);
/* Strong mode: nothing is hidden. A lookup deletes an expired key or field, or shows it if this node may not delete it.
 * A caller that skips an entry because of ks_is_expired must then look it up. Default off. */
void ks_set_expire_by_deletion(struct keyspace *, bool);
bool ks_expires_by_deletion(const struct keyspace *);
/* Returns true if the key or one of its fields was due before `time`, and the master's deletion or renewal may still be
 * on its way. That is the case for times from ks_set_undecided_from on. */
bool ks_awaits_deletion(struct db *, struct bytes key, msec_t time);
bool ks_awaits_any_deletion(struct keyspace *, msec_t time); /* the same for all keys; it may err toward true */
void ks_set_undecided_from(struct keyspace *, msec_t);
/* Clients write here all the same: keys that they give an expiry do expire (own.c). Default off. */
void ks_set_expire_own(struct keyspace *, bool);
void ks_forget_own(struct keyspace *);              /* those keys are like all others from now on */
uint64_t ks_own_keys(struct keyspace *);
void ks_set_active_expire(struct keyspace *, bool); /* DEBUG SET-ACTIVE-EXPIRE */

/* Whether lookups note when and how often a key was used: off for CLIENT NO-TOUCH. Default on. */
void ks_set_touch(struct keyspace *, bool);
/* While a child shares our pages, every page that is written to is copied: no access is noted, nothing is tidied.
 * Calls are counted: pass true when a child starts and false when it has ended. */
void ks_set_shared(struct keyspace *, bool);
bool ks_is_shared(const struct keyspace *);

/* ---- entries ---- */
struct bytes entry_key(const struct entry *);
enum value_type entry_type(const struct entry *);
enum value_encoding entry_encoding(const struct entry *);
msec_t entry_expire(const struct entry *); /* NO_EXPIRE, or ms since 1970 */
/* A string's bytes. Integers are printed into `scratch`, else borrowed from the entry or its blob. */
struct bytes entry_string(const struct entry *, char scratch[static 24]);
size_t entry_string_len(const struct entry *);
bool entry_string_i64(const struct entry *, int64_t *ret_v); /* ENC_INT, or text that is a strict integer */
struct blob *entry_blob(const struct entry *);               /* NULL when the string is not in a blob; borrowed */
void *entry_object(const struct entry *);                    /* collections */
struct value_ref entry_collection(const struct entry *);     /* the same with its encoding */
void entry_set_collection(struct entry *, struct value_ref); /* writes what differs, frees nothing */
void entry_set_encoding(struct entry *, enum value_encoding);
void entry_touch(struct keyspace *, struct entry *); /* one more access than the lookup */
uint64_t entry_idle_ms(const struct keyspace *, const struct entry *);
uint8_t entry_freq(const struct keyspace *, const struct entry *); /* LFU counter, decayed */
void entry_set_idle(const struct keyspace *, struct entry *, uint64_t idle_s);
void entry_set_freq(const struct keyspace *, struct entry *, uint8_t freq);
uint32_t entry_lru_bits(const struct entry *); /* 24 bits, DEBUG OBJECT */
size_t entry_memory(const struct entry *, uint64_t samples); /* MEMORY USAGE: entry, value, share of the table */

/* ---- lookup ---- */
enum ks_lookup_flags {
    KS_NO_TOUCH = 1,
    KS_NO_STATS = 2,
    KS_NO_NOTIFY = 4,
    KS_EXPIRED_TOO = 8, /* finds a key whose time has passed too, and leaves it */
    KS_ASIDE = 15,      /* a look that leaves no trace */
};
struct entry *ks_read(struct db *, struct bytes key);  /* counts hit/miss, touches LRU/LFU, notifies a miss */
struct entry *ks_write(struct db *, struct bytes key); /* touches, no hit/miss */
struct entry *ks_find(struct db *, struct bytes key, unsigned flags); /* the same, chosen by ks_lookup_flags */
bool ks_exists(struct db *, struct bytes key);
/* Prefetching for the keys of one command: first the bucket, then the entry. These never fault and change nothing.
 * prefetch.h does it for a batch of requests. */
uint64_t ks_hash(const struct db *, struct bytes key); /* kept by slot: ks_hash_slot of it is the key's */
void ks_prefetch_bucket(const struct db *, uint64_t hash);
void ks_prefetch_entry(const struct db *, uint64_t hash);

/* ---- strings ---- */
enum ks_set_flags {
    KS_KEEP_TTL = 1, /* keep the expiry of a key that is there */
    KS_RAW = 2,      /* encoding raw/embstr by the call, no integer detection (APPEND, SETRANGE results) */
    KS_NO_INT = 4,   /* embstr or raw by length, but not int (INCRBYFLOAT's result) */
};
/* Sets key to a string, whatever it held. expire: NO_EXPIRE or ms. Overwrites in place when the size class allows.
 * Picks int / embstr / raw as Redis does for SET. Large values are copied into a blob. */
struct entry *ks_set_string(struct db *, struct bytes key, struct bytes value, unsigned flags, msec_t expire);
struct entry *ks_set_blob(struct db *, struct bytes key, struct blob *take, unsigned flags, msec_t expire);
struct entry *ks_set_i64(struct db *, struct bytes key, int64_t v, unsigned flags, msec_t expire);
/* For changes in place: makes the string raw and at least `n` bytes long, zero-filled,
 * (keeps expiry), with room to grow; *ret_p is writable for n bytes. NULL: memory for it is not to be had. */
struct entry *ks_string_extend(struct db *, struct bytes key, size_t n, char **ret_p);
/* The same for SETBIT and BITFIELD, which must announce each write with blob_will_write(entry_blob(e), ...). */
struct entry *ks_string_extend_sparse(struct db *, struct bytes key, size_t n, char **ret_p);
/* The same for APPEND and SETRANGE, which copy `part` to `offset`. */
struct entry *ks_string_write(struct db *, struct bytes key, size_t offset, struct bytes part);

/* ---- JSON documents, whose normalized text (server/types/doc.h) is stored like a string and read with entry_string */
struct entry *ks_set_json(struct db *, struct bytes key, struct bytes text, unsigned flags, msec_t expire);
uint64_t ks_json_keys(struct keyspace *); /* in all databases */

/* ---- any value ---- */
/* Adds a collection under a key that is not there (asserted). Takes the object. */
struct entry *ks_add_object(struct db *, struct bytes key, enum value_type, enum value_encoding, void *take);
/* Replaces whatever is there (STORE forms); expiry is dropped unless KS_KEEP_TTL. */
struct entry *ks_replace_object(struct db *, struct bytes key, enum value_type, enum value_encoding, void *take,
                                unsigned flags);
bool ks_delete(struct db *, struct bytes key, enum ks_del); /* true when it was there (and not expired) */
/* Also a key whose time has passed, without the event of its expiry. True when it was there. */
bool ks_remove(struct db *, struct bytes key, enum ks_del);
/* Frees a collection that belongs to no key, in the same way as the value of a deleted key. */
void ks_discard(struct keyspace *, enum value_type, struct value_ref take, enum ks_del);
/* Renames within a db or moves to another; the destination must not exist (delete it first). Keeps expiry and LRU. */
struct entry *ks_move(struct db *from, struct bytes key, struct db *to, struct bytes to_key);
struct entry *ks_copy(struct db *from, struct bytes key, struct db *to, struct bytes to_key);
/* NO_EXPIRE persists; returns the entry (may have moved). */
struct entry *ks_set_expire(struct db *, struct entry *, msec_t at);
bool ks_is_expired(const struct keyspace *, const struct entry *);

/* ---- fields of hashes that expire (server/types/hash.h) ----
 * Active expiry removes them as it removes keys, with HDEL and the event "hexpired", and "del" with the last. */
/* Fields of the hash were given times, `at` is the earliest of these: to be said after entry_set_collection, and after
 * ks_add_object of a hash that has times (not after ks_make_object). Returns the entry (may have moved). */
struct entry *ks_fields_timed(struct db *, struct entry *, msec_t at);
/* A hash with times is about to be written, which may take its last one. That is found out when another one is written,
 * or when somebody asks for ks_timed_hashes. */
void ks_fields_written(struct db *, struct bytes key);
/* Removes all fields that are due, where this node expires keys. NULL: the key went with its last one. */
struct entry *ks_expire_fields(struct db *, struct entry *);
/* Expired fields that the caller removes itself, right after this: tells the node, and counts them. */
void ks_fields_expired(struct db *, struct bytes key, const struct bytes *fields, unsigned n);
/* Whether this node removes what has expired, or only hides it. */
bool ks_expires(const struct keyspace *);
bool entry_is_plain_hash(const struct entry *); /* a hash, and none of its fields ever had a time */

/* ---- many keys at once (loading) ----
 * An entry is made, its place is fetched (ks_prefetch_*), others are made, then it is put in. */
struct entry *ks_make_string(const struct db *, struct bytes key, struct bytes value, msec_t expire);
struct entry *ks_make_blob(const struct db *, struct bytes key, struct blob *take, msec_t expire);
struct entry *ks_make_json(const struct db *, struct bytes key, struct blob *take, msec_t expire);
struct entry *ks_make_object(const struct db *, struct bytes key, enum value_type, enum value_encoding, void *take,
                             msec_t expire);
/* False: there is a key of this name, expired or not; the entry is still the caller's. */
bool ks_put_made(struct db *, uint64_t hash, struct entry *take);
void ks_drop_made(struct db *, struct entry *take); /* instead of putting it in */

/* ---- hashes that are known ---- */
/* The hash of one key, which verbs given this very key (the same bytes in the same place) need not find out again: of
 * all databases alike. Whoever sets it sees to it that the bytes stay as they are while it is set. */
struct ks_known {
    struct bytes key;
    uint64_t hash;
    const struct entry *counted; /* the access to it that LFU has counted: to overwrite it is not another one */
    table_hint hint;             /* from ks_prefetch_batch */
};
#define KS_KNOWN_NONE ((struct ks_known){ { NULL, SIZE_MAX }, 0, NULL, TABLE_NO_HINT })
struct ks_known *ks_known(struct keyspace *);

/* ---- announcing ---- */
void ks_changed(struct db *, struct bytes key, enum notify_class, const char *event); /* touched + notify + dirty++ */
void ks_count_changes(struct keyspace *, struct bytes key, uint64_t n);
void ks_notify(struct db *, struct bytes key, enum notify_class, const char *event);  /* event only */
void ks_touched(struct db *, struct bytes key);                                       /* watch/tracking only */

/* ---- whole databases ---- */
uint64_t db_size(const struct db *);
uint64_t db_volatile(const struct db *);      /* keys with an expiry */
uint64_t ks_keys(const struct keyspace *);    /* of all databases; the same for the next two */
uint64_t ks_volatile(const struct keyspace *);
uint64_t ks_timed_hashes(struct keyspace *);  /* hashes some of whose fields have a time */
msec_t db_avg_ttl(const struct db *);
uint64_t db_table_slots(const struct db *);   /* places in the table (DEBUG HTSTATS, INFO) */
size_t db_table_bytes(const struct db *);     /* overhead of the table, or of all slots' tables */
size_t db_slot_bytes(const struct db *);      /* overhead of keeping keys by slot; 0: they are not */
void ks_flush_db(struct db *, enum ks_del);
void ks_flush_all(struct keyspace *, enum ks_del); /* one flush for who is told (tracking) */
enum { KS_ALL = -1 };
void ks_flushed(struct keyspace *, int db, uint64_t keys); /* by FLUSHDB, or KS_ALL by FLUSHALL: tells the node */
void ks_swap(struct keyspace *, int a, int b);
/* The data of `from`, which has as many databases, take the place of the data of `ks` at once, which are freed
 * lazily. */
void ks_replace_all(struct keyspace *, struct keyspace *from);
/* The end of a keyspace without waiting for it: `heir` frees the data lazily. */
void ks_dissolve(struct keyspace *take, struct keyspace *heir);
struct entry *db_random(struct db *);         /* not expired if one such is found; NULL when empty */
void db_reserve(struct db *, uint64_t keys);  /* presizes the table (bulk loading) */

/* Cursor walk, stable under growth and shrinking: every key that is there from begin to end is seen at least once.
 * Calls `visit` for each entry of at least one bucket; `visit` must not add or remove. Returns the next cursor, 0 =
 * done. */
uint64_t db_scan(struct db *, uint64_t cursor, void (*visit)(void *ctx, struct entry *), void *ctx);

/* ---- by hash slot: only after ks_keep_by_slot. ks_: of all databases ---- */
/* What was done with the keys of a slot. Counted by the node; outlives the slot's keys. */
struct ks_slot_stats {
    uint64_t reads, writes; /* commands */
    uint64_t bytes_in, bytes_out, cpu_ns;
};
static inline unsigned ks_hash_slot(uint64_t hash)
{
    return (unsigned)(hash >> 50);
}
uint64_t db_slot_size(const struct db *, unsigned slot);
uint64_t ks_slot_size(const struct keyspace *, unsigned slot);
uint64_t ks_slot_memory(const struct keyspace *, unsigned slot); /* keys, values, tables: bytes */
struct ks_slot_stats ks_slot_stats(const struct keyspace *, unsigned slot);
/* One command: what it does (enum ks_use), the time it took, its bytes and those of its reply. */
enum ks_use { KS_USE_WRITE = 1, KS_USE_READ = 2 };
void ks_slot_count(struct keyspace *, unsigned slot, unsigned use, uint64_t cpu_ns, uint64_t bytes_in,
                   uint64_t bytes_out);
void ks_slot_reset_stats(struct keyspace *, unsigned slot);
/* As db_scan, of one slot. */
uint64_t db_scan_slot(struct db *, unsigned slot, uint64_t cursor, void (*visit)(void *ctx, struct entry *), void *ctx);
/* The position of a key in the walk of its slot: db_scan_slot has passed it once the cursor is greater. */
uint64_t db_slot_position(const struct db *, struct bytes key);
/* Removes all keys of a slot: hooks and "del" events for each, then the memory lazily. Returns how many. */
uint64_t db_drop_slot(struct db *, unsigned slot);
uint64_t ks_drop_slot(struct keyspace *, unsigned slot);

/* ---- hidden slots: keys that are being imported, or deleted after a migration ----
 * They do not expire, are not evicted, cause no notifications and are not returned by db_random. */
void ks_hide_slots(struct keyspace *, const uint8_t *slots); /* a bitmap of all hidden slots; it is copied */
bool ks_key_is_hidden(const struct keyspace *, struct bytes key);
/* Like db_size, db_volatile and db_scan, without hidden slots. db_visible_volatile is an upper bound. */
uint64_t db_visible_size(const struct db *);
uint64_t db_visible_volatile(const struct db *);
uint64_t db_scan_visible(struct db *, uint64_t cursor, void (*visit)(void *ctx, struct entry *), void *ctx);
/* db_scan_visible, with the same cursors, as if all other slots were empty. Requires ks_by_slot. */
uint64_t db_scan_visible_slot(struct db *, unsigned slot, uint64_t cursor, void (*visit)(void *ctx, struct entry *),
                              void *ctx);

/* ---- background work, bounded by time ---- */
/* When the first key of all databases may be removed, or should have been (ms); INT64_MAX none. */
msec_t ks_first_due(struct keyspace *);
/* Removes expired keys that are due; returns the time (ms) at which the next one may be due (INT64_MAX none).
 * Spends at most about budget_us; if there is more to do it returns now. `clock_us` reads a clock (monotonic us). */
msec_t ks_expire_cycle(struct keyspace *, usec_t (*clock_us)(void), usec_t budget_us);
msec_t ks_expire_due_at(struct keyspace *); /* when ks_expire_cycle has work; INT64_MAX for never */
/* Frees memory until mem_used() minus `not_counted` is below maxmemory, by the policy. What the hooks take meanwhile
 * does not count: the amount to free does not grow by evicting. */
enum evict_result { EVICT_OK, EVICT_RUNNING, EVICT_FAIL };
enum evict_result ks_evict(struct keyspace *, size_t not_counted, usec_t (*clock_us)(void));
/* The same, but with the default maxmemory-eviction-tenacity, it takes no longer than about `slice_us`. */
enum evict_result ks_evict_within(struct keyspace *, size_t not_counted, usec_t (*clock_us)(void), usec_t slice_us);
/* Call it when an eviction that returned EVICT_RUNNING is not continued. Otherwise the next one would remove all growth
 * since then in a single slice. */
void ks_evict_stop(struct keyspace *);
/* The growth in bytes that is too small to matter, such as the buffer of a reply. It does not make a slice longer. */
size_t ks_evict_tolerance(const struct keyspace *);
bool ks_can_evict(const struct keyspace *);  /* The policy and cache-databases leave some key to evict. */
uint64_t ks_cache_bytes(struct keyspace *);  /* db_memory of the cache databases */
bool ks_over_limit(const struct keyspace *, size_t not_counted);
int64_t ks_hook_bytes(const struct keyspace *); /* memory that the hooks of all expired and evicted keys took */
/* Moves keys and values out of sparse memory (common/memory/relocate.h) for about budget_us. Returns true after a round
 * over all databases. All pointers to entries and into values become invalid. */
bool ks_defrag_step(struct keyspace *, usec_t (*clock_us)(void), usec_t budget_us);
void ks_defrag_rewind(struct keyspace *); /* the next step starts a new round */
/* Empties a table whose items are single blocks from mem_alloc, and frees them as `how` specifies. */
struct table;
void ks_discard_table(struct keyspace *, struct table *, enum ks_del how);
/* Lazy free: does about budget_us of freeing; true while there is more. */
bool ks_lazyfree_step(struct keyspace *, usec_t (*clock_us)(void), usec_t budget_us);
bool ks_has_garbage(const struct keyspace *); /* ks_lazyfree_step has work */
/* Much more has been allocated since the last ks_lazyfree_step than has been freed. */
bool ks_lazyfree_is_behind(const struct keyspace *);
uint64_t ks_lazyfree_pending(const struct keyspace *);
/* Incremental housekeeping (table shrinking, empty slabs): call from cron. */
void ks_housekeep(struct keyspace *, usec_t (*clock_us)(void), usec_t budget_us);
