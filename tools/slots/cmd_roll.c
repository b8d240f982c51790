/* ouro-slots roll: restarts every node with a command of the operator's.
 *
 * In each shard the replicas restart first. The master then hands over, restarts as a replica and takes its role back,
 * which preserves the placement of masters on hosts. The whole cluster must be healthy before each restart. */
#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "commands.h"
#include "fleet.h"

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
    }
    if (f->marks_n)
        return fleet_pending(f, "slot %d is being migrated; if that was interrupted, run 'ouro-slots fix'",
                             f->marks[0].slot);
    return fleet_serves(f, context) && fleet_is_quiet(f, context);
}

static bool is_persistent(struct member *m)
{
    redisReply *r = member_ask(m, "CONFIG GET save");
    bool saves = r && reply_text(r, "save")[0];
    if (r)
        freeReplyObject(r);
    return saves || info_is(m->info, "aof_enabled", "1");
}

static bool may_restart_alone(struct member *m)
{
    struct fleet *f = m->fleet;
    if (!f->o->allow_downtime)
        return fleet_fail(f,
                          "%s has no replica, so its slots would be unavailable while it restarts. Add a replica, "
                          "or use --allow-downtime",
                          m->address);
    return is_persistent(m) ||
           fleet_fail(f, "%s has neither a replica nor persistence, so a restart would delete its data", m->address);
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

static bool execute(struct member *m)
{
    struct fleet *f = m->fleet;
    char port[12];
    (void)snprintf(port, sizeof(port), "%d", m->port);
    if (setenv("OURO_HOST", m->host, 1) < 0 || setenv("OURO_PORT", port, 1) < 0 || setenv("OURO_ID", m->id, 1) < 0)
        return fleet_fail(f, "cannot set the environment: %s", strerror(errno));
    progress_clear();
    long descriptors = sysconf(_SC_OPEN_MAX);
    pid_t child = fork();
    if (child < 0)
        return fleet_fail(f, "cannot run the command: %s", strerror(errno));
    if (child == 0)
        become_command(f->o->exec, descriptors);
    int status = 0;
    for (double end = progress_now() + f->o->wait_s; waitpid(child, &status, WNOHANG) == 0; (void)usleep(10000))
        if (progress_now() > end)
            return fleet_fail(f,
                              "the command for %s (PID %d) is still running after %d s. It must return once it has "
                              "started the node",
                              m->address, child, f->o->wait_s);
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
    if (!m->reachable)
        return fleet_pending(f, "%s", m->error);
    return strcmp(m->run_id, r->old_run_id) != 0 ||
           fleet_pending(f, "%s has not restarted: its run_id is unchanged", m->address);
}

static bool restart(struct roll *r, int index)
{
    struct fleet *f = r->fleet;
    struct member *m = f->members[index];
    progress_step("Restart %s (%d of %d)", m->address, r->restarted + 1, r->total);
    if (!f->o->dry_run) {
        if (!fleet_wait(f, f->o->wait_s, is_healthy, NULL) || !fleet_continues(f))
            return false;
        if (m->slots && member_replicas(m))
            return fleet_fail(f, "%s has become a master in the meantime", m->address);
        if (m->slots && !may_restart_alone(m))
            return false;
        double durable_keys = m->slots ? info_keys(m->info) : 0;
        struct restart state = { .node = m };
        memcpy(state.old_run_id, m->run_id, sizeof(state.old_run_id));
        if (!execute(m) || !fleet_wait(f, f->o->wait_s, has_restarted, &state))
            return false;
        r->begun = true;
        if (durable_keys > 0 && info_keys(m->info) == 0)
            return fleet_fail(f, "%s had %.0f keys, but it came back empty", m->address, durable_keys);
        if ((m->replica && !fleet_wait_for_replica(m)) || !fleet_wait(f, f->o->wait_s, is_healthy, NULL))
            return false;
    }
    r->done[index] = true;
    progress_bar(++r->restarted, r->total, "%s has restarted", m->address);
    return true;
}

static bool hand_over(struct member *from, struct member *to)
{
    progress_step("Hand over from %s to %s", from->address, to->address);
    return from->fleet->o->dry_run || fleet_promote(to);
}

static bool roll_shard(struct roll *r, int index)
{
    struct fleet *f = r->fleet;
    struct member *master = f->members[index];
    for (int i = 0; i < f->n; i++)
        if (f->members[i]->master == master && !r->done[i] && !restart(r, i))
            return false;
    if (r->done[index])
        return true;
    struct member *successor = master->slots ? fleet_successor(master) : NULL;
    if (!successor)
        return restart(r, index);
    return hand_over(master, successor) && (f->o->dry_run || fleet_settle(master)) && restart(r, index) &&
           hand_over(successor, master);
}

static bool roll_all(struct roll *r)
{
    struct fleet *f = r->fleet;
    if (!fleet_open(f) || !fleet_lock(f) || !fleet_wait(f, fleet_patience(f), is_healthy, NULL))
        return false;
    for (int i = 0; i < f->n; i++) {
        struct member *m = f->members[i];
        /* Uptime is counted in whole seconds. In case of doubt, a node is restarted again. */
        double started = (double)time(NULL) - info_number(m->info, "uptime_in_seconds") - 1;
        r->done[i] = f->o->since && started > (double)f->o->since;
        r->total += !r->done[i];
        if (!r->done[i] && m->slots && !member_replicas(m) && !may_restart_alone(m))
            return false;
    }
    for (int i = 0; i < f->n; i++)
        if (!f->members[i]->replica && !roll_shard(r, i))
            return false;
    for (int i = 0; i < f->n; i++)
        if (!r->done[i])
            return fleet_fail(f, "%s was not restarted, because the cluster changed", f->members[i]->address);
    return true;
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
    int code = progress_finish(error[0] ? error : NULL, "Done. %d nodes have restarted and caught up.", r.restarted);
    fleet_free(r.fleet);
    return code;
}
