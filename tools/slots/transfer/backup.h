/* Taking a backup for other commands. */
#pragma once

#include "tools/slots/fleet/fleet.h"

/* Saves an open fleet in a new directory. It is not reported to the servers as a backup, and a failure leaves nothing.
 */
bool backup_for_undo(struct fleet *, const char *directory);
