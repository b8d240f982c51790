/* See migration_node.h. Links use the client port, so a fault can hit them and spare the cluster bus. On a link, the
 * data is `PUT key value`, where the value 0 deletes the key. */
#include "tests/sim/migration_node.h"

#include "common/memory/alloc.h"
#include "tests/sim/addresses.h"
#include "common/assert.h"
#include "common/num.h"
#include "server/drivers/cluster/cluster_repl.h"
#include "tests/sim/node_inner.h"
#include "tests/sim/tx_play.h"

enum { LINKS_MAX = 64, WORDS_MAX = 8 * NODE_KEYS, SYNCS_MAX = 256, COPY_MS = 15 };
enum work { WORK_COPY, WORK_DRAIN, WORK_PERSIST, WORKS };

struct link {
    uint64_t end;     /* 0 = free */
    migration_id job; /* 0 until the target has accepted it */
    bool awaits_reply, forwards;
    bool is_saved;     /* no key has arrived since the last save */
    uint32_t uncopied; /* a bit for each key */
    struct buf in;
};

struct migration_node {
    struct crew *crew;
    struct world *w;
    int i;
    struct bus_node *bus;
    struct node *data;
    struct link links[LINKS_MAX];
    int links_n;
    struct link *requester; /* whose REQUEST the machine is handling */
    struct buf from_master; /* commands of the replication stream that the machine has not seen yet */
    struct {
        uint64_t ticket;
        int64_t offset;
    } syncs[SYNCS_MAX];
    int syncs_n;
    uint64_t online[CREW_MAX * 2]; /* the connections of the replicas that have been told about the jobs */
    int online_n;
    bool settling;
    struct arena arena;
    struct buf text;
};

static const struct cluster *machine_of(const struct migration_node *m)
{
    return bus_node_machine(m->bus);
}

static struct cluster_reply give(struct migration_node *m, struct migration_event e)
{
    return bus_node_step(m->bus, &(struct cluster_event){ .kind = CLUSTER_MIGRATION, .migration = &e });
}

static void encode(struct buf *b, size_t argc, const struct bytes *argv)
{
    append_header(b, '*', argc);
    for (size_t i = 0; i < argc; i++)
        append_bulk(b, argv[i]);
}

/* Takes a whole command off the front of `in`. Its arguments are valid until the next call. */
static bool take_command(struct migration_node *m, struct buf *in, struct resp_command *ret)
{
    static const struct resp_limits limits = { 1 << 20, true };
    struct resp_parser parser = { 0 };
    if (!in->n)
        return false;
    arena_reset(&m->arena);
    *ret = (struct resp_command){ 0 };
    bool whole = resp_parse(&parser, arena_copy(&m->arena, buf_bytes(in)), &limits, &m->arena, ret) == RESP_COMMAND;
    if (whole)
        ret->argv = memcpy(arena_alloc(&m->arena, (size_t)ret->argc * sizeof(struct bytes)), ret->argv,
                           (size_t)ret->argc * sizeof(struct bytes));
    resp_parser_done(&parser);
    if (whole)
        buf_consume(in, ret->used);
    return whole;
}

/* ---- links ---- */

static struct link *link_by_end(struct migration_node *m, uint64_t end)
{
    for (int i = 0; i < m->links_n; i++)
        if (m->links[i].end == end)
            return &m->links[i];
    return NULL;
}

static struct link *link_of_job(struct migration_node *m, migration_id job)
{
    for (int i = 0; i < m->links_n; i++)
        if (m->links[i].end && m->links[i].job == job)
            return &m->links[i];
    return NULL;
}

static struct link *link_add(struct migration_node *m, uint64_t end)
{
    struct link *l = link_by_end(m, 0);
    if (!l) {
        ASSERT(m->links_n < LINKS_MAX);
        l = &m->links[m->links_n++];
    }
    *l = (struct link){ .end = end, .in = BUF_INIT(BUF_UNLIMITED) };
    return l;
}

static void link_forget(struct link *l)
{
    buf_done(&l->in);
    *l = (struct link){ 0 };
}

static void send_command(struct migration_node *m, const struct link *l, size_t argc, const struct bytes *argv)
{
    buf_clear(&m->text);
    encode(&m->text, argc, argv);
    world_send(m->w, l->end, buf_bytes(&m->text));
}

static void send_key(struct migration_node *m, const struct link *l, int key)
{
    char k[24], v[24];
    struct bytes argv[] = { BYTES("PUT"), bytes_of(k, num_format_u64(k, (uint64_t)key)),
                            bytes_of(v, num_format_u64(v, node_key(m->data, key))) };
    send_command(m, l, 3, argv);
}

static bool moves_key(const struct migration_node *m, const struct link *l, int key)
{
    return migration_of_slot(machine_of(m), bus_node_key_slot(m->crew, key)) == l->job;
}

static void take_key(struct migration_node *m, struct link *l, const struct resp_command *cmd)
{
    uint64_t key, value;
    bool parsed = cmd->argc == 3 && num_parse_u64(cmd->argv[1], &key) && num_parse_u64(cmd->argv[2], &value);
    if (!parsed || !moves_key(m, l, (int)key) ||
        !cluster_serves(migration_hidden(machine_of(m)), bus_node_key_slot(m->crew, (int)key)))
        world_fail(m->w, "import-not-hidden", "node %d is sent a key of a slot that it does not import", m->i);
    l->is_saved = false;
    node_apply(m->data, (int)key, value);
}

static void take_request(struct migration_node *m, struct link *l, struct migration_event e)
{
    uint8_t with_keys[CLUSTER_SLOTS / 8] = { 0 };
    uint64_t end = l->end;
    bus_node_slots_with_keys(m->bus, with_keys);
    e.kind = MIGRATION_REQUEST;
    e.slots_with_keys = with_keys;
    m->requester = l;
    struct cluster_reply reply = give(m, e);
    if (!reply.error)
        return; /* ACCEPT has answered */
    buf_clear(&m->text);
    buf_printf(&m->text, "-%.*s\r\n", (int)reply.text.n, reply.text.p);
    world_send(m->w, end, buf_bytes(&m->text));
}

static void run(struct migration_node *m, struct link *l, const struct resp_command *cmd)
{
    struct migration_event e = { MIGRATION_MESSAGE, l->job, cmd->argv + 2, (size_t)cmd->argc - 2 };
    if (bytes_is(cmd->argv[0], "put"))
        take_key(m, l, cmd);
    else if (bytes_is(cmd->argv[0], "accounts"))
        tx_play_import(m->crew->transactions, m->i, cmd->argv[1]);
    else if (e.argc == 3 && bytes_is(e.argv[1], "ouro-tx"))
        tx_play_import_ended(m->crew->transactions, m->i, e.argv[2]);
    else if (!l->job)
        take_request(m, l, e);
    else if (!m->crew->like_valkey || !bytes_is(e.argv[0], "capa"))
        (void)give(m, e);
}

static bool take_reply(struct migration_node *m, struct link *l)
{
    const char *end = l->in.n ? memchr(l->in.p, '\n', l->in.n) : NULL;
    if (!end)
        return false;
    size_t n = (size_t)(end - l->in.p) + 1;
    struct bytes line = arena_copy(&m->arena, bytes_of(l->in.p, n - 2));
    buf_consume(&l->in, n);
    l->awaits_reply = false;
    (void)give(m, (struct migration_event){ MIGRATION_REPLY, l->job, .text = line });
    return true;
}

static void on_bytes(void *self, uint64_t end, struct bytes bytes)
{
    struct migration_node *m = self;
    struct link *l = link_by_end(m, end);
    struct resp_command cmd;
    m->settling = true; /* the arguments of a command are in the arena */
    buf_append(&l->in, bytes);
    if (!l->awaits_reply || take_reply(m, l))
        while ((l = link_by_end(m, end)) && take_command(m, &l->in, &cmd))
            run(m, l, &cmd);
    m->settling = false;
    migration_node_settle(m);
}

static void on_accepted(void *self, uint64_t end, int from)
{
    (void)link_add(self, end);
}

static void on_up(void *self, uint64_t end)
{
    struct migration_node *m = self;
    struct link *l = link_by_end(m, end);
    l->awaits_reply = true;
    (void)give(m, (struct migration_event){ MIGRATION_CONNECTED, l->job });
}

static void on_down(void *self, uint64_t end)
{
    struct migration_node *m = self;
    struct link *l = link_by_end(m, end);
    migration_id job = l->job;
    link_forget(l);
    (void)give(m, (struct migration_event){ MIGRATION_FAILED, job });
}

static bool owns(void *self, uint64_t end)
{
    const struct buf *all = &((struct migration_node *)self)->crew->migration_links;
    return end / 2 < all->n && all->p[end / 2];
}

void migration_node_cut(struct migration_node *m)
{
    for (int i = 0; i < m->links_n; i++) {
        uint64_t end = m->links[i].end;
        if (!end)
            continue;
        world_close(m->w, end);
        on_down(m, end);
    }
}

/* ---- actions ---- */

static void connect_to(struct migration_node *m, const struct migration_action *a)
{
    struct buf *all = &m->crew->migration_links;
    struct destination to = addresses_route(m->crew->addresses, bytes_of_str(a->ip), a->port, ADDRESS_CLIENTS);
    int host = to.node < 0 ? addresses_nowhere(m->crew->addresses) : to.host;
    struct link *l = link_add(m, world_connect(m->w, node_host(m->data), host));
    l->job = a->job;
    while (all->n <= l->end / 2)
        buf_append_char(all, all->n == l->end / 2 ? '1' : '\0');
}

static void later(struct migration_node *m, migration_id job, enum work work, msec_t max_ms)
{
    msec_t at = world_now(m->w) + (msec_t)world_between(m->w, 0, (uint64_t)max_ms);
    world_timer(m->w, bus_node_host(m->bus), at, MIGRATION_TIMER + job * WORKS + work);
}

static void begin_copy(struct migration_node *m, struct link *l)
{
    l->forwards = true;
    for (int key = 0; key < m->crew->keys; key++)
        l->uncopied |= (uint32_t)moves_key(m, l, key) << key;
    later(m, l->job, WORK_COPY, COPY_MS);
}

static void act_on_link(struct migration_node *m, struct link *l, const struct migration_action *a)
{
    if (a->kind == MIGRATION_SEND) {
        send_command(m, l, a->argc, a->argv);
    } else if (a->kind == MIGRATION_COPY) {
        begin_copy(m, l);
    } else if (a->kind == MIGRATION_DRAIN) {
        later(m, l->job, WORK_DRAIN, 3);
    } else if (a->kind == MIGRATION_CLOSE) {
        (world_chance(m->w, 90) ? world_close_sent : world_close)(m->w, l->end);
        link_forget(l);
    }
}

void migration_node_act(struct migration_node *m, const struct migration_action *a)
{
    struct link *l = a->job ? link_of_job(m, a->job) : NULL;
    switch (a->kind) {
    case MIGRATION_CONNECT:
        connect_to(m, a);
        break;
    case MIGRATION_ACCEPT:
        m->requester->job = a->job;
        world_send(m->w, m->requester->end, BYTES("+OK\r\n"));
        break;
    case MIGRATION_REPLICATE:
        if (repl_is_replica(node_repl(m->data))) { /* promoted, but still loading; moves_replicate drops it too */
            ASSERT(!cluster_is_replica(machine_of(m)));
            break;
        }
        buf_clear(&m->text);
        encode(&m->text, a->argc, a->argv);
        node_propagate(m->data, buf_bytes(&m->text), false);
        break;
    case MIGRATION_PERSIST:
        later(m, a->job, WORK_PERSIST, a->job ? COPY_MS : 2000);
        break;
    case MIGRATION_SYNC:
        ASSERT(m->syncs_n < SYNCS_MAX);
        m->syncs[m->syncs_n].ticket = a->ticket;
        m->syncs[m->syncs_n++].offset = node_request_acks(m->data);
        break;
    default:
        if (l)
            act_on_link(m, l, a);
    }
}

static void persist(struct migration_node *m, migration_id job)
{
    struct link *l = job ? link_of_job(m, job) : NULL;
    if (!(l && l->is_saved) && !node_persist(m->data))
        return later(m, job, WORK_PERSIST, 100);
    if (l)
        l->is_saved = true;
    if (job)
        (void)give(m, (struct migration_event){ MIGRATION_PERSISTED, job });
}

static void drain(struct migration_node *m, const struct link *l)
{
    struct buf state = BUF_INIT(BUF_UNLIMITED), ended = BUF_INIT(BUF_UNLIMITED);
    uint32_t keys = 0;
    for (int key = 0; key < m->crew->keys; key++)
        keys |= (uint32_t)moves_key(m, l, key) << key;
    if (!tx_play_export(m->crew->transactions, m->i, keys, &state, &ended)) {
        later(m, l->job, WORK_DRAIN, 30);
        return (void)give(m, (struct migration_event){ MIGRATION_LOCKED, l->job });
    }
    if (state.n)
        send_command(m, l, 2, (struct bytes[]){ BYTES("ACCOUNTS"), buf_bytes(&state) });
    buf_done(&state);
    (void)give(m, (struct migration_event){ MIGRATION_DRAINED, l->job, .text = buf_bytes(&ended) });
    buf_done(&ended);
}

void migration_node_timer(struct migration_node *m, uint64_t tag)
{
    migration_id job = (tag - MIGRATION_TIMER) / WORKS;
    if ((tag - MIGRATION_TIMER) % WORKS == WORK_PERSIST)
        return persist(m, job);
    struct link *l = link_of_job(m, job);
    if (!l)
        return;
    if ((tag - MIGRATION_TIMER) % WORKS == WORK_DRAIN) {
        drain(m, l);
    } else if (!l->uncopied) {
        (void)give(m, (struct migration_event){ MIGRATION_COPIED, job });
    } else {
        int key = __builtin_ctz(l->uncopied);
        l->uncopied &= l->uncopied - 1;
        if (node_key(m->data, key))
            send_key(m, l, key);
        later(m, job, WORK_COPY, COPY_MS);
    }
}

void migration_node_wrote(struct migration_node *m, int key)
{
    for (int i = 0; i < m->links_n; i++) {
        const struct link *l = &m->links[i];
        if (l->forwards && !(l->uncopied >> key & 1) && moves_key(m, l, key))
            send_key(m, l, key);
    }
}

/* ---- replication ---- */

/* The replication half may be in the middle of its stream, so the command waits for the end of its turn. */
static void on_master_command(void *self, int argc, const struct bytes *argv)
{
    encode(&((struct migration_node *)self)->from_master, (size_t)argc, argv);
}

static bool has_new_replica(struct migration_node *m)
{
    struct repl_view v;
    uint64_t online[CREW_MAX * 2];
    int n = 0, known = 0;
    repl_view(node_repl(m->data), node_now(m->data), &v);
    for (int i = 0; i < v.replicas && n < CREW_MAX * 2; i++) {
        struct repl_replica_view r;
        repl_replica_at(node_repl(m->data), i, node_now(m->data), &r);
        if (r.state != REPL_REPLICA_ONLINE)
            continue;
        online[n++] = r.peer;
        for (int k = 0; k < m->online_n; k++)
            known += m->online[k] == r.peer;
    }
    memcpy(m->online, online, (size_t)n * sizeof(*online));
    m->online_n = n;
    return known < n;
}

static bool give_next(struct migration_node *m)
{
    struct resp_command cmd;
    if (take_command(m, &m->from_master, &cmd)) {
        (void)give(m, (struct migration_event){ MIGRATION_FROM_MASTER, 0, cmd.argv + 2, (size_t)cmd.argc - 2 });
        return true;
    }
    if (!migration_running(machine_of(m)) || cluster_is_replica(machine_of(m))) {
        m->syncs_n = 0;
        return false;
    }
    if (has_new_replica(m)) {
        (void)give(m, (struct migration_event){ MIGRATION_REPLICA_ONLINE });
        return true;
    }
    if (!m->syncs_n ||
        !cluster_repl_shard_has(machine_of(m), node_repl(m->data), m->syncs[0].offset, node_now(m->data)))
        return false;
    uint64_t ticket = m->syncs[0].ticket;
    memmove(m->syncs, m->syncs + 1, (size_t)--m->syncs_n * sizeof(*m->syncs));
    (void)give(m, (struct migration_event){ MIGRATION_SYNCED, .ticket = ticket });
    return true;
}

void migration_node_settle(struct migration_node *m)
{
    if (m->settling)
        return;
    m->settling = true;
    while (give_next(m))
        ;
    m->settling = false;
}

/* ---- commands ---- */

static struct bytes number(struct migration_node *m, int value)
{
    return arena_printf(&m->arena, "%d", value);
}

bool migration_node_start(struct migration_node *m, uint32_t keys, bool together, const struct bus_node *target)
{
    struct bytes argv[WORDS_MAX];
    size_t n = 0;
    arena_reset(&m->arena);
    for (uint32_t left = keys; left; left &= left - 1) {
        struct cluster_range r = m->crew->key_slots[__builtin_ctz(left)];
        if (left == keys || !together)
            argv[n++] = BYTES("SLOTSRANGE");
        argv[n++] = number(m, r.first);
        argv[n++] = number(m, r.last);
        if (together && left & (left - 1))
            continue;
        argv[n++] = BYTES("NODE");
        argv[n++] = bytes_of_str(bus_node_name(target));
    }
    return !give(m, (struct migration_event){ MIGRATION_START, 0, argv, n }).error;
}

bool migration_node_start_classic(struct migration_node *m, int key)
{
    return !give(m, (struct migration_event){ MIGRATION_START_CLASSIC, .slot = bus_node_key_slot(m->crew, key) }).error;
}

void migration_node_cancel(struct migration_node *m)
{
    (void)give(m, (struct migration_event){ MIGRATION_CANCEL });
}

/* ---- life ---- */

struct migration_node *migration_node_new(struct crew *crew, int i, struct bus_node *bus, struct node *data)
{
    static const struct host_ops ops = { .accepted = on_accepted, .up = on_up, .bytes = on_bytes, .down = on_down };
    struct migration_node *m = mem_zalloc(sizeof(*m));
    m->crew = crew;
    m->w = crew->w;
    m->i = i;
    m->bus = bus;
    m->data = data;
    m->from_master = m->text = BUF_INIT(BUF_UNLIMITED);
    node_host_guest(data, (struct node_guest){ m, &ops, owns, on_master_command });
    return m;
}

void migration_node_crashed(struct migration_node *m)
{
    for (int i = 0; i < m->links_n; i++)
        link_forget(&m->links[i]);
    m->links_n = m->syncs_n = m->online_n = 0;
    tx_play_crashed(m->crew->transactions, m->i);
    buf_clear(&m->from_master);
}

void migration_node_free(struct migration_node *m)
{
    migration_node_crashed(m);
    buf_done(&m->from_master);
    buf_done(&m->text);
    arena_done(&m->arena);
    mem_free(m);
}
