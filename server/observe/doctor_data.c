/* Checks of DOCTOR: persistence and replication. */
#include "server/observe/doctor_facts.h"

#include <math.h>
#include <stdio.h>
#include <string.h>

#include "server/base/options.h"

/* ---- persistence ---- */

static enum doctor_state save_failed(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->saves_fail && !f->appends_fail)
        return DOCTOR_FINE;
    const char *refused = f->writes_refused ? "; writes are refused" : "";
    if (f->appends_fail) {
        doctor_cure(w, "make room on the disk of dir; the log says what failed");
        return doctor_found(w, "Changes can't be written to the append-only file%s.", refused);
    }
    doctor_cure(w, "BGSAVE");
    return doctor_found(w,
                        "The last snapshot failed; the log says why. Nothing was saved for %s, unsaved changes: %s%s. "
                        "Once that is mended, save again.",
                        doctor_time((double)(f->now - f->last_save) / 1000).s, doctor_count((double)f->changes).s,
                        refused);
}

static enum doctor_state save_old(const struct doctor_facts *f, struct doctor_words *w)
{
    enum { DAY_MS = 24 * 3600 * 1000 };
    msec_t age = f->now - f->last_save;
    if (f->options->persist.save_n == 0 || f->aof_on || f->changes == 0 || age <= DAY_MS)
        return DOCTOR_FINE;
    doctor_cure(w, "BGSAVE");
    return doctor_found(w,
                        "A crash would lose unsaved changes: %s. The last snapshot is %s old: the save points are too "
                        "far apart, or saving fails.",
                        doctor_count((double)f->changes).s, doctor_time((double)age / 1000).s);
}

static enum doctor_state memory_only_master(const struct doctor_facts *f, struct doctor_words *w)
{
    if (f->replica || f->replicas == 0 || !f->supervised || f->options->persist.save_n > 0 ||
        f->options->persist.appendonly)
        return DOCTOR_FINE;
    doctor_cure(w, "CONFIG SET appendonly yes");
    return doctor_found(
        w,
        "This master keeps nothing on disk and is started again when it ends. It would be empty, and all "
        "replicas (%d) would copy that.",
        f->replicas);
}

static enum doctor_state fsync_slow(const struct doctor_facts *f, struct doctor_words *w)
{
    enum { OFTEN = 3 };
    if (!f->aof_on || f->options->persist.appendfsync == AOF_FSYNC_NO)
        return DOCTOR_FINE;
    if (!f->rows)
        return doctor_unknown(w, "the history has no figures yet");
    if (f->slow_fsyncs < OFTEN)
        return DOCTOR_FINE;
    doctor_cure(w, "a faster disk for dir, or one that nobody else uses");
    return doctor_found(w,
                        "%d times in 10 minutes the disk needed more than a second to confirm, %s at worst: a power "
                        "failure would take the writes of that time.",
                        f->slow_fsyncs, doctor_time((double)f->ten.max[SERIES_AOF_FSYNC_MAX]).s);
}

static enum doctor_state fork_slow(const struct doctor_facts *f, struct doctor_words *w)
{
    enum { SLOW_US = 200000 };
    const struct persist_config *p = &f->options->persist;
    if (f->fork_us <= SLOW_US || (p->save_n == 0 && !p->appendonly))
        return DOCTOR_FINE;
    doctor_cure(w, "let a replica save; here, if nothing restarts it by itself: CONFIG SET save \"\"");
    return doctor_found(w, "Every snapshot stops all clients for %s: so long the fork takes.",
                        doctor_time((double)f->fork_us / 1e6).s);
}

const struct doctor_check doctor_persistence_checks[PERSISTENCE_CHECKS] = {
    { "save-failed", DOCTOR_ERROR, save_failed, "the last snapshot or the last write to the append-only file failed" },
    { "save-old", DOCTOR_WARNING, save_old, "there are save points, and changes that were not saved for 24 h" },
    { "memory-only-master", DOCTOR_ERROR, memory_only_master,
      "a master with replicas saves nothing, and is started again when it ends" },
    { "fsync-slow", DOCTOR_WARNING, fsync_slow, "three fsyncs above 1 s in 10 min" },
    { "fork-slow", DOCTOR_WARNING, fork_slow, "the last fork took more than 200 ms" },
};

/* ---- replication ---- */

static enum doctor_state replica_slow(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->slow.name[0] || f->slow.gain <= 0 || f->slow.drain >= f->slow.stream)
        return DOCTOR_FINE;
    doctor_cure(w, "REPLICATION LAG");
    return doctor_found(w,
                        "The data of replica %s are %s old, and get older: it takes %s/s, writes are %s/s. Look at its "
                        "link and its processor.",
                        f->slow.name, doctor_time(f->slow.lag).s, doctor_size(f->slow.drain).s,
                        doctor_size(f->slow.stream).s);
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
        doctor_cure(w, "see whether its process runs or was stopped (kill -CONT), and its machine answers");
        return doctor_found(w, "Replica %s%s has not answered for %s: its data are at least that old.", g->name, others,
                            doctor_time(g->s).s);
    }
    doctor_cure(w, "start it again; if it runs, its log says why it can't connect");
    return doctor_found(w,
                        "Replica %s%s left %s ago: its data get older, and it can't take over. If it was removed for "
                        "good, this ends an hour after it left.",
                        g->name, others, doctor_time(g->s).s);
}

static enum doctor_state master_lost(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->lost.name[0])
        return DOCTOR_FINE;
    const char *why = f->lost.why;
    if (strstr(why, "NOAUTH") || strstr(why, "WRONGPASS") || strstr(why, "invalid password"))
        doctor_cure(w, "CONFIG SET masterauth PASSWORD, with the password of the master");
    else if (strstr(why, "DENIED"))
        doctor_cure(w, "at the master a password (requirepass), and here the same as masterauth");
    else
        doctor_cure(w, "start the master again, or REPLICAOF HOST PORT of the new one");
    return doctor_found(w, "This replica has no link to its master %s, and its data get older: %s", f->lost.name, why);
}

static enum doctor_state replicas_few(const struct doctor_facts *f, struct doctor_words *w)
{
    int least = f->options->replication.min_replicas_to_write;
    if (f->replica || f->good_replicas >= least)
        return DOCTOR_FINE;
    doctor_cure(w, "start replicas, or CONFIG SET min-replicas-to-write %d", f->good_replicas);
    return doctor_found(w, "Writes are refused: min-replicas-to-write is %d, and %d replicas are up to date.", least,
                        f->good_replicas);
}

/* For repl-backlog-size: two minutes of writes, and more than there is. */
static double better_backlog(const struct doctor_facts *f)
{
    return fmax(f->write_rate * 120, 2.0 * (double)f->options->replication.repl_backlog_size);
}

static enum doctor_state full_sync_loop(const struct doctor_facts *f, struct doctor_words *w)
{
    enum { OFTEN = 3 };
    if (f->copied.copies < OFTEN)
        return DOCTOR_FINE;
    doctor_cure(w, "CONFIG SET repl-backlog-size %s", doctor_limit(better_backlog(f)).s);
    return doctor_found(w,
                        "Replica %s was copied whole %d times in the last hour: it is away for longer than the backlog "
                        "holds.",
                        f->copied.name, f->copied.copies);
}

static enum doctor_state backlog_short(const struct doctor_facts *f, struct doctor_words *w)
{
    enum { ENOUGH_S = 60 };
    if (f->replicas == 0)
        return DOCTOR_FINE;
    if (f->backlog_window < 0)
        return doctor_unknown(w, "writes are measured for less than a minute yet");
    if (f->backlog_window >= ENOUGH_S)
        return DOCTOR_FINE;
    doctor_cure(w, "CONFIG SET repl-backlog-size %s", doctor_limit(better_backlog(f)).s);
    return doctor_found(
        w,
        "A replica that is away for more than %s must be copied whole: the backlog holds no more at %s/s "
        "of writes.",
        doctor_time(f->backlog_window).s, doctor_size(f->write_rate).s);
}

static enum doctor_state stale_reads(const struct doctor_facts *f, struct doctor_words *w)
{
    if (!f->replica || f->options->replication.replica_max_staleness_ms > 0)
        return DOCTOR_FINE;
    if (!f->rows)
        return doctor_unknown(w, "the history has no figures yet");
    if (f->data_age < 0 && f->last[SERIES_READS] > 0)
        return doctor_unknown(w, "the age of this replica's data is unknown");
    if (f->data_age <= 1 || f->last[SERIES_READS] <= 0)
        return DOCTOR_FINE;
    doctor_cure(w, "CONFIG SET replica-max-staleness-ms 1000");
    return doctor_found(
        w, "Clients read data here that are %s old. With a limit they get an error, or the master's address.",
        doctor_time(f->data_age).s);
}

const struct doctor_check doctor_replication_checks[REPLICATION_CHECKS] = {
    { "replica-gone", DOCTOR_ERROR, replica_gone, "a replica has not answered for 5 s, or left in the last hour" },
    { "master-lost", DOCTOR_ERROR, master_lost, "a replica has no link to its master" },
    { "replicas-few", DOCTOR_ERROR, replicas_few, "writes are refused, for lack of min-replicas-to-write" },
    { "replica-slow", DOCTOR_ERROR, replica_slow, "a replica's lag grows for 60 s, and it takes less than is written" },
    { "full-sync-loop", DOCTOR_ERROR, full_sync_loop, "the same replica was copied whole three times in 1 h" },
    { "backlog-short", DOCTOR_NOTE, backlog_short, "there are replicas, and the backlog holds less than 60 s" },
    { "stale-reads", DOCTOR_NOTE, stale_reads,
      "clients read a replica whose data are older than 1 s, and replica-max-staleness-ms is 0" },
};
