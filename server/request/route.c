/* Routing (see route.h). Here come the requests that are not plainly served (plain_slot): of several
 * keys or none, of slots that are not ours or on their way. */
#include "server/request/route.h"

#include "common/keyslot.h"
#include "server/request/published.h"
#include "server/request/upcalls.h"
#include "server/request/gates.h"
#include "server/clients/multi.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/keyspace/locks.h"

static const struct cluster *machine_of(const struct client *client)
{
    return node_published(client->node)->cluster;
}

/* ---- keys ---- */

static void add_key(struct route *r, struct bytes key)
{
    int slot = (int)key_slot(key);
    if (r->slot == ROUTE_NO_KEYS) {
        r->slot = slot;
        r->key = key;
        r->keys = 1;
        return;
    }
    if (slot != r->slot && r->slot != ROUTE_SEVERAL_SLOTS) {
        r->slot = ROUTE_SEVERAL_SLOTS;
        r->other = key;
    }
    if (!bytes_eq(key, r->key))
        r->keys = 2;
}

static void add_request(const struct command_entry *cmd, int argc, const struct bytes *argv, struct route *r)
{
    if (cmd->row->keys.first == 0 && !(cmd->row->flags & CMD_MOVABLE_KEYS))
        return;
    struct key_refs keys;
    if (command_keys(cmd, argv, argc, &keys) < 0)
        return; /* it makes no sense: its handler says so */
    for (int i = 0; i < keys.n; i++)
        add_key(r, argv[keys.refs[i].index]);
    key_refs_done(&keys);
}

/* The hashes of dispatch are those of all keys. */
static bool hashes_suffice(const struct command_entry *cmd, int argc, const struct route_hashes *h)
{
    const struct command_keys_at *at = &cmd->row->keys;
    if (!h || h->n == 0 || (cmd->row->flags & CMD_MOVABLE_KEYS))
        return false;
    int last = at->last < 0 ? argc + at->last : at->last;
    return (int)h->n == (last - at->first) / at->step + 1;
}

void route_find(struct client *client, const struct command_entry *cmd, int argc, const struct bytes *argv,
                const struct route_hashes *h, struct route *ret_route)
{
    *ret_route = (struct route){ .slot = ROUTE_NO_KEYS };
    if (command_is_exec(cmd)) {
        struct command_entry *queued;
        const struct kept *k;
        for (int i = 0; (k = multi_at(client, i, &queued)); i++)
            add_request(queued, k->argc, k->argv, ret_route);
        return;
    }
    if (hashes_suffice(cmd, argc, h)) {
        int first = (int)ks_hash_slot(h->hashes ? h->hashes[0] : h->hash);
        bool same = true;
        for (uint32_t i = 1; i < h->n && same; i++)
            same = (int)ks_hash_slot(h->hashes[i]) == first;
        if (same) {
            ret_route->slot = first;
            ret_route->keys = h->n; /* made exact if anybody asks */
            return;
        }
    }
    add_request(cmd, argc, argv, ret_route);
}

int route_transaction_slot(struct client *client)
{
    struct route r = { .slot = ROUTE_NO_KEYS };
    for (int i = 0; (client->flags & CLIENT_MULTI) && r.slot == ROUTE_NO_KEYS && i < multi_count(client); i++) {
        struct command_entry *queued;
        const struct kept *k = multi_at(client, i, &queued);
        add_request(queued, k->argc, k->argv, &r);
    }
    return r.slot;
}

static bool find_first_slot(void *ret_slot, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    struct key_refs keys;
    if (!(cmd->row->keys.first || (cmd->row->flags & CMD_MOVABLE_KEYS)) || command_keys(cmd, argv, argc, &keys) < 0)
        return false;
    bool found = keys.n > 0;
    if (found)
        *(int *)ret_slot = (int)key_slot(argv[keys.refs[0].index]);
    key_refs_done(&keys);
    return found;
}

int route_first_slot(struct client *client, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    int slot = ROUTE_NO_KEYS;
    (void)(command_is_exec(cmd) ? multi_any(client, find_first_slot, &slot) : find_first_slot(&slot, cmd, argc, argv));
    return slot;
}

/* Such a command names a key once, and means two. */
static bool goes_between_databases(const struct db *db, const struct command_entry *cmd, int argc,
                                   const struct bytes *argv)
{
    if (!(cmd->row->flags & CMD_CROSS_DB) || ks_is_single(db_keyspace((struct db *)db)))
        return false;
    bool names_db = cmd->row->keys.last == 1; /* With only one key, the destination must be a database. */
    for (int i = cmd->row->keys.last + 1; i < argc; i++)
        names_db |= bytes_is(argv[i], "db");
    return names_db;
}

static void count_request(struct db *db, const struct command_entry *cmd, int argc, const struct bytes *argv,
                          struct route *r)
{
    struct key_refs keys;
    if (command_keys(cmd, argv, argc, &keys) < 0)
        return;
    for (int i = 0; i < keys.n; i++) {
        struct bytes key = argv[keys.refs[i].index];
        add_key(r, key);
        if (!r->db)
            r->db = db;
        else if (r->db != db)
            r->keys = 2;
        if (!(keys.refs[i].flags & KEY_NOT_KEY)) /* else the cursor of CLUSTERSCAN */
            r->missing += !ks_find(db, key, KS_NO_TOUCH | KS_NO_STATS | KS_NO_NOTIFY);
    }
    key_refs_done(&keys);
}

/* How many different keys, and how many of all are not here. While a slot moves, nothing goes from one of its databases
 * to another: the key could be on the other node in one of them. */
static void count_keys(struct client *client, const struct command_entry *cmd, int argc, const struct bytes *argv,
                       struct route *r)
{
    *r = (struct route){ .slot = ROUTE_NO_KEYS, .counted = true };
    struct db *db = client->db;
    bool between = false;
    if (!command_is_exec(cmd)) {
        between = goes_between_databases(db, cmd, argc, argv);
        count_request(multi_db(client), cmd, argc, argv, r);
    } else {
        struct command_entry *queued;
        const struct kept *k;
        for (int i = 0; (k = multi_at(client, i, &queued)); i++) {
            between |= goes_between_databases(db, queued, k->argc, k->argv);
            db = multi_select(db, queued, k->argc, k->argv);
            count_request(db, queued, k->argc, k->argv, r);
        }
    }
    if (between) {
        r->keys = 2;
        r->missing = 1;
    }
}

/* ---- deciding ---- */

enum cluster_route route_decide(struct client *client, const struct command_entry *cmd, int argc,
                                const struct bytes *argv, struct route *r, struct cluster_redirect *ret)
{
    const struct cluster *machine = machine_of(client);
    unsigned flags = gate_command_flags(client->node, cmd, argc, argv);
    struct cluster_query q = {
        .slot = r->slot,
        .first_slot = r->slot == ROUTE_SEVERAL_SLOTS ? (int)key_slot(r->key) : r->slot,
        .write = (flags & CMD_WRITE) || (command_is_exec(cmd) && (multi_needs(client).flags & CMD_WRITE)),
        .readonly = client->flags & CLIENT_READONLY,
        .asking = (client->flags & CLIENT_ASKING) || (cmd->row->flags & CMD_ASKING),
        .migrate = cmd->row->routing == ROUTING_MIGRATE,
        .shard_pubsub = cmd->row->routing == ROUTING_CHANNEL,
    };
    bool locked = q.slot >= 0 && !q.shard_pubsub && ks_slot_is_locked(node_keyspace(client->node), (unsigned)q.slot);
    q.readonly &= !locked; /* A replica may have a part of the transaction, so it redirects to its master. */
    q.readonly &= !(node_gates(client->node) & (GATE_FIRST_SYNC | GATE_STRONG));
    enum cluster_route answer = cluster_route(machine, &q, ret);
    if (locked && (answer == CLUSTER_ROUTE_SERVE || answer == CLUSTER_ROUTE_COUNT_KEYS))
        return CLUSTER_ROUTE_HOLD;
    if (answer != CLUSTER_ROUTE_COUNT_KEYS)
        return answer;
    count_keys(client, cmd, argc, argv, r);
    q.counted = true;
    q.slot_has_keys = ks_slot_size(node_keyspace(client->node), (unsigned)q.slot) > 0;
    q.keys = r->keys;
    q.missing = r->missing;
    return cluster_route(machine, &q, ret);
}

bool route_holds(struct client *client, const struct command_entry *cmd, int slot, bool may_write)
{
    struct cluster_query q = {
        .slot = slot,
        .first_slot = slot,
        .write = may_write,
        .asking = (client->flags & CLIENT_ASKING) || (cmd->row->flags & CMD_ASKING),
        .migrate = cmd->row->routing == ROUTING_MIGRATE,
        .shard_pubsub = cmd->row->routing == ROUTING_CHANNEL,
    };
    struct cluster_redirect unused;
    enum cluster_route answer = cluster_route(machine_of(client), &q, &unused);
    return answer == CLUSTER_ROUTE_HOLD || (answer == CLUSTER_ROUTE_COUNT_KEYS && slot_classic_holds(client, slot));
}

/* ---- what the client is told ---- */

/* The longest common beginning that ends in front of a separator: what the keys could share as a tag. */
static size_t common_part(struct bytes a, struct bytes b)
{
    size_t n = 0, cut = 0;
    for (; n < a.n && n < b.n && a.p[n] == b.p[n]; n++)
        if (n && strchr(":./|-_", a.p[n]) && a.p[n])
            cut = n;
    return cut;
}

static void write_key(struct buf *b, struct bytes key)
{
    enum { SHOWN = 64 };
    size_t n = key.n < SHOWN ? key.n : SHOWN;
    buf_append_char(b, '\'');
    for (size_t i = 0; i < n; i++)
        buf_append_char(b, key.p[i] >= ' ' && key.p[i] < 0x7f ? key.p[i] : '?');
    buf_append_str(b, n < key.n ? "...'" : "'");
}

/* The key as it would have to be called: {tag} in place of its first `n` bytes, or a tag in front of it. */
static void write_cured(struct buf *b, struct bytes key, size_t n)
{
    enum { ROOM = 160 };
    char text[ROOM];
    size_t at = 0;
    struct bytes tag = n ? bytes_of(key.p, n) : BYTES("tag"), rest = bytes_of(key.p + n, key.n - n);
    text[at++] = '{';
    memcpy(text + at, tag.p, tag.n < 60 ? tag.n : 60);
    at += tag.n < 60 ? tag.n : 60;
    text[at++] = '}';
    if (!n)
        text[at++] = ':';
    memcpy(text + at, rest.p, rest.n < 60 ? rest.n : 60);
    at += rest.n < 60 ? rest.n : 60;
    write_key(b, bytes_of(text, at));
}

/* Behind Redis' sentence: which keys, and what would put them together. */
static void write_crossslot_hint(struct buf *b, const struct route *r)
{
    buf_append_str(b, ". ");
    write_key(b, r->key);
    buf_printf(b, " is in slot %u, ", key_slot(r->key));
    write_key(b, r->other);
    buf_printf(b, " in slot %u", key_slot(r->other));
    if (memchr(r->key.p, '{', r->key.n) || memchr(r->other.p, '{', r->other.n)) {
        buf_append_str(b, ": both keys need the same hash tag (the text in the first {...})");
        return;
    }
    size_t n = common_part(r->key, r->other);
    buf_append_str(b, ": a common hash tag, as in ");
    write_cured(b, r->key, n);
    buf_append_str(b, " and ");
    write_cured(b, r->other, n);
    buf_append_str(b, ", maps keys to the same slot");
}

void route_write_error(struct client *client, enum cluster_route answer, const struct route *r,
                       const struct cluster_redirect *redirect, struct buf *b)
{
    switch (answer) {
    case CLUSTER_ROUTE_MOVED:
    case CLUSTER_ROUTE_ASK:
        cluster_write_redirect(machine_of(client), answer, redirect, client_is_secure(client), b);
        return;
    case CLUSTER_ROUTE_CROSSSLOT:
        buf_append_str(b, redirect->text);
        if (node_options(client->node)->client.error_hints)
            write_crossslot_hint(b, r);
        return;
    default: buf_append_str(b, redirect->text); return;
    }
}

bool route_needs_master(const struct client *client, const struct command_entry *cmd)
{
    unsigned flags = cmd->row->flags;
    if (command_is_exec(cmd))
        flags |= multi_needs(client).flags & (CMD_WRITE | CMD_READ);
    else if ((flags & CMD_SCRIPT) && (client->capabilities & CAPABLE_OF_SCRIPT_REDIRECT))
        flags |= CMD_READ; /* Other clients chose a replica, and their scripts run there, as in Valkey. */
    return client_wants_master(client, flags);
}

bool route_awaits_failover(const struct client *client, const struct command_entry *cmd)
{
    return client->capabilities && cmd && route_needs_master(client, cmd) && node_hands_over(client->node);
}

enum route_action route_pass(struct client *client, const struct command_entry *cmd, int argc, const struct bytes *argv,
                             const struct route_hashes *h, struct route_reason *ret)
{
    ret->keys.slot = ROUTE_NO_KEYS;
    bool exec = (client->flags & CLIENT_MULTI) && command_is_exec(cmd);
    if (cmd->row->keys.first == 0 && !(cmd->row->flags & CMD_MOVABLE_KEYS) && !exec)
        return ROUTE_SERVE;
    route_find(client, cmd, argc, argv, h, &ret->keys);
    int slot = ret->keys.slot;
    if (slot == ROUTE_NO_KEYS || (slot >= 0 && cluster_serves(node_served(client->node), (unsigned)slot)))
        return ROUTE_SERVE;
    ret->redirect = (struct cluster_redirect){ 0 };
    ret->answer = route_decide(client, cmd, argc, argv, &ret->keys, &ret->redirect);
    switch (ret->answer) {
    case CLUSTER_ROUTE_SERVE: return ROUTE_SERVE;
    case CLUSTER_ROUTE_HOLD: return ROUTE_HOLD;
    case CLUSTER_ROUTE_MOVED:
    case CLUSTER_ROUTE_ASK: return ROUTE_REDIRECT;
    default: return ROUTE_REFUSE;
    }
}

bool route_still_served(struct client *client, const struct command_entry *cmd, int argc, const struct bytes *argv,
                        struct buf *ret_error)
{
    struct route r;
    struct cluster_redirect redirect = { 0 };
    route_find(client, cmd, argc, argv, NULL, &r);
    enum cluster_route answer = route_decide(client, cmd, argc, argv, &r, &redirect);
    if (answer != CLUSTER_ROUTE_MOVED && answer != CLUSTER_ROUTE_DOWN)
        return true; /* a slot on its way: its keys come and go here, until the owner changes */
    route_write_error(client, answer, &r, &redirect, ret_error);
    return false;
}
