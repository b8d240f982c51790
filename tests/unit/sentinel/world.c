/* See world.h. */
#include "tests/unit/sentinel/world.h"

#include <stdlib.h>

#include "common/num.h"
#include "common/resp/read.h"
#include "common/restart.h"

enum { ARGS_MAX = 16, STEP_MS = 5, DELAY_MAX = 20 };

static const char host[] = "127.0.0.1";

/* ---- nodes ---- */

static void node_info(struct world *w, int n, struct buf *b)
{
    const struct world_node *node = &w->nodes[n];
    (void)buf_printf(b, "# Server\r\nrun_id:%040d\r\nuptime_in_seconds:%d\r\n# Replication\r\nrole:%s\r\n",
                     n + 1 + NODES_MAX * (int)node->started_at, (int)((w->now - node->started_at) / 1000),
                     node->master < 0 ? "master" : "slave");
    bool fit = node->strong && (strcmp(node->strong, "master") == 0 || strcmp(node->strong, "member") == 0);
    if (node->strong)
        (void)buf_printf(b, "strong_state:%s\r\nstrong_serving:%d\r\nstrong_roster:%d\r\n", node->strong,
                         fit && !node->refuses, node->roster);
    (void)buf_printf(b, "master_failover_state:%s\r\n", node->failing_over ? "waiting-for-sync" : "no-failover");
    if (node->is_ouro)
        (void)buf_append_str(b, "ouro_version:0.4.0\r\naof_enabled:1\r\n");
    if (node->guards_tail)
        (void)buf_append_str(b, "repl_guard_tail:yes\r\n");
    if (node->outweighed)
        (void)buf_append_str(b, "repl_guard_outweighed:yes\r\n");
    if (node->origin)
        (void)buf_printf(b, "repl_history_origin:%d\r\n", node->origin);
    if (node->history)
        (void)buf_printf(b,
                         "master_replid:%040d\r\nmaster_replid2:%040d\r\nmaster_repl_offset:%lld\r\n"
                         "second_repl_offset:1\r\n# Keyspace\r\n%s",
                         node->history, node->previous, (long long)node->offset,
                         node->has_keys ? "db0:keys=1\r\n" : "");
    if (node->master >= 0) {
        bool up = w->now - node->follows_since > 100 && !node->link_down && !w->nodes[node->master].gone &&
                  !w->nodes[node->master].frozen;
        const char *down = node->never_linked ? "master_link_down_since_seconds:-1\r\n"
                                              : "master_link_down_since_seconds:1\r\n";
        (void)buf_printf(b,
                         "master_host:%s\r\nmaster_port:%d\r\nmaster_link_status:%s\r\n%sslave_repl_offset:%lld\r\n"
                         "slave_priority:%d\r\nreplica_announced:1\r\n",
                         host, w->nodes[node->master].port, up ? "up" : "down",
                         up ? "" : down, (long long)node->offset, node->priority);
        if (node->is_catching_up)
            (void)buf_append_str(b, "master_catching_up:1\r\n");
        if (node->guards && node->master == 0)
            (void)buf_printf(b, "repl_guard:master restarted without data\r\nrepl_guard_failover:%s\r\n",
                             node->outweighed || node->loss_is_old ? "no" : "yes");
        return;
    }
    for (int i = 0, k = 0; i < w->nodes_n; i++)
        if (w->nodes[i].master == n && !(node->is_ouro && w->nodes[i].guards))
            (void)buf_printf(b, "slave%d:ip=%s,port=%d,state=online,offset=1,lag=0\r\n", k++, host, w->nodes[i].port);
}

static void to_subscribers(struct world *w, int port, struct bytes payload)
{
    for (int i = 0; i < CONNS_MAX; i++) {
        struct world_conn *c = &w->conns[i];
        if (!c->used || !c->subscribed || c->port != port)
            continue;
        (void)buf_printf(&c->in, "*3\r\n$7\r\nmessage\r\n$%zu\r\n%s\r\n$%zu\r\n%.*s\r\n", sizeof(SENTINEL_HELLO) - 1,
                         SENTINEL_HELLO, payload.n, (int)payload.n, payload.p);
        c->in_at = w->now + 1 + (msec_t)prng_below(&w->chance, DELAY_MAX);
    }
}

void world_publish(struct world *w, int node, struct bytes payload)
{
    struct witness_line line;
    if (witness_line_parse(payload, &line) && line.kind != WITNESS_ASK)
        w->nodes[node].heard[line.kind == WITNESS_SAYS] = line;
    else if (bytes_is(payload, RESTART_HOLD))
        w->nodes[node].held_at = w->now;
    else
        to_subscribers(w, w->nodes[node].port, payload);
}

static void follow(struct world *w, int n, struct bytes h, struct bytes p)
{
    int64_t port = 0;
    struct world_node *node = &w->nodes[n];
    node->follows_since = w->now;
    node->told_no_one += bytes_is(h, "no");
    if (node->loses && bytes_is(h, "no")) {
        node->priority = 0;
        return;
    }
    if (node->strong)
        node->strong = bytes_is(h, "no") ? "master" : "member";
    node->master = bytes_is(h, "no") ? -1 : num_parse_i64(p, &port) ? (int)port - FIRST_PORT : -1;
}

/* FAILOVER TO host port ... */
static void hand_over(struct world *w, int n, struct bytes port)
{
    int64_t to = 0;
    cr_assert(num_parse_i64(port, &to));
    w->nodes[n].master = (int)to - FIRST_PORT;
    w->nodes[to - FIRST_PORT].master = -1;
    w->nodes[n].follows_since = w->now;
}

static void node_answers(struct world *w, struct world_conn *c, int n, int argc, const struct bytes *argv)
{
    if (bytes_is(argv[0], "ping")) {
        (void)buf_append_str(&c->in, "+PONG\r\n");
    } else if (bytes_is(argv[0], "info")) {
        struct buf b = BUF_INIT(BUF_UNLIMITED);
        node_info(w, n, &b);
        (void)buf_printf(&c->in, "$%zu\r\n%.*s\r\n", b.n, (int)b.n, b.p);
        buf_done(&b);
    } else if (bytes_is(argv[0], "subscribe")) {
        c->subscribed = true;
        (void)buf_printf(&c->in, "*3\r\n$9\r\nsubscribe\r\n$%zu\r\n%.*s\r\n:1\r\n", argv[1].n, (int)argv[1].n,
                         argv[1].p);
    } else if (bytes_is(argv[0], "publish")) {
        world_publish(w, n, argv[2]);
        (void)buf_append_str(&c->in, ":1\r\n");
    } else if (bytes_is(argv[0], "exec")) {
        (void)buf_append_str(&c->in, "*1\r\n+OK\r\n");
    } else if (bytes_is(argv[0], "failover") && bytes_is(argv[1], "abort")) {
        w->nodes[n].aborts++;
        (void)buf_append_str(&c->in, "+OK\r\n");
    } else if (bytes_is(argv[0], "failover") && w->nodes[n].failover == REFUSES_HANDOVER) {
        (void)buf_append_str(&c->in, "-NOPERM no\r\n");
    } else {
        w->nodes[n].handovers += bytes_is(argv[0], "failover");
        if (bytes_is(argv[0], "failover") && w->nodes[n].failover == HANDS_OVER)
            hand_over(w, n, argv[3]);
        if (bytes_is(argv[0], "slaveof") && argc == 3)
            follow(w, n, argv[1], argv[2]);
        (void)buf_append_str(&c->in, "+OK\r\n");
    }
}

/* ---- what a machine wants ---- */

static struct world_conn *conn_of(struct world *w, int from, sentinel_conn_id id)
{
    for (int i = 0; i < CONNS_MAX; i++)
        if (w->conns[i].used && w->conns[i].from == from && w->conns[i].id == id)
            return &w->conns[i];
    return NULL;
}

static void conn_free(struct world_conn *c)
{
    buf_done(&c->out);
    buf_done(&c->in);
    *c = (struct world_conn){ 0 };
}

static void connect_to(struct world *w, int from, const struct sentinel_action *a)
{
    int i = 0;
    while (i < CONNS_MAX && w->conns[i].used)
        i++;
    cr_assert_lt(i, CONNS_MAX);
    w->conns[i] = (struct world_conn){ .used = true, .from = from, .port = a->port, .id = a->conn };
    w->conns[i].out = w->conns[i].in = BUF_INIT(BUF_UNLIMITED);
    w->conns[i].out_at = w->now + 1 + (msec_t)prng_below(&w->chance, DELAY_MAX);
}

static void perform(struct world *w, int s)
{
    const struct sentinel_actions *all = &w->actions[s];
    w->saves += all->save;
    if (all->save)
        w->saving_until[s] = w->now + w->save_ms;
    for (size_t i = 0; i < all->n; i++) {
        const struct sentinel_action *a = &all->v[i];
        struct world_conn *c = a->conn ? conn_of(w, s, a->conn) : NULL;
        if (a->kind == SENTINEL_CONNECT) {
            connect_to(w, s, a);
        } else if (a->kind == SENTINEL_CLOSE && c) {
            conn_free(c);
        } else if (a->kind == SENTINEL_SEND && c) {
            (void)buf_append(&c->out, a->text);
        } else if (a->kind == SENTINEL_EVENT) {
            (void)buf_printf(&w->events[s], "%s %s\n", a->name, a->text.p);
        }
    }
}

static struct sentinel_env env(const struct world *w)
{
    return (struct sentinel_env){ w->now, w->now };
}

static void step(struct world *w, int s, struct sentinel_event e)
{
    e.env = env(w);
    sentinel_step(w->sentinels[s], &e, &w->actions[s]);
    perform(w, s);
}

/* ---- Sentinels as servers ---- */

static void sentinel_answers(struct world *w, struct world_conn *c, int s, int argc, const struct bytes *argv)
{
    struct sentinel_env now = env(w);
    if (bytes_is(argv[0], "sentinel")) {
        struct writer_buf reply;
        writer_buf_init(&reply, 2);
        cr_assert(sentinel_command(w->sentinels[s], &now, argc, argv, &reply.w, &w->actions[s]));
        (void)buf_append(&c->in, writer_buf_bytes(&reply));
        writer_buf_done(&reply);
        perform(w, s);
    } else if (bytes_is(argv[0], "publish")) {
        (void)buf_append_str(&c->in, ":1\r\n");
        sentinel_hello(w->sentinels[s], &now, argv[2], &w->actions[s]);
        perform(w, s);
    } else {
        (void)buf_append_str(&c->in, bytes_is(argv[0], "ping") ? "+PONG\r\n" : "+OK\r\n");
    }
}

/* ---- the network ---- */

/* 0: no whole command there. */
static int take_command(struct bytes in, struct bytes *argv, size_t *ret_used)
{
    struct resp_token t;
    if (resp_read(in, 1 << 20, &t) != RESP_READ_TOKEN)
        return 0;
    size_t used = t.used;
    int argc = (int)t.n;
    cr_assert(t.kind == '*' && argc > 0 && argc <= ARGS_MAX);
    for (int i = 0; i < argc; i++) {
        if (resp_read(bytes_of(in.p + used, in.n - used), 1 << 20, &t) != RESP_READ_TOKEN)
            return 0;
        argv[i] = t.text;
        used += t.used;
    }
    *ret_used = used;
    return argc;
}

static bool is_gone(const struct world *w, int port)
{
    return port >= SENTINEL_PORT ? w->sentinel_gone[port - SENTINEL_PORT] : w->nodes[port - FIRST_PORT].gone;
}

static bool is_silent(const struct world *w, const struct world_conn *c)
{
    int peer = c->port - SENTINEL_PORT;
    return w->apart[c->from] ||
           (peer >= 0 ? w->apart[peer] || w->severed[c->from][peer] : w->nodes[c->port - FIRST_PORT].frozen);
}

/* What has arrived there, answered. */
static void serve(struct world *w, struct world_conn *c)
{
    struct buf came = c->out;
    struct bytes argv[ARGS_MAX];
    size_t at = 0, used;
    int argc, id = (int)c->id, from = c->from;
    c->out = BUF_INIT(BUF_UNLIMITED);
    while (c->used && (int)c->id == id && c->from == from &&
           (argc = take_command(bytes_of(came.p + at, came.n - at), argv, &used)) > 0) {
        at += used;
        if (c->port >= SENTINEL_PORT)
            sentinel_answers(w, c, c->port - SENTINEL_PORT, argc, argv);
        else
            node_answers(w, c, c->port - FIRST_PORT, argc, argv);
    }
    buf_done(&came);
    c->in_at = w->now + 1 + (msec_t)prng_below(&w->chance, DELAY_MAX);
}

static void conn_turn(struct world *w, struct world_conn *c)
{
    int from = c->from;
    sentinel_conn_id id = c->id;
    bool is_peer_saving = c->port >= SENTINEL_PORT && w->now < w->saving_until[c->port - SENTINEL_PORT];
    if (w->sentinel_gone[from] || is_silent(w, c) || w->now < w->saving_until[from] || is_peer_saving)
        return;
    if (is_gone(w, c->port)) {
        conn_free(c);
        step(w, from, (struct sentinel_event){ .kind = SENTINEL_DOWN, .conn = id });
        return;
    }
    if (!c->up_told && w->now >= c->out_at) {
        c->up_told = true;
        step(w, from,
             (struct sentinel_event){
                 .kind = SENTINEL_UP, .conn = id, .bytes = bytes_of_str(host), .local = bytes_of_str(host) });
    } else if (c->up_told && c->out.n) {
        serve(w, c);
    } else if (c->in.n && w->now >= c->in_at) {
        struct buf in = c->in;
        c->in = BUF_INIT(BUF_UNLIMITED);
        step(w, from, (struct sentinel_event){ .kind = SENTINEL_INPUT, .conn = id, .bytes = buf_bytes(&in) });
        buf_done(&in);
    }
}

/* ---- life ---- */

static int no_log(void *ctx, int level)
{
    (void)ctx, (void)level;
    return 2;
}

static bool no_program(const char *path)
{
    return path[0] == '/';
}

static void sentinel_begin(struct world *w, int s)
{
    unsigned char seed[SENTINEL_SEED_BYTES];
    for (size_t i = 0; i < sizeof(seed); i++)
        seed[i] = (unsigned char)prng_u64(&w->chance);
    struct sentinel_config config = { SENTINEL_PORT + s, NULL, no_program, no_log, NULL };
    w->sentinels[s] = sentinel_new(&config, seed);
    const struct bytes monitor[] = { BYTES("monitor"), BYTES("m"), BYTES("127.0.0.1"), BYTES("7000"), BYTES("2") };
    const struct bytes down[] = { BYTES("down-after-milliseconds"), BYTES("m"), BYTES("1000") };
    const struct bytes timeout[] = { BYTES("failover-timeout"), BYTES("m"), BYTES("10000") };
    const struct sentinel_line lines[] = { { 3, down }, { 3, timeout }, { 5, monitor } };
    const char *error;
    cr_assert_eq(sentinel_load(w->sentinels[s], 3, lines, &error), -1, "%s", error);
    struct sentinel_env now = env(w);
    sentinel_start(w->sentinels[s], &now, &w->actions[s]);
    perform(w, s);
}

void world_init(struct world *w, uint64_t seed, int sentinels, int nodes)
{
    *w = (struct world){ .now = 1000000, .sentinels_n = sentinels, .nodes_n = nodes };
    prng_init(&w->chance, seed);
    for (int i = 0; i < nodes; i++)
        w->nodes[i] =
            (struct world_node){ .port = FIRST_PORT + i, .master = i ? 0 : -1, .offset = 100 + i, .priority = 100 };
    for (int i = 0; i < SENTINELS_MAX; i++)
        w->events[i] = BUF_INIT(BUF_UNLIMITED);
    for (int i = 0; i < sentinels; i++)
        sentinel_begin(w, i);
}

void world_done(struct world *w)
{
    for (int i = 0; i < w->sentinels_n; i++) {
        sentinel_free(w->sentinels[i]);
        sentinel_actions_done(&w->actions[i]);
    }
    for (int i = 0; i < SENTINELS_MAX; i++)
        buf_done(&w->events[i]);
    for (int i = 0; i < CONNS_MAX; i++)
        if (w->conns[i].used)
            conn_free(&w->conns[i]);
}

/* A configuration of a master is known by its epoch alone: the same one never means two masters. */
static void check_epochs(struct world *w)
{
    for (int i = 0; i < w->sentinels_n; i++) {
        char *reply = world_ask(w, i, "SENTINEL master m");
        const char *at = strstr(reply, "config-epoch\r\n");
        cr_assert(at);
        int epoch = atoi(strchr(at + strlen("config-epoch\r\n"), '\n') + 1), master = world_master_seen_by(w, i);
        mem_free(reply);
        cr_assert_lt(epoch, (int)(sizeof(w->masters) / sizeof(*w->masters)));
        cr_assert(w->masters[epoch] == 0 || w->masters[epoch] == master + 1, "two masters in epoch %d", epoch);
        w->masters[epoch] = master + 1;
    }
}

static void turn(struct world *w)
{
    enum { CHECK_EVERY = 200 };
    w->now += STEP_MS;
    if (w->now % CHECK_EVERY == 0)
        check_epochs(w);
    for (int i = 0; i < w->sentinels_n; i++)
        if (!w->sentinel_gone[i] && w->now >= sentinel_deadline(w->sentinels[i]))
            step(w, i, (struct sentinel_event){ .kind = SENTINEL_TICK });
    for (int i = 0; i < CONNS_MAX; i++)
        if (w->conns[i].used)
            conn_turn(w, &w->conns[i]);
}

void world_run(struct world *w, msec_t ms)
{
    for (msec_t end = w->now + ms; w->now < end;)
        turn(w);
}

msec_t world_until(struct world *w, bool (*is_so)(const struct world *), msec_t limit, const char *what)
{
    msec_t began = w->now;
    while (!is_so(w)) {
        cr_assert_lt(w->now - began, limit, "not within %d ms: %s\n%s", (int)limit, what, buf_cstr(&w->events[0]));
        turn(w);
    }
    return w->now - began;
}

/* ---- looking ---- */

char *world_ask(struct world *w, int s, const char *line)
{
    struct bytes argv[ARGS_MAX];
    char *words = mem_strdup(line), *rest = NULL;
    int argc = 0;
    for (char *word = strtok_r(words, " ", &rest); word; word = strtok_r(NULL, " ", &rest))
        argv[argc++] = bytes_of_str(word);
    struct writer_buf reply;
    writer_buf_init(&reply, 2);
    struct sentinel_env now = env(w);
    cr_assert(sentinel_command(w->sentinels[s], &now, argc, argv, &reply.w, &w->actions[s]), "%s", line);
    struct bytes b = writer_buf_bytes(&reply);
    char *text = mem_text(b.p, b.n);
    writer_buf_done(&reply);
    perform(w, s);
    mem_free(words);
    return text;
}

int world_master_seen_by(struct world *w, int s)
{
    char *reply = world_ask(w, s, "SENTINEL get-master-addr-by-name m");
    const char *port = strstr(reply, "\r\n7");
    cr_assert(port, "%s", reply);
    int n = atoi(port + 2) - FIRST_PORT;
    mem_free(reply);
    return n;
}

bool world_had(const struct world *w, int s, const char *event)
{
    return w->events[s].n && memmem(w->events[s].p, w->events[s].n, event, strlen(event));
}

void world_tell_epoch(struct world *w, int s, int from, int epoch)
{
    char hello[256];
    int n = snprintf(hello, sizeof(hello), "%s,%d,%s,%d,m,%s,%d,0", host, SENTINEL_PORT + from,
                     sentinel_id(w->sentinels[from]), epoch, host, FIRST_PORT);
    struct sentinel_env now = env(w);
    sentinel_hello(w->sentinels[s], &now, bytes_of(hello, (size_t)n), &w->actions[s]);
    perform(w, s);
}
