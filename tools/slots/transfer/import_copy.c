/* Copies whole keys from a running source: from its snapshot, by SCAN, or by name (see import.h). */
#include <errno.h>
#include <inttypes.h>

#include "common/keyslot.h"
#include "function_libraries.h"
#include "import.h"
#include "server/persist/rdb_format.h"

enum { FETCH_BATCH = 256, SCAN_COUNT = 1000, LARGE_VALUE = 64 << 10, LARGE_BYTES_PER_S = 16 << 20, PUMPS_MAX = 16 };

void import_tick(struct import *im)
{
    if (progress_now() - im->checked_at < 1)
        return;
    for (int i = 0; i < im->n; i++) /* The source may close idle connections. */
        (void)member_try(im->shards[i].master, "PING");
    import_watch_target(im);
    im->checked_at = progress_now();
}

static void show_progress(struct import *im)
{
    import_tick(im);
    progress_bar((double)im->copied, (double)(im->total > im->copied ? im->total : im->copied),
                 "copying: %" PRIu64 " keys", im->copied);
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
    return fleet_fail(im->source, "%s. If the source does not allow PSYNC, --scan makes a one-time copy instead. That "
                                  "misses writes made during and after the copy, so stop the application's writes "
                                  "first", s->link->error);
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
    if (s->claims[r->slot] != CLAIM_OWNED)
        return true;
    s->import->copied++;
    s->import->has_field_ttls |= record_field_expiry(r) != NO_EXPIRE;
    return loader_put(&s->import->loader, r);
}

bool import_start_snapshot(struct source_shard *s)
{
    struct fleet *source = s->import->source;
    struct sync_link *l = s->link;
    if (!l->c && !(sync_open(l, s->master, source->o->transfer.follow ? 0 : SYNC_ONLY_SNAPSHOT) &&
                   sync_request(l, false)))
        return fleet_fail(source, "%s", l->error);
    while (l->state < SYNC_SNAPSHOT)
        if (!receive_more(s))
            return false;
    return true;
}

bool import_snapshot(struct source_shard *s)
{
    struct import *im = s->import;
    struct sync_link *l = s->link;
    if (!import_start_snapshot(s))
        return false;
    struct rdb_reader reader;
    struct rdb_load_report report;
    rdb_reader_init(&reader, &(struct rdb_source){ read_snapshot, s, RDB_SIZE_UNKNOWN }, true);
    bool ok = records_read(im->source, &reader, s->master->address, &(struct record_visitor){ copy_record, s, NULL },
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

static bool expect_replies(struct member *m, int n)
{
    for (int i = 0; i < n; i++) {
        struct reply *r = member_reply(m);
        if (!r)
            return member_failed(m);
        reply_free(r);
    }
    return true;
}

static bool has_absolute_ttls(const struct member *m)
{
    return info_number(m->info, "redis_version") >= 7;
}

/* The transaction ties the value to its TTL and to the replication offset that ROLE reports. */
static void request_key(struct member *m, const struct keyset_item *k, bool following)
{
    remote_send(m->c, "MULTI");
    remote_send(m->c, "DUMP %b", k->key.p, k->key.n);
    remote_send(m->c, has_absolute_ttls(m) ? "PEXPIRETIME %b" : "PTTL %b", k->key.p, k->key.n);
    if (following)
        remote_send(m->c, "ROLE");
    remote_send(m->c, "EXEC");
}

static bool copy_key(struct source_shard *s, const struct keyset_item *k, const struct reply *r, bool following)
{
    struct import *im = s->import;
    char text[KEY_TEXT_SIZE];
    if (r->elements != 2U + following || r->element[0]->type == REPLY_ERROR || r->element[1]->type != REPLY_INTEGER ||
        (following && r->element[2]->elements != 3))
        return fleet_fail(im->source, "%s did not return the key %s as a master", s->master->address,
                          key_text(k->db, k->key, text));
    const struct reply *dump = r->element[0];
    long long ttl = r->element[1]->integer;
    if (following)
        s->fetched_until = keyset_add(&s->fetched, k->db, k->key)->number = r->element[2]->element[1]->integer;
    if (!dump->str || ttl < -1)
        return !following || loader_delete(&im->loader, k->db, k->key);
    if (dump->len > LARGE_VALUE) /* DUMP blocks the source, so large values must not be fetched all the time. */
        s->fetch_at += (double)dump->len / LARGE_BYTES_PER_S;
    im->has_field_ttls |= (uint8_t)dump->str[0] > RDB_TYPE_MAX_7_2;
    return loader_put_payload(&im->loader, k->db, k->key, bytes_of(dump->str, dump->len),
                              ttl < 0 ? NO_EXPIRE : has_absolute_ttls(s->master) ? ttl : wall_ms() + ttl);
}

static bool fetch_batch(struct source_shard *s, const struct keyset_item *keys, size_t n, bool following)
{
    struct member *m = s->master;
    if (!m->c)
        return member_failed(m);
    for (size_t i = 0; i < n; i++) {
        if (i == 0 || keys[i].db != keys[i - 1].db)
            remote_send(m->c, "SELECT %d", keys[i].db);
        request_key(m, &keys[i], following);
    }
    bool ok = true;
    for (size_t i = 0; ok && i < n; i++) {
        bool selects = i == 0 || keys[i].db != keys[i - 1].db;
        struct reply *r = expect_replies(m, 3 + selects + following) ? member_reply(m) : NULL;
        ok = r ? copy_key(s, &keys[i], r, following) : member_failed(m);
        reply_free(r);
    }
    if (!ok) /* Replies are still pending. */
        member_disconnect(m);
    return ok;
}

/* A key whose new value is omitted must not keep its old one. */
static bool delete_stale_keys(struct source_shard *s)
{
    for (size_t i = 0; i < s->stale.n; i++)
        if (!loader_delete(&s->import->loader, s->stale.items[i].db, s->stale.items[i].key))
            return false;
    return sender_drain(s->import->loader.sender);
}

bool import_fetch(struct source_shard *s, bool following)
{
    if (following && s->import->target->o->transfer.skip_unsupported && !delete_stale_keys(s))
        return false;
    s->fetch_at = progress_now();
    for (size_t at = 0; at < s->stale.n; at += FETCH_BATCH)
        if (!fetch_batch(s, s->stale.items + at, s->stale.n - at < FETCH_BATCH ? s->stale.n - at : FETCH_BATCH,
                         following))
            return false;
    keyset_clear(&s->stale);
    return sender_drain(s->import->loader.sender);
}

static bool scan_database(struct source_shard *s, int db)
{
    char cursor[64] = "0";
    do {
        struct reply *r = member_ask(s->master, "SCAN %s COUNT %d", cursor, SCAN_COUNT);
        if (!r || r->elements != 2 || !r->element[0]->str) {
            (void)fleet_fail(s->import->source, "SCAN failed: %s", r ? "invalid reply" : s->master->error);
            reply_free(r);
            return false;
        }
        (void)snprintf(cursor, sizeof(cursor), "%s", r->element[0]->str);
        for (size_t i = 0; i < r->element[1]->elements; i++) {
            struct bytes key = bytes_of(r->element[1]->element[i]->str, r->element[1]->element[i]->len);
            if (s->claims[key_slot(key)] == CLAIM_OWNED)
                (void)keyset_add(&s->stale, db, key);
        }
        reply_free(r);
        s->import->copied += s->stale.n;
        show_progress(s->import);
    } while (import_fetch(s, false) && loader_check(&s->import->loader) && strcmp(cursor, "0") != 0);
    return import_continues(s->import);
}

bool import_scan(struct source_shard *s)
{
    for (int db = masters_last_db(s->import->source); db >= 0; db--)
        if (!member_do(s->master, "SELECT %d", db) || !scan_database(s, db))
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
    EACH_MASTER(im->target, m)
    {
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
        !write_libraries(im, &current) && may_defer && strstr(im->target->error, "already exists"))
        im->target->error[0] = '\0'; /* A slot migration in the target has brought an old library back. */
    keyset_clear(&current);
    return import_continues(im);
}

bool import_slots_moved(struct import *im)
{
    im->outdated = true;
    return fleet_fail(im->source, "the slots of the source have changed owners during the import");
}

bool import_check_slots(struct import *im)
{
    for (int i = 0; i < im->n && !im->source->group; i++) {
        uint8_t claims[SLOTS];
        struct reply *r = member_ask(im->shards[i].master, "CLUSTER NODES");
        if (!r)
            return member_failed(im->shards[i].master);
        claims_parse(r->str ? r->str : "", claims);
        reply_free(r);
        if (memcmp(claims, im->shards[i].claims, SLOTS) != 0)
            return import_slots_moved(im);
    }
    return true;
}
