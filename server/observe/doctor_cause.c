/* Finds the likely cause for the last lines of HISTORY REPORT (see doctor.h).
 *
 * A finding in the time range is used if a related event also occurred. A killed process leaves no finding, so its last
 * samples are used instead. A kill takes precedence over unrelated findings. */
#include <math.h>
#include <string.h>

#include "server/observe/doctor.h"
#include "server/observe/doctor_facts.h"

/* The event kinds that each check can explain. */
#define E(kind) (UINT64_C(1) << EVENT_##kind)
static const struct {
    const char *check, *why;
    uint64_t events;
} explanations[] = {
    { "limit-tight", "a snapshot exhausted the memory", E(MEMORY_LIMIT) },
    { "no-limit", "the dataset outgrew the container's memory limit", E(MEMORY_LIMIT) },
    { "swap", "data was swapped out to disk", E(LONG_TURN) | E(SLOW) },
    { "volatile-empty", "too few keys were eligible for eviction", E(OOM) },
    { "nearly-full", "the dataset reached maxmemory", E(OOM) },
    { "disk-room", "the disk was full", E(SAVE) | E(STOPPED_WRITES) },
    { "save-failed", "the dataset could not be saved", E(STOPPED_WRITES) | E(SAVE) },
    { "fsync-slow", "the disk was slow", E(FSYNC) | E(LONG_TURN) },
    { "cpu-throttled", "the CPU limit throttled the server", E(THROTTLED) | E(LONG_TURN) },
    { "fork-slow", "fork() for a snapshot blocked the server", E(LONG_TURN) },
    { "huge-pages", "huge pages were copied during a snapshot", E(LONG_TURN) },
    { "keys-command", "one slow command blocked all clients", E(SLOW) | E(LONG_TURN) },
    { "full-sync-loop", "a replica needed repeated full syncs", E(FULL_SYNC) },
    { "backlog-short", "a replica was disconnected for longer than the backlog covers", E(FULL_SYNC) },
    { "replica-slow", "a replica could not keep up with the writes", E(LAG) | E(REPLICA_GONE) | E(SPILL) },
    { "memory-only-master", "the master restarted without its data", E(START) | E(FLUSH) },
    { "clients-full", "maxclients was reached", E(CLIENTS_FULL) },
    { "slot-stuck", "a slot migration was stuck", E(SLOT_MOVE) },
    { "cluster-down", "some slots had no reachable master", E(CLUSTER_STATE) },
    { "bus-closed", "a node's cluster bus port was unreachable", E(NODE) | E(CLUSTER_STATE) },
    { "no-replica", "a master without a replica was down", E(CLUSTER_STATE) },
    { "same-host", "a master and its replicas were on the same host", E(CLUSTER_STATE) },
    { "master-lost", "the master was down or unreachable", E(LINK) },
    { "replica-gone", "a replica was down or unreachable", E(LAG) | E(REPLICA_GONE) },
    { "cpu-neighbours", "CPU contention from other processes", E(SLOW) | E(LONG_TURN) },
    { "unread-replies", "a client did not read its replies", E(CLIENT_KILLED) | E(FINDING) },
    { "wrong-password", "a client used a wrong password", E(FINDING) },
};
enum { EXPLANATIONS = sizeof(explanations) / sizeof(*explanations) };

/* For these kinds, an event indicates a problem only if its text contains the given words. */
static const char *const trouble[EVENT_KINDS] = {
    [EVENT_START] = "earlier, after",
    [EVENT_SAVE] = "failed",
    [EVENT_FULL_SYNC] = "left the backlog",
    [EVENT_LINK] = "down",
    [EVENT_NODE] = "failed",
    [EVENT_CLUSTER_STATE] = "fail",
};

/* Returns the fix from an event "id: fix" that starts this check's finding, or NULL for any other event. */
static const char *fix_in(const struct event *e, const char *check)
{
    size_t n = strlen(check);
    return strncmp(e->text, check, n) == 0 && strncmp(e->text + n, ": ", 2) == 0 ? e->text + n + 2 : NULL;
}

/* The last minute before a server was killed. */
struct last {
    bool known, saving;
    double memory;  /* peak fraction of the available memory */
    double unsaved; /* changes since the last snapshot */
};

static struct last last_before(const struct history_image *image, uint64_t start_ms)
{
    enum { LAST_S = 60, HOUR_S = 3600, AT_ONCE_S = 5 };
    uint32_t at = (uint32_t)(start_ms / 1000), end = 0;
    struct last l = { .known = false };
    for (uint64_t back = 1; back <= HISTORY_SECONDS && back <= image->head.next_second; back++) {
        const struct history_second *s = image_second(image, image->head.next_second - back);
        if (!s || s->at_s > at)
            continue;
        end = end ? end : s->at_s;
        if (s->at_s + LAST_S < end || s->at_s + HOUR_S < at)
            break;
        l.unsaved = l.known ? l.unsaved : (double)s->v[SERIES_CHANGES_UNSAVED];
        l.known = true;
        l.memory = fmax(l.memory, (double)s->v[SERIES_MEMORY_LIMIT_SHARE]);
        l.saving |= s->v[SERIES_SAVE_PROGRESS] > 0 && s->at_s + AT_ONCE_S >= end;
    }
    return l;
}

static bool tells_of_a_kill(const struct event *e)
{
    return e->kind == EVENT_START && (strstr(e->text, "killed") || strstr(e->text, "crashed"));
}

static void explain_full_memory(const struct last *l, struct buf *b)
{
    buf_append_str(b, l->saving ? "likely: a snapshot exhausted the memory (DOCTOR limit-tight)\n"
                                  "do: lower maxmemory\n"
                                : "likely: the dataset exhausted the memory (DOCTOR no-limit)\ndo: set maxmemory\n");
}

/* For a kill that memory does not explain. The history lacks the cause but shows what was lost. */
static void explain_kill(const struct last *l, struct buf *b)
{
    buf_printf(b, "likely: the process was killed or crashed%s; memory usage was %.0f%%\n",
               l->saving ? " during a snapshot" : "", l->memory * 100);
    if (l->unsaved >= 1)
        buf_printf(b, "lost: %s changes since the last snapshot, unless appendonly was on\n",
                   doctor_count(l->unsaved).s);
    buf_append_str(b, "do: search the log for BUG REPORT (a crash), then check the systemd, Docker or Kubernetes "
                      "logs\n");
}

bool doctor_cause(const struct history_image *image, const struct events *events, uint64_t from_ms, uint64_t to_ms,
                   struct buf *b)
{
    uint64_t seen = 0;
    struct last killed = { .known = false };
    const char *fixes[EXPLANATIONS] = { NULL };
    for (uint64_t i = events->next > EVENTS_KEPT ? events->next - EVENTS_KEPT : 0; i < events->next; i++) {
        const struct event *e = events_at(events, i);
        if (e->at_ms < from_ms || e->at_ms > to_ms || e->kind >= EVENT_KINDS)
            continue;
        if (tells_of_a_kill(e))
            killed = last_before(image, e->at_ms);
        if (killed.known && killed.memory > 0.9) {
            explain_full_memory(&killed, b);
            return true;
        }
        if (!trouble[e->kind] || strstr(e->text, trouble[e->kind]))
            seen |= UINT64_C(1) << e->kind;
        for (int k = 0; k < EXPLANATIONS && e->kind == EVENT_FINDING; k++)
            if (fix_in(e, explanations[k].check))
                fixes[k] = fix_in(e, explanations[k].check);
    }
    for (int k = 0; k < EXPLANATIONS; k++) {
        if (!fixes[k] || !(explanations[k].events & (killed.known ? E(START) : seen)))
            continue;
        buf_printf(b, "likely: %s (DOCTOR %s)\ndo: %s\n", explanations[k].why, explanations[k].check, fixes[k]);
        return true;
    }
    if (killed.known)
        explain_kill(&killed, b);
    return killed.known;
}
