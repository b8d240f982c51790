/* Reads the process statistics that are sampled every second (see process.h). The files stay open, because opening one
 * takes longer than the 2 us of a read. */
#include <fcntl.h>
#include <stdio.h>
#include <sys/resource.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "common/clock.h"
#include "server/loop/process.h"

struct process_files {
    int schedstat, statm; /* -1 if unavailable */
    uint64_t page;
};

struct process_files *process_files_open(void)
{
    struct process_files *f = mem_alloc(sizeof(*f));
    f->schedstat = open("/proc/thread-self/schedstat", O_RDONLY | O_CLOEXEC);
    f->statm = open("/proc/self/statm", O_RDONLY | O_CLOEXEC);
    f->page = (uint64_t)sysconf(_SC_PAGESIZE);
    return f;
}

void process_files_close(struct process_files *f)
{
    if (!f)
        return;
    if (f->schedstat >= 0)
        (void)close(f->schedstat);
    if (f->statm >= 0)
        (void)close(f->statm);
    mem_free(f);
}

/* Returns the second number in the file, or 0. */
static uint64_t second_number(int fd)
{
    char text[128];
    unsigned long long first, second;
    ssize_t n = fd >= 0 ? pread(fd, text, sizeof(text) - 1, 0) : 0;
    text[n > 0 ? n : 0] = '\0';
    return sscanf(text, "%llu %llu", &first, &second) == 2 ? second : 0;
}

void process_thread_get(struct process_thread *ret_thread)
{
    struct rusage u;
    (void)getrusage(RUSAGE_THREAD, &u);
    ret_thread->ran_us =
        (int64_t)(u.ru_utime.tv_sec + u.ru_stime.tv_sec) * 1000000 + u.ru_utime.tv_usec + u.ru_stime.tv_usec;
    ret_thread->rests = u.ru_nvcsw;
    ret_thread->major_faults = u.ru_majflt;
}

void process_pulse_get(const struct process_files *f, struct process_pulse *ret_pulse)
{
    struct rusage u;
    (void)getrusage(RUSAGE_SELF, &u);
    *ret_pulse = (struct process_pulse){
        .active_s = (double)clock_thread_cpu_us() / 1e6,
        .wait_s = (double)second_number(f->schedstat) / 1e9,
        .rss = second_number(f->statm) * f->page,
        .major_faults = (uint64_t)u.ru_majflt,
    };
}
