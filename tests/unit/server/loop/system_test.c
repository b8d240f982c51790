/* Reading machine and container limits from synthetic kernel files. */
#include <criterion/criterion.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "common/cgroup.h"
#include "server/loop/process.h"

static char root[64];

static void make_root(void)
{
    strcpy(root, "/tmp/ouro-system-XXXXXX");
    cr_assert(mkdtemp(root));
}

static void remove_root(void)
{
    char command[128];
    snprintf(command, sizeof(command), "rm -r %s", root);
    cr_assert_eq(system(command), 0); /* NOLINT(cert-env33-c): our own folder */
}

static void put(const char *path, const char *text)
{
    char whole[512];
    snprintf(whole, sizeof(whole), "%s%s", root, path);
    for (char *slash = whole + strlen(root) + 1; (slash = strchr(slash, '/')); slash++) {
        *slash = '\0';
        (void)mkdir(whole, 0700);
        *slash = '/';
    }
    FILE *f = fopen(whole, "we");
    cr_assert(f, "%s", whole);
    fputs(text, f);
    (void)fclose(f);
}

static struct process_system look(void)
{
    struct process_system s;
    process_read_system(root, "/nonexistent", &s);
    return s;
}

TestSuite(system, .init = make_root, .fini = remove_root);

Test(system, settings_of_the_kernel)
{
    put("/proc/sys/vm/overcommit_memory", "2\n");
    put("/proc/sys/net/core/somaxconn", "4096\n");
    put("/sys/kernel/mm/transparent_hugepage/enabled", "always [madvise] never\n");
    put("/sys/devices/system/clocksource/clocksource0/current_clocksource", "kvm-clock\n");
    put("/proc/self/status", "Name:\tx\nVmRSS:\t    2048 kB\nVmSwap:\t      64 kB\n");
    put("/proc/net/netstat", "TcpExt: SyncookiesSent ListenOverflows ListenDrops\nTcpExt: 1 23 4\n"
                             "IpExt: InNoRoutes\nIpExt: 0\n");
    struct process_system s = look();
    cr_expect_eq(s.overcommit, 2);
    cr_expect_eq(s.somaxconn, 4096);
    cr_expect_eq(s.huge_pages, 0);
    cr_expect_str_eq(s.clock_source, "kvm-clock");
    cr_expect_eq(s.resident, 2048 * 1024);
    cr_expect_eq(s.swapped, 64 * 1024);
    cr_expect_eq(s.listen_overflows, 23);
    cr_expect(s.clock_ns > 0);
}

Test(system, what_is_not_there_is_not_known)
{
    struct process_system s = look();
    cr_expect_eq(s.overcommit, -1);
    cr_expect_eq(s.somaxconn, -1);
    cr_expect_eq(s.huge_pages, -1);
    cr_expect_eq(s.swapped, -1);
    cr_expect_eq(s.listen_overflows, -1);
    cr_expect_eq(s.memory_limit, -1);
    cr_expect_eq(s.cpu_periods, -1);
    cr_expect_str_eq(s.clock_source, "");
}

Test(system, the_lowest_limit_of_all_groups_above_counts)
{
    put("/proc/self/cgroup", "0::/pod/container\n");
    put("/sys/fs/cgroup/pod/container/memory.max", "max\n");
    put("/sys/fs/cgroup/pod/memory.max", "1073741824\n");
    put("/sys/fs/cgroup/pod/container/cpu.stat", "usage_usec 5\nnr_periods 100\nnr_throttled 7\nthrottled_usec 9000\n");
    put("/sys/fs/cgroup/pod/cpu.stat", "usage_usec 5\nnr_periods 0\nnr_throttled 0\nthrottled_usec 0\n");
    struct process_system s = look();
    cr_expect_eq(s.memory_limit, 1073741824);
    cr_expect_eq(s.cpu_periods, 100);
    cr_expect_eq(s.cpu_throttled, 7);
    cr_expect_eq(s.cpu_throttled_us, 9000);
}

Test(system, groups_of_the_first_kind)
{
    put("/proc/self/cgroup", "12:memory:/docker/abc\n3:cpu,cpuacct:/docker/abc\n1:name=systemd:/x\n0::/x\n");
    put("/sys/fs/cgroup/memory/memory.limit_in_bytes", "536870912\n"); /* the container's own group, seen as the root */
    put("/sys/fs/cgroup/cpu/cpu.stat", "nr_periods 50\nnr_throttled 5\nthrottled_time 7000000\n");
    struct process_system s = look();
    cr_expect_eq(s.memory_limit, 536870912);
    cr_expect_eq(s.cpu_throttled, 5);
    cr_expect_eq(s.cpu_throttled_us, 7000);
}

Test(system, the_throttling_limit_counts_as_a_limit)
{
    put("/proc/self/cgroup", "0::/slice/service\n");
    put("/sys/fs/cgroup/slice/service/memory.max", "400000000\n");
    put("/sys/fs/cgroup/slice/service/memory.high", "max\n");
    put("/sys/fs/cgroup/slice/memory.max", "max\n");
    put("/sys/fs/cgroup/slice/memory.high", "200000000\n");
    put("/sys/fs/cgroup/slice/memory.current", "100000000\n");
    struct process_limits limits;
    process_read_limits(root, &limits);
    cr_expect_eq(limits.memory_share, 0.5);
    cr_expect_eq(look().memory_limit, 200000000);
    cr_expect_eq(process_memory_available(root), 200000000);
}

Test(system, the_limit_of_a_hidden_ancestor_counts)
{
    put("/proc/self/cgroup", "12:memory:/pod/container\n");
    put("/sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n");
    put("/sys/fs/cgroup/memory/memory.stat", "cache 1\nhierarchical_memory_limit 200000000\n");
    cr_expect_eq(process_memory_available(root), 200000000);
}

Test(system, no_limit_is_none)
{
    put("/proc/self/cgroup", "5:memory:/\n0::/\n");
    put("/sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n");
    cr_expect_eq(look().memory_limit, 0);
    put("/proc/self/cgroup", "0::/\n");
    put("/sys/fs/cgroup/memory.max", "max\n");
    cr_expect_eq(look().memory_limit, 0);
}

Test(system, the_available_memory_is_the_lowest_limit_or_the_physical_memory)
{
    uint64_t physical = (uint64_t)process_memory_total();
    cr_expect_eq(process_memory_available(root), physical);
    put("/proc/self/cgroup", "0::/pod/container\n");
    put("/sys/fs/cgroup/pod/container/memory.max", "max\n");
    cr_expect_eq(process_memory_available(root), physical);
    put("/sys/fs/cgroup/pod/container/memory.max", "1125899906842624\n");
    cr_expect_eq(process_memory_available(root), physical);
    put("/sys/fs/cgroup/pod/memory.max", "104857600\n");
    cr_expect_eq(process_memory_available(root), 104857600);
    put("/proc/self/cgroup", "4:memory:/a/b\n0::/\n");
    put("/sys/fs/cgroup/memory/a/b/memory.limit_in_bytes", "52428800\n");
    put("/sys/fs/cgroup/memory/a/memory.limit_in_bytes", "9223372036854771712\n");
    cr_expect_eq(process_memory_available(root), 52428800);
}

Test(system, the_usable_cpus_are_the_whole_ones_in_the_lowest_quota)
{
    cpu_set_t set;
    cr_assert_eq(sched_getaffinity(0, sizeof(set), &set), 0);
    const int all = CPU_COUNT(&set);
    put("/proc/self/cgroup", "0::/pod/app\n");
    put("/sys/fs/cgroup/pod/app/cpu.max", "max 100000\n");
    cr_expect_eq(cgroup_usable_cpus(root), all);
    put("/sys/fs/cgroup/pod/app/cpu.max", "900000000 100000\n");
    cr_expect_eq(cgroup_usable_cpus(root), all);
    put("/sys/fs/cgroup/pod/cpu.max", "95000 50000\n");
    cr_expect_eq(cgroup_usable_cpus(root), 1);

    put("/proc/self/cgroup", "3:cpu,cpuacct:/app\n");
    put("/sys/fs/cgroup/cpu/app/cpu.cfs_period_us", "100000\n");
    put("/sys/fs/cgroup/cpu/app/cpu.cfs_quota_us", "-1\n");
    cr_expect_eq(cgroup_usable_cpus(root), all);
    put("/sys/fs/cgroup/cpu/app/cpu.cfs_quota_us", "50000\n");
    cr_expect_eq(cgroup_usable_cpus(root), 1);
}
