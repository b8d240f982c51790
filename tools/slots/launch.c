/* See launch.h. */
#include "launch.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>

int launch_probe_port(int port)
{
    struct sockaddr_in address = { AF_INET, htons((uint16_t)port), { htonl(INADDR_LOOPBACK) }, { 0 } };
    int fd = socket(AF_INET, SOCK_STREAM, 0), on = 1, error = 0;
    if (fd < 0)
        return -errno;
    if (setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on)) < 0 ||
        bind(fd, (struct sockaddr *)&address, sizeof(address)) < 0)
        error = -errno;
    (void)close(fd);
    return error;
}

static pid_t fork_child(const char *directory, int death_signal)
{
    /* The handler of this process must not swallow a SIGTERM that is meant for the new server. */
    sigset_t all, before;
    (void)sigfillset(&all);
    (void)sigprocmask(SIG_BLOCK, &all, &before);
    pid_t parent = getpid(), child = fork();
    if (child == 0) {
        (void)signal(SIGTERM, SIG_DFL);
        (void)setpgid(0, 0);
        if (prctl(PR_SET_PDEATHSIG, death_signal) < 0 || getppid() != parent || chdir(directory) < 0)
            _exit(1);
    }
    (void)sigprocmask(SIG_SETMASK, &before, NULL);
    return child;
}

pid_t launch_server(const struct launch *l)
{
    pid_t child = fork_child(l->directory, l->death_signal);
    if (child != 0)
        return child;
    int log = l->log ? open(l->log, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600) : STDERR_FILENO;
    if (log < 0 || dup2(log, STDOUT_FILENO) < 0 || dup2(log, STDERR_FILENO) < 0)
        _exit(1);
    for (char *const *variable = l->variables; variable && *variable; variable++)
        if (putenv(*variable) != 0)
            _exit(1);
    const char *argv[] = { NULL, l->config, l->option, NULL };
    char path[PATH_MAX + 64] = "";
    char *slash = readlink("/proc/self/exe", path, PATH_MAX) > 0 ? strrchr(path, '/') : NULL;
    if (slash) {
        memcpy(slash, "/ouro-server", sizeof("/ouro-server"));
        argv[0] = path;
        (void)execv(path, (char **)argv);
    }
    argv[0] = "ouro-server";
    (void)execvp(argv[0], (char **)argv);
    (void)fprintf(stderr, "cannot run ouro-server: %s\n", strerror(errno));
    _exit(127);
}
