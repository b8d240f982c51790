/* What the slot tools reckon with: 16384 slots with their loads, and who owns them. No I/O. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#include "common/bytes.h"
#include "common/keyslot.h"

#define SLOTS 16384
#define MASTERS_MAX 1000

enum metric { BY_KEYS, BY_MEMORY, BY_CPU, BY_OPS, METRICS };
extern const char *const metric_names[METRICS]; /* "keys", "memory", "cpu", "ops" */

#define METRIC_TEXT_MAX 32
/* Writes an amount with its unit, such as "1.5 MB" (in powers of 1000) or "20 ms", and returns `text`. */
const char *metric_format(char text[static METRIC_TEXT_MAX], enum metric, double amount);
bool metric_parse(const char *text, enum metric *ret_metric);

struct load {
    double of[METRICS];
};

struct master {
    char id[41], host[256];
    int port;
    double weight;                 /* relative capacity, 1 by default; 0 drains the master */
    double used_memory, maxmemory; /* bytes; maxmemory 0: no limit */
    bool frozen;                   /* a plan neither takes slots from it nor gives it any */
};

struct slot_map {
    struct load loads[SLOTS];
    int16_t owner[SLOTS]; /* index of a master, -1: nobody */
    struct master *masters;
    int masters_n;
    bool spread_empty; /* a plan also evens out slot counts by moving empty slots */
};

void slot_map_init(struct slot_map *);
void slot_map_done(struct slot_map *);
/* Appends; returns its index, or -1 when there are MASTERS_MAX. */
int slot_map_add_master(struct slot_map *, const char *id, const char *host, int port);
/* n masters "a", "b", ... with the even ranges that redis-cli --cluster create gives them. */
/* The master, counted from 0, that gets the slot if all have equal ranges. */
int slot_even_owner(int slot, int masters);
void slot_map_even(struct slot_map *, int masters);

/* The part of a key that is hashed: between the first '{' and the next '}' if there is anything, else all. */
struct bytes hash_tag(struct bytes key, bool *ret_tagged);

/* Sums by owner; `ret_loads` has masters_n places. Returns the sum of all slots that have an owner. */
double loads_by_master(const struct slot_map *, const int16_t owner[SLOTS], enum metric, double *ret_loads);
/* The highest load over the mean; 1 when there is nothing. */
double max_over_mean(const double *loads, int n);
