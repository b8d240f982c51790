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

struct group_file {
    const char *controller, *old, *new; /* names of the same file in cgroup 1 and 2 */
};

/* Calls `visit` with the file's text for this process's cgroup and each ancestor, because any of them may set a limit.
 * In a container, only the root may exist, while /proc shows the host's path. */
static void each_group(const char *root, const struct group_file *f,
                       void (*visit)(struct process_system *, const char *), struct process_system *s)
{
    char group[512], path[PATH_BYTES], text[4096];
    bool old;
    if (!find_group(root, f->controller, group, sizeof(group), &old))
        return;
    for (;;) {
        snprintf(path, sizeof(path), "/sys/fs/cgroup%s%s%s/%s", old ? "/" : "", old ? f->controller : "", group,
                 old ? f->old : f->new);
        if (read_file(root, path, text, sizeof(text)))
            visit(s, text);
        char *last = strrchr(group, '/');
        if (!last)
            return;
        *last = '\0';
    }
}

static void take_memory_limit(struct process_system *s, const char *text)
{
    const int64_t none = INT64_C(1) << 60; /* for no limit, cgroup v1 has a huge number and v2 has "max" */
    int64_t limit = text[0] == 'm' ? none : strtoll(text, NULL, 10);
    if (s->memory_limit < 0)
        s->memory_limit = 0;
    if (limit > 0 && limit < none && (s->memory_limit == 0 || limit < s->memory_limit))
        s->memory_limit = limit;
}

static const struct group_file memory_limit_file = { "memory", "memory.limit_in_bytes", "memory.max" };

uint64_t process_memory_available(const char *root)
{
    struct process_system s = { 0 };
    int64_t physical = process_memory_total();
    each_group(root, &memory_limit_file, take_memory_limit, &s);
    return (uint64_t)(s.memory_limit > 0 && s.memory_limit < physical ? s.memory_limit : physical);
}

/* Keeps the values of the cgroup that was throttled most. */
static void take_throttling(struct process_system *s, const char *text)
{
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
    /* Reading smaps_rollup walks all memory, so do it only if transparent huge pages are in effect. */
    if (s->huge_pages == 1 && prctl(PR_GET_THP_DISABLE, 0, 0, 0, 0) == 0 &&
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
    static const struct group_file cpu = { "cpu", "cpu.stat", "cpu.stat" };
    process_read_settings(root, s);
    process_time_clock(s);
    each_group(root, &memory_limit_file, take_memory_limit, s);
    each_group(root, &cpu, take_throttling, s);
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

static int64_t group_number(const char *root, const char *group, bool old, const char *name)
{
    char path[PATH_BYTES];
    snprintf(path, sizeof(path), "/sys/fs/cgroup%s%s/%s", old ? "/memory" : "", group, name);
    return read_number(root, path);
}

/* Returns the fraction of the limit in use, excluding reclaimable page cache such as a snapshot that was just
 * written. */
static double memory_share(const char *root, const char *group, bool old)
{
    const int64_t none = INT64_C(1) << 60; /* "max" parses as 0 */
    char path[PATH_BYTES], stat[TEXT_BYTES];
    int64_t limit = group_number(root, group, old, old ? "memory.limit_in_bytes" : "memory.max");
    if (limit <= 0 || limit >= none)
        return 0;
    int64_t used = group_number(root, group, old, old ? "memory.usage_in_bytes" : "memory.current");
    snprintf(path, sizeof(path), "/sys/fs/cgroup%s%s/memory.stat", old ? "/memory" : "", group);
    int64_t files = read_file(root, path, stat, sizeof(stat))
                        ? number_of(stat, old ? "total_inactive_file " : "inactive_file ")
                        : 0;
    return files < used ? (double)(used - (files > 0 ? files : 0)) / (double)limit : 0;
}

void process_read_limits(const char *root, struct process_limits *ret_limits)
{
    struct process_limits l = { 0 };
    struct process_load load;
    struct statvfs disk;
    char group[512];
    bool old;
    process_load_get(&load);
    l.throttled_s = load.throttled_s;
    l.disk_free = statvfs(".", &disk) == 0 ? (double)disk.f_bavail * (double)disk.f_frsize : 0;
    bool more = find_group(root, "memory", group, sizeof(group), &old);
    while (more) { /* take the maximum over this cgroup and its ancestors */
        double share = memory_share(root, group, old);
        l.memory_share = share > l.memory_share ? share : l.memory_share;
        char *last = strrchr(group, '/');
        more = last != NULL;
        if (last)
            *last = '\0';
    }
    *ret_limits = l;
}
