/* The health verdict: a pure function from the nodes' symptoms to a state with its reasons and fixes.
 *
 * A server gets the symptoms from the cluster bus, and `ouro-slots status` by asking every node. A master and its
 * replicas outside of a cluster are judged as one shard that has all slots. */
#pragma once

#include "cluster/placement.h"

enum health_state { HEALTH_OK, HEALTH_DEGRADED, HEALTH_DOWN, HEALTH_STATES };
extern const char *const health_state_names[HEALTH_STATES];

enum health_symptom {
    /* A node finds these itself. Their values are sent on the cluster bus. */
    SYMPTOM_LOADING = 1 << 0,
    SYMPTOM_STOPPED = 1 << 1,   /* Strong mode rejects reads and writes. */
    SYMPTOM_NONMEMBER = 1 << 2, /* The same, because the replica has not joined its shard yet. */
    SYMPTOM_CLUSTERDOWN = 1 << 3,
    SYMPTOM_OOM = 1 << 4,
    SYMPTOM_NOREPLICAS = 1 << 5,
    SYMPTOM_DISK = 1 << 6,
    SYMPTOM_DISCONNECTED = 1 << 7,
    SYMPTOM_SYNCING = 1 << 8,
    SYMPTOM_LAGGING = 1 << 9,
    SYMPTOM_OPEN_SLOT = 1 << 10,
    SYMPTOM_FINDING = 1 << 11, /* DOCTOR reports an error. */
    SYMPTOM_SETTINGS = 1 << 12, /* It differs from other masters in HEALTH_GUARANTEES. */
    SYMPTOM_USERS = 1 << 13,
    SYMPTOM_INELIGIBLE = 1 << 14, /* The replica will not replace its unreachable master. */

    /* The observer adds these. */
    SYMPTOM_UNREACHABLE = 1 << 16,
    SYMPTOM_SUSPECTED = 1 << 17, /* It answers the observer, but other nodes flag it as failed. */
    SYMPTOM_NO_LOGIN = 1 << 18,  /* It rejects the observer, and may well be serving its clients. */
    SYMPTOM_BUSY = 1 << 19,      /* It answers BUSY. */
    SYMPTOM_CLIENTS_FULL = 1 << 20, /* It has reached maxclients, and may well be serving the clients that it has. */
};
enum { HEALTH_LAG_MS = 10000, HEALTH_ADDRESS = 280 };

/* The directives that decide whether data is kept. Their digest is sent on the cluster bus, so the list is fixed. */
#define HEALTH_GUARANTEES "strong appendonly appendfsync maxmemory-policy cluster-databases "

/* Compares two values of maxmemory. A percentage gives slightly different limits on similar hosts. */
static inline bool health_limits_differ(uint64_t a, uint64_t b)
{
    return a > b ? a - b > a / 10 : b - a > b / 10;
}

const char *health_symptom_name(unsigned symptoms); /* of the most serious one, or "ok" */
unsigned health_symptom_find(const char *name);     /* 0 if it is unknown */

struct health_node {
    char address[HEALTH_ADDRESS];
    const char *host, *zone;
    bool replica, no_failover;
    int master; /* the index of a replica's master, or -1 */
    unsigned slots, symptoms;
    int min_replicas;
    struct placement_witnesses witnesses; /* of its shard, as this node knows them */
    bool seat;
    enum placement_consent consent; /* ignored if the node is unreachable */
};

struct health_input {
    const struct health_node *nodes;
    int n;
    bool cluster;
    const char *seed; /* the arguments with which ouro-slots reaches a live node */
};

struct health_reason {
    enum health_state state;
    const char *id; /* a symptom's name, "unassigned", "no-majority" or "placement" */
    int node;       /* -1 if it is about the whole cluster */
    bool whole_host; /* It stands for all nodes on the host of `node`. */
    char say[560], fix[768];
};

struct health_verdict {
    enum health_state state;
    unsigned unavailable_slots;    /* Their master is missing, unreachable, loading, stopped or in CLUSTERDOWN. */
    unsigned read_only_slots;      /* Their master rejects writes. */
    struct health_reason *reasons; /* outages first */
    int reasons_n;
    bool needs_repair; /* The cluster stays down until unreachable nodes return or an operator intervenes. */
    bool has_data;     /* A master with slots or a replica is reachable. */

    /* The rest is set only for a cluster that is not down. */
    struct placement_risk *places; /* see placement_survey */
    int places_n;
    struct placement_risk risk; /* the worst one; not reported if the cluster has only one such place */
    char risk_text[480], risk_fix[640];
    int handover;         /* see placement_next_handover */
    char voters_fix[640]; /* empty unless the cluster has replicas, but too few voters to elect one */
};

void health_judge(const struct health_input *, struct health_verdict *ret);
/* The risks that are not among the reasons, because the deployment is too small to avoid them or has worse problems.
 * Their `id` is "placement", "few-shards", or empty if the whole cluster is in one place. Returns their number. */
enum { HEALTH_WARNINGS = 3 };
int health_warnings(const struct health_verdict *, struct health_reason ret[static HEALTH_WARNINGS]);
void health_verdict_done(struct health_verdict *);
void health_survey_places(const struct health_input *, struct health_verdict *); /* a part of health_judge */
