/* The hello channel: Sentinels find each other through the masters and replicas that they watch, and the newest
 * configuration of a master spreads. Payload (docs/protocols/sentinel.md, Discovery):
 *   our ip, port, run id, current epoch, name of the master, its ip, port, its config epoch */
#include <inttypes.h>
#include <string.h>

#include "common/num.h"
#include "sentinel/inner.h"

enum { FIELDS = 8, PEERS_MAX = 1000 };

void send_hello(struct sentinel *s, struct instance *i)
{
    const struct channel *c = &i->link->commands;
    const struct master *m = i->master;
    const struct address *to = master_address(m);
    if (!c->up || (!s->announce_ip && !c->local[0]))
        return;
    struct bytes text =
        arena_printf(&s->arena, "%s,%d,%s,%" PRIu64 ",%s,%s,%d,%" PRIu64, s->announce_ip ? s->announce_ip : c->local,
                     s->announce_port ? s->announce_port : s->config.port, s->id, s->epoch, m->i.name,
                     shown_host(s, to), to->port, m->config_epoch);
    if (ask_instance(s, i, REPLY_IGNORED, "PUBLISH", SENTINEL_HELLO, text.p, NULL))
        i->published_at = s->env.now;
    strong_announce(s, i);
}

static void soon(struct sentinel *s, const struct list *l)
{
    EACH_INSTANCE(l, i)
        i->published_at = s->env.now - s->periods.publish - 1;
}

void hello_soon(struct sentinel *s, struct master *m)
{
    m->i.published_at = s->env.now - s->periods.publish - 1;
    soon(s, &m->replicas);
    soon(s, &m->peers);
}

/* ---- hearing ---- */

struct hello {
    struct address from, master;
    struct bytes runid, name;
    int64_t epoch, config_epoch;
};

static bool read_hello(struct bytes text, struct hello *h)
{
    struct bytes field[FIELDS];
    int n = 0;
    for (size_t at = 0; n < FIELDS && at <= text.n; n++) {
        const char *end = memchr(text.p + at, ',', text.n - at);
        size_t bytes = end ? (size_t)(end - (text.p + at)) : text.n - at;
        field[n] = bytes_of(text.p + at, bytes);
        at += bytes + 1;
    }
    int64_t port, master_port;
    if (n != FIELDS || field[2].n != SENTINEL_ID_LEN || !num_parse_i64(field[1], &port) ||
        !num_parse_i64(field[6], &master_port) || !num_parse_i64(field[3], &h->epoch) ||
        !num_parse_i64(field[7], &h->config_epoch) || h->epoch < 0 || h->config_epoch < 0)
        return false;
    h->runid = field[2];
    h->name = field[4];
    return address_set(&h->from, field[0], port) && address_set(&h->master, field[5], master_port);
}

/* Another run id at the address of one that we know: that one is gone, for all masters. It must not count among those
 * who vote. */
static void invalidate(struct sentinel *s, struct master *m, const struct address *a)
{
    for (struct instance *gone; (gone = instance_at(&m->peers, a));) {
        struct bytes runid = arena_printf(&s->arena, "%s", gone->runid);
        tell(s, SENTINEL_NOTICE, "+sentinel-invalid-addr", gone, NULL);
        EACH_INSTANCE(&s->masters, other) {
            struct instance *i = instance_find(&master_of(other)->peers, runid);
            if (i)
                instance_free(s, i);
        }
    }
}

static struct peer *meet(struct sentinel *s, struct master *m, const struct hello *h)
{
    struct instance *known = instance_find(&m->peers, h->runid);
    if (known && same_address(&known->at, &h->from))
        return peer_of(known);
    if (!known && instances(&m->peers) >= PEERS_MAX)
        return NULL;
    struct bytes runid = arena_copy(&s->arena, h->runid);
    if (known) {
        tell(s, SENTINEL_NOTICE, "+sentinel-address-switch", &m->i, "ip %s port %d for %.*s", h->from.host,
             h->from.port, (int)runid.n, runid.p);
        instance_free(s, known);
    } else {
        invalidate(s, m, &h->from);
    }
    struct peer *p = peer_new(s, m, &h->from, runid);
    int moved = known ? link_peer_moved(s, p) : 0;
    if (!known)
        tell(s, SENTINEL_NOTICE, "+sentinel", &p->i, NULL);
    else if (moved)
        tell(s, SENTINEL_NOTICE, "+sentinel-address-update", &p->i, "%d additional matching instances", moved);
    save(s);
    return p;
}

/* Somebody has changed the master since we heard of it. */
static void take_over(struct sentinel *s, struct master *m, struct peer *from, const struct hello *h)
{
    m->config_epoch = (uint64_t)h->config_epoch;
    save(s);
    if (same_address(&m->i.at, &h->master)) {
        if (m->state != FAILOVER_NONE && m->failover_epoch < m->config_epoch)
            failover_abort(s, m); /* else our older choice would go out under the newer epoch */
        return;
    }
    struct address before = m->i.at;
    tell(s, SENTINEL_WARNING, "+config-update-from", &from->i, NULL);
    tell_text(s, SENTINEL_WARNING, "+switch-master", m, "%s %s %d %s %d", m->i.name, shown_host(s, &before),
              before.port, shown_host(s, &h->master), h->master.port);
    master_switch(s, m, &h->master);
    script_reconfig(s, m, "observer", &before, &h->master);
}

void on_hello(struct sentinel *s, struct bytes payload)
{
    struct hello h;
    if (!read_hello(payload, &h) || bytes_eq(h.runid, bytes_of_str(s->id)) ||
        !may_have_host(s, bytes_of_str(h.from.host)) || !may_have_host(s, bytes_of_str(h.master.host)))
        return;
    struct master *m = master_find(s, h.name);
    struct peer *p = m ? meet(s, m, &h) : NULL;
    if (!p)
        return;
    p->heard_at = s->env.now;
    if ((uint64_t)h.epoch > s->epoch) {
        s->epoch = (uint64_t)h.epoch;
        tell_text(s, SENTINEL_WARNING, "+new-epoch", m, "%" PRIu64, s->epoch);
        save(s);
    }
    if ((uint64_t)h.config_epoch > m->config_epoch)
        take_over(s, m, p, &h);
}
