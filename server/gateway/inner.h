/* What the files of forwarding share; README.md lists them. */
#pragma once

#include "cluster/cluster.h"
#include "cluster/gateway/forward.h"
#include "cluster/gateway/frame.h"
#include "common/heap.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/gateway/channel.h"
#include "server/gateway/gateway.h"
#include "server/gateway/hooks.h"
#include "server/gateway/identity.h"
#include "server/gateway/messages.h"
#include "server/gateway/session.h"
#include "server/request/upcalls.h"

enum { PEER_SELF = 0, GATEWAY_ERROR_MAX = 384 };

/* An outgoing connection. The links of PEER_SELF are always up, and gateway_execute delivers their output. */
struct peer_link;
struct secret_link;

struct gateway_link {
    struct gateway_peer *peer;
    enum { LINK_DOWN, LINK_CONNECTING, LINK_UP } state;
    struct conn *conn;
    struct buf out, partial;
    struct secret_link *proof;
    bool login_failed;            /* The node has no password, although this one has. It may be a stranger. */
    struct peer_link *login_test; /* tries that login again */
    msec_t login_test_at;
    int greetings;         /* replies that the handshake still expects */
    bool wanted, rejected; /* `rejected`: the node has answered the last handshake with an error */
    msec_t until;          /* of the pause after a failure, or of the handshake */
    msec_t ended_at;       /* when its last connection or attempt ended */
    bool awaits_ack;       /* The peer's kernel may not have all output yet. */
    bool has_orphans;      /* That output may contain a write whose client has left. */
    bool was_cut;          /* It was last ended by this node or by a timeout, so input may have been lost. */
    bool was_suspected;    /* The node has been flagged as failing during the current retransmissions. */
    uint8_t delivery;      /* enum conn_delivery, at the last tick */
    msec_t dead_at;        /* when the retransmission that has led to CONN_UNHEARD counts as unanswered */
    uint64_t fence_resets; /* when the oldest message in `out` was written */
    uint64_t sent_once[8]; /* the hashes of the latest messages from gateway_send_once */
    struct lane **lanes;   /* by session number */
    uint32_t lanes_n;
    struct lane *free_lanes;
    char error[GATEWAY_ERROR_MAX]; /* for clients: why the link is not up */
};

struct gateway_peer {
    struct gateway *gateway;
    int index;
    char id[CLUSTER_NAME + 1];
    struct gateway_link requests, messages;
    uint64_t known_changes; /* the latest count from that node (cluster/gateway/changes.h) */
    unsigned share;         /* its place in the bundle that is being formed, if it has one there */
};

/* The accepted end of another gateway's link. The inbound link for PEER_SELF has neither a connection nor a client. */
struct inbound_link {
    struct gateway *gateway;
    struct list_node in_gateway;
    struct conn *conn;
    struct client *client; /* that sent CLUSTER GATEWAY */
    char id[CLUSTER_NAME + 1];
    bool has_messages;
    msec_t progress_due; /* the earliest time to report the progress of a large message again */
    struct buf partial;
    struct inbound_slot *slots; /* by session number */
    uint32_t slots_n;
};

struct gateway {
    bool used; /* Until then, an event loop iteration does nothing here. */
    bool stopped, is_member;
    bool serves_all; /* cluster_served has all slots. */
    bool has_copy;   /* The node has a replica port, and cluster_has_copy_of_all. */
    bool draining;   /* The node is shutting down, so the writes of its own clients are not sent. */
    bool watches_counts; /* see gateway_awaits_counts */
    struct node *node;
    const struct cluster *cluster;
    struct gateway_stats stats;
    struct {
        msec_t due, reached_at;
        msec_t chosen_until; /* see gateway_note_chosen */
        bool has_joined, lacks_master, hands_over;
    } health;
    struct {
        bool is_on;          /* The node has started without a cluster, and has not met all nodes yet. */
        msec_t member_since; /* or 0 */
        struct list held;    /* the waits of joining_holds */
    } joining;
    struct {
        msec_t forgotten_at, left_at; /* 0 unless the node is in that state (removal.c) */
        msec_t due;                   /* of removal_sweep, or 0 */
    } removal;
    struct {
        msec_t due;      /* of the next survey */
        unsigned scopes; /* enum outage_scope: those that cannot be reached */
    } outage;

    struct gateway_peer **peers;
    int peers_n;
    int *peer_of_slot; /* a cache with the peer's index + 1, or NULL */
    msec_t links_due;
    unsigned requests_sent; /* to other nodes, since links_flush */
    const struct gateway_message_events *listener;

    struct forward_driver driver;
    struct list channels, dead_channels;
    int64_t channels_created;
    struct list throttled;  /* channels that wait for their clients to read replies */
    struct list committing; /* channels that wait for the commit of a local write */
    struct heap timers;     /* of channels; a timer may be early */
    msec_t review_due;      /* of the channels whose clients may have left */

    struct conn_handler front_handler;
    struct list leaving; /* fronts whose peer has stopped sending */

    struct writer_ops reply_ops; /* those of a writer_buf, with error statistics */
    struct inbound_link local;
    struct list inbound_links;
    struct list attended;       /* sessions that have pushes, wait for room on their link or are closing */
    struct list awaiting_whole; /* the waits of direct_holds_session */
    uint64_t stamp_base;        /* random; a session's stamp is this plus its client ID */

    struct changes *changes; /* becomes node->changes at the first read across shards */
    uint64_t noted_resets;   /* of the fence, which `changes` has noted */

    struct conn_handler replica_handler; /* outside_replicas.c */
    bool has_outside_replicas;           /* Some client may have CLIENT_LEFT_GATEWAY. */
};

/* The cluster machine is freed before the clients, whose cleanup may still get here. */
static inline bool gateway_is_running(const struct gateway *g)
{
    return !g->stopped && node_cluster(g->node);
}

static inline msec_t gateway_now(const struct gateway *g)
{
    return io_now_monotonic(node_io(g->node)) / 1000;
}

/* ---- link.c ---- */
void peers_init(struct gateway *);
void peers_done(struct gateway *);
struct gateway_peer *peer_by_id(struct gateway *, const char *id);
struct gateway_peer *peer_by_slot(struct gateway *, int slot); /* NULL if the slot has no owner */
void peers_forget_slots(struct gateway *);
/* Asks for a link that is not up. Returns false if an attempt has just failed, or if the node is known to be down. */
bool link_request(struct gateway_link *);
bool link_check(struct gateway_peer *);         /* Returns false, and asks for a new link, if the last one failed. */
bool link_is_dead(const struct gateway_link *); /* Its output does not reach the other host. */
bool link_keeps_failing(const struct gateway_link *); /* It is not up, and has failed right before this attempt. */
void link_note_orphans(struct gateway_link *);  /* It was given a write whose client has left. */
void messages_lost(struct gateway *, const char *peer, const char *refusal);
void messages_progressed(struct gateway *, const char *peer);
void links_tick(struct gateway *);
bool links_deliver_local(struct gateway *); /* Returns false if there was nothing. */
bool links_flush(struct gateway *);         /* Returns true if links_deliver_local has work. */
void link_write_frame(struct conn *, const struct link_frame *);

/* ---- health.c ---- */
void health_update(struct gateway *); /* after each step of the cluster machine */

/* ---- joining.c ---- */
void joining_init(struct gateway *);
void joining_update(struct gateway *); /* after each step of the cluster machine */
/* Requires `joining.is_on`. Returns true if the request has to wait. */
bool joining_holds(struct client *, const struct command_entry *);

/* ---- removal.c ---- */
void removal_update(struct gateway *);         /* after each step of the cluster machine */
bool removal_is_final(const struct gateway *); /* The node has been forgotten or reset. */
/* For a dismissed client, or any client of a node that has left. Returns true if the request must not run. */
bool removal_holds(struct client *, const struct gateway_request *);
void removal_sweep(struct gateway *); /* disconnects the dismissed clients that await no reply */

/* ---- channel.c ---- */
void channels_init(struct gateway *);
void channels_tick(struct gateway *);
void channels_wake(struct gateway *);
bool channels_await_writes(const struct gateway *); /* A client of this gateway has a write in flight. */
void channels_sweep(struct gateway *);              /* frees those that were closed */
bool lanes_receive(struct gateway_link *, const struct link_frame *); /* false: a protocol error */
void lanes_receive_large(struct gateway *, uint32_t session, unsigned flags, struct blob *take); /* a local reply */
void lanes_end(struct gateway_link *, bool orderly);
bool lanes_await_writes(const struct gateway_link *);
void lanes_probe(struct gateway_link *); /* sends a frame without an effect, if the link has a session */
/* Ends the requests of a front that has left if they are waiting. Otherwise they run. Accepts NULL. */
void channel_review(struct gateway_channel *);
/* The client's identity may have changed. With `diverged`, that of its sessions may have changed too. */
void channel_outdate(struct gateway_channel *, bool diverged);
bool channel_awaits_write(const struct gateway_channel *); /* It has sent a write whose reply is not relayed yet. */
void channel_close(struct gateway_channel *);              /* drops its requests without answering them */
bool channel_has_pipeline(const struct gateway_channel *); /* unanswered requests from channel_pipeline */
size_t channel_memory(const struct gateway_channel *);     /* of requests and replies; accepts NULL */
bool channel_has_room(const struct gateway_channel *, bool plenty);
/* Queues a request whose answer goes to front_answered. `flags` are enum forward_flags. */
/* FORWARD_PINNED means this node. */
void channel_pipeline(struct gateway_channel *, const struct gateway_request *, int slot, unsigned flags);
void channel_ask_exec(struct gateway_channel *, const struct gateway_ask *, struct bytes watches); /* see FRAME_EXEC */
void channel_unwatch(struct gateway_channel *);

/* ---- front.c: the state of a client of the gateway port ---- */
struct front {
    void *class_state;
    struct client *client;
    struct conn *conn;
    struct gateway_channel *channel; /* created on first use */
    struct list_node in_leaving;
    msec_t left_at;
    msec_t awaits_joining_since;   /* see joining.c; 0 if it never has */
    struct gateway_watch *watches; /* sorted by slot */
    uint64_t *watched_keys;        /* from tx_key; NULL if there are too many */
    uint32_t watches_n, watched_keys_n;
    const struct command_entry *publisher; /* PUBLISH or SPUBLISH, if its pipeline may contain one */
    bool watches_in_multi;                 /* The previous request found both. */
    bool abandoned;                        /* see gateway_abandon and front_drop */
    bool dismissed, awaits_reply;          /* see removal.c */
    enum { FRONT_RUNS, FRONT_AWAITS_ROOM, FRONT_AWAITS_REPLIES } state;
};

struct gateway_plan front_intercept(struct client *, const struct gateway_request *);
void front_answered(struct client *, const struct gateway_answer *);
void front_relayed(struct client *); /* The replies of a bundle have been written. */
bool front_may_pipeline(const struct client *, const struct gateway_request *);
bool front_exempts(const struct client *, const struct gateway_answer *); /* from the fence of this node */
void front_drop(struct client *); /* Its requests end without replies, and it is closed after its earlier output. */
void front_leaves(struct client *, bool closed);
void fronts_close_finished(struct gateway *);
bool front_is_relaxed(const struct client *);
bool front_may_write(const struct command_entry *);
struct wait;
void front_cancel_asks(struct wait *);                             /* a `release` for handlers that use gateway_ask */
void front_finish_call(void *wait, const struct gateway_answer *); /* a `done` that relays the answer */

/* ---- front_bundle.c, front_multi.c, front_split.c ---- */
/* Returns true if it has queued this request, and perhaps the next ones, as a bundle. */
bool front_bundle(struct client *, const struct gateway_request *);
gateway_handler *front_multi_handler(struct client *, const struct command_entry *); /* NULL for other commands */
bool front_keeps_queued(const struct command_entry *); /* It concerns the connection, so EXEC does not forward it. */
bool front_exec_is_local(struct client *);
void front_unwatch(struct client *);
bool front_splits(const struct client *, const struct command_entry *, int argc);
void front_split(struct call *);

/* ---- inbound_link.c ---- */
size_t inbound_payload_max(const struct inbound_link *);
bool inbound_input(struct inbound_link *,
                   struct bytes); /* false: a protocol error. The bytes must last until dispatch_run. */
void inbound_send(struct inbound_link *, const struct link_frame *, bool exempt);
void inbound_close_session(struct inbound_link *, uint32_t number);
void inbound_links_shutdown(struct gateway *);
void inbound_links_free(struct gateway *);

/* ---- session.c ---- */
struct session {
    struct gateway_identity identity;
    void *class_state;
    struct client *client;
    struct inbound_link *inbound; /* NULL once the gateway has gone */
    uint32_t number;
    bool invalid;                /* Its identity cannot be used on this node. */
    bool refusing;               /* until FRAME_FIRST */
    bool awaits_room;            /* see session_has_room */
    uint64_t received, answered; /* requests, including each command of a bundle */
    msec_t watches_checked;      /* for expired keys */
    int64_t shared_offset;       /* the last write_offset that the real client got from it */
    size_t unacknowledged;       /* bytes */
    struct writer_buf reply, pushes;
    struct gateway_channel *channel; /* see gateway_session_channel */
    struct frame_pieces request;     /* that is arriving */
    struct blob *large_reply;        /* that is leaving, or NULL */
    struct link_frame unsent;        /* its rest */
    struct list_node in_attended;
    struct session_bundle *bundle, *last_bundle; /* that have arrived and have no reply yet */
    unsigned bundles_n;
    /* of the current request */
    bool exempt, spans;
    bool has_stopped;             /* It is a bundle that has run only in part. */
    size_t earlier_replies;       /* bytes in `reply` from the same bundle */
    bool strayed;                 /* the opposite of FRAME_CONFINED */
    usec_t arrived;               /* see gateway_session_arrival; 0 if it has not been noted */
    unsigned flags;               /* enum frame_flags */
    enum forward_refusal refusal; /* if `refusing`; the payload is in `reply` */
    unsigned watches_n;           /* with FRAME_EXEC */
    struct buf prefix;            /* the note, or an array of struct gateway_watch and then the watched keys */
};

struct session *session_new(struct inbound_link *, uint32_t number);
bool session_receive(struct session *, const struct link_frame *); /* false: a protocol error */
bool session_is_running(const struct session *);                   /* A command has begun and has not replied. */
void session_refuse(struct session *, enum forward_refusal, const char *text);
bool session_has_room(struct session *); /* for the reply to another request; if not, the session is held until then */
void session_send_pushes(struct session *);
void session_flush(struct session *);                      /* sends all that it has before a shutdown */
void session_send_pieces(struct session *, size_t window); /* of a large reply, until that much is unacknowledged */
void session_leaves(struct session *);
void sessions_attend(struct gateway *);

/* ---- session_bundle.c ---- */
bool session_expect_bundle(struct session *, struct bytes *payload); /* leaves the commands; false: a protocol error */
bool session_is_at_bundle(const struct session *);                   /* Its next request belongs to one. */
bool session_has_begun_bundle(const struct session *);
void session_run_bundle(struct session *); /* inside gateway_intercept, which must return GATEWAY_TAKEN */
void session_end_bundle(struct session *); /* completes the reply for the commands that have run */
void session_drop_bundles(struct session *);

/* ---- session_route.c ---- */
bool gateway_has_one_shard(const struct gateway *);
struct gateway_slots {
    int first; /* or GATEWAY_ANY_SLOT */
    bool several, several_shards;
    bool all_plain; /* All are served here, none is being exported, and no transaction has locked one of the keys. */
};
struct gateway_slots gateway_slots_of(struct client *, const struct command_entry *, int argc,
                                      const struct bytes *argv);
struct gateway_plan session_intercept(struct client *, const struct gateway_request *);
void watch_put(struct buf *, struct gateway_watch);
bool watch_take(struct bytes *in, struct gateway_watch *ret_watch);
void watched_key_put(struct buf *, uint64_t key); /* Version 0.6.0 rejects it. */
bool watched_key_take(struct bytes *in, uint64_t *ret_key);
void sessions_check_watches(struct gateway *); /* after a change of slot owners */
