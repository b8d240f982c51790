/* --test-memory: whether the machine's memory gives back what was written to it.
 *
 * Each pass writes patterns over all of it and reads them back: each word's own address (wrong or stuck address
 * lines), noise, all bits off and on, alternating bits (cells that hold no charge, or touch their neighbours). Not a
 * replacement of a tester that the machine is started with: the kernel chooses the pages. */
#include <errno.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>

#include "common/prng.h"
#include "server/loop/process.h"

struct pattern {
    const char *name;
    uint64_t (*word)(uint64_t at, uint64_t turn); /* what belongs to this address */
};

static uint64_t own_address(uint64_t at, uint64_t turn)
{
    return turn & 1 ? ~at : at;
}

static uint64_t noise(uint64_t at, uint64_t turn)
{
    uint64_t state = at ^ turn << 48;
    return prng_split(&state);
}

static uint64_t solid(uint64_t at, uint64_t turn)
{
    (void)at;
    return turn & 1 ? UINT64_MAX : 0;
}

static uint64_t checkerboard(uint64_t at, uint64_t turn)
{
    return ((at / sizeof(uint64_t) + turn) & 1) ? 0xaaaaaaaaaaaaaaaa : 0x5555555555555555;
}

static const struct pattern patterns[] = {
    { "Addressing", own_address },
    { "Random", noise },
    { "Solid", solid },
    { "Checkerboard", checkerboard },
};

static void fill(volatile uint64_t *words, size_t n, const struct pattern *p, uint64_t turn)
{
    for (size_t i = 0; i < n; i++)
        words[i] = p->word((uintptr_t)&words[i], turn);
}

static bool is_as_filled(volatile uint64_t *words, size_t n, const struct pattern *p, uint64_t turn)
{
    for (size_t i = 0; i < n; i++) {
        uint64_t wanted = p->word((uintptr_t)&words[i], turn), found = words[i];
        if (found == wanted)
            continue;
        printf("\n*** MEMORY ERROR DETECTED: at %p, wrote %016llx but read %016llx ***\n", (void *)&words[i],
               (unsigned long long)wanted, (unsigned long long)found);
        return false;
    }
    return true;
}

static bool pass_is_fine(volatile uint64_t *words, size_t n, int pass)
{
    enum { TURNS = 2 }; /* a pattern and its opposite */
    for (size_t k = 0; k < sizeof(patterns) / sizeof(*patterns); k++) {
        printf("\r%-14s [%d]", patterns[k].name, pass);
        (void)fflush(stdout);
        for (uint64_t turn = 0; turn < TURNS; turn++) {
            fill(words, n, &patterns[k], (uint64_t)pass * TURNS + turn);
            if (!is_as_filled(words, n, &patterns[k], (uint64_t)pass * TURNS + turn))
                return false;
        }
    }
    return true;
}

bool process_test_memory(size_t megabytes, int passes)
{
    enum { MEGABYTE = 1024 * 1024 };
    size_t size;
    void *p = __builtin_mul_overflow(megabytes, (size_t)MEGABYTE, &size) || !size
                  ? (errno = ENOMEM, MAP_FAILED)
                  : mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (p == MAP_FAILED) {
        (void)fprintf(stderr, "Unable to allocate %zu megabytes: %s\n", megabytes, strerror(errno));
        return false;
    }
    bool fine = true;
    for (int pass = 1; pass <= passes && fine; pass++)
        fine = pass_is_fine(p, size / sizeof(uint64_t), pass);
    munmap(p, size);
    if (fine)
        puts("\n"
             "Your memory passed this test.\n"
             "The test covers only the pages that the kernel allocated to it. To test all memory, boot a tool such "
             "as memtest86+.");
    return fine;
}
