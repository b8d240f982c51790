/* The faults of --stress, in which every process stays alive: slow links, disk errors, scripts, slow commands, closed
 * ports and rejected writes. nemesis.c mixes them with the other faults, and trials.c checks their outcomes. */
#pragma once

#include "tests/sim/play.h"

/* The course of a run. */
void stress_configure(struct play *);         /* before the members are added */
void stress_configure_members(struct play *); /* before they boot */
void stress_begin(struct play *);
void stress_heal(struct play *);                 /* ends the faults that remain */
const char *stress_problem(const struct play *); /* NULL once nothing is left of them */
void stress_free(struct play *);

/* Random faults. */
void stress_inject(struct play *, int member);
void stress_make_unfit(struct play *, int master); /* in a cluster, for long enough to be replaced */

/* Single faults. With a duration of FOREVER, they last until stress_heal. Sets of members have a bit for each. */
enum stress_port { STRESS_CLIENT_PORT, STRESS_BUS_PORT };
void stress_limit_link(struct play *, int from, int to, enum stress_port, uint64_t bytes_per_s, msec_t ms);
void stress_write_bulk(struct play *, int master, uint64_t bytes_per_s, msec_t ms);
void stress_break_disk(struct play *, int member, msec_t ms);
/* New connections from these members are ignored or refused. `resets` also ends the established ones. */
void stress_close_port(struct play *, int member, enum stress_port, uint32_t from, bool resets, msec_t ms);
void stress_require_replica(struct play *, msec_t ms); /* min-replicas-to-write 1 in shard 0 */

/* These need a cluster. */
void stress_block_outgoing_bus(struct play *, int member, msec_t ms); /* The others can still connect to it. */
void stress_fail_saves(struct play *, int member, msec_t ms); /* of nodes.conf */
void stress_run_script(struct play *, int master, msec_t overdue_ms, msec_t ms);
/* Each of these members runs one slow command after another whenever it is a master. */
void stress_run_slow_commands(struct play *, uint32_t members, msec_t command_ms, msec_t ms);
void stress_flood(struct play *, int member, size_t bytes); /* It publishes that much at once. */

uint32_t stress_shard(const struct play *, int shard); /* its members */
