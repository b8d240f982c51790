/* When a node got its writes, and how long it has been open to clients. promises.c checks the rule about tails with
 * these times, independently of the clocks in replication/tail.c. */
#include "tests/sim/node_inner.h"

struct arrival {
    write_id head;
    uint32_t run; /* It changes with each restart and each full sync. */
    bool by_sync; /* The node did not get these writes one by one. */
    bool repeats; /* As a master, it accepted a write that it had lost, and the ledger gave both the same ID. */
    msec_t at;
};

static const struct arrival *arrivals(const struct node *n, size_t *ret_count)
{
    *ret_count = n->arrivals.n / sizeof(struct arrival);
    return (const void *)n->arrivals.p;
}

static write_id last_arrival(const struct node *n)
{
    size_t count;
    const struct arrival *v = arrivals(n, &count);
    return count ? v[count - 1].head : 0;
}

static struct arrival arrival_of_head(const struct node *n)
{
    return (struct arrival){ .head = n->data.head, .run = n->boots << 16 | n->loads, .at = world_now(n->w) };
}

void times_note_write(struct node *n)
{
    struct arrival now = arrival_of_head(n);
    now.repeats = ledger_contains(n->ledger, last_arrival(n), now.head);
    if (now.repeats)
        (void)buf_append(&n->arrivals, bytes_of(&now, sizeof(now)));
}

static void note_arrival(struct node *n)
{
    struct arrival now = arrival_of_head(n);
    write_id last = last_arrival(n);
    if (last == now.head || (!repl_link_up(n->repl) && ledger_contains(n->ledger, last, now.head)))
        return; /* A restart brings no writes. */
    now.by_sync = !repl_link_up(n->repl) && repl_is_replica(n->repl);
    (void)buf_append(&n->arrivals, bytes_of(&now, sizeof(now)));
}

void times_note(struct node *n)
{
    enum { STEP_MAX_MS = 400 }; /* A node that counts this time itself steps more often, unless it is frozen. */
    msec_t now = world_now(n->w), step = now - n->stepped_at;
    bool is_open = n->started && !repl_is_replica(n->repl) && !repl_is_held(n->repl) && !n->in_cluster.holds_back &&
                   !n->in_cluster.is_down;
    if (is_open && n->was_open)
        n->facts.open_ms += step < STEP_MAX_MS ? step : STEP_MAX_MS;
    if (repl_is_replica(n->repl))
        n->facts.open_ms = 0;
    n->facts.below_floor |= n->in_cluster.below_floor;
    if (n->boots > 1 && n->facts.open_ms && n->facts.open_ms + n->inherited_ms >= LINEAGE_RESUME_MS - STEP_MAX_MS)
        n->service = (struct node_service){ now, n->data.head };
    n->was_open = is_open;
    n->stepped_at = now;
    if (n->started)
        note_arrival(n);
}

/* A takeover would discard the service of both a promoted replica and the master that it had followed. */
void node_inherit_service(struct node *n, const struct node *master)
{
    if (n && node_repl(n) && repl_link_up(n->repl) && node_master(n) == master->host)
        n->inherited_ms = master->inherited_ms + master->facts.open_ms;
}

struct node_age node_age_beyond(const struct node *n, write_id data, write_id other)
{
    size_t count;
    const struct arrival *v = arrivals(n, &count), *first = NULL, *first_of_run = NULL;
    struct node_age age = { 0 };
    for (const struct arrival *a = v; a < v + count; a++) {
        bool is_shared = ledger_contains(n->ledger, other, a->head);
        if (is_shared && !a->repeats)
            first_of_run = NULL; /* The service without the other's writes has not begun. */
        if (!ledger_contains(n->ledger, data, a->head) || (is_shared && !a->repeats))
            continue;
        first_of_run = first_of_run && first_of_run->run == a->run && !a->by_sync ? first_of_run : a;
        age.in_one_run = a->at - first_of_run->at > age.in_one_run ? a->at - first_of_run->at : age.in_one_run;
        if (is_shared) /* A repeated write counts as service, but does not make a tail older. */
            continue;
        first = first ? first : a;
        age.in_total = a->by_sync || age.in_total == INT64_MAX ? INT64_MAX : a->at - first->at;
    }
    return age;
}

struct node_service node_resumed_service(const struct node *n)
{
    return n->service;
}
