/* Follows the source until the operator asks for the cutover, and then pauses, drains and verifies (see import.h). */
#include <inttypes.h>
#include <math.h>
#include <poll.h>
#include <signal.h>
#include <unistd.h>

#include "common/text.h"
#include "import.h"
#include "pause.h"

/* The first pause is short, so that the source resumes automatically if this process is killed. */
enum { DRAIN_PAUSE_MS = 10000, DRAIN_S = 5, REPLICAS_WAIT_MS = 500, HOLD_MS = 24 * 3600 * 1000, ATTEMPTS = 3 };

#define ROUND_S     0.1
#define CAUGHT_UP_S 0.25

static volatile sig_atomic_t requested;

static void on_signal(int number)
{
    (void)number;
    requested = 1;
}

void import_listen_for_cutover(void)
{
    (void)sigaction(SIGUSR1, &(struct sigaction){ .sa_handler = on_signal, .sa_flags = SA_RESTART }, NULL);
}

static bool has_terminal(void)
{
    return tcgetpgrp(STDIN_FILENO) == getpgrp();
}

static bool cutover_is_requested(const struct import *im)
{
    char line[64];
    if (has_terminal() && poll(&(struct pollfd){ STDIN_FILENO, POLLIN, 0 }, 1, 0) > 0) {
        ssize_t n = read(STDIN_FILENO, line, sizeof(line));
        if (n > 0 && bytes_is(bytes_of(line, (size_t)n), "cutover\n"))
            requested = 1;
    }
    return requested || im->o->cutover;
}

/* Reads the offsets of the source's masters, and follows a failover. */
static bool update_source(struct import *im)
{
    for (int i = 0; i < im->n && import_continues(im); i++) {
        struct source_shard *s = &im->shards[i];
        if (!member_update_info(s->master))
            import_resume(s, s->master->error);
        else if (!info_is(s->master->info, "role", "master") || s->master != import_current_master(s))
            import_resume(s, "a master of the source has been replaced");
        else if (s->reader != s->master && !info_is(s->master->info, "master_replid", s->link->replid))
            import_resume(s, "a replica of the source no longer follows its master");
    }
    return import_continues(im);
}

/* Returns the bytes of the streams that were written before the last update_source and are not applied yet. */
static uint64_t lag_bytes(const struct import *im)
{
    uint64_t lag = 0;
    for (int i = 0; i < im->n; i++) {
        int64_t end = (int64_t)info_number(im->shards[i].master->info, "master_repl_offset");
        lag += end > im->links[i].offset ? (uint64_t)(end - im->links[i].offset) : 0;
    }
    return lag;
}

static bool has_stale_keys(const struct import *im)
{
    for (int i = 0; i < im->n; i++)
        if (im->shards[i].stale.n || im->shards[i].stale_fields.n || im->shards[i].frozen)
            return true;
    return false;
}

static void pump_or_wait(struct import *im, bool urgent)
{
    if (!import_pump(im, urgent))
        sync_wait(im->links, im->n, urgent ? 1 : 20);
}

static uint64_t keys_without_ttl(struct fleet *f, int db)
{
    return import_count(f, db, "keys") - import_count(f, db, "expires");
}

/* Redis and Valkey count these per database, and Ouro per server. */
static uint64_t hashes_with_field_ttls(struct fleet *f, int db)
{
    uint64_t hashes = import_count(f, db, "subexpiry") + import_count(f, db, "keys_with_volatile_items");
    EACH_MASTER(f, m) {
        hashes += (uint64_t)info_number(m->info, "keys_with_volatile_items");
    }
    return hashes;
}

/* Keys that can expire cannot be counted exactly, because a paused server does not delete them. The keys that match a
 * pattern could be counted only with a scan, which would take too long. */
static bool counts_match(struct import *im)
{
    int last = masters_last_db(im->target), last_of_source = import_last_target_db(im);
    for (int to = 0; (to <= last || to <= last_of_source) && !im->o->match; to++) {
        int db = import_source_db(im, to);
        if (db < 0)
            continue;
        uint64_t wanted = keys_without_ttl(im->source, db), present = keys_without_ttl(im->target, to);
        if (present <= wanted && wanted - present <= hashes_with_field_ttls(im->source, db))
            continue;
        (void)fleet_pending(im->target,
                            "in database %d, the source has %" PRIu64 " keys without a TTL, but the target "
                            "has %" PRIu64,
                            db, wanted, present);
        if (present > wanted || !(im->target->o->allow_evictions || im->o->skip_unsupported))
            return false;
        progress_warn("%s", im->target->pending);
    }
    return true;
}

/* Keys still expire on a source that only rejects writes. */
static uint64_t writes_of_clients(const struct import *im)
{
    return im->writes - (im->fences ? im->deletions : 0);
}

static bool drain(struct import *im, double deadline)
{
    while (update_source(im) && (lag_bytes(im) || has_stale_keys(im)) && progress_now() < deadline)
        pump_or_wait(im, true);
    return import_continues(im) &&
           (progress_now() < deadline || fleet_pending(im->target, "the last writes did not arrive in time"));
}

static void renew_pause(struct import *im)
{
    (void)import_pause(im, DRAIN_PAUSE_MS);
    import_pause_replicas(im, DRAIN_PAUSE_MS);
    for (int i = 0; i < im->n; i++)
        sync_keep_alive(&im->links[i]);
}

static bool verify_while_paused(struct import *im)
{
    im->on_tick = renew_pause;
    renew_pause(im);
    bool ok = (!im->libraries_unsettled || import_libraries(im, false)) && import_verify(im);
    im->on_tick = NULL;
    return ok;
}

/* A failure without an error has its reason in the target's `pending`. `extra_s` extends the time for the last writes.
 */
static bool cut_over(struct import *im, int extra_s)
{
    bool ok = masters_finish_transactions(im->source);
    double start = progress_now();
    ok = (ok && import_pause(im, DRAIN_PAUSE_MS + extra_s * 1000)) ||
         fleet_pending(im->target, "%s", im->source->pending);
    ok = ok && drain(im, start + DRAIN_S + extra_s) && import_check_slots(im) &&
         sender_replicate(im->loader.sender, REPLICAS_WAIT_MS) && loader_check(&im->loader) &&
         masters_update_info(im->target) && counts_match(im);
    uint64_t writes = writes_of_clients(im);
    ok =
        ok && (!im->o->verify || verify_while_paused(im)) && import_pause(im, HOLD_MS) &&
        drain(im, progress_now() + DRAIN_S) &&
        (writes_of_clients(im) == writes || fleet_pending(im->target, "the source accepted writes during the pause")) &&
        (!im->libraries_unsettled || import_libraries(im, false));
    if (!ok) {
        import_unpause(im);
        return false;
    }
    import_pause_replicas(im, HOLD_MS);
    progress_step("The target was complete %.0f ms after the source paused writes", (progress_now() - start) * 1000);
    progress_count("pause_ms", (progress_now() - start) * 1000);
    return true;
}

/* Applies everything that the source has written so far, and returns the seconds that this took. Before a cutover, the
 * fetches wait, because a steady supply of stale keys would keep it from ever starting. */
static double catch_up(struct import *im, bool before_cutover)
{
    double start = progress_now();
    for (int i = 0; before_cutover && i < im->n; i++)
        im->shards[i].fetch_at = fmax(im->shards[i].fetch_at, start + CAUGHT_UP_S);
    char size[TEXT_MEMORY_MAX];
    text_format_memory(size, update_source(im) ? lag_bytes(im) : 0);
    do {
        if (lag_bytes(im))
            pump_or_wait(im, false);
        progress_bar(1, 1, "following: lag %.0f ms (%s), writes applied: %" PRIu64, (progress_now() - start) * 1000,
                     size, im->writes);
    } while (lag_bytes(im) && import_continues(im));
    return progress_now() - start;
}

/* Fetches the keys that pacing has deferred, so that the pause covers only those that become stale again. It returns
 * the seconds to allow for that, because a busy key that takes long to copy would otherwise fail every cutover. */
static int fetch_backlog(struct import *im)
{
    double start = progress_now();
    (void)import_pump(im, true);
    return (int)(2 * (progress_now() - start));
}

bool import_follow(struct import *im)
{
    if (!im->o->cutover)
        progress_step("Following the source. To cut over, %srun: kill -USR1 %d",
                      has_terminal() ? "type cutover, or " : "", (int)getpid());
    for (int attempts = 0, extra_s = -1; import_continues(im);) {
        for (double end = progress_now() + ROUND_S; progress_now() < end && import_continues(im);)
            pump_or_wait(im, false);
        import_tick(im);
        bool wanted = cutover_is_requested(im);
        /* A master that has been replaced may not know it yet, so the other nodes and the Sentinels are asked too. */
        if (wanted && !(fleet_wait(im->source, im->source->o->wait_s, masters_serve, NULL) &&
                        fleet_wait(im->target, im->target->o->wait_s, masters_serve, NULL)))
            return false;
        if (!loader_check(&im->loader) || catch_up(im, wanted) > CAUGHT_UP_S || !wanted)
            continue;
        if (extra_s < 0 && (extra_s = fetch_backlog(im)) > 0) /* The stream must catch up again. */
            continue;
        if (import_continues(im) && cut_over(im, extra_s))
            return true;
        extra_s = -1;
        if (import_continues(im) && ++attempts == ATTEMPTS)
            return fleet_fail(im->target, "the cutover failed, and the source accepts writes again: %s",
                              im->target->pending);
    }
    return false;
}
