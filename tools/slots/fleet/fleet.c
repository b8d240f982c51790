/* Discovers the nodes of a cluster and merges their views (see fleet.h).
 *
 * A reachable node's own report determines its role and slots. What is known about an unreachable node comes from the
 * others. If two nodes claim a slot, the higher configuration epoch wins, as it does in the cluster. */
#include "fleet.h"

#include <stdarg.h>
#include <stdlib.h>

#include "common/memory/alloc.h"
#include "common/crc64.h"

struct fleet *fleet_new(const struct options *o)
{
    struct fleet *f = mem_zalloc(sizeof(*f));
    f->o = o;
    f->dialer.options = &o->server;
    return f;
}

struct options *fleet_edit_options(struct fleet *f)
{
    if (!f->own_options)
        f->own_options = mem_dup(f->o, sizeof(*f->o));
    struct connection_options *server = &f->own_options->server;
    if (!server->given_host[0])
        memcpy(server->given_host, server->host, sizeof(server->given_host));
    f->o = f->own_options;
    f->dialer.options = &f->own_options->server;
    return f->own_options;
}

void member_done(struct member *m)
{
    remote_close(m->c);
    mem_free(m->info);
    mem_free(m->nodes);
    mem_free(m->own_line);
}

static void member_free(struct member *m)
{
    member_done(m);
    mem_free(m);
}

void fleet_free(struct fleet *f)
{
    if (!f)
        return;
    EACH_MEMBER(f, m)
        member_free(m);
    tls_side_free(f->dialer.side);
    fleet_free(f->sentinels);
    mem_free(f->own_options);
    mem_free(f->marks);
    mem_free(f);
}

bool fleet_fail_as(struct fleet *f, enum failure_kind kind, const char *format, ...)
{
    if (f->error[0])
        return false;
    f->failure = kind;
    va_list args;
    va_start(args, format);
    (void)vsnprintf(f->error, sizeof(f->error), format, args);
    va_end(args);
    printable(f->error);
    return false;
}

const char *fleet_error(const struct fleet *f)
{
    return f->error[0] ? f->error : NULL;
}

/* ---- Members ---- */

static size_t bucket_of(const struct fleet *f, const char *id)
{
    size_t size = sizeof(f->by_id) / sizeof(*f->by_id), i = crc64(0, bytes_of_str(id)) % size;
    while (f->by_id[i] && strcmp(f->by_id[i]->id, id) != 0)
        i = (i + 1) % size;
    return i;
}

struct member *fleet_by_id(const struct fleet *f, const char *id)
{
    return f->by_id[bucket_of(f, id)];
}

static struct member *member_new(struct fleet *f)
{
    struct member *m = mem_zalloc(sizeof(*m));
    m->fleet = f;
    return m;
}

struct member *fleet_enroll(struct fleet *f, struct member *m)
{
    struct member *known = fleet_by_id(f, m->id);
    if (known || f->n == FLEET_MAX - 1) {
        member_free(m);
        if (!known)
            (void)fleet_fail(f, "the cluster has more than %d nodes", FLEET_MAX - 1);
        return known;
    }
    f->by_id[bucket_of(f, m->id)] = m;
    return f->members[f->n++] = m;
}

struct member *fleet_enroll_id(struct fleet *f, const char *id)
{
    struct member *m = fleet_by_id(f, id);
    if (m)
        return m;
    m = member_new(f);
    (void)snprintf(m->id, sizeof(m->id), "%s", id);
    (void)snprintf(m->address, sizeof(m->address), "%s", id);
    return fleet_enroll(f, m);
}

static void set_address(struct member *m, const char *host, int port)
{
    (void)snprintf(m->host, sizeof(m->host), "%s", host);
    (void)snprintf(m->address, sizeof(m->address), "%s:%d", host, port);
    m->port = port;
}

struct member *fleet_dial(struct fleet *f, const char *address, double seconds)
{
    struct connection_options to = f->o->server;
    if (!connection_set_address(&to, address)) {
        (void)fleet_fail(f, "%s is not HOST:PORT", address);
        return NULL;
    }
    struct member *m = member_new(f);
    memcpy(m->given_host, to.host, sizeof(m->given_host));
    m->given_port = to.port;
    set_address(m, to.host, to.port);
    struct member_watch watch = { 0 };
    for (member_probe(m); !m->reachable && !m->refuses && member_silence(m, &watch) < seconds && fleet_continues(f);
         member_probe(m)) {
        progress_waiting(m->error);
        progress_sleep(0.1);
    }
    struct member *known = fleet_by_id(f, m->id);
    if (known && member_runs_beside(known, m)) {
        (void)fleet_fail(f, "%s seems to be a copy of %s, which is another process with the same node ID", address,
                         known->address);
    } else if (m->reachable) {
        set_address(m, m->ip, to.port);
        m->peers = -1;
        struct node_line line;
        for (const char *at = m->nodes; node_line_next(&at, &line); m->peers++)
            f->behind_nat |= line.myself && !f->n && line.host[0] && strcmp(line.host, m->ip) != 0;
        return fleet_enroll(f, m);
    }
    if (m->cause == CAUSE_NOT_A_CLUSTER)
        (void)fleet_fail(f, "%s is not a cluster node: it has cluster support disabled, or is a gateway port", address);
    (void)member_failed(m);
    member_free(m);
    return NULL;
}

bool fleet_open(struct fleet *f)
{
    char address[280];
    (void)snprintf(address, sizeof(address), "%s:%d", f->o->server.host, f->o->server.port);
    struct member *named = fleet_dial(f, address, 0);
    if (!named)
        return false;
    fleet_refresh(f);
    return !fleet_error(f) && member_check_original(named);
}

struct member *fleet_lookup(struct fleet *f, const char *name)
{
    struct connection_options at = f->o->server;
    bool is_address = connection_set_address(&at, name);
    struct member *found = NULL;
    int matches = 0;
    EACH_MEMBER(f, m) {
        if (is_address ? m->port == at.port && (strcmp(m->host, at.host) == 0 || strcmp(m->hostname, at.host) == 0)
                       : strlen(name) >= ID_PREFIX_MIN && strncmp(m->id, name, strlen(name)) == 0) {
            found = m;
            matches++;
        }
    }
    if (matches == 1 || !is_address || fleet_error(f))
        return matches == 1 ? found : NULL;
    found = fleet_dial(f, name, 0);
    f->error[0] = '\0';
    return found;
}

bool fleet_slot_is_open(const struct fleet *f, int slot)
{
    for (int i = 0; i < f->marks_n; i++)
        if (f->marks[i].slot == slot)
            return true;
    return false;
}

/* ---- Merging the views ---- */

/* Returns an earlier member with the same view. Only the own line of `m` then says anything new. */
static const struct member *twin_of(const struct member *m)
{
    for (struct member *const *other = m->fleet->members; m->nodes && *other != m; other++)
        if ((*other)->nodes && (*other)->digest == m->digest)
            return *other;
    return NULL;
}

static void discover(struct fleet *f, struct member *from)
{
    struct node_line line;
    const struct member *twin = twin_of(from);
    from->peers = twin ? twin->peers : 0;
    for (const char *at = twin ? from->own_line : from->nodes; node_line_next(&at, &line);) {
        struct member *m = fleet_enroll_id(f, line.id);
        if (!m)
            return;
        from->peers += m != from;
        if (m != from && m->reachable)
            continue;
        m->bus_port = line.bus_port;
        if (m == from || line.hostname[0])
            memcpy(m->hostname, line.hostname, sizeof(m->hostname));
        if (line.host[0] && line.port)
            set_address(m, line.host, line.port);
    }
}

static void add_mark(struct member *at, const struct slot_word *w)
{
    struct fleet *f = at->fleet;
    if ((f->marks_n & (f->marks_n - 1)) == 0)
        f->marks = mem_realloc(f->marks, (f->marks_n ? (size_t)f->marks_n * 2 : 1) * sizeof(*f->marks));
    f->marks[f->marks_n++] = (struct slot_mark){ w->first, w->direction == '<', at, fleet_by_id(f, w->peer) };
}

/* Takes the role and the slots of `m` from a line of CLUSTER NODES. */
static void believe(struct member *m, const struct node_line *line, unsigned long long epochs[SLOTS])
{
    struct fleet *f = m->fleet;
    m->replica = line->replica;
    m->master = line->replica ? fleet_by_id(f, line->master_id) : NULL;
    struct slot_word w;
    for (const char *at = line->slots; !line->replica && node_line_slots(&at, &w);) {
        if (w.direction) {
            add_mark(m, &w);
            continue;
        }
        m->claimed += line->myself ? w.last - w.first + 1 : 0;
        for (int s = w.first; s <= w.last; s++) {
            if (f->owner[s] && (line->epoch < epochs[s] || (line->epoch == epochs[s] && !line->myself)))
                continue;
            f->owner[s] = m;
            epochs[s] = line->epoch;
        }
    }
}

static void merge_view(struct fleet *f, struct member *from, unsigned long long epochs[SLOTS])
{
    struct node_line line;
    const struct member *twin = twin_of(from);
    for (const char *at = twin ? from->own_line : from->nodes; node_line_next(&at, &line);) {
        struct member *m = fleet_by_id(f, line.id);
        if (!m)
            continue;
        m->failing |= line.failing;
        if (m == from || !m->reachable)
            believe(m, &line, epochs);
        uint64_t hash = crc64(crc64(0, bytes_of_str(line.id)), bytes_of_str(line.master_id));
        bool counts = m->reachable && !m->outside; /* The views of a dead node without slots may never converge. */
        struct slot_word w;
        for (const char *words = line.slots; node_line_slots(&words, &w) && !w.direction; counts = true)
            hash = crc64(hash, bytes_of((const char *)(int[]){ w.first, w.last }, 2 * sizeof(int)));
        from->view += counts ? hash : 0;
    }
    if (twin)
        from->view = twin->view;
}

void fleet_refresh(struct fleet *f)
{
    if (f->group) {
        group_refresh(f);
        return;
    }
    for (int i = 0, probed = 0; i < f->n; i++) { /* This also visits the members that it discovers. */
        struct member *m = f->members[i];
        if (i == probed) {
            members_probe(f->members + i, f->n - i);
            probed = f->n;
        }
        discover(f, m);
        m->failing = false;
        m->slots = m->claimed = 0;
        m->view = 0;
    }
    unsigned long long *epochs = mem_zalloc(SLOTS * sizeof(*epochs));
    memset(f->owner, 0, sizeof(f->owner));
    f->marks_n = 0;
    EACH_MEMBER(f, m)
        merge_view(f, m, epochs);
    mem_free(epochs);
    for (int s = 0; s < SLOTS; s++)
        if (f->owner[s])
            f->owner[s]->slots++;
    fleet_find_seats(f);
    EACH_MEMBER(f, m) {
        struct member *former = m->takeover_of[0] && !m->slots ? fleet_by_id(f, m->takeover_of) : NULL;
        if (former && former->slots && !former->reachable) {
            m->replica = true;
            m->master = former;
        }
    }
    EACH_MEMBER(f, m) /* A dead replica keeps naming the master that it had before a failover. */
        if (!m->reachable && m->master && m->master->master && m->master->master != m)
            m->master = m->master->master;
    for (int i = 0; i < f->marks_n; i++)
        if (f->marks[i].peer)
            f->marks[i].peer = member_shard(f->marks[i].peer);
}
