/* Declarations shared by the files that implement http.h. */
#pragma once

#include "common/buf.h"
#include "common/http.h"
#include "common/list.h"
#include "server/base/options.h"
#include "server/http/http_logins.h"
#include "server/io.h"
#include "server/http/scrape.h"
#include "server/request/background.h"

struct acl_user;
struct node;

enum { HTTP_REPLY_MAX = 1 << 20 }; /* bytes of a command's reply */

struct http_conn {
    struct list_node in_list;
    struct http *http;
    struct conn *conn;
    struct buf in;
    enum { READING, SCRAPING, RELAYING, SENDING } state;
    usec_t since;          /* monotonic time of the last state change, or of the request's first byte */
    enum scrape_path path; /* this and the next two describe the current request */
    bool head_only, keep_alive;
    bool was_answered;
    bool is_evicted;  /* It has made room for another one, and ends in this iteration. */
    bool input_ended; /* the client has shut down its sending side */
};

struct http {
    struct node *node;
    struct list conns;
    int conns_n;
    size_t input_bytes; /* of all connections */
    struct list relays; /* see http_relay.c */
    int relays_n;
    struct scrape *scrape;
    struct background_work scrape_work;
    bool scraping, has_text;
    usec_t text_at, deadline;
    bool news; /* a connection needs attention */
    bool ran;  /* a command ran in this event loop iteration */
    struct buf out;
    struct buf page_fields; /* see http_page.c */
    struct http_logins logins;
    char ready_in_shard[41]; /* the shard in which /health/ready last succeeded, or "" */
    usec_t checks_wait_until; /* see http_health_master_waits; 0 if no check is waiting */
    usec_t master_until;     /* see http_health_master */
};

struct http_body {
    const char *type, *fields;
    struct bytes text;
};

/* ---- http.c ---- */
void http_send(struct http_conn *, int status, const struct http_body *, usec_t now);
/* Sends a text/plain response. `fields` holds extra header lines, or is NULL. */
void http_say(struct http_conn *, int status, const char *fields, const char *text, usec_t now);

/* ---- http_users.c ---- */
/* Returns the authenticated user, or NULL after an error response. A user without a password is accepted only if the
 * Host field names this server. */
struct acl_user *http_log_in(struct http_conn *, const struct http_request *, usec_t now);
/* Returns true if the user may run INFO, or false after an error response. */
bool http_may_scrape(struct http_conn *, const struct http_request *, usec_t now);

/* ---- http_reads.c ---- */
/* Serves GET /r?WORD&WORD...: runs one read-only command and sends its reply in RESP3. */
void http_read(struct http_conn *, const struct http_request *, usec_t now);
void http_send_reply(struct http_conn *, struct bytes resp3, const char *fields, usec_t now); /* see http_say */

/* ---- http_relay.c ---- */
struct bytes http_relay_target(struct bytes path); /* the node ID in the path; empty if there is none */
/* Runs the command on that node. The connection is RELAYING until the response is sent. */
void http_relay(struct http_conn *, const struct http_request *, const struct acl_user *, int argc,
                const struct bytes *argv, usec_t now);
usec_t http_relays_expire(struct http *, usec_t now); /* returns the next deadline */
void http_relays_forget(struct http_conn *);          /* The connection has closed. */
void http_relays_free(struct http *);                 /* after the loop has stopped */

/* ---- http_page.c ---- */
void http_page(struct http_conn *, usec_t now);

/* ---- http_health.c ---- */
void http_health(struct http_conn *, usec_t now);
void http_health_ready(struct http_conn *, usec_t now);
/* Returns the time until which /health/master should wait for a verdict, or 0 if it can be answered now. */
usec_t http_health_master_waits(const struct http *, usec_t now);
void http_health_master(struct http_conn *, const struct http_request *, usec_t now);
void http_health_cluster(struct http_conn *, usec_t now);
