/* Pauses the writes of all masters, and later ends that pause without ending anyone else's. */
#pragma once

#include "masters.h"

/* Call this before masters_pause, which fails while a transaction across shards is partly applied. */
bool masters_finish_transactions(struct fleet *);
/* A second call extends the pause. Call masters_unpause after a failure too. */
bool masters_pause(struct fleet *, int ms);
/* Pauses a replica too, until masters_unpause. On failure, see the member's `error`. */
bool replica_pause(struct member *, int ms);
/* Returns false if another client has ended the pause early. On a server that cannot tell pauses apart, it leaves the
 * pause to its timeout if another client may rely on it. It only warns about errors. */
bool masters_unpause(struct fleet *);
