/* Runs ouro-server as a child of this process. */
#pragma once

#include <sys/types.h>

int launch_probe_port(int port); /* 0 if a server could listen on this port of 127.0.0.1, or -errno */
/* Returns as fork does. The child is in `directory` and gets the signal when this process dies. It has its own process
 * group, so Ctrl-C reaches only this process. */
pid_t launch_child(const char *directory, int death_signal);
/* Becomes the ouro-server that is installed next to this program, or else the one in PATH. It sets argv[0]. */
_Noreturn void launch_exec_server(const char *argv[]);
