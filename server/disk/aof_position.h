/* The replication position of the data in the append-only file. There is one rule:
 *
 *     A restarted node has what its last mark says, and may lack anything later.
 *
 * A mark (persist/aof_mark.h) ends the data of each event loop iteration, in the same write, so the fsync that makes
 * the data durable covers its position. aof_marks.c writes the marks, and this file reads them during a load.
 *
 * The check in a mark covers all preceding bytes and the identity of the file. A file that was copied or edited
 * therefore has no position, and replicas copy it. The same holds for a file that has shrunk since a clean shutdown
 * (aof_record.c). */
#pragma once

#include "replication/repl.h"
#include "server/persist/aof_mark.h"

struct aof;
struct rdb_load_report;

/* What the incremental files have said so far. Zero it before the first one. */
struct aof_scan {
    uint64_t crc;      /* of the current file, up to the command that is being loaded */
    bool is_valid;     /* The last mark has passed its check. */
    bool has_more;     /* Commands follow it. */
    struct aof_mark mark;
    int64_t written, tail_from; /* as in struct lineage; -1 if `past` is still right */
    bool has_next;     /* A history has come, but its mark has not. */
    size_t past_n, next_n;
    char past[REPL_PAST_TEXT], next[REPL_PAST_TEXT];
};

uint64_t aof_position_seed(const char *path); /* with which the checksum of that file begins */
void aof_scan_mark(struct aof_scan *, enum aof_mark_kind, struct bytes text);

/* Call this after the load and before aof_start. It fills in what the report of a snapshot would say, and returns false
 * if the position is unknown. */
bool aof_position_read(struct aof *, const struct aof_scan *, struct rdb_load_report *ret);
