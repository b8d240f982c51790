/* See fiber.h; the switch itself is fiber_switch.S. Below the stack is a page that nobody may touch: running over
 * the end is a crash and not a corruption. AddressSanitizer is told of every switch, else it takes
 * the other stack for a wild one. */
#include "common/fiber.h"

#include <stdint.h>
#include <sys/mman.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "common/assert.h"

#if defined(__SANITIZE_ADDRESS__)
#include <sanitizer/common_interface_defs.h>
#endif

void fiber_switch(void **ret_stack, void *to_stack);
void fiber_entry(void);
void fiber_begin(struct fiber *) __attribute__((used)); /* from fiber_entry */

struct fiber {
    void *inside, *outside; /* the stack pointer of the side that rests */
    void (*run)(void *ctx);
    void *ctx;
    char *map; /* the guard page, then the stack */
    size_t map_bytes, guard;
    bool begun, done, inside_now;
    void *inner_fake, *outer_fake; /* AddressSanitizer's, of the side that rests */
    const void *outer_bottom;      /* the stack that resumed us */
    size_t outer_bytes;
};

static void go_in(struct fiber *f)
{
#if defined(__SANITIZE_ADDRESS__)
    __sanitizer_start_switch_fiber(&f->outer_fake, f->map + f->guard, f->map_bytes - f->guard);
#else
    (void)f;
#endif
}

static void came_in(struct fiber *f)
{
#if defined(__SANITIZE_ADDRESS__)
    __sanitizer_finish_switch_fiber(f->inner_fake, &f->outer_bottom, &f->outer_bytes);
#else
    (void)f;
#endif
}

static void go_out(struct fiber *f)
{
#if defined(__SANITIZE_ADDRESS__)
    __sanitizer_start_switch_fiber(f->done ? NULL : &f->inner_fake, f->outer_bottom,
                                   f->outer_bytes);
#else
    (void)f;
#endif
}

static void came_out(struct fiber *f)
{
#if defined(__SANITIZE_ADDRESS__)
    __sanitizer_finish_switch_fiber(f->outer_fake, NULL, NULL);
#else
    (void)f;
#endif
}

void fiber_begin(struct fiber *f)
{
    came_in(f);
    f->run(f->ctx);
    f->done = true;
    go_out(f);
    fiber_switch(&f->inside, f->outside);
    PANIC("resumed a fiber that has already returned");
}

/* What fiber_switch takes off a stack that it goes to: the registers, the place to go on at. */
static void *first_frame(struct fiber *f)
{
    uintptr_t *top = (uintptr_t *)(f->map + f->map_bytes);
#if defined(__x86_64__)
    enum { RBX = 4, RETURN = 6, WORDS = 9 }; /* behind them the stack is aligned for the call that fiber_entry makes */
    uintptr_t *frame = top - WORDS;
    frame[RBX] = (uintptr_t)f;
    frame[RETURN] = (uintptr_t)fiber_entry;
#else
    enum { X19 = 0, X30 = 11, WORDS = 20 };
    uintptr_t *frame = top - WORDS;
    frame[X19] = (uintptr_t)f;
    frame[X30] = (uintptr_t)fiber_entry;
#endif
    return frame;
}

struct fiber *fiber_try_new(size_t stack_bytes, size_t spare_bytes, void (*run)(void *ctx), void *ctx)
{
    size_t page = (size_t)sysconf(_SC_PAGESIZE);
    size_t bytes = page + (stack_bytes + page - 1) / page * page;
    char *map = mmap(NULL, bytes + spare_bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_STACK, -1, 0);
    if (map == MAP_FAILED)
        return NULL;
    /* Both calls can fail at the kernel's limit on the number of mappings. */
    if (mprotect(map, page, PROT_NONE) != 0 || (spare_bytes && munmap(map + bytes, spare_bytes) != 0)) {
        (void)munmap(map, bytes + spare_bytes);
        return NULL;
    }
    mem_advise_small(map, bytes); /* MAP_STACK implies this only since Linux 6.7. */
    struct fiber *f = mem_alloc(sizeof *f);
    *f = (struct fiber){ .run = run, .ctx = ctx, .map = map, .map_bytes = bytes, .guard = page };
    f->inside = first_frame(f);
    return f;
}

struct fiber *fiber_new(size_t stack_bytes, void (*run)(void *ctx), void *ctx)
{
    struct fiber *f = fiber_try_new(stack_bytes, 0, run, ctx);
    if (!f)
        PANIC("Cannot map a stack of %zu bytes. Raise the limit on the address space (ulimit -v)", stack_bytes);
    return f;
}

void fiber_free(struct fiber *f)
{
    if (!f)
        return;
    ASSERT(!f->begun || f->done);
    (void)munmap(f->map, f->map_bytes);
    mem_free(f);
}

bool fiber_resume(struct fiber *f)
{
    ASSERT(!f->done);
    ASSERT(!f->inside_now);
    f->begun = f->inside_now = true;
    go_in(f);
    fiber_switch(&f->outside, f->inside);
    came_out(f);
    f->inside_now = false;
    return !f->done;
}

void fiber_rest(struct fiber *f)
{
    ASSERT(f->inside_now);
    go_out(f);
    fiber_switch(&f->inside, f->outside);
    came_in(f);
}
