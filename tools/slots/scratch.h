/* Temporary directories and servers that do not outlive this process, even if it gets SIGKILL. */
#pragma once

#include <limits.h>
#include <sys/types.h>

struct scratch {
    char path[PATH_MAX];
    pid_t janitor; /* 0 until the directory exists */
    int janitor_pipe;
};

int scratch_create(struct scratch *, const char *purpose); /* in TMPDIR; 0 or -errno */
void scratch_remove(struct scratch *);
/* Runs ouro-server in a directory, with the files ouro.conf and log. `option` may be NULL. It returns as fork does. */
pid_t scratch_start_server(const char *directory, const char *option);
