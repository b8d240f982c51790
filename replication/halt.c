/* Halts replication when a replica cannot execute a command from its master, or cannot load its snapshot.
 *
 * Continuing would let the data diverge. A full sync includes the effect of the command, but costs the master a
 * snapshot, and the same command may come again. So the first full sync starts at once, and later ones back off:
 *
 *   CONNECTED --command fails--> [resync] full sync now; again within an hour: after 1, 2, 4, 8, 15 minutes
 *                                [stop]   no sync until the operator decides
 *                                [ignore] the stream continues without that command
 *   TRANSFER, LOADING --unknown format--> full sync after 1, 2, 4, 8, 15 minutes; if a failed command caused the
 *                                         sync, the stream continues without that command (omit.c)
 *
 * During a halt the link is down, and the data is a consistent older state of the master, from just before the command.
 * The replica polls the master's run_id every few seconds, without PSYNC. If it changes, the replica retries at once,
 * because a new process may run another version or no longer have the unsupported data. */
#include <stdio.h>

#include "replication/inner.h"

#define POLL_MS   5000                  /* interval for polling the master's run_id */
#define PAUSE_MIN (60 * SECOND_MS)
#define PAUSE_MAX (15 * 60 * SECOND_MS)
#define MEMORY_MS (60 * 60 * SECOND_MS) /* the backoff resets after this long without a halt */

static bool waits(const struct repl *r)
{
    return r->link.halt.kind != HALT_NONE && r->env.now < r->link.halt.until;
}

/* Returns the delay before the next full sync: `first` after a long time without a halt, otherwise a longer one. */
static msec_t next_pause(struct repl *r, msec_t first)
{
    struct halt *h = &r->link.halt;
    bool again = h->since >= 0 && r->env.now - h->since < h->pause + MEMORY_MS;
    msec_t longer = h->pause ? h->pause * 2 : PAUSE_MIN;
    h->pause = !again ? first : longer < PAUSE_MAX ? longer : PAUSE_MAX;
    h->since = r->env.now;
    return h->pause;
}

/* Closes the link for `pause`. The first poll comes after a second, because the master's run_id is not known yet. */
static void rest(struct repl *r, enum halt_kind kind, struct bytes why, msec_t pause)
{
    struct link *l = &r->link;
    repl_link_close(r);
    l->halt.kind = kind;
    l->halt.run_id[0] = 0;
    l->halt.until = pause == REPL_NEVER ? REPL_NEVER : r->env.now + pause;
    l->retry_at = pause == REPL_NEVER ? REPL_NEVER : r->env.now + (pause < SECOND_MS ? pause : SECOND_MS);
    snprintf(l->halt.text, sizeof(l->halt.text), "%s", shown(r, why).p);
}

/* Handles a failed command from the master, which `why` names. REPL_WHOLE means that the data still matches the
 * offset. */
void halt_command(struct repl *r, struct bytes why, unsigned how)
{
    struct link *l = &r->link;
    if (l->state != REPL_LINK_CONNECTED)
        return;
    if (r->whole_to < 0)
        r->whole_to = history_offset(r);
    if (r->config.on_unknown == REPL_UNKNOWN_IGNORE)
        return;
    l->halt.no_database = how & REPL_NO_DATABASE;
    if (l->halt.no_database)
        omit_end(r);
    else if (omit_on(r) || omit_at_once(r, why, how))
        return;
    l->trusted = l->trusted && (how & REPL_WHOLE);
    l->halt.full = true;
    if (r->config.on_unknown == REPL_UNKNOWN_STOP) {
        rest(r, HALT_COMMAND, why, REPL_NEVER);
        repl_trace(r, REPL_WARNING,
                   "Replication from master %s is stopped to prevent the data from diverging: %s. Run REPLICAOF "
                   "again for a full sync, or change replica-on-unknown-command to continue.",
                   l->name, l->halt.text);
        return;
    }
    msec_t pause = next_pause(r, 0);
    rest(r, HALT_COMMAND, why, pause);
    repl_trace(r, REPL_WARNING,
               "A full sync with master %s is required because the data would diverge: %s. It "
               "starts in %lld s.",
               l->name, l->halt.text, (long long)(pause / SECOND_MS));
}

/* Handles a snapshot with an unsupported format or value. `result` describes what happened to the local data. */
void halt_snapshot(struct repl *r, struct bytes why, const char *result)
{
    msec_t pause = next_pause(r, PAUSE_MIN);
    rest(r, HALT_SNAPSHOT, why, pause);
    repl_trace(r, REPL_WARNING,
               "The snapshot of master %s can't be read: %s. %s. Retrying in %lld s or when the "
               "master restarts; run REPLICAOF again to retry now.",
               r->link.name, r->link.halt.text, result, (long long)(pause / SECOND_MS));
}

/* Returns true if the master's run_id must be requested before PSYNC. */
bool halt_asks(const struct repl *r)
{
    return waits(r) || omit_on(r);
}

/* Call before PSYNC. If the halt is not over, closes the link and returns true. */
bool halt_refuses(struct repl *r)
{
    struct link *l = &r->link;
    omit_check_run_id(r);
    if (!waits(r))
        return false;
    const char *run_id = l->info.run_id;
    if (run_id[0] && l->halt.run_id[0] && strcmp(run_id, l->halt.run_id) != 0) {
        repl_trace(r, REPL_NOTICE, "Master %s was restarted or replaced: trying to sync with it again", l->name);
        l->halt.until = r->env.now;
        return false;
    }
    if (run_id[0])
        memcpy(l->halt.run_id, run_id, sizeof(l->halt.run_id));
    repl_link_close(r);
    if (l->halt.until != REPL_NEVER)
        l->retry_at = sooner(l->halt.until, r->env.now + POLL_MS);
    return true;
}

/* Returns true if the next sync must be a full one, because a partial sync would deliver the same command again. */
bool halt_wants_full(const struct repl *r)
{
    return r->link.halt.full;
}

/* Returns true if the snapshot should be checked before it replaces data that a failover may need. Reading it twice
 * takes time, so a normal sync skips the check. */
bool halt_doubts(const struct repl *r)
{
    const struct halt *h = &r->link.halt;
    bool doubt = h->full || h->unreadable || r->whole_to >= 0;
    return doubt && (r->env.keys || (h->full && r->link.trusted));
}

/* Call when the stream resumes. The backoff state is kept for the next halt. */
void halt_end(struct repl *r)
{
    r->link.halt.kind = HALT_NONE;
    r->link.halt.full = false;
}

/* Ends the halt after REPLICAOF. If the master is the same, a full sync is still needed to get past the failed
 * command. */
void halt_named(struct repl *r, bool same)
{
    struct halt *h = &r->link.halt;
    bool full = same && (h->full || omit_on(r));
    *h = (struct halt){ .since = -1, .full = full, .unreadable = same && h->unreadable,
                        .no_database = same && h->no_database };
}

/* replica-on-unknown-command has changed. */
void halt_configured(struct repl *r)
{
    struct link *l = &r->link;
    omit_end(r);
    if (l->state == REPL_LINK_CONNECTED && r->whole_to >= 0) {
        halt_command(r, BYTES("a command failed earlier and was ignored"), 0);
        return;
    }
    if (!l->halt.full)
        return;
    l->halt.full = r->config.on_unknown != REPL_UNKNOWN_IGNORE;
    if (l->halt.kind == HALT_NONE)
        return;
    l->halt.until = r->config.on_unknown == REPL_UNKNOWN_STOP ? REPL_NEVER : r->env.now;
    if (l->state == REPL_LINK_WAITING)
        l->retry_at = l->halt.until;
}

/* Returns the time until the next attempt: 0 without a halt, or REPL_NEVER if the operator must decide. */
msec_t halt_left(const struct repl *r, msec_t now)
{
    const struct halt *h = &r->link.halt;
    if (h->kind == HALT_NONE || h->until <= now)
        return 0;
    return h->until == REPL_NEVER ? REPL_NEVER : h->until - now;
}
