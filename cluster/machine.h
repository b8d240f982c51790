/* What the files of cluster/ share: the machine's struct and the verbs between its parts. Not for others. */
#pragma once

#include "cluster/admission.h"
#include "cluster/cluster.h"
#include "cluster/fitness.h"
#include "cluster/migration/migration.h"
#include "cluster/ownership/ownership.h"
#include "cluster/refusals.h"
#include "cluster/save_times.h"
#include "cluster/slot_bits.h"
#include "cluster/wire.h"
#include "common/lineage.h"
#include "common/list.h"
#include "common/prng.h"
#include "common/write_times.h"

#define CRON_MS          CLUSTER_TICK_MS
#define NOBODY           UINT16_MAX
#define NODES_MAX        32768 /* records, of whatever kind */
#define HEARSAY_MAX      2048  /* nodes that others told of and that never answered us */
#define HANDSHAKES_MAX   64    /* begun by strangers */
#define REFUSALS_MAX     32    /* nodes that are remembered for the log and DOCTOR */
#define MANUAL_FAILOVER_MS 5000
#define BLACKLIST_MS     60000
#define PROBES           4     /* unanswered PINGs that are followed on a link */
#define SMALL_CLUSTER    32    /* nodes: up to here trouble is told to everybody, and a lease goes by own eyes only */
#define EPOCH_MAX        (UINT64_MAX / 4 * 3) /* by hand up to half of all; from there nobody gets here by counting */
#define LATE_MS          100   /* an answer that has not come by then is a sign of trouble */

/* ---- a table of pointers by a hash of 64 bits (map.c) ---- */

struct map {
    struct map_slot {
        uint64_t hash;
        void *item; /* NULL = free */
    } *v;
    size_t n, cap;
};

void map_done(struct map *);
void map_put(struct map *, uint64_t hash, void *item);
void map_remove(struct map *, uint64_t hash, const void *item);
/* The first item with that hash for which `is` says yes. */
void *map_find(const struct map *, uint64_t hash, bool (*is)(const void *item, const void *key), const void *key);
/* Returns the entry at which a search for that hash begins. The map must not be empty. */
static inline const struct map_slot *map_home(const struct map *m, uint64_t hash)
{
    return &m->v[hash & (m->cap - 1)];
}

/* ---- nodes ---- */

struct report {
    struct cluster_node *by;
    msec_t at;
};

struct probe {
    msec_t at;      /* when the PING was sent */
    uint64_t step;  /* in which it was sent */
};

struct node_address {
    char ip[CLUSTER_IP];
    uint16_t port, tls_port, bus_port;
};

/* The search for a node that does not answer at its address (address.c). */
struct search {
    struct cluster_link *scout;
    struct node_address reported; /* not verified; all zero if there is none */
    msec_t next_at;
    unsigned turn;                /* selects the place that the next scout tries */
    bool found;                   /* a scout has found it at another address */
};

struct cluster_node {
    /* What is looked at ten times a second, and when a node is picked for gossip: two cache lines. */
    uint16_t flags;
    bool hearsay;            /* known from gossip only: has never answered us itself */
    bool placeholder;        /* known only by name, from our master's SETSLOT; gossip will provide its address */
    bool stranger;           /* a handshake that another one began */
    bool extensions;         /* understands ping extensions */
    bool synced;             /* we were in sync with it as our master */
    bool serves;             /* said so when we last heard it: its cluster_state is ok */
    bool probe_again;        /* what it tells must be asked for once more */
    bool seat;               /* the ownership map gives it a vote although it has no slots */
    uint8_t n_probes;
    unsigned n_slots;
    uint16_t first_word, last_word; /* while it has slots, they all lie in these words of a bitmap */
    uint16_t port, tls_port, bus_port;
    struct cluster_link *to, *from;
    uint64_t picked;         /* number of the frame it was put in as gossip */
    msec_t ping_sent;        /* of the oldest PING without an answer, over reconnects; 0 = none */
    msec_t pong_received;    /* heard of by a PONG, also by gossip */
    msec_t heard_at;         /* the same, or by a PING of its own: what is told to others */
    msec_t ask_at;           /* when it is PINGed next, unless it is heard of until then */
    msec_t phase;            /* ... with an interval between two such moments; 0 = not chosen yet */
    msec_t answered_at;      /* it last answered a PING of ours */
    msec_t proved_at;        /* it answered a PING that we sent then */
    msec_t data_received;
    msec_t late_at;          /* since that PING (ping_sent) its answer is late; 0 = it is not */
    msec_t took_ms;          /* its last answer */
    msec_t connect_at;       /* not before */
    msec_t fail_told_at;     /* somebody said FAIL and we did not believe it yet */
    msec_t vouched_at;       /* when gossip last called it healthy, or this node was cut off from gossip */
    msec_t suspected_at;     /* when this node last set PFAIL for it */
    msec_t gave_us_up_at;    /* it said FAIL of us; 0 = it did not */
    struct cluster_node *master;

    char name[CLUSTER_NAME + 1], ip[CLUSTER_IP];
    char shard[CLUSTER_NAME + 1];
    uint32_t index; /* in cluster.nodes */
    char *hostname, *human, *zone; /* NULL = none */
    char resolved_ip[CLUSTER_IP];  /* if `ip` is a host name: where the node last answered; otherwise "" */
    struct search search;
    bool awaits_meet;            /* this node has sent it MEET, and it has not completed its own handshake yet */
    struct secret_set *passwords; /* during a handshake that CLUSTER MEET began (admission.c); otherwise NULL */
    struct node_address twin;    /* of another process that uses the same node ID */
    uint64_t twin_secret;        /* in the PINGs of that process */
    msec_t twin_at;              /* when that process last sent a PING, or 0 */

    struct list replicas;       /* of a master */
    struct list_node in_master;
    unsigned n_replicas;
    struct list_node in_suspects; /* while PFAIL */

    uint64_t config_epoch;
    uint64_t claim_hash, claim_version; /* these slots, at that version of the table, changed nothing */

    int64_t offset;
    uint64_t lineage;        /* of the offset, as it last said; 0 = not said */
    struct lineage *history; /* that ends at the offset, or NULL */
    uint32_t quiet;          /* so many bytes of the offset changed no data */
    struct replica_progress { /* see outdated.c */
        int64_t missed;                 /* it is outdated below this offset; saved in nodes.conf */
        int64_t offset, master_changed; /* its offset, and that of its master's last change, */
        msec_t since;                   /* at this time, or 0 */
    } progress;
    struct write_times *writes;  /* of a master whose replicas this node judges (missed_writes.c), or NULL */
    msec_t rewound_at;           /* when that master last returned without some of those writes, or 0 */
    struct replica_history {
        uint64_t history; /* A replica's data had this history ... */
        msec_t at;        /* ... when it was last known to follow its master. */
    } followed;
    enum write_gap our_gap;  /* what this node lacks, according to its last answer */
    msec_t served_until;     /* strong mode: when it was last known to serve, or 0 */
    bool calls_us_outdated;  /* in its last answer */
    bool has_forgotten_us;   /* It has said so in an answer, and has not connected since. */
    msec_t created, fail_at, voted_at, orphaned_at;
    unsigned drops;          /* links that it has closed since it last answered */
    msec_t dropped_at;       /* a link that was up ended; 0 once it is up again */
    msec_t absent_at;        /* the last refused connection since it answered; 0 = none */
    msec_t refused_at;       /* first refusal since then; 0 = none */
    struct probe probes[PROBES];

    uint64_t secret, echo;   /* trust.c: ours for it, its for us; 0 = none yet */
    bool proves;             /* since our link to it came up it has sent our secret back */
    char from_ip[CLUSTER_IP]; /* since then, where its first link to us came from */

    uint64_t vote_epoch;     /* its request for our vote, until it is proved; 0 = none */
    msec_t vote_asked_at;
    msec_t stood_at;         /* when it last requested votes, whether or not this node could grant one */
    char voted_for[8];       /* of a master: to which replica (the head of its name) our last vote went */
    bool voted_for_nofailover; /* that replica had this flag already, so its failover was a manual one */
    bool vote_forced;
    bool told_shard;         /* `shard` is not made up: it has sent one as a master */
    uint8_t protection;      /* in its last frame; see cluster_protection */
    uint8_t protocol;        /* in its last frame; see node_is_ouro */

    struct cluster_figures figures;
    msec_t figures_at;       /* when it told them; 0: unknown */
    uint64_t load_version;   /* of our own metrics, as last sent to it */

    struct message_counts {  /* of PUBLISH; see message_counts.c */
        uint64_t offered;    /* by this node for it, even if no link was up */
        uint64_t taken;      /* from it, since it began to use `secret` */
        uint64_t earlier;    /* that it had published before it knew this node */
        uint64_t known;      /* its highest position that any node has told */
        uint64_t given_up;   /* Up to this position, missing messages have been counted as a gap. */
        uint64_t reported;   /* its position that was last marked for other nodes */
        uint64_t changed;    /* cluster.messages.version at that time */
        uint64_t run;        /* the time at which its process began to count; 0: unknown */
        uint64_t secret;
        msec_t waited_ms, checked_at;
        bool is_stalled; /* Its messages are outstanding, and none has arrived since the last notice or tick. */
        bool wants_notices;
        bool is_presumed_old; /* `given_up` began at another node's report, and no count has arrived since. */
        bool has_uncounted;  /* An unproved link has delivered messages since its last count. */
        bool has_overflowed; /* A link to it was closed for its queue, and it has not answered on a new one. */
        cluster_link_id link; /* that has delivered its last message */
        cluster_link_id counted_link; /* the inbound one from whose count `taken` continues */
    } messages;

    uint64_t witness_id;     /* 0 = unknown, or it is no witness */
    bool is_strong;          /* it has said that it is in strong mode */
    bool is_witness;         /* it has been reported to replication as a witness for this shard */
    bool serves_strongly;    /* a master in strong mode that has said that it serves */
    bool needs_successor;    /* a master in strong mode that has said that it cannot serve */

    struct ownership_peer ownership;
    struct fitness_peer fitness;

    struct report *reports;
    unsigned n_reports, cap_reports;
};

struct cluster_link {
    cluster_link_id id;
    size_t index;               /* in cluster.links */
    struct cluster_node *node;  /* accepted: NULL until a known sender was heard */
    bool to, up;
    bool answered;              /* opened: the expected node has sent a frame on it */
    bool proved;                /* accepted: it is the node's indeed (trust.c) */
    uint64_t proved_for;        /* ... the one with this secret */
    bool is_admitted;           /* accepted: its sender has proven a password (admission.c) */
    bool may_be_copy;           /* Its last PING, PONG or MEET got the verdict COPY_UNKNOWN. */
    bool takes_short;           /* opened: the node has said on this link that it accepts the short header */
    bool has_skipped;           /* opened: messages were dropped since the last one that it has carried */
    uint64_t message_bytes;     /* opened: the size of the messages that it was given */
    uint64_t step;              /* in which it was created */
    uint64_t pong_steps[PROBES]; /* in which its latest PINGs were answered */
    uint8_t pongs_owed;         /* answers that a failed save has kept from leaving */
    uint64_t messages;          /* of PUBLISH that it has carried */
    uint64_t noticed;           /* cluster.messages.version at its last notice */
    msec_t published_at;        /* opened: when it last carried a message with the full header */
    char sender[CLUSTER_NAME];  /* in the last full header that it has received; short headers have none */
    msec_t created, created_wall;
    msec_t heard_at; /* when it last received a PING, PONG or MEET */
    msec_t refused_at; /* accepted: since when its frames are ignored (refusals.c), or 0 */
    char local_ip[CLUSTER_IP], peer_ip[CLUSTER_IP];
};

/* ---- the parts of the machine ---- */

/* A slot that is on its way: kept sorted by slot. */
struct move {
    uint16_t slot;
    struct cluster_node *node;
};
struct moves {
    struct move *v;
    size_t n, cap;
};

/*      idle ----> waiting ----> asking ----> idle (won: master; lost: again later)
 *        ^___________|_____________|
 *
 * In strong mode, a won election continues with `promoting` (strong.c). With an ownership map, `standing` takes the
 * place of `asking`, and ownership/rounds.c requests the votes. */
enum election_state { ELECTION_IDLE, ELECTION_WAITING, ELECTION_ASKING, ELECTION_PROMOTING, ELECTION_STANDING };

struct election {
    enum election_state state;
    msec_t start_at;   /* waiting: when to ask */
    msec_t ready_at;   /* waiting: the same, if no other replica went first */
    msec_t deadline;   /* asking, promoting: until when */
    msec_t again_at;   /* asking: when to ask again those who did not answer; idle: not before */
    msec_t wanted_at;  /* since when the master has needed a successor, or 0 */
    uint64_t epoch;    /* promoting: 0 if there was no vote */
    uint64_t step;     /* promoting: the step in which that began */
    unsigned votes, rank;
    unsigned failed_promotions; /* each doubles the delay before the next election, up to a limit */
    bool was_deposed;  /* strong mode: this node has needed a successor, and has had no lease since */
    bool forced;       /* votes are asked for although the master is not FAIL */
    const char *why_not; /* last reason that was traced */
    struct cluster_node **voters; /* who voted for us, `votes` of them */
    size_t cap_voters;
    unsigned needed; /* the largest quorum since it asked, because a failover or a migration can hide a voter */
    uint64_t rival_epoch; /* of the latest request from another shard */
    msec_t rival_at;
    unsigned rivals;      /* waiting: other shards that need an election */
    msec_t advanced_at;   /* waiting: when that number last fell */
    struct last_request {
        uint64_t epoch;
        msec_t at;
        char master[CLUSTER_NAME]; /* of the candidate, which may be this node */
    } last_request;
};

/* The replica's side of CLUSTER FAILOVER (failover_replica.c). Every state returns to `idle` at its deadline.
 *
 *      idle ----> nominated ----> asking ----> catching up ----> caught up
 *        |                         ^  ^_____________|________________|      the master is no longer paused
 *        |_________________________|
 *        |----> forced
 *        '----> takeover
 *
 * An election runs in `caught up` and in `forced`. A takeover needs none, and lasts only in strong mode. */
enum manual_replica_state {
    MANUAL_IDLE,
    MANUAL_NOMINATED,
    MANUAL_ASKING,
    MANUAL_CATCHING_UP,
    MANUAL_CAUGHT_UP,
    MANUAL_FORCED,
    MANUAL_TAKEOVER,
};

struct manual_replica {
    enum manual_replica_state state;
    msec_t deadline;
    msec_t ask_at;     /* asking: when to send the next request */
    struct manual_goal {
        int64_t offset;
        uint64_t lineage; /* the history in which the offset counts, or 0 for any */
        msec_t set_at;
    } goal;            /* nominated, catching up, caught up: the position that the master has reported */
};

/* The master's side (failover_master.c): serving <----> yielding. */
enum manual_master_state { MANUAL_SERVING, MANUAL_YIELDING };

struct manual_master {
    enum manual_master_state state;
    msec_t deadline;           /* yielding */
    struct cluster_node *heir; /* the replica that takes over, or NULL while serving */
    bool heir_waits;           /* The answer to its last request did not let it proceed. */
    int64_t heir_offset;       /* as the heir last announced it while it was a replica */
};

struct manual {
    struct manual_replica as_replica;
    struct manual_master as_master;
    msec_t paused_until; /* Writes are paused until then. A vote for one of this master's replicas also sets it. */
};

/* How sure a master is that the majority still knows it as such (state.c). */
struct lease {
    bool due; /* while earning: only a term of the ownership map, or the outcome of a round, is missing */
    msec_t ready_since; /* when it was first due and had its term, or 0; see round_delays_lease */
    bool earning;       /* after a start, a hole in time, or a minority: nothing is executed */
    bool quiet;         /* ... as a pause of clients, not as CLUSTERDOWN */
    msec_t since;
    uint64_t epoch;     /* current epoch when it was held last */
    uint64_t contested; /* the highest epoch of a claim from outside the map that has ended it */
    msec_t asked_at;
    bool suspect;       /* the majority has been silent for a little: writes wait */
    msec_t suspect_since;
    unsigned overdue;   /* masters that leave a PING without an answer; as of the last cron */
    unsigned answers, answers_before; /* of masters, in this window and in the one before */
    msec_t window_end;
    bool minority;      /* ... for most of the node timeout: cluster_state is fail */
    bool starting;      /* earning after a start: the replicas must be heard, too */
    msec_t majority_at; /* after a start: when a majority had first answered; 0 = not yet */
    msec_t richer_at;   /* first heard of a replica that has more than we; 0 = none */
    bool below_floor;   /* it started without an import; this stays set when it lowers the floor */
};

/* The jobs of atomic slot migration (migration_job.h), and their slots as bitmaps. */
struct job_list {
    struct job **v;
    size_t n, cap;
};
struct cluster_jobs {
    struct job_list all, running; /* both oldest first */
    size_t n_running;             /* without those that have ended in this step */
    uint64_t last_id, last_ticket;
    uint8_t busy[WIRE_SLOTS];     /* all slots that have a running job */
    uint8_t held[WIRE_SLOTS], hidden[WIRE_SLOTS];
    uint8_t withheld[WIRE_SLOTS]; /* granted, and so left out of our frames */
    bool holds_changed;
};

/* Slots that have left this shard (departures.c). */
struct departures {
    uint8_t stale[WIRE_SLOTS]; /* a master deletes its keys in those of these slots that another shard owns */
    msec_t at;                 /* when the last of them was added; 0 if there are none */
    char heir[CLUSTER_NAME + 1]; /* the master that last got slots of this one */
    bool heir_has_keys;          /* It got the last of them from an atomic migration. */
    msec_t follow_at;
    uint8_t kept[WIRE_SLOTS]; /* these are open only because they left without their keys */
    size_t open;              /* importing.n at the end of the last step */
    msec_t closing_until;     /* after SETSLOT STABLE for one of them, their keys stay until then; or 0 */
    bool needs_copy;          /* `stale` has kept keys that may be the only copy */
};

struct forgotten {
    char name[CLUSTER_NAME + 1];
    msec_t until;
};

struct cluster {
    struct cluster_config config; /* its texts point into the arrays below */
    char announce_ip[CLUSTER_IP], hostname[CLUSTER_HOST], human[CLUSTER_HOST], zone[CLUSTER_HOST];
    struct prng rng, secrets;
    msec_t now, wall;
    msec_t heard_at; /* of anybody, in whatever way */
    msec_t awake_since; /* the end of the last hole in our own time */
    struct {            /* message_counts.c */
        uint64_t gaps;
        uint64_t version;  /* numbers the changes of positions */
        uint64_t reported; /* the latest change of another node's position */
        unsigned stalled;  /* nodes */
        bool has_news;
        msec_t notice_at; /* the earliest time for the next notices */
    } messages;
    msec_t stalled_without_lease; /* the same for a long hole while no lease applied; 0 once one does */
    msec_t next_cron;
    uint64_t crons, steps;
    uint64_t save_step; /* in which the SAVE was of whose end we have not heard, the first if there are several; or 0 */
    struct cluster_repl repl;
    struct cluster_actions *out; /* of the step under way */
    bool loaded, first_step_done;

    struct cluster_node **nodes;
    size_t n_nodes, cap_nodes;
    struct map by_name;
    struct cluster_node *me;
    struct list suspects;      /* PFAIL nodes */
    size_t n_hearsay, n_strangers;
    struct forgotten *forgotten;
    size_t n_forgotten, cap_forgotten;
    bool was_forgotten; /* Some node has had `has_forgotten_us` since this process started. */

    struct cluster_link **links;
    size_t n_links, cap_links;
    struct map by_link;
    uint32_t next_link;
    struct {
        struct cluster_refused nodes[REFUSALS_MAX];
        size_t n;
        bool has_links; /* A refused link is still open. */
    } refusals;
    struct {                   /* copies.c */
        msec_t majority_since; /* This node has reached a majority of its map's voters since then; or 0. */
        msec_t checked_at;
    } copies;
    struct cluster_admission admission;

    uint16_t owner[CLUSTER_SLOTS]; /* index of a node, or NOBODY */
    uint64_t slots_version;        /* moves with each change of owner[], or of an epoch that decides claims */
    uint8_t unclaimed[WIRE_SLOTS]; /* their owners do not say that they are theirs: who says so gets them */
    struct moves migrating, importing;
    struct moves unreleased;       /* without a map: imported slots whose source has not stopped claiming them yet */
    uint8_t whole[WIRE_SLOTS];     /* migrating slots that were opened while both shards were in strong mode */
    uint8_t imported[WIRE_SLOTS];  /* this shard's master has ended the import of these slots, or is about to */
    struct cluster_jobs migrations;
    struct departures departures;
    msec_t split_since;            /* another master of this shard has had slots since then; 0: none has */
    uint8_t served[WIRE_SLOTS];
    uint8_t header_slots[WIRE_SLOTS]; /* of me, or of my master */
    uint64_t header_version;
    struct cluster_node *header_of;
    unsigned slots_assigned;

    uint64_t current_epoch, last_vote_epoch;
    char last_vote_for[CLUSTER_NAME]; /* since our start */
    unsigned size;                 /* masters with slots */
    unsigned voters;               /* those, and the seats */
    uint64_t size_version;
    bool ok;
    bool confirmed;                /* like `ok`, but without cluster-require-full-coverage */
    unsigned slots_ok, slots_pfail, slots_fail; /* as of the last look */

    struct ownership ownership;
    struct election election;
    struct manual manual;
    uint64_t pause_ended_step; /* the last step in which a new term ended the pause for which this replica waited */
    bool has_handed_over; /* see cluster_has_handed_over */
    struct lease lease;
    struct fitness fitness;
    enum cluster_persistence master_persistence; /* as last heard; saved in nodes.conf */
    msec_t unlinked_at;            /* replica: when the replication link last went down; 0 = it was never up */
    bool unlinked_caught_up;       /* replica: it was caught up at that time */
    bool has_caught_up;            /* it has been a replica that was caught up, since the process started */
    msec_t lag_unknown_since;      /* replica: since when it has been catching up without knowing its lag, or 0 */
    uint8_t asker_gap;             /* the flags of missed_writes_flags for the PING that is being answered */
    msec_t synced_at;              /* replica: when its data was last current, if repl.heard does not show that */
    bool master_changed_shard;     /* replica: its master has moved to another shard */
    uint64_t left_incarnation;     /* strong mode: the one in its previous shard, which never returns; 0 = none */
    bool foreign_data;             /* replica: until the first sync our data are not of our master's shard */
    uint16_t followed_port;        /* of our master: what replication was told last */
    enum cluster_pause pause;
    msec_t pause_until;

    bool todo_save, todo_durable, todo_state, todo_slots, todo_served;
    bool todo_now, todo_soon;      /* see save_now and save_soon */
    msec_t sync_at;                /* see save_now_sync_later; 0 if no sync is due */
    size_t saved_size;             /* of the last text of nodes.conf */
    bool save_failed;
    bool validity_was_raised;      /* by CONFIG SET, which overrules the records of outdated.c */
    struct {
        msec_t last_ms, own_ms, own_until, heard_ms, heard_until;
    } save_times;
    msec_t save_at;                /* a save that may wait waits until then */
    uint64_t frames;               /* number of the last frame with gossip */
    struct {
        uint64_t rounds, version;         /* measurements; significant changes */
        struct cluster_figures announced; /* as of the last significant change */
        bool has_offset;
    } load;

    struct {
        struct witness own;
        msec_t report_at;
    } witnesses;
    struct cluster_strong_shard strong_shard; /* as saved in nodes.conf */
    struct {
        unsigned record, declined;
        bool has_joined; /* The record is that of this node's cluster. */
    } defaults;
    struct {
        msec_t died_at;       /* the end of the bus link, if the replication link ended with it; otherwise 0 */
        msec_t loading_since; /* 0 unless it is loading */
        msec_t loading_at;    /* when it last said so, or 0 */
    } master_restart;         /* of this replica's master (data.c) */
    msec_t visit_at;               /* non-member whose master has failed: when it next changes whom it contacts */
    bool visiting;                 /* it is contacting a sibling instead of that master */

    uint64_t sent[WIRE_TYPES], received[WIRE_TYPES], limit_exceeded;
    int debug_drop;
    bool debug_close;              /* the link of a dropped packet is closed */
    struct buf text;               /* nodes.conf being written; errors of cluster_load */
};

/* ---- data.c ---- */

enum data_heard { DATA_HEARD_SOME, DATA_HEARD_ALL, DATA_HEARD_MORE }; /* MORE: a replica has more than we */
uint64_t data_lineage(const struct cluster *);
bool data_is_loading(const struct cluster_node *); /* a node that cannot name its data yet */
void data_note_link(struct cluster *, bool was_up); /* at the start of each step */
uint64_t data_history(uint64_t lineage); /* in a frame, without its flag */
bool data_has_synced(const struct cluster_node *); /* a replica that has followed its master since it started */
int data_order(const struct cluster *, const struct cluster_node *sibling); /* positive if its data is better */
enum data_heard data_heard(const struct cluster *); /* of the replicas that can answer */
bool data_is_safe(struct cluster *);                /* after a start: nobody is to take our place because of it */

/* ---- histories.c ---- */

void histories_extend(struct cluster *, struct frame *, const struct cluster_node *to);
void histories_take(struct cluster_node *, const struct frame *); /* before its offset and lineage are taken */
enum lineage_verdict histories_judge(const struct cluster *, const struct cluster_node *replica);
int histories_order(const struct cluster *, const struct cluster_node *sibling); /* like data_order, or 0 if unknown */

/* ---- eligibility.c ---- */

const char *eligibility_refusal(const struct cluster *); /* why this replica's data must not be elected, or NULL */
bool eligibility_needs_verdict(const struct cluster *);  /* A takeover depends on missed_writes_verdict. */
bool eligibility_awaits_sibling(const struct cluster *); /* one that is loading may have newer files */

/* ---- missed_writes.c ---- */

void missed_writes_cron(struct cluster *);
void missed_writes_watch(struct cluster *, struct cluster_node *replica); /* in each cron */
void missed_writes_take(struct cluster *, const struct cluster_link *, struct cluster_node *sender,
                        const struct frame *); /* from a trusted link */
uint8_t missed_writes_flags(const struct cluster *, const struct cluster_node *asker, const struct frame *ping);
msec_t missed_writes_limit(const struct cluster *); /* A replica that lacks at most this much may take over. */
msec_t missed_writes_ms(const struct cluster *, const struct cluster_node *master, msec_t from, msec_t until);
/* By what this node has seen, and assuming that the offset counts in the master's history. `master` may be NULL. */
enum write_gap missed_writes_by_offset(const struct cluster *, const struct cluster_node *master, int64_t offset);
enum write_gap missed_writes_verdict(const struct cluster *); /* about this replica, by it and the voters together */

/* ---- outdated.c ---- */

void outdated_cron(struct cluster *);
bool outdated_is_recorded(const struct cluster *, const struct cluster_node *replica);
bool outdated_has_seats(const struct cluster *);
msec_t outdated_max_age(const struct cluster *); /* the limit of cluster-replica-validity-factor */
msec_t outdated_limit(const struct cluster *);   /* how much a replica can miss before it is recorded */
void outdated_write(const struct cluster *, struct buf *);
void outdated_read(struct cluster *, struct bytes name, struct bytes value);

/* ---- small things (step.c) ---- */

struct cluster_action *act(struct cluster *, enum cluster_action_kind);
void trace(struct cluster *, enum cluster_trace, const char *format, ...) __attribute__((format(printf, 3, 4)));
void cluster_note(struct cluster *, enum cluster_about, const char *format, ...) __attribute__((format(printf, 3, 4)));
void cluster_note_node(struct cluster *, const struct cluster_node *, const char *what); /* "10.0.0.3:6379 failed" */
void save_later(struct cluster *);   /* soon: nothing relies on it */
void save_durable(struct cluster *); /* before any message of this step leaves */
void save_now(struct cluster *);     /* in this step, but a machine that loses power may lose it */
void save_now_sync_later(struct cluster *); /* like save_now; a durable save follows unless another comes first */
void save_soon(struct cluster *);    /* durable, but after this step's messages, whose receivers save meanwhile */
void random_name(struct cluster *, char name[CLUSTER_NAME + 1]);
static inline msec_t max_ms(msec_t a, msec_t b)
{
    return a > b ? a : b;
}
static inline msec_t min_ms(msec_t a, msec_t b)
{
    return a < b ? a : b;
}

/* ---- save_times.c ---- */

void save_times_note(struct cluster *, msec_t took_ms);  /* of a durable save on this node */
void save_times_heard(struct cluster *, msec_t took_ms); /* another node's save_times_own */
msec_t save_times_own(const struct cluster *);

/* ---- node_table.c ---- */

struct cluster_node *node_find(const struct cluster *, const char *name); /* 40 bytes */
void nodes_prefetch(const struct cluster *, struct bytes gossip); /* loads the records that it names into the cache */
struct cluster_node *node_add(struct cluster *, const char *name, unsigned flags); /* NULL name: a random one */
void node_remove(struct cluster *, struct cluster_node *);
void node_free_record(struct cluster_node *); /* only its memory */
void node_rename(struct cluster *, struct cluster_node *, const char *name);
const char *node_hostname(const struct cluster *, const struct cluster_node *);  /* or "" */
const char *node_human(const struct cluster *, const struct cluster_node *); /* its name for people, or "" */
const char *node_zone(const struct cluster *, const struct cluster_node *);  /* or "" */
void node_set_text(char **field, struct bytes value); /* hostname, human: "" = none */
bool node_set_text_if_new(char **field, struct bytes value); /* true when it changed */
void node_set_master(struct cluster *, struct cluster_node *, struct cluster_node *master); /* NULL: it is a master */
void node_set_shard(struct cluster *, struct cluster_node *, const char *shard);
bool node_report_add(struct cluster_node *, struct cluster_node *by, msec_t now); /* true when it is new */
bool node_report_remove(struct cluster_node *, const struct cluster_node *by);
unsigned node_reports(const struct cluster *, const struct cluster_node *); /* that are young enough */
static inline bool node_is(const struct cluster_node *n, unsigned flags)
{
    return n->flags & flags;
}
/* This is the only test of whether another node runs Ouro. It is false until that node has spoken, and it is no proof
 * of who is speaking (see trust.c for that). */
static inline bool node_is_ouro(const struct cluster_node *n)
{
    return n->protocol != PROTOCOL_NONE;
}
static inline bool node_votes(const struct cluster_node *n)
{
    return n->seat || (n->n_slots && node_is(n, CLUSTER_NODE_MASTER));
}
/* As in Redis, the failure reports of a master count even if it has no slots. */
static inline bool node_may_report(const struct cluster_node *n)
{
    return n->seat || node_is(n, CLUSTER_NODE_MASTER);
}
static inline void node_prefetch(const struct cluster_node *n)
{
    __builtin_prefetch(&n->flags);
    __builtin_prefetch(&n->answered_at);
    __builtin_prefetch(n->name);
    __builtin_prefetch(n->ip);
    __builtin_prefetch(&n->n_reports);
}
static inline bool same_shard(const struct cluster_node *a, const struct cluster_node *b)
{
    return memcmp(a->shard, b->shard, CLUSTER_NAME) == 0;
}
/* Returns the node's former master while its takeover is not committed, and otherwise NULL. */
const struct cluster_node *node_replaced_by(const struct cluster *, const struct cluster_node *);
/* It claims slots and has a live replica. That replica could never be elected if the voters forgot this master. */
bool node_is_needed_by_replica(const struct cluster *, const struct cluster_node *);
void nodes_blacklist(struct cluster *, const char *name, msec_t ms);
bool nodes_blacklisted(struct cluster *, const char *name);

/* ---- address.c ---- */

struct node_address address_in_frame(const struct cluster *, const struct frame *, const char *default_ip);
struct node_address address_in_gossip(const struct cluster *, const struct gossip_entry *);
bool address_is_new(const struct cluster_node *, struct node_address); /* it is complete, and not that of the node */
void address_init(struct cluster_node *, struct node_address);         /* only for a new record */
void address_proved(struct cluster *, struct cluster_link *, const struct frame *); /* a frame on our own link */
void address_claimed(struct cluster *, struct cluster_node *, const struct cluster_link *, const struct frame *);
void address_met(struct cluster *, struct cluster_node *, struct node_address); /* a handshake has found it there */
void address_reported(struct cluster *, struct cluster_node *, struct node_address);
void address_lost(struct cluster *, struct cluster_node *, const char *other_id); /* closes the link to it */
/* This node's own PING has arrived on the link. */
void address_reached_myself(struct cluster *, const struct cluster_link *, const struct frame *);
void address_learn_own(struct cluster *, const struct cluster_link *, const struct frame *, bool is_trusted);
void address_tell_replaced(struct cluster *, struct cluster_node *); /* if it cannot be connected to */
void address_cron(struct cluster *, struct cluster_node *);
void address_scout_up(struct cluster *, struct cluster_link *);
void address_scout_heard(struct cluster *, struct cluster_link *, const struct frame *);
static inline bool link_checks_port(const struct cluster_link *l)
{
    return l->to && l->node->fitness.port.link == l;
}
static inline bool link_is_scout(const struct cluster_link *l)
{
    return l->to && l->node->to != l;
}
/* The host that clients and other servers may connect to, or "". cluster_client_port gives the port. */
static inline const char *address_host(const struct cluster_node *n)
{
    return node_is(n, CLUSTER_NODE_NOADDR) ? "" : n->ip;
}
/* The IP address at which the node has answered, or else its host name. */
static inline const char *address_ip(const struct cluster_node *n)
{
    return n->resolved_ip[0] ? n->resolved_ip : n->ip;
}

/* ---- links.c ---- */

struct cluster_link *link_find(const struct cluster *, cluster_link_id);
void link_up(struct cluster *, const struct cluster_event *);
void link_down(struct cluster *, const struct cluster_event *);
void link_close(struct cluster *, struct cluster_link *); /* with an action */
void link_free(struct cluster *, struct cluster_link *);  /* without */
void link_bind(struct cluster *, struct cluster_link *, struct cluster_node *);
struct cluster_link *link_open(struct cluster *, struct cluster_node *, const char *host, uint16_t port);
void node_connect(struct cluster *, struct cluster_node *);
/* `bytes` must live in the arena of the actions. */
void link_send(struct cluster *, struct cluster_link *, struct bytes, enum wire_type);
void node_send(struct cluster *, struct cluster_node *, struct bytes, enum wire_type);

/* ---- gossip.c: making frames, and reading what they tell of others ---- */

struct frame frame_begin(struct cluster *, enum wire_type);
struct bytes frame_end(struct cluster *, const struct frame *);
/* Only for nodes that understand them. The load metrics and `witness` (NULL: none) are for Ouro nodes alone. */
void add_extensions(struct cluster *, struct frame *, const struct cluster_figures *, const struct wire_ext *witness);
void frame_add_extension(struct cluster *, struct frame *, const struct wire_ext *);
void send_ping(struct cluster *, struct cluster_node *, enum wire_type); /* PING or MEET, over our own link */
void send_pong(struct cluster *, struct cluster_link *);
void send_pong_to_forgotten(struct cluster *, struct cluster_link *); /* tells the asker that it is on the blacklist */
void send_report(struct cluster *, struct cluster_node *); /* a PING that tells of suspects only */
void probe(struct cluster *, struct cluster_node *);       /* PING it now, so that what it claims is proved */
void broadcast_pong(struct cluster *, struct cluster_node *siblings_of); /* NULL: to all */
void broadcast(struct cluster *, struct bytes, enum wire_type);
void gossip_take(struct cluster *, struct cluster_node *sender, const struct frame *, const struct cluster_link *);
bool ping_due(const struct cluster *, const struct cluster_node *);
void ping_later(struct cluster *, struct cluster_node *, msec_t heard_at); /* a sign of life of that time */
void ping_by_chance(struct cluster *);  /* about once a second */
void pings_unsent(struct cluster *);    /* those of the last step with a SAVE did not leave */
void pongs_unsent(struct cluster *);    /* likewise */
void pongs_repay(struct cluster *);     /* sends them, once a save has succeeded */
void ping_in_silence(struct cluster *); /* ten times a second */
msec_t patience(const struct cluster *, const struct cluster_node *); /* an answer later than that is late */
bool shares_late_answers(const struct cluster *, const struct cluster_node *); /* of that node, with all masters */
void late_answer(struct cluster *, struct cluster_node *);

/* ---- messages.c ---- */

void messages_publish(struct cluster *, const struct cluster_event *);
void messages_receive(struct cluster *, const struct cluster_link *, struct cluster_node *sender, const struct frame *);
void messages_deliver(struct cluster *, const struct frame *);
bool link_has_bulk(const struct cluster_link *); /* Its messages may be overtaken by other frames. */

/* ---- message_counts.c ---- */

void message_counts_extend(struct cluster *, struct frame *,
                           const struct cluster_node *to);            /* a PING on the link `to` */
void message_counts_offer(struct cluster *, struct cluster_node *to); /* before a message is sent or dropped */
void message_counts_published(struct cluster *);                      /* after it was offered to all nodes */
void message_counts_unsent(struct cluster *);                         /* Frames were dropped after a failed save. */
void message_counts_receive(struct cluster *, const struct cluster_link *, struct cluster_node *sender);
void message_counts_progress(struct cluster *, cluster_link_id);
void message_counts_take_ping(struct cluster *, const struct cluster_link *, struct cluster_node *sender,
                              const struct frame *);
bool message_counts_take_notice(struct cluster *, const struct cluster_link *, struct bytes); /* false: it is none */
void message_counts_step(struct cluster *);
msec_t message_counts_deadline(const struct cluster *);
void message_counts_cron(struct cluster *, struct cluster_node *);
void message_counts_forget(struct cluster *, struct cluster_node *);

/* ---- load_gossip.c ---- */

void load_gossip_measured(struct cluster *, const struct cluster_figures *); /* this node's */
/* Returns the metrics that a frame to this node carries, or NULL. */
const struct cluster_figures *load_gossip_for(struct cluster *, struct cluster_node *to);
void load_gossip_take(struct cluster *, struct cluster_node *sender, const struct frame *);

/* ---- data.c: a master that restarts, as its replica sees it ---- */
bool data_was_in_sync(const struct cluster *); /* when the master's process ended */
void data_watch_master(struct cluster *);      /* in every step */
bool data_replaces_loading_master(const struct cluster *);

/* ---- strong.c, witnesses.c ---- */

void strong_step(struct cluster *, const struct cluster_repl *before); /* before the event is handled */
void note_foreign_data(struct cluster *); /* this replica has moved to another shard, and a restart must know that */
void strong_update_flags(struct cluster *);
bool strong_bars_election(const struct cluster *);
bool strong_lacks_witnesses(const struct cluster *); /* that is the reason, since this replica is a full member */
void strong_probe_shard(struct cluster *);
void strong_cron(struct cluster *);

/* Returns the extension that a PING or PONG to this node carries, stored in `space`, or NULL. */
const struct wire_ext *witnesses_extension_for(const struct cluster *, const struct cluster_node *to,
                                               struct wire_ext *space);
void witnesses_announce(struct cluster *, struct cluster_node *to); /* sends that extension now */
void witnesses_ask(struct cluster *, const struct witness_line *question);
void witnesses_take(struct cluster *, const struct cluster_link *, struct cluster_node *sender, const struct frame *);
void witnesses_forget(struct cluster *, struct cluster_node *); /* before the node is removed */
void witnesses_reconsider(struct cluster *);                    /* selects them again at the end of this step */
bool witnesses_are_missing(const struct cluster *); /* too few are reachable to let this member replace its master */
void witnesses_step(struct cluster *);

/* ---- recv.c ---- */

void recv_packet(struct cluster *, struct cluster_link *, struct bytes);
void recv_vote_request(struct cluster *, struct cluster_node *, const struct frame *);
void recv_vote(struct cluster *, struct cluster_node *, const struct frame *);
void recv_ping(struct cluster *, struct cluster_link *, struct cluster_node *sender, const struct frame *);

/* ---- admission.c ---- */

enum admission { ADMISSION_GRANTED, ADMISSION_REFUSED, ADMISSION_CHALLENGED /* The MEET must not be answered yet. */ };
enum admission admission_judge(struct cluster *, struct cluster_link *, const struct frame *meet);
bool admission_take(struct cluster *, struct cluster_link *, const struct frame *); /* false: it is an ordinary frame */
void admission_set_passwords(struct cluster_node *, const struct secret_set *);     /* accepts NULL */

/* ---- copies.c ---- */

enum copy_verdict {
    COPY_NO,
    COPY_UNKNOWN, /* The node must keep its address until a frame names the version of its map. */
    COPY_TAKEN_OVER,
};
/* Judges a PING, PONG or MEET of a known node. */
enum copy_verdict copies_judge(const struct cluster *, const struct cluster_node *, const struct cluster_link *,
                               const struct frame *);
void copies_cron(struct cluster *);

/* ---- refusals.c ---- */

void refusals_note(struct cluster *, const struct cluster_link *, const struct frame *, enum cluster_refusal);
/* Ignores or closes the link, which may therefore be gone. */
void refusals_apply(struct cluster *, struct cluster_link *, const struct frame *, enum cluster_refusal);
void refusals_end(struct cluster *, const char *name, enum cluster_refusal); /* The reason no longer applies. */
void refusals_cron(struct cluster *);

/* ---- trust.c ---- */

void trust_stamp(struct cluster *, struct cluster_node *to, struct frame *);
void trust_note(struct cluster *, struct cluster_link *, struct cluster_node *, const struct frame *);
/* May what comes on this link in the name of the node count as its word? What it says of itself counts on our own link
 * only, whatever this says. */
bool trusted(const struct cluster_link *, const struct cluster_node *);

/* ---- slots.c ---- */

void slot_assign(struct cluster *, unsigned slot, struct cluster_node *); /* NULL: to nobody */
static inline struct cluster_node *slot_owner(const struct cluster *c, unsigned slot)
{
    return c->owner[slot] == NOBODY ? NULL : c->nodes[c->owner[slot]];
}
uint64_t slots_word(const struct cluster *, const struct cluster_node *, unsigned w); /* its slots, like bits_word */
void slots_drop_all(struct cluster *, struct cluster_node *);
bool slots_any_of(const struct cluster *, const struct cluster_node *, const uint8_t *slots);
const uint8_t *slots_bitmap(const struct cluster *, const struct cluster_node *, uint8_t *space);
struct cluster_node *move_get(const struct moves *, unsigned slot);
void move_set(struct moves *, unsigned slot, struct cluster_node *); /* NULL: not any more */

/* ---- claims.c: ownership by config epochs, while there is no ownership map ---- */

/* Takes the claim in a master's own answer. `bonus` is added to its epoch. */
void claims_heard(struct cluster *, struct cluster_node *, const struct frame *, unsigned bonus);
void claims_update(struct cluster *, const struct frame *, bool is_trusted); /* handles an UPDATE */
void claims_tell_owner(struct cluster *, struct cluster_node *to, const struct cluster_node *owner); /* sends one */
/* Sends an UPDATE about this node to a candidate whose frame has an outdated claim to its slots. */
void claims_correct_candidate(struct cluster *, struct cluster_node *candidate, const struct frame *);
bool claim_is_known(const struct cluster *, const struct cluster_node *, const struct frame *); /* it changes nothing */
void claims_transfer(struct cluster *, unsigned slot, struct cluster_node *to); /* slot_assign and its consequences */
struct cluster_node *claims_shard_owner(const struct cluster *, const struct cluster_node *); /* not itself */
void claims_cron(struct cluster *);

/* ---- defaults.c ---- */

void defaults_command(struct cluster *, const struct cluster_command *);
void defaults_take(struct cluster *, const struct frame *); /* from a verified link */
void defaults_note_new_node(struct cluster *);
void defaults_reset(struct cluster *);
void defaults_write(const struct cluster *, struct buf *);                   /* a variable of nodes.conf */
bool defaults_read(struct cluster *, struct bytes name, struct bytes value); /* false: the value is malformed */

/* ---- departures.c ---- */

/* A slot of this shard now belongs to `owner`. With `keeps`, a master opens it instead of deleting its keys. */
void departure_note(struct cluster *, unsigned slot, struct cluster_node *owner, bool keeps);
void departure_keep(struct cluster *, unsigned slot, struct cluster_node *owner); /* opens it, also on the replicas */
void departure_suspect(struct cluster *, unsigned slot); /* this node may have outdated keys of the slot */
bool departure_bars_import(const struct cluster *, const struct cluster_command *);
void departure_before_setslot(struct cluster *, const struct cluster_command *); /* on a master */
void departure_opened_by_master(struct cluster *, unsigned slot);
void departure_reopen(struct cluster *, unsigned slot);  /* a tool is about to move its keys, so they stay */
void departures_step(struct cluster *);
void departures_write(const struct cluster *, struct buf *);                   /* a variable of nodes.conf */
bool departures_read(struct cluster *, struct bytes name, struct bytes value); /* false: the value is malformed */

/* ---- failure.c ---- */

void failure_suspect(struct cluster *, struct cluster_node *, const char *why); /* sets PFAIL, tells */
void failure_heard(struct cluster *, struct cluster_node *);                    /* it answers: PFAIL or FAIL may go */
void failure_report(struct cluster *, struct cluster_node *, struct cluster_node *by, bool failing);
void failure_doubted(struct cluster *, const struct cluster_node *, struct cluster_node *by); /* to `by` it is PFAIL */
void failure_tell_itself(struct cluster *, struct cluster_link *, const struct cluster_node *);
void failure_told(struct cluster *, struct cluster_node *, struct cluster_node *by, bool trusted); /* a FAIL message */
void failure_weigh(struct cluster *, struct cluster_node *);                    /* are there enough reports? */
bool failure_over(const struct cluster *, const struct cluster_node *);         /* FAIL still, but it is back */
bool failure_has_successor(const struct cluster_node *);
void failure_set(struct cluster *, struct cluster_node *, bool tell);
msec_t failure_timeout_ms(const struct cluster *, const struct cluster_node *); /* the silence that causes PFAIL */
void failure_cron(struct cluster *, struct cluster_node *);
/* It owes an answer and was silent since. While we slept nobody could be heard. */
static inline msec_t silent_since(const struct cluster *c, const struct cluster_node *n)
{
    return max_ms(max_ms(n->ping_sent, n->data_received), c->awake_since);
}
void failure_clear(struct cluster *, struct cluster_node *, unsigned flag);
unsigned quorum(const struct cluster *);

/* ---- state.c ---- */

unsigned state_count(struct cluster *);
void state_update(struct cluster *);  /* cluster_state, and which slots are served */
void lease_step(struct cluster *, msec_t before);  /* first thing of a step: is there a hole in time? */
void lease_cron(struct cluster *);
void lease_heard(struct cluster *);   /* an answer came while earning */
void pause_update(struct cluster *);
void lease_contested(struct cluster *, uint64_t epoch, const uint8_t *slots); /* by a claim from outside the map */
void lease_refused(struct cluster *); /* a peer whose link was reset has refused a connection */
void lease_note_successor(struct cluster *); /* before this master takes a map that replaces it */
bool lease_applies(const struct cluster *);
bool has_lease(const struct cluster *); /* false while this master may have been replaced without knowing it */

/* ---- election.c, election_order.c, failover*.c, epoch.c, replica_migration.c ---- */

void election_step(struct cluster *);
void election_log_start(struct cluster *, uint64_t epoch);
/* Why this replica cannot be elected, or NULL. Waiting for its turn is no such reason. */
const char *election_bar(struct cluster *);
void election_stop(struct cluster *);
msec_t election_deadline(const struct cluster *);
msec_t election_timeout(const struct cluster *); /* how long an attempt lasts */
void election_order_note(struct cluster *, const struct cluster_node *candidate, uint64_t epoch); /* it has asked */
msec_t election_order_turn(struct cluster *); /* when this shard may request votes */
void election_masters_reset(struct cluster *); /* a node goes: forget it as voter */
void election_won(struct cluster *, uint64_t epoch); /* 0: TAKEOVER, without a vote */
void take_over(struct cluster *);              /* we are the master now */
void become_replica_of(struct cluster *, struct cluster_node *master, bool ordered);
struct cluster_action *follow_node(struct cluster *, const struct cluster_node *); /* the roles do not change */
struct cluster_action *follow_master(struct cluster *, bool ordered); /* tells replication whom to follow */
void follow_successor(struct cluster *, struct cluster_node *); /* become_replica_of, with a log message */
void follow_chain(struct cluster *);
void follow_cron(struct cluster *);
void become_master(struct cluster *);
void vote_proved(struct cluster *, struct cluster_node *, const struct frame *);
void votes_retry(struct cluster *, struct cluster_node *master);

/* The replica's side. `first` is MANUAL_ASKING, MANUAL_FORCED or MANUAL_TAKEOVER. */
void manual_begin(struct cluster *, enum manual_replica_state first);
void manual_nominated(struct cluster *, int64_t offset);
void manual_master_paused(struct cluster *, int64_t offset, uint64_t lineage);
void manual_master_unpaused(struct cluster *, const struct cluster_link *);
bool manual_wants_election(const struct cluster *); /* caught up or forced */
bool manual_is_forced(const struct cluster *);
bool manual_relies_on_pause(const struct cluster *); /* catching up or caught up */
void manual_replica_step(struct cluster *);
msec_t manual_replica_deadline(const struct cluster *);
/* The master's side. */
void manual_nominate(struct cluster *, const struct cluster_node *replica);
void manual_yield(struct cluster *, struct cluster_link *, struct cluster_node *heir);
bool manual_heir_may_proceed(const struct cluster *); /* whether this master's frames have WIRE_PAUSED */
void manual_master_step(struct cluster *);
bool manual_hands_all_to(const struct cluster *, const struct cluster_node *successor); /* It has every write. */
msec_t manual_master_deadline(const struct cluster *);
/* Both sides. */
bool manual_is_running(const struct cluster *);
void manual_cancel(struct cluster *); /* also ends the pause, and the election if a failover was running */
msec_t manual_extension_ms(const struct cluster *); /* of both sides' deadlines */
void manual_time_out(struct cluster *);

void epoch_seen(struct cluster *, uint64_t current, struct cluster_node *sender, uint64_t config);
void epoch_collision(struct cluster *, struct cluster_node *sender);
bool epoch_bump(struct cluster *); /* without consensus; false: ours is the highest already */
uint64_t epoch_max(const struct cluster *);

void replica_migration_cron(struct cluster *);

/* ---- migration*.c ---- */

void cluster_jobs_event(struct cluster *, const struct migration_event *);
void cluster_jobs_master_answered(struct cluster *, msec_t asked_at); /* the table has its current slots */
/* Without a map: this master has answered a PING, and claims these slots. */
void cluster_jobs_claimed(struct cluster *, struct cluster_node *, const uint8_t *slots);
/* Returns true if this node has granted the slot, and a claim with this config epoch can result from that grant. */
bool cluster_jobs_claim_follows_grant(const struct cluster *, unsigned slot, uint64_t epoch);
void cluster_jobs_saved(struct cluster *);
void cluster_jobs_step(struct cluster *);
void cluster_jobs_cron(struct cluster *);
void cluster_jobs_promoted(struct cluster *); /* without a map */
void cluster_jobs_demoted(struct cluster *, bool stays_in_shard); /* before it follows another master, or is reset */
bool cluster_jobs_importing(const struct cluster *);
bool cluster_jobs_setslot(struct cluster *, const struct cluster_command *); /* true: a job has answered the command */
bool cluster_jobs_refuse_setslot(const struct cluster *, const struct cluster_command *);
/* For a slot that has a job and an owner. */
enum cluster_route cluster_jobs_route(const struct cluster *, const struct cluster_query *, struct cluster_redirect *);
void cluster_jobs_write(const struct cluster *, struct buf *);                   /* variables of nodes.conf */
bool cluster_jobs_read(struct cluster *, struct bytes name, struct bytes value); /* false: the value is malformed */
void cluster_jobs_save_slot(struct cluster *, unsigned slot); /* emits MIGRATION_SAVE_SLOT if the node needs it */
/* The error for a migration from this master to that one, or NULL if it would not weaken the data. */
const char *protection_refusal(const struct cluster *, const struct cluster_node *target);
bool protection_is_strong(const struct cluster_node *);
void cluster_jobs_free(struct cluster *);

/* ---- commands.c, slot_migration.c, nodes_conf.c ---- */

void command_run(struct cluster *, const struct cluster_command *);
void reply_ok(struct cluster *);
void reply_error(struct cluster *, const char *format, ...) __attribute__((format(printf, 2, 3)));
void reply_status(struct cluster *, const char *format, ...) __attribute__((format(printf, 2, 3)));
void command_setslot(struct cluster *, const struct cluster_command *);
bool moves_master_may_have_new_epoch(const struct cluster *); /* it was migrating slots when we last heard it */
void moves_take_over(struct cluster *);                       /* completes the imports that the old master ended */
void moves_close_finished(struct cluster *);                  /* call when this node has become the master */
void moves_loaded(struct cluster *, const uint8_t *slots_with_keys, bool foreign);
bool moves_skip_replica(const struct cluster *); /* MIGRATE may be bringing keys that a failed replica misses */
bool moves_involve(const struct cluster *, const struct cluster_node *); /* a slot is open to or from this node */
struct cluster_node *command_node(struct cluster *, struct bytes name); /* NULL: unknown */
bool address_ok(struct bytes ip);
struct bytes text_cut(struct bytes *rest, char at); /* takes the text before `at`, and the separator */
void nodes_conf_write(const struct cluster *, struct buf *);
void start_from_file(struct cluster *); /* step.c: nodes.conf is read */
