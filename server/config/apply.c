/* What makes changed configuration true (see apply.h). */
#include "server/config/apply.h"

#include <errno.h>
#include <locale.h>
#include <stdio.h>
#include <string.h>

#include "common/alloc.h"
#include "common/log.h"
#include "server/base/config.h"
#include "server/base/options.h"
#include "server/base/events.h"
#include "server/base/parts.h"
#include "server/clients/acl.h"
#include "server/disk/aof.h"
#include "server/disk/aof_files.h"
#include "server/clients/client_evict.h"
#include "server/clients/clients.h"
#include "server/http/http.h"
#include "server/io.h"
#include "server/request/dispatch.h"
#include "server/drivers/cluster.h"
#include "server/drivers/replication.h"
#include "server/memory/eviction.h"
#include "server/clients/listeners.h"
#include "server/clients/certificates.h"
#include "server/loop/process.h"
#include "server/memory/memory.h"
#include "server/config/options_rows.h"
#include "server/base/oom_score.h"
#include "server/disk/saving.h"
#include "server/request/scripting.h"
#include "server/clients/slowlog.h"
#include "server/base/title.h"
#include "server/base/version.h"
#include "server/clients/tracking.h"
#include "server/drivers/waiting.h"
#include "server/observe/history.h"

static int fail(const char **ret_error, const char *text)
{
    if (ret_error)
        *ret_error = text;
    return -1;
}

static void configure_log(const struct process_config *p)
{
    struct log_config cfg = {
        .level = (enum log_level)p->loglevel,
        .path = p->logfile,
        .syslog = p->syslog_enabled,
        .syslog_ident = p->syslog_ident,
        .syslog_facility = p->syslog_facility,
    };
    log_configure(&cfg);
}

void node_owner_init(struct options *o, struct config *config)
{
    options_attach(o, config, NULL);
}

void apply_at_start(struct options *o)
{
    configure_log(&o->process);
    setlocale(LC_COLLATE, o->process.locale_collate);
}

int apply_log(struct node *n, const char **ret_error)
{
    (void)ret_error;
    configure_log(&node_options(n)->process);
    return 0;
}

int apply_bind(struct node *n, const char **ret_error)
{
    return listeners_renew(node_listeners(n), true, ret_error);
}

int apply_port(struct node *n, const char **ret_error)
{
    int r = listeners_renew(node_listeners(n), false, ret_error);
    apply_title(n, NULL);
    apply_replication(n, NULL); /* replicas announce their port */
    apply_history(n, NULL);     /* the file is named after it */
    apply_cluster(n, NULL);
    return r;
}

int apply_http(struct node *n, const char **ret_error)
{
    return http_renew(node_http(n), ret_error);
}

int apply_tls(struct node *n, const char **ret_error)
{
    int r = certificates_change(node_certificates(n), ret_error);
    r = r < 0 ? r : listeners_renew(node_listeners(n), false, ret_error);
    apply_title(n, NULL);
    apply_replication(n, NULL);
    apply_cluster(n, NULL);
    return r;
}

int apply_maxclients(struct node *n, const char **ret_error)
{
    static char text[128];
    int64_t want = node_options(n)->net.maxclients;
    int fit = process_raise_file_limit(want < INT32_MAX - 64 ? (int)want : INT32_MAX - 64,
                                       node_options(n)->cluster.enabled);
    if (fit >= want) {
        node_options(n)->net.maxclients_wanted = want;
        return 0;
    }
    snprintf(text, sizeof(text),
             "The operating system is not able to handle the specified number of clients, try with %d", fit);
    return fail(ret_error, text);
}

int apply_maxmemory(struct node *n, const char **ret_error)
{
    (void)ret_error;
    uint64_t limit = node_options(n)->keyspace.maxmemory;
    size_t used = mem_used() - memory_not_counted(n);
    if (limit && limit < used)
        log_warning(
            "WARNING: the new maxmemory value set via CONFIG SET (%llu) is smaller than the current memory usage "
            "(%zu). This will result in key eviction and/or the inability to accept new write commands depending "
            "on the maxmemory-policy.",
            (unsigned long long)limit, used);
    eviction_later(node_eviction(n)); /* a transaction that sets it keeps its keys */
    return 0;
}

int apply_client_memory(struct node *n, const char **ret_error)
{
    (void)ret_error;
    clients_limit_changed(node_clients(n));
    return 0;
}

int apply_hz(struct node *n, const char **ret_error)
{
    (void)ret_error;
    io_wake(node_io(n)); /* the next turn computes the cron's next tick anew */
    return 0;
}

int apply_title(struct node *n, const char **ret_error)
{
    (void)ret_error;
    if (!node_options(n)->process.set_proc_title)
        return 0;
    struct buf title = BUF_INIT(BUF_UNLIMITED); /* as long as the template; the process shows what there is room for */
    title_expand(node_options(n), config_file(node_config(n)), &title);
    if (title.n)
        process_title_set(buf_cstr(&title));
    buf_done(&title);
    return 0;
}

int apply_oom_score(struct node *n, const char **ret_error)
{
    enum oom_kind kind = replication_is_replica(node_replication(n)) ? OOM_REPLICA : OOM_MASTER;
    return oom_score_set(&node_options(n)->process, kind, ret_error);
}

void apply_note(void *node, const struct config_row *row, struct bytes old)
{
    enum { BOTH_FIT = 80 };
    struct node *n = node;
    struct buf now = BUF_INIT(BUF_UNLIMITED);
    config_value(node_config(n), row, &now);
    if (row->flags & CONFIG_SENSITIVE)
        events_note(node_events(n), EVENT_CONFIG, "%s: *** -> ***", row->name);
    else if (old.n + now.n <= BOTH_FIT)
        events_note(node_events(n), EVENT_CONFIG, "%s: '%.*s' -> '%s'", row->name, (int)old.n, old.p, buf_cstr(&now));
    else
        events_note(node_events(n), EVENT_CONFIG, "%s is now '%s'", row->name, buf_cstr(&now));
    buf_done(&now);
}

int apply_requirepass(struct node *n, const char **ret_error)
{
    (void)ret_error;
    acl_set_password(node_acl(n), node_options(n)->client.requirepass);
    return 0;
}

int apply_appendonly(struct node *n, const char **ret_error)
{
    if (!node_options(n)->persist.appendonly)
        waiting_end_local(n);
    int r = aof_switch(node_aof(n), node_options(n)->persist.appendonly);
    replication_configured(node_replication(n)); /* replicas tell how much of the stream is on their disk */
    if (r < 0 && ret_error)
        *ret_error = "Unable to turn on AOF. Check server logs.";
    return r;
}

int apply_history(struct node *n, const char **ret_error)
{
    (void)ret_error;
    history_configured(node_history(n));
    return 0;
}

int apply_saving(struct node *n, const char **ret_error)
{
    (void)ret_error;
    saving_configured(node_saving(n));
    aof_files_clean(aof_files(node_aof(n)));
    return 0;
}

int apply_crash_log(struct node *n, const char **ret_error)
{
    (void)ret_error;
    const struct process_config *p = &node_options(n)->process;
    crash_enable(p->crash_log_enabled, p->crash_memcheck_enabled);
    return 0;
}

int apply_watchdog(struct node *n, const char **ret_error)
{
    (void)ret_error;
    crash_watchdog(node_options(n)->process.watchdog_period);
    return 0;
}

int apply_version(struct node *n, const char **ret_error)
{
    if (scripting_set_version(node_scripting(n), redis_version_parse(node_options(n)->process.announce_redis_version)))
        return 0;
    *ret_error = "there is no memory to tell scripts";
    return -ENOMEM;
}

int apply_slowlog(struct node *n, const char **ret_error)
{
    (void)ret_error;
    for (int i = 0; i < COMMANDLOGS_N; i++)
        slowlog_trim(node_commandlog(n, (enum commandlog)i));
    dispatch_config_changed(node_dispatch(n));
    return 0;
}

int apply_tracking(struct node *n, const char **ret_error)
{
    (void)ret_error;
    tracking_end_of_turn(node_tracking(n));
    dispatch_retarget(node_dispatch(n)); /* others were written to, while the command that set it runs */
    return 0;
}

int apply_cluster(struct node *n, const char **ret_error)
{
    (void)ret_error;
    if (node_cluster(n))
        cluster_driver_configured(node_cluster(n));
    return 0;
}

int apply_allocator(struct node *n, const char **ret_error)
{
    (void)ret_error;
    int r = mem_purge_aside(node_options(n)->process.jemalloc_bg_thread);
    if (r < 0 && r != -ENOTSUP) /* it is slower to give memory back then, no more */
        log_warning("The allocator does not take jemalloc-bg-thread: %s", strerror(-r));
    return 0;
}

int apply_replication(struct node *n, const char **ret_error)
{
    (void)ret_error;
    replication_configured(node_replication(n));
    return 0;
}
