/* Carries the settings that were changed at run time, and not saved, across a restart. Other settings follow the node's
 * files, which the operator may have edited for this restart. */
#pragma once

#include "settings.h"

struct unsaved {
    struct keyset directives, users; /* before the restart. An item's `number` is 1 if it is unsaved. */
};

/* Records a node's settings. It fails if an unsaved one is needed at startup. Call unsaved_done in either case. */
bool unsaved_record(struct unsaved *, struct member *, bool restarts_as_master);
/* Sets the unsaved settings again, and reports the others that the restart has changed. */
bool unsaved_restore(const struct unsaved *, struct member *);
/* Names the unsaved settings, for a restart that has failed or was interrupted before they were set again. */
void unsaved_warn(const struct unsaved *, const struct member *);
bool unsaved_was_reconfigured(struct member *); /* A directive or a user has been set since the node started. */
bool unsaved_has_changed_master(struct member *); /* REPLICAOF has run since the node started. */
void unsaved_done(struct unsaved *);
