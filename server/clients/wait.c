/* Waiting clients (see wait.h). No other file sets or clears CLIENT_HELD and CLIENT_BLOCKED; tools/gauges checks it. */
#include "server/clients/wait.h"

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "server/base/parts.h"
#include "server/clients/clients.h"
#include "server/clients/tracking.h"

struct waits {
    struct heap deadlines;
    uint64_t blocked;
    wait_retry_fn *retry;
};

/* ---- beginning ---- */

/* The gateway counts the client whose WAIT runs in sessions. */
static bool is_counted(const struct wait *w)
{
    return w->kind->counted && !(w->kind->unblock && client_is_session(w->client));
}

static struct wait *begin(struct client *c, const struct wait_kind *kind)
{
    ASSERT(!c->wait);
    ASSERT(kind->size >= sizeof(struct wait));
    struct wait *w = c->wait = mem_zalloc(kind->size);
    w->kind = kind;
    w->client = c;
    c->flags |= CLIENT_HELD;
    node_waits(c->node)->blocked += is_counted(w);
    if (kind->survives_eof)
        client_pause_input(c, true);
    return w;
}

bool call_may_block(const struct call *c)
{
    return !(c->flags & CALL_DENY_BLOCKING) && client_has_peer(c->client);
}

void *wait_in_call(struct call *c, const struct wait_kind *kind)
{
    ASSERT(call_may_block(c));
    struct wait *w = wait_of(c->client, kind);
    ASSERT(!w || w->retrying);
    if (!w) {
        w = begin(c->client, kind);
        w->cmd = (struct command_entry *)c->cmd;
        w->request = kind->retries ? kept_new(c->argc, c->argv, c->blobs) : NULL;
    }
    c->client->flags |= CLIENT_BLOCKED; /* this run of the handler does not count in the statistics */
    return w;
}

static const struct wait_kind queued = { .size = sizeof(struct wait), .counted = true };

void wait_in_queue(struct client *c, struct list *queue)
{
    list_push_back(queue, &begin(c, &queued)->in_queue);
}

bool wait_is_queued(const struct client *c)
{
    return wait_of(c, &queued) != NULL;
}

void wait_hold(struct client *c)
{
    static const struct wait_kind held = { .size = sizeof(struct wait) };
    if (!c->wait)
        (void)begin(c, &held);
}

static const struct wait_kind yielded = { .size = sizeof(struct wait) };

void wait_yield(struct client *c, struct list *queue)
{
    list_push_back(queue, &begin(c, &yielded)->in_queue);
    client_set_behind(c, true);
}

static const struct wait_kind stalled = { .size = sizeof(struct wait), .counted = true };

void wait_after_stall(struct client *c, struct list *queue)
{
    list_push_back(queue, &begin(c, &stalled)->in_queue);
    client_set_behind(c, true);
}

bool wait_is_yield(const struct client *c)
{
    return wait_of(c, &yielded) || wait_of(c, &stalled);
}

static void end_wait_for_reader(struct wait *w)
{
    if (w->client->conn)
        conn_set_pending(w->client->conn, false);
}

static const struct wait_kind for_reader = { .size = sizeof(struct wait), .release = end_wait_for_reader };

/* The end of the input can arrive when the last reply has just left. The waiting requests must still run. */
void wait_for_reader(struct client *c, struct list *queue)
{
    list_push_back(queue, &begin(c, &for_reader)->in_queue);
    conn_set_pending(c->conn, true);
}

bool wait_is_for_reader(const struct client *c)
{
    return wait_of(c, &for_reader) != NULL;
}

/* ---- waiting ---- */

void wait_set_deadline(struct wait *w, usec_t monotonic_us)
{
    heap_set(&node_waits(w->client->node)->deadlines, &w->by_deadline, monotonic_us);
}

void wait_change_kind(struct wait *w, const struct wait_kind *kind)
{
    struct waits *all = node_waits(w->client->node);
    all->blocked -= is_counted(w);
    heap_remove(&all->deadlines, &w->by_deadline);
    w->kind = kind;
    all->blocked += is_counted(w);
}

void *wait_replace(struct wait *w, const struct wait_kind *kind)
{
    ASSERT(!w->retrying);
    const struct wait old = *w;
    w->request = w->shown = NULL;
    wait_end(old.client);
    w = begin(old.client, kind);
    w->cmd = old.cmd;
    w->request = old.request;
    w->shown = old.shown;
    w->client->flags |= CLIENT_BLOCKED;
    return w;
}

void wait_wake(struct wait *w)
{
    wait_set_deadline(w, 0);
}

bool wait_may_pause_input(const struct wait *w)
{
    return !w->cmd || (!w->kind->consumes && heap_has(&w->by_deadline));
}

const struct kept *wait_shown_request(const struct wait *w)
{
    return w->shown ? w->shown : w->request;
}

/* ---- ending ---- */

void wait_end(struct client *c)
{
    struct wait *w = c->wait;
    if (!w)
        return;
    struct waits *all = node_waits(c->node);
    c->wait = NULL;
    c->flags &= ~(unsigned)(CLIENT_HELD | CLIENT_BLOCKED);
    all->blocked -= is_counted(w);
    heap_remove(&all->deadlines, &w->by_deadline);
    list_remove(&w->in_queue);
    if (w->kind->release)
        w->kind->release(w);
    kept_free(w->request);
    kept_free(w->shown);
    mem_free(w);
    c->last_active = io_now_monotonic(node_io(c->node)) / 1000; /* waiting is not idle time */
    if (c->stash_first || c->unparsed || c->input_paused || c->behind)
        client_look_later(c);
}

/* A client that is not being read may have disconnected unnoticed. After a short wait, it has not given up, but has
 * closed its sending side behind a long pipeline. */
static bool has_given_up(const struct client *c)
{
    enum { SHORT_WAIT_MS = 250 };
    return c->input_paused && c->conn && c->wait->kind->counted &&
           (io_now_monotonic(node_io(c->node)) / 1000) - c->last_active >= SHORT_WAIT_MS &&
           conn_peer_has_closed(c->conn);
}

void wait_end_queue(struct list *queue)
{
    while (!list_empty(queue)) {
        struct client *c = LIST_ITEM(list_first(queue), struct wait, in_queue)->client;
        if (has_given_up(c))
            client_close_after_reply(c);
        wait_end(c);
    }
}

static void end_request(struct wait *w)
{
    struct client *c = w->client;
    struct command_entry *cmd = w->cmd;
    if (w->exempt)
        (void)client_exempt_output(c, 0);
    wait_end(c);
    tracking_end_of_request(c, cmd);
    client_end_of_request(c);
}

void wait_retry(struct wait *w)
{
    struct client *c = w->client;
    struct waits *all = node_waits(c->node);
    ASSERT(w->request);
    heap_remove(&all->deadlines, &w->by_deadline);
    w->retrying = true;
    c->flags = (c->flags & ~(unsigned)CLIENT_BLOCKED) | CLIENT_PROTECTED;
    all->retry(c, w->cmd, w->request);
    c->flags &= ~(unsigned)CLIENT_PROTECTED;
    w->retrying = false;
    if (!(c->flags & CLIENT_BLOCKED))
        end_request(w);
}

void wait_finish(struct wait *w, bool failed)
{
    if (!w->kind->relays)
        client_count_waited(w->client, w->cmd, wait_shown_request(w), failed);
    end_request(w);
}

void wait_fail(struct wait *w, const char *error)
{
    resp_error_str(client_writer(w->client), error);
    wait_finish(w, true);
}

void wait_disconnect(struct wait *w, const char *error)
{
    struct client *c = w->client;
    if (error)
        resp_error_str(client_writer(c), error);
    wait_finish(w, true);
    client_close_after_reply(c);
}

bool wait_unblock(struct client *c, bool error)
{
    struct wait *w = c->wait;
    if (!w || w->retrying || !w->kind->unblock)
        return false;
    if (error) {
        wait_fail(w, "UNBLOCKED client unblocked via CLIENT UNBLOCK");
        return true;
    }
    w->kind->unblock(w);
    wait_finish(w, false);
    return true;
}

/* ---- all waits of a node ---- */

struct waits *waits_new(wait_retry_fn *retry)
{
    struct waits *all = mem_zalloc(sizeof(*all));
    all->retry = retry;
    return all;
}

void waits_free(struct waits *all)
{
    if (all)
        heap_done(&all->deadlines);
    mem_free(all);
}

usec_t waits_deadline(const struct waits *all)
{
    return heap_top_key(&all->deadlines);
}

void waits_time_out(struct waits *all, usec_t now, bool writes_paused)
{
    while (heap_top_key(&all->deadlines) <= now) {
        struct wait *w = HEAP_ITEM(heap_pop(&all->deadlines), struct wait, by_deadline);
        if (w->kind->time_out)
            w->kind->time_out(w, writes_paused);
        else if (!(w->client->flags & CLIENT_CLOSE_ASAP)) /* a killed client's command must not run */
            wait_retry(w);
    }
}

void waits_demote(struct node *node, const char *error, const char *redirect)
{
    LIST_EACH(clients_list(node_clients(node)), at) {
        struct client *c = LIST_ITEM(at, struct client, all);
        struct wait *w = c->wait;
        if (redirect && (c->capabilities & CAPABLE_OF_REDIRECT))
            c->capabilities |= CAPABLE_OF_SCRIPT_REDIRECT;
        if (w && w->kind->demoted && !w->retrying && !client_is_closing(w->client))
            w->kind->demoted(w, error, redirect);
    }
}

uint64_t waits_blocked(const struct waits *all)
{
    return all->blocked;
}

uint64_t waits_with_deadline(const struct waits *all)
{
    return all->deadlines.n;
}
