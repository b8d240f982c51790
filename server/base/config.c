/* The table of directives: rows of the parts over their structs, found by name; CONFIG GET and
 * CONFIG SET (see config.h).
 *
 * There are some 250 names, asked for by people: a walk over the rows is quick enough and needs
 * nothing built. */
#include "server/base/config.h"

#include <errno.h>

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/glob.h"
#include "common/log.h"
#include "server/base/config_private.h"

struct config *config_new(void)
{
    struct config *c = mem_zalloc(sizeof(*c));
    arena_init(&c->arena);
    return c;
}

void config_free(struct config *c)
{
    if (!c)
        return;
    buf_done(&c->unsaved_users);
    for (int i = 0; i < c->n; i++) {
        struct config_entry *e = &c->entries[i];
        if (e->row->type == CONFIG_STRING || e->row->type == CONFIG_STRING_OR_NULL) {
            char **at = (char **)((char *)e->base + e->row->offset);
            mem_free(*at);
            *at = NULL;
        }
        if (e->row->type == CONFIG_SECRET) {
            struct bytes *secret = (struct bytes *)(void *)((char *)e->base + e->row->offset);
            mem_free((char *)secret->p);
            *secret = bytes_of(NULL, 0);
        }
        mem_free(e->default_text);
        mem_free(e->loaded_text);
        mem_free((char *)e->origin.value.p);
    }
    mem_free(c->entries);
    mem_free(c->lines);
    mem_free(c->file);
    arena_done(&c->arena);
    mem_free(c);
}

static void set_default(struct config_entry *e)
{
    if (!e->row->def && e->row->type == CONFIG_SPECIAL)
        return; /* it is what it is: dir */
    config_entry_restore(e, bytes_of_str(e->row->def ? e->row->def : ""));
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    config_entry_text(e, &b);
    e->default_text = mem_strdup(buf_cstr(&b));
    buf_done(&b);
}

void config_attach(struct config *c, const struct config_row *rows, void *base, void *owner)
{
    for (; rows->name; rows++) {
        ASSERT(!config_find(c, bytes_of_str(rows->name)));
        if (c->n == c->cap) {
            c->cap = c->cap ? c->cap * 2 : 256;
            c->entries = mem_realloc(c->entries, (size_t)c->cap * sizeof(*c->entries));
        }
        struct config_entry *e = &c->entries[c->n++];
        *e = (struct config_entry){ .row = rows, .base = base, .owner = owner };
        set_default(e);
    }
}

void config_attach_lines(struct config *c, const struct config_line_rule *rules, void *owner)
{
    ASSERT(c->n_rules < (int)(sizeof(c->rules) / sizeof(c->rules[0])));
    c->rules[c->n_rules++] = (struct config_rules){ rules, owner };
}

void config_set_owner(struct config *c, void *owner)
{
    for (int i = 0; i < c->n; i++)
        c->entries[i].owner = owner;
    for (int i = 0; i < c->n_rules; i++)
        c->rules[i].owner = owner;
}

void config_set_effects(struct config *c, const struct config_effect *effects)
{
    c->effects = effects;
}

void config_set_default(struct config *c, const char *name, const char *text)
{
    struct config_entry *e = config_entry_find(c, bytes_of_str(name), NULL);
    ASSERT(e);
    if (!e->seen)
        config_entry_restore(e, bytes_of_str(text));
    mem_free(e->default_text);
    e->default_text = mem_strdup(text);
}

/* Nearly all rows are told apart by the first letter. */
static inline bool is_called(struct bytes name, const char *text)
{
    return ((name.p[0] ^ text[0]) & ~0x20) == 0 && bytes_is(name, text);
}

struct config_entry *config_entry_find(const struct config *c, struct bytes name,
                                       bool *ret_by_alias)
{
    for (int i = 0; i < c->n && name.n > 0; i++) {
        const struct config_row *r = c->entries[i].row;
        bool by_alias = r->alias && is_called(name, r->alias);
        if (!by_alias && !is_called(name, r->name))
            continue;
        if (ret_by_alias)
            *ret_by_alias = by_alias;
        return &c->entries[i];
    }
    return NULL;
}

const struct config_row *config_find(const struct config *c, struct bytes name)
{
    const struct config_entry *e = config_entry_find(c, name, NULL);
    return e ? e->row : NULL;
}

int config_count(const struct config *c)
{
    return c->n;
}

const struct config_row *config_row_at(const struct config *c, int i)
{
    ASSERT(i >= 0 && i < c->n);
    return c->entries[i].row;
}

const char *config_file(const struct config *c)
{
    return c->file;
}

int config_line_count(const struct config *c)
{
    return c->n_lines;
}

const struct config_line *config_line_at(const struct config *c, int i)
{
    ASSERT(i >= 0 && i < c->n_lines);
    return &c->lines[i];
}

static struct config_entry *entry_of(const struct config *c, const struct config_row *row)
{
    for (int i = 0; i < c->n; i++)
        if (c->entries[i].row == row)
            return &c->entries[i];
    PANIC("directive %s is not attached", row->name);
}

void config_value(const struct config *c, const struct config_row *row, struct buf *b)
{
    config_entry_text(entry_of(c, row), b);
}

void config_set_unsaved(struct config *c, const struct config_row *row, bool unsaved)
{
    entry_of(c, row)->unsaved = unsaved;
}

/* ---- what the files say ---- */

bool config_entry_note_origin(struct config_entry *e)
{
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    config_entry_text(e, &text);
    bool differs = !e->origin.value.p || !bytes_eq(e->origin.value, buf_bytes(&text));
    if (differs) {
        mem_free((char *)e->origin.value.p);
        e->origin.value = bytes_of(mem_text(text.n ? text.p : "", text.n), text.n);
        e->origin.is_default = config_entry_is_default(e);
    }
    buf_done(&text);
    return differs;
}

struct config_origin config_origin(const struct config *c, const struct config_row *row)
{
    return entry_of(c, row)->origin;
}

void config_on_rewrite(struct config *c, void (*rewritten)(void *ctx, bool has_users), void *ctx)
{
    c->rewritten = rewritten;
    c->rewritten_ctx = ctx;
}

/* ---- CONFIG GET ---- */

/* What to call a directive in the reply: names[2 i] for row i, names[2 i + 1] for its alias; NULL =
 * not asked for. */
static void match_pattern(const struct config *c, struct bytes pattern, struct bytes *names)
{
    if (glob_is_literal(pattern)) {
        bool by_alias;
        const struct config_entry *e = config_entry_find(c, pattern, &by_alias);
        if (!e)
            return;
        struct bytes *name = &names[2 * (e - c->entries) + by_alias];
        if (!name->p)
            *name = pattern;
        return;
    }
    for (int i = 0; i < c->n; i++) {
        const struct config_row *r = c->entries[i].row;
        if (r->flags & CONFIG_HIDDEN)
            continue;
        if (!names[2 * i].p && glob_match_nocase(pattern, bytes_of_str(r->name)))
            names[2 * i] = bytes_of_str(r->name);
        if (r->alias && !names[2 * i + 1].p && glob_match_nocase(pattern, bytes_of_str(r->alias)))
            names[2 * i + 1] = bytes_of_str(r->alias);
    }
}

static void shown_text(const struct config_entry *e, struct buf *b)
{
    if (e->row->special && e->row->special->show)
        e->row->special->show(e->base, e->row, b);
    else
        config_entry_text(e, b);
}

static void get_one(const struct config *c, struct bytes name,
                    void (*emit)(void *ctx, struct bytes name, struct bytes value), void *ctx)
{
    const struct config_entry *e = config_entry_find(c, name, NULL);
    if (!e)
        return;
    struct buf value = BUF_INIT(BUF_UNLIMITED);
    shown_text(e, &value);
    emit(ctx, name, buf_bytes(&value));
    buf_done(&value);
}

void config_get(struct config *c, int n, const struct bytes *patterns,
                void (*emit)(void *ctx, struct bytes name, struct bytes value), void *ctx)
{
    if (n == 1 && glob_is_literal(patterns[0])) {
        get_one(c, patterns[0], emit, ctx);
        return;
    }
    struct bytes *names = mem_zalloc(2 * (size_t)c->n * sizeof(*names) + 1);
    for (int i = 0; i < n; i++)
        match_pattern(c, patterns[i], names);
    struct buf value = BUF_INIT(BUF_UNLIMITED);
    for (int i = 0; i < 2 * c->n; i++) {
        if (!names[i].p)
            continue;
        buf_clear(&value);
        shown_text(&c->entries[i / 2], &value);
        emit(ctx, names[i], buf_bytes(&value));
    }
    buf_done(&value);
    mem_free(names);
}

/* ---- CONFIG SET ---- */

struct setting {
    struct config_entry *e;
    const char *name; /* the row's name or alias */
    struct bytes value;
    struct buf old; /* text of the value before */
    bool set, changed; /* changed: to be applied */
};

static int fail_setting(struct buf *error, struct bytes name, const char *text)
{
    (void)buf_printf(error, "ERR CONFIG SET failed (possibly related to argument '%.*s') - %s",
                     (int)(name.n < 128 ? name.n : 128), name.p, text);
    return -EINVAL;
}

/* Finds the directives of all pairs and refuses what may not be set. `taken` has a place per name
 * and alias. */
static int find_settings(struct config *c, int n, const struct bytes *pairs, bool may_set_protected,
                         struct setting *settings, bool *taken, struct buf *error)
{
    for (int i = 0; i < n; i++) {
        struct bytes name = pairs[2 * i];
        bool by_alias;
        struct config_entry *e = config_entry_find(c, name, &by_alias);
        if (!e) {
            (void)buf_printf(error,
                             "ERR Unknown option or number of arguments for CONFIG SET - '%.*s'",
                             (int)(name.n < 128 ? name.n : 128), name.p);
            return -EINVAL;
        }
        if (e->row->flags & CONFIG_IMMUTABLE)
            return fail_setting(error, name, "can't set immutable config");
        if ((e->row->flags & CONFIG_PROTECTED) && !may_set_protected)
            return fail_setting(error, name, "can't set protected config");
        bool *place = &taken[2 * (e - c->entries) + by_alias];
        if (*place)
            return fail_setting(error, name, "duplicate parameter");
        *place = true;
        settings[i] = (struct setting){ .e = e,
                                        .name = by_alias ? e->row->alias : e->row->name,
                                        .value = pairs[2 * i + 1],
                                        .old = BUF_INIT(BUF_UNLIMITED) };
    }
    return 0;
}

static int store_settings(int n, struct setting *settings, struct buf *error)
{
    struct buf now = BUF_INIT(BUF_UNLIMITED);
    int r = 0;
    for (int i = 0; i < n && r == 0; i++) {
        struct setting *s = &settings[i];
        const char *text = NULL;
        config_entry_text(s->e, &s->old);
        s->set = true;
        r = config_entry_set(s->e, 1, &s->value, false, &text);
        if (r < 0) {
            (void)fail_setting(error, bytes_of_str(s->name), text);
            break;
        }
        buf_clear(&now);
        config_entry_text(s->e, &now);
        s->changed =
            (s->e->row->flags & CONFIG_APPLY_SAME) || bytes_cmp(buf_bytes(&now), buf_bytes(&s->old)) != 0;
    }
    buf_done(&now);
    return r;
}

/* The first changed directive that has the effect; an error is attributed to it. NULL if there is none. */
static const struct setting *cause_of(const struct config_effect *effect, int n, const struct setting *settings)
{
    for (int i = 0; i < n; i++)
        if (settings[i].changed && (settings[i].e->row->apply & effect->mask))
            return &settings[i];
    return NULL;
}

/* *ret_tried is the number of effects that were visited, including one that failed. */
static int prepare_effects(const struct config *c, int n, const struct setting *settings, struct call *call,
                           bool only_checks, int *ret_tried, struct buf *error)
{
    for (const struct config_effect *effect = c->effects; effect && effect->mask; effect++) {
        const struct setting *s = cause_of(effect, n, settings);
        const char *text = "it could not be applied";
        ++*ret_tried;
        bool skips = !s || !effect->prepare || (only_checks && effect->irreversible);
        int r = skips ? 0 : effect->prepare(s->e->owner, call, &text);
        if (r == -EINPROGRESS)
            return r;
        if (r < 0) {
            log_warning("Failed applying new configuration. Possibly related to new %s setting. Restoring previous "
                        "settings.", s->name);
            return fail_setting(error, bytes_of_str(s->name), text);
        }
    }
    return 0;
}

static void restore_settings(int n, struct setting *settings)
{
    for (int i = n - 1; i >= 0; i--) /* the last first: a name and its alias may both be there */
        if (settings[i].set)
            config_entry_restore(settings[i].e, buf_bytes(&settings[i].old));
}

void config_on_change(struct config *c, void (*changed)(void *ctx, const struct config_row *, struct bytes old),
                      void *ctx)
{
    c->changed = changed;
    c->changed_ctx = ctx;
}

static void tell_changes(const struct config *c, int n, const struct setting *settings)
{
    struct buf now = BUF_INIT(BUF_UNLIMITED);
    for (int i = 0; i < n; i++) {
        const struct setting *s = &settings[i];
        s->e->is_chosen = true;
        buf_clear(&now);
        config_entry_text(s->e, &now);
        if (bytes_cmp(buf_bytes(&now), buf_bytes(&s->old)) == 0) /* CONFIG_APPLY_SAME */
            continue;
        s->e->unsaved = true;
        if (c->changed)
            c->changed(c->changed_ctx, s->e->row, buf_bytes(&s->old));
    }
    buf_done(&now);
}

/* With `emit`, it only checks the settings. */
static int change(struct config *c, int argc, const struct bytes *pairs, bool may_set_protected, struct call *call,
                  void (*emit)(void *ctx, const struct config_row *, struct bytes value), void *ctx, struct buf *error)
{
    ASSERT(argc > 0 && argc % 2 == 0);
    int n = argc / 2 <= 2 * c->n ? argc / 2 : 2 * c->n + 1; /* beyond that one is a duplicate or unknown */
    struct setting *settings = mem_zalloc((size_t)n * sizeof(*settings));
    bool *taken = mem_zalloc(2 * (size_t)c->n + 1);
    int tried = 0, r = find_settings(c, n, pairs, may_set_protected, settings, taken, error);
    mem_free(taken);
    ASSERT(r < 0 || n == argc / 2);
    r = r < 0 ? r : store_settings(n, settings, error);
    r = r < 0 ? r : prepare_effects(c, n, settings, call, emit != NULL, &tried, error);
    for (int i = 0; i < n && r == 0 && emit; i++) {
        struct buf value = BUF_INIT(BUF_UNLIMITED);
        config_entry_text(settings[i].e, &value);
        emit(ctx, settings[i].e->row, buf_bytes(&value));
        buf_done(&value);
    }
    bool commits = r == 0 && !emit;
    if (!commits)
        restore_settings(n, settings);
    for (int i = 0; i < tried; i++) {
        const struct setting *s = cause_of(&c->effects[i], n, settings);
        void (*end)(struct node *) = commits ? c->effects[i].commit : c->effects[i].abort;
        if (s && end)
            end(s->e->owner);
    }
    if (commits) {
        tell_changes(c, n, settings);
        config_note_change(c);
    }
    for (int i = 0; i < n; i++)
        buf_done(&settings[i].old);
    mem_free(settings);
    return r == 0 || r == -EINPROGRESS ? r : -EINVAL;
}

int config_set(struct config *c, int argc, const struct bytes *pairs, bool may_set_protected, struct call *call,
               struct buf *error)
{
    return change(c, argc, pairs, may_set_protected, call, NULL, NULL, error);
}

int config_check(struct config *c, int argc, const struct bytes *pairs, bool may_set_protected,
                 void (*emit)(void *ctx, const struct config_row *, struct bytes value), void *ctx, struct buf *error)
{
    return change(c, argc, pairs, may_set_protected, NULL, emit, ctx, error);
}

bool config_preset(struct config *c, const struct config_row *row, struct bytes value)
{
    struct setting s = { .e = entry_of(c, row), .name = row->name, .value = value, .old = BUF_INIT(BUF_UNLIMITED) };
    struct buf error = BUF_INIT(BUF_UNLIMITED);
    bool ok = store_settings(1, &s, &error) == 0;
    if (!ok)
        restore_settings(1, &s);
    s.e->is_chosen |= ok;
    buf_done(&s.old);
    buf_done(&error);
    return ok;
}

/* ---- defaults that change ---- */

bool config_is_explicit(const struct config *c, const struct config_row *row)
{
    const struct config_entry *e = entry_of(c, row);
    return e->origin.is_given || e->is_chosen;
}

void config_set_chosen(struct config *c, const struct config_row *row, bool chosen)
{
    entry_of(c, row)->is_chosen = chosen;
}

int config_imply(struct config *c, const struct config_row *row, const char *text, struct buf *error)
{
    struct config_entry *e = entry_of(c, row);
    struct bytes pair[] = { bytes_of_str(row->name), bytes_of_str(text) };
    char *old_default = e->default_text;
    e->default_text = mem_strdup(text);
    e->is_implied = true;
    if (!config_is_explicit(c, row) && !config_entry_is_default(e)) {
        if (!error) {
            config_entry_restore(e, pair[1]);
        } else if (config_set(c, 2, pair, false, NULL, error) < 0) {
            mem_free(e->default_text);
            e->default_text = old_default;
            return -EINVAL;
        }
        e->is_chosen = e->unsaved = false;
    }
    mem_free(old_default);
    if (!e->origin.is_given) {
        mem_free((char *)e->origin.value.p);
        e->origin.value = bytes_of_str(mem_strdup(text));
    }
    return 0;
}
