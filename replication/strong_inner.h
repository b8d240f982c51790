/* The private state of strong mode, and the functions that its files share. Only inner.h includes this header.
 *
 *   strong.c           turning the mode on and off, incarnations, role changes, the candidate, FORCE
 *   strong_master.c    the commit offset, membership changes, heartbeats, founding a shard
 *   strong_replica.c   the handshake, whom a member follows, joining, acknowledgments, the lease
 *   strong_pace.c      keeping a slow replica out of the shard
 *   strong_transfer.c  progress within a large write
 *   strong_expiry.c    deferred expiration (strong_expiry.h)
 *   strong_resume.c    the doubt after a reboot, and continuing without a member that has every write
 *   strong_witness.c   choosing witnesses, asking them and counting their votes
 *   strong_store.c     saving the state and restoring it at a start; strong_file.c has the format
 *   strong_view.c      the state, the gate, the fence and the other queries of strong.h
 *
 * Rule numbers refer to docs/protocols/strong.md. */
#pragma once

#include "replication/strong_file.h"

#define STRONG_SAYS       "Strong mode: "
#define STRONG_ASK_MS     100        /* between two questions to a witness that has not answered */
#define STALL_TIMEOUTS    3          /* a node has stalled this long after the last heartbeat */
#define STRONG_REFUSED_MS 3000       /* a member that refuses its master tries again at least once a second */
#define STRONG_HEARD_MAX  32
#define CONTESTED_SEVERAL UINT64_MAX
#define FORCE_GAP         (1ull << 32) /* FORCE skips this many membership numbers, so that all old members follow */

struct replica;

/* What the witnesses have said about us and one other member. Bit i stands for witness i of the membership. */
struct votes {
    unsigned won, lost;
    bool asked;
    msec_t ask_at;
};

/* How much a member delays the writes that another one already has. */
struct pace {
    int64_t lacks;      /* the end of such a write; 0 = none */
    msec_t behind_since;
    msec_t forgiven_at; /* when its long delays so far will have been forgiven */
    msec_t queueing_forgiven_at; /* the same for the short ones that its distance does not explain */
    int64_t timed_to;   /* the end of the last heartbeat that it has acknowledged; 0 = none */
    msec_t round_trip_ms; /* the shortest that a heartbeat has taken */
    bool asked_to_leave;
};

/* Another member, as the master sees it. */
struct follower {
    uint64_t id;
    int64_t acked;      /* to this master since its promotion; -1 = nothing */
    int64_t owed;       /* the end of a heartbeat or membership that it has not acknowledged; 0 = none */
    msec_t owed_since;  /* or when it last made progress toward that offset, plus store_allowance_ms */
    bool disowned_us;   /* it has retired, but we were not in its last membership */
    bool admitted;      /* we have added it as a joining member in this term, and have not made it full */
    bool blocked;       /* it is late, but min-replicas-to-write forbids dropping it */
    struct votes votes;
    struct pace pace;
    struct {
        int64_t received; /* its last report from the middle of a write */
        msec_t since;     /* its first one for that write */
    } transfer;
};

/* What a connection from a replica has told us; part of struct replica. */
struct strong_peer {
    bool enabled;       /* strong mode is on there */
    bool has_shard;
    bool misinformed;   /* our role or mode has changed since we answered its handshake */
    bool told_stalled;  /* that answer said that we cannot serve */
    bool acked;         /* as a member, on this connection */
    bool saves_slowly;  /* much more so than we do, according to its last offer to join */
    bool allows_deferral; /* of expiration */
    uint64_t id;        /* its incarnation; 0 = none */
    uint64_t join;      /* the incarnation with which it wants to join; 0 = none */
    uint64_t relayed;   /* a retired incarnation to name in the answer to its handshake; 0 = none */
    msec_t rests_until; /* it was asked to leave, and does not join before then unless it is needed */
};

/* The last line that has told the members the commit offset. */
struct commit_line {
    int64_t offset;
    int64_t last_change; /* of the stream, as of the previous step */
    msec_t sent_at;
    msec_t due;          /* of the next one, which is waiting; 0 = none */
    int streak;          /* of lines that have followed each other closely */
};

/* A master's term. It is zero unless this node is a master with a valid incarnation. */
struct strong_term {
    bool active;
    bool forced;                /* by REPLICATION FORCE */
    bool waits_for_author;      /* it started as a master with another master's membership, and has not replaced it */
    bool announced;             /* the stream has the current membership, and nothing requires a new number */
    bool proposed;              /* `proposal` is being saved */
    struct membership proposal;
    uint64_t number_needed;     /* the lowest membership number that all replicas accept */
    uint64_t number_committed;
    bool has_committed;
    int followers_n;
    struct follower followers[STRONG_MEMBERS_MAX];
    int64_t membership_end, heartbeat_end; /* offsets of the newest of each */
    struct commit_line commit_line;
    msec_t heartbeat_at;
    int eager;                  /* heartbeats to send without the usual pause, because a member has no lease */
    bool writable;              /* min-replicas-to-write is met */
    bool writes_open;           /* a client's write may still reach the stream */
    int64_t write_end;          /* changes after this offset are only expirations, messages and memberships */
    bool exclusive;             /* no other member can take over, so the lease needs no heartbeats */
    msec_t replay_until;        /* the members may be busy with this master's last slow command until then */
    struct {
        int64_t lacks;          /* the end of a write that no member has yet; 0 = none */
        msec_t since, took_ms;  /* The second is how long the fastest member needed for the previous one. */
    } lead;
    struct {
        bool is_on, is_told;
    } deferral;                 /* of expiration */
    msec_t stalled_told_at;
    msec_t review_at;           /* the next review of the witnesses */
};

/* The current connection to our master; reset by every attempt. */
struct strong_link {
    uint64_t shard, id, number_committed; /* from the master's answer; 0 = none */
    int64_t offset;             /* the master's offset at that moment */
    bool to_replica;            /* that node is a replica itself */
    bool stalled;               /* it has said on this link that it cannot serve, and has sent no heartbeat since */
    int64_t doubt;              /* the master's, as in struct strong */
    bool trusted;               /* the answer proves that the master has every acknowledged write */
    uint64_t join;              /* the incarnation that we have offered */
    bool told_retired;
    int64_t ack_needed;         /* the end of the last heartbeat */
    int64_t acked;              /* as a member; -1 = nothing yet */
    bool has_received_part;     /* of a large write, since its last acknowledgment */
    int64_t part_after;         /* the offset at which that write begins */
    msec_t part_since;          /* when its first part arrived; 0 = there has been none */
    msec_t heartbeats[2];       /* when the last two were applied, the older first */
    int heartbeats_n;
    msec_t leaving_since;       /* the master has asked this member to leave; 0 = it has not */
    int64_t asked_at;           /* the offset of that request */
    int64_t leave_after;        /* no held output depends on a later offset; 0 = not known yet */
    struct {
        int heartbeats_left;    /* until the master's announcement lapses; 0 = expiration is not deferred */
        bool has_readers;       /* a read has had to wait since that announcement */
        bool has_allowed;       /* what we have last told the master */
    } deferral;
};

struct heard_witness {
    uint64_t id, name, host;    /* the last two are hashes */
    msec_t at;
    bool local;
    bool gone;                  /* it has failed or restarted */
};

struct save_time {
    msec_t ms, valid_until;
};

struct strong_store {
    bool dirty;                 /* the state has changed since the last save began */
    bool saving;
    bool required;              /* the changes in `dirty` must be saved before we acknowledge or commit anything */
    bool saving_required, saving_proposal;
    uint64_t durable;           /* REPL_STRONG_DURABLE */
    uint64_t written;           /* its file_id */
    struct clean_stop clean;
    msec_t retry_at;
    msec_t dirty_at;            /* a change that can wait is saved then, unless another save comes first; 0 = none */
    msec_t began_at, took_ms;   /* of the last save */
    struct save_time own, reported; /* the second is the slowest that a replica has reported */
    char failure[160];          /* of the last save; "" = none */
    char damage[200];           /* why the file could not be used at the start; "" = it could */
};

struct strong {
    bool on;
    struct membership membership; /* the newest one that we have applied or announced */
    int64_t membership_end;     /* its offset in the stream; 0 = unknown, or it is committed */
    struct membership committed; /* the newest one that we know to be committed; shard 0 = none */
    struct buf map_line;
    uint64_t map_line_version;
    uint64_t id;                /* our incarnation, which is in `membership`; 0 = none */
    uint64_t joined;            /* the number of the first membership that had it */
    int64_t doubt;              /* a reboot may have taken writes after this offset minus 1; 0 = it has them all */
    uint64_t era;               /* the last one in which the cluster has resumed the shard, or 0 */
    bool may_be_ahead;          /* the shard may have resumed without acknowledged writes that this node has */
    int64_t unwritten_from;     /* the doubt at the start, until this node serves or follows a master; 0 = none */
    msec_t data_at;             /* Unix time up to which this node has its shard's writes; 0 = unknown */
    struct strong_resumption resumed;
    bool confirmed;             /* a master has counted our acknowledgments, so the data files were written */
    struct retirement retired;  /* our previous incarnation */
    const char *why_retired;
    struct retirement relayed;  /* the last one that a replica has reported, for members that contact only us */
    uint64_t abandoned;         /* an incarnation that we offered but never used; any master may drop it */
    /* The witnesses were asked about us and this member, or CONTESTED_SEVERAL. Their votes on that pair are final and
     * may be split, so the replica of the two replaces its incarnation. 0 = none. */
    uint64_t contested;
    uint64_t released[2 * STRONG_MEMBERS_MAX]; /* a ring of retired incarnations that we may drop */
    unsigned released_n;

    int64_t commit;             /* -1 = unknown */
    msec_t lease_until;
    msec_t drop_after;          /* by then, every lease that we have helped to grant has ended */
    msec_t waiting_since;       /* for the first lease in this role or on this link, or see strong_note_progress */
    msec_t stepped_at, tick_at;
    const char *refusal;        /* repl_strong_refusal */
    char text[512];             /* room for it */
    uint64_t drops;

    bool founding_open;         /* the mode was turned on at run time, so a founding master keeps serving */
    uint64_t shard_seen, number_seen; /* we have no membership, but were told of this shard */
    uint64_t ended_shard;             /* we turned the mode off as its only member */
    msec_t first_replica_at;          /* the first replica in strong mode contacted this master; 0 = never */
    struct {
        uint64_t shard, number;
        bool pending;
    } veto;                     /* from a Sentinel, for the master of this replica */
    msec_t rival_at;            /* a member of another shard last contacted this master; 0 = never */
    msec_t refused_at;          /* a member last contacted us while strong mode was off here; 0 = never */
    bool was_reset;             /* REPL_STRONG_RESET, until the next role change */
    struct strong_term term;

    bool master_is_strong;
    bool restarted;             /* `membership` is from the file, and the data files may end after a newer one */
    const char *refuses;        /* why we do not follow our master, or NULL */
    msec_t refuses_since;
    bool wants_failover;        /* while it refuses */
    bool master_of_other_shard; /* the last master with a shard that we contacted was a member of another one */
    bool author_stalled;        /* the author of the membership is a replica, or has said that it cannot serve */
    bool left_author;           /* we were given another master, and have not heard from the author since */
    struct strong_link link;
    int times_dropped;          /* recently */
    msec_t joined_at, join_after;
    bool candidate, lost;
    msec_t candidate_until;
    struct votes votes;         /* as a candidate, against the author of the membership */

    struct heard_witness heard[STRONG_HEARD_MAX];
    int heard_n;
    msec_t listening_since;
    struct strong_store store;
};

/* If this is false, strong_settle and strong_deadline can be skipped. */
static inline bool strong_has_work(const struct strong *s)
{
    return s->on || s->store.dirty;
}

/* ---- strong.c ---- */
/* Returns the shard's timeout, or the configured one if this node has no membership. */
msec_t strong_timeout(const struct repl *);
msec_t strong_configured_timeout(const struct repl *);
void strong_set_membership(struct repl *, const struct membership *); /* and adjusts the leases to its timeout */
uint64_t strong_new_id(struct repl *);
/* Returns true if this node is a full member. */
bool strong_is_full(const struct repl *);
void strong_retire(struct repl *, const char *why); /* `why` is a constant that completes "This node ..." */
void strong_release(struct repl *, uint64_t id);    /* that incarnation has retired, and we may drop it */
bool strong_is_released(const struct repl *, uint64_t id);
struct bytes strong_committed_word(struct repl *);  /* for the handshake, in both directions; may be empty */
bool strong_heard_committed(struct repl *, struct bytes word); /* false: it is another word */
void strong_heard_heartbeat(struct repl *);         /* restarts the wait before a drop */
/* Emits STRONG_CLOSE_HELD, which closes the connections whose output the fence holds. */
void strong_note_progress(struct repl *);          /* Writes were applied or committed. */
void strong_commit(struct repl *, int64_t offset); /* advances the commit offset */
void strong_close_held(struct repl *, const char *why);
int strong_copies_required(const struct repl *);    /* min-replicas-to-write, if it is in effect */
void strong_set_map_line(struct repl *, struct bytes);
void strong_done(struct repl *);
void strong_started(struct repl *, const struct repl_event *);
void strong_configured(struct repl *);
bool strong_needs_votes(const struct repl *);                /* to replace the author of its membership */
void strong_event(struct repl *, const struct repl_event *); /* STRONG_* and WITNESS_* */
void strong_leave_shard(struct repl *, const char *why);
const char *strong_promotion_refusal(const struct repl *); /* NULL: it may be promoted, or may stand */
bool strong_defers_promotion(struct repl *);        /* false: promote it now */
void strong_continue_alone(struct repl *, uint64_t era); /* as the master and only member, whatever it lacks */
void strong_end_candidacy(struct repl *);
void strong_promoted(struct repl *);
void strong_demoted(struct repl *);                 /* also when a replica gets another master */
void strong_settle(struct repl *);                  /* after every event */
msec_t strong_deadline(const struct repl *);

/* ---- strong_master.c ---- */
void term_begin(struct repl *);
void term_end(struct repl *);
void term_found(struct repl *, uint64_t shard, uint64_t number); /* as the only member, with a new incarnation */
bool term_may_found(const struct repl *);
void member_relay_veto(struct repl *, uint64_t shard, uint64_t number);
struct bytes member_veto_word(struct repl *);                    /* for the handshake, or nothing */
void term_veto(struct repl *, uint64_t shard, uint64_t number);  /* that shard exists, so no other is founded */
void term_saved(struct repl *, bool ok);            /* the proposal */
void term_tell_map(struct repl *, struct bytes);    /* STRONG_MAP */
void term_settle(struct repl *);
msec_t term_deadline(const struct repl *);
msec_t term_sync_at(const struct repl *);           /* no snapshot starts earlier */
struct follower *term_follower(struct repl *, uint64_t id);
struct replica *term_connection(const struct repl *, uint64_t id);  /* NULL unless that member is online */
bool term_is_present(const struct repl *, const struct follower *); /* It is online, and neither late nor retired. */
void term_append_line(struct repl *, struct bytes line);            /* as the argument of a PING */
bool term_is_deposed(const struct repl *);
/* Returns true if min-replicas-to-write forbids dropping a late member, and this master is not `exclusive`. */
bool term_is_blocked(const struct repl *);
bool term_ready_to_hand_over(const struct repl *);  /* to failover_target */
void term_heard_handshake(struct repl *, struct replica *, struct bytes word);
struct bytes term_answer(struct repl *, struct replica *); /* " strong:...", or nothing */
void term_heard_ack(struct repl *, struct replica *, int64_t offset, const struct repl_command *);

/* ---- strong_replica.c ---- */
void member_link_reset(struct repl *);
struct bytes member_handshake(struct repl *);       /* a capability, or nothing */
void member_heard_answer(struct repl *, struct bytes);
bool member_refuses(struct repl *);                 /* before PSYNC; closes the link */
void member_connected(struct repl *);
void member_applied(struct repl *, struct bytes line);
int member_ack(struct repl *, struct bytes argv[8]); /* returns the number of arguments that it adds to an ACK */
bool member_ack_due(const struct repl *);
void member_withdraw(struct repl *, const char *why); /* strong_retire, also of an incarnation on offer */
void member_settle(struct repl *);
void member_stopping(struct repl *);

/* ---- strong_pace.c ---- */
void pace_watch(struct repl *);
bool pace_delays_join(const struct repl *, const struct replica *);
void pace_heard_save_time(struct repl *, struct replica *, msec_t ms); /* with each offer to join; 0 = fast */
void pace_heard_leave(struct repl *);
void pace_leave_if_drained(struct repl *);          /* before a line of the stream takes effect */
void pace_measure_again(struct repl *);

/* ---- strong_transfer.c ---- */
void transfer_continued(struct repl *); /* More of the stream has arrived, and is about to be appended. */
bool transfer_report_due(const struct repl *);
int transfer_ack(struct repl *, struct bytes argv[2]); /* like member_ack */
/* Returns true if that report counts as the member's progress. */
bool transfer_heard(struct repl *, struct follower *, int64_t received);

/* ---- strong_expiry.c ---- */
void deferral_tell(struct repl *, bool repeats);       /* appends the announcement if expiration is deferred */
void deferral_heard(struct repl *);
void deferral_heard_heartbeat(struct repl *);
bool deferral_must_object(const struct repl *);        /* An acknowledgment is due for that reason. */
int deferral_ack(struct repl *, struct bytes argv[2]); /* like member_ack */

/* ---- strong_resume.c ---- */
/* Returns true if this node must retire in favor of a full member whose doubt is `other`. */
bool doubt_yields_to(const struct repl *, int64_t other, bool wins_tie);
struct bytes doubt_field(struct repl *);         /* the last field of a handshake with its colon, or nothing */
bool doubt_awaits_members(const struct repl *);  /* This master is in doubt, and some member has not retired. */
void doubt_end_after_commit(struct repl *);
void resume_note_time(struct repl *);            /* keeps `data_at` current */
void resume_note_force(struct repl *, struct bytes absent);
void resume_heard_era(struct repl *, uint64_t era);
void resume_in_era(struct repl *, uint64_t era, struct bytes absent);

/* ---- strong_witness.c ---- */
void witnesses_heard(struct repl *, const struct repl_witness *);
void witnesses_gone(struct repl *, const struct repl_witness *);
void votes_record(struct repl *, const struct repl_witness *);
void votes_request(struct repl *, uint64_t other, struct votes *); /* sends what is due */
bool votes_are_majority(const struct repl *, unsigned votes);
/* Returns true if all witnesses have voted and neither this node nor `other` can ever win. */
bool votes_are_tied(const struct repl *, uint64_t other, const struct votes *);
/* Counts the listed witnesses that could vote for this incarnation; with `recent`, only those that were heard. */
int witnesses_usable(const struct repl *, uint64_t id, bool recent, msec_t now);
bool witnesses_suffice(const struct repl *, uint64_t id); /* that count is a majority */
bool witnesses_review(const struct repl *, struct membership *); /* adds or removes one; false: the list is right */

/* ---- strong_store.c ---- */
void store_restore(struct repl *, const struct repl_event *started);
/* Marks the state as unsaved. With `required`, nothing is acknowledged or committed until it has been saved. */
void store_changed(struct repl *, bool required);
void store_changed_without_hurry(struct repl *); /* With slow disks, the change waits for the next save for a while. */
/* Returns true if nothing may be acknowledged or committed: a required change is unsaved, or the node has stopped. */
bool store_blocks(const struct repl *);
msec_t store_slow_save_ms(const struct repl *); /* how long a save takes on this node, or 0 if the timeout covers it */
void store_heard_save_time(struct repl *, msec_t ms); /* a replica's store_slow_save_ms */
msec_t store_expected_save_ms(const struct repl *); /* the same, also if only the cluster expects it to be slow */
msec_t store_allowance_ms(const struct repl *); /* what slow disks add to a wait for another node; never to a lease */
/* Emits STRONG_SAVE if the state has changed, no save is running, and any retry delay has passed. */
void store_flush(struct repl *);
void store_saved(struct repl *, struct bytes failure);
/* Records which append-only file receives every change before it is acknowledged; 0 means none. */
void store_durable(struct repl *, uint64_t files_id, uint64_t file_id);
/* Records a clean shutdown, so that the incarnation survives a restart from these data files. */
void store_stopped(struct repl *, uint64_t files_id);

/* ---- strong_view.c ---- */
bool strong_has_stalled(const struct repl *);       /* it has waited too long for a lease */
void strong_update_gate(struct repl *);
enum repl_member strong_member_of(const struct repl *, const struct replica *);
