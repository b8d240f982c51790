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

#include "cluster/forget.h"
#include "common/assert.h"

/* ---- joining ---- */

static void stranger_meets(struct cluster *c, const struct cluster_link *l, const struct frame *f)
{
    struct node_address address = address_in_frame(c, f, l->peer_ip);
    const char *ip = address.ip;
    if (c->n_strangers >= HANDSHAKES_MAX || c->n_nodes >= NODES_MAX || !ip[0] || !f->bus_port)
        return;
    for (size_t i = 0; i < c->n_nodes; i++)
        if (node_is(c->nodes[i], CLUSTER_NODE_HANDSHAKE) && strcmp(c->nodes[i]->ip, ip) == 0 &&
            c->nodes[i]->bus_port == f->bus_port)
            return;
    struct cluster_node *n = node_add(c, NULL, CLUSTER_NODE_HANDSHAKE);
    n->stranger = true;
    c->n_strangers++;
    address_init(n, address);
    node_connect(c, n);
}

/* The answer to our first PING or MEET. NULL: the record is gone. */
static struct cluster_node *handshake_done(struct cluster *c, struct cluster_link *l, struct cluster_node *known,
                                           const struct frame *f)
{
    struct cluster_node *n = l->node;
    if (known || memcmp(f->sender, c->me->name, CLUSTER_NAME) == 0) {
        /* Somebody whom we know already (or we ourselves). Its address is what this link has just proved. */
        if (known && l->may_be_copy)
            address_reported(c, known, address_in_frame(c, f, n->ip));
        else if (known)
            address_met(c, known, address_in_frame(c, f, n->ip));
        node_remove(c, n);
        return NULL;
    }
    node_rename(c, n, f->sender);
    admission_set_passwords(n, NULL);
    n->flags &= (uint16_t) ~(CLUSTER_NODE_HANDSHAKE | CLUSTER_NODE_MEET);
    n->flags |= f->master ? CLUSTER_NODE_REPLICA : CLUSTER_NODE_MASTER;
    n->awaits_meet = !n->stranger;
    c->n_strangers -= n->stranger;
    n->stranger = false;
    struct node_address address = address_in_frame(c, f, n->ip);
    if (address_is_new(n, address))
        address_init(n, address);
    defaults_note_new_node(c);
    c->todo_state = true;
    save_durable(c); /* A node that has lost all its peers in a power failure would never rejoin. */
    trace(c, CLUSTER_TRACE_VERBOSE, "Handshake with node %.40s completed.", n->name);
    return n;
}

/* The node has connected to this one. An Ouro node shows that its handshake is complete by echoing the secret. */
static void note_meet_answered(struct cluster *c, struct cluster_node *n)
{
    if (!n->awaits_meet || (node_is_ouro(n) && !n->proves))
        return;
    n->awaits_meet = false;
    save_now(c); /* After a restart, another MEET would undo a CLUSTER FORGET or RESET on that node. */
}

/* ---- what a frame says of its sender ---- */

static void take_role(struct cluster *c, struct cluster_node *n, const struct frame *f)
{
    n->flags = (uint16_t)((n->flags & ~CLUSTER_NODE_NOFAILOVER) | (f->flags & CLUSTER_NODE_NOFAILOVER));
    if (ownership_fixes_role(c, n))
        return;
    struct cluster_node *master = f->master ? node_find(c, f->master) : NULL;
    if (!f->master) {
        if (!node_is(n, CLUSTER_NODE_MASTER)) {
            n->config_epoch = f->config_epoch; /* As a replica, it had its master's epoch, which may be higher. */
            node_set_master(c, n, NULL);
            save_later(c);
        }
        return;
    }
    if (node_is(n, CLUSTER_NODE_MASTER)) {
        slots_drop_all(c, n);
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
    msec_t left_ms = (msec_t)(x->ttl_s < 3600 ? x->ttl_s : 3600) * 1000;
    msec_t forgotten_at = c->now - (BLACKLIST_MS - left_ms);
    if (node_is_needed_by_replica(c, n) && !cluster_node_is_alive(c, n, forgotten_at)) {
        probe(c, n);
        return; /* The sender repeats it for a minute, which usually outlasts the answer or the failover. */
    }
    if (c->ownership.takeover && !cluster_node_is_alive(c, n, 0)) /* The takeover may need one voter less. */
        (void)buf_append(&c->ownership.drops, bytes_of(n->name, CLUSTER_NAME));
    nodes_blacklist(c, x->name, left_ms);
    node_remove(c, n);
    save_durable(c); /* Our own CLUSTER FORGET then finds nothing left to save. */
}

/* A node that has met this one again still gossips the ban, but with its remaining lifetime. An answer from before that
 * meeting may arrive after the node's new link. */
static void take_own_ban(struct cluster *c, struct cluster_node *n, const struct wire_ext *x)
{
    if (x->ttl_s == 0 && !n->from)
        n->has_forgotten_us = c->was_forgotten = true;
}

static void take_shard(struct cluster *c, struct cluster_node *n, const char *shard)
{
    if (ownership_fixes_role(c, n))
        return;
    node_set_shard(c, n, n->master ? n->master->shard : shard);
    n->told_shard |= !n->master;
}

static void take_extensions(struct cluster *c, struct cluster_node *n, const struct frame *f)
{
    struct bytes hostname = { 0 }, human = { 0 }, zone = { 0 };
    char name[CLUSTER_NAME];
    memcpy(name, n->name, CLUSTER_NAME);
    size_t at = 0;
    struct wire_ext x;
    while (wire_ext_next(f->ext, &at, &x)) {
        if (x.type == WIRE_EXT_HOSTNAME)
            hostname = x.text;
        else if (x.type == WIRE_EXT_NODENAME)
            human = x.text;
        else if (x.type == WIRE_EXT_ZONE)
            zone = x.text;
        else if (x.type == WIRE_EXT_SHARD)
            take_shard(c, n, x.text.p);
        else if (x.type == WIRE_EXT_FORGOTTEN && memcmp(x.name, c->me->name, CLUSTER_NAME) == 0)
            take_own_ban(c, n, &x);
        else if (x.type == WIRE_EXT_FORGOTTEN && memcmp(x.name, name, CLUSTER_NAME) != 0)
            forget_by_word(c, &x);
    }
    (void)node_set_text_if_new(&n->zone, zone); /* not saved, because the first answer after a start has it */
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
    bool role_counts = !ownership_fixes_role(c, n);
    if (f->current_epoch > c->current_epoch || (role_counts && f->config_epoch > n->config_epoch))
        return true;
    if (address_is_new(n, address_in_frame(c, f, n->ip)))
        return true;
    if ((role_counts && !f->master != node_is(n, CLUSTER_NODE_MASTER)) ||
        (f->flags ^ n->flags) & CLUSTER_NODE_NOFAILOVER)
        return true;
    if (role_counts && f->master && (!n->master || memcmp(f->master, n->master->name, CLUSTER_NAME) != 0))
        return true;
    if (!c->ownership.live && !f->master && !claim_is_known(c, n, f))
        return true;
    size_t at = 0;
    struct wire_ext x;
    while (wire_ext_next(f->ext, &at, &x))
        if ((x.type == WIRE_EXT_HOSTNAME && !bytes_eq(x.text, bytes_of_str(node_hostname(c, n)))) ||
            (x.type == WIRE_EXT_NODENAME && !bytes_eq(x.text, bytes_of_str(node_human(c, n)))) ||
            (x.type == WIRE_EXT_ZONE && !bytes_eq(x.text, bytes_of_str(n->zone ? n->zone : ""))) ||
            (x.type == WIRE_EXT_SHARD && role_counts && !f->master && n->told_shard &&
             memcmp(x.text.p, n->shard, CLUSTER_NAME) != 0) ||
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
    if (node_votes(n))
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
    follow_successor(c, n);
}

static void take_proved(struct cluster *c, struct cluster_link *l, struct cluster_node *n, const struct frame *f)
{
    n->data_received = c->now;
    if (f->type == WIRE_PONG)
        note_answer(c, n);
    address_proved(c, l, f);
    founding_heard_claim(c, n, f);
    if (c->ownership.live || ownership_fixes_role(c, n)) {
        epoch_seen(c, f->current_epoch, n, ownership_fixes_role(c, n) ? 0 : f->config_epoch);
        take_role(c, n, f);
        take_extensions(c, n, f);
        if (c->ownership.live && n->ownership.stray_since && !f->master)
            lease_contested(c, f->config_epoch, f->slots);
        return lease_heard(c);
    }
    epoch_seen(c, f->current_epoch, n, f->config_epoch);
    /* We may have taken the epoch of our replica's election without being heard. The majority's choice wins the tie. */
    bool wins_tie = !c->me->master && n->master == c->me && f->config_epoch == c->me->config_epoch;
    const struct cluster_node *its_master = n->master;
    take_shard_of_successor(c, n, f);
    take_role(c, n, f);
    take_extensions(c, n, f);
    if (node_is(n, CLUSTER_NODE_MASTER))
        claims_heard(c, n, f, wins_tie);
    if (f->type == WIRE_PONG && n == c->me->master && !f->master)
        cluster_jobs_master_answered(c, n->proved_at);
    follow_empty_successor(c, n, its_master);
    if (n->vote_epoch)
        vote_proved(c, n, f);
    lease_heard(c);
}

static bool understands_extensions(const struct frame *f)
{
    return f->flags & CLUSTER_NODE_EXTENSIONS || f->mflags[0] & WIRE_EXT_DATA;
}

/* A host that was away has lost our attempt to connect, and the kernel repeats it after seconds. It is there now: its
 * silence must not go on until it is replaced while it serves. */
static void connect_anew(struct cluster *c, const struct cluster_link *from, struct cluster_node *n)
{
    enum { SYN_AGAIN_MS = 1000 };
    if (!n->to && n->connect_at > c->now + CRON_MS) /* See delay_next_attempt. */
        n->connect_at = c->now;
    if (!n->to || n->to->up)
        return;
    bool nearly_failed = n->ping_sent && c->now - n->ping_sent > c->config.node_timeout_ms / 2;
    if (c->now - n->to->created < SYN_AGAIN_MS && !(nearly_failed && n->to->created < from->created))
        return;
    link_close(c, n->to);
    node_connect(c, n);
}

void recv_ping(struct cluster *c, struct cluster_link *l, struct cluster_node *sender, const struct frame *f)
{
    bool counts = sender && trusted(l, sender);
    l->heard_at = c->now;
    address_learn_own(c, l, f, counts);
    if (counts) /* the latest frame decides, because an older server may have replaced the node */
        sender->extensions = understands_extensions(f);
    if (sender)
        ownership_heard(c, l, sender, f);
    else
        ownership_heard_stranger(c, f);
    if (f->type != WIRE_PONG) {
        if (!sender && f->type == WIRE_MEET && !l->to) {
            enum admission verdict = admission_judge(c, l, f);
            if (verdict == ADMISSION_CHALLENGED)
                return;
            if (verdict == ADMISSION_GRANTED)
                stranger_meets(c, l, f);
        }
        if (sender)
            failure_tell_itself(c, l, sender); /* before the answer, which it may take for the right to serve */
        if (sender && !f->master && !c->ownership.live)
            address_tell_replaced(c, sender);
        c->asker_gap = missed_writes_flags(c, sender, f);
        if (!sender && !l->to && wire_protocol(f) != PROTOCOL_NONE && nodes_blacklisted(c, f->sender))
            send_pong_to_forgotten(c, l);
        else
            send_pong(c, l);
        c->asker_gap = 0;
    }
    if (l->to && node_is(l->node, CLUSTER_NODE_HANDSHAKE)) {
        if (f->type != WIRE_PONG || !(sender = handshake_done(c, l, sender, f)))
            return;
        ownership_heard(c, l, sender, f);
    } else if (l->to && l->node != sender) {
        if (f->type == WIRE_PONG)
            address_lost(c, l->node, f->sender);
        return;
    }
    if (!sender)
        return;
    message_counts_take_ping(c, l, sender, f);
    counts = trusted(l, sender);
    if (counts) {
        if (f->type == WIRE_PING)
            ping_later(c, sender, c->now);
        sender->extensions = understands_extensions(f);
        histories_take(sender, f);
        sender->offset = (int64_t)f->offset;
        if (l->to || f->master || !sender->master) /* a promoted replica counts as one until its new role is proved */
            sender->lineage = f->lineage;
        sender->quiet = f->quiet;
        sender->protection = f->protection;
        sender->protocol = (uint8_t)wire_protocol(f);
        sender->serves = f->state == 0;
        load_gossip_take(c, sender, f);
        fitness_take(c, sender, f);
        defaults_take(c, f);
        missed_writes_take(c, l, sender, f);
        witnesses_take(c, l, sender, f);
    }
    if (counts && f->mflags[0] & WIRE_PAUSED && sender == c->me->master && !c->ownership.live)
        manual_master_paused(c, (int64_t)f->offset, f->lineage);
    if (!(f->mflags[0] & WIRE_PAUSED) && sender == c->me->master)
        manual_master_unpaused(c, l); /* also on a link that is not verified yet, because this is the safe side */
    if (l->to) {
        l->takes_short = f->flags & WIRE_TAKES_SHORT;
        take_proved(c, l, sender, f);
    } else {
        address_claimed(c, sender, l, f);
        connect_anew(c, l, sender);
        if (brings_news(c, sender, f))
            probe(c, sender);
    }
    gossip_take(c, sender, f, l);
}

/* ---- the other kinds, from known senders ---- */

static void recv_fail(struct cluster *c, struct cluster_node *sender, const struct frame *f, bool counts)
{
    struct cluster_node *n = node_find(c, f->fail.name);
    if (n && n != sender)
        failure_told(c, n, sender, counts);
}

static void recv_message(struct cluster *c, struct cluster_link *l, struct cluster_node *sender, const struct frame *f)
{
    bool counts = trusted(l, sender);
    if (c->ownership.live && f->type == WIRE_UPDATE && counts)
        lease_contested(c, f->update.epoch, f->update.slots);
    if (c->ownership.live && (f->type == WIRE_UPDATE || f->type == WIRE_AUTH_REQUEST || f->type == WIRE_AUTH_ACK))
        return;
    switch (f->type) {
    case WIRE_FAIL:
        recv_fail(c, sender, f, counts);
        break;
    case WIRE_PUBLISH:
    case WIRE_PUBLISHSHARD:
        if (counts)
            messages_receive(c, l, sender, f);
        break;
    case WIRE_UPDATE:
        claims_update(c, f, counts);
        break;
    case WIRE_AUTH_REQUEST:
        if (counts)
            election_order_note(c, sender, f->current_epoch);
        if (c->election.state == ELECTION_WAITING && f->current_epoch > c->current_epoch)
            probe(c, sender); /* This node's own request needs a newer epoch. */
        recv_vote_request(c, sender, f);
        break;
    case WIRE_AUTH_ACK:
        if (counts)
            recv_vote(c, sender, f);
        break;
    case WIRE_MFSTART:
        if (counts && sender->master == c->me)
            manual_yield(c, l, sender);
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

/* The link may be gone if the result is false. */
static bool admits_release(struct cluster *c, struct cluster_link *l, const struct frame *f)
{
    unsigned protocol = wire_protocol(f);
    if (protocol_is_too_old(protocol)) {
        refusals_apply(c, l, f, CLUSTER_REFUSAL_TOO_OLD);
        return false;
    }
    if (protocol != PROTOCOL_NONE)
        refusals_end(c, f->sender, CLUSTER_REFUSAL_TOO_OLD);
    return true;
}

/* The link may be gone if the result is false. */
static bool admits_process(struct cluster *c, struct cluster_link *l, const struct frame *f)
{
    if (f->type != WIRE_PING && f->type != WIRE_PONG && f->type != WIRE_MEET)
        return true;
    const struct cluster_node *n = node_find(c, f->sender);
    bool is_member = n && n != c->me && !node_is(n, CLUSTER_NODE_HANDSHAKE);
    enum copy_verdict verdict = is_member ? copies_judge(c, n, l, f) : COPY_NO;
    l->may_be_copy = verdict == COPY_UNKNOWN;
    if (verdict == COPY_TAKEN_OVER)
        refusals_apply(c, l, f, CLUSTER_REFUSAL_COPY);
    return verdict != COPY_TAKEN_OVER;
}

void recv_packet(struct cluster *c, struct cluster_link *l, struct bytes bytes)
{
    struct frame f;
    if (l->refused_at || message_counts_take_notice(c, l, bytes) || !wire_decode(bytes, &f))
        return;
    if (!f.is_short && !admits_release(c, l, &f))
        return;
    l->messages += f.type == WIRE_PUBLISH;
    if (f.is_short && !l->sender[0])
        return;
    if (f.is_short)
        f.sender = l->sender;
    else
        memcpy(l->sender, f.sender, CLUSTER_NAME);
    without_endless_epochs(&f);
    if (f.type == (unsigned)c->debug_drop) {
        if (c->debug_close)
            link_close(c, l);
        return;
    }
    c->received[f.type]++;
    if (!admits_process(c, l, &f))
        return;
    if (link_is_scout(l))
        return address_scout_heard(c, l, &f);
    if (admission_take(c, l, &f))
        return;
    if (c->n_nodes > SMALL_CLUSTER)
        nodes_prefetch(c, f.gossip);
    struct cluster_node *sender = node_find(c, f.sender);
    bool ourselves = sender == c->me;
    if (sender && (ourselves || node_is(sender, CLUSTER_NODE_HANDSHAKE)))
        sender = NULL;
    if (ourselves && !(l->to && node_is(l->node, CLUSTER_NODE_HANDSHAKE)))
        return address_reached_myself(c, l, &f);
    if (sender && !l->to) {
        trust_note(c, l, sender, &f);
        if (!sender->from || trusted(l, sender) || !sender->to || !sender->to->up)
            link_bind(c, l, sender);
        note_meet_answered(c, sender);
    }
    if (f.type == WIRE_PING || f.type == WIRE_PONG || f.type == WIRE_MEET) {
        recv_ping(c, l, sender, &f);
        return;
    }
    if (sender)
        recv_message(c, l, sender, &f);
    else if (f.type == WIRE_PUBLISH && l->proved && nodes_blacklisted(c, f.sender)) /* See node_remove. */
        messages_deliver(c, &f);
}
