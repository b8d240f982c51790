/* Omits commands when a replica can neither execute a command from its master nor load the master's snapshot.
 *
 * The snapshot has an unsupported type or format, so no full sync can succeed while the master has that value. Halting
 * would lose every later write in a failover. Instead, the stream resumes from before the command and skips the
 * commands that fail:
 *
 *   CONNECTED --command fails--> full sync --unsupported--> partial sync --> CONNECTED, commands are omitted
 *                                    ^                                            |
 *                                    +-- after 15, 30, 60 minutes; a new master process; a newer version here
 *
 * A command for an unsupported type is omitted without trying a full sync, which would fail anyway.
 *
 * The first snapshot that loads makes the data equal and ends this state. If some of its keys were skipped, failing
 * commands are omitted from the start. The stream is not read during a full sync, so the replica's offset may drop out
 * of the master's backlog. For that reason, no full sync is tried while the master's write rate is too high.
 *
 * Saved files record the offset of the first omitted command as "omits:<offset>:<abilities>" after repl_past, where
 * older versions stop reading. A server that starts with different abilities does a full sync at once. */
#include <stdio.h>

#include "common/num.h"
#include "replication/inner.h"

#define PAUSE_MIN  (15 * 60 * SECOND_MS)
#define PAUSE_MAX  (60 * 60 * SECOND_MS)
#define TOOK_GUESS (30 * SECOND_MS) /* assumed duration of a full sync until one is measured */
#define WORD       "omits:"

bool omit_on(const struct repl *r)
{
    return r->link.omit.why[0];
}

void omit_end(struct repl *r)
{
    r->link.omit = (struct omit){ 0 };
}

static void plan_copy(struct repl *r)
{
    struct omit *o = &r->link.omit;
    o->pause = !o->pause ? PAUSE_MIN : o->pause * 2 < PAUSE_MAX ? o->pause * 2 : PAUSE_MAX;
    o->copy_at = r->env.now + o->pause;
    o->since = r->env.now;
    o->since_offset = history_offset(r);
}

/* Call when the snapshot requested after a failed command cannot be loaded, for the reason `why`, and the local data is
 * intact. Returns true if the stream resumes from that data. */
bool omit_begin(struct repl *r, struct bytes why)
{
    struct link *l = &r->link;
    if (r->config.on_unknown != REPL_UNKNOWN_RESYNC || !l->halt.full || !l->trusted || l->halt.no_database) {
        omit_end(r);
        return false;
    }
    l->omit.took = r->env.now - l->attempt_at;
    plan_copy(r);
    snprintf(l->omit.why, sizeof(l->omit.why), "%s", shown(r, why).p);
    halt_end(r);
    repl_link_close(r);
    l->retry_at = r->env.now;
    repl_trace(r, REPL_WARNING,
               "Can't load the RDB from master %s: %s. Replication continues without the commands "
               "that fail here, so the data differs from the master's. The next full sync is in "
               "%lld s; run REPLICAOF again to start one now.",
               l->name, l->omit.why, (long long)(l->omit.pause / SECOND_MS));
    return true;
}

/* Returns true if the command is omitted without a full sync, which could not help. Either the command is for an
 * unsupported type, or keys were missing from the last snapshot because rdb-skip-unsupported-keys is set or the master
 * itself omits commands. */
bool omit_at_once(struct repl *r, struct bytes why, unsigned how)
{
    struct link *l = &r->link;
    struct omit *o = &l->omit;
    if (r->config.on_unknown != REPL_UNKNOWN_RESYNC || (!o->lacks && !(how & REPL_FOREIGN_TYPE)))
        return false;
    o->took = o->lacks ? 0 : TOOK_GUESS;
    plan_copy(r);
    if (o->lacks)
        snprintf(o->why, sizeof(o->why), "the last full sync skipped keys of unsupported types");
    else
        snprintf(o->why, sizeof(o->why), "%s, which applies to an unsupported type", shown(r, why).p);
    repl_trace(r, REPL_WARNING,
               "Skipping commands from master %s that fail here: %s. The next full sync is in %lld "
               "s.",
               l->name, o->why, (long long)(o->pause / SECOND_MS));
    return true;
}

void omit_loaded(struct repl *r, bool lacks)
{
    msec_t pause = r->link.omit.pause;
    omit_end(r);
    r->link.omit.lacks = lacks;
    r->link.omit.pause = lacks ? pause : 0;
}

/* ---- the next full sync ---- */

/* Returns true if the writes during a full sync could overrun the master's backlog, assumed to be as large as ours. */
static bool too_many_writes(const struct repl *r)
{
    const struct omit *o = &r->link.omit;
    double elapsed = (double)(r->env.now - o->since), written = (double)(history_offset(r) - o->since_offset);
    return written * (double)o->took > elapsed * (double)r->config.backlog_size / 2;
}

msec_t omit_deadline(const struct repl *r)
{
    return omit_on(r) ? r->link.omit.copy_at : REPL_NEVER;
}

/* Call at omit_deadline while the stream is connected. */
void omit_tick(struct repl *r)
{
    struct link *l = &r->link;
    if (too_many_writes(r)) {
        plan_copy(r);
        repl_trace(r, REPL_WARNING,
                   "Postponing the full sync with master %s despite skipped commands, because its "
                   "writes during a sync would exceed half of repl-backlog-size. Checking again in "
                   "%lld s.",
                   l->name, (long long)(l->omit.pause / SECOND_MS));
        return;
    }
    repl_trace(r, REPL_NOTICE, "Starting a full sync with master %s because commands were skipped", l->name);
    l->halt.full = true;
    repl_link_close(r);
    l->retry_at = r->env.now;
}

/* Call before PSYNC. A new master process may no longer have the unsupported value. */
void omit_check_run_id(struct repl *r)
{
    struct omit *o = &r->link.omit;
    const char *run_id = r->link.info.run_id;
    if (!omit_on(r) || !run_id[0])
        return;
    if (o->run_id[0] && strcmp(run_id, o->run_id) != 0 && !too_many_writes(r))
        r->link.halt.full = true;
    memcpy(o->run_id, run_id, sizeof(o->run_id));
}

/* Call when the link fails. If a full sync was interrupted, resuming the stream takes priority over retrying it. */
void omit_interrupted(struct repl *r)
{
    struct link *l = &r->link;
    if (!omit_on(r) || !l->trusted || (l->state != REPL_LINK_TRANSFER && l->state != REPL_LINK_LOADING))
        return;
    l->halt.full = false;
    plan_copy(r);
}

msec_t omit_left(const struct repl *r, msec_t now)
{
    msec_t left = omit_on(r) ? r->link.omit.copy_at - now : 0;
    return left > 0 ? left : 0;
}

/* ---- files ---- */

/* Also writes the marker while the replica is halted after losing its offset, because the same commands are missing. */
size_t omit_save(const struct repl *r, char *text)
{
    if (!r->replica || r->whole_to < 0 || r->whole_to >= history_offset(r))
        return 0;
    char *p = text + sizeof(WORD) - 1;
    memcpy(text, WORD, sizeof(WORD) - 1);
    p += num_format_i64(p, r->whole_to);
    *p++ = ':';
    p += num_format_i64(p, r->config.abilities);
    return (size_t)(p - text);
}

/* Returns what follows "omits:" in the last word, or an empty string. */
static struct bytes word_of(struct bytes past)
{
    size_t from = past.n;
    while (from > 0 && past.p[from - 1] != ' ')
        from--;
    struct bytes word = bytes_of(past.p + from, past.n - from);
    bool ours = word.n > sizeof(WORD) - 1 && memcmp(word.p, WORD, sizeof(WORD) - 1) == 0;
    return ours ? bytes_of(word.p + sizeof(WORD) - 1, word.n - (sizeof(WORD) - 1)) : bytes_of(NULL, 0);
}

bool repl_past_omits(struct bytes past)
{
    return word_of(past).n > 0;
}

void omit_load(struct repl *r, struct bytes past)
{
    struct omit *o = &r->link.omit;
    struct bytes word = word_of(past);
    const char *colon = word.n ? memchr(word.p, ':', word.n) : NULL;
    size_t n = colon ? (size_t)(colon - word.p) : 0;
    int64_t whole_to, abilities;
    if (!colon || !num_parse_i64(bytes_of(word.p, n), &whole_to) || whole_to < 0 || whole_to > history_offset(r) ||
        !num_parse_i64(bytes_of(colon + 1, word.n - n - 1), &abilities))
        return;
    r->whole_to = whole_to;
    if (r->config.on_unknown != REPL_UNKNOWN_RESYNC)
        return;
    plan_copy(r);
    o->took = TOOK_GUESS;
    snprintf(o->why, sizeof(o->why), "commands from the master were skipped before the restart");
    r->link.halt.full = abilities != r->config.abilities;
}
