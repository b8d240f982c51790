/* See aof_choice.h. docs/protocols/files.md has the format of the comment. */
#include "server/disk/aof_choice.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "common/crc64.h"
#include "common/durable.h"
#include "common/log.h"
#include "common/memory/alloc.h"
#include "common/num.h"
#include "server/base/config.h"
#include "server/base/parts.h"
#include "server/disk/aof_inner.h"
#include "server/disk/saving.h"

enum { NOTE_WORDS = 5, NAME_SIZE = 1024 };

/* ---- the comment ---- */

static const char *snapshot_path(const struct aof *a)
{
    return saving_path(node_saving(a->node));
}

static uint64_t snapshot_name(const struct aof *a)
{
    return crc64(1, bytes_of_str(snapshot_path(a)));
}

/* Servers with different names for their snapshots can share a directory, so a comment about another one is ignored. */
static struct aof_note parse_note(const struct aof *a)
{
    const char *comment = a->files.comment;
    uint64_t words[NOTE_WORDS];
    for (int i = 0; i < NOTE_WORDS; i++) {
        size_t n = strcspn(comment, " ");
        if (!num_parse_u64(bytes_of(comment, n), &words[i]))
            return (struct aof_note){ 0 };
        comment += n + (comment[n] == ' ');
    }
    if (words[4] != snapshot_name(a))
        return (struct aof_note){ 0 };
    return (struct aof_note){
        .flags = words[0], .snapshot = words[1], .log_size = words[2], .saving_at = words[3], .name = words[4]
    };
}

static void format_note(const struct aof_note *note, char ret_comment[static AOF_COMMENT_SIZE])
{
    ret_comment[0] = '\0';
    if (note->flags)
        (void)snprintf(ret_comment, AOF_COMMENT_SIZE, "%" PRIu64 " %" PRIu64 " %" PRIu64 " %" PRIu64 " %" PRIu64,
                       note->flags, note->snapshot, note->log_size, note->saving_at, note->name);
}

/* After a failure, `appendonly` alone may decide, and the next snapshot tries again. */
static void save_note(struct aof *a, struct aof_note note)
{
    char comment[AOF_COMMENT_SIZE];
    format_note(&note, comment);
    if (aof_files_set_comment(&a->files, comment) == 0)
        a->choice.note = note;
}

/* ---- facts ---- */

static uint64_t changes_of(const struct aof *a)
{
    return ks_stats(node_keyspace(a->node))->dirty;
}

static struct config_origin origin_of_appendonly(const struct aof *a)
{
    const struct config *config = node_config(a->node);
    return config_origin(config, config_find(config, BYTES("appendonly")));
}

/* The log is on only by the cluster's record of defaults, which is lost with nodes.conf. */
static bool is_implied(const struct aof *a)
{
    struct config_origin origin = origin_of_appendonly(a);
    return !origin.is_given && bytes_is(origin.value, "yes");
}

static struct aof_note note_of_current_log(const struct aof *a, bool is_unconfigured)
{
    if (!is_implied(a) && (!is_unconfigured || bytes_is(origin_of_appendonly(a).value, "yes")))
        return (struct aof_note){ 0 };
    uint64_t snapshot = file_fingerprint(snapshot_path(a));
    return (struct aof_note){ .flags = AOF_UNCONFIGURED, .snapshot = snapshot, .name = snapshot_name(a) };
}

/* A crash can come between the rename of a snapshot and the comment with its checksum. */
static bool was_being_saved(const struct aof *a)
{
    const uint64_t tick_ns = 20000000, start_ns = 1000000000; /* File times are coarse, and a fork takes time. */
    uint64_t began = a->choice.note.saving_at;
    struct io_birth birth;
    return began && io_file_birth(snapshot_path(a), &birth) == 0 && birth.at_ns + tick_ns >= began &&
           birth.at_ns <= began + start_ns;
}

/* ---- setting files aside ---- */

static const char *unused_name(const char *prefix, char ret_name[static NAME_SIZE])
{
    (void)snprintf(ret_name, NAME_SIZE, "%sunused-%" PRId64, prefix, clock_wall_us() / 1000);
    return ret_name;
}

static void set_snapshot_aside(struct aof *a)
{
    char name[NAME_SIZE];
    char *prefix = mem_concat(snapshot_path(a), ".");
    int r = durable_link(snapshot_path(a), unused_name(prefix, name));
    if (r < 0)
        log_warning("%s has writes that the append-only file lacks, but can't be kept: %s", snapshot_path(a),
                    strerror(-r));
    else
        log_warning("%s has writes that the append-only file lacks, so it is kept as %s.", snapshot_path(a), name);
    mem_free(prefix);
}

static int link_log(struct aof *a, const char *separator, char ret_name[static NAME_SIZE])
{
    char *prefix = mem_concat(a->config->appenddirname, separator);
    int r = aof_files_link(&a->files, unused_name(prefix, ret_name));
    mem_free(prefix);
    return r;
}

static void set_log_aside(struct aof *a)
{
    char name[NAME_SIZE];
    int r = link_log(a, ".", name);
    if (r < 0) /* The directory may be on a file system of its own. */
        r = link_log(a, "/", name);
    if (r < 0)
        log_warning("Can't keep the append-only file that this server has not loaded: %s", strerror(-r));
    else
        log_warning("The previous append-only file was not loaded and may have writes that this server lacks, so it is "
                    "kept in %s. Delete that directory if you do not need them.",
                    name);
    a->choice.has_own_writes = false;
}

/* ---- the start ---- */

static bool choose(struct aof *a, bool is_superseded, bool has_same_snapshot)
{
    const struct aof_note *note = &a->choice.note;
    if (a->config->appendonly && is_superseded) {
        log_warning("Loading %s instead of the append-only file, because it was saved after that file was turned off.",
                    snapshot_path(a));
        return false;
    }
    if (a->config->appendonly)
        return true;
    if (!(note->flags & AOF_UNCONFIGURED) || !(has_same_snapshot || was_being_saved(a)) ||
        !aof_files_are_complete(&a->files))
        return false;
    log_warning("Loading the append-only file that CONFIG SET or a cluster started, because %s is not newer. Add "
                "'appendonly yes' to the configuration to keep writing it, or remove %s to start without it.",
                snapshot_path(a), a->config->appenddirname);
    return true;
}

bool aof_choice_loads_log(struct aof *a)
{
    struct aof_choice *c = &a->choice;
    c->note = parse_note(a);
    c->log_size = aof_files_size_on_disk(&a->files);
    uint64_t snapshot = file_fingerprint(snapshot_path(a));
    bool has_newer_snapshot = (c->note.flags & AOF_BEHIND) && snapshot && snapshot != c->note.snapshot;
    /* A log of another size was edited or continued by another server, so someone wants it to be loaded. */
    bool is_superseded = has_newer_snapshot && c->log_size == c->note.log_size;
    bool loads = choose(a, is_superseded, snapshot == c->note.snapshot);
    c->was_behind = c->note.flags & AOF_BEHIND;
    c->is_skipped = a->config->appendonly && !loads;
    c->has_own_writes = !loads && (!is_superseded || (c->note.flags & AOF_HAS_OWN_WRITES));
    if (loads && has_newer_snapshot)
        set_snapshot_aside(a);
    if (loads && a->config->appendonly && (a->files.comment[0] || (is_implied(a) && !aof_files_empty(&a->files))))
        save_note(a, note_of_current_log(a, false));
    return loads;
}

bool aof_choice_was_behind(const struct aof *a)
{
    return a->choice.was_behind;
}

void aof_choice_started(struct aof *a)
{
    a->choice.changes = changes_of(a);
    if (!a->choice.is_skipped && !a->choice.has_own_writes) /* Loading may have truncated an incomplete command. */
        a->choice.log_size = aof_files_size_on_disk(&a->files);
}

/* The new base would delete a superseded log anyway. Without a manifest, the next start loads the snapshot too. */
bool aof_choice_make_room(struct aof *a)
{
    struct aof_choice *c = &a->choice;
    if (!c->is_skipped)
        return false;
    if (c->has_own_writes || a->config->aof_disable_auto_gc) {
        log_warning("The previous append-only file was not loaded, and takes %" PRIu64 " bytes. To make room for the "
                    "new one, move %s to another disk, or delete it if you do not need its writes.",
                    c->log_size, a->config->appenddirname);
        return false;
    }
    if (aof_files_remove(&a->files) < 0)
        return false;
    log_warning("Deleted the append-only file that %s has superseded, to make room for the new one.", snapshot_path(a));
    c->note = (struct aof_note){ 0 };
    c->log_size = 0;
    return true;
}

/* ---- while the server runs ---- */

void aof_choice_log_ended(struct aof *a)
{
    a->choice.changes = changes_of(a);
    a->choice.log_size = aof_files_size_on_disk(&a->files);
}

void aof_choice_switched_off(struct aof *a)
{
    struct aof_note note = a->choice.note;
    /* No snapshot would ever supersede the log, so a server without persistence would keep starting from it. */
    if (a->config->appendonly || !(note.flags & AOF_UNCONFIGURED) || saving_has_points(node_saving(a->node)))
        return;
    note.flags &= ~(uint64_t)AOF_UNCONFIGURED;
    save_note(a, note);
}

/* Writing the manifest of a running server could undo its rewrite, or erase its comment. */
static bool belongs_to_another_server(struct aof *a)
{
    const struct aof_choice *c = &a->choice;
    if (!c->has_own_writes)
        return false; /* This server has loaded, written or superseded the log. */
    if (a->files.comment[0] && !c->note.flags)
        return true;
    return aof_files_size_on_disk(&a->files) != c->log_size;
}

/* The comment comes first, so that no crash leaves a newer snapshot without it. It has no effect until then. */
static void note_behind(struct aof *a)
{
    const struct aof_choice *c = &a->choice;
    uint64_t name = snapshot_name(a);
    bool is_noted = (c->note.flags & AOF_BEHIND) && c->note.log_size == c->log_size && c->note.name == name;
    if (is_noted || belongs_to_another_server(a))
        return;
    uint64_t snapshot = file_fingerprint(snapshot_path(a)), flags = AOF_BEHIND;
    if (c->has_own_writes)
        flags |= AOF_HAS_OWN_WRITES;
    else
        flags |= c->note.flags & AOF_UNCONFIGURED;
    save_note(a, (struct aof_note){ .flags = flags, .snapshot = snapshot, .log_size = c->log_size, .name = name });
}

void aof_choice_before_snapshot(struct aof *a, bool is_received)
{
    struct aof_note note = a->choice.note;
    if (aof_files_empty(&a->files) || (is_received && a->config->appendonly))
        return; /* A full sync rewrites the log anyway. */
    if (a->state == AOF_ON && note.flags) {
        note.saving_at = (uint64_t)clock_wall_us() * 1000;
        save_note(a, note);
    } else if (a->state != AOF_ON &&
               (is_received || a->recovery.dropped_changes || a->choice.changes != changes_of(a))) {
        note_behind(a);
    }
}

void aof_choice_before_import(struct aof *a)
{
    if (a->state == AOF_OFF && !aof_files_empty(&a->files))
        note_behind(a);
}

void aof_choice_after_snapshot(struct aof *a)
{
    if (a->state == AOF_ON && a->choice.note.flags)
        save_note(a, note_of_current_log(a, a->choice.note.flags & AOF_UNCONFIGURED));
}

int aof_choice_take_base(struct aof *a, int64_t seq, bool as_commands, int64_t first_incr, bool early)
{
    struct aof_choice *c = &a->choice;
    bool continues = (c->note.flags & AOF_UNCONFIGURED) && !c->has_own_writes;
    struct aof_note note = note_of_current_log(a, a->state == AOF_OFF ? continues : c->was_switched_on);
    if (c->has_own_writes && aof_files_are_complete(&a->files))
        set_log_aside(a);
    format_note(&note, a->files.comment);
    int r = aof_files_take_base(&a->files, seq, as_commands, first_incr, early);
    if (r == 0) {
        c->note = note;
        c->has_own_writes = false;
        c->log_size = aof_files_size_on_disk(&a->files);
    }
    format_note(&c->note, a->files.comment);
    return r;
}
