/* See supervisor.h. The segment has no name or descriptor, so it survives DEBUG RESTART and ends with its last user. */
#include "server/loop/supervisor.h"

#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/shm.h>
#include <unistd.h>

#include "common/log.h"
#include "server/loop/process.h"

#define ADOPTION_PATH "../../nodes/" ADOPTION_FILE

static struct supervision *shared;
static struct supervised_node *own;
static int gateways;
static bool outlives_supervisor, is_gone;

int supervisor_attach(void)
{
    char *text = getenv(SUPERVISION_VARIABLE);
    if (!text)
        return 0;
    long id = strtol(text, &text, 10), index = strtol(text, NULL, 10);
    void *address = shmat((int)id, NULL, 0);
    if ((intptr_t)address == -1)
        return -errno;
    shared = address;
    struct shmid_ds segment;
    if (shmctl((int)id, IPC_STAT, &segment) < 0)
        return -errno;
    gateways = (int)((segment.shm_segsz - sizeof(*shared)) / sizeof(*own)) - shared->n;
    if (index < 0 || index >= shared->n + gateways)
        return -EINVAL;
    own = &shared->nodes[index];
    atomic_store(&own->withdrawing, false); /* The previous process may have been killed during a withdrawal. */
    atomic_store(&own->exited_cleanly, false);
    /* Until the next supervisor can find this process, it must die with its parent. */
    atomic_store(&own->process, supervision_process(getpid()));
    outlives_supervisor = gateways && own->process && shared->supervisor && prctl(PR_SET_PDEATHSIG, 0) == 0;
    return 0;
}

void supervisor_watch(void)
{
    static bool has_signaled;
    if (!outlives_supervisor)
        return;
    bool was_gone = is_gone;
    is_gone = supervision_has_ended(atomic_load(&shared->supervisor));
    if (!is_gone || has_signaled)
        return;
    if (access(ADOPTION_PATH, F_OK) < 0)
        has_signaled = kill(getpid(), SIGTERM) == 0;
    else if (!was_gone)
        log_warning("ouro-slots serve has exited. This node keeps running, but nothing would restart it. Run the same "
                    "command again to adopt it.");
}

bool supervisor_is_gone(void)
{
    return is_gone;
}

void supervisor_note_clean_exit(void)
{
    if (!own)
        return;
    if (own == shared->nodes && atomic_load(&shared->stopping)) /* This stops the gateways without a supervisor. */
        (void)unlink(ADOPTION_PATH);
    atomic_store(&own->exited_cleanly, true);
}

struct supervised_node *supervisor_state(void)
{
    return own;
}

int supervisor_nodes(void)
{
    return own ? shared->n : 1;
}

int supervisor_gateways(void)
{
    return gateways;
}

bool supervisor_runs_gateway(void)
{
    return own && own >= shared->nodes + shared->n;
}

int supervisor_only_master(void)
{
    return gateways && shared->n == 1 ? shared->first_port : 0;
}

const char *supervisor_password(void)
{
    return own ? shared->password : "";
}

bool supervisor_runs_node_at(const char *ip, int port)
{
    return own && strcmp(ip, "127.0.0.1") == 0 && port >= shared->first_port &&
           port < shared->first_port + (2 * shared->n) + gateways;
}

void supervisor_set_stopping(bool stopping)
{
    if (supervisor_only_master() && !supervisor_runs_gateway())
        atomic_store(&shared->stopping, stopping);
}

void supervisor_wake(void)
{
    (void)process_notify_systemd("X_CHECKPOINT=1\n");
}

int supervisor_withdraw_checkpoint(void)
{
    atomic_store(&own->withdrawing, true);
    int r = supervision_withdraw(shared, "..");
    atomic_store(&own->withdrawing, false);
    return r;
}

bool supervisor_has_checkpoint(void)
{
    return atomic_load(&shared->withdrawals) == atomic_load(&shared->replaced);
}
