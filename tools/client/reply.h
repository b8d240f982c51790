/* The replies and errors that the tools get from a server. This file does no I/O. */
#pragma once

#include "common/resp/read.h"
#include "tools/client/causes.h"

enum reply_type { REPLY_NULL, REPLY_STRING, REPLY_INTEGER, REPLY_ARRAY, REPLY_ERROR };

/* Fields that do not apply to the type are zero. A map is a flat array of names and values. */
struct reply {
    enum reply_type type;
    long long integer;
    char *str; /* of a string, a status or an error; followed by a NUL */
    size_t len;
    struct reply **element, *parent;
    size_t elements;
};

/* Finds the end of a reply that arrives in pieces, and reads each token only once. Zero it for each reply. */
struct reply_scan {
    size_t size, tokens; /* that are complete */
    uint64_t announced;  /* the elements of all aggregates so far */
};

/* `in` starts with the reply. The result is RESP_READ_TOKEN once all of it has arrived. */
enum resp_read_status reply_scan(struct reply_scan *, struct bytes in);
struct reply *reply_parse(struct bytes whole); /* copies a reply that reply_scan has accepted */
void reply_free(struct reply *);               /* accepts NULL */

/* The value of a field in a reply that is a flat list of names and values. */
const struct reply *reply_field(const struct reply *, const char *name); /* NULL if it is missing */
const char *reply_text(const struct reply *, const char *name);          /* "" if it is missing */

enum fault_kind {
    FAULT_NONE,
    FAULT_TIMEOUT,    /* The server was silent for too long. */
    FAULT_CLOSED,     /* The connection could not be opened, was lost, or carried something other than RESP. */
    FAULT_DENIED,     /* NOAUTH, WRONGPASS, NOPERM, protected mode, or a failed login or TLS handshake */
    FAULT_REDIRECTED, /* MOVED, ASK or REDIRECT */
    FAULT_REJECTED,   /* any other error reply */
};

enum { FAULT_CODE_SIZE = 24, FAULT_TEXT_SIZE = 320 };

struct fault {
    enum fault_kind kind;
    char code[FAULT_CODE_SIZE]; /* the first word of an error reply, such as "LOADING"; otherwise empty */
    char text[FAULT_TEXT_SIZE]; /* for users; it starts with the server's address */
    enum cause cause;           /* of an error reply */
};

struct fault fault_of_error(const char *address, struct bytes error); /* `error` has no leading '-'. */
