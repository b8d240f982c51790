/* The users that the target of `restore` or `import` lacks. */
#pragma once

#include "tools/slots/fleet/fleet.h"
#include "tools/slots/transfer/keyset.h"

/* Creates the users that a node lacks, or only warns about them. It never changes an existing user, because an old
 * password could lock out the operator or the replicas. */
bool users_restore(struct fleet *, const struct keyset *, bool create);
