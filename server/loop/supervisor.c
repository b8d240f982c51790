/* See supervisor.h. The segment has no name or descriptor, so it survives DEBUG RESTART and ends with its last user. */
#include "server/loop/supervisor.h"

#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/shm.h>
#include <unistd.h>

#include "common/clock.h"
#include "common/log.h"
#include "common/memory/alloc.h"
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
    atomic_store(&own->started_ms, clock_monotonic_us() / 1000);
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

int supervisor_gateway_number(const char *ip, int port)
{
    int number = supervisor_runs_node_at(ip, port) ? port - shared->first_port - (2 * shared->n) + 1 : 0;
    return number > 0 ? number : 0;
}

struct supervised_node *supervisor_node(int index)
{
    return &shared->nodes[index];
}

static int compare_digests(const void *a, const void *b)
{
    return (*(const uint64_t *)a > *(const uint64_t *)b) - (*(const uint64_t *)a < *(const uint64_t *)b);
}

/* A node with too many names to list counts all of them, even those that others have too. */
static int64_t count_names(int kind)
{
    int nodes = supervisor_nodes() + supervisor_gateways();
    uint64_t *digests = mem_alloc((size_t)nodes * SUPERVISION_NAMES_MAX * sizeof(*digests));
    uint64_t distinct = 0;
    size_t n = 0;
    for (int i = 0; i < nodes; i++) {
        const struct supervised_names *names = &supervisor_node(i)->names[kind];
        uint64_t count = names->count;
        distinct += count > SUPERVISION_NAMES_MAX ? count : 0;
        for (size_t k = 0; k < count && count <= SUPERVISION_NAMES_MAX; k++)
            digests[n++] = names->digests[k];
    }
    qsort(digests, n, sizeof(*digests), compare_digests);
    for (size_t k = 0; k < n; k++)
        distinct += k == 0 || digests[k] != digests[k - 1];
    mem_free(digests);
    return (int64_t)distinct;
}

int64_t supervisor_count_names(struct bytes field)
{
    static const char *const fields[SUPERVISION_NAME_KINDS] = { "pubsub_channels", "pubsub_patterns",
                                                                "pubsubshard_channels" };
    for (int i = 0; i < SUPERVISION_NAME_KINDS && supervisor_gateways(); i++)
        if (bytes_is(field, fields[i]))
            return count_names(i);
    return -1;
}

void supervisor_protect_bus(void)
{
    if (own)
        atomic_store(&shared->protects_bus, true);
}

const char *supervisor_bus_secret(void)
{
    return own && atomic_load(&shared->protects_bus) ? shared->bus_secret : "";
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
