/* Carries the witness messages of strong mode (common/witness.h) over the cluster bus.
 *
 * Every Ouro node is a witness, whatever its own `strong` setting is. Two Ouro nodes name their witness IDs in their
 * PINGs and PONGs if one of them is in strong mode. Questions and answers do not wait for the next PING; each is sent
 * in a PONG of its own.
 *
 * A node in strong mode also selects the witnesses for its shard (witness_choice.c) and reports them to replication,
 * which changes the shard's list one witness at a time (replication/strong_witness.c). */
#include "cluster/machine.h"

#include <stdlib.h>

#include "cluster/placement.h"
#include "common/crc64.h"
#include "common/memory/alloc.h"

enum { REPORT_MS = 1000 };

static struct wire_ext extension(const struct cluster *c, struct witness_line line)
{
    const struct cluster_strong *s = &c->repl.strong;
    return (struct wire_ext){ .type = WIRE_EXT_WITNESS, .witness = { line, s->needs_successor, s->on, s->serves } };
}

const struct wire_ext *witnesses_extension_for(const struct cluster *c, const struct cluster_node *to,
                                               struct wire_ext *space)
{
    if (!to->proves || !(c->repl.strong.on || to->is_strong))
        return NULL;
    *space = extension(c, witness_here(&c->witnesses.own));
    return space;
}

static void witnesses_send(struct cluster *c, struct cluster_node *to, struct witness_line line)
{
    if (!to->proves)
        return;
    struct frame f = frame_begin(c, WIRE_PONG);
    struct wire_ext x = extension(c, line);
    add_extensions(c, &f, load_gossip_for(c, to), &x);
    node_send(c, to, frame_end(c, &f), WIRE_PONG);
}

void witnesses_announce(struct cluster *c, struct cluster_node *to)
{
    witnesses_send(c, to, witness_here(&c->witnesses.own));
}

void witnesses_ask(struct cluster *c, const struct witness_line *question)
{
    struct witness_line answer;
    bool is_own = question->witness == c->witnesses.own.id; /* this node was selected before it joined the shard */
    if (is_own && witness_answer(&c->witnesses.own, question, &answer) && answer.kind == WITNESS_SAYS)
        act(c, CLUSTER_WITNESS_ANSWER)->witness.line = answer;
    for (size_t i = 0; i < c->n_nodes; i++)
        if (c->nodes[i]->witness_id == question->witness)
            witnesses_send(c, c->nodes[i], *question);
}

static void take_line(struct cluster *c, struct cluster_node *sender, const struct witness_line *line)
{
    struct witness_line answer;
    if (line->kind == WITNESS_ASK) {
        round_heard_candidate(c, sender);
        if (!port_check_delays_vote(c, sender) && witness_answer(&c->witnesses.own, line, &answer))
            witnesses_send(c, sender, answer);
        return;
    }
    if (sender->witness_id != line->witness)
        witnesses_reconsider(c);
    sender->witness_id = line->witness;
    if (line->kind == WITNESS_SAYS)
        act(c, CLUSTER_WITNESS_ANSWER)->witness.line = *line;
}

void witnesses_take(struct cluster *c, const struct cluster_link *l, struct cluster_node *sender, const struct frame *f)
{
    if (!l->to && !l->proved)
        return;
    size_t at = 0;
    struct wire_ext x;
    while (wire_ext_find(f->ext, WIRE_EXT_WITNESS, &at, &x)) {
        bool is_new = x.witness.strong && !sender->is_strong && x.witness.line.kind == WITNESS_HERE;
        sender->is_strong = x.witness.strong;
        sender->needs_successor = x.witness.needs_successor;
        if (sender->needs_successor) /* Deposed members can replace each other forever, and only FORCE ends that. */
            sender->served_until = 0;
        else if (sender->serves_strongly)
            sender->served_until = c->now;
        sender->serves_strongly = x.witness.serves;
        if (sender->is_strong)
            witness_use(&c->witnesses.own);
        take_line(c, sender, &x.witness.line);
        if (is_new)
            witnesses_announce(c, sender);
    }
}

struct witness *cluster_witness(struct cluster *c)
{
    return &c->witnesses.own;
}

/* ---- the witnesses that this shard lists ---- */

/* A member's incarnation in the list stands for its own vote. Returns NULL for that of another member. */
static const struct cluster_node *listed_node(const struct cluster *c, int i)
{
    uint64_t id = c->repl.witnesses[i];
    if (id == c->repl.incarnation || id == c->witnesses.own.id)
        return c->me;
    for (size_t k = 0; k < c->n_nodes; k++)
        if (c->nodes[k]->witness_id == id)
            return c->nodes[k];
    return NULL;
}

/* The FAIL flag outlasts a failure, so the link decides whether a flagged node is back. */
static bool is_silent(const struct cluster *c, const struct cluster_node *n)
{
    return node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL) &&
           (!n->to || !n->to->up || (n->ping_sent && c->now - n->ping_sent > c->config.node_timeout_ms / 2));
}

bool witnesses_are_missing(const struct cluster *c)
{
    int present = 0;
    for (int i = 0; i < c->repl.witnesses_n; i++) {
        const struct cluster_node *n = listed_node(c, i);
        present += n && !is_silent(c, n);
    }
    return c->repl.needs_votes && 2 * present <= c->repl.witnesses_n;
}

uint64_t cluster_id_prefix(const char *name)
{
    char digits[17] = "";
    memcpy(digits, name, sizeof(digits) - 1);
    return strtoull(digits, NULL, 16);
}

int cluster_witnesses(const struct cluster *c, const struct cluster_node *n, uint64_t ret[CLUSTER_WITNESSES])
{
    if (n != c->me) {
        memcpy(ret, n->figures.witnesses, sizeof(n->figures.witnesses));
        return n->is_strong && !n->figures.is_known ? -1 : n->figures.witnesses_n;
    }
    for (int i = 0; i < c->repl.witnesses_n; i++) {
        const struct cluster_node *witness = listed_node(c, i);
        ret[i] = witness ? cluster_id_prefix(witness->name) : 0;
    }
    return c->repl.witnesses_n;
}

/* ---- the candidates for this shard ---- */

/* A node that is only suspected stays eligible. Otherwise a shard that is cut off would give up all its witnesses, and
 * its replicas could not replace the master later. */
static bool is_eligible(const struct cluster *c, const struct cluster_node *n)
{
    return n->witness_id && !same_shard(n, c->me) && !node_is(n, CLUSTER_NODE_FAIL);
}

/* Lower is better. Masters come before replicas because a failover needs most of them anyway. The hash gives all
 * members of a shard the same order, and spreads the witnesses of different shards over the cluster. */
static uint64_t rank(const struct cluster *c, const struct cluster_node *n)
{
    uint64_t hash = crc64(crc64(0, bytes_of_str(c->me->shard)), bytes_of_str(n->name));
    return is_eligible(c, n) ? (uint64_t)!node_votes(n) << 62 | prng_split(&hash) >> 2 : PLACEMENT_INELIGIBLE;
}

static struct placement_node describe(const struct cluster *c, const struct cluster_node *n)
{
    struct cluster_node_view v;
    cluster_view(c, n, &v);
    int role = n->n_slots ? PLACEMENT_MASTER : PLACEMENT_UNUSED;
    return (struct placement_node){
        .host = v.ip,
        .zone = v.zone,
        .master = n->master ? (int)n->master->index : role,
        .seat = n->seat,
        .barred = n != c->me && (!n->is_strong || node_is(n, CLUSTER_NODE_FAIL)),
    };
}

static uint64_t id_of(const struct cluster *c, const struct cluster_node *n)
{
    return n == c->me ? witness_here(&c->witnesses.own).witness : n->witness_id;
}

/* One or two shards have too few nodes outside a shard. They need a majority of their three voters in any case, so
 * those are the witnesses, even if they are members or have failed. */
static struct placement_witnesses select_voters(const struct cluster *c)
{
    struct placement_witnesses list = { 0 };
    for (size_t i = 0; i < c->n_nodes && list.n < PLACEMENT_WITNESSES; i++)
        if (node_votes(c->nodes[i]) && id_of(c, c->nodes[i]))
            list.nodes[list.n++] = (int)i;
    return list;
}

static struct placement_witnesses select_best(const struct cluster *c)
{
    struct placement_node *nodes = mem_alloc(c->n_nodes * sizeof(*nodes));
    uint64_t *ranks = mem_alloc(c->n_nodes * sizeof(*ranks));
    for (size_t i = 0; i < c->n_nodes; i++) {
        nodes[i] = describe(c, c->nodes[i]);
        ranks[i] = rank(c, c->nodes[i]);
    }
    const struct cluster_node *master = c->me->master ? c->me->master : c->me;
    struct placement_witnesses *present = &nodes[master->index].witnesses;
    for (; present->n < c->repl.witnesses_n; present->n++) {
        const struct cluster_node *n = listed_node(c, present->n);
        present->nodes[present->n] = n ? (int)n->index : -1;
    }
    struct placement_witnesses best = placement_choose_witnesses(nodes, (int)c->n_nodes, (int)master->index, ranks);
    mem_free(ranks);
    mem_free(nodes);
    return best;
}

static void report(struct cluster *c, enum cluster_action_kind kind, const struct cluster_node *n)
{
    struct cluster_action *a = act(c, kind);
    a->witness.line = (struct witness_line){ .kind = WITNESS_HERE, .witness = id_of(c, n) };
    a->witness.name = arena_copy(&c->out->arena, bytes_of(n->name, CLUSTER_NAME));
    a->witness.ip = arena_copy(&c->out->arena, bytes_of_str(address_ip(n)));
    a->witness.local = strcmp(n->ip, c->me->ip) == 0;
}

void witnesses_forget(struct cluster *c, struct cluster_node *n)
{
    if (n->is_witness)
        report(c, CLUSTER_WITNESS_GONE, n);
    n->is_witness = false;
}

void witnesses_reconsider(struct cluster *c)
{
    c->witnesses.report_at = 0;
}

void witnesses_step(struct cluster *c)
{
    if (!c->repl.strong.on || c->now < c->witnesses.report_at)
        return;
    c->witnesses.report_at = c->now + REPORT_MS;
    struct placement_witnesses best = c->voters > c->size && c->size < 3 ? select_voters(c) : select_best(c);
    for (int i = 0; i < best.n; i++) {
        struct cluster_node *n = c->nodes[best.nodes[i]];
        n->is_witness = true;
        if (!node_is(n, CLUSTER_NODE_PFAIL))
            report(c, CLUSTER_WITNESS_HEARD, n);
    }
    for (size_t i = 0; i < c->n_nodes; i++) {
        bool selected = false;
        for (int k = 0; k < best.n; k++)
            selected |= best.nodes[k] == (int)i;
        if (!selected)
            witnesses_forget(c, c->nodes[i]);
    }
}
