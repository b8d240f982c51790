/* Keeps slow commands that follow each other from starving the transfers of other connections.
 *
 * The kernel moves at most one socket buffer per connection while a command blocks the loop. A large request, a large
 * reply or the stream of a replica therefore needs the loop to be awake for about as long as its transmission takes.
 * Without that time, proxies give up on their connection, and the lease of a strong shard cannot be renewed.
 *
 * So after a slow iteration, the next request of a slow client waits while another connection is in the middle of a
 * transfer, but for no longer than that iteration took. Other clients never wait. */
#include "server/request/transfers.h"

#include "server/base/parts.h"
#include "server/clients/clients.h"
#include "server/request/dispatch_inner.h"

enum {
    WAIT_MAX_US = 1000 * 1000,
    REVIEW_US = 10 * 1000, /* A review visits all connections. */
    SILENCE_MS = 250,      /* A peer that has been silent for this much longer than the loop has stalled. */
};

/* A slow client gains nothing from waiting for its own reply. */
static bool has_transfer(struct dispatch *d, const struct client *slow)
{
    msec_t silence_ms = d->transfers.blocked_ms + SILENCE_MS;
    usec_t piece_at = d->transfers.piece_at;
    if (piece_at && (io_now_monotonic(d->io) - piece_at) / 1000 <= silence_ms)
        return true;
    return io_is_sending(d->io, slow->conn, silence_ms) ||
           clients_are_receiving(node_clients(d->node), slow, silence_ms);
}

/* If another transfer is still running, its next piece renews the time. */
void dispatch_note_piece(struct dispatch *d, bool is_last)
{
    d->transfers.piece_at = is_last ? 0 : io_now_monotonic(d->io);
}

void dispatch_note_slow_turn(struct dispatch *d, uint64_t ticks)
{
    struct transfers *t = &d->transfers;
    if (!list_empty(&t->waiting))
        return; /* A series of other slow clients must not extend their wait. */
    usec_t blocked_us = (usec_t)(clock_elapsed_ns(0, ticks) / 1000);
    t->blocked_ms = blocked_us / 1000;
    t->until = io_now_monotonic(d->io) + (blocked_us < WAIT_MAX_US ? blocked_us : WAIT_MAX_US);
}

void dispatch_hold_for_transfers(struct dispatch *d, struct client *client)
{
    struct transfers *t = &d->transfers;
    usec_t now = io_now_monotonic(d->io);
    if (now >= t->until || client->kind->is_link || !dispatch_may_yield(client))
        return;
    if (list_empty(&t->waiting)) {
        if (!has_transfer(d, client)) {
            t->until = 0;
            return;
        }
        t->review_at = now + REVIEW_US;
    }
    wait_yield(client, &t->waiting);
}

void dispatch_review_transfers(struct dispatch *d)
{
    struct transfers *t = &d->transfers;
    usec_t now = io_now_monotonic(d->io);
    if (now < t->review_at)
        return;
    t->review_at = now + REVIEW_US;
    if (now < t->until && has_transfer(d, LIST_ITEM(list_first(&t->waiting), struct wait, in_queue)->client))
        return;
    t->until = 0;
    wait_end_queue(&t->waiting);
}
