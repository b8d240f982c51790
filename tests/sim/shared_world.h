/* Nodes that run the machine of the shared table (cluster/shared/shared.h), with their disks and their network.
 *
 * A key stands for a user, and its value for a set of passwords: each bit is one. The cluster machine is not simulated.
 * Instead, the world tells each node which links are up, which nodes it suspects, and who votes. */
#pragma once

#include "cluster/shared/shared.h"
#include "common/prng.h"

enum { WORLD_NODES = 6, WORLD_KEYS = 4, WORLD_CHANGES = 62, WORLD_NODE_TIMEOUT_MS = 3000 };
#define WORLD_USER_EXISTS (UINT64_C(1) << 63U) /* in every value; it is not a password */

struct world_change {
    enum { CHANGE_ADDS, CHANGE_REMOVES, CHANGE_DELETES, CHANGE_IS_INVALID } kind;
    int node, key;
    uint64_t password;
    msec_t began, ended; /* `ended` is 0 until its client has a reply or has lost its node */
    bool has_outcome;
    enum shared_outcome outcome;
    struct shared_stamp stamp; /* of its first write */
    uint64_t revoked;          /* the passwords that its OK rules out */
    unsigned lost_by;          /* the nodes that had saved it when their files were damaged or restored */
};

struct world_volume {
    struct buf table;
    uint64_t files[WORLD_KEYS]; /* 0: they do not have the user */
};

struct world_layout {
    int number;
    unsigned members, voters, masters; /* sets of nodes */
};

struct world_node {
    struct shared_world *world;
    int index;
    struct shared *machine; /* NULL: it is down */
    msec_t started, frozen_until, skew;
    struct world_layout layout; /* as far as it knows */
    struct shared_member told[WORLD_NODES];
    uint64_t users[WORLD_KEYS]; /* what it enforces */
    struct world_volume volume, backup;
    struct buf saving;
    bool appends, disk_is_full;
    bool has_lost_table; /* It was damaged or restored, and has not caught up since. */
    bool lacks_promise;  /* Its file may lack a promise, because it was lost or could not be written. */
    msec_t saved_at;     /* 0: no save is running */
    struct world_change *change;
    msec_t isolated_at; /* since when it is frozen or has no working link; otherwise 0 */
    msec_t half_cut_at; /* when some of its links last worked while others did not */
};

struct world_link {
    bool is_cut, is_closed; /* Both ends notice a closed link at once. */
    msec_t works_since, broken_since;
};

struct world_message {
    msec_t at;
    int from, to, layout;
    struct buf bytes;
};

struct shared_world {
    struct prng random;
    bool verbose;
    msec_t now, next_survey;
    struct world_node nodes[WORLD_NODES];
    struct world_link links[WORLD_NODES][WORLD_NODES];
    struct world_layout layout;
    msec_t layout_at, lossy_at; /* when the layout last changed, and when messages could last be lost or late */
    msec_t table_lost_at;
    msec_t skew_range, highest_skew; /* Each start gives a node a new clock. */
    const struct world_node *table_lost_by;
    unsigned loss_percent;
    struct world_message *messages;
    size_t messages_n;
    struct world_change changes[WORLD_CHANGES];
    int changes_n;
    struct shared_actions actions;
    char failure[200]; /* the first one */
};

/* shared_world.c */
void world_init(struct shared_world *, uint64_t seed);
void world_done(struct shared_world *);
void world_run(struct shared_world *, msec_t duration_ms);
void world_survey(struct shared_world *); /* must follow each change of the nodes or links */
void world_start(struct world_node *);
void world_crash(struct world_node *);
void world_give(struct world_node *, struct shared_event);
void world_begin_change(struct world_node *, struct world_change);
bool world_is_running(const struct world_node *);
struct bytes world_key(int key);
void world_trace(const struct shared_world *, const char *format, ...) __attribute__((format(printf, 2, 3)));
void world_fail(struct shared_world *, const char *format, ...) __attribute__((format(printf, 2, 3)));

static inline bool world_chance(struct shared_world *w, unsigned percent)
{
    return prng_below(&w->random, 100) < percent;
}

static inline int world_below(struct shared_world *w, int n)
{
    return (int)prng_below(&w->random, (uint64_t)n);
}

static inline bool world_set_has(unsigned set, int node)
{
    return (set >> (unsigned)node) & 1U;
}

/* shared_checks.c; the numbers in its failures are those of the guarantees */
void check_commit(struct shared_world *, struct world_change *);
void check_note_loss(const struct world_node *); /* Its file is about to be damaged or restored. */
void check_node(const struct world_node *);
void check_end(struct shared_world *);
bool check_has_all_changes(const struct world_node *);                             /* those that are acknowledged */
bool check_has_file_of(const struct world_node *, const struct world_node *other); /* all that the other has saved */
/* Whether a majority of `voters` has saved all acknowledged changes, not counting the nodes in `without`. */
bool check_majority_has_saved(const struct shared_world *, unsigned voters, unsigned without);

/* shared_play.c: runs one seed. Returns false and describes the failure in `ret_failure`. */
bool shared_play(uint64_t seed, bool verbose, struct buf *ret_failure, uint64_t *commits);
