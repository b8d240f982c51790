/* Masters, their replicas, and the other Sentinels that watch them. */
#include <string.h>

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "sentinel/inner.h"

const char *kind_name(enum kind kind)
{
    static const char *const names[] = { "master", "slave", "sentinel" };
    return names[kind];
}

/* ---- addresses ---- */

static bool is_ipv4(struct bytes host)
{
    int parts = 0;
    for (size_t at = 0; at <= host.n; parts++) {
        int value = 0, digits = 0;
        for (; at < host.n && host.p[at] >= '0' && host.p[at] <= '9' && digits < 4; at++, digits++)
            value = value * 10 + host.p[at] - '0';
        if (digits == 0 || value > UINT8_MAX || (at < host.n && host.p[at] != '.'))
            return false;
        at++;
    }
    return parts == 4;
}

/* By its letters: whether it is an address shows when it is connected to. */
static bool is_ipv6(struct bytes host)
{
    int colons = 0;
    for (size_t i = 0; i < host.n; i++) {
        colons += host.p[i] == ':';
        if (!strchr("0123456789abcdefABCDEF:.", host.p[i]))
            return false;
    }
    return colons >= 2;
}

bool is_numeric(struct bytes host)
{
    return host.n < IP_MAX && (is_ipv4(host) || is_ipv6(host));
}

bool may_have_host(const struct sentinel *s, struct bytes host)
{
    return s->resolve_hostnames || is_numeric(host);
}

bool address_set(struct address *a, struct bytes host, int64_t port)
{
    if (host.n == 0 || host.n >= sizeof(a->host) || memchr(host.p, '\0', host.n) || port < 0 || port > UINT16_MAX)
        return false;
    *a = (struct address){ .port = (int)port };
    memcpy(a->host, host.p, host.n);
    if (is_numeric(host))
        memcpy(a->ip, host.p, host.n);
    return true;
}

bool same_address(const struct address *a, const struct address *b)
{
    if (a->port != b->port)
        return false;
    return bytes_is(bytes_of_str(a->host), b->host) || (a->ip[0] && strcmp(a->ip, b->ip) == 0);
}

const char *shown_host(const struct sentinel *s, const struct address *a)
{
    return s->announce_hostnames || !a->ip[0] ? a->host : a->ip;
}

/* ---- finding ---- */

struct instance *instance_find(const struct list *l, struct bytes name)
{
    EACH_INSTANCE(l, i)
        if (bytes_eq(bytes_of_str(i->name), name))
            return i;
    return NULL;
}

struct master *master_find(const struct sentinel *s, struct bytes name)
{
    struct instance *i = instance_find(&s->masters, name);
    return i ? master_of(i) : NULL;
}

struct instance *instance_at(const struct list *l, const struct address *a)
{
    EACH_INSTANCE(l, i)
        if (same_address(&i->at, a))
            return i;
    return NULL;
}

static struct instance *by_id(const struct list *l, uint32_t id)
{
    EACH_INSTANCE(l, i)
        if (i->id == id)
            return i;
    return NULL;
}

struct instance *instance_by_id(const struct sentinel *s, uint32_t id)
{
    struct instance *found = by_id(&s->masters, id);
    EACH_INSTANCE(&s->masters, i) {
        if (!found)
            found = by_id(&master_of(i)->replicas, id);
        if (!found)
            found = by_id(&master_of(i)->peers, id);
    }
    return found;
}

int instances(const struct list *l)
{
    int n = 0;
    LIST_EACH(l, node)
        n += node != NULL;
    return n;
}

const struct address *master_address(const struct master *m)
{
    return m->state >= FAILOVER_RECONF && m->promoted ? &m->promoted->i.at : &m->i.at;
}

/* ---- making ---- */

static void instance_init(struct sentinel *s, struct instance *i, enum kind kind, struct master *m, struct bytes name,
                          const struct address *at)
{
    i->kind = i->role = kind;
    i->id = ++s->last_instance;
    i->master = m;
    i->name = mem_text(name.p, name.n);
    i->at = *at;
    i->info = BUF_INIT(BUF_UNLIMITED);
    i->link = link_new();
    instance_begin(s, i);
}

void instance_begin(struct sentinel *s, struct instance *i)
{
    struct link *l = i->link;
    i->role_since = s->env.now;
    if (!l->tried_at) /* who never answers is down in time */
        l->good_at = l->answered_at = l->unanswered_since = s->env.now;
}

struct master *master_new(struct sentinel *s, struct bytes name, const struct address *at, int quorum)
{
    struct master *m = mem_zalloc(sizeof(*m));
    list_init(&m->replicas);
    list_init(&m->peers);
    list_init(&m->renamed);
    m->quorum = quorum;
    m->parallel_syncs = 1;
    m->down_after = s->periods.default_down_after;
    m->failover_timeout = s->periods.default_failover_timeout;
    instance_init(s, &m->i, MASTER, m, name, at);
    list_push_back(&s->masters, &m->i.in_list);
    return m;
}

struct replica *replica_new(struct sentinel *s, struct master *m, const struct address *at)
{
    if (instance_at(&m->replicas, at))
        return NULL;
    struct replica *r = mem_zalloc(sizeof(*r));
    char name[HOST_MAX + 8];
    int n = snprintf(name, sizeof(name), "%s:%d", shown_host(s, at), at->port);
    instance_init(s, &r->i, REPLICA, m, bytes_of(name, (size_t)n), at);
    r->priority = 100;
    r->announced = true;
    r->master_since = s->env.now;
    list_push_back(&m->replicas, &r->i.in_list);
    tell(s, SENTINEL_NOTICE, "+slave", &r->i, NULL);
    return r;
}

struct peer *peer_new(struct sentinel *s, struct master *m, const struct address *at, struct bytes runid)
{
    struct peer *p = mem_zalloc(sizeof(*p));
    instance_init(s, &p->i, SENTINEL, m, runid, at);
    ASSERT(runid.n == SENTINEL_ID_LEN);
    memcpy(p->i.runid, runid.p, runid.n);
    list_push_back(&m->peers, &p->i.in_list);
    link_share(s, p);
    return p;
}

/* ---- freeing ---- */

static void free_all(struct sentinel *s, struct list *l)
{
    EACH_INSTANCE(l, i)
        instance_free(s, i);
}

static void master_done(struct sentinel *s, struct master *m)
{
    free_all(s, &m->replicas);
    free_all(s, &m->peers);
    while (!list_empty(&m->renamed))
        renamed_free(LIST_ITEM(list_first(&m->renamed), struct renamed, node));
    mem_free(m->auth_user);
    mem_free(m->auth_pass);
    mem_free(m->notification_script);
    mem_free(m->reconfig_script);
}

void instance_free(struct sentinel *s, struct instance *i)
{
    if (i->kind == MASTER)
        master_done(s, master_of(i));
    if (i->kind == REPLICA && i->master->promoted == replica_of(i))
        i->master->promoted = NULL;
    list_remove(&i->in_list);
    link_unref(s, i->link);
    buf_done(&i->info);
    mem_free(i->name);
    mem_free(i);
}

/* ---- beginning anew ---- */

void master_reset(struct sentinel *s, struct master *m, bool keep_peers)
{
    free_all(s, &m->replicas);
    if (!keep_peers)
        free_all(s, &m->peers);
    link_unref(s, m->i.link);
    m->i.link = link_new();
    instance_begin(s, &m->i);
    m->i.down = m->odown = false;
    m->i.down_since = m->odown_since = m->reboot_since = m->i.info_at = m->i.info_asked_at = 0;
    m->i.history = (struct lineage_info){ 0 };
    m->i.runid[0] = m->leader[0] = '\0';
    m->i.role = MASTER;
    m->i.strong = STRONG_ROLE_OFF;
    m->i.failed_at = 0;
    m->i.killed_script = m->i.loading = m->forced = false;
    m->restart = (struct restart){ 0 };
    m->state = FAILOVER_NONE;
    m->state_since = m->failover_at = 0;
    m->promoted = NULL;
    buf_done(&m->i.info);
}

void master_switch(struct sentinel *s, struct master *m, const struct address *to)
{
    struct address now = *to, before = m->i.at;
    struct other {
        struct address at;
        msec_t master_until;
        bool unidentified;
    } *others = mem_alloc(((size_t)instances(&m->replicas) + 1) * sizeof(*others));
    int n = 0;
    EACH_INSTANCE(&m->replicas, i)
        if (!same_address(&i->at, &now))
            others[n++] = (struct other){ i->at, replica_of(i)->master_until, replica_of(i)->unidentified };
    if (!same_address(&before, &now))
        others[n++] = (struct other){ before, s->env.now, !m->i.info_at };
    bool restarting = m->restart.seen_at != 0;
    master_reset(s, m, true);
    m->i.at = now;
    for (int i = 0; i < n; i++) {
        struct replica *r = replica_new(s, m, &others[i].at);
        if (!r)
            continue;
        r->master_until = others[i].master_until;
        r->unidentified = others[i].unidentified;
        if (restarting && same_address(&r->i.at, &before))
            restart_replaced(s, r);
    }
    mem_free(others);
    save(s);
}
