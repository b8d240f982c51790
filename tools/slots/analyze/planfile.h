/* A plan as a file that `run` works off: lines appended as slots are done, so that it can be stopped anywhere. */
#pragma once

#include <stdio.h>

#include "plan.h"

enum { PLAN_SEEDS = 16 };

struct planned_move {
    uint16_t slot;
    char from[41], to[41]; /* node ids; from "-": nobody's */
    bool done;
};

struct planfile {
    struct plan_seed {
        char host[256];
        int port;
    } seeds[PLAN_SEEDS]; /* nodes to ask, in turn until one answers */
    int seeds_n;
    struct planned_move *moves;
    int moves_n;
    long size;          /* bytes up to the end of the last line that counts */
    bool lacks_newline; /* after that line */
    bool is_utf16;      /* why it could not be read */
};

/* The seed, and some of the masters in case it is gone. 0 or -errno of the stream. */
int planfile_write(FILE *, const struct slot_map *, const struct plan *, const char *seed_host, int seed_port);
/* False: it is no plan (line in ret_line). planfile_done either way. */
bool planfile_read(FILE *, struct planfile *ret_file, long *ret_line);
void planfile_done(struct planfile *);
