/* A shard in strong mode for unit tests: real state machines, joined by links without delay, and three witnesses.
 *
 * The data set of a node is a counter that each write increments. Time passes only in run(), one millisecond at a time.
 * A test injects faults by setting the flags of a node. */
#pragma once

#include <criterion/criterion.h>
#include <stdio.h>
#include <stdlib.h>

#include "common/buf.h"
#include "common/witness.h"
#include "replication/membership.h"

enum { NODES = 3, WITNESSES = 3, TIMEOUT = 1000, NODE_TIMEOUT = 5000, FILES_ID = 77, ADMIN = 1, PORT_BASE = 7000 };

struct node {
    struct repl *r; /* NULL: it is down */
    struct repl_config config;
    struct repl_actions actions;
    struct repl_event later[64]; /* events that wait until the current actions are performed */
    int later_n;
    unsigned char starts;
    int value;
    struct buf file, reply, payload, stream;
    int snapshot_value, closes, saves, data_syncs;

    struct node *master; /* the other end of its link */
    uint64_t link, client;
    struct buf up, down; /* bytes in transit to and from the master */

    msec_t round_trip_ms, up_due; /* Its bytes for the master wait until it has added none for this long. */
    size_t up_seen;
    msec_t byte_ms, down_due;     /* Unless it is 0, each byte of the stream takes this long. */
    bool stream_waits;   /* as in struct repl_env */
    bool paused;         /* it takes no steps */
    bool cut;            /* its replication links deliver nothing */
    bool no_witnesses;   /* it cannot reach any witness */
    bool disk_full;
    msec_t shared_save_ms, handover_ms; /* as in struct repl_env */
    msec_t save_ms, saved_at; /* It is paused for this long in each save. */
};

static struct node nodes[NODES];
static struct node *const a = &nodes[0], *const b = &nodes[1], *const c = &nodes[2];
static struct witness witnesses[WITNESSES];
static int witnesses_up;
static msec_t now = 1000;
static uint64_t last_client = 100;

static inline void later(struct node *n, struct repl_event e)
{
    cr_assert_lt(n->later_n, 64);
    n->later[n->later_n++] = e;
}

static inline void unlink_replica(struct node *n)
{
    if (!n->master)
        return;
    later(n->master, (struct repl_event){ .kind = REPL_PEER_DOWN, .peer = n->client });
    later(n, (struct repl_event){ .kind = REPL_PEER_DOWN, .peer = n->link });
    n->master = NULL;
    buf_clear(&n->up);
    buf_clear(&n->down);
}

/* The replica at the given end of a link of n, or NULL. */
static inline struct node *replica_of(struct node *n, uint64_t peer)
{
    for (struct node *x = nodes; x < nodes + NODES; x++)
        if (peer & REPL_LINK ? x == n && x->master && x->link == peer : x->master == n && x->client == peer)
            return x;
    return NULL;
}

static inline void connect_to(struct node *n, const struct repl_action *act)
{
    struct node *master = &nodes[act->port - PORT_BASE];
    n->master = master->r ? master : NULL;
    n->link = act->peer;
    n->client = ++last_client;
    later(n, (struct repl_event){ .kind = master->r ? REPL_PEER_UP : REPL_PEER_DOWN, .peer = act->peer });
}

static inline void ask(struct node *n, const struct repl_action *act)
{
    struct witness_line question = { WITNESS_ASK, act->ask.witness, act->ask.own, act->ask.other }, answer;
    for (int i = 0; i < witnesses_up && !n->no_witnesses; i++)
        if (witnesses[i].id == question.witness && witness_answer(&witnesses[i], &question, &answer))
            later(n, (struct repl_event){ .kind = REPL_WITNESS_ANSWER,
                                          .witness = { answer.witness, .winner = answer.first,
                                                       .loser = answer.second } });
}

static inline void save(struct node *n, struct bytes text)
{
    n->saves++;
    if (!n->disk_full) {
        buf_clear(&n->file);
        buf_append(&n->file, text);
    }
    if (n->save_ms) {
        n->paused = true;
        n->saved_at = now + n->save_ms;
        return;
    }
    later(n, (struct repl_event){ .kind = REPL_STRONG_SAVED, .text = bytes_of_str(n->disk_full ? "disk full" : "") });
}

static inline void perform(struct node *n, const struct repl_action *act)
{
    struct node *x = replica_of(n, act->peer);
    switch (act->kind) {
    case REPL_CONNECT: connect_to(n, act); break;
    case REPL_SEND:
        if (x || act->peer == ADMIN)
            buf_append(!x ? &n->reply : act->peer & REPL_LINK ? &x->up : &x->down, act->bytes);
        break;
    case REPL_SEND_RANGE:
        if (x)
            buf_append(&x->down, bytes_of(act->blob->data + act->off, (size_t)(act->to - act->from)));
        break;
    case REPL_CLOSE:
        if (x)
            unlink_replica(x);
        break;
    case REPL_START_SNAPSHOT:
        n->snapshot_value = n->value;
        later(n, (struct repl_event){ .kind = REPL_SNAPSHOT_READY, .snapshot = act->snapshot, .n = 8 });
        break;
    case REPL_SEND_SNAPSHOT:
        if (x)
            buf_printf(&x->down, "%08d", n->snapshot_value);
        later(n, (struct repl_event){ .kind = REPL_SNAPSHOT_SENT, .peer = act->peer });
        break;
    case REPL_LOAD_BEGIN: buf_clear(&n->payload); break;
    case REPL_LOAD_CHUNK: buf_append(&n->payload, act->bytes); break;
    case REPL_LOAD_END:
        n->value = atoi(buf_cstr(&n->payload));
        later(n, (struct repl_event){ .kind = REPL_LOADED });
        break;
    case REPL_APPLY: buf_append(&n->stream, act->bytes); break;
    case REPL_APPLY_RESET: buf_clear(&n->stream); break;
    case REPL_STRONG_SAVE:
        n->data_syncs += act->on;
        save(n, act->bytes);
        break;
    case REPL_STRONG_CLOSE_HELD: n->closes++; break;
    case REPL_WITNESS_ASK: ask(n, act); break;
    case REPL_TRACE: cr_log_info("%lld %c: %s", (long long)now, (int)('a' + (n - nodes)), act->text.p); break;
    default: break;
    }
}

static inline void step_once(struct node *n, struct repl_event e)
{
    e.env = (struct repl_env){ .now = now, .stamp = now, .wall = 1700000000000 + now, .keys = (uint64_t)n->value,
                               .save_ms = n->shared_save_ms, .handover_ms = n->handover_ms,
                               .stream_waits = n->stream_waits };
    repl_step(n->r, &e, &n->actions);
    for (size_t i = 0; i < n->actions.n; i++)
        perform(n, &n->actions.v[i]);
}

static inline void drain(struct node *n)
{
    for (int i = 0; i < n->later_n; i++)
        step_once(n, n->later[i]);
    n->later_n = 0;
}

static inline void step(struct node *n, struct repl_event e)
{
    step_once(n, e);
    drain(n);
}

static inline void event(struct node *n, enum repl_event_kind kind, uint64_t number)
{
    step(n, (struct repl_event){ .kind = kind, .n = number });
}

/* Moves the first command of `from`, which is complete, to `text` and splits it. Returns its size in bytes. */
static inline size_t take_command(struct buf *from, char text[2048], struct bytes argv[32], int *ret_argc)
{
    snprintf(text, 2048, "%s", buf_cstr(from));
    char *p = text;
    *ret_argc = (int)strtol(p + 1, &p, 10);
    cr_assert(text[0] == '*' && *ret_argc <= 32, "not a command: %s", text);
    for (int i = 0; i < *ret_argc; i++) {
        size_t n = strtoul(p + 3, &p, 10);
        argv[i] = bytes_of(p + 2, n);
        p += 2 + n;
    }
    buf_consume(from, (size_t)(p + 2 - text));
    return (size_t)(p + 2 - text);
}

static inline void apply_one(struct node *n)
{
    char text[2048];
    struct bytes argv[32];
    int argc;
    size_t size = take_command(&n->stream, text, argv, &argc);
    bool writes = bytes_is(argv[0], "incr"), line = bytes_is(argv[0], "ping") && argc == 2;
    n->value += writes;
    step(n, (struct repl_event){ .kind = REPL_APPLIED, .offset = repl_offset(n->r) + (int64_t)size,
                                 .n = writes ? 0 : size, .text = line ? argv[1] : BYTES("") });
}

static inline void deliver_up(struct node *n)
{
    char text[2048];
    struct bytes argv[32];
    int argc;
    if (n->up.p[0] == '\n') {
        buf_consume(&n->up, 1);
        return;
    }
    take_command(&n->up, text, argv, &argc);
    if (bytes_is(argv[0], "ping"))
        buf_append_str(&n->down, "+PONG\r\n");
    else if (bytes_is(argv[0], "info"))
        buf_append_str(&n->down, "-ERR no INFO here\r\n");
    else
        step(n->master, (struct repl_event){ .kind = REPL_COMMAND, .peer = n->client,
                                             .command = { .argc = argc, .argv = argv, .ip = BYTES("host") } });
}

static inline bool has_command(struct buf *stream)
{
    long lines = 0;
    for (size_t i = 0; i < stream->n; i++)
        lines += stream->p[i] == '\n';
    return lines > 0 && lines > 2 * strtol(buf_cstr(stream) + 1, NULL, 10);
}

static inline void deliver_down(struct node *n)
{
    struct buf in = BUF_INIT(BUF_UNLIMITED);
    buf_append(&in, bytes_of(n->down.p, n->byte_ms ? 1 : n->down.n));
    buf_consume(&n->down, in.n);
    n->down_due = now + (repl_link_up(n->r) ? n->byte_ms : 0);
    step(n, (struct repl_event){ .kind = REPL_PEER_BYTES, .peer = n->link, .bytes = buf_bytes(&in) });
    buf_done(&in);
    while (has_command(&n->stream))
        apply_one(n);
}

/* Does one thing that is due for this node or its link. */
static inline bool progress(struct node *n)
{
    if (n->r && n->saved_at == now) {
        n->paused = false;
        n->saved_at = 0;
        event(n, REPL_STRONG_SAVED, 0);
    }
    bool open = n->master && !n->cut && !n->master->cut;
    n->up_due = n->up.n > n->up_seen ? now + n->round_trip_ms : n->up_due;
    n->up_seen = n->up.n;
    if (open && n->up.n && now >= n->up_due && !n->master->paused && !n->master->later_n) {
        deliver_up(n);
        return true;
    }
    if (!n->r || n->paused)
        return false;
    if (n->later_n)
        drain(n);
    else if (open && n->down.n && (!n->byte_ms || now >= n->down_due))
        deliver_down(n);
    else if (repl_deadline(n->r) <= now)
        event(n, REPL_TICK, 0);
    else
        return false;
    return true;
}

static inline void hear_witnesses(struct node *n)
{
    for (int i = 0; i < witnesses_up && n->r && !n->paused && !n->no_witnesses; i++)
        step(n, (struct repl_event){ .kind = REPL_WITNESS_HEARD,
                                     .witness = { witnesses[i].id, .name = bytes_of(&"xyz"[i], 1) } });
}

static inline void run(msec_t ms)
{
    for (msec_t end = now + ms;; now++) {
        for (int i = 0; i < NODES && now % 500 == 0; i++)
            hear_witnesses(&nodes[i]);
        for (int rounds = 0; progress(a) + progress(b) + progress(c) > 0; rounds++)
            cr_assert_lt(rounds, 1000, "the nodes never come to rest");
        if (now == end)
            return;
    }
}

/* ---- processes ---- */

/* `master` may be NULL. `e` may describe the data files; without them, the node is empty. */
static inline void start_with(struct node *n, const struct node *master, struct repl_event e)
{
    unsigned char seed[REPL_SEED_BYTES] = { (unsigned char)(n - nodes), ++n->starts };
    n->r = repl_new(&n->config, seed);
    n->later_n = 0;
    n->value = e.started.files_id ? n->value : 0;
    e.kind = REPL_STARTED;
    e.follow.host = bytes_of_str(master ? "host" : "");
    e.follow.port = master ? master->config.listening_port : 0;
    e.started.strong_file.exists = n->file.n > 0;
    e.started.strong_file.text = buf_bytes(&n->file);
    step(n, e);
}

static inline void start(struct node *n, const struct node *master)
{
    start_with(n, master, (struct repl_event){ 0 });
}

static inline void crash(struct node *n)
{
    for (struct node *x = nodes; x < nodes + NODES; x++)
        if (x == n || x->master == n)
            unlink_replica(x);
    repl_free(n->r);
    n->r = NULL;
    n->later_n = 0;
    buf_clear(&n->stream);
}

static inline void shard_init(void)
{
    for (int i = 0; i < NODES; i++) {
        struct node *n = &nodes[i];
        n->file = n->reply = n->payload = n->stream = n->up = n->down = BUF_INIT(BUF_UNLIMITED);
        n->config = (struct repl_config){
            .listening_port = PORT_BASE + i, .timeout_ms = 60000, .ping_period_ms = 10000, .backlog_size = 1 << 20,
            .backlog_ttl_ms = 5000, .empty_master_guard = true, .guard_ms = 5000, .min_replicas_max_lag_ms = 10000,
            .strong = true, .strong_timeout_ms = TIMEOUT,
        };
    }
    for (int i = 0; i < WITNESSES; i++)
        witness_init(&witnesses[i], (uint64_t)i + 1);
}

static inline void shard_done(void)
{
    for (struct node *n = nodes; n < nodes + NODES; n++) {
        struct buf *bufs[] = { &n->file, &n->reply, &n->payload, &n->stream, &n->up, &n->down };
        for (size_t i = 0; i < sizeof(bufs) / sizeof(*bufs); i++)
            buf_done(bufs[i]);
        repl_free(n->r);
        repl_actions_done(&n->actions);
    }
    for (int i = 0; i < WITNESSES; i++)
        witness_done(&witnesses[i]);
}

/* ---- clients and operators ---- */

static inline void write_to(struct node *n)
{
    cr_assert_null(repl_strong_refusal(n->r));
    cr_assert(repl_writes_allowed(n->r, now));
    n->value++;
    repl_append(n->r, BYTES("*1\r\n$4\r\nINCR\r\n"));
    event(n, REPL_APPENDED, 0);
}

/* Would the reply to a command that runs now be sent at once? */
static inline bool answers(const struct node *n)
{
    struct strong_fence f = repl_strong_fence(n->r);
    return f.serving && (!f.on || (f.commit >= repl_last_change(n->r) && f.lease_until > now));
}

static inline const char *command(struct node *n, const char *line)
{
    struct bytes argv[32], rest = bytes_of_str(line);
    int argc = 0;
    while (rest.n)
        argv[argc++] = field_take(&rest, ' ');
    buf_clear(&n->reply);
    step(n, (struct repl_event){ .kind = REPL_COMMAND, .peer = ADMIN, .command = { .argc = argc, .argv = argv } });
    return buf_cstr(&n->reply);
}

static inline void point(struct node *n, const struct node *master)
{
    char line[64];
    snprintf(line, sizeof(line), "REPLICAOF host %d", master->config.listening_port);
    cr_assert_eq(command(n, line)[0], '+');
}

static inline void reconfigure(struct node *n)
{
    step(n, (struct repl_event){ .kind = REPL_CONFIGURED, .config = &n->config });
}

static inline struct strong_view view(const struct node *n)
{
    struct strong_view v;
    repl_strong_view(n->r, now, &v);
    return v;
}

#define is_in(n, expected) cr_assert_str_eq(strong_state_name(repl_strong_state((n)->r)), expected)
#define contains(text, part)                                         \
    do {                                                             \
        const char *text_ = (text);                                  \
        cr_assert(text_ && strstr(text_, part), "it is: %s", text_); \
    } while (0)

/* Node a becomes the master of `size` members, which all have one write. */
static inline void found(int size, int witness_count)
{
    witnesses_up = witness_count;
    for (int i = 0; i < size; i++)
        start(&nodes[i], i ? a : NULL);
    run(2100);
    write_to(a);
    run(0);
    cr_assert_eq(view(a).members, size);
    for (int i = 0; i < size; i++)
        cr_assert(answers(&nodes[i]) && nodes[i].value == 1);
}
