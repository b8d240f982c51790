/* See repl_node.h. The driver here is what server/drivers/replication/replication.c is in the server, with a world
 * instead of sockets, files and children. Events that arise while actions are performed wait in a queue. */
#include "tests/sim/node_inner.h"

#include <stdio.h>
#include <stdlib.h>

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/crc64.h"
#include "common/num.h"
#include "common/text.h"
#include "tests/sim/checks.h"
#include "tests/sim/rules.h"

/* An event that waits, with the memory of its bytes. */
struct waiting {
    struct repl_event e;
    char text[64];
};

/* ---- the data ---- */

static uint64_t digest(const struct data *d)
{
    return d->db << 32 | d->head;
}

static uint64_t checksum(const struct data *d)
{
    return crc64(0, bytes_of(d, sizeof(*d)));
}

static uint64_t keys(const struct data *d)
{
    uint64_t n = 0;
    for (int i = 0; i < CELLS; i++)
        n += d->cell[i] != 0;
    for (int i = 0; i < NODE_LEDGER_KEY; i++)
        n += d->key[i] != 0;
    return n;
}

static void add(struct node *n, struct data *d, uint64_t cell, uint64_t x)
{
    d->cell[cell % CELLS] = d->cell[cell % CELLS] * 31 + x;
    d->head = ledger_apply(n->ledger, d->head, x << 8 | cell);
    d->version++;
}

static void put_key(struct node *n, struct data *d, uint64_t key, uint64_t value)
{
    d->key[key] = value;
    d->put[key] = d->head = ledger_apply(n->ledger, d->head, value << 8 | (CELLS + key));
    d->version++;
}

void node_tell(struct node *n, enum node_news news)
{
    if (n->observer.tell)
        n->observer.tell(n->observer.ctx, n, news);
}

static void image_write(struct node *n, struct buf *b)
{
    size_t pad = n->config.image_pad_max ? world_between(n->w, 0, n->config.image_pad_max) : 0;
    uint64_t crc = checksum(&n->data);
    buf_append(b, bytes_of(&crc, sizeof(crc)));
    buf_append(b, bytes_of(&n->data, sizeof(n->data)));
    buf_reserve(b, pad);
    memset(b->p + b->n, 'p', pad);
    b->n += pad;
}

static bool image_read(struct bytes b, struct data *ret)
{
    uint64_t crc;
    if (b.n < sizeof(crc) + sizeof(*ret))
        return false;
    memcpy(&crc, b.p, sizeof(crc));
    memcpy(ret, b.p + sizeof(crc), sizeof(*ret));
    const char *pad = b.p + sizeof(crc) + sizeof(*ret);
    size_t pad_n = b.n - sizeof(crc) - sizeof(*ret);
    if (pad_n && (pad[0] != 'p' || memcmp(pad, pad + 1, pad_n - 1) != 0))
        return false;
    return crc == checksum(ret);
}

/* ---- events ---- */

static void perform(struct node *n);

static bool is_paused(const struct node *n)
{
    return n->paused || world_now(n->w) < n->in_cluster.paused_until;
}

static struct repl_env env_of(struct node *n)
{
    return (struct repl_env){
        .now = node_now(n),
        .stamp = node_wall(n),
        .keys = keys(&n->data),
        .child_busy = n->child,
        .paused = is_paused(n),
        .node_id = n->in_cluster.id,
        .closed = n->in_cluster.holds_back || n->in_cluster.is_down,
        .below_floor = n->in_cluster.below_floor,
        .handover_ms = n->in_cluster.handover_ms,
        .save_ms = n->in_cluster.save_ms,
        .wall = node_wall(n),
        .rejected_bytes = n->rejected_bytes,
    };
}

static void arm(struct node *n)
{
    msec_t t = repl_deadline(n->repl);
    if (t == REPL_NEVER)
        return;
    t = node_world_time(n, t);
    if (n->armed >= 0 && n->armed <= t && n->armed > world_now(n->w))
        return;
    n->armed = t;
    world_timer(n->w, n->host, t, TAG_DEADLINE);
}

/* Replicas may continue from the second ID, so the data that it names must be a part of ours. */
static void check_second_id(struct node *n)
{
    struct repl_view v;
    repl_view(n->repl, node_now(n), &v);
    write_id named = v.second_offset > 0 ? (write_id)checks_digest(n->checks, v.replid2, v.second_offset - 1) : 0;
    if (!ledger_contains(n->ledger, n->data.head, named))
        world_fail(n->w, "wrong-second-id", "%s offers to continue %s, whose data it does not have",
                   world_name(n->w, n->host), v.replid2);
}

static void check(struct node *n, const char *id_before, int64_t before, bool loaded)
{
    const char *id = repl_replid(n->repl);
    int64_t offset = repl_offset(n->repl);
    if (!loaded) /* a full sync from who has less, as the operator wanted */
        checks_monotone(n->checks, n->host, id_before, before, id, offset);
    if (!n->loading && (loaded || memcmp(id, id_before, REPL_ID_LEN) != 0))
        check_second_id(n);
    /* A master without a backlog offers nobody to go on from here. */
    bool trusted = !n->loading && (repl_link_up(n->repl) || repl_streams(n->repl));
    if (trusted && !ring_count(&n->events))
        checks_state(n->checks, n->host, id, offset, digest(&n->data));
}

static void note_link(struct node *n)
{
    bool up = repl_link_up(n->repl);
    if (up && !n->linked) {
        n->facts.master = n->link_host;
        n->facts.heard_at = n->facts.linked_at = world_now(n->w);
        n->facts.refused = false;
        disk_stream_begins(n);
    } else if (!up && n->linked) {
        n->facts.unlinked_at = world_now(n->w);
    }
    n->linked = up;
    if (up || !repl_is_replica(n->repl))
        return;
    struct repl_view v;
    repl_view(n->repl, node_now(n), &v);
    if (n->facts.refused || v.link != REPL_LINK_GUARDED)
        return;
    n->facts.refused = true;
    n->facts.refused_at = world_now(n->w);
}

static void note_refusal(struct node *n)
{
    struct repl_view v;
    repl_view(n->repl, node_now(n), &v);
    if (v.link == REPL_LINK_GUARDED)
        node_tell(n, NODE_REFUSED);
}

/* Unless it is forced, FAILOVER hands over only to a replica that has every acknowledged write. */
static void check_handover(struct node *n)
{
    struct repl_view v;
    repl_view(n->repl, node_now(n), &v);
    if (v.failover != REPL_FAILOVER_IN_PROGRESS || n->facts.force)
        return;
    if (!(ledger_hosts(n->ledger, n->facts.acknowledged, LEDGER_MEMORY) >> n->link_host & 1))
        world_fail(n->w, "handover-loses-writes", "%s hands over to %s, which lacks an acknowledged write",
                   world_name(n->w, n->host), world_name(n->w, n->link_host));
}

static void note_command(struct node *n, const struct repl_command *c)
{
    struct repl_view v;
    if (!bytes_is(c->argv[0], "failover"))
        return;
    repl_view(n->repl, node_now(n), &v);
    if (v.failover == REPL_NO_FAILOVER)
        n->facts.force = bytes_is(c->argv[c->argc - 1], "force");
}

static void step(struct node *n, struct repl_event *e)
{
    char id[REPL_ID_LEN + 1];
    memcpy(id, repl_replid(n->repl), sizeof(id));
    int64_t offset = repl_offset(n->repl);
    bool was_replica = repl_is_replica(n->repl);
    if (e->kind == REPL_COMMAND)
        note_command(n, &e->command);
    ledger_mark(n->ledger, n->data.head, LEDGER_MEMORY, n->host);
    e->env = env_of(n);
    times_note(n);
    bool was_dialing = n->link_peer && !repl_link_up(n->repl);
    n->busy = true;
    repl_step(n->repl, e, &n->actions);
    perform(n);
    if (!was_replica && repl_is_replica(n->repl)) {
        check_handover(n);
        world_moment(n->w, n->host, n->link_host);
        waits_end(n);
    }
    n->busy = false;
    note_link(n);
    times_note(n);
    if (was_dialing && n->facts.refused && !n->link_peer)
        note_refusal(n);
    check(n, id, offset, e->kind == REPL_LOADED);
    if (was_replica && !repl_is_replica(n->repl)) {
        n->facts.acknowledged = 0;
        n->ages.n = 0;
        node_tell(n, NODE_PROMOTED);
        world_moment(n->w, n->host, n->link_host);
    }
}

static bool execute_next(struct node *n);

/* What waits: events first, then what our master wants to be executed. */
static void settle(struct node *n)
{
    if (n->busy)
        return;
    do {
        while (n->repl && ring_count(&n->events)) {
            struct waiting x = *(struct waiting *)ring_front(&n->events);
            ring_pop(&n->events);
            x.e.text = bytes_of_str(x.text);
            step(n, &x.e);
            blob_unref(x.e.blob);
        }
    } while (n->repl && execute_next(n));
    if (!n->repl)
        return;
    arm(n);
    if (!n->started)
        return;
    disk_turn(n);
    if (n->config.strong_run)
        node_tell(n, NODE_TURN_ENDS);
    if (n->cluster.tell)
        n->cluster.tell(n->cluster.ctx, n, NODE_TURN_ENDS);
}

/* While actions are performed an event waits; such ones have no bytes, but perhaps a text. */
void node_event(struct node *n, struct repl_event *e)
{
    if (!n->repl)
        return;
    if (!n->busy) {
        step(n, e);
        settle(n);
        return;
    }
    struct waiting *x = ring_push(&n->events);
    *x = (struct waiting){ .e = *e };
    if (e->text.n)
        memcpy(x->text, e->text.p, e->text.n < sizeof(x->text) ? e->text.n : sizeof(x->text) - 1);
    if (e->blob)
        blob_ref(e->blob);
    ASSERT(!e->bytes.n);
}

/* ---- the stream of our master ---- */

static void stream_reset(struct node *n)
{
    n->in_multi = false;
    buf_done(&n->stream);
    n->stream_used = 0;
    resp_parser_done(&n->stream_parser);
    n->stream_parser = (struct resp_parser){ 0 };
}

static bool execute(struct node *n, const struct resp_command *cmd)
{
    const struct bytes *v = cmd->argv;
    uint64_t a, b;
    if (bytes_is(v[0], "add") && cmd->argc >= 3) {
        if (!num_parse_u64(v[1], &a) || !num_parse_u64(v[2], &b))
            return false;
        add(n, n->in_multi ? &n->multi_data : &n->data, a, b);
    } else if (bytes_is(v[0], "put") && cmd->argc >= 3) {
        if (!num_parse_u64(v[1], &a) || !num_parse_u64(v[2], &b) || a >= NODE_KEYS)
            return false;
        put_key(n, n->in_multi ? &n->multi_data : &n->data, a, b);
    } else if (bytes_is(v[0], "publish") && cmd->argc == 3) {
        clients_deliver(n, v[1], v[2]);
    } else if (bytes_is(v[0], "cluster") && n->guest.self) {
        n->guest.from_master(n->guest.self, cmd->argc, v);
    } else if (bytes_is(v[0], "select")) {
        return cmd->argc == 2 && num_parse_u64(v[1], &n->data.db);
    } else if (bytes_is(v[0], "multi")) {
        n->in_multi = true;
        n->multi_data = n->data;
    } else if (bytes_is(v[0], "exec")) {
        n->data = n->multi_data;
        n->in_multi = false;
    } else if (!bytes_is(v[0], "ping") && !bytes_is(v[0], "replconf")) {
        return false;
    }
    return true;
}

/* `line` is the argument of the last command if that was `PING strong:...`, and empty otherwise. */
static void applied_line(struct node *n, struct bytes line)
{
    struct repl_event e = { .kind = REPL_APPLIED, .offset = n->stream_at, .text = line,
                            .n = (uint64_t)(n->stream_at - n->quiet_from),
                            .unwritten = (uint64_t)(n->stream_at - n->written) };
    if (n->in_multi || repl_offset(n->repl) == n->stream_at)
        return;
    step(n, &e);
}

static void applied(struct node *n)
{
    applied_line(n, BYTES(""));
}

static bool is_strong_line(const struct resp_command *cmd)
{
    static const char prefix[] = STRONG_LINE_PREFIX;
    return cmd->argc == 2 && bytes_is(cmd->argv[0], "ping") && cmd->argv[1].n >= sizeof(prefix) &&
           memcmp(cmd->argv[1].p, prefix, sizeof(prefix) - 1) == 0;
}

static void run_one(struct node *n, const struct resp_command *cmd)
{
    bool getack = bytes_is(cmd->argv[0], "replconf");
    bool mark = bytes_is(cmd->argv[0], "ping") && cmd->argc == 2 && !is_strong_line(cmd);
    if (bytes_is(cmd->argv[0], "multi"))
        applied(n); /* from here on there is nothing to report until EXEC */
    if (!execute(n, cmd))
        world_fail(n->w, "protocol-error", "%s cannot execute its master's command %.*s", world_name(n->w, n->host),
                   (int)cmd->argv[0].n, cmd->argv[0].p);
    if (getack || mark) {
        applied(n);
        struct repl_event e = { .kind = REPL_COMMAND, .peer = n->link_peer };
        e.command = (struct repl_command){ .argc = cmd->argc, .argv = cmd->argv, .in_link = true };
        step(n, &e);
    }
}

/* One command of the stream. The machine learns of the last one at the latest; sometimes of those before. */
static bool execute_next(struct node *n)
{
    struct resp_limits limits = { 1 << 20, true };
    struct resp_command cmd = { 0 };
    if (n->stream.n == 0)
        return false;
    struct bytes rest = bytes_of(n->stream.p + n->stream_used, n->stream.n - n->stream_used);
    arena_reset(&n->stream_arena);
    enum resp_status st = resp_parse(&n->stream_parser, rest, &limits, &n->stream_arena, &cmd);
    if (st == RESP_COMMAND || st == RESP_EMPTY) {
        bool changes = st == RESP_COMMAND && !bytes_is(cmd.argv[0], "ping") && !bytes_is(cmd.argv[0], "replconf");
        bool writes = changes && !bytes_is(cmd.argv[0], "publish") && !bytes_is(cmd.argv[0], "select");
        n->stream_used += cmd.used;
        if (st == RESP_COMMAND)
            run_one(n, &cmd);
        if (n->stream_used == n->stream.n)
            n->stream_used = n->stream.n = 0;
        n->stream_at += (int64_t)cmd.used;
        if (changes)
            n->quiet_from = n->stream_at;
        if (writes && (bytes_is(cmd.argv[0], "add") || bytes_is(cmd.argv[0], "put")))
            repl_count_served(n->repl, cmd.used);
        if (writes)
            n->written = n->stream_at;
        if (st == RESP_COMMAND && is_strong_line(&cmd))
            applied_line(n, arena_copy(&n->stream_arena, cmd.argv[1]));
        else if (repl_link_up(n->repl) && (n->stream.n == 0 || world_chance(n->w, 30)))
            applied(n);
    } else if (st == RESP_MORE) {
        if (repl_link_up(n->repl))
            applied(n);
    } else {
        struct repl_event e = { .kind = REPL_APPLY_FAILED, .text = BYTES("no RESP") };
        step(n, &e);
    }
    return st == RESP_COMMAND || st == RESP_EMPTY;
}

/* ---- the link's loader ---- */

static void load_end(struct node *n)
{
    n->loading = n->load_mode != REPL_LOAD_SWAP;
    msec_t t = (msec_t)world_between(n->w, 0, (uint64_t)n->config.work_max_ms);
    world_timer(n->w, n->host, world_now(n->w) + t, TAG_LOADED | (uint64_t)n->loads << 32);
}

static void loaded(struct node *n, uint32_t number)
{
    if (!n->load_open || number != n->loads) /* that load was aborted */
        return;
    n->load_open = false; /* LOADED and LOAD_FAILED end it */
    struct data d;
    bool ok = image_read(buf_bytes(&n->load), &d) && !world_chance(n->w, n->config.fail_percent);
    buf_done(&n->load);
    if (ok || n->load_mode != REPL_LOAD_SWAP) {
        disk_replacing(n);
        node_tell(n, NODE_REPLACING);
        n->data = ok ? d : (struct data){ 0 };
        node_tell(n, NODE_REPLACED);
        world_moment(n->w, n->host, n->link_host);
    }
    n->loading = false;
    struct repl_event e = { .kind = ok ? REPL_LOADED : REPL_LOAD_FAILED, .text = BYTES("bad image") };
    node_event(n, &e);
    if (ok)
        disk_replaced(n);
}

/* ---- images for our replicas ---- */

static struct image *image_find(struct node *n, uint32_t number)
{
    for (int i = 0; i < IMAGES_MAX; i++)
        if (n->images[i].number == number)
            return &n->images[i];
    return NULL;
}

static void image_start(struct node *n, const struct repl_action *a)
{
    struct image *im = image_find(n, 0);
    ASSERT(im);
    *im = (struct image){ .number = a->snapshot, .stream = a->stream, .bytes = BUF_INIT(BUF_UNLIMITED) };
    ASSERT(a->offset <= repl_offset(n->repl)); /* behind it are PINGs only */
    image_write(n, &im->bytes);
    msec_t t = (msec_t)world_between(n->w, 0, (uint64_t)n->config.work_max_ms);
    world_timer(n->w, n->host, world_now(n->w) + t, TAG_IMAGE | (uint64_t)a->snapshot << 32);
}

static void image_drop(struct node *n, uint32_t number)
{
    struct image *im = image_find(n, number);
    if (!im)
        return;
    buf_done(&im->bytes);
    im->number = 0;
}

static void image_send(struct node *n, const struct image *im, uint64_t peer)
{
    world_send(n->w, peer, buf_bytes(&im->bytes));
    struct repl_event e = { .kind = REPL_SNAPSHOT_SENT, .peer = peer };
    node_event(n, &e);
}

static void image_done(struct node *n, uint32_t number)
{
    struct image *im = image_find(n, number);
    if (!im)
        return;
    if (world_chance(n->w, n->config.fail_percent)) {
        struct repl_event e = { .kind = REPL_SNAPSHOT_FAILED, .snapshot = number, .text = BYTES("no space") };
        node_event(n, &e);
        return;
    }
    struct repl_event e = { .kind = REPL_SNAPSHOT_READY, .snapshot = number, .n = im->bytes.n };
    bool stream = im->stream;
    node_event(n, &e);
    for (int i = 0; stream && (im = image_find(n, number)) && i < im->peers_n; i++)
        image_send(n, im, im->peers[i]);
}

static void image_to(struct node *n, const struct repl_action *a)
{
    struct image *im = image_find(n, a->snapshot);
    ASSERT(im);
    if (a->stream)
        im->peers[im->peers_n++] = a->peer;
    else
        image_send(n, im, a->peer);
}

/* ---- the spill file ---- */

static void spill_copy(struct node *n, const struct repl_action *a)
{
    if (!n->spill) {
        n->spill_size = n->config.repl.spill_size;
        n->spill = mem_alloc(n->spill_size);
    }
    size_t size = n->spill_size;
    if (world_chance(n->w, n->config.fail_percent)) {
        struct repl_event e = { .kind = REPL_SPILL_FAILED, .text = BYTES("no space") };
        node_event(n, &e);
        return;
    }
    for (int64_t i = a->from; i < a->to; i++)
        n->spill[(uint64_t)i % size] = a->blob->data[a->off + (size_t)(i - a->from)];
}

static void spill_read(struct node *n, int64_t from, int64_t to)
{
    size_t size = n->spill_size;
    struct blob *b = blob_new((size_t)(to - from), (size_t)(to - from));
    for (int64_t i = from; i < to; i++)
        b->data[i - from] = n->spill[(uint64_t)i % size];
    if (world_chance(n->w, n->config.fail_percent))
        b->data[0] ^= 1;
    struct repl_event e = { .kind = REPL_SPILL_READ_DONE, .offset = from, .blob = b };
    node_event(n, &e);
    blob_unref(b);
}

/* ---- actions ---- */

static uint64_t end_of_peer(struct node *n, uint64_t peer)
{
    if (!(peer & REPL_LINK))
        return peer;
    return peer == n->link_peer ? n->link_end : 0;
}

/* What a Redis would not say: its capability word is taken out. */
static void send_peer(struct node *n, uint64_t peer, struct bytes b)
{
    static const char word[] = "$4\r\ncapa\r\n$4\r\nouro\r\n$4\r\ncapa\r\n$7\r\nlineage\r\n";
    const char *at = n->config.plain && (peer & REPL_LINK) ? memmem(b.p, b.n, word, sizeof(word) - 1) : NULL;
    if (peer == n->link_peer && n->link_is_misrouted && memmem(b.p, b.n, "PSYNC", 5))
        world_fail(n->w, "wrong-master", "%s asks another server than its master for data", world_name(n->w, n->host));
    if (at) {
        size_t before = (size_t)(at - b.p), header = strcspn(b.p, "\n") + 1;
        char count[32];
        snprintf(count, sizeof(count), "*%ld\r\n", strtol(b.p + 1, NULL, 10) - 4);
        world_send(n->w, end_of_peer(n, peer), bytes_of_str(count));
        world_send(n->w, end_of_peer(n, peer), bytes_of(b.p + header, before - header));
        world_send(n->w, end_of_peer(n, peer), bytes_of(at + sizeof(word) - 1, b.n - before - (sizeof(word) - 1)));
        return;
    }
    world_send(n->w, end_of_peer(n, peer), b);
}

static void do_connect(struct node *n, const struct repl_action *a)
{
    int to = world_find(n->w, a->text);
    struct node_route route = { to, to };
    if (n->router.route)
        route = n->router.route(n->router.ctx, a->text, a->port);
    to = route.wanted;
    n->link_is_misrouted = route.reached != to;
    ASSERT(to >= 0);
    strong_driver_connecting(n);
    n->facts.dialed_at = world_now(n->w);
    n->link_peer = a->peer;
    n->link_host = to;
    n->facts.changed_master |= to != n->first_master;
    n->link_end = world_connect(n->w, n->host, route.reached);
    n->link_paused = false;
    buf_clear(&n->link_held);
}

static void do_close(struct node *n, uint64_t peer, bool sent)
{
    uint64_t end = end_of_peer(n, peer);
    if (peer == n->link_peer)
        n->link_peer = n->link_end = 0;
    struct conn *c = peer & REPL_LINK ? NULL : conn_find(n, peer);
    if (c)
        conn_forget(c);
    if (sent)
        world_close_sent(n->w, end);
    else
        world_close(n->w, end);
}

static void resume(struct node *n)
{
    n->link_paused = false;
    if (!n->link_held.n)
        return;
    world_timer(n->w, n->host, world_now(n->w), TAG_HELD); /* gives them, after this step */
}

static void unpause(struct node *n)
{
    n->paused = false;
    for (int i = 0; i < n->conns_n; i++)
        if (n->conns[i].in.n) {
            world_timer(n->w, n->host, world_now(n->w), TAG_UNPAUSED);
            return;
        }
}

static void act_on(struct node *n, const struct repl_action *a)
{
    switch (a->kind) {
    case REPL_CONNECT: do_connect(n, a); break;
    case REPL_SEND:
        if (a->peer & REPL_LINK)
            disk_check_ack(n, a->bytes);
        send_peer(n, a->peer, a->bytes);
        break;
    case REPL_CLOSE: do_close(n, a->peer, false); break;
    case REPL_CLOSE_SENT: do_close(n, a->peer, true); break;
    case REPL_LINK_PAUSE: n->link_paused = true; break;
    case REPL_LINK_RESUME: resume(n); break;
    case REPL_ATTACH: conn_find(n, a->peer)->is_replica = true; break;
    case REPL_SEND_RANGE:
        ASSERT(a->from < a->to);
        ASSERT(a->to <= repl_offset(n->repl));
        world_send(n->w, a->peer, bytes_of(a->blob->data + a->off, (size_t)(a->to - a->from)));
        break;
    case REPL_START_SNAPSHOT: image_start(n, a); break;
    case REPL_SEND_SNAPSHOT: image_to(n, a); break;
    case REPL_DROP_SNAPSHOT: image_drop(n, a->snapshot); break;
    case REPL_LOAD_BEGIN:
        ASSERT(!n->load_open);
        n->load_open = true;
        n->loads++;
        n->load_mode = a->load_mode;
        n->loading = a->load_mode == REPL_LOAD_ON_EMPTY;
        n->load = BUF_INIT(BUF_UNLIMITED);
        break;
    case REPL_LOAD_CHUNK: buf_append(&n->load, a->bytes); break;
    case REPL_LOAD_END: load_end(n); break;
    case REPL_LOAD_ABORT:
        buf_done(&n->load);
        n->load_open = false;
        n->loading = false;
        break;
    case REPL_APPLY:
        if (n->stream.n == 0 && !n->in_multi)
            n->stream_at = n->quiet_from = n->written = repl_offset(n->repl);
        buf_append(&n->stream, a->bytes);
        break;
    case REPL_APPLY_RESET: stream_reset(n); break;
    case REPL_SET_ROLE: world_trace(n->w, n->host, "role: %s", a->replica ? "replica" : "master"); break;
    case REPL_STREAM: n->stream_on = a->on; break;
    case REPL_RESELECT: n->reselect = true; break;
    case REPL_PAUSE_WRITES: n->paused = true; break;
    case REPL_UNPAUSE_WRITES: unpause(n); break;
    case REPL_WAKE: waits_answer(n, a->wait_id, (int)a->n); break;
    case REPL_SPILL_WRITE: spill_copy(n, a); break;
    case REPL_SPILL_READ: spill_read(n, a->from, a->to); break;
    case REPL_SPILL_CLOSE:
        mem_free(n->spill);
        n->spill = NULL;
        break;
    case REPL_STRONG_SAVE:
    case REPL_STRONG_CLOSE_HELD:
    case REPL_WITNESS_ASK: strong_driver_act(n, a); break;
    case REPL_NOTE:
    case REPL_TRACE:
        rules_note(a->text.p);
        world_trace(n->w, n->host, "%s", a->text.p);
        break;
    }
}

static void perform(struct node *n)
{
    for (size_t i = 0; i < n->actions.n; i++) {
        act_on(n, &n->actions.v[i]);
    }
}

/* ---- what the world tells ---- */

static bool of_guest(const struct node *n, uint64_t end)
{
    return n->guest.self && n->guest.owns(n->guest.self, end);
}

static void on_accepted(void *self, uint64_t end, int from)
{
    struct node *n = self;
    if (of_guest(n, end))
        n->guest.ops->accepted(n->guest.self, end, from);
    else
        conn_accept(n, end, from);
}

static void on_up(void *self, uint64_t end)
{
    struct node *n = self;
    if (of_guest(n, end))
        n->guest.ops->up(n->guest.self, end);
    if (end != n->link_end)
        return;
    struct repl_event e = { .kind = REPL_PEER_UP, .peer = n->link_peer };
    node_event(n, &e);
}

static void link_bytes(struct node *n, struct bytes b)
{
    if (n->link_paused || n->link_held.n) { /* in order */
        buf_append(&n->link_held, b);
        return;
    }
    if (n->linked)
        n->facts.heard_at = world_now(n->w);
    struct repl_event e = { .kind = REPL_PEER_BYTES, .peer = n->link_peer, .bytes = b };
    node_event(n, &e);
}

static void on_bytes(void *self, uint64_t end, struct bytes b)
{
    struct node *n = self;
    if (end == n->link_end)
        link_bytes(n, b);
    else if (of_guest(n, end))
        n->guest.ops->bytes(n->guest.self, end, b);
    else if (end != n->strong.notice_end)
        clients_input(n, end, b);
}

static void on_sent(void *self, uint64_t end, size_t queued)
{
    struct node *n = self;
    struct conn *c = conn_find(n, end);
    if (!c || !c->is_replica)
        return;
    struct repl_event e = { .kind = REPL_PEER_SENT, .peer = end, .n = queued };
    node_event(n, &e);
}

static void on_down(void *self, uint64_t end)
{
    struct node *n = self;
    struct repl_event e = { .kind = REPL_PEER_DOWN, .peer = end, .text = BYTES("connection reset") };
    if (of_guest(n, end))
        return n->guest.ops->down(n->guest.self, end);
    if (end == n->link_end) {
        e.peer = n->link_peer;
        n->link_peer = n->link_end = 0;
    } else {
        struct conn *c = conn_find(n, end);
        if (!c)
            return;
        conn_forget(c);
    }
    node_event(n, &e);
}

static void on_timer(void *self, uint64_t tag)
{
    struct node *n = self;
    switch ((enum tag)(tag & 0xff)) {
    case TAG_DEADLINE: {
        /* Strong mode moves its deadline so often that timers would pile up if each outdated one set a new one. */
        if (n->armed <= world_now(n->w) || repl_strong_state(n->repl) == STRONG_OFF)
            n->armed = -1;
        struct repl_event e = { .kind = REPL_TICK };
        node_event(n, &e);
        break;
    }
    case TAG_IMAGE: image_done(n, (uint32_t)(tag >> 32)); break;
    case TAG_LOADED: loaded(n, (uint32_t)(tag >> 32)); break;
    case TAG_UNPAUSED: clients_resume(n); break;
    case TAG_SNAPSHOT:
    case TAG_FSYNC:
    case TAG_FSYNCED:
    case TAG_REWRITTEN: disk_timer(n, tag); break;
    case TAG_STRONG_SAVED: strong_driver_saved(n); break;
    case TAG_STARTING: node_start(n); break;
    case TAG_HELD: {
        struct buf held = n->link_held;
        n->link_held = BUF_INIT(BUF_UNLIMITED);
        if (held.n)
            link_bytes(n, buf_bytes(&held));
        buf_done(&held);
        break;
    }
    }
}

static void on_booted(void *self)
{
    struct node *n = self;
    unsigned char seed[REPL_SEED_BYTES];
    for (int i = 0; i < REPL_SEED_BYTES; i++)
        seed[i] = (unsigned char)prng_u64(world_prng(n->w));
    uint64_t random;
    memcpy(&random, seed, sizeof(random));
    if (n->config.has_own_clock)
        n->clock = (struct sim_clock){ world_now(n->w), sim_clock_uptime(random), n->clock.speed };
    n->armed = -1;
    n->repl = repl_new(&n->config.repl, seed);
    n->stream = n->link_held = BUF_INIT(BUF_UNLIMITED);
    ring_init(&n->events, sizeof(struct waiting), 1 << 20);
    text_hex(n->run_id, seed, REPL_ID_LEN / 2);
    n->booted_at = world_now(n->w);
    n->ages.n = 0;
    n->facts = (struct node_facts){ .master = -1, .below_floor = n->facts.below_floor };
    disk_load(n);
    n->facts.below_floor &= node_holds(n) != 0;
    if (n->config.clustered)
        n->boot_master = -1; /* nodes.conf decides */
    else
        node_start(n);
}

void node_set_load_time(struct node *n, msec_t ms)
{
    n->load_ms = ms;
}

bool node_is_starting(const struct node *n)
{
    return n->repl && !n->started;
}

static void load_some(struct node *n)
{
    msec_t ms = n->load_ms < 500 ? n->load_ms : 500;
    world_trace(n->w, n->host, "loads its files for another %lld ms", (long long)n->load_ms);
    n->load_ms -= ms;
    strong_driver_loading(n);
    world_timer(n->w, n->host, world_now(n->w) + ms, TAG_STARTING);
}

void node_start(struct node *n)
{
    n->loading = n->load_ms > 0;
    if (n->loading)
        return load_some(n);
    const struct files *f = &n->disk.files;
    struct repl_event e = { .kind = REPL_STARTED };
    e.started.replid = bytes_of_str(f->id);
    e.started.offset = f->offset;
    e.started.past = bytes_of(f->past, f->past_n);
    e.started.unknown = f->unknown;
    e.started.from_aof = n->config.persistence >= NODE_AOF_EVERYSEC && f->there;
    n->boots++;
    n->was_open = false;
    n->inherited_ms = 0;
    strong_driver_started(n, &e);
    n->started = true;
    n->first_master = n->boot_master;
    if (n->boot_master >= 0 && n->router.route) {
        e.follow.host = bytes_of_str(n->boot_host);
        e.follow.port = n->boot_port;
        e.follow.node_id = bytes_of(n->boot_node_id, REPL_ID_LEN);
    } else if (n->boot_master >= 0) {
        e.follow.host = bytes_of_str(world_name(n->w, n->boot_master));
        e.follow.port = n->boot_master + 1;
    }
    node_event(n, &e);
    if (n->cluster.tell)
        n->cluster.tell(n->cluster.ctx, n, NODE_STARTED);
}

static void on_crashed(void *self)
{
    struct node *n = self;
    if (!n->repl)
        return;
    strong_driver_crashed(n);
    repl_free(n->repl);
    n->repl = NULL;
    while (ring_count(&n->events)) {
        blob_unref(((struct waiting *)ring_front(&n->events))->e.blob);
        ring_pop(&n->events);
    }
    ring_done(&n->events);
    n->reselect = false;
    n->data = (struct data){ 0 };
    n->in_cluster = (struct node_cluster_state){ 0 };
    n->started = n->linked = false;
    n->loading = n->paused = n->child = n->stream_on = n->load_open = n->in_multi = false;
    n->link_peer = n->link_end = 0;
    stream_reset(n);
    buf_done(&n->link_held);
    buf_done(&n->load);
    for (int i = 0; i < n->conns_n; i++)
        conn_forget(&n->conns[i]);
    n->conns_n = 0;
    for (int i = 0; i < IMAGES_MAX; i++)
        image_drop(n, n->images[i].number);
    mem_free(n->spill);
    n->spill = NULL;
    memset(n->waits, 0, sizeof(n->waits));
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

/* ---- verbs ---- */

struct node *node_new(struct world *w, struct checks *checks, const char *name, const struct node_config *config)
{
    struct node *n = mem_zalloc(sizeof(*n));
    n->w = w;
    n->checks = checks;
    n->ledger = checks_ledger(checks);
    n->config = *config;
    n->clock = (struct sim_clock){ .speed = CLOCK_TRUE_SPEED };
    n->config.repl.append_fsync_known = config->persistence >= NODE_AOF_EVERYSEC;
    n->text = n->ages = n->arrivals = BUF_INIT(BUF_UNLIMITED);
    n->strong.disk.file = n->strong.disk.backup = n->strong.disk.next = BUF_INIT(BUF_UNLIMITED);
    n->disk.files_id = 1;
    n->boot_master = -1;
    n->host = world_host(w, name, &ops, n);
    n->config.repl.announce_ip = name;
    n->config.repl.listening_port = n->host + 1;
    return n;
}

void node_free(struct node *n)
{
    on_crashed(n);
    repl_actions_done(&n->actions);
    arena_done(&n->stream_arena);
    arena_done(&n->client_arena);
    buf_done(&n->text);
    buf_done(&n->ages);
    buf_done(&n->arrivals);
    buf_done(&n->strong.disk.file);
    buf_done(&n->strong.disk.backup);
    buf_done(&n->strong.disk.next);
    mem_free(n);
}

int node_host(const struct node *n)
{
    return n->host;
}

const struct repl *node_repl(const struct node *n)
{
    return n->repl;
}

void node_follow_at_boot(struct node *n, int host)
{
    n->boot_master = host;
}

/* NAME x y, and a third argument of `pad` spaces. */
static void put(struct buf *b, struct bytes name, uint64_t x, uint64_t y, size_t pad)
{
    char text[2][24];
    append_header(b, '*', 4);
    append_bulk(b, name);
    append_bulk(b, bytes_of(text[0], num_format_u64(text[0], x)));
    append_bulk(b, bytes_of(text[1], num_format_u64(text[1], y)));
    append_header(b, '$', pad);
    buf_reserve(b, pad);
    memset(b->p + b->n, ' ', pad);
    b->n += pad;
    buf_append(b, BYTES("\r\n"));
}

/* `b` goes into the stream, behind a SELECT if that was asked for. The database is part of the data here, so that a
 * SELECT that is missing or too much is found. */
static void append(struct node *n, struct bytes b, int64_t (*to_stream)(struct repl *, struct bytes))
{
    if (n->stream_on && n->reselect) {
        char db[24];
        n->data.db++;
        int k = (int)num_format_u64(db, n->data.db);
        struct buf select = BUF_INIT(100);
        buf_printf(&select, "*2\r\n$6\r\nSELECT\r\n$%d\r\n%.*s\r\n", k, k, db);
        to_stream(n->repl, buf_bytes(&select));
        buf_done(&select);
        n->reselect = false;
    }
    if (n->stream_on)
        to_stream(n->repl, b);
}

static void written(struct node *n, const struct buf *b)
{
    append(n, buf_bytes(b), repl_append);
    repl_count_served(n->repl, b->n);
    if (n->config.repl.append_fsync_known)
        (void)repl_pass(n->repl, b->n);
    struct age age = { n->data.version, world_now(n->w) };
    buf_append(&n->ages, bytes_of(&age, sizeof(age)));
    n->facts.acknowledged = n->data.head;
    times_note_write(n);
    node_tell(n, NODE_WROTE);
}

bool node_is_writable(const struct node *n)
{
    return n->repl && !repl_is_replica(n->repl) && !is_paused(n) && !n->loading && !repl_is_held(n->repl) &&
           n->disk.state == NODE_DISK_WORKS;
}

static void turn(struct node *n)
{
    struct repl_event e = { .kind = REPL_APPENDED };
    node_event(n, &e);
}

void node_propagate(struct node *n, struct bytes command, bool is_message)
{
    if (!n->stream_on)
        return;
    append(n, command, is_message ? repl_append_message : repl_append);
    turn(n);
}

static void write_cell(struct node *n, size_t pad)
{
    uint64_t cell = world_between(n->w, 0, CELLS - 1), x = world_between(n->w, 1, 1000000);
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    add(n, &n->data, cell, x);
    put(&b, BYTES("ADD"), cell, x, pad + n->value_size);
    written(n, &b);
    buf_done(&b);
}

bool node_write(struct node *n, unsigned count, size_t pad)
{
    enum { COMMAND_BYTES = 40 }; /* without the padding */
    if (!node_is_writable(n))
        return false;
    if (!repl_writes_allowed(n->repl, node_now(n))) {
        n->rejected_bytes += count * (COMMAND_BYTES + pad + n->value_size);
        return false;
    }
    for (unsigned i = 0; i < count; i++)
        write_cell(n, pad);
    turn(n);
    return true;
}

void node_finish_script(struct node *n)
{
    ASSERT(!repl_is_replica(n->repl));
    write_cell(n, 0);
    turn(n);
}

void node_set_value_size(struct node *n, size_t size)
{
    n->value_size = size;
}

uint64_t node_rejected_bytes(const struct node *n)
{
    return n->rejected_bytes;
}

uint64_t node_key(const struct node *n, int key)
{
    return n->data.key[key];
}

write_id node_last_put(const struct node *n, int key)
{
    return n->data.put[key];
}

bool node_put(struct node *n, int key, uint64_t value)
{
    if (!node_is_writable(n))
        return false;
    node_apply(n, key, value);
    return true;
}

void node_apply(struct node *n, int key, uint64_t value)
{
    ASSERT(!repl_is_replica(n->repl));
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    put_key(n, &n->data, (uint64_t)key, value);
    put(&b, BYTES("PUT"), (uint64_t)key, value, n->value_size);
    written(n, &b);
    buf_done(&b);
    turn(n);
}

void node_multi(struct node *n, unsigned count)
{
    if (!node_is_writable(n))
        return;
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    buf_append_str(&b, "*1\r\n$5\r\nMULTI\r\n");
    for (unsigned i = 0; i < count; i++) {
        uint64_t cell = world_between(n->w, 0, CELLS - 1), x = world_between(n->w, 1, 1000000);
        add(n, &n->data, cell, x);
        put(&b, BYTES("ADD"), cell, x, 10);
    }
    buf_append_str(&b, "*1\r\n$4\r\nEXEC\r\n");
    written(n, &b);
    buf_done(&b);
    turn(n);
}

/* A host's name stands for its port, too. */
void node_command(struct node *n, int argc, const char *const *argv)
{
    struct bytes v[8];
    char port[8][16];
    ASSERT(argc <= 7);
    if (!n->started)
        return;
    int k = 0;
    for (int i = 0; i < argc; i++) {
        v[k++] = bytes_of_str(argv[i]);
        int host = i ? world_find(n->w, v[k - 1]) : -1;
        if (host >= 0) {
            snprintf(port[k], sizeof(port[k]), "%d", host + 1);
            v[k] = bytes_of_str(port[k]);
            k++;
        }
    }
    struct repl_event e = { .kind = REPL_COMMAND, .peer = OPERATOR };
    e.command = (struct repl_command){ .argc = k, .argv = v, .ip = BYTES("?") };
    node_event(n, &e);
}

void node_child(struct node *n, bool runs)
{
    n->child = runs;
    struct repl_event e = { .kind = REPL_TICK };
    node_event(n, &e);
}

void node_configure(struct node *n, const struct repl_config *c)
{
    struct repl_config old = n->config.repl;
    n->config.repl = *c;
    n->config.repl.strong = old.strong;
    n->config.repl.announce_ip = old.announce_ip;
    n->config.repl.listening_port = old.listening_port;
    n->config.repl.append_fsync_known = old.append_fsync_known;
    struct repl_event e = { .kind = REPL_CONFIGURED, .config = &n->config.repl };
    node_event(n, &e);
}

void node_calm(struct node *n)
{
    n->config.fail_percent = 0;
}

void node_use_router(struct node *n, struct node_router router)
{
    n->router = router;
}

void node_follow(struct node *n, int host, struct repl_event *e)
{
    if (host >= 0 && n->router.route) {
        snprintf(n->boot_host, sizeof(n->boot_host), "%.*s", (int)e->follow.host.n, e->follow.host.p);
        memcpy(n->boot_node_id, e->follow.node_id.p, REPL_ID_LEN);
        n->boot_port = e->follow.port;
        if (!e->follow.port) /* no connection will name the master */
            n->link_host = host;
    }
    if (!n->started) {
        n->boot_master = host;
        return;
    }
    if (host >= 0 && !n->router.route) {
        e->follow.host = bytes_of_str(world_name(n->w, host));
        e->follow.port = host + 1;
    }
    node_event(n, e);
}

void node_in_cluster(struct node *n, struct node_cluster_state state)
{
    n->in_cluster = state;
}

void node_host_guest(struct node *n, struct node_guest guest)
{
    n->guest = guest;
}

/* As replication_request_acks in the server. */
int64_t node_request_acks(struct node *n)
{
    int64_t offset = repl_offset(n->repl);
    node_event(n, &(struct repl_event){ .kind = REPL_ASK_ACKS, .n = 1 });
    return offset;
}

void node_observe(struct node *n, struct node_observer observer)
{
    n->observer = observer;
}

void node_observe_turns(struct node *n, struct node_observer observer)
{
    n->cluster = observer;
}

const struct node_facts *node_facts(const struct node *n)
{
    return &n->facts;
}

int node_master(const struct node *n)
{
    return n->repl && repl_is_replica(n->repl) ? n->link_host : -1;
}

msec_t node_now(const struct node *n)
{
    return sim_clock_read(&n->clock, world_now(n->w));
}

msec_t node_wall(const struct node *n)
{
    msec_t now = world_now(n->w) ? world_now(n->w) : -n->config.founded_ms_ago;
    return INT64_C(1700000000000) + now + n->config.skew_ms;
}

msec_t node_world_time(const struct node *n, msec_t reading)
{
    return sim_clock_when(&n->clock, reading);
}

struct sim_clock *node_clock(struct node *n)
{
    return &n->clock;
}

uint64_t node_keys(const struct node *n)
{
    return keys(&n->data);
}

uint64_t node_digest(const struct node *n)
{
    return digest(&n->data);
}

uint64_t node_version(const struct node *n)
{
    return n->data.version;
}

bool node_loading(const struct node *n)
{
    return n->loading;
}

msec_t node_true_age(const struct node *n, const struct node *master)
{
    if (n->data.version >= master->data.version)
        return 0;
    const struct age *ages = (const struct age *)(const void *)master->ages.p;
    size_t count = master->ages.n / sizeof(*ages), first_missing = count;
    while (first_missing && ages[first_missing - 1].version > n->data.version)
        first_missing--;
    return first_missing < count ? world_now(n->w) - ages[first_missing].at : -1;
}
