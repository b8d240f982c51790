/* Decides which server is the master outside a cluster (see recorder.h).
 *
 * Sentinels say so if there are any. Otherwise, several servers can act as masters at once. The leader then keeps its
 * place until it follows another server, or until it fails and one of its replicas is promoted. A former leader that
 * comes back has a lower rank, and outdated data. */
#include "common/assert.h"
#include "recorder.h"

enum { PROMOTION_S = 60 }; /* A server that has been a second master for longer is a copy for some other purpose. */

static struct standing *standing(struct succession *s, const struct member *m)
{
    return &s->of[member_index(m)];
}

bool memory_knows(const struct memory *memory, const struct member *m)
{
    char id[REPLID_SIZE], previous[REPLID_SIZE];
    info_copy(m->info, "master_replid", id, sizeof(id));
    info_copy(m->info, "master_replid2", previous, sizeof(previous));
    return keyset_find(&memory->names, 0, bytes_of_str(m->id)) || keyset_find(&memory->names, 0, bytes_of_str(id)) ||
           keyset_find(&memory->names, 0, bytes_of_str(previous));
}

static void promote(struct succession *s, struct member *m)
{
    ASSERT(m); /* An open group has a master, even if that is unreachable. */
    if (m != s->leader)
        *standing(s, m) = (struct standing){ .rank = (s->leader ? standing(s, s->leader)->rank : 0) + 1 };
    s->leader = m;
    m->outside = false;
}

/* An address can have passed to another server, which is then `outside`. An operator who gives another address than
 * before has chosen the master. */
void leader_recall(struct succession *s, struct fleet *f, const struct memory *memory, bool is_same_seed)
{
    const struct keyset *addresses = &memory->contacts.addresses;
    struct member *given = f->owner[0];
    for (const struct keyset_item *item = addresses->items; item < addresses->items + addresses->n; item++) {
        struct connection_options at = f->o->server;
        int known = f->n;
        char address[300];
        (void)snprintf(address, sizeof(address), "%.*s", (int)item->key.n, item->key.p);
        struct member *m = item->db == LISTED_SERVER && !f->sentinels && connection_set_address(&at, address)
                               ? group_server(f, at.host, at.port)
                               : NULL;
        if (!m)
            continue;
        m->outside = f->n > known && item->number <= 0 && !(m->reachable && memory_knows(memory, m));
        if (item->number == RANK_REPLICA && is_same_seed)
            standing(s, m)->replica_at = progress_now();
        if (item->number > standing(s, m)->rank)
            standing(s, m)->rank = item->number;
        if (item->number > (s->leader ? standing(s, s->leader)->rank : 0))
            s->leader = m;
    }
    if (!is_same_seed || !s->leader)
        promote(s, given);
    s->stand_in = s->leader->reachable ? NULL : given;
    if (!f->sentinels)
        fleet_refresh(f);
}

static bool has_earlier_data(const struct member *m, char ret_previous[static REPLID_SIZE])
{
    info_copy(m->info, "master_replid2", ret_previous, REPLID_SIZE);
    return m->reachable && !m->replica && !m->outside && ret_previous[strspn(ret_previous, "0")];
}

/* A replica that is promoted while the leader keeps running has left the deployment. */
static struct member *find_successor(struct succession *s, struct fleet *f)
{
    char previous[REPLID_SIZE];
    struct member *top = s->leader;
    for (int i = 0; top->reachable && top->master && i < f->n; i++)
        top = top->master;
    if (top != s->leader && top->reachable)
        return top;
    EACH_MEMBER(f, m) {
        double at = standing(s, m)->replica_at;
        if (m != s->leader && at && progress_now() - at < PROMOTION_S && has_earlier_data(m, previous) &&
            (!s->leader->reachable || !info_is(s->leader->info, "master_replid", previous)))
            return m;
    }
    return s->leader;
}

static bool has_word_of_sentinel(const struct fleet *f)
{
    for (int i = 0; f->sentinels && i < f->sentinels->n; i++)
        if (f->sentinels->members[i]->master)
            return true;
    return false;
}

struct member *leader_choose(struct succession *s, struct fleet *f)
{
    char previous[REPLID_SIZE];
    EACH_MEMBER(f, m) {
        if (!m->reachable || !m->replica)
            continue;
        m->outside &= !m->master || m->master->outside;
        if (m != s->leader)
            *standing(s, m) = (struct standing){ .replica_at = progress_now() };
    }
    bool is_named = has_word_of_sentinel(f);
    promote(s, is_named ? f->owner[0] : find_successor(s, f));
    s->stand_in = s->leader->reachable ? NULL : s->stand_in;
    if (is_named || s->leader->reachable)
        return s->leader;
    EACH_MEMBER(f, m) /* While the leader is down, a second master that has never been replaced is better than none. */
        if (m == s->stand_in ? m->reachable : !standing(s, m)->rank && has_earlier_data(m, previous))
            return m;
    return s->leader;
}
