/* DOCTOR: turns the figures of this server into findings: a fact with numbers, what comes of it, and what mends it.
 *
 * Nothing is changed by it. A finding is told once its condition has held for 10 s, and stays for 60 s after that
 * ended, so that it does not come and go. A check that can't know says so instead of "fine". */
#pragma once

#include "common/buf.h"
#include "common/clock.h"
#include "server/observe/image.h"

struct doctor;
struct node;

enum doctor_severity { DOCTOR_NOTE, DOCTOR_WARNING, DOCTOR_ERROR }; /* error: data or service are at risk now */
extern const char *const doctor_severity_names[];

struct doctor *doctor_new(struct node *);
void doctor_free(struct doctor *); /* NULL is fine */
/* Called several times a second: each call does a part of a look, which takes below 0.25 ms. */
void doctor_cron(struct doctor *, usec_t now);

struct doctor_finding {
    const char *id, *group, *say, *cure; /* good until the next doctor_cron */
    enum doctor_severity severity;
    msec_t since; /* ms since 1970 */
    bool ended;   /* its condition does not hold any more */
};
int doctor_findings(const struct doctor *);
/* The i-th, the worst first, then the oldest. False: there are fewer. */
bool doctor_finding(const struct doctor *, int i, struct doctor_finding *ret_finding);

/* PENDING: it holds, but not for 10 s yet. IGNORED: by ignore-warnings. */
enum doctor_state { DOCTOR_FINE, DOCTOR_PENDING, DOCTOR_FOUND, DOCTOR_UNKNOWN, DOCTOR_IGNORED };
struct doctor_report {
    const char *id, *group, *looks_at; /* looks_at: the condition, as text */
    const char *why;                   /* UNKNOWN: why it can't be looked at; else "" */
    enum doctor_severity severity;
    enum doctor_state state;
};
int doctor_checks(void); /* how many there are */
void doctor_report(const struct doctor *, int i, struct doctor_report *ret_report);
void doctor_write(const struct doctor *, struct buf *); /* the text of DOCTOR */
/* Replicas that left in the last hour, "10.0.0.3:6379=84,..." with the seconds since their last answer; nothing
 * if there are none. */
void doctor_write_gone(const struct doctor *, struct buf *);
/* DOCTOR RESET: forgets replicas that have left, past full syncs, and slow commands from before the last restart. */
void doctor_reset(struct doctor *);
/* Time passes so much faster for it, and only for it: DEBUG DOCTOR-PACE. */
void doctor_set_pace(struct doctor *, int factor);

/* Which check explains best what happened between two times (ms since 1970): appends the lines "likely: why (DOCTOR
 * id)" and "do: cure", after a kill perhaps "lost: changes" between them. False: none does, nothing is appended. Needs
 * no server, so a file can be asked, too. */
bool doctor_likely(const struct history_image *, const struct events *, uint64_t from_ms, uint64_t to_ms, struct buf *);

/* ---- settings of the system, without a server (doctor_system.c) ---- */
/* At the start: warnings to the log; not those whose names are words of `ignored`. */
void doctor_warn_of_system(int backlog, const char *ignored);
bool doctor_check_system(void); /* --check-system: each on standard output; false: there is a warning */
