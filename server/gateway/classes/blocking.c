/* Blocking commands, on the gateway.
 *
 * A *try* runs the command without blocking. If it finds nothing, a *probe* registers a waiter for each key with the
 * key's owner (waiters.c), and the client tries again when a key is ready. Only a try consumes data, so a waiter that
 * is lost in a failover or migration is simply registered again. */
#include "server/gateway/classes/inner.h"

#include <stdio.h>

#include "common/assert.h"
#include "common/keyslot.h"
#include "common/memory/alloc.h"
#include "common/num.h"
#include "server/clients/blocked.h"
#include "server/types/stream_id_text.h"

/* The first try of XREADGROUP has a longer note. It cannot leave entries for other clients, so it waits for them. */
static const char first_group_try[] = { NOTE_TRY, '1' };

enum { PROMPT_US = 200 * 1000, PROBES_MAX = 16 /* at the same time on one node */ };

/* Where the arguments of a blocking command are. A position of 0 means that it has no such argument. */
struct shape {
    enum value_type type;
    int keys_at, keys_n; /* the keys that it waits for */
    int timeout_at, count_at, group_at, claim_at;
};

struct key {
    struct blocking *blocking;
    unsigned slot;
    char node[NODE_ID_SIZE]; /* that has the waiter; empty before the first probe is answered */
    char id[STREAM_ID_TEXT]; /* what "$" stands for */
    bool ready, probing;
    bool needs_probe;
};

struct blocking {
    struct wait wait;
    struct gateway_channel *channels[PROBES_MAX]; /* A channel has one probe in flight on each node. */
    struct shape shape;
    struct key *keys;
    int unregistered, ready; /* numbers of keys */
    bool trying;
    uint64_t tries;
    uint64_t place;            /* that it had on the direct path, or 0 */
    usec_t deadline, retry_at; /* monotonic; INT64_MAX if there is none */
    struct buf error;          /* of a probe */
};

/* ---- arguments ---- */

static struct shape shape_of_read(int argc, const struct bytes *argv)
{
    struct shape s = { .type = TYPE_STREAM };
    for (int i = 1; i + 1 < argc && !s.keys_at; i++) {
        if (bytes_is(argv[i], "block"))
            s.timeout_at = ++i;
        else if (bytes_is(argv[i], "claim"))
            s.claim_at = ++i;
        else if (bytes_is(argv[i], "group"))
            s.group_at = (i += 2) - 1;
        else if (bytes_is(argv[i], "streams"))
            s.keys_at = i + 1;
    }
    s.keys_n = s.keys_at ? (argc - s.keys_at) / 2 : 0;
    return s;
}

/* It does not validate the request, because the first try does. */
static struct shape shape_of(const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    const struct command *row = cmd->row;
    if (row->name[0] == 'x')
        return shape_of_read(argc, argv);
    enum value_type type = row->name[1] == 'z' ? TYPE_ZSET : TYPE_LIST;
    if (row->keys.first)
        return (struct shape){ type, 1, row->keys.last < 0 ? argc - 2 : 1, .timeout_at = argc - 1 };
    int64_t n;
    bool valid = num_parse_i64(argv[2], &n) && n > 0 && n < argc - 3;
    return (struct shape){ type, 3, valid ? (int)n : 0, .timeout_at = 1, .count_at = 2 };
}

bool blocking_applies(const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    struct shape s = shape_of(cmd, argc, argv);
    return s.timeout_at && s.keys_n;
}

/* Returns the text of the COUNT of BLMPOP and BZMPOP, or nothing. */
static struct bytes pop_count(const struct shape *s, int argc, const struct bytes *argv)
{
    return s->count_at && argc == s->keys_at + s->keys_n + 3 ? argv[argc - 1] : BYTES("");
}

static usec_t deadline_of(const struct call *c, const struct shape *s)
{
    long double timeout = 0;
    (void)num_parse_long_double(c->argv[s->timeout_at], &timeout);
    long double us = timeout * (s->type == TYPE_STREAM ? 1e3L : 1e6L);
    return us > 0 && us < (long double)INT64_MAX / 2 ? classes_now(c->node) + (usec_t)us + 1000 : INT64_MAX;
}

static struct bytes *stream_id_of(const struct key *k)
{
    const struct blocking *b = k->blocking;
    return &b->wait.request->argv[b->shape.keys_at + b->shape.keys_n + (k - b->keys)];
}

/* ---- the wait ---- */

static void advance(struct blocking *);
static void on_time_out(struct wait *, bool writes_paused);

static void reply_timed_out(struct wait *w)
{
    resp_null_array(client_writer(w->client));
}

static void on_release(struct wait *w)
{
    struct blocking *b = (struct blocking *)w;
    if (b->trying)
        gateway_cancel(gateway_channel_of(w->client), b);
    for (int i = 0; i < PROBES_MAX; i++)
        gateway_channel_free(b->channels[i]);
    buf_done(&b->error);
    mem_free(b->keys);
}

/* The client counts as blocked, and can be unblocked, only while its waiters exist and no try is under way. If it
 * closes its sending side, it still gets the reply to a prompt try. A stuck try is dropped, and none follows. */
#define BLOCKING .size = sizeof(struct blocking), .retries = true, .time_out = on_time_out, .release = on_release
static const struct wait_kind for_owners = { BLOCKING };
static const struct wait_kind for_slow_owners = { BLOCKING, .consumes = true };
static const struct wait_kind for_keys = { BLOCKING, .consumes = true, .counted = true, .unblock = reply_timed_out };

static void on_time_out(struct wait *w, bool writes_paused)
{
    wait_change_kind(w, &for_slow_owners);
    advance((struct blocking *)w);
}

static void set_ready(struct key *k, bool ready)
{
    k->blocking->ready += ready - k->ready;
    k->ready = ready;
}

/* ---- probes ---- */

static void probe(struct key *);
static void on_woken(void *ctx, const char *node, struct bytes numbers);
static void on_lost(void *ctx, const char *node);

static struct gateway_channel *channel_of(const struct key *k)
{
    static const struct gateway_channel_events events = { on_woken, on_lost };
    struct blocking *b = k->blocking;
    struct gateway_channel **place = &b->channels[(k - b->keys) % PROBES_MAX];
    if (!*place)
        *place = gateway_channel_new(b->wait.client, &events, b);
    return *place;
}

static void take_probe_reply(struct key *k, const char *node, struct bytes in)
{
    struct blocking *b = k->blocking;
    b->unregistered -= !k->node[0];
    snprintf(k->node, sizeof(k->node), "%s", node);
    int64_t ready_in_ms = token_take(&in).n;
    struct bytes id = token_take(&in).text;
    if (ready_in_ms == 0)
        set_ready(k, true);
    if (ready_in_ms > 0 && ready_in_ms < (b->retry_at - classes_now(b->wait.client->node)) / 1000)
        b->retry_at = classes_now(b->wait.client->node) + ready_in_ms * 1000;
    if (b->shape.type == TYPE_STREAM && bytes_is(*stream_id_of(k), "$") && id.n <= sizeof(k->id))
        *stream_id_of(k) = bytes_of(memcpy(k->id, id.p, id.n), id.n);
}

static void on_probed(void *ctx, const struct gateway_answer *a)
{
    struct key *k = ctx;
    k->probing = false;
    if (!token_is_error(a->reply))
        take_probe_reply(k, a->node, a->reply);
    else if (k->blocking->error.n == 0)
        (void)buf_append(&k->blocking->error, a->reply);
    if (k->needs_probe && !k->blocking->trying)
        probe(k);
    advance(k->blocking);
}

static void probe(struct key *k)
{
    k->needs_probe = k->probing; /* The probe that is under way may be out of date. */
    if (k->probing)
        return;
    k->probing = true;
    const struct blocking *b = k->blocking;
    const struct shape *s = &b->shape;
    const struct bytes *argv = b->wait.request->argv;
    struct buf note = note_begin(NOTE_PROBE);
    token_put(&note, ':', k - b->keys);
    token_put(&note, ':', s->type);
    token_put(&note, ':', !k->node[0]);
    token_put_bulk(&note, s->type == TYPE_STREAM ? *stream_id_of(k) : pop_count(s, b->wait.request->argc, argv));
    token_put_bulk(&note, s->claim_at ? argv[s->claim_at] : BYTES(""));
    if (s->group_at)
        token_put_bulk(&note, argv[s->group_at]);
    const struct bytes request[] = { BYTES("type"), argv[s->keys_at + (k - b->keys)] };
    struct gateway_ask ask = { .slot = (int)k->slot,
                               .argc = 2,
                               .argv = request,
                               .note = buf_bytes(&note),
                               .flags = GATEWAY_UNCHECKED,
                               .done = on_probed,
                               .ctx = k };
    gateway_ask(channel_of(k), &ask);
    buf_done(&note);
}

static void on_woken(void *ctx, const char *node, struct bytes numbers)
{
    struct blocking *b = ctx;
    while (numbers.n) {
        int64_t i = token_take(&numbers).n;
        if (i >= 0 && i < b->shape.keys_n)
            set_ready(&b->keys[i], true);
    }
    advance(b);
}

static void on_lost(void *ctx, const char *node)
{
    struct blocking *b = ctx;
    for (struct key *k = b->keys; k < b->keys + b->shape.keys_n; k++)
        if (k->probing || strcmp(k->node, node) == 0)
            probe(k);
}

void blocking_slots_changed(struct gateway_classes *all)
{
    LIST_EACH(&all->blocked, at) {
        struct blocking *b = LIST_ITEM(at, struct blocking, wait.in_queue);
        for (struct key *k = b->keys; k < b->keys + b->shape.keys_n; k++)
            if (k->probing || strcmp(k->node, classes_owner(all->node, k->slot)) != 0)
                probe(k);
    }
}

/* A try may have popped a job already, and it ends with gateway-timeout anyway. */
void gateway_disconnect_blocked(struct node *node)
{
    if (!node_classes(node))
        return;
    LIST_EACH_SAFE(&node_classes(node)->blocked, at) {
        struct blocking *b = LIST_ITEM(at, struct blocking, wait.in_queue);
        if (!b->trying)
            client_close_after_reply(b->wait.client);
    }
}

static void send_probes(struct blocking *b)
{
    for (struct key *k = b->keys; k < b->keys + b->shape.keys_n; k++)
        if (k->needs_probe)
            probe(k);
}

/* ---- tries ---- */

static void on_tried(void *ctx, const struct gateway_answer *a)
{
    struct blocking *b = ctx;
    ASSERT(b->trying);
    b->trying = false;
    if (b->tries++ == 0)
        class_state(b->wait.client)->found_first_key_empty = token_peek(a->reply).null;
    if (a->outcome == GATEWAY_UNKNOWN) {
        wait_disconnect(&b->wait, NULL);
    } else if (!token_peek(a->reply).null) {
        gateway_relay(b->wait.client, a);
        wait_finish(&b->wait, token_is_error(a->reply));
    } else {
        send_probes(b);
        advance(b);
    }
}

/* A read of streams reports all of its keys. A pop stays within one slot, so that it needs no transaction: it tries
 * this key, and the keys after it that have not been probed yet. */
static void try_key(struct blocking *b, int key)
{
    ASSERT(!b->trying);
    const struct shape *s = &b->shape;
    const struct kept *r = b->wait.request;
    int from = s->type == TYPE_STREAM ? 0 : key, to = s->type == TYPE_STREAM ? s->keys_n : key + 1, argc = 0;
    while (to < s->keys_n && !b->keys[to].node[0] && b->keys[to].slot == b->keys[key].slot)
        to++;
    for (int i = from; i < to; i++) {
        b->keys[i].needs_probe |= b->keys[i].ready || s->type == TYPE_STREAM;
        set_ready(&b->keys[i], false);
    }
    struct bytes *argv = mem_alloc((size_t)r->argc * sizeof(*argv));
    for (int i = 0; i < r->argc; i++)
        if (i < s->keys_at || i >= s->keys_at + s->keys_n || (i >= s->keys_at + from && i < s->keys_at + to))
            argv[argc++] = r->argv[i];
    char count[NUM_I64_MAX];
    if (s->count_at)
        argv[s->count_at] = bytes_of(count, num_format_i64(count, to - from));
    b->trying = true;
    b->retry_at = INT64_MAX;
    wait_change_kind(&b->wait, &for_owners);
    wait_set_deadline(&b->wait, classes_now(b->wait.client->node) + PROMPT_US);
    struct gateway_ask ask = { .slot = (int)b->keys[from].slot,
                               .argc = argc,
                               .argv = argv,
                               .note = bytes_of(first_group_try, s->group_at && b->tries == 0 ? 2 : 1),
                               .done = on_tried,
                               .ctx = b,
                               .flags = b->wait.cmd->row->flags & CMD_WRITE ? GATEWAY_WRITES : 0 };
    gateway_ask(gateway_channel_of(b->wait.client), &ask);
    mem_free(argv);
}

/* Returns -1 if no key is ready, or if an earlier one has not been looked at. */
static int first_ready(const struct blocking *b)
{
    for (int i = 0; b->ready && (b->keys[i].ready || b->keys[i].node[0]); i++)
        if (b->keys[i].ready)
            return i;
    return -1;
}

/* Decides what follows any event. The client cannot time out before every key has been looked at once. */
static void advance(struct blocking *b)
{
    usec_t now = classes_now(b->wait.client->node);
    if (b->trying || client_is_closing(b->wait.client))
        return;
    int first = first_ready(b);
    if (gateway_input_ended(b->wait.client)) {
        wait_change_kind(&b->wait, &for_slow_owners);
    } else if (first >= 0 || now >= b->retry_at) {
        try_key(b, first >= 0 ? first : 0);
    } else if (b->error.n) {
        classes_reply(&b->wait, buf_bytes(&b->error));
    } else if (b->unregistered == 0 && now >= b->deadline) {
        reply_timed_out(&b->wait);
        wait_finish(&b->wait, false);
    } else if (b->unregistered == 0) {
        wait_change_kind(&b->wait, &for_keys);
        if (b->deadline < INT64_MAX || b->retry_at < INT64_MAX)
            wait_set_deadline(&b->wait, b->deadline < b->retry_at ? b->deadline : b->retry_at);
    }
}

static void blocking_init(struct blocking *b)
{
    const struct kept *r = b->wait.request;
    b->shape = shape_of(b->wait.cmd, r->argc, r->argv);
    b->error = BUF_INIT(BUF_UNLIMITED);
    b->keys = mem_alloc((size_t)b->shape.keys_n * sizeof(*b->keys));
    for (int i = 0; i < b->shape.keys_n; i++)
        b->keys[i] = (struct key){ b, key_slot(r->argv[b->shape.keys_at + i]), .needs_probe = true };
    list_push_back(&node_classes(b->wait.client->node)->blocked, &b->wait.in_queue);
}

void blocking_begin(struct call *c)
{
    struct blocking *b = wait_in_call(c, &for_owners);
    blocking_init(b);
    b->deadline = deadline_of(c, &b->shape);
    b->unregistered = b->shape.keys_n;
    try_key(b, 0);
    if (b->shape.type == TYPE_STREAM && !b->shape.group_at) { /* "$" must be resolved before later writes arrive. */
        b->wait.shown = kept_new(c->argc, c->argv, NULL);
        send_probes(b);
    } else if (b->shape.type != TYPE_STREAM && b->shape.keys_n > 1 && class_state(c->client)->found_first_key_empty) {
        send_probes(b); /* A worker's first queue usually stays empty, so this saves a round trip. */
    }
}

/* ---- clients of the direct path ---- */

/* The command has already looked at its keys and resolved its IDs. It continues as if its waiters on this node had been
 * lost, so it can time out or be unblocked even while no node serves the keys. */
static void adopt(struct direct_block from)
{
    struct blocking *b = wait_replace(from.wait, &for_keys);
    struct client *c = b->wait.client;
    c->flags &= ~(unsigned)CLIENT_DIRECT;
    blocking_init(b);
    b->place = from.place;
    b->tries = 1;
    b->retry_at = INT64_MAX;
    b->deadline = from.deadline;
    if (b->deadline < INT64_MAX)
        wait_set_deadline(&b->wait, b->deadline);
    for (struct key *k = b->keys; k < b->keys + b->shape.keys_n; k++)
        snprintf(k->node, sizeof(k->node), "%s", cluster_myid(classes_cluster(c->node)));
    if (client_is_closing(c)) {
        list_remove(&b->wait.in_queue);
        return;
    }
    gateway_note_writes(c, b->wait.cmd, b->wait.request->argc, b->wait.request->argv);
    send_probes(b);
}

void blocking_adopt_all(struct gateway_classes *all)
{
    while (blocked_any_direct(node_blocked(all->node)))
        adopt(blocked_oldest_direct(node_blocked(all->node)));
}

uint64_t blocking_place(struct node *node, uint64_t origin)
{
    const struct client *c = client_by_id(node_clients(node), origin);
    return c && c->wait && c->wait->kind->release == on_release ? ((const struct blocking *)c->wait)->place : 0;
}

/* ---- in the session of a try ---- */

bool gateway_respects_turns(const struct client *c)
{
    struct bytes note = client_is_session(c) ? gateway_session_note(c) : BYTES("");
    return !note.n || bytes_eq(note, bytes_of(first_group_try, 2));
}

/* The handler still validates the arguments. */
static void find_nothing(struct call *c)
{
    struct call without_keys = *c;
    without_keys.ks = ks_new(1, ks_config(c->ks), &(struct ks_hooks){ 0 });
    without_keys.db = ks_db(without_keys.ks, 0);
    c->cmd->row->handler(&without_keys);
    ks_free(without_keys.ks);
}

gateway_handler *blocking_try_handler(struct client *session, const struct command_entry *cmd, int argc,
                                      const struct bytes *argv)
{
    if (!(cmd->row->flags & CMD_BLOCKING))
        return gateway_reject;
    struct shape s = shape_of(cmd, argc, argv);
    int64_t count = 1;
    (void)num_parse_i64(pop_count(&s, argc, argv), &count);
    for (int i = 0; i < s.keys_n; i++) {
        const struct entry *e = ks_find(session->db, argv[s.keys_at + i], KS_ASIDE);
        if (e)
            return entry_type(e) == s.type && waiters_need(session, e, (uint64_t)count) ? find_nothing : NULL;
    }
    return NULL;
}
