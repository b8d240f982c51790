/* The sd_notify protocol, by which a process reports its state to systemd or to `ouro-slots serve`. */
#pragma once

/* Sends lines such as "READY=1\n" to NOTIFY_SOCKET. Returns 1, 0 if that variable names no socket, or -errno. */
int notify_systemd(const char *state);
