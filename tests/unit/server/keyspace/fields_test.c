/* Hash field expiry in the keyspace: fields are deleted on time, whatever happens to the key meanwhile. */
#include <criterion/criterion.h>
#include <stdio.h>

#include "common/memory/alloc.h"
#include "common/clock.h"
#include "common/keyslot.h"
#include "server/keyspace/inner.h"
#include "server/types/hash.h"

#define START ((msec_t)1700000000000)

static const struct types_limits limits = { .hash_max_listpack_entries = 8, .hash_max_listpack_value = 64 };
static struct ks_config config;
static struct keyspace *ks;
static struct db *db;
static char told[1024];
static uint64_t gone_n;

static void on_event(void *ctx, int id, enum notify_class class, const char *event, struct bytes key)
{
    (void)ctx;
    (void)class;
    size_t n = strlen(told);
    snprintf(told + n, sizeof told - n, "%s:%d:%.*s ", event, id, (int)key.n, key.p);
}

static void on_fields_removed(void *ctx, struct db *in, struct bytes key, const struct bytes *fields, unsigned n)
{
    (void)ctx;
    gone_n += n;
    for (unsigned i = 0; i < n; i++) {
        size_t at = strlen(told);
        snprintf(told + at, sizeof told - at, "HDEL:%d:%.*s:%.*s ", db_id(in), (int)key.n, key.p, (int)fields[i].n,
                 fields[i].p);
    }
}

static void setup(void)
{
    struct ks_hooks hooks = { .notify = on_event, .fields_removed = on_fields_removed };
    config = (struct ks_config){ .maxmemory_samples = 5, .maxmemory_eviction_tenacity = 100 };
    ks = ks_new(4, &config, &hooks);
#ifdef BY_SLOT
    ks_keep_by_slot(ks);
#endif
    db = ks_db(ks, 0);
    ks_set_now(ks, START);
}

static void teardown(void)
{
    ks_free(ks);
}

TestSuite(fields, .init = setup, .fini = teardown);

static void put(struct db *in, struct bytes key, const char *field, msec_t at)
{
    struct entry *e = ks_write(in, key);
    if (!e) {
        struct value_ref new = hash_new();
        e = ks_add_object(in, key, TYPE_HASH, new.enc, new.object);
    }
    struct value_ref h = entry_collection(e);
    if (hash_has_times(h))
        ks_fields_written(in, key);
    hash_put(&h, bytes_of_str(field), BYTES("v"), NULL, at, &limits);
    entry_set_collection(e, h);
    if (at != HASH_NO_TIME)
        ks_fields_timed(in, e, at);
}

static msec_t cycle(msec_t now)
{
    ks_set_now(ks, now);
    return ks_expire_cycle(ks, clock_monotonic_us, 1000000);
}

Test(fields, go_when_they_are_due_and_the_key_with_the_last)
{
    config.notify_flags = NOTIFY_ALL;
    put(db, BYTES("h"), "a", START + 10);
    put(db, BYTES("h"), "b", START + 20);
    cr_expect_eq(cycle(START), START + 11, "wants to run when the first is due");
    cr_expect_eq(cycle(START + 11), START + 21);
    cr_expect_str_eq(told, "HDEL:0:h:a hexpired:0:h ");
    cr_expect_eq(hash_count(entry_collection(ks_read(db, BYTES("h")))), 1);
    told[0] = '\0';
    cr_expect_eq(cycle(START + 21), INT64_MAX);
    cr_expect_str_eq(told, "HDEL:0:h:b hexpired:0:h del:0:h ");
    cr_expect_eq(db_size(db) + ks_timed_hashes(ks), 0);
    cr_expect_eq(ks_stats(ks)->expired_fields, 2);
    cr_expect_eq(ks_stats(ks)->expired, 0);
}

static uint64_t last_look, most_between;

/* A clock that is read: 1 us passes, and the fields that went since the last look are counted. */
static usec_t counting_clock(void)
{
    static usec_t now;
    uint64_t gone = ks_stats(ks)->expired_fields;
    most_between = gone - last_look > most_between ? gone - last_look : most_between;
    last_look = gone;
    return ++now;
}

static void put_many(int hashes, int fields)
{
    for (int i = 0; i < hashes * fields; i++) {
        char key[16], field[16];
        size_t n = (size_t)snprintf(key, sizeof key, "h%d", i / fields);
        snprintf(field, sizeof field, "f%d", i % fields);
        put(db, bytes_of(key, n), field, START + 1);
    }
}

Test(fields, that_are_due_at_once_go_in_steps_between_which_the_clock_is_read)
{
    enum { HASHES = 500, STEPS = 8, FIELDS_MAX = 128 + 63 }; /* the last hash may give 63 more */
    static const int shapes[] = { 1, 10, 100, 300 }; /* fields of a hash: as listpacks and as tables */
    for (size_t i = 0; i < sizeof shapes / sizeof *shapes; i++) {
        put_many(HASHES, shapes[i]);
        last_look = ks_stats(ks)->expired_fields;
        most_between = 0;
        ks_set_now(ks, START + 2);
        int turns = 0;
        for (; ks_expire_cycle(ks, counting_clock, STEPS) <= START + 2; turns++)
            told[0] = '\0';
        cr_expect_leq(most_between, FIELDS_MAX);
        cr_expect_geq(turns, HASHES * shapes[i] / FIELDS_MAX / STEPS);
        cr_expect_eq(db_size(db), 0);
        ks_set_now(ks, START);
    }
}

Test(fields, a_replica_hides_them_and_waits)
{
    ks_set_expire_passive(ks, true);
    put(db, BYTES("h"), "a", START + 10);
    cr_expect_eq(cycle(START + 11), INT64_MAX);
    struct value_ref h = entry_collection(ks_read(db, BYTES("h")));
    struct element v;
    cr_expect_not(hash_get(h, BYTES("a"), &v));
    cr_expect_eq(hash_count(h), 1);
    ks_set_expire_blind(ks, true); /* the master's stream */
    cr_expect(hash_get(h, BYTES("a"), &v));
    ks_set_expire_blind(ks, false);
    ks_set_expire_passive(ks, false); /* promoted: it takes over */
    cr_expect_eq(cycle(START + 12), INT64_MAX);
    cr_expect_eq(db_size(db), 0);
}

Test(fields, the_expiry_of_the_key_is_another_one)
{
    put(db, BYTES("h"), "a", START + 10);
    struct entry *e = ks_write(db, BYTES("h"));
    cr_expect_eq(entry_expire(e), NO_EXPIRE);
    cr_expect_eq(db_volatile(db), 0);
    e = ks_set_expire(db, e, START + 1000);
    cr_expect_eq(entry_expire(e), START + 1000);
    cr_expect_eq(db_volatile(db), 1);
    cr_expect_eq(db_avg_ttl(db), 1000);
    e = ks_set_expire(db, e, NO_EXPIRE);
    cr_expect_eq(entry_expire(e), NO_EXPIRE);
    cr_expect_eq(db_volatile(db), 0);
    cr_expect_eq(ks_timed_hashes(ks), 1);
    cycle(START + 11);
    cr_expect_eq(db_size(db), 0);
    put(db, BYTES("h"), "a", START + 100);
    ks_set_expire(db, ks_write(db, BYTES("h")), START + 50);
    cycle(START + 51);
    cr_expect_eq(db_size(db), 0);
    cr_expect_eq(ks_stats(ks)->expired, 1);
}

/* ---- anything may happen to keys ---- */

struct counts {
    uint64_t timed, volatiles, overdue;
};

static void count_entry(void *ctx, struct entry *e)
{
    struct counts *c = ctx;
    bool timed = false;
    c->volatiles += entry_expire(e) != NO_EXPIRE;
    if (entry_type(e) != TYPE_HASH)
        return;
    struct hash_walk w;
    struct element field, value;
    hash_walk_begin(&w, entry_collection(e));
    for (msec_t at; hash_walk_next_time(&w, &field, &value, &at); timed |= at != HASH_NO_TIME)
        c->overdue += at != HASH_NO_TIME && at < ks_now(ks);
    c->timed += timed;
}

static void check_db(struct db *in)
{
    struct counts c = { 0 };
    uint64_t cursor = 0;
    do
        cursor = db_scan(in, cursor, count_entry, &c);
    while (cursor);
    cr_assert_eq(c.overdue, 0);
    fields_settle(ks);
    cr_assert_eq(c.timed, in->sums.timed_n);
    cr_assert_eq(c.volatiles, db_volatile(in));
}

static void random_step(struct prng *r)
{
    char name[16], other[16], field[16];
    struct bytes key = bytes_of(name, (size_t)snprintf(name, sizeof name, "k%d", (int)prng_below(r, 300)));
    struct bytes to = bytes_of(other, (size_t)snprintf(other, sizeof other, "k%d", (int)prng_below(r, 300)));
    struct db *in = ks_db(ks, (int)prng_below(r, 2)), *out = ks_db(ks, (int)prng_below(r, 2));
    snprintf(field, sizeof field, "f%d", (int)prng_below(r, 12));
    msec_t at = ks_now(ks) + 1 + (msec_t)prng_below(r, 400);
    struct entry *e = ks_write(in, key);
    bool hash = e && entry_type(e) == TYPE_HASH;
    switch (prng_below(r, 10)) {
    case 0:
        ks_set_string(in, key, BYTES("text"), prng_below(r, 2) ? KS_KEEP_TTL : 0, NO_EXPIRE);
        break;
    case 1:
        ks_delete(in, key, KS_DEL_SYNC);
        break;
    case 2:
        if (e)
            ks_set_expire(in, e, prng_below(r, 2) ? at : NO_EXPIRE);
        break;
    case 3:
    case 4:
        if (!e || (in == out && bytes_eq(key, to)))
            break;
        ks_delete(out, to, KS_DEL_LAZY);
        if (prng_below(r, 2))
            ks_move(in, key, out, to);
        else
            ks_copy(in, key, out, to);
        break;
    default:
        if (!e || hash)
            put(in, key, field, prng_below(r, 4) ? at : HASH_NO_TIME);
    }
}

Test(fields, none_is_forgotten_whatever_happens_to_the_key)
{
    struct prng r;
    prng_init(&r, 7);
    for (int i = 0; i < 30000; i++) {
        random_step(&r);
        if (i % 100)
            continue;
        cycle(ks_now(ks) + (msec_t)prng_below(&r, 30));
        check_db(ks_db(ks, 0));
        check_db(ks_db(ks, 1));
        cr_assert_eq(ks_keys(ks), db_size(ks_db(ks, 0)) + db_size(ks_db(ks, 1)));
        cr_assert_eq(ks_volatile(ks), db_volatile(ks_db(ks, 0)) + db_volatile(ks_db(ks, 1)));
        cr_assert_eq(ks_timed_hashes(ks), ks_db(ks, 0)->sums.timed_n + ks_db(ks, 1)->sums.timed_n);
        if (i % 1000 == 0)
            ks_swap(ks, 0, 1);
        if (i % 5000 == 0)
            while (!ks_defrag_step(ks, clock_monotonic_us, 1000000))
                ;
    }
    cr_expect_gt(gone_n, 1000);
    cycle(ks_now(ks) + 1000);
    check_db(ks_db(ks, 0));
    ks_flush_all(ks, KS_DEL_LAZY);
    cr_expect_eq(ks_timed_hashes(ks), 0);
}

Test(fields, a_time_makes_no_key_a_candidate_for_eviction_by_expiry)
{
    static const int policies[] = { POLICY_VOLATILE_LRU, POLICY_VOLATILE_RANDOM, POLICY_VOLATILE_TTL };
    for (int i = 0; i < 2000; i++) {
        char name[16];
        put(db, bytes_of(name, (size_t)snprintf(name, sizeof name, "h%d", i)), "f", START + 1000);
    }
    for (int i = 0; i < 3; i++) {
        config.maxmemory = 0;
        ks_set_string(db, BYTES("volatile"), BYTES("v"), 0, START + 5000);
        config.maxmemory_policy = policies[i];
        config.maxmemory = 1;
        cr_expect_eq(ks_evict(ks, 0, clock_monotonic_us), EVICT_FAIL);
        cr_expect_eq(db_size(db), 2000, "policy %d", policies[i]);
        cr_expect_eq(db_volatile(db), 0);
    }
}

static usec_t slow_clock(void)
{
    static usec_t us;
    return us += 300;
}

Test(fields, the_scan_for_a_volatile_key_among_hashes_is_spread_over_slices)
{
    enum { HASHES = 50000, ROUNDS = 10, HASHES_PER_SLICE_MAX = 2500 };
    char name[16];
    for (int i = 0; i < HASHES; i++)
        put(db, bytes_of(name, (size_t)sprintf(name, "h%d", i)), "f", START + 1000);
    config.maxmemory_policy = POLICY_VOLATILE_RANDOM;
    config.maxmemory_eviction_tenacity = 10;
    config.maxmemory = 1;
    int slices = 0;
    for (int i = 0; i < ROUNDS; i++) {
        ks_set_string(db, bytes_of(name, (size_t)sprintf(name, "v%d", i)), BYTES("v"), 0, START + 5000);
        while (ks_evict(ks, 0, slow_clock) == EVICT_RUNNING)
            slices++;
        cr_assert_eq(db_size(db), HASHES);
    }
    cr_expect_geq(slices, HASHES / HASHES_PER_SLICE_MAX);
}

#ifdef BY_SLOT
Test(fields, eviction_by_expiry_finds_a_key_among_timed_hashes_and_hidden_keys)
{
    static const int policies[] = { POLICY_VOLATILE_LRU, POLICY_VOLATILE_RANDOM, POLICY_VOLATILE_TTL };
    enum { HASHES = 50, HIDDEN = 20000, VOLATILE = 5 };
    char name[16];
    uint8_t hidden[KEY_SLOTS / 8] = { 0 };
    unsigned slot = key_slot(BYTES("{b}"));
    hidden[slot / 8] = (uint8_t)(1 << slot % 8);
    for (int i = 0; i < HASHES; i++)
        put(db, bytes_of(name, (size_t)sprintf(name, "{a}h%d", i)), "f", START + 1000);
    for (int i = 0; i < HIDDEN; i++)
        ks_set_string(db, bytes_of(name, (size_t)sprintf(name, "{b}%d", i)), BYTES("v"), 0, START + 5000);
    ks_hide_slots(ks, hidden);
    config.maxmemory = 1;
    for (size_t p = 0; p < sizeof policies / sizeof *policies; p++) {
        for (int i = 0; i < VOLATILE; i++)
            ks_set_string(db, bytes_of(name, (size_t)sprintf(name, "{a}%d", i)), BYTES("v"), 0, START + 5000);
        config.maxmemory_policy = policies[p];
        cr_expect_eq(ks_evict(ks, 0, clock_monotonic_us), EVICT_FAIL);
        cr_expect_eq(db_visible_size(db), HASHES, "policy %d", policies[p]);
    }
}
#endif
