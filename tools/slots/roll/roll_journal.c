/* See roll_journal.h. */
#include "roll_journal.h"

#include <errno.h>
#include <glob.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "common/durable.h"
#include "common/text.h"

enum { PATH_SIZE = 4096, RESTART_WITHIN_S = 3600 };

static bool record_path(const char *kind, const char *id, char ret_path[static PATH_SIZE])
{
    const char *state = getenv("XDG_STATE_HOME");
    bool given = state && state[0] == '/';
    const char *base = given ? state : getenv("HOME");
    errno = ENOENT;
    return base && !strchr(id, '/') &&
           snprintf(ret_path, PATH_SIZE, "%s%s/ouro-slots/%s-%s", base, given ? "" : "/.local/state", kind, id) <
               PATH_SIZE;
}

static bool write_record(char *path, struct bytes text)
{
    for (char *slash = path; (slash = strchr(slash + 1, '/'));) {
        *slash = '\0';
        (void)mkdir(path, 0700);
        *slash = '/';
    }
    int error = durable_replace(path, text, 0600);
    errno = -error;
    return error >= 0;
}

void roll_journal_add(const struct member *master, const struct member *successor)
{
    char path[PATH_SIZE];
    if (!record_path("roll", master->id, path) || !write_record(path, bytes_of_str(successor->id)))
        progress_warn("cannot write to $XDG_STATE_HOME or ~/.local/state (%s). If this run is interrupted, run CLUSTER "
                      "FAILOVER on %s to restore its role", strerror(errno), master->address);
}

bool roll_journal_has(const struct member *master, const struct member *successor)
{
    char path[PATH_SIZE], id[NODE_ID_SIZE];
    FILE *file = record_path("roll", master->id, path) ? fopen(path, "re") : NULL;
    if (!file)
        return false;
    bool matches = fgets(id, sizeof(id), file) && strcmp(id, successor->id) == 0;
    (void)fclose(file);
    return matches;
}

void roll_journal_remove(const struct member *master)
{
    char path[PATH_SIZE];
    if (record_path("roll", master->id, path))
        (void)unlink(path);
}

/* ---- Unsaved settings ---- */

static void put_unsaved(struct buf *text, const char *kind, const struct keyset *set)
{
    for (size_t i = 0; i < set->n; i++)
        if (set->items[i].number)
            keyset_format_item(&set->items[i], kind, text);
}

void roll_journal_add_settings(const struct member *m, const struct unsaved *u)
{
    char path[PATH_SIZE];
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    (void)buf_printf(&text, "%s\n", m->run_id);
    size_t empty = text.n;
    put_unsaved(&text, "directive", &u->directives);
    put_unsaved(&text, "user", &u->users);
    roll_journal_remove_settings(m);
    if (text.n > empty && !(record_path("unsaved", m->id, path) && write_record(path, buf_bytes(&text))))
        progress_warn("cannot write to $XDG_STATE_HOME or ~/.local/state (%s). If this run is interrupted, %s can lose "
                      "its unsaved settings",
                      strerror(errno), m->address);
    buf_done(&text);
}

void roll_journal_remove_settings(const struct member *m)
{
    char path[PATH_SIZE];
    if (record_path("unsaved", m->id, path))
        (void)unlink(path);
}

static void read_unsaved(FILE *file, struct unsaved *u)
{
    char *line = NULL;
    size_t capacity = 0, n;
    for (struct bytes *words; getline(&line, &capacity, file) > 0;) {
        if (!text_split(bytes_of_str(line), &u->users.arena, &words, &n) || n != 3)
            continue;
        struct keyset *set = bytes_is(words[0], "user") ? &u->users : &u->directives;
        settings_put(set, words[1], words[2]);
        keyset_add(set, 0, words[1])->number = 1;
    }
    free(line);
}

/* The times are in whole seconds. */
static bool started_soon_after(const struct member *m, double written)
{
    double started = (double)time(NULL) - info_number(m->info, "uptime_in_seconds");
    return started >= written - 2 && started < written + RESTART_WITHIN_S;
}

/* An old record must not undo later changes, such as the deletion of a user. */
static bool is_current(struct member *m, FILE *record)
{
    struct stat st;
    return fstat(fileno(record), &st) == 0 && started_soon_after(m, (double)st.st_mtime) &&
           !unsaved_was_reconfigured(m);
}

bool roll_journal_restore_settings(struct member *m)
{
    char path[PATH_SIZE], run_id[NODE_ID_SIZE];
    FILE *file = record_path("unsaved", m->id, path) ? fopen(path, "re") : NULL;
    if (!file)
        return true;
    bool ok = true;
    if (fgets(run_id, sizeof(run_id), file) && strcmp(run_id, m->run_id) != 0) {
        struct unsaved u = { 0 };
        read_unsaved(file, &u);
        if (!m->fleet->o->dry_run && is_current(m, file))
            ok = unsaved_restore(&u, m) && member_update_info(m);
        else
            unsaved_warn(&u, m);
        if (ok && !m->fleet->o->dry_run)
            roll_journal_remove_settings(m);
        unsaved_done(&u);
    }
    (void)fclose(file);
    return ok;
}

/* ---- The masters of standalone replicas ---- */

#define REPLICA_KIND "replicaof"

struct replica_record {
    char host[256], run_id[NODE_ID_SIZE], master_host[256], master_run_id[NODE_ID_SIZE];
    int port, master_port;
    double written;
};

void roll_journal_add_replica(const struct member *m)
{
    char path[PATH_SIZE], text[1024];
    (void)snprintf(text, sizeof(text), "%s %d %s\n%s %d %s\n", m->host, m->port, m->run_id, m->master->host,
                   m->master->port, m->master->run_id);
    if (!record_path(REPLICA_KIND, m->id, path) || !write_record(path, bytes_of_str(text)))
        progress_warn("cannot write to $XDG_STATE_HOME or ~/.local/state (%s). If this run is interrupted, check that "
                      "%s is still a replica", strerror(errno), m->address);
}

void roll_journal_remove_replica(const struct member *m)
{
    char path[PATH_SIZE];
    if (record_path(REPLICA_KIND, m->id, path))
        (void)unlink(path);
}

static bool read_replica(const char *path, struct replica_record *r)
{
    FILE *file = fopen(path, "re");
    if (!file)
        return false;
    struct stat st = { 0 };
    char port[8] = "", master_port[8] = "";
    bool ok = fstat(fileno(file), &st) == 0 && fscanf(file, "%255s %5s %40s %255s %5s %40s", r->host, port, r->run_id,
                                                      r->master_host, master_port, r->master_run_id) == 6;
    (void)fclose(file);
    r->port = (int)strtol(port, NULL, 10);
    r->master_port = (int)strtol(master_port, NULL, 10);
    r->written = (double)st.st_mtime;
    return ok;
}

static bool concerns(struct fleet *f, const struct replica_record *r)
{
    EACH_MEMBER(f, m)
        if (strcmp(m->run_id, r->master_run_id) == 0 || (m->port == r->port && strcmp(m->host, r->host) == 0))
            return true;
    return false;
}

/* The counters of changes start over with each process, but a server that saves as a master stores its own ID. */
static bool has_only_data_of(const struct member *m, const struct member *master)
{
    char id[NODE_ID_SIZE];
    info_copy(master->info, "master_replid", id, sizeof(id));
    return info_is(m->info, "rdb_changes_since_last_save", "0") && info_is(m->info, "rdb_saves", "0") &&
           (info_keys(m->info) == 0 || info_is(m->info, "master_replid2", id));
}

/* REPLICAOF deletes the server's data, so nobody must have put the server to another use. */
static bool is_untouched(struct member *m, const struct member *master)
{
    return !unsaved_has_changed_master(m) && (info_is(m->info, "role", "slave") || has_only_data_of(m, master));
}

static bool follows(struct member *m, const struct member *master)
{
    char host[256];
    info_copy(m->info, "master_host", host, sizeof(host));
    return group_server(m->fleet, host, (int)info_number(m->info, "master_port")) == master;
}

/* The server is examined through `probe`, because a second master would keep the fleet from becoming healthy. */
static bool restore_replica(struct fleet *f, struct fleet *probe, const struct replica_record *r, const char *path)
{
    struct member *m = group_server(probe, r->host, r->port);
    const struct member *master = group_server(probe, r->master_host, r->master_port);
    if (!m || !master || strcmp(m->run_id, r->run_id) == 0)
        return true;
    if (!info_is(m->info, "loading", "0"))
        return fleet_pending(f, "the replica %s has not returned from its restart; if it never will, delete %s",
                             m->address, path);
    if (!follows(m, master)) {
        if (!started_soon_after(m, r->written) || strcmp(master->run_id, r->master_run_id) != 0 ||
            !is_untouched(m, master))
            return fleet_fail(f, "%s was a replica of %s before an interrupted run, but it may have data of its own "
                                 "now. If it has none, run REPLICAOF %s %d on it. To leave it as it is, delete %s",
                              m->address, master->address, master->host, master->port, path);
        progress_step("Make %s a replica of %s again", m->address, master->address);
        if (!f->o->dry_run && !member_try(m, "REPLICAOF %s %d", master->host, master->port))
            return fleet_fail(f, "%s", m->error);
    }
    if (f->o->dry_run)
        return true;
    (void)unlink(path);
    (void)group_server(f, r->host, r->port);
    fleet_refresh(f);
    return true;
}

bool roll_journal_restore_replicas(struct fleet *f)
{
    char pattern[PATH_SIZE];
    glob_t found;
    if (!record_path(REPLICA_KIND, "*", pattern) || glob(pattern, 0, NULL, &found) != 0)
        return true;
    struct fleet *probe = fleet_new(f->o);
    probe->group = true;
    probe->dialer.allows_anonymous = true;
    bool ok = true;
    struct replica_record r;
    for (size_t i = 0; ok && i < found.gl_pathc; i++)
        if (read_replica(found.gl_pathv[i], &r) && concerns(f, &r))
            ok = restore_replica(f, probe, &r, found.gl_pathv[i]);
    fleet_free(probe);
    globfree(&found);
    return ok;
}
