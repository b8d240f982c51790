/* See scheduler.h. */
#include "server/gateway/program/scheduler.h"

#include "cluster/cluster.h"
#include "cluster/gateway/tx_sets.h"
#include "common/memory/alloc.h"
#include "common/memory/release.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/blocked.h"
#include "server/drivers/cluster/cluster.h"
#include "server/gateway/classes/classes.h"
#include "server/gateway/cross_shard_stats.h"
#include "server/gateway/program/interpreter.h"
#include "server/gateway/program/postponed.h"
#include "server/gateway/session.h"
#include "server/gateway/tx/driver.h"
#include "server/request/dispatch.h"
#include "server/request/gates.h"
#include "server/request/upcalls.h"
#include "server/script/flags.h"

enum {
    MERGED_TASKS_MAX = 128,
    MERGED_BYTES_MAX = 1 << 20,
    MERGE_PATIENCE_MS = 250,  /* After this, tasks run separately, because another one may need a shard that is down. */
    BATCH_PATIENCE_MS = 1000, /* The same for a pipeline, which then pays a round trip for most of its requests. */
    READ_ATTEMPTS = 2,
    READINGS_MAX = 4096, /* Each has a fiber, and the kernel limits the number of mappings. */
    STACK_RETRY_US = 10000,
    TURN_RETRY_US = 1000,      /* for a task that has met a woken client */
    TURN_PATIENCE_US = 250000, /* Stuck clients pass their turns on to each other. */
};

#define NOT_LOCKED     BYTES("-CLUSTERDOWN The slots of this request could not be locked within gateway-timeout\r\n")
#define NO_STACK       BYTES("-OOM The node has no address space left for another script across shards\r\n")
#define WATCH_FAILED   BYTES("*-1\r\n")
#define SLOT_HAS_TURN  BYTES("+TURN\r\n")
#define SCRIPT_IS_OPEN BYTES("+OPEN\r\n")

static struct task *first_task(const struct list *tasks)
{
    return LIST_ITEM(list_first(tasks), struct task, in_queue);
}

static bool is_merged(const struct run *r)
{
    return list_first(&r->tasks) != list_last(&r->tasks);
}

void scheduler_submit(struct programs *p, struct task *task)
{
    list_push_back(&p->submitted, &task->in_queue);
}

static void submit_again(struct programs *p, struct list *tasks, unsigned more_flags)
{
    for (struct task *task; (task = task_pop(tasks));) {
        task->flags |= more_flags;
        scheduler_submit(p, task);
    }
}

/* ---- syncs ---- */

/* What keeps a task atomic through a power failure. Only tasks of one kind are merged, so that none waits for the syncs
 * of another, or depends on a shard that it does not use. */
enum atomicity {
    ATOMIC_IN_ONE_FILE,
    ATOMIC_IN_EACH_STEP, /* a read, or a pipeline none of whose writes spans shards */
    ATOMIC_WITH_SYNCS,
    ATOMICITIES,
};

static bool needs_only_atomic_steps(const struct task *task)
{
    return task->flags & TASK_BATCH ? !task->has_spanning_write : !(task->flags & (TASK_WRITES | TASK_MAY_WRITE));
}

static bool is_own_slot(struct node *node, unsigned slot)
{
    const struct cluster *machine = cluster_driver_machine(node_cluster(node));
    return cluster_owner(machine, slot) == cluster_myself(machine);
}

static enum atomicity atomicity_of(const struct task *task)
{
    bool is_local = true;
    for (size_t i = 0; is_local && i < slot_list_size(&task->slots); i++)
        is_local = is_own_slot(task->programs->node, slot_list_items(&task->slots)[i]);
    if (is_local)
        return ATOMIC_IN_ONE_FILE;
    return needs_only_atomic_steps(task) ? ATOMIC_IN_EACH_STEP : ATOMIC_WITH_SYNCS;
}

static bool is_unsynced(const struct run *r)
{
    bool is_unsynced = true;
    LIST_EACH(&r->tasks, at)
        is_unsynced &= needs_only_atomic_steps(LIST_ITEM(at, struct task, in_queue));
    return is_unsynced;
}

/* A script without declared keys starts on any master. It would need syncs there even if all of its keys are on one
 * other shard, so it starts again on the owner of its first key, but only once. */
void scheduler_note_first_key(struct run *r, unsigned slot)
{
    const struct task *task = list_empty(&r->tasks) ? NULL : first_task(&r->tasks);
    if (r->outcome != RUN_OK || !task || !task->session || task->first_key.p || task->check.n || r->has_written ||
        (task->flags & TASK_ALL_SLOTS) || gateway_session_is_asking(task->session) || is_unsynced(r) ||
        is_own_slot(r->node, slot) || !tx_syncs(tx_driver_machine(r->node)))
        return;
    r->first_slot = slot;
    run_fail(r, RUN_ELSEWHERE);
}

/* ---- starting ---- */

static void add_task(struct run *r, struct task *task)
{
    if (list_empty(&r->tasks)) {
        if (!r->version)
            r->version = PROGRAM_VERSION;
        encode_number(&r->program, r->version);
    }
    list_push_back(&r->tasks, &task->in_queue);
    task->run = r;
    task->size = task->text.n;
    encode_number(&r->program, task->flags & TASK_STORED);
    encode_string(&r->program, buf_bytes(&task->text));
    (void)buf_append(&r->slots, buf_bytes(&task->slots));
}

/* The first slot of a transaction names its coordinator. A request without local keys takes any slot of this node. */
static uint16_t find_coordinator_slot(const struct run *r)
{
    for (size_t i = 0; i < slot_list_size(&r->slots); i++)
        if (is_own_slot(r->node, slot_list_items(&r->slots)[i]))
            return slot_list_items(&r->slots)[i];
    uint16_t owned = 0;
    for (uint16_t slot = 0; slot < KEY_SLOTS; slot++) {
        if (cluster_serves(node_served(r->node), slot))
            return slot;
        if (is_own_slot(r->node, slot))
            owned = slot;
    }
    return owned;
}

/* The error must reach the gateway before its own timeout, which would disconnect the client. */
static msec_t time_left(const struct task *task)
{
    struct node *node = task->programs->node;
    return node_options(node)->gateway.timeout_ms * 3 / 4 - (io_now_monotonic(node_io(node)) - task->arrived) / 1000;
}

static struct tx_request make_request(struct run *r, unsigned flags)
{
    uint16_t coordinator = find_coordinator_slot(r);
    (void)buf_insert(&r->slots, 0, bytes_of(&coordinator, sizeof(coordinator)));
    msec_t left = time_left(first_task(&r->tasks));
    if ((flags & TASK_BATCH) && left > BATCH_PATIENCE_MS)
        left = BATCH_PATIENCE_MS;
    return (struct tx_request){
        .program = buf_bytes(&r->program),
        .slots = slot_list_items(&r->slots),
        .slots_n = slot_list_size(&r->slots),
        .flags = (flags & TASK_ALL_SLOTS ? TX_ALL_SLOTS : 0) | (flags & TASK_SCRIPT ? TX_SCRIPT : 0) |
                 (flags & TASK_OPEN ? TX_OPEN : 0) | (flags & (TASK_WRITES | TASK_MAY_WRITE) ? 0 : TX_READ_ONLY) |
                 ((flags & TASK_SCRIPT) && r->version >= 2 ? TX_LOANS : 0),
        .timeout_ms = is_merged(r) || left < MERGE_PATIENCE_MS ? MERGE_PATIENCE_MS : left,
        .owner = r,
        .is_first_idle = true,
    };
}

static bool adds_slot_0(const struct tx_request *request)
{
    bool adds = (request->flags & (TX_OPEN | TX_ALL_SLOTS)) == TX_OPEN;
    for (size_t i = 0; adds && i < request->slots_n; i++)
        adds = request->slots[i] != 0;
    return adds;
}

/* Returns nothing if any task needs whole slots. */
static struct buf collect_keys(const struct run *r)
{
    struct buf all = BUF_INIT(BUF_UNLIMITED);
    LIST_EACH(&r->tasks, at) {
        const uint64_t *keys;
        size_t n = task_keys(LIST_ITEM(at, struct task, in_queue), &keys);
        if (n == 0 || r->version < 2) {
            buf_done(&all);
            break;
        }
        (void)buf_append(&all, bytes_of(keys, n * sizeof(*keys)));
    }
    return all;
}

/* Clients that are woken later do not delay the task, which would otherwise starve on a busy queue. */
static unsigned time_yielded_ms(const struct task *task)
{
    usec_t us = task->yielded ? io_now_monotonic(node_io(task->programs->node)) - task->yielded : 0;
    return (unsigned)((us < TURN_PATIENCE_US ? us : TURN_PATIENCE_US) / 1000);
}

static void start_transaction(struct run *r)
{
    struct programs *p = r->programs;
    unsigned flags = 0;
    int last_db = 0;
    LIST_EACH(&r->tasks, at) {
        const struct task *task = LIST_ITEM(at, struct task, in_queue);
        flags |= task->flags;
        last_db = task->last_db > last_db ? task->last_db : last_db;
    }
    struct tx_request request = make_request(r, flags);
    struct buf check = BUF_INIT(BUF_UNLIMITED);
    unsigned yielded_ms = is_merged(r) ? 0 : time_yielded_ms(first_task(&r->tasks));
    encode_number(&check, flags | (adds_slot_0(&request) ? TASK_ADDS_SLOT_0 : 0) | yielded_ms << TASK_FLAG_BITS);
    encode_number(&check, (uint64_t)last_db);
    encode_number(&check, first_task(&r->tasks)->script);
    LIST_EACH(&r->tasks, at) /* A task with watches is never merged. */
        (void)buf_append(&check, buf_bytes(&LIST_ITEM(at, struct task, in_queue)->check));
    request.check = buf_bytes(&check);
    request.tentative = flags & TASK_SCRIPT;
    request.flags |= is_unsynced(r) ? TX_UNSYNCED : 0;
    struct buf keys = collect_keys(r);
    request.keys = (const uint64_t *)(const void *)keys.p;
    request.keys_n = keys.n / sizeof(*request.keys);
    if (!is_merged(r) && !(flags & (TASK_SCRIPT | TASK_REMOVES))) /* It will not be submitted again. */
        buf_release(&first_task(&r->tasks)->text);
    r->tx = tx_start(tx_driver_machine(r->node), &request);
    buf_release(&r->program);
    r->is_locking = true;
    buf_done(&check);
    buf_done(&keys);
    if (flags & TASK_ALL_SLOTS)
        p->locking_all = r;
    p->stats.open_runs += (flags & TASK_OPEN) != 0;
    if (!p->by_slot)
        p->by_slot = (struct run **)mem_zalloc(KEY_SLOTS * sizeof(struct run *));
    for (size_t i = 0; i < request.slots_n; i++)
        p->by_slot[request.slots[i]] = r;
}

static void set_stopped(struct run *r, struct bytes cause)
{
    run_fail(r, RUN_STOPPED);
    (void)buf_printf(&r->error, "-ERR " SCRIPT_STOPPED "%.*s\r\n", (int)cause.n, cause.p);
    r->programs->stats.stopped_scripts++;
}

void scheduler_submit_late(struct programs *p, struct task *task)
{
    struct run *r = run_new(p);
    task->flags &= ~(unsigned)TASK_OPEN;
    add_task(r, task);
    struct tx_request request = make_request(r, TASK_SCRIPT | TASK_WRITES);
    r->tx = tx_start_late(tx_driver_machine(r->node), &request);
    if (r->tx)
        return;
    set_stopped(r, BYTES("it used an undeclared key while one of its own slots could not be locked"));
    list_push_back(&p->ready, &r->in_ready);
}

/* ---- merging ---- */

static void note_followers(struct run *leader)
{
    if (list_empty(&leader->followers) || list_linked(&leader->in_leaders))
        return;
    leader->followed_until = io_now_monotonic(node_io(leader->node)) + (usec_t)MERGE_PATIENCE_MS * 1000;
    list_push_back(&leader->programs->leaders, &leader->in_leaders);
}

static struct run *find_leader(const struct programs *p, const struct task *task)
{
    const uint64_t *unsorted;
    size_t keys_n = task_keys(task, &unsorted);
    struct tx_ranges keys = tx_keys_of(unsorted, keys_n);
    struct run *leader = NULL;
    for (size_t i = 0; !leader && i < slot_list_size(&task->slots); i++) {
        unsigned slot = slot_list_items(&task->slots)[i];
        struct run *r = p->by_slot[slot];
        if (r && (!r->tx || tx_conflicts(r->tx, &keys, slot)))
            leader = r;
    }
    tx_ranges_done(&keys);
    return leader;
}

static bool follow(struct programs *p, struct task *task)
{
    struct run *leader = p->by_slot ? find_leader(p, task) : NULL;
    if (!leader)
        return false;
    list_push_back(&leader->followers, &task->in_queue);
    note_followers(leader);
    return true;
}

static void start_merged(struct programs *p, struct list *tasks)
{
    struct run *r = run_new(p);
    for (int n = 0; n < MERGED_TASKS_MAX && r->program.n < MERGED_BYTES_MAX && !list_empty(tasks); n++)
        add_task(r, task_pop(tasks));
    list_splice(&r->followers, tasks);
    note_followers(r);
    start_transaction(r);
}

static void start_followers(struct programs *p, struct list *tasks)
{
    struct list kinds[ATOMICITIES];
    bool syncs = tx_syncs(tx_driver_machine(p->node));
    for (int i = 0; i < ATOMICITIES; i++)
        list_init(&kinds[i]);
    for (struct task *task; (task = task_pop(tasks));)
        list_push_back(&kinds[syncs ? atomicity_of(task) : 0], &task->in_queue);
    for (int i = 0; i < ATOMICITIES; i++)
        if (!list_empty(&kinds[i]))
            start_merged(p, &kinds[i]);
}

static usec_t followers_deadline(const struct programs *p)
{
    if (list_empty(&p->leaders))
        return INT64_MAX;
    return LIST_ITEM(list_first(&p->leaders), struct run, in_leaders)->followed_until;
}

static bool may_lock_all(const struct programs *p)
{
    return !p->locking_all || !p->locking_all->is_locking;
}

static void start_task(struct programs *p, struct task *task)
{
    if ((task->flags & TASK_DROPPED) || (!task->session && !(task->flags & TASK_LOCKS))) {
        task_abandon(task);
        return;
    }
    if (!(task->flags & TASK_LOCKS) && p->reads.running >= READINGS_MAX) {
        if (task->flags & TASK_BATCH) {
            task_reply(task, REPLY_SEPARATELY);
            return;
        }
        task->flags |= TASK_LOCKS;
    }
    if ((task->flags & TASK_LOCKS) && task->session && gateway_session_reads_here(task->session)) {
        task_reroute(task);
        return;
    }
    if ((task->flags & (TASK_LOCKS | TASK_ALONE)) == TASK_LOCKS && follow(p, task))
        return;
    struct run *r = run_new(p);
    add_task(r, task);
    if (task->flags & TASK_LOCKS) {
        start_transaction(r);
        return;
    }
    r->reads = reading_new(r, task->session);
    run_resume(r);
}

/* ---- ending ---- */

static void retire(struct run *r)
{
    struct programs *p = r->programs;
    for (size_t i = 0; p->by_slot && i < slot_list_size(&r->slots); i++)
        if (p->by_slot[slot_list_items(&r->slots)[i]] == r)
            p->by_slot[slot_list_items(&r->slots)[i]] = NULL;
    if (p->locking_all == r)
        p->locking_all = NULL;
    list_remove(&r->in_leaders);
    if (p->stopping)
        submit_again(p, &r->followers, 0);
    else if (!list_empty(&r->followers))
        start_followers(p, &r->followers);
    run_free(r);
}

static void end_task(struct run *r, struct task *task)
{
    struct programs *p = r->programs;
    if (r->has_strayed && task->session)
        gateway_session_strayed(task->session);
    if ((task->flags & TASK_BATCH) && r->reads && r->outcome != RUN_OK) {
        task_reply(task, REPLY_SEPARATELY);
        return;
    }
    switch (r->outcome) {
    case RUN_OK:
        p->stats.lock_free_reads += r->reads != NULL;
        p->stats.contained_runs += (task->flags & TASK_OPEN) && !scripts_find_open(&p->scripts, task->script);
        task_reply(task, buf_bytes(&task->reply));
        break;
    case RUN_TOO_LARGE:
        task_reply(task, REPLY_TOO_LARGE);
        break;
    case RUN_CONFLICT:
        task->flags |= ++task->read_attempts == READ_ATTEMPTS ? TASK_LOCKS : 0;
        scheduler_submit(p, task);
        break;
    case RUN_REOPEN:
        task->flags |= TASK_OPEN;
        scheduler_submit(p, task);
        break;
    case RUN_ELSEWHERE:
        task_redirect(task, r->first_slot);
        break;
    case RUN_STOPPED:
        task_reply(task, buf_bytes(&r->error));
        break;
    case RUN_LOST:
        task_abandon(task);
        break;
    }
}

void scheduler_run_ended(struct run *r)
{
    if (r->tx)
        tx_finish(r->tx);
    bool merged = is_merged(r);
    for (struct task *task; (task = task_pop(&r->tasks));) {
        r->programs->stats.merged += merged;
        end_task(r, task);
    }
    retire(r);
}

/* A read becomes a transaction, which needs no stack until it has its locks. A script that has not written fails,
 * because the scripts that have the stacks may be waiting for its locks. Any other program is committed, and waits. */
void scheduler_lacks_stack(struct run *r)
{
    struct programs *p = r->programs;
    if (r->tx && tx_has_written(r->tx)) {
        if (list_empty(&p->stackless))
            p->stackless_due = io_now_monotonic(node_io(p->node)) + STACK_RETRY_US;
        list_push_back(&p->stackless, &r->in_ready);
        return;
    }
    if (r->reads)
        first_task(&r->tasks)->flags |= TASK_LOCKS;
    else
        (void)buf_append(&r->error, NO_STACK);
    run_fail(r, r->reads ? RUN_CONFLICT : RUN_STOPPED);
    scheduler_run_ended(r);
}

/* A request that has not started ends with its client, which may have sent it again. One that has started finishes. */
void scheduler_orphan(struct task *task)
{
    struct run *r = task->run;
    if (r && r->is_locking && !is_merged(r)) {
        run_fail(r, RUN_LOST);
        scheduler_run_ended(r);
    } else {
        task->flags |= TASK_DROPPED;
    }
}

/* As on one server, a script without flags runs even if a gate is closed, and only its first write can fail. */
static bool runs_has_pending_error(struct task *task, struct bytes refusal)
{
    bool lacks_memory = reply_has_code(refusal, "OOM");
    if (!(task->flags & TASK_MAY_WRITE) ||
        !(lacks_memory || reply_has_code(refusal, "NOREPLICAS") || reply_has_code(refusal, "MISCONF")))
        return false;
    struct buf prefix = BUF_INIT(BUF_UNLIMITED);
    encode_string(&prefix, refusal);
    (void)buf_insert(&task->text, 0, buf_bytes(&prefix));
    buf_done(&prefix);
    task->flags = (task->flags & ~(unsigned)TASK_MAY_WRITE) | TASK_HAS_PENDING_ERROR | (lacks_memory ? TASK_WRITES : 0);
    return true;
}

static void refuse_task(struct run *r, struct task *task, struct bytes refusal)
{
    if (bytes_eq(refusal, SLOT_HAS_TURN)) {
        usec_t now = io_now_monotonic(node_io(r->node));
        task->yielded = task->yielded ? task->yielded : now;
        if (now - task->yielded > TURN_PATIENCE_US)
            task->flags &= ~(unsigned)TASK_REMOVES;
        if (list_empty(&r->programs->yielding))
            r->programs->yielding_due = now + TURN_RETRY_US;
        list_push_back(&r->programs->yielding, &task->in_queue);
        return;
    }
    bool is_open = bytes_eq(refusal, SCRIPT_IS_OPEN);
    task->flags |= is_open ? TASK_OPEN : 0;
    if (is_open || runs_has_pending_error(task, refusal)) {
        scheduler_submit(r->programs, task);
        return;
    }
    if (bytes_eq(refusal, WATCH_FAILED) && task->session && task->session->resp == 3)
        refusal = BYTES("_\r\n");
    if (token_is_error(refusal) && (task->flags & TASK_EXEC))
        refusal = arena_printf(&r->arena, "-EXECABORT Transaction discarded because of: %.*s", (int)refusal.n - 1,
                               refusal.p + 1);
    task_reply(task, refusal);
}

static void end_unstarted(struct run *r, enum tx_failure failure, struct bytes refusal)
{
    if (is_merged(r))
        submit_again(r->programs, &r->tasks, TASK_ALONE);
    else if (failure == TX_REFUSED)
        refuse_task(r, task_pop(&r->tasks), refusal);
    else if (failure == TX_MOVED)
        task_reroute(task_pop(&r->tasks));
    else
        task_reply(task_pop(&r->tasks), NOT_LOCKED);
    retire(r);
}

/* ---- the hooks of transactions ---- */

/* The replies of a step go to the replicas and the files, so the size of the values is estimated beforehand. Blocked
 * clients are served only after a batch, so it could remove what an earlier part has added for them. */
static bool must_run_separately(struct node *node, struct decoder *d, struct tx_slots locked)
{
    enum { SAMPLES = 5 };
    struct keyspace *ks = node_keyspace(node);
    uint64_t bytes = 0;
    while (d->rest.n && bytes <= BATCH_READ_BYTES_MAX) {
        uint16_t slot = (uint16_t)decode_number(d, KEY_SLOTS - 1);
        struct db *db = ks_db(ks, (int)decode_number(d, (uint64_t)ks_databases(ks) - 1));
        uint64_t wanted = decode_number(d, UINT32_MAX);
        struct bytes key = decode_string(d);
        if (wanted == 0 && blocked_on_key(node_blocked(node), db, key))
            return true;
        const struct entry *e = wanted && tx_slots_has(locked, slot) ? ks_find(db, key, KS_ASIDE) : NULL;
        if (!e)
            continue;
        uint64_t size = entry_memory(e, SAMPLES), elements = 1;
        if (!value_is_bytes(entry_type(e)))
            elements = value_ops(entry_type(e))->elements(entry_object(e), entry_encoding(e));
        bytes += elements > wanted ? size / elements * wanted : size;
    }
    return bytes > BATCH_READ_BYTES_MAX;
}

/* `check` is the flags of the tasks, their highest database, the fingerprint of a script, and then task.check. */
static bool on_admit(void *ctx, struct bytes check, const uint16_t *slots, size_t slots_n, struct buf *ret_refusal)
{
    struct programs *p = ctx;
    struct decoder d = { .rest = check };
    const struct tx_slots locked = { (uint16_t *)slots, slots_n };
    uint64_t flags = decode_number(&d, UINT32_MAX);
    bool has_keys = !((flags & TASK_ADDS_SLOT_0) && slots_n == 1 && slots[0] == 0);
    bool grows = has_keys && (flags & (TASK_GROWS | TASK_MAY_WRITE));
    const char *obstacle = gate_script(p->node, (flags & (TASK_WRITES | TASK_MAY_WRITE) ? 0 : SCRIPT_NO_WRITES) |
                                                    (grows ? 0 : SCRIPT_ALLOW_OOM));
    if (decode_number(&d, INT32_MAX) >= (uint64_t)ks_databases(node_keyspace(p->node)))
        obstacle = LACKS_DATABASE;
    if (obstacle) {
        (void)buf_printf(ret_refusal, "-%s\r\n", obstacle);
        return false;
    }
    if (scripts_find_open(&p->scripts, decode_number(&d, UINT64_MAX)) && !(flags & TASK_OPEN)) {
        (void)buf_append(ret_refusal, SCRIPT_IS_OPEN); /* It would otherwise become late, and could deadlock. */
        return false;
    }
    usec_t yielded = io_now_monotonic(node_io(p->node)) - (usec_t)(flags >> TASK_FLAG_BITS) * 1000;
    if ((flags & TASK_REMOVES) && gateway_slots_have_turn(p->node, locked, yielded)) {
        (void)buf_append(ret_refusal, SLOT_HAS_TURN);
        return false;
    }
    if ((flags & TASK_BATCH) && must_run_separately(p->node, &d, locked)) {
        (void)buf_append(ret_refusal, REPLY_SEPARATELY);
        return false;
    }
    while (d.rest.n) {
        uint64_t stamp = decode_number(&d, UINT64_MAX);
        uint16_t slot = (uint16_t)decode_number(&d, KEY_SLOTS - 1);
        if (tx_slots_has(locked, slot) && !gateway_watch_holds(p->node, (struct gateway_watch){ stamp, slot })) {
            (void)buf_append(ret_refusal, WATCH_FAILED);
            return false;
        }
    }
    return true;
}

/* A woken BLMOVE cannot go first if the script has locked its destination. */
static bool is_pop_behind(const struct run *r, struct tx_slots held)
{
    const struct client *session = r && r->is_locking ? first_task(&r->tasks)->session : NULL;
    for (size_t i = 0; session && !gateway_respects_turns(session) && i < slot_list_size(&r->slots); i++)
        if (tx_slots_has(held, slot_list_items(&r->slots)[i]))
            return true;
    return false;
}

static bool on_has_turn(void *ctx, struct tx_slots wanted, struct tx_slots held, msec_t since)
{
    const struct programs *p = ctx;
    if (!gateway_slots_have_turn(p->node, wanted, since * 1000 + 999))
        return false;
    for (size_t i = 0; i < wanted.n; i++)
        if (gateway_slots_have_turn(p->node, (struct tx_slots){ &wanted.v[i], 1 }, since * 1000 + 999) &&
            !(p->by_slot && is_pop_behind(p->by_slot[wanted.v[i]], held)))
            return true;
    return false;
}

static void on_step(void *ctx, struct bytes request, struct buf *ret_reply)
{
    step_run(&((struct programs *)ctx)->steps, request, NULL, ret_reply);
}

static void note_admitted(const struct task *task)
{
    struct open_script *open = scripts_find_open(&task->programs->scripts, task->script);
    if (open && task->checks_full_slot && !(task->flags & TASK_HAS_PENDING_ERROR))
        open->full_slot = -1;
}

static void on_run(void *ctx, struct tx *tx, struct bytes program)
{
    struct run *r = tx_owner(tx);
    if (r) {
        r->is_locking = false;
        note_admitted(first_task(&r->tasks));
    } else {
        r = run_new(ctx);
        r->tx = tx;
        tx_set_owner(tx, r);
    }
    r->admitted_shards = tx_shards(tx);
    run_resume(r);
}

static void on_resume(void *ctx, struct tx *tx)
{
    run_resume(tx_owner(tx));
}

static void on_progressed(void *ctx, struct tx *tx)
{
    run_report_progress(tx_owner(tx));
}

/* A new run takes over the transaction and its only task, because the old one has to unwind its fiber. */
static void on_restart(void *ctx, struct tx *tx)
{
    struct run *old = tx_owner(tx), *r = run_new(ctx);
    r->version = old->version; /* The transaction keeps the old run's program. */
    add_task(r, task_pop(&old->tasks));
    buf_done(&r->program);
    r->tx = tx;
    r->is_locking = true;
    tx_set_owner(tx, r);
    old->tx = NULL;
    postponed_publish_here(old);
    run_fail(old, RUN_LOST);
    run_resume(old);
}

static void on_failed(void *ctx, struct tx *tx, enum tx_failure failure, struct bytes text)
{
    struct run *r = tx_owner(tx);
    if (!r) { /* It was waiting for its recovery. */
        ((struct programs *)ctx)->stats.stopped_scripts += failure == TX_STOPPED;
        return;
    }
    r->tx = NULL;
    r->is_locking = false;
    switch (failure) {
    case TX_REFUSED:
    case TX_MOVED:
    case TX_TIMED_OUT:
        end_unstarted(r, failure, text);
        return;
    case TX_STOPPED:
        postponed_publish_here(r);
        set_stopped(r, text);
        break;
    case TX_BROKEN:
    case TX_REPLACED:
        run_fail(r, RUN_LOST);
        break;
    }
    run_resume(r);
}

/* ---- the event loop ---- */

static void resume_ready(struct programs *p)
{
    struct list ready;
    list_init(&ready);
    list_splice(&ready, &p->ready);
    while (!list_empty(&ready))
        run_resume(LIST_ITEM(list_first(&ready), struct run, in_ready));
}

void programs_execute(struct programs *p)
{
    usec_t now = io_now_monotonic(node_io(p->node));
    if (programs_deadline(p) > now || dispatch_is_busy(node_dispatch(p->node)))
        return;
    while (followers_deadline(p) <= now)
        submit_again(p, &LIST_ITEM(list_pop_front(&p->leaders), struct run, in_leaders)->followers, TASK_ALONE);
    if (p->stackless_due <= now)
        list_splice(&p->ready, &p->stackless);
    if (p->yielding_due <= now)
        list_splice(&p->submitted, &p->yielding);
    resume_ready(p);
    for (struct task *task; (task = task_pop(&p->submitted));)
        if (task->flags & TASK_ALL_SLOTS)
            list_push_back(&p->needing_all, &task->in_queue);
        else
            start_task(p, task);
    for (struct task *task; may_lock_all(p) && (task = task_pop(&p->needing_all));)
        if (time_left(task) > 0)
            start_task(p, task);
        else
            task_reply(task, NOT_LOCKED);
}

usec_t programs_deadline(const struct programs *p)
{
    if (!list_empty(&p->submitted) || !list_empty(&p->ready) || (!list_empty(&p->needing_all) && may_lock_all(p)))
        return 0;
    usec_t due = followers_deadline(p);
    due = !list_empty(&p->yielding) && p->yielding_due < due ? p->yielding_due : due;
    return !list_empty(&p->stackless) && p->stackless_due < due ? p->stackless_due : due;
}

const struct program_stats *programs_stats(const struct programs *p)
{
    return &p->stats;
}

void programs_count_read(struct programs *p)
{
    p->stats.lock_free_reads++;
}

void programs_note_cross_slots(struct programs *p, const struct command_entry *cmd, struct bytes key,
                               struct bytes other)
{
    if (!p->stats.cross_shard_stats)
        p->stats.cross_shard_stats = cross_shard_stats_new();
    cross_shard_stats_note(p->stats.cross_shard_stats, cmd->row->name, key, other);
}

struct programs *programs_new(struct node *node)
{
    struct programs *p = mem_zalloc(sizeof(*p));
    p->node = node;
    list_init(&p->submitted);
    list_init(&p->ready);
    list_init(&p->yielding);
    list_init(&p->stackless);
    list_init(&p->leaders);
    list_init(&p->needing_all);
    step_runner_init(&p->steps, node);
    reads_init(p);
    tx_driver_start(node, &(struct tx_hooks){ p, on_admit, on_step, on_run, on_resume, on_restart, on_failed,
                                              on_progressed, on_has_turn });
    return p;
}

void programs_free(struct programs *p)
{
    if (!p)
        return;
    p->stopping = true;
    tx_driver_stop(p->node);
    resume_ready(p);
    reads_done(p);
    list_splice(&p->submitted, &p->needing_all);
    list_splice(&p->submitted, &p->yielding);
    for (struct task *task; (task = task_pop(&p->submitted));)
        task_reroute(task);
    run_free_stacks(p);
    cross_shard_stats_free(p->stats.cross_shard_stats);
    cross_shard_stats_free(p->stats.escapes);
    scripts_free_all(&p->scripts);
    step_runner_done(&p->steps);
    mem_free((void *)p->by_slot);
    mem_free(p);
}
