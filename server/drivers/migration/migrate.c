/* MIGRATE in the background (see migrate.h).
 *
 *   CONNECTING -> GREETING (AUTH, SELECT) -> MOVING (RESTOREs) -> [CONFIRMING (WAIT)] -> DONE -> [DELETED] -> reply
 *                                              ^                                         | ^
 *                                              +---- keys that changed meanwhile, or ----+ |
 *                                                    that need an older format           v |
 *                                                                                      UNDOING
 *
 * Login and database are settled before the first key is sent, so a refusal leaves nothing on the target.
 *
 * In a cluster, a failover on either side must neither lose a key nor bring back an old copy. Keys are therefore
 * deleted here only after the target's replicas have acknowledged them (CONFIRMING) and our own replicas have proved
 * responsive. Otherwise the copies are removed from the target again (UNDOING). Clients are sent to the target only
 * after our replicas have acknowledged the deletion (DELETED).
 *
 * A migration in DONE waits for the end of a write pause, unless the pause belongs to a planned failover or SHUTDOWN,
 * which in turn wait for the migration. */
#include "server/drivers/migration/migrate.h"

#include <errno.h>

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/buf.h"
#include "common/heap.h"
#include "common/keyslot.h"
#include "common/list.h"
#include "common/num.h"
#include "server/clients/wait.h"
#include "server/request/dispatch.h"
#include "server/drivers/replication/replication.h"
#include "server/clients/guard.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/observer.h"
#include "server/drivers/migration/migrate_link.h"
#include "server/drivers/peer/secret_link.h"
#include "server/drivers/migration/moves.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/persist/aof_read.h"
#include "server/persist/rdb_format.h"
#include "server/persist/rdb_load.h"
#include "server/request/propagate.h"
#include "server/base/stats.h"

enum {
    ROUNDS_MAX = 8,
    RECHECK_MS = 100, /* while replicas are awaited: one of them may have been marked as failed */
    DRAIN_MS = 1000,  /* the longest wait for replicas while a failover or SHUTDOWN waits for us */
};

enum phase { CONNECTING, GREETING, MOVING, CONFIRMING, UNDOING, DONE, DELETED };

struct moved_key {
    struct guarded *name; /* COPY: a name only, not in the guard */
    bool acked;   /* the other side has it as it was when it was sent */
    bool again;   /* the other side wants it in an older form */
    bool replace; /* what is there came from us */
};

struct migration {
    struct migrations *all;
    struct list_node in_all;
    struct heap_node by_deadline; /* monotonic ms */
    uint64_t client_id;
    struct command_entry *cmd;
    usec_t begun;
    enum phase phase;
    struct migrate_link *link; /* NULL: not yet there, or not any more */
    struct io_lookup *lookup;  /* of the host's addresses; or NULL */
    char *host;
    int port, db;   /* there */
    int source_db;  /* here */
    msec_t timeout, progress_at;
    size_t unsent;  /* when that was looked at last */
    bool copy, replace;
    struct migrate_proof proof;
    struct buf login; /* "user\0password", "\0password", or empty */
    struct moved_key *keys;
    int keys_n;
    int *round, round_n, round_at; /* keys sent, in order; answered so far */
    int rounds;
    int greetings; /* replies to come before the keys go */
    int undo_replies;
    int slot;          /* of the keys; -1 outside a cluster and with COPY, where no replicas are awaited */
    bool unconfirmed;  /* a WAIT follows the keys of this round and has not succeeded yet */
    int64_t offset;    /* our own replicas must acknowledge this; 0: none is needed */
    msec_t wait_since; /* the start of the current wait for replicas */
    struct buf error; /* empty: none. The first counts */
};

struct migrations {
    struct node *node;
    struct migrate_links *links;
    struct list running, done; /* of struct migration */
    struct heap deadlines;
    size_t lookups; /* under way */
    size_t moving;  /* migrations without COPY */
    bool deleting;  /* within delete_moved */
};

static msec_t now_ms(const struct migrations *all)
{
    return io_now_monotonic(node_io(all->node)) / 1000;
}

/* ---- replicas ---- */

static const char err_target_replicas[] = "NOREPLICAS The target's replicas did not acknowledge the keys; none moved.";
static const char err_own_replicas[] = "NOREPLICAS The replicas of this node did not respond; no keys moved.";
static const char err_deletion[] = "NOREPLICAS The keys moved, but the replicas of this node did not acknowledge it.";

static const struct cluster *cluster_of(const struct migration *m)
{
    return cluster_driver_machine(node_cluster(m->all->node));
}

/* `redis-cli --cluster fix` also moves keys out of an importing slot; they go to its owner. */
static int target_replicas(const struct migration *m)
{
    if (m->slot < 0)
        return 0;
    const struct cluster *c = cluster_of(m);
    const struct cluster_node *to = cluster_migrating_to(c, (unsigned)m->slot);
    to = to ? to : cluster_owner(c, (unsigned)m->slot);
    return to && to != cluster_myself(c) ? moves_successors(c, to) : 0;
}

static void ask_own_replicas(struct migration *m)
{
    struct node *node = m->all->node;
    m->offset = m->slot >= 0 && moves_must_wait(node) ? replication_request_acks(node_replication(node)) : 0;
}

static bool own_replicas_agree(const struct migration *m)
{
    return !m->offset || moves_replicated(m->all->node, m->offset);
}

/* A planned failover or SHUTDOWN has paused writes and waits until no migration is left. */
static bool is_draining(struct node *node)
{
    const struct replication *rep = node_replication(node);
    struct repl_view v;
    repl_view(replication_machine(rep), replication_now(rep), &v);
    return v.failover == REPL_FAILOVER_WAITING || drivers_activity(node).shutdown_pauses ||
           (node_cluster(node) && cluster_hands_over(cluster_driver_machine(node_cluster(node))));
}

/* Clients of these keys are blocked meanwhile. Twice the node timeout is enough to mark a dead replica as failed. */
static bool has_waited_enough(const struct migration *m)
{
    msec_t waited = now_ms(m->all) - m->wait_since;
    return waited >= m->timeout || waited / 2 >= node_options(m->all->node)->cluster.node_timeout ||
           (waited >= DRAIN_MS && is_draining(m->all->node));
}

static void note_error(struct migration *m, const char *text)
{
    if (m->error.n == 0)
        (void)buf_append_str(&m->error, text);
}

/* ---- how it ends ---- */

static void settle_done(struct migration *m)
{
    if (m->phase >= DONE)
        return;
    m->phase = DONE;
    m->wait_since = now_ms(m->all);
    heap_remove(&m->all->deadlines, &m->by_deadline);
    list_remove(&m->in_all);
    list_push_back(&m->all->done, &m->in_all);
}

static void end_lookup(struct migration *m)
{
    if (!m->lookup)
        return;
    io_lookup_drop(m->lookup);
    m->lookup = NULL;
    m->all->lookups--;
}

static const char err_connecting[] = "IOERR error or timeout connecting to the client";

/* Ends it; the link is of no more use. */
static void fail(struct migration *m, const char *text)
{
    end_lookup(m);
    migrate_link_drop(m->link);
    m->link = NULL;
    note_error(m, text);
    for (int i = 0; m->unconfirmed && i < m->round_n; i++)
        m->keys[m->round[i]].acked = false; /* the target may have failed before its replicas received them */
    settle_done(m);
}

static void fail_io(struct migration *m, bool writing)
{
    fail(m, writing ? "IOERR error or timeout writing to target instance"
                    : "IOERR error or timeout reading to target instance");
}

void migrate_note_refusal(struct buf *error, struct bytes text)
{
    if (error->n)
        return;
    (void)buf_append_str(error, "ERR Target instance replied with error: ");
    (void)buf_append(error, text);
}

static void free_migration(struct migration *m)
{
    struct guard *g = dispatch_guard(node_dispatch(m->all->node));
    for (int i = 0; i < m->keys_n; i++) {
        if (m->copy)
            mem_free(m->keys[i].name);
        else
            guard_remove(g, m->keys[i].name);
    }
    end_lookup(m);
    m->all->moving -= !m->copy;
    list_remove(&m->in_all);
    heap_remove(&m->all->deadlines, &m->by_deadline);
    buf_done(&m->login);
    buf_done(&m->error);
    mem_free(m->keys);
    mem_free(m->round);
    mem_free(m->host);
    mem_free(m);
}

/* ---- requests ---- */

static struct bytes number(char text[static 24], int64_t v)
{
    return bytes_of(text, num_format_i64(text, v));
}

/* False: the key is not here (any more). */
static bool send_key(struct migration *m, struct moved_key *k, struct buf *payload)
{
    struct migrate_form form = { .version = m->link->version, .replace = m->replace || k->replace,
                                 .now = ks_now(node_keyspace(m->all->node)) };
    if (!migrate_write_key(m->all->node, peer_link_writer(m->link->peer), m->source_db, guarded_key(k->name), &form,
                           payload))
        return false;
    k->name->touched = false;
    return true;
}

static void send_wait(struct migration *m, int replicas)
{
    char count[24], timeout[24];
    msec_t slice = m->timeout / 2 < RECHECK_MS ? (m->timeout + 1) / 2 : RECHECK_MS;
    struct bytes argv[3] = { BYTES("WAIT"), number(count, replicas), number(timeout, slice) };
    resp_request(peer_link_writer(m->link->peer), 3, argv);
}

static void set_running(struct migration *m)
{
    list_remove(&m->in_all);
    list_push_back(&m->all->running, &m->in_all);
    m->progress_at = now_ms(m->all);
    heap_set(&m->all->deadlines, &m->by_deadline, m->progress_at + m->timeout);
}

/* The keys stay here. Their copies are deleted so that no client finds them through ASK, unless the target already
 * owns the slot: its clients may have written to them by now. */
static void undo(struct migration *m, const char *error)
{
    bool deletes = m->link && cluster_migrating_to(cluster_of(m), (unsigned)m->slot);
    note_error(m, error);
    for (int i = 0; i < m->keys_n; i++) {
        if (m->keys[i].acked && deletes) {
            struct writer *w = peer_link_writer(m->link->peer);
            resp_request(w, 1, (struct bytes[]){ BYTES("ASKING") });
            resp_request(w, 2, (struct bytes[]){ BYTES("DEL"), guarded_key(m->keys[i].name) });
            m->undo_replies += 2;
        }
        m->keys[i].acked = false;
    }
    m->round_n = 0;
    m->offset = 0;
    set_running(m);
    m->phase = UNDOING;
    if (m->undo_replies == 0)
        settle_done(m);
}

/* Sends the keys of the round; nothing left to send is the end. */
static void send_round(struct migration *m)
{
    struct buf payload = BUF_INIT(BUF_UNLIMITED);
    int n = 0;
    for (int i = 0; i < m->round_n; i++)
        if (send_key(m, &m->keys[m->round[i]], &payload))
            m->round[n++] = m->round[i];
    buf_done(&payload);
    m->round_n = n;
    m->round_at = 0;
    m->rounds++;
    m->phase = MOVING;
    int replicas = n ? target_replicas(m) : 0;
    m->unconfirmed = replicas > 0;
    if (m->unconfirmed)
        send_wait(m, replicas);
    m->unsent = peer_link_unsent(m->link->peer);
    if (n == 0)
        settle_done(m);
}

static void send_auth(struct migration *m)
{
    const char *password = memchr(m->login.p, '\0', m->login.n);
    ASSERT(password);
    struct bytes user = bytes_of(m->login.p, (size_t)(password - m->login.p));
    password++;
    struct bytes argv[3] = { BYTES("AUTH"), user, bytes_of(password, m->login.n - user.n - 1) };
    if (user.n == 0)
        argv[1] = argv[2];
    resp_request(peer_link_writer(m->link->peer), user.n ? 3 : 2, argv);
}

/* What the other side must be told first: then its answers, then the keys. A kept link logs in anew: the password may
 * have been changed. */
static void greet(struct migration *m)
{
    m->greetings = 0;
    m->phase = GREETING;
    if (m->login.n) {
        send_auth(m);
        m->greetings++;
    }
    if (m->db != m->link->db) {
        char text[24];
        struct bytes argv[2] = { BYTES("SELECT"), number(text, m->db) };
        resp_request(peer_link_writer(m->link->peer), 2, argv);
        m->greetings++;
    }
    if (m->greetings == 0)
        send_round(m);
}

static struct migrate_destination destination_of(const struct migration *m)
{
    return (struct migrate_destination){ m->host, m->port, node_options(m->all->node)->tls.cluster, &m->proof };
}

/* Connects as soon as the address is known. */
static void connect_known(struct migration *m)
{
    char addresses[IO_ADDRESSES_MAX];
    int r = io_lookup_result(m->lookup, addresses);
    if (r == -EINPROGRESS)
        return;
    end_lookup(m);
    struct migrate_destination to = destination_of(m);
    if (r == 0)
        r = migrate_link_open(m->all->links, &to, addresses, m, &m->link);
    if (r < 0)
        fail(m, err_connecting);
}

static void dial(struct migration *m, bool may_reuse)
{
    m->phase = CONNECTING;
    struct migrate_destination to = destination_of(m);
    m->link = may_reuse ? migrate_link_take_idle(m->all->links, &to, m->login.n > 0, m) : NULL;
    if (m->link) {
        greet(m);
        return;
    }
    m->lookup = io_lookup_begin(node_io(m->all->node), m->host);
    m->all->lookups++;
    connect_known(m); /* numbers are known at once */
}

/* ---- events of the link ---- */

static void on_up(void *user)
{
    struct migration *m = user;
    m->progress_at = now_ms(m->all);
    greet(m);
}

static void on_down(void *user, int err, size_t unsent)
{
    struct migration *m = user;
    bool reused = m->link->reused;
    m->link = NULL; /* it is gone */
    if (m->phase >= DONE)
        return;
    if (err == SECRET_ERRNO) {
        fail(m, MIGRATE_SECRET_ERROR);
        return;
    }
    if (err == PEER_FULL_ERRNO) {
        fail(m, MIGRATE_FULL_ERROR);
        return;
    }
    /* A link out of the store may have been dead for long: once more over a new one, unless keys were answered for. */
    if (reused && m->rounds <= 1 && m->round_at == 0) {
        m->rounds = 0;
        dial(m, false);
        return;
    }
    fail_io(m, m->phase == CONNECTING || unsent > 0);
}

static void on_greeting(struct migration *m, const struct resp_token *t)
{
    if (t->kind == '-') {
        migrate_note_refusal(&m->error, t->text);
        fail(m, "");
        return;
    }
    if (--m->greetings > 0)
        return;
    m->link->db = m->db;
    m->link->logged_in |= m->login.n > 0;
    send_round(m);
}

static void on_answer(struct migration *m, const struct resp_token *t)
{
    struct moved_key *k = &m->keys[m->round[m->round_at++]];
    if (t->kind == '+')
        k->acked = true;
    else if (migrate_wants_older(m->link->version, t->text))
        k->again = true;
    else
        migrate_note_refusal(&m->error, t->text);
    if (m->round_at < m->round_n)
        return;
    m->wait_since = now_ms(m->all);
    if (m->unconfirmed)
        m->phase = CONFIRMING;
    else
        settle_done(m);
}

static bool starts_with(struct bytes b, struct bytes prefix)
{
    return b.n >= prefix.n && memcmp(b.p, prefix.p, prefix.n) == 0;
}

/* If the target does not let us run WAIT, the keys move without its replicas, as they do in Redis. */
static void on_confirmation(struct migration *m, const struct resp_token *t)
{
    int replicas = target_replicas(m);
    bool unavailable = starts_with(t->text, BYTES("NOPERM")) || starts_with(t->text, BYTES("ERR unknown command"));
    if (t->kind == ':' ? t->n >= replicas : unavailable) {
        m->unconfirmed = false;
        settle_done(m);
    } else if (t->kind == ':' && !has_waited_enough(m)) {
        send_wait(m, replicas);
    } else {
        undo(m, err_target_replicas);
    }
}

static void on_undone(struct migration *m)
{
    if (--m->undo_replies == 0)
        settle_done(m);
}

static void on_token(void *user, const struct resp_token *t)
{
    struct migration *m = user;
    m->progress_at = now_ms(m->all);
    bool counts = t->kind == ':' && (m->phase == CONFIRMING || m->phase == UNDOING);
    if (m->phase >= DONE || (t->kind != '+' && t->kind != '-' && !counts))
        fail_io(m, false); /* nothing that we asked for is answered like this */
    else if (m->phase == GREETING)
        on_greeting(m, t);
    else if (m->phase == CONFIRMING)
        on_confirmation(m, t);
    else if (m->phase == UNDOING)
        on_undone(m);
    else
        on_answer(m, t);
}

/* ---- the end ---- */

/* Those that have to be sent once more: what changed after it was sent, what is wanted in an older form. */
static bool next_round(struct migration *m)
{
    int n = 0;
    if (!m->link)
        return false;
    for (int i = 0; i < m->round_n; i++) {
        struct moved_key *k = &m->keys[m->round[i]];
        bool changed = k->acked && k->name->touched;
        if (k->again)
            m->link->version = RDB_VERSION_7_0;
        if (!k->again && !changed)
            continue;
        k->replace = changed;
        k->again = k->acked = false;
        m->round[n++] = m->round[i];
    }
    m->round_n = n;
    if (n && m->rounds == ROUNDS_MAX) {
        fail(m, "IOERR the keys kept changing during the migration and remain on this node");
        n = 0;
    }
    return n > 0;
}

/* Deletes the keys that have arrived. Returns whether there were any. */
static bool delete_moved(struct migration *m)
{
    struct node *node = m->all->node;
    struct propagate *p = node_propagate(node);
    struct db *db = ks_db(node_keyspace(node), m->source_db);
    struct bytes *argv = mem_alloc(((size_t)m->keys_n + 1) * sizeof(*argv));
    int n = 0;
    argv[n++] = BYTES("DEL");
    propagate_multi_begin(p);
    m->all->deleting = true;
    for (int i = 0; i < m->keys_n; i++) {
        struct moved_key *k = &m->keys[i];
        struct bytes name = guarded_key(k->name);
        if (!k->acked || k->name->touched || !ks_delete(db, name, KS_DEL_LAZY))
            continue;
        ks_changed(db, name, NOTIFY_GENERIC, "del");
        argv[n++] = name;
    }
    m->all->deleting = false;
    node_stats(node)->backup.slot_changes += n > 1;
    struct client *client = client_by_id(node_clients(node), m->client_id);
    if (n > 1 && ks_by_slot(node_keyspace(node)))
        propagate_command(p, m->source_db, 2, (struct bytes[]){ BYTES("PING"), BYTES(AOF_MOVE_KEYS) });
    if (n > 1)
        propagate_command(p, m->source_db, n, argv);
    propagate_multi_end(p);
    if (n > 1 && client && propagate_wanted(p))
        client->write_offset = propagate_offset(p); /* WAIT waits for this */
    mem_free(argv);
    return n > 1;
}

static void reply(struct migration *m)
{
    struct client *client = client_by_id(node_clients(m->all->node), m->client_id);
    m->cmd->stats->calls++;
    m->cmd->stats->nsec += (uint64_t)(io_now_monotonic(node_io(m->all->node)) - m->begun) * 1000;
    m->cmd->stats->failed += m->error.n > 0;
    node_stats(m->all->node)->commands++;
    if (!client)
        return;
    if (m->error.n)
        resp_error(client_writer(client), buf_bytes(&m->error));
    else
        resp_ok(client_writer(client));
    wait_end(client);
    client_end_of_request(client);
}

/* As blocked clients hear it. The keys are the new master's now: it says what becomes of them. */
static const char err_now_replica[] =
    "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)";

static void finish(struct migration *m)
{
    struct migrations *all = m->all;
    if (m->link)
        migrate_link_give_back(m->link, now_ms(all));
    reply(m);
    free_migration(m);
    dispatch_guard_released(node_dispatch(all->node));
}

static void delete_and_finish(struct migration *m)
{
    m->offset = 0;
    if (!m->copy && delete_moved(m))
        ask_own_replicas(m);
    m->phase = DELETED;
    m->wait_since = now_ms(m->all);
    if (own_replicas_agree(m))
        finish(m);
}

/* Takes the next step of a migration in DONE or DELETED, if it can. */
static void advance(struct migration *m)
{
    if (replication_is_replica(node_replication(m->all->node))) {
        note_error(m, err_now_replica);
        finish(m);
    } else if (!own_replicas_agree(m)) {
        if (!has_waited_enough(m))
            return;
        if (m->phase == DONE) {
            undo(m, err_own_replicas);
        } else {
            note_error(m, err_deletion);
            finish(m);
        }
    } else if (m->phase == DELETED) {
        finish(m);
    } else if (next_round(m)) {
        set_running(m);
        send_round(m);
    } else {
        delete_and_finish(m);
    }
}

static void time_out(struct migration *m, msec_t now)
{
    size_t unsent = m->link ? peer_link_unsent(m->link->peer) : 0;
    if (unsent < m->unsent)
        m->progress_at = now;
    m->unsent = unsent;
    if (m->progress_at + m->timeout > now)
        heap_set(&m->all->deadlines, &m->by_deadline, m->progress_at + m->timeout);
    else if (m->phase == CONNECTING)
        fail(m, err_connecting);
    else
        fail_io(m, unsent > 0);
}

static void poll_lookups(struct migrations *all)
{
    for (struct list_node *n = list_first(&all->running), *next; all->lookups && n; n = next) {
        struct migration *m = LIST_ITEM(n, struct migration, in_all);
        next = list_next(&all->running, n); /* it may leave the list */
        if (m->lookup)
            connect_known(m);
    }
}

void migrations_turn(struct migrations *all, usec_t now)
{
    if (list_empty(&all->running) && list_empty(&all->done))
        return;
    poll_lookups(all);
    while (heap_top_key(&all->deadlines) <= now / 1000)
        time_out(HEAP_ITEM(heap_top(&all->deadlines), struct migration, by_deadline), now / 1000);
    if (!list_empty(&all->done) &&
        (dispatch_paused(node_dispatch(all->node)) == PAUSE_NONE || is_draining(all->node))) {
        struct list done;
        list_init(&done);
        list_splice(&done, &all->done);
        while (!list_empty(&done)) {
            struct migration *m = LIST_ITEM(list_first(&done), struct migration, in_all);
            list_remove(&m->in_all);
            list_push_back(&all->done, &m->in_all);
            advance(m);
        }
    }
}

void migrations_cron(struct migrations *all, usec_t now)
{
    migrate_links_expire(all->links, now / 1000);
}

usec_t migrations_deadline(const struct migrations *all)
{
    msec_t first = heap_top_key(&all->deadlines);
    if (!list_empty(&all->done) && now_ms(all) + RECHECK_MS < first)
        first = now_ms(all) + RECHECK_MS;
    return clock_deadline_us(first);
}

/* ---- the beginning ---- */

static struct guarded *lone_name(struct bytes key)
{
    struct guarded *k = mem_zalloc(sizeof(*k) + key.n);
    k->n = key.n;
    memcpy(k->text, key.p, key.n);
    return k;
}

static void take_keys(struct migration *m, const struct migrate_request *q)
{
    struct guard *g = dispatch_guard(node_dispatch(m->all->node));
    m->keys = mem_zalloc((size_t)q->keys_n * sizeof(*m->keys));
    m->round = mem_alloc((size_t)q->keys_n * sizeof(*m->round));
    for (int i = 0; i < q->keys_n; i++) {
        struct guarded *name = m->copy ? lone_name(q->keys[i]) : guard_add(g, q->keys[i]);
        if (!name)
            continue; /* given twice */
        m->round[m->keys_n] = m->keys_n;
        m->keys[m->keys_n++].name = name;
    }
    m->round_n = m->keys_n;
}

/* The migration continues if its client disconnects, so it refers to the client by ID and has no release function. */
static const struct wait_kind for_target = { .size = sizeof(struct wait) };

void migrate_begin(struct call *c, const struct migrate_request *q)
{
    ASSERT(call_may_block(c) && q->keys_n > 0);
    struct migrations *all = node_migrations(c->node);
    struct migration *m = mem_zalloc(sizeof(*m));
    m->all = all;
    m->client_id = c->client->id;
    m->cmd = (struct command_entry *)c->cmd;
    m->begun = io_now_monotonic(node_io(c->node));
    m->host = mem_strdup(q->host);
    m->port = q->port;
    m->proof = q->proof;
    m->db = q->db;
    m->source_db = db_id(c->db);
    m->timeout = q->timeout;
    m->progress_at = now_ms(all);
    m->copy = q->copy;
    m->replace = q->replace;
    m->login = BUF_INIT(BUF_UNLIMITED);
    m->error = BUF_INIT(BUF_UNLIMITED);
    if (q->password.p) {
        (void)buf_append(&m->login, q->user);
        (void)buf_append_char(&m->login, '\0');
        (void)buf_append(&m->login, q->password);
    }
    list_push_back(&all->running, &m->in_all);
    heap_set(&all->deadlines, &m->by_deadline, m->progress_at + m->timeout);
    take_keys(m, q);
    m->slot = node_cluster(c->node) && !m->copy ? (int)key_slot(q->keys[0]) : -1;
    all->moving += !m->copy;
    (void)wait_in_call(c, &for_target);
    ask_own_replicas(m); /* they answer while the keys are being sent */
    dial(m, true);
    dispatch_retarget(node_dispatch(c->node));
}

/* ---- all of them ---- */

static void on_activity(struct node *node, struct driver_activity *activity)
{
    activity->migrates_keys |= migrations_pending(node_migrations(node));
}

struct migrations *migrations_new(struct node *node)
{
    static const struct driver_observer observer = { .activity = on_activity };
    static const struct peer_link_events events = { .up = on_up, .token = on_token, .down = on_down };
    struct migrations *all = mem_zalloc(sizeof(*all));
    all->node = node;
    all->links = migrate_links_new(node, &events);
    list_init(&all->running);
    list_init(&all->done);
    drivers_observe(node, &observer);
    return all;
}

void migrations_free(struct migrations *all)
{
    if (!all)
        return;
    list_splice(&all->running, &all->done);
    while (!list_empty(&all->running)) {
        struct migration *m = LIST_ITEM(list_first(&all->running), struct migration, in_all);
        if (m->link)
            migrate_link_give_back(m->link, 0); /* goes with the others */
        free_migration(m);
    }
    migrate_links_free(all->links);
    heap_done(&all->deadlines);
    mem_free(all);
}

bool migrations_pending(const struct migrations *all)
{
    return all && all->moving > 0;
}

bool migrations_deleting(const struct migrations *all)
{
    return all && all->deleting;
}

uint64_t migrations_sockets(const struct migrations *all)
{
    return migrate_links_count(all->links);
}
