/* From gathered requests to handlers (see dispatch.h; the files: dispatch_inner.h).
 *
 * dispatch_gather resolves the command and hashes its keys; dispatch_run walks the queue, prefetching the keys of each
 * batch first. A request that may not run yet (its client is blocked, paused or out of time) is moved to the
 * client's stash and comes back by dispatch_gather when the client is released. */
#include "server/request/dispatch.h"

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/hash.h"
#include "common/memory/growth.h"
#include "common/resp/parse_short.h"
#include "server/clients/backpressure.h"
#include "server/clients/blocked.h"
#include "server/clients/clients.h"
#include "server/request/ahead.h"
#include "server/request/dispatch_inner.h"
#include "server/request/gates.h"
#include "server/request/hot_keys.h"
#include "server/clients/guard.h"
#include "server/base/kept.h"
#include "server/base/latency.h"
#include "server/clients/monitor.h"
#include "server/clients/multi.h"
#include "server/base/parts.h"
#include "server/request/prefetch.h"
#include "server/request/route.h"
#include "server/request/slot_locks.h"
#include "server/clients/tracking.h"
#include "server/request/transaction.h"
#include "server/request/upcalls.h"

struct dispatch *dispatch_new(struct node *node)
{
    struct dispatch *d = mem_zalloc(sizeof(*d));
    d->node = node;
    arena_init(&d->arena);
    arena_init(&d->scratch);
    d->call_arena = &d->scratch;
    list_init(&d->paused);
    list_init(&d->guarded);
    list_init(&d->unserved);
    list_init(&d->publishers);
    list_init(&d->served_publishers);
    list_init(&d->budget.yielded);
    list_init(&d->transfers.waiting);
    list_init(&d->walk.waiting);
    d->guard = guard_new();
    d->io = node_io(node);
    d->ks = node_keyspace(node);
    d->stats = node_stats(node);
    d->monitors = node_monitors(node);
    d->latency = node_latency(node);
    d->tracking = node_tracking(node);
    d->propagate = node_propagate(node);
    d->options = node_options(node);
    d->known = ks_known(d->ks);
    d->ks_config = ks_config(d->ks);
    d->slot = -1;
    d->ping = command_find_original(BYTES("ping"));
    d->replconf = command_find_original(BYTES("replconf"));
    dispatch_config_changed(d);
    d->aside = aside_new(d);
    return d;
}

void dispatch_free(struct dispatch *d)
{
    if (!d)
        return;
    aside_free(d->aside);
    guard_free(d->guard);
    shares_done(&d->shares);
    arena_done(&d->arena);
    arena_done(&d->scratch);
    mem_free(d);
}

struct arena *dispatch_arena(struct dispatch *d)
{
    return &d->arena;
}

/* ---- gathering ---- */

/* NULL unless it comes from another server, which may use the original name of a renamed command. */
static __attribute__((noinline)) struct command_entry *resolve_unknown(const struct client *client,
                                                                       const struct resp_command *cmd)
{
    bool from_server = client_is_gateway(client) ? client_is_session(client) : client->kind->gates != CLIENT_GATES_ALL;
    return from_server ? command_resolve_replicated(cmd->argv, cmd->argc) : NULL;
}

void dispatch_gather(struct dispatch *d, struct client *client, const struct resp_command *cmd)
{
    ASSERT(d->n < QUEUE_MAX && cmd->argc > 0);
    ptrdiff_t name_at = cmd->frame ? cmd->argv[0].p - cmd->frame : 0;
    struct request *r = &d->queue[d->n++];
    *r = (struct request){
        .client = client,
        .cmd = command_resolve(cmd->argv, cmd->argc),
        .argv = cmd->argv,
        .blobs = cmd->blobs,
        .argc = (uint32_t)cmd->argc,
        .name_at = name_at <= UINT8_MAX ? (uint8_t)name_at : 0,
        .bytes = cmd->used,
    };
    client->gathered++;
    if (__builtin_expect(r->cmd != NULL, 1) || (r->cmd = resolve_unknown(client, cmd)))
        prefetch_hash_keys(&d->arena, r);
}

/* The beginning of the previous frame, up to its first argument. A pipeline usually repeats it. */
struct frame_head {
    struct command_entry *cmd;
    const char *bytes;
    ptrdiff_t n; /* PTRDIFF_MAX: it cannot be reused */
    unsigned argc, name_at, name_n;
    unsigned key_at; /* position in argv of the only key, or 0 */
};

static inline bool head_repeats(const struct frame_head *head, const char *p, const char *end)
{
    return end - p >= head->n && hash_read8(p) == hash_read8(head->bytes) &&
           hash_read8(p + head->n - 8) == hash_read8(head->bytes + head->n - 8);
}

/* False if the frame is not short, or if its command is unknown or has subcommands. */
static inline bool read_head(struct frame_head *head, const char *p, const char *end)
{
    enum { COMPARED_MAX = 18 }; /* two words, and the CRLF that the parser does not look at */
    struct bytes name;
    head->argc = resp_short_count(p, end);
    if (!head->argc || !resp_short_bulk(p + RESP_SHORT_HEADER, end, &name))
        return false;
    head->cmd = command_resolve(&name, 1);
    if (!head->cmd || head->cmd->subs_n)
        return false;
    const struct command_keys_at *keys = &head->cmd->row->keys;
    head->bytes = p;
    head->name_at = (unsigned)(name.p - p);
    head->name_n = (unsigned)name.n;
    head->n = head->name_at + name.n + 2 <= COMPARED_MAX ? head->name_at + (ptrdiff_t)name.n : PTRDIFF_MAX;
    head->key_at = keys->first == keys->last && (unsigned)keys->first < head->argc ? (unsigned)keys->first : 0;
    return true;
}

size_t dispatch_gather_short(struct dispatch *d, struct client *client, struct bytes in)
{
    struct frame_head head = { .bytes = in.p, .n = PTRDIFF_MAX };
    struct request *const first = &d->queue[d->n], *r = first;
    const char *p = in.p, *end = in.p + in.n;
    for (; r < &d->queue[QUEUE_MAX - 1] && (head_repeats(&head, p, end) || read_head(&head, p, end)); r++) {
        struct bytes *argv = arena_alloc(&d->arena, head.argc * sizeof(*argv));
        argv[0] = bytes_of(p + head.name_at, head.name_n);
        if (end - argv[0].p < (ptrdiff_t)argv[0].n + 2)
            break;
        const char *next = resp_short_bulks(argv[0].p + argv[0].n + 2, end, argv + 1, head.argc - 1);
        if (!next)
            break;
        *r = (struct request){ .client = client, .cmd = head.cmd, .argv = argv, .blobs = NULL, .argc = head.argc,
                               .hint = TABLE_NO_HINT, .keys_n = head.key_at != 0, .name_at = (uint8_t)head.name_at,
                               .hashes = NULL, .hash = 0, .bytes = (size_t)(next - p) };
        if (head.key_at)
            r->hash = ks_hash(client->db, argv[head.key_at]);
        else
            prefetch_hash_keys(&d->arena, r);
        p = next;
    }
    d->n += (uint32_t)(r - first);
    client->gathered += (uint32_t)(r - first);
    return (size_t)(p - in.p);
}

bool dispatch_full(const struct dispatch *d)
{
    return d->n == QUEUE_MAX;
}

bool dispatch_running(const struct dispatch *d)
{
    return d->running;
}

/* ---- running the queue ---- */

/* ASKING is for the next command, or for the whole of a transaction. */
static void spend_asking(struct client *client, const struct command_entry *cmd)
{
    if (!(client->flags & CLIENT_MULTI) && !(cmd && !cmd->parent && !strcmp(cmd->row->name, "asking")))
        client->flags &= ~(unsigned)CLIENT_ASKING;
}

static inline void call_request(struct dispatch *d, const struct request *r)
{
    dispatch_know_key(d, r);
    struct call c =
        dispatch_make_call(d, r->client, r->cmd, (int)r->argc, r->argv, r->blobs, 0, dispatch_frame(r));
    dispatch_run_call(d, &c);
}

/* Around a request about a slot, whose statistics count what it did and took. Returns the size of the output. */
static inline size_t begin_in_slot(struct dispatch *d, const struct client *client, unsigned slot)
{
    d->slot = (int)slot;
    return client_output_bytes(client);
}

static inline void end_in_slot(struct dispatch *d, const struct request *r, unsigned slot, size_t out_before)
{
    d->slot = -1;
    size_t out = client_output_bytes(r->client);
    size_t reply = out > out_before ? out - out_before : 0;
    ks_slot_count(d->ks, slot, dispatch_slot_use(r->cmd), d->ns, r->bytes, reply);
}

static void call_in_slot(struct dispatch *d, const struct request *r, unsigned slot)
{
    size_t out_before = begin_in_slot(d, r->client, slot);
    call_request(d, r);
    end_in_slot(d, r, slot, out_before);
}

/* In a cluster: the slot of a request of one key, if it is served without questions, which is so
 * for nearly all. */
static inline int plain_slot(const struct dispatch *d, const struct request *r)
{
    const uint8_t *served = node_served(d->node);
    if (!served || r->keys_n != 1 || r->hashes || (r->cmd->row->flags & CMD_MOVABLE_KEYS))
        return -1;
    unsigned slot = ks_hash_slot(r->hash);
    return cluster_serves(served, slot) ? (int)slot : -1;
}

static void queue_request(struct dispatch *d, struct request *r, int slot)
{
    struct client *client = r->client;
    transaction_queue(client, r->cmd, kept_new((int)r->argc, r->argv, r->blobs));
    client->commands_offset--;
    size_t mark = d->options->replication.strong ? client_output_bytes(client) : 0;
    resp_simple_str(client_writer(client), "QUEUED");
    if (d->options->replication.strong)
        (void)client_exempt_output(client, mark);
    if (slot >= 0 && !(client->flags & CLIENT_DIRECT)) /* A direct transaction counts only for its first slot. */
        ks_slot_count(d->ks, (unsigned)slot, 0, 0, r->bytes, sizeof("+QUEUED\r\n") - 1);
    d->ticks = 0;
}

/* What others wait for may have come by the call. */
static void serve_others(struct dispatch *d)
{
    blocked_serve_ready(d->node);
    d->ticks = 0;
}

/* True for nearly all requests: an ordinary client sends a well-formed command to a node in its usual state. Such a
 * request passes every check of gates_pass, except possibly the one for maxmemory. */
static inline bool is_ordinary(const struct dispatch *d, const struct request *r, int slot)
{
    const unsigned asked = CLIENT_AUTHENTICATED | CLIENT_MULTI | CLIENT_MONITOR | CLIENT_PUBSUB | CLIENT_RESTRICTED |
                           CLIENT_REPLICA_PORT;
    return r->cmd && !(r->cmd->row->flags & (CMD_CONTAINER | CMD_PROTECTED | CMD_JSON)) && !r->client->kind->is_link &&
           command_arity_ok(r->cmd->row, (int)r->argc) && (r->client->flags & asked) == CLIENT_AUTHENTICATED &&
           (slot >= 0 || !node_served(d->node)) && node_gates(d->node) == 0 && r->bytes < d->large_request;
}

/* It is logged with its call. */
static void note_large_request(struct dispatch *d, size_t bytes)
{
    int64_t limit = d->options->monitor.request_larger_than;
    if (limit >= 0 && bytes >= (uint64_t)limit)
        d->slow_ns = 0;
}

void dispatch_output_grown(struct dispatch *d, const struct client *client)
{
    int64_t limit = d->options->monitor.reply_larger_than;
    if (d->current && limit >= 0 && client_output_bytes(client) >= (uint64_t)limit)
        d->slow_ns = 0;
}

static __attribute__((noinline)) bool ask_gates(struct dispatch *d, struct request *r, int *slot)
{
    d->ticks = 0; /* it may take a while: eviction */
    note_large_request(d, r->bytes + (r->client->flags & CLIENT_MULTI ? multi_memory(r->client) : 0));
    struct route_hashes hashes = { r->keys_n, r->hash, r->hashes };
    return gates_pass(d->node, r->client, r->cmd, (int)r->argc, r->argv, &hashes, slot) &&
           gate_has_room(r->client, r->cmd, (int)r->argc, r->blobs);
}

static inline bool pass_gates(struct dispatch *d, struct request *r, int *slot)
{
    return __builtin_expect(is_ordinary(d, r, *slot) && d->ks_config->maxmemory == 0, 1) || ask_gates(d, r, slot);
}

static inline __attribute__((always_inline)) void call_plain(struct dispatch *d, const struct request *r, int slot)
{
    if (slot >= 0)
        call_in_slot(d, r, (unsigned)slot);
    else
        call_request(d, r);
    if (__builtin_expect(blocked_any_ready(d->node), 0))
        serve_others(d);
}

void dispatch_count_undeclared(struct dispatch *d, const struct call *c)
{
    struct route route;
    route_find(c->client, c->cmd, c->argc, c->argv, NULL, &route);
    if (route.slot < 0)
        return;
    ks_slot_count(d->ks, (unsigned)route.slot, dispatch_slot_use(c->cmd), 0, 0, 0);
    if (d->undeclared_slot < 0)
        d->undeclared_slot = route.slot;
}

/* Requests with scripts come here. The time of one without declared keys is charged to the first slot that it used. */
void dispatch_call_plain(struct dispatch *d, const struct request *r, int slot)
{
    if (slot >= 0) {
        call_plain(d, r, slot);
        return;
    }
    d->undeclared_slot = -1;
    call_request(d, r);
    if (d->undeclared_slot >= 0)
        ks_slot_count(d->ks, (unsigned)d->undeclared_slot, 0, d->ns, r->bytes, 0);
    if (blocked_any_ready(d->node))
        serve_others(d);
}

/* What nearly no request leaves behind. */
static __attribute__((noinline)) void end_unusual(struct dispatch *d, struct request *r)
{
    struct client *client = r->client;
    if (client_is_replica(client) && clients_stray(node_clients(d->node)).n)
        clients_disconnect_stray(node_clients(d->node), client, r->cmd ? r->cmd->full_name : "<unknown>");
    if (client->flags & CLIENT_ASKING)
        spend_asking(client, r->cmd);
    if (client->tracking && !(client->flags & CLIENT_BLOCKED))
        tracking_end_of_request(client, r->cmd);
    drop_blobs(r);
}

void dispatch_end_request(struct dispatch *d, struct request *r)
{
    struct client *client = r->client;
    if (__builtin_expect((client->flags & CLIENT_ASKING) || client->kind->is_link || client->tracking || r->blobs, 0))
        end_unusual(d, r);
    client->running_bytes = 0;
    client->flags &= ~(unsigned)CLIENT_PROTECTED;
    client_request_ended(client);
}

static inline void begin_request(struct dispatch *d, const struct request *r)
{
    struct client *client = r->client;
    freeze_clock(d);
    client->running_bytes = r->bytes;
    client->flags |= CLIENT_PROTECTED;
    client->last_active = d->monotonic_ms;
    client->commands++;
}

/* CLIENT LIST names what was refused, too, if there is such a command. */
static __attribute__((noinline)) void end_refused(struct dispatch *d, struct request *r)
{
    bool whole = r->cmd && !(r->cmd->row->flags & CMD_CONTAINER && r->argc > 1);
    r->client->last_cmd = whole ? r->cmd : NULL;
    r->client->commands_offset--;
    dispatch_end_request(d, r);
}

/* Before it waits for the end of a pause: an error does not wait. False: it was refused, and has ended. */
static __attribute__((noinline)) bool may_wait(struct dispatch *d, struct request *r)
{
    begin_request(d, r);
    int slot = plain_slot(d, r);
    if (!pass_gates(d, r, &slot)) {
        end_refused(d, r);
        return false;
    }
    r->client->running_bytes = 0;
    r->client->flags &= ~(unsigned)CLIENT_PROTECTED;
    r->client->commands--;
    r->client->last_cmd = r->cmd;
    return true;
}

/* In strong mode, the reply to a command that touches no data does not wait for the shard. This includes a reply that
 * comes later. */
static __attribute__((noinline)) void call_exempt(struct dispatch *d, const struct request *r, int slot)
{
    struct client *client = r->client;
    size_t mark = client_output_bytes(client);
    call_plain(d, r, slot);
    if (client_exempt_output(client, mark) && client->wait && !client->pushes)
        client->wait->exempt = true;
}

/* CONFIG SET, or an EXEC that runs it, may turn strong mode on. FUNCTION has writes that can be exempt. */
static inline bool is_exempt(const struct dispatch *d, const struct request *r)
{
    const unsigned flags = r->cmd->row->flags;
    return (!(flags & (CMD_READ | CMD_WRITE)) || r->cmd->parent) &&
           (d->options->replication.strong || (flags & (CMD_ADMIN | CMD_SCRIPT))) &&
           !gate_touches_data(r->client, r->cmd, (int)r->argc, r->argv);
}

static inline bool pass_planned_gates(struct dispatch *d, struct request *r, struct gateway_plan plan, int *slot)
{
    if (plan.way == GATEWAY_ELSEWHERE)
        return gates_pass_client(r->client, r->cmd, (int)r->argc, r->argv);
    *slot = plan.handler ? -1 : plain_slot(d, r);
    if ((r->client->flags & CLIENT_DIRECT) && r->keys_n)
        *slot = (int)ks_hash_slot(r->hashes ? r->hashes[0] : r->hash);
    return pass_gates(d, r, slot);
}

/* A request that passed parsing, for a client that is alive: gates, queue of MULTI, call. The normal port's plan is a
 * constant, so inlining removes the gateway's branches there. */
static inline __attribute__((always_inline)) void run_request(struct dispatch *d, struct request *r,
                                                              struct gateway_plan plan)
{
    struct client *client = r->client;
    begin_request(d, r);
    int slot = -1;
    if (!pass_planned_gates(d, r, plan, &slot)) {
        end_refused(d, r);
        return;
    }
    client->last_cmd = r->cmd;
    if (__builtin_expect(client->flags & CLIENT_MUTED, 0) && plan.way != GATEWAY_ELSEWHERE &&
        !is_exempt(d, r))
        client_note_unanswered(client);
    if (__builtin_expect(client->flags & CLIENT_MULTI, 0) && !plan.handler && command_is_queued(r->cmd)) {
        queue_request(d, r, slot);
    } else if (__builtin_expect(r->cmd->row->flags & CMD_SCRIPT, 0) && plan.way == GATEWAY_HERE &&
               dispatch_takes_long(r)) {
        dispatch_run_aside(d, r, slot, plan.handler);
        return;
    } else if (plan.handler) {
        dispatch_call_planned(d, r, plan.handler);
    } else if (__builtin_expect(is_exempt(d, r), 0)) {
        call_exempt(d, r, slot);
    } else {
        call_plain(d, r, slot);
    }
    dispatch_end_request(d, r);
}

/* Whether the node has any reason to make requests wait. Apart from walk_concerns, `step` and
 * run_series both ask only this, so a reason that is missing here has no effect on either. */
static inline bool requests_may_wait(const struct dispatch *d)
{
    return d->pause != PAUSE_NONE || d->pressure || guard_is_active(d->guard) || blocked_turn_guard(d->node) ||
           (node_gates(d->node) & (GATE_STRONG | GATE_EXPIRY | GATE_BEHIND | GATE_FIRST_SYNC));
}

/* After a slow command, a cluster master pauses all commands until it knows that it has not been replaced. That must
 * not drop the requests of a client that has closed its sending side meanwhile. The gateway has its own rule. */
static bool follows_stall(const struct dispatch *d, const struct client *client)
{
    return d->pauses[PAUSE_FOR_FAILOVER].kind == PAUSE_ALL && !dispatch_is_paused_by_command(d) &&
           client->kind->gates == CLIENT_GATES_ALL;
}

/* Makes the client wait if one of those reasons applies. False: the request was refused instead, and has ended. */
static __attribute__((noinline)) bool hold_if_needed(struct dispatch *d, struct request *r)
{
    struct client *client = r->client;
    int argc = (int)r->argc;
    if (dispatch_pause_applies(d, r)) {
        if (!route_awaits_failover(client, r->cmd) && !may_wait(d, r))
            return false;
        (follows_stall(d, client) ? wait_after_stall : wait_in_queue)(client, &d->paused);
    } else if (guard_is_active(d->guard) &&
               (guard_stops(d->guard, client, r->cmd, argc, r->argv) || dispatch_migration_holds(d, r))) {
        client->last_cmd = r->cmd;
        wait_in_queue(client, &d->guarded);
    } else if (gate_awaits_shard(client, r->cmd, argc, r->argv)) {
        client->last_cmd = r->cmd;
        wait_in_queue(client, &d->unserved);
    } else if (publishers_must_wait(d, r)) {
        client->last_cmd = r->cmd;
        publishers_hold(d, client);
    } else if (blocked_turn_guard(d->node)) {
        blocked_turn_guard(d->node)(client, r->cmd, argc, r->argv);
    }
    return true;
}

static inline bool walk_concerns(const struct dispatch *d, const struct request *r)
{
    return __builtin_expect(d->walk.commands != 0, 0) && r->cmd && (r->cmd->row->flags & d->walk.commands);
}

/* A command that only works on keys. It cannot pause clients, guard keys or change the configuration. */
static inline bool only_works_on_keys(const struct request *r)
{
    const unsigned other = CMD_ADMIN | CMD_BLOCKING | CMD_MOVABLE_KEYS | CMD_SCRIPT | CMD_NOSCRIPT;
    return r->keys_n && !(r->cmd->row->flags & other);
}

/* until_sample is negative and counts back from the end of the batch. */
static __attribute__((noinline)) void sample_batch(struct dispatch *d, unsigned end)
{
    while (d->until_sample < 0) {
        const struct request *r = &d->queue[end + d->until_sample];
        d->until_sample += hot_keys_sample(node_hot_keys(d->node), r->client, r->cmd, (int)r->argc, r->argv);
    }
}

static inline struct gateway_request describe(const struct request *r)
{
    struct gateway_request q = { NULL, (int)r->argc, r->argv, dispatch_frame(r), -1 };
    if (r->cmd && !((r->cmd->row->flags & CMD_CONTAINER) && q.argc > 1) && command_arity_ok(r->cmd->row, q.argc)) {
        q.cmd = r->cmd;
        if (r->keys_n == 1 && !r->hashes && only_works_on_keys(r))
            q.slot = (int)ks_hash_slot(r->hash);
    }
    return q;
}

/* ---- several requests of a gateway's client at once (ahead.h) ---- */

static inline bool is_gathered(const struct dispatch *d, const struct request *r)
{
    return r < d->queue + d->n && r->client == d->asked.request->client;
}

bool dispatch_peek(const struct dispatch *d, unsigned distance, struct gateway_request *ret_request)
{
    if (!is_gathered(d, d->asked.request + distance))
        return false;
    *ret_request = describe(d->asked.request + distance);
    return true;
}

void dispatch_take(struct dispatch *d, unsigned n)
{
    ASSERT(n > 0 && is_gathered(d, d->asked.request + n - 1));
    d->asked.taken = n;
}

/* Whether hold_if_needed would make the client wait. */
static __attribute__((noinline)) bool would_wait(struct dispatch *d, const struct request *r)
{
    struct client *client = r->client;
    int argc = (int)r->argc;
    if (dispatch_pause_applies(d, r) || (node_gates(d->node) & (GATE_STRONG | GATE_EXPIRY)) ||
        publishers_must_wait(d, r) ||
        (guard_is_active(d->guard) &&
         (guard_stops(d->guard, client, r->cmd, argc, r->argv) || dispatch_migration_holds(d, r))))
        return true;
    if (blocked_turn_guard(d->node))
        blocked_turn_guard(d->node)(client, r->cmd, argc, r->argv);
    bool waits = client->wait != NULL;
    wait_end(client);
    return waits;
}

static inline bool is_ready(const struct dispatch *d, const struct request *r)
{
    return r < d->asked.fetched && r->client == d->asked.request->client && d->scratch.held <= ARENA_KEEP;
}

/* Returns the slot, or -1 unless this node can run the request by itself. */
static inline int begin_ahead(struct dispatch *d, const struct request *r)
{
    struct client *client = r->client;
    if (!only_works_on_keys(r) || !(r->cmd->row->flags & (CMD_READ | CMD_WRITE)) ||
        !command_arity_ok(r->cmd->row, (int)r->argc) || client_is_closing(client))
        return -1;
    client->running_bytes = r->bytes;
    client->last_cmd = r->cmd;
    return plain_slot(d, r);
}

enum ahead_outcome dispatch_run_ahead(struct dispatch *d, unsigned distance)
{
    struct request *r = d->asked.request + distance;
    if (distance > 0 &&
        (!is_ready(d, r) || io_now_wall(d->io) != d->wall_us || (walk_concerns(d, r) && dispatch_walk_may_hold(d, r))))
        return AHEAD_LATER;
    int slot = begin_ahead(d, r);
    if (slot < 0 || (node_gates(d->node) & GATE_LOADING) || (requests_may_wait(d) && would_wait(d, r)))
        return AHEAD_CANNOT;
    r->client->flags |= CLIENT_PROTECTED;
    if (pass_gates(d, r, &slot))
        call_plain(d, r, slot);
    return AHEAD_RAN;
}

enum ahead_outcome dispatch_read_ahead(struct dispatch *d, unsigned distance,
                                       bool (*allows)(const struct command_entry *), struct ahead_key *ret_key)
{
    struct request *r = d->asked.request + distance;
    if (distance > 0 && !is_ready(d, r))
        return AHEAD_LATER;
    int slot = begin_ahead(d, r);
    if (slot < 0 || ((distance == 0 || r->cmd != r[-1].cmd) && !allows(r->cmd)))
        return AHEAD_CANNOT;
    r->client->flags |= CLIENT_PROTECTED;
    call_in_slot(d, r, (unsigned)slot);
    *ret_key = (struct ahead_key){ r->argv[r->cmd->row->keys.first], r->hash };
    return AHEAD_RAN;
}

/* Only the last of them goes through the end of a request. */
static unsigned end_taken(struct dispatch *d, struct request *r)
{
    struct client *client = r->client;
    const unsigned n = d->asked.taken;
    if (r + n > d->asked.fetched) {
        d->until_sample -= r + n - d->asked.fetched;
        sample_batch(d, (unsigned)(r + n - d->queue));
    }
    for (unsigned i = 1; i < n; i++)
        drop_blobs(r++);
    client->gathered -= n - 1;
    client->commands += n - 1;
    begin_request(d, r);
    client->last_cmd = r->cmd;
    dispatch_end_request(d, r);
    if (n > 1)
        d->ticks = 0;
    return n;
}

void dispatch_offer(struct dispatch *d, struct client *client,
                    bool (*takes)(struct client *, const struct gateway_request *))
{
    if (d->running || client->gathered > d->n || (client->flags & (CLIENT_HELD | CLIENT_STASHING)) ||
        client_is_closing(client))
        return;
    struct request *const end = d->queue + d->n, *const first = end - client->gathered, *r = first;
    for (const struct request *each = first; each < end; each++)
        if (each->client != client) /* It has earlier requests in the queue. */
            return;
    while (r < end && !client_is_closing(client)) {
        const struct gateway_request request = describe(r);
        d->asked.fetched = d->asked.request = r;
        d->asked.taken = 1;
        if (!takes(client, &request))
            break;
        client->gathered--;
        r += end_taken(d, r);
    }
    if (r == first)
        return;
    memmove(first, r, (size_t)(end - r) * sizeof(*r));
    d->n -= (uint32_t)(r - first);
}

/* ---- one request ---- */

void dispatch_call_planned(struct dispatch *d, const struct request *r, void (*handler)(struct call *))
{
    struct client *client = r->client;
    size_t mark = client_output_bytes(client);
    bool exempt = client_is_session(client) && is_exempt(d, r) && !r->keys_n;
    *d->known = KS_KNOWN_NONE;
    struct call c = dispatch_make_call(d, client, r->cmd, (int)r->argc, r->argv, r->blobs, 0, bytes_of(NULL, 0));
    dispatch_run_call_with(d, &c, handler);
    if (exempt && !client->wait)
        (void)client_exempt_output(client, mark);
    if (blocked_any_ready(d->node) && !dispatch_is_busy(d))
        serve_others(d);
}

/* Returns the number of requests that have ended, or 0 if this one continues on the normal path, which includes
 * waiting. */
static __attribute__((noinline)) unsigned step_gateway(struct dispatch *d, struct request *r)
{
    struct client *client = r->client;
    freeze_clock(d);
    d->asked.request = r;
    d->asked.taken = 1;
    const struct gateway_request request = describe(r);
    struct gateway_plan plan = gateway_intercept(client, &request);
    if (plan.way == GATEWAY_TAKEN)
        return end_taken(d, r);
    if (client->wait || (plan.way == GATEWAY_HERE && !plan.handler))
        return 0;
    if (plan.way != GATEWAY_ELSEWHERE && requests_may_wait(d) && !hold_if_needed(d, r))
        return 1;
    if (plan.way == GATEWAY_HERE && d->locks && !client->wait)
        slot_locks_hold(d->locks, client, r->cmd, (int)r->argc, r->argv);
    if (client->wait)
        return 0;
    d->ticks = 0;
    run_request(d, r, plan);
    return 1;
}

/* The same for the stream of a master and the link of a slot import. */
static inline bool step_stream(struct dispatch *d, struct request *r, bool held)
{
    bool paused = __builtin_expect(d->pause != PAUSE_NONE, 0) && dispatch_pause_applies(d, r);
    if (!paused && !dispatch_is_busy(d) && !held) {
        (r->client->kind->gates == CLIENT_GATES_NONE ? dispatch_run_streamed : dispatch_run_imported)(d, r);
        return true;
    }
    if (paused && !held)
        wait_in_queue(r->client, &d->paused);
    dispatch_hold_stream(d, r);
    return false;
}

/* Takes the next request off the queue and decides: run it, keep it for later, or drop it. Returns the number of
 * requests that it has taken, which is more than one only for a bundle. The prefetched ones end at `fetched`. */
static __attribute__((noinline)) unsigned step(struct dispatch *d, struct request *r, const struct request *fetched)
{
    struct client *client = r->client;
    client->gathered--;
    if (client_is_closing(client)) {
        drop_blobs(r);
        return 1;
    }
    const unsigned stop = CLIENT_HELD | CLIENT_STASHING;
    if (__builtin_expect((client->flags & (CLIENT_BACKED_UP | stop)) == CLIENT_BACKED_UP, 0))
        backpressure_hold(client);
    if (walk_concerns(d, r) && !(client->flags & stop))
        dispatch_hold_for_walk(d, r);
    if (__builtin_expect(client->kind->gates != CLIENT_GATES_ALL, 0)) {
        bool held = client->flags & stop;
        d->asked.fetched = fetched;
        unsigned ended = client_is_gateway(client) ? (held ? 0 : step_gateway(d, r)) : step_stream(d, r, held);
        if (ended)
            return ended;
    } else if (__builtin_expect(d->awaiting_counts != NULL, 0) && !(client->flags & stop)) {
        (void)publishers_hold_for_counts(d, client, r->cmd);
    }
    if (__builtin_expect(requests_may_wait(d), 0) && !(client->flags & stop) && !hold_if_needed(d, r))
        return 1;
    if (__builtin_expect(d->locks != NULL, 0) && !(client->flags & stop))
        slot_locks_hold(d->locks, client, r->cmd, (int)r->argc, r->argv);
    if (client->flags & stop) {
        d->ticks = 0;
        struct kept *k = kept_new((int)r->argc, r->argv, r->blobs);
        k->wire = r->bytes;
        client_stash(client, k);
        return 1;
    }
    run_request(d, r, (struct gateway_plan){ GATEWAY_HERE, NULL });
    return 1;
}

/* ---- a series of data commands from one client ---- */

/* SPUBLISH may have to wait in `step`. */
static inline bool is_data_command(const struct request *r)
{
    return only_works_on_keys(r) && !(r->cmd->row->flags & CMD_PUBSUB) && !r->blobs;
}

/* Whether `step` and the end of a request have nothing to do but to run it. */
static inline bool series_may_begin(const struct dispatch *d, const struct client *client)
{
    const unsigned harmless = CLIENT_UNIX | CLIENT_READONLY | CLIENT_NO_EVICT | CLIENT_DIRECT;
    return (client->flags & ~harmless) == CLIENT_AUTHENTICATED && !client->tracking && !requests_may_wait(d) &&
           !client->kind->is_link && !monitors_any(d->monitors);
}

/* False if the request needs routing in a cluster. */
static inline bool find_series_slot(const struct dispatch *d, const struct request *r, int *ret_slot)
{
    *ret_slot = plain_slot(d, r);
    return *ret_slot >= 0 || !node_served(d->node);
}

/* The state of the node in which the first request of a series passed the gates. */
struct series {
    unsigned gates;
    bool rechecks;   /* maxmemory is set, or a snapshot is walking the keys */
    uint64_t growth; /* mem_growth_bound, if `rechecks` */
};

/* The staleness limit applies to a write only if it returns data, which an option such as GET of SET can decide. */
static inline bool gates_read_arguments(const struct dispatch *d, const struct series *s, const struct request *r)
{
    return (s->gates & GATE_REPLICATION) && d->options->replication.replica_max_staleness_ms &&
           !(r->cmd->row->flags & CMD_READ);
}

/* Unless gates_read_arguments, the gates give the same answer to requests that differ only in their arguments. This
 * also holds on a replica, because all requests of a series had arrived when the first was checked for staleness. */
static inline bool repeats_previous(const struct dispatch *d, const struct series *s, const struct request *r)
{
    return r->cmd == r[-1].cmd && r->argc == r[-1].argc && !r->blobs && r->bytes < d->large_request &&
           node_gates(d->node) == s->gates;
}

/* Whether a request of the same client may follow in the series without a call of gates_pass. */
static inline bool continues_series(struct dispatch *d, const struct series *s, const struct request *r,
                                    int *ret_slot)
{
    if (s->rechecks && (ks_over_limit(d->ks, 0) || mem_growth_bound() != s->growth ||
                        (walk_concerns(d, r) && dispatch_walk_may_hold(d, r))))
        return false;
    if (__builtin_expect(repeats_previous(d, s, r), 1))
        return find_series_slot(d, r, ret_slot);
    return is_data_command(r) && find_series_slot(d, r, ret_slot) && is_ordinary(d, r, *ret_slot);
}

static __attribute__((noinline)) void count_writes(const struct request *first, const struct request *last)
{
    uint64_t bytes = 0;
    for (const struct request *r = first; r <= last; r++)
        if (r->cmd->row->flags & CMD_DENY_OOM)
            bytes += r->argc == 3 ? usage_argument_bytes(3, r->argv) /* A plain SET then needs no loop. */
                                  : usage_argument_bytes((int)r->argc, r->argv);
    usage_count_write(first->client->usage.user, db_id(first->client->db), bytes);
}

/* Runs the requests from `first` on that need no special handling, and returns their number. The client is set up and
 * checked once for all of them. Anything unusual that a command causes ends the series. */
static inline unsigned run_series(struct dispatch *d, struct request *first, const struct request *end)
{
    enum { SERIES_MAX = 16 }; /* where client_request_ended checks the output limit */
    struct client *client = first->client;
    struct request *r = first;
    int slot;
    if (!is_data_command(r) || !series_may_begin(d, client) || !find_series_slot(d, r, &slot) ||
        (walk_concerns(d, r) && dispatch_walk_may_hold(d, r)))
        return 0;
    client->gathered--;
    begin_request(d, r);
    const unsigned flags = client->flags;
    const usec_t now = io_now_wall(d->io);
    struct series s = { .gates = node_gates(d->node), .rechecks = d->ks_config->maxmemory || d->walk.commands };
    if (!pass_gates(d, r, &slot)) {
        end_refused(d, r);
        return 1;
    }
    if (gates_read_arguments(d, &s, r))
        end = r + 1;
    s.growth = s.rechecks ? mem_growth_bound() : 0;
    struct call c = dispatch_make_call(d, client, r->cmd, 0, NULL, NULL, 0, bytes_of(NULL, 0));
    const uint64_t changes = ks_stats(d->ks)->dirty;
    for (;;) {
        client->last_cmd = r->cmd;
        c.cmd = r->cmd;
        c.argc = (int)r->argc;
        c.argv = r->argv;
        c.frame = dispatch_frame(r);
        dispatch_know_key(d, r);
        size_t out_before = slot >= 0 ? begin_in_slot(d, client, (unsigned)slot) : 0;
        dispatch_run_plain_call(d, &c);
        client->usage.user->ns += d->ns;
        if (slot >= 0)
            end_in_slot(d, r, (unsigned)slot, out_before);
        bool usual = client->flags == flags && !client->pushes && !blocked_any_ready(d->node) && !c.redacted &&
                     io_now_wall(d->io) == now && d->scratch.held <= ARENA_KEEP;
        if (!usual || client->commands % SERIES_MAX == 0 || r + 1 == end || r[1].client != client ||
            !continues_series(d, &s, r + 1, &slot))
            break;
        r++;
        client->gathered--;
        client->running_bytes = r->bytes;
        client->commands++;
        c.w = client_writer(client);
    }
    if (ks_stats(d->ks)->dirty != changes)
        count_writes(first, r);
    if (__builtin_expect(blocked_any_ready(d->node), 0))
        serve_others(d);
    dispatch_end_request(d, r);
    return (unsigned)(r - first) + 1;
}

static void reset_arenas(struct dispatch *d)
{
    arena_reset(&d->arena);
    arena_reset(&d->scratch);
}

void dispatch_run(struct dispatch *d)
{
    if (d->running)
        return;
    if (d->n == 0) {
        reset_arenas(d); /* frames that were cut left their beginnings */
        return;
    }
    d->running = true;
    uint64_t charged = d->ticks = d->clock_ticks = clock_ticks();
    for (unsigned i = 0, n = d->n; i < n;) {
        unsigned batch = prefetch_batch(d->queue + i, n - i), end = i + batch;
        d->until_sample -= batch;
        if (__builtin_expect(d->until_sample < 0, 0))
            sample_batch(d, end);
        while (i < end) {
            struct client *client = d->queue[i].client;
            budget_check(d, client);
            unsigned done = run_series(d, &d->queue[i], &d->queue[end]);
            if (done == 0)
                done = step(d, &d->queue[i], &d->queue[end]);
            charged = budget_charge(d, client, charged);
            i += done;
            if (__builtin_expect(d->scratch.held > ARENA_KEEP, 0))
                arena_reset(&d->scratch); /* else a pipeline of SORT would need the memory of all at once */
        }
    }
    d->n = 0;
    d->running = false;
    d->ticks = 0;
    *d->known = KS_KNOWN_NONE; /* the bytes of the requests go */
    reset_arenas(d);
}

void dispatch_run_unsampled(struct dispatch *d)
{
    d->until_sample += d->n;
    dispatch_run(d);
}

void dispatch_config_changed(struct dispatch *d)
{
    enum { SURELY_GROWS = 64 * 1024 }; /* bytes: dispatch_output_grown may miss smaller replies */
    enum { SLOW_MS = 100 };
    const struct monitor_config *cfg = &d->options->monitor;
    uint64_t us = cfg->slowlog_log_slower_than >= 0 ? (uint64_t)cfg->slowlog_log_slower_than : UINT64_MAX / 2000;
    uint64_t latency_us = (uint64_t)clock_duration_ms(latency_threshold(d->latency)) * 1000;
    if (latency_enabled(d->latency) && us > latency_us)
        us = latency_us;
    bool all = cfg->reply_larger_than >= 0 && cfg->reply_larger_than < SURELY_GROWS;
    d->slow_ns = d->slow_ns_set = all ? 0 : us * 1000;
    d->large_request = GATES_ASK_MEMORY;
    if (cfg->request_larger_than >= 0 && (uint64_t)cfg->request_larger_than < d->large_request)
        d->large_request = (size_t)cfg->request_larger_than;
    d->budget.of_clients = d->clock_old_ticks = clock_ticks_per_ms();
    d->budget.slow = SLOW_MS * clock_ticks_per_ms();
}

struct guard *dispatch_guard(struct dispatch *d)
{
    return d->guard;
}

void dispatch_guard_released(struct dispatch *d)
{
    wait_end_queue(&d->guarded);
}

void dispatch_shard_changed(struct dispatch *d)
{
    wait_end_queue(&d->unserved);
}

bool dispatch_awaits_shard(const struct dispatch *d)
{
    return !list_empty(&d->unserved);
}
