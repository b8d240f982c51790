/* Reads the limits of this process's container. `root` is prepended to all paths, and is "" outside of tests. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* Reads the start of a small file. Returns false if it is missing or empty. */
bool kernel_file_read(const char *root, const char *path, char *text, size_t size);
/* Returns the number after a word at the start of a line, as in "VmSwap:   12 kB", or -1. */
int64_t kernel_file_number(const char *text, const char *word);

struct cgroup {
    const char *root, *controller;
    char path[512];
    bool old; /* cgroup v1 */
};

/* Visits this process's cgroup and each ancestor, because any of them may set a limit. In a container, only the root
 * may exist, while /proc shows the host's path. */
void cgroup_each(const char *root, const char *controller, void (*visit)(const struct cgroup *, void *), void *ctx);
bool cgroup_read(const struct cgroup *, const char *name, char *text, size_t size);
/* Returns the number after `word` in the file, or -1. The value "max" is read as 0. */
int64_t cgroup_number(const struct cgroup *, const char *name, const char *word);

/* Returns the number of threads that can run all the time, which is at least 1: the CPUs in the main thread's affinity
 * mask, or the whole CPUs in the lowest quota of the cgroups if those are fewer. Any thread may call it. */
int cgroup_usable_cpus(const char *root);
