/* Verbs of the process that others lean on: writing whole texts, sleeping as long as asked. */
#include "server/loop/process.h"

#include <criterion/criterion.h>
#include <fcntl.h>
#include <math.h>
#include <pthread.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

#include "common/clock.h"

TestSuite(process, .timeout = 30);

Test(process, the_file_limit_leaves_32_files_to_the_server)
{
    cr_expect_eq(process_clients_within(0, 100), 0);
    cr_expect_eq(process_clients_within(32, 100), 0);
    cr_expect_eq(process_clients_within(33, 100), 1);
    cr_expect_eq(process_clients_within(132, 100), 100);
    cr_expect_eq(process_clients_within(UINT64_MAX, 100), 100);
}

Test(process, the_file_limit_rises_up_to_the_hard_limit_and_never_falls)
{
    struct rlimit limit = { 100, 1500 };
    cr_assert_eq(setrlimit(RLIMIT_NOFILE, &limit), 0);
    static const struct {
        int maxclients;
        bool cluster;
        rlim_t soft;
    } steps[] = { { 10, false, 100 }, { 200, false, 232 }, { 200, true, 1232 }, { 900, true, 1500 },
                  { 1, true, 1500 } };
    for (size_t i = 0; i < sizeof steps / sizeof *steps; i++) {
        cr_expect_eq(process_raise_file_limit(steps[i].maxclients, steps[i].cluster, false), steps[i].maxclients);
        cr_assert_eq(getrlimit(RLIMIT_NOFILE, &limit), 0);
        cr_expect_eq(limit.rlim_cur, steps[i].soft, "step %zu", i);
    }
    cr_expect_eq(process_raise_file_limit(INT32_MAX - 1, false, true), 1500 - 32, "The kernel grants this to nobody.");
}

struct drain {
    int fd;
    size_t n;
};

static void *drain(void *ctx)
{
    struct drain *d = ctx;
    char bytes[1000];
    for (ssize_t n; (n = read(d->fd, bytes, sizeof(bytes))) > 0;)
        d->n += (size_t)n;
    return NULL;
}

Test(process, a_text_larger_than_the_pipe_is_written_whole)
{
    static char text[1 << 20];
    int fds[2];
    pthread_t reader;
    memset(text, 'x', sizeof(text));
    cr_assert_eq(pipe(fds), 0);
    struct drain d = { .fd = fds[0] };
    cr_assert_eq(pthread_create(&reader, NULL, drain, &d), 0);
    process_write(fds[1], text, sizeof(text));
    close(fds[1]);
    pthread_join(reader, NULL);
    cr_expect_eq(d.n, sizeof(text));
}

Test(process, writing_to_what_is_not_there_ends)
{
    process_write(-1, "x", 1);
    process_write(-1, NULL, 0);
}

Test(process, sleeping_takes_the_time_asked_and_nonsense_none)
{
    static const struct {
        double seconds;
        usec_t least, most;
    } cases[] = {
        { 0.03, 30000, 5000000 }, { 0, 0, 900000 }, { -1, 0, 900000 }, { NAN, 0, 900000 }, { -INFINITY, 0, 900000 },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        usec_t begin = clock_monotonic_us();
        process_sleep(cases[i].seconds);
        usec_t took = clock_monotonic_us() - begin;
        cr_expect_geq(took, cases[i].least, "%g", cases[i].seconds);
        cr_expect_lt(took, cases[i].most, "%g", cases[i].seconds);
    }
}

Test(process, is_the_one_that_asks)
{
    cr_expect_eq(process_id(), (int)getpid());
}

Test(process, the_time_without_a_processor_is_read_from_both_kinds_of_cgroups)
{
    static const struct {
        const char *stat;
        double seconds;
    } cases[] = {
        { "usage_usec 99\nnr_periods 3\nnr_throttled 2\nthrottled_usec 1500000\n", 1.5 },
        { "nr_periods 3\nnr_throttled 2\nthrottled_time 2500000000\n", 2.5 },
        { "usage_usec 99\n", 0 }, /* the group has no limit */
        { "throttled_usec x", 0 },
        { "", 0 },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++)
        cr_expect_float_eq(process_throttled_in(cases[i].stat), cases[i].seconds, 1e-9, "%s", cases[i].stat);
}

Test(process, the_file_of_the_cpu_limit_is_found_in_both_kinds_of_cgroups)
{
    static const struct {
        const char *cgroups, *path;
    } cases[] = {
        { "0::/system.slice/ouro.service\n", "/sys/fs/cgroup/system.slice/ouro.service/cpu.stat" },
        { "4:memory:/m\n3:cpuset:/s\n1:cpu,cpuacct:/docker/1\n0::/\n", "/sys/fs/cgroup/cpu/docker/1/cpu.stat" },
        { "3:cpuset:/s\n", NULL },
        { "", NULL },
        { "\n\n", NULL },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        char path[200];
        bool found = process_cgroup_in(cases[i].cgroups, path, sizeof(path));
        cr_expect_eq(found, cases[i].path != NULL, "%s", cases[i].cgroups);
        if (found)
            cr_expect_str_eq(path, cases[i].path);
    }
}

Test(process, the_load_of_a_thread_is_its_own_processor_time)
{
    struct process_load before, after;
    process_load_get(&before);
    for (usec_t end = clock_thread_cpu_us() + 20000; clock_thread_cpu_us() < end;)
        ;
    process_load_get(&after);
    cr_expect_geq(after.active_s - before.active_s, 0.02);
    process_sleep(0.05);
    struct process_load rested;
    process_load_get(&rested);
    cr_expect_lt(rested.active_s - after.active_s, 0.04, "sleeping is no work");
    cr_expect_geq(rested.wait_s, before.wait_s);
}
