/* Checks that a cluster or server can take the keys of a restore or import. These functions change nothing. */
#pragma once

#include "records.h"

/* What a set of keys needs from the target. */
struct demand {
    uint64_t memory[SLOTS], keys[SLOTS]; /* `memory` is an upper bound, including the hash tables. */
    uint64_t largest;                    /* the memory of the largest value */
    struct request_size {
        uint64_t string, whole; /* the longest argument or string value, and the longest request */
    } request;
    const uint64_t *freed; /* by slot, the memory of the selected keys that are deleted first; otherwise NULL */
    int last_db;
    bool has_field_ttls;
};

/* Connects to the target, takes the operator lock, and waits until all slots are served. From then on, files are
 * decoded with the target's encodings, which decide how much memory a value needs. */
bool target_open(struct fleet *);
void target_adopt_encodings(struct fleet *); /* for a fleet that is already open */
bool target_has_database(struct fleet *, int db);

void demand_add(struct demand *, const struct fleet *, const struct record *);
struct request_size request_size(int argc, const struct bytes *argv);
/* A half-migrated slot would redirect the temporary key, so its values are sent whole. */
bool target_takes_pieces(const struct fleet *, const struct record *);
/* Fails, naming the directive, if a master would reject such a request or disconnect its sender. */
bool target_accepts(struct fleet *, struct request_size);
/* Checks the databases, the requests and maxmemory. With `flushed`, the target's present keys do not count. */
bool target_fits(struct fleet *, const struct demand *, bool flushed);
