/* See scratch.h.
 *
 * The kernel kills the servers when this process dies. A janitor process removes their directory when its pipe from
 * this process is closed, so that also happens after SIGKILL. */
#include "scratch.h"

#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

#include "launch.h"

static int remove_entry(const char *path, const struct stat *status, int type, struct FTW *where)
{
    (void)status, (void)type, (void)where;
    (void)remove(path);
    return 0;
}

static void be_janitor(const char *directory, int pipe_end)
{
    (void)setsid();
    char byte;
    while (read(pipe_end, &byte, 1) < 0 && errno == EINTR)
        continue;
    for (int i = 0; i < 20 && access(directory, F_OK) == 0; i++) { /* A dying server may still create a file. */
        (void)usleep(i ? 50000 : 0);
        (void)nftw(directory, remove_entry, 8, FTW_DEPTH | FTW_PHYS);
    }
    _exit(0);
}

int scratch_create(struct scratch *s, const char *purpose)
{
    const char *parent = getenv("TMPDIR");
    (void)snprintf(s->path, sizeof(s->path), "%s/ouro-%s-XXXXXX", parent && parent[0] ? parent : "/tmp", purpose);
    int ends[2];
    if (!mkdtemp(s->path))
        return -errno;
    if (pipe2(ends, O_CLOEXEC) < 0 || (s->janitor = fork()) < 0) {
        int error = errno;
        (void)rmdir(s->path);
        return -error;
    }
    if (s->janitor == 0) {
        (void)close(ends[1]);
        be_janitor(s->path, ends[0]);
    }
    (void)close(ends[0]);
    s->janitor_pipe = ends[1];
    return 0;
}

void scratch_remove(struct scratch *s)
{
    if (s->janitor <= 0)
        return;
    (void)close(s->janitor_pipe);
    (void)waitpid(s->janitor, NULL, 0);
    s->janitor = 0;
}

pid_t scratch_start_server(const char *directory, const char *option)
{
    return launch_server(&(struct launch){ directory, "ouro.conf", option, .log = "log", .death_signal = SIGKILL });
}
