/* Moves a batch of slots with CLUSTER MIGRATESLOTS (see mover.h). The source runs the job, so it finishes even
 * if this process is killed. */
#include <stdlib.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "mover.h"

enum { ATTEMPTS = 5, POLL_MIN_US = 2000, POLL_MAX_US = 100000 };

/* A node that is down, loading or busy may well have the command. Its trouble is no reason to move keys less safely. */
static bool lacks_support(struct member *m)
{
    return m->reachable && !member_try(m, "CLUSTER GETSLOTMIGRATIONS") && m->c && !member_replied(m, "LOADING") &&
           !member_replied(m, "BUSY");
}

/* The replicas count too, because they receive the import in their replication stream. */
bool atomic_is_supported(struct member *master)
{
    struct fleet *f = master->fleet;
    for (int i = 0; i < f->marks_n; i++)
        if (f->marks[i].at == master)
            return false;
    EACH_MEMBER(f, m)
        if (member_shard(m) == master && lacks_support(m))
            return false;
    return true;
}

static int compare_slots(const void *a, const void *b)
{
    return *(const int *)a - *(const int *)b;
}

/* Writes the ranges as the command takes them, and as CLUSTER GETSLOTMIGRATIONS shows them. */
static void write_ranges(const int *unsorted, int n, struct buf *command, struct buf *shown)
{
    int *slots = mem_dup(unsorted, (size_t)n * sizeof(*slots));
    qsort(slots, (size_t)n, sizeof(*slots), compare_slots);
    for (int i = 0; i < n; i++) {
        int first = slots[i];
        while (i + 1 < n && slots[i + 1] == slots[i] + 1)
            i++;
        (void)buf_printf(command, " %d %d", first, slots[i]);
        (void)buf_printf(shown, "%s%d-%d", shown->n ? " " : "", first, slots[i]);
    }
    mem_free(slots);
}

/* One job can have most of the slots of a command, and run for minutes. Valkey reports no progress. */
static void note_progress(struct mover *v, const struct reply *job, int slots)
{
    const struct reply *done = reply_field(job, "keys_done"), *total = reply_field(job, "keys_total");
    if (!done || !total || total->integer <= 0)
        return;
    v->copied.keys = (double)done->integer;
    v->copied.slots = slots * v->copied.keys / (double)total->integer;
}

/* Waits for the newest export of these ranges. If it does not succeed, the source's `error` says why. */
static bool await_job(struct mover *v, struct member *from, const char *ranges, int slots)
{
    bool is_ouro = info_find(from->info, "ouro_version") != NULL;
    const char *request = is_ouro ? "CLUSTER GETSLOTMIGRATIONS PROGRESS" : "CLUSTER GETSLOTMIGRATIONS";
    for (useconds_t pause = POLL_MIN_US;; pause += pause < POLL_MAX_US ? pause / 4 : 0) {
        (void)usleep(pause);
        mover_count_keys(v, 0);
        struct reply *jobs = member_ask(from, request);
        if (!jobs && member_replied(from, "LOADING")) /* A master that has lost its last slot becomes a replica. */
            continue;
        if (!jobs)
            return false;
        const struct reply *job = NULL;
        for (size_t i = 0; i < jobs->elements && !job; i++)
            if (strcmp(reply_text(jobs->element[i], "slot_ranges"), ranges) == 0 &&
                strcmp(reply_text(jobs->element[i], "operation"), "EXPORT") == 0)
                job = jobs->element[i];
        const char *state = job ? reply_text(job, "state") : "no longer listed";
        bool running = job && migration_is_running(job), succeeded = strcmp(state, "success") == 0;
        const char *message = job ? reply_text(job, "message") : "";
        (void)member_set_error(from, "%.60s: the migration %s%.20s. %.200s", from->address,
                               strcmp(state, "failed") == 0 ? "" : "was ", state, message);
        from->cause = cause_of(message, strlen(message));
        if (running)
            note_progress(v, job, slots);
        reply_free(jobs);
        if (!running)
            return succeeded;
    }
}

/* Valkey does not know EVICT. The target's configuration then decides whether it evicts. */
static bool try_start(struct member *from, const struct member *to, const char *command)
{
    if (mover_may_evict(to)) {
        struct buf evicting = BUF_INIT(BUF_UNLIMITED);
        (void)buf_printf(&evicting, "%s EVICT", command);
        bool started = member_try(from, buf_cstr(&evicting), to->id);
        buf_done(&evicting);
        if (started || from->cause != CAUSE_SYNTAX)
            return started;
    }
    return member_try(from, command, to->id);
}

static bool start_job(struct member *from, const struct member *to, const char *command)
{
    if (try_start(from, to, command))
        return true;
    struct buf weaker = BUF_INIT(BUF_UNLIMITED);
    (void)buf_printf(&weaker, "%s ALLOWWEAKER", command);
    bool started = mover_may_weaken(from) && try_start(from, to, buf_cstr(&weaker));
    buf_done(&weaker);
    return started;
}

enum atomic_result atomic_move(struct mover *v, struct member *from, struct member *to, const int *slots, int n)
{
    struct buf command = BUF_INIT(BUF_UNLIMITED), ranges = BUF_INIT(BUF_UNLIMITED);
    (void)buf_append_str(&command, "CLUSTER MIGRATESLOTS SLOTSRANGE");
    write_ranges(slots, n, &command, &ranges);
    (void)buf_append_str(&command, " NODE %s");
    bool moved = false;
    for (int attempt = 1; attempt <= ATTEMPTS && !progress_interrupted(); attempt++) {
        moved = start_job(from, to, buf_cstr(&command)) && await_job(v, from, buf_cstr(&ranges), n);
        v->copied.slots = v->copied.keys = 0;
        if (moved || from->cause != CAUSE_MIGRATION_NOT_READY)
            break;
        progress_sleep(0.2 * attempt);
    }
    buf_done(&command);
    buf_done(&ranges);
    if (moved)
        return ATOMIC_MOVED;
    /* The source logs in to the target as masteruser, which may not have the permissions for an import. */
    if (from->cause == CAUSE_MIGRATION_DENIED || from->cause == CAUSE_COMMAND_FORBIDDEN) {
        progress_warn("moving key by key, because atomic migration is not permitted: %s", from->error);
        return ATOMIC_UNAVAILABLE;
    }
    if (fleet_continues(v->fleet))
        (void)fleet_fail(v->fleet, "cannot move slots to %s: %s", to->address, from->error);
    return ATOMIC_FAILED;
}
