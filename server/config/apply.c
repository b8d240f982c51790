/* The effects of CONFIG SET (see apply.h, and struct config_effect for the two phases). */
#include "server/config/apply.h"

#include <errno.h>
#include <locale.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "common/log.h"
#include "server/base/config.h"
#include "server/base/oom_score.h"
#include "server/base/parts.h"
#include "server/base/title.h"
#include "server/base/version.h"
#include "server/clients/acl.h"
#include "server/clients/certificates.h"
#include "server/clients/client_evict.h"
#include "server/clients/clients.h"
#include "server/clients/listeners.h"
#include "server/clients/slowlog.h"
#include "server/clients/tracking.h"
#include "server/config/options_rows.h"
#include "server/disk/aof.h"
#include "server/disk/aof_files.h"
#include "server/disk/saving.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/peer/secret.h"
#include "server/drivers/replication/replication.h"
#include "server/drivers/replication/strong.h"
#include "server/drivers/replication/waiting.h"
#include "server/drivers/shared/shared.h"
#include "server/io.h"
#include "server/loop/process.h"
#include "server/loop/supervisor.h"
#include "server/memory/eviction.h"
#include "server/memory/memory.h"
#include "server/observe/history.h"
#include "server/request/audit.h"
#include "server/request/dispatch.h"
#include "server/request/scripting.h"

/* ---- effects that can fail ---- */

/* Ouro's own directives are never immutable, because tools write back everything that CONFIG GET * returned. */
static int refuse_change(struct node *n, struct call *call, const char **ret_error)
{
    (void)n, (void)call;
    *ret_error = "this directive can only be set at startup";
    return -EPERM;
}

/* A raised limit of open files needs no undo. */
static int prepare_maxclients(struct node *n, struct call *call, const char **ret_error)
{
    (void)call;
    int64_t want = node_options(n)->net.maxclients;
    int fit = process_raise_file_limit(want < INT32_MAX - 64 ? (int)want : INT32_MAX - 64,
                                       node_options(n)->cluster.enabled, node_options(n)->net.http_port != 0);
    if (fit >= want)
        return 0;
    *ret_error =
        config_error("The operating system is not able to handle the specified number of clients, try with %d", fit);
    return -EMFILE;
}

static void commit_maxclients(struct node *n)
{
    node_options(n)->net.maxclients_wanted = node_options(n)->net.maxclients;
}

static int prepare_io_threads(struct node *n, struct call *call, const char **ret_error)
{
    (void)call;
    const struct options *o = node_options(n);
    *ret_error = "the open file limit leaves no descriptors for more threads; lower maxclients by two for each";
    bool fits = process_thread_files_fit((int)o->net.maxclients, o->cluster.enabled, o->net.http_port != 0,
                                         o->net.io_threads);
    return fits ? 0 : -EMFILE;
}

/* The supervisor already runs as many processes as there should be busy CPUs. */
static void commit_io_threads(struct node *n)
{
    const struct net_config *net = &node_options(n)->net;
    bool is_supervised = supervisor_state() && !net->io_threads_always_active;
    int threads = io_set_threads(node_io(n), is_supervised ? 1 : net->io_threads, net->io_threads_always_active);
    process_reserve_thread_files(net->io_threads);
    if (net->io_threads > 1 && is_supervised)
        log_notice("The directive 'io-threads %d' has no effect under 'ouro-slots serve', which runs one thread per "
                   "process. To handle connections on more CPUs, use its option --gateways.", net->io_threads);
    else if (threads < net->io_threads)
        log_warning("'io-threads %d' is limited to %d, which is the number of CPUs that this process may use.",
                    net->io_threads, threads);
}

/* The version that scripts see and the OOM score can only be tested by setting them, so abort sets them back. */
static int prepare_version(struct node *n, struct call *call, const char **ret_error)
{
    (void)call;
    if (scripting_set_version(node_scripting(n), redis_version_parse(node_options(n)->process.announce_redis_version)))
        return 0;
    *ret_error = "not enough memory to apply the setting to scripts";
    return -ENOMEM;
}

static void restore_version(struct node *n)
{
    const char *ignored;
    (void)prepare_version(n, NULL, &ignored);
}

static int prepare_oom_score(struct node *n, struct call *call, const char **ret_error)
{
    (void)call;
    enum oom_kind kind = replication_is_replica(node_replication(n)) ? OOM_REPLICA : OOM_MASTER;
    return oom_score_set(&node_options(n)->process, kind, ret_error);
}

static void set_oom_score(struct node *n)
{
    (void)prepare_oom_score(n, NULL, NULL);
}

static int prepare_strong(struct node *n, struct call *call, const char **ret_error)
{
    (void)call;
    *ret_error = strong_driver_check_config(node_strong(n));
    return *ret_error ? -EPERM : 0;
}

static void abort_strong(struct node *n)
{
    strong_driver_config_rejected(node_strong(n));
}

static void commit_strong(struct node *n)
{
    strong_driver_configured(node_strong(n));
}

#define PREPARE_PORT(name, kind)                                                                                       \
    static int name(struct node *n, struct call *call, const char **ret_error)                                         \
    {                                                                                                                  \
        (void)call;                                                                                                    \
        return listeners_prepare(n, kind, ret_error);                                                                  \
    }
PREPARE_PORT(prepare_tcp_port, PORT_TCP)
PREPARE_PORT(prepare_tls_port, PORT_TLS)
PREPARE_PORT(prepare_gateway_port, PORT_GATEWAY)
PREPARE_PORT(prepare_gateway_tls_port, PORT_GATEWAY_TLS)
PREPARE_PORT(prepare_bus_port, PORT_BUS)

static int prepare_discovery_ports(struct node *n, struct call *call, const char **ret_error)
{
    (void)call;
    int r = 0;
    for (enum port_kind kind = PORT_REPLICA; r == 0 && kind <= PORT_DISCOVERY_TLS; kind++)
        r = listeners_prepare(n, kind, ret_error);
    return r;
}

static int prepare_http_port(struct node *n, struct call *call, const char **ret_error)
{
    int r = prepare_maxclients(n, call, ret_error); /* Its connections need file descriptors too. */
    return r < 0 ? r : listeners_prepare(n, PORT_HTTP, ret_error);
}

/* Starts the first rewrite, which cannot be undone. No effect that can fail may follow this one in the table. */
static int prepare_appendonly(struct node *n, struct call *call, const char **ret_error)
{
    (void)call;
    *ret_error = "Unable to turn on AOF. Check server logs.";
    return node_options(n)->persist.appendonly && aof_switch(node_aof(n), true) < 0 ? -EIO : 0;
}

static void commit_appendonly(struct node *n)
{
    if (node_options(n)->persist.appendonly)
        return;
    waiting_end_local(n);
    (void)aof_switch(node_aof(n), false);
}

/* ---- effects that only commit ---- */

static void configure_log(const struct process_config *p)
{
    struct log_config cfg = {
        .level = (enum log_level)p->loglevel,
        .path = p->logfile,
        .hide_user_data = p->hide_user_data,
        .syslog = p->syslog_enabled,
        .syslog_ident = p->syslog_ident,
        .syslog_facility = p->syslog_facility,
    };
    log_configure(&cfg);
}

static void commit_log(struct node *n)
{
    configure_log(&node_options(n)->process);
}

static void commit_locale(struct node *n)
{
    (void)setlocale(LC_COLLATE, node_options(n)->process.locale_collate);
}

static void commit_requirepass(struct node *n)
{
    acl_set_password(node_acl(n), node_options(n)->client.requirepass);
}

/* The receive buffers do not count toward maxmemory, so they must fit in the margin that the process has above it. */
static void limit_receive_buffers(struct node *n)
{
    enum { SHARE = 64, BYTES_MIN = 1024 * 1024 };
    uint64_t limit = node_options(n)->keyspace.maxmemory;
    size_t share = limit / SHARE;
    io_limit_receive_buffers(node_io(n), limit && share < BYTES_MIN ? BYTES_MIN : share);
}

static void commit_maxmemory(struct node *n)
{
    uint64_t limit = node_options(n)->keyspace.maxmemory;
    size_t used = memory_counted(n);
    if (limit && limit < used)
        log_warning(
            "WARNING: the new maxmemory value set via CONFIG SET (%llu) is smaller than the current memory usage "
            "(%zu). Until the data fits, maxmemory-policy decides whether keys are evicted or writes are rejected.",
            (unsigned long long)limit, used);
    limit_receive_buffers(n);
    eviction_later(node_eviction(n)); /* a transaction that sets it keeps its keys */
}

static void commit_client_memory(struct node *n)
{
    clients_limit_changed(node_clients(n));
}

static void commit_title(struct node *n)
{
    /* The original title is the command line, which may have the cluster secret. */
    if (!node_options(n)->process.set_proc_title && !node_options(n)->cluster.secret[0])
        return;
    struct buf title = BUF_INIT(BUF_UNLIMITED); /* as long as the template; the process shows what there is room for */
    title_expand(node_options(n), config_file(node_config(n)), &title);
    if (title.n)
        process_title_set(buf_cstr(&title));
    buf_done(&title);
}

static void commit_crash_log(struct node *n)
{
    crash_enable(node_options(n)->process.crash_log_enabled, node_options(n)->process.crash_memcheck_enabled);
}

static void commit_watchdog(struct node *n)
{
    crash_watchdog(node_options(n)->process.watchdog_period, node_options(n)->process.hz);
}

static void commit_allocator(struct node *n)
{
    int r = mem_purge_aside(node_options(n)->process.jemalloc_bg_thread);
    if (r < 0 && r != -ENOTSUP) /* the only consequence is that memory is returned more slowly */
        log_warning("The allocator rejected jemalloc-bg-thread: %s", strerror(-r));
}

static void commit_slowlog(struct node *n)
{
    for (int i = 0; i < COMMANDLOGS_N; i++)
        slowlog_trim(node_commandlog(n, (enum commandlog)i));
    dispatch_config_changed(node_dispatch(n));
}

static void commit_tracking(struct node *n)
{
    tracking_limit_changed(node_tracking(n));
    dispatch_retarget(node_dispatch(n)); /* invalidations were written to other clients during the command */
}

static void commit_history(struct node *n)
{
    history_configured(node_history(n));
}

static void commit_saving(struct node *n)
{
    saving_configured(node_saving(n));
    aof_files_clean(aof_files(node_aof(n)));
}

static void commit_replication(struct node *n)
{
    replication_configured(node_replication(n));
}

static void commit_cluster(struct node *n)
{
    if (node_cluster(n))
        cluster_driver_configured(node_cluster(n));
}

/* The harder an effect is to undo, the later it is prepared. */
static const struct config_effect effects[] = {
    { APPLY_STARTUP_ONLY, NULL, refuse_change, NULL },
    { APPLY_SECRET, secret_commit, secret_prepare, NULL },
    { APPLY_STRONG, commit_strong, prepare_strong, abort_strong },
    { APPLY_CERTIFICATES, certificates_commit, certificates_prepare, certificates_abort },
    { APPLY_MAXCLIENTS, commit_maxclients, prepare_maxclients, NULL },
    { APPLY_IO_THREADS, commit_io_threads, prepare_io_threads, NULL },
    { APPLY_VERSION, NULL, prepare_version, restore_version },
    { APPLY_OOM_SCORE, NULL, prepare_oom_score, set_oom_score },
    { APPLY_TCP_PORT, listeners_commit, prepare_tcp_port, listeners_abort },
    { APPLY_TLS_PORT, listeners_commit, prepare_tls_port, listeners_abort },
    { APPLY_GATEWAY_PORT, listeners_commit, prepare_gateway_port, listeners_abort },
    { APPLY_GATEWAY_TLS_PORT, listeners_commit, prepare_gateway_tls_port, listeners_abort },
    { APPLY_DISCOVERY_PORTS, listeners_commit, prepare_discovery_ports, listeners_abort },
    { APPLY_HTTP_PORT, listeners_commit, prepare_http_port, listeners_abort },
    { APPLY_BUS_PORT, listeners_commit, prepare_bus_port, listeners_abort },
    { APPLY_APPENDONLY, commit_appendonly, prepare_appendonly, NULL, .irreversible = true },
    { APPLY_LOG, .commit = commit_log },
    { APPLY_LOCALE, .commit = commit_locale },
    { APPLY_REQUIREPASS, .commit = commit_requirepass },
    { APPLY_MAXMEMORY, .commit = commit_maxmemory },
    { APPLY_CLIENT_MEMORY, .commit = commit_client_memory },
    { APPLY_TITLE, .commit = commit_title },
    { APPLY_CRASH_LOG, .commit = commit_crash_log },
    { APPLY_WATCHDOG, .commit = commit_watchdog },
    { APPLY_ALLOCATOR, .commit = commit_allocator },
    { APPLY_SLOWLOG, .commit = commit_slowlog },
    { APPLY_TRACKING, .commit = commit_tracking },
    { APPLY_HISTORY, .commit = commit_history },
    { APPLY_SAVING, .commit = commit_saving },
    { APPLY_REPLICATION, .commit = commit_replication },
    { APPLY_CLUSTER, .commit = commit_cluster },
    { APPLY_SECRET, .commit = shared_driver_configured },
    { 0 },
};

/* ---- startup ---- */

static void note_change(void *node, const struct config_row *row, struct bytes old)
{
    newer_log_if_ignored(node_config(node), row);
    audit_directive(node, row, old);
}

void node_owner_init(struct options *o, struct config *config)
{
    options_attach(o, config, NULL);
    config_set_effects(config, effects);
}

void apply_at_start(struct options *o)
{
    configure_log(&o->process);
    setlocale(LC_COLLATE, o->process.locale_collate);
}

void apply_to_process(struct node *n)
{
    config_on_change(node_config(n), note_change, n);
    for (int i = 0; i < config_count(node_config(n)); i++)
        newer_log_if_ignored(node_config(n), config_row_at(node_config(n), i));
    set_oom_score(n);
    commit_allocator(n);
    limit_receive_buffers(n);
    commit_io_threads(n);
    commit_title(n);
}
