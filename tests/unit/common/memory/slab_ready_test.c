/* Chunks that a thread makes ready: they come, are whole, and nobody waits for them. */
#include "common/memory/slab_ready.h"

#include <criterion/criterion.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

TestSuite(slab_ready, .timeout = 30);

/* Asks until one is there. */
static char *await_ready(void)
{
    for (;;) {
        char *p = chunk_take_ready();
        if (p)
            return p;
        nanosleep(&(struct timespec){ .tv_nsec = 1000000 }, NULL);
    }
}

static void expect_chunk(char *p)
{
    cr_assert_eq((uintptr_t)p % CHUNK_BYTES, 0);
    for (size_t i = 0; i < CHUNK_BYTES; i += 4096)
        cr_assert_eq(p[i], 0);
    memset(p, 1, CHUNK_BYTES);
}

Test(slab_ready, what_is_mapped_is_aligned_to_its_size)
{
    char *p = chunk_map();
    chunk_advise_huge(p);
    expect_chunk(p);
    chunk_release(p);
}

Test(slab_ready, nothing_is_ready_before_somebody_wants_it)
{
    cr_expect_null(chunk_take_ready());
    cr_expect_eq(chunk_drop_ready(), 0);
}

Test(slab_ready, a_chunk_that_is_wanted_comes_with_its_first_page_touched)
{
    for (int i = 0; i < 5; i++) {
        chunk_want_ready(1);
        chunk_want_ready(1); /* is under way: no second one */
        char *p = await_ready();
        unsigned char there = 0;
        cr_assert_eq(mincore(p, 4096, &there), 0);
        cr_expect(there & 1);
        expect_chunk(p);
        chunk_release(p);
        cr_expect_null(chunk_take_ready());
    }
}

Test(slab_ready, what_waits_can_be_given_back)
{
    size_t dropped = 0;
    chunk_want_ready(1);
    while (dropped == 0)
        dropped = chunk_drop_ready();
    cr_expect_eq(dropped, CHUNK_BYTES);
    cr_expect_null(chunk_take_ready());
}

Test(slab_ready, a_load_gets_several_chunks_at_once)
{
    size_t dropped = 0;
    chunk_want_ready(4);
    while (dropped < 4 * CHUNK_BYTES)
        dropped += chunk_drop_ready();
    cr_expect_eq(dropped, 4 * CHUNK_BYTES);
    cr_expect_null(chunk_take_ready());
}

Test(slab_ready, what_nobody_takes_goes_back_by_itself)
{
    chunk_want_ready(1);
    nanosleep(&(struct timespec){ .tv_sec = 3 }, NULL);
    cr_expect_null(chunk_take_ready());
    chunk_want_ready(1); /* and another one comes when it is wanted */
    chunk_release(await_ready());
}

Test(slab_ready, a_forked_child_has_no_thread_and_does_not_wait_for_it)
{
    chunk_want_ready(1);
    chunk_release(await_ready());
    pid_t pid = fork();
    if (pid == 0) {
        chunk_want_ready(1);
        _exit(chunk_take_ready() == NULL ? 0 : 1);
    }
    int status;
    cr_assert_eq(waitpid(pid, &status, 0), pid);
    cr_expect(WIFEXITED(status) && WEXITSTATUS(status) == 0);
}

static int mappings(void)
{
    FILE *f = fopen("/proc/self/maps", "r");
    cr_assert_not_null(f);
    int n = 0;
    for (int c; (c = getc(f)) != EOF;)
        n += c == '\n';
    (void)fclose(f);
    return n;
}

/* As slab.c does when the thread has no chunk ready: the first write comes before the advice. */
static char *use_chunk(void)
{
    char *p = chunk_map();
    cr_assert_eq(p[0], 0);
    p[0] = 1;
    chunk_advise_huge(p);
    return p;
}

/* Linux allows 65530 mappings by default. One for each chunk would limit the data to 128 GiB. */
Test(slab_ready, the_number_of_mappings_does_not_follow_the_number_of_chunks)
{
    enum { CHUNKS = 1000, MAPPINGS_MAX = 60 };
    static char *chunks[CHUNKS];
    int before = mappings();
    for (int i = 0; i < CHUNKS; i++)
        chunks[i] = use_chunk();
    cr_expect_lt(mappings() - before, MAPPINGS_MAX);
    for (int i = 0; i < CHUNKS; i += 2)
        chunk_release(chunks[i]);
    cr_expect_lt(mappings() - before, MAPPINGS_MAX, "after every other chunk was released");
    for (int i = 0; i < CHUNKS; i += 2)
        chunks[i] = use_chunk();
    cr_expect_lt(mappings() - before, MAPPINGS_MAX, "after the released chunks were used again");
}
