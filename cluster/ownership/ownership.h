/* The ownership map: its state in the cluster machine, and the functions of its files. Private to cluster/. */
#pragma once

#include "cluster/ownership/map_text.h"
#include "cluster/ownership/resumption.h"

struct cluster_link;
struct job;

/* The flags of a note. A PING may carry ASK or PROPOSE, and its PONG carries AGREED, REFUSED or neither. */
enum {
    NOTE_TAKEOVER = 1, /* the sender has been sent CLUSTER FAILOVER TAKEOVER */
    NOTE_IMPORTS = 2,  /* it has an import job */
    NOTE_ASK = 4,
    NOTE_IF_FAILED = 8, /* with ASK: vote only if the sender's master has failed */
    NOTE_IF_LOST = 16,  /* with ASK: vote only if a majority of the voters is unreachable */
    NOTE_PROPOSE = 32,
    NOTE_AGREED = 64, /* the answer also repeats ASK or PROPOSE */
    NOTE_REFUSED = 128,
    NOTE_EDITED = 1 << 12, /* the sender's table has an edit that its map lacks */
    NOTE_REPLACES = 1 << 13, /* in a PONG: the sender has accepted a proposal that replaces it or the receiver */
    NOTE_SAVE_SHIFT = 32, /* The upper half has the sender's save_times_own. */
};

/* The numbers of WIRE_EXT_OWNERSHIP, in their order on the wire. */
struct ownership_note {
    uint64_t id, version; /* of the sender's map */
    uint64_t flags;
    uint64_t epoch, accepted_epoch; /* of the request; of the proposal that comes with a vote */
    uint64_t term, next_term;
    uint64_t renews; /* the term that any proposer may replace with next_term, or 0 */
    uint64_t digest; /* without a map: of the sender's slot table, or 0 if it is not ready for one */
};

static inline msec_t note_save_ms(const struct ownership_note *m)
{
    return (msec_t)(m->flags >> NOTE_SAVE_SHIFT);
}

struct ownership_peer {
    uint8_t support; /* the WIRE_MAP_ flags of its last frame */
    bool keeps_records; /* of outdated replicas: it sends WIRE_MAP_SEATS, even with cluster-ownership-map no */
    bool contests;    /* from outside a map with seats, it has last reported a newer claim to this node's slots */
    bool is_empty;    /* in its last answer, it had neither slots nor a master */
    bool is_behind;   /* its last note was an answer with an older version of this node's map */
    bool confirms_edit; /* it has reported the slots that this node's edited table gives its shard */
    struct ownership_note said;
    msec_t stray_since; /* since then, it has been outside this node's map, or only it has had a map; else 0 */
    msec_t agreed_at;   /* it had this node's version in its answer to a PING of that time */
    bool has_successor; /* that answer had NOTE_REPLACES */
    uint64_t refused_in; /* the serial number of the last round that it has refused */
    uint64_t asked_in;  /* the serial number of the round that awaits its answer */
    uint16_t place;     /* in the map that decides that round */
};

struct ownership_round {
    uint64_t request; /* the flags of its PINGs; 0 while no round is running */
    uint64_t serial, epoch;
    struct ownership_map *forced; /* its voters decide instead of the current ones; or NULL */
    uint8_t answered[(MAP_LINES_MAX + MAP_SEATS_MAX + 7) / 8];
    unsigned answers, refusals, collisions;
    struct buf text;       /* the proposal; while asking, the latest one that came with a vote */
    uint64_t text_epoch;   /* in which that was accepted */
    bool waiting;          /* a change is wanted, and start_at includes its delay */
    bool won;              /* the votes of `epoch` still count for the next version */
    bool held;             /* no round starts before the next TICK */
    bool has_own_answer;   /* `answers` includes this node, whose save may still be pending */
    bool lacks_voters;     /* at the last attempt, too few were reachable even for a forced map */
    msec_t start_at, again_at, entered_at;
    msec_t yielded_at; /* when this node last agreed with another proposer in this version, or 0 */
    unsigned yields;   /* how often it has done so */
    msec_t backoff_ms; /* 0 unless a slow round has been lost in this version */
};

/* The last map that a node has used. It may have forgotten its votes in that version and in earlier ones. */
struct ownership_left {
    uint64_t id, version;
};

struct ownership_strong {
    struct buf line, wanted;    /* repl.map_line; what this master wants it to be */
    uint64_t id, version;       /* according to that line: the map that a member needs for reads, */
    uint8_t listed[WIRE_SLOTS]; /* and the slots that it must not read */
    uint64_t needed;            /* the version in which this master last got a term or lost slots */
    bool promoted;              /* replication has made this node the master, and the map does not say so yet */
    msec_t promote_at;
    struct resumption resumption;
};

struct ownership {
    struct ownership_left left;
    msec_t left_at, forced_at; /* when this process last left a map, and took a forced one; or 0 */
    msec_t edited_at;          /* when it started with `edited` set */
    bool edited;               /* the slot table has an operator's edit that `map` lacks; see edits.c */
    struct ownership_map *map; /* NULL if this node has never had one */
    bool live;                 /* the map applies: it has not ended, and this node has not left it */
    struct buf text, change;   /* of the whole map; from the previous version to this one, if that is known */
    struct buf accepted;       /* the proposal for the next version */
    uint64_t accepted_epoch;
    bool unsettled;    /* this node's own proposal may still be committed */
    msec_t pending_at; /* when it last made or accepted a proposal */
    msec_t reported_at;  /* when an answer first had NOTE_REPLACES in this version, or 0 */
    uint64_t voted_step; /* in which it last agreed with another proposer */
    struct ownership_round round;
    bool announcing, was_asked; /* the next PING carries `change`; the next PONG carries the following */
    struct ownership_note answer;
    struct bytes answer_map;

    const struct map_line *named; /* the line that names this node, or NULL */
    char shard[CLUSTER_NAME];     /* whose data this node has */
    uint64_t term, next_term;     /* the one that this process holds, or 0; the one that it would commit */
    uint64_t paused_term;         /* in which this master has paused for CLUSTER FAILOVER */
    bool takeover, must_end;
    bool forgets_seats;          /* an operator has sent FORGET for a seat; see seats_are_forgotten */
    bool imports_from_dead;      /* The majority had exited at the last SETSLOT IMPORTING, so no keys are moving. */
    struct map_position skipped; /* a failed replica has no more than this of an import by MIGRATE */
    struct buf drops;            /* the IDs of forgotten masters whose lines are to be removed */
    struct ownership_order {     /* what operators' commands are waiting for */
        uint8_t take[WIRE_SLOTS], release[WIRE_SLOTS];
        uint64_t epoch; /* BUMPEPOCH: the lowest config epoch that satisfies it, or 0 */
        bool discards;  /* it has only SETSLOT NODE for slots that were not open; see is_discarded */
        bool imports;   /* it ends an import whose source may be alive, and so is never forced */
        bool ends_import; /* SETSLOT NODE has asked for a slot that is being imported from its owner */
        msec_t since;   /* 0: there is no order */
    } order;

    struct ownership_strong strong;
    uint64_t digest;
    msec_t agreed_since; /* the founder has seen `digest` on all nodes since then, or 0 */
};

/* ---- notes.c ---- */
uint8_t ownership_support(const struct cluster *);
void ownership_extend(struct cluster *, struct frame *, const struct cluster_node *to); /* a PING or PONG */
bool ownership_note_of(const struct frame *, struct ownership_note *ret_note);      /* false: it has none */
void ownership_announce(struct cluster *); /* sends the last change to all nodes */
/* Handles a PING or PONG of a known node, before it is answered or anything else is taken from it. */
void ownership_heard(struct cluster *, const struct cluster_link *, struct cluster_node *, const struct frame *);
void ownership_heard_stranger(struct cluster *, const struct frame *); /* the same for an unknown node */
void ownership_write(const struct cluster *, struct buf *);
bool ownership_read(struct cluster *, struct bytes name, struct bytes value); /* false: the value is malformed */
void ownership_clear(struct ownership *); /* frees everything; also initializes a zeroed struct */

/* ---- rounds.c ---- */
bool round_replaces(const struct cluster *, const struct cluster_node *master);
bool round_delays_lease(const struct cluster *);
void round_answer(struct cluster *, struct cluster_node *asker, const struct frame *, struct bytes proposal);
void round_heard(struct cluster *, struct cluster_node *voter, struct bytes accepted);
void round_stop(struct cluster *);
void round_heard_candidate(struct cluster *, const struct cluster_node *); /* It is asking the witnesses. */
void round_step(struct cluster *);
msec_t ownership_deadline(const struct cluster *);

/* ---- voters.c ---- */
enum voter_test { VOTERS_UNSUSPECTED, VOTERS_ANSWERING /* which also excludes those that are briefly silent */ };
enum voter_test voters_test_for_orders(const struct cluster *);
struct cluster_node *voter_at(const struct cluster *, const struct ownership_map *, size_t place); /* or NULL */
bool voters_reach(const struct cluster *, const struct cluster_node *, enum voter_test); /* any node, or NULL */
bool voter_is_reachable(const struct cluster *, const struct map_line *, enum voter_test);
/* Whether they may replace this master, which may be cut off. */
bool voters_may_elect_replica(const struct cluster *, const struct map_line *lost);
bool voters_are_majority(const struct ownership_map *, unsigned n);
bool voters_suffice(const struct cluster *, const struct ownership_map *, enum voter_test); /* a majority passes it */
bool voters_include_strong(const struct cluster *); /* some node of the cluster is in strong mode */
bool voters_have_exited(const struct cluster *);
bool voters_may_have_isolated_us(const struct cluster *, const struct ownership_map *);
void voters_probe(struct cluster *);
void voters_omit_unreachable(const struct cluster *, struct ownership_map *); /* It then only names a round's voters. */

/* ---- seats.c ---- */
enum cluster_voter seats_setting_of(const struct cluster *, const struct cluster_node *);
const char *seats_refuse_data(const struct cluster *, const struct cluster_node *); /* an error reply, or NULL */
void seats_write_change(const struct cluster *, struct buf *); /* on a master in its term; usually writes nothing */
bool seats_are_forgotten(const struct cluster *);              /* all of them, so this master is to continue alone */
void seats_log_change(struct cluster *, const struct ownership_map *old, const struct ownership_map *);

/* ---- edits.c, invariants.c ---- */
bool edits_accept(struct cluster *); /* once nodes.conf is read; false: c->text says why the node must not start */
void edits_start(struct cluster *);
void edits_cron(struct cluster *); /* while `edited` and `live` are set */
bool edits_replace_shard(const struct cluster *, const struct ownership_map *old, const struct ownership_map *);
bool edits_are_due(const struct cluster *);
void edits_write(const struct cluster *, const struct ownership_map *base, struct buf *);
bool edits_rebase(struct cluster *, const struct ownership_map *); /* on the next map; false: it must not be taken */
void edits_heard(struct cluster *, struct cluster_node *, const struct frame *, uint64_t version); /* in an answer */
bool edits_may_explain_claim(const struct cluster *);
void ownership_check(const struct cluster *); /* at the end of a step */

/* ---- changes.c ---- */
enum change_need { CHANGE_NONE, CHANGE_SOON, CHANGE_NOW };
enum change_need change_write(struct cluster *, struct buf *);    /* the lines that this node wants to change */
void change_write_renewals(const struct cluster *, struct buf *); /* the terms that other masters have asked for */
void change_write_drop(const struct map_line *, struct buf *);    /* The line may be NULL. */
bool change_write_forced(const struct cluster *, const struct ownership_map *base, struct buf *); /* false: no order */
uint64_t change_epoch(const struct cluster *, const struct ownership_map *); /* a config epoch above all others */
bool change_may_force(const struct cluster *); /* this node has a takeover that it may force */
bool change_claims(const struct cluster *, const struct ownership_map *); /* the same for the slots of lost masters */
bool change_has_order(const struct cluster *);                            /* either of those, a FORGET or an edit */
bool change_wants_term(struct cluster *);
struct map_position change_position(const struct cluster *); /* the end of this node's data */
bool ownership_reaches_floor(const struct cluster *);
bool ownership_bars_election(const struct cluster *);

/* ---- adopt.c ---- */
void ownership_adopt(struct cluster *, struct ownership_map *, struct bytes text); /* takes the map */
void ownership_leave(struct cluster *);
struct cluster_node *ownership_make_master(struct cluster *, const struct map_line *); /* NULL: it is unknown */
void ownership_fill_table(struct cluster *);
const struct map_line *ownership_line(const struct cluster *); /* of this node's shard, or NULL */
bool ownership_in_term(const struct cluster *);
bool ownership_fixes_role(const struct cluster *, const struct cluster_node *); /* its own frames do not count */
void ownership_start(struct cluster *); /* acts only once, in the first step with support */
void ownership_step(struct cluster *);

/* ---- strong_shard.c ---- */
void ownership_watch_replication(struct cluster *, const struct cluster_repl *before); /* before the event */
void ownership_tell_members(struct cluster *);                                         /* at the end of a step */
bool ownership_can_commit(const struct cluster *); /* always true outside strong mode */
bool ownership_is_settled(const struct cluster *); /* likewise; the members know which slots may leave */
bool ownership_member_may_read(const struct cluster *, unsigned slot);
bool ownership_member_may_read_all(const struct cluster *);

/* ---- founding.c, orders.c, handoff.c ---- */
bool founding_admits(struct cluster *, const struct ownership_map *); /* as this node's first map */
const char *founding_obstacle(const struct cluster *); /* what keeps this node from announcing its table, or NULL */
bool founding_counts(const struct cluster *, const struct cluster_node *); /* its support is needed */
void founding_before_takeover(struct cluster *); /* may leave the map */
void founding_heard_claim(struct cluster *, struct cluster_node *, const struct frame *); /* may leave the map */
void ownership_cron(struct cluster *);
void order_slot(struct cluster *, unsigned slot, bool take);
void order_takeover(struct cluster *);
bool ownership_has_owner(const struct cluster *, unsigned slot); /* once the waiting commands have taken effect */
void ownership_setslot_node(struct cluster *, const struct cluster_command *, struct cluster_node *);
bool ownership_command(struct cluster *, const struct cluster_command *); /* false: the ordinary code continues */
void order_step(struct cluster *, const struct ownership_map *old);       /* `old` is NULL unless the map is new */
bool handoff_may_move(const struct cluster *, const struct job *);
bool handoff_needs_term(const struct cluster *); /* a grant has to be withdrawn */
bool handoff_needs_votes(const struct cluster *); /* an import is about to pause its source */
bool handoff_awaits_votes(struct cluster *, struct job *);
void handoff_settle(struct cluster *);           /* ends the jobs that the map has decided */
void handoff_leave(struct cluster *);            /* ends the jobs that depend on the map */
bool handoff_awaits_map(const struct cluster *, const struct job *); /* the two sides follow different rules */
bool handoff_is_running(const struct cluster *);                     /* writes are paused for some job */
