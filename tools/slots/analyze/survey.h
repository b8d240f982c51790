/* Reads a running server or cluster for `analyze` and `plan`. On failure, see fleet_error. */
#pragma once

#include "tools/slots/fleet/fleet.h"

/* Fills the map with the masters that are up, their memory limits and their slots. The fleet of a standalone server is
 * a group that has only this server, even if it is a replica. It never returns NULL. */
struct fleet *survey_open(const struct options *, struct slot_map *);
/* Visits all keys of all masters, with the memory of about `sample` of them, scaled up. `shares` has the fraction of
 * each slot's keys to measure at least, and returns the fraction that was measured. */
bool survey_keys(struct fleet *, const struct slot_map *, int sample,
                 void (*key)(void *ctx, struct bytes, double memory), void *ctx, double shares[SLOTS]);
struct member *survey_master(const struct fleet *, const struct slot_map *, int index);
