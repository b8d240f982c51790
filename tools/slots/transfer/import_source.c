/* Decides which servers of the source are read, and watches the import's effect on them (see import.h). */
#include "common/memory/alloc.h"
#include "import.h"

#define REPLICA_PATIENCE_S 5.0

/* ---- Replicas ---- */

static bool is_requested(const struct import *im, const struct member *m)
{
    const struct fleet *f = im->source;
    return m->reachable && m->replica && (im->o->from_replicas || (m == f->members[0] && !f->sentinels));
}

static bool has_whole_copy(const struct member *m)
{
    bool never_synced = info_is(m->info, "master_link_down_since_seconds", "-1") && info_keys(m->info) == 0;
    return !never_synced && !info_is(m->info, "master_sync_in_progress", "1") && !info_find(m->info, "repl_omitted") &&
           !info_find(m->info, "repl_halt");
}

/* In our view of the source, a requested replica takes the place of an unreachable master. The cluster may be down
 * without that master, but its nodes still provide snapshots. */
static void replace_lost_masters(struct import *im)
{
    struct fleet *f = im->source;
    EACH_MEMBER(f, m) {
        struct member *lost = f->group ? f->owner[0] : m->master;
        if (!is_requested(im, m) || !lost || lost->reachable || !lost->slots || !has_whole_copy(m))
            continue;
        for (int slot = 0; slot < SLOTS; slot++)
            f->owner[slot] = f->owner[slot] == lost ? m : f->owner[slot];
        m->slots = lost->slots;
        m->replica = false;
        lost->slots = 0;
        EACH_MEMBER(f, other)
            other->state_ok = other->reachable;
    }
}

/* Waits until the replica has every write that its master had executed at the last refresh. */
static bool catches_up(struct member *m, const struct member *master)
{
    char history[NODE_ID_SIZE];
    info_copy(master->info, "master_replid", history, sizeof(history));
    for (double end = progress_now() + REPLICA_PATIENCE_S; m->reachable && has_whole_copy(m); member_probe(m)) {
        if (!info_is(m->info, "master_link_status", "up") || !info_is(m->info, "master_replid", history))
            return false;
        if (info_number(m->info, "slave_repl_offset") >= info_number(master->info, "master_repl_offset"))
            return true;
        if (progress_now() > end)
            return false;
        progress_sleep(0.01);
    }
    return false;
}

void import_choose_reader(struct source_shard *s)
{
    struct fleet *f = s->import->source;
    bool wanted = s->import->o->from_replicas;
    s->reader = s->master;
    if (info_is(s->master->info, "role", "slave")) {
        progress_warn("the master of %s is unreachable, so this replica may lack the last writes", s->master->address);
        return;
    }
    EACH_MEMBER(f, m) {
        if (!is_requested(s->import, m) || !(f->group || m->master == s->master))
            continue;
        wanted = true;
        if (catches_up(m, s->master)) {
            s->reader = m;
            return;
        }
    }
    if (wanted)
        progress_warn("no requested replica of %s is in sync, so the import reads from this master",
                      s->master->address);
}

/* ---- Slots ---- */

/* The count is per database. If it is unknown, the slot may have keys. */
static bool has_keys_in_slot(struct member *m, int slot)
{
    bool found = false;
    for (int db = masters_last_db(m->fleet); db >= 0 && !found; db--) {
        struct reply *r = member_try(m, "SELECT %d", db) ? member_ask(m, "CLUSTER COUNTKEYSINSLOT %d", slot) : NULL;
        found = !r || r->integer > 0;
        reply_free(r);
    }
    return found;
}

/* A mark alone changes nothing, so a forgotten one does not count until keys have moved. */
static const struct slot_mark *find_split_slot(const struct fleet *f)
{
    for (int i = 0; i < f->marks_n; i++) {
        const struct slot_mark *mark = &f->marks[i];
        if (mark->importing && mark->at != f->owner[mark->slot] && has_keys_in_slot(mark->at, mark->slot))
            return mark;
    }
    return NULL;
}

bool import_source_is_readable(struct import *im)
{
    struct fleet *f = im->source;
    if (!im->o->follow)
        replace_lost_masters(im);
    if (!masters_serve(f, NULL) || !fleet_is_quiet(f, NULL))
        return false;
    const struct slot_mark *split = find_split_slot(f);
    return !split || fleet_pending(f,
                                   "slot %d of the source is migrating, and %s has some of its keys. If that "
                                   "migration was abandoned, finish it with 'redis-cli --cluster fix'",
                                   split->slot, split->at->address);
}

/* A failover does not count, because it keeps the slots of each shard together. */
bool import_source_is_resharded(const struct import *im)
{
    struct fleet *f = im->source;
    for (int i = 0; i < im->n; i++) {
        const struct member *owner = import_current_master(&im->shards[i]);
        for (int slot = 0; slot < SLOTS; slot++)
            if ((f->owner[slot] == owner) != (im->shards[i].claims[slot] == CLAIM_OWNED))
                return true;
    }
    return find_split_slot(f) != NULL;
}

bool import_slots_moved(struct import *im)
{
    im->outdated = true;
    return fleet_fail(im->source, "the slots of the source have changed owners during the import");
}

/* `known` is NULL for a master that had no slots. */
static bool keeps_its_slots(struct import *im, struct member *m, const uint8_t *known)
{
    uint8_t claims[SLOTS];
    struct reply *r = member_ask(m, "CLUSTER NODES");
    if (!r)
        return member_failed(m);
    claims_parse(r->str ? r->str : "", claims);
    reply_free(r);
    for (int slot = 0; slot < SLOTS; slot++)
        if ((claims[slot] == CLAIM_OWNED) != (known && known[slot] == CLAIM_OWNED) ||
            (claims[slot] == CLAIM_IMPORTING && has_keys_in_slot(m, slot)))
            return import_slots_moved(im);
    return true;
}

bool import_check_slots(struct import *im)
{
    if (im->source->group)
        return true;
    for (int i = 0; i < im->n; i++) {
        struct source_shard *s = &im->shards[i];
        if (!s->is_orphan && !keeps_its_slots(im, s->master, s->claims))
            return false;
    }
    EACH_MASTER(im->source, m) {
        if (!m->slots && !keeps_its_slots(im, m, NULL))
            return false;
    }
    return true;
}

/* ---- Shards ---- */

void import_list_shards(struct import *im)
{
    struct fleet *f = im->source;
    im->shards = mem_zalloc((size_t)f->n * sizeof(*im->shards));
    im->links = mem_zalloc((size_t)f->n * sizeof(*im->links));
    EACH_MASTER(f, m) {
        if (!m->slots)
            continue;
        struct source_shard *s = &im->shards[im->n];
        s->import = im;
        s->master = m;
        s->is_orphan = info_is(m->info, "role", "slave");
        memcpy(s->run_id, m->run_id, sizeof(s->run_id));
        s->link = &im->links[im->n++];
        for (int slot = 0; slot < SLOTS; slot++)
            s->claims[slot] = f->owner[slot] == m ? CLAIM_OWNED : CLAIM_NONE;
        s->scans = im->o->scan;
        import_choose_reader(s);
        s->evicted = info_number(m->info, "evicted_keys");
        s->changes = info_number(m->info, "rdb_changes_since_last_save");
    }
    im->total = import_source_keys(im);
}

/* ---- Effects on the source ---- */

static void update_quietly(struct member *m)
{
    struct reply *info = member_ask(m, "INFO");
    if (info && info->str) {
        mem_free(m->info);
        m->info = mem_strdup(info->str);
    }
    reply_free(info);
}

/* Evictions on a server that nobody writes to are our doing. A lost connection is reported by its next user. */
bool import_watch_source(struct import *im)
{
    for (int i = 0; i < im->n; i++) {
        struct source_shard *s = &im->shards[i];
        update_quietly(s->master);
        if (s->reader != s->master) {
            update_quietly(s->reader);
            continue;
        }
        if (info_number(s->master->info, "rdb_changes_since_last_save") != s->changes)
            s->changes = -1;
        double evicted = info_number(s->master->info, "evicted_keys") - s->evicted;
        if (evicted > 0 && s->changes >= 0 && !im->target->o->allow_evictions)
            return fleet_fail(im->source,
                              "%s has evicted %.0f keys to answer the import. Raise its maxmemory, read from a "
                              "replica, or use --allow-evictions",
                              s->master->address, evicted);
    }
    return true;
}

void import_warn_of_effects(const struct import *im)
{
    bool counted = false, touched = false;
    for (int i = 0; i < im->n; i++) {
        const struct member *m = im->shards[i].reader;
        bool evicts = info_number(m->info, "maxmemory") > 0 && info_evicts(m->info);
        counted |= info_find(m->info, "min_slaves_good_slaves") && m == im->shards[i].master && im->o->follow &&
                   !im->links[0].observer;
        touched |= evicts && (im->o->scan || im->o->verify) && !keys_stay_untouched(m) && m == im->shards[i].master;
    }
    if (counted)
        progress_warn("the source counts the import as a replica for min-replicas-to-write; to avoid that, read from "
                      "a replica");
    if (touched)
        progress_warn("the source has no CLIENT NO-TOUCH, so reading its keys changes which ones it evicts next; to "
                      "avoid that, read from a replica");
}

/* ---- Settings ---- */

/* The directives that decide what clients see, or whether their data is kept. */
static const char *const compared_directives[] = {
    "maxmemory",
    "maxmemory-policy",
    "cache-databases",
    "notify-keyspace-events",
    "timeout",
    "maxclients",
    "proto-max-bulk-len",
    "client-query-buffer-limit",
    "lua-time-limit",
    "acl-pubsub-default",
    "appendonly",
    "appendfsync",
    "save",
    "stop-writes-on-bgsave-error",
    "strong",
    "min-replicas-to-write",
    "min-replicas-max-lag",
    "replica-serve-stale-data",
    "replica-max-staleness-ms",
    "lua-memory-limit",
    "announce-redis-version",
    "cluster-require-full-coverage",
    "cluster-allow-reads-when-down",
    "cluster-node-timeout",
};

static bool has_equal_effect(const char *name, const char *a, const char *b)
{
    if (strcmp(name, "maxmemory") == 0) /* The sizes depend on the hosts, but without a limit nothing is evicted. */
        return strcmp(a, "0") == 0 || strcmp(b, "0") != 0;
    if (strcmp(name, "strong") == 0) /* It is the default of new clusters, and only its loss matters. */
        return strcmp(a, "no") == 0 || strcmp(b, "yes") == 0;
    if (strcmp(name, "notify-keyspace-events") == 0) /* The order of the flags varies. */
        return !a[strspn(a, b)] && !b[strspn(b, a)];
    return strcmp(a, b) == 0;
}

void import_compare_settings(struct import *im)
{
    struct member *source = im->source->owner[0], *target = im->target->owner[0];
    bool readable = true, both_clusters = !im->source->group && !im->target->group;
    for (size_t i = 0; readable && i < sizeof(compared_directives) / sizeof(*compared_directives); i++) {
        const char *name = compared_directives[i];
        if (!both_clusters && strncmp(name, "cluster-", strlen("cluster-")) == 0)
            continue;
        struct reply *a = member_ask(source, "CONFIG GET %s", name);
        struct reply *b = a ? member_ask(target, "CONFIG GET %s", name) : NULL;
        readable = b != NULL;
        if (!readable)
            progress_warn("cannot compare the settings, such as maxmemory-policy and notify-keyspace-events: %s",
                          a ? target->error : source->error);
        else if (a->elements && b->elements && !has_equal_effect(name, reply_text(a, name), reply_text(b, name)))
            progress_warn("%s is \"%s\" on the source, but \"%s\" on the target", name, reply_text(a, name),
                          reply_text(b, name));
        reply_free(a);
        reply_free(b);
    }
}
