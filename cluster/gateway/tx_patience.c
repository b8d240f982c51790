/* Decides how long a transaction may wait while it holds locks, so that one unavailable shard does not stop the others.
 *
 * The cluster suspects a frozen node only after its node timeout. A transaction gives its locks back much earlier if it
 * still can, and then waits with probes, which lock nothing. A coordinator is wary for a while after any slow call. Its
 * new transactions then probe too, because otherwise each of them would hold locks until it had noticed the delay
 * itself.
 *
 * These rules affect only who waits. Atomicity and isolation do not depend on them. */
#include "cluster/gateway/tx_inner.h"

enum {
    SLOW_MS = 200,
    WARY_MS = 10000,
    WARY_LOCK_WAIT_MS = TX_TICK_MS,
    EARLY_RESTARTS_MAX = 3,
    PATIENCE_FACTOR = 8,
};

static bool is_wary(const struct tx_machine *m)
{
    return m->now < m->wary_until;
}

static struct tx_peer *find_slow_peer(struct tx_machine *m, const struct tx_peer *peer)
{
    for (unsigned i = 0; i < m->slow_peers_n; i++)
        if (tx_same_peer(&m->slow_peers[i], peer))
            return &m->slow_peers[i];
    return NULL;
}

bool tx_is_delayed(const struct tx *tx)
{
    return !list_empty(&tx->calls) && tx->machine->now - tx->since >= SLOW_MS;
}

void tx_note_waiting(const struct tx *tx)
{
    struct tx_machine *m = tx->machine;
    if (tx->state == TX_LOCKING_COORDINATOR || !tx_is_delayed(tx))
        return;
    if (!is_wary(m))
        m->slow_peers_n = 0;
    m->wary_until = m->now + WARY_MS;
    LIST_EACH(&tx->calls, at) {
        const struct tx_peer *peer = &LIST_ITEM(at, struct tx_call, in_calls)->peer;
        if (peer->id[0] && m->slow_peers_n < TX_SLOW_PEERS && !find_slow_peer(m, peer))
            m->slow_peers[m->slow_peers_n++] = *peer;
    }
}

void tx_note_completed(struct tx_machine *m, const struct tx_peer *peer)
{
    struct tx_peer *slow = find_slow_peer(m, peer);
    if (slow)
        *slow = m->slow_peers[--m->slow_peers_n];
}

bool tx_must_probe(const struct tx *tx)
{
    return !tx->has_probed && (tx->backoff_ms || (tx->flags & TX_ALL_SLOTS) || is_wary(tx->machine));
}

/* A call stays unsent while its shard has no working master. */
static bool calls_slow_peer(const struct tx *tx)
{
    LIST_EACH(&tx->calls, at) {
        const struct tx_call *call = LIST_ITEM(at, struct tx_call, in_calls);
        if (!call->sent || find_slow_peer(tx->machine, &call->peer))
            return true;
    }
    return false;
}

/* Open scripts run one at a time, so their waits for a lock add up. */
static msec_t patience(const struct tx *tx)
{
    if (tx->tentative && tx->machine->now > tx->expires_at)
        return TX_LOCK_WAIT_MS;
    if (tx->restarts < EARLY_RESTARTS_MAX && tx_awaits_lock(tx) && is_wary(tx->machine))
        return calls_slow_peer(tx) ? 0 : WARY_LOCK_WAIT_MS;
    msec_t ms = PATIENCE_FACTOR * tx->longest_wait_ms;
    return ms > TX_LOCK_WAIT_MS ? ms : TX_LOCK_WAIT_MS;
}

bool tx_loses_patience(struct tx *tx)
{
    msec_t waited = tx->machine->now - tx->since;
    if (waited < patience(tx))
        return false;
    if (waited > tx->longest_wait_ms)
        tx->longest_wait_ms = waited;
    return true;
}
