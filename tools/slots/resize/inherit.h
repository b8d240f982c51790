/* Prepares the settings of nodes that are about to join a cluster. `seats` are those of join_seats. */
#pragma once

#include "join.h"

/* Gives the named nodes that have no role yet the cluster's users and shared directives, and saves them. It checks all
 * of these nodes before it changes one. */
bool inherit_settings(struct fleet *, const struct seat *);
/* Fails if a master would reject the masteruser and masterauth of a new replica. */
bool inherit_check_logins(struct fleet *, const struct seat *);
