/* Describes where this node differs from its files or from the table, for the log, DOCTOR and `ouro-slots`. */
#include "server/drivers/shared/inner.h"

#include "common/log.h"

struct finder {
    struct shared_driver *driver;
    void (*emit)(void *ctx, enum shared_finding, const char *text);
    void *ctx;
};

static void emit_override(const struct finder *f, const struct shared_entry *e, const char *file, int line)
{
    bool is_user = e->key.p[0] == KEY_USER;
    struct bytes name = is_user ? log_user_bytes(name_in(e->key)) : name_in(e->key);
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    (void)buf_printf(&text, "The %s overrides '%s%.*s' in %s",
                     e->kind == SHARED_VALUE ? "shared value" : "shared deletion", is_user ? "user " : "", (int)name.n,
                     name.p, file ? file : "the command line or standard input");
    if (line)
        (void)buf_printf(&text, ", line %d", line);
    f->emit(f->ctx, is_user ? SHARED_OVERRIDES_USER : SHARED_OVERRIDES_DIRECTIVE, buf_cstr(&text));
    buf_done(&text);
}

static void examine(void *finder, const struct shared_entry *e)
{
    const struct finder *f = finder;
    struct shared_driver *d = f->driver;
    if (e->kind == SHARED_RESET || files_edit_of(d, e))
        return;
    const struct file_user *u = e->key.p[0] == KEY_USER ? files_user(d, name_in(e->key)) : NULL;
    if (u && (u->file || u->is_external) && !bytes_eq(u->line, e->value))
        emit_override(f, e, u->file, u->number);
    const struct config *config = node_config(d->node);
    const struct config_row *row = e->key.p[0] == KEY_DIRECTIVE ? shareable_row(config, name_in(e->key)) : NULL;
    struct config_origin origin = row ? config_origin(config, row) : (struct config_origin){ 0 };
    if (origin.is_given && !bytes_eq(origin.value, e->value))
        emit_override(f, e, origin.file, origin.line);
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
    LIST_EACH(&d->failures, at)
        emit(ctx, SHARED_FAILURE, buf_cstr(&LIST_ITEM(at, struct failure, in_failures)->text));
    shared_table_each(shared_table(d->machine), examine, &(struct finder){ d, emit, ctx });
}
