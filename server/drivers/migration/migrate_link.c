/* MIGRATE's connections (see migrate_link.h). The idle ones are few (MIGRATE_LINKS_IDLE_MAX): they are looked
 * through. */
#include "server/drivers/migration/migrate_link.h"

#include <stdio.h>

#include "common/memory/alloc.h"
#include "common/reserve_request.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/drivers/peer/secret_link.h"
#include "server/persist/rdb_format.h"

struct migrate_links {
    struct node *node;
    const struct peer_link_events *events;
    struct list idle; /* longest idle first */
    uint64_t idle_n, all_n;
};

struct migrate_links *migrate_links_new(struct node *node, const struct peer_link_events *events)
{
    struct migrate_links *all = mem_zalloc(sizeof(*all));
    all->node = node;
    all->events = events;
    list_init(&all->idle);
    return all;
}

static void leave_idle(struct migrate_link *l)
{
    if (!list_linked(&l->in_idle))
        return;
    list_remove(&l->in_idle);
    l->all->idle_n--;
}

static void free_link(struct migrate_link *l)
{
    leave_idle(l);
    l->all->all_n--;
    mem_free(l);
}

void migrate_links_free(struct migrate_links *all)
{
    if (!all)
        return;
    while (!list_empty(&all->idle)) {
        struct migrate_link *l = LIST_ITEM(list_first(&all->idle), struct migrate_link, in_idle);
        peer_link_free(l->peer);
        free_link(l);
    }
    mem_free(all);
}

uint64_t migrate_links_count(const struct migrate_links *all)
{
    return all->all_n;
}

void migrate_link_drop(struct migrate_link *l)
{
    if (!l)
        return;
    peer_link_close(l->peer);
    free_link(l);
}

/* ---- events: to the user; an idle link has none ---- */

static void on_up(void *owner)
{
    struct migrate_link *l = owner;
    l->all->events->up(l->user);
}

static void on_token(void *owner, const struct resp_token *t)
{
    struct migrate_link *l = owner;
    if (l->user)
        l->all->events->token(l->user, t);
    else
        migrate_link_drop(l); /* nobody asked anything: it is of no use */
}

static void on_down(void *owner, int err, size_t unsent)
{
    struct migrate_link *l = owner;
    if (l->user)
        l->all->events->down(l->user, err, unsent); /* may still look at the link */
    free_link(l);
}

/* ---- use ---- */

static struct migrate_link *find_idle(struct migrate_links *all, const char *name, bool with_login)
{
    LIST_EACH(&all->idle, n) {
        struct migrate_link *l = LIST_ITEM(n, struct migrate_link, in_idle);
        if ((with_login || !l->logged_in) && strcmp(l->name, name) == 0)
            return l;
    }
    return NULL;
}

/* The name includes the proof, so that no user gets a link that has the node's permissions. */
static void format_name(struct buf *name, const struct migrate_destination *to)
{
    *name = BUF_INIT(BUF_UNLIMITED);
    (void)buf_printf(name, "%d %s %d %d %s", to->proof->kind, to->proof->target, to->secure, to->port, to->host);
}

struct migrate_link *migrate_link_take_idle(struct migrate_links *all, const struct migrate_destination *to,
                                            bool with_login, void *user)
{
    struct buf name;
    format_name(&name, to);
    struct migrate_link *l = find_idle(all, buf_cstr(&name), with_login);
    buf_done(&name);
    if (!l)
        return NULL;
    leave_idle(l);
    l->reused = true;
    l->user = user;
    return l;
}

int migrate_link_open(struct migrate_links *all, const struct migrate_destination *to, const char *addresses,
                      void *user, struct migrate_link **ret_link)
{
    static const struct peer_link_events events = { .up = on_up, .token = on_token, .down = on_down };
    struct buf name;
    format_name(&name, to);
    struct migrate_link *l = mem_zalloc(sizeof(*l) + name.n + 1);
    memcpy(l->name, buf_cstr(&name), name.n + 1);
    buf_done(&name);
    l->all = all;
    l->user = user;
    l->version = RDB_VERSION;
    struct peer_address address = { addresses, to->proof->target, to->port, to->secure };
    const char *source = node_options(all->node)->net.bind_source_addr;
    int r = to->proof->target[0]
                ? peer_link_to_node(all->node, to->proof->kind, &address, &events, l, &l->peer)
                : peer_link_new(node_io(all->node), addresses, to->port, source, to->secure, &events, l, &l->peer);
    if (r < 0) {
        mem_free(l);
        return r;
    }
    if (!to->proof->target[0] && secret_node_at(all->node, addresses, to->port)) /* a node, but without a secret */
        writer_append(peer_link_writer(l->peer), BYTES(RESERVE_REQUEST));
    all->all_n++;
    *ret_link = l;
    return 0;
}

void migrate_link_give_back(struct migrate_link *l, msec_t now)
{
    struct migrate_links *all = l->all;
    l->user = NULL;
    l->idle_since = now;
    list_push_back(&all->idle, &l->in_idle);
    if (++all->idle_n > MIGRATE_LINKS_IDLE_MAX)
        migrate_link_drop(LIST_ITEM(list_first(&all->idle), struct migrate_link, in_idle));
}

void migrate_links_expire(struct migrate_links *all, msec_t now)
{
    while (!list_empty(&all->idle)) {
        struct migrate_link *l = LIST_ITEM(list_first(&all->idle), struct migrate_link, in_idle);
        if (now - l->idle_since < MIGRATE_LINK_IDLE_MS)
            return;
        migrate_link_drop(l);
    }
}
