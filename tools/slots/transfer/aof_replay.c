/* Converts an append-only file, or a base with its replication stream, to a snapshot (see archive.h).
 *
 * The parts are concatenated in a temporary directory, and that copy is truncated at the requested point. A temporary
 * server then loads and saves it, because only a server can execute the commands exactly as they were logged. The files
 * of a stream never change, so they are scanned in place and copied only one shard at a time. */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <libgen.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "archive.h"
#include "common/durable.h"
#include "common/memory/alloc.h"
#include "common/text.h"
#include "server/persist/aof_manifest.h"
#include "server/persist/aof_read.h"
#include "server/persist/rdb_format.h"

enum { CHUNK = 1 << 20, ALL_DATABASES = -1, SAME_ACCIDENT_S = 600, RECENT_RECORDS = 4096 };
enum { COMMAND_NAME_MAX = 256, COMMAND_NAMES_MAX = 2000 };

struct flush {
    uint64_t offset, writes_before;
    int64_t time;
    int db;
};

struct replay {
    struct archive *a;
    const struct transfer_options *o;
    const char *name, *directory;
    int fd;               /* of the copy */
    uint64_t size, whole; /* `whole` is the end of the last command that is not inside a transaction. */
    uint64_t writes;
    int64_t time, db; /* `time` is the last timestamp, or 0. */
    bool in_transaction, reached_time, has_gap;
    struct flush *flushes;
    size_t flushes_n;
    struct cut_block block; /* the one that is being read */
    struct cut_file cut;    /* the requested point */
    int index;              /* of the final point in the archive's `cuts` */
    struct stream_file stream; /* `read` is NULL for an append-only file. */
    uint64_t position;         /* in the RDB data */
    int first_db;              /* that a stream has selected after its base */
    size_t first_record, thin_at;
    struct logged_command command;
    uint64_t commands_from; /* the end of the RDB data */
    bool has_renames;       /* Some command has a name from rename-command. */
    int skip_flushes;
};

static bool copy_failed(struct replay *r, int error)
{
    return fleet_fail(r->a->f, "cannot write to %s: %s; set TMPDIR to use another directory", r->a->scratch.path,
                      strerror(error));
}

/* ---- Renamed commands ---- */

/* Append-only files and the archives of Ouro 0.3.0 do not record rename-command, but the target usually has the same
 * configuration as the source. */
static struct bytes ask_target(struct archive *a, struct bytes name)
{
    struct keyset_item *item = keyset_find(&a->names, 0, name);
    if (item || a->names.n == COMMAND_NAMES_MAX)
        return item && item->text.n ? item->text : name;
    item = keyset_add(&a->names, 0, name);
    struct member *m = NULL;
    EACH_MEMBER(a->f, other)
        m = !m && other->c && other->fault != FAULT_DENIED ? other : m;
    struct reply *r = m ? member_ask(m, "COMMAND INFO %b", name.p, name.n) : NULL;
    const struct reply *found = r && r->elements && r->element[0]->elements ? r->element[0]->element[0] : NULL;
    if (found && found->str && !bytes_is(name, found->str)) {
        item->text = arena_copy(&a->arena, bytes_of(found->str, found->len));
        progress_step("Replay a renamed command as %s, which is what it means on %s", found->str, m->address);
    }
    reply_free(r);
    return item->text.n ? item->text : name;
}

/* A file has each command under the name that its client typed. */
static struct bytes original_name(struct replay *r, struct bytes typed, uint64_t position)
{
    char lower[COMMAND_NAME_MAX];
    if (typed.n > sizeof(lower))
        return typed;
    memcpy(lower, typed.p, typed.n);
    text_lower(lower, typed.n);
    struct bytes name = bytes_of(lower, typed.n);
    struct bytes original = r->stream.original_name ? r->stream.original_name(r->stream.context, name, position) : name;
    original = original.p == lower ? ask_target(r->a, name) : original;
    r->has_renames |= original.p != lower;
    return original.p == lower ? typed : original;
}

/* ---- Finding the point ---- */

static bool rewritten_later(struct replay *r, int64_t time)
{
    char text[TIME_TEXT_SIZE];
    return fleet_fail(
        r->a->f,
        "%s cannot be restored to a time before %s, when it was rewritten or its timestamps "
        "begin. Try the file of another node of that shard, or omit it if the shard was added after the requested time",
        r->name, time_text(time, text));
}

/* Returns the number of bytes, or -errno. */
static ssize_t read_at(const struct replay *r, void *to, size_t size, uint64_t at)
{
    if (r->stream.read)
        return r->stream.read(r->stream.context, to, size, at);
    ssize_t n = pread(r->fd, to, size, (off_t)at);
    return n < 0 ? -errno : n;
}

static ssize_t read_preamble(void *context, void *to, size_t size)
{
    struct replay *r = context;
    ssize_t n = read_at(r, to, size, r->position);
    r->position += n > 0 ? (uint64_t)n : 0;
    return n;
}

/* The size of a stream's base is known, and its ledger precedes the keys. */
static bool skip_record(void *context, const struct record *record)
{
    const struct replay *r = context;
    (void)record;
    return !r->stream.read && fleet_continues(r->a->f);
}

/* A stream can have days of transactions. Like a snapshot, this keeps only the IDs of those that ended long ago. */
static void thin_out_records(struct replay *r)
{
    struct cut *cut = &r->a->cut;
    if (cut->n < r->thin_at || r->whole > r->stream.limit)
        return;
    cut_forget_ended(cut, r->first_record, RECENT_RECORDS);
    r->thin_at = 2 * cut->n - r->first_record + 2 * RECENT_RECORDS;
}

/* To exclude a transaction, the cut may move back within the second of --until. */
static void end_block(struct replay *r, uint64_t end)
{
    r->whole = r->block.end = end;
    cut_end_block(&r->a->cut, &r->block);
    if (!r->reached_time)
        r->cut.at = end;
    if (r->stream.read ? end <= r->stream.limit : !r->reached_time && (!r->o->until || r->time < r->o->until))
        r->cut.limit = end;
    if (r->stream.read) {
        r->reached_time = end >= r->stream.at;
        thin_out_records(r);
    }
    r->block = (struct cut_block){ .start = end, .db = (int)r->db };
}

static bool scan_preamble(struct replay *r, const char *path)
{
    char header[RDB_HEADER_BYTES];
    if (read_at(r, header, sizeof(header), 0) != sizeof(header) || rdb_header_version(header) == RDB_HEADER_NONE)
        return true;
    struct rdb_reader reader;
    struct rdb_load_report report;
    rdb_reader_init(&reader, &(struct rdb_source){ read_preamble, r, r->size }, true);
    struct buf ledger = BUF_INIT(BUF_UNLIMITED);
    const struct record_visitor visitor = { skip_record, r, NULL, &ledger };
    bool ok = records_read(r->a->f, &reader, path, &visitor, &report);
    rdb_reader_done(&reader);
    (void)cut_add_records(&r->a->cut, r->index, buf_bytes(&ledger));
    buf_done(&ledger);
    r->block.writes = true;
    if (r->stream.read) {
        r->db = r->first_db = report.repl_stream_db > 0 ? report.repl_stream_db : 0;
        end_block(r, r->commands_from = r->stream.base_size);
        return !fleet_error(r->a->f);
    }
    end_block(r, r->commands_from = report.bytes);
    r->a->first_time = MAX(r->a->first_time, report.ctime_s);
    if (report.foreign)
        progress_warn("%s: keys of unsupported types that are omitted: %" PRIu64, path, report.foreign);
    return ok && (!r->o->until || report.ctime_s <= r->o->until || rewritten_later(r, report.ctime_s));
}

static void scan_annotation(struct replay *r, struct bytes line)
{
    int64_t time;
    if (!aof_read_timestamp(line, &time))
        return;
    r->reached_time |= r->o->until && time > r->o->until;
    bool begins = !r->time && (r->writes || r->flushes_n || !r->whole);
    if (begins)
        r->a->first_time = MAX(r->a->first_time, time);
    if (begins && r->reached_time)
        (void)rewritten_later(r, time);
    r->time = time;
}

/* A base file in text form has all of its ledger in one command, apart from the data that those steps wrote. */
static void scan_ledger(struct replay *r, struct bytes text)
{
    size_t prefix = strlen(RDB_LEDGER_PREFIX);
    if (text.n < prefix || memcmp(text.p, RDB_LEDGER_PREFIX, prefix) != 0)
        return;
    r->block.writes |= cut_add_records(&r->a->cut, r->index, bytes_of(text.p + prefix, text.n - prefix)) > 1;
}

static void scan_command(struct replay *r, int argc, const struct bytes *argv)
{
    if (r->o->until && !r->o->before_flush && !r->stream.read) {
        r->command = (struct logged_command){ r->index, r->whole, r->time, r->command.follows_migrate };
        moving_keys_note(r->a, &r->command, argc, argv);
    }
    if (bytes_is(argv[0], "multi") || bytes_is(argv[0], "exec")) {
        r->in_transaction = bytes_is(argv[0], "multi");
    } else if (bytes_is(argv[0], "select")) {
        if (argc != 2 || !num_parse_i64(argv[1], &r->db) || r->db < 0 || r->db >= DATABASES_MAX)
            (void)fleet_fail(r->a->f, "%s selects a database that is not from 0 to %d", r->name, DATABASES_MAX - 1);
    } else if (bytes_is(argv[0], "flushall") || bytes_is(argv[0], "flushdb")) {
        r->block.writes = r->block.flushes = true;
        if (r->reached_time)
            return;
        r->time = r->stream.time_at ? r->stream.time_at(r->stream.context, r->whole) : r->time;
        r->flushes = mem_realloc(r->flushes, (r->flushes_n + 1) * sizeof(*r->flushes));
        r->flushes[r->flushes_n++] =
            (struct flush){ r->whole, r->writes, r->time, bytes_is(argv[0], "flushdb") ? (int)r->db : ALL_DATABASES };
    } else if (bytes_is(argv[0], "replconf") || bytes_is(argv[0], "publish") || bytes_is(argv[0], "spublish")) {
        return; /* Only a stream has these. */
    } else if (!bytes_is(argv[0], "ping")) {
        r->block.writes = true;
        r->writes += !r->reached_time;
    } else if (argc == 2) {
        scan_ledger(r, argv[1]);
    }
}

/* Scans from `whole` to the end of the copy. It returns false for invalid data. */
static bool scan_commands(struct replay *r)
{
    struct buf in = BUF_INIT(BUF_UNLIMITED);
    struct arena arena = { 0 };
    ssize_t n = 0;
    for (uint64_t at = r->whole; n >= 0 && at + in.n < r->size && fleet_continues(r->a->f);) {
        (void)buf_reserve(&in, CHUNK);
        n = read_at(r, in.p + in.n, CHUNK, at + in.n);
        if (n <= 0)
            break;
        in.n += (size_t)n;
        size_t used = 0;
        struct bytes *argv;
        for (int argc; (n = aof_read_command(bytes_of(in.p + used, in.n - used), &arena, &argc, &argv)) > 0;) {
            if (argc) {
                argv[0] = original_name(r, argv[0], at + used);
                scan_command(r, argc, argv);
            } else {
                scan_annotation(r, bytes_of(in.p + used, (size_t)n));
            }
            used += (size_t)n;
            if (!r->in_transaction)
                end_block(r, at + used);
        }
        at += used;
        buf_consume(&in, used);
        arena_reset(&arena);
        progress_bar((double)at, (double)r->size, "reading %s", r->name);
    }
    buf_done(&in);
    arena_done(&arena);
    return n >= 0;
}

static bool copy_part(struct replay *r, const char *path)
{
    int from = open(path, O_RDONLY | O_CLOEXEC), error = 0;
    if (from < 0)
        return fleet_fail(r->a->f, "%s: %s", path, strerror(errno));
    char *chunk = mem_alloc(CHUNK);
    ssize_t n = 0;
    while (!error && fleet_continues(r->a->f) && (n = read(from, chunk, CHUNK)) > 0) {
        error = file_write_all(r->fd, bytes_of(chunk, (size_t)n));
        r->size += (uint64_t)n;
    }
    if (n < 0)
        (void)fleet_fail(r->a->f, "%s: %s", path, strerror(errno));
    mem_free(chunk);
    (void)close(from);
    return error ? copy_failed(r, -error) : !fleet_error(r->a->f);
}

/* Removes the zeros that a power failure left at the end of the part that begins at `start`. */
static bool drop_zeros(struct replay *r, const char *path, uint64_t start)
{
    uint64_t written;
    int error = file_written_size(path, &written);
    if (error)
        return fleet_fail(r->a->f, "%s: %s", path, strerror(-error));
    uint64_t end = start + written > r->whole ? start + written : r->whole; /* RDB data can end in zeros. */
    r->size = end < r->size ? end : r->size;
    return ftruncate(r->fd, (off_t)r->size) == 0 || copy_failed(r, errno);
}

/* `last` says that no later part has data. */
static bool add_part(struct replay *r, const char *path, bool last)
{
    uint64_t start = r->size;
    /* After the time of --until, the parts serve only to complete transactions, so they may be damaged or missing. */
    r->has_gap |= r->reached_time && (r->whole != r->size || access(path, R_OK) < 0);
    if (r->has_gap)
        return true;
    if (!copy_part(r, path) || (start == 0 && !scan_preamble(r, path)))
        return false;
    uint64_t end = r->size;
    if (!drop_zeros(r, path, start))
        return false;
    bool valid = scan_commands(r) && (r->size > start || !strstr(path, ".base.rdb"));
    r->has_gap = r->size < end;
    if (valid && r->has_gap && last && !r->reached_time)
        progress_warn("%s ends in zeros, as after a power failure; using its first %" PRIu64 " bytes", path,
                      r->whole - start);
    /* The copy of a file that was being written can end inside a command. */
    if (valid &&
        (r->whole == end || r->reached_time || (last && (r->has_gap || (r->o->before_flush && r->flushes_n)))))
        return !fleet_error(r->a->f);
    return fleet_fail(r->a->f, "%s is truncated or damaged after byte %" PRIu64 "; run ouro-check-aof --fix on a copy "
                               "to keep the commands before that", path, r->whole - start);
}

static bool add_parts(struct replay *r)
{
    struct buf text, error = BUF_INIT(BUF_UNLIMITED);
    struct aof_manifest m = { 0 };
    char *copy = mem_strdup(r->name);
    const char *directory = dirname(copy);
    bool ok = archive_read_text(r->a, r->name, &text) && (aof_manifest_read(buf_bytes(&text), &m, &error) == 0 ||
                                                          fleet_fail(r->a->f, "%s: %s", r->name, buf_cstr(&error)));
    if (ok && aof_manifest_base(&m))
        ok = add_part(r, archive_path(r->a, directory, aof_manifest_base(&m)->name), !aof_manifest_last(&m));
    r->cut.limit = r->cut.at; /* A base file cannot be cut. */
    for (size_t i = 0; ok && i < m.n; i++)
        if (m.files[i].type == AOF_INCR)
            ok = add_part(r, archive_path(r->a, directory, m.files[i].name), aof_may_truncate(&m, directory, i));
    aof_manifest_done(&m);
    mem_free(copy);
    buf_done(&text);
    buf_done(&error);
    return ok;
}

/* Moves the cut back to the chosen flush, and returns the databases that it emptied, or NULL if there is no such flush.
 * Flushes without a write between them count as one. */
static const bool *choose_flush(struct replay *r)
{
    bool *databases = arena_zalloc(&r->a->arena, DATABASES_MAX);
    const struct flush *chosen = NULL;
    int count = 0;
    for (size_t i = r->flushes_n; i-- > 0;) {
        const struct flush *flush = &r->flushes[i];
        count += i + 1 == r->flushes_n || flush->writes_before != flush[1].writes_before;
        if (count != r->skip_flushes + 1)
            continue;
        chosen = flush;
        for (int db = 0; db < DATABASES_MAX; db++)
            databases[db] |= flush->db == db || flush->db == ALL_DATABASES;
    }
    if (!chosen) {
        progress_warn("skipped %s, which contains no %sflush", r->name, count ? "earlier " : "");
        return NULL;
    }
    char text[TIME_TEXT_SIZE];
    progress_step("Replay %s up to the %s at %s (later writes: %" PRIu64 ")", r->name,
                  chosen->db == ALL_DATABASES ? "FLUSHALL" : "FLUSHDB",
                  chosen->time ? time_text(chosen->time, text) : "an unknown time", r->writes - chosen->writes_before);
    if (count > r->skip_flushes + 1)
        progress_warn("%s also contains an earlier flush, which --skip-flushes %d would undo", r->name,
                      r->o->skip_flushes + 1);
    if (chosen->time && r->a->flush_time && llabs(chosen->time - r->a->flush_time) > SAME_ACCIDENT_S)
        (void)fleet_fail(r->a->f, "the shards were flushed at different times; restore them one at a time");
    r->a->flush_time = chosen->time;
    if (!r->a->first_flush_time || chosen->time < r->a->first_flush_time)
        r->a->first_flush_time = chosen->time;
    r->cut.at = r->cut.limit = chosen->offset;
    return databases;
}

/* ---- The temporary server ---- */

static bool server_failed(struct replay *r)
{
    char line[400], reason[sizeof(line)] = "it was killed; use a host with enough free memory for one shard";
    FILE *log = fopen(archive_path(r->a, r->directory, "log"), "r");
    while (log && fgets(line, sizeof(line), log)) {
        const char *warning = strstr(line, " # ");
        if (strstr(line, "WARNING") || strstr(line, "Server initialized") || (!warning && !strstr(line, "cannot run")))
            continue;
        line[strcspn(line, "\n")] = '\0';
        (void)snprintf(reason, sizeof(reason), "%s", warning ? warning + 3 : line);
        break;
    }
    if (log)
        (void)fclose(log);
    return fleet_fail(r->a->f, "a temporary server could not replay %s: %s%s", r->name, reason,
                      strstr(reason, "Unknown command") && !r->o->skip_unsupported
                          ? ". If rename-command has given that name, restore to a server with the same directive. "
                            "If it is a module's command, use --skip-unsupported to omit it"
                          : "");
}

/* Only the server's log shows what --skip-unsupported has omitted. */
static void report_skipped_commands(struct replay *r)
{
    char line[400], first[64] = "";
    FILE *log = fopen(archive_path(r->a, r->directory, "log"), "r");
    while (log && fgets(line, sizeof(line), log)) {
        const char *command = strstr(line, " command '"), *total = strstr(line, " # Skipped ");
        if (command && !first[0] && strstr(line, "append only file"))
            (void)sscanf(command, " command '%63[^']", first);
        if (!command && total && strstr(total, "aof-load-skip-failed"))
            progress_warn("%s: unsupported or failed commands that are omitted: %llu, such as %s. The keys that they "
                          "changed are missing or have earlier values",
                          r->name, strtoull(total + strlen(" # Skipped "), NULL, 10), first);
    }
    if (log)
        (void)fclose(log);
}

/* Returns false while the server is starting or loading. */
static bool try_to_save(struct replay *r, const char *socket)
{
    struct remote *c = remote_open(&(struct dialer){ 0 }, socket, 0, INT_MAX); /* Saving can take any time. */
    struct fault fault = { 0 };
    reply_free(remote_ask(c, &fault, "SAVE"));
    bool answered =
        !fault.kind || (fault.code[0] && strcmp(fault.code, "LOADING") != 0 && strcmp(fault.code, "BUSY") != 0);
    if (answered && fault.kind)
        (void)server_failed(r);
    struct reply *info = fault.kind ? NULL : remote_ask(c, NULL, "INFO memory");
    if (info && info->str)
        r->a->replay_memory = MAX(r->a->replay_memory, (uint64_t)info_number(info->str, "used_memory_peak"));
    reply_free(info);
    remote_close(c);
    return answered;
}

/* If memory runs out, the kernel must not kill a real server instead, whose restart could replace the only copy. */
static void prefer_for_oom_kill(pid_t server)
{
    char path[64];
    (void)snprintf(path, sizeof(path), "/proc/%d/oom_score_adj", (int)server);
    int fd = open(path, O_WRONLY | O_CLOEXEC);
    if (fd < 0)
        return;
    (void)file_write_all(fd, BYTES("1000"));
    (void)close(fd);
}

static bool run_server(struct replay *r)
{
    struct bytes config = arena_printf(&r->a->arena,
                                       "port 0\nunixsocket socket\nsave \"\"\nappendonly yes\nappendfsync no\n"
                                       "auto-aof-rewrite-percentage 0\nproto-max-bulk-len 4gb\ndatabases %d\n"
                                       "rdb-skip-unsupported-keys %s\naof-load-skip-failed %s\n", DATABASES_MAX,
                                       r->o->skip_unsupported ? "yes" : "no", r->o->skip_unsupported ? "yes" : "no");
    int error = durable_replace(archive_path(r->a, r->directory, "ouro.conf"), config, 0600);
    int directory = error < 0 ? -1 : open(r->directory, O_PATH | O_CLOEXEC);
    if (directory < 0)
        return copy_failed(r, error < 0 ? -error : errno);
    char socket[64]; /* The real path can be too long for a socket address. */
    (void)snprintf(socket, sizeof(socket), "/proc/self/fd/%d/socket", directory);
    pid_t server = scratch_start_server(r->directory, NULL);
    if (server < 0)
        (void)fleet_fail(r->a->f, "cannot start a process: %s", strerror(errno));
    else
        prefer_for_oom_kill(server);
    while (fleet_continues(r->a->f) && !try_to_save(r, socket)) {
        if (waitpid(server, NULL, WNOHANG) == server) {
            server = -1;
            (void)server_failed(r);
        }
        progress_waiting("a temporary server is replaying the commands");
        progress_sleep(0.02);
    }
    if (server > 0 && kill(server, SIGKILL) == 0)
        (void)waitpid(server, NULL, 0);
    (void)close(directory);
    return !fleet_error(r->a->f);
}

/* ---- All shards ---- */

static void choose_point(struct replay *r)
{
    if (r->o->until && !r->stream.read && !r->time && (r->writes || r->flushes_n)) {
        (void)fleet_fail(r->a->f, "%s has no timestamps, because aof-timestamp-enabled was off; --before-flush works "
                                  "without them", r->name);
        return;
    }
    r->a->cut_at_time |= r->reached_time;
    bool seeks_flush = r->o->before_flush && !r->stream.is_whole;
    const bool *databases = seeks_flush ? choose_flush(r) : NULL;
    r->cut.skipped = seeks_flush && !databases;
    if (r->cut.skipped)
        return;
    char text[TIME_TEXT_SIZE];
    if (!databases && !r->stream.read)
        progress_step("Replay %s up to %s", r->name, r->reached_time ? time_text(r->o->until, text) : "its end");
    struct archive_file *file = archive_add_file(r->a, archive_path(r->a, r->directory, "dump.rdb"));
    if (file) {
        file->name = r->name;
        file->databases = databases;
    }
}

static bool open_copy(struct replay *r)
{
    r->fd = open(archive_path(r->a, r->directory, "appendonly.aof"), O_RDWR | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    return r->fd >= 0 || copy_failed(r, errno);
}

/* Returns NULL on failure. */
static struct replay *replay_begin(struct archive *a, const char *name)
{
    struct replay *r = arena_zalloc(&a->arena, sizeof(*r));
    *r = (struct replay){ .a = a, .o = &a->f->o->transfer, .name = name, .index = a->cuts_n };
    r->skip_flushes = r->o->skip_flushes;
    r->cut = (struct cut_file){ .name = name, .steps = BUF_INIT(BUF_UNLIMITED) };
    int error = a->scratch.janitor ? 0 : -scratch_create(&a->scratch, "restore");
    r->directory = arena_printf(&a->arena, "%s/%d", a->scratch.path, a->replays_n).p;
    if (!error && mkdir(r->directory, 0700) < 0 && errno != EEXIST)
        error = errno;
    return (error ? copy_failed(r, error) : open_copy(r)) ? r : NULL;
}

static void close_files(const struct replay *r)
{
    (void)close(r->fd);
    if (r->stream.close)
        r->stream.close(r->stream.context);
}

static bool replay_end(struct replay *r, bool is_scanned)
{
    struct archive *a = r->a;
    if (is_scanned)
        choose_point(r);
    cut_end_block(&a->cut, NULL);
    close_files(r);
    mem_free(r->flushes);
    a->replays[a->replays_n++] = r;
    a->cuts[a->cuts_n++] = r->cut;
    return !fleet_error(a->f);
}

bool aof_add(struct archive *a, const char *path, bool is_manifest)
{
    struct replay *r = replay_begin(a, path);
    return r && replay_end(r, is_manifest ? add_parts(r) : add_part(r, path, true));
}

bool aof_add_stream(struct archive *a, const struct stream_file *stream)
{
    struct replay *r = replay_begin(a, stream->name);
    if (!r)
        return false;
    r->stream = *stream;
    r->skip_flushes = stream->skip_flushes;
    r->cut.is_point = !r->o->before_flush || stream->is_whole;
    r->size = stream->size;
    r->first_record = a->cut.n;
    bool ok = scan_preamble(r, r->name) && r->whole;
    if (ok)
        (void)scan_commands(r); /* What follows the point may end anywhere. */
    if (!ok || r->cut.at != stream->at)
        ok = fleet_fail(a->f, "%s cannot be read, or has no end of a command at the offset of the point", r->name);
    return replay_end(r, ok);
}

void aof_forget_all(struct archive *a)
{
    while (a->cuts_n)
        buf_done(&a->cuts[--a->cuts_n].steps);
    cut_done(&a->cut);
    a->n = a->replays_n = 0;
    a->flush_time = 0;
}

static void put_select(struct buf *out, int db)
{
    char text[16];
    int digits = snprintf(text, sizeof(text), "%d", db);
    (void)buf_printf(out, "*2\r\n$6\r\nSELECT\r\n$%d\r\n%s\r\n", digits, text);
}

static bool read_range(struct replay *r, uint64_t at, uint64_t end, struct buf *out)
{
    (void)buf_reserve(out, end - at);
    while (at < end) {
        ssize_t n = read_at(r, out->p + out->n, end - at, at);
        if (n <= 0)
            return fleet_fail(r->a->f, "cannot read %s: %s", r->name, strerror(n < 0 ? (int)-n : EIO));
        out->n += (size_t)n;
        at += (uint64_t)n;
    }
    return true;
}

/* A base from a replica can be followed by commands without a SELECT. */
static bool copy_stream(struct replay *r, uint64_t end)
{
    struct buf chunk = BUF_INIT(BUF_UNLIMITED);
    for (uint64_t at = 0, next; at < end && fleet_continues(r->a->f); at = next) {
        next = at < r->stream.base_size ? r->stream.base_size : end;
        next = next - at < CHUNK ? next : at + CHUNK;
        buf_clear(&chunk);
        if (at == r->stream.base_size)
            put_select(&chunk, r->first_db);
        int error = read_range(r, at, next, &chunk) ? file_write_all(r->fd, buf_bytes(&chunk)) : 0;
        if (error)
            (void)copy_failed(r, -error);
        progress_bar((double)at, (double)end, "copying %s", r->name);
    }
    buf_done(&chunk);
    return !fleet_error(r->a->f);
}

static bool apply_cut(struct replay *r, const struct cut_file *cut)
{
    struct buf steps = BUF_INIT(BUF_UNLIMITED);
    struct cut_block block;
    bool ok = true;
    for (size_t at = 0; ok && at < cut->steps.n; at += sizeof(block)) {
        memcpy(&block, cut->steps.p + at, sizeof(block));
        put_select(&steps, block.db);
        ok = read_range(r, block.start, block.end, &steps);
    }
    if (r->stream.read) /* Expired keys stay in the snapshot, so that the restore can count them. */
        (void)buf_append_str(&steps, "*3\r\n$5\r\nDEBUG\r\n$17\r\nSET-ACTIVE-EXPIRE\r\n$1\r\n0\r\n");
    ok = ok && (r->stream.read ? copy_stream(r, cut->at) : !ftruncate(r->fd, (off_t)cut->at) || copy_failed(r, errno));
    int error = ok ? file_write_all(r->fd, buf_bytes(&steps)) : 0;
    buf_done(&steps);
    return ok && (!error || copy_failed(r, -error));
}

/* Appends the whole commands of `in` under their original names, and returns how many bytes they had, or -1. */
static ssize_t put_original_names(struct replay *r, struct bytes in, uint64_t position, struct buf *out)
{
    struct arena arena = { 0 };
    struct bytes *argv;
    size_t used = 0;
    ssize_t n;
    for (int argc; (n = aof_read_command(bytes_of(in.p + used, in.n - used), &arena, &argc, &argv)) > 0;
         used += (size_t)n) {
        if (argc)
            remote_encode_count(out, (size_t)argc);
        for (int i = 0; i < argc; i++)
            (void)remote_encode_word(out, i ? argv[i] : original_name(r, argv[0], position + used));
    }
    arena_done(&arena);
    return n < 0 ? -1 : (ssize_t)used;
}

/* Replaces the copy by one without renamed commands. The temporary server could not be given the directives instead,
 * because they can differ between the parts of a stream. */
static bool undo_renames(struct replay *r)
{
    struct buf in = BUF_INIT(BUF_UNLIMITED), out = BUF_INIT(BUF_UNLIMITED);
    int from = r->fd, error = unlink(archive_path(r->a, r->directory, "appendonly.aof")) < 0 ? errno : 0;
    put_select(&out, r->first_db);
    size_t inserted = r->stream.read ? out.n : 0; /* by copy_stream */
    ssize_t n = !error && open_copy(r);
    for (uint64_t at = 0; n > 0 && !error && fleet_continues(r->a->f);) {
        bool is_rdb = at < r->commands_from;
        (void)buf_reserve(&in, CHUNK);
        n = pread(from, in.p + in.n, is_rdb ? MIN(CHUNK, r->commands_from - at) : CHUNK, (off_t)(at + in.n));
        error = n < 0 ? errno : 0;
        in.n += n > 0 ? (size_t)n : 0;
        buf_clear(&out);
        ssize_t used = is_rdb ? (ssize_t)in.n : put_original_names(r, buf_bytes(&in), at - inserted, &out);
        error = error ? error : used < 0 ? EINVAL : -file_write_all(r->fd, buf_bytes(is_rdb ? &in : &out));
        buf_consume(&in, error ? 0 : (size_t)used);
        at += (uint64_t)used;
    }
    if (from != r->fd)
        (void)close(from);
    buf_done(&in);
    buf_done(&out);
    return error ? copy_failed(r, error) : !fleet_error(r->a->f);
}

static void convert(struct replay *r, const struct cut_file *cut)
{
    if (cut->at < r->cut.at && !r->stream.read)
        progress_warn("%s: the last %" PRIu64 " bytes of that second are omitted to keep transactions whole", r->name,
                      r->cut.at - cut->at);
    if (!open_copy(r))
        return;
    if (!cut->skipped && apply_cut(r, cut) && (!r->has_renames || undo_renames(r)) && run_server(r))
        report_skipped_commands(r);
    if (ftruncate(r->fd, 0) < 0) /* The next shard needs the space. */
        (void)copy_failed(r, errno);
    close_files(r);
}

bool aof_convert_all(struct archive *a)
{
    for (int i = 0; i < a->replays_n; i++) {
        struct cut_file *cut = &a->cuts[a->replays[i]->index];
        if (!fleet_error(a->f))
            convert(a->replays[i], cut);
        buf_done(&cut->steps);
    }
    a->replays_n = 0;
    return !fleet_error(a->f);
}
