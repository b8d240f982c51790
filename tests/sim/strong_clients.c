/* See strong_clients.h. This file is what server/request/ and server/loop/ are in the server.
 *
 * Clients run on the node itself, and a reply is one byte of output. A request begins when the node executes it and
 * ends when the fence releases its reply, which is the shortest interval that a real client could measure. Whenever a
 * client sees a new value, the others read that key on every node, because a stale read is most likely then. */
#include "tests/sim/strong_clients.h"

#include "common/memory/alloc.h"
#include "common/fence.h"
#include "tests/sim/strong_play.h"

enum { CLIENTS = 3, REPLIES_MAX = 64, NO_KEY = -1 };
enum request { READ, WRITE, BLOCK, PING };
enum deed { DEED_USE, DEED_READ, DEEDS };

struct client {
    struct fence_output output;
    struct observation replies[REPLIES_MAX]; /* unsent, the oldest first; that of a PING has NO_KEY */
    size_t unsent;
    bool blocked;
    struct observation awaited; /* it is woken when the key no longer has this value */
};

struct server {
    struct fence fence;
    struct client clients[CLIENTS];
    msec_t read_at;
};

struct strong_clients {
    struct play *p;
    struct strong_checks *checks;
    bool check_all;
    int host; /* for timers */
    uint32_t due[DEEDS]; /* a bit for each key that has a timer */
    struct server servers[MEMBERS_MAX];
    msec_t written_at[NODE_KEYS];
};

static void soon(struct strong_clients *s, enum deed deed, int key)
{
    if (!(s->due[deed] >> key & 1))
        world_timer(s->p->w, s->host, world_now(s->p->w), (uint64_t)key * DEEDS + deed);
    s->due[deed] |= 1U << key;
}

/* ---- replies ---- */

static void deliver(struct strong_clients *s, int member, struct observation o)
{
    struct play *p = s->p;
    const struct member *m = &p->members[member];
    if (o.key == NO_KEY)
        return;
    write_id newest = strong_checks_newest(s->checks, o.key);
    if (s->check_all || node_is_strong(m->data))
        strong_checks_reply(s->checks, m->hosts[0], o);
    if (newest != strong_checks_newest(s->checks, o.key))
        soon(s, DEED_READ, o.key);
    s->servers[member].read_at = world_now(p->w);
    if (!o.wrote)
        return;
    if (node_is_strong(m->data) && !strong_checks_suspended(s->checks, o.key))
        strong_invariants_acknowledged(p, member, o.dataset);
    struct shard *shard = &p->shards[m->shard];
    shard->writer = member;
    shard->acknowledged = o.dataset;
    shard->written_at = s->written_at[o.key] = world_now(p->w);
    p->writes++;
}

static void send_cleared(struct strong_clients *s, int member, struct client *c)
{
    size_t n = c->output.cleared;
    if (!n)
        return;
    for (size_t i = 0; i < n; i++)
        deliver(s, member, c->replies[i]);
    fence_sent(&c->output, n);
    c->unsent -= n;
    memmove(c->replies, c->replies + n, c->unsent * sizeof(*c->replies));
}

static bool routes(struct strong_clients *s, int member, int key, bool write)
{
    return !s->p->topology->routes || s->p->topology->routes(s->p, member, key, write);
}

static void wake(struct strong_clients *s, int member, struct client *c)
{
    write_id value = (write_id)node_key(s->p->members[member].data, c->awaited.key);
    if (value == c->awaited.value)
        return;
    c->blocked = false;
    c->awaited.value = value;
    if (routes(s, member, c->awaited.key, false) && node_admits(s->p->members[member].data, false))
        c->replies[c->unsent++] = c->awaited;
}

/* `active` has a bit for each client that has sent a request in this turn. */
static void end_turn(struct strong_clients *s, int member, unsigned active)
{
    struct server *v = &s->servers[member];
    for (int i = 0; i < CLIENTS; i++) {
        struct client *c = &v->clients[i];
        if (!c->blocked)
            continue;
        wake(s, member, c);
        active |= (unsigned)!c->blocked << i;
    }
    struct fence_state state = node_fence_state(s->p->members[member].data);
    for (struct fence_entry e; fence_release(&v->fence, &state, &e);)
        fence_clear(&v->clients[e.conn].output, &e);
    for (int i = 0; i < CLIENTS; i++) {
        struct client *c = &v->clients[i];
        if (active >> i & 1)
            fence_submit(&v->fence, &state, (uint64_t)i, &c->output, c->unsent);
        send_cleared(s, member, c);
    }
}

void strong_clients_end_turn(struct strong_clients *s, int member)
{
    end_turn(s, member, 0);
}

void strong_clients_disconnect(struct strong_clients *s, int member)
{
    struct server *v = &s->servers[member];
    for (struct fence_entry e; fence_drop(&v->fence, &e);)
        ;
    for (struct client *c = v->clients; c < v->clients + CLIENTS; c++) {
        c->output = (struct fence_output){ 0 };
        c->unsent = 0;
        c->blocked = false;
    }
}

/* ---- requests ---- */

static void write_key(struct strong_clients *s, int member, struct observation *o)
{
    struct play *p = s->p;
    struct node *data = p->members[member].data;
    bool should_be_strong = p->strong->on && strong_play_uses(p, member);
    if (!s->check_all && !node_is_strong(data))
        strong_checks_suspend(s->checks, o->key,
                              should_be_strong ? "a master accepted writes without strong mode" : NULL);
    o->wrote = true;
    if (p->topology->write)
        p->topology->write(p, member, o->key, o->value);
    else
        node_apply(data, o->key, o->value);
    o->dataset = node_holds(data);
}

/* As in server/keyspace/, a master deletes an expired key that it looks up. Other nodes can only hide or show it. */
static void execute(struct strong_clients *s, int member, bool write, struct observation *o)
{
    const struct node *data = s->p->members[member].data;
    write_id deleted = strong_checks_expired(s->checks, o->value);
    bool deletes = deleted && world_runs(s->p->w, node_host(data)) && node_is_writable(data) &&
                   node_admits(data, true) && routes(s, member, o->key, true);
    if (deletes || (deleted && repl_may_hide_expired(node_repl(data))))
        o->value = deleted;
    if (write)
        o->value = strong_checks_append(s->checks, o->value);
    if (write || deletes)
        write_key(s, member, o);
}

/* A frozen node stands for one that is paused within an event loop iteration. It has read its clock before the pause,
 * and it reads the request after the pause, before any other input. */
static void request(struct strong_clients *s, int member, enum request kind, int key)
{
    struct play *p = s->p;
    struct node *data = p->members[member].data;
    if (!data || !node_repl(data) || node_loading(data))
        return;
    struct server *v = &s->servers[member];
    bool frozen = !world_runs(p->w, node_host(data)), write = kind == WRITE;
    if (write && (frozen || !node_is_writable(data)))
        return;
    if (p->topology->begin_turn && !frozen)
        p->topology->begin_turn(p, member);
    unsigned i = kind == BLOCK ? 0 : (unsigned)world_between(p->w, 1, CLIENTS - 1);
    struct client *c = &v->clients[i];
    if (c->blocked || fence_is_full(&c->output) || c->unsent + 1 >= REPLIES_MAX)
        return;
    struct observation o = { key, false, (write_id)node_key(data, key), strong_checks_newest(s->checks, key) };
    o.resets = strong_checks_resets(s->checks, key);
    if (kind == PING) {
        c->replies[c->unsent++] = (struct observation){ .key = NO_KEY };
        (void)fence_exempt(&c->output, c->unsent - 1, c->unsent);
    } else if (!routes(s, member, key, write) || !node_admits(data, write) || (write && !node_is_writable(data))) {
        return;
    } else if (kind == BLOCK) {
        c->blocked = true;
        c->awaited = o;
    } else {
        execute(s, member, write, &o);
        c->replies[c->unsent++] = o;
    }
    end_turn(s, member, 1U << i);
}

static void read_everywhere(struct strong_clients *s, int key)
{
    for (int i = 0; i < s->p->n; i++)
        request(s, i, READ, key);
}

void strong_clients_use(struct strong_clients *s, int key)
{
    struct play *p = s->p;
    for (int i = 0; i < p->n; i++) {
        uint64_t dice = world_between(p->w, 0, 99);
        if (dice < 30)
            request(s, i, dice < 20 ? BLOCK : PING, key);
        if (p->agreeing || world_chance(p->w, 80))
            request(s, i, WRITE, key);
    }
    read_everywhere(s, key);
}

void strong_clients_use_soon(struct strong_clients *s, int key)
{
    soon(s, DEED_USE, key);
}

static void on_timer(void *self, uint64_t tag)
{
    struct strong_clients *s = self;
    int key = (int)(tag / DEEDS);
    s->due[tag % DEEDS] &= ~(1U << key);
    if (tag % DEEDS == DEED_USE)
        strong_clients_use(s, key);
    else
        read_everywhere(s, key);
}

/* ---- the interface ---- */

static void do_nothing(void *self)
{
}

struct strong_clients *strong_clients_new(struct play *p, struct strong_checks *checks, bool check_all)
{
    static const struct host_ops ops = { .booted = do_nothing, .crashed = do_nothing, .timer = on_timer };
    struct strong_clients *s = mem_zalloc(sizeof(*s));
    s->p = p;
    s->checks = checks;
    s->check_all = check_all;
    s->host = world_host(p->w, "users", &ops, s);
    world_boot(p->w, s->host);
    return s;
}

void strong_clients_free(struct strong_clients *s)
{
    for (int i = 0; i < MEMBERS_MAX; i++)
        fence_done(&s->servers[i].fence);
    mem_free(s);
}

msec_t strong_clients_written_at(const struct strong_clients *s, int key)
{
    return s->written_at[key];
}

msec_t strong_clients_read_at(const struct strong_clients *s, int member)
{
    return s->servers[member].read_at;
}
