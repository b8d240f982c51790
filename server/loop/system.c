/* Reads kernel settings, container limits and their effects on this process. server/observe/doctor_system.c evaluates
 * them. */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#include "common/clock.h"
#include "common/memory/alloc.h"
#include "server/loop/process.h"

enum { PATH_BYTES = 1024, TEXT_BYTES = 16384 };

/* Reads the start of a small kernel file. Returns false if it is missing or empty. */
static bool read_file(const char *root, const char *path, char *text, size_t size)
{
    char whole[PATH_BYTES];
    *text = '\0';
    if (snprintf(whole, sizeof(whole), "%s%s", root, path) >= (int)sizeof(whole))
        return false;
    int fd = open(whole, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return false;
    ssize_t n = read(fd, text, size - 1);
    close(fd);
    text[n > 0 ? n : 0] = '\0';
    return n > 0;
}

static int64_t read_number(const char *root, const char *path)
{
    char text[64];
    return read_file(root, path, text, sizeof(text)) ? strtoll(text, NULL, 10) : -1;
}

/* Returns the number after a word at the start of a line, as in "VmSwap:   12 kB", or -1. */
static int64_t number_of(const char *text, const char *word)
{
    size_t n = strlen(word);
    for (const char *line = text; line; line = strchr(line, '\n')) {
        line += *line == '\n';
        if (strncmp(line, word, n) == 0)
            return strtoll(line + n, NULL, 10);
    }
    return -1;
}

void process_read_settings(const char *root, struct process_system *s)
{
    char mode[128];
    *s = (struct process_system){ .cpu_periods = -1, .listen_overflows = -1, .swapped = -1, .memory_limit = -1 };
    s->overcommit = (int)read_number(root, "/proc/sys/vm/overcommit_memory");
    s->somaxconn = (int)read_number(root, "/proc/sys/net/core/somaxconn");
    s->huge_pages = read_file(root, "/sys/kernel/mm/transparent_hugepage/enabled", mode, sizeof(mode))
                        ? strstr(mode, "[always]") != NULL
                        : -1;
    if (read_file(root, "/sys/devices/system/clocksource/clocksource0/current_clocksource", s->clock_source,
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

/* Finds this process's cgroup for a controller, such as "/a/b", or "" for the root. *ret_old is true for cgroup v1.
 * Returns false if there is none. */
static bool find_group(const char *root, const char *controller, char *ret_path, size_t size, bool *ret_old)
{
    char text[TEXT_BYTES], word[64];
    bool found = false;
    if (!read_file(root, "/proc/self/cgroup", text, sizeof(text)))
        return false;
    snprintf(word, sizeof(word), ",%s,", controller);
    char *rest = text;
    for (char *line; (line = strsep(&rest, "\n"));) {
        char *controllers = strchr(line, ':'), *path = controllers ? strchr(controllers + 1, ':') : NULL;
        if (!path)
            continue;
        *path++ = '\0';
        *controllers = ',';
        char list[256];
        snprintf(list, sizeof(list), "%s,", controllers);
        bool old = strstr(list, word) != NULL;
        if (!old && (found || strcmp(list, ",,") != 0))
            continue;
        snprintf(ret_path, size, "%s", strcmp(path, "/") == 0 ? "" : path);
        *ret_old = old;
        found = true;
        if (old)
            break;
    }
    return found;
}

struct group {
    const char *root, *controller;
    char path[512];
    bool old; /* cgroup v1 */
};

static bool group_read(const struct group *g, const char *name, char *text, size_t size)
{
    char path[PATH_BYTES];
    snprintf(path, sizeof(path), "/sys/fs/cgroup%s%s%s/%s", g->old ? "/" : "", g->old ? g->controller : "", g->path,
             name);
    return read_file(g->root, path, text, size);
}

/* Returns the number after `word` in the file, or -1. The value "max" is read as 0. */
static int64_t group_number(const struct group *g, const char *name, const char *word)
{
    char text[TEXT_BYTES];
    return group_read(g, name, text, sizeof(text)) ? number_of(text, word) : -1;
}

/* Visits this process's cgroup and each ancestor, because any of them may set a limit. In a container, only the root
 * may exist, while /proc shows the host's path. */
static void each_group(const char *root, const char *controller, void (*visit)(const struct group *, void *), void *ctx)
{
    struct group g = { .root = root, .controller = controller };
    if (!find_group(root, controller, g.path, sizeof(g.path), &g.old))
        return;
    for (;;) {
        visit(&g, ctx);
        char *last = strrchr(g.path, '/');
        if (!last)
            return;
        *last = '\0';
    }
}

/* A limit is positive, 0 if there is none, or -1 if it is unknown. */
static int64_t lower_limit(int64_t a, int64_t b)
{
    if (a > 0 && b > 0)
        return a < b ? a : b;
    return a > b ? a : b;
}

/* Above memory.high, the kernel throttles the process. The hierarchical limit includes the ancestors that a container
 * cannot see. */
static int64_t group_memory_limit(const struct group *g)
{
    if (!g->old)
        return lower_limit(group_number(g, "memory.max", ""), group_number(g, "memory.high", ""));
    int64_t limit = lower_limit(group_number(g, "memory.limit_in_bytes", ""),
                                group_number(g, "memory.stat", "hierarchical_memory_limit "));
    return limit < INT64_C(1) << 60 ? limit : 0; /* Without a limit, cgroup v1 reports a huge number. */
}

static void take_memory_limit(const struct group *g, void *ctx)
{
    int64_t *lowest = ctx;
    *lowest = lower_limit(*lowest, group_memory_limit(g));
}

uint64_t process_memory_available(const char *root)
{
    int64_t lowest = process_memory_total();
    each_group(root, "memory", take_memory_limit, &lowest);
    return (uint64_t)lowest;
}

/* Keeps the values of the cgroup that was throttled most. */
static void take_throttling(const struct group *g, void *ctx)
{
    struct process_system *s = ctx;
    char text[4096];
    if (!group_read(g, "cpu.stat", text, sizeof(text)))
        return;
    int64_t periods = number_of(text, "nr_periods "), stopped = number_of(text, "nr_throttled ");
    int64_t us = number_of(text, "throttled_usec "), ns = number_of(text, "throttled_time ");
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
    if (!read_file(root, "/proc/net/netstat", text, sizeof(text)))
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
    if (read_file(root, "/proc/self/status", text, sizeof(text))) {
        int64_t swapped = number_of(text, "VmSwap:"), resident = number_of(text, "VmRSS:");
        s->swapped = swapped < 0 ? -1 : swapped * 1024;
        s->resident = resident < 0 ? 0 : resident * 1024;
    }
    /* Reading smaps_rollup walks all memory, so do it only if huge pages are in effect on a kernel that copies them
     * whole after a fork. The server requests none there. */
    if (s->huge_pages == 1 && !mem_huge_pages_are_enabled() && prctl(PR_GET_THP_DISABLE, 0, 0, 0, 0) == 0 &&
        read_file(root, "/proc/self/smaps_rollup", text, sizeof(text)) && number_of(text, "AnonHugePages:") > 0)
        s->huge_bytes = number_of(text, "AnonHugePages:") * 1024;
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
    each_group(root, "memory", take_memory_limit, &s->memory_limit);
    each_group(root, "cpu", take_throttling, s);
    s->listen_overflows = listen_overflows(root);
    read_memory(root, s);
    read_disk(snapshot, s);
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
static void take_memory_share(const struct group *g, void *ctx)
{
    struct process_limits *l = ctx;
    int64_t limit = group_memory_limit(g);
    if (limit <= 0)
        return;
    int64_t used = group_number(g, g->old ? "memory.usage_in_bytes" : "memory.current", "");
    int64_t files = group_number(g, "memory.stat", g->old ? "total_inactive_file " : "inactive_file ");
    double share = (double)(used - (files > 0 ? files : 0)) / (double)limit;
    if (share > l->memory_share)
        l->memory_share = share;
}

void process_read_limits(const char *root, struct process_limits *ret_limits)
{
    struct process_limits l = { 0 };
    struct process_load load;
    struct statvfs disk;
    process_load_get(&load);
    l.throttled_s = load.throttled_s;
    l.disk_free = statvfs(".", &disk) == 0 ? (double)disk.f_bavail * (double)disk.f_frsize : 0;
    each_group(root, "memory", take_memory_share, &l);
    *ret_limits = l;
}
