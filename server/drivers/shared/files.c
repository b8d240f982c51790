/* What this node's own files say, and when that wins against the table.
 *
 * An entry overrides the files, unless they have been edited since it was made. The entry's note therefore records what
 * they said then. A restored file looks like an edit too, so passwords and users win only from a place where the server
 * never saves them, and never bring back a user or password that a shared change has removed. */
#include "server/drivers/shared/inner.h"

#include <stdlib.h>

#include "cluster/gateway/frame.h"
#include "common/log.h"
#include "common/memory/alloc.h"
#include "common/xxh3.h"
#include "server/base/options.h"
#include "server/clients/acl.h"
#include "server/loop/supervisor.h"

/* The note of a user: one of these. For an external one, a digest of its source and its line follow. If the main file
 * hides an external line, that line is unknown, and must not count as an edit when it reappears. */
enum { NOTE_EXTERNAL = 'e', NOTE_HIDDEN = 'h', NOTE_OTHER = 'o' };

/* The note of a directive. A file that is generated at each start forgets what CONFIG REWRITE has added.
 * If the entry is not in effect yet, the value that is in effect may follow. */
struct directive_note {
    uint64_t started_with, saved; /* digests, little-endian */
};

bool line_next_word(struct bytes *line, struct bytes *ret_word)
{
    while (line->n && line->p[0] == ' ')
        *line = name_in(*line);
    const char *end = line->n ? memchr(line->p, ' ', line->n) : NULL;
    *ret_word = bytes_of(line->p, end ? (size_t)(end - line->p) : line->n);
    *line = line->n ? bytes_of(line->p + ret_word->n, line->n - ret_word->n) : *line;
    return ret_word->n > 0;
}

/* It skips "user" and the name. */
bool line_has_word(struct bytes line, struct bytes word)
{
    int index = 0;
    for (struct bytes next; line_next_word(&line, &next); index++)
        if (index >= 2 && bytes_eq(next, word))
            return true;
    return false;
}

/* ---- the users in the files ---- */

static int compare_name(const void *name, const void *user)
{
    return bytes_cmp(*(const struct bytes *)name, ((const struct file_user *)user)->name);
}

static struct file_user *find_user(const struct file_users *users, struct bytes name)
{
    return users->n ? bsearch(&name, users->v, users->n, sizeof(*users->v), compare_name) : NULL;
}

const struct file_user *files_user(const struct shared_driver *d, struct bytes name)
{
    return find_user(&d->users, name);
}

struct bytes files_line(void *driver, struct bytes key)
{
    const struct file_user *u = key.p[0] == KEY_USER ? files_user(driver, name_in(key)) : NULL;
    return u ? u->line : BYTES("");
}

/* A restored table can have a user whose deletion mark the cluster has dropped. In a file, it would outlast its entry.
 */
static bool keeps_line(void *driver, struct bytes name, struct bytes *ret_line)
{
    const struct shared_driver *d = driver;
    if (!d->runs || d->is_alone || !shared_is_active(d->machine) || shared_has_been_current(d->machine) ||
        !find_entry(d, KEY_USER, name))
        return false;
    const struct file_user *u = files_user(d, name);
    *ret_line = u ? u->line : BYTES("");
    return true;
}

static void locate_users(struct shared_driver *d)
{
    const struct config *config = node_config(d->node);
    struct config_origin password = config_origin(config, config_find(config, BYTES("requirepass")));
    struct file_user *u = find_user(&d->users, BYTES("default"));
    if (!u->file)
        *u = (struct file_user){ u->name, u->line, password.is_given && !password.in_main_file, password.file,
                                 password.line };
    for (int i = 0; i < config_line_count(config); i++) {
        const struct config_line *line = config_line_at(config, i);
        u = bytes_is(line->argv[0], "user") ? find_user(&d->users, line->argv[1]) : NULL;
        const char *file = line->in_main_file || line->in_include ? line->file : NULL;
        if (u)
            *u = (struct file_user){ u->name, u->line, !line->in_main_file, file, file ? line->number : 0 };
    }
}

/* For `default`, any requirepass counts, because only the place of the last one is known. */
static bool may_be_hidden(const struct shared_driver *d, struct bytes name)
{
    const struct config *config = node_config(d->node);
    if (bytes_eq(name, BYTES("default")) && config_origin(config, config_find(config, BYTES("requirepass"))).is_given)
        return true;
    for (int i = 0; i < config_line_count(config); i++) {
        const struct config_line *line = config_line_at(config, i);
        if (line->in_include && bytes_is(line->argv[0], "user") && bytes_eq(line->argv[1], name))
            return true;
    }
    return false;
}

/* The server cannot save over an external definition, so that one stays. Only an included user that has changed gets a
 * line in the main file. */
static void keep_external(struct file_users *users, const struct file_users *old)
{
    for (const struct file_user *u = old->v; u < old->v + old->n; u++) {
        struct file_user *now = find_user(users, u->name);
        if (!u->is_external || (u->file && now && !bytes_eq(now->line, u->line)))
            continue;
        if (!now) {
            for (now = users->v + users->n++; now > users->v && bytes_cmp(now[-1].name, u->name) > 0; now--)
                *now = now[-1];
        }
        *now = *u;
        now->name = arena_copy(&users->arena, u->name);
        now->line = arena_copy(&users->arena, u->line);
    }
}

/* The files have just been read or written. */
static void copy_users(struct shared_driver *d, const char *file, bool loaded)
{
    const struct acl *acl = node_acl(d->node);
    struct file_users users = { .v = mem_alloc((acl_count(acl) + d->users.n) * sizeof(*users.v)) };
    struct buf line = BUF_INIT(BUF_UNLIMITED);
    for (size_t i = 0; i < acl_count(acl); i++) {
        const struct acl_user *user = acl_at(acl, i);
        buf_clear(&line);
        loaded ? acl_user_text(user, &line) : acl_saved_text(acl, user, &line);
        if (line.n)
            users.v[users.n++] = (struct file_user){ .name = arena_copy(&users.arena, bytes_of_str(user->name)),
                                                     .line = arena_copy(&users.arena, buf_bytes(&line)),
                                                     .file = file };
    }
    buf_done(&line);
    if (d->users.n)
        keep_external(&users, &d->users);
    mem_free(d->users.v);
    arena_done(&d->users.arena);
    d->users = users;
    d->files_have_changed = d->runs;
}

/* ---- notes ---- */

static uint64_t digest_of(const struct config *config, const struct config_row *row)
{
    struct config_origin origin = config_origin(config, row);
    return origin.is_default ? 0 : htole64(xxh3(origin.value));
}

/* The same words can give another line, for example with another acl-pubsub-default. */
static uint64_t digest_of_source(const struct shared_driver *d, struct bytes name)
{
    const struct config *config = node_config(d->node);
    struct buf words = BUF_INIT(BUF_UNLIMITED);
    if (bytes_eq(name, BYTES("default")))
        frame_put_prefix(&words, config_origin(config, config_find(config, BYTES("requirepass"))).value);
    for (int i = 0; i < config_line_count(config); i++) {
        const struct config_line *line = config_line_at(config, i);
        if (line->in_main_file || !bytes_is(line->argv[0], "user") || !bytes_eq(line->argv[1], name))
            continue;
        for (int k = 1; k < line->argc; k++)
            frame_put_prefix(&words, line->argv[k]);
    }
    uint64_t digest = xxh3(words.n ? buf_bytes(&words) : BYTES(""));
    buf_done(&words);
    return digest;
}

static uint64_t started_with(const struct shared_driver *d, const struct config_row *row)
{
    int i = 0;
    while (config_row_at(node_config(d->node), i) != row)
        i++;
    return d->started_with[i];
}

static const struct config_row *row_of(const struct shared_driver *d, const struct shared_entry *e)
{
    return e->key.p[0] == KEY_DIRECTIVE ? shareable_row(node_config(d->node), name_in(e->key)) : NULL;
}

static void renew_note(struct shared_driver *d, const struct shared_entry *e)
{
    struct buf note = BUF_INIT(BUF_UNLIMITED);
    const struct config_row *row = row_of(d, e);
    const struct file_user *u = e->key.p[0] == KEY_USER ? files_user(d, name_in(e->key)) : NULL;
    if (e->kind == SHARED_VALUE && row) {
        const struct directive_note digests = { started_with(d, row), digest_of(node_config(d->node), row) };
        (void)buf_append(&note, bytes_of(&digests, sizeof(digests)));
    } else if (e->kind == SHARED_VALUE && e->key.p[0] == KEY_USER) {
        if (u && u->is_external) {
            (void)buf_append_char(&note, NOTE_EXTERNAL);
            frame_put_number(&note, digest_of_source(d, u->name));
            (void)buf_append(&note, u->line);
        } else {
            (void)buf_append_char(&note, may_be_hidden(d, name_in(e->key)) ? NOTE_HIDDEN : NOTE_OTHER);
        }
    }
    shared_set_note(d->machine, e->key, buf_bytes(&note));
    buf_done(&note);
}

void files_note_entry(struct shared_driver *d, const struct shared_entry *e)
{
    if (!e->note.n || e->kind != SHARED_VALUE)
        renew_note(d, e);
}

void files_note_in_effect(struct shared_driver *d, struct bytes key, struct bytes value)
{
    const struct shared_entry *e = shared_table_find(shared_table(d->machine), key);
    if (!e || e->note.n < sizeof(struct directive_note))
        return;
    struct buf note = BUF_INIT(BUF_UNLIMITED);
    (void)buf_append(&note, bytes_of(e->note.p, sizeof(struct directive_note)));
    (void)buf_append(&note, value);
    shared_set_note(d->machine, key, buf_bytes(&note));
    buf_done(&note);
}

struct bytes files_value_at_start(const struct shared_entry *e)
{
    size_t skip = sizeof(struct directive_note);
    return e->note.n > skip ? bytes_of(e->note.p + skip, e->note.n - skip) : e->value;
}

struct rewrite {
    struct shared_driver *driver;
    bool has_local_value; /* It has saved a value that differs from the shared one. */
};

static void note_saved(void *rewrite, const struct shared_entry *e)
{
    struct rewrite *r = rewrite;
    struct shared_driver *d = r->driver;
    const struct config_row *row = row_of(d, e);
    struct directive_note note;
    if (!row || e->note.n < sizeof(note))
        return;
    memcpy(&note, e->note.p, sizeof(note));
    uint64_t digest = digest_of(node_config(d->node), row);
    r->has_local_value |= digest != note.saved && !bytes_eq(config_origin(node_config(d->node), row).value, e->value);
    note.saved = digest;
    struct buf whole = BUF_INIT(BUF_UNLIMITED);
    (void)buf_append(&whole, buf_bytes(&e->note));
    memcpy(whole.p, &note, sizeof(note));
    shared_set_note(d->machine, e->key, buf_bytes(&whole));
    buf_done(&whole);
}

static void collect_key(void *keys, const struct shared_entry *e)
{
    if (e->key.p[0] == KEY_USER && e->kind != SHARED_RESET)
        frame_put_prefix(keys, e->key);
}

/* The files never win for users, so the next start would undo the changes that have bypassed the table. */
static void adopt_bypassed_users(struct shared_driver *d)
{
    if (!d->runs || shared_is_active(d->machine) || d->unapplied.n)
        return;
    struct buf keys = BUF_INIT(BUF_UNLIMITED);
    struct buf line = BUF_INIT(BUF_UNLIMITED);
    shared_table_each(shared_table(d->machine), collect_key, &keys);
    for (struct bytes rest = buf_bytes(&keys), key; frame_take_prefix(&rest, &key);) {
        const struct acl_user *user = acl_find(node_acl(d->node), name_in(key));
        buf_clear(&line);
        if (user)
            acl_user_text(user, &line);
        if (bytes_eq(buf_bytes(&line), shared_table_find(shared_table(d->machine), key)->value) ||
            apply_has_failed(d, key))
            continue;
        enum shared_kind kind = user ? SHARED_VALUE : SHARED_PINNED;
        driver_give(d, (struct shared_event){ .kind = SHARED_AMEND, .edit = { key, buf_bytes(&line), kind } });
    }
    buf_done(&keys);
    buf_done(&line);
}

/* Under `ouro-slots serve`, every change is saved to a file of the supervisor anyway. */
static void on_users_saved(struct shared_driver *d, const char *file)
{
    copy_users(d, file, false);
    adopt_bypassed_users(d);
    d->has_saved_while_behind = d->runs && shared_is_active(d->machine) && !driver_is_current(d) && !supervisor_state();
    if (d->has_saved_while_behind)
        apply_later(d, bytes_of(&(char){ KEY_SAVE }, 1));
}

/* While the table is not in use, changes bypass it. Saving them then counts as an edit. */
static void on_rewritten(void *driver)
{
    struct shared_driver *d = driver;
    if (!node_options(d->node)->client.aclfile[0])
        on_users_saved(d, config_file(node_config(d->node)));
    struct rewrite r = { .driver = d };
    if (d->runs && shared_is_active(d->machine))
        shared_table_each(shared_table(d->machine), note_saved, &r);
    if (r.has_local_value) /* After a crash without the note, that value would count as an edit. */
        table_file_flush(d);
}

static void on_acl_file_synced(void *driver, bool loaded)
{
    struct shared_driver *d = driver;
    if (!loaded) {
        on_users_saved(d, node_options(d->node)->client.aclfile);
        return;
    }
    copy_users(d, node_options(d->node)->client.aclfile, true);
    if (d->runs && shared_is_active(d->machine))
        apply_users_again(d);
}

/* ---- edits ---- */

bool files_edit_directive(const struct config *config, const struct config_row *row, const struct shared_entry *e)
{
    struct directive_note note;
    if (e->kind != SHARED_VALUE || e->note.n < sizeof(note))
        return false;
    memcpy(&note, e->note.p, sizeof(note));
    struct config_origin origin = config_origin(config, row);
    bool may_win = strcmp(row->name, "requirepass") != 0 || (origin.is_given && !origin.in_main_file);
    uint64_t digest = digest_of(config, row);
    return may_win && digest != note.started_with && digest != note.saved;
}

/* Appends the user's new line without the passwords that a shared change has removed from the old one. */
static bool merge_edited_user(struct bytes old, struct bytes edited, struct bytes shared, struct buf *ret_line)
{
    int index = 0;
    for (struct bytes word; line_next_word(&edited, &word); index++) {
        bool is_login = index >= 2 && (word.p[0] == '#' || bytes_is(word, "nopass"));
        if (is_login && line_has_word(old, word) && !line_has_word(shared, word)) {
            if (word.p[0] != '#')
                return false;
            continue;
        }
        (void)buf_append_str(ret_line, index ? " " : "");
        (void)buf_append(ret_line, word);
    }
    return true;
}

/* An edit that leaves a line's passwords alone keeps the shared ones. */
static void keep_shared_passwords(struct bytes old, struct bytes edited, struct bytes shared, struct buf *line)
{
    int index = 0;
    for (struct bytes rest = edited, word; line_next_word(&rest, &word); index++)
        if (index >= 2 && (word.p[0] == '#' || bytes_is(word, "nopass")) && !line_has_word(old, word))
            return;
    index = 0;
    for (struct bytes word; line_next_word(&shared, &word); index++)
        if (index >= 2 && word.p[0] == '#' && !line_has_word(old, word))
            (void)buf_printf(line, " %.*s", (int)word.n, word.p);
}

static bool edits_user(struct shared_driver *d, const struct shared_entry *e, struct file_edit *ret)
{
    const struct file_user *u = files_user(d, name_in(e->key));
    if (e->kind != SHARED_VALUE || !e->note.n)
        return false;
    struct bytes old = name_in(buf_bytes(&e->note));
    uint64_t source = 0;
    bool has_source = frame_take_number(&old, &source);
    ret->kind = u ? SHARED_VALUE : SHARED_DELETED;
    if (!u) /* If an included file still has it, a rewrite has saved an earlier deletion. */
        return old.n > 0 && !may_be_hidden(d, name_in(e->key));
    if (e->note.p[0] == NOTE_HIDDEN)
        return false;
    struct buf line = BUF_INIT(BUF_UNLIMITED);
    bool wins = u->is_external && !bytes_eq(u->line, old) && !(has_source && source == digest_of_source(d, u->name)) &&
                merge_edited_user(old, u->line, e->value, &line);
    if (wins)
        keep_shared_passwords(old, u->line, e->value, &line);
    wins = wins && acl_evaluate(node_acl(d->node), u->name, buf_bytes(&line), 0, NULL, &ret->value) == 0;
    buf_done(&line);
    return wins;
}

static void free_edit(struct file_edit *edit)
{
    list_remove(&edit->in_edits);
    buf_done(&edit->key);
    buf_done(&edit->value);
    mem_free(edit);
}

static void find_edit(void *driver, const struct shared_entry *e)
{
    struct shared_driver *d = driver;
    const struct config *config = node_config(d->node);
    const struct config_row *row = row_of(d, e);
    struct file_edit edit = { .key = BUF_INIT(BUF_UNLIMITED), .value = BUF_INIT(BUF_UNLIMITED), .version = e->version };
    if (row && files_edit_directive(config, row, e)) {
        (void)buf_append(&edit.value, config_origin(config, row).value);
    } else if (e->key.p[0] != KEY_USER || !edits_user(d, e, &edit)) {
        buf_done(&edit.value);
        return;
    }
    (void)buf_append(&edit.key, e->key);
    struct file_edit *kept = mem_dup(&edit, sizeof(edit));
    list_push_back(&d->edits, &kept->in_edits);
}

void files_find_edits(struct shared_driver *d)
{
    shared_table_each(shared_table(d->machine), find_edit, d);
}

/* A change that this node missed while it was down wins against the edit. */
const struct file_edit *files_edit_of(struct shared_driver *d, const struct shared_entry *e)
{
    LIST_EACH(&d->edits, at) {
        const struct file_edit *edit = LIST_ITEM(at, struct file_edit, in_edits);
        if (bytes_eq(buf_bytes(&edit->key), e->key))
            return edit->version == e->version ? edit : NULL;
    }
    return NULL;
}

static void publish(struct shared_driver *d, const struct file_edit *edit)
{
    struct bytes key = buf_bytes(&edit->key);
    struct bytes value = buf_bytes(&edit->value);
    const struct shared_entry *e = shared_table_find(shared_table(d->machine), key);
    if (e && e->version == edit->version && e->kind == SHARED_VALUE &&
        (edit->kind != e->kind || !bytes_eq(value, e->value))) {
        struct bytes name = key.p[0] == KEY_USER ? log_user_bytes(name_in(key)) : name_in(key);
        log_notice("This node's configuration has changed the %s %.*s, which replaces the shared one on all nodes.",
                   key.p[0] == KEY_USER ? "user" : "setting", (int)name.n, name.p);
        driver_give(d, (struct shared_event){ .kind = SHARED_AMEND, .edit = { key, value, edit->kind } });
        e = shared_table_find(shared_table(d->machine), key);
    }
    if (e)
        renew_note(d, e);
    apply_later(d, key);
}

void files_publish_edits(struct shared_driver *d)
{
    LIST_EACH(&d->edits, at)
        publish(d, LIST_ITEM(at, struct file_edit, in_edits));
    files_forget_edits(d);
}

void files_forget_edits(struct shared_driver *d)
{
    LIST_EACH_SAFE(&d->edits, at)
        free_edit(LIST_ITEM(at, struct file_edit, in_edits));
}

/* ---- life ---- */

void files_init(struct shared_driver *d)
{
    struct config *config = node_config(d->node);
    const char *aclfile = node_options(d->node)->client.aclfile;
    d->started_with = mem_alloc((size_t)config_count(config) * sizeof(*d->started_with));
    for (int i = 0; i < config_count(config); i++)
        d->started_with[i] = digest_of(config, config_row_at(config, i));
    copy_users(d, aclfile[0] ? aclfile : NULL, true);
    locate_users(d);
    config_on_rewrite(config, on_rewritten, d);
    static const struct acl_file_hooks hooks = { .synced = on_acl_file_synced, .replaces_line = keeps_line };
    acl_set_file_hooks(node_acl(d->node), &hooks, d);
}

void files_done(struct shared_driver *d)
{
    config_on_rewrite(node_config(d->node), NULL, NULL);
    acl_set_file_hooks(node_acl(d->node), NULL, NULL);
    mem_free(d->started_with);
    mem_free(d->users.v);
    arena_done(&d->users.arena);
}
