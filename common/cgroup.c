/* See cgroup.h. */
#include "common/cgroup.h"

#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/durable.h"

enum { PATH_BYTES = 1024, TEXT_BYTES = 16384 };

bool kernel_file_read(const char *root, const char *path, char *text, size_t size)
{
    char whole[PATH_BYTES];
    *text = '\0';
    return snprintf(whole, sizeof(whole), "%s%s", root, path) < (int)sizeof(whole) && file_read_text(whole, text, size);
}

int64_t kernel_file_number(const char *text, const char *word)
{
    size_t n = strlen(word);
    for (const char *line = text; line; line = strchr(line, '\n')) {
        line += *line == '\n';
        if (strncmp(line, word, n) == 0)
            return strtoll(line + n, NULL, 10);
    }
    return -1;
}

/* Finds this process's cgroup for a controller, such as "/a/b", or "" for the root. *ret_old is true for cgroup v1.
 * Returns false if there is none. */
static bool find_group(const char *root, const char *controller, char *ret_path, size_t size, bool *ret_old)
{
    char text[TEXT_BYTES], word[64];
    bool found = false;
    if (!kernel_file_read(root, "/proc/self/cgroup", text, sizeof(text)))
        return false;
    (void)snprintf(word, sizeof(word), ",%s,", controller);
    char *rest = text;
    for (char *line; (line = strsep(&rest, "\n"));) {
        char *controllers = strchr(line, ':'), *path = controllers ? strchr(controllers + 1, ':') : NULL;
        if (!path)
            continue;
        *path++ = '\0';
        *controllers = ',';
        char list[256];
        (void)snprintf(list, sizeof(list), "%s,", controllers);
        bool old = strstr(list, word) != NULL;
        if (!old && (found || strcmp(list, ",,") != 0))
            continue;
        (void)snprintf(ret_path, size, "%s", strcmp(path, "/") == 0 ? "" : path);
        *ret_old = old;
        found = true;
        if (old)
            break;
    }
    return found;
}

bool cgroup_read(const struct cgroup *g, const char *name, char *text, size_t size)
{
    char path[PATH_BYTES];
    (void)snprintf(path, sizeof(path), "/sys/fs/cgroup%s%s%s/%s", g->old ? "/" : "", g->old ? g->controller : "",
                   g->path, name);
    return kernel_file_read(g->root, path, text, size);
}

int64_t cgroup_number(const struct cgroup *g, const char *name, const char *word)
{
    char text[TEXT_BYTES];
    return cgroup_read(g, name, text, sizeof(text)) ? kernel_file_number(text, word) : -1;
}

void cgroup_each(const char *root, const char *controller, void (*visit)(const struct cgroup *, void *), void *ctx)
{
    struct cgroup g = { .root = root, .controller = controller };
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

/* Without a limit, the quota is "max" or -1. */
static void take_cpu_quota(const struct cgroup *g, void *ctx)
{
    int64_t *cpus = ctx, quota = 0, period = 0;
    char text[64], *rest;
    if (g->old) {
        quota = cgroup_number(g, "cpu.cfs_quota_us", "");
        period = cgroup_number(g, "cpu.cfs_period_us", "");
    } else if (cgroup_read(g, "cpu.max", text, sizeof(text))) {
        quota = strtoll(text, &rest, 10);
        period = strtoll(rest, NULL, 10);
    }
    if (quota > 0 && period > 0 && quota / period < *cpus)
        *cpus = quota / period;
}

int cgroup_usable_cpus(const char *root)
{
    cpu_set_t set;
    bool has_mask = sched_getaffinity(getpid(), sizeof(set), &set) == 0;
    int64_t cpus = has_mask ? CPU_COUNT(&set) : sysconf(_SC_NPROCESSORS_ONLN);
    cgroup_each(root, "cpu", take_cpu_quota, &cpus);
    return cpus > 1 ? (int)cpus : 1;
}
