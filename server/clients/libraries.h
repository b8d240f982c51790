/* Counts clients by library and version (CLIENT SETINFO), so that operators can find outdated ones. */
#pragma once

#include <stdint.h>

struct client;

/* Clients choose the names, so the table is bounded. Libraries that do not fit are counted in `others`. */
struct libraries {
    struct library {
        char text[64]; /* "redis-py 5.0.1" */
        uint32_t clients;
    } row[64];
    uint32_t others;
};

/* Call these before and after a client's library name or version changes. Also call libraries_leave on disconnect. */
void libraries_leave(struct libraries *, struct client *);
void libraries_enter(struct libraries *, struct client *);
/* Finds up to `n` libraries with the most clients, in descending order. Returns how many it found. */
int libraries_top(const struct libraries *, int n, const struct library **ret_top);
