/* What a node knows about its shard in strong mode, copied from the private state of replication/. */
#pragma once

#include "replication/strong.h"

struct standing {
    uint64_t shard, number; /* of its membership; 0 = none */
    uint64_t id;            /* its incarnation; 0 = none */
    bool full;
    int members_n, witnesses_n;
    uint64_t members[STRONG_MEMBERS_MAX], witnesses[STRONG_WITNESSES_MAX];
};

void standing_read(const struct repl *, struct standing *ret);
bool standing_is_current(const struct repl *, const struct standing *); /* the membership is still the same */
uint64_t standing_id(const struct repl *);
msec_t standing_drop_after(const struct repl *); /* on its clock; before that, it drops only retired members */
bool standing_lists(const struct standing *, uint64_t member);
/* Whether the node can tell `listener` that the incarnation `id` has retired, or is that listener and knows it. */
bool standing_releases(const struct repl *, uint64_t id, uint64_t listener);
