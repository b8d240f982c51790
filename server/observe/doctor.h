/* DOCTOR turns this server's metrics into findings. Each has a measured fact, its consequence and a suggested fix.
 *
 * DOCTOR changes nothing. To avoid flapping, a finding appears after its condition has held for 10 s and stays for 60 s
 * after it ends. A check that lacks data reports "unknown" instead of "fine". */
#pragma once

#include "common/buf.h"
#include "common/clock.h"
#include "server/observe/image.h"

struct doctor;
struct node;
struct options;

enum doctor_severity { DOCTOR_NOTE, DOCTOR_WARNING, DOCTOR_ERROR }; /* error: data or service is at risk now */
extern const char *const doctor_severity_names[];

struct doctor *doctor_new(struct node *);
void doctor_free(struct doctor *); /* NULL is fine */
void doctor_cron(struct doctor *, usec_t now); /* Call it several times per second. It schedules the checks. */
bool doctor_turn(struct doctor *);             /* runs them as background work; true if it needs another iteration */
/* Right after startup or loading, this runs the checks at once, so that a query need not wait for doctor_turn. */
void doctor_catch_up(struct doctor *);

struct doctor_finding {
    const char *id, *group, *say, *fix; /* valid until the next doctor_turn */
    enum doctor_severity severity;
    msec_t since; /* Unix ms */
    bool ended;   /* the condition no longer holds */
};
int doctor_findings(const struct doctor *);
bool doctor_has_own_error(const struct doctor *); /* a current error, other than the verdict on the cluster */
/* Gets the i-th finding, ordered by descending severity and then oldest first. Returns false if there is none. */
bool doctor_finding(const struct doctor *, int i, struct doctor_finding *ret_finding);

/* PENDING: the condition has held for less than 10 s. IGNORED: listed in ignore-warnings. */
enum doctor_state { DOCTOR_FINE, DOCTOR_PENDING, DOCTOR_FOUND, DOCTOR_UNKNOWN, DOCTOR_IGNORED };
struct doctor_report {
    const char *id, *group, *condition; /* the last one describes the condition */
    const char *why;                    /* the reason for DOCTOR_UNKNOWN, otherwise "" */
    enum doctor_severity severity;
    enum doctor_state state;
    bool early; /* The state is DOCTOR_UNKNOWN only because the server has not run long enough. */
};
int doctor_checks(void); /* the number of checks */
void doctor_report(const struct doctor *, int i, struct doctor_report *ret_report);
void doctor_write(const struct doctor *, struct buf *); /* appends the reply of DOCTOR */
/* Appends the results of the checks about one topic, for MEMORY DOCTOR and LATENCY DOCTOR. It collects nothing, so it
 * is safe inside a script. Users without @admin may read the memory topic, so that names no key and no client. */
enum doctor_topic { DOCTOR_MEMORY, DOCTOR_LATENCY };
void doctor_write_topic(const struct doctor *, enum doctor_topic, struct buf *);
/* Appends the replicas that left in the last hour, each with the seconds since it last responded:
 * "10.0.0.3:6379=84,...". */
void doctor_write_gone(const struct doctor *, struct buf *);
/* DOCTOR RESET: forgets replicas that have left, past full syncs, and slow commands from before the last restart. */
void doctor_reset(struct doctor *);
const struct agreement *doctor_agreement(const struct doctor *);
/* DEBUG DOCTOR-PACE: speeds up DOCTOR's own clock by this factor. */
void doctor_set_pace(struct doctor *, int factor);

/* Appends the most likely cause of the events between two times (Unix ms), as the lines "likely: why (DOCTOR id)" and
 * "do: fix". After a kill, "lost: changes" may come between them. Returns false and appends nothing if no check
 * explains the events. It needs no running server, so it also works on a history file. */
bool doctor_cause(const struct history_image *, const struct events *, uint64_t from_ms, uint64_t to_ms, struct buf *);

/* ---- system settings; these need no running server (doctor_system.c) ---- */
/* Logs the startup warnings, except those named in `ignored`. */
void doctor_warn_of_system(int backlog, const char *ignored);
void doctor_warn_of_access(struct node *); /* doctor_collect_peers.c */
bool doctor_check_system(void); /* prints the results of --check-system; false if there is a warning */
