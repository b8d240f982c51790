/* The inside of the loop: what its files share. Nothing outside server/loop includes this.
 *
 * struct io owns everything; a connection is an index and a generation to the kernel (struct slot)
 * and a pointer to us. Hot fields come first in struct conn: one turn of a request touches its
 * first two cache lines. */
#pragma once

#include <netinet/in.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/socket.h>

#include "server/io.h"
#include "server/loop/close_delay.h"

#define LOOP_BUF_BYTES       (16 * 1024)   /* one receive */
#define LOOP_LONG_BUF_BYTES  (32 * 1024)   /* the same, while few connections are busy */
#define LOOP_GATHER_BYTES    (1024 * 1024) /* input of a turn after which `execute` is called */
#define LOOP_FINISH_US       (10 * 1000 * 1000) /* what conn_close_after_output waits for a peer */
#define LOOP_STOP_US         (1000 * 1000)      /* what io_stop waits for output to leave */
#define LOOP_ACCEPT_RETRY_US (100 * 1000)       /* pause of a listener after EMFILE and friends */
#define LOOP_FILES           12                 /* descriptors that connections leave to files */
#define LOOP_INTO_MAX        (1024 * 1024)      /* one receive straight into place */

#define OUT_BLOCK_BYTES (64 * 1024) /* a shared output block with its header */
#define OUT_POOL_MAX    64          /* free blocks kept */
#define OUT_POOL_IDLE   1           /* of those that were not needed for OUT_TRIM_US */
#define OUT_TRIM_US     (100 * 1000)
#define OUT_SEGS_INLINE 3
#define OUT_IOV_MAX     256 /* pieces handed to the kernel in one send */
#define OUT_CLIENT_MAX  ((size_t)4 * 1024 * 1024) /* bytes in one send to a client */

/* ---- output (out.c) ---- */

/* Replies of all connections of a turn lie one after the other in shared blocks; each segment holds
 * a reference. */
struct out_block {
    uint32_t refs;
    bool pooled;            /* of OUT_BLOCK_BYTES: goes back to the pool */
    size_t cap;             /* bytes in data[] */
    size_t padding;         /* of a block that is one segment: what the allocator added to its size */
    struct out_block *next; /* in the pool */
    char data[];
};

struct out_seg {
    char *p;
    size_t n;
    uintptr_t owner; /* struct out_block *, or struct blob * with OUT_OWNER_BLOB added */
};
#define OUT_OWNER_BLOB ((uintptr_t)1)

struct out_queue {
    struct out_seg *segs;  /* `few` or a vector of our own */
    uint32_t head, n, cap; /* segs[head .. n) are queued */
    uint32_t base; /* number of segs[0] since the connection began (marks survive compaction) */
    size_t bytes;
    size_t padding;        /* the sum over the blocks of the segments */
    struct out_block *own; /* what a slow connection writes to instead of the shared block */
    uint32_t own_used;
    uint32_t peak; /* most bytes at once since conn_out_peak_anew */
    struct out_seg few[OUT_SEGS_INLINE];
};

/* The one writer window. [start, w.cur) is written and not yet a segment of `conn`. */
struct out {
    struct writer w;
    struct conn *conn; /* who has the window; NULL = none */
    char *start;
    bool marked; /* the open segment follows a gap: it must become a segment even when empty */
    struct out_block *block;
    struct out_block *shared;
    char *shared_cur; /* the free part of `shared` begins here */
    struct out_block *pool;
    unsigned n_pool, n_pool_low; /* the fewest since the last trim: so many were not needed */
    usec_t trim_at;              /* monotonic */
    struct writer null;
    char *null_scratch; /* WRITER_ROOM_MAX bytes */
};

/* ---- connections (conn.c) ---- */

enum conn_flag {
    CONN_OWNED = 1 << 0,     /* the owner has yet to hear `closed` */
    CONN_ATTENTION = 1 << 1, /* in io->attention: to be looked at before the wait */
    CONN_SENDING = 1 << 2,   /* a send is under way (uring), or waits for room (epoll) */
    CONN_BEHIND = 1 << 3,    /* conn_set_behind */
    CONN_PAUSED = 1 << 4,
    CONN_CONNECTING = 1 << 5,
    CONN_FINISHING = 1 << 6,  /* closes once its output is sent */
    CONN_EOF = 1 << 7,        /* the peer sends no more */
    CONN_LINGERING = 1 << 8,  /* our side is shut: waits for the peer's end, drops its input */
    CONN_CLOSING = 1 << 9,    /* freed as soon as the kernel has let go */
    CONN_CANCELLED = 1 << 10, /* the backend was told so */
    CONN_ENDING = 1 << 11,    /* in io->ending */
    CONN_TIMED = 1 << 12,     /* in io->timed */
    CONN_FIRST = 1 << 13,     /* its output goes to the kernel before that of others */
    CONN_INTO_BUSY = 1 << 14, /* the kernel may write to `into` */
    CONN_UNIX = 1 << 15,
    CONN_NODELAY = 1 << 16,
    CONN_LOOPBACK = 1 << 17,
    CONN_LOOPBACK_KNOWN = 1 << 18,
    CONN_CLOSE_DELAY = 1 << 19, /* refused: the peer has time to read why (close_delay.c) */
    CONN_CLIENT = 1 << 20,      /* conn_set_client */
    CONN_FENCED = 1 << 21,      /* a client behind the fence: only `fence.cleared` bytes may be sent */
    CONN_THROTTLED = 1 << 22,   /* too many of its requests wait for the commit, so it is not read */
    CONN_OUTDATED = 1 << 23,    /* its new output precedes io_fence_reset; fence_end_turn closes it */
    CONN_SOCKET_FULL = 1 << 24, /* uring: a quiet send failed, so the next send must wait for room */
    CONN_UNANSWERED = 1 << 25,  /* conn_note_unanswered was called in this iteration */
    CONN_QUIET = 1 << 26,       /* conn_send_quietly */
    CONN_WITHHELD = 1 << 27,    /* conn_withhold_output */
    CONN_LEAVING = 1 << 28,     /* it goes to a lane as soon as the backend has ended its receive */
    CONN_AWAY = 1 << 29,        /* a lane has its socket and its TLS state */
    CONN_PENDING = 1 << 30,     /* conn_set_pending */
};

struct conn {
    struct io *io;
    void *owner;
    const struct conn_handler *handler;
    int fd;
    uint32_t flags; /* enum conn_flag */
    uint32_t index, generation;

    /* The backend's. */
    uint8_t recv_kind;      /* uring: enum recv_kind of the receive in the kernel */
    uint8_t recv_cancelled; /* uring: its cancel was submitted */
    uint8_t large;          /* uring: one-shot receives left before going back to multishot */
    uint8_t inflight;       /* uring: operations in the kernel; a step of its handshake; a lane that has it */
    uint8_t paced;          /* uring: receives are limited until so many have emptied the socket; always in epoll */
    uint8_t limit;          /* enum conn_limit; not the backend's */
    int8_t calm;            /* visits.c: counts its events since it opened, or since LANES_UNSETTLED */
    uint8_t period;         /* visits.c: the last period of the lending rule in which it was active */
    union {
        uint32_t events;      /* epoll: what the kernel watches for */
        uint32_t quiet_bytes; /* uring: the length of its quiet send, or 0 */
    };
    uint8_t lane;           /* visits.c: the lane of its visit, from 1; 0 if it has none */
    uint16_t seat;
    struct secure *secure;  /* secure.c; NULL: without TLS */

    struct fence_output fence;
    struct out_queue out;
    uint64_t bytes_sent;

    char *into; /* conn_recv_into: where the next bytes go */
    size_t into_n;
    uint8_t tail_n; /* bytes that are sure to follow them */
    char tail[2];   /* and where they go */
    uint8_t window_mb; /* the largest receive window that was requested, in MiB */
    int err;        /* why it ends */
    char *behind;   /* uring: replaces `tail` in a batched receive; otherwise NULL */
    struct conn *timed_prev, *timed_next;
    usec_t deadline;
    uint32_t progress, progress_at; /* the last sample of conn_sample_progress, and when it changed */
    char *peer_name, *local_name;
    union {
        struct listener *listener; /* with CONN_UNIX: its listener, for the name; counted; or NULL */
        struct dial *dial;         /* without it, while connecting: further addresses to try; or NULL */
    };
};

struct slot {
    struct conn *conn; /* NULL: free */
    uint32_t generation;
    uint32_t next_free;
};

struct conn_vec {
    struct conn **v;
    size_t n, cap;
};

struct listener {
    struct io *io;
    int fd; /* -1: closed */
    uint32_t index, generation;
    uint32_t refs;
    bool is_unix;
    bool armed;      /* the backend watches it */
    bool secure;     /* speaks TLS */
    bool demands;    /* certificates of its clients, always */
    int tag;         /* see listener_set_tag */
    int backlog;     /* connections that may wait for it */
    usec_t retry_at; /* monotonic; 0 = not waiting */
    char *path;      /* unix */
};

/* ---- the loop ---- */

struct io {
    const struct backend_ops *ops;
    void *backend;
    struct lanes *lanes; /* lanes.c; NULL: there is only one thread */
    struct io_handler handler;
    struct conn_handler clients; /* its verbs of the same names */
    struct io_stats stats;
    usec_t now_wall, now_monotonic;
    atomic_bool stop;
    atomic_bool jobs_finished; /* jobs_complete has work */
    bool stopping; /* the last flush: input is dropped */
    int wake_fd;
    int fd_end; /* accepted connections have lower descriptors than this; 0: not yet known */
    size_t gathered; /* bytes of input since `execute` */
    uint64_t large_batches_until; /* stats.turns; see io_prefer_large_batches */
    size_t receive_limit;         /* see io_limit_receive_buffers */

    struct out out;

    struct slot *slots;
    uint32_t n_slots, cap_slots, free_slot; /* free_slot: UINT32_MAX = none */
    struct conn_vec attention, attention_first, ending;
    struct conn *timed_head, *timed_tail; /* by deadline */
    size_t lingering[CONN_LIMITS];        /* They are all in that list. */
    struct close_delay close_delay;
    struct {
        void (*state)(void *ctx, struct fence_state *ret); /* NULL: the fence is off */
        void *ctx;
        struct fence queue;
        uint64_t aborted;
        bool suspended; /* see io_fence_suspend */
    } fence;

    struct listener **listeners; /* NULL entries are free */
    uint32_t n_listeners, listener_generation;
    bool listeners_rest; /* Some listener may have a retry_at. */
    struct lookups *lookups; /* NULL until a name is resolved */
    usec_t accept_logged_at;
    struct secures *secures; /* secure.c; NULL: TLS was never used */
    usec_t spare_us;         /* see io_capacity_used_s: by how much the loop's CPU time exceeds that */
    double capacity_used_s;  /* its last result */
    usec_t ended_lanes_us;   /* the CPU time of the lanes that have ended */
    char reason[160];
};

/* loop.c */
void loop_read_clocks(struct io *);
void loop_execute(struct io *); /* what was gathered; its input may be overwritten afterwards */

/* fence.c */
void fence_end_turn(struct io *); /* releases held output, and clears or holds new output */

/* jobs.c */
void jobs_complete(struct io *); /* calls `done` of the jobs that have finished */
void jobs_detach(struct io *);   /* the loop is being freed: its jobs must not wake it */

/* out.c */
void out_init(struct io *);
void out_done(struct io *);
void out_trim(struct io *); /* gives back blocks that only a burst needed: they count as used memory */
void out_sync(struct io *);           /* the open segment becomes one of its connection's */
void out_release_window(struct io *); /* and nobody has the window */
void out_conn_init(struct conn *);
void out_conn_done(struct conn *);         /* drops what is queued */
void out_consume(struct conn *, size_t n); /* n bytes were accepted by the kernel */
/* The first pieces that may be sent, as an iovec; returns how many, at most n_max. */
struct iovec;
unsigned out_iovec(const struct conn *, struct iovec *ret_iov, unsigned n_max);

/* out_null.c */
void out_null_init(struct io *);
void out_tell_error(struct io *, struct bytes text); /* an error reply was written, read by somebody or not */

/* conn.c */
struct conn *conn_new(struct io *, int fd);                             /* takes over fd */
struct conn *conn_of(struct io *, uint32_t index, uint32_t generation); /* NULL: that one is gone */
void conn_free(struct conn *); /* closes the descriptor; nothing of it may be in the kernel */
void conn_attend(struct conn *);
void conn_vec_push(struct conn_vec *, struct conn *);
void conn_end(struct conn *, int err); /* from the backend: broken; ends at the end of the turn */
void conn_eof(struct conn *);          /* from the backend: the peer sends no more */
void conn_connected(struct conn *, int err);
void conn_resolved(struct conn *, const char *addresses); /* "" for none; valid as long as its lookup */
struct conn *conn_accepted(struct listener *, int fd); /* NULL if it was closed at once */
void conn_open(struct conn *, struct listener *); /* its owner hears `opened` */
void conn_up(struct conn *);                      /* and here `connected` */
void conn_limit_time(struct conn *);              /* ends it after LOOP_FINISH_US */
void conn_unlimit_time(struct conn *);
void conn_count_input(struct io *, size_t n);
void conn_place_told(struct conn *, size_t n); /* n bytes, at most into_n, are where `into` points */
void conn_sent_plain(struct conn *, size_t n); /* n bytes of the queue have left */
/* Input of n bytes. True when they were lent to the node: they must stay until loop_execute. */
bool conn_deliver(struct conn *, const char *p, size_t n);
bool conn_deliver_plain(struct conn *, const char *p, size_t n); /* the same, after any decryption */
void conn_returned(struct conn *);                               /* from a lane */
/* n bytes were received straight into place; those past into_n lie at `tail`. True when some of
 * these were lent. */
bool conn_placed(struct conn *, size_t n, const char *tail);
void conn_sent(struct conn *, size_t n); /* n bytes were accepted by the kernel */
bool conns_settle(struct io *);          /* ends of the turn: true when an owner heard one */
void conns_expire(struct io *);          /* those that took too long to finish */
bool conns_sweep(struct io *); /* frees what the kernel let go; true when some are to be settled */
void conns_free(struct io *);
static inline bool conn_reads(const struct conn *c) /* bytes are wanted from the kernel */
{
    return !(c->flags & (CONN_CLOSING | CONN_EOF | CONN_CONNECTING | CONN_LEAVING)) &&
           (!(c->flags & (CONN_PAUSED | CONN_THROTTLED | CONN_BEHIND)) ||
            (c->flags & (CONN_FINISHING | CONN_LINGERING)));
}
static inline bool conn_drops_input(const struct conn *c)
{
    return (c->flags & (CONN_CLOSING | CONN_FINISHING | CONN_LINGERING)) || c->io->stopping;
}
static inline size_t conn_sendable(const struct conn *c) /* queued bytes that the fence does not hold */
{
    if (__builtin_expect(c->flags & (CONN_FENCED | CONN_WITHHELD), 0))
        return c->flags & CONN_WITHHELD ? 0 : c->fence.cleared;
    return c->out.bytes;
}
bool secure_sends(struct conn *);
static inline bool conn_sends(struct conn *c) /* there is output the kernel may have, which conn_iovec gives */
{
    return (conn_sendable(c) || c->secure) &&
           !(c->flags & (CONN_SENDING | CONN_CONNECTING | CONN_CLOSING)) &&
           (!c->secure || secure_sends(c));
}
struct iovec;
unsigned secure_block(const struct conn *, struct iovec *ret_iov);
static inline unsigned conn_iovec(const struct conn *c, struct iovec *ret_iov, unsigned n_max) /* after conn_sends */
{
    return c->secure ? secure_block(c, ret_iov) : out_iovec(c, ret_iov, n_max);
}

/* listen.c */
void listener_failed(struct listener *, int err); /* counts, logs, rests if something ran out */
void listener_log_error(struct io *, int err);    /* counts, and logs once a second */
usec_t listeners_deadline(const struct io *);
void listeners_retry(struct io *);
void listeners_free(struct io *);
void listener_unref(struct listener *);
void listener_rest(struct listener *); /* accepts nothing for LOOP_ACCEPT_RETRY_US */

/* addr.c */
int addr_parse(const char *text, int port, struct sockaddr_storage *ret_addr, socklen_t *ret_len);
/* A socket for a connection from source_addr (NULL, "": any) to the first of the addresses that one can be made for,
 * and that address. Moves `addresses` behind it. -errno: there is none. */
int addr_socket(const char **addresses, int port, const char *source_addr, struct sockaddr_storage *ret_to,
                socklen_t *ret_len);
/* lookup.c: io_lookup_begin and its result, waited for. -ETIMEDOUT: not known in time; -EHOSTUNREACH: no such host. */
int lookup_wait(struct io *, const char *host, msec_t timeout, char ret_addresses[IO_ADDRESSES_MAX]);
bool lookup_is_needed(const char *host);                            /* it is not an IP address */
struct io_lookup *lookup_for_conn(struct conn *, const char *name); /* conn_resolved follows */
void lookups_step(struct io *); /* delivers results; like lookups_deadline, it needs io->lookups */
usec_t lookups_deadline(const struct io *);
void lookups_free(struct io *);

void addr_format(const struct sockaddr_storage *, char *ret_text, size_t n);
bool addr_is_loopback(const struct sockaddr_storage *);
