/* Slots whose move was begun and not ended: their keys lie on two masters. A move elsewhere would
 * leave some behind. */
#pragma once

#include "live.h"

struct open_slot {
    int slot, master; /* which says so */
    bool importing;   /* else migrating */
    char other[41];   /* the id of the node at the other end */
};

struct open_slots {
    struct open_slot *list;
    int n;
};

/* Asks all masters. False: live_error. open_slots_done either way. */
bool open_slots_find(struct live *, const struct slot_map *, struct open_slots *ret_open);
void open_slots_done(struct open_slots *);
