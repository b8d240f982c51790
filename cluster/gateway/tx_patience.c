/* Decides how long a transaction may wait while it holds locks, so that one unavailable shard does not stop the others.
 *
 * The cluster suspects a frozen node only after its node timeout. A transaction gives its locks back much earlier if it
 * still can, and then waits with probes, which lock nothing. A home is wary for a while after any slow call. Its new
 * transactions then probe too, because otherwise each of them would hold locks until it had noticed the delay itself.
 *
 * These rules affect only who waits. Atomicity and isolation do not depend on them. */
#include "cluster/gateway/tx_inner.h"

enum {
    SLOW_MS = 200,
    WARY_MS = 10000,
    WARY_LOCK_WAIT_MS = TX_TICK_MS,
    PATIENCE_FACTOR = 8,
};

static bool is_wary(const struct tx_machine *m)
{
    return m->now < m->wary_until;
}

void tx_note_waiting(const struct tx *tx)
{
    if (tx->state != TX_LOCKING_HOME && tx->machine->now - tx->since >= SLOW_MS)
        tx->machine->wary_until = tx->machine->now + WARY_MS;
}

bool tx_must_probe(const struct tx *tx)
{
    return !tx->has_probed && (tx->backoff_ms || (tx->flags & TX_ALL_SLOTS) || is_wary(tx->machine));
}

static msec_t patience(const struct tx *tx)
{
    if (tx->tentative && tx->machine->now > tx->expires_at)
        return TX_LOCK_WAIT_MS;
    if (!tx->longest_wait_ms && tx_awaits_lock(tx) && is_wary(tx->machine))
        return WARY_LOCK_WAIT_MS;
    msec_t ms = PATIENCE_FACTOR * tx->longest_wait_ms;
    return ms > TX_LOCK_WAIT_MS ? ms : TX_LOCK_WAIT_MS;
}

bool tx_loses_patience(struct tx *tx)
{
    msec_t waited = tx->machine->now - tx->since;
    if (waited < patience(tx))
        return false;
    tx->longest_wait_ms = waited;
    return true;
}
