/* The history of this server: who writes into the image that HISTORY and DOCTOR read. */
#pragma once

#include "common/list.h"
#include "server/loop/jobs.h"
#include "server/observe/image.h"

struct history;
struct node;

struct history *history_new(struct node *, msec_t now);
void history_free(struct history *);
const struct history_image *history_image(const struct history *);
struct events *history_events(struct history *);
struct list *history_reports(struct history *); /* the clients that wait for HISTORY REPORT (report_aside.c) */
extern struct job_queue history_queue;          /* writes the history file and reads the resource limits */

void history_begin(struct history *); /* once, before the first turn: goes on from the file of the run before */
void history_turn(struct history *);  /* several times a second: a row when a second of the wall clock is over */
void history_end(struct history *);   /* the server ends in order: the file says so */
void history_configured(struct history *); /* history-file or dir changed */
void history_make_file(struct history *);  /* now, as if the server was a minute old: DEBUG HISTORY-FILE */
