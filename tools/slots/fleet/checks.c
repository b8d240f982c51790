/* Conditions that the commands wait for, and the lock against concurrent commands (see fleet.h). */
#include <stdarg.h>

#include "common/clock.h"
#include "fleet.h"

#define LOCK_PREFIX "ouro-slots-lock:"

enum { PATIENCE_S = 10, LOCK_ATTEMPTS = 3, STALL_S = 2, DOCTOR_WAIT_S = 3 };

static bool may_proceed(struct fleet *);
static bool retake_lock(struct fleet *);

bool fleet_pending(struct fleet *f, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    (void)vsnprintf(f->pending, sizeof(f->pending), format, args);
    va_end(args);
    return false;
}

bool fleet_continues(struct fleet *f)
{
    if (progress_interrupted() && !fleet_error(f)) {
        f->interrupted = true;
        return fleet_fail(f, "interrupted; run the command again to continue");
    }
    return !fleet_error(f);
}

/* Returns true if the condition holds and the lock, if any, is held again. */
static bool poll_until(struct fleet *f, double seconds, fleet_condition *holds, void *context)
{
    double start = progress_now(), silent_since = start;
    struct work_watch watch = { 0 };
    for (int round = 1; !fleet_error(f); round++) {
        fleet_refresh(f);
        if (seconds >= f->o->wait_s && fleet_work_advances(f, &watch))
            silent_since = progress_now();
        f->advancing = false;
        if (may_proceed(f) && holds(f, context) && retake_lock(f))
            return !fleet_error(f);
        if (!fleet_continues(f) || progress_now() - silent_since >= seconds)
            break;
        progress_waiting(f->pending);
        fleet_tend_lock(f, progress_now() - start);
        progress_sleep(round < 20 ? 0.01 * round : 0.2);
    }
    return false;
}

bool fleet_wait(struct fleet *f, double seconds, fleet_condition *holds, void *context)
{
    return poll_until(f, seconds, holds, context) || fleet_fail(f, "gave up after %.0f s: %s", seconds, f->pending);
}

bool fleet_wait_at_most(struct fleet *f, double seconds, fleet_condition *holds, void *context)
{
    if (!poll_until(f, seconds, holds, context) && !fleet_error(f) && !retake_lock(f))
        return fleet_fail(f, "%s", f->pending);
    return fleet_continues(f);
}

double fleet_patience(const struct fleet *f)
{
    return f->o->wait_s < PATIENCE_S ? f->o->wait_s : PATIENCE_S;
}

bool fleet_agrees(struct fleet *f, void *context)
{
    (void)context;
    const struct member *first = NULL;
    EACH_MEMBER(f, m) {
        if (!m->reachable || m->outside)
            continue;
        first = first ? first : m;
        if (m->view != first->view)
            return fleet_pending(f, "%s and %s do not have the same nodes and slots yet", first->address, m->address);
    }
    return first || fleet_pending(f, "no node is reachable");
}

bool fleet_serves(struct fleet *f, void *context)
{
    if (f->members[0]->reachable && !f->members[0]->peers && !f->members[0]->claimed)
        return fleet_pending(f, "%s is not part of a cluster", f->members[0]->address);
    for (int s = 0; s < SLOTS; s++)
        if (!f->owner[s])
            return fleet_pending(f, "slot %d has no owner; run 'ouro-slots fix'", s);
    EACH_MEMBER(f, m)
        if (m->slots && !m->reachable)
            return fleet_pending(f, "a master is unreachable: %s%s", m->error, f->group ? "" : FLEET_DEAD_ADVICE);
    EACH_MEMBER(f, m)
        if (m->has_seat && !m->reachable && !fleet_has_majority(f))
            return fleet_pending(f, "the master needs a voter that is unreachable: %s" FLEET_DEAD_ADVICE, m->error);
    EACH_MEMBER(f, m)
        if (m->reachable && !m->outside && !m->state_ok)
            return fleet_pending(f, "%s does not report cluster_state:ok yet", m->address);
    return fleet_agrees(f, context);
}

bool migration_is_running(const struct reply *job)
{
    const char *state = reply_text(job, "state");
    return strcmp(state, "success") != 0 && strcmp(state, "failed") != 0 && strncmp(state, "cancel", 6) != 0;
}

struct reply *member_migrations(struct member *m)
{
    struct reply *jobs = member_ask(m, "CLUSTER GETSLOTMIGRATIONS PROGRESS");
    return jobs ? jobs : member_ask(m, "CLUSTER GETSLOTMIGRATIONS");
}

/* Ended jobs count too, so that the sum keeps growing through a series. It is never 0. Without a total, which Valkey
 * does not report, the growth of the target's memory shows the progress. */
static double migrated_bytes(const struct member *m, const struct reply *jobs)
{
    double sum = 1;
    for (size_t i = 0; i < jobs->elements; i++) {
        const struct reply *job = jobs->element[i], *done = reply_field(job, "bytes_done");
        const struct reply *total = reply_field(job, "bytes_total");
        if (done && total && total->integer > 0)
            sum += (double)done->integer;
        else if (m->info && migration_is_running(job) && strcmp(reply_text(job, "operation"), "IMPORT") == 0)
            sum += info_number(m->info, "used_memory");
    }
    return sum;
}

bool fleet_is_quiet(struct fleet *f, void *context)
{
    (void)context;
    bool quiet = true;
    if (f->group)
        return true;
    EACH_MEMBER(f, m) {
        struct reply *jobs = m->reachable && !m->replica ? member_migrations(m) : NULL;
        for (size_t i = 0; jobs && i < jobs->elements; i++) {
            if (!migration_is_running(jobs->element[i]))
                continue;
            m->migrated = migrated_bytes(m, jobs);
            quiet = quiet && fleet_pending(f, "%s is migrating slots %.60s", m->address,
                                           reply_text(jobs->element[i], "slot_ranges"));
        }
        reply_free(jobs);
    }
    f->advancing |= !quiet;
    return quiet;
}

static bool has_doctor_error(struct member *m)
{
    struct reply *r = m->reachable && !m->outside ? member_ask(m, "DOCTOR LIST") : NULL;
    bool found = false;
    for (size_t i = 0; r && i < r->elements; i++)
        found |= strcmp(reply_text(r->element[i], "severity"), "error") == 0 &&
                 strcmp(reply_text(r->element[i], "state"), "ended") != 0;
    reply_free(r);
    return found;
}

void fleet_await_doctor(struct fleet *f)
{
    double end = progress_now() + DOCTOR_WAIT_S;
    if (f->o->dry_run || fleet_error(f))
        return;
    EACH_MEMBER(f, m)
        while (!progress_interrupted() && progress_now() < end && has_doctor_error(m))
            progress_sleep(0.1);
}

/* ---- The lock ----
 *
 * The holder names its connection to every node, and then looks for other connections with such a name. Of two
 * processes that do this at the same time, at least one sees the other. */

static bool set_names(struct fleet *f)
{
    bool all = true;
    EACH_MEMBER(f, m)
        if (m->reachable && !member_try(m, "CLIENT SETNAME %s", f->lock_name))
            all = false;
    return all;
}

/* Returns false and describes the rival in `pending` if there is one. */
static bool is_alone(struct member *m, bool *ret_checked)
{
    struct fleet *f = m->fleet;
    struct reply *r = member_ask(m, "CLIENT LIST TYPE normal");
    *ret_checked &= r != NULL;
    if (!r)
        return true;
    bool alone = true;
    for (const char *at = r->str; alone && at && (at = strstr(at, " name=" LOCK_PREFIX)); at++) {
        const char *name = at + strlen(" name="), *command = name + strlen(LOCK_PREFIX), *line = at;
        if (f->lock_name[0] && strncmp(name, f->lock_name, strlen(f->lock_name)) == 0)
            continue;
        while (line > r->str && line[-1] != '\n')
            line--;
        char client[80] = "?";
        (void)sscanf(line, "%*s addr=%79s", client);
        alone = fleet_pending(f, "another 'ouro-slots %.*s' is changing this cluster (client %s of %s)",
                              (int)strcspn(command, ": "), command, client, m->address);
    }
    reply_free(r);
    return alone;
}

static bool has_rival(struct fleet *f, bool *ret_checked)
{
    EACH_MEMBER(f, m)
        if (m->reachable && !is_alone(m, ret_checked))
            return true;
    return false;
}

static void release_lock(struct fleet *f)
{
    f->lock_name[0] = '\0';
    (void)set_names(f);
}

static bool try_lock(struct fleet *f)
{
    uint32_t token;
    clock_random(&token, sizeof(token));
    (void)snprintf(f->lock_name, sizeof(f->lock_name), LOCK_PREFIX "%s:%08x", f->o->command, token);
    bool checked = set_names(f);
    if (has_rival(f, &checked)) {
        release_lock(f);
        progress_sleep(0.05 + (token % 256) / 1000.0);
        return false;
    }
    if (!checked && !f->absence.node)
        progress_warn("cannot check for other operators, which requires CLIENT SETNAME and CLIENT LIST");
    f->absence.node = NULL;
    return true;
}

/* The cluster's verdict is preferred, but a group has none, and neither has a node that died before it joined. */
static const struct member *dead_member(struct fleet *f, double waited_s)
{
    EACH_MEMBER(f, m)
        if (!m->reachable && !m->outside && !m->refuses && !member_replied(m, "LOADING") &&
            waited_s >= (m->failing || m->replaced ? STALL_S : PATIENCE_S))
            return m;
    return NULL;
}

bool fleet_lock(struct fleet *f)
{
    double end = progress_now() + 2 * fleet_patience(f);
    for (int attempt = 1; !f->o->dry_run && !try_lock(f); attempt++) {
        /* If a node is dead, the holder may be about to release the lock. */
        if (attempt >= LOCK_ATTEMPTS && !(dead_member(f, PATIENCE_S) && progress_now() < end && fleet_continues(f)))
            return fleet_fail(f, "%s", f->pending);
        progress_waiting(f->pending);
        fleet_refresh(f);
    }
    return true;
}

static bool is_listed(const struct member *node)
{
    EACH_MEMBER(node->fleet, m)
        if (m != node && member_knows(m, node))
            return true;
    return false;
}

void fleet_tend_lock(struct fleet *f, double waited_s)
{
    const struct member *dead = f->advancing ? NULL : dead_member(f, waited_s);
    if (dead && f->lock_name[0]) {
        release_lock(f);
        f->absence.node = dead;
        f->absence.members = f->n;
        f->absence.was_listed = is_listed(dead);
    } else if (!dead && f->absence.node && (f->advancing || !dead_member(f, PATIENCE_S)) && may_proceed(f)) {
        (void)try_lock(f);
    }
}

static bool retake_lock(struct fleet *f)
{
    return !f->absence.node || try_lock(f);
}

/* Some conditions act on the cluster, so none is evaluated while another command has the lock. */
static bool may_proceed(struct fleet *f)
{
    bool checked = true;
    if (!f->absence.node)
        return true;
    if (f->n != f->absence.members || (f->absence.was_listed && !is_listed(f->absence.node)))
        return fleet_fail(f,
                          "another command has changed the cluster while this one waited for %s. Check it with "
                          "'ouro-slots status', and run this command again if it is still needed",
                          f->absence.node->address);
    return !has_rival(f, &checked);
}
