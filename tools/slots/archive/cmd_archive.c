/* ouro-slots archive: claims the directory, checks that it belongs to the deployment, and starts recording. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <sys/file.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/durable.h"
#include "common/memory/alloc.h"
#include "common/text.h"
#include "recorder.h"
#include "tools/slots/commands.h"

enum { RECENT_FILES = 5 };

/* What the last points say about the deployment. */
struct memory {
    struct keyset names, addresses; /* The names are node IDs and replication IDs. */
};

static void remember(void *context, const struct point *p)
{
    struct memory *m = context;
    for (const struct shard *s = p->shards; s < p->shards + p->n; s++) {
        (void)keyset_add(&m->names, 0, bytes_of_str(s->node));
        (void)keyset_add(&m->names, 0, bytes_of_str(s->history->id));
        (void)keyset_add(&m->addresses, 0, bytes_of_str(s->address));
    }
}

/* Outside a cluster, a member's ID stands for its address. */
static bool is_remembered(const struct memory *m, struct fleet *f)
{
    char id[REPLID_SIZE], previous[REPLID_SIZE];
    EACH_MEMBER(f, member) {
        info_copy(member->info, "master_replid", id, sizeof(id));
        info_copy(member->info, "master_replid2", previous, sizeof(previous));
        if (keyset_find(&m->names, 0, bytes_of_str(member->id)) || keyset_find(&m->names, 0, bytes_of_str(id)) ||
            keyset_find(&m->names, 0, bytes_of_str(previous)))
            return true;
    }
    return !m->names.n;
}

/* The directory stays open, and therefore locked, until the process ends. */
static bool claim_directory(struct fleet *f, const char *path)
{
    DIR *d = mkdir(path, 0700) == 0 || errno == EEXIST ? opendir(path) : NULL;
    if (!d)
        return fleet_fail(f, "%s: %s", path, strerror(errno));
    if (flock(dirfd(d), LOCK_EX | LOCK_NB) < 0)
        return fleet_fail(f, "%s: %s", path,
                          errno == EWOULDBLOCK ? "another archiver is writing to it" : strerror(errno));
    for (const struct dirent *e; !continuous_is_archive(path) && (e = readdir(d));)
        if (e->d_name[0] != '.' && strcmp(e->d_name, "lost+found") != 0)
            return fleet_fail(f, "%s is neither empty nor an archive", path);
    static const char *const folders[] = { "points", "base", "log" };
    for (size_t i = 0; i < sizeof(folders) / sizeof(*folders); i++)
        if (mkdirat(dirfd(d), folders[i], 0700) < 0 && errno != EEXIST)
            return fleet_fail(f, "%s: %s", path, strerror(errno));
    (void)durable_sync(dirfd(d));
    (void)durable_sync_folder_of(path); /* The parent need not be readable. */
    return true;
}

/* A service names one node. If that one is down, the masters of a cluster that the archive knows are tried. */
static bool connect_to_deployment(struct fleet *f, const struct memory *m)
{
    char first_error[sizeof(f->error)], address[300];
    if (fleet_open_any(f) || f->group)
        return !fleet_error(f);
    memcpy(first_error, f->error, sizeof(first_error));
    for (size_t i = m->addresses.n; i-- > 0 && !f->n && !progress_interrupted();) {
        (void)snprintf(address, sizeof(address), "%.*s", (int)m->addresses.items[i].key.n, m->addresses.items[i].key.p);
        f->error[0] = '\0';
        if (fleet_dial(f, address, 0))
            fleet_refresh(f);
    }
    if (f->n && !fleet_error(f))
        progress_warn("%s; using %s instead", first_error, f->members[0]->address);
    else
        memcpy(f->error, first_error, sizeof(first_error));
    return !fleet_error(f);
}

/* During a rolling upgrade, the older masters only cause gaps. */
static bool can_be_archived(struct fleet *f)
{
    struct member *refuser = NULL;
    EACH_MEMBER(f, m) {
        if (m->reachable && member_try(m, "REPLICATION POSITION"))
            return true;
        if (m->reachable && (m->fault == FAULT_DENIED || member_replied(m, "ERR")))
            refuser = m;
    }
    if (refuser && refuser->fault == FAULT_DENIED)
        return member_failed(refuser);
    return !refuser || fleet_fail(f,
                                  "%s has no REPLICATION POSITION. A continuous backup needs a current Ouro; use "
                                  "'ouro-slots backup' for other servers",
                                  refuser->address);
}

static void read_recent(struct catalog *c, struct memory *m)
{
    for (size_t back = RECENT_FILES; !c->error[0]; back *= 8) {
        (void)points_read_from(c, c->points.n > back ? c->points.n - back : 0, remember, m);
        if (m->names.n || back >= c->points.n)
            return;
    }
}

static bool prepare(struct recorder *r, struct fleet *f)
{
    struct memory m = { 0 };
    struct catalog *c = catalog_open(r->path);
    read_recent(c, &m);
    if (!c->error[0] && connect_to_deployment(f, &m) && can_be_archived(f) && !is_remembered(&m, f))
        (void)fleet_fail(f, "%s is the archive of another deployment; use a new directory", r->path);
    if (!c->error[0] && !fleet_error(f) && growing_recover(c)) {
        catalog_free(c);
        c = catalog_open(r->path);
        read_recent(c, &m);
        streams_load(r, c);
    }
    unsigned char random[16] = { 0 };
    (void)!getrandom(random, sizeof(random), 0);
    text_hex(r->id, random, sizeof(random));
    if (c->id[0])
        memcpy(r->id, c->id, sizeof(r->id));
    r->points.file =
        (struct stored){ STORED_POINTS, .first = c->points.n ? c->points.v[c->points.n - 1].first + 1 : 1, .fd = -1 };
    if (c->error[0])
        (void)fleet_fail(f, "%s", c->error);
    catalog_free(c);
    keyset_clear(&m.names);
    keyset_clear(&m.addresses);
    return !fleet_error(f);
}

int cmd_archive(const struct options *o)
{
    static struct recorder r; /* The threads use it, and a copy of the options, until the process ends. */
    static struct options options;
    if (o->transfer.list || o->transfer.verify)
        return cmd_archive_list(o);
    options = *o;
    progress_start(o, true);
    struct fleet *f = fleet_new(&options);
    r = (struct recorder){ &options, o->what, .dialer = { &options.server }, .roster.fleet = f };
    if (!claim_directory(f, r.path) || !prepare(&r, f))
        return progress_finish(fleet_error(f), "Nothing was archived.");
    progress_step("Archiving to %s; stop with Ctrl-C or SIGTERM", r.path);
    roster_start(&r.roster, f);
    recorder_run(&r);
    progress_count("points", (double)r.recorded);
    int code = progress_finish(NULL, "The archiver has stopped. Points recorded: %" PRIu64 ".", r.recorded);
    (void)fflush(stdout);
    _exit(code); /* Exit handlers must not run while the other threads use TLS. */
}
