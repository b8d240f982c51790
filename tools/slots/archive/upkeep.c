/* What follows the sealing of files: --exec, retention, and a check of what the archive can restore (see recorder.h).
 * A thread does this, one run at a time. */
#include <errno.h>
#include <signal.h>
#include <spawn.h>
#include <sys/wait.h>
#include <unistd.h>

#include "recorder.h"

enum { DAY_S = 86400, STOP_PATIENCE_S = 20, SURVEY_SHARE = 50 };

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
    if (progress_now() >= u->survey_at && !progress_interrupted())
        survey(r);
    atomic_store(&u->is_done, true);
    return NULL;
}

/* A base is taken again if someone has deleted a file that the current log needs. */
static void review(struct recorder *r, struct catalog *c)
{
    const struct timeline *t = &r->upkeep.timeline;
    r->oldest = t->oldest ? t->oldest : r->oldest;
    int64_t now = point_second(wall_ms());
    r->gap_seconds = timeline_gap_seconds(t, now - DAY_S, now);
    for (struct stream *s = r->streams; s; s = s->next) {
        if (!s->source || s->base.offset < 0 || s->base.offset > s->surveyed || s->base.time > r->upkeep.started_at ||
            history_base(catalog_history(c, s->id), s->surveyed, s->surveyed))
            continue;
        recorder_warn(r, "files of %s are missing or damaged; a new base is needed", r->path);
        s->base.offset = -1;
    }
}

static void take_results(struct recorder *r)
{
    struct upkeep *u = &r->upkeep;
    (void)pthread_join(u->thread, NULL);
    u->is_running = false;
    if (u->status)
        recorder_warn(r, "the command of --exec has failed with status %d; it runs again with the next files",
                      u->status);
    else if (u->has_new_files)
        r->copied_newest = u->newest;
    if (u->catalog && u->catalog->error[0])
        recorder_warn(r, "old files are not deleted: %s", u->catalog->error);
    else if (u->catalog)
        review(r, u->catalog);
    catalog_free(u->catalog);
    u->catalog = NULL;
}

void upkeep_step(struct recorder *r)
{
    struct upkeep *u = &r->upkeep;
    if (u->is_running && atomic_load(&u->is_done))
        take_results(r);
    if (u->is_running || !u->is_due)
        return;
    u->newest = r->sealed_newest;
    u->has_new_files = r->recorded > 0;
    u->started_at = progress_now();
    for (struct stream *s = r->streams; s; s = s->next)
        s->surveyed = s->log.file.first;
    atomic_store(&u->is_done, false);
    u->is_running = pthread_create(&u->thread, NULL, run, r) == 0;
    u->is_due = !u->is_running;
}

void upkeep_finish(struct recorder *r)
{
    struct upkeep *u = &r->upkeep;
    double end = progress_now() + STOP_PATIENCE_S;
    for (upkeep_step(r); r->o->exec && u->is_running && progress_now() < end; upkeep_step(r))
        (void)usleep(10000);
    pid_t child = atomic_load(&u->child);
    if (child && kill(-child, SIGTERM) == 0)
        progress_warn("the command of --exec was stopped, so its copy lacks the last files");
}
