/* The append-only file becomes the data: its base, then the commands that followed, a slice at a time, so that the
 * server answers in between (with -LOADING). */
#pragma once

#include "server/disk/aof_files.h"

struct aof_load;
struct aof_scan;
struct node;

/* `done` is called once, between turns: 0, or -errno (logged) and the data are not whole. */
struct aof_load *aof_load_begin(struct node *, struct aof_files *, void (*done)(void *ctx, int error), void *ctx);
void aof_load_free(struct aof_load *); /* at any time; NULL is fine */
bool aof_load_step(struct aof_load *); /* before_wait: true when there is more to do now */
void aof_load_finish(struct aof_load *); /* at once; nobody is served */
const struct aof_scan *aof_load_scan(const struct aof_load *); /* what the marks in the files have said */
