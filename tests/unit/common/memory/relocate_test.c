#include "common/memory/relocate.h"

#include <criterion/criterion.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "common/memory/blob.h"
#include "common/memory/mapping.h"
#include "common/prng.h"
#include "common/sanitize.h"
#include "common/memory/slab.h"
#include "common/memory/slab_space.h"

Test(relocate, a_blob_moves_only_if_nobody_else_refers_to_it)
{
    static const char text[20000] = "text";
    relocate_set_scope(RELOCATE_EVERYTHING);
    for (size_t n = BLOB_MIN; n <= sizeof text; n *= 4) {
        struct blob *b = blob_ref(blob_copy_of(bytes_of(text, n)));
        cr_expect_eq(blob_relocate(b), b);
        blob_unref(b);
        uintptr_t old = (uintptr_t)b;
        b = blob_relocate(b);
        cr_expect_neq((uintptr_t)b, old);
        cr_expect(bytes_eq(blob_bytes(b), bytes_of(text, n)));
        blob_unref(b);
    }
    cr_expect_eq(mem_used(), 0);
}

enum { BLOCKS = 200000, SIZE = 104 };
static void *blocks[BLOCKS];

static size_t plan(void)
{
    size_t bytes;
    slab_plan_begin();
    while (!slab_plan_step(&bytes))
        ;
    return bytes;
}

static void fill(void)
{
    for (size_t i = 0; i < BLOCKS; i++)
        blocks[i] = memset(slab_alloc(SIZE), (int)i, SIZE);
}

Test(relocate, dense_slabs_are_left_alone)
{
    fill();
    cr_expect_eq(plan(), 0);
}

/* Fills half of the current slab and keeps one block, which it returns. */
static void *leave_one_block(void)
{
    enum { N = SLAB_BYTES / SIZE / 2 };
    for (size_t i = 0; i < N; i++)
        blocks[i] = slab_alloc(SIZE);
    for (size_t i = 1; i < N; i++)
        slab_free(blocks[i], SIZE);
    return blocks[0];
}

Test(relocate, a_sparse_last_slab_is_replaced_only_once)
{
    void *block = leave_one_block();
    cr_assert_eq(plan(), SLAB_BYTES);
    cr_expect_neq(relocate_block(block, SIZE), block);
    cr_expect_eq(plan(), 0);
}

Test(relocate, blocks_that_never_move_do_not_pin_a_slab_in_each_round)
{
    for (int round = 0; round < 10; round++) {
        (void)leave_one_block();
        (void)plan();
    }
    struct slab_stats stats;
    slab_stats_get(&stats);
    cr_expect_leq(stats.active_bytes, 2 * SLAB_BYTES);
}

/* With a fifth of the blocks gone, only a fifth of the rest has to move. */
Test(relocate, one_round_closes_the_holes_with_the_fewest_moves)
{
    struct prng r;
    prng_init(&r, 1);
    fill();
    for (size_t i = 0; i < BLOCKS; i++) {
        if (prng_below(&r, 5) == 0) {
            slab_free(blocks[i], SIZE);
            blocks[i] = NULL;
        }
    }
    cr_assert_gt(plan(), 0);
    for (size_t i = 0; i < BLOCKS; i++) {
        if (blocks[i]) {
            blocks[i] = relocate_block(blocks[i], SIZE);
            cr_assert_eq(((unsigned char *)blocks[i])[SIZE - 1], (unsigned char)i);
        }
    }
    struct slab_stats s;
    slab_stats_get(&s);
    cr_expect_lt(s.active_bytes, s.used_bytes + (s.used_bytes / 50));
    cr_expect_lt(relocate_stats().moved, BLOCKS / 5);
}

Test(relocate, a_plan_survives_the_release_of_its_chunks)
{
    size_t bytes;
    fill();
    slab_plan_begin();
    cr_assert(!slab_plan_step(&bytes));
    for (size_t i = 0; i < BLOCKS; i++)
        slab_free(blocks[i], SIZE);
    (void)slab_release_empty();
    while (!slab_plan_step(&bytes))
        ;
    cr_expect_eq(bytes, 0);
}

/* The pages of a mapping move without being touched, so a page that was never written stays absent. */
Test(relocate, a_huge_blob_grows_without_being_copied)
{
    const size_t n = (size_t)16 << 20;
    unsigned char present = 1;
    struct blob *b = blob_new(n, n);
    b->data[n - 1] = 'x';
    for (int i = 2; i < 6; i++)
        b = blob_writable(b, n << i);
    cr_expect_eq(b->data[n - 1], 'x');
    cr_assert_eq(mincore(b->data + (n / 2), 1, &present), 0);
    cr_expect_eq(present & 1, 0);
    blob_unref(b);
    (void)mapping_release_spares(SIZE_MAX);
    cr_expect_eq(mem_used(), 0, "it stops counting before the thread has freed it");
}

static long huge_kb(void)
{
    char line[256];
    long kb = 0;
    FILE *f = fopen("/proc/self/smaps_rollup", "re");
    while (f && fgets(line, sizeof line, f)) {
        if (strncmp(line, "AnonHugePages:", 14) == 0)
            kb = strtol(line + 14, NULL, 10);
    }
    if (f)
        fclose(f);
    return kb;
}

static bool kernel_collapses_pages(void)
{
    void *chunk = memset(chunk_try_map(), 1, CHUNK_BYTES);
    chunk_advise_huge(chunk);
    bool does = chunk_collapse(0) && huge_kb() > 0;
    chunk_release(chunk);
    return does;
}

static void wait_for_huge_pages(long kb)
{
    for (int i = 0; i < 3000 && huge_kb() < kb; i++)
        usleep(10000);
    cr_assert_geq(huge_kb(), kb);
}

Test(relocate, huge_pages_come_back_after_a_fork)
{
    enum { FIVE_CHUNKS_KB = 5 * 2048 };
    int ends[2];
    if (!kernel_collapses_pages())
        cr_skip_test("no MADV_COLLAPSE");
    fill();
    slab_collapse_full();
    wait_for_huge_pages(FIVE_CHUNKS_KB);
    cr_assert_eq(pipe(ends), 0);
    slab_set_shared(true);
    pid_t child = fork();
    if (child == 0)
        _exit(read(ends[0], ends, 1) != 1);
    for (size_t i = 0; i < BLOCKS; i += 1000)
        memset(blocks[i], 0, SIZE);
    cr_expect_lt(huge_kb(), FIVE_CHUNKS_KB);
    cr_assert_eq(write(ends[1], "", 1), 1);
    cr_assert_eq(waitpid(child, NULL, 0), child);
    slab_set_shared(false);
    wait_for_huge_pages(FIVE_CHUNKS_KB);
}
