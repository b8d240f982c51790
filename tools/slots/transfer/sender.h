/* Pipelines single-key commands to the current owners of their slots, in batches of a bounded size.
 *
 * A command that is redirected or temporarily rejected is sent again after the rest of its batch. Commands that must
 * not be reordered therefore need sender_drain between them, or `once`. */
#pragma once

#include "common/resp/read.h"
#include "records.h"

/* A connection has at most this much in flight, unless a single request is larger. That is below the lowest
 * client-query-buffer-limit, which counts the input that waits during a pause. */
enum { SENDER_LINK_BYTES = 768 << 10 };

struct sender;

struct request {
    int db, slot;
    /* Receives the first token of the reply, which can be an error. It must not use the sender. */
    void (*done)(const struct request *, struct bytes key, const struct resp_token *reply);
    void *context;
    bool once; /* Do not retry; `done` also receives redirects. */
    /* for `done` */
    unsigned char digest[DIGEST_SIZE];
    int64_t number;
};

struct sender *sender_new(struct fleet *);
void sender_free(struct sender *);
/* argv[key] is the key. These functions return false if the fleet has an error. */
bool sender_add(struct sender *, const struct request *, int argc, const struct bytes *argv, int key);
bool sender_drain(struct sender *); /* waits for all replies */
/* Drains, and waits until the connected replicas have all writes. It only warns if they take longer than `ms`. */
bool sender_replicate(struct sender *, int ms);
bool sender_is_temporary(struct bytes error);        /* A later attempt may succeed, possibly on another node. */
bool sender_was_disconnected(const struct sender *); /* The error is a lost connection. */
