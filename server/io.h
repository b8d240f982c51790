/* The face of the event loop: what the node asks of the outside world, and what it hears from it.
 *
 * Implemented by server/loop (io_uring or epoll). All calls and handlers run in one thread, also if I/O threads help
 * with the sockets. Nothing here blocks but io_run's wait and the file verbs.
 *
 * A turn: wait for events -> `input` of every connection that has bytes (the node gathers whole commands) ->
 * `execute` (the node runs what it gathered; input bytes stay valid until it returns) -> `before_wait` (timers,
 * cron; returns the next deadline) -> output of all connections goes to the kernel with the submit that waits again.
 * If a turn has more input than fits in the gather limits, `execute` may be called several times in a turn.
 *
 * Connections are freed at the end of the turn in which they were closed: a pointer stays good for the turn, and
 * completions carry a generation, so a late one never meets a reused connection. */
#pragma once

#include <sys/types.h>

#include "common/memory/blob.h"
#include "common/buf.h"
#include "common/bytes.h"
#include "common/clock.h"
#include "common/fence.h"
#include "common/resp/write.h"
#include "common/tls/tls.h"

struct io;
struct conn;
struct listener;

enum io_backend { IO_BACKEND_AUTO, IO_BACKEND_URING, IO_BACKEND_EPOLL };

struct io_config {
    enum io_backend backend;
};

struct io_handler {
    /* A connection was accepted. Returns its owner (handed to the calls below), or NULL: refused; the node may have
     * written a farewell with conn_writer, which is sent before the close. */
    void *(*opened)(void *ctx, struct conn *, struct listener *);
    /* Bytes arrived; borrowed until `execute` returns. */
    void (*input)(void *owner, struct bytes);
    /* conn_recv_into: n more bytes are in place. */
    void (*input_placed)(void *owner, size_t n);
    /* The peer is gone or an error ended it (errno in `err`, 0 = orderly), or conn_close was called; last call
     * for this owner. Called at the end of the turn. */
    void (*closed)(void *owner, int err);
    /* An outgoing connection is up (err 0) or failed. */
    void (*connected)(void *owner, int err);
    /* Another block or a large value was queued, in the middle of a reply: the moment to close a connection whose peer
     * gets more than it may have. What is written after conn_close is dropped at once (`muted` of its writer says so).
     * Writes nothing itself. */
    void (*output_grown)(void *owner);
    void (*execute)(void *ctx);
    /* Returns the monotonic time (us) at which the next turn must begin even without events; INT64_MAX = never. */
    usec_t (*before_wait)(void *ctx);
    /* After the wait, before input: the new time is io_now_*. */
    void (*after_wait)(void *ctx);
    /* An error reply was written to any writer of the loop (writer_ops.on_error); for error statistics. May be NULL. */
    void (*error_written)(void *ctx, struct bytes text);
    /* WITH_CHECKS only: the writer goes to another connection from now on. Writes nothing itself. May be NULL. */
    void (*writer_moved)(void *ctx, const struct writer *, const struct conn *to);
    void *ctx;
};

/* What the owner of a connection hears. Accepted connections and those of io_connect begin with the verbs of the same
 * names in io_handler (for clients); an owner of another kind (a link to a peer) brings its own: conn_set_handler.
 * Unused: NULL, but `input` and `closed` are always there. */
struct conn_handler {
    void (*input)(void *owner, struct bytes);
    void (*input_placed)(void *owner, size_t n);
    void (*closed)(void *owner, int err);
    void (*connected)(void *owner, int err);
    void (*output_grown)(void *owner);
    /* The peer has shut down its sending side. The connection stays open until the owner closes it, so that the owner
     * can reply in a later turn. If this is NULL, it closes as soon as the queued output is sent. */
    void (*input_ended)(void *owner);
};

/* Chooses the backend (IO_BACKEND_AUTO: io_uring when the kernel lets us, else epoll with one warning in the log).
 * Negative errno when a forced backend is not to be had; the reason is in io_backend_reason of the message. */
int io_new(const struct io_config *, const struct io_handler *, struct io **ret_io);
/* At the end, before owners free what they gave to connections (a blob that a bulk still arrives in): the kernel has
 * nothing of it any more. Only io_free may follow. */
void io_take_back(struct io *);
void io_free(struct io *);
const char *io_backend_name(const struct io *);   /* "io_uring" or "epoll" */
/* Why: "configured", "auto", "io_uring_setup: Operation not permitted". */
const char *io_backend_reason(const struct io *);
void io_run(struct io *);                         /* turns until io_stop */
void io_stop(struct io *);                        /* the turn under way is the last; output is flushed (bounded: 1 s) */
void io_wake(struct io *);                        /* async-signal-safe, any thread: begins a turn now */
/* In a forked child, first thing: closes every descriptor of the loop but that of `keep` (may be NULL). Else peers do
 * not see connections end that the parent closes, and ports stay taken, for as long as the child lives. */
void io_child_close(struct io *, const struct conn *keep);
usec_t io_now_wall(const struct io *);            /* us since 1970, read once a turn */
usec_t io_now_monotonic(const struct io *);
void io_refresh_now(struct io *);                 /* reads the clocks again (after something slow) */
/* The next few iterations collect all input that has arrived, at the price of one more system call each. Call it after
 * work that costs much per iteration and little per request, such as an fsync. */
void io_prefer_large_batches(struct io *);
/* Keeps the receive buffers that all connections share from growing beyond this size. 0 restores the default. */
void io_limit_receive_buffers(struct io *, size_t bytes);

/* ---- I/O threads ----
 * While the loop is saturated, further threads receive, send and encrypt for some clients. Owners notice nothing. */
/* `threads` includes the loop's own. Returns how many of them the CPUs of this process allow. `always_active` is for
 * tests: it ignores that limit and the load, and lends every ordinary client. */
int io_set_threads(struct io *, int threads, bool always_active);
struct io_thread_stats {
    int threads;      /* the last result of io_set_threads */
    unsigned clients; /* that are lent now */
};
struct io_thread_stats io_thread_stats(const struct io *);
double io_thread_active_s(const struct io *, int thread); /* its CPU time; from 1 to `threads` - 1 */
double io_threads_active_s(const struct io *);            /* that of all I/O threads, including those that have ended */
/* A counter that grows by 1 per second when the node can serve no more requests. With one thread, it grows like the
 * loop's CPU time, which the caller passes. Otherwise see lending_utilization. */
double io_capacity_used_s(struct io *, double loop_active_s);

struct io_stats {
    uint64_t turns, syscalls;          /* turns done; io_uring_enter or epoll_wait+recv+send calls */
    uint64_t read_events, write_events;
    uint64_t bytes_in, bytes_out;
    uint64_t threaded_reads, threaded_writes; /* the events that I/O threads have handled */
    uint64_t lent;                            /* times that a client moved to one of them */
    uint64_t accepted, accept_errors;
    uint64_t fence_resets;             /* calls of io_fence_reset */
    size_t out_bytes;                  /* queued output over all connections */
    size_t out_borrowed;               /* the part of it that is sent from a blob, without a copy */
    uint64_t reply_expands, reply_shrinks; /* own blocks of slow connections: made or enlarged; given back */
    size_t buffer_bytes;               /* memory of receive rings, output blocks and the queues of I/O threads */
};
const struct io_stats *io_stats(const struct io *);
/* Memory for output that nobody waits for: blocks kept for the next replies, and what closed connections had queued,
 * which is freed within a turn or two. */
size_t io_idle_output(const struct io *);

/* ---- listeners ---- */
/* addr: "127.0.0.1", "::1", "*" (all IPv4), "::*" (all IPv6). Sets SO_REUSEADDR, IPV6_V6ONLY. 0 or -errno. */
int io_listen_tcp(struct io *, const char *addr, int port, int backlog, struct listener **ret_listener);
/* The same with SO_REUSEPORT, so that the processes of one user can share the port. */
int io_listen_shared(struct io *, const char *addr, int port, int backlog, struct listener **ret_listener);
int io_listen_unix(struct io *, const char *path, unsigned perm /* 0 = leave */, int backlog, struct listener **ret_l);
int listener_set_group(struct listener *, const char *name); /* of a Unix socket; -ENOENT: there is no such group */
int listener_mark(struct listener *, uint32_t mark); /* SO_MARK, of its connections too; 0 or -errno */
void listener_close(struct listener *); /* a unix socket's path is unlinked */
/* A suspended TCP listener refuses connections, but keeps its port from other processes. Returns 0 or -errno. */
int listener_suspend(struct listener *, bool suspend);
/* A number for the owner, initially 0. It stays valid for a TLS handshake that ends after the listener was closed. */
void listener_set_tag(struct listener *, int tag);
int listener_tag(const struct listener *);

/* ---- TLS ----
 * The owner of a connection notices nothing: `opened` and `connected` come when the handshake is done, all that is
 * read and written is plaintext, and so are sizes. A handshake that fails ends the connection with EPROTO. */
/* What connections use that begin from now on; NULL: there are none. The sides stay the caller's, and must be there
 * until they are replaced. */
void io_use_tls(struct io *, struct tls_side *accepts, struct tls_side *dials);
/* For connections accepted from now on. `demands`: a certificate of every client, whatever the side says. */
void listener_secure(struct listener *, bool demands);
void listener_plain(struct listener *);
struct io_tls_stats {
    uint64_t handshakes, resumed, errors; /* resumed: of the handshakes. errors: of accepted connections */
    uint64_t faults[TLS_FAULTS], gone;    /* of the errors; gone: the client ended it, or took too long */
    uint64_t steps, usec;                 /* of handshakes: how many, and the processor time they took */
    unsigned waiting;                     /* for a step of theirs */
};
struct io_tls_stats io_tls_stats(const struct io *);
/* For a port that serves both: call it in the first `input` of an accepted connection, before any output. If the bytes
 * begin a handshake and TLS is configured, it takes them and returns true. The client needs no certificate. */
bool conn_accept_tls(struct conn *, struct bytes first_input);
bool conn_is_secure(const struct conn *);
const char *conn_why(const struct conn *); /* in `connected` and `closed`: why TLS failed, or "" */
/* A name in the peer's certificate, see tls_identity. */
bool conn_identity(const struct conn *, enum tls_field, int i, struct buf *ret_name);

/* ---- connections ---- */
/* Connects to the first of the addresses that answers: IP addresses with spaces between, or one host name. A name is
 * resolved in the background, and until `connected` only conn_nodelay has an effect on its socket. If it has no
 * address, only `closed` follows, with EHOSTUNREACH.
 * `secure`: with TLS; -EPROTONOSUPPORT: io_use_tls gave nothing to do that with. 0: `connected` follows, in a later
 * turn, and after a failure `closed` too. What is written before it is up is sent then. -errno: nothing was begun. */
int io_connect(struct io *, const char *addresses, int port, const char *source_addr, bool secure, void *owner,
               struct conn **ret_conn);
/* Looks up the addresses of a host, in a thread, since it can take seconds. A number is its own address. */
struct io_lookup;
#define IO_ADDRESSES_MAX 512
struct io_lookup *io_lookup_begin(struct io *, const char *host);
/* 0 and the addresses for io_connect; -EINPROGRESS: the loop is woken when they are known; -EHOSTUNREACH: none. */
int io_lookup_result(struct io_lookup *, char ret_addresses[IO_ADDRESSES_MAX]);
void io_lookup_drop(struct io_lookup *); /* at any time; NULL is fine */
#define CONN_BYTES 512 /* what a connection costs in the loop, for CLIENT LIST tot-mem */
int conn_fd(const struct conn *);
void conn_set_owner(struct conn *, void *owner); /* for conns from `opened` the return value does it */
const struct conn_handler *conn_handler(const struct conn *);
void conn_set_handler(struct conn *, const struct conn_handler *); /* must outlive the connection */
/* "127.0.0.1:6379", "[::1]:6379" forms as CLIENT LIST prints; unix: "/path:0". NUL-terminated, lives with the conn. */
const char *conn_peer_name(struct conn *);
const char *conn_local_name(struct conn *);
/* The host in such a name: without the port and the brackets. */
static inline struct bytes conn_name_host(const char *name)
{
    struct bytes host = bytes_of_str(name);
    while (host.n && host.p[host.n - 1] != ':')
        host.n--;
    host.n -= host.n > 0;
    return host.n > 2 && host.p[0] == '[' ? bytes_of(host.p + 1, host.n - 2) : host;
}
bool conn_is_unix(const struct conn *);
bool conn_is_loopback(const struct conn *);  /* peer is 127.0.0.0/8, ::1 or unix: protected mode lets it in */
/* Whether the peer is on this host, has a private, shared (100.64.0.0/10) or link-local address, or is on the network
 * of one of this host's interfaces. For any other address, this lists the interfaces. */
bool conn_is_nearby(const struct conn *);
void conn_keepalive(struct conn *, int seconds); /* 0 = off */
/* Makes the connection fail if the peer's kernel does not acknowledge sent data for this long; 0 = off. */
void conn_ack_timeout(struct conn *, int ms);
/* What the kernel tells about output, or a connection request, that the peer's kernel has not answered. */
enum conn_delivery {
    CONN_DELIVERED,     /* It has acknowledged all output. */
    CONN_DELIVERING,    /* There is no sign of a loss, or the kernel does not tell. A slow peer causes none. */
    CONN_RETRANSMITTED, /* This is no evidence of an outage, because a queue that fills causes it too. */
    CONN_UNHEARD,       /* Two retransmissions in a row have had no answer, and the last was sent after about 0.8 s. */
    CONN_LONG_UNHEARD,  /* Likewise three, and 1.6 s */
};
/* `ret_timeout_ms` may be NULL. It is how long the kernel waits for an answer to its latest transmission. */
enum conn_delivery conn_delivery(const struct conn *, msec_t *ret_timeout_ms);
bool conn_peer_has_closed(const struct conn *); /* A system call, which also works while input is paused. */
void conn_nodelay(struct conn *, bool);

/* Output. The writer is valid until the next conn_writer call for another connection or the end of the turn; writing
 * to several connections in turn is fine: ask for the writer again each time you switch. resp: 2 or 3. */
struct writer *conn_writer(struct conn *, int resp);
struct writer *io_null_writer(struct io *, int resp); /* accepts everything, keeps nothing */
/* What is queued now; a position to which conn_rewind drops what was written since (within the turn). */
uint64_t conn_bytes_sent(const struct conn *); /* that the kernel has accepted, before any encryption */
size_t conn_out_bytes(const struct conn *);  /* queued and not yet accepted by the kernel */
/* For limits: the same without the bytes that are queued only because an I/O thread has the connection. */
size_t conn_backlog_bytes(const struct conn *);
/* The queued bytes that were written since the connection's writer stood at `at`, in this turn; 0 if never. */
size_t conn_out_since(const struct conn *, const char *at);
size_t conn_untransmitted(const struct conn *); /* Also counts what waits in the socket buffer. A system call. */
size_t conn_out_blocks(const struct conn *); /* pieces the queue consists of */
/* What the output of a connection is and takes, for CLIENT LIST. */
struct conn_output {
    size_t bytes, blocks; /* as above */
    size_t buffer;        /* size of the block that only this connection writes to; 0: it writes to the common one */
    size_t peak;          /* most bytes at once, since conn_out_peak_anew */
    size_t memory;        /* the bytes, the rest of the blocks that only they keep allocated, and the list of pieces */
};
struct conn_output conn_output(const struct conn *);
void conn_out_peak_anew(struct conn *);
/* Returns the time since the peer last sent input or, if output waits, took some of it. It makes a system call, so use
 * it only before giving up on a connection. If the kernel does not report these times, as for a Unix socket or under
 * gVisor, the result comes from conn_sample_progress, which the owner must call periodically. */
msec_t conn_silence(const struct conn *);
/* Like conn_silence, but a peer whose kernel only answers probes counts as idle, and one that waits for this process
 * does not. */
msec_t conn_idle_time(const struct conn *);
/* Whether a connection other than `except` has more output than a small socket buffer takes, and a conn_idle_time of at
 * most `idle_ms`. It visits all connections. */
bool io_is_sending(const struct io *, const struct conn *except, msec_t idle_ms);
size_t conn_unread_bytes(const struct conn *); /* the queued output that waits only for the peer to read */
void conn_sample_progress(struct conn *, uint64_t bytes_received); /* makes no system call */
void conn_send_first(struct conn *, bool first); /* replicas: handed to the kernel before the output of others */
/* The owner does not wait for a small amount of output to leave, so a completed send need not end the loop's wait. */
void conn_send_quietly(struct conn *, bool quietly);

/* ---- the reply fence (common/fence.h), which is the only way to hold output ----
 * In strong mode, the output of clients waits for the commit and the lease, and a client with too much held output is
 * not read. */
void conn_set_client(struct conn *, bool is); /* only clients are fenced; one that ends with held output is closed */
/* `state` is called once per iteration, after all other handlers. It must read the clock, and must not write. */
void io_fence_begin(struct io *, void (*state)(void *ctx, struct fence_state *ret), void *ctx);
/* Later offsets and leases say nothing about the output so far. What `last` allows is sent, and the connections with
 * other output are closed. Returns how many of them had output from earlier iterations. */
uint64_t io_fence_reset(struct io *, const struct fence_state *last);
void io_fence_end(struct io *); /* closes the connections that have fenced output */
/* Holds the unsent output of all clients, and whatever follows it, as if the lease had expired. This also works while
 * the fence is off. io_fence_resume lets that output continue, or without `send` closes its connections. */
void io_fence_suspend(struct io *);
void io_fence_resume(struct io *, bool send);
void conn_withhold_output(struct conn *, bool on); /* holds all output of one connection, also while the fence is off */
/* The output written since conn_out_bytes was `from` reveals no data. Returns false if it has to wait nevertheless,
 * behind earlier output. */
bool conn_exempt_output(struct conn *, size_t from);
/* A request that may touch data gets no reply. It counts toward the limits on input as if its reply were held. */
void conn_note_unanswered(struct conn *);
/* Whether the owner should stop executing the input that it has, because the shard is far behind with its commits. If
 * the connection is behind, the loop starts another iteration when that changes. */
bool conn_awaits_commit(const struct conn *);
struct io_fence_stats {
    uint64_t conns, bytes; /* with held output, and its size */
    uint64_t aborted;      /* connections that were closed with held output */
};
struct io_fence_stats io_fence_stats(const struct io *); /* visits all connections */

/* A connection that is waited for: nothing else is served meanwhile. Only for what cannot be left and taken up again: a
 * MIGRATE inside of a transaction. */
struct io_dialogue;
/* 0, -ETIMEDOUT, or -errno. A name is looked up, for at most `timeout`, too; `secure` as for io_connect. */
int io_dialogue_open(struct io *, const char *host, int port, const char *source_addr, bool secure, msec_t timeout,
                     struct io_dialogue **ret_dialogue);
/* Waits until some of `out` could be sent (it is shortened) or something came (behind `in`). 0, -ETIMEDOUT when neither
 * was so for `timeout`, -ECONNRESET when the peer has gone, or -errno. */
int io_dialogue_exchange(struct io_dialogue *, struct bytes *out, struct buf *in, msec_t timeout);
void io_dialogue_close(struct io_dialogue *); /* NULL is fine */

/* Input flow. While paused no bytes are read (what is already in flight is still delivered). */
void conn_pause_input(struct conn *, bool pause);
/* The owner has input that it has not executed yet. Meanwhile the connection is not read, and `closed` is postponed if
 * the peer disconnects. Afterward, each iteration reads a limited amount for as long as the peer keeps sending. */
void conn_set_behind(struct conn *, bool behind);
void conn_unpace(struct conn *); /* lifts that limit until the next conn_set_behind */
/* Postpones `closed` like conn_set_behind, but the connection is still read. */
void conn_set_pending(struct conn *, bool pending);
/* Large values: the next n bytes of the stream go to dst (input already delivered is not meant: the node copied that).
 * Until all n have come or the conn closes, `input` is not called; dst must live that long. */
void conn_recv_into(struct conn *, char *dst, size_t n);
/* The same for the rest of a RESP bulk: the CRLF behind it is received along and given to `input`, one trip less. */
void conn_recv_bulk(struct conn *, char *dst, size_t n);

void conn_close(struct conn *);             /* now: queued output is dropped */
void conn_abort(struct conn *);             /* also drops the output that the kernel has yet to deliver */
void conn_close_refused(struct conn *);      /* like conn_close_after_output, but without waiting for the peer's end */
void conn_close_after_output(struct conn *); /* reads no more; closes when all output is sent (or after 10 s) */
bool conn_is_closing(const struct conn *);
/* After its owner has heard `closed`, a connection can keep its descriptor for 10 s while it waits for the peer's end.
 * This call puts a new connection under a limit, and closes the oldest of those that exceed what is left of it. */
enum conn_limit { CONN_LIMIT_NONE, CONN_LIMIT_CLIENTS, CONN_LIMIT_HTTP, CONN_LIMIT_DISCOVERY, CONN_LIMITS };
void conn_count_against(struct conn *, enum conn_limit, size_t left);

/* ---- children ----
 * A copy of this process that does one thing and ends; it has the memory as it was at the fork. It
 * ends with its parent, however that dies. */
struct io_child;
struct io_child_job {
    /* In the child: its return value (0..255) is the exit status. The loop's descriptors are
     * closed; the verbs below for files and io_child_write are all it may use of this header. */
    int (*run)(void *ctx, struct io_child *self);
    /* In the parent: bytes that the child wrote, borrowed for the call. NULL: it writes none. */
    void (*output)(void *ctx, struct bytes);
    /* In the parent, between turns, after the last output; `self` is gone. signo: what killed it,
     * or 0. status: never 0 unless the child is known to have returned 0. */
    void (*ended)(void *ctx, int status, int signo);
    void *ctx;
};
/* In the parent: 0 or -errno. */
int io_fork(struct io *, const struct io_child_job *, struct io_child **ret_child);
int io_child_pid(const struct io_child *);
usec_t io_child_fork_us(const struct io_child *); /* that the fork held the parent up */
/* A page that both see, zeroes at first; good until `ended` returns. */
#define IO_CHILD_PAGE 4096
void *io_child_page(const struct io_child *);
/* While paused its output is not read: it will wait in io_child_write. */
void io_child_pause(struct io_child *, bool);
/* Call this periodically. It ends the pause of each child that has exited, so that `ended` follows. */
void io_resume_exited_children(void);
/* As process 1, in a container, this process inherits the orphans of others: takes those that have ended. */
void io_reap_orphans(void);
void io_child_send(struct io_child *, struct bytes); /* for io_child_read */
void io_child_kill(struct io_child *); /* `ended` follows; output that is under way does not */
/* Blocks until it ended, and calls `ended`. After io_child_kill. */
void io_child_wait(struct io_child *);
/* In the child: all bytes to the parent, waits while the parent does not read. 0 or -errno. */
int io_child_write(struct io_child *self, struct bytes);
/* In the child: the next bytes that the parent sent, waits for some. 0: there are no more; -errno. */
ssize_t io_child_read(struct io_child *self, void *dst, size_t n);
/* In the child: runs a program, which inherits no descriptor but the standard ones, and waits for it. Its exit status
 * (2: it could not be run); killed by a signal, it takes the child with it. */
int io_child_call(const char *const *argv);

/* ---- files (blocking, small; big ones get their own verbs with the snapshot) ---- */
int io_read_file(const char *path, size_t max, struct buf *ret_bytes); /* "-" = stdin; 0 or -errno */
/* Writes beside, syncs, renames, syncs the folder: the old file is whole or the new one is. 0, -errno, or
 * DURABLE_UNSURE (common/durable.h). */
int io_replace_file(const char *path, struct bytes content, unsigned mode);

/* ---- large files, a piece at a time; blocking ---- */
struct io_file;
int io_file_open(const char *path, struct io_file **ret_file); /* to read; 0 or -errno */
/* To write; empties one that is there. */
int io_file_create(const char *path, unsigned mode, struct io_file **ret_file);
uint64_t io_file_size(const struct io_file *); /* bytes, when it was opened */
/* The next 1..n bytes; 0: the end; -errno. */
ssize_t io_file_read(struct io_file *, void *dst, size_t n);
int io_file_write(struct io_file *, struct bytes); /* all of them: 0, or -errno */
/* Begins to bring to the disk what was written since the last time: fsync has less to do. */
void io_file_push(struct io_file *);
int io_file_sync(struct io_file *); /* to the disk; 0 or -errno */
/* NULL is fine. 0, or the -errno of a write that failed late. */
int io_file_close(struct io_file *);
/* A thread brings a file that was written to the disk, then renames it, in the working folder, and fsyncs that. What
 * fails before removes it, and leaves the one that was there. */
struct io_keep;
struct io_keep *io_keep_begin(struct io_file *take, const char *from, const char *to);
/* Starts no thread: the caller may still write the file, and then calls io_keep_finish from any thread. */
struct io_keep *io_keep_new(struct io_file *take, const char *from, const char *to);
/* If `take` was NULL, creates the keep's file in the working directory of that time. Returns 0 or -errno. */
int io_keep_create(struct io_keep *, unsigned mode, struct io_file **ret_file);
void io_keep_cancel(struct io_keep *); /* removes the file unless it has been renamed */
int io_keep_result(struct io_keep *); /* -EINPROGRESS, 0, DURABLE_UNSURE or -errno */
void io_keep_finish(struct io_keep *); /* now, blocking */
void io_keep_drop(struct io_keep *);   /* frees; a file that was not renamed yet is removed. NULL is fine */
/* Syncs the file, renames it, syncs the folder. Returns as io_replace_file. */
int io_rename(const char *from, const char *to);
int io_unlink(const char *path);                 /* 0 or -errno */
void io_unlink_large(const char *path);          /* the name goes now, its blocks beside the loop */

/* In the working folder: temporary RDB files of servers that were killed. `keep`: a name that stays. */
void io_remove_leftovers(const char *keep);

/* ---- a small text that is overwritten in place, from its beginning; blocking ---- */
struct io_spot;
int io_spot_open(const char *path, struct io_spot **ret_spot); /* made when it is not there; 0 or -errno */
int io_spot_write(struct io_spot *, struct bytes); /* what was longer keeps its end; 0 or -errno */
int io_spot_sync(struct io_spot *);
void io_spot_close(struct io_spot *); /* NULL is fine */
/* Tells a file from another one of the same name: a copy has another birth. */
struct io_birth {
    uint64_t inode, at_ns; /* at_ns: 0 = the file system does not say */
    uint64_t size;         /* bytes, now */
};
int io_file_birth(const char *path, struct io_birth *ret_birth); /* 0 or -errno */

/* ---- files of which nothing is left, whatever happens; any place in them; blocking ---- */
struct io_scratch;
int io_scratch_open(const char *path, struct io_scratch **ret_scratch); /* the name is gone at once; 0 or -errno */
int io_scratch_write(struct io_scratch *, uint64_t at, struct bytes);       /* 0 or -errno */
int io_scratch_read(struct io_scratch *, uint64_t at, char *dst, size_t n); /* all n bytes: 0, or -errno */
void io_scratch_release(struct io_scratch *, uint64_t at, size_t n); /* frees their disk space, if that is possible */
uint64_t io_scratch_room(const struct io_scratch *); /* bytes that its file system has left; UINT64_MAX: not known */
void io_scratch_close(struct io_scratch *);                                 /* NULL is fine */
/* ---- a file that grows at its end: the append-only file ---- */
struct io_tail;
int io_tail_open(const char *path, struct io_tail **ret_tail); /* made when it is not there; 0 or -errno */
uint64_t io_tail_size(const struct io_tail *);                 /* bytes */
uint64_t io_tail_owed(const struct io_tail *);                 /* the size after the last write that needs a sync */
/* Writes the parts in order. Returns the bytes written, which are fewer if the disk is full, or -errno. Bytes that need
 * no sync count as synced when everything before them is. */
enum { IO_TAIL_PARTS = 3 };
ssize_t io_tail_write(struct io_tail *, const struct bytes parts[IO_TAIL_PARTS], bool needs_sync);
int io_tail_cut(struct io_tail *, uint64_t size); /* what is behind goes; 0 or -errno */
/* All that is written is on the disk: 0, or -errno. Once it has failed the file is spoilt: every later call fails. */
int io_tail_sync(struct io_tail *);
/* The same in a background job, which then wakes the loop (may be NULL). False: the previous one is still running. */
bool io_tail_sync_aside(struct io_tail *, struct io *);
/* Bytes on the disk; whether a thread is at it; the -errno that spoilt the file, or 0. */
uint64_t io_tail_synced(struct io_tail *, bool *ret_busy, int *ret_error);
usec_t io_tail_unsynced_since(struct io_tail *); /* monotonic, of the oldest such write; 0: there is none */
usec_t io_tail_slowest(struct io_tail *); /* sync since this was called last */
#define IO_SYNC_STEPS 6
extern const uint64_t io_sync_steps_us[IO_SYNC_STEPS]; /* ouro_aof_fsync_duration_seconds */
struct io_syncs {
    uint64_t n, us_sum;
    uint64_t longer[IO_SYNC_STEPS]; /* than io_sync_steps_us[i], and not than the next */
};
struct io_syncs io_tail_syncs(struct io_tail *); /* all of this file */
void io_tail_close(struct io_tail *); /* synced first, aside; NULL is fine */
/* ---- a file of our own: nodes.conf ---- */
struct io_lock;
/* Locks the file (made, empty, when it is not there) until io_lock_free or the end of the process; forked children do
 * not keep it. -EAGAIN: another process has it. */
int io_lock_file(const char *path, struct io_lock **ret_lock);
/* The file is a whole old text or the new one, whenever the process is killed or the machine loses power. durable: the
 * new text is on the disk when this returns. Otherwise a long text is written by a thread, and a kill may lose the
 * last moments. A reader must pass the contents to guarded_text_recover, and skip unknown `vars` lines. The path is
 * ours all the while. Returns 0 or -errno. */
int io_lock_replace(struct io_lock *, struct bytes text, bool durable);
/* For a file that is not replaced but overwritten in place. May be called in a thread. Makes room for so many bytes: 0;
 * -ENOENT: the path means another file by now, or none; or -errno. */
int io_lock_reserve(struct io_lock *, uint64_t size);
int io_lock_write(struct io_lock *, uint64_t at, struct bytes); /* 0 or -errno */
void io_lock_free(struct io_lock *);

/* ---- folders (configuration; implemented in server/loop/paths.c) ---- */
int io_chdir(const char *path);     /* 0 or -errno */
/* A handle for the working directory, which stays valid if the directory is renamed or removed, or -errno. */
int io_cwd_hold(void);
void io_cwd_release(int handle, bool go_back); /* ignores a negative handle */
int io_make_folder(const char *path); /* 0, also when it is there, or -errno */
int io_getcwd(struct buf *b);       /* appends the working directory; 0 or -errno */
int io_may_write(const char *path); /* to an existing file: 0 or -errno */
int io_file_mode(const char *path, unsigned *ret_mode);      /* permission bits; 0 or -errno */
int io_file_modified(const char *path, msec_t *ret_unix_ms); /* 0 or -errno */
enum io_file_kind { IO_FILE_REGULAR, IO_FILE_PIPE, IO_FILE_OTHER /* or missing */ };
enum io_file_kind io_file_kind(const char *path); /* does not open the file, which could block on a pipe */
struct io_paths {
    char **v; /* n paths, sorted */
    size_t n;
};
/* What a shell's wildcards match; a path without any is itself, there or not. No match: n = 0. */
void io_glob(const char *pattern, struct io_paths *ret_paths);
void io_paths_done(struct io_paths *);
