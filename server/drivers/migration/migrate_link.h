/* Connections of MIGRATE to other servers, kept for a while after use: moving a slot is thousands of small requests to
 * the same one. A link knows the database that is selected there and how new a payload the other side reads. */
#pragma once

#include "common/buf.h"
#include "common/list.h"
#include "server/drivers/migration/migrate.h"
#include "server/drivers/peer/peer_link.h"

#define MIGRATE_LINK_IDLE_MS 10000 /* an unused link is closed after this */
#define MIGRATE_LINKS_IDLE_MAX 64

struct migrate_links;

struct migrate_link {
    struct peer_link *peer;
    struct list_node in_idle; /* while nobody uses it */
    msec_t idle_since;        /* monotonic ms */
    void *user;               /* whose it is now */
    int db;                   /* selected there */
    int version;              /* RDB version of payloads */
    bool reused;              /* it may have died without our hearing of it */
    bool logged_in;           /* by a password that a request gave: no other may do without one */
    struct migrate_links *all;
    char name[];              /* its destination, as text */
};

struct migrate_destination {
    const char *host;
    int port;
    bool secure;
    const struct migrate_proof *proof;
};

struct migrate_links *migrate_links_new(struct node *, const struct peer_link_events *for_users);
void migrate_links_free(struct migrate_links *);
/* The events of a link go to `user`, until it is given back or dropped; after `down` it is gone.
 * take_idle: NULL when there is none. with_login: for a request that logs in anew. */
struct migrate_link *migrate_link_take_idle(struct migrate_links *, const struct migrate_destination *,
                                            bool with_login, void *user);
/* A new one to the host, whose addresses (as for io_connect) are known. 0 or -errno. */
int migrate_link_open(struct migrate_links *, const struct migrate_destination *, const char *addresses, void *user,
                      struct migrate_link **ret_link);
void migrate_link_give_back(struct migrate_link *, msec_t now); /* nothing is under way on it */
void migrate_link_drop(struct migrate_link *);                  /* closes it; NULL is fine */
void migrate_links_expire(struct migrate_links *, msec_t now);
uint64_t migrate_links_count(const struct migrate_links *);
