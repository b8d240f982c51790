/* The driver of atomic slot migration (see migrations.h).
 *
 * Actions never cause another step of the machine directly. What goes wrong while one is performed is recorded in the
 * link and reported at the end of the event loop iteration. */
#include "server/drivers/migration/migrations_inner.h"

#include <stdarg.h>
#include <stdio.h>

#include "common/memory/alloc.h"
#include "common/num.h"
#include "server/base/events.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/guard.h"
#include "server/clients/wait.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/cluster/cluster_repl.h"
#include "server/drivers/migration/moves.h"
#include "server/drivers/replication/replication.h"
#include "server/drivers/peer/peer_link.h"
#include "server/persist/aof_read.h"
#include "server/request/dispatch.h"
#include "server/request/propagate.h"
#include "server/request/upcalls.h"
#include "server/snapshot/snapshot.h"

/* A MIGRATION_SYNC that has not been answered. */
struct slot_sync {
    migration_id job;
    uint64_t ticket;
    int64_t offset; /* -1 until the replicas have been asked */
    int64_t reached; /* the highest value of sum_of_acks so far */
};

#define EACH_LINK(jobs, at) LIST_EACH_SAFE(&(jobs)->links, at)
#define LINK_AT(at)         LIST_ITEM(at, struct slot_link, in_jobs)

struct slot_jobs *slot_jobs_of(struct node *node)
{
    return node->slot_jobs;
}

static bool give(struct slot_jobs *j, struct migration_event e, struct buf *ret_reply)
{
    return cluster_driver_migration(node_cluster(j->node), &e, ret_reply);
}

/* ---- links ---- */

void slot_link_init(struct slot_link *l, struct slot_jobs *j, migration_id id)
{
    struct migration_view v;
    bool found = migration_find(j->machine, id, &v);
    ASSERT(found);
    l->jobs = j;
    l->id = j->begun = id;
    l->exports = v.exports;
    l->failure = BUF_INIT(BUF_UNLIMITED);
    for (size_t i = 0; i < v.n_ranges; i++)
        for (int slot = v.ranges[i].first; slot <= v.ranges[i].last; slot++)
            l->slots[slot / 8] |= (uint8_t)(1U << slot % 8);
    list_push_back(&j->links, &l->in_jobs);
}

void slot_link_done(struct slot_link *l)
{
    list_remove(&l->in_jobs);
    buf_done(&l->failure);
}

static struct slot_link *link_of(struct slot_jobs *j, migration_id id)
{
    EACH_LINK(j, at)
    {
        if (LINK_AT(at)->id == id && !LINK_AT(at)->closed)
            return LINK_AT(at);
    }
    return NULL;
}

void slot_link_lost(struct slot_link *l)
{
    l->failed = l->jobs->wants_turn = true;
    io_wake(node_io(l->jobs->node));
}

void slot_link_fail(struct slot_link *l, const char *format, ...)
{
    char text[512];
    va_list args;
    if (l->failed)
        return;
    va_start(args, format);
    (void)vsnprintf(text, sizeof(text), format, args);
    va_end(args);
    (void)buf_append_str(&l->failure, text);
    slot_link_lost(l);
}

static void report_failure(struct slot_link *l)
{
    if (!l->failed || l->reported || l->closed)
        return;
    l->reported = true;
    (void)give(l->jobs, (struct migration_event){ MIGRATION_FAILED, l->id, .text = buf_bytes(&l->failure) }, NULL);
}

void slot_link_report(struct slot_link *l, struct migration_event e)
{
    report_failure(l);
    e.job = l->id;
    if (!l->closed)
        (void)give(l->jobs, e, NULL);
}

struct slot_job_progress slot_jobs_progress_of(struct node *node, migration_id id)
{
    struct slot_jobs *j = slot_jobs_of(node);
    struct slot_link *l = link_of(j, id);
    if (!l)
        return j->past[id % SLOT_JOBS_PAST].id == id ? j->past[id % SLOT_JOBS_PAST].progress
                                                     : (struct slot_job_progress){ 0 };
    (l->exports ? slot_export_progress : slot_import_progress)(l);
    return l->progress;
}

/* ---- held and hidden slots ---- */

void slot_jobs_hide(struct slot_jobs *j)
{
    if (dispatch_is_busy(node_dispatch(j->node)))
        return; /* The script would see keys appear or disappear. slot_jobs_after_script catches up. */
    uint8_t hidden[SLOT_MAP_BYTES];
    const uint8_t *imported = migration_hidden(j->machine);
    for (size_t i = 0; i < sizeof(hidden); i++)
        hidden[i] = imported[i] | j->trim.slots[i];
    ks_hide_slots(node_keyspace(j->node), hidden);
}

bool slot_jobs_conceals(struct node *node, unsigned slot)
{
    const struct slot_jobs *j = slot_jobs_of(node);
    return cluster_serves(j->trim.slots, slot) ||
           (cluster_importing_from(j->machine, slot) && cluster_serves(migration_hidden(j->machine), slot));
}

static enum guard_holds holds_of(const struct migration_view *v)
{
    switch (v->state) {
    case MIGRATION_STATE_PAUSED:
    case MIGRATION_STATE_GRANTED:
    case MIGRATION_STATE_REQUESTED:
    case MIGRATION_STATE_COMMITTING:
    case MIGRATION_STATE_CLAIMING:
        return v->overdue ? GUARD_HOLDS_FLUSH : GUARD_HOLDS_SCRIPTS;
    default:
        return GUARD_HOLDS_SLOTS;
    }
}

bool slot_import_holds_writes(struct node *node)
{
    struct slot_jobs *j = slot_jobs_of(node);
    EACH_LINK(j, at)
    {
        if (LINK_AT(at)->exports || LINK_AT(at)->closed)
            continue;
        slot_import_check_memory(LINK_AT(at)); /* The previous write of a pipeline may have reached the limit. */
        if (LINK_AT(at)->lacks_memory)
            return true;
    }
    return false;
}

/* Waiting requests are released after every change, and those that must still wait are held again. */
static void update_holds(struct slot_jobs *j)
{
    struct dispatch *dispatch = node_dispatch(j->node);
    enum guard_holds holds = j->classic.holds_until ? GUARD_HOLDS_SLOTS : GUARD_HOLDS_NOTHING;
    for (size_t i = 0, left = migration_running(j->machine); left && i < migration_count(j->machine); i++) {
        struct migration_view v;
        migration_at(j->machine, i, &v);
        left -= !v.ended;
        if (!v.ended && holds_of(&v) > holds)
            holds = holds_of(&v);
    }
    if (holds == guard_holds(dispatch_guard(dispatch)) && !j->holds_changed)
        return;
    j->holds_changed = false;
    j->wants_turn = true;
    guard_set_holds(dispatch_guard(dispatch), holds);
    dispatch_guard_released(dispatch);
    slot_jobs_hide(j);
    slot_events_release(j);
}

void slot_jobs_after_step(struct slot_jobs *j)
{
    slot_durability_after_step(j);
    update_holds(j);
    if (j->trim.slots_n)
        slot_trim_reclaimed(j);
}

/* ---- replicas ---- */

static struct slot_sync *syncs_of(struct slot_jobs *j, size_t *ret_n)
{
    *ret_n = j->syncs.n / sizeof(struct slot_sync);
    return (struct slot_sync *)(void *)j->syncs.p;
}

/* A suspended script keeps what is propagated after it from the replicas. */
static void ask_replicas(struct slot_jobs *j, struct slot_sync *s)
{
    if (s->offset < 0 && !dispatch_is_busy(node_dispatch(j->node)))
        s->offset = replication_request_acks(node_replication(j->node));
}

static void begin_sync(struct slot_jobs *j, const struct migration_action *a)
{
    struct slot_sync s = { a->job, a->ticket, -1, 0 };
    ask_replicas(j, &s);
    (void)buf_append(&j->syncs, bytes_of(&s, sizeof(s)));
    j->wants_turn = true;
}

static bool shard_has(struct slot_jobs *j, int64_t offset)
{
    const struct replication *rep = node_replication(j->node);
    return !(node_gates(j->node) & GATE_AOF_ERROR) &&
           cluster_repl_shard_has(j->machine, replication_machine(rep), offset, replication_now(rep));
}

static int64_t sum_of_acks(struct slot_jobs *j, int64_t offset)
{
    const struct replication *rep = node_replication(j->node);
    struct repl_view all;
    int64_t sum = 0;
    repl_view(replication_machine(rep), replication_now(rep), &all);
    for (int i = 0; i < all.replicas; i++) {
        struct repl_replica_view v;
        repl_replica_at(replication_machine(rep), i, replication_now(rep), &v);
        sum += v.ack_offset < offset ? v.ack_offset : offset;
    }
    return sum;
}

static void keep_waiting(struct slot_jobs *j, struct slot_sync s)
{
    int64_t sum = sum_of_acks(j, s.offset);
    bool advances = sum > s.reached;
    s.reached = advances ? sum : s.reached;
    (void)buf_append(&j->syncs, bytes_of(&s, sizeof(s)));
    if (advances)
        (void)give(j, (struct migration_event){ .kind = MIGRATION_SYNCING, .job = s.job }, NULL);
}

/* Syncs that begin in here wait for the next iteration, which writes the append-only file again. */
static void answer_syncs(struct slot_jobs *j)
{
    size_t n;
    (void)syncs_of(j, &n);
    for (size_t left = n; left; left--) {
        struct slot_sync s = syncs_of(j, &n)[0];
        struct migration_view v;
        buf_consume(&j->syncs, sizeof(s));
        if (!migration_find(j->machine, s.job, &v) || v.ended)
            continue;
        bool asked = s.offset >= 0;
        ask_replicas(j, &s);
        j->wants_turn |= !asked;
        if (asked && shard_has(j, s.offset))
            (void)give(j, (struct migration_event){ MIGRATION_SYNCED, s.job, .ticket = s.ticket }, NULL);
        else
            keep_waiting(j, s);
    }
}

static void watch_replicas(struct slot_jobs *j)
{
    int before = j->replicas_online;
    j->replicas_online = moves_replicas_online(j->node);
    if (j->replicas_online > before)
        (void)give(j, (struct migration_event){ .kind = MIGRATION_REPLICA_ONLINE }, NULL);
}

/* ---- actions ---- */

/* `ouro-slots restore --until` matches the marks of the two shards, whose clocks may differ. A PING reaches the files
 * of the replicas, which an annotation would not, and other servers ignore it. */
void slot_jobs_mark(struct slot_jobs *j, migration_id id, const char *mark)
{
    struct migration_view v;
    if (!migration_find(j->machine, id, &v) || replication_is_replica(node_replication(j->node)))
        return;
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    (void)buf_printf(&text, "%s%s", mark, v.name);
    for (size_t i = 0; i < v.n_ranges; i++)
        (void)buf_printf(&text, "%c%d-%d", i ? ',' : ':', v.ranges[i].first, v.ranges[i].last);
    propagate_command(node_propagate(j->node), 0, 2, (struct bytes[]){ BYTES("PING"), buf_bytes(&text) });
    buf_done(&text);
}

static bool has_keys(struct slot_jobs *j, const struct migration_view *v)
{
    for (size_t i = 0; i < v->n_ranges; i++)
        for (int slot = v->ranges[i].first; slot <= v->ranges[i].last; slot++)
            if (ks_slot_size(node_keyspace(j->node), (unsigned)slot))
                return true;
    return false;
}

static void end_job(struct slot_jobs *j, migration_id id)
{
    struct migration_view v;
    slot_classic_ended(j, id);
    if (!migration_find(j->machine, id, &v) || !v.source)
        return;
    if (v.exports && v.state == MIGRATION_STATE_SUCCESS && has_keys(j, &v))
        slot_jobs_mark(j, id, AOF_MOVE_SENT);
    if (v.classic)
        return;
    events_note(node_events(j->node), EVENT_SLOT_MOVE, "%s of %u slots %s %.8s: %s", v.exports ? "export" : "import",
                v.n_slots, v.exports ? "to" : "from", v.exports ? v.target : v.source, migration_state_name(v.state));
}

static void close_link(struct slot_link *l)
{
    struct slot_jobs *j = l->jobs;
    j->past[l->id % SLOT_JOBS_PAST].progress = slot_jobs_progress_of(j->node, l->id);
    j->past[l->id % SLOT_JOBS_PAST].progress.unsent = 0;
    j->past[l->id % SLOT_JOBS_PAST].id = l->id;
    j->holds_changed |= l->lacks_memory;
    l->closed = true;
}

void slot_jobs_perform(struct slot_jobs *j, const struct migration_action *a)
{
    struct slot_link *l = link_of(j, a->job);
    j->wants_turn = true;
    switch (a->kind) {
    case MIGRATION_CONNECT:
        slot_export_begin(j, a);
        break;
    case MIGRATION_ACCEPT:
        slot_import_begin(j, a);
        break;
    case MIGRATION_REPLICATE:
        (void)moves_replicate(j->node, (int)a->argc, a->argv);
        break;
    case MIGRATION_SYNC:
        begin_sync(j, a);
        break;
    case MIGRATION_PERSIST:
    case MIGRATION_SAVE_SLOT:
        slot_durability_perform(j, l, a);
        break;
    case MIGRATION_OPENED:
        moves_revoke(&j->moves, a->slot);
        break;
    case MIGRATION_HOLDS:
        j->holds_changed = true;
        break;
    case MIGRATION_ENDED:
        end_job(j, a->job);
        break;
    case MIGRATION_SEND:
    case MIGRATION_COPY:
    case MIGRATION_DRAIN:
    case MIGRATION_CLOSE:
        if (l && a->kind == MIGRATION_CLOSE)
            close_link(l);
        if (l)
            (l->exports ? slot_export_perform : slot_import_perform)(l, a);
        break;
    }
}

/* ---- the event loop ---- */

usec_t slot_jobs_turn(struct slot_jobs *j)
{
    slot_finish_turn(j);
    usec_t next = slot_durability_turn(j), release = slot_classic_turn(j);
    next = release < next ? release : next;
    if (!j->wants_turn && list_empty(&j->links) && !j->trim.slots_n && !migration_running(j->machine))
        return next;
    j->wants_turn = false;
    EACH_LINK(j, at)
    {
        report_failure(LINK_AT(at));
    }
    watch_replicas(j);
    answer_syncs(j);
    slot_exports_listen(j);
    EACH_LINK(j, at)
    {
        usec_t due = (LINK_AT(at)->exports ? slot_export_turn : slot_import_turn)(LINK_AT(at));
        next = due < next ? due : next;
    }
    EACH_LINK(j, at)
    {
        if (LINK_AT(at)->exports)
            slot_export_flush(LINK_AT(at));
    }
    usec_t trim = slot_trim_turn(j);
    return trim < next ? trim : next;
}

bool slot_jobs_want_turn(const struct slot_jobs *j)
{
    return j->wants_turn;
}

void slot_jobs_flushed(struct node *node)
{
    struct slot_jobs *j = slot_jobs_of(node);
    if (!j)
        return;
    EACH_LINK(j, at)
    {
        slot_link_fail(LINK_AT(at), "Data was flushed");
    }
}

bool slot_jobs_defer_eviction(struct node *node)
{
    struct slot_jobs *j = slot_jobs_of(node);
    if (!j)
        return false;
    bool imports = false;
    EACH_LINK(j, at)
    {
        if (!LINK_AT(at)->exports && !LINK_AT(at)->closed) {
            slot_import_check_memory(LINK_AT(at));
            imports |= slot_import_forbids_eviction(LINK_AT(at));
        }
    }
    return imports || j->trim.slots_n > 0;
}

struct slot_jobs_figures slot_jobs_figures(struct node *node)
{
    struct slot_jobs *j = slot_jobs_of(node);
    if (!j)
        return (struct slot_jobs_figures){ 0 };
    struct slot_jobs_figures f = { .imported = j->imported, .exported = j->exported };
    EACH_LINK(j, at)
    {
        struct slot_link *l = LINK_AT(at);
        f.export_memory += l->exports ? l->progress.unsent : 0;
        f.import_memory += l->exports ? 0 : slot_import_memory(l);
        f.forked |= l->exports && slot_export_is_forked(l);
    }
    return f;
}

/* ---- requests ---- */

static void reply_to(struct call *c, struct migration_event e)
{
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    bool ok = give(slot_jobs_of(c->node), e, &text);
    c->w = client_writer(c->client);
    if (!ok)
        resp_error(c->w, buf_bytes(&text));
    else if (text.n)
        resp_simple(c->w, buf_bytes(&text));
    buf_done(&text);
}

void slot_jobs_migrate(struct call *c, const struct bytes *argv, size_t argc, const struct slot_job_options *options,
                       size_t n_options)
{
    struct slot_jobs *j = slot_jobs_of(c->node);
    j->options = options;
    j->options_n = n_options;
    reply_to(c, (struct migration_event){ MIGRATION_START, .argv = argv, .argc = argc });
    j->options_n = 0;
}

void slot_jobs_cancel_all(struct call *c)
{
    reply_to(c, (struct migration_event){ .kind = MIGRATION_CANCEL });
}

static void from_master(struct node *node, const struct bytes *argv, size_t argc)
{
    (void)give(slot_jobs_of(node), (struct migration_event){ MIGRATION_FROM_MASTER, .argv = argv, .argc = argc }, NULL);
}

/* `argv` has five free elements and then the name and the ranges. A snapshot does not name the source, which is the
 * present owner of the slots. */
static void resume_import(struct node *node, struct bytes *argv, size_t argc)
{
    const struct cluster *machine = slot_jobs_of(node)->machine;
    struct cluster_node_view source;
    int64_t slot;
    if (argc < 8 || !num_parse_i64(argv[6], &slot) || slot < 0 || slot >= CLUSTER_SLOTS ||
        !cluster_owner(machine, (unsigned)slot))
        return;
    cluster_view(machine, cluster_owner(machine, (unsigned)slot), &source);
    const struct bytes head[] = { BYTES("ESTABLISH"), BYTES("SOURCE"), bytes_of(source.name, CLUSTER_NAME),
                                  BYTES("NAME"),      argv[5],         BYTES("SLOTSRANGE") };
    memcpy(argv, head, sizeof(head));
    from_master(node, argv, argc);
}

void slot_jobs_loaded(struct node *node, const char *imports)
{
    slot_durability_synced(slot_jobs_of(node));
    struct bytes *argv = mem_alloc((strlen(imports) + 6) * sizeof(*argv));
    for (size_t argc = 5; *imports;) {
        size_t n = strcspn(imports, " \n");
        argv[argc++] = bytes_of(imports, n);
        if (imports[n] != ' ') {
            resume_import(node, argv, argc);
            argc = 5;
        }
        imports += n + (imports[n] != '\0');
    }
    mem_free(argv);
}

static void request_import(struct call *c)
{
    moves_prepare_import(c->node);
    struct slot_jobs *j = slot_jobs_of(c->node);
    uint8_t with_keys[SLOT_MAP_BYTES] = { 0 };
    for (unsigned slot = cluster_next_move(j->machine, 0); slot < CLUSTER_SLOTS;
         slot = cluster_next_move(j->machine, slot + 1))
        with_keys[slot / 8] |= (uint8_t)((ks_slot_size(c->ks, slot) > 0) << slot % 8);
    j->requester = c->client;
    reply_to(c, (struct migration_event){ MIGRATION_REQUEST, .argv = c->argv + 2, .argc = (size_t)c->argc - 2,
                                          .slots_with_keys = with_keys });
    if (!j->requester) /* slot_import_begin took it, and the reply has been written */
        c->client->kind = &slot_import_kind;
    j->requester = NULL;
}

void slot_jobs_syncslots(struct call *c)
{
    if (client_is_import(c->client))
        slot_import_message(c);
    else if (client_is_master(c->client))
        from_master(c->node, c->argv + 2, (size_t)c->argc - 2);
    else if (call_may_block(c) && !c->client->kind->is_link)
        request_import(c);
    else if (!(c->flags & CALL_FROM_MASTER)) /* the append-only files of Valkey contain it */
        reply_error(c, "ERR CLUSTER SYNCSLOTS is not allowed in a transaction or script");
}

bool slot_jobs_start(struct node *node, const struct slot_job_request *q, char ret_name[static CLUSTER_NAME + 1],
                     struct buf *ret_error)
{
    struct slot_jobs *j = slot_jobs_of(node);
    struct arena arena;
    arena_init(&arena);
    struct bytes *argv = arena_array(&arena, 2 * q->n_ranges + 3, sizeof(*argv));
    size_t argc = 0;
    argv[argc++] = BYTES("SLOTSRANGE");
    for (size_t i = 0; i < q->n_ranges; i++) {
        argv[argc++] = arena_printf(&arena, "%d", q->ranges[i].first);
        argv[argc++] = arena_printf(&arena, "%d", q->ranges[i].last);
    }
    argv[argc++] = BYTES("NODE");
    argv[argc++] = q->target;
    j->options = &(struct slot_job_options){ .max_rate = q->max_rate };
    j->options_n = 1;
    size_t before = ret_error->n;
    struct migration_view v;
    bool ok = give(j, (struct migration_event){ MIGRATION_START, .argv = argv, .argc = argc }, ret_error) &&
              migration_find(j->machine, j->begun, &v);
    j->options = NULL;
    j->options_n = 0;
    arena_done(&arena);
    if (ok) {
        ret_error->n = before;
        (void)snprintf(ret_name, CLUSTER_NAME + 1, "%s", v.name);
    }
    return ok;
}

/* Returns 0 if there is no such job. */
static migration_id id_of(const struct slot_jobs *j, const char *name)
{
    for (size_t i = 0; i < migration_count(j->machine); i++) {
        struct migration_view v;
        migration_at(j->machine, i, &v);
        if (strcmp(v.name, name) == 0)
            return v.id;
    }
    return 0;
}

bool slot_jobs_cancel(struct node *node, const char *name)
{
    struct slot_jobs *j = slot_jobs_of(node);
    migration_id id = id_of(j, name);
    return id && give(j, (struct migration_event){ .kind = MIGRATION_CANCEL, .job = id }, NULL);
}

void slot_jobs_set_rate(struct node *node, const char *name, uint64_t max_rate)
{
    struct slot_jobs *j = slot_jobs_of(node);
    struct slot_link *l = link_of(j, id_of(j, name));
    if (l)
        l->progress.max_rate = max_rate;
}

/* ---- life ---- */

struct slot_jobs *slot_jobs_new(struct node *node, const struct cluster *machine)
{
    struct slot_jobs *j = mem_zalloc(sizeof(*j));
    j->node = j->pace.node = node;
    j->machine = machine;
    j->sink = -1;
    j->syncs = j->events = BUF_INIT(BUF_UNLIMITED);
    list_init(&j->links);
    list_init(&j->classic.waiting);
    moves_init(&j->moves);
    slot_durability_init(j);
    slot_jobs_observe(j);
    return j;
}

void slot_jobs_free(struct slot_jobs *j)
{
    if (!j)
        return;
    EACH_LINK(j, at)
    {
        (LINK_AT(at)->exports ? slot_export_free : slot_import_free)(LINK_AT(at));
    }
    if (j->sink >= 0)
        propagate_detach(node_propagate(j->node), j->sink);
    wait_end_queue(&j->classic.waiting);
    peer_link_free(j->finish.link);
    moves_done(&j->moves);
    slot_durability_done(j);
    buf_done(&j->syncs);
    buf_done(&j->events);
    mem_free(j);
}
