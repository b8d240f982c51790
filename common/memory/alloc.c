/* The general allocator: jemalloc's own interface with HAVE_JEMALLOC, else libc (sanitizer builds).
 *
 * Accounting counts what is really set aside, as Redis' used_memory does. The thread that runs
 * main() has a counter of its own, written with plain loads and stores; all other threads share a
 * second one with locked adds. A locked add costs about as much as a small allocation, and nearly
 * all allocations come from the loop's thread. The sum may be off for an instant while another
 * thread frees what the first has allocated, so it is clamped at zero.
 *
 * jemalloc tells the size of a request without looking at a block (nallocx), and frees faster when
 * told the size. */
#include "common/memory/alloc.h"

#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/utsname.h>
#include <unistd.h>

#ifdef HAVE_JEMALLOC
#include <jemalloc/jemalloc.h>
#else
#include <malloc.h>
#endif

#include "common/assert.h"
#include "common/clock.h"
#include "common/memory/poison.h"
#include "common/sizes.h"
#include "common/memory/slab.h"
#include "common/memory/value_heap.h"

#if WITH_ASAN
/* ASan reports larger ones as an error instead of returning NULL */
#define REQUEST_MAX ((size_t)1 << 36)

bool poison_uses_malloc;

__attribute__((constructor(101))) static void choose_allocators(void)
{
    poison_uses_malloc = getenv("OURO_USE_MALLOC") != NULL;
}
#else
#define REQUEST_MAX ((size_t)PTRDIFF_MAX)
#endif
#define POPULATE_MIN ((size_t)16 * 1024) /* Below it, the system call costs more than it saves. */

static size_t request_max = REQUEST_MAX; /* less only in tests */

static _Atomic int64_t main_bytes, other_bytes;
static _Atomic size_t mapped_bytes, mapped_ever, spare_bytes; /* see mem_try_remap and mem_count_as_spare */
static _Thread_local bool is_main;
static _Atomic uint64_t fail_after;
static _Atomic bool fail_all; /* once fail_after is reached */

__attribute__((constructor)) static void claim_main_counter(void)
{
    is_main = true;
}

void mem_account(int64_t delta)
{
    if (__builtin_expect(is_main, 1)) {
        int64_t v = atomic_load_explicit(&main_bytes, memory_order_relaxed);
        atomic_store_explicit(&main_bytes, v + delta, memory_order_relaxed);
    } else {
        atomic_fetch_add_explicit(&other_bytes, delta, memory_order_relaxed);
    }
}

size_t mem_used(void)
{
    int64_t sum = atomic_load_explicit(&main_bytes, memory_order_relaxed) +
                  atomic_load_explicit(&other_bytes, memory_order_relaxed);
    return (sum > 0 ? (size_t)sum : 0) + slab_used_bytes();
}

static _Noreturn void out_of_memory(size_t n)
{
    PANIC("out of memory allocating %zu bytes", n);
}

/* ---- the two allocators: raw_* account nothing and want n > 0 ---- */

enum kind { KIND_PLAIN, KIND_ZEROED, KIND_VALUE };

#ifdef HAVE_JEMALLOC

#define TEXT_OF(x) #x
#define NAME_WITH(before, number, after) before TEXT_OF(number) after

/* An arena never frees the record of 128 bytes that it creates for each run of pages. Many size classes have runs of a
 * single page by default, so 3% of the peak would stay resident after a mass deletion. Longer runs need fewer records,
 * but a block that cannot move then pins more memory. Such blocks are mostly small, so their runs grow less. jemalloc
 * finds a free range of exactly 8 or 15 pages for reuse, but not one of 16. The lengths assume pages of 4 KiB. */
#ifdef __x86_64__
#define RUN_PAGES ",slab_sizes:64-512:8|513-6144:15|8192-8192:8|10240-12288:15"
#else
#define RUN_PAGES ""
#endif

/* The first two settings avoid page faults. By default, the pages of a block of 8 MiB or more are released when it is
 * freed, and faults take nine tenths of the time to overwrite a value of 10 MB. A free range also serves no request
 * below 1/64 of its size, so the merged blocks of one large reply would be of no use to the next. */
__attribute__((weak, visibility("default"))) const char *malloc_conf =
    "oversize_threshold:0,lg_extent_max_active_fit:40" RUN_PAGES;

/* When adjacent free blocks add up to `bytes`, the call that frees the last one releases all their pages. */
static void set_release_threshold(size_t bytes)
{
    (void)mallctl("arena.0.oversize_threshold", NULL, NULL, &bytes, sizeof bytes);
}

/* jemalloc 5.3.0 creates the main thread's arena before it applies malloc_conf. */
__attribute__((constructor)) static void configure_first_arena(void)
{
    set_release_threshold(MEM_REUSED_MAX);
}

int mem_purge_aside(bool on)
{
    size_t one = 1; /* One thread is enough. The call fails if the threads already run. */
    if (on)
        (void)mallctl("max_background_threads", NULL, NULL, &one, sizeof one);
    int r = mallctl("background_thread", NULL, NULL, &on, sizeof on);
    if (r != 0)
        return -r;
    set_release_threshold(on ? SIZE_MAX : MEM_REUSED_MAX); /* A release takes milliseconds, so the thread does it. */
    return 0;
}

enum { PAGE_LOG = 12, PAGE_BYTES = 1 << PAGE_LOG };
static atomic_bool releases_padding;

/* jemalloc starts a large block at a random offset in an extra page, which makes a block of 16 KiB occupy 20 KiB. An
 * aligned block has the same size class and leaves that page untouched, but it may be resident from an earlier use. */
static void *alloc_with_flags(size_t n, int flags)
{
    enum { SMALL_MAX = 14336, RELEASED_MAX = 48 * 1024 };
    if (__builtin_expect(n <= SMALL_MAX, 1))
        return mallocx(n, flags);
    char *p = mallocx(n, flags | MALLOCX_LG_ALIGN(PAGE_LOG));
    if (p && n <= RELEASED_MAX && atomic_load_explicit(&releases_padding, memory_order_relaxed))
        (void)madvise(p + nallocx(n, 0), PAGE_BYTES, MADV_DONTNEED);
    return p;
}

/* Smaller steps would allow blocks that value_heap_owns mistakes for its own. */
static size_t aligned_size(size_t n)
{
    return (n + 15) & ~(size_t)15;
}

static void *raw_alloc(size_t n, enum kind kind)
{
    return alloc_with_flags(aligned_size(n), kind == KIND_ZEROED ? MALLOCX_ZERO : 0);
}

static size_t raw_request_size(const void *p, size_t n)
{
    (void)p;
    return nallocx(aligned_size(n), 0);
}

static size_t raw_usable(const void *p)
{
    return sallocx((void *)p, 0);
}

static void *raw_realloc(void *p, size_t n)
{
    return rallocx(p, aligned_size(n), 0);
}

static void raw_free(void *p, size_t usable)
{
    sdallocx(p, usable, 0);
}

size_t mem_good_size(size_t n)
{
    size_t good = n <= REQUEST_MAX ? raw_request_size(NULL, n ? n : 1) : 0;
    return good ? good : n; /* 0: more than can ever be had; let the allocation itself fail */
}

static size_t read_stat(const char *name)
{
    size_t value = 0, n = sizeof value;
    return mallctl(name, &value, &n, NULL, 0) == 0 ? value : 0;
}

/* See alloc_with_flags. jemalloc 5.3.0 cannot be configured to omit these pages. */
static bool has_padding(void)
{
    bool is_padded = false;
    size_t n = sizeof is_padded;
    return mallctl("opt.cache_oblivious", &is_padded, &n, NULL, 0) == 0 && is_padded;
}

/* With larger pages, blocks of 16 KiB have no padding, and the page behind one belongs to another block. */
static bool has_page_of_padding(void)
{
    static _Thread_local enum { UNKNOWN, NO, YES } answer;
    if (answer == UNKNOWN)
        answer = has_padding() && read_stat("arenas.page") == PAGE_BYTES ? YES : NO;
    return answer == YES;
}

void mem_release_padding(bool on)
{
    atomic_store_explicit(&releases_padding, on && has_page_of_padding(), memory_order_relaxed);
}

static size_t padding_pages(void)
{
    if (!has_padding())
        return 0;
    size_t freed = read_stat(NAME_WITH("stats.arenas.", MALLCTL_ARENAS_ALL, ".large.ndalloc"));
    return read_stat(NAME_WITH("stats.arenas.", MALLCTL_ARENAS_ALL, ".large.nmalloc")) - freed;
}

static _Thread_local usec_t stats_until; /* until then the figures of the last call are good enough */

void mem_stats_read(struct mem_stats *ret_stats)
{
    uint64_t epoch = 1;
    size_t n = sizeof epoch;
    (void)mallctl("epoch", &epoch, &n, &epoch, n); /* makes jemalloc gather its figures anew */
    size_t mapped = atomic_load(&mapped_bytes), spare = mem_spare_bytes(), page = read_stat("arenas.page");
    *ret_stats = (struct mem_stats){
        .allocated = read_stat("stats.allocated") + mapped,
        .active = read_stat("stats.active") + mapped,
        .resident = read_stat("stats.resident") + mapped + spare,
        .retained = read_stat("stats.retained"),
        .metadata = read_stat("stats.metadata"),
        .dirty = read_stat(NAME_WITH("stats.arenas.", MALLCTL_ARENAS_ALL, ".pdirty")) * page,
        .padding = padding_pages() * page,
        .spare = spare,
    };
}

void mem_stats_get(struct mem_stats *ret_stats)
{
    enum { FRESH_US = 100000, CHANGE_MAX = 64 * 1024 }; /* gathering takes 10 us, and some ask INFO all the time */
    static _Thread_local struct mem_stats known;
    static _Thread_local size_t known_used;
    usec_t now = clock_monotonic_us();
    size_t used = mem_used(), change = used > known_used ? used - known_used : known_used - used;
    if (now >= stats_until || change > CHANGE_MAX) {
        mem_stats_read(&known);
        known_used = used;
        stats_until = now + FRESH_US;
    }
    *ret_stats = known;
}

uint64_t mem_allocated_ever(void)
{
    static const uint64_t unknown;
    static _Thread_local const uint64_t *counter;
    if (__builtin_expect(!counter, 0)) {
        size_t n = sizeof counter;
        if (mallctl("thread.allocatedp", (void *)&counter, &n, NULL, 0) != 0)
            counter = &unknown;
    }
    return *counter + atomic_load_explicit(&mapped_ever, memory_order_relaxed);
}

/* jemalloc serves each size class (bin) from runs of pages with equal regions. It fills the current run and then the
 * oldest one with room, so moving blocks out of the emptier runs packs them together. */
bool mem_is_sparse(const void *p, size_t *ret_emptied)
{
    enum { BIN_FREE_SHARE_MIN = 32 };
    static size_t mib[3];
    static size_t mib_n;
    struct {
        const char *current;
        size_t free, regions, bytes, bin_free, bin_regions;
    } run;
    size_t n = sizeof run;
    if (mib_n == 0) {
        size_t length = sizeof mib / sizeof *mib;
        mib_n = mallctlnametomib("experimental.utilization.query", mib, &length) == 0 ? length : SIZE_MAX;
    }
    if (mib_n == SIZE_MAX || mallctlbymib(mib, mib_n, &run, &n, (void *)&p, sizeof p) != 0)
        return false;
    if (run.free == 0 || run.bin_free < run.regions || run.bin_free < run.bin_regions / BIN_FREE_SHARE_MIN)
        return false;
    if ((uintptr_t)p - (uintptr_t)run.current < run.bytes)
        return false;
    if (2 * run.free < run.regions && run.free * run.bin_regions < run.bin_free * run.regions)
        return false; /* More than half full, and fuller than average. */
    *ret_emptied = run.free + 1 == run.regions ? run.bytes : 0;
    return true;
}

/* Bypasses the thread cache, which would hand the freed block out again. */
void *mem_move(void *p)
{
    if (value_heap_owns(p))
        return value_heap_move(p);
    size_t n = raw_usable(p);
    void *copy = alloc_with_flags(n, MALLOCX_TCACHE_NONE);
    if (!copy)
        return p;
    memcpy(copy, p, n);
    sdallocx(p, n, MALLOCX_TCACHE_NONE);
    return copy;
}

void mem_flush_thread_cache(void)
{
    (void)mallctl("thread.tcache.flush", NULL, NULL, NULL, 0);
}

void mem_purge_heap(void)
{
    mem_flush_thread_cache();
    (void)mallctl(NAME_WITH("arena.", MALLCTL_ARENAS_ALL, ".purge"), NULL, NULL, NULL, 0);
    stats_until = 0;
}

#define VERSION_NAME(a, b, c) "jemalloc-" TEXT_OF(a) "." TEXT_OF(b) "." TEXT_OF(c)

const char *mem_allocator_name(void)
{
    return VERSION_NAME(JEMALLOC_VERSION_MAJOR, JEMALLOC_VERSION_MINOR, JEMALLOC_VERSION_BUGFIX);
}

#else

static void *raw_alloc(size_t n, enum kind kind)
{
    return kind == KIND_ZEROED ? calloc(1, n) : malloc(n);
}

static size_t raw_usable(const void *p)
{
    return malloc_usable_size((void *)p);
}

static size_t raw_request_size(const void *p, size_t n)
{
    (void)n;
    return raw_usable(p);
}

static void *raw_realloc(void *p, size_t n)
{
    return realloc(p, n);
}

static void raw_free(void *p, size_t usable)
{
    (void)usable;
    free(p);
}

size_t mem_good_size(size_t n)
{
#if WITH_ASAN
    return n ? n : 1; /* to the byte, so that ASan sees overruns */
#else
    /* glibc: 16-byte steps, of which 8 bytes are its own, and at least 32 */
    if (n > REQUEST_MAX - 24)
        return n;
    return n <= 24 ? 24 : ((n + 8 + 15) & ~(size_t)15) - 8;
#endif
}

void mem_stats_read(struct mem_stats *ret_stats)
{
    *ret_stats = (struct mem_stats){ 0 };
}

void mem_stats_get(struct mem_stats *ret_stats)
{
    mem_stats_read(ret_stats);
}

uint64_t mem_allocated_ever(void)
{
    return 0;
}

bool mem_is_sparse(const void *p, size_t *ret_emptied)
{
    (void)p;
    *ret_emptied = 0;
    return false;
}

void *mem_move(void *p)
{
    if (value_heap_owns(p))
        return value_heap_move(p);
    void *copy = mem_dup(p, raw_usable(p));
    mem_free(p);
    return copy;
}

void mem_release_padding(bool on)
{
    (void)on;
}

void mem_flush_thread_cache(void)
{
}

void mem_purge_heap(void)
{
    (void)malloc_trim(0);
}

int mem_purge_aside(bool on)
{
    (void)on;
    return -ENOTSUP;
}

const char *mem_allocator_name(void)
{
    return "libc";
}

#endif

void mem_purge(void)
{
    mem_purge_heap();
    (void)slab_release_empty();
    (void)value_heap_release(SIZE_MAX);
}

/* ---- accounting over either ---- */

static _Thread_local struct {
    size_t min;
    void (*make_way)(size_t bytes);
} large_blocks = { .min = SIZE_MAX };

void mem_before_large_blocks(size_t min, void (*make_way)(size_t bytes))
{
    large_blocks.min = make_way ? min : SIZE_MAX;
    large_blocks.make_way = make_way;
}

static void will_take(size_t n)
{
    if (__builtin_expect(n >= large_blocks.min, 0))
        large_blocks.make_way(n);
}

/* The same for a block of the value heap, which counts its new pages before they are touched. */
static void will_touch(const void *p, size_t n)
{
    if (n >= large_blocks.min && value_heap_is_cold(p))
        large_blocks.make_way(0);
}

static bool suits_value_heap(size_t n, enum kind kind)
{
    return !poison_uses_malloc && kind == KIND_VALUE && n >= VALUE_HEAP_MIN && n <= VALUE_HEAP_MAX && is_main;
}

static __attribute__((noinline)) void *alloc_counted(size_t n, enum kind kind)
{
    if (n == 0)
        n = 1;
    if (__builtin_expect(n > request_max, 0))
        return NULL;
    void *p = suits_value_heap(n, kind) ? value_heap_try_alloc(n) : NULL;
    if (p) {
        mem_account((int64_t)n);
        will_touch(p, n);
        return p;
    }
    will_take(n);
    p = raw_alloc(n, kind);
    if (__builtin_expect(p != NULL, 1))
        mem_account((int64_t)raw_request_size(p, n));
    return p;
}

static __attribute__((noinline)) void *realloc_by_copy(void *p, size_t n, enum kind kind)
{
    void *q = alloc_counted(n, kind);
    if (q) {
        memcpy(q, p, least(n, mem_usable(p)));
        mem_free(p);
    }
    return q;
}

static inline void *realloc_counted(void *p, size_t n, enum kind kind)
{
    if (!p)
        return alloc_counted(n, kind);
    if (n == 0)
        n = 1;
    if (n > request_max)
        return NULL;
    int64_t before = (int64_t)mem_usable(p);
    bool is_inside = value_heap_owns(p), belongs_inside = suits_value_heap(n, kind);
    if (is_inside != belongs_inside || (is_inside && !value_heap_try_resize(p, n)))
        return realloc_by_copy(p, n, kind);
    if (is_inside)
        will_touch(p, n);
    else
        will_take(n);
    void *q = is_inside ? p : raw_realloc(p, n);
    if (q)
        mem_account((int64_t)mem_usable(q) - before);
    return q;
}

static void *or_panic(void *p, size_t n)
{
    if (__builtin_expect(!p, 0))
        out_of_memory(n);
    return p;
}

void *mem_alloc(size_t n)
{
    return or_panic(alloc_counted(n, KIND_PLAIN), n);
}

void *mem_alloc_value(size_t n)
{
    return or_panic(alloc_counted(n, KIND_VALUE), n);
}

void *mem_zalloc(size_t n)
{
    return or_panic(alloc_counted(n, KIND_ZEROED), n);
}

void *mem_zalloc_dense(size_t n)
{
    return memset(mem_alloc(n), 0, n);
}

void *mem_realloc(void *p, size_t n)
{
    return or_panic(realloc_counted(p, n, KIND_PLAIN), n);
}

void *mem_realloc_value(void *p, size_t n)
{
    return or_panic(realloc_counted(p, n, KIND_VALUE), n);
}

/* Copies of this function in its hundreds of callers would only make the program larger. */
__attribute__((noinline)) void mem_free(void *p)
{
    if (!p)
        return;
    size_t usable = mem_usable(p);
    mem_account(-(int64_t)usable);
    if (value_heap_owns(p)) {
        ASSERT(is_main);
        value_heap_free(p);
    } else {
        raw_free(p, usable);
    }
}

void mem_free_uncounted(void *p)
{
    ASSERT(!value_heap_owns(p));
    raw_free(p, raw_usable(p));
}

/* Counts a try_ allocation down; true when this is the one that shall fail. */
static bool injected_failure(void)
{
    uint64_t left = atomic_load_explicit(&fail_after, memory_order_relaxed);
    if (__builtin_expect(left == 0, 1))
        return false;
    bool stays = left == 1 && atomic_load_explicit(&fail_all, memory_order_relaxed);
    atomic_store_explicit(&fail_after, stays ? 1 : left - 1, memory_order_relaxed);
    return left == 1;
}

void mem_fail_from(uint64_t n)
{
    atomic_store_explicit(&fail_all, true, memory_order_relaxed);
    atomic_store_explicit(&fail_after, n, memory_order_relaxed);
}

void mem_fail_after(uint64_t n)
{
    atomic_store_explicit(&fail_all, false, memory_order_relaxed);
    atomic_store_explicit(&fail_after, n, memory_order_relaxed);
}

void mem_fail_over(size_t n)
{
    request_max = n ? n : REQUEST_MAX;
}

bool mem_could_map(size_t n)
{
    void *p = mmap(NULL, n, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    return p != MAP_FAILED && munmap(p, n) == 0;
}

bool mem_could_have(size_t n)
{
    if (n < MEM_ASK_MIN && n <= request_max)
        return true;
    if (n > request_max || injected_failure())
        return false;
    /* Of the kernel and not of the allocator: what that keeps for itself, others (slabs) would not get. */
    return mem_could_map(n + n / 4 + MEM_ASK_MIN * 4); /* for the rounding and metadata of allocators */
}

void *mem_try_map_aligned(size_t n, size_t alignment)
{
    char *p = mmap(NULL, n + alignment, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (p == MAP_FAILED)
        return NULL;
    size_t before = -(uintptr_t)p % alignment;
    if (before)
        (void)munmap(p, before);
    p += before;
    (void)munmap(p + n, alignment - before);
    mem_advise_small(p, n);
    return p;
}

/* Before Linux 5.8 the first write to a huge page after a fork copies all of it. */
static bool forks_copy_small_pages(void)
{
    static atomic_int known; /* 1: yes, -1: no */
    int k = atomic_load_explicit(&known, memory_order_relaxed);
    if (k == 0) {
        struct utsname name;
        int major = 0, minor = 0;
        (void)(uname(&name) == 0 && sscanf(name.release, "%d.%d", &major, &minor));
        k = major > 5 || (major == 5 && minor >= 8) ? 1 : -1;
        atomic_store_explicit(&known, k, memory_order_relaxed);
    }
    return k > 0;
}

bool mem_huge_pages_are_enabled(void)
{
    enum { DISABLED_WITHOUT_EXCEPTION = 1 };
    if (!forks_copy_small_pages() || prctl(PR_GET_THP_DISABLE, 0, 0, 0, 0) == DISABLED_WITHOUT_EXCEPTION)
        return false;
    char text[64] = { 0 };
    int fd = open("/sys/kernel/mm/transparent_hugepage/enabled", O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return false;
    ssize_t n = read(fd, text, sizeof(text) - 1);
    close(fd);
    return n > 0 && !strstr(text, "[never]");
}

void mem_advise_huge(void *p, size_t n)
{
    if (forks_copy_small_pages())
        (void)madvise(p, n, MADV_HUGEPAGE);
}

void mem_advise_small(void *p, size_t n)
{
    (void)madvise(p, n, MADV_NOHUGEPAGE);
}

void *mem_map(size_t n)
{
    void *p = mmap(NULL, n, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (p == MAP_FAILED)
        PANIC("Out of memory mapping %zu bytes", n);
    return p;
}

static void count_mapped(int64_t delta)
{
    mem_account(delta);
    atomic_fetch_add(&mapped_bytes, (size_t)delta);
}

static void *try_map(size_t n)
{
    return mem_try_map_aligned(n, n >= MEM_HUGE_PAGE ? MEM_HUGE_PAGE : mem_page_bytes());
}

static void *try_grow_by_copy(void *p, size_t from, size_t to)
{
    void *q = try_map(to);
    if (q) {
        memcpy(q, p, from);
        mem_unmap(p, from);
    }
    return q;
}

/* A move between aligned addresses keeps huge pages whole, and it moves page tables instead of each of their entries.
 *
 * A failed mremap() may already have unmapped its target, which another thread could then own, so the target is never
 * unmapped here. With a limit on the address space, where that failure is likely, the kernel chooses the address. */
static void *try_grow(void *p, size_t from, size_t to)
{
    if (mremap(p, from, to, 0) != MAP_FAILED)
        return p;
    if (errno == EFAULT) /* Advice has split the range, and a forked child cannot join the parts again. */
        return try_grow_by_copy(p, from, to);
    void *target = mem_address_space_is_limited() ? NULL : try_map(to);
    void *q = mremap(p, from, to, MREMAP_MAYMOVE | (target ? MREMAP_FIXED : 0), target);
    return q == MAP_FAILED ? NULL : q;
}

void *mem_try_remap(void *p, size_t from, size_t to)
{
    if (to > request_max || injected_failure())
        return NULL;
    will_take(to - from);
    void *q = p ? try_grow(p, from, to) : try_map(to);
    if (!q)
        return NULL;
    count_mapped((int64_t)(to - from));
    atomic_fetch_add(&mapped_ever, to - from);
    return q;
}

void mem_count_as_spare(int64_t delta)
{
    count_mapped(-delta);
    atomic_fetch_add(&spare_bytes, (size_t)delta);
}

size_t mem_spare_bytes(void)
{
    return atomic_load(&spare_bytes);
}

bool mem_try_reuse(size_t n)
{
    if (n > request_max || injected_failure())
        return false;
    atomic_fetch_add(&mapped_ever, n);
    return true;
}

/* Unmaps in pieces, because the kernel makes other threads wait with their own mappings and forks during each call. */
void mem_unmap_uncounted(void *p, size_t n)
{
    enum { PIECE = 4 * 1024 * 1024 };
    for (size_t at = 0; at < n; at += PIECE)
        (void)munmap((char *)p + at, n - at < PIECE ? n - at : PIECE);
    atomic_fetch_sub(&mapped_bytes, n);
}

void mem_unmap(void *p, size_t n)
{
    (void)munmap(p, n);
}

size_t mem_page_bytes(void)
{
    return (size_t)sysconf(_SC_PAGESIZE);
}

void mem_populate(void *p, size_t n)
{
    uintptr_t page = mem_page_bytes();
    uintptr_t first = ((uintptr_t)p + page - 1) & ~(page - 1);
    uintptr_t end = ((uintptr_t)p + n) & ~(page - 1);
    if (end > first && end - first >= POPULATE_MIN)
        (void)madvise((void *)first, end - first, MADV_POPULATE_WRITE); /* an older kernel refuses, and faults */
}

/* The kernel refuses to release locked pages. */
void mem_zero_by_release(void *p, size_t n)
{
    size_t page = mem_page_bytes(), head = -(uintptr_t)p % page, tail = ((uintptr_t)p + n) % page;
    if (n < head + page || madvise((char *)p + head, n - head - tail, MADV_DONTNEED) != 0) {
        memset(p, 0, n);
        return;
    }
    memset(p, 0, head);
    memset((char *)p + n - tail, 0, tail);
}

static bool is_limited(int resource)
{
    struct rlimit limit;
    return getrlimit(resource, &limit) == 0 && limit.rlim_cur != RLIM_INFINITY;
}

bool mem_address_space_is_limited(void)
{
    static usec_t known_until;
    static bool known;
    usec_t now = clock_monotonic_us();
    if (now >= known_until) {
        known = is_limited(RLIMIT_AS) || is_limited(RLIMIT_DATA);
        known_until = now + 100000;
    }
    return known;
}

/* New pages are zero, and a block that was used rarely starts with zeros. A wrong guess costs only time. */
void mem_populate_if_unused(void *p, size_t n)
{
    enum { SAMPLE = 32 };
    if (n < POPULATE_MIN)
        return;
    volatile char *bytes = p;
    bytes[0] = 0; /* Reading first would cost a second page fault. */
    for (int i = 1; i < SAMPLE; i++) {
        if (bytes[i])
            return;
    }
    mem_populate(p, n);
}

void *mem_try_alloc(size_t n)
{
    return injected_failure() ? NULL : alloc_counted(n, KIND_PLAIN);
}

void *mem_try_realloc(void *p, size_t n)
{
    return injected_failure() ? NULL : realloc_counted(p, n, KIND_PLAIN);
}

void *mem_try_alloc_value(size_t n)
{
    return injected_failure() ? NULL : alloc_counted(n, KIND_VALUE);
}

void *mem_try_realloc_value(void *p, size_t n)
{
    return injected_failure() ? NULL : realloc_counted(p, n, KIND_VALUE);
}

void *mem_dup(const void *p, size_t n)
{
    void *copy = mem_alloc(n);
    if (n)
        memcpy(copy, p, n);
    return copy;
}

char *mem_text(const void *p, size_t n)
{
    char *copy = mem_alloc(n + 1);
    if (n)
        memcpy(copy, p, n);
    copy[n] = '\0';
    return copy;
}

char *mem_strdup(const char *s)
{
    return mem_text(s, strlen(s));
}

char *mem_concat(const char *first, const char *second)
{
    char *text = mem_alloc(strlen(first) + strlen(second) + 1);
    (void)stpcpy(stpcpy(text, first), second);
    return text;
}

size_t mem_usable(const void *p)
{
    if (value_heap_owns(p))
        return value_heap_size(p);
    return p ? raw_usable(p) : 0;
}
