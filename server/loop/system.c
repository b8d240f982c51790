/* Reads kernel settings, container limits and their effects on this process. server/observe/doctor_system.c evaluates
 * them. */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <linux/magic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#include "common/cgroup.h"
#include "common/clock.h"
#include "common/memory/alloc.h"
#include "common/sizes.h"
#include "server/loop/process.h"
#include "server/loop/supervisor.h"

enum { TEXT_BYTES = 16384 };

static int64_t read_number(const char *root, const char *path)
{
    char text[64];
    return kernel_file_read(root, path, text, sizeof(text)) ? strtoll(text, NULL, 10) : -1;
}

void process_read_settings(const char *root, struct process_system *s)
{
    char mode[128];
    *s = (struct process_system){ .cpu_periods = -1, .listen_overflows = -1, .swapped = -1, .memory_limit = -1 };
    s->overcommit = (int)read_number(root, "/proc/sys/vm/overcommit_memory");
    s->somaxconn = (int)read_number(root, "/proc/sys/net/core/somaxconn");
    s->huge_pages = kernel_file_read(root, "/sys/kernel/mm/transparent_hugepage/enabled", mode, sizeof(mode))
                        ? strstr(mode, "[always]") != NULL
                        : -1;
    if (kernel_file_read(root, "/sys/devices/system/clocksource/clocksource0/current_clocksource", s->clock_source,
                         sizeof(s->clock_source)))
        s->clock_source[strcspn(s->clock_source, "\n")] = '\0';
}

/* ---- the clock ---- */

static void read_by_library(void)
{
    struct timespec t;
    (void)clock_gettime(CLOCK_MONOTONIC, &t);
}

static void read_by_call(void)
{
    struct timespec t;
    (void)syscall(SYS_clock_gettime, CLOCK_MONOTONIC, &t);
}

/* Returns the nanoseconds per call in the fastest of several rounds, because the process may be preempted. */
static double time_of(void (*read_clock)(void))
{
    enum { ROUNDS = 5, READS = 200 };
    int64_t best = INT64_MAX;
    for (int round = 0; round < ROUNDS; round++) {
        struct timespec from, to;
        (void)clock_gettime(CLOCK_MONOTONIC, &from);
        for (int i = 0; i < READS; i++)
            read_clock();
        (void)clock_gettime(CLOCK_MONOTONIC, &to);
        int64_t took = (to.tv_sec - from.tv_sec) * 1000000000 + to.tv_nsec - from.tv_nsec;
        best = took < best ? took : best;
    }
    return (double)best / READS;
}

void process_time_clock(struct process_system *s)
{
    s->clock_ns = time_of(read_by_library);
    s->clock_is_call = s->clock_ns > 0.75 * time_of(read_by_call);
}

/* ---- the container ---- */

/* A limit is positive, 0 if there is none, or -1 if it is unknown. */
static int64_t lower_limit(int64_t a, int64_t b)
{
    if (a > 0 && b > 0)
        return a < b ? a : b;
    return a > b ? a : b;
}

/* Above memory.high, the kernel throttles the process. The hierarchical limit includes the ancestors that a container
 * cannot see. */
static int64_t group_memory_limit(const struct cgroup *g)
{
    if (!g->old)
        return lower_limit(cgroup_number(g, "memory.max", ""), cgroup_number(g, "memory.high", ""));
    int64_t limit = lower_limit(cgroup_number(g, "memory.limit_in_bytes", ""),
                                cgroup_number(g, "memory.stat", "hierarchical_memory_limit "));
    return limit < INT64_C(1) << 60 ? limit : 0; /* Without a limit, cgroup v1 reports a huge number. */
}

static void take_memory_limit(const struct cgroup *g, void *ctx)
{
    int64_t *lowest = ctx;
    *lowest = lower_limit(*lowest, group_memory_limit(g));
}

uint64_t process_memory_available(const char *root)
{
    int64_t lowest = process_memory_total();
    cgroup_each(root, "memory", take_memory_limit, &lowest);
    return (uint64_t)lowest;
}

/* Keeps the values of the cgroup that was throttled most. */
static void take_throttling(const struct cgroup *g, void *ctx)
{
    struct process_system *s = ctx;
    char text[4096];
    if (!cgroup_read(g, "cpu.stat", text, sizeof(text)))
        return;
    int64_t periods = kernel_file_number(text, "nr_periods "), stopped = kernel_file_number(text, "nr_throttled ");
    int64_t us = kernel_file_number(text, "throttled_usec "), ns = kernel_file_number(text, "throttled_time ");
    if (s->cpu_periods < 0)
        s->cpu_periods = 0;
    if (periods <= 0 || stopped < s->cpu_throttled)
        return;
    s->cpu_periods = periods;
    s->cpu_throttled = stopped;
    s->cpu_throttled_us = us >= 0 ? us : ns > 0 ? ns / 1000 : 0;
}

/* ---- the process ---- */

/* Returns the listen queue overflows of this network namespace. The first TcpExt line has names, the second values. */
static int64_t listen_overflows(const char *root)
{
    char text[TEXT_BYTES], *names = NULL, *values = NULL;
    if (!kernel_file_read(root, "/proc/net/netstat", text, sizeof(text)))
        return -1;
    char *rest = text;
    for (char *line; !values && (line = strsep(&rest, "\n"));) {
        if (strncmp(line, "TcpExt:", 7) != 0)
            continue;
        if (names)
            values = line;
        else
            names = line;
    }
    while (names && values) {
        char *name = strsep(&names, " "), *value = strsep(&values, " ");
        if (value && strcmp(name, "ListenOverflows") == 0)
            return strtoll(value, NULL, 10);
    }
    return -1;
}

static void read_memory(const char *root, struct process_system *s)
{
    char text[4096];
    if (kernel_file_read(root, "/proc/self/status", text, sizeof(text))) {
        int64_t swapped = kernel_file_number(text, "VmSwap:"), resident = kernel_file_number(text, "VmRSS:");
        s->swapped = swapped < 0 ? -1 : swapped * 1024;
        s->resident = resident < 0 ? 0 : resident * 1024;
    }
    /* Reading smaps_rollup walks all memory, so do it only if huge pages are in effect on a kernel that copies them
     * whole after a fork. The server requests none there. */
    if (s->huge_pages == 1 && !mem_huge_pages_are_enabled() && prctl(PR_GET_THP_DISABLE, 0, 0, 0, 0) == 0 &&
        kernel_file_read(root, "/proc/self/smaps_rollup", text, sizeof(text)) &&
        kernel_file_number(text, "AnonHugePages:") > 0)
        s->huge_bytes = kernel_file_number(text, "AnonHugePages:") * 1024;
}

static void read_disk(const char *snapshot, struct process_system *s)
{
    struct statvfs disk;
    struct stat file;
    if (statvfs(".", &disk) == 0) {
        s->disk_free = (int64_t)disk.f_bavail * (int64_t)disk.f_frsize;
        /* Excludes reserved blocks, as df does. */
        s->disk_size = (int64_t)(disk.f_blocks - disk.f_bfree + disk.f_bavail) * (int64_t)disk.f_frsize;
    }
    s->snapshot_size = stat(snapshot, &file) == 0 ? file.st_size : 0;
}

void process_read_system(const char *root, const char *snapshot, struct process_system *s)
{
    process_read_settings(root, s);
    process_time_clock(s);
    cgroup_each(root, "memory", take_memory_limit, &s->memory_limit);
    cgroup_each(root, "cpu", take_throttling, s);
    s->cpus = supervisor_state() ? 1 : cgroup_usable_cpus(root);
    s->listen_overflows = listen_overflows(root);
    read_memory(root, s);
    read_disk(snapshot, s);
}

void process_file_changes(const char *path, int64_t *ret_written, int64_t *ret_changed)
{
    struct stat file = { 0 };
    (void)stat(path, &file);
    *ret_written = file.st_mtim.tv_sec * INT64_C(1000000000) + file.st_mtim.tv_nsec;
    *ret_changed = file.st_ctim.tv_sec * INT64_C(1000000000) + file.st_ctim.tv_nsec;
}

int64_t process_file_time(const char *path)
{
    struct stat file;
    return stat(path, &file) == 0 ? file.st_mtime : 0;
}

bool process_is_supervised(void)
{
    return getpid() == 1 || getenv("INVOCATION_ID") || getenv("NOTIFY_SOCKET") || getenv("KUBERNETES_SERVICE_HOST");
}

/* ---- what changes from second to second ---- */

/* Keeps the highest fraction of a limit that is in use, excluding reclaimable page cache such as a snapshot that was
 * just written. */
static void take_memory_share(const struct cgroup *g, void *ctx)
{
    struct process_limits *l = ctx;
    int64_t limit = group_memory_limit(g);
    if (limit <= 0)
        return;
    int64_t used = cgroup_number(g, g->old ? "memory.usage_in_bytes" : "memory.current", "");
    int64_t files = cgroup_number(g, "memory.stat", g->old ? "total_inactive_file " : "inactive_file ");
    double share = (double)(used - (files > 0 ? files : 0)) / (double)limit;
    if (share > l->memory_share)
        l->memory_share = share;
}

bool process_disk_is_full(int64_t bytes, const char *file)
{
    struct process_system s = { 0 };
    read_disk(file, &s);
    return s.disk_size > 0 && s.disk_free < bytes + s.snapshot_size;
}

struct process_disk_room process_disk_room(const char *directory)
{
    struct statfs disk;
    if (statfs(directory, &disk) < 0 || disk.f_blocks == 0)
        return (struct process_disk_room){ .bytes = UINT64_MAX };
    uint64_t blocks = geteuid() == 0 ? disk.f_bfree : disk.f_bavail; /* Only root may use the reserved blocks. */
    return (struct process_disk_room){
        .bytes = blocks * (uint64_t)disk.f_frsize,
        .is_exact = disk.f_type == EXT4_SUPER_MAGIC || disk.f_type == XFS_SUPER_MAGIC || disk.f_type == TMPFS_MAGIC,
    };
}

static uint64_t left_under(int resource, const char *field)
{
    struct rlimit limit;
    char status[4096];
    if (getrlimit(resource, &limit) < 0 || limit.rlim_cur == RLIM_INFINITY ||
        !kernel_file_read("", "/proc/self/status", status, sizeof(status)))
        return UINT64_MAX;
    return excess(limit.rlim_cur, (size_t)kernel_file_number(status, field) * 1024);
}

uint64_t process_address_space_left(void)
{
    return least(left_under(RLIMIT_AS, "VmSize:"), left_under(RLIMIT_DATA, "VmData:"));
}

void process_read_limits(const char *root, struct process_limits *ret_limits)
{
    struct process_limits l = { 0 };
    struct process_load load;
    struct statvfs disk;
    process_load_get(&load);
    l.throttled_s = load.throttled_s;
    l.disk_free = statvfs(".", &disk) == 0 ? (double)disk.f_bavail * (double)disk.f_frsize : 0;
    cgroup_each(root, "memory", take_memory_share, &l);
    *ret_limits = l;
}
