/* Counters that belong to nobody else: commands, errors, instantaneous rates. INFO stats, errorstats, commandstats. */
#pragma once

#include "common/bytes.h"
#include "common/clock.h"
#include "server/base/recent.h"

#define TURN_STEPS 7
extern const uint64_t turn_steps_us[TURN_STEPS]; /* ouro_turn_duration_seconds */

/* What REPLICATION POSITION and BACKED-UP keep for backup tools. CONFIG RESETSTAT does not reset it. */
struct stats_backup {
    uint64_t slot_changes;             /* changes of slot owners, and MIGRATE commands that deleted keys */
    uint64_t flushes;                  /* that deleted keys */
    int64_t flush_offset;              /* in the replication stream, at or before the last of them */
    int64_t oldest_s, newest_s, gap_s; /* of the last report; 0 without one */
    char replid[41];                   /* the history that the last report covers; empty if it named none */
    int64_t offset;                    /* up to which it covers that history */
    msec_t current_at;                 /* `newest_s`, or the time of the report if that is earlier */
};

struct stats {
    uint64_t commands;          /* total_commands_processed */
    uint64_t errors;            /* total_error_replies */
    uint64_t unexpected_errors;
    uint64_t evicted_scripts;
    uint64_t denied_auth, denied_cmd, denied_key, denied_channel, denied_tls_cert; /* acl_access_denied_* */
    uint64_t peak_memory;       /* used_memory_peak */
    uint64_t startup_memory;
    msec_t peak_memory_at;
    msec_t reset_at;
    uint64_t base_shrinks, base_expands, base_threaded_reads, base_threaded_writes, base_lent;
    uint64_t base_bytes_in, base_bytes_out, base_reads, base_writes; /* the loop's counters at the last reset */
    struct {
        uint64_t full, partial_ok, partial_err, input, output;
    } base_repl; /* those of replication */
    uint64_t turn_us_sum, turn_us_max, turn_commands_sum, turn_commands_max; /* eventloop_* */
    uint64_t turns, cron_us_sum, aof_us_sum;
    uint64_t longer_turns[TURN_STEPS]; /* than turn_steps_us[i], and not than the next */
    uint64_t noreplicas_bytes; /* of the requests that min-replicas-to-write has rejected; it is never reset */
    uint64_t stale_reads; /* refused by replica-max-staleness-ms */
    uint64_t turn_cpu_us_max, turn_cpu_max_faults, turn_cpu_max_commands; /* the dearest turn: turns.h */
    usec_t over_memory_us, over_memory_since; /* above maxmemory: the times that are over; 0: it is not */
    struct stats_worst {        /* us, since the sampler took them: watch/sampler.c */
        uint64_t turn, cron, fork, aof_write, aof_fsync; /* aof_fsync: with appendfsync always */
    } worst;
    struct stats_backup backup;
    struct recent_rates rates;
    void *error_codes;          /* counts by first word: stats.c */
};

struct command_entry;
struct stats *stats_new(void);
void stats_free(struct stats *);
void stats_over_memory(struct stats *, bool over, usec_t now); /* monotonic; whenever somebody looked */
/* Raises a figure of `worst`. */
static inline void stats_at_most(uint64_t *worst, usec_t took)
{
    if ((uint64_t)took > *worst)
        *worst = (uint64_t)took;
}
/* The seconds since the last backup, or since `started` if none has been reported. */
int64_t stats_backup_age(const struct stats *, msec_t started, msec_t now);
void stats_reset(struct stats *);                        /* CONFIG RESETSTAT's part */
void stats_error(struct stats *, struct bytes text);     /* counts the error by its first word (at most 128 kinds) */
void stats_each_error(const struct stats *, void (*visit)(void *ctx, struct bytes code, uint64_t count), void *ctx);
