/* See sentinel_node.h. The driver corresponds to server/drivers/sentinel/sentinel.c. */
#include "tests/sim/sentinel_node.h"

#include <inttypes.h>

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/resp/parse.h"
#include "common/text.h"
#include "sentinel/inner.h"
#include "tests/sim/clock.h"
#include "tests/sim/rules.h"
#include "tests/sim/witness_disk.h"

enum { SOCKETS_MAX = 64, LINES_MAX = 64 };
#define WALL_START INT64_C(1700000000000)

struct socket {
    uint64_t end;        /* 0 = free */
    sentinel_conn_id id; /* 0 for a connection that it accepted */
    int peer;
    struct buf in;
    struct resp_parser parser;
};

struct sentinel_node {
    struct council *council;
    struct world *w;
    int host;
    struct sentinel *machine; /* NULL while it is down */
    struct sentinel_actions actions;
    struct buf file;
    struct witness_disk witness;
    bool saw_shard;
    msec_t clock_offset, skew_ms; /* of its monotonic and wall clocks, from the world time */
    struct socket sockets[SOCKETS_MAX];
    int sockets_n; /* entries from here on are free */
    struct arena arena;
    uint64_t config_epoch; /* the highest that it has had, in any of its processes */
};

struct cast_vote {
    uint64_t epoch;
    int voter;
    char candidate[SENTINEL_ID_LEN];
};

struct configuration {
    uint64_t epoch;
    int master;
};

/* ---- checks ---- */

/* NOLINTBEGIN(bugprone-macro-parentheses): `type` and `r` form a declaration. */
#define EACH_RECORD(type, r, b) \
    for (const type *r = (const type *)(const void *)(b).p; (b).n && (const char *)r < (b).p + (b).n; r++)
/* NOLINTEND(bugprone-macro-parentheses) */

static struct master *monitored(const struct sentinel_node *s)
{
    EACH_INSTANCE(&s->machine->masters, i)
        return master_of(i);
    PANIC("a Sentinel has forgotten its master");
}

static void check_vote(struct sentinel_node *s)
{
    const struct master *m = monitored(s);
    struct cast_vote ballot = { .epoch = m->ballot.vote.epoch, .voter = s->host };
    memcpy(ballot.candidate, m->ballot.vote.candidate, SENTINEL_ID_LEN);
    EACH_RECORD(struct cast_vote, b, s->council->votes)
        if (b->epoch == ballot.epoch && b->voter == s->host)
            world_fail(s->w, "two-votes", "%s votes twice in epoch %" PRIu64, world_name(s->w, s->host), b->epoch);
    world_moment(s->w, s->host, -1);
    buf_append(&s->council->votes, bytes_of(&ballot, sizeof(ballot)));
}

static void check_leader(struct sentinel_node *s)
{
    const struct master *m = monitored(s);
    int granted = 0;
    if (is_forced(m)) {
        buf_append(&s->council->forced_epochs, bytes_of(&m->failover_epoch, sizeof(m->failover_epoch)));
        return;
    }
    EACH_RECORD(struct cast_vote, b, s->council->votes)
        granted += b->epoch == m->failover_epoch && memcmp(b->candidate, s->machine->id, SENTINEL_ID_LEN) == 0;
    if (granted <= s->council->size / 2)
        world_fail(s->w, "no-majority", "%s leads epoch %" PRIu64 " with %d of %d votes", world_name(s->w, s->host),
                   m->failover_epoch, granted, s->council->size);
}

static bool was_forced(const struct council *council, uint64_t epoch)
{
    EACH_RECORD(uint64_t, forced, council->forced_epochs)
        if (*forced == epoch)
            return true;
    return false;
}

/* A configuration epoch never goes back, and it names one master. */
static void check_configuration(struct sentinel_node *s)
{
    struct configuration now = { monitored(s)->config_epoch, sentinel_node_master(s) };
    const char *name = world_name(s->w, s->host);
    if (now.epoch < s->config_epoch)
        world_fail(s->w, "epoch-went-back", "%s has config epoch %" PRIu64 " after %" PRIu64, name, now.epoch,
                   s->config_epoch);
    if (now.epoch > s->config_epoch)
        world_moment(s->w, s->host, -1);
    s->config_epoch = now.epoch;
    EACH_RECORD(struct configuration, c, s->council->configurations) {
        if (c->epoch != now.epoch)
            continue;
        if (c->master != now.master && !was_forced(s->council, now.epoch))
            world_fail(s->w, "two-masters", "config epoch %" PRIu64 " names %s, but %s on %s", now.epoch,
                       world_name(s->w, c->master), world_name(s->w, now.master), name);
        s->council->split_by_force |= c->master != now.master;
        return;
    }
    buf_append(&s->council->configurations, bytes_of(&now, sizeof(now)));
}

/* ---- sockets ---- */

static struct socket *socket_by_end(struct sentinel_node *s, uint64_t end)
{
    for (int i = 0; i < s->sockets_n; i++)
        if (s->sockets[i].end == end)
            return &s->sockets[i];
    return NULL;
}

static struct socket *socket_by_id(struct sentinel_node *s, sentinel_conn_id id)
{
    for (int i = 0; i < s->sockets_n; i++)
        if (s->sockets[i].id == id)
            return &s->sockets[i];
    return NULL;
}

static void socket_add(struct sentinel_node *s, uint64_t end, sentinel_conn_id id, int peer)
{
    struct socket *k = socket_by_end(s, 0);
    if (!k) {
        ASSERT(s->sockets_n < SOCKETS_MAX);
        k = &s->sockets[s->sockets_n++];
    }
    *k = (struct socket){ .end = end, .id = id, .peer = peer, .in = BUF_INIT(1 << 20) };
}

static void socket_forget(struct socket *k)
{
    buf_done(&k->in);
    resp_parser_done(&k->parser);
    *k = (struct socket){ 0 };
}

/* ---- actions ---- */

static struct sentinel_env environment(const struct sentinel_node *s)
{
    return (struct sentinel_env){ s->clock_offset + world_now(s->w), WALL_START + world_now(s->w) + s->skew_ms };
}

static void write_line(void *ctx, struct bytes line)
{
    buf_append(ctx, line);
    buf_append_char(ctx, '\n');
}

static void perform(struct sentinel_node *s, const struct sentinel_action *a)
{
    struct socket *k = a->conn ? socket_by_id(s, a->conn) : NULL;
    if (a->kind == SENTINEL_CONNECT) {
        socket_add(s, world_connect(s->w, s->host, a->port - 1), a->conn, a->port - 1);
    } else if (a->kind == SENTINEL_SEND && k) {
        world_send(s->w, k->end, a->text);
    } else if (a->kind == SENTINEL_CLOSE && k) {
        world_close(s->w, k->end);
        socket_forget(k);
    } else if (a->kind == SENTINEL_LOG) {
        rules_note(a->text.p);
        world_trace(s->w, s->host, "%s", a->text.p);
    } else if (a->kind == SENTINEL_EVENT) {
        rules_note(a->name);
        world_trace(s->w, s->host, "%s %s", a->name, a->text.p);
        if (strcmp(a->name, "+vote-for-leader") == 0)
            check_vote(s);
        if (strcmp(a->name, "+elected-leader") == 0)
            check_leader(s);
    }
}

static void perform_all(struct sentinel_node *s)
{
    if (s->machine->witness.unsaved && s->machine->witness.id == s->witness.id)
        s->saw_shard = s->machine->witness.shards_n > 0; /* Turning the mode off clears it. */
    s->saw_shard |= s->machine->witness.shards_n > 0;
    witness_disk_flush(&s->witness, s->w, sentinel_witness(s->machine));
    if (s->actions.save) {
        buf_clear(&s->file);
        sentinel_lines(s->machine, write_line, &s->file);
    }
    for (size_t i = 0; i < s->actions.n; i++)
        perform(s, &s->actions.v[i]);
    check_configuration(s);
}

static void step(struct sentinel_node *s, struct sentinel_event e)
{
    e.env = environment(s);
    sentinel_step(s->machine, &e, &s->actions);
    perform_all(s);
}

/* ---- commands ---- */

/* `end` gets the reply; 0 is the operator. */
static void run_sentinel(struct sentinel_node *s, uint64_t end, int argc, const struct bytes *argv)
{
    struct sentinel_env env = environment(s);
    struct writer_buf reply;
    writer_buf_init(&reply, 2);
    bool known = sentinel_command(s->machine, &env, argc, argv, &reply.w, &s->actions);
    ASSERT(known);
    world_send(s->w, end, writer_buf_bytes(&reply));
    writer_buf_done(&reply);
    perform_all(s);
}

static void run(struct sentinel_node *s, uint64_t end, const struct resp_command *cmd)
{
    struct sentinel_env env = environment(s);
    if (bytes_is(cmd->argv[0], "sentinel")) {
        run_sentinel(s, end, cmd->argc, cmd->argv);
    } else if (bytes_is(cmd->argv[0], "publish")) {
        world_send(s->w, end, BYTES(":1\r\n"));
        sentinel_hello(s->machine, &env, cmd->argv[2], &s->actions);
        perform_all(s);
    } else {
        world_send(s->w, end, bytes_is(cmd->argv[0], "ping") ? BYTES("+PONG\r\n") : BYTES("+OK\r\n"));
    }
}

/* ---- what the world tells ---- */

static void on_accepted(void *self, uint64_t end, int from)
{
    socket_add(self, end, 0, from);
}

static void on_up(void *self, uint64_t end)
{
    struct sentinel_node *s = self;
    const struct socket *k = socket_by_end(s, end);
    step(s, (struct sentinel_event){ .kind = SENTINEL_UP, .conn = k->id,
                                     .bytes = bytes_of_str(world_name(s->w, k->peer)),
                                     .local = bytes_of_str(world_name(s->w, s->host)) });
}

static void on_bytes(void *self, uint64_t end, struct bytes bytes)
{
    static const struct resp_limits limits = { 1 << 20, true };
    struct sentinel_node *s = self;
    struct socket *k = socket_by_end(s, end);
    if (k->id) {
        step(s, (struct sentinel_event){ .kind = SENTINEL_INPUT, .conn = k->id, .bytes = bytes });
        return;
    }
    buf_append(&k->in, bytes);
    while (k->in.n) {
        struct resp_command cmd = { 0 };
        arena_reset(&s->arena);
        enum resp_status status = resp_parse(&k->parser, buf_bytes(&k->in), &limits, &s->arena, &cmd);
        if (status == RESP_MORE)
            return;
        ASSERT(status == RESP_COMMAND);
        run(s, end, &cmd);
        buf_consume(&k->in, cmd.used);
    }
}

static void on_sent(void *self, uint64_t end, size_t queued)
{
}

static void on_down(void *self, uint64_t end)
{
    struct sentinel_node *s = self;
    struct socket *k = socket_by_end(s, end);
    sentinel_conn_id id = k->id;
    socket_forget(k);
    if (id)
        step(s, (struct sentinel_event){ .kind = SENTINEL_DOWN, .conn = id });
}

/* Only a tick moves the deadline. */
static void arm(struct sentinel_node *s)
{
    world_timer(s->w, s->host, sentinel_deadline(s->machine) - s->clock_offset, 0);
}

static void on_timer(void *self, uint64_t tag)
{
    step(self, (struct sentinel_event){ .kind = SENTINEL_TICK });
    arm(self);
}

static void load(struct sentinel_node *s)
{
    struct sentinel_line lines[LINES_MAX];
    int count = 0;
    arena_reset(&s->arena);
    for (struct bytes rest = buf_bytes(&s->file); rest.n;) {
        size_t length = (size_t)((const char *)memchr(rest.p, '\n', rest.n) - rest.p), words;
        struct bytes *v;
        bool split = text_split(bytes_of(rest.p, length), &s->arena, &v, &words);
        ASSERT(split && count < LINES_MAX);
        lines[count++] = (struct sentinel_line){ (int)words, v };
        rest = bytes_of(rest.p + length + 1, rest.n - length - 1);
    }
    const char *error = NULL;
    if (sentinel_load(s->machine, count, lines, &error) >= 0)
        world_fail(s->w, "bad-config-file", "%s: sentinel.conf: %s", world_name(s->w, s->host), error);
}

static void on_booted(void *self)
{
    struct sentinel_node *s = self;
    unsigned char seed[SENTINEL_SEED_BYTES];
    for (int i = 0; i < SENTINEL_SEED_BYTES; i++)
        seed[i] = (unsigned char)prng_u64(world_prng(s->w));
    uint64_t random;
    memcpy(&random, seed, sizeof(random));
    s->clock_offset = sim_clock_uptime(random) - world_now(s->w);
    s->machine = sentinel_new(&(struct sentinel_config){ .port = s->host + 1 }, seed);
    load(s);
    witness_disk_load(&s->witness, s->w, sentinel_witness(s->machine));
    struct sentinel_env env = environment(s);
    sentinel_start(s->machine, &env, &s->actions);
    perform_all(s);
    arm(s);
}

static void on_crashed(void *self)
{
    struct sentinel_node *s = self;
    sentinel_free(s->machine);
    s->machine = NULL;
    while (s->sockets_n)
        socket_forget(&s->sockets[--s->sockets_n]);
}

static const struct host_ops ops = {
    .booted = on_booted,
    .crashed = on_crashed,
    .accepted = on_accepted,
    .up = on_up,
    .bytes = on_bytes,
    .sent = on_sent,
    .down = on_down,
    .timer = on_timer,
};

/* ---- the interface ---- */

void council_init(struct council *c, struct world *w)
{
    *c = (struct council){ .w = w };
    c->votes = c->configurations = c->forced_epochs = BUF_INIT(BUF_UNLIMITED);
}

void council_done(struct council *c)
{
    buf_done(&c->votes);
    buf_done(&c->configurations);
    buf_done(&c->forced_epochs);
}

struct sentinel_node *sentinel_node_new(struct council *council, const char *name, struct bytes file, msec_t skew_ms)
{
    struct sentinel_node *s = mem_zalloc(sizeof(*s));
    s->skew_ms = skew_ms;
    s->council = council;
    s->w = council->w;
    s->host = world_host(s->w, name, &ops, s);
    s->file = BUF_INIT(BUF_UNLIMITED);
    buf_append(&s->file, file);
    council->size++;
    return s;
}

void sentinel_node_free(struct sentinel_node *s)
{
    on_crashed(s);
    sentinel_actions_done(&s->actions);
    arena_done(&s->arena);
    buf_done(&s->file);
    buf_done(&s->witness.file);
    mem_free(s);
}

int sentinel_node_host(const struct sentinel_node *s)
{
    return s->host;
}

int sentinel_node_master(const struct sentinel_node *s)
{
    return master_address(monitored(s))->port - 1;
}

bool sentinel_node_knows(const struct sentinel_node *s, int replicas, int sentinels)
{
    const struct master *m = monitored(s);
    return instances(&m->replicas) == replicas && instances(&m->peers) == sentinels - 1;
}

bool sentinel_node_disowns(const struct sentinel_node *s, int host)
{
    EACH_INSTANCE(&monitored(s)->replicas, i)
        if (i->at.port == host + 1)
            return replica_of(i)->stranger;
    return false;
}

uint64_t sentinel_node_witness(const struct sentinel_node *s)
{
    return s->machine->witness.id;
}

bool sentinel_node_saw_shard(const struct sentinel_node *s)
{
    return s->saw_shard;
}

bool sentinel_node_is_idle(const struct sentinel_node *s)
{
    return monitored(s)->state == FAILOVER_NONE;
}

void sentinel_node_failover(struct sentinel_node *s, bool coordinated)
{
    struct bytes argv[] = { BYTES("SENTINEL"), BYTES("FAILOVER"), bytes_of_str(monitored(s)->i.name),
                            BYTES("COORDINATED") };
    world_trace(s->w, s->host, "is sent SENTINEL FAILOVER%s", coordinated ? " COORDINATED" : "");
    run_sentinel(s, 0, coordinated ? 4 : 3, argv);
}
