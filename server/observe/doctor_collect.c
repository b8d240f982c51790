/* Facts for DOCTOR: the system, the history, the data and their replicas (see doctor_collect.h). */
#include "server/observe/doctor_collect.h"

#include <stdio.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "server/base/events.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/base/stats.h"
#include "server/clients/clients.h"
#include "server/clients/pubsub.h"
#include "server/disk/aof.h"
#include "server/disk/loading.h"
#include "server/disk/saving.h"
#include "server/disk/stray_keys.h"
#include "server/drivers/replication/replication.h"
#include "server/loop/jobs.h"
#include "server/loop/supervisor.h"
#include "server/observe/history.h"
#include "server/observe/info.h"
#include "server/memory/memory.h"
#include "server/request/functions.h"
#include "server/request/scripting.h"

#define SECOND ((usec_t)1000000)

void doctor_copy_name(char ret_name[static DOCTOR_NAME], struct bytes text)
{
    size_t n = text.n < DOCTOR_NAME - 1 ? text.n : DOCTOR_NAME - 1;
    for (size_t i = 0; i < n; i++)
        ret_name[i] = text.p[i] >= ' ' && text.p[i] < 0x7f ? text.p[i] : '?';
    ret_name[n] = '\0';
}

static void collect_io_threads(struct doctor_collector *l, struct doctor_facts *f)
{
    const struct io *io = node_io(l->node);
    const int n = io_thread_stats(io).threads - 1;
    const usec_t now = io_now_monotonic(io), elapsed = now - l->io_threads.at;
    const double active_s = io_threads_active_s(io);
    f->io_threads_busy = n && elapsed ? (active_s - l->io_threads.active_s) * SECOND / (double)elapsed / n : 0;
    l->io_threads.active_s = active_s;
    l->io_threads.at = now;
}

void collect_node(struct doctor_collector *l, struct doctor_facts *f, usec_t now)
{
    struct node *n = l->node;
    struct io *io = node_io(n);
    (void)now;
    f->options = node_options(n);
    f->sentinel = node_sentinel(n) != NULL;
    f->cluster = node_cluster(n) != NULL;
    f->replica = replication_is_replica(node_replication(n));
    f->loading = loading_state(node_loading(n)) != LOADING_NONE;
    f->now = io_now_wall(io) / 1000;
    f->started = node_start_ms(n);
    const struct functions *functions = scripting_functions(node_scripting(n));
    f->restore_unfinished = functions_find(functions, BYTES("ouro_unfinished_restore")) != NULL;
    f->json_keys = ks_json_keys(node_keyspace(n));
    stray_keys_find(n, f->stray_file, sizeof(f->stray_file));
    discarded_list(n, &f->discarded);
    f->uring = strcmp(io_backend_name(io), "io_uring") == 0;
    f->uring_reason = io_backend_reason(io);
    collect_io_threads(l, f);
    f->maxclients = (uint64_t)f->options->net.maxclients;
    f->maxclients_wanted = (uint64_t)f->options->net.maxclients_wanted;
    if (f->memory_total == 0) {
        f->memory_total = process_memory_total();
        f->supervised = process_is_supervised();
        f->gateways = supervisor_gateways();
        f->is_gateway = supervisor_runs_gateway();
    }
}

/* ---- the system ---- */

static void read_system(void *arg)
{
    struct system_job *s = arg;
    process_read_system("", s->snapshot, &s->system);
    s->certificate_at = s->certificate[0] ? process_file_time(s->certificate) : 0;
}

static void on_system_read(void *arg)
{
    ((struct system_job *)arg)->job = NULL;
}

static void start_system_job(struct doctor_collector *l)
{
    static struct job_queue queue = { .name = "doctor" };
    const struct options *o = node_options(l->node);
    struct system_job *s = mem_zalloc(sizeof(*s));
    snprintf(s->snapshot, sizeof(s->snapshot), "%s", o->persist.dbfilename);
    snprintf(s->certificate, sizeof(s->certificate), "%s", o->tls.cert_file ? o->tls.cert_file : "");
    l->system.under_way = s;
    s->job = job_start(node_io(l->node), &queue, read_system, on_system_read, s);
}

static void take_system(struct system_state *l, const struct process_system *s, struct doctor_facts *f)
{
    if (!f->system_known)
        l->first_overflows = s->listen_overflows;
    f->system = *s;
    f->system_known = true;
    f->overflows_lately = s->listen_overflows - l->first_overflows;
    if (l->n == TRACKED_MINUTES)
        memmove(l->cpu, l->cpu + 1, sizeof(l->cpu) - sizeof(l->cpu[0]));
    else
        l->n++;
    l->cpu[l->n - 1].periods = s->cpu_periods;
    l->cpu[l->n - 1].throttled = s->cpu_throttled;
    l->cpu[l->n - 1].us = s->cpu_throttled_us;
    f->periods_lately = s->cpu_periods < 0 ? -1 : s->cpu_periods - l->cpu[0].periods;
    f->throttled_lately = s->cpu_throttled - l->cpu[0].throttled;
    f->throttled_us_lately = s->cpu_throttled_us - l->cpu[0].us;
}

void collect_system(struct doctor_collector *l, struct doctor_facts *f, usec_t now)
{
    enum { EVERY_S = 60 };
    struct system_job *s = l->system.under_way;
    if (s && !s->job) {
        take_system(&l->system, &s->system, f);
        l->system.certificate_at = s->certificate_at;
        mem_free(s);
        l->system.under_way = NULL;
    }
    if (l->system.under_way || now < l->system.next)
        return;
    l->system.next = now + EVERY_S * SECOND;
    start_system_job(l);
}

void collect_done(struct doctor_collector *l)
{
    struct system_job *s = l->system.under_way;
    if (s && s->job)
        job_cancel(s->job, mem_free);
    else
        mem_free(s);
    mem_free(l->cluster.found);
}

/* ---- the history ---- */

static void sum_up(const struct history_image *image, int minutes, struct doctor_span *ret_span)
{
    struct doctor_span s = { .minutes = 0 };
    for (uint64_t back = 1; s.minutes < minutes && back <= image->head.next_minute; back++) {
        const struct history_minute *m = image_minute(image, image->head.next_minute - back);
        if (!m || m->run != image->head.run)
            break;
        for (int i = 0; i < SERIES_N; i++) {
            s.mean[i] += m->mean[i];
            s.max[i] = s.minutes == 0 || m->max[i] > s.max[i] ? m->max[i] : s.max[i];
        }
        s.minutes++;
    }
    for (int i = 0; i < SERIES_N && s.minutes; i++)
        s.mean[i] /= (float)s.minutes;
    *ret_span = s;
}

/* Counts the seconds in the last 10 minutes with an fsync over 1 s, up to TRACKED_FSYNCS. */
static int count_slow_fsyncs(struct data_state *l, bool slow, usec_t now)
{
    enum { SPAN_S = 600 };
    int n = 0;
    if (slow)
        l->slow_fsyncs[l->slow_fsyncs_n++ % TRACKED_FSYNCS] = now;
    for (int i = 0; i < TRACKED_FSYNCS; i++)
        n += l->slow_fsyncs[i] && now - l->slow_fsyncs[i] < SPAN_S * SECOND;
    return n;
}

/* Returns the memory growth over the last `seconds`, or 0 if this run is shorter. */
static double grown(const struct history_image *image, int seconds)
{
    uint64_t next = image->head.next_second;
    const struct history_second *last = next ? image_second(image, next - 1) : NULL;
    const struct history_second *first =
        next > (uint64_t)seconds ? image_second(image, next - 1 - (uint64_t)seconds) : NULL;
    if (!first || !last || first->run != image->head.run || last->run != image->head.run)
        return 0;
    return (double)last->v[SERIES_MEMORY_USED] - (double)first->v[SERIES_MEMORY_USED];
}

double collect_growth(const struct history_image *image)
{
    enum { LONG_S = 60, SHORT_S = 10 };
    const double noise = 256.0 * 1024; /* buffers of clients that come and go */
    double minute = grown(image, LONG_S), lately = grown(image, SHORT_S);
    bool goes_on = minute > noise && lately * LONG_S > 0.1 * minute * SHORT_S;
    return goes_on ? minute / LONG_S : 0;
}

void collect_history(struct doctor_collector *l, struct doctor_facts *f, usec_t now)
{
    const struct history_image *image = history_image(node_history(l->node));
    uint64_t next = image->head.next_second;
    const struct history_second *s = next ? image_second(image, next - 1) : NULL;
    f->rows = s && s->run == image->head.run;
    if (f->rows)
        memcpy(f->last, s->v, sizeof(f->last));
    bool new = f->rows &&next != l->data.next_second;
    l->data.next_second = next;
    f->growth = collect_growth(image);
    f->slow_fsyncs = count_slow_fsyncs(&l->data, new && f->last[SERIES_AOF_FSYNC_MAX] > 1, now);
    if (l->data.next_minute == image->head.next_minute)
        return;
    l->data.next_minute = image->head.next_minute;
    sum_up(image, 10, &f->ten);
    sum_up(image, 60, &f->hour);
}

/* ---- the data ---- */

static void take_oom(void *ctx, struct bytes code, uint64_t count)
{
    if (bytes_is(code, "oom"))
        *(uint64_t *)ctx = count;
}

void collect_data(struct doctor_collector *l, struct doctor_facts *f, usec_t now)
{
    struct node *n = l->node;
    uint64_t oom = 0;
    f->used = mem_used();
    f->counted = memory_counted(n);
    uint64_t limit = node_options(n)->keyspace.maxmemory;
    f->cached = limit && f->counted > limit / 10 * 9 ? ks_cache_bytes(node_keyspace(n)) : 0;
    f->resident = process_rss();
    f->keys = f->rows ? (uint64_t)f->last[SERIES_KEYS] : 0; /* summing all databases here could be slow */
    f->keys_expiring = f->rows ? (uint64_t)f->last[SERIES_KEYS_EXPIRING] : 0;
    stats_each_error(node_stats(n), take_oom, &oom);
    if (oom > l->data.oom)
        l->data.oom_at = now;
    l->data.oom = oom;
    f->oom_lately = l->data.oom_at && now - l->data.oom_at < 60 * SECOND;
    f->saves_fail = info_value(n, info_persistence, "rdb_last_bgsave_status") == 0;
    f->appends_fail = node_gates(n) & GATE_AOF_ERROR;
    f->writes_refused = node_gates(n) & (GATE_MISCONF | GATE_AOF_ERROR);
    struct saving_figures saves;
    saving_figures(node_saving(n), &saves);
    f->snapshot_needs = saves.needed_bytes;
    f->rewrite_needs = aof_needed_bytes(node_aof(n));
    f->aof_on = aof_is_on(node_aof(n));
    f->last_save = (msec_t)info_value(n, info_persistence, "rdb_last_save_time") * 1000;
    f->backup_age_s = (int64_t)info_value(n, info_persistence, "backup_age_seconds");
    f->backup_reported = info_value(n, info_persistence, "backup_newest_time") > 0;
    f->changes = (uint64_t)info_value(n, info_persistence, "rdb_changes_since_last_save");
    f->child = snapshot_running(node_snapshots(n));
    const struct snapshot_figures *last = snapshot_figures(node_snapshots(n));
    f->fork_us = (usec_t)info_value(n, info_stats, "latest_fork_usec");
    f->walks = snapshot_walks(node_snapshots(n)) && (!f->aof_on || node_options(n)->persist.aof_use_rdb_preamble);
    f->cow_bytes = last->cow_save > last->cow_aof ? last->cow_save : last->cow_aof;
}

/* ---- replicas ---- */

static struct tracked_replica *find_replica(struct data_state *l, const char *name)
{
    struct tracked_replica *oldest = l->replicas;
    for (int i = 0; i < TRACKED_REPLICAS; i++) {
        if (strcmp(l->replicas[i].name, name) == 0)
            return &l->replicas[i];
        if (l->replicas[i].seen < oldest->seen)
            oldest = &l->replicas[i];
    }
    memset(oldest, 0, sizeof(*oldest));
    snprintf(oldest->name, sizeof(oldest->name), "%s", name);
    return oldest;
}

/* The event of a full sync gives the reason for which a partial one was refused. */
static bool backlog_was_short(const struct events *events, const struct repl_replica_view *v)
{
    char start[DOCTOR_NAME + 32];
    snprintf(start, sizeof(start), strchr(v->ip, ':') ? "to [%s]:%d started" : "to %s:%d started", v->ip, v->port);
    const struct event *e;
    for (uint64_t n = events->next; n && (e = events_at(events, n - 1)); n--)
        if (e->kind == EVENT_FULL_SYNC && strncmp(e->text, start, strlen(start)) == 0)
            return strstr(e->text, "backlog") != NULL;
    return false;
}

/* Records a full sync if the connection is new and one occurred. Backups (redis-cli --rdb) have no port and are
 * ignored. */
static void note_copy(struct tracked_replica *r, const struct repl_replica_view *v, bool synced,
                      const struct events *events, usec_t now)
{
    if (r->peer != v->peer && synced && v->port != 0) {
        r->copied[2] = r->copied[1];
        r->copied[1] = r->copied[0];
        r->copied[0] = now;
        if (r->is_syncing) /* The replica repeats its old position, which says nothing about the backlog's size. */
            r->cause = SYNC_CAUSE_UNFINISHED;
        else
            r->cause = backlog_was_short(events, v) ? SYNC_CAUSE_BACKLOG : SYNC_CAUSE_OTHER;
        r->is_syncing = true;
    }
    r->peer = v->peer;
    if (v->ack_offset > 0 || v->lag_ms >= 0)
        r->is_syncing = false;
}

/* Compares the lag with its value 10 s ago, and restarts `since` unless it grew. */
static void note_lag(struct tracked_replica *r, double lag, usec_t now)
{
    if (r->mark && now - r->mark < 10 * SECOND && lag > 0)
        return;
    if (lag <= r->lag || !r->since) {
        r->since = now;
        r->lag_at_first = lag;
    }
    r->lag = lag;
    r->mark = now;
}

static void add_gone(struct doctor_facts *f, const char *name, double s, bool connected)
{
    if (f->gone_n == DOCTOR_GONE)
        return;
    struct doctor_gone *g = &f->gone[f->gone_n++];
    doctor_copy_name(g->name, bytes_of_str(name));
    g->s = s;
    g->connected = connected;
}

static void judge_replica(const struct tracked_replica *r, const struct repl_replica_view *v, struct doctor_facts *f,
                          usec_t now)
{
    enum { HOUR_S = 3600, LONG_S = 60, SILENT_MS = 5000 };
    double lag = (double)v->lag_ms / 1000, grows_s = (double)(now - r->since) / 1e6;
    int copies = 0;
    for (int i = 0; i < 3; i++)
        copies += r->copied[i] && now - r->copied[i] < HOUR_S * SECOND;
    if (copies > f->copied.copies) {
        f->copied.copies = copies;
        f->copied.cause = r->cause;
        doctor_copy_name(f->copied.name, bytes_of_str(r->name));
    }
    if (v->state == REPL_REPLICA_ONLINE && v->port && v->ack_age_ms >= SILENT_MS)
        add_gone(f, r->name, (double)v->ack_age_ms / 1000, true);
    if (grows_s < LONG_S || lag <= 1 || lag <= f->slow.lag)
        return;
    doctor_copy_name(f->slow.name, bytes_of_str(r->name));
    f->slow.lag = lag;
    f->slow.gain = (lag - r->lag_at_first) / grows_s;
    f->slow.drain = v->drain;
    f->slow.stream = f->write_rate;
}

/* A new replica replaces the one that has been missing longest, because restarted containers change their addresses. */
static void note_online(struct data_state *l, struct tracked_replica *r, const struct repl_replica_view *v, usec_t now)
{
    struct tracked_replica *replaced = NULL;
    if (v->state != REPL_REPLICA_ONLINE || v->port == 0 || r->missed)
        return;
    for (int i = 0; i < TRACKED_REPLICAS; i++) {
        struct tracked_replica *other = &l->replicas[i];
        if (other->missed && other->seen < now && (!replaced || other->seen < replaced->seen))
            replaced = other;
    }
    if (replaced)
        replaced->missed = false;
    r->missed = true;
}

/* The cluster knows how many replicas this node should have. A replica that was moved with CLUSTER REPLICATE or removed
 * with CLUSTER FORGET is no longer among them. If some are still missing, they are those that left last. */
static bool is_expected(const struct data_state *l, const struct tracked_replica *r, const struct doctor_facts *f)
{
    int before_it = 0;
    for (int i = 0; i < TRACKED_REPLICAS; i++)
        before_it += l->replicas[i].missed && l->replicas[i].seen > r->seen;
    return !f->cluster || before_it < f->cluster_replicas;
}

/* Reports the replicas that left in the last hour. A replica reports none, because they now follow another master. */
static void find_gone_replicas(struct data_state *l, bool replica, struct doctor_facts *f, usec_t now)
{
    enum { HOUR_S = 3600 };
    for (int i = 0; i < TRACKED_REPLICAS; i++) {
        struct tracked_replica *r = &l->replicas[i];
        r->connected = r->seen == now;
        r->missed = r->missed && !replica && now - r->seen < HOUR_S * SECOND;
        if (r->missed && !r->connected && is_expected(l, r, f))
            add_gone(f, r->name, (double)(now - r->seen) / 1e6 + r->silent_s, false);
    }
}

/* Measures the replication stream in bytes/s over one to two minutes. */
static void measure_stream(struct data_state *l, const struct repl_view *v, struct doctor_facts *f, usec_t now,
                           usec_t real)
{
    enum { SPAN_S = 60 };
    bool begins = !l->last.at || v->offset < l->last.offset || memcmp(l->replid, v->replid, sizeof(l->replid)) != 0;
    memcpy(l->replid, v->replid, sizeof(l->replid));
    if (begins || now - l->last.at >= SPAN_S * SECOND) {
        l->before = l->last;
        l->last.at = now;
        l->last.real = real;
        l->last.offset = v->offset;
    }
    if (begins)
        l->before = l->last;
    double s = (double)(real - l->before.real) / 1e6;
    f->write_rate = s > 0 ? (double)(v->offset - l->before.offset) / s : 0;
    f->backlog_window =
        now - l->before.at < SPAN_S * SECOND ? -1 : (double)v->backlog_size / (f->write_rate > 1 ? f->write_rate : 1);
}

/* Records the master if this replica has no link to it and no sync is in progress. */
static void find_lost_master(const struct repl_view *v, struct doctor_facts *f)
{
    const char *why = v->guard_text ? v->guard_text : v->halt_text ? v->halt_text : v->link_failure;
    f->lost.name[0] = '\0';
    if (!v->replica || v->link == REPL_LINK_CONNECTED || v->sync_in_progress || !why)
        return;
    snprintf(f->lost.name, sizeof(f->lost.name), "%.60s:%d", v->master_host, v->master_port);
    snprintf(f->lost.why, sizeof(f->lost.why), "%s", why);
}

void collect_replicas(struct doctor_collector *l, struct doctor_facts *f, usec_t now)
{
    const struct replication *rep = node_replication(l->node);
    struct repl_view v;
    repl_view(replication_machine(rep), replication_now(rep), &v);
    measure_stream(&l->data, &v, f, now, io_now_monotonic(node_io(l->node)));
    find_lost_master(&v, f);
    f->good_replicas = repl_good_replicas(replication_machine(rep), replication_now(rep));
    f->replicas = v.replicas;
    f->data_age = v.staleness_ms < 0 ? -1 : (double)v.staleness_ms / 1000;
    memset(&f->slow, 0, sizeof(f->slow));
    memset(&f->copied, 0, sizeof(f->copied));
    f->gone_n = 0;
    bool synced = v.sync_full > l->data.full_syncs;
    l->data.full_syncs = v.sync_full;
    int connected = 0;
    for (int i = 0; i < v.replicas && i < TRACKED_REPLICAS; i++) {
        struct repl_replica_view r;
        char name[DOCTOR_NAME];
        repl_replica_at(replication_machine(rep), i, replication_now(rep), &r);
        snprintf(name, sizeof(name), "%s:%d", r.ip, r.port);
        struct tracked_replica *past = find_replica(&l->data, name);
        past->seen = now;
        past->silent_s = r.ack_age_ms > 0 ? (double)r.ack_age_ms / 1000 : 0;
        note_online(&l->data, past, &r, now);
        note_copy(past, &r, synced || r.state != REPL_REPLICA_ONLINE, node_events(l->node), now);
        note_lag(past, r.lag_ms > 0 ? (double)r.lag_ms / 1000 : 0, now);
        judge_replica(past, &r, f, now);
        connected += r.port != 0;
    }
    if (f->cluster && connected - f->gone_n >= f->cluster_replicas)
        f->gone_n = 0; /* The silent replicas were forgotten, and their connections have yet to time out. */
    find_gone_replicas(&l->data, v.replica, f, now);
}

/* ---- strong mode ---- */

static void classify_replica(const struct repl_replica_view *r, struct doctor_facts *f)
{
    if (r->port == 0 || r->rdb_only || r->member == REPL_MEMBER_FULL) /* Backup tools announce no port. */
        return;
    char *name = r->strong ? f->strong.not_member : r->ouro ? f->strong.not_strong : f->strong.foreign;
    if (r->too_slow)
        name = f->strong.too_slow;
    snprintf(name, DOCTOR_NAME, "%.60s:%d", r->ip, r->port);
}

void collect_strong(struct doctor_collector *l, struct doctor_facts *f, usec_t now)
{
    const struct replication *rep = node_replication(l->node);
    const struct repl *machine = replication_machine(rep);
    const char *refusal = repl_strong_refusal(machine);
    struct repl_view v;
    (void)now;
    repl_view(machine, replication_now(rep), &v);
    memset(&f->strong, 0, sizeof(f->strong));
    repl_strong_view(machine, replication_now(rep), &f->strong.view);
    f->strong.view.reason = NULL;
    snprintf(f->strong.refusal, sizeof(f->strong.refusal), "%s", refusal ? refusal : "");
    f->strong.resumed_ms_ago = (io_now_wall(node_io(l->node)) / 1000) - f->strong.view.resumed.at;
    f->strong.linked = v.replica && v.link == REPL_LINK_CONNECTED;
    f->strong.monitored = pubsub_subscribers(node_pubsub(l->node), PUBSUB_CHANNEL, BYTES("__sentinel__:hello")) > 0;
    for (int i = 0; f->strong.view.state != STRONG_OFF && !v.replica && i < v.replicas && i < TRACKED_REPLICAS; i++) {
        struct repl_replica_view r;
        repl_replica_at(machine, i, replication_now(rep), &r);
        classify_replica(&r, f);
    }
}
