/* Finds the servers that have started without their data (see catalog.h). No command in the log shows that, but the
 * slots pass to a history that does not continue the one that had them. */
#include "catalog.h"
#include "common/memory/alloc.h"
#include "tools/slots/transfer/arguments.h"

#define ALL_SLOTS "0-16383"

/* What the points so far say about one history. */
struct holder {
    bool is_known;  /* It has appeared, perhaps without slots. */
    bool has_slots; /* No other shard is known to have taken all of them. */
    bool has_data;  /* The offsets of `last.shard` are those of a point that the archiver had recorded in full. */
    int64_t generation;
    struct restart last;
};

static const struct shard *shard_of(const struct point *p, const struct history *h)
{
    for (const struct shard *s = p->shards; s < p->shards + p->n; s++)
        if (s->history == h)
            return s;
    return NULL;
}

static bool overlaps(const char *ranges, const char *others)
{
    uint8_t slots[SLOTS] = { 0 }, theirs[SLOTS] = { 0 };
    (void)(slot_ranges_parse(ranges, slots, 1) && slot_ranges_parse(others, theirs, 1));
    for (int slot = 0; slot < SLOTS; slot++)
        if (slots[slot] && theirs[slot])
            return true;
    return false;
}

/* A migration also passes slots to a history of another origin, but that is on another node of the same cluster. The
 * origin 1 stands for data from another program. Ouro 0.3.0 did not record origins. */
static bool has_lost_data(const struct holder *old, const struct shard *s, const struct point *p, bool is_new)
{
    const struct shard *before = &old->last.shard;
    bool is_same_node = strcmp(before->node, s->node) == 0;
    if (history_descends(s->history, before->history) || !overlaps(before->slots, s->slots))
        return false;
    if (old->generation != p->contacts.generation)
        return true;
    if (!before->origin || !s->origin)
        return is_same_node && !s->history->parent;
    bool is_only_shard = strcmp(before->slots, ALL_SLOTS) == 0 && strcmp(s->slots, ALL_SLOTS) == 0;
    return s->origin > 1 && s->origin != before->origin && (is_same_node || (is_only_shard && is_new));
}

static void find_predecessors(struct restarts *r, const struct point *p, const struct shard *s, bool is_new)
{
    for (struct holder *old = r->holders; old < r->holders + r->holders_n; old++) {
        if (!old->has_slots || !old->has_data || shard_of(p, old->last.shard.history) ||
            !has_lost_data(old, s, p, is_new))
            continue;
        old->has_slots = false;
        old->last.successor = s->history;
        r->found = mem_realloc(r->found, (r->n + 1) * sizeof(*r->found));
        r->found[r->n++] = old->last;
    }
}

static void keep_text(struct catalog *c, const char **kept, const char *text)
{
    if (!*kept || strcmp(*kept, text) != 0)
        *kept = arena_printf(&c->arena, "%s", text).p;
}

static void remember(struct holder *h, struct catalog *c, const struct point *p, const struct shard *s)
{
    struct shard *last = &h->last.shard;
    h->has_slots = true;
    h->generation = p->contacts.generation;
    h->last.second = p->flaw ? h->last.second : point_second(p->time_ms);
    if (s->flaw && !s->was_recorded)
        return;
    h->has_data = true;
    keep_text(c, &last->node, s->node);
    keep_text(c, &last->address, s->address);
    keep_text(c, &last->slots, s->slots);
    keep_text(c, &last->importing, s->importing);
    last->history = s->history;
    last->limit = last->at = s->at;
    last->origin = s->origin;
    last->needed = s->needed;
}

/* Once every slot has an owner, the other histories have handed theirs over. */
static void forget_former_holders(struct restarts *r, const struct catalog *c, const struct point *p)
{
    for (size_t i = 0; i < r->holders_n; i++) {
        const struct shard *s = r->holders[i].has_slots ? shard_of(p, c->histories[i]) : NULL;
        r->holders[i].has_slots = s && s->slots[0];
    }
}

void restarts_note(struct restarts *r, struct catalog *c, const struct point *p)
{
    r->n = 0;
    if (r->holders_n < c->n) {
        r->holders = mem_realloc(r->holders, c->n * sizeof(*r->holders));
        memset(r->holders + r->holders_n, 0, (c->n - r->holders_n) * sizeof(*r->holders));
        r->holders_n = c->n;
    }
    for (const struct shard *s = p->shards; s < p->shards + p->n; s++) {
        struct holder *h = &r->holders[s->history->index];
        if (s->slots[0] && !h->has_slots)
            find_predecessors(r, p, s, !h->is_known);
        h->is_known = true;
        if (s->slots[0])
            remember(h, c, p, s);
    }
    if (p->has_all_owners && p->layout != r->layout)
        forget_former_holders(r, c, p);
    r->layout = p->layout;
}

void restarts_done(struct restarts *r)
{
    mem_free(r->holders);
    mem_free(r->found);
    *r = (struct restarts){ 0 };
}
