/* The parts of `ouro-slots preflight`, which only reads. */
#pragma once

#include "tools/slots/settings/settings.h"

enum { SITES_MAX = 32, SITES_WANTED = 3, BUS_OFFSET = 10000 };

#define NEW_LINK_USER "ouro-node"

/* A future node. */
struct site {
    struct member *server; /* NULL for a new host, which gets a copy of the master's configuration */
    char host[256];
    bool listens_at_host;            /* The server has answered at that address, or binds it. */
    struct keyset directives, users; /* of the server, or of the master for a new host */
    int port, tls_port, bus_port;    /* after the conversion; 0 if it has none */
    struct buf added;                /* the lines for its configuration file */
    struct buf added_users;          /* the lines for its ACL file */
};

struct sites {
    struct fleet *fleet;
    struct site v[SITES_MAX]; /* The master is first. */
    int n;
    bool uses_secret;    /* All servers run a release that has cluster-secret. */
    char link_user[256]; /* with which the nodes log in to each other otherwise */
    bool creates_link_user, link_needs_password, adds_password, uses_tls;
    bool replaces_default_user; /* A saved default user would override requirepass. */
};

#define EACH_SITE(all, s) for (struct site * (s) = (all)->v; (s) < (all)->v + (all)->n; (s)++)

/* ---- sites.c ---- */

bool sites_plan(struct sites *); /* false with the fleet's error */
void sites_done(struct sites *);
const char *site_directive(struct site *, const char *name); /* "" if it has none; the site owns the text */
bool site_persists(struct site *);

/* ---- sentinels.c ---- */

/* Adds the address of each Sentinel that monitors the group. An item's text is the master's name. The fleet fails
 * if some remain unknown. */
void sentinels_find(struct fleet *, struct keyset *ret_sentinels);
