/* CLUSTER commands that change something, with the texts of Redis. */
#include "cluster/machine.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#include "common/assert.h"

static void reply(struct cluster *c, bool error, const char *format, va_list args)
{
    char text[512];
    int n = vsnprintf(text, sizeof text, format, args);
    ASSERT(n >= 0);
    struct bytes b = bytes_of(text, (size_t)n < sizeof text ? (size_t)n : sizeof text - 1);
    c->out->reply = (struct cluster_reply){ error, arena_copy(&c->out->arena, b) };
}

void reply_ok(struct cluster *c)
{
    c->out->reply = (struct cluster_reply){ false, BYTES("OK"), c->out->reply.pending };
}

void reply_error(struct cluster *c, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    reply(c, true, format, args);
    va_end(args);
}

void reply_status(struct cluster *c, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    reply(c, false, format, args);
    va_end(args);
}

struct cluster_node *command_node(struct cluster *c, struct bytes name)
{
    return name.n == CLUSTER_NAME ? node_find(c, name.p) : NULL;
}

static void unknown_node(struct cluster *c, struct bytes name)
{
    reply_error(c, "ERR Unknown node %.*s", (int)(name.n < 200 ? name.n : 200), name.p);
}

/* ---- MEET ---- */

static bool ipv4_ok(struct bytes s)
{
    unsigned parts = 0, digits = 0, value = 0;
    for (size_t i = 0; i <= s.n; i++) {
        if (i == s.n || s.p[i] == '.') {
            if (!digits || value > 255)
                return false;
            parts++;
            digits = value = 0;
        } else if (s.p[i] >= '0' && s.p[i] <= '9' && digits < 3) {
            value = value * 10 + (unsigned)(s.p[i] - '0');
            digits++;
        } else {
            return false;
        }
    }
    return parts == 4;
}

static bool ipv6_ok(struct bytes s)
{
    unsigned colons = 0;
    for (size_t i = 0; i < s.n; i++) {
        if (s.p[i] == ':')
            colons++;
        else if (!strchr("0123456789abcdefABCDEF.", s.p[i]))
            return false;
    }
    return colons >= 2 && colons <= 7;
}

bool address_ok(struct bytes ip)
{
    return ip.n > 0 && ip.n < CLUSTER_IP && !memchr(ip.p, '\0', ip.n) && (ipv4_ok(ip) || ipv6_ok(ip));
}

static void meet(struct cluster *c, const struct cluster_command *cmd)
{
    int64_t bus = cmd->bus_port ? cmd->bus_port : cmd->port + 10000;
    if (!address_ok(cmd->ip) || cmd->port <= 0 || cmd->port > 65535 || bus <= 0 || bus > 65535) {
        reply_error(c, "ERR Invalid node address specified: %.*s:%" PRId64,
                    (int)(cmd->ip.n < 200 ? cmd->ip.n : 200), cmd->ip.p, cmd->port);
        return;
    }
    reply_ok(c);
    char ip[CLUSTER_IP] = { 0 };
    memcpy(ip, cmd->ip.p, cmd->ip.n);
    for (size_t i = 0; i < c->n_nodes; i++)
        if (node_is(c->nodes[i], CLUSTER_NODE_HANDSHAKE) && strcmp(c->nodes[i]->ip, ip) == 0 &&
            c->nodes[i]->bus_port == bus)
            return admission_set_passwords(c->nodes[i], cmd->passwords); /* under way */
    if (c->n_nodes >= NODES_MAX)
        return;
    struct cluster_node *n = node_add(c, NULL, CLUSTER_NODE_HANDSHAKE | CLUSTER_NODE_MEET);
    memcpy(n->ip, ip, CLUSTER_IP);
    n->port = (uint16_t)cmd->port;
    n->bus_port = (uint16_t)bus;
    admission_set_passwords(n, cmd->passwords);
    node_connect(c, n);
}

/* ---- slots ---- */

/* Nothing is changed when one of them cannot be. */
static bool slots_can_change(struct cluster *c, const struct cluster_command *cmd, bool add)
{
    uint8_t seen[WIRE_SLOTS] = { 0 };
    for (size_t r = 0; r < cmd->n_ranges; r++)
        for (int s = cmd->ranges[r].first; s <= cmd->ranges[r].last; s++) {
            ASSERT(s >= 0 && s < CLUSTER_SLOTS);
            bool owner = ownership_has_owner(c, (unsigned)s);
            if (add && owner)
                reply_error(c, "ERR Slot %d is already busy", s);
            else if (!add && !owner && !(c->ownership.live && bit_get(c->unclaimed, (unsigned)s)))
                reply_error(c, "ERR Slot %d is already unassigned", s);
            else if (bit_get(seen, (unsigned)s))
                reply_error(c, "ERR Slot %d specified multiple times", s);
            else {
                bit_set(seen, (unsigned)s);
                continue;
            }
            return false;
        }
    return true;
}

static void change_slots(struct cluster *c, const struct cluster_command *cmd, bool add)
{
    if (add && seats_refuse_data(c, c->me))
        return reply_error(c, "%s", seats_refuse_data(c, c->me));
    if (!slots_can_change(c, cmd, add))
        return;
    for (size_t r = 0; r < cmd->n_ranges; r++)
        for (int s = cmd->ranges[r].first; s <= cmd->ranges[r].last; s++) {
            departure_reopen(c, (unsigned)s); /* `redis-cli --cluster fix` sends DELSLOTS before it moves the keys. */
            if (c->ownership.live) {
                order_slot(c, (unsigned)s, add);
                continue;
            }
            claims_transfer(c, (unsigned)s, add ? c->me : NULL);
        }
    save_now(c); /* nothing was promised to others; redis-cli --cluster fix gives thousands of these */
    reply_ok(c);
}

static void flush_slots(struct cluster *c, const struct cluster_command *cmd)
{
    if (!cmd->dataset_empty) {
        reply_error(c, "ERR DB must be empty to perform CLUSTER FLUSHSLOTS.");
        return;
    }
    for (unsigned s = 0; s < CLUSTER_SLOTS && c->ownership.live; s++)
        if (slot_owner(c, s) == c->me || bit_get(c->ownership.order.take, s))
            order_slot(c, s, false);
    if (!c->ownership.live)
        slots_drop_all(c, c->me);
    save_durable(c);
    reply_ok(c);
}

/* ---- epochs ---- */

static void bump_epoch(struct cluster *c)
{
    bool bumped = epoch_bump(c);
    reply_status(c, "%s %" PRIu64, bumped ? "BUMPED" : "STILL", c->me->config_epoch);
}

static void set_config_epoch(struct cluster *c, const struct cluster_command *cmd)
{
    if (c->n_nodes > 1)
        reply_error(c, "ERR The user can assign a config epoch only when the node does not know any other node.");
    else if (c->me->config_epoch)
        reply_error(c, "ERR Node config epoch is already non-zero");
    else {
        c->me->config_epoch = cmd->epoch;
        if (cmd->epoch > c->current_epoch)
            c->current_epoch = cmd->epoch;
        c->slots_version++;
        save_durable(c);
        reply_ok(c);
    }
}

/* ---- nodes ---- */

static void forget(struct cluster *c, const struct cluster_command *cmd)
{
    struct cluster_node *n = command_node(c, cmd->name);
    if (!n && cmd->name.n == CLUSTER_NAME && nodes_blacklisted(c, cmd->name.p))
        reply_ok(c); /* others told us to already */
    else if (!n)
        unknown_node(c, cmd->name);
    else if (n == c->me)
        reply_error(c, "ERR I tried hard but I can't forget myself...");
    else if (c->me->master == n)
        reply_error(c, "ERR Can't forget my master!");
    else if (!cmd->hard && node_is_needed_by_replica(c, n)) {
        probe(c, n); /* If it answers, the driver repeats the command with `hard` (forget.h). */
        reply_error(c, "ERR Can't forget a master that has slots and a live replica but does not answer. Wait for the "
                       "failover, run CLUSTER FAILOVER TAKEOVER on the replica, or forget the replica first");
    } else {
        nodes_blacklist(c, n->name, BLACKLIST_MS);
        cluster_note_node(c, n, "was forgotten");
        node_remove(c, n);
        save_durable(c);
        reply_ok(c);
        if (c->n_nodes <= SMALL_CLUSTER) /* they shall hear of it now, not with the next round */
            for (size_t i = 0; i < c->n_nodes; i++)
                if (c->nodes[i] != c->me)
                    send_report(c, c->nodes[i]);
    }
}

static void replicate(struct cluster *c, const struct cluster_command *cmd)
{
    struct cluster_node *n = command_node(c, cmd->name);
    const char *refusal = seats_refuse_data(c, n && !seats_refuse_data(c, c->me) ? n : c->me);
    if (!n)
        unknown_node(c, cmd->name);
    else if (n == c->me)
        reply_error(c, "ERR Can't replicate myself");
    else if (node_is(n, CLUSTER_NODE_REPLICA))
        reply_error(c, "ERR I can only replicate a master, not a replica.");
    else if (node_is(c->me, CLUSTER_NODE_MASTER) && (c->me->n_slots || !cmd->dataset_empty))
        reply_error(c, "ERR To set a master the node must be empty and without assigned slots.");
    else if (refusal)
        reply_error(c, "%s", refusal);
    else {
        if (c->me->master == n)
            follow_master(c, true); /* replication may wait for a decision */
        become_replica_of(c, n, true);
        save_durable(c);
        reply_ok(c);
        broadcast_pong(c, NULL);
    }
}

static bool reaches_majority(const struct cluster *c)
{
    unsigned voters = 0;
    for (size_t i = 0; i < c->n_nodes; i++)
        voters += node_votes(c->nodes[i]) && !node_is(c->nodes[i], CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL);
    return voters >= quorum(c);
}

static void failover(struct cluster *c, const struct cluster_command *cmd)
{
    struct cluster_node *m = c->me->master;
    if (node_is(c->me, CLUSTER_NODE_MASTER)) {
        reply_error(c, "ERR You should send CLUSTER FAILOVER to a replica");
        return;
    }
    if (!m) {
        reply_error(c, "ERR I'm a replica but my master is unknown to me");
        return;
    }
    if (strong_lacks_witnesses(c)) {
        reply_error(c, "ERR Strong mode: this replica is a full member, but too few witnesses can confirm that its "
                       "master has stopped. Witnesses are nodes of other shards, or those with 'cluster-voter yes'. "
                       "Restart the master, or make sure that it stays down and run REPLICATION FORCE");
        return;
    }
    if (strong_bars_election(c)) {
        reply_error(c, "ERR Strong mode: this replica is not a full member of its shard and may lack acknowledged "
                       "writes. To promote it anyway, set 'strong yes' on it and run REPLICATION FORCE");
        return;
    }
    if (cmd->failover == CLUSTER_FAILOVER_DEFAULT && (node_is(m, CLUSTER_NODE_FAIL) || !m->to || !m->to->up)) {
        reply_error(c, "ERR Master is down or failed, please use CLUSTER FAILOVER FORCE");
        return;
    }
    reply_ok(c);
    cluster_note(c, CLUSTER_ABOUT_FAILOVER, "requested by CLUSTER FAILOVER");
    if (cmd->failover == CLUSTER_FAILOVER_TAKEOVER) {
        trace(c, CLUSTER_TRACE_NOTICE, "Taking over the master (user request).");
        founding_before_takeover(c);
        manual_begin(c, MANUAL_TAKEOVER);
        if (!c->ownership.live || c->repl.strong.on)
            return election_won(c, 0);
        order_takeover(c);
    } else if (cmd->failover == CLUSTER_FAILOVER_FORCE) {
        trace(c, CLUSTER_TRACE_NOTICE, "Forced failover user request accepted.");
        if (!reaches_majority(c))
            trace(c, CLUSTER_TRACE_WARNING,
                  "A majority of the masters is unreachable, so this election will fail. If they are lost for good, "
                  "use ouro-slots replace --takeover or CLUSTER FAILOVER TAKEOVER.");
        manual_begin(c, MANUAL_FORCED);
    } else {
        trace(c, CLUSTER_TRACE_NOTICE, "Manual failover user request accepted.");
        manual_begin(c, MANUAL_ASKING);
    }
}

static void leave_shard(struct cluster *c)
{
    cluster_jobs_demoted(c, false);
    if (c->repl.strong.on || c->repl.strong.barred)
        act(c, CLUSTER_LEAVE_SHARD);
    if (node_is(c->me, CLUSTER_NODE_REPLICA)) {
        become_master(c);
        act(c, CLUSTER_FLUSH);
    }
    manual_cancel(c);
    c->lease = (struct lease){ 0 };
    c->migrating.n = c->importing.n = 0;
}

/* A replica becomes the empty master of a new shard. */
static void replicate_no_one(struct cluster *c)
{
    reply_ok(c);
    if (!node_is(c->me, CLUSTER_NODE_REPLICA))
        return;
    leave_shard(c);
    random_name(c, c->me->shard);
    c->todo_slots = true; /* for clients that wait for slots of the old shard */
    trace(c, CLUSTER_TRACE_NOTICE, "This replica has left its shard and is now an empty master.");
    broadcast_pong(c, NULL);
}

static void reset(struct cluster *c, const struct cluster_command *cmd)
{
    bool replica = node_is(c->me, CLUSTER_NODE_REPLICA);
    if (!replica && !cmd->dataset_empty) {
        reply_error(c, "ERR CLUSTER RESET can't be called with master nodes containing keys");
        return;
    }
    ownership_leave(c);
    struct ownership_left left = cmd->hard ? (struct ownership_left){ 0 } : c->ownership.left;
    ownership_clear(&c->ownership); /* It may forget its votes; see founding_admits. */
    c->ownership.left = left;
    leave_shard(c);
    defaults_reset(c);
    while (c->n_nodes > 1)
        node_remove(c, c->nodes[c->n_nodes - 1] == c->me ? c->nodes[c->n_nodes - 2] : c->nodes[c->n_nodes - 1]);
    slots_drop_all(c, c->me);
    memset(c->unclaimed, 0, sizeof c->unclaimed);
    if (replica || cmd->hard)
        random_name(c, c->me->shard);
    if (cmd->hard) {
        char name[CLUSTER_NAME + 1];
        random_name(c, name);
        node_rename(c, c->me, name);
        c->current_epoch = c->last_vote_epoch = c->me->config_epoch = 0;
        c->n_forgotten = 0;
    }
    c->slots_version++;
    c->todo_state = c->todo_served = true;
    save_durable(c);
    reply_ok(c);
}

void command_run(struct cluster *c, const struct cluster_command *cmd)
{
    if (c->ownership.live && ownership_command(c, cmd))
        return;
    switch (cmd->kind) {
    case CLUSTER_MEET:
        return meet(c, cmd);
    case CLUSTER_ADDSLOTS:
        return change_slots(c, cmd, true);
    case CLUSTER_DELSLOTS:
        return change_slots(c, cmd, false);
    case CLUSTER_FLUSHSLOTS:
        return flush_slots(c, cmd);
    case CLUSTER_SETSLOT_MIGRATING:
    case CLUSTER_SETSLOT_IMPORTING:
    case CLUSTER_SETSLOT_STABLE:
    case CLUSTER_SETSLOT_NODE:
        return command_setslot(c, cmd);
    case CLUSTER_BUMPEPOCH:
        return bump_epoch(c);
    case CLUSTER_SET_CONFIG_EPOCH:
        return set_config_epoch(c, cmd);
    case CLUSTER_SAVECONFIG:
        save_durable(c);
        return reply_ok(c);
    case CLUSTER_FORGET:
        return forget(c, cmd);
    case CLUSTER_REPLICATE:
        return replicate(c, cmd);
    case CLUSTER_REPLICATE_NO_ONE:
        return replicate_no_one(c);
    case CLUSTER_FAILOVER:
        return failover(c, cmd);
    case CLUSTER_RESET:
        return reset(c, cmd);
    case CLUSTER_PROBE_SHARD:
        return strong_probe_shard(c);
    case CLUSTER_DEFAULTS:
        return defaults_command(c, cmd);
    }
}
