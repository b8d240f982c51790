/* Deferred expiration in strong mode (docs/protocols/strong.md, "Expiration").
 *
 * A replica shows an expired key until its master deletes it. A master that expires keys slowly for the sake of a
 * subscriber therefore tells its members, whose reads of expired keys then wait instead. The first such read makes the
 * master return to full speed. */
#pragma once

#include <stdbool.h>

struct repl;

/* ---- on a master ---- */
/* Returns false if a read waits for a deletion on some member, or if a member would not make its reads wait. */
bool repl_may_defer_expiration(const struct repl *);
/* Says whether expiration is behind because it was deferred. The members are told in the next step. */
void repl_set_expiration_deferred(struct repl *, bool);

/* ---- on a replica ---- */
/* Returns true if a read of an expired key must wait for its deletion, even if a newer lease has begun. */
bool repl_is_expiration_deferred(const struct repl *);
/* Records that such a read is waiting. If it returns true, send TICK at once, because the deadline has changed. */
bool repl_note_waiting_read(struct repl *);
