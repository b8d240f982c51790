/* Finishes a key-by-key migration whose tool cannot get to it (see slot_jobs_finish).
 *
 * The source sends the commands of such a tool over ordinary connections, also to itself, so that they wait for pauses,
 * locks and replicas as usual. An error leaves the slot open, and the next attempt continues from there. */
#include "common/arena.h"
#include "common/log.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/drivers/migration/migrate.h"
#include "server/drivers/migration/migrations_inner.h"
#include "server/drivers/peer/peer_link.h"

enum { KEYS_MAX = 100, MIGRATE_WORDS = 10, MIGRATE_TIMEOUT_MS = 30000, REST_US = 1000000 };

struct words {
    struct arena arena;
    struct bytes v[MIGRATE_WORDS + KEYS_MAX];
    int n;
};

static void on_token(void *jobs, const struct resp_token *);
static void on_down(void *jobs, int err, size_t unsent);

static usec_t now_of(const struct slot_jobs *j)
{
    return io_now_monotonic(node_io(j->node));
}

void slot_finish_postpone(struct slot_jobs *j)
{
    if (!j->finish.link)
        j->finish.not_before = now_of(j) + REST_US;
}

static void disconnect(struct slot_jobs *j)
{
    peer_link_close(j->finish.link);
    j->finish.link = NULL;
}

static void fail(struct slot_jobs *j, struct bytes why)
{
    log_warning("Could not finish the migration of slot %u: %.*s", j->finish.slot, (int)why.n, why.p);
    disconnect(j);
    slot_finish_postpone(j);
}

/* Returns false if the slot is no longer migrating to the same node, or if a request has timed out. */
static bool is_current(const struct slot_jobs *j, struct cluster_node_view *ret_target)
{
    const struct cluster_node *to = cluster_migrating_to(j->machine, j->finish.slot);
    if (!to || cluster_owner(j->machine, j->finish.slot) != cluster_myself(j->machine))
        return false;
    cluster_view(j->machine, to, ret_target);
    return memcmp(ret_target->name, j->finish.target, CLUSTER_NAME) == 0 && now_of(j) < j->finish.expires_at;
}

bool slot_finish_rejects(const struct slot_jobs *j, const struct cluster_command *setslot)
{
    struct cluster_node_view target;
    if (!j->finish.link || j->finish.slot != (unsigned)setslot->slot || j->finish.stage == FINISH_OPENING)
        return false;
    return is_current(j, &target) && (setslot->kind == CLUSTER_SETSLOT_STABLE || !bytes_is(setslot->name, target.name));
}

/* ---- requests ---- */

static bool connect_to(struct slot_jobs *j, const struct cluster_node_view *v)
{
    static const struct peer_link_events events = { .token = on_token, .down = on_down };
    const struct options *o = node_options(j->node);
    disconnect(j);
    j->finish.awaits_login = peer_login_of(j->node).password.n > 0;
    j->finish.replies = 0;
    int r = peer_link_login(j->node, v->ip, o->tls.replication ? v->tls_port : v->port, &events, j, &j->finish.link);
    if (r < 0)
        fail(j, peer_link_error(-r));
    return r == 0;
}

static void add(struct words *w, const char *word)
{
    w->v[w->n++] = bytes_of_str(word);
}

static void add_number(struct words *w, int64_t n)
{
    w->v[w->n++] = arena_printf(&w->arena, "%lld", (long long)n);
}

static void add_key(void *words, struct entry *e)
{
    struct words *w = words;
    if (w->n < MIGRATE_WORDS + KEYS_MAX)
        w->v[w->n++] = entry_key(e);
}

static void send_words(struct slot_jobs *j, enum slot_finish_stage stage, struct words *w)
{
    resp_request(peer_link_writer(j->finish.link), w->n, w->v);
    j->finish.stage = stage;
    j->finish.replies++;
    j->finish.expires_at = now_of(j) + (usec_t)2 * MIGRATE_TIMEOUT_MS * 1000;
    arena_done(&w->arena);
}

static void send_setslot(struct slot_jobs *j, enum slot_finish_stage stage, const struct cluster_node_view *target)
{
    if (!connect_to(j, target))
        return;
    struct words w = { .v = { BYTES("CLUSTER"), BYTES("SETSLOT") }, .n = 2 };
    add_number(&w, j->finish.slot);
    add(&w, stage == FINISH_OPENING ? "IMPORTING" : "NODE");
    add(&w, stage == FINISH_OPENING ? cluster_myid(j->machine) : target->name);
    send_words(j, stage, &w);
}

static void send_migrate(struct slot_jobs *j, struct db *db, const struct cluster_node_view *target)
{
    const struct options *o = node_options(j->node);
    struct words w = { .v = { BYTES("SELECT") }, .n = 1 };
    add_number(&w, db_id(db));
    send_words(j, FINISH_MOVING, &w);
    w = (struct words){ .v = { BYTES("MIGRATE"), bytes_of_str(target->ip) }, .n = 2 };
    add_number(&w, o->tls.cluster ? target->tls_port : target->port);
    add(&w, "");
    add_number(&w, db_id(db));
    add_number(&w, MIGRATE_TIMEOUT_MS);
    if (j->finish.target_has_password) {
        struct peer_login login = peer_login_of(j->node);
        add(&w, "AUTH2");
        w.v[w.n++] = login.user.n ? login.user : BYTES("default");
        w.v[w.n++] = login.password;
    }
    add(&w, "KEYS");
    uint64_t cursor = 0;
    do
        cursor = db_scan_slot(db, j->finish.slot, cursor, add_key, &w);
    while (cursor && w.n < KEYS_MAX);
    send_words(j, FINISH_MOVING, &w);
}

/* COUNTKEYSINSLOT replies only when no transaction names the slot and, in strong mode, its deletions are committed. */
static void advance(struct slot_jobs *j)
{
    struct keyspace *ks = node_keyspace(j->node);
    struct cluster_node_view target, me;
    cluster_view(j->machine, cluster_myself(j->machine), &me);
    if (!is_current(j, &target))
        return disconnect(j);
    if (j->finish.stage == FINISH_OPENING && !connect_to(j, &me))
        return;
    for (int i = 0; i < ks_databases(ks); i++)
        if (db_slot_size(ks_db(ks, i), j->finish.slot))
            return send_migrate(j, ks_db(ks, i), &target);
    if (j->finish.stage == FINISH_COUNTING)
        return send_setslot(j, FINISH_ASSIGNING, &target);
    struct words w = { .v = { BYTES("CLUSTER"), BYTES("COUNTKEYSINSLOT") }, .n = 2 };
    add_number(&w, j->finish.slot);
    send_words(j, FINISH_COUNTING, &w);
}

/* ---- events ---- */

/* AUTH fails on a node that needs no password. If it does need one, the next request fails too. */
static void on_token(void *jobs, const struct resp_token *t)
{
    struct slot_jobs *j = jobs;
    if (j->finish.awaits_login) {
        j->finish.awaits_login = false;
        j->finish.target_has_password |=
            j->finish.stage == FINISH_OPENING && t->kind == '+' && !peer_link_is_proven(j->finish.link);
    } else if (t->kind == '-') {
        fail(j, t->text);
    } else if (--j->finish.replies == 0 && j->finish.stage != FINISH_ASSIGNING) {
        advance(j);
    }
}

static void on_down(void *jobs, int err, size_t unsent)
{
    ((struct slot_jobs *)jobs)->finish.link = NULL;
    fail(jobs, peer_link_error(err));
}

/* An attempt lasts until this node has learned of the new owner, so that the slot cannot be closed here meanwhile. */
void slot_finish_turn(struct slot_jobs *j)
{
    struct cluster_node_view target;
    if (j->finish.link && !is_current(j, &target))
        disconnect(j);
}

void slot_jobs_finish(struct node *node, unsigned slot)
{
    struct slot_jobs *j = slot_jobs_of(node);
    const struct cluster_node *to = cluster_migrating_to(j->machine, slot);
    slot_finish_turn(j);
    if (migrations_pending(node_migrations(node)))
        slot_finish_postpone(j);
    if (!to || j->finish.link || now_of(j) < j->finish.not_before || migration_of_slot(j->machine, slot))
        return;
    struct cluster_node_view target;
    cluster_view(j->machine, to, &target);
    j->finish = (struct slot_finish){ .slot = slot };
    memcpy(j->finish.target, target.name, CLUSTER_NAME);
    log_notice("Finishing the migration of slot %u, because another slot's migration waits for a script that needs it",
               slot);
    send_setslot(j, FINISH_OPENING, &target);
}
