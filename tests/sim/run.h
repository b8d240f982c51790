/* The ways to use the simulator (main.c). A run that finds a violation prints it with its seed and ends the process. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

struct run_result {
    uint64_t states, full, partial, virtual_ms, writes;
    uint64_t takeovers; /* by a replica that had refused its master */
    uint64_t replies, forced;   /* in strong mode: replies that were checked, and uses of REPLICATION FORCE */
    uint64_t suspended;         /* likewise: keys whose replies were no longer checked at the end */
    uint64_t ended_runs, transactions; /* with --gateway: runs in which all locks ended, and atomic programs */
    uint64_t versions, foundings, forced_maps; /* of the ownership map */
    uint64_t unmapped_waits; /* runs that needed their dead node because they had no map */
    /* The rest counts only in runs with atomic migrations. */
    uint64_t keys, moves, claims;           /* claims are moves without a map */
    uint64_t excused_forced, excused_floor; /* keys, by the reason for which they were not checked */
    uint64_t repaired;                      /* keys that needed an operator after a forced map or a time without one */
    uint64_t key_writes, unmapped_writes;   /* all writes, and those on a node without a map */
};

/* PLAY_STRONG_OFF has the clients, faults and checks of PLAY_STRONG, but the servers run with `strong no`. */
enum play_mode { PLAY_PLAIN, PLAY_STRONG, PLAY_STRONG_OFF };
extern enum play_mode play_mode;
extern bool play_with_map; /* clusters use the ownership map */
extern bool play_seats;    /* clusters have one, two or four shards and cluster-voter yes */
extern bool play_mixed;    /* in every run, nodes withdraw and restore their support for it */
extern bool play_stress;   /* runs have the faults of stress.h and the trials of trials.h */
extern bool play_resumes;  /* strong shards have strong-resume-after */
extern bool play_slow_disks; /* in every run of a cluster, some disks are slow */

struct run_result run_random(uint64_t seed); /* masters, replicas and chains, with an operator (random.c) */
struct run_result run_whole(uint64_t seed);  /* a cluster (whole.c) */
struct run_result run_places(uint64_t seed); /* a large cluster that loses a host or a zone (places_play.c) */
struct run_result run_resharding(uint64_t seed); /* a cluster with atomic migrations (resharding.c) */
struct run_result run_transactions(uint64_t seed); /* the same with transactions across shards (tx_play.h) */
struct run_result run_group(uint64_t seed);  /* a master with replicas and Sentinels (group.c) */
void run_forwarding(uint64_t seed);          /* gateway clients, against a model of the shards (forward_play.c) */
void run_power_failures(uint64_t seed); /* of shards with transactions (tx_power.c) */
/* These two need a strong play_mode. run_resharding and run_group work in every mode. */
struct run_result run_strong_standalone(uint64_t seed);
struct run_result run_strong_cluster(uint64_t seed);

/* Compares the trace with the one in the file and prints the first difference. `write` stores the trace instead. */
bool run_scenario(const char *path, bool write);
