/* Measures the event loop's CPU time and the time that it waits for a CPU (see process.h).
 *
 * eventloop_duration_sum cannot provide this: it misses the kernel's work for sends, which happens in the waiting
 * system call, and it counts time without a CPU as work. */
#include "server/loop/process.h"

#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "common/clock.h"

static bool read_text(const char *path, char *text, size_t size)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return false;
    ssize_t n = read(fd, text, size - 1);
    close(fd);
    text[n > 0 ? n : 0] = '\0';
    return n > 0;
}

double process_throttled_in(const char *stat)
{
    unsigned long long time;
    const char *field = strstr(stat, "throttled_usec "); /* cgroup 2 */
    if (field && sscanf(field, "throttled_usec %llu", &time) == 1)
        return (double)time / 1e6;
    field = strstr(stat, "throttled_time "); /* cgroup 1, in nanoseconds */
    if (field && sscanf(field, "throttled_time %llu", &time) == 1)
        return (double)time / 1e9;
    return 0;
}

bool process_cgroup_in(const char *cgroups, char *ret_path, size_t size)
{
    for (const char *line = cgroups; line && *line; line = strchr(line, '\n')) {
        line += *line == '\n';
        char controllers[128], path[512];
        if (sscanf(line, "%*d:%127[^:\n]:%511[^\n]", controllers, path) == 2) {
            char list[sizeof(controllers) + 2];
            snprintf(list, sizeof(list), ",%s,", controllers);
            if (strstr(list, ",cpu,"))
                return snprintf(ret_path, size, "/sys/fs/cgroup/cpu%s/cpu.stat", path) < (int)size;
        } else if (sscanf(line, "0::%511[^\n]", path) == 1) {
            return snprintf(ret_path, size, "/sys/fs/cgroup%s/cpu.stat", path) < (int)size;
        }
    }
    return false;
}

/* In a container, the process's cgroup may be mounted as the root while /proc shows the host's path. */
static double throttled(void)
{
    char text[4096], path[600];
    if (read_text("/proc/self/cgroup", text, sizeof(text)) && process_cgroup_in(text, path, sizeof(path)) &&
        read_text(path, text, sizeof(text)))
        return process_throttled_in(text);
    if (read_text("/sys/fs/cgroup/cpu.stat", text, sizeof(text)) ||
        read_text("/sys/fs/cgroup/cpu/cpu.stat", text, sizeof(text)))
        return process_throttled_in(text);
    return 0;
}

static double waited(void)
{
    char text[128];
    unsigned long long active_ns, wait_ns;
    if (!read_text("/proc/thread-self/schedstat", text, sizeof(text)) ||
        sscanf(text, "%llu %llu", &active_ns, &wait_ns) != 2)
        return 0;
    return (double)wait_ns / 1e9;
}

void process_load_get(struct process_load *ret_load)
{
    enum { FRESH_US = 1000000 }; /* reading the files takes 80 us, and some clients poll INFO constantly */
    static _Thread_local struct process_load known;
    static _Thread_local usec_t known_at;
    usec_t now = clock_monotonic_us();
    if (known_at == 0 || now - known_at >= FRESH_US) {
        known.wait_s = waited();
        known.throttled_s = throttled();
        known_at = now;
    }
    known.active_s = (double)clock_thread_cpu_us() / 1e6;
    *ret_load = known;
}
