/* Copies whole keys from a running source: from its snapshot, by SCAN, or by name (see import.h). */
#include <errno.h>
#include <inttypes.h>
#include <math.h>

#include "function_libraries.h"
#include "import.h"
#include "server/persist/rdb_format.h"

enum { LARGE_VALUE = 64 << 10, LARGE_BYTES_PER_S = 16 << 20, PUMPS_MAX = 16 };
enum { RESTS_FROM = 4 << 10, REPEATED_BYTES_PER_S = 256 << 10, REST_MAX_S = 30 };

void import_tick(struct import *im)
{
    if (progress_now() - im->checked_at < 1)
        return;
    (void)import_watch_source(im); /* This also keeps the connections from becoming idle. */
    import_watch_target(im);
    if (im->on_tick)
        im->on_tick(im);
    im->checked_at = progress_now();
}

static void show_progress(struct import *im)
{
    import_tick(im);
    progress_bar((double)im->copied, (double)(im->total > im->copied ? im->total : im->copied),
                 "copying: %" PRIu64 " keys", im->copied);
}

/* Fetching the ends of a list pays off at a smaller size than moving a value within the target. */
static void note_size(struct source_shard *s, int db, struct bytes key, bool is_list, uint64_t size)
{
    if (size > (is_list ? RESTS_FROM : LARGE_VALUE) && s->large.n <= REMEMBERED_MAX)
        (void)keyset_add(&s->large, db, key);
}

/* ---- The snapshot ---- */

/* Meanwhile, the streams of the earlier shards must not pile up on their masters. */
static bool receive_more(struct source_shard *s)
{
    struct import *im = s->import;
    for (int i = 0; i < PUMPS_MAX && import_pump(im, false); i++)
        continue;
    show_progress(im);
    if (im->target->o->transfer.follow && s->link->state == SYNC_SNAPSHOT && progress_now() - s->acknowledged_at > 1) {
        s->acknowledged_at = progress_now();
        sync_keep_alive(s->link);
    }
    if (!import_continues(im) || sync_receive(s->link, 10))
        return import_continues(im);
    if (!s->link->forbidden)
        return fleet_fail(im->source, "%s", s->link->error);
    return fleet_fail(im->source,
                      "%s. If the source does not allow PSYNC, --scan makes a one-time copy instead. That "
                      "misses writes made during and after the copy, so stop the application's writes "
                      "first",
                      s->link->error);
}

static ssize_t read_snapshot(void *context, void *to, size_t size)
{
    struct source_shard *s = context;
    struct buf *in = &s->link->in;
    while (!in->n)
        if (!receive_more(s))
            return -ECANCELED;
    size_t n = in->n < size ? in->n : size;
    memcpy(to, in->p, n);
    buf_consume(in, n);
    return (ssize_t)n;
}

static bool copy_record(void *context, const struct record *r)
{
    struct source_shard *s = context;
    if (s->claims[r->slot] != CLAIM_OWNED || import_target_db(s->import, r->db) < 0)
        return true;
    s->import->copied++;
    if (!import_selects(s->import, r->db, r->key))
        return true;
    note_size(s, r->db, r->key, entry_type(r->entry) == TYPE_LIST, r->encoded_size);
    struct record renumbered = *r;
    renumbered.db = import_target_db(s->import, r->db);
    s->import->has_field_ttls |= record_field_expiry(r) != NO_EXPIRE;
    return loader_put(&s->import->loader, &renumbered);
}

static bool request_snapshot(struct source_shard *s)
{
    struct fleet *source = s->import->source;
    struct sync_link *l = s->link;
    if (!l->c &&
        !(sync_open(l, s->reader, source->o->transfer.follow ? 0 : SYNC_ONLY_SNAPSHOT) && sync_request(l, false)))
        return fleet_fail(source, "%s", l->error);
    while (l->state < SYNC_SNAPSHOT)
        if (!receive_more(s))
            return false;
    return true;
}

/* Redis and Valkey replicas refuse PSYNC without a master, but then their data does not change during a scan. */
bool import_start_snapshot(struct source_shard *s)
{
    if (s->scans || request_snapshot(s))
        return true;
    if (!s->is_orphan || !fleet_continues(s->import->target))
        return false;
    s->import->source->error[0] = '\0';
    sync_close(s->link);
    return s->scans = true;
}

static bool copy_snapshot(struct source_shard *s)
{
    struct import *im = s->import;
    struct sync_link *l = s->link;
    struct rdb_reader reader;
    struct rdb_load_report report;
    rdb_reader_init(&reader, &(struct rdb_source){ read_snapshot, s, RDB_SIZE_UNKNOWN }, true);
    bool ok = records_read(im->source, &reader, s->reader->address, &(struct record_visitor){ copy_record, s, NULL },
                           &report) &&
              rdb_skip(&reader, strlen(l->mark)) && sender_drain(im->loader.sender);
    (void)buf_insert(&l->in, 0, rdb_reader_rest(&reader));
    rdb_reader_done(&reader);
    if (report.foreign)
        progress_warn("%s: keys of unsupported types that are omitted: %" PRIu64, s->master->address, report.foreign);
    s->db = report.repl_stream_db > 0 ? report.repl_stream_db : 0;
    if (im->source->o->transfer.follow)
        l->state = SYNC_STREAM;
    else
        sync_close(l);
    return ok;
}

/* ---- Single keys ---- */

static bool copy_key(void *context, const struct key_state *k)
{
    struct source_shard *s = context;
    struct import *im = s->import;
    if (!k->exists)
        return true;
    if (k->dump.n > LARGE_VALUE) /* Large values load the source, so they must not be fetched all the time. */
        s->fetch_at += (double)k->dump.n / LARGE_BYTES_PER_S;
    im->has_field_ttls |= (uint8_t)k->dump.p[0] > RDB_TYPE_MAX_7_2;
    return loader_put_dump(&im->loader, import_target_db(im, k->name->db), k->name->key, k->dump, k->expire, k->usage);
}

static bool update_key(void *context, const struct key_state *k)
{
    struct source_shard *s = context;
    int db = k->name->db;
    struct bytes key = k->name->key;
    s->fetched_until = keyset_add(&s->fetched, db, key)->number = k->until;
    if (k->from != k->until)
        keyset_add(&s->uncertain, db, key)->number = k->from;
    bool is_list = k->dump.n && (k->dump.p[0] == RDB_LIST_QUICKLIST || k->dump.p[0] == RDB_LIST_QUICKLIST_2);
    note_size(s, db, key, is_list, k->dump.n);
    (void)import_note_absence(s, db, key, !k->exists);
    bool ok = k->exists ? copy_key(s, k) : loader_delete(&s->import->loader, import_target_db(s->import, db), key);
    double rest = fmin((double)k->dump.n / REPEATED_BYTES_PER_S, REST_MAX_S);
    if (k->dump.n > RESTS_FROM) /* Each small write can make it stale again, and only its last copy matters. */
        keyset_add(&s->resting, db, key)->number = (int64_t)((progress_now() + rest) * 1000);
    return ok;
}

/* A key whose new value is omitted must not keep its old one. */
static bool delete_keys(struct import *im, const struct keyset *keys)
{
    for (size_t i = 0; i < keys->n; i++)
        if (!loader_delete(&im->loader, import_target_db(im, keys->items[i].db), keys->items[i].key))
            return false;
    return sender_drain(im->loader.sender);
}

/* The wait for large values starts when they have been written, so that the stream can catch up for a cutover even if
 * the target is slow. */
static bool fetch_keys(struct source_shard *s, const struct keyset *keys)
{
    if (s->import->o->skip_unsupported && !delete_keys(s->import, keys))
        return false;
    s->fetch_at = 0;
    bool ok = keys_read(s->reader, keys->items, keys->n, KEYS_VALUES | KEYS_OFFSETS, update_key, s) &&
              sender_drain(s->import->loader.sender);
    s->fetch_at += progress_now();
    return ok;
}

bool import_fetch(struct source_shard *s, bool urgent)
{
    double now = progress_now();
    if (!urgent && now < s->fetch_at)
        return true;
    import_abandon_lists(s, true);
    struct keyset due = { 0 }, later = { 0 };
    for (const struct keyset_item *key = s->stale.items; key < s->stale.items + s->stale.n; key++) {
        const struct keyset_item *rest = urgent ? NULL : keyset_find(&s->resting, key->db, key->key);
        (void)keyset_add(rest && (double)rest->number > now * 1000 ? &later : &due, key->db, key->key);
    }
    bool ok = !due.n || fetch_keys(s, &due);
    if (ok && due.n)
        s->failed_fetches = 0;
    keyset_clear(&due);
    keyset_clear(ok ? &s->stale : &later);
    if (ok)
        s->stale = later;
    return ok;
}

static bool copy_page(void *context, const struct keyset *page)
{
    struct source_shard *s = context;
    struct import *im = s->import;
    im->copied += page->n;
    show_progress(im);
    return import_continues(im) && keys_read(s->reader, page->items, page->n, KEYS_VALUES | KEYS_USAGE, copy_key, s) &&
           sender_drain(im->loader.sender) && loader_check(&im->loader);
}

bool import_copy(struct source_shard *s)
{
    struct import *im = s->import;
    if (!import_start_snapshot(s))
        return false;
    if (!s->scans)
        return copy_snapshot(s);
    for (int db = masters_last_db(im->source); db >= 0; db--)
        if (import_target_db(im, db) >= 0 && !keys_scan(s->reader, db, im->o->match, copy_page, s))
            return false;
    return true;
}

/* ---- What surrounds the keys ---- */

/* A function can move from one library to another, so all old versions must go before a new one is loaded. */
static bool delete_old_libraries(struct import *im, struct member *m, const struct keyset *current)
{
    struct keyset present = { 0 };
    bool ok = libraries_read(m, &present) || member_failed(m);
    for (size_t i = 0; ok && i < present.n; i++) {
        const struct keyset_item *has = &present.items[i], *wanted = keyset_find(current, 0, has->key);
        if (keyset_find(&im->libraries, 0, has->key) && !(wanted && bytes_eq(wanted->text, has->text)))
            ok = member_do(m, "FUNCTION DELETE %b", has->key.p, has->key.n);
    }
    keyset_clear(&present);
    return ok;
}

static bool write_libraries(struct import *im, const struct keyset *current)
{
    for (size_t i = 0; i < current->n; i++)
        (void)keyset_add(&im->libraries, 0, current->items[i].key);
    EACH_MASTER(im->target, m) {
        if (m->slots && im->libraries_unsettled && !delete_old_libraries(im, m, current))
            return false;
    }
    return libraries_load(im->target, current, im->loader.replace);
}

bool import_libraries(struct import *im, bool may_defer)
{
    struct keyset current = { 0 };
    im->libraries_changed = false;
    if (libraries_collect(im->source, &current) && (!may_defer || libraries_are_everywhere(im->source, &current)) &&
        !write_libraries(im, &current) && may_defer && im->target->failure == FAILURE_FUNCTION_EXISTS)
        im->target->error[0] = '\0'; /* A slot migration in the target has brought an old library back. */
    keyset_clear(&current);
    return import_continues(im);
}
