/* The inside of TLS in the loop: what secure.c (bytes) and handshakes.c (who is next, and where) share. */
#pragma once

#include "common/list.h"
#include "common/tls/tls.h"
#include "server/loop/handshake_step.h"
#include "server/loop/secure.h"

struct secure {
    struct conn *conn;
    struct tls *tls;    /* NULL before its first step, and while `step` has it */
    struct step *step;  /* of its handshake: under way; or NULL */
    struct buf sending; /* ciphertext; `sent` of it has left */
    struct buf next;    /* what follows */
    size_t sent, plain; /* plain: bytes of the queue that `sending` has */
    struct buf held;    /* of the handshake, until its next step */
    struct list_node in_queue;
    usec_t waits_since;
    struct listener *listener; /* counted. NULL: we dialed */
    char *why;                 /* why its handshake failed, or NULL */
    bool up, begun, paused, said_bye, heard_bye, told;
    bool dialed; /* the TCP connection that we began is there */
};

struct secures {
    struct tls_side *accepts, *dials;
    struct list dialing, begun, hellos, ended;
    struct step_desk desk; /* for steps that the thread does */
    unsigned away;         /* so many have not come back */
    unsigned shaking;      /* accepted connections without a handshake */
    struct plain *arena;
    usec_t rests_until; /* monotonic */
    uint64_t reads;     /* read_events at the last step */
    usec_t logged_at;   /* monotonic */
    unsigned unlogged;
    struct io_tls_stats stats;
};

/* secure.c */
void secure_fail(struct secure *, const char *why);
/* The handshake is done; the machine still has ciphertext that came along, and `held` what came later. */
void secure_shaken(struct secure *);

/* handshakes.c */
void handshake_queue(struct secure *); /* for its next step, unless it waits already */
void handshake_eof(struct secure *);   /* the peer sends no more */
void handshake_leave(struct secure *); /* the connection ends */
void handshakes_init(struct io *, struct secures *);
