/* HTTP/1.1 as far as a small endpoint needs it: heads of requests in, heads of answers out. Bytes to bytes, no I/O.
 *
 * Strict where leniency lets two readers see different requests (RFC 9112): lines end in CRLF, no folded fields, no
 * space before a colon, each field that matters at most once. A request has no body. */
#pragma once

#include <stdbool.h>

#include "common/buf.h"
#include "common/bytes.h"

#define HTTP_HEAD_MAX 32768 /* bytes of a request; browsers add the cookies of other applications on the host */

/* All point into the head; n = 0: it is not there. */
struct http_request {
    struct bytes path, query; /* of the target, as sent: nothing is decoded */
    struct bytes host;        /* of the target if that is an absolute URL, otherwise of the Host field */
    struct bytes origin, authorization;
    bool options;    /* the method is OPTIONS */
    bool head_only;  /* HEAD: the answer's body is left out */
    bool keep_alive; /* another request may follow */
    size_t length;   /* bytes of the head */
};

/* 0: more bytes are needed. 200: *ret is the request. Otherwise the status of the answer, after which the connection
 * has to be closed, since nobody knows where the next request begins. */
int http_parse(struct bytes in, struct http_request *ret_request);

/* The words of a query, which have `&` between them and bytes as %xx: decoded into `ret_text`, which they point into.
 * Returns how many there are, or -1: more than `max`, or a % without two digits. */
int http_words(struct bytes query, struct buf *ret_text, struct bytes *ret_words, int max);

/* Name and password of "Basic ...", decoded into `ret_text`, which they point into. */
bool http_basic(struct bytes authorization, struct buf *ret_text, struct bytes *ret_name, struct bytes *ret_password);

/* Whether a Host field can't be the name of a foreign site that was pointed to this machine (DNS rebinding): it is an
 * address, localhost, or one of `names` (with spaces between); with or without a port. */
bool http_host_is_own(struct bytes host, struct bytes names);
/* Whether an Origin field is that of the pages which this host serves itself. */
bool http_origin_is_own(struct bytes origin, struct bytes host);

struct http_answer {
    int status;
    const char *type;   /* Content-Type */
    const char *fields; /* more lines, each with its CRLF, or NULL */
    size_t length;      /* of the body */
    bool keep_alive;
    int64_t date_s; /* the current time, since 1970 */
};
void http_write_head(struct buf *, const struct http_answer *);
