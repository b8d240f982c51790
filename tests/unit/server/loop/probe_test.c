/* Where io_uring is denied the loop says why and uses epoll. */
#include <criterion/criterion.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "common/log.h"
#include "server/io.h"
#include "server/loop/backend.h"
#include "tests/unit/server/loop/deny.h"

static char log_path[64];

static void nothing(void *p)
{
    (void)p;
}

static usec_t never(void *p)
{
    (void)p;
    return INT64_MAX;
}

static const struct io_handler handler = { .execute = nothing,
                                           .before_wait = never,
                                           .after_wait = nothing };

static void log_to_file(void)
{
    (void)snprintf(log_path, sizeof log_path, "/tmp/ouro-probe-test-%d.log", (int)getpid());
    const struct log_config c = { .level = LOG_LEVEL_NOTICE, .path = log_path };
    log_configure(&c);
}

static int count_in_log(const char *text)
{
    static char content[4096];
    FILE *f = fopen(log_path, "r");
    size_t n = f ? fread(content, 1, sizeof content - 1, f) : 0;
    content[n] = 0;
    if (f)
        fclose(f);
    int k = 0;
    for (const char *p = content; (p = strstr(p, text)); p++)
        k++;
    return k;
}

static void expect_fallback(int nr, int err, const char *reason)
{
    log_to_file();
    deny(nr, err);
    struct io *io = NULL;
    const struct io_config any = { .backend = IO_BACKEND_AUTO };
    cr_assert_eq(io_new(&any, &handler, &io), 0);
    cr_assert_str_eq(io_backend_name(io), "epoll");
    cr_assert_str_eq(io_backend_reason(io), reason);
    cr_assert_eq(count_in_log(reason), 1, "one warning, naming the reason");
    cr_assert_eq(count_in_log("\n"), 1);
    io_free(io);
    io = NULL;
    const struct io_config forced = { .backend = IO_BACKEND_URING };
    cr_assert_eq(io_new(&forced, &handler, &io), -err);
    cr_assert_null(io);
    unlink(log_path);
}

Test(probe, a_sandbox_that_forbids_io_uring_gets_epoll)
{
    expect_fallback(__NR_io_uring_setup, EPERM, "io_uring_setup: Operation not permitted");
}

Test(probe, a_kernel_without_io_uring_gets_epoll)
{
    expect_fallback(__NR_io_uring_setup, ENOSYS, "io_uring_setup: Function not implemented");
}

Test(probe, a_sandbox_that_forbids_a_part_gets_epoll)
{
    struct io *io = NULL;
    const struct io_config forced = { .backend = IO_BACKEND_URING };
    if (io_new(&forced, &handler, &io) < 0)
        return; /* no io_uring here at all: the part does not come up */
    cr_assert_str_eq(io_backend_name(io), "io_uring");
    cr_assert_str_eq(io_backend_reason(io), "configured");
    io_free(io);
    expect_fallback(__NR_io_uring_enter, EACCES, "multishot receive: Permission denied");
}

Test(probe, a_ring_over_the_limit_of_locked_memory_names_it)
{
    struct uring_probe probe;
    char reason[160] = "";
    if (probe_uring(&probe, reason, sizeof reason) < 0)
        cr_skip_test("no io_uring here");
    const struct rlimit none = { 0, 0 };
    cr_assert_eq(setrlimit(RLIMIT_MEMLOCK, &none), 0);
    cr_assert_eq(getuid() ? 0 : setresuid(65534, 65534, 65534), 0); /* root has no such limit */
    if (probe_uring(&probe, reason, sizeof reason) == 0)
        cr_skip_test("this kernel does not count rings as locked memory");
    cr_assert_str_eq(reason, "io_uring_setup: Cannot allocate memory; the locked memory limit (RLIMIT_MEMLOCK) is "
                             "0 KiB");
}

Test(probe, epoll_can_be_had_by_name)
{
    struct io *io = NULL;
    const struct io_config forced = { .backend = IO_BACKEND_EPOLL };
    cr_assert_eq(io_new(&forced, &handler, &io), 0);
    cr_assert_str_eq(io_backend_name(io), "epoll");
    cr_assert_str_eq(io_backend_reason(io), "configured");
    io_free(io);
}
