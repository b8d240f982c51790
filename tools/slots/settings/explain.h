/* `ouro-slots config explain` and `acl explain`: the shared entries, with each node's value and its origin. */
#pragma once

#include "tools/slots/fleet/fleet.h"

int explain_entries(struct fleet *); /* returns the exit status */
