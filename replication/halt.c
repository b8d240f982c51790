/* Halts: a replica that can't execute a command of its master, or can't read its snapshot.
 *
 * It must not go on as if nothing had happened, since its data would differ from then on. Another copy of the master
 * includes what the command did, but costs the master a snapshot, and the same command may come again a moment later.
 * So the first copy is made at once, and each further one after a longer pause:
 *
 *     CONNECTED --command fails--> [resync]  full sync now; again within an hour: after 1, 2, 4, 8, 15 minutes
 *                                  [stop]    no sync until the operator decides
 *                                  [ignore]  nothing: the stream goes on, without that command
 *     TRANSFER, LOADING --unknown format-->  full sync after 1, 2, 4, 8, 15 minutes; if the snapshot was for a command
 *                                  that failed, the stream goes on without that (omit.c)
 *
 * Meanwhile the link is down and the data are those of the offset before the command: an older state of the master, and
 * a true one. During a pause the master is asked every few seconds for its run_id, without PSYNC. Another process may
 * be another version, or without the data that were unreadable, and is tried at once. */
#include <stdio.h>

#include "replication/inner.h"

#define LOOK_MS   5000                  /* between two looks at the master */
#define PAUSE_MIN (60 * SECOND_MS)
#define PAUSE_MAX (15 * 60 * SECOND_MS)
#define MEMORY_MS (60 * 60 * SECOND_MS) /* after so long without a halt the next one counts as the first */

static bool waits(const struct repl *r)
{
    return r->link.halt.kind != HALT_NONE && r->env.now < r->link.halt.until;
}

/* How long the next copy waits: `first` after a long time without a halt, else longer than the last one. */
static msec_t next_pause(struct repl *r, msec_t first)
{
    struct halt *h = &r->link.halt;
    bool again = h->since >= 0 && r->env.now - h->since < h->pause + MEMORY_MS;
    msec_t longer = h->pause ? h->pause * 2 : PAUSE_MIN;
    h->pause = !again ? first : longer < PAUSE_MAX ? longer : PAUSE_MAX;
    h->since = r->env.now;
    return h->pause;
}

/* The link rests. The master is seen for the first time after a second: its run_id is not known yet. */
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

/* A command of the stream failed, `why` names it. REPL_WHOLE: the data are those of our offset all the same. */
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

/* The master's snapshot is of a format, or has data, that can't be read here. `result`: what became of ours. */
void halt_snapshot(struct repl *r, struct bytes why, const char *result)
{
    msec_t pause = next_pause(r, PAUSE_MIN);
    rest(r, HALT_SNAPSHOT, why, pause);
    repl_trace(r, REPL_WARNING,
               "The snapshot of master %s can't be read: %s. %s. Retrying in %lld s or when the "
               "master restarts; run REPLICAOF again to retry now.",
               r->link.name, r->link.halt.text, result, (long long)(pause / SECOND_MS));
}

/* Before PSYNC: is the master to be asked for its run_id? */
bool halt_asks(const struct repl *r)
{
    return waits(r) || omit_on(r);
}

/* Before PSYNC. True: it is too early for it, and the link is closed. */
bool halt_refuses(struct repl *r)
{
    struct link *l = &r->link;
    omit_look(r);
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
        l->retry_at = sooner(l->halt.until, r->env.now + LOOK_MS);
    return true;
}

/* The next sync must be a full one: a partial one would bring the same command. */
bool halt_wants_full(const struct repl *r)
{
    return r->link.halt.full;
}

/* The payload may have what can't be loaded here, and our data are all there is for a failover. To read it twice costs
 * time, so a normal sync does not. */
bool halt_doubts(const struct repl *r)
{
    const struct halt *h = &r->link.halt;
    bool doubt = h->full || h->unreadable || r->whole_to >= 0;
    return doubt && (r->env.keys || (h->full && r->link.trusted));
}

/* In the master's stream again. What it cost stays known, for the next pause. */
void halt_end(struct repl *r)
{
    r->link.halt.kind = HALT_NONE;
    r->link.halt.full = false;
}

/* The operator names a master: nothing waits any more. The same one as before is copied, for its command would stop us
 * again. */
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

/* Until the next attempt; 0: none is held back; REPL_NEVER: the operator decides. */
msec_t halt_left(const struct repl *r, msec_t now)
{
    const struct halt *h = &r->link.halt;
    if (h->kind == HALT_NONE || h->until <= now)
        return 0;
    return h->until == REPL_NEVER ? REPL_NEVER : h->until - now;
}
