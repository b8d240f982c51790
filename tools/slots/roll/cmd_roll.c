/* ouro-slots roll: restarts every node with a command of the operator's.
 *
 * In each shard the replicas restart first. The master then hands over, restarts as a replica and takes its role back,
 * which preserves the placement of masters on hosts. The whole cluster must be healthy before each restart.
 *
 * Failovers and cluster-auto-placement can change the roles at any time, so each step starts from the current ones.
 *
 * Sentinels choose the successor themselves, and it stays the master. Without Sentinel or a cluster, clients would not
 * find a successor, so the master restarts in place. */
#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "roll_journal.h"
#include "tools/slots/commands.h"
#include "tools/slots/fleet/fleet.h"
#include "tools/slots/settings/drift.h"
#include "tools/slots/settings/unsaved.h"

enum { HANDOVERS_MAX = 3, REFRESH_POLLS = 25, POLL_US = 10000 };

struct roll {
    struct fleet *fleet;
    bool done[FLEET_MAX]; /* by the index of the member */
    int restarted, total;
    bool begun; /* Some node has restarted, even if it has not caught up. */
};

static bool is_healthy(struct fleet *f, void *context)
{
    EACH_MEMBER(f, m) {
        if (!m->reachable)
            return fleet_pending(f, "a node is unreachable: %s", m->error);
        if (m->failing)
            return fleet_pending(f, "%s is flagged as failed", m->address);
        if (m->replica && !info_is(m->info, "master_link_status", "up"))
            return fleet_pending(f, "the replica %s is not connected to its master", m->address);
        if (m->replica && !member_is_caught_up(m))
            return fleet_pending(f, "the replica %s has not caught up with its master", m->address);
    }
    if (f->marks_n)
        return fleet_pending(f, "slot %d is being migrated; if that was interrupted, run 'ouro-slots fix'",
                             f->marks[0].slot);
    return fleet_serves(f, context) && fleet_has_seats(f, context) && fleet_is_quiet(f, context) &&
           (!f->sentinels || group_is_monitored(f, context));
}

static bool can_hand_over(const struct member *master)
{
    struct fleet *f = master->fleet;
    EACH_MEMBER(f, m)
        if (m->master == master && (!f->group || (f->sentinels && info_number(m->info, "slave_priority") > 0)))
            return true;
    return false;
}

static bool is_persistent(struct member *m)
{
    struct reply *r = member_ask(m, "CONFIG GET save");
    bool saves = r && reply_text(r, "save")[0];
    reply_free(r);
    return saves || info_is(m->info, "aof_enabled", "1");
}

static bool may_restart_alone(struct member *m)
{
    struct fleet *f = m->fleet;
    if (!f->o->allow_downtime && f->group)
        return fleet_fail(f, "%s would be unavailable while it restarts, because no Sentinel can promote a replica. To "
                             "accept that, use --allow-downtime", m->address);
    if (!f->o->allow_downtime)
        return fleet_fail(f,
                          "%s has no replica, so its slots would be unavailable while it restarts. Add a replica, "
                          "or use --allow-downtime",
                          m->address);
    return is_persistent(m) ||
           fleet_fail(f, "%s cannot hand over and has no persistence, so a restart would delete its data", m->address);
}

/* ---- The operator's command ---- */

/* A server that the command starts must not inherit the connections, because they hold the lock. */
static void become_command(const char *command, long descriptors)
{
    (void)signal(SIGPIPE, SIG_DFL);
    (void)dup2(STDERR_FILENO, STDOUT_FILENO);
    if (syscall(SYS_close_range, STDERR_FILENO + 1, ~0U, 0) < 0)
        for (int fd = STDERR_FILENO + 1; fd < descriptors; fd++)
            (void)close(fd);
    (void)execl("/bin/sh", "sh", "-c", command, (char *)NULL);
    _exit(127);
}

static bool execute(struct fleet *f, const struct member *m)
{
    const char *role = m->fleet != f ? "sentinel" : member_role(m);
    char port[12];
    (void)snprintf(port, sizeof(port), "%d", m->port);
    if (setenv("OURO_HOST", m->host, 1) < 0 || setenv("OURO_PORT", port, 1) < 0 ||
        setenv("OURO_ID", f->group ? "" : m->id, 1) < 0 || setenv("OURO_ROLE", role, 1) < 0)
        return fleet_fail(f, "cannot set the environment: %s", strerror(errno));
    progress_clear();
    long descriptors = sysconf(_SC_OPEN_MAX);
    pid_t child = fork();
    if (child < 0)
        return fleet_fail(f, "cannot run the command: %s", strerror(errno));
    if (child == 0)
        become_command(f->o->exec, descriptors);
    int status = 0;
    double start = progress_now(), silent_since = start;
    struct work_watch watch = { 0 };
    for (int polls = 1; waitpid(child, &status, WNOHANG) == 0; polls++) {
        (void)usleep(POLL_US);
        if (polls % REFRESH_POLLS == 0) { /* The restarted node would otherwise not know of the lock. */
            fleet_refresh(f);
            fleet_tend_lock(f, progress_now() - start);
            if (fleet_work_advances(f, &watch))
                silent_since = progress_now();
        }
        if (progress_now() - silent_since > f->o->wait_s)
            return fleet_fail(f,
                              "the command for %s (PID %d) is still running after %d s. It must return once it has "
                              "started the node",
                              m->address, child, f->o->wait_s);
    }
    if (WIFSIGNALED(status))
        return fleet_fail(f, "the command for %s was ended by signal %d", m->address, WTERMSIG(status));
    return WEXITSTATUS(status) == 0 ||
           fleet_fail(f, "the command for %s failed with exit status %d", m->address, WEXITSTATUS(status));
}

/* ---- One node ---- */

struct restart {
    struct member *node;
    char old_run_id[NODE_ID_SIZE];
};

static bool has_restarted(struct fleet *f, void *context)
{
    const struct restart *r = context;
    const struct member *m = r->node;
    if (m->replaced)
        return fleet_fail(f, "%s came back with another node ID, so it has lost its nodes.conf", m->address);
    if (m->refuses && member_replied(m, "WRONGPASS"))
        return fleet_fail(f, "%s no longer accepts your login, which may not have been saved", m->address);
    if (!m->reachable)
        return fleet_pending(f, "%s", m->error);
    if (info_is(m->info, "loading", "1"))
        return fleet_pending(f, "%s is loading its data", m->address);
    return strcmp(m->run_id, r->old_run_id) != 0 ||
           fleet_pending(f, "%s has not restarted: its run_id is unchanged", m->address);
}

static bool restart_process(struct roll *r, struct member *m)
{
    struct fleet *f = r->fleet;
    struct restart state = { .node = m };
    memcpy(state.old_run_id, m->run_id, sizeof(state.old_run_id));
    if (!execute(f, m) || !fleet_wait(f, f->o->wait_s, has_restarted, &state))
        return false;
    r->begun = true;
    return true;
}

/* Outside a cluster, REPLICAOF is a setting that may not have been saved. */
static bool restore_master(struct member *m, const struct member *master)
{
    if (!m->fleet->group || m->master == master || (m->fleet->sentinels && master != m->fleet->owner[0]))
        return true;
    if (!master)
        return fleet_fail(m->fleet, "%s came back as a replica; remove replicaof from its configuration", m->address);
    progress_step("Make %s a replica of %s again", m->address, master->address);
    return member_do(m, "REPLICAOF %s %d", master->host, master->port);
}

static bool restart_server(struct roll *r, struct member *m)
{
    struct fleet *f = r->fleet;
    if (m->slots && !may_restart_alone(m))
        return false;
    double durable_keys = m->slots ? info_keys(m->info) : 0;
    const struct member *master = m->master;
    struct unsaved unsaved;
    bool ok = unsaved_record(&unsaved, m, m->slots);
    if (ok)
        roll_journal_add_settings(m, &unsaved);
    if (ok && master && f->group && !f->sentinels)
        roll_journal_add_replica(m);
    ok = ok && restart_process(r, m);
    if (ok && durable_keys > 0 && info_keys(m->info) == 0)
        ok = fleet_fail(f, "%s had %.0f key%s, but it came back empty", m->address, PLURAL(durable_keys));
    ok = ok && unsaved_restore(&unsaved, m);
    if (ok)
        roll_journal_remove_settings(m);
    else
        unsaved_warn(&unsaved, m);
    unsaved_done(&unsaved);
    bool replica = f->group ? master != NULL : m->replica;
    if (!ok || !restore_master(m, master))
        return false;
    roll_journal_remove_replica(m);
    return !replica || fleet_wait_for_replica(m);
}

static bool await_health(struct fleet *f)
{
    return f->o->dry_run || (fleet_wait(f, f->o->wait_s, is_healthy, NULL) && fleet_continues(f));
}

/* The cluster must be healthy. */
static bool restart_member(struct roll *r, struct member *m)
{
    struct fleet *f = r->fleet;
    progress_step("Restart %s (%d of %d)", m->address, r->restarted + 1, r->total);
    if (!f->o->dry_run && !((m->fleet == f ? restart_server(r, m) : restart_process(r, m)) &&
                            fleet_wait(f, f->o->wait_s, is_healthy, NULL)))
        return false;
    progress_bar(++r->restarted, r->total, "%s has restarted", m->address);
    return true;
}

static bool hand_over(struct member *from, struct member *to)
{
    progress_step("Hand over from %s to %s", from->address, to->address);
    return from->fleet->o->dry_run || fleet_promote(to);
}

static bool hand_back(struct member *successor, struct member *master)
{
    if (!hand_over(successor, master))
        return false;
    if (!master->fleet->o->dry_run)
        roll_journal_remove(master);
    return true;
}

/* An interrupted run may have left a master and its successor with swapped roles. */
static bool restore_roles(struct fleet *f)
{
    EACH_MEMBER(f, m) {
        struct member *successor = m->master;
        if (successor && roll_journal_has(m, successor)) {
            if (!hand_back(successor, m) || (!f->o->dry_run && !fleet_settle(successor)))
                return false;
        } else if (!f->o->dry_run) {
            roll_journal_remove(m);
        }
    }
    return true;
}

/* Sentinels choose a successor that stays, so they leave *ret_successor as it is. */
static bool step_down(struct member *master, struct member **ret_successor)
{
    struct fleet *f = master->fleet;
    if (f->sentinels) {
        progress_step("Hand over from %s to the replica that the Sentinels choose", master->address);
        return f->o->dry_run || group_fail_over(f);
    }
    *ret_successor = fleet_successor(master); /* All replicas of a healthy cluster are connected. */
    if (!f->o->dry_run)
        roll_journal_add(master, *ret_successor);
    return hand_over(master, *ret_successor) && (f->o->dry_run || fleet_settle(master));
}

static bool roll_node(struct roll *r, int index)
{
    struct fleet *f = r->fleet;
    struct member *m = f->members[index], *successor = NULL;
    for (int handovers = 0; !r->done[index]; handovers++) {
        if (!await_health(f))
            return false;
        if (!m->slots || !can_hand_over(m) || (f->o->dry_run && handovers))
            return r->done[index] = restart_member(r, m) && (!successor || hand_back(successor, m));
        if (handovers == HANDOVERS_MAX)
            return fleet_fail(f, "%s keeps becoming a master again; see its log", m->address);
        if (!step_down(m, &successor))
            return false;
    }
    return true;
}

static bool roll_shard(struct roll *r, int index)
{
    struct fleet *f = r->fleet;
    for (int i = 0; i < f->n; i++)
        if ((f->group ? i != index : f->members[i]->master == f->members[index]) && !roll_node(r, i))
            return false;
    return roll_node(r, index);
}

/* Uptime is counted in whole seconds. In case of doubt, a node is restarted again. */
static bool is_skipped(const struct member *m)
{
    double started = (double)time(NULL) - info_number(m->info, "uptime_in_seconds") - 1;
    return m->fleet->o->since && started > (double)m->fleet->o->since;
}

static bool may_restart(struct member *m)
{
    bool alone = m->slots && !can_hand_over(m);
    struct unsaved unsaved;
    bool ok = unsaved_record(&unsaved, m, alone) && (!alone || may_restart_alone(m));
    unsaved_done(&unsaved);
    return ok;
}

/* A node that an interrupted run has restarted may need its settings, such as masterauth, to become healthy. */
static bool has_recovered(struct fleet *f, void *context)
{
    if (f->group && !f->sentinels && !roll_journal_restore_replicas(f))
        return false;
    EACH_MEMBER(f, m)
        if (!f->o->discard_unsaved && info_is(m->info, "loading", "0") && !roll_journal_restore_settings(m))
            return false;
    return is_healthy(f, context);
}

static bool prepare(struct roll *r)
{
    struct fleet *f = r->fleet;
    if (!fleet_open_any(f) || !fleet_lock(f))
        return false;
    f->dialer.allows_anonymous = true; /* The operator's own user may be unsaved. */
    if (!fleet_wait(f, fleet_patience(f), has_recovered, NULL))
        return false;
    if (f->group && group_has_unknown_sentinels(f))
        return fleet_fail(f, "Sentinels monitor %s; give the address of one of them", f->owner[0]->address);
    if (f->o->sentinels && !f->sentinels)
        return fleet_fail(f, "--sentinels needs the address of a Sentinel");
    for (int i = 0; i < f->n; i++) {
        r->done[i] = is_skipped(f->members[i]);
        r->total += !r->done[i];
        if (!r->done[i] && !may_restart(f->members[i]))
            return false;
    }
    return f->group || restore_roles(f);
}

static bool roll_sentinels(struct roll *r)
{
    struct fleet *sentinels = r->fleet->sentinels;
    EACH_MEMBER(sentinels, s)
        r->total += !is_skipped(s);
    EACH_MEMBER(sentinels, s)
        if (!is_skipped(s) && !(await_health(r->fleet) && restart_member(r, s)))
            return false;
    return true;
}

static bool roll_all(struct roll *r)
{
    struct fleet *f = r->fleet;
    int handovers = 0;
    if (!prepare(r) || (f->o->sentinels && !roll_sentinels(r)))
        return false;
    for (int i = 0; i < f->n; i++)
        if (!f->members[i]->replica && !roll_shard(r, i))
            return false;
    for (int i = 0; i < f->n; i++)
        if (!roll_node(r, i)) /* A failover may have hidden it from the loop above. */
            return false;
    drift_warn(f);
    /* A master that has just handed over may need a full sync before it is a working replica. */
    return fleet_wait(f, f->o->wait_s, is_healthy, NULL) && fleet_place_safely(f, &handovers) &&
           fleet_wait(f, f->o->wait_s, is_healthy, NULL);
}

int cmd_roll(const struct options *o)
{
    progress_start(o, true);
    uint64_t since = o->since ? o->since : (uint64_t)time(NULL);
    struct roll r = { .fleet = fleet_new(o) };
    char error[1024] = "";
    if (!roll_all(&r))
        (void)snprintf(error, sizeof(error), "%s", r.fleet->error);
    if (error[0] && r.begun)
        (void)snprintf(error, sizeof(error), "%s. To skip the nodes that have restarted, add --since %llu",
                       r.fleet->error, (unsigned long long)since);
    int code = progress_finish(error[0] ? error : NULL, "Done. %d %s restarted and caught up.", r.restarted,
                               r.restarted == 1 ? "node has" : "nodes have");
    fleet_free(r.fleet);
    return code;
}
