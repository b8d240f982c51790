/* HTTP connections and routing (see http.h). A connection moves through these states:
 *
 *   READING -- complete request --> SCRAPING (/metrics) or RELAYING (/r/ID) --> SENDING -- all sent --> READING
 *
 * Any website can make a browser send requests to a local port. It cannot read the response, which has no
 * Access-Control-* fields, unless its own host name points to this machine (DNS rebinding). So without a password, /r
 * is served only under names that no other site can have. /metrics contains no keys or values and is served under any
 * name, because Prometheus addresses its targets by service name. */
#include "server/http/http.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "common/log.h"
#include "common/metrics.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/clients.h"
#include "server/http/http_inner.h"
#include "server/loop/process.h"

#define SECOND ((usec_t)1000000)
#define HEAD_US (10 * SECOND) /* timeout for receiving a request */
#define IDLE_US (60 * SECOND) /* timeout between requests */
#define SEND_US (30 * SECOND) /* timeout for sending a response */
#define POLL_US (SECOND / 50) /* poll interval while a pipelined request waits for the previous response */
#define TEXT_US SECOND        /* how long a scrape result is reused */
/* Every load balancer opens its own connections for health checks, which cost little. The other limits keep that many
 * connections from taking much memory: few may wait for a large response, or hold more input than a check needs. */
enum { CONNS_MAX = PROCESS_HTTP_CONNS_MAX, AWAITING_MAX = 16, OUTPUT_MAX = 4 << 20 };
enum { INPUT_MAX = 64 * 1024, INPUT_OF_CHECK = 1024, INPUT_OF_ALL_MAX = 4 << 20 };

/* ---- responses ---- */

static int64_t date_s(const struct http *h)
{
    return io_now_wall(node_io(h->node)) / SECOND;
}

void http_send(struct http_conn *c, int status, const struct http_body *b, usec_t now)
{
    struct http *h = c->http;
    scrape_count(h->scrape, c->path, status);
    const struct http_answer a = { status, b->type, b->fields, b->text.n, c->keep_alive, date_s(h) };
    buf_clear(&h->out);
    http_write_head(&h->out, &a);
    struct writer *w = conn_writer(c->conn, 2);
    writer_append(w, buf_bytes(&h->out));
    if (!c->head_only)
        writer_append(w, b->text);
    c->state = SENDING;
    c->was_answered = true;
    c->since = now;
    if (!c->keep_alive)
        conn_close_after_output(c->conn);
}

void http_say(struct http_conn *c, int status, const char *fields, const char *text, usec_t now)
{
    http_send(c, status, &(struct http_body){ "text/plain; charset=utf-8", fields, bytes_of_str(text) }, now);
}

static void answer_scrape(struct http_conn *c, usec_t now)
{
    http_send(c, 200, &(struct http_body){ METRICS_TYPE, NULL, scrape_text(c->http->scrape) }, now);
}

/* ---- paths ---- */

static bool awaits_response(const struct http_conn *c)
{
    return c->state == SCRAPING || c->state == RELAYING;
}

static bool has_room_for_response(const struct http *h)
{
    size_t bytes = 0, awaiting = 0;
    LIST_EACH(&h->conns, i) {
        const struct http_conn *c = LIST_ITEM(i, struct http_conn, in_list);
        bytes += conn_out_bytes(c->conn);
        awaiting += awaits_response(c);
    }
    return bytes <= OUTPUT_MAX && awaiting < AWAITING_MAX;
}

/* Responds with 503 and returns true if a script is running or too many responses are pending. */
static bool is_overloaded(struct http_conn *c, usec_t now, bool busy)
{
    if (!busy && has_room_for_response(c->http))
        return false;
    http_say(c, 503, "Retry-After: 1\r\n",
             busy ? "A script is running.\n" : "Too many responses are waiting to be sent.\n", now);
    return true;
}

static void metrics(struct http_conn *c, const struct http_request *r, usec_t now, bool busy)
{
    struct http *h = c->http;
    if (!http_may_scrape(c, r, now) || is_overloaded(c, now, busy))
        return;
    if (!h->scraping && h->has_text && now - h->text_at < TEXT_US) {
        answer_scrape(c, now);
        return;
    }
    c->state = SCRAPING;
    h->scraping = true;
}

static enum scrape_path path_of(struct bytes path)
{
    static const struct bytes paths[SCRAPE_PATHS] = {
        [SCRAPE_METRICS] = BYTES("/metrics"), [SCRAPE_HEALTH] = BYTES("/health"),
        [SCRAPE_READS] = BYTES("/r"), [SCRAPE_PAGE] = BYTES("/"), [SCRAPE_CLUSTER] = BYTES("/health/cluster"),
        [SCRAPE_READY] = BYTES("/health/ready"), [SCRAPE_MASTER] = BYTES("/health/master"),
    };
    for (int i = 0; i < SCRAPE_PATHS; i++)
        if (bytes_eq(path, paths[i]))
            return (enum scrape_path)i;
    return http_relay_target(path).n ? SCRAPE_READS : SCRAPE_OTHER;
}

static void serve_path(struct http_conn *c, const struct http_request *r, usec_t now, bool busy)
{
    switch (c->path) {
    case SCRAPE_METRICS: metrics(c, r, now, busy); return;
    case SCRAPE_HEALTH: http_health(c, now); return;
    case SCRAPE_READY: http_health_ready(c, now); return;
    case SCRAPE_MASTER: http_health_master(c, r, now); return;
    case SCRAPE_CLUSTER: http_health_cluster(c, now); return;
    case SCRAPE_PAGE:
        if (!is_overloaded(c, now, false))
            http_page(c, now);
        return;
    case SCRAPE_READS:
        if (!is_overloaded(c, now, busy))
            http_read(c, r, now);
        return;
    case SCRAPE_OTHER:
    case SCRAPE_PATHS: break;
    }
    http_say(c, 404, NULL,
             "Not found. The available paths are /, /metrics, /health, /health/ready, /health/master, "
             "/health/cluster and /r.\n", now);
}

static bool is_health_check(enum scrape_path path)
{
    return path == SCRAPE_HEALTH || path == SCRAPE_READY || path == SCRAPE_MASTER || path == SCRAPE_CLUSTER;
}

static void serve(struct http_conn *c, const struct http_request *r, usec_t now, bool busy)
{
    c->head_only = r->head_only;
    c->keep_alive = r->keep_alive;
    c->path = path_of(r->path);
    if (clients_protected_mode_bars(c->http->node, c->conn))
        http_say(c, 403, NULL,
                 "Protected mode: only local connections are accepted until the default user has a password.\n", now);
    else if (r->origin.n && !http_origin_is_own(r->origin, r->host, conn_is_secure(c->conn)))
        http_say(c, 403, NULL, "Cross-site requests are not allowed.\n", now);
    else if (r->options && !is_health_check(c->path)) /* HAProxy checks with OPTIONS */
        http_say(c, 405, "Allow: GET, HEAD\r\n", "Only GET and HEAD are allowed.\n", now);
    else
        serve_path(c, r, now, busy);
}

/* ---- connections ---- */

static void refuse(struct http_conn *c, int status, usec_t now)
{
    static const struct {
        int status;
        const char *text;
    } texts[] = {
        { 400, "Malformed request. Requests must not have a body.\n" },
        { 405, "Only GET and HEAD are allowed.\n" },
        { 408, "The request timed out.\n" },
        { 431, "The request is larger than 32 KB.\n" },
        { 505, "Only HTTP/1.1 and HTTP/1.0 are supported.\n" },
    };
    const char *text = "";
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++)
        text = texts[i].status == status ? texts[i].text : text;
    c->head_only = c->keep_alive = false;
    c->path = SCRAPE_OTHER;
    http_say(c, status, status == 405 ? "Allow: GET, HEAD\r\n" : NULL, text, now);
}

static usec_t idle_limit(const struct http_conn *c)
{
    return c->was_answered ? IDLE_US : HEAD_US;
}

static bool check_must_wait(struct http *h, const struct http_request *r, usec_t now)
{
    usec_t until = path_of(r->path) == SCRAPE_MASTER ? http_health_master_waits(h, now) : 0;
    if (until)
        h->checks_wait_until = until;
    return until != 0;
}

static void read_request(struct http_conn *c, usec_t now, bool busy)
{
    struct http_request r;
    int status = c->in.n ? http_parse(buf_bytes(&c->in), &r) : 0;
    if (status == 200 && check_must_wait(c->http, &r, now))
        return;
    if (status == 200 && c->http->ran && path_of(r.path) == SCRAPE_READS) {
        c->http->news = true; /* one command per iteration, so that regular clients run in between */
    } else if (status == 200) {
        serve(c, &r, now, busy);
        buf_consume(&c->in, r.length);
        c->http->input_bytes -= r.length;
        if (c->in.n == 0)
            buf_done(&c->in);
    } else if (status) {
        refuse(c, status, now);
    } else if (c->in.n && now - c->since >= HEAD_US) {
        refuse(c, 408, now);
    } else if (now - c->since >= idle_limit(c)) {
        conn_close(c->conn);
    }
}

static bool has_request(const struct http_conn *c)
{
    struct http_request r;
    return awaits_response(c) || (c->in.n && http_parse(buf_bytes(&c->in), &r) != 0);
}

/* Advances the connection. Returns its next deadline. */
static usec_t attend(struct http_conn *c, usec_t now, bool busy)
{
    if (conn_is_closing(c->conn)) /* the loop gives the peer 10 s */
        return INT64_MAX;
    if (c->state == SENDING && conn_out_bytes(c->conn) == 0) {
        c->state = READING;
        c->since = now;
    }
    if (c->state == SENDING && now - c->since >= SEND_US)
        conn_close(c->conn);
    if (c->state == READING)
        read_request(c, now, busy);
    if (c->input_ended && !has_request(c))
        conn_close_after_output(c->conn);
    if (conn_is_closing(c->conn) || awaits_response(c))
        return INT64_MAX;
    if (c->state == SENDING)
        return c->in.n ? now + POLL_US : c->since + SEND_US;
    return c->since + (c->in.n ? HEAD_US : idle_limit(c));
}

static void on_input(void *owner, struct bytes in)
{
    struct http_conn *c = owner;
    if (conn_is_closing(c->conn))
        return;
    if (!c->was_answered && c->state == READING && c->in.n == 0 && conn_accept_tls(c->conn, in))
        return;
    if (c->state == READING && c->in.n == 0)
        c->since = io_now_monotonic(node_io(c->http->node));
    bool has_room = c->in.n + in.n <= INPUT_OF_CHECK || c->http->input_bytes + in.n <= INPUT_OF_ALL_MAX;
    if (has_room && buf_append(&c->in, in) == 0)
        c->http->input_bytes += in.n;
    else
        conn_close(c->conn);
    c->http->news = true;
}

static void on_input_ended(void *owner)
{
    struct http_conn *c = owner;
    c->input_ended = c->http->news = true;
}

static void free_conn(struct http_conn *c)
{
    list_remove(&c->in_list);
    c->http->conns_n--;
    c->http->input_bytes -= c->in.n;
    buf_done(&c->in);
    mem_free(c);
}

static void on_closed(void *owner, int err)
{
    (void)err;
    struct http *h = ((struct http_conn *)owner)->http;
    http_relays_forget(owner);
    free_conn(owner);
    if (h->conns_n)
        return;
    scrape_forget(h->scrape);
    h->scraping = h->has_text = false;
}

static const struct conn_handler handler = { .input = on_input, .input_ended = on_input_ended, .closed = on_closed };

/* A leak on this port must not take the descriptors that `maxclients` needs. */
static int connection_limit(const struct http *h)
{
    enum { CONNS_MIN = 256 };
    int limit = CONNS_MAX, maxclients = node_options(h->node)->net.maxclients;
    while (limit > CONNS_MIN && !process_spare_files(maxclients, false, false, limit))
        limit /= 2;
    return limit;
}

/* At the connection limit, closes the connection that has been idle longest, or else the oldest one whose client has
 * not read its last response. Returns false if there is neither. */
static bool make_room(struct http *h, int limit)
{
    struct http_conn *idle = NULL, *unread = NULL;
    int n = 0;
    LIST_EACH(&h->conns, i) {
        struct http_conn *c = LIST_ITEM(i, struct http_conn, in_list);
        if (c->is_evicted)
            continue;
        n++;
        if (conn_is_closing(c->conn)) {
            unread = unread ? unread : c;
            continue;
        }
        if (c->in.n == 0 && !awaits_response(c) && conn_out_bytes(c->conn) == 0 && (!idle || c->since < idle->since))
            idle = c;
    }
    if (n < limit)
        return true;
    struct http_conn *evicted = idle ? idle : unread;
    if (!evicted)
        return false;
    evicted->is_evicted = true;
    conn_close(evicted->conn);
    return true;
}

void *http_accept(struct http *h, struct conn *conn)
{
    enum { KEEPALIVE_S = 60 };
    const int limit = connection_limit(h);
    if (h->conns_n >= limit && !make_room(h, limit)) {
        buf_clear(&h->out);
        http_write_head(&h->out, &(struct http_answer){ .status = 503, .type = "text/plain", .date_s = date_s(h) });
        writer_append(conn_writer(conn, 2), buf_bytes(&h->out));
        scrape_count(h->scrape, SCRAPE_OTHER, 503);
        return NULL;
    }
    struct http_conn *c = mem_zalloc(sizeof(*c));
    c->http = h;
    c->conn = conn;
    c->in = BUF_INIT(INPUT_MAX);
    c->since = io_now_monotonic(node_io(h->node));
    list_push_back(&h->conns, &c->in_list);
    h->conns_n++;
    conn_count_against(conn, CONN_LIMIT_HTTP, h->conns_n < limit ? (size_t)(limit - h->conns_n) : 0);
    h->news = true;
    conn_set_handler(conn, &handler);
    conn_keepalive(conn, KEEPALIVE_S);
    return c;
}

static bool continue_scrape(void *scrape)
{
    return scrape_step(scrape);
}

static void end_scrape(struct http *h, usec_t now)
{
    h->scraping = false;
    h->has_text = true;
    h->text_at = now;
    LIST_EACH(&h->conns, i) {
        struct http_conn *c = LIST_ITEM(i, struct http_conn, in_list);
        if (c->state == SCRAPING && !conn_is_closing(c->conn))
            answer_scrape(c, now);
    }
    h->news = true;
}

usec_t http_before_wait(struct http *h, usec_t now, bool busy)
{
    if (__builtin_expect(h->conns_n == 0, 1))
        return INT64_MAX;
    if (h->scraping && !busy && !background_run(h->node, &h->scrape_work, WORK_COPY, continue_scrape, h->scrape))
        end_scrape(h, now);
    if (h->news || h->checks_wait_until || now >= h->deadline) {
        h->news = h->ran = false;
        h->checks_wait_until = 0;
        h->deadline = INT64_MAX;
        LIST_EACH(&h->conns, i) {
            usec_t due = attend(LIST_ITEM(i, struct http_conn, in_list), now, busy);
            h->deadline = due < h->deadline ? due : h->deadline;
        }
        usec_t due = http_relays_expire(h, now);
        h->deadline = due < h->deadline ? due : h->deadline;
        if (h->checks_wait_until && h->checks_wait_until < h->deadline)
            h->deadline = h->checks_wait_until;
    }
    return h->news || (h->scraping && !busy) ? now : h->deadline;
}

struct http *http_new(struct node *n)
{
    struct http *h = mem_zalloc(sizeof(*h));
    h->node = n;
    h->out = BUF_INIT(BUF_UNLIMITED);
    h->page_fields = BUF_INIT(BUF_UNLIMITED);
    list_init(&h->conns);
    list_init(&h->relays);
    h->scrape = scrape_new(n);
    return h;
}

void http_free(struct http *h)
{
    if (!h)
        return;
    while (!list_empty(&h->conns))
        free_conn(LIST_ITEM(list_first(&h->conns), struct http_conn, in_list));
    http_relays_free(h);
    scrape_free(h->scrape);
    buf_done(&h->out);
    buf_done(&h->page_fields);
    mem_free(h);
}
