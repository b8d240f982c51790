/* Puts the entries of the table into effect on this node. */
#include "server/drivers/shared/inner.h"

#include "cluster/gateway/frame.h"
#include "common/log.h"
#include "common/memory/alloc.h"
#include "server/base/options.h"
#include "server/clients/acl.h"
#include "server/disk/aof.h"
#include "server/disk/aof_files.h"
#include "server/io.h"
#include "server/request/audit.h"

const struct config_row *shareable_row(const struct config *config, struct bytes name)
{
    const struct config_row *row = config_find(config, name);
    return row && !(row->flags & (CONFIG_PER_NODE | CONFIG_IMMUTABLE | CONFIG_PROTECTED)) ? row : NULL;
}

const struct config_row *row_of_key(const struct config *config, struct bytes key)
{
    return key.p[0] == KEY_DIRECTIVE ? shareable_row(config, name_in(key)) : NULL;
}

const struct shared_entry *find_entry(const struct shared_driver *d, enum key_space space, struct bytes name)
{
    struct buf key = BUF_INIT(BUF_UNLIMITED);
    const struct shared_entry *e = shared_table_find(shared_table(d->machine), make_key(&key, space, name));
    buf_done(&key);
    return e;
}

void append_in_effect(const struct shared_driver *d, struct bytes key, struct buf *value)
{
    const struct config_row *row = row_of_key(node_config(d->node), key);
    const struct acl_user *user = key.p[0] == KEY_USER ? acl_find(node_acl(d->node), name_in(key)) : NULL;
    if (row)
        config_value(node_config(d->node), row, value);
    if (user)
        acl_user_text(user, value);
}

/* ---- failures ---- */

static void free_failure(struct failure *f)
{
    list_remove(&f->in_failures);
    buf_done(&f->key);
    buf_done(&f->text);
    mem_free(f);
}

static void clear_failure(struct shared_driver *d, struct bytes key)
{
    LIST_EACH_SAFE(&d->failures, at) {
        struct failure *f = LIST_ITEM(at, struct failure, in_failures);
        if (bytes_eq(buf_bytes(&f->key), key))
            free_failure(f);
    }
}

bool apply_has_failed(struct shared_driver *d, struct bytes key)
{
    LIST_EACH(&d->failures, at) {
        if (bytes_eq(buf_bytes(&LIST_ITEM(at, struct failure, in_failures)->key), key))
            return true;
    }
    return false;
}

static void fail(struct shared_driver *d, struct bytes key, const char *what, const char *why)
{
    struct failure *f = mem_zalloc(sizeof(*f));
    f->key = f->text = BUF_INIT(BUF_UNLIMITED);
    (void)buf_append(&f->key, key);
    struct bytes name = key.p[0] == KEY_USER ? log_user_bytes(name_in(key)) : name_in(key);
    (void)buf_printf(&f->text, "Can't apply the shared %s%.*s: %s", what, (int)name.n, name.p, why);
    list_push_back(&d->failures, &f->in_failures);
    log_warning("%s", buf_cstr(&f->text));
}

/* ---- one key ---- */

static void define_user(struct shared_driver *d, struct bytes key, struct bytes line)
{
    struct acl *acl = node_acl(d->node);
    struct bytes name = name_in(key);
    if (!line.n) {
        (void)acl_delete(acl, name);
        return;
    }
    const struct acl_user *old = acl_find(acl, name);
    struct buf old_line = BUF_INIT(BUF_UNLIMITED);
    if (old && (node_gates(d->node) & GATE_BEHIND))
        acl_user_text(old, &old_line);
    if (logins_are_lost(buf_bytes(&old_line), line))
        acl_close_clients_since(acl, old, d->behind_since); /* They may have logged in with a revoked password. */
    buf_done(&old_line);
    if (!acl_define(acl, name, line))
        fail(d, key, "user ", "this release does not understand its rules, so the user is disabled here");
}

static void define_without_revoked(struct shared_driver *d, struct bytes key, struct bytes line)
{
    struct buf history = BUF_INIT(BUF_UNLIMITED);
    struct buf filtered = BUF_INIT(BUF_UNLIMITED);
    logins_history_of(d, name_in(key), &history);
    define_user(d, key, logins_filter(line, buf_bytes(&history), &filtered) ? buf_bytes(&filtered) : line);
    buf_done(&history);
    buf_done(&filtered);
}

/* The user stays as this node has loaded it, except for what a shared change has revoked. */
static void keep_own_user(struct shared_driver *d, struct bytes key)
{
    struct buf line = BUF_INIT(BUF_UNLIMITED);
    append_in_effect(d, key, &line);
    define_without_revoked(d, key, buf_bytes(&line));
    buf_done(&line);
}

static void return_user_to_files(struct shared_driver *d, struct bytes key)
{
    (void)files_read(d);
    struct file_value v = files_value(d, key);
    define_without_revoked(d, key, buf_bytes(&v.value));
    buf_done(&v.value);
}

/* The cluster's record of revoked logins must outlast a released entry, and ends with a reset. A proposer of version
 * 0.5.0 does not maintain it. */
static void update_revoked(struct shared_driver *d, const struct shared_entry *mark)
{
    const struct shared_entry *record = find_entry(d, KEY_REVOKED, name_in(mark->key));
    if (record && record->version > mark->version)
        return;
    struct buf key = BUF_INIT(BUF_UNLIMITED);
    struct buf history = BUF_INIT(BUF_UNLIMITED);
    if (shared_entry_is_released(mark))
        logins_history_of(d, name_in(mark->key), &history);
    bool has_revoked = history.n && memchr(history.p, '!', history.n);
    struct shared_event e = { .kind = SHARED_AMEND,
                              .edit = { make_key(&key, KEY_REVOKED, name_in(mark->key)),
                                        has_revoked ? buf_bytes(&history) : BYTES(""),
                                        has_revoked ? SHARED_VALUE : SHARED_DELETED, mark->version } };
    if (!bytes_eq(record ? record->value : BYTES(""), e.edit.value))
        driver_give(d, e);
    buf_done(&key);
    buf_done(&history);
}

static void apply_user(struct shared_driver *d, struct bytes key)
{
    const struct shared_entry *e = shared_table_find(shared_table(d->machine), key);
    if (e)
        edits_note_arrival(d, e);
    if (e && e->kind == SHARED_RESET)
        update_revoked(d, e);
    if (e && e->kind == SHARED_RESET && !shared_entry_is_released(e))
        shared_set_baseline(d->machine, key, BYTES(""));
    if (e && e->is_overridden)
        keep_own_user(d, key);
    else if (!e || shared_entry_is_released(e))
        return_user_to_files(d, key);
    else
        define_user(d, key, e->value);
}

static void apply_revoked(struct shared_driver *d, struct bytes name)
{
    const struct shared_entry *e = find_entry(d, KEY_USER, name);
    struct buf key = BUF_INIT(BUF_UNLIMITED);
    if (!e || e->is_overridden)
        keep_own_user(d, make_key(&key, KEY_USER, name));
    buf_done(&key);
}

static void apply_default_user(struct shared_driver *d)
{
    struct buf key = BUF_INIT(BUF_UNLIMITED);
    if (find_entry(d, KEY_USER, BYTES("default")))
        apply_user(d, make_key(&key, KEY_USER, BYTES("default")));
    buf_done(&key);
}

/* The user `default` has an entry of its own, which also has the later changes of its passwords. */
static void apply_requirepass(struct shared_driver *d, const struct config_row *row, struct bytes value,
                              bool is_startup)
{
    struct buf old = BUF_INIT(BUF_UNLIMITED);
    config_value(node_config(d->node), row, &old);
    (void)config_preset(node_config(d->node), row, value);
    if (!is_startup)
        audit_directive(d->node, row, buf_bytes(&old));
    buf_done(&old);
    apply_default_user(d);
}

static bool has_value(const struct config *config, const struct config_row *row, struct bytes value)
{
    struct buf now = BUF_INIT(BUF_UNLIMITED);
    config_value(config, row, &now);
    bool same = bytes_eq(buf_bytes(&now), value);
    buf_done(&now);
    return same;
}

static bool has_outdated_aof(const struct shared_driver *d)
{
    return aof_begins(node_aof(d->node)) && !aof_files_empty(aof_files(node_aof(d->node)));
}

/* Some directives decide which files are loaded. If this node has not applied one, as with an `appendonly yes` that has
 * failed or has not replaced an older file yet, its next start must use the old value, and try again after loading. */
static void note_in_effect(struct shared_driver *d, const struct config_row *row, struct bytes key)
{
    const struct shared_entry *e = shared_table_find(shared_table(d->machine), key);
    if (!(row->flags & CONFIG_NOT_LOADING) || !e || e->kind != SHARED_VALUE)
        return;
    struct buf now = BUF_INIT(BUF_UNLIMITED);
    if (strcmp(row->name, "appendonly") == 0 && has_outdated_aof(d)) {
        d->awaits_aof = true;
        (void)buf_append_str(&now, "no");
    } else {
        config_value(node_config(d->node), row, &now);
    }
    edits_note_in_effect(d, e, buf_bytes(&now));
    buf_done(&now);
}

void apply_check_aof(struct shared_driver *d)
{
    if (!d->awaits_aof || has_outdated_aof(d))
        return;
    d->awaits_aof = false;
    const struct shared_entry *e = find_entry(d, KEY_DIRECTIVE, BYTES("appendonly"));
    if (!e || e->kind != SHARED_VALUE)
        return;
    note_in_effect(d, shareable_row(node_config(d->node), name_in(e->key)), e->key);
    table_file_flush(d); /* With the old note, a start would ignore the complete file, and then replace it. */
}

/* Returns false if it has failed, which it reports only if `is_last_try`. At startup, shared_driver_preset has already
 * stored every valid value, and no effect may run yet. */
static bool set_directive(struct shared_driver *d, struct bytes key, struct bytes wanted, bool is_startup,
                          bool is_last_try)
{
    struct config *config = node_config(d->node);
    const struct config_row *row = row_of_key(config, key);
    struct bytes pair[] = { name_in(key), wanted };
    bool must_wait =
        is_startup ? !has_value(config, row, pair[1]) : node_gates(d->node) & (GATE_LOADING | GATE_LOADING_BESIDE);
    if ((row->flags & CONFIG_NOT_LOADING) && must_wait) {
        note_in_effect(d, row, key);
        frame_put_prefix(&d->postponed, key);
        return true;
    }
    struct buf value = BUF_INIT(BUF_UNLIMITED); /* A rewrite of the files during config_set can replace the original. */
    struct buf error = BUF_INIT(BUF_UNLIMITED);
    (void)buf_append(&value, pair[1]);
    pair[1] = bytes_of(buf_cstr(&value), value.n);
    if (strcmp(row->name, "requirepass") == 0)
        apply_requirepass(d, row, pair[1], is_startup);
    bool ok = has_value(config, row, pair[1]) || (!is_startup && config_set(config, 2, pair, false, NULL, &error) == 0);
    const char *cause = error.n ? strstr(buf_cstr(&error), ") - ") : NULL;
    note_in_effect(d, row, key);
    if (ok)
        config_set_unsaved(config, row, false);
    else if (is_last_try)
        fail(d, key, "setting ", cause ? cause + strlen(") - ") : "its value is not valid on this node");
    buf_done(&value);
    buf_done(&error);
    return ok;
}

static bool apply_directive(struct shared_driver *d, struct bytes key, bool is_startup, bool is_last_try)
{
    const struct shared_entry *e = shared_table_find(shared_table(d->machine), key);
    const struct config_row *row = row_of_key(node_config(d->node), key);
    bool is_shared = e && e->kind == SHARED_VALUE;
    if (!row && is_shared)
        fail(d, key, "setting ", "this release does not have that directive");
    if (!row)
        return true;
    if (e)
        edits_note_arrival(d, e);
    if (e && e->is_overridden) {
        note_in_effect(d, row, key);
        return true;
    }
    config_set_chosen(node_config(d->node), row, is_shared);
    if (is_shared)
        return set_directive(d, key, e->value, is_startup, is_last_try);
    (void)files_read(d);
    struct file_value v = files_value(d, key);
    struct bytes own = v.is_valid && !is_startup ? buf_bytes(&v.value) : config_origin(node_config(d->node), row).value;
    bool ok = set_directive(d, key, own, is_startup, is_last_try);
    config_set_chosen(node_config(d->node), row, v.line != NULL);
    buf_done(&v.value);
    return ok;
}

static void load_users(struct shared_driver *d, struct bytes key)
{
    struct buf error = BUF_INIT(BUF_UNLIMITED);
    if (shared_table_find(shared_table(d->machine), key) && node_options(d->node)->client.aclfile[0] &&
        audit_acl_load(d->node, &error) < 0)
        fail(d, key, "ACL LOAD", buf_cstr(&error));
    buf_done(&error);
}

/* A file that is newer than the last save of the cluster has been written by that save, or edited since. */
static bool has_missed_save(const struct shared_driver *d, const char *file)
{
    enum { FILE_CLOCK_LAG_MS = 10 }; /* The kernel takes file times from a coarse clock. */
    const struct shared_entry *e = find_entry(d, KEY_SAVE, BYTES(""));
    struct bytes value = e ? e->value : BYTES("");
    uint64_t saved_at;
    msec_t modified_at;
    return frame_take_number(&value, &saved_at) && io_file_modified(file, &modified_at) == 0 &&
           modified_at + FILE_CLOCK_LAG_MS < (msec_t)saved_at;
}

static void save_users_if_missed(struct shared_driver *d)
{
    const char *aclfile = node_options(d->node)->client.aclfile;
    const char *file = aclfile[0] ? aclfile : config_file(node_config(d->node));
    if (!file || !(d->has_saved_while_behind || has_missed_save(d, file)))
        return;
    struct buf error = BUF_INIT(BUF_UNLIMITED);
    if (!aclfile[0] && config_rewrite(node_config(d->node), false, &error) < 0)
        log_warning("Can't repeat the last CONFIG REWRITE of the cluster: %s", buf_cstr(&error));
    else if (aclfile[0] && acl_save(node_acl(d->node)) == 0) /* It logs its failures. */
        acl_note_change(node_acl(d->node), false);
    buf_done(&error);
}

/* ---- many keys ---- */

void apply_later(struct shared_driver *d, struct bytes key)
{
    frame_put_prefix(&d->unapplied, key);
}

enum occasion {
    AT_STARTUP,
    AFTER_CHANGE,
    AFTER_ACL_LOAD, /* The audit trail gets the combined effect of the file and the table from audit_acl_load. */
};

/* Returns false if a directive has failed. */
static bool apply_key(struct shared_driver *d, struct bytes key, bool is_startup, bool is_last_try)
{
    if (key.p[0] == KEY_DIRECTIVE)
        return apply_directive(d, key, is_startup, is_last_try);
    if (key.p[0] == KEY_USER)
        apply_user(d, key);
    else if (key.p[0] == KEY_REVOKED)
        apply_revoked(d, name_in(key));
    else if (key.p[0] == KEY_LOAD && !is_startup)
        load_users(d, key);
    return true;
}

/* The same, with records in the audit trail. Directives and ACL LOAD make their own, and only need the author. */
static bool apply_key_on(struct shared_driver *d, struct bytes key, enum occasion occasion, bool is_last_try)
{
    if (occasion != AFTER_CHANGE)
        return apply_key(d, key, occasion == AT_STARTUP, is_last_try);
    bool is_user = key.p[0] == KEY_USER || key.p[0] == KEY_REVOKED;
    struct buf user_key = BUF_INIT(BUF_UNLIMITED);
    struct buf author = BUF_INIT(BUF_UNLIMITED);
    struct buf before = BUF_INIT(BUF_UNLIMITED);
    authors_append(d, is_user ? make_key(&user_key, KEY_USER, name_in(key)) : key, &author);
    audit_act_for(d->node, &(struct bytes){ author.p, author.n });
    if (is_user)
        audit_describe_user(d->node, name_in(key), &before);
    bool ok = apply_key(d, key, false, is_last_try);
    if (is_user)
        audit_user(d->node, name_in(key), buf_bytes(&before));
    audit_act_for(d->node, NULL);
    buf_done(&user_key);
    buf_done(&author);
    buf_done(&before);
    return ok;
}

/* A directive can depend on another one of the same change, so those that fail get a second try. */
static void apply_keys(struct shared_driver *d, struct bytes keys, enum occasion occasion)
{
    struct buf again = BUF_INIT(BUF_UNLIMITED);
    struct bytes key;
    bool saves = false;
    while (frame_take_prefix(&keys, &key)) {
        clear_failure(d, key);
        authors_note_key(d, key);
        bool is_current = driver_is_current(d) || d->is_alone;
        /* The table that replaces this node's own may have a missing key too, and a save must get all changes. */
        if (key.p[0] == KEY_SAVE ? !is_current || d->unapplied.n
                                 : !is_current && !shared_table_find(shared_table(d->machine), key))
            frame_put_prefix(&d->postponed, key);
        else if (key.p[0] == KEY_SAVE)
            saves = true;
        else if (!apply_key_on(d, key, occasion, false))
            frame_put_prefix(&again, key);
    }
    for (keys = buf_bytes(&again); frame_take_prefix(&keys, &key);)
        (void)apply_key_on(d, key, occasion, true);
    buf_done(&again);
    if (saves)
        save_users_if_missed(d);
}

static void apply_all(struct shared_driver *d, struct buf *queue, enum occasion occasion)
{
    if (!queue->n)
        return;
    struct buf keys = *queue;
    *queue = BUF_INIT(BUF_UNLIMITED);
    apply_keys(d, buf_bytes(&keys), occasion);
    buf_done(&keys);
}

void apply_pending(struct shared_driver *d)
{
    apply_all(d, &d->unapplied, AFTER_CHANGE);
}

void apply_postponed(struct shared_driver *d)
{
    apply_all(d, &d->postponed, AFTER_CHANGE);
}

static void queue_entry(void *driver, const struct shared_entry *e)
{
    if (e->key.p[0] != KEY_LOAD && e->key.p[0] != KEY_SAVE)
        apply_later(driver, e->key);
}

static void log_override(void *unused, enum shared_finding kind, const char *text)
{
    if (kind != SHARED_FAILURE)
        log_warning("%s. To use the files again, run 'ouro-slots %s CLUSTER reset'.", text,
                    kind == SHARED_OVERRIDES_USER ? "acl" : "config");
}

static void log_directive_without_line(void *unused, const struct shared_item *item)
{
    if (!item->is_user && !item->place[0] && strcmp(item->origin, "shared") == 0)
        log_notice("The directive %.*s has a shared value. To override it on this node, add a line to the files.",
                   (int)item->name.n, item->name.p);
}

void apply_at_start_of_table(struct shared_driver *d, bool is_startup)
{
    shared_table_each(shared_table(d->machine), queue_entry, d);
    if (!is_startup)
        return;
    apply_all(d, &d->unapplied, AT_STARTUP);
    shared_driver_findings(d->node, log_override, NULL);
    shared_driver_items(d->node, log_directive_without_line, NULL);
}

static void collect_if_user(void *keys, const struct shared_entry *e)
{
    if (e->key.p[0] == KEY_USER || e->key.p[0] == KEY_REVOKED)
        frame_put_prefix(keys, e->key);
}

void apply_users_again(struct shared_driver *d)
{
    LIST_EACH_SAFE(&d->failures, at) {
        struct failure *f = LIST_ITEM(at, struct failure, in_failures);
        if (f->key.p[0] != KEY_DIRECTIVE)
            free_failure(f);
    }
    struct buf keys = BUF_INIT(BUF_UNLIMITED);
    shared_table_each(shared_table(d->machine), collect_if_user, &keys);
    apply_all(d, &keys, AFTER_ACL_LOAD);
}

void apply_done(struct shared_driver *d)
{
    LIST_EACH_SAFE(&d->failures, at)
        free_failure(LIST_ITEM(at, struct failure, in_failures));
    buf_done(&d->unapplied);
    buf_done(&d->postponed);
}

/* ---- before the node exists ---- */

/* requirepass waits for the driver, which must first see the user `default` as the files define it. */
static void preset_entry(void *config, const struct shared_entry *e)
{
    const struct config_row *row = row_of_key(config, e->key);
    if (row && e->kind == SHARED_VALUE && strcmp(row->name, "requirepass") != 0 && !edits_override_directive(config, e))
        (void)config_preset(config, row, edits_value_at_start(e));
}

void shared_driver_preset(struct config *config, const struct options *o)
{
    const struct cluster_settings *s = &o->cluster;
    if (!s->enabled || o->sentinel || !((s->secret[0] && strcmp(s->secret, "none") != 0) || s->secret_file[0]))
        return;
    struct buf path = BUF_INIT(BUF_UNLIMITED);
    table_file_path(o, &path);
    struct shared *machine = shared_new(0, NULL, NULL);
    table_file_read(buf_cstr(&path), machine, false);
    shared_table_each(shared_table(machine), preset_entry, config);
    shared_free(machine);
    buf_done(&path);
}
