/* Making frames, and what they tell of others.
 *
 * A PING or PONG carries some nodes, chosen by chance, and everybody whom we suspect. As with Redis, a node is PINGed
 * when nothing was heard of it for half the node timeout, also through others, and each second one of those from whom
 * we have had no answer for longest. A PING of its own is a sign of life, too: of two nodes one asks. But a node that
 * only speaks must be found: what is told to others among many is when it answered somebody, and that may not be long
 * ago.
 *
 * That is little. So in a small cluster, where silence shall be found soon, the first answer that is late makes all
 * masters ask at once:
 *
 *     we ----- PING ---------> A      no answer for LATE_MS: is it dead, or are we cut off?
 *     we ----- PING, A late -> all masters: if they answer, it is A, and each PINGs it now; if they do not, it is us */
#include "cluster/machine.h"

#include <stdio.h>

#include "common/memory/alloc.h"
#include "common/assert.h"

/* How many nodes one decision may draw at random. In a large cluster each draw misses the CPU cache, which takes about
 * 100 ns, and the budget is a few microseconds: less than sending the frame takes. */
enum { DRAWS_MAX = 32 };

/* How often each pair of nodes exchanges a PING and a PONG. */
static msec_t ping_interval(const struct cluster *c, const struct cluster_node *n)
{
    msec_t half = max_ms(c->config.node_timeout_ms / 2, 4);
    if (c->config.node_timeout_ms < 1000)
        return half / 2; /* no time else for the rounds that follow a late answer */
    if (!node_votes(c->me) && !node_votes(n))
        return 2 * half; /* two replicas: nothing depends on what they think of each other */
    return half;
}

/* It was heard of: by its answer, by a PING of its own, or through another one.
 *
 * In a small cluster we ask it at moments of our own, an interval apart, unless it was heard of less than half an
 * interval before. So its peers ask it one after another, whatever makes all talk to all in between, and somebody
 * finds soon that it is silent. */
void ping_later(struct cluster *c, struct cluster_node *n, msec_t heard_at)
{
    n->heard_at = max_ms(n->heard_at, heard_at);
    c->heard_at = max_ms(c->heard_at, heard_at);
    msec_t half = max_ms(c->config.node_timeout_ms / 2, 1);
    if (!n->phase)
        n->phase = 1 + (msec_t)prng_below(&c->rng, 1 << 30);
    if (c->n_nodes <= SMALL_CLUSTER) {
        msec_t interval = ping_interval(c, n), earliest = n->heard_at + interval / 2;
        n->ask_at = earliest + interval - 1 - (earliest + n->phase) % interval;
    } else if (n->to && c->now - n->to->created < CRON_MS) { /* if all links are new, they shall not have one turn */
        n->ask_at = n->ask_at > c->now ? n->ask_at : c->now + CRON_MS + n->phase % half;
    } else {
        n->ask_at = max_ms(n->ask_at, heard_at + half + (msec_t)prng_below(&c->rng, (uint64_t)half / 8 + 1));
    }
}

bool ping_due(const struct cluster *c, const struct cluster_node *n)
{
    msec_t timeout = c->config.node_timeout_ms;
    if (c->now >= n->ask_at)
        return true;
    /* It speaks, but does it answer? Among few we ask it ourselves; among many somebody's answer is enough. */
    return c->n_nodes <= SMALL_CLUSTER ? c->now - n->answered_at > timeout : c->now - n->pong_received > 2 * timeout;
}

static bool may_ping(const struct cluster *c, const struct cluster_node *n)
{
    return n != c->me && !node_is(n, CLUSTER_NODE_HANDSHAKE) && n->to && n->to->up && !n->ping_sent;
}

/* Who should be asked first, in order of time. In a small cluster it is no chance, and masters are asked more often:
 * their silence is what costs. */
static msec_t waits_since(const struct cluster *c, const struct cluster_node *n)
{
    if (c->n_nodes > SMALL_CLUSTER)
        return n->heard_at;
    return n->answered_at + (n->n_slots ? 0 : c->config.node_timeout_ms / 4);
}

void ping_by_chance(struct cluster *c)
{
    struct cluster_node *oldest = NULL;
    bool small = c->n_nodes <= SMALL_CLUSTER;
    for (size_t i = 0; i < (small ? c->n_nodes : DRAWS_MAX); i++) {
        struct cluster_node *n = c->nodes[small ? i : prng_below(&c->rng, c->n_nodes)];
        if (may_ping(c, n) && (!oldest || waits_since(c, n) < waits_since(c, oldest)))
            oldest = n;
    }
    if (oldest)
        send_ping(c, oldest, WIRE_PING);
}

/* A master that hears nothing from anybody is perhaps cut off, and must know soon. */
void ping_in_silence(struct cluster *c)
{
    msec_t quiet = max_ms(2 * CRON_MS, c->config.node_timeout_ms / 10);
    if (c->n_nodes < 6)
        quiet *= 3; /* among so few it is quiet often */
    if (c->n_nodes <= SMALL_CLUSTER && c->me->n_slots && c->now - c->heard_at >= quiet)
        ping_by_chance(c);
}

msec_t patience(const struct cluster *c, const struct cluster_node *n)
{
    msec_t least = max_ms(LATE_MS, c->config.node_timeout_ms / 50);
    return max_ms(least, min_ms(2 * n->took_ms, c->config.node_timeout_ms / 8)); /* it may be far away */
}

/* ---- making frames ---- */

static void header_refresh(struct cluster *c, struct cluster_node *of)
{
    if (c->header_of == of && c->header_version == c->slots_version)
        return;
    slots_bitmap(c, of, c->header_slots);
    for (size_t i = 0; c->migrations.n_running && i < WIRE_SLOTS; i++)
        c->header_slots[i] &= (uint8_t)~c->migrations.withheld[i];
    c->header_of = of;
    c->header_version = c->slots_version;
}

struct frame frame_begin(struct cluster *c, enum wire_type type)
{
    struct cluster_node *of = c->me->master ? c->me->master : c->me;
    header_refresh(c, of);
    bool tls = c->config.tls_cluster;
    struct frame f = {
        .type = (uint16_t)type,
        .port = tls ? c->config.tls_port : c->config.port,
        .other_port = tls ? c->config.port : c->config.tls_port,
        .bus_port = c->config.bus_port,
        .flags = (uint16_t)(c->me->flags | CLUSTER_NODE_EXTENSIONS | WIRE_TAKES_SHORT),
        .state = !c->ok,
        .mflags[1] = WIRE_OURO | PROTOCOL_CURRENT,
        .current_epoch = c->current_epoch,
        .config_epoch = of->config_epoch,
        .offset = (uint64_t)c->repl.offset,
        .lineage = data_lineage(c),
        .quiet = (uint32_t)c->repl.quiet,
        .protection = (uint8_t)cluster_protection(c),
        .defaults = (uint8_t)c->defaults.record,
        .ownership = ownership_support(c) | WIRE_MAP_SEATS,
        .sender = c->me->name,
        .slots = c->header_slots,
        .master = c->me->master ? c->me->master->name : NULL,
    };
    memcpy(f.ip, c->announce_ip, CLUSTER_IP);
    if (manual_heir_may_proceed(c))
        f.mflags[0] |= WIRE_PAUSED;
    return f;
}

struct bytes frame_end(struct cluster *c, const struct frame *f)
{
    size_t n = wire_size(f);
    char *p = arena_alloc(&c->out->arena, n);
    wire_encode(f, p);
    return bytes_of(p, n);
}

static uint32_t wall_seconds(const struct cluster *c, msec_t t)
{
    return t ? (uint32_t)((c->wall - (c->now - t)) / 1000) : 0;
}

static void gossip_add(struct cluster *c, struct frame *f, char *room, struct cluster_node *n)
{
    bool tls = c->config.tls_cluster;
    struct gossip_entry e = {
        .name = n->name,
        .ping_sent_s = n->late_at ? wall_seconds(c, n->ping_sent) : 0, /* no news before it is late */
        .pong_received_s = wall_seconds(c, c->n_nodes <= SMALL_CLUSTER ? n->heard_at : n->pong_received),
        .port = tls ? n->tls_port : n->port,
        .other_port = tls ? n->port : n->tls_port,
        .bus_port = n->bus_port,
        .flags = n->flags,
    };
    memcpy(e.ip, n->ip, CLUSTER_IP);
    wire_gossip_put(room + (size_t)f->count * WIRE_GOSSIP, &e);
    f->count++;
}

static bool worth_telling(const struct cluster *c, const struct cluster_node *n, const struct cluster_node *to)
{
    return n != c->me && n != to && n->picked != c->frames && !n->hearsay &&
           !node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_HANDSHAKE) && (node_votes(n) || (n->to && n->to->up));
}

/* What a frame shall tell: `wanted` nodes by chance, one in particular (or NULL), and always all suspects. */
struct news {
    size_t wanted;
    struct cluster_node *about;
    bool shared;          /* the frame also goes to other nodes, which may not be Ouro */
    bool has_history;     /* it is like a shared frame, but goes to one sibling */
    bool counts_messages; /* The frame follows them on their link. */
    const char *banned;   /* the ID of the receiver, if this node has forgotten it */
};

static void add_gossip(struct cluster *c, struct frame *f, struct cluster_node *to, struct news news)
{
    size_t wanted = news.wanted;
    size_t suspects = 0, most = UINT16_MAX - wanted;
    LIST_EACH(&c->suspects, s)
        suspects++;
    suspects = suspects < most ? suspects : most;
    char *room = arena_alloc(&c->out->arena, (wanted + suspects + 1) * WIRE_GOSSIP);
    c->frames++;
    if (news.about)
        gossip_add(c, f, room, news.about);
    struct prng ahead = c->rng;
    for (size_t i = 0; c->n_nodes > SMALL_CLUSTER && i < wanted; i++)
        node_prefetch(c->nodes[prng_below(&ahead, c->n_nodes)]);
    for (size_t draws = 0; draws < DRAWS_MAX && f->count < wanted; draws++) {
        struct cluster_node *n = c->nodes[prng_below(&c->rng, c->n_nodes)];
        if (!worth_telling(c, n, to))
            continue;
        n->picked = c->frames;
        gossip_add(c, f, room, n);
    }
    LIST_EACH(&c->suspects, s) {
        struct cluster_node *n = LIST_ITEM(s, struct cluster_node, in_suspects);
        if (!suspects--)
            break;
        if (n != to)
            gossip_add(c, f, room, n);
    }
    f->gossip = bytes_of(room, (size_t)f->count * WIRE_GOSSIP);
}

/* Gossip has two budgets. An idle cluster must not send more bytes than it would with Redis, whose frames describe a
 * tenth of the nodes and at least three. Gossip also takes at most half as much as the frame's header, which is ten
 * entries; with a thousand nodes, each of them still receives thousands of entries per second. */
static size_t gossip_wanted(const struct cluster *c)
{
    enum { LEAST = 3, MOST = WIRE_HEADER / 2 / WIRE_GOSSIP };
    size_t tenth = c->n_nodes / 10, others = c->n_nodes > 2 ? c->n_nodes - 2 : 0;
    size_t wanted = tenth < LEAST ? LEAST : tenth > MOST ? MOST : tenth;
    return wanted < others ? wanted : others;
}

static size_t put_extensions(struct cluster *c, const struct cluster_figures *figures, char *p, uint16_t *ret_count)
{
    size_t n = 0;
    uint16_t count = 0;
    const char *texts[] = { c->hostname, c->human };
    for (uint16_t type = WIRE_EXT_HOSTNAME; type <= WIRE_EXT_NODENAME; type++)
        if (texts[type][0]) {
            struct wire_ext x = { .type = type, .text = bytes_of_str(texts[type]) };
            n += wire_ext_put(p ? p + n : NULL, &x);
            count++;
        }
    for (size_t i = 0; i < c->n_forgotten && count < 1024; i++) {
        msec_t left = c->forgotten[i].until - c->now;
        if (left < 1000)
            continue;
        struct wire_ext x = { .type = WIRE_EXT_FORGOTTEN, .name = c->forgotten[i].name };
        x.ttl_s = (uint64_t)left / 1000;
        n += wire_ext_put(p ? p + n : NULL, &x);
        count++;
    }
    struct wire_ext shard = { .type = WIRE_EXT_SHARD, .text = bytes_of(c->me->shard, CLUSTER_NAME) };
    n += wire_ext_put(p ? p + n : NULL, &shard);
    count++;
    if (figures) {
        struct wire_ext x = { .type = WIRE_EXT_FIGURES, .figures = *figures };
        n += wire_ext_put(p ? p + n : NULL, &x);
        count++;
    }
    *ret_count = count;
    return n;
}

/* Only to those who know what it is: servers before 7.0 drop frames that have more than they understand. */
void add_extensions(struct cluster *c, struct frame *f, const struct cluster_figures *metrics,
                    const struct wire_ext *witness)
{
    size_t n = put_extensions(c, metrics, NULL, &f->extensions);
    char *p = arena_alloc(&c->out->arena, n + (witness ? wire_ext_put(NULL, witness) : 0));
    put_extensions(c, metrics, p, &f->extensions);
    if (witness) {
        n += wire_ext_put(p + n, witness);
        f->extensions++;
    }
    f->ext = bytes_of(p, n);
    f->mflags[0] |= WIRE_EXT_DATA;
}

void frame_add_extension(struct cluster *c, struct frame *f, const struct wire_ext *x)
{
    char *p = arena_alloc(&c->out->arena, f->ext.n + wire_ext_put(NULL, x));
    if (f->ext.n)
        memcpy(p, f->ext.p, f->ext.n);
    f->ext = bytes_of(p, f->ext.n + wire_ext_put(p + f->ext.n, x));
    f->extensions++;
    f->mflags[0] |= WIRE_EXT_DATA;
}

/* Redis logs every unknown extension, so the zone goes only to Ouro nodes and to those that have named their own. */
static void add_zone(struct cluster *c, struct frame *f, const struct cluster_node *to)
{
    if (!c->zone[0] || !f->extensions || !(node_is_ouro(to) || to->zone))
        return;
    frame_add_extension(c, f, &(struct wire_ext){ .type = WIRE_EXT_ZONE, .text = bytes_of_str(c->zone) });
}

static struct bytes ping_frame(struct cluster *c, struct cluster_node *to, enum wire_type type, struct news news)
{
    struct frame f = frame_begin(c, type);
    if (to && type != WIRE_PONG)
        trust_stamp(c, to, &f);
    if (to && !news.shared && outdated_is_recorded(c, to))
        f.ownership |= WIRE_OUTDATED;
    if (to && !news.shared)
        f.mflags[2] = fitness_flags_for(c, to);
    if (type == WIRE_PONG && !news.shared)
        f.mflags[0] |= c->asker_gap;
    add_gossip(c, &f, to, news);
    struct wire_ext space;
    if (to && to->extensions && !news.shared)
        add_extensions(c, &f, load_gossip_for(c, to), witnesses_extension_for(c, to, &space));
    else if (to && to->extensions)
        add_extensions(c, &f, NULL, NULL);
    if (news.banned)
        frame_add_extension(c, &f, &(struct wire_ext){ .type = WIRE_EXT_FORGOTTEN, .name = news.banned });
    if (to && !news.shared)
        add_zone(c, &f, to);
    if (to && (!news.shared || news.has_history))
        histories_extend(c, &f, to);
    if (!news.shared)
        ownership_extend(c, &f, to);
    if (news.counts_messages)
        message_counts_extend(c, &f, to);
    return frame_end(c, &f);
}

/* ---- sending ---- */

static void note_ping(struct cluster *c, struct cluster_node *n)
{
    ASSERT(n->n_probes < PROBES);
    n->probes[n->n_probes++] = (struct probe){ c->now, c->steps };
    if (!n->ping_sent)
        n->ping_sent = c->now;
}

/* Answers are counted off against PINGs in their order, so one that never left must not be among them. It stays as good
 * as unanswered: a node that can say nothing must notice that nobody hears it. */
void pings_unsent(struct cluster *c)
{
    for (size_t i = 0; i < c->n_nodes; i++) {
        struct cluster_node *n = c->nodes[i];
        while (n->n_probes && n->probes[n->n_probes - 1].step >= c->save_step)
            n->n_probes--;
    }
}

/* A node that could not connect back in time has forgotten this one, and only a MEET makes it try again. Once it has
 * known this node, it forgets it only on an operator's order, which must stand. */
static bool needs_another_meet(const struct cluster *c, const struct cluster_node *n)
{
    return n->awaits_meet && !n->from && c->now - n->created > c->config.node_timeout_ms;
}

static void ping_with(struct cluster *c, struct cluster_node *n, enum wire_type type, struct news news)
{
    if (!n->to || !n->to->up || n->n_probes == PROBES)
        return;
    if (needs_another_meet(c, n))
        type = WIRE_MEET;
    note_ping(c, n);
    news.counts_messages = true;
    node_send(c, n, ping_frame(c, n, type, news), type);
}

void send_ping(struct cluster *c, struct cluster_node *n, enum wire_type type)
{
    ping_with(c, n, type, (struct news){ .wanted = gossip_wanted(c) });
}

void send_report(struct cluster *c, struct cluster_node *n)
{
    ping_with(c, n, WIRE_PING, (struct news){ 0 });
}

/* The cost is quadratic in the number of nodes that take part, so in a large cluster only masters do, if they are few.
 * If there are only three, an isolated one of an earlier release would still accept writes when it is replaced. */
bool shares_late_answers(const struct cluster *c, const struct cluster_node *n)
{
    return c->n_nodes <= SMALL_CLUSTER ||
           (c->voters > 3 && c->voters <= SMALL_CLUSTER && node_votes(c->me) && node_votes(n));
}

/* `late` has not answered in time. Those who can make a verdict of it shall know, and look at it themselves. */
void late_answer(struct cluster *c, struct cluster_node *late)
{
    late->late_at = late->ping_sent;
    for (size_t i = 0; i < c->n_nodes; i++) {
        struct cluster_node *n = c->nodes[i];
        if (n != c->me && n != late && node_votes(n) && !node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL))
            ping_with(c, n, WIRE_PING, (struct news){ .about = late });
    }
}

static void pong_with(struct cluster *c, struct cluster_link *l, struct news news)
{
    news.wanted = gossip_wanted(c);
    link_send(c, l, ping_frame(c, l->node, WIRE_PONG, news), WIRE_PONG);
    memmove(l->pong_steps + 1, l->pong_steps, sizeof(l->pong_steps) - sizeof(*l->pong_steps));
    l->pong_steps[0] = c->steps;
}

void send_pong(struct cluster *c, struct cluster_link *l)
{
    pong_with(c, l, (struct news){ 0 });
}

void send_pong_to_forgotten(struct cluster *c, struct cluster_link *l)
{
    pong_with(c, l, (struct news){ .banned = l->sender });
}

/* The peer counts answers off against its PINGs too. Without the missing ones, it would take each later answer for that
 * of an older PING. It would then find this node late for as long as the link lasts, and might never earn its lease. */
void pongs_unsent(struct cluster *c)
{
    for (size_t i = 0; i < c->n_links; i++) {
        struct cluster_link *l = c->links[i];
        for (int k = 0; k < PROBES; k++)
            l->pongs_owed += l->pongs_owed < PROBES && l->pong_steps[k] && l->pong_steps[k] >= c->save_step;
        memset(l->pong_steps, 0, sizeof(l->pong_steps));
    }
}

void pongs_repay(struct cluster *c)
{
    for (size_t i = 0; i < c->n_links; i++)
        for (struct cluster_link *l = c->links[i]; l->pongs_owed; l->pongs_owed--)
            send_pong(c, l);
}

/* What it claimed elsewhere it shall repeat where we know who speaks. Not more often than every 10 ms. */
void probe(struct cluster *c, struct cluster_node *n)
{
    if (n->n_probes == 0 || (n->n_probes < PROBES && c->now - n->probes[n->n_probes - 1].at >= 10))
        send_report(c, n);
    else
        n->probe_again = true;
}

void broadcast(struct cluster *c, struct bytes bytes, enum wire_type type)
{
    for (size_t i = 0; i < c->n_nodes; i++)
        if (!node_is(c->nodes[i], CLUSTER_NODE_MYSELF | CLUSTER_NODE_HANDSHAKE))
            node_send(c, c->nodes[i], bytes, type);
}

/* News of ourselves, without gossip: one frame for all who know extensions, one for the others. */
void broadcast_pong(struct cluster *c, struct cluster_node *siblings_of)
{
    struct bytes plain = { 0 }, extended = { 0 };
    for (size_t i = 0; i < c->n_nodes; i++) {
        struct cluster_node *n = c->nodes[i];
        if (node_is(n, CLUSTER_NODE_MYSELF | CLUSTER_NODE_HANDSHAKE) || !n->to || !n->to->up)
            continue;
        if (siblings_of && n->master != siblings_of)
            continue;
        struct bytes *b = n->extensions ? &extended : &plain;
        if (!b->n || siblings_of)
            *b = ping_frame(c, n, WIRE_PONG, (struct news){ .shared = true, .has_history = siblings_of != NULL });
        node_send(c, n, *b, WIRE_PONG);
    }
}

/* ---- reading ---- */

/* Another one has heard of `n`, or waits for it. */
static void take_signs(struct cluster *c, struct cluster_node *n, const struct gossip_entry *e, bool from_ouro)
{
    if (node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL) || n->ping_sent || n->n_reports)
        return;
    msec_t at = (msec_t)e->pong_received_s * 1000 - c->wall + c->now;
    /* A sender whose clock is ahead makes old news look recent, which delays our next PING by that much. The budget for
     * this delay is 1/32 of the node timeout. Ignoring a time beyond it only makes us ask the node ourselves. */
    if (at > n->pong_received && at - c->now <= c->config.node_timeout_ms / 32) {
        n->pong_received = min_ms(at, c->now);
        ping_later(c, n, n->pong_received);
    }
    if (e->ping_sent_s && from_ouro && shares_late_answers(c, n)) /* Redis names all who owe one */
        probe(c, n);
}

static void meet_by_hearsay(struct cluster *c, const struct gossip_entry *e)
{
    if (e->flags & (CLUSTER_NODE_NOADDR | CLUSTER_NODE_HANDSHAKE) || !e->ip[0] || !e->bus_port ||
        c->n_hearsay >= HEARSAY_MAX || c->n_nodes >= NODES_MAX || nodes_blacklisted(c, e->name))
        return;
    struct cluster_node *n =
        node_add(c, e->name, e->flags & CLUSTER_NODE_REPLICA ? CLUSTER_NODE_REPLICA : CLUSTER_NODE_MASTER);
    n->hearsay = true;
    c->n_hearsay++;
    address_init(n, address_in_gossip(c, e));
    n->pong_received = n->answered_at = c->now;
    ping_later(c, n, c->now);
    save_later(c);
    c->todo_state = true;
}

/* Reports of failure are taken where the sender's word counts; elsewhere they make us ask it. Nodes and addresses: only
 * from the answers to what we asked. */
void gossip_take(struct cluster *c, struct cluster_node *sender, const struct frame *f, const struct cluster_link *l)
{
    bool proved = l->to, counts = trusted(l, sender), ask = false;
    for (size_t i = 0; i < f->count; i++) {
        struct gossip_entry e;
        if (!wire_gossip_get(f->gossip, i, &e))
            continue;
        struct cluster_node *n = node_find(c, e.name);
        if (n == c->me)
            continue;
        if (!n) {
            if (proved)
                meet_by_hearsay(c, &e);
            continue;
        }
        bool failing = e.flags & (CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL);
        if (!failing)
            n->vouched_at = c->now;
        if (counts && node_may_report(sender) && n != sender)
            failure_report(c, n, sender, failing);
        else if (!counts && failing)
            ask = true;
        if (counts && (e.flags & (CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL)) == CLUSTER_NODE_PFAIL && n != sender)
            failure_doubted(c, n, sender);
        if (e.flags & (CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL | CLUSTER_NODE_NOADDR))
            continue;
        if (counts)
            take_signs(c, n, &e, node_is_ouro(sender));
        if (proved && n != sender && (n->ping_sent || !n->to))
            address_reported(c, n, address_in_gossip(c, &e));
    }
    if (ask)
        probe(c, sender);
}
