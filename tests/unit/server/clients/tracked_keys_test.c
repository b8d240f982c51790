#include "server/clients/tracked_keys.h"

#include <criterion/criterion.h>

#include "common/memory/alloc.h"
#include "common/prng.h"
#include "common/work.h"

enum { KEYS = 300, READERS = 12 };

static struct tracked_keys t;
static struct key_reader *readers[READERS];
static bool has_read[READERS][KEYS];

/* The table never looks into an owner, so its row of the model can stand for it. */
static struct key_reader *new_reader(int i)
{
    memset(has_read[i], 0, sizeof has_read[i]);
    return key_reader_new(has_read[i]);
}

static void notified(void *ctx, void *owner, struct bytes key)
{
    int k = *(int *)ctx;
    bool *row = owner;
    if (!row[k] || !bytes_eq(key, bytes_of(&k, sizeof k)))
        cr_assert_fail("a client was notified of a key that it does not track");
    row[k] = false;
}

static void change(int k)
{
    struct tracked_key *key = tracked_keys_find(&t, bytes_of(&k, sizeof k));
    if (key)
        tracked_keys_remove(&t, key, notified, &k);
    for (int i = 0; i < READERS; i++)
        if (has_read[i][k])
            cr_assert_fail("reader %d was not notified of key %d", i, k);
}

Test(tracked_keys, random_reads_changes_and_retirements_follow_a_model)
{
    struct prng rng;
    prng_init(&rng, 1);
    size_t empty = mem_used();
    tracked_keys_init(&t);
    for (int i = 0; i < READERS; i++)
        readers[i] = new_reader(i);
    for (int step = 1; step <= 300000; step++) {
        int i = (int)prng_below(&rng, READERS), k = (int)prng_below(&rng, KEYS), what = (int)prng_below(&rng, 1000);
        if (what < 900) {
            tracked_keys_add(&t, readers[i], bytes_of(&k, sizeof k));
            has_read[i][k] = true;
        } else if (what < 970) {
            change(k);
        } else if (what < 996) {
            tracked_keys_free_obsolete(&t, (uint64_t)i);
        } else {
            tracked_keys_retire(&t, readers[i]);
            readers[i] = new_reader(i);
        }
    }
    uint64_t pairs = 0;
    for (int i = 0; i < READERS; i++) {
        for (int k = 0; k < KEYS; k++)
            pairs += has_read[i][k];
    }
    cr_expect_eq(t.pairs, pairs);
    for (int i = 0; i < READERS; i++)
        tracked_keys_retire(&t, readers[i]);
    while (!list_empty(&t.retired))
        tracked_keys_free_obsolete(&t, 1);
    cr_expect_eq(t.pairs + t.obsolete_pairs + t.keys.count, 0);
    tracked_keys_done(&t);
    cr_expect_eq(mem_used(), empty);
}

Test(tracked_keys, the_readers_of_a_hot_key_leave_in_linear_time)
{
    enum { MANY = 5000 };
    static struct key_reader *many[MANY];
    tracked_keys_init(&t);
    for (int i = 0; i < MANY; i++) {
        many[i] = new_reader(0);
        tracked_keys_add(&t, many[i], BYTES("hot"));
    }
    uint64_t before = work_steps;
    for (int i = 0; i < MANY; i++) {
        tracked_keys_retire(&t, many[i]);
        tracked_keys_free_obsolete(&t, 100);
    }
    cr_expect_leq(work_steps - before, (uint64_t)MANY * 5);
    cr_expect_null(tracked_keys_find(&t, BYTES("hot")));
    tracked_keys_done(&t);
}
