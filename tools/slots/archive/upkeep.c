/* What follows the sealing of files: --exec, retention, and a check of what the archive can restore (see recorder.h).
 * A thread does this, one run at a time. */
#include <errno.h>
#include <signal.h>
#include <spawn.h>
#include <sys/wait.h>
#include <unistd.h>

#include "recorder.h"

enum { DAY_S = 86400, SEAL_S = 60, SURVEY_SHARE = 50, KILL_AFTER_S = 5 };
enum { SLOW_PERIODS = 5, LIMIT_PERIODS = 30 }; /* of the command, in the periods between two sealings */

/* With a short --keep, files are sealed more often, because retention deletes only whole files. */
double seal_period(const struct recorder *r)
{
    double period = (double)r->o->transfer.keep_s / 4;
    return period < 1 ? 1 : period < SEAL_S ? period : SEAL_S;
}

/* Its output goes to stderr, so that --json stays valid. It gets a process group, so that all of it can be stopped. */
static int run_command(struct upkeep *u, const char *command)
{
    posix_spawn_file_actions_t actions;
    posix_spawnattr_t attributes;
    sigset_t ignored;
    pid_t child;
    int status = -1;
    (void)sigemptyset(&ignored);
    (void)sigaddset(&ignored, SIGPIPE);
    (void)posix_spawn_file_actions_init(&actions);
    (void)posix_spawn_file_actions_addopen(&actions, STDIN_FILENO, "/dev/null", 0, 0);
    (void)posix_spawn_file_actions_adddup2(&actions, STDERR_FILENO, STDOUT_FILENO);
    (void)posix_spawnattr_init(&attributes);
    (void)posix_spawnattr_setsigdefault(&attributes, &ignored);
    (void)posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETPGROUP | POSIX_SPAWN_SETSIGDEF);
    const char *argv[] = { "sh", "-c", command, NULL };
    if (posix_spawn(&child, "/bin/sh", &actions, &attributes, (char **)argv, environ) == 0) {
        atomic_store(&u->child, child);
        while (waitpid(child, &status, 0) < 0 && errno == EINTR) {
        }
        atomic_store(&u->child, 0);
    }
    (void)posix_spawn_file_actions_destroy(&actions);
    (void)posix_spawnattr_destroy(&attributes);
    return status < 0 ? -1 : WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status);
}

/* It reads every file of points, so it runs less often for a large archive. */
static void survey(struct recorder *r)
{
    struct upkeep *u = &r->upkeep;
    usec_t before = clock_thread_cpu_us();
    u->catalog = catalog_open(r->path);
    if (u->catalog->error[0] || !retention_apply(u->catalog, r->o->transfer.keep_s))
        return;
    catalog_free(u->catalog);
    u->catalog = catalog_open(r->path);
    if (!u->catalog->error[0])
        (void)timeline_read(u->catalog, &u->timeline);
    u->survey_at = u->started_at + SURVEY_SHARE * (double)(clock_thread_cpu_us() - before) / 1e6;
}

static void *run(void *context)
{
    struct recorder *r = context;
    struct upkeep *u = &r->upkeep;
    u->status = r->o->exec && u->has_new_files ? run_command(u, r->o->exec) : 0;
    u->command_s = progress_now() - u->started_at;
    if (progress_now() >= u->survey_at && !progress_interrupted())
        survey(r);
    atomic_store(&u->is_done, true);
    return NULL;
}

void upkeep_take_timeline(struct recorder *r, const struct timeline *t)
{
    int64_t now = point_second(wall_ms());
    r->oldest = t->oldest ? t->oldest : r->oldest;
    r->gap_seconds = timeline_gap_seconds(t, now - DAY_S, now);
}

static double time_limit(const struct recorder *r)
{
    double least = LIMIT_PERIODS * seal_period(r);
    return r->upkeep.limit_s > least ? r->upkeep.limit_s : least;
}

/* A command that was stopped gets more time, so that even the slowest copy finishes in the end. */
static void take_results(struct recorder *r)
{
    struct upkeep *u = &r->upkeep;
    (void)pthread_join(u->thread, NULL);
    u->is_running = false;
    if (u->is_stopped) {
        u->limit_s = 2 * time_limit(r);
    } else if (u->status) {
        recorder_warn(r, "the command of --exec has failed with status %d; it runs again with the next files",
                      u->status);
    } else if (u->has_new_files) {
        streams_advance(r, STAGE_COPIED);
        u->limit_s = 4 * u->command_s;
    }
    if (u->catalog && u->catalog->error[0])
        recorder_warn(r, "old files are not deleted: %s", u->catalog->error);
    else if (u->catalog && !u->must_survey)
        upkeep_take_timeline(r, &u->timeline);
    catalog_free(u->catalog);
    u->catalog = NULL;
}

static void watch_command(struct recorder *r, pid_t child)
{
    struct upkeep *u = &r->upkeep;
    double elapsed = progress_now() - u->started_at, limit = time_limit(r);
    if (elapsed > SLOW_PERIODS * seal_period(r) && !u->is_reported)
        progress_warn("the command of --exec has been running for %.0f s. Until it ends, no file is sealed or deleted",
                      elapsed);
    u->is_reported |= elapsed > SLOW_PERIODS * seal_period(r);
    if (elapsed > limit && !u->is_stopped)
        progress_warn("the command of --exec was stopped at its time limit of %.0f s; the next run gets twice as long",
                      limit);
    if (elapsed > limit && (!u->is_stopped || elapsed > limit + KILL_AFTER_S))
        (void)kill(-child, u->is_stopped ? SIGKILL : SIGTERM);
    u->is_stopped |= elapsed > limit;
}

void upkeep_collect(struct recorder *r)
{
    struct upkeep *u = &r->upkeep;
    pid_t child = atomic_load(&u->child);
    if (u->is_running && atomic_load(&u->is_done))
        take_results(r);
    else if (child)
        watch_command(r, child);
}

bool upkeep_is_copying(const struct recorder *r)
{
    return r->o->exec && r->upkeep.is_running && r->upkeep.has_new_files;
}

void upkeep_start_due(struct recorder *r)
{
    struct upkeep *u = &r->upkeep;
    if (u->is_running || !(u->is_due || u->must_survey))
        return;
    u->has_new_files = r->recorded > 0 && u->is_due;
    if (u->has_new_files)
        streams_advance(r, STAGE_COPYING);
    u->started_at = progress_now();
    u->survey_at = u->must_survey ? 0 : u->survey_at;
    u->must_survey = u->is_stopped = u->is_reported = false;
    atomic_store(&u->is_done, false);
    u->is_running = pthread_create(&u->thread, NULL, run, r) == 0;
    u->is_due = !u->is_running;
}

void upkeep_await(struct recorder *r, double deadline)
{
    struct upkeep *u = &r->upkeep;
    for (upkeep_collect(r); r->o->exec && u->is_running && progress_now() < deadline; upkeep_collect(r))
        (void)usleep(10000);
    pid_t child = atomic_load(&u->child);
    if (!child || kill(-child, SIGTERM) < 0)
        return;
    u->is_stopped = true;
    progress_warn("the command of --exec was stopped, so its copy lacks the last files");
    for (deadline += 1; u->is_running && progress_now() < deadline; upkeep_collect(r))
        (void)usleep(10000);
}
