/* The invariants of README.md, as far as one node can check them. Builds with WITH_CHECKS do so after every step. */
#include "cluster/migration/migration_job.h"

#include "common/assert.h"

static void check_round(const struct cluster *c)
{
    const struct ownership *o = &c->ownership;
    const struct ownership_round *r = &o->round;
    ASSERT(r->request || !r->forced);
    ASSERT(!(r->request || r->won) || r->epoch <= c->current_epoch);
    ASSERT(!(r->request || r->won) || r->epoch >= c->last_vote_epoch); /* A later vote ends the round. */
    ASSERT(!(r->request & NOTE_PROPOSE) || o->unsettled);
    ASSERT(!o->accepted.n || o->accepted_epoch <= c->last_vote_epoch);
}

/* A vote or a proposal of another node is answered only after its save (invariant 1). */
static void check_answer(const struct cluster *c)
{
    const struct ownership *o = &c->ownership;
    ASSERT(o->voted_step != c->steps || (c->out->n && c->out->v[0].kind == CLUSTER_SAVE && c->out->v[0].save.durable));
}

static void check_term(const struct cluster *c)
{
    static const uint8_t none[WIRE_SLOTS];
    const struct ownership *o = &c->ownership;
    ASSERT(o->next_term && o->next_term != o->term);
    ASSERT(!o->term || !o->edited);
    ASSERT(!o->term || (o->named && o->named->term == o->term));
    if (ownership_in_term(c))
        return;
    ASSERT(!c->me->n_slots || !c->confirmed); /* invariant 2 */
    ASSERT(!c->me->n_slots || memcmp(c->served, none, WIRE_SLOTS) == 0);
}

static void check_grants(const struct cluster *c)
{
    EACH_JOB(c, j)
    ASSERT(j->state != MIGRATION_STATE_GRANTED || j->term == c->ownership.term); /* invariant 4 */
}

/* A replica follows the master that the map names (invariant 6), unless it does not know that node. */
static void check_role(const struct cluster *c)
{
    const struct map_line *line = ownership_line(c);
    if (c->loaded && !c->ownership.edited && c->me->master && line && node_find(c, line->master))
        ASSERT(strcmp(line->master, c->me->master->name) == 0);
}

void ownership_check(const struct cluster *c)
{
    const struct ownership *o = &c->ownership;
    if (!o->live) {
        ASSERT(!o->term && !o->round.request);
        return;
    }
    ASSERT(!o->map->ended);
    check_round(c);
    check_answer(c);
    check_term(c);
    check_grants(c);
    check_role(c);
}
