/* The connection of a node to `ouro-slots serve`, if that has started it (see common/supervision.h). */
#pragma once

#include "common/supervision.h"

/* Call this once at startup. Returns 0, also without a supervisor, or -errno. */
int supervisor_attach(void);
struct supervised_node *supervisor_state(void); /* NULL without a supervisor */
int supervisor_nodes(void); /* Returns the number of nodes that share this host's memory, including this one. */
void supervisor_wake(void);
bool supervisor_has_checkpoint(void);
int supervisor_withdraw_checkpoint(void); /* 0 or -errno */
