/* The sockets the node listens on, as `bind`, `port`, `tls-port` and `unixsocket` say. */
#pragma once

#include <stdbool.h>

struct listeners;
struct node;

/* Listens on every address; those with a leading '-' may fail. Logs what fails; 0 or -errno. */
int listeners_new(struct node *, struct listeners **ret_listeners);
void listeners_close(struct listeners *);
/* After a port changed, or `addresses`, which is `bind`: listens anew where need be, or keeps the old ones and gives
 * the reason. */
int listeners_renew(struct listeners *, bool addresses, const char **ret_error);
/* Text of INFO's listenerN line: "name=tcp,bind=127.0.0.1,port=6379". False: there is none of this kind. */
#define LISTENER_KINDS 3
struct buf;
bool listeners_describe(const struct listeners *, int i, struct buf *);
