/* The limit of open files, and the number of clients that it allows (see process.h). */
#include "server/loop/process.h"

#include <stdlib.h>
#include <sys/resource.h>

#include "common/log.h"

enum { RESERVED = 32, FOR_NODES = 1000 }; /* log, config, listeners, ring, files of our own; links of the bus */

static const char advice[] = "raise it with LimitNOFILE (systemd), --ulimit nofile (Docker) or ulimit -n.";

static rlim_t reserved = RESERVED;

static rlim_t reserved_with(int io_threads)
{
    return RESERVED + (2 * ((rlim_t)io_threads - 1)); /* Each further thread has an epoll set and an eventfd. */
}

void process_reserve_thread_files(int io_threads)
{
    reserved = reserved_with(io_threads);
}

int process_clients_within(uint64_t file_limit, int maxclients)
{
    uint64_t room = file_limit > reserved ? file_limit - reserved : 0;
    return room < (uint64_t)maxclients ? (int)room : maxclients;
}

/* If the limit cannot be read, this assumes the default of Linux. */
static struct rlimit current_limit(void)
{
    struct rlimit limit;
    return getrlimit(RLIMIT_NOFILE, &limit) == 0 ? limit : (struct rlimit){ 1024, 1024 };
}

static bool request(rlim_t total, rlim_t hard)
{
    return setrlimit(RLIMIT_NOFILE, &(struct rlimit){ total < hard ? total : hard, hard }) == 0;
}

static rlim_t total_files(int maxclients, bool cluster, bool http)
{
    return (rlim_t)maxclients + reserved + (cluster ? FOR_NODES : 0) + (http ? PROCESS_HTTP_CONNS_MAX : 0);
}

bool process_spare_files(int maxclients, bool cluster, bool http, int spare)
{
    const rlim_t total = total_files(maxclients, cluster, http) + (rlim_t)spare;
    struct rlimit limit = current_limit();
    if (limit.rlim_cur < total && limit.rlim_cur < limit.rlim_max && request(total, limit.rlim_max))
        limit = current_limit();
    return limit.rlim_cur >= (rlim_t)maxclients + reserved + (rlim_t)spare;
}

bool process_thread_files_fit(int maxclients, bool cluster, bool http, int io_threads)
{
    const rlim_t wanted = reserved_with(io_threads);
    return wanted <= reserved || process_spare_files(maxclients, cluster, http, (int)(wanted - reserved));
}

int process_reserve_files(int maxclients, bool http, int wanted)
{
    const rlim_t taken = total_files(maxclients, true, http);
    const struct rlimit before = current_limit();
    if (before.rlim_cur < taken + (rlim_t)wanted)
        (void)request(taken + (rlim_t)wanted, before.rlim_max);
    const rlim_t granted = current_limit().rlim_cur;
    if (granted <= taken)
        return 0;
    return granted - taken < (rlim_t)wanted ? (int)(granted - taken) : wanted;
}

int process_raise_file_limit(int maxclients, bool cluster, bool http)
{
    const rlim_t needed = (rlim_t)maxclients + reserved;
    const rlim_t total = total_files(maxclients, cluster, http);
    const struct rlimit before = current_limit();
    bool raised_hard = before.rlim_max < needed && request(total, needed); /* This needs privileges. */
    if (!raised_hard && before.rlim_cur < total)
        (void)request(total, before.rlim_max);

    const rlim_t granted = current_limit().rlim_cur;
    int clients = process_clients_within(granted, maxclients);
    if (clients == 0) { /* This happens only at startup, because the limit is never lowered. */
        log_warning("The server cannot start because the open file limit is %llu instead of %llu; %s",
                    (unsigned long long)granted, (unsigned long long)needed, advice);
        exit(1);
    }
    if (clients < maxclients)
        log_warning("maxclients has been reduced to %d because the open file limit is %llu instead of %llu; %s",
                    clients, (unsigned long long)granted, (unsigned long long)needed, advice);
    return clients;
}
