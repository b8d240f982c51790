/* A lane is a thread that receives, sends and encrypts for some clients. This header is all that it shares with the
 * loop. The README lists how each piece is handed over.
 *
 * A lane never waits for a socket and makes no decision. When anything unusual happens, it lets go of that connection
 * and says so. The backend then handles the case as it always does.
 *
 *     loop:  ORDER_TAKE   ORDER_SEND ...               [ORDER_RETURN]
 *     lane:        NOTE_INPUT ...   NOTE_SENT ...            NOTE_RETURNED, or NOTE_STUCK at any time
 *
 * Each order except ORDER_TAKE gets exactly one note. A visit ends when the lane has let go and has answered all
 * orders. Both threads name a connection by its seat, which is a number that stays the same during a visit. */
#pragma once

#include <stdalign.h>
#include <stdatomic.h>
#include <sys/uio.h>

#include "server/loop/loop.h"

enum {
    LANE_NOTES_MIN = 256 * 1024, /* The size of the queue of notes is a power of two within these limits. */
    LANE_NOTES_MAX = 1024 * 1024,
    LANE_PIECES = 2048,          /* of the sends that have more than one */
    LANE_SEAL_BYTES = 64 * 1024, /* the most plaintext of one send with TLS */
    LANE_LINE = 128,             /* Processors fetch cache lines in pairs. */
};

enum order_kind { ORDER_TAKE, ORDER_SEND, ORDER_RETURN };

struct order {
    uint16_t seat, kind;
    uint32_t n_pieces; /* of ORDER_SEND. If there are several, they are the next ones in `pieces`. */
    union {
        struct iovec piece;
        struct {
            struct secure *secure;
            int fd;
        } take;
    };
};

enum note_kind {
    NOTE_INPUT, /* `n` bytes of plaintext follow. */
    NOTE_SENT,  /* `n` bytes of plaintext were sent, which may be none. */
    NOTE_STUCK, /* The lane has let go. `n` is an errno that it has consumed, STUCK_AT_EOF, or 0. */
    NOTE_RETURNED,
};
enum { STUCK_AT_EOF = 1 << 16 };

struct note {
    uint16_t seat, kind;
    uint32_t n;
};

static inline size_t note_bytes(const struct note *note)
{
    size_t n = note->kind == NOTE_INPUT ? note->n : 0;
    return sizeof(*note) + ((n + sizeof(*note) - 1) & ~(sizeof(*note) - 1));
}

enum loop_sleep {
    LOOP_AWAKE,
    LOOP_SLEEPS,       /* NOTE_SENT alone is no reason to wake it. */
    LOOP_AWAITS_SENDS, /* Any note is. */
};

/* The positions in the three queues only grow. A note or a run of pieces is contiguous: one that starts near the end of
 * its queue continues in spare room behind it. */
struct lane { /* NOLINT(clang-analyzer-optin.performance.Padding): each writer has its own cache lines */
    /* These are constant. */
    struct io *io;          /* only for io_wake */
    atomic_int *loop_sleep; /* enum loop_sleep */
    struct order *orders;
    struct iovec *pieces;
    char *notes;
    struct guest *guests; /* by seat; only the lane uses them and `scratch` */
    char *scratch;
    size_t notes_bytes, orders_n, mapped;
    unsigned seats; /* Each has at most three orders in the queue, which therefore cannot overflow. */
    int poll_fd, wake_fd;

    /* The loop writes these. */
    alignas(LANE_LINE) _Atomic uint64_t orders_end;
    _Atomic uint64_t notes_freed;
    atomic_bool stop;

    /* The lane writes these. */
    alignas(LANE_LINE) _Atomic uint64_t notes_end;
    _Atomic uint64_t urgent_end; /* the end of the last note that is not NOTE_SENT */
    _Atomic uint64_t pieces_freed;

    alignas(LANE_LINE) atomic_bool asleep; /* The loop clears it when it wakes the lane. */
    atomic_bool needs_room, stopped;
};

/* Creates the queues and descriptors, but not the thread. Forked children do not inherit the memory. 0 or -errno. */
int lane_new(struct io *, atomic_int *loop_sleep, size_t notes_bytes, struct lane **ret_lane);
void lane_free(struct lane *);
void lane_run(void *lane); /* returns after `stop` */
void lane_wake(const struct lane *);

static inline struct order *lane_order_at(const struct lane *l, uint64_t position)
{
    return &l->orders[position & (l->orders_n - 1)];
}

static inline struct note *lane_note_at(const struct lane *l, uint64_t position)
{
    return (struct note *)(void *)(l->notes + (position & (l->notes_bytes - 1)));
}
