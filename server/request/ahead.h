/* Lets the gateway handle several gathered requests of one client at once. A function with a distance may be called
 * only while the gateway is asked about a request, by gateway_intercept or dispatch_offer. That request has the
 * distance 0. */
#pragma once

#include "server/request/upcalls.h"

struct dispatch;

/* Offers the requests that a client has just gathered before their keys are prefetched, which would be wasted on keys
 * of other nodes. If `takes` returns true, it has the effect of GATEWAY_TAKEN, and the next request is offered. */
void dispatch_offer(struct dispatch *, struct client *, bool (*takes)(struct client *, const struct gateway_request *));

/* Returns false unless the request is the same client's. All nearer ones must be, too. */
bool dispatch_peek(const struct dispatch *, unsigned distance, struct gateway_request *ret_request);
/* Makes GATEWAY_TAKEN apply to this many requests, which then end together. */
void dispatch_take(struct dispatch *, unsigned n);

enum ahead_outcome {
    AHEAD_RAN,    /* It has written its reply, which may be the error of a gate. */
    AHEAD_LATER,  /* It needs a call of gateway_intercept of its own. This never applies to the distance 0. */
    AHEAD_CANNOT, /* It would have to wait or move, or it is not a data command with one key. */
};

struct ahead_key {
    struct bytes key;
    uint64_t hash; /* from ks_hash */
};

/* Runs a request after all nearer ones have run. The caller must pass their number to dispatch_take. */
enum ahead_outcome dispatch_run_ahead(struct dispatch *, unsigned distance);
/* The same for a part of a read across shards. Like the step of a program, it bypasses the gates and all waits, so that
 * nothing is evicted and no other client is served between two of them. The caller must check the command. */
enum ahead_outcome dispatch_read_ahead(struct dispatch *, unsigned distance,
                                       bool (*allows)(const struct command_entry *), struct ahead_key *ret_key);

/* Like dispatch_run, for requests that hot_keys.h has already seen on the gateway port of this node. */
void dispatch_run_unsampled(struct dispatch *);
