/* Keeps transactions atomic through power failures. A message on which its receiver will rely waits here until the
 * sender's changes up to that moment are on its disk. A power failure then takes nothing that another shard has acted
 * on, so it is no worse than a crash. The callers decide which messages these are.
 *
 * The messages of one tx_run form a batch, which waits for one position of the stream. A sync that takes too long is
 * overdue, and nothing waits until it has finished. Otherwise a slow disk would outlast every attempt to lock.
 *
 * A power failure at that time leaves no evidence on the stalled disk. So a notice precedes each message that has not
 * waited, and any file that has the effects of such a message also has the notice. */
#include "cluster/gateway/tx_inner.h"

#include "common/memory/alloc.h"
#include "common/memory/release.h"

struct batch {
    struct list_node in_unsynced;
    struct buf messages; /* see tx_envelope_put */
    int64_t position;
    msec_t since;
};

static struct batch *oldest(const struct tx_machine *m)
{
    return list_empty(&m->unsynced) ? NULL : LIST_ITEM(list_first(&m->unsynced), struct batch, in_unsynced);
}

bool tx_syncs(const struct tx_machine *m)
{
    return m->host.syncs && m->host.syncs(m->host.ctx);
}

static bool is_synced(const struct tx_machine *m, int64_t position)
{
    return !tx_syncs(m) || m->host.has_synced(m->host.ctx, position);
}

void tx_send_synced(struct tx_machine *m, const struct tx_peer *to, const struct tx_message *message)
{
    if (!to->id[0] || !tx_syncs(m)) {
        tx_send(m, to, message);
        return;
    }
    buf_clear(&m->scratch);
    tx_message_write(message, &m->scratch);
    tx_envelope_put(&m->next_batch, to, buf_bytes(&m->scratch));
}

static void close_batch(struct tx_machine *m)
{
    struct batch *b = mem_alloc(sizeof(*b));
    *b = (struct batch){ .messages = m->next_batch, .position = m->host.position(m->host.ctx), .since = m->now };
    list_push_back(&m->unsynced, &b->in_unsynced);
    m->next_batch = BUF_INIT(BUF_UNLIMITED);
    m->stats.sync_waits += !m->stats.is_sync_overdue;
}

static void free_batch(struct batch *b)
{
    list_remove(&b->in_unsynced);
    buf_release(&b->messages);
    mem_free(b);
}

static void send_notice(struct tx_machine *m, const struct tx_peer *to, uint64_t number)
{
    struct tx_range all = { 0, number };
    tx_send(m, to, &(struct tx_message){ TX_RECORD_ENDED, { m->last_id.term ^ 1, 0 }, .ended = { &all, 1, 1 } });
}

/* Each message gets its own notice, because an earlier one may have been lost with its link. */
static void notify(struct tx_machine *m, const struct tx_peer *to, int64_t position)
{
    send_notice(m, to, m->notice);
    m->unheld_position = position;
    for (size_t at = 0; at < m->notified.n; at += sizeof(*to))
        if (tx_same_peer((const struct tx_peer *)(m->notified.p + at), to))
            return;
    (void)buf_append(&m->notified, bytes_of(to, sizeof(*to)));
}

static bool has_caught_up(const struct tx_machine *m)
{
    return m->notified.n && is_synced(m, m->unheld_position);
}

static void withdraw_notices(struct tx_machine *m)
{
    for (size_t at = 0; at < m->notified.n; at += sizeof(struct tx_peer))
        send_notice(m, (const struct tx_peer *)(m->notified.p + at), m->notice + 1);
    buf_done(&m->notified);
}

static void send_batch(struct tx_machine *m, struct batch *b)
{
    bool is_early = !is_synced(m, b->position);
    for (struct bytes rest = buf_bytes(&b->messages); rest.n;) {
        struct bytes message;
        const struct tx_peer *to = tx_envelope_take(&rest, &message);
        if (is_early)
            notify(m, to, b->position);
        m->host.send(m->host.ctx, to, message);
    }
    free_batch(b);
}

void tx_unsynced_send(struct tx_machine *m)
{
    if (m->stats.is_sync_overdue && is_synced(m, m->overdue_position))
        m->stats.is_sync_overdue = false;
    if (has_caught_up(m))
        withdraw_notices(m);
    if (m->next_batch.n)
        close_batch(m);
    for (struct batch *b; (b = oldest(m)); send_batch(m, b)) {
        if (m->stats.is_sync_overdue || is_synced(m, b->position))
            continue;
        if (m->now < b->since + TX_SYNC_WAIT_MS)
            return;
        m->stats.is_sync_overdue = true;
        m->stats.overdue_syncs++;
        m->stats.overdue_at = m->host.wall(m->host.ctx);
        m->overdue_position = b->position;
        uint64_t notice = 2 * (uint64_t)m->stats.overdue_at;
        m->notice = notice > m->notice ? notice : m->notice + 2; /* The clock can go back. */
    }
}

void tx_unsynced_discard(struct tx_machine *m)
{
    while (oldest(m))
        free_batch(oldest(m));
    buf_done(&m->next_batch);
    buf_done(&m->notified);
    m->stats.is_sync_overdue = false;
}

msec_t tx_unsynced_deadline(const struct tx_machine *m)
{
    const struct batch *b = oldest(m);
    if (has_caught_up(m))
        return 0;
    if (!b)
        return m->stats.is_sync_overdue && is_synced(m, m->overdue_position) ? 0 : INT64_MAX;
    return is_synced(m, b->position) ? 0 : b->since + TX_SYNC_WAIT_MS;
}

bool tx_awaits_sync(const struct tx_machine *m)
{
    return oldest(m) || m->stats.is_sync_overdue || m->notified.n;
}
