/* See sender.h. Each database of a master has its own connection, because writes that are pipelined after a rejected
 * SELECT would go to the wrong database. */
#include "sender.h"

#include <poll.h>

#include "common/memory/alloc.h"
#include "target.h"

enum { BATCH_COMMANDS = 16384, BATCH_BYTES = 4 << 20, SEND_BYTES = 32 << 10, IDLE_LINKS = 256 };

struct queued {
    struct request request;
    size_t start, size;       /* of the command in the queue's text */
    size_t key_start, key_n;  /* within the command */
    bool asking;              /* It was redirected with ASK. */
};

struct queue {
    struct buf text;
    struct queued *items;
    size_t n, capacity;
};

struct link {
    struct member *to;
    int db;
    struct remote *c;
    struct queue queue;
    size_t offered, answered; /* bytes and commands of the queue */
};

struct sender {
    struct fleet *f;
    struct link *links;
    size_t links_n, commands, bytes;
    struct queue retries;
    bool rejected, disconnected;
    char rejection[640];
};

static struct queued *queue_push(struct queue *q)
{
    if (q->n == q->capacity) {
        q->capacity = q->capacity ? q->capacity * 2 : 64;
        q->items = mem_realloc(q->items, q->capacity * sizeof(*q->items));
    }
    q->text.max = BUF_UNLIMITED;
    q->items[q->n] = (struct queued){ .start = q->text.n };
    return &q->items[q->n++];
}

static void queue_copy(struct queue *to, const struct queue *from, const struct queued *item)
{
    struct queued *copy = queue_push(to);
    *copy = *item;
    copy->start = to->text.n;
    (void)buf_append(&to->text, bytes_of(from->text.p + item->start, item->size));
}

static void queue_done(struct queue *q)
{
    buf_done(&q->text);
    mem_free(q->items);
}

/* ---- Connections ---- */

struct sender *sender_new(struct fleet *f)
{
    struct sender *s = mem_zalloc(sizeof(*s));
    s->f = f;
    return s;
}

static void drop_link(struct sender *s, size_t i)
{
    remote_close(s->links[i].c);
    queue_done(&s->links[i].queue);
    s->links[i] = s->links[--s->links_n];
}

static void close_links(struct sender *s)
{
    while (s->links_n)
        drop_link(s, s->links_n - 1);
}

void sender_free(struct sender *s)
{
    if (!s)
        return;
    close_links(s);
    queue_done(&s->retries);
    mem_free(s->links);
    mem_free(s);
}

bool sender_was_disconnected(const struct sender *s)
{
    return s->disconnected;
}

/* A server with the directive `timeout` closes idle connections. */
static bool drop_if_closed(struct sender *s, size_t i)
{
    if (s->links[i].queue.n || poll(&(struct pollfd){ s->links[i].c->wire.fd, POLLIN, 0 }, 1, 0) <= 0)
        return false;
    drop_link(s, i);
    return true;
}

static struct link *link_to(struct sender *s, struct member *m, int db)
{
    for (size_t i = 0; i < s->links_n; i++)
        if (s->links[i].to == m && s->links[i].db == db && !drop_if_closed(s, i))
            return &s->links[i];
    struct remote *c = member_connect(m);
    if (!c) {
        s->disconnected = true;
        (void)member_failed(m);
        return NULL;
    }
    c->timeout = FLEET_TIMEOUT_S;
    struct fault fault = { 0 };
    remote_send(c, "CLIENT NO-EVICT ON"); /* Both are optional. */
    remote_send(c, "CLIENT NO-TOUCH ON");
    reply_free(remote_reply(c, NULL));
    reply_free(remote_reply(c, NULL));
    if (db)
        reply_free(remote_ask(c, &fault, "SELECT %d", db));
    if (fault.kind) {
        s->disconnected = c->fault.kind != FAULT_NONE;
        (void)fleet_fail(s->f, "cannot select database %d: %s", db, fault.text);
        remote_close(c);
        return NULL;
    }
    s->links = mem_realloc(s->links, (s->links_n + 1) * sizeof(*s->links));
    s->links[s->links_n] = (struct link){ .to = m, .db = db, .c = c };
    return &s->links[s->links_n++];
}

static void link_send(struct link *l)
{
    if (l->offered < l->queue.text.n)
        remote_write(l->c, bytes_of(l->queue.text.p + l->offered, l->queue.text.n - l->offered));
    l->offered = l->queue.text.n;
    remote_flush(l->c);
}

/* ---- Replies ---- */

static bool has_code(struct bytes error, const char *code)
{
    size_t n = strlen(code);
    return error.n > n && memcmp(error.p, code, n) == 0 && error.p[n] == ' ';
}

bool sender_is_temporary(struct bytes error)
{
    static const char *const codes[] = { "MOVED",      "ASK",      "TRYAGAIN",   "CLUSTERDOWN", "LOADING",
                                         "MASTERDOWN", "READONLY", "NOREPLICAS", "BUSY" };
    for (size_t i = 0; i < sizeof(codes) / sizeof(*codes); i++)
        if (has_code(error, codes[i]))
            return true;
    return false;
}

static void take_reply(struct sender *s, struct link *l, const struct resp_token *t)
{
    struct queued *item = &l->queue.items[l->answered++];
    if (!item->request.done)
        return;
    bool temporary = t->kind == '-' && sender_is_temporary(t->text);
    if (temporary && !s->rejected)
        (void)snprintf(s->rejection, sizeof(s->rejection), "%s: %.*s", l->to->address, (int)t->text.n, t->text.p);
    s->rejected |= temporary;
    if (temporary && !item->request.once) {
        item->asking = has_code(t->text, "ASK");
        queue_copy(&s->retries, &l->queue, item);
    } else {
        item->request.done(&item->request, bytes_of(l->queue.text.p + item->start + item->key_start, item->key_n), t);
    }
}

/* Returns true if the link still waits for replies. */
static bool link_receive(struct sender *s, struct link *l)
{
    struct resp_token first;
    for (struct bytes reply; l->answered < l->queue.n && remote_take(l->c, &reply);) {
        (void)resp_read_own(reply, &first);
        take_reply(s, l, &first);
    }
    if (l->answered == l->queue.n || !l->c->fault.kind)
        return l->answered < l->queue.n;
    if (l->c->fault.kind == FAULT_CLOSED && l->queue.text.n > SENDER_LINK_BYTES) /* It may be a refusal. */
        return fleet_fail(s->f,
                          "%s, during a request of %zu bytes; check its log, proto-max-bulk-len, "
                          "client-query-buffer-limit and maxmemory-clients",
                          l->c->fault.text, l->queue.text.n);
    s->disconnected |= !fleet_error(s->f);
    return fleet_fail(s->f, "%s", l->c->fault.text);
}

/* Sends all queued commands and reads their replies. */
static bool exchange(struct sender *s)
{
    struct remote **waiting = mem_zalloc((s->links_n + 1) * sizeof(*waiting));
    for (size_t i = 0; i < s->links_n && fleet_continues(s->f); i++)
        link_send(&s->links[i]);
    for (size_t n = 1; n && fleet_continues(s->f);) {
        n = 0;
        for (size_t i = 0; i < s->links_n; i++)
            if (link_receive(s, &s->links[i]))
                waiting[n++] = s->links[i].c;
        if (n)
            remote_poll(waiting, n, 100);
    }
    mem_free((void *)waiting);
    for (size_t i = 0; i < s->links_n; i++) {
        struct link *l = &s->links[i];
        l->offered = l->answered = l->queue.n = l->queue.text.n = 0;
    }
    s->commands = s->bytes = 0;
    return !fleet_error(s->f);
}

static struct member *importer_of(const struct fleet *f, int slot)
{
    for (int i = 0; i < f->marks_n; i++)
        if (f->marks[i].slot == slot && f->marks[i].at == f->owner[slot] && !f->marks[i].importing)
            return f->marks[i].peer;
    return NULL;
}

static void requeue(struct sender *s)
{
    for (size_t i = 0; i < s->retries.n; i++) {
        const struct queued *item = &s->retries.items[i];
        struct member *importer = item->asking ? importer_of(s->f, item->request.slot) : NULL;
        struct link *l = link_to(s, importer ? importer : s->f->owner[item->request.slot], item->request.db);
        if (!l)
            break;
        if (importer) {
            (void)queue_push(&l->queue);
            (void)buf_append_str(&l->queue.text, "*1\r\n$6\r\nASKING\r\n");
        }
        queue_copy(&l->queue, &s->retries, item);
    }
    s->retries.n = s->retries.text.n = 0;
}

static bool masters_are_back(struct fleet *f, void *context)
{
    bool *were_down = context, serve = masters_serve(f, NULL);
    *were_down |= !serve;
    return serve;
}

/* A round that waits for the masters may include a load, so only its pause counts toward --wait. */
bool sender_drain(struct sender *s)
{
    double spent = 0, began = 0;
    bool were_down = false;
    for (int round = 0; exchange(s) && s->rejected; round++) {
        s->rejected = false;
        double pause = round < 20 ? 0.01 * round : 0.2;
        spent += !round || were_down ? pause : progress_now() - began;
        began = progress_now();
        were_down = false;
        if (round && spent > s->f->o->wait_s)
            return fleet_fail(s->f, "gave up after %d s: %s", s->f->o->wait_s, s->rejection);
        if (round)
            progress_waiting(s->rejection);
        progress_sleep(pause);
        if (fleet_wait(s->f, s->f->o->wait_s, masters_are_back, &were_down))
            requeue(s);
    }
    return !fleet_error(s->f);
}

/* ---- Commands ---- */

bool sender_add(struct sender *s, const struct request *r, int argc, const struct bytes *argv, int key)
{
    if (s->links_n > IDLE_LINKS + (size_t)s->f->n && sender_drain(s))
        close_links(s);
    struct link *l = fleet_error(s->f) ? NULL : link_to(s, s->f->owner[r->slot], r->db);
    if (!l)
        return false;
    if (l->queue.n && l->queue.text.n + request_size(argc, argv).whole > SENDER_LINK_BYTES)
        return sender_drain(s) && sender_add(s, r, argc, argv, key);
    struct queued *item = queue_push(&l->queue);
    struct buf *text = &l->queue.text;
    remote_encode_count(text, (size_t)argc);
    for (int i = 0; i < argc; i++) {
        size_t start = remote_encode_word(text, argv[i]);
        if (i == key)
            item->key_start = start - item->start;
    }
    item->request = *r;
    item->key_n = argv[key].n;
    item->size = text->n - item->start;
    s->bytes += item->size;
    if (text->n - l->offered >= SEND_BYTES) /* The servers work while the batch is being filled. */
        link_send(l);
    return (++s->commands < BATCH_COMMANDS && s->bytes < BATCH_BYTES) || sender_drain(s);
}

static void on_replicated(const struct request *r, struct bytes key, const struct resp_token *reply)
{
    const struct member *m = r->context;
    (void)key;
    if (reply->kind != ':' || reply->n < r->number)
        progress_warn("not all replicas of %s have confirmed the keys yet", m->address);
}

bool sender_replicate(struct sender *s, int ms)
{
    if (!sender_drain(s))
        return false;
    for (size_t i = s->links_n; i-- > 0;) {
        if (drop_if_closed(s, i))
            continue;
        struct link *l = &s->links[i];
        int replicas = 0;
        EACH_MEMBER(s->f, m)
            replicas += m->master == l->to && info_is(m->info, "master_link_status", "up");
        queue_push(&l->queue)->request =
            (struct request){ .done = on_replicated, .context = l->to, .once = true, .number = replicas };
        (void)buf_printf(&l->queue.text, "WAIT %d %d\r\n", replicas, ms);
    }
    return sender_drain(s);
}
