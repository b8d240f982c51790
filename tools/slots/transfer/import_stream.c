/* Applies the source's replication streams to the target (see import.h).
 *
 * A command with one key is replayed. If replaying could give another result than on the source, the key becomes stale
 * instead: its commands are skipped until its value has been fetched from the source. That covers commands with
 * several keys, commands that the target rejects or redirects, and keys that may have expired on the target while a
 * command that extends their TTL was still on its way. */
#include "common/keyslot.h"
#include "common/text.h"
#include "import.h"
#include "server/persist/aof_read.h"

enum { NAME_MAX_SIZE = 64, FETCH_RETRIES = 3 };
enum { COMMAND_NAME, COMMAND_FLAGS = 2, COMMAND_FIRST_KEY, COMMAND_LAST_KEY, COMMAND_KEY_STEP, COMMAND_FIELDS };

#define ACKNOWLEDGE_PERIOD_S 0.1
#define IS_ONE_OF(name, ...) is_one_of(name, (const char *const[]){ __VA_ARGS__, NULL })

struct write {
    struct source_shard *shard;
    int argc;
    const struct bytes *argv;
    struct bytes text; /* in RESP */
    bool from_module;
};

static bool is_one_of(struct bytes name, const char *const *names)
{
    while (*names && !bytes_is(name, *names))
        names++;
    return *names != NULL;
}

bool import_read_commands(struct import *im)
{
    struct member *m = im->shards[0].master;
    if (!(im->command_table = member_ask(m, "COMMAND")))
        return member_failed(m);
    for (size_t i = 0; i < im->command_table->elements; i++) {
        const struct reply *row = im->command_table->element[i];
        struct reply *name = row->elements >= COMMAND_FIELDS ? row->element[COMMAND_NAME] : NULL;
        if (!name || !name->str)
            continue;
        text_lower(name->str, name->len);
        keyset_add(&im->commands, 0, bytes_of(name->str, name->len))->number = (int64_t)i;
    }
    return true;
}

/* Returns the command's row, or NULL if the source did not list it. */
static const struct reply *command_row(const struct import *im, struct bytes name)
{
    char lower[NAME_MAX_SIZE];
    if (name.n > sizeof(lower))
        return NULL;
    memcpy(lower, name.p, name.n);
    text_lower(lower, name.n);
    const struct keyset_item *item = keyset_find(&im->commands, 0, bytes_of(lower, name.n));
    return item ? im->command_table->element[item->number] : NULL;
}

static bool has_flag(const struct reply *row, const char *flag)
{
    const struct reply *flags = row->element[COMMAND_FLAGS];
    for (size_t i = 0; i < flags->elements; i++)
        if (flags->element[i]->str && strcmp(flags->element[i]->str, flag) == 0)
            return true;
    return false;
}

static bool has_key_positions(const struct reply *row)
{
    return row && !has_flag(row, "movablekeys") && row->element[COMMAND_FIRST_KEY]->integer > 0 &&
           row->element[COMMAND_KEY_STEP]->integer > 0;
}

/* The dot also identifies a module that was loaded during the import, or whose server does not report the flag. */
static bool is_from_module(const struct import *im, struct bytes name)
{
    const struct reply *row = command_row(im, name);
    return memchr(name.p, '.', name.n) || (row && has_flag(row, "module"));
}

/* ---- One key ---- */

/* Returns false if a past or future fetch includes the current command. */
static bool needs_write(struct source_shard *s, int db, struct bytes key)
{
    if (s->claims[key_slot(key)] != CLAIM_OWNED)
        return import_slots_moved(s->import);
    const struct keyset_item *fetched = keyset_find(&s->fetched, db, key);
    return !keyset_find(&s->stale, db, key) && (!fetched || s->link->offset > fetched->number);
}

static void make_stale(struct source_shard *s, int db, struct bytes key)
{
    if (needs_write(s, db, key))
        (void)keyset_add(&s->stale, db, key);
}

static void on_replayed(const struct request *r, struct bytes key, const struct resp_token *reply)
{
    struct source_shard *s = r->context;
    if (reply->kind != '-')
        return;
    s->import->loader.sent--;
    (void)keyset_add(&s->stale, r->db, key);
}

/* A missing key may be new, or it may have expired here too early. */
static void on_ttl(const struct request *r, struct bytes key, const struct resp_token *reply)
{
    struct source_shard *s = r->context;
    if (reply->kind != ':' || reply->n < -1 || reply->n == 0) {
        (void)keyset_add(&s->stale, r->db, key);
    } else if (reply->n > 0) {
        struct keyset_item *item = keyset_add(&s->expiring, r->db, key);
        item->number = item->number && item->number < reply->n ? item->number : reply->n;
    }
}

/* With `blind`, the result does not depend on the key's previous value. */
static void replay(struct source_shard *s, int argc, const struct bytes *argv, int key, bool blind)
{
    if (!needs_write(s, s->db, argv[key]))
        return;
    struct sender *sender = s->import->loader.sender;
    struct request r = { .db = s->db, .slot = (int)key_slot(argv[key]), .done = on_ttl, .context = s, .once = true };
    if (!blind)
        (void)sender_add(sender, &r, 2, (struct bytes[]){ BYTES("PTTL"), argv[key] }, 1);
    s->import->loader.sent++;
    r.done = on_replayed;
    (void)sender_add(sender, &r, argc, argv, key);
}

static void forget_fetches(struct source_shard *s)
{
    for (size_t i = 0; i < s->fetched.n; i++)
        (void)keyset_add(&s->stale, s->fetched.items[i].db, s->fetched.items[i].key);
    keyset_clear(&s->fetched);
    s->fetched_until = 0;
}

/* ---- One command ---- */

static void unsupported(const struct write *w)
{
    (void)fleet_fail(w->shard->import->source, "%s has run %.*s, which an import cannot follow",
                     w->shard->master->address, (int)w->argv[0].n, w->argv[0].p);
}

static void needs_new_copy(const struct write *w)
{
    w->shard->import->outdated = true;
    (void)fleet_fail(w->shard->import->source, "%s has run %.*s, which requires a new copy", w->shard->master->address,
                     (int)w->argv[0].n, w->argv[0].p);
}

static int database_in(const struct write *w, int i)
{
    int64_t db = 0;
    if (i >= w->argc || !num_parse_i64(w->argv[i], &db) || db < 0 || db > INT32_MAX)
        unsupported(w);
    return (int)db;
}

static void apply_flush(const struct write *w)
{
    struct import *im = w->shard->import;
    if (im->n > 1) { /* It empties only one shard. */
        needs_new_copy(w);
        return;
    }
    (void)sender_drain(im->loader.sender);
    EACH_MASTER(im->target, m) {
        if (m->slots && import_continues(im) && member_do(m, "SELECT %d", w->shard->db))
            (void)member_do(m, "%b ASYNC", w->argv[0].p, w->argv[0].n);
    }
    forget_fetches(w->shard);
}

/* A module can declare a name that belongs to no shard, such as that of a search index. */
static void fetch_later(const struct write *w, struct bytes key)
{
    if (!w->from_module || w->shard->claims[key_slot(key)] == CLAIM_OWNED)
        make_stale(w->shard, w->shard->db, key);
}

static void ask_for_keys(const struct write *w)
{
    struct member *m = w->shard->master;
    const char *arguments = (const char *)memchr(w->text.p, '\n', w->text.n) + 1;
    char head[64];
    int n = snprintf(head, sizeof(head), "*%d\r\n$7\r\nCOMMAND\r\n$7\r\nGETKEYS\r\n", w->argc + 2);
    remote_write(m->c, bytes_of(head, (size_t)n));
    remote_write(m->c, bytes_of(arguments, (size_t)(w->text.p + w->text.n - arguments)));
    struct reply *keys = member_reply(m);
    if (!m->c)
        (void)member_failed(m);
    if (w->from_module ? !keys && member_replied(m, "NOPERM") : !keys || !keys->elements)
        unsupported(w);
    for (size_t i = 0; keys && i < keys->elements; i++)
        fetch_later(w, bytes_of(keys->element[i]->str, keys->element[i]->len));
    reply_free(keys);
}

static void apply_by_row(const struct write *w)
{
    struct source_shard *s = w->shard;
    const struct reply *row = command_row(s->import, w->argv[0]);
    if (!has_key_positions(row)) {
        ask_for_keys(w);
        return;
    }
    long long first = row->element[COMMAND_FIRST_KEY]->integer, last = row->element[COMMAND_LAST_KEY]->integer;
    last += last < 0 ? w->argc : 0;
    for (long long i = first; i <= last && i < w->argc; i += row->element[COMMAND_KEY_STEP]->integer) {
        if (first == last && !w->from_module)
            replay(s, w->argc, w->argv, (int)i, false);
        else
            fetch_later(w, w->argv[i]);
    }
}

/* A module can change more than the keys that it declares, so even fetching those does not make an exact copy. */
static void apply_module_command(const struct write *w)
{
    struct import *im = w->shard->import;
    struct bytes name = w->argv[0];
    if (!im->target->o->transfer.skip_unsupported) {
        (void)fleet_fail(im->source, "%s has run the module command %.*s; use --skip-unsupported to omit module data",
                         w->shard->master->address, (int)name.n, name.p);
        return;
    }
    if (keyset_add(&im->module_commands, 0, name)->number++ == 0)
        progress_warn("omitted the module command %.*s; only the keys that it declares are copied again", (int)name.n,
                      name.p);
    im->writes++;
    apply_by_row(w);
}

/* A hash field can also expire on the target too early. */
static bool depends_on_field_ttls(struct import *im, struct bytes name)
{
    bool changes = IS_ONE_OF(name, "hpexpireat", "hexpireat", "hpexpire", "hexpire", "hpersist", "hsetex", "hgetex");
    im->has_field_ttls |= changes;
    return changes || (im->has_field_ttls && IS_ONE_OF(name, "hincrby", "hincrbyfloat"));
}

static void apply_to_keys(const struct write *w)
{
    struct source_shard *s = w->shard;
    const struct bytes *argv = w->argv, name = argv[0];
    int argc = w->argc;
    if (bytes_is(name, "set")) {
        replay(s, argc, argv, 1, argc == 3 || (argc == 5 && bytes_is(argv[3], "pxat")));
    } else if (IS_ONE_OF(name, "del", "unlink")) {
        for (int i = 1; i < argc; i++)
            if (s->claims[key_slot(argv[i])] == CLAIM_OWNED) /* Others are leftovers of an earlier migration. */
                replay(s, 2, (struct bytes[]){ BYTES("UNLINK"), argv[i] }, 1, true);
    } else if (IS_ONE_OF(name, "mset", "msetnx")) {
        for (int i = 1; i + 1 < argc; i += 2)
            replay(s, 3, (struct bytes[]){ BYTES("SET"), argv[i], argv[i + 1] }, 1, true);
    } else if (bytes_is(name, "move")) {
        make_stale(s, s->db, argv[1]);
        make_stale(s, database_in(w, 2), argv[1]);
    } else if (bytes_is(name, "copy") && argc > 2) {
        int db = s->db;
        for (int i = 3; i < argc; i++)
            db = bytes_is(argv[i], "db") ? database_in(w, i + 1) : db;
        make_stale(s, db, argv[2]);
    } else if (bytes_is(name, "xgroup") && argc > 2) {
        replay(s, argc, argv, 2, false);
    } else if (depends_on_field_ttls(s->import, name) ||
               (name.n > 5 && bytes_is(bytes_of(name.p + name.n - 5, 5), "store"))) { /* It only reads other keys. */
        make_stale(s, s->db, argv[1]);
    } else {
        apply_by_row(w);
    }
}

static void apply(const struct write *w)
{
    struct source_shard *s = w->shard;
    struct bytes name = w->argv[0];
    if (IS_ONE_OF(name, "ping", "multi", "exec", "publish", "spublish", "script", "xidmprecord", "xcfgset"))
        return;
    if (bytes_is(name, "select")) {
        s->db = database_in(w, 1);
    } else if (bytes_is(name, "replconf")) {
        s->acknowledged_at = 0;
    } else if (bytes_is(name, "function")) {
        s->import->libraries_changed = s->import->libraries_unsettled = true;
    } else if (IS_ONE_OF(name, "cluster", "trimslots")) {
        (void)import_slots_moved(s->import);
    } else if (IS_ONE_OF(name, "flushall", "flushdb")) {
        apply_flush(w);
    } else if (bytes_is(name, "swapdb")) {
        needs_new_copy(w);
    } else if (w->from_module) {
        apply_module_command(w);
    } else if (w->argc < 2 || IS_ONE_OF(name, "eval", "evalsha")) {
        unsupported(w);
    } else {
        s->import->writes++;
        apply_to_keys(w);
    }
}

/* ---- One shard ---- */

static void apply_received(struct source_shard *s)
{
    struct sync_link *l = s->link;
    struct arena arena = { 0 };
    double start = progress_now();
    size_t used = 0;
    while (import_continues(s->import)) {
        struct bytes *argv;
        int argc;
        ssize_t n = aof_read_command(bytes_of(l->in.p + used, l->in.n - used), &arena, &argc, &argv);
        if (n < 0)
            (void)fleet_fail(s->import->source, "%s sent an invalid replication stream", s->master->address);
        if (n <= 0)
            break;
        l->offset += n;
        if (argc)
            apply(&(struct write){ s, argc, argv, bytes_of(l->in.p + used, (size_t)n),
                                   is_from_module(s->import, argv[0]) });
        used += (size_t)n;
    }
    arena_done(&arena);
    if (!used)
        return;
    buf_consume(&l->in, used);
    (void)sender_drain(s->import->loader.sender);
    double elapsed_ms = (progress_now() - start) * 1000;
    for (size_t i = 0; i < s->expiring.n; i++) /* These may have expired between PTTL and their command. */
        if ((double)s->expiring.items[i].number <= elapsed_ms + 1)
            (void)keyset_add(&s->stale, s->expiring.items[i].db, s->expiring.items[i].key);
    keyset_clear(&s->expiring);
}

static bool try_to_resume(struct fleet *source, void *context)
{
    struct source_shard *s = context;
    struct sync_link *l = s->link;
    if (!masters_serve(source, NULL))
        return false;
    if (import_source_is_resharded(s->import))
        return import_slots_moved(s->import);
    s->master = import_current_master(s);
    sync_close(l);
    bool ok = sync_open(l, s->master, 0) && sync_request(l, true);
    while (ok && l->state == SYNC_REQUESTED && fleet_continues(source))
        ok = sync_receive(l, 100);
    if (l->state == SYNC_STARTED || l->state == SYNC_SNAPSHOT)
        return fleet_fail(source, "%s cannot continue the replication stream: it has restarted or lost writes, or its "
                                  "repl-backlog-size or client-output-buffer-limit is too small", s->master->address);
    if (ok)
        memcpy(s->run_id, s->master->run_id, sizeof(s->run_id));
    return ok || fleet_pending(source, "%s", l->error);
}

void import_resume(struct source_shard *s, const char *reason)
{
    struct fleet *source = s->import->source;
    progress_warn("%s; reconnecting", reason);
    source->error[0] = '\0';
    (void)sender_drain(s->import->loader.sender);
    forget_fetches(s); /* A new master may lack the writes that they include. */
    (void)fleet_wait(source, source->o->wait_s, try_to_resume, s);
}

static bool pump_shard(struct source_shard *s, bool urgent)
{
    struct import *im = s->import;
    struct sync_link *l = s->link;
    size_t before = l->in.n;
    if (!sync_receive(l, 0)) {
        import_resume(s, l->error);
        return true;
    }
    bool received = l->in.n > before;
    apply_received(s);
    if (import_continues(im) && l->offset >= s->fetched_until) {
        keyset_clear(&s->fetched);
        if (s->stale.n && (urgent || progress_now() >= s->fetch_at) && !import_fetch(s, true) &&
            !fleet_error(im->target) && s->failed_fetches++ < FETCH_RETRIES)
            import_resume(s, im->source->error);
        s->failed_fetches = s->stale.n ? s->failed_fetches : 0;
    }
    if (import_continues(im) && progress_now() - s->acknowledged_at >= ACKNOWLEDGE_PERIOD_S) {
        s->acknowledged_at = progress_now();
        (void)sync_acknowledge(l); /* The next read reports a lost connection. */
    }
    return received;
}

bool import_pump(struct import *im, bool urgent)
{
    bool received = false;
    for (int i = 0; i < im->n && import_continues(im); i++)
        if (im->links[i].state == SYNC_STREAM)
            received |= pump_shard(&im->shards[i], urgent);
    if (im->libraries_changed && import_continues(im))
        (void)import_libraries(im, true);
    return received && import_continues(im);
}
