/* The cluster secrets of all nodes. A node never reveals them, so this code compares the fingerprints in its INFO. */
#pragma once

#include "omissions.h"

bool secrets_are_set(const struct member *);                              /* It has at least one. */
bool secrets_replace_login(const struct member *, const struct member *); /* The two have one in common. */

/* Fails if a node that the command has named could not prove a secret to a node that it has yet to meet. */
bool secrets_allow_joining(struct fleet *);
void secrets_find_problems(struct fleet *, omission_report *, void *context);

/* Introduces, rotates or removes the secret on all reachable nodes, in steps that keep every link working, and saves
 * each step. `value` is that of cluster-secret. It can be repeated after an interruption. */
bool secrets_change(struct fleet *, const char *value);
