/* What this node's files say on the disk, which can differ from what it has loaded. */
#include "server/drivers/shared/inner.h"

#include <stdlib.h>

#include "common/log.h"
#include "common/memory/alloc.h"
#include "common/xxh3.h"
#include "server/base/config_scan.h"
#include "server/base/options.h"
#include "server/clients/acl.h"
#include "server/io.h"

struct known_directive {
    const struct config_row *row;
    struct bytes value;
    const struct config_line *line;
    bool is_valid;
    struct known_directive *next;
};

struct files {
    struct config_scan *scan;
    const struct config_line **users; /* by name, and the lines of one name in their order */
    size_t users_n;
    struct known_directive *directives; /* those that were needed so far, in the arena of the scan */
};

/* ---- reading ---- */

static int compare_lines(const void *a, const void *b)
{
    const struct config_line *x = *(const struct config_line *const *)a;
    const struct config_line *y = *(const struct config_line *const *)b;
    int order = bytes_cmp(x->argv[1], y->argv[1]);
    return order ? order : (x > y) - (x < y);
}

static struct files *files_new(const struct config *config)
{
    struct files *f = mem_zalloc(sizeof(*f));
    f->scan = config_scan_new(config);
    f->users = (const struct config_line **)mem_alloc((f->scan->lines_n + 1) * sizeof(*f->users));
    for (const struct config_line *l = f->scan->lines; l < f->scan->lines + f->scan->lines_n; l++)
        if (l->argc > 1 && bytes_is(l->argv[0], "user"))
            f->users[f->users_n++] = l;
    qsort((void *)f->users, f->users_n, sizeof(*f->users), compare_lines);
    return f;
}

static void release(struct shared_driver *d, struct files *f)
{
    if (!f || f == d->loaded || f == d->on_disk)
        return;
    config_scan_free(f->scan);
    mem_free((void *)f->users);
    mem_free(f);
}

static void replace(struct shared_driver *d, struct files **place, struct files *f)
{
    struct files *old = *place;
    *place = f;
    release(d, old);
}

static void note_problem(struct shared_driver *d, const char *problem, const char *more)
{
    if (!d->files_are_unreadable && d->runs)
        log_warning("Can't read this node's configuration (%s%s). A shared change that arrives now overrides whatever "
                    "the files have when they can be read again.",
                    problem, more);
    d->files_are_unreadable = true;
}

static void read_files(struct shared_driver *d, bool may_be_cut)
{
    d->has_read_files = true;
    if (config_scan_is_current(d->on_disk->scan)) {
        d->files_are_unreadable = false;
        return;
    }
    struct files *f = files_new(node_config(d->node));
    msec_t now = io_now_wall(node_io(d->node)) / 1000;
    const char *cut = may_be_cut ? config_scan_find_cut(f->scan, d->on_disk->scan, now) : NULL;
    if (f->scan->error || cut) {
        note_problem(d, f->scan->error ? f->scan->error : cut, f->scan->error ? "" : " seems to be half written");
        release(d, f);
        return;
    }
    d->files_are_unreadable = false;
    d->files_have_changed = d->runs;
    replace(d, &d->on_disk, f);
}

bool files_read(struct shared_driver *d)
{
    if (!d->has_read_files)
        read_files(d, true);
    return !d->files_are_unreadable;
}

void files_note_loaded(struct shared_driver *d)
{
    read_files(d, false);
    replace(d, &d->loaded, d->on_disk);
    d->files_have_changed = d->runs;
}

void files_init(struct shared_driver *d)
{
    d->loaded = d->on_disk = files_new(node_config(d->node));
}

void files_done(struct shared_driver *d)
{
    replace(d, &d->loaded, NULL);
    replace(d, &d->on_disk, NULL);
}

/* ---- directives ---- */

static const struct known_directive *find_directive(const struct shared_driver *d, struct files *f,
                                                    const struct config_row *row)
{
    for (const struct known_directive *known = f->directives; known; known = known->next)
        if (known->row == row)
            return known;
    struct known_directive *known = arena_zalloc(&f->scan->arena, sizeof(*known));
    struct buf value = BUF_INIT(BUF_UNLIMITED);
    known->row = row;
    known->is_valid = config_scan_value(f->scan, node_config(d->node), row, &value, &known->line);
    known->value = value.n ? arena_copy(&f->scan->arena, buf_bytes(&value)) : BYTES("");
    known->next = f->directives;
    f->directives = known;
    buf_done(&value);
    return known;
}

/* ---- users ---- */

/* Returns how many lines define the user. The last one counts. */
static size_t find_lines(const struct files *f, struct bytes name, const struct config_line *const **ret_first)
{
    size_t from = 0;
    for (size_t to = f->users_n; from < to;) {
        size_t middle = (from + to) / 2;
        if (bytes_cmp(f->users[middle]->argv[1], name) < 0)
            from = middle + 1;
        else
            to = middle;
    }
    size_t n = 0;
    while (from + n < f->users_n && bytes_eq(f->users[from + n]->argv[1], name))
        n++;
    *ret_first = f->users + from;
    return n;
}

/* With `is_neutral`, the result does not depend on acl-pubsub-default. */
static bool evaluate(const struct shared_driver *d, struct bytes name, int n, const struct bytes *rules,
                     bool is_neutral, struct buf *ret_line)
{
    struct buf base = BUF_INIT(BUF_UNLIMITED);
    if (is_neutral) {
        (void)buf_append_str(&base, "user ");
        (void)buf_append(&base, name);
    }
    buf_clear(ret_line);
    bool is_valid = acl_evaluate(node_acl(d->node), name, buf_bytes(&base), n, rules, ret_line) == 0;
    if (!is_valid)
        buf_clear(ret_line);
    buf_done(&base);
    return is_valid;
}

/* The user `default` exists without a line. */
static void describe_default(const struct shared_driver *d, struct files *f, struct file_value *ret)
{
    const struct known_directive *requirepass =
        find_directive(d, f, config_find(node_config(d->node), BYTES("requirepass")));
    struct buf password = BUF_INIT(BUF_UNLIMITED);
    (void)buf_append_char(&password, '>');
    (void)buf_append(&password, requirepass->value);
    ret->line = requirepass->line;
    ret->is_valid = requirepass->is_valid;
    const struct bytes rules[] = { BYTES("on"), password.n > 1 ? buf_bytes(&password) : BYTES("nopass"), BYTES("~*"),
                                   BYTES("&*"), BYTES("+@all") };
    (void)evaluate(d, BYTES("default"), sizeof(rules) / sizeof(*rules), rules, true, &ret->value);
    buf_done(&password);
}

/* CONFIG REWRITE records the deletion of an included user as a later line without any permission. */
static bool records_deletion(const struct shared_driver *d, const struct config_line *line, struct bytes value)
{
    struct buf blank = BUF_INIT(BUF_UNLIMITED);
    (void)evaluate(d, line->argv[1], 0, NULL, true, &blank);
    bool is_blank = bytes_eq(buf_bytes(&blank), value);
    buf_done(&blank);
    return is_blank && bytes_is(line->argv[line->argc - 1], "-@all") && !bytes_eq(line->argv[1], BYTES("default"));
}

static void describe_user(const struct shared_driver *d, struct files *f, struct bytes name, struct file_value *ret)
{
    const struct config_line *const *lines;
    size_t n = find_lines(f, name, &lines);
    if (!n && bytes_eq(name, BYTES("default"))) {
        describe_default(d, f, ret);
        ret->digest = ret->line ? xxh3(buf_bytes(&ret->value)) : FILES_ABSENT;
    }
    if (!n)
        return;
    const struct config_line *line = lines[n - 1];
    ret->is_valid = evaluate(d, name, line->argc - 2, line->argv + 2, true, &ret->value);
    if (n > 1 && records_deletion(d, line, buf_bytes(&ret->value))) {
        buf_clear(&ret->value);
        return;
    }
    ret->line = line;
    ret->digest = xxh3(buf_bytes(&ret->value));
    (void)evaluate(d, name, line->argc - 2, line->argv + 2, false, &ret->value);
}

void files_append_hidden_logins(const struct shared_driver *d, struct bytes name, struct buf *logins)
{
    const struct config_line *const *lines;
    size_t n = find_lines(d->loaded, name, &lines);
    struct file_value hidden = { .value = BUF_INIT(BUF_UNLIMITED) };
    if (n && bytes_eq(name, BYTES("default")))
        describe_default(d, d->loaded, &hidden);
    if (hidden.line)
        logins_append(buf_bytes(&hidden.value), logins);
    for (size_t i = 0; i + 1 < n; i++)
        if (evaluate(d, name, lines[i]->argc - 2, lines[i]->argv + 2, true, &hidden.value))
            logins_append(buf_bytes(&hidden.value), logins);
    buf_done(&hidden.value);
}

bool files_have_had_user(const struct shared_driver *d, struct bytes name)
{
    const struct config_line *const *lines;
    return find_lines(d->loaded, name, &lines) || find_lines(d->on_disk, name, &lines);
}

/* ---- any key ---- */

struct file_value files_value(const struct shared_driver *d, struct bytes key)
{
    struct file_value v = { .value = BUF_INIT(BUF_UNLIMITED), .digest = FILES_ABSENT, .is_valid = true };
    const struct config_row *row = row_of_key(node_config(d->node), key);
    if (key.p[0] == KEY_USER) {
        describe_user(d, d->on_disk, name_in(key), &v);
    } else if (row) {
        const struct known_directive *known = find_directive(d, d->on_disk, row);
        (void)buf_append(&v.value, known->value);
        v.line = known->line;
        v.is_valid = known->is_valid;
        v.digest = v.line ? xxh3(known->value) : FILES_ABSENT;
    }
    return v;
}

/* A deletion mark must also stay for a user whose line has just been removed, because that edit can be undone. */
struct bytes files_line(void *driver, struct bytes key)
{
    struct shared_driver *d = driver;
    if (key.p[0] != KEY_USER)
        return BYTES("");
    const struct shared_entry *e = shared_table_find(shared_table(d->machine), key);
    (void)files_read(d);
    if (e && (e->kind == SHARED_DELETED || e->kind == SHARED_PINNED))
        return files_have_had_user(d, name_in(key)) ? BYTES("user") : BYTES("");
    buf_done(&d->line);
    d->line = files_value(d, key).value;
    return buf_bytes(&d->line);
}
