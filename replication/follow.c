/* Changes of role: REPLICAOF, promotion, the start. */
#include "common/num.h"
#include "replication/inner.h"

static bool same_address(const struct repl *r, struct bytes host, int port)
{
    return r->link.port == port && bytes_is(host, r->link.host);
}

/* In a cluster, the master is a node ID, whatever its address is. */
static bool same_master(const struct repl *r, struct bytes host, int port)
{
    if (r->wanted_node.hex[0])
        return r->replica && strcmp(r->link.node_id.hex, r->wanted_node.hex) == 0;
    return r->replica && same_address(r, host, port);
}

/* The link waits for a decision: to name the same master again is one. */
static bool decides(const struct repl *r)
{
    const struct link *l = &r->link;
    bool copying = l->state == REPL_LINK_TRANSFER || l->state == REPL_LINK_LOADING;
    return l->guard_since >= 0 || (!copying && (l->halt.kind != HALT_NONE || omit_on(r)));
}

/* Our data set is being replaced right now: a change of role must wait for the end of it, which is near. */
bool repl_defers_role_change(const struct repl *r)
{
    const struct link *l = &r->link;
    return l->state == REPL_LINK_LOADING && l->load_mode != REPL_LOAD_SWAP;
}

static void set_role(struct repl *r, bool replica)
{
    r->replica = replica;
    repl_act(r, REPL_SET_ROLE)->replica = replica;
}

static void set_master(struct repl *r, struct bytes host, int port)
{
    struct link *l = &r->link;
    ASSERT(host.n <= REPL_ADDR_MAX);
    memmove(l->host, host.p, host.n);
    l->host[host.n] = 0;
    l->port = port;
    l->node_id = r->wanted_node;
    struct bytes name = arena_printf(&r->arena, strchr(l->host, ':') ? "[%s]:%d" : "%s:%d", l->host, port);
    memcpy(l->name, name.p, name.n + 1);
}

void follow_promote(struct repl *r)
{
    failover_cancel(r);
    if (!r->replica)
        return;
    bool known = r->link.trusted;
    repl_link_close(r);
    /* Promoting a replica that has only its files is no ordinary failover, because other nodes may have more. A full
     * member in strong mode has proved that its append-only file is complete. */
    bool is_behind = history_offset(r) < r->restart_gap_end && !(r->from_aof && strong_is_full(r));
    history_new_id(r, known, is_behind ? LINEAGE_RESTARTED : LINEAGE_PROMOTED);
    r->restart_gap_end = 0;
    catch_up_forget(r);
    r->promoted_from_files = r->alone && (r->past.n || !r->env.keys);
    r->alone = false;
    history_begin_as_master(r);
    if (known)
        repl_trace(r, REPL_NOTICE,
                   "Setting secondary replication ID to %s, valid up to offset: %lld. New replication ID "
              "is %s",
              r->id2.hex, (long long)r->second_offset, r->id.hex);
    r->link.host[0] = 0;
    r->link.port = 0;
    r->link.state = REPL_LINK_NONE;
    r->link.guard_since = -1;
    omit_end(r);
    halt_named(r, false);
    r->whole_to = -1; /* our data are the ones that count now */
    r->link.trusted = true;
    set_role(r, false);
    replica_drop_all(r, "this server is now a master with a new replication ID");
    r->no_replicas_since = r->env.now;
    if (r->has_backlog)
        repl_act(r, REPL_RESELECT);
    repl_trace(r, REPL_NOTICE, "MASTER MODE enabled");
    strong_promoted(r);
}

static void become_replica(struct repl *r, struct bytes host, int port, bool ordered)
{
    struct link *l = &r->link;
    bool same = same_master(r, host, port);
    r->files_known = r->files_unknown = false; /* the data become others */
    if (!r->replica) {
        l->trusted = r->started; /* what a master has written is its own history: it may go on from there */
        l->down_since = -1;
        if (r->alone && r->started) /* a node that starts as a replica has only inherited its last restart */
            history_concede_restart(r);
        repl_trace(r, REPL_NOTICE,
                   "Before turning into a replica, this node keeps its replication ID and offset to ask for a partial "
                   "resync.");
    }
    strong_demoted(r);
    repl_link_close(r);
    set_master(r, host, port);
    l->told_down = false;
    l->synced = false;
    l->guard_off = ordered;
    l->guard_since = -1;
    l->guard_text[0] = 0;
    halt_named(r, same);
    l->retry_ms = 0;
    fresh_forget(r);
    if (!same)
        set_role(r, true);
    repl_trace(r, REPL_NOTICE, "Connecting to MASTER %s", l->name);
    repl_trace(r, REPL_NOTICE, "MASTER <-> REPLICA sync started");
    link_start(r);
}

/* The master is the same node, so what this replica knows about its data still holds. */
static void reconnect(struct repl *r, struct bytes host, int port)
{
    omit_interrupted(r);
    repl_link_close(r);
    set_master(r, host, port);
    r->link.retry_ms = 0;
    repl_trace(r, REPL_NOTICE, "Connecting to MASTER %s", r->link.name);
    link_start(r);
}

void follow(struct repl *r, struct bytes host, int port, bool ordered)
{
    if (repl_defers_role_change(r)) {
        r->follow_deferred = true;
        memcpy(r->deferred_host, host.p, host.n);
        r->deferred_host[host.n] = 0;
        r->deferred_port = port;
        r->deferred_ordered = ordered;
        repl_trace(r, REPL_NOTICE, "Deferring the role change until the dataset is loaded.");
        return;
    }
    if (host.n == 0 && strong_defers_promotion(r))
        return;
    failover_cancel(r);
    strong_end_candidacy(r);
    r->link.handed_over &= !ordered;
    if (host.n == 0)
        follow_promote(r);
    else if (!same_master(r, host, port) || (ordered && decides(r)))
        become_replica(r, host, port, ordered);
    else if (ordered && !repl_link_up(r))
        r->link.guard_off = true;
    if (host.n && !same_address(r, host, port))
        reconnect(r, host, port);
}

static void want_node(struct repl *r, struct bytes id)
{
    if (!ids_parse(id, &r->wanted_node))
        r->wanted_node.hex[0] = '\0';
}

/* An attempt that is still connecting may have resolved the name before the master moved. */
void follow_event(struct repl *r, const struct repl_event *e)
{
    uint64_t attempt = r->link.number;
    want_node(r, e->follow.node_id);
    if (e->follow.resumes && !repl_defers_role_change(r) && strong_promotion_refusal(r))
        return; /* The log would report a refusal just before the promotion. */
    follow(r, e->follow.host, e->follow.port, e->follow.ordered);
    bool is_outdated = e->follow.moved || (e->follow.node_id.n && r->link.state == REPL_LINK_CONNECTING);
    if (is_outdated && r->link.number == attempt && !r->follow_deferred)
        reconnect(r, e->follow.host, e->follow.port);
}

void follow_deferred(struct repl *r)
{
    if (!r->follow_deferred)
        return;
    r->follow_deferred = false;
    struct bytes host = arena_printf(&r->arena, "%s", r->deferred_host);
    follow(r, host, r->deferred_port, r->deferred_ordered);
}

void follow_command(struct repl *r, uint64_t client, const struct repl_command *c)
{
    if (c->argc != 3) {
        send_text(r, client, "-ERR wrong number of arguments for '%s' command\r\n", shown(r, c->argv[0]).p);
        return;
    }
    if (r->failover.state != REPL_NO_FAILOVER) {
        send_bytes(r, client, BYTES("-ERR REPLICAOF not allowed while failing over.\r\n"));
        return;
    }
    int64_t port = 0;
    struct bytes host = c->argv[1];
    bool none = bytes_is(host, "no") && bytes_is(c->argv[2], "one");
    if (!none) {
        const struct replica *p = replica_find(r, client);
        if (p && p->state != KNOWN) {
            send_bytes(r, client, BYTES("-ERR Command is not valid when client is a replica.\r\n"));
            return;
        }
        if (!num_parse_i64(c->argv[2], &port) || port < 0 || port > 65535) {
            send_bytes(r, client, BYTES("-ERR Invalid master port\r\n"));
            return;
        }
        if (host.n == 0 || host.n > REPL_ADDR_MAX || memchr(host.p, 0, host.n)) {
            send_bytes(r, client, BYTES("-ERR Invalid master host\r\n"));
            return;
        }
    }
    const char *refusal = none ? strong_promotion_refusal(r) : NULL;
    if (refusal) {
        send_text(r, client, "-ERR %s\r\n", refusal);
        return;
    }
    bool ordered = !c->by_sentinel;
    bool leaving = r->follow_deferred || r->strong.candidate;
    if (!none && same_master(r, host, (int)port) && !(ordered && decides(r)) && !leaving) {
        repl_trace(r, REPL_NOTICE,
                   "REPLICAOF would result into synchronization with the master we are already connected "
              "with. "
              "No operation performed.");
        send_bytes(r, client, BYTES("+OK Already connected to specified master\r\n"));
        return;
    }
    if (!none && ordered && r->strong.term.active) /* the next handshake tells them that they may be promoted */
        replica_drop_all(r, "this master is becoming a replica");
    follow(r, none ? BYTES("") : host, (int)port, ordered);
    send_bytes(r, client, BYTES("+OK\r\n"));
}

/* What our files say we are. A replica may go on from there; a master is a new history that began there, so that its
 * replicas, which have the same data, go on too. */
void follow_started(struct repl *r, const struct repl_event *e)
{
    ASSERT(!r->started);
    ASSERT(!r->replica);
    struct repl_id id;
    bool known = ids_parse(e->started.replid, &id) && e->started.offset >= 0 && e->started.offset <= OFFSET_MAX;
    r->no_replicas_since = r->env.now;
    if (known)
        r->id = id;
    r->from_aof = e->started.from_aof;
    history_restore(r, e, known);
    r->alone = true;
    r->leftover = e->started.leftover;
    r->files_unknown = e->started.unknown && r->env.keys > 0;
    r->files_known = !r->files_unknown;
    if (e->follow.host.n) {
        want_node(r, e->follow.node_id);
        become_replica(r, e->follow.host, e->follow.port, false);
        r->link.trusted = known;
        if (known)
            omit_load(r, e->started.past);
    } else {
        if (known)
            history_new_id(r, true, LINEAGE_RESTARTED);
        history_begin_as_master(r);
    }
    r->started = true;
    r->started_at = r->env.now;
    strong_started(r, e);
}
