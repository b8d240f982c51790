/* Clients that do not read their replies (see backpressure.h). */
#include "server/clients/backpressure.h"

#include "common/log.h"
#include "common/memory/alloc.h"
#include "common/sizes.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/clients.h"
#include "server/clients/wait.h"

enum {
    UNREAD_ALLOWED = 1024 * 1024,
    SMALL_REPLY = 64,
    SAVED_MAX = 256 * 1024,
    STALLED_MS = 10000,
    STALLED_SHARE = 20, /* One part in so many of maxmemory is much for one client, and little as free memory. */
};

/* Returns 0 if no rule applies to this client. */
static size_t memory_limit(const struct client *c)
{
    if (!c->conn || c->kind->is_link || node_options(c->node)->client.maxmemory_clients)
        return 0;
    return ks_config(node_keyspace(c->node))->maxmemory;
}

static size_t input_memory(const struct client *c)
{
    return c->query.cap + c->stash_memory;
}

/* Waiting requests take memory too, and in a bulk load they take much more than their replies. Beyond this size, they
 * therefore run. They must not reach client-query-buffer-limit either. */
static size_t input_allowed(const struct client *c, size_t limit, size_t unread)
{
    enum { SMALL_SHARE = 8, MARGIN = 4 };
    size_t allowed = least(unread, limit / SMALL_SHARE);
    if (allowed < unread / MARGIN)
        allowed = unread / MARGIN;
    return least(allowed, node_options(c->node)->client.client_query_buffer_limit / MARGIN);
}

static uint64_t total_output(const struct client *c)
{
    return conn_bytes_sent(c->conn) + conn_out_bytes(c->conn);
}

/* Large replies that a client has read must not count against its later writes. It gets a fresh start only close to
 * the threshold, where one more reply is no worse than one just before it. */
static uint64_t output_to_forgive(const struct client *c)
{
    enum { FRESH_START = 1024 };
    if (conn_unread_bytes(c->conn) > UNREAD_ALLOWED + SAVED_MAX)
        return 0;
    return excess(total_output(c) + FRESH_START, c->commands * SMALL_REPLY);
}

/* Returns NULL if too many clients are in arrears. */
static struct arrears *note_arrears(struct client *c)
{
    struct backpressure *b = clients_backpressure(node_clients(c->node));
    for (int i = 0; i < b->n_in_arrears; i++)
        if (b->in_arrears[i].client == c)
            return &b->in_arrears[i];
    if (b->n_in_arrears == ARREARS_MAX)
        return NULL;
    b->in_arrears[b->n_in_arrears] = (struct arrears){ .client = c, .forgiven = output_to_forgive(c) };
    return &b->in_arrears[b->n_in_arrears++];
}

/* Each request allows SMALL_REPLY bytes of output. Only SAVED_MAX of that can be saved up, so that a long history of
 * writes does not excuse large replies. */
static bool has_small_replies(struct client *c)
{
    struct arrears *a = note_arrears(c);
    if (!a)
        return false;
    uint64_t saved = excess((c->commands * SMALL_REPLY) + a->forgiven, total_output(c) + a->lapsed);
    a->lapsed += excess(saved, SAVED_MAX);
    return saved > 0;
}

bool client_is_backed_up(struct client *c)
{
    size_t limit = memory_limit(c);
    if (!limit)
        return false;
    size_t unread = conn_unread_bytes(c->conn);
    if (unread <= UNREAD_ALLOWED || unread <= excess(limit, mem_used()))
        return false;
    if (c->flags & (CLIENT_PUBSUB | CLIENT_MONITOR))
        return false; /* Its requests do not cause that output, and it must be able to unsubscribe. */
    if (has_small_replies(c) || input_memory(c) > input_allowed(c, limit, unread))
        return false;
    clients_backpressure(node_clients(c->node))->awaits_a_reader = true;
    return true;
}

static void disconnect(struct client *c, const char *reason, size_t bytes)
{
    struct buf line = BUF_INIT(BUF_UNLIMITED);
    client_describe_for_log(c, &line);
    log_warning("Closing a stalled client, because memory is full and its buffers take %zu bytes: %s", bytes,
                line.n ? buf_cstr(&line) : "");
    buf_done(&line);
    client_note_killed(c, reason, bytes);
    clients_stats(node_clients(c->node))->evicted++;
    c->oversized = true;
    client_close(c);
}

/* The buffers of a closed client are in another sum. */
static bool is_in_arrears(const struct client *c)
{
    if (!memory_limit(c) || (c->flags & CLIENT_CLOSE_ASAP))
        return false;
    return conn_unread_bytes(c->conn) + input_memory(c) > UNREAD_ALLOWED;
}

/* Large values are sent without a copy, so such output takes no memory beyond the data. Large messages are not part of
 * the data, but their subscribers share one copy. One megabyte still counts for all clients together, because the
 * connections of a frozen application stall together. */
static size_t all_arrears(struct clients *all)
{
    const struct backpressure *b = clients_backpressure(all);
    size_t input = 0, output = 0, messages = 0;
    for (int i = 0; i < b->n_in_arrears; i++) {
        const struct client *c = b->in_arrears[i].client;
        if (!is_in_arrears(c))
            continue;
        size_t unread = conn_unread_bytes(c->conn);
        input += input_memory(c);
        output += unread;
        if ((c->flags & CLIENT_PUBSUB) && unread > messages)
            messages = unread;
    }
    if (!input && !output)
        return 0;
    const struct io_stats *io = io_stats(node_io(clients_node(all)));
    return excess(input + least(output, io->out_bytes - io->out_borrowed + messages), UNREAD_ALLOWED);
}

static bool knows_spare(struct clients *all)
{
    return io_now_monotonic(node_io(clients_node(all))) < clients_backpressure(all)->spare_until;
}

bool backpressure_needs_free_memory(struct clients *all)
{
    return clients_backpressure(all)->n_in_arrears > 0 && !knows_spare(all);
}

/* Arrears may take half of what would be free without them and with the data at its limit. It is better to evict keys
 * than to be killed for lack of memory. */
void backpressure_set_free_memory(struct clients *all, uint64_t bytes)
{
    enum { VALID_US = 250000 };
    struct backpressure *b = clients_backpressure(all);
    struct node *node = clients_node(all);
    size_t arrears = all_arrears(all);
    size_t data_growth = excess(ks_config(node_keyspace(node))->maxmemory, excess(mem_used(), arrears));
    b->spare = excess(bytes + arrears, data_growth) / 2;
    b->spare_until = io_now_monotonic(node_io(node)) + VALID_US;
}

size_t backpressure_not_counted(struct clients *all)
{
    return least(all_arrears(all), clients_backpressure(all)->spare);
}

static void forget_settled(struct backpressure *b)
{
    for (int i = b->n_in_arrears - 1; i >= 0; i--)
        if (!is_in_arrears(b->in_arrears[i].client))
            b->in_arrears[i] = b->in_arrears[--b->n_in_arrears];
}

void backpressure_forget(struct client *c)
{
    struct backpressure *b = clients_backpressure(node_clients(c->node));
    for (int i = b->n_in_arrears - 1; i >= 0; i--)
        if (b->in_arrears[i].client == c)
            b->in_arrears[i] = b->in_arrears[--b->n_in_arrears];
}

/* MONITOR has no output limit by default, so a client that reads too slowly would take all memory in the end. */
static bool is_hopeless_monitor(const struct client *c, size_t limit)
{
    if (!(c->flags & CLIENT_MONITOR) || (c->flags & (CLIENT_NO_EVICT | CLIENT_CLOSE_ASAP)) || mem_used() <= limit)
        return false;
    struct clients *all = node_clients(c->node);
    size_t unread = conn_unread_bytes(c->conn);
    if (unread > limit)
        return true;
    return unread > limit / STALLED_SHARE && knows_spare(all) && unread > clients_backpressure(all)->spare;
}

void backpressure_output_grown(struct client *c)
{
    size_t limit = memory_limit(c);
    if (!limit || conn_unread_bytes(c->conn) <= UNREAD_ALLOWED)
        return;
    (void)note_arrears(c);
    if (is_hopeless_monitor(c, limit)) {
        disconnect(c, "MONITOR fell behind while memory was full", conn_unread_bytes(c->conn));
        return;
    }
    if (!client_is_backed_up(c))
        return;
    c->flags |= CLIENT_BACKED_UP;
    clients_backpressure(node_clients(c->node))->began_at = io_now_monotonic(node_io(c->node));
}

/* The requests that have arrived must run even if the client has closed its sending side. */
static void keep_open(struct client *c)
{
    if (conn_is_closing(c->conn))
        client_set_behind(c, true);
}

void backpressure_hold(struct client *c)
{
    if (!client_is_backed_up(c)) {
        c->flags &= ~(unsigned)CLIENT_BACKED_UP;
        return;
    }
    wait_for_reader(c, &clients_backpressure(node_clients(c->node))->waiting);
    keep_open(c);
}

static __attribute__((noinline)) void resume_readers(struct clients *all)
{
    forget_settled(clients_backpressure(all));
    LIST_EACH_SAFE(&clients_backpressure(all)->waiting, at)
    {
        struct client *c = LIST_ITEM(at, struct wait, in_queue)->client;
        if (client_is_closing(c)) {
            wait_end(c);
        } else if (client_is_backed_up(c)) {
            keep_open(c);
        } else {
            client_set_behind(c, true);
            wait_end(c);
        }
    }
}

void backpressure_resume(struct clients *all)
{
    const struct backpressure *b = clients_backpressure(all);
    if (b->n_in_arrears || !list_empty(&b->waiting))
        resume_readers(all);
}

/* The loop does not report that output has left, so this polls: quickly for a client that has just been held, and
 * rarely for one that stays so. */
usec_t backpressure_deadline(struct clients *all)
{
    enum { POLL_MIN_US = 200, POLL_MAX_US = 100000 };
    struct backpressure *b = clients_backpressure(all);
    if (!b->awaits_a_reader)
        return INT64_MAX;
    b->awaits_a_reader = false;
    usec_t now = io_now_monotonic(node_io(clients_node(all)));
    usec_t pause = POLL_MIN_US + ((now - b->began_at) / 4);
    return now + (pause < POLL_MAX_US ? pause : POLL_MAX_US);
}

/* Input does not count while the client waits for the server, for example during CLIENT PAUSE. */
static size_t bytes_held_up(const struct client *c)
{
    size_t unread = conn_unread_bytes(c->conn);
    if (unread)
        return unread + client_query_bytes(c);
    bool awaits_server = c->wait || c->behind || (c->flags & (CLIENT_FORWARDING | CLIENT_PROTECTED));
    return awaits_server || conn_out_bytes(c->conn) ? 0 : client_query_bytes(c);
}

void backpressure_close_if_stalled(struct client *c)
{
    size_t limit = memory_limit(c);
    if (!limit || (c->flags & (CLIENT_NO_EVICT | CLIENT_CLOSE_ASAP)))
        return;
    size_t share = limit / STALLED_SHARE;
    size_t bytes = bytes_held_up(c);
    if (bytes <= share || excess(limit, mem_used()) >= share || conn_idle_time(c->conn) < STALLED_MS)
        return;
    disconnect(c, "stalled while memory was full", bytes);
}
