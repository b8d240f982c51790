/* See supervision.h. */
#include "common/supervision.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/durable.h"

enum { PID_BITS = 22 };

/* Returns the process, 0 if it has ended, or -errno if that is unknown. The fields are numbered as in proc(5). */
static int64_t read_process(int pid)
{
    enum { STATE = 3, THREADS = 20, START_TIME = 22 };
    char path[32], text[1024];
    (void)snprintf(path, sizeof(path), "/proc/%d/stat", pid);
    errno = 0;
    if (!file_read_text(path, text, sizeof(text)))
        return errno == ENOENT || errno == ESRCH ? 0 : -errno;
    const char *fields[START_TIME + 1], *space = strrchr(text, ')');
    for (int i = STATE; i <= START_TIME; i++) {
        if (!space || !(space = strchr(space + 1, ' ')))
            return -EINVAL;
        fields[i] = space + 1;
    }
    if (strchr("ZX", fields[STATE][0]) && strtol(fields[THREADS], NULL, 10) <= 1)
        return 0;
    return (strtoll(fields[START_TIME], NULL, 10) << PID_BITS) | pid;
}

uint64_t supervision_process(int pid)
{
    int64_t process = read_process(pid);
    return process < 0 ? 0 : (uint64_t)process;
}

int supervision_pid(uint64_t process)
{
    return (int)(process % (1 << PID_BITS));
}

bool supervision_has_ended(uint64_t process)
{
    int64_t found = read_process(supervision_pid(process));
    return found == 0 || (found > 0 && (uint64_t)found != process);
}

const char *supervision_path(const struct supervision *s, const char *parent, int node, const struct file_end *end,
                             int64_t sequence, char path[SUPERVISION_PATH_SIZE])
{
    (void)snprintf(path, SUPERVISION_PATH_SIZE, "%s/%d/%.*s.%" PRId64 ".incr.aof", parent, s->first_port + node,
                   FILE_END_PREFIX_SIZE, end->prefix, sequence);
    return path;
}

/* The node has synced its earlier files itself. The kernel reports a failed write only once, so after a failure, a
 * successful fsync of the same file means nothing. */
bool supervision_sync(struct supervision *s, const char *parent, int node, const struct file_end *end)
{
    char path[SUPERVISION_PATH_SIZE];
    int64_t sequence = end->sequence;
    int fd = open(supervision_path(s, parent, node, end, sequence, path), O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return false;
    if (durable_sync_data(fd) < 0)
        atomic_store(&s->nodes[node].damaged_sequence, sequence);
    (void)close(fd);
    return atomic_load(&s->nodes[node].damaged_sequence) != sequence;
}

int supervision_withdraw(struct supervision *s, const char *parent)
{
    char path[SUPERVISION_PATH_SIZE];
    atomic_fetch_add(&s->withdrawals, 1);
    (void)snprintf(path, sizeof(path), "%s/" CHECKPOINT_DRAFT, parent);
    if (unlink(path) < 0 && errno != ENOENT && errno != EISDIR)
        return -errno;
    (void)snprintf(path, sizeof(path), "%s/" CHECKPOINT_FILE, parent);
    for (int i = 0; i < s->n && access(path, F_OK) == 0; i++)
        (void)supervision_sync(s, parent, i, &s->nodes[i].end);
    if (unlink(path) < 0 && errno != ENOENT)
        return -errno;
    return durable_sync_folder_of(path); /* Another process may have deleted it without syncing yet. */
}
