/* Frames, by kind. What anybody may change with them:
 *
 *   an unknown sender     nothing, but for MEET, which begins a handshake (few at a time)
 *   a known name on a     a request for a vote (granted only after proof); all else that it claims makes us PING it
 *   link that we accepted
 *   ... that is trusted   failure reports (a majority of them counts), published messages, votes, its offset, MFSTART
 *                         (trust.c)
 *   the answer on a link  everything: there sits who listens at the node's address
 *   that we opened                                                                              */
#include "cluster/machine.h"

#include <stdio.h>

#include "common/assert.h"

static const char *frame_ip(const struct frame *f, const struct cluster_link *l)
{
    return f->ip[0] ? f->ip : l->peer_ip;
}

static void frame_ports(const struct cluster *c, const struct frame *f, uint16_t *ret_port, uint16_t *ret_tls)
{
    bool tls = c->config.tls_cluster;
    *ret_port = tls ? f->other_port : f->port;
    *ret_tls = tls ? f->port : f->other_port;
}

/* ---- addresses ---- */

static bool has_ports(const struct frame *f)
{
    return f->port + f->other_port != 0 && f->bus_port;
}

static bool ports_differ(const struct cluster *c, const struct cluster_node *n, const struct frame *f)
{
    uint16_t port, tls_port;
    frame_ports(c, f, &port, &tls_port);
    return port != n->port || tls_port != n->tls_port || f->bus_port != n->bus_port;
}

static bool address_differs(const struct cluster *c, const struct cluster_node *n, const struct frame *f,
                            const struct cluster_link *l)
{
    const char *ip = f->ip[0] || !l->to ? frame_ip(f, l) : n->ip;
    return strcmp(ip, n->ip) != 0 || ports_differ(c, n, f);
}

static void address_take(struct cluster *c, struct cluster_node *n, const struct frame *f, const struct cluster_link *l)
{
    uint16_t port, tls_port;
    frame_ports(c, f, &port, &tls_port);
    if (f->ip[0] || !l->to)
        snprintf(n->ip, CLUSTER_IP, "%s", frame_ip(f, l));
    n->port = port;
    n->tls_port = tls_port;
    n->bus_port = f->bus_port;
    n->flags &= (uint16_t)~CLUSTER_NODE_NOADDR;
    save_later(c);
    if (c->me->master == n)
        follow_master(c, false);
}

/* Nobody tells us our own address but those who reach us by it. */
static void learn_own_ip(struct cluster *c, const struct cluster_link *l, const struct frame *f, bool known)
{
    if (c->announce_ip[0] || l->to || !l->local_ip[0])
        return;
    if (c->me->ip[0] && !(f->type == WIRE_MEET && known))
        return;
    if (strcmp(c->me->ip, l->local_ip) == 0)
        return;
    memcpy(c->me->ip, l->local_ip, CLUSTER_IP);
    trace(c, CLUSTER_TRACE_NOTICE, "IP address for this node updated to %s", c->me->ip);
    save_later(c);
}

/* ---- joining ---- */

static void stranger_meets(struct cluster *c, const struct cluster_link *l, const struct frame *f)
{
    const char *ip = frame_ip(f, l);
    if (c->n_strangers >= HANDSHAKES_MAX || c->n_nodes >= NODES_MAX || !ip[0] || !f->bus_port)
        return;
    for (size_t i = 0; i < c->n_nodes; i++)
        if (node_is(c->nodes[i], CLUSTER_NODE_HANDSHAKE) && strcmp(c->nodes[i]->ip, ip) == 0 &&
            c->nodes[i]->bus_port == f->bus_port)
            return;
    struct cluster_node *n = node_add(c, NULL, CLUSTER_NODE_HANDSHAKE);
    n->stranger = true;
    c->n_strangers++;
    snprintf(n->ip, CLUSTER_IP, "%s", ip);
    frame_ports(c, f, &n->port, &n->tls_port);
    n->bus_port = f->bus_port;
    node_connect(c, n);
}

/* The answer to our first PING or MEET. NULL: the record is gone. */
static struct cluster_node *handshake_done(struct cluster *c, struct cluster_link *l, struct cluster_node *known,
                                           const struct frame *f)
{
    struct cluster_node *n = l->node;
    if (known || memcmp(f->sender, c->me->name, CLUSTER_NAME) == 0) {
        /* Somebody whom we know already (or we ourselves). Its address is what this link has just proved. */
        if (known && (!known->to || !known->to->up) &&
            (strcmp(known->ip, n->ip) != 0 || known->bus_port != n->bus_port)) {
            if (known->to)
                link_close(c, known->to);
            memcpy(known->ip, n->ip, CLUSTER_IP);
            known->port = n->port;
            known->tls_port = n->tls_port;
            known->bus_port = n->bus_port;
            known->flags &= (uint16_t)~CLUSTER_NODE_NOADDR;
            save_later(c);
        }
        node_remove(c, n);
        return NULL;
    }
    node_rename(c, n, f->sender);
    n->flags &= (uint16_t) ~(CLUSTER_NODE_HANDSHAKE | CLUSTER_NODE_MEET);
    n->flags |= f->master ? CLUSTER_NODE_REPLICA : CLUSTER_NODE_MASTER;
    c->n_strangers -= n->stranger;
    n->stranger = false;
    frame_ports(c, f, &n->port, &n->tls_port);
    if (f->ip[0])
        snprintf(n->ip, CLUSTER_IP, "%s", f->ip);
    c->todo_state = true;
    save_later(c);
    trace(c, CLUSTER_TRACE_VERBOSE, "Handshake with node %.40s completed.", n->name);
    return n;
}

/* ---- what a frame says of its sender ---- */

static void take_role(struct cluster *c, struct cluster_node *n, const struct frame *f)
{
    n->flags = (uint16_t)((n->flags & ~CLUSTER_NODE_NOFAILOVER) | (f->flags & CLUSTER_NODE_NOFAILOVER));
    struct cluster_node *master = f->master ? node_find(c, f->master) : NULL;
    if (!f->master) {
        if (!node_is(n, CLUSTER_NODE_MASTER)) {
            n->succeeded_me = n->master == c->me;
            node_set_master(c, n, NULL);
            save_later(c);
        }
        return;
    }
    if (node_is(n, CLUSTER_NODE_MASTER)) {
        slots_vacate(c, n);
        n->flags = (uint16_t)((n->flags & ~(CLUSTER_NODE_MASTER | CLUSTER_NODE_MIGRATE_TO)) | CLUSTER_NODE_REPLICA);
        c->todo_state = true;
        save_later(c);
    }
    if (master && master != n->master && master != n) {
        node_set_master(c, n, master);
        save_later(c);
    }
}

static void forget_by_word(struct cluster *c, const struct wire_ext *x)
{
    struct cluster_node *n = node_find(c, x->name);
    if (!n || n == c->me || n == c->me->master)
        return;
    nodes_blacklist(c, x->name, (msec_t)(x->ttl_s < 3600 ? x->ttl_s : 3600) * 1000);
    node_remove(c, n);
    save_later(c);
}

static void take_shard(struct cluster *c, struct cluster_node *n, const char *shard)
{
    node_set_shard(c, n, n->master ? n->master->shard : shard);
    n->told_shard |= !n->master;
}

static void take_extensions(struct cluster *c, struct cluster_node *n, const struct frame *f)
{
    struct bytes hostname = { 0 }, human = { 0 };
    char name[CLUSTER_NAME];
    memcpy(name, n->name, CLUSTER_NAME);
    size_t at = 0;
    struct wire_ext x;
    while (wire_ext_next(f->ext, &at, &x)) {
        if (x.type == WIRE_EXT_HOSTNAME)
            hostname = x.text;
        else if (x.type == WIRE_EXT_NODENAME)
            human = x.text;
        else if (x.type == WIRE_EXT_SHARD)
            take_shard(c, n, x.text.p);
        else if (x.type == WIRE_EXT_FORGOTTEN && memcmp(x.name, name, CLUSTER_NAME) != 0)
            forget_by_word(c, &x);
    }
    bool has_new_hostname = node_set_text_if_new(&n->hostname, hostname);
    if (node_set_text_if_new(&n->human, human) || has_new_hostname)
        save_later(c);
}

/* A replica that takes its master's slots goes on with the shard, and with the moves of its slots. The id that it tells
 * counts for the whole shard: the old master has perhaps never told us one, and what we have is made up. */
static void take_shard_of_successor(struct cluster *c, struct cluster_node *n, const struct frame *f)
{
    if (!n->master || f->master || f->config_epoch < n->master->config_epoch || !slots_any_of(c, n->master, f->slots))
        return;
    size_t at = 0;
    struct wire_ext x;
    while (wire_ext_find(f->ext, WIRE_EXT_SHARD, &at, &x))
        node_set_shard(c, n->master, x.text.p);
}

/* Would the frame change anything, were it proved? */
static bool brings_news(struct cluster *c, struct cluster_node *n, const struct frame *f)
{
    if (f->current_epoch > c->current_epoch || f->config_epoch > n->config_epoch)
        return true;
    if (has_ports(f) && ports_differ(c, n, f))
        return true;
    if (!f->master != node_is(n, CLUSTER_NODE_MASTER) || (f->flags ^ n->flags) & CLUSTER_NODE_NOFAILOVER)
        return true;
    if (f->master && (!n->master || memcmp(f->master, n->master->name, CLUSTER_NAME) != 0))
        return true;
    if (!f->master && !slots_claim_is_known(c, n, f->config_epoch, f->slots))
        return true;
    size_t at = 0;
    struct wire_ext x;
    while (wire_ext_next(f->ext, &at, &x))
        if ((x.type == WIRE_EXT_HOSTNAME && !bytes_eq(x.text, bytes_of_str(node_hostname(c, n)))) ||
            (x.type == WIRE_EXT_NODENAME && !bytes_eq(x.text, bytes_of_str(node_human(c, n)))) ||
            (x.type == WIRE_EXT_FORGOTTEN && node_find(c, x.name)))
            return true;
    return false;
}

static void note_answer(struct cluster *c, struct cluster_node *n)
{
    if (n->n_probes) {
        struct probe p = n->probes[0];
        memmove(n->probes, n->probes + 1, --n->n_probes * sizeof *n->probes);
        n->proved_at = p.at;
        n->took_ms = c->now - p.at;
    }
    n->ping_sent = n->n_probes ? n->probes[0].at : 0;
    n->pong_received = n->answered_at = c->now;
    ping_later(c, n, c->now);
    n->late_at = 0;
    if (n->hearsay) {
        n->hearsay = false;
        c->n_hearsay--;
    }
    if (n->n_slots)
        c->lease.answers++;
    failure_heard(c, n);
    if (n->probe_again) {
        n->probe_again = false;
        probe(c, n);
    }
}

/* When a master without slots is replaced, no claim tells the rest of its shard about it. */
static void follow_empty_successor(struct cluster *c, struct cluster_node *n, const struct cluster_node *its_master)
{
    const struct cluster_node *mine = c->me->master ? c->me->master : c->me;
    if (its_master != mine || mine->n_slots || !node_is(n, CLUSTER_NODE_MASTER) || !same_shard(n, c->me) ||
        n->config_epoch <= mine->config_epoch)
        return;
    trace(c, CLUSTER_TRACE_NOTICE, "Configuration change detected. Reconfiguring myself as a replica of %.40s",
          n->name);
    become_replica_of(c, n, false);
}

/* Two masters of a shard can take the same epoch without hearing of each other. If the one that this node believed has
 * failed, no epoch collision will decide between them. */
static bool ties_with_failed_master(const struct cluster *c, const struct cluster_node *n, const struct frame *f)
{
    for (size_t i = 0; c->slots_fail && !n->n_slots && !f->master && i < c->n_nodes; i++) {
        const struct cluster_node *other = c->nodes[i];
        if (node_is(other, CLUSTER_NODE_FAIL) && other->config_epoch == f->config_epoch && same_shard(other, n) &&
            slots_any_of(c, other, f->slots))
            return true;
    }
    return false;
}

static void take_proved(struct cluster *c, struct cluster_link *l, struct cluster_node *n, const struct frame *f)
{
    n->data_received = c->now;
    if (f->type == WIRE_PONG) {
        note_answer(c, n);
        n->standing = strong_standing_in(f);
    }
    if (n == c->me->master && n->proved_at >= c->joined_at)
        c->joined_at = 0;
    if (address_differs(c, n, f, l) && has_ports(f))
        address_take(c, n, f, l);
    epoch_seen(c, f->current_epoch, n, f->config_epoch);
    /* We may have taken the epoch of our replica's election without being heard. The majority's choice wins the tie. */
    bool wins_tie = !c->me->master && n->master == c->me && f->config_epoch == c->me->config_epoch;
    const struct cluster_node *its_master = n->master;
    take_shard_of_successor(c, n, f);
    take_role(c, n, f);
    take_extensions(c, n, f);
    if (node_is(n, CLUSTER_NODE_MASTER)) {
        bool outlives = ties_with_failed_master(c, n, f);
        if (outlives || !slots_claim_is_known(c, n, f->config_epoch, f->slots)) {
            slots_note_unclaimed(c, n, f->slots);
            slots_claim(c, n, f->config_epoch + (wins_tie || outlives), f->slots);
        }
        epoch_collision(c, n);
    }
    if (f->type == WIRE_PONG)
        cluster_jobs_heard(c, n, f);
    follow_empty_successor(c, n, its_master);
    strong_heard(c, n);
    if (n->vote_epoch)
        vote_proved(c, n, f);
    lease_heard(c);
}

static bool understands_extensions(const struct frame *f)
{
    return f->flags & CLUSTER_NODE_EXTENSIONS || f->mflags[0] & WIRE_EXT_DATA;
}

/* It may have moved: but only when it does not answer where it was. */
static void maybe_moved(struct cluster *c, struct cluster_link *l, struct cluster_node *n, const struct frame *f)
{
    bool lost = !n->to || !n->to->up || node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL);
    if (f->type != WIRE_PING || !lost || !address_differs(c, n, f, l) || !f->bus_port)
        return;
    if (n->to)
        link_close(c, n->to);
    address_take(c, n, f, l);
    n->connect_at = c->now;
    trace(c, CLUSTER_TRACE_NOTICE, "Address updated for node %.40s, now %s:%d", n->name, n->ip, n->port);
}

/* A host that was away has lost our attempt to connect, and the kernel repeats it after seconds. It is there now: its
 * silence must not go on until it is replaced while it serves. */
static void connect_anew(struct cluster *c, const struct cluster_link *from, struct cluster_node *n)
{
    enum { SYN_AGAIN_MS = 1000 };
    if (!n->to || n->to->up)
        return;
    bool nearly_failed = n->ping_sent && c->now - n->ping_sent > c->config.node_timeout_ms / 2;
    if (c->now - n->to->created < SYN_AGAIN_MS && !(nearly_failed && n->to->created < from->created))
        return;
    link_close(c, n->to);
    node_connect(c, n);
}

/* Tells the sender about changes in its own shard that no conflict between claims would bring to its attention. */
static void tell_about_shard(struct cluster *c, struct cluster_node *n, const struct frame *f)
{
    struct cluster_node *owner = NULL;
    if (!n->proves)
        return;
    if (!f->master && !n->master && (!n->n_slots || n->has_jobs))
        owner = node_successor(c, n); /* a replaced master that may have nothing left to claim */
    else if (f->master && n->master && node_is(n->master, CLUSTER_NODE_FAIL) && n->master->n_slots &&
             !slots_any_of(c, n->master, f->slots))
        owner = n->master; /* the replica does not know that its failed master had slots */
    if (owner && owner->config_epoch >= f->config_epoch)
        slots_tell_owner(c, n, owner, f->config_epoch, f->slots);
}

void recv_ping(struct cluster *c, struct cluster_link *l, struct cluster_node *sender, const struct frame *f)
{
    bool counts = sender && trusted(l, sender);
    learn_own_ip(c, l, f, counts);
    if (counts) /* the latest frame decides, because an older server may have replaced the node */
        sender->extensions = understands_extensions(f);
    if (f->type != WIRE_PONG) {
        if (!sender && f->type == WIRE_MEET && !l->to)
            stranger_meets(c, l, f);
        if (sender)
            failure_tell_itself(c, l, sender); /* before the answer, which it may take for the right to serve */
        if (counts)
            tell_about_shard(c, sender, f);
        c->asker_offset = sender && sender->master == c->me ? (int64_t)f->offset : 0;
        c->job_slots = cluster_jobs_answer(c, sender, f);
        c->standing_to_tell = f->secret ? strong_standing(c) : STANDING_PLAIN;
        send_pong(c, l);
        c->asker_offset = 0;
    }
    if (l->to && node_is(l->node, CLUSTER_NODE_HANDSHAKE)) {
        if (f->type != WIRE_PONG || !(sender = handshake_done(c, l, sender, f)))
            return;
    } else if (l->to && l->node != sender) {
        if (f->type != WIRE_PONG)
            return;
        struct cluster_node *n = l->node; /* another node listens at this address now */
        trace(c, CLUSTER_TRACE_DEBUG, "PONG contains mismatching sender ID: clearing the address of node %.40s",
              n->name);
        n->flags |= CLUSTER_NODE_NOADDR;
        n->ip[0] = '\0';
        n->port = n->tls_port = n->bus_port = 0;
        link_close(c, l);
        save_later(c);
        return;
    }
    if (!sender)
        return;
    counts = trusted(l, sender);
    if (counts) {
        if (f->type == WIRE_PING)
            ping_later(c, sender, c->now);
        sender->extensions = understands_extensions(f);
        sender->offset = (int64_t)f->offset;
        sender->lineage = f->lineage;
        sender->quiet = f->quiet;
        sender->serves = f->state == 0;
        load_gossip_take(c, sender, f);
        witnesses_take(c, l, sender, f);
    }
    if (counts && f->mflags[0] & WIRE_PAUSED && sender == c->me->master)
        manual_told_offset(c, (int64_t)f->offset, f->lineage);
    if (!(f->mflags[0] & WIRE_PAUSED) && sender == c->me->master)
        manual_told_unpaused(c, l); /* also on a link that is not verified yet, because this is the safe side */
    if (l->to) {
        take_proved(c, l, sender, f);
        tell_about_shard(c, sender, f);
    } else {
        maybe_moved(c, l, sender, f);
        connect_anew(c, l, sender);
        if (brings_news(c, sender, f))
            probe(c, sender);
    }
    gossip_take(c, sender, f, l);
}

/* ---- the other kinds, from known senders ---- */

/* This replica has missed that its failed master lost slots to `n`, and is refused votes as long as it claims them. It
 * cannot learn that from the frames of `n` while `n` withholds them for a job, which may be waiting for this shard. */
static void correct_failed_master(struct cluster *c, struct cluster_node *n, const struct frame *f)
{
    const struct cluster_node *master = c->me->master;
    if (!master || !node_is(master, CLUSTER_NODE_FAIL) || !node_is(n, CLUSTER_NODE_MASTER) || !n->has_jobs ||
        same_shard(n, c->me) || n->config_epoch <= master->config_epoch || !slots_any_of(c, master, f->update.slots))
        return;
    uint8_t slots[WIRE_SLOTS];
    for (unsigned w = 0; w < SLOT_WORDS; w++)
        bits_set_word(slots, w, slots_word(c, master, w) & bits_word(f->update.slots, w));
    slots_claim(c, n, n->config_epoch, slots);
}

/* Somebody tells that a node has newer slots. If that node can be asked, it is; else the word is taken, as it must be
 * when an old master wakes up and the new one has just died. Perhaps so lately that its silence is not noticed yet: who
 * is in doubt about itself believes. */
static void recv_update(struct cluster *c, const struct frame *f, bool counts)
{
    struct cluster_node *n = node_find(c, f->update.name);
    if (!n || n == c->me || node_is(n, CLUSTER_NODE_HANDSHAKE) || f->update.epoch < n->config_epoch)
        return;
    if (counts && n->master == c->me && f->update.epoch > c->me->config_epoch)
        c->arrived.n = 0; /* as in recv_vote_request */
    if (counts)
        slots_insist(c, n, f->update.epoch, f->update.slots);
    /* A master with the highest epoch gains slots without a new one, and its successor must not leave them behind. */
    if (f->update.epoch == n->config_epoch && n != c->me->master) {
        if (counts)
            correct_failed_master(c, n, f);
        return;
    }
    bool answers = n->to && n->to->up && !node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL);
    if (answers && !(counts && c->lease.earning)) {
        probe(c, n);
        return;
    }
    if (!counts)
        return;
    if (node_is(n, CLUSTER_NODE_REPLICA)) {
        n->succeeded_me = n->master == c->me;
        node_set_master(c, n, NULL);
    }
    if (f->update.epoch > n->config_epoch && !same_shard(n, c->me))
        slots_note_unclaimed(c, n, f->update.slots); /* the new epoch does not cover slots that it has granted */
    epoch_seen(c, 0, n, f->update.epoch);
    slots_claim_by_hearsay(c, n, f->update.epoch, f->update.slots);
}

static void recv_fail(struct cluster *c, struct cluster_node *sender, const struct frame *f, bool counts)
{
    struct cluster_node *n = node_find(c, f->fail.name);
    if (n && n != sender)
        failure_told(c, n, sender, counts);
}

static void recv_publish(struct cluster *c, const struct frame *f)
{
    struct cluster_action *a = act(c, CLUSTER_PUBLISH);
    a->publish.channel = arena_copy(&c->out->arena, f->publish.channel);
    a->publish.message = arena_copy(&c->out->arena, f->publish.message);
    a->publish.sharded = f->type == WIRE_PUBLISHSHARD;
}

static void recv_message(struct cluster *c, struct cluster_link *l, struct cluster_node *sender, const struct frame *f)
{
    bool counts = trusted(l, sender);
    switch (f->type) {
    case WIRE_FAIL:
        recv_fail(c, sender, f, counts);
        break;
    case WIRE_PUBLISH:
    case WIRE_PUBLISHSHARD:
        if (counts)
            recv_publish(c, f);
        break;
    case WIRE_UPDATE:
        recv_update(c, f, counts);
        break;
    case WIRE_AUTH_REQUEST:
        recv_vote_request(c, sender, f);
        break;
    case WIRE_AUTH_ACK:
        if (counts)
            recv_vote(c, sender, f);
        break;
    case WIRE_MFSTART:
        if (counts && sender->master == c->me)
            manual_asked(c, l, sender);
        else if (counts && sender == c->me->master)
            manual_nominated(c, (int64_t)f->offset);
        break;
    default:
        break; /* MODULE: there are none */
    }
}

/* One such claim would win for ever, and one such vote would be the last. */
static void without_endless_epochs(struct frame *f)
{
    uint64_t *epochs[] = { &f->current_epoch, &f->config_epoch, f->type == WIRE_UPDATE ? &f->update.epoch : NULL };
    for (size_t i = 0; i < sizeof epochs / sizeof epochs[0]; i++)
        if (epochs[i] && *epochs[i] > EPOCH_MAX)
            *epochs[i] = 0;
}

void recv_packet(struct cluster *c, struct cluster_link *l, struct bytes bytes)
{
    struct frame f;
    if (!wire_decode(bytes, &f))
        return;
    without_endless_epochs(&f);
    if (f.type == (unsigned)c->debug_drop) {
        if (c->debug_close)
            link_close(c, l);
        return;
    }
    c->received[f.type]++;
    if (c->n_nodes > SMALL_CLUSTER)
        nodes_prefetch(c, f.gossip);
    struct cluster_node *sender = node_find(c, f.sender);
    bool ourselves = sender == c->me;
    if (sender && (ourselves || node_is(sender, CLUSTER_NODE_HANDSHAKE)))
        sender = NULL;
    if (ourselves && !(l->to && node_is(l->node, CLUSTER_NODE_HANDSHAKE)))
        return; /* somebody uses our name */
    if (sender && !l->to) {
        trust_note(c, l, sender, &f);
        if (!sender->from || trusted(l, sender))
            link_bind(c, l, sender);
    }
    if (f.type == WIRE_PING || f.type == WIRE_PONG || f.type == WIRE_MEET) {
        recv_ping(c, l, sender, &f);
        return;
    }
    if (sender)
        recv_message(c, l, sender, &f);
}
