/* A running server or cluster, over hiredis. Errors: false or NULL, and live_error tells. */
#pragma once

#include <hiredis/hiredis.h>

#include "tools/slots/model.h"
#include "tools/slots/options.h"

struct live;

/* Connects to the node that the options name; in a cluster fills the map with its masters (those that are up) and who
 * owns which slot. Never NULL: look at live_error. */
struct live *live_open(const struct options *, struct slot_map *);
struct live *live_bare(const struct options *); /* connected to nothing yet */
redisContext *live_dial(struct live *, const char *host, int port); /* logged in; the caller's. NULL: live_error */
void live_set_timeout(struct live *, int seconds); /* of the connections made from now on */
/* From now on, a failed login is no error on a server that needs none, such as a node that has no users yet. */
void live_allow_anonymous(struct live *);
void live_ip(const redisContext *, char *ret_ip, size_t max); /* of the node: numbers, no name */
void live_close(struct live *);
const char *live_error(const struct live *); /* NULL: none yet */
bool live_is_cluster(const struct live *);
/* The id of the master that a replica follows; any other id as it is. A master that died comes back
 * as the replica of who took its place, and what was meant for it is meant for that one. */
const char *live_stands_for(const struct live *, const char *id);
/* The connection to a master, made on first use; stays the live's. */
redisContext *live_master(struct live *, int master);
/* The next reply, or to a command; NULL on an error of the connection or an error reply (live_error).
 * freeReplyObject. */
redisReply *live_reply(struct live *, redisContext *);
redisReply *live_command(struct live *, redisContext *, int argc, const char **argv, const size_t *lens);
redisReply *live_words(struct live *, redisContext *, const char *words); /* separated by spaces */
void live_fail(struct live *, const char *format, ...) __attribute__((format(printf, 2, 3)));
void live_forget_error(struct live *);

/* What the masters count by slot, into the map. Where there is no CLUSTER SLOT-STATS, keys are counted and the memory
 * of `sample` keys a slot is measured. ret_has: which of the metrics are known of all. */
bool live_slot_loads(struct live *, struct slot_map *, int sample, bool ret_has[METRICS]);
/* After live_slot_loads: replaces the totals of cpu and ops with what is added to them within --over seconds. */
bool live_slot_rates(struct live *, struct slot_map *, int sample, bool ret_has[METRICS]);
/* The keys of a slot in all databases of its master, at one moment. 0 also where nobody counts them and only database 0
 * has keys; -1: an error (live_error). */
int64_t live_slot_keys(struct live *, redisContext *, int slot);
/* The next database from `db` on that has keys; -1: none, or an error. */
int live_next_db(struct live *, redisContext *, int db);
/* All keys of all masters, with the memory of about `sample` of them, scaled up. `shares` has the fraction of each
 * slot's keys to measure at least, and returns the fraction that was measured. */
bool live_keys(struct live *, const struct slot_map *, int sample, void (*key)(void *ctx, struct bytes, double memory),
               void *ctx, double shares[SLOTS]);
