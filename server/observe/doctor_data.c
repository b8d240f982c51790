/* Checks of DOCTOR: persistence and replication. */
#include "server/observe/doctor_facts.h"

#include <inttypes.h>
#include <errno.h>
#include <math.h>
#include <stdio.h>
#include <string.h>

#include "server/base/options.h"
#include "server/disk/stray_keys.h"

/* ---- persistence ---- */

static enum doctor_state needs_room(struct doctor_words *w, const char *what, uint64_t bytes, const char *refused)
{
    doctor_fix(w, "free up space in the data directory until %" PRIu64 " bytes (%s) are available", bytes,
               doctor_size((double)bytes).s);
    return doctor_found(w, "%s needs %" PRIu64 " bytes of free disk space for a whole copy of the data%s.", what, bytes,
                        refused);
}

static enum doctor_state save_failed(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->saves_fail && !f->appends_fail && !f->rewrite_needs)
        return DOCTOR_FINE;
    const char *refused = f->writes_refused ? "; writes are rejected" : "";
    if (f->rewrite_needs)
        return needs_room(w, "The append-only file is incomplete, and its rewrite", f->rewrite_needs, refused);
    if (f->appends_fail) {
        doctor_fix(w, "free up space in the data directory; the log shows what failed");
        return doctor_found(w, "Changes cannot be written to the append-only file%s.", refused);
    }
    if (f->snapshot_needs)
        return needs_room(w, "The last snapshot failed, and the next one", f->snapshot_needs, refused);
    doctor_fix(w, "BGSAVE");
    return doctor_found(w,
                        "The last snapshot failed; the log shows why. Nothing has been saved for %s (unsaved changes: "
                        "%s)%s. Fix the cause, then save again.",
                        doctor_time((double)(f->now - f->last_save) / 1000).s, doctor_count((double)f->changes).s,
                        refused);
}

static enum doctor_state save_old(const struct doctor_facts *f, struct doctor_words *w)
{
    enum { DAY_MS = 24 * 3600 * 1000 };
    msec_t age = f->now - f->last_save;
    if (f->options->persist.save_n == 0 || f->aof_on || f->changes == 0 || age <= DAY_MS)
        return DOCTOR_FINE;
    doctor_fix(w, "BGSAVE");
    return doctor_found(w,
                        "A crash would lose unsaved changes: %s. The last snapshot is %s old: the save points are too "
                        "far apart, or saving fails.",
                        doctor_count((double)f->changes).s, doctor_time((double)age / 1000).s);
}

static enum doctor_state backup_old(const struct doctor_facts *f, struct doctor_words *w)
{
    int limit = f->options->persist.backup_max_age;
    if (f->replica || !limit || f->backup_age_s <= limit)
        return DOCTOR_FINE;
    doctor_fix(w, "start the archiver (ouro-archive.service) or read its log, or run your backup job");
    return doctor_found(w,
                        f->backup_reported ? "The last backup is %s old, and backup-max-age is %d seconds."
                                           : "No backup has been reported since this node started %s ago, and "
                                             "backup-max-age is %d seconds.",
                        doctor_time((double)f->backup_age_s).s, limit);
}

static enum doctor_state memory_only_master(const struct doctor_facts *f, struct doctor_words *w)
{
    if (f->replica || f->replicas == 0 || !f->supervised || f->options->persist.save_n > 0 ||
        f->options->persist.appendonly)
        return DOCTOR_FINE;
    if (f->strong.view.members > 1) /* Members never follow a master that has come back empty. */
        return DOCTOR_FINE;
    doctor_fix(w, "CONFIG SET appendonly yes");
    return doctor_found(w,
                        "This master saves nothing to disk and is restarted automatically. It would come back empty, "
                        "which endangers the data on its replicas (%d). Make the change permanent with CONFIG REWRITE.",
                        f->replicas);
}

static enum doctor_state fsync_slow(const struct doctor_facts *f, struct doctor_words *w)
{
    enum { OFTEN = 3 };
    if (!f->aof_on || f->options->persist.appendfsync == AOF_FSYNC_NO)
        return DOCTOR_FINE;
    if (!f->rows)
        return doctor_too_early(w, "the history has no samples yet");
    if (f->slow_fsyncs < OFTEN)
        return DOCTOR_FINE;
    doctor_fix(w, "move the data directory to a faster or dedicated disk");
    return doctor_found(w,
                        "fsync took over a second %d times in 10 minutes, and %s at worst. A power failure would lose "
                        "the writes of that period.",
                        f->slow_fsyncs, doctor_time((double)f->ten.max[SERIES_AOF_FSYNC_MAX]).s);
}

static enum doctor_state fork_slow(const struct doctor_facts *f, struct doctor_words *w)
{
    enum { SLOW_US = 200000 };
    const struct persist_config *p = &f->options->persist;
    if (f->fork_us <= SLOW_US || f->walks || (p->save_n == 0 && !p->appendonly))
        return DOCTOR_FINE;
    doctor_fix(w, "CONFIG SET snapshot-method walk%s", p->aof_use_rdb_preamble ? "" : " aof-use-rdb-preamble yes");
    return doctor_found(w, "fork() blocks all clients for %s on every snapshot.",
                        doctor_time((double)f->fork_us / 1e6).s);
}

static enum doctor_state stray_keys(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->stray_file[0])
        return DOCTOR_FINE;
    if (strstr(f->stray_file, STRAY_KEYS_OUTDATED)) {
        doctor_fix(w, "delete %s", doctor_quote(f->stray_file, "stray-keys-ID" STRAY_KEYS_OUTDATED).s);
        return doctor_found(w, "Outdated keys are kept in a file. This node loaded them at startup, but their slots "
                               "had moved to other nodes since they were saved.");
    }
    doctor_fix(w, "ouro-slots restore %s %s --keep-existing%s", doctor_quote(f->stray_file, "stray-keys-ID.rdb").s,
               f->cluster ? doctor_quote(f->myself, "HOST:PORT").s : "MASTER:PORT", doctor_tool_options(f->options).s);
    return doctor_found(w, "Keys that this node had to discard are kept in a file. If you have put a backup into the "
                           "data directory or forced a takeover, restore those that you need. Then delete the file.");
}

static enum doctor_state discarded_writes(const struct doctor_facts *f, struct doctor_words *w)
{
    const struct discarded_copies *copies = &f->discarded;
    if (copies->n == 0)
        return DOCTOR_FINE;
    doctor_fix(w, "start an empty server, and run ouro-slots restore %s SERVER:PORT",
               doctor_quote(copies->paths[0], "FILE").s);
    return doctor_found(w, "A full sync has discarded writes that the master never had. The previous data is kept for "
                           "up to %d days in %s%s%s.", DISCARDED_DAYS, copies->paths[0],
                        copies->n > 1 ? ", and that of a larger loss in " : "", copies->n > 1 ? copies->paths[1] : "");
}

static enum doctor_state restore_unfinished(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->restore_unfinished || f->replica)
        return DOCTOR_FINE;
    doctor_fix(w, "unless the restore is still running, run the same command again");
    return doctor_found(w, "A restore into this node is unfinished, so keys may be missing. To keep the "
                           "data as it is, run FUNCTION DELETE ouro_unfinished_restore on each master.");
}

static enum doctor_state json_hidden(const struct doctor_facts *f, struct doctor_words *w)
{
    if (f->json_keys == 0 || f->options->process.json_enabled)
        return DOCTOR_FINE;
    doctor_fix(w, "CONFIG SET json-enabled yes");
    return doctor_found(w, "Clients cannot read this node's JSON documents (%s), because the JSON commands are off.",
                        doctor_count((double)f->json_keys).s);
}

const struct doctor_check doctor_persistence_checks[PERSISTENCE_CHECKS] = {
    { "save-failed", DOCTOR_ERROR, save_failed, "the last snapshot or the last write to the append-only file failed" },
    { "save-old", DOCTOR_WARNING, save_old, "save points are configured, but changes have not been saved for 24 h" },
    { "backup-old", DOCTOR_ERROR, backup_old, "the last backup of a master is older than backup-max-age" },
    { "memory-only-master", DOCTOR_ERROR, memory_only_master,
      "a master with replicas has no persistence and is restarted automatically" },
    { "fsync-slow", DOCTOR_WARNING, fsync_slow, "three fsyncs took over 1 s within 10 min" },
    { "fork-slow", DOCTOR_WARNING, fork_slow, "the last fork took more than 200 ms" },
    { "restore-unfinished", DOCTOR_ERROR, restore_unfinished, "a restore has flushed the node and has not finished" },
    { "stray-keys", DOCTOR_WARNING, stray_keys, "the data directory has a file with keys that the node discarded" },
    { "discarded-writes", DOCTOR_NOTE, discarded_writes, "a copy of writes that a full sync discarded is being kept" },
    { "json-hidden", DOCTOR_WARNING, json_hidden, "the node has JSON keys, but json-enabled is no" },
};

/* ---- replication ---- */

static enum doctor_state replica_slow(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->slow.name[0] || f->slow.gain <= 0 || f->slow.drain >= f->slow.stream)
        return DOCTOR_FINE;
    doctor_fix(w, "give the replica more CPU or bandwidth; REPLICATION LAG shows the bottleneck");
    return doctor_found(
        w, "Replica %s is %s behind and falling further behind: it receives %s/s, and the master writes %s/s.",
        f->slow.name, doctor_time(f->slow.lag).s, doctor_size(f->slow.drain).s, doctor_size(f->slow.stream).s);
}

static enum doctor_state replica_gone(const struct doctor_facts *f, struct doctor_words *w)
{
    if (f->gone_n == 0)
        return DOCTOR_FINE;
    const struct doctor_gone *g = &f->gone[0];
    char others[32] = "";
    if (f->gone_n > 1)
        snprintf(others, sizeof(others), " (and %d more)", f->gone_n - 1);
    if (g->connected) {
        doctor_fix(w, "check whether its process is running or stopped, and whether its host is reachable");
        return doctor_found(w, "Replica %s%s has not responded for %s, so its data is at least that old.", g->name,
                            others, doctor_time(g->s).s);
    }
    doctor_fix(w, "restart it or check its log; if you removed it on purpose, run DOCTOR RESET");
    return doctor_found(w,
                        "Replica %s%s left %s ago. Its data is getting stale, and it cannot take over. This finding "
                        "clears after an hour.",
                        g->name, others, doctor_time(g->s).s);
}

static enum doctor_state master_lost(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->lost.name[0])
        return DOCTOR_FINE;
    const char *why = f->lost.why;
    if (strstr(why, "NOAUTH") || strstr(why, "WRONGPASS") || strstr(why, "invalid password"))
        doctor_fix(w, "set masterauth to the master's password");
    else if (strstr(why, "DENIED"))
        doctor_fix(w, "set requirepass on the master, and the same password as masterauth here");
    else if (strstr(why, strerror(ENOSPC)) || strstr(why, strerror(EDQUOT)))
        doctor_fix(w, "free up space in this replica's data directory for a copy of the master's data");
    else if (f->cluster)
        doctor_fix(w, "restart the master or restore the network; see ouro-slots status");
    else
        doctor_fix(w, "restart the master, or point this replica to the new one with REPLICAOF");
    return doctor_found(w, "This replica has no link to its master %s, so its data is getting stale: %s", f->lost.name,
                        why);
}

static enum doctor_state replicas_few(const struct doctor_facts *f, struct doctor_words *w)
{
    int least = f->options->replication.min_replicas_to_write;
    if (f->replica || f->only_votes || f->good_replicas >= least)
        return DOCTOR_FINE;
    doctor_fix(w, "start replicas, or accept the risk with CONFIG SET min-replicas-to-write %d", f->good_replicas);
    return doctor_found(w, "Writes are rejected: min-replicas-to-write is %d, and %d %s up to date.", least,
                        f->good_replicas, f->good_replicas == 1 ? "replica is" : "replicas are");
}

/* Two minutes of writes and at least twice the current size, provided that this leaves half of the free memory. */
static void suggest_larger_backlog(const struct doctor_facts *f, struct doctor_words *w)
{
    double current = (double)f->options->replication.repl_backlog_size, better = fmax(f->write_rate * 120, 2 * current);
    double limit = (double)(f->system.memory_limit > 0 ? f->system.memory_limit : f->memory_total);
    if (f->options->keyspace.maxmemory)
        limit = fmin(limit, (double)f->options->keyspace.maxmemory);
    if (better - current <= (limit - (double)f->used) / 2)
        doctor_fix(w, "CONFIG SET repl-backlog-size %s", doctor_limit(better).s);
    else
        doctor_fix(w, "provide more memory, then raise repl-backlog-size to %s", doctor_limit(better).s);
}

static enum doctor_state full_sync_loop(const struct doctor_facts *f, struct doctor_words *w)
{
    enum { OFTEN = 3 };
    if (f->copied.copies < OFTEN)
        return DOCTOR_FINE;
    static const char *const causes[] = {
        [SYNC_CAUSE_BACKLOG] = "it was disconnected for longer than the backlog covers",
        [SYNC_CAUSE_UNFINISHED] = "a sync failed before the replica had loaded the data",
        [SYNC_CAUSE_OTHER] = "it could not resume from its previous position",
    };
    if (f->copied.cause == SYNC_CAUSE_BACKLOG)
        suggest_larger_backlog(f, w);
    else if (f->copied.cause == SYNC_CAUSE_UNFINISHED)
        doctor_fix(w, "check the replica's free disk space and memory; the logs of both servers give the error");
    else
        doctor_fix(w, "find the reason in HISTORY EVENTS; the replica may be restarting or changing its master");
    return doctor_found(w, "Replica %s needed %d full syncs in the last hour, most recently because %s.",
                        f->copied.name, f->copied.copies, causes[f->copied.cause]);
}

static enum doctor_state backlog_short(const struct doctor_facts *f, struct doctor_words *w)
{
    enum { ENOUGH_S = 60 };
    if (f->replicas == 0)
        return DOCTOR_FINE;
    if (f->backlog_window < 0)
        return doctor_too_early(w, "writes have been measured for less than a minute");
    if (f->backlog_window >= ENOUGH_S)
        return DOCTOR_FINE;
    suggest_larger_backlog(f, w);
    return doctor_found(w,
                        "A replica that is disconnected for more than %s needs a full sync, because the backlog holds "
                        "no more at %s/s of writes.",
                        doctor_time(f->backlog_window).s, doctor_size(f->write_rate).s);
}

static enum doctor_state stale_reads(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->replica || f->options->replication.replica_max_staleness_ms > 0 || f->strong.view.state != STRONG_OFF)
        return DOCTOR_FINE;
    if (!f->rows)
        return doctor_too_early(w, "the history has no samples yet");
    if (f->data_age < 0 && f->last[SERIES_READS] > 0)
        return doctor_unknown(w, "the age of this replica's data is unknown");
    if (f->data_age <= 1 || f->last[SERIES_READS] <= 0)
        return DOCTOR_FINE;
    doctor_fix(w, "CONFIG SET replica-max-staleness-ms 1000");
    return doctor_found(w,
                        "Clients read data that is %s old from this replica. With a limit, such reads fail or are "
                        "redirected to the master.",
                        doctor_time(f->data_age).s);
}

const struct doctor_check doctor_replication_checks[REPLICATION_CHECKS] = {
    { "replica-gone", DOCTOR_ERROR, replica_gone, "a replica has not responded for 5 s, or left in the last hour" },
    { "master-lost", DOCTOR_ERROR, master_lost, "a replica has no link to its master" },
    { "replicas-few", DOCTOR_ERROR, replicas_few, "writes are rejected because of min-replicas-to-write" },
    { "replica-slow", DOCTOR_ERROR, replica_slow,
      "a replica's lag has grown for 60 s, and it receives less than the master writes" },
    { "full-sync-loop", DOCTOR_ERROR, full_sync_loop, "the same replica needed three full syncs within 1 h" },
    { "backlog-short", DOCTOR_NOTE, backlog_short,
      "there are replicas, and the backlog covers less than 60 s of writes" },
    { "stale-reads", DOCTOR_NOTE, stale_reads,
      "clients read from a replica that lags by more than 1 s, and replica-max-staleness-ms is 0" },
};
