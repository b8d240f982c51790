/* The coordinator of CLUSTER BALANCE, as a state machine that does no I/O and reads no clock.
 *
 * A session is one PLAN, one RUN, or one term as the automatic coordinator. It works in rounds: the driver sends a
 * request to every node and returns the replies together. The planner runs in the driver's background thread.
 *
 *     MEASURE --> PLAN --> PREPARE <--> MOVE        one migration at a time
 *        ^          |         |
 *        +----------+---------+                     any phase --> RELEASE --> ENDED
 *
 * A session keeps nothing that its successor needs. Every migration is atomic, and a new coordinator measures again.
 * The other end of the protocol is balance_member.h. */
#pragma once

#include "cluster/balance/balance_message.h"
#include "cluster/balance/planner.h"

struct balance_session;

enum balance_mode { BALANCE_PREVIEW, BALANCE_MANUAL, BALANCE_AUTO };

struct balance_config {
    bool automatic;
    enum balance_metric by;     /* of automatic balancing */
    double threshold;           /* 0.1: automatic balancing starts 10% above the best possible result */
    uint64_t rate;              /* bytes per second; 0: no limit */
    msec_t interval_ms;         /* between two measurements */
    msec_t cooldown_ms;         /* the pause after an operator's action, and the time for which a moved slot stays */
    int window_from, window_to; /* minutes after midnight UTC; equal: always */
};

/* Parses "HH:MM-HH:MM", or "" for always. */
bool balance_parse_window(const char *text, int *ret_from, int *ret_to);

enum { BALANCE_ADDRESS = CLUSTER_IP + 8 };

/* One node's part in a round. */
struct balance_reply {
    char id[CLUSTER_NAME + 1];
    char address[BALANCE_ADDRESS]; /* for messages */
    bool required;                 /* see balance_requires */
    char error[BALANCE_TEXT];      /* an error reply or a connection error; empty if `report` is set */
    struct bytes report;
};

enum balance_event_kind { BALANCE_TICK, BALANCE_REPLIES, BALANCE_PLANNED };

struct balance_event {
    enum balance_event_kind kind;
    msec_t now, wall;
    const struct balance_config *config;
    bool master;                         /* this node is a master */
    const struct balance_reply *replies; /* REPLIES */
    int replies_n;
    struct planner_plan *plan; /* PLANNED; the session takes its ranges */
};

enum balance_action {
    BALANCE_WAIT,       /* send TICK at balance_deadline */
    BALANCE_ASK,        /* send balance_request_for to every node, then REPLIES */
    BALANCE_RUN_PLANNER /* run the planner on balance_planner_input, then send PLANNED */
};

/* `id` is a nonzero random number, and `myself` is this node's ID. */
struct balance_session *balance_session_new(enum balance_mode, enum balance_metric, const char *myself, uint64_t id);
void balance_session_free(struct balance_session *);
/* Handles one event and returns what the driver must do next. */
enum balance_action balance_step(struct balance_session *, const struct balance_event *);
msec_t balance_deadline(const struct balance_session *); /* INT64_MAX during a round or a plan, and after the end */

/* Returns true if a round fails without this node's report. Other nodes only receive the status. */
bool balance_requires(const struct balance_session *, const struct cluster_node_view *);
void balance_request_for(const struct balance_session *, const char *node, msec_t now, struct balance_request *ret);
struct planner_input balance_planner_input(const struct balance_session *); /* valid until the next step */

enum balance_mode balance_session_mode(const struct balance_session *);
/* Returns true once a round has produced consistent reports from all masters and found no conflicting migration. */
bool balance_has_started(const struct balance_session *);
bool balance_has_ended(const struct balance_session *);
const struct balance_status *balance_session_status(const struct balance_session *);

struct balance_node {
    char id[CLUSTER_NAME + 1];
    char address[BALANCE_ADDRESS];
};
/* The result of a preview that ended in BALANCE_DONE. The nodes are in the order of balance_planner_input. */
const struct planner_plan *balance_session_plan(const struct balance_session *);
const struct balance_node *balance_session_nodes(const struct balance_session *);
