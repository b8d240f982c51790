/* Reads the source's replication streams, and decides how each command reaches the target (see import.h).
 *
 * A command that changes one key, or moves data between two, is replayed. For any other, the keys that it writes become
 * stale and are fetched from the source. */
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

static bool is_for_json(struct bytes name)
{
    return name.n > strlen("json.") && bytes_is(bytes_of(name.p, strlen("json.")), "json.");
}

/* The dot also identifies a module that was loaded during the import, or whose server does not report the flag. */
static bool is_from_module(const struct import *im, struct bytes name)
{
    const struct reply *row = command_row(im, name);
    return !is_for_json(name) && (memchr(name.p, '.', name.n) || (row && has_flag(row, "module")));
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
    struct source_shard *s = w->shard;
    int db = bytes_is(w->argv[0], "flushdb") ? s->db : ALL_DATABASES;
    if (db != ALL_DATABASES && import_target_db(s->import, db) < 0)
        return;
    if (s->import->n > 1) { /* It empties only one shard. */
        needs_new_copy(w);
        return;
    }
    import_settle(s);
    (void)import_delete(s->import, db);
    import_forget_fetches(s);
}

static void apply_swap(const struct write *w)
{
    const struct import *im = w->shard->import;
    if (import_target_db(im, database_in(w, 1)) >= 0 || import_target_db(im, database_in(w, 2)) >= 0)
        needs_new_copy(w);
}

/* A module can declare a name that belongs to no shard, such as that of a search index. */
static void fetch_later(const struct write *w, struct bytes key)
{
    if (!w->from_module || w->shard->claims[key_slot(key)] == CLAIM_OWNED)
        import_make_stale(w->shard, w->shard->db, key);
}

static void ask_for_keys(const struct write *w)
{
    struct member *m = w->shard->reader;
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
    bool reads_first = keys && keys->elements > 1 && IS_ONE_OF(w->argv[0], "sort", "georadius", "georadiusbymember");
    for (size_t i = reads_first; keys && i < keys->elements; i++)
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
            (void)import_replay(s, w->argc, w->argv, (int)i, false);
        else
            fetch_later(w, w->argv[i]);
    }
}

/* A module can change more than the keys that it declares, so even fetching those does not make an exact copy. */
static void apply_module_command(const struct write *w)
{
    struct import *im = w->shard->import;
    struct bytes name = w->argv[0];
    if (!im->o->skip_unsupported) {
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

/* Returns the index of FIELDS, if it is followed by a count and then only by fields of `width` words each, or else 0.
 */
static int find_fields(const struct write *w, int width)
{
    int at = 2;
    while (at < w->argc && !bytes_is(w->argv[at], "fields"))
        at++;
    int64_t n;
    int rest = w->argc - at - 2;
    return rest > 0 && num_parse_i64(w->argv[at + 1], &n) && rest % width == 0 && n == rest / width ? at : 0;
}

/* A hash field can also expire on the target too early. If a command changes only its TTL, it was there in time if it
 * still exists afterward. Returns false for a command that does not involve the TTLs of hash fields. */
static bool apply_to_fields(const struct write *w)
{
    struct source_shard *s = w->shard;
    const struct bytes *argv = w->argv, name = argv[0];
    if (s->import->has_field_ttls && w->argc > 2 && IS_ONE_OF(name, "hincrby", "hincrbyfloat")) {
        import_make_field_stale(s, s->db, argv[1], argv[2]);
        return true;
    }
    if (!IS_ONE_OF(name, "hpexpireat", "hexpireat", "hpexpire", "hexpire", "hpersist", "hsetex", "hgetex"))
        return false;
    s->import->has_field_ttls = true;
    int width = bytes_is(name, "hsetex") ? 2 : 1, at = find_fields(w, width);
    bool overwrites = width == 2 && (at == 2 || (at == 4 && bytes_is(argv[2], "pxat")));
    bool replays = overwrites || IS_ONE_OF(name, "hpexpireat", "hpersist");
    if (!at)
        import_make_stale(s, s->db, argv[1]);
    if (!at || (replays && !import_replay(s, w->argc, argv, 1, false)) || overwrites)
        return true;
    for (int i = at + 2; i < w->argc; i += width) {
        if (replays)
            import_expect_field(s, argv[1], argv[i]);
        else
            import_make_field_stale(s, s->db, argv[1], argv[i]);
    }
    return true;
}

/* The stream has these commands only if they had an effect. Returns false for any other command. */
static bool apply_move(const struct write *w)
{
    struct source_shard *s = w->shard;
    const struct bytes *argv = w->argv, name = argv[0];
    if (w->argc == 3 && IS_ONE_OF(name, "rename", "renamenx")) {
        const struct bytes rename[] = { BYTES("RENAME"), argv[1], argv[2] };
        import_replay_move(s, &(struct move_command){ 3, rename, "UNLINK", NULL });
    } else if (w->argc == 3 && bytes_is(name, "rpoplpush")) {
        import_replay_move(s, &(struct move_command){ 3, argv, "RPOP", "LPUSH" });
    } else if (w->argc == 5 && bytes_is(name, "lmove")) {
        import_replay_move(s, &(struct move_command){ 5, argv, bytes_is(argv[3], "left") ? "LPOP" : "RPOP",
                                                      bytes_is(argv[4], "left") ? "LPUSH" : "RPUSH" });
    } else if (w->argc == 4 && bytes_is(name, "smove")) {
        (void)import_replay(s, 3, (struct bytes[]){ BYTES("SREM"), argv[1], argv[3] }, 1, false);
        (void)import_replay(s, 3, (struct bytes[]){ BYTES("SADD"), argv[2], argv[3] }, 1, false);
    } else {
        return false;
    }
    return true;
}

/* Returns the index of the only key that the command writes, if it reads other keys, or else 0. */
static int find_destination(const struct write *w)
{
    struct bytes name = w->argv[0];
    if (bytes_is(name, "pfmerge") || (name.n > 5 && bytes_is(bytes_of(name.p + name.n - 5, 5), "store")))
        return 1;
    return w->argc > 2 && bytes_is(name, "bitop") ? 2 : 0;
}

static void apply_to_keys(const struct write *w)
{
    struct source_shard *s = w->shard;
    const struct bytes *argv = w->argv, name = argv[0];
    int argc = w->argc;
    if (bytes_is(name, "set")) {
        (void)import_replay(s, argc, argv, 1, argc == 3 || (argc == 5 && bytes_is(argv[3], "pxat")));
    } else if (IS_ONE_OF(name, "del", "unlink")) {
        s->import->deletions++;
        for (int i = 1; i < argc; i++)
            if (s->claims[key_slot(argv[i])] == CLAIM_OWNED) /* Others are leftovers of an earlier migration. */
                (void)import_replay(s, 2, (struct bytes[]){ BYTES("UNLINK"), argv[i] }, 1, true);
    } else if (IS_ONE_OF(name, "mset", "msetnx")) {
        for (int i = 1; i + 1 < argc; i += 2)
            (void)import_replay(s, 3, (struct bytes[]){ BYTES("SET"), argv[i], argv[i + 1] }, 1, true);
    } else if (bytes_is(name, "move")) {
        if (import_relocate(s, argv[1], database_in(w, 2), argv[1]))
            return;
        (void)import_replay(s, 2, (struct bytes[]){ BYTES("UNLINK"), argv[1] }, 1, true);
        import_make_stale(s, database_in(w, 2), argv[1]);
    } else if (bytes_is(name, "copy") && argc > 2) {
        int db = s->db;
        for (int i = 3; i < argc; i++)
            db = bytes_is(argv[i], "db") ? database_in(w, i + 1) : db;
        import_make_stale(s, db, argv[2]);
    } else if (bytes_is(name, "xgroup") && argc > 2) {
        (void)import_replay(s, argc, argv, 2, false);
    } else if (is_for_json(name)) { /* Their meaning depends on the server, so they are never replayed. */
        for (int i = 1; i < argc; i += bytes_is(name, "json.mset") ? 3 : argc)
            import_make_stale(s, s->db, argv[i]);
    } else if (find_destination(w)) {
        import_make_stale(s, s->db, argv[find_destination(w)]);
    } else if (!apply_move(w) && !apply_to_fields(w)) {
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
        apply_swap(w);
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
    s->batch.started_at = progress_now();
    size_t used = 0;
    while (import_continues(s->import) && !import_list_is_due(s)) {
        struct bytes *argv;
        int argc;
        ssize_t n = aof_read_command(bytes_of(l->in.p + used, l->in.n - used), &s->batch.arena, &argc, &argv);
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
    if (!used) {
        arena_done(&s->batch.arena);
        return;
    }
    import_end_batch(s);
    buf_consume(&l->in, used);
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
    import_choose_reader(s);
    sync_close(l);
    bool ok = sync_open(l, s->reader, 0) && sync_request(l, true);
    while (ok && l->state == SYNC_REQUESTED && fleet_continues(source))
        ok = sync_receive(l, 100);
    if (l->state == SYNC_STARTED || l->state == SYNC_SNAPSHOT)
        return fleet_fail(source,
                          "%s cannot continue the replication stream: it has restarted or lost writes, or its "
                          "repl-backlog-size or client-output-buffer-limit is too small",
                          s->reader->address);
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
    import_forget_fetches(s); /* A new master may lack the writes that they include. */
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
    for (bool stopped = true; stopped && import_continues(im);) {
        apply_received(s);
        stopped = import_list_is_due(s);
        import_update_lists(s);
    }
    if (import_continues(im) && l->offset >= s->fetched_until) {
        keyset_clear(&s->fetched);
        keyset_clear(&s->uncertain);
        import_fetch_fields(s);
        if (s->stale.n && !import_fetch(s, urgent) && !fleet_error(im->target) && s->failed_fetches++ < FETCH_RETRIES)
            import_resume(s, im->source->error);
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
