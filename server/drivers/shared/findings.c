/* Describes where this node differs from its files or from the table, for the log, DOCTOR and `ouro-slots`. */
#include "server/drivers/shared/inner.h"

#include "common/log.h"

struct finder {
    struct shared_driver *driver;
    void (*emit)(void *ctx, enum shared_finding, const char *text);
    void *ctx;
};

static void append_place(const struct config_line *line, struct buf *text)
{
    (void)buf_append_str(text, line->file ? line->file : "the command line or standard input");
    if (line->number)
        (void)buf_printf(text, ", line %d", line->number);
}

static void emit_override(const struct finder *f, const char *what, struct bytes key, const struct config_line *line)
{
    bool is_user = key.p[0] == KEY_USER;
    struct bytes name = is_user ? log_user_bytes(name_in(key)) : name_in(key);
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    (void)buf_printf(&text, "%s '%s%.*s' in ", what, is_user ? "user " : "", (int)name.n, name.p);
    append_place(line, &text);
    f->emit(f->ctx, is_user ? SHARED_OVERRIDES_USER : SHARED_OVERRIDES_DIRECTIVE, buf_cstr(&text));
    buf_done(&text);
}

static bool has_revoked_login(const struct shared_driver *d, struct bytes name, struct bytes line)
{
    struct buf history = BUF_INIT(BUF_UNLIMITED);
    struct buf filtered = BUF_INIT(BUF_UNLIMITED);
    logins_history_of(d, name, &history);
    bool has_one = logins_filter(line, buf_bytes(&history), &filtered);
    buf_done(&history);
    buf_done(&filtered);
    return has_one;
}

/* Returns false if the entry does not describe a user or a directive, or if another entry does. */
static bool subject_of(const struct shared_driver *d, const struct shared_entry *e, struct buf *ret_key)
{
    bool is_record = e->key.p[0] == KEY_REVOKED;
    const struct shared_entry *user = is_record ? find_entry(d, KEY_USER, name_in(e->key)) : NULL;
    (void)make_key(ret_key, is_record ? KEY_USER : (enum key_space)e->key.p[0], name_in(e->key));
    if (is_record)
        return e->kind == SHARED_VALUE && (!user || user->kind == SHARED_RESET);
    return e->kind != SHARED_RESET && (e->key.p[0] == KEY_USER || e->key.p[0] == KEY_DIRECTIVE);
}

static void examine_key(const struct finder *f, const struct shared_entry *e, struct bytes key)
{
    struct file_value v = files_value(f->driver, key);
    bool applies = !e->is_overridden && e->key.p[0] != KEY_REVOKED;
    if (v.line && applies && !bytes_eq(buf_bytes(&v.value), e->value))
        emit_override(f, e->kind == SHARED_VALUE ? "The shared value overrides" : "The shared deletion overrides", key,
                      v.line);
    else if (v.line && key.p[0] == KEY_USER && has_revoked_login(f->driver, name_in(key), buf_bytes(&v.value)))
        emit_override(f, "A shared change has revoked a password or the rule 'on' of", key, v.line);
    buf_done(&v.value);
}

static void examine(void *finder, const struct shared_entry *e)
{
    const struct finder *f = finder;
    struct buf key = BUF_INIT(BUF_UNLIMITED);
    if (subject_of(f->driver, e, &key))
        examine_key(f, e, buf_bytes(&key));
    buf_done(&key);
}

void shared_driver_findings(struct node *node, void (*emit)(void *ctx, enum shared_finding, const char *text),
                            void *ctx)
{
    struct shared_driver *d = node->shared;
    if (!d || !d->runs)
        return;
    if (d->save_error) {
        struct buf text = BUF_INIT(BUF_UNLIMITED);
        (void)buf_printf(&text, "Can't save the shared users and settings to %s: %s", buf_cstr(&d->path),
                         strerror(d->save_error));
        emit(ctx, SHARED_FAILURE, buf_cstr(&text));
        buf_done(&text);
    }
    const char *foreign = shared_foreign_peer(d->machine);
    if (foreign) {
        struct buf text = BUF_INIT(BUF_UNLIMITED);
        (void)buf_printf(&text,
                         "Node %.*s belongs to another cluster, so it shares no users or settings with this node. "
                         "Run CLUSTER RESET on the one that was added",
                         SHARED_ID, foreign);
        emit(ctx, SHARED_FAILURE, buf_cstr(&text));
        buf_done(&text);
    }
    LIST_EACH(&d->failures, at)
        emit(ctx, SHARED_FAILURE, buf_cstr(&LIST_ITEM(at, struct failure, in_failures)->text));
    shared_table_each(shared_table(d->machine), examine, &(struct finder){ d, emit, ctx });
}

/* ---- the entries and their origins ---- */

struct lister {
    struct shared_driver *driver;
    void (*emit)(void *ctx, const struct shared_item *);
    void *ctx;
};

static const char *state_of(const struct shared_entry *e)
{
    if (e->key.p[0] == KEY_REVOKED)
        return "revoked";
    return e->kind == SHARED_VALUE ? "set" : "deleted";
}

static const char *origin_of(const struct shared_entry *e, struct bytes in_effect)
{
    if (e->is_overridden || e->key.p[0] == KEY_REVOKED)
        return "files";
    return bytes_eq(in_effect, e->value) ? "shared" : "local";
}

static void list_key(const struct lister *l, const struct shared_entry *e, struct bytes key)
{
    struct file_value v = files_value(l->driver, key);
    struct buf in_effect = BUF_INIT(BUF_UNLIMITED);
    struct buf place = BUF_INIT(BUF_UNLIMITED);
    struct buf revoked = BUF_INIT(BUF_UNLIMITED);
    append_in_effect(l->driver, key, &in_effect);
    if (v.line)
        append_place(v.line, &place);
    if (e->key.p[0] == KEY_REVOKED)
        logins_append_revoked(e->value, &revoked);
    l->emit(l->ctx,
            &(struct shared_item){ .is_user = key.p[0] == KEY_USER,
                                   .name = name_in(key),
                                   .state = state_of(e),
                                   .value = revoked.n ? buf_bytes(&revoked) : e->value,
                                   .origin = origin_of(e, buf_bytes(&in_effect)),
                                   .place = buf_cstr(&place),
                                   .files_value = v.value.n ? buf_bytes(&v.value) : BYTES(""),
                                   .line_differs = v.line && !bytes_eq(buf_bytes(&v.value), buf_bytes(&in_effect)) });
    buf_done(&v.value);
    buf_done(&in_effect);
    buf_done(&place);
    buf_done(&revoked);
}

static void list_entry(void *lister, const struct shared_entry *e)
{
    const struct lister *l = lister;
    struct buf key = BUF_INIT(BUF_UNLIMITED);
    if (subject_of(l->driver, e, &key))
        list_key(l, e, buf_bytes(&key));
    buf_done(&key);
}

void shared_driver_items(struct node *node, void (*emit)(void *ctx, const struct shared_item *), void *ctx)
{
    struct shared_driver *d = node->shared;
    if (d && d->runs)
        shared_table_each(shared_table(d->machine), list_entry, &(struct lister){ d, emit, ctx });
}

void shared_driver_read_files(struct node *node)
{
    if (node->shared && node->shared->runs)
        (void)files_read(node->shared);
}
