/* Keys whose slots move between the shards of a cluster (bus_node.h) that is disturbed meanwhile: what redis-cli does
 * for `--cluster reshard` and `fix`, step by step, and a client that counts each key up wherever it is sent.
 *
 * A key that is promised never goes back: it is in one place at a time, with all acknowledged writes. The promise ends
 * when a fault hits either shard during a move. */
#pragma once

#include "tests/sim/bus_node.h"

struct travel {
    struct crew *crew;
    struct travel_key {
        uint64_t count;  /* acknowledged */
        bool promised;
        msec_t settles_at;
        int stage;       /* of its move; 0 = it rests */
        int from, to;    /* nodes */
    } keys[CREW_MAX];
};

void travel_count(struct travel *, int key);  /* a client's write */
void travel_step(struct travel *, int key);   /* the next step of its move, or the first of a new one */
void travel_hurt(struct travel *, int node);  /* something will happen to it */
void travel_mend(struct travel *);            /* ends all moves; for a cluster in peace */
bool travel_rests(const struct travel *);     /* each key is at the owner of its slot and nowhere else */
