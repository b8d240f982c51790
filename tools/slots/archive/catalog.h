/* The files of an archive, and what they can restore. docs/protocols/files.md describes the format.
 *
 * Everything is derived from the files that exist, so a partial copy or a deleted file shows as a gap. A catalog only
 * reads, and it can be opened while the archiver is running. */
#pragma once

#include <limits.h>

#include "tools/slots/transfer/archive.h"

#define PARTIAL_SUFFIX ".partial"
#define FLAW_NO_BASE   "the base snapshot was not taken yet"

enum { REPLID_SIZE = 41, POINT_LASTS_MS = 2000 };

enum stored_kind { STORED_LOG, STORED_BASE, STORED_POINTS };

struct stored {
    enum stored_kind kind;
    struct history *history; /* NULL for points */
    int64_t first, end;      /* The offsets of a log; both are that of a base. For points: the number and the time. */
    uint64_t checksum, size;
    int64_t modified; /* Unix time */
    int fd;           /* of a partial file, which the archiver may rename; otherwise -1 */
    bool damaged, verified, has_points;
    int64_t from, to; /* For a log: it and the logs before it have all bytes between these offsets. */
};

struct stored_list {
    struct stored *v; /* sorted by `first` */
    size_t n;
};

/* What the archive has of one replication ID. */
struct history {
    char id[REPLID_SIZE];
    struct history *parent; /* It has the same data up to the offset `fork`. The files of points tell this. */
    int64_t fork;
    struct stored_list logs, bases;
    int64_t synced; /* the size and checksum of the partial log, as of the last point */
    uint64_t synced_checksum;
    int64_t keep_from; /* for retention.c */
};

struct catalog {
    const char *path;
    char id[REPLID_SIZE]; /* of the archive; empty until a point has been read */
    struct history **histories;
    size_t n;
    struct keyset by_id;
    struct stored_list points;
    const uint8_t *selected; /* the slots that must be restorable; NULL means all */
    int lock;                /* It is shared, and retention needs it exclusively. */
    char error[PATH_MAX + 256];
    struct arena arena;
};

struct shard {
    struct history *history;
    const char *node, *address, *slots, *importing;
    int64_t limit, at; /* Some instant lies between these offsets on all shards of the point. */
    int64_t flush;     /* an offset before a flush since the previous point, or -1 */
    bool needed;       /* It has a selected slot. */
    int64_t base;      /* the offset of the base that the archiver had for it, or -1 */
    const char *flaw;  /* why it cannot be restored, or NULL */
};

struct point {
    int64_t time_ms;
    size_t file, number; /* its index in the catalog's `points`, and in that file */
    struct shard *shards;
    size_t n;
    uint64_t layout; /* changes when the shards or their slots may have changed */
    struct keyset users;
    const char *flaw; /* why some selected slot cannot be restored, or NULL */
    bool lacks_files; /* The flaw may be that of this copy of the archive. */
};

/* ---- catalog.c ---- */

struct catalog *catalog_open(const char *path); /* It never returns NULL; check `error`. */
void catalog_free(struct catalog *);
bool catalog_fail(struct catalog *, const char *format, ...) __attribute__((format(printf, 2, 3)));
struct history *catalog_history(struct catalog *, const char *id); /* finds or adds it */

/* The name of a file. `id` is its replication ID, if it has one. */
const char *stored_name(const char *archive, const char *id, const struct stored *, bool partial,
                        char ret_path[static PATH_MAX]);
const char *stored_path(const struct catalog *, const struct stored *, char ret_path[static PATH_MAX]);
int stored_open(const struct catalog *, const struct stored *); /* a descriptor, or -1 with errno */
/* Compares the file with its checksum, once. A damaged file then counts as missing. */
bool stored_verify(struct catalog *, struct stored *);

/* Returns the newest base up to `limit` from which the logs lead to `at`, or NULL. It may belong to an ancestor. */
struct stored *history_base(struct history *, int64_t limit, int64_t at);
struct stored *history_log(struct history *, int64_t offset); /* that has the byte after this offset, or NULL */
int64_t history_end(const struct history *);                  /* the last offset that it has anything of, or -1 */

/* ---- points.c ---- */

/* Visits the intact points of one file. The point is valid during the call. Returns false after an error. */
bool points_read(struct catalog *, size_t file, void (*visit)(void *context, const struct point *), void *context);
bool points_read_from(struct catalog *, size_t file, void (*visit)(void *, const struct point *), void *context);
bool catalog_selects_any(const struct catalog *, const char *ranges); /* of these slots */
void point_missing_slots(const struct catalog *, const struct point *, struct buf *ret_text);
/* Whether points after the last one of this file are lost. The next file must have been read. */
bool points_are_lost_after(const struct catalog *, size_t file);
/* The value of --until that selects a point of this time. */
static inline int64_t point_second(int64_t time_ms)
{
    return time_ms / 1000 + 1;
}

/* ---- timeline.c ---- */

struct period {
    int64_t from, to;  /* values of --until, both included */
    const char *cause; /* NULL if it is restorable */
    const char *slots; /* that are not restorable */
};

struct flush_event {
    int64_t second;
    const char *address, *slots;
};

/* Periods and flushes are in the order in which they were recorded, even if the clock was set back. */
struct timeline {
    struct period *periods;
    size_t n;
    struct flush_event *flushes;
    size_t flushes_n;
    int64_t oldest, newest, seconds; /* of the restorable periods; 0 if there are none */
    bool lacks_files;                /* Some gap is not one that the archiver has recorded. */
};

bool timeline_read(struct catalog *, struct timeline *ret_timeline); /* The catalog owns its memory. */
int64_t timeline_gap_seconds(const struct timeline *, int64_t from, int64_t to);

/* ---- retention.c ---- */

/* Deletes what the newest `keep` restorable points of each slot do not need, unless a restore is running. */
bool retention_apply(struct catalog *, int64_t keep);
