/* Records this server's history in the image that HISTORY and DOCTOR read. */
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
struct list *history_reports(struct history *); /* the clients that wait for HISTORY REPORT (report_job.c) */
extern struct job_queue history_queue;          /* writes the history file and reads the resource limits */

void history_begin(struct history *); /* call once at startup; loads the previous run's file */
void history_turn(struct history *);  /* call several times per second; adds one row per wall-clock second */
void history_end(struct history *);   /* records a clean shutdown in the file */
void history_configured(struct history *); /* history-file or dir changed */
void history_make_file(struct history *);  /* DEBUG HISTORY-FILE: creates the file without waiting a minute */
