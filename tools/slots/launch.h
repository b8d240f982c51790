/* Runs ouro-server as a child of this process. */
#pragma once

#include <sys/types.h>

int launch_probe_port(int port); /* 0 if a server could listen on this port of 127.0.0.1, or -errno */

struct launch {
    const char *directory;  /* in which the server runs */
    const char *config;     /* its configuration file */
    const char *option;     /* or NULL */
    const char *log;        /* the file for its output, or NULL for the standard error of this process */
    char *const *variables; /* NAME=VALUE for its environment, ending with NULL; or NULL */
    int death_signal;       /* that it gets when this process dies */
};

/* Starts the ouro-server that is installed next to this program, or else the one in PATH. The server has its own
 * process group, so Ctrl-C reaches only this process. Returns its PID, or -1 and sets errno. */
pid_t launch_server(const struct launch *);
