/* The part of the stream that a master keeps for replicas that are restarting.
 *
 * A replica that shuts down with its data on disk says so in its last ACK. Saving and loading take time in proportion
 * to the data, so no backlog size is right for them. The master therefore treats the replica as a slow one (feed.c)
 * until it acknowledges again, repl-backlog-ttl has passed, or its share of the disk is used up. */
#include "replication/inner.h"

#include <stdio.h>

/* The address of a cluster node can change in a restart. */
static const char *identity_of(const struct replica *p)
{
    return p->node_id[0] ? p->node_id : p->name;
}

static void remove_at(struct absences *all, int i)
{
    all->v[i] = all->v[--all->n];
}

void absences_end(struct repl *r, const struct replica *p)
{
    for (int i = r->absences.n - 1; i >= 0; i--)
        if (strcmp(r->absences.v[i].identity, identity_of(p)) == 0)
            remove_at(&r->absences, i);
}

void absences_begin(struct repl *r, const struct replica *p)
{
    if (p->state != ONLINE || p->observer || r->absences.n == ABSENCES_MAX)
        return;
    struct absence *a = &r->absences.v[r->absences.n++];
    (void)snprintf(a->identity, sizeof(a->identity), "%s", identity_of(p));
    /* Its files may not count the last PINGs, so it can ask for a little more than it has acknowledged. */
    int64_t from = p->base - (int64_t)r->config.backlog_size;
    a->from = from > feed_first(r) ? from : feed_first(r);
    a->acknowledged = p->base;
    a->until = r->config.backlog_ttl_ms ? r->env.now + r->config.backlog_ttl_ms : REPL_NEVER;
    repl_trace(r, REPL_NOTICE, "Replica %s is shutting down. Keeping the replication stream for its restart.", p->name);
}

int64_t absences_first(const struct repl *r)
{
    int64_t first = INT64_MAX;
    for (int i = 0; i < r->absences.n; i++)
        first = r->absences.v[i].from < first ? r->absences.v[i].from : first;
    return first;
}

static void give_up(struct repl *r, int i, const char *why)
{
    repl_trace(r, REPL_WARNING, "No longer keeping the replication stream for the restart of replica %s: %s.",
               r->absences.v[i].identity, why);
    remove_at(&r->absences, i);
}

void absences_drop_below(struct repl *r, int64_t position, const char *why)
{
    for (int i = r->absences.n - 1; i >= 0; i--)
        if (r->absences.v[i].from < position)
            give_up(r, i, why);
}

/* The replica may never return, so it must leave room for the next snapshot and for connected replicas. */
void absences_limit_disk(struct repl *r, int64_t spill_end)
{
    if (!r->env.spill_room)
        return;
    uint64_t half = r->env.spill_room / 2 + (uint64_t)(r->spill.end - r->spill.first) / 2;
    uint64_t share = half > r->env.data_bytes / 2 ? half - r->env.data_bytes / 2 : 0;
    if (share < (uint64_t)spill_end)
        absences_drop_below(r, spill_end - (int64_t)share, "the disk has too little free space");
}

void absences_tick(struct repl *r)
{
    for (int i = r->absences.n - 1; i >= 0; i--) {
        const struct absence *a = &r->absences.v[i];
        int64_t resumable = feed_first_resumable(r);
        if (r->env.now >= a->until)
            give_up(r, i, "repl-backlog-ttl has passed");
        else if (resumable > a->acknowledged && resumable > feed_first(r))
            give_up(r, i, "it is over the hard limit of client-output-buffer-limit replica");
    }
}

msec_t absences_deadline(const struct repl *r)
{
    msec_t t = REPL_NEVER;
    for (int i = 0; i < r->absences.n; i++)
        t = sooner(t, r->absences.v[i].until);
    return t;
}
