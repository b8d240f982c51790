/* See acl.h. Users are looked for at logins only: a sorted array. */
#include "server/clients/acl.h"

#include <ctype.h>
#include <errno.h>
#include <limits.h>
#include <stdio.h>

#include "common/memory/alloc.h"
#include "common/arena.h"
#include "common/assert.h"
#include "common/log.h"
#include "common/text.h"
#include "common/textfile.h"
#include "server/clients/clients.h"
#include "server/base/config.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/pubsub.h"
#include "server/clients/wait.h"
#include "server/loop/supervisor.h"

struct acl {
    struct node *node;
    struct acl_user **users;
    size_t n;
    uint64_t version;
    const struct acl_file_hooks *hooks;
    void *hooks_ctx;
    struct usage *usage; /* NULL in a set that is made beside */
};

/* ---- the users ---- */

static bool all_channels_by_default(const struct acl *a)
{
    return a->node && node_options(a->node)->client.acl_pubsub_default == ACL_PUBSUB_ALL;
}

static int compare_name(const struct acl_user *u, struct bytes name)
{
    return bytes_cmp(bytes_of_str(u->name), name);
}

/* Where it is, or where it would be. */
static size_t place_of(const struct acl *a, struct bytes name)
{
    size_t from = 0, to = a->n;
    while (from < to) {
        size_t middle = (from + to) / 2;
        if (compare_name(a->users[middle], name) < 0)
            from = middle + 1;
        else
            to = middle;
    }
    return from;
}

struct acl_user *acl_find(const struct acl *a, struct bytes name)
{
    size_t i = place_of(a, name);
    return i < a->n && compare_name(a->users[i], name) == 0 ? a->users[i] : NULL;
}

struct acl_user *acl_default(const struct acl *a)
{
    struct acl_user *u = acl_find(a, BYTES("default"));
    ASSERT(u);
    return u;
}

uint64_t acl_version(const struct acl *a)
{
    return a->version;
}

size_t acl_count(const struct acl *a)
{
    return a->n;
}

struct acl_user *acl_at(const struct acl *a, size_t i)
{
    return a->users[i];
}

struct lost {
    const struct acl_user *user;
    enum pubsub_kind kind;
    bool any;
};

static void look_at_channel(void *ctx, struct bytes name)
{
    struct lost *l = ctx;
    l->any |= !acl_hears(l->user, name, l->kind == PUBSUB_PATTERN);
}

/* It hears what it may not any more. */
static bool hears_too_much(const struct acl *a, struct client *c, const struct acl_user *u)
{
    struct lost l = { .user = u };
    for (l.kind = PUBSUB_CHANNEL; l.kind <= PUBSUB_SHARD; l.kind++)
        if (pubsub_client_count(c, l.kind))
            pubsub_each(node_pubsub(a->node), c, l.kind, look_at_channel, &l);
    return l.any;
}

static void mark(struct client *c, const struct acl_user *u)
{
    c->flags = acl_user_is_full(u) ? c->flags & ~(unsigned)CLIENT_RESTRICTED : c->flags | CLIENT_RESTRICTED;
}

/* Who changes its own user, by itself or by a script, hears how that went. */
static void let_go(struct client *c)
{
    if (client_is_running(c))
        client_close_after_reply(c);
    else
        client_close(c);
}

/* After a change: what its clients may, and who has to go. NULL: all users have changed. */
static void tell_clients(struct acl *a, const struct acl_user *changed, bool gone)
{
    a->version++;
    struct clients *all = a->node ? node_clients(a->node) : NULL;
    if (!all)
        return;
    LIST_EACH_SAFE(clients_list(all), n) {
        struct client *c = LIST_ITEM(n, struct client, all);
        const struct acl_user *u = c->user;
        if ((changed && u != changed) || client_is_master(c))
            continue;
        if (gone) {
            c->user = acl_default(a);
            let_go(c);
        } else if (!acl_user_is_full(u) && hears_too_much(a, c, u)) {
            let_go(c);
        } else {
            mark(c, u);
        }
    }
}

/* The new content comes under the old pointer, which clients have. Returns that user, or NULL: nobody has it yet. */
static struct acl_user *put_in(struct acl *a, struct acl_user *take)
{
    size_t at = place_of(a, bytes_of_str(take->name));
    struct acl_user *old = acl_find(a, bytes_of_str(take->name));
    if (old) {
        struct acl_user before = *old;
        *old = *take;
        acl_user_done(&before);
        mem_free(take);
        return old;
    }
    if ((a->n & (a->n - 1)) == 0) /* The array has room up to the next power of two. */
        a->users = mem_realloc(a->users, (a->n ? 2 * a->n : 1) * sizeof(*a->users));
    memmove(&a->users[at + 1], &a->users[at], (a->n - at) * sizeof(*a->users));
    a->users[at] = take;
    a->n++;
    return NULL;
}

static void take_over(struct acl *a, struct acl_user *take)
{
    const struct acl_user *changed = put_in(a, take);
    if (changed)
        tell_clients(a, changed, false);
}

static bool name_is_fine(struct bytes name)
{
    for (size_t i = 0; i < name.n; i++)
        if (isspace((unsigned char)name.p[i]) || name.p[i] == '\0')
            return false;
    return true;
}

struct wrong {
    const char *why; /* NULL: nothing; "": a parenthesis is open */
    char rule[256];  /* its beginning */
};

static void note_wrong(struct wrong *w, struct bytes rule, const char *why)
{
    w->why = why;
    (void)snprintf(w->rule, sizeof(w->rule), "%.*s", (int)(rule.n < sizeof(w->rule) ? rule.n : sizeof(w->rule)),
                   rule.p);
}

/* Edits a user one word at a time. */
struct editor {
    struct acl_user *user;
    bool all_channels;
    const struct bytes *opener; /* the word that began the current selector, or NULL outside of one */
    struct buf selector;        /* its text so far; a quoted rule can span words, and errors quote all of it */
    struct wrong *wrong;
};

/* After an error the words are still read, because an unmatched parenthesis is reported in its place. */
static void edit_apply(struct editor *e, struct bytes rule)
{
    const char *why = e->wrong->why ? NULL : acl_user_apply(e->user, rule, e->all_channels);
    if (why)
        note_wrong(e->wrong, rule, why);
}

static void edit_word(struct editor *e, const struct bytes *word)
{
    if (e->opener) {
        (void)buf_append_char(&e->selector, ' ');
    } else if (word->n && word->p[0] == '(') {
        e->opener = word;
        buf_clear(&e->selector);
    } else {
        edit_apply(e, *word);
        return;
    }
    (void)buf_append(&e->selector, *word);
    if (word->n && word->p[word->n - 1] == ')') {
        e->opener = NULL;
        edit_apply(e, buf_bytes(&e->selector));
    }
}

/* A user changed by rules, not yet in use. NULL and what is wrong. `old` may be NULL. */
static struct acl_user *edit_user(const struct acl *a, const struct acl_user *old, struct bytes name, int n,
                                  const struct bytes *words, struct wrong *ret_wrong)
{
    struct editor e = {
        .user = old ? acl_user_copy(old) : acl_user_new(name, all_channels_by_default(a)),
        .all_channels = all_channels_by_default(a),
        .selector = BUF_INIT(BUF_UNLIMITED),
        .wrong = ret_wrong,
    };
    ret_wrong->why = NULL;
    for (int i = 0; i < n; i++)
        edit_word(&e, &words[i]);
    if (e.opener)
        note_wrong(ret_wrong, *e.opener, "");
    buf_done(&e.selector);
    if (!ret_wrong->why)
        return e.user;
    acl_user_free(e.user);
    return NULL;
}

static struct acl_user *make_user(struct acl *a, struct bytes name, int n, const struct bytes *words,
                                  struct wrong *ret_wrong)
{
    return edit_user(a, acl_find(a, name), name, n, words, ret_wrong);
}

/* The result of ACL SETUSER, or NULL and its error. */
static struct acl_user *set_user(const struct acl *a, const struct acl_user *old, struct bytes name, int n,
                                 const struct bytes *rules, struct buf *ret_error)
{
    struct wrong wrong;
    if (!name_is_fine(name)) {
        (void)buf_append_str(ret_error, "ERR Usernames can't contain spaces or null characters");
        return NULL;
    }
    struct acl_user *u = edit_user(a, old, name, n, rules, &wrong);
    if (!u && !*wrong.why)
        (void)buf_printf(ret_error, "ERR Unmatched parenthesis in acl selector starting at '%s'.", wrong.rule);
    else if (!u)
        (void)buf_printf(ret_error, "ERR Error in ACL SETUSER modifier '%s': %s", wrong.rule, wrong.why);
    return u;
}

int acl_set(struct acl *a, struct bytes name, int n, const struct bytes *rules, struct buf *ret_error)
{
    struct acl_user *u = set_user(a, acl_find(a, name), name, n, rules, ret_error);
    if (!u)
        return -EINVAL;
    take_over(a, u);
    return 0;
}

bool acl_delete(struct acl *a, struct bytes name)
{
    struct acl_user *u = acl_find(a, name);
    if (!u || u == acl_default(a))
        return false;
    size_t at = place_of(a, name);
    memmove(&a->users[at], &a->users[at + 1], (--a->n - at) * sizeof(*a->users));
    tell_clients(a, u, true);
    usage_forget(a->usage, u->name);
    acl_user_free(u);
    return true;
}

void acl_set_password(struct acl *a, struct bytes text)
{
    acl_user_set_password(acl_default(a), text);
}

/* ---- logging in ---- */

bool acl_default_is_open(const struct acl *a)
{
    const struct acl_user *u = acl_default(a);
    return u->nopass && u->on;
}

struct acl_user *acl_authenticate(const struct acl *a, struct bytes name, struct bytes password)
{
    struct acl_user *u = acl_find(a, name);
    bool same = acl_user_has_password(u ? u : acl_default(a), password); /* it takes the time in any case */
    return u && u->on && same ? u : NULL;
}

void acl_log_in(struct client *c, struct acl_user *u)
{
    c->user = u;
    c->flags |= CLIENT_AUTHENTICATED;
    mark(c, u);
    usage_log_in(node_acl(c->node)->usage, c);
}

struct usage *acl_usage(const struct acl *a)
{
    return a->usage;
}

/* ---- lines: of the configuration, and of the aclfile ---- */

static const char *file_of(const struct acl *a)
{
    return node_options(a->node)->client.aclfile;
}

static struct acl_user *new_default(void)
{
    static const struct bytes rules[] = { BYTES("~*"), BYTES("+@all") };
    struct acl_user *u = acl_user_new(BYTES("default"), true);
    u->on = u->nopass = true;
    for (size_t i = 0; i < sizeof(rules) / sizeof(*rules); i++)
        (void)acl_rights_apply(u->rights, rules[i]);
    return u;
}

/* The file knows no quotes: what is between blanks is a word. */
static struct bytes *split_line(struct bytes line, struct arena *arena, size_t *ret_n)
{
    struct bytes *words = arena_array(arena, line.n / 2 + 1, sizeof(*words));
    *ret_n = 0;
    for (size_t i = 0, begin = 0; i <= line.n; i++) {
        if (i < line.n && !isspace((unsigned char)line.p[i]))
            continue;
        if (i > begin)
            words[(*ret_n)++] = bytes_of(line.p + begin, i - begin);
        begin = i + 1;
    }
    return words;
}

/* The rule could be a password without its '>', so it is quoted only if it looks like a pattern. */
static void explain_syntax_error(const struct wrong *wrong, const struct bytes *words, size_t n, struct buf *error)
{
    struct bytes rule = bytes_of_str(wrong->rule);
    size_t at = 2;
    while (at < n && !bytes_eq(words[at], rule))
        at++;
    if (at == n)
        return;
    (void)buf_printf(error, "Word %zu ", at + 1);
    if (rule.p[rule.n - 1] == '*')
        (void)buf_printf(error, "('%s') ", log_user_text(wrong->rule));
    (void)buf_append_str(error, "is not a rule: key patterns begin with ~, channels with &, commands with + or -, and "
                                "passwords with >. ");
}

/* One line of the file into a set that is made beside. Errors are gathered, to be told together. */
static void read_line(struct acl *set, struct bytes line, int number, struct arena *arena, struct buf *error)
{
    struct wrong wrong;
    size_t n;
    const char *file = file_of(set);
    struct bytes *words = split_line(line, arena, &n);
    if (n == 0 || words[0].p[0] == '#')
        return;
    if (n < 2 || !bytes_is(words[0], "user")) {
        (void)buf_printf(error, "%s:%d should start with user keyword followed by the username. ", file, number);
        return;
    }
    if (acl_find(set, words[1])) {
        struct bytes name = log_user_bytes(words[1]);
        (void)buf_printf(error, "WARNING: Duplicate user '%.*s' found on line %d. ", (int)name.n, name.p, number);
        return;
    }
    struct acl_user *u = make_user(set, words[1], (int)n - 2, words + 2, &wrong);
    if (u) {
        (void)put_in(set, u);
        return;
    }
    if (!*wrong.why) {
        (void)buf_printf(error, "%s:%d: Unmatched parenthesis in selector definition. ", file, number);
        return;
    }
    if (strncmp(wrong.why, "Unknown command", 15) == 0) /* other rules may have secrets */
        (void)buf_printf(error, "%s:%d: Error in applying operation '%s': %s. ", file, number, wrong.rule, wrong.why);
    else
        (void)buf_printf(error, "%s:%d: %s. ", file, number, wrong.why);
    if (strcmp(wrong.why, "Syntax error") == 0)
        explain_syntax_error(&wrong, words, n, error);
}

static void read_lines(struct acl *set, struct bytes text, struct buf *error)
{
    struct arena arena;
    arena_init(&arena);
    for (int number = 1; text.n; number++) {
        const char *end = memchr(text.p, '\n', text.n);
        struct bytes line = bytes_of(text.p, end ? (size_t)(end - text.p) : text.n);
        size_t errors = error->n;
        read_line(set, line, number, &arena, error);
        const char *pitfall = textfile_pitfall(line);
        if (pitfall && error->n > errors)
            (void)buf_printf(error, "%s ", pitfall);
        else if (pitfall)
            log_warning("Check line %d of %s. %s", number, file_of(set), pitfall);
        text = bytes_of(text.p + line.n + (end != NULL), text.n - line.n - (end != NULL));
    }
    arena_done(&arena);
}

static void free_users(struct acl *a)
{
    for (size_t i = 0; i < a->n; i++)
        acl_user_free(a->users[i]);
    mem_free(a->users);
    a->users = NULL;
    a->n = 0;
}

static bool same_user(const struct acl_user *u, const struct acl_user *other)
{
    struct buf a = BUF_INIT(BUF_UNLIMITED), b = BUF_INIT(BUF_UNLIMITED);
    acl_user_text(u, &a);
    acl_user_text(other, &b);
    bool same = bytes_eq(buf_bytes(&a), buf_bytes(&b));
    buf_done(&a);
    buf_done(&b);
    return same;
}

/* `default` is never outdated: its clients did not log in. */
static void mark_outdated(struct acl *a, const struct acl *set)
{
    for (size_t i = 0; i < a->n; i++) {
        struct acl_user *u = a->users[i];
        const struct acl_user *next = acl_find(set, bytes_of_str(u->name));
        u->outdated = u != acl_default(a) && !(next && same_user(u, next));
    }
}

static void close_outdated(struct acl *a)
{
    struct clients *all = node_clients(a->node);
    if (!all)
        return;
    LIST_EACH_SAFE(clients_list(all), n) {
        struct client *c = LIST_ITEM(n, struct client, all);
        if (!c->user->outdated)
            continue;
        c->user = acl_default(a);
        let_go(c);
    }
}

/* Clients of users that have changed are closed, so that they log in by the new rules. */
static void replace_users(struct acl *a, struct acl *set)
{
    size_t kept = 0;
    mark_outdated(a, set);
    close_outdated(a);
    for (size_t i = 0; i < a->n; i++)
        if (!acl_find(set, bytes_of_str(a->users[i]->name)))
            usage_forget(a->usage, a->users[i]->name);
    for (size_t i = 0; i < a->n; i++)
        if (a->users[i]->outdated)
            acl_user_free(a->users[i]);
        else
            a->users[kept++] = a->users[i];
    a->n = kept;
    for (size_t i = 0; i < set->n; i++)
        (void)put_in(a, set->users[i]);
    tell_clients(a, NULL, false);
    mem_free(set->users);
}

static int read_users(const char *path, struct acl *set, struct buf *ret_error)
{
    struct buf text;
    int r = io_read_file(path, INT_MAX, &text);
    if (r < 0) {
        (void)buf_printf(ret_error, "Error loading ACLs, opening file '%s': %s", path, strerror(-r));
        return -EINVAL;
    }
    const char *cause = textfile_decode_commands(&text, NULL);
    if (cause)
        (void)buf_printf(ret_error, "The file %s %s. ", path, cause);
    else
        read_lines(set, buf_bytes(&text), ret_error);
    buf_done(&text);
    if (ret_error->n) {
        free_users(set);
        (void)buf_append_str(ret_error,
                             "WARNING: ACL errors detected, no change to the previously active ACL rules was "
                             "performed");
        return -EINVAL;
    }
    if (acl_find(set, BYTES("default")))
        return 0;
    struct acl_user *implied = new_default(); /* Without the password, it would give everyone all permissions. */
    acl_user_set_password(implied, node_options(set->node)->client.requirepass);
    (void)put_in(set, implied);
    return 0;
}

static int load_from(struct acl *a, const char *path, struct buf *ret_error)
{
    struct acl set = { .node = a->node };
    if (read_users(path, &set, ret_error) < 0)
        return -EINVAL;
    replace_users(a, &set);
    if (a->hooks)
        a->hooks->synced(a->hooks_ctx, true);
    return 0;
}

int acl_preview_file(struct acl *a, void (*look)(void *ctx, const struct acl *), void *ctx, struct buf *ret_error)
{
    struct acl set = { .node = a->node };
    if (read_users(file_of(a), &set, ret_error) < 0)
        return -EINVAL;
    look(ctx, &set);
    free_users(&set);
    return 0;
}

void acl_set_file_hooks(struct acl *a, const struct acl_file_hooks *hooks, void *ctx)
{
    a->hooks = hooks;
    a->hooks_ctx = ctx;
}

static bool has_other_line(const struct acl *a, const struct acl_user *u, struct bytes *ret_line)
{
    return a->hooks && a->hooks->replaces_line(a->hooks_ctx, bytes_of_str(u->name), ret_line);
}

void acl_saved_text(const struct acl *a, const struct acl_user *u, struct buf *out)
{
    struct bytes line;
    if (has_other_line(a, u, &line))
        (void)buf_append(out, line);
    else
        acl_user_text(u, out);
}

int acl_load(struct acl *a, struct buf *ret_error)
{
    return load_from(a, file_of(a), ret_error);
}

static void append_saved_line(const struct acl *a, const struct acl_user *u, struct buf *out)
{
    size_t start = out->n;
    acl_saved_text(a, u, out);
    (void)buf_append_str(out, out->n > start ? "\n" : "");
}

static void append_with_passwords(const struct acl *a, const struct acl_user *u, size_t n, const struct bytes *words,
                                  struct arena *arena, struct buf *out)
{
    struct buf line = BUF_INIT(BUF_UNLIMITED);
    size_t current_n;
    acl_saved_text(a, u, &line);
    const struct bytes *current = split_line(buf_bytes(&line), arena, &current_n);
    if (current_n) {
        config_merge_passwords(n, words, current_n, current, false, out);
        (void)buf_append_char(out, '\n');
    }
    buf_done(&line);
}

/* Copies the text of the aclfile. The users of `part` get their current lines, and are marked in `ret_has_line`. */
static void merge_lines(const struct acl *a, const struct config_part *part, struct bytes text, bool *ret_has_line,
                        struct buf *out)
{
    struct arena arena;
    arena_init(&arena);
    while (text.n) {
        const char *end = memchr(text.p, '\n', text.n);
        struct bytes line = bytes_of(text.p, end ? (size_t)(end - text.p) : text.n);
        text = bytes_of(text.p + line.n + (end != NULL), text.n - line.n - (end != NULL));
        size_t n;
        const struct bytes *words = split_line(line, &arena, &n);
        if (n < 2 || !bytes_is(words[0], "user") || !config_part_has_user(node_config(a->node), part, words[1])) {
            (void)buf_append(out, line);
            (void)buf_append_char(out, '\n');
            continue;
        }
        const struct acl_user *u = acl_find(a, words[1]);
        for (size_t i = 0; u && i < a->n; i++) {
            if (a->users[i] != u || ret_has_line[i])
                continue;
            if (part && part->only_passwords)
                append_with_passwords(a, u, n, words, &arena, out);
            else
                append_saved_line(a, u, out);
            ret_has_line[i] = true;
        }
    }
    arena_done(&arena);
}

/* Without `part`, the file gets all users and nothing else. Otherwise, it keeps the other lines of `old`. */
static int save_to(struct acl *a, const char *path, const struct config_part *part, struct bytes old)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    bool *has_line = mem_zalloc(a->n + 1);
    merge_lines(a, part, old, has_line, &b);
    for (size_t i = 0; i < a->n; i++)
        if (!has_line[i] && config_part_has_user(node_config(a->node), part, bytes_of_str(a->users[i]->name)))
            append_saved_line(a, a->users[i], &b);
    mem_free(has_line);
    unsigned mode = 0640;
    (void)io_file_mode(file_of(a), &mode); /* as readable as it was, not more */
    int r = io_replace_file(path, buf_bytes(&b), mode);
    if (r < 0)
        log_warning("Failed to save the ACL file: %s", strerror(-r));
    else if (a->hooks)
        a->hooks->synced(a->hooks_ctx, false);
    buf_done(&b);
    return r < 0 ? r : 0;
}

int acl_save(struct acl *a)
{
    return save_to(a, file_of(a), NULL, BYTES(""));
}

int acl_persist(struct acl *a, const struct config_part *part)
{
    struct buf old = BUF_INIT(BUF_UNLIMITED);
    int r = io_read_file(file_of(a), INT_MAX, &old);
    if (r == -ENOENT) {
        part = NULL;
        r = 0;
    } else if (r == 0 && textfile_decode_commands(&old, NULL)) {
        r = -EILSEQ;
    }
    if (r == 0)
        r = save_to(a, file_of(a), part, buf_bytes(&old));
    if (r == 0)
        config_set_users_saved(node_config(a->node), part);
    buf_done(&old);
    return r;
}

static void record_running_users(struct acl *a)
{
    if (supervisor_state() && file_of(a)[0])
        (void)save_to(a, RUNNING_USERS, NULL, BYTES(""));
}

void acl_note_user_change(struct acl *a, struct bytes name)
{
    config_set_user_unsaved(node_config(a->node), name);
    config_note_change(node_config(a->node));
    record_running_users(a);
}

void acl_note_change(struct acl *a, bool unsaved)
{
    config_set_users_unsaved(node_config(a->node), unsaved);
    record_running_users(a);
}

/* ---- users that a cluster shares ---- */

/* Returns NULL if the line is invalid. The result does not depend on acl-pubsub-default. */
static struct acl_user *parse_user(struct bytes name, struct bytes line)
{
    struct arena arena;
    arena_init(&arena);
    size_t n;
    struct wrong wrong;
    const struct bytes *words = split_line(line, &arena, &n);
    size_t skip = name.n ? 2 : 1;
    struct acl_user *u = NULL;
    if (n >= skip)
        u = edit_user(&(struct acl){ 0 }, NULL, name, (int)(n - skip), words + skip, &wrong);
    arena_done(&arena);
    return u;
}

static bool is_line_of(const struct acl_user *u, struct bytes line)
{
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    if (u)
        acl_user_text(u, &text);
    bool same = u && bytes_eq(buf_bytes(&text), line);
    buf_done(&text);
    return same;
}

int acl_evaluate(struct acl *a, struct bytes name, struct bytes base, int n, const struct bytes *rules, struct buf *ret)
{
    struct acl_user *old = base.n ? parse_user(name, base) : NULL;
    struct acl_user *u = set_user(a, old, name, n, rules, ret);
    acl_user_free(old);
    if (!u)
        return -EINVAL;
    acl_user_text(u, ret);
    acl_user_free(u);
    struct acl_user *again = parse_user(name, buf_bytes(ret));
    bool is_readable = again != NULL;
    acl_user_free(again);
    if (is_readable)
        return 0;
    buf_clear(ret);
    (void)buf_append_str(ret, "ERR These rules cannot be written as a line of an ACL file, so they cannot be shared");
    return -EINVAL;
}

bool acl_define(struct acl *a, struct bytes name, struct bytes line)
{
    if (!name_is_fine(name))
        return false;
    if (is_line_of(acl_find(a, name), line))
        return true;
    struct acl_user *u = parse_user(name, line);
    bool is_valid = u != NULL;
    take_over(a, u ? u : acl_user_new(name, false));
    return is_valid;
}

void acl_close_clients_since(struct acl *a, const struct acl_user *u, msec_t created)
{
    LIST_EACH_SAFE(clients_list(node_clients(a->node)), n) {
        struct client *c = LIST_ITEM(n, struct client, all);
        if (c->user == u && c->created >= created && (c->flags & CLIENT_AUTHENTICATED) && !c->kind->is_link)
            let_go(c);
    }
}

/* ---- the configuration file ---- */

const char *acl_check_words(int n, const struct bytes *words)
{
    struct acl none = { 0 };
    struct wrong wrong;
    struct acl_user *u = make_user(&none, BYTES("x"), n, words, &wrong);
    acl_user_free(u);
    if (u)
        return NULL;
    if (!*wrong.why)
        return "Unmatched parenthesis";
    return strcmp(wrong.why, "Syntax error") == 0 ? wrong.why : NULL;
}

/* A configuration file cannot undefine a user of an included file. CONFIG REWRITE therefore records a deletion as a
 * user that may do nothing, which is also safe for releases that take the line literally. */
static bool is_blank(const struct acl_user *u)
{
    struct acl_user *blank = acl_user_new(bytes_of_str(u->name), false);
    bool same = same_user(u, blank);
    acl_user_free(blank);
    return same;
}

static bool records_deletion(const struct config_line *line, const struct acl_user *u)
{
    return bytes_is(line->argv[line->argc - 1], "-@all") && is_blank(u) && strcmp(u->name, "default") != 0;
}

static int start_with_line(struct acl *a, const struct config_line *line)
{
    struct bytes name = line->argv[1];
    struct wrong wrong;
    if (!name_is_fine(name)) {
        log_warning("Spaces not allowed in ACL usernames");
        log_warning("Critical error while loading ACLs. Exiting.");
        return -EINVAL;
    }
    struct acl_user *before = acl_find(a, name); /* default, or one of an included file */
    if (before)
        acl_user_reset(before, all_channels_by_default(a));
    struct acl_user *u = make_user(a, name, line->argc - 2, line->argv + 2, &wrong);
    if (u) {
        bool deleted = before && records_deletion(line, u);
        take_over(a, u);
        if (deleted)
            (void)acl_delete(a, name);
        return 0;
    }
    name = log_user_bytes(name);
    log_warning("Error loading ACL rule '%s' for the user named '%.*s': %s", log_user_text(wrong.rule), (int)name.n,
                name.p, *wrong.why ? wrong.why : "Unmatched parenthesis");
    log_warning("Critical error while loading ACLs. Exiting.");
    return -EINVAL;
}

/* Returns how many users the configuration has, or -EINVAL. */
static int start_with_lines(struct acl *a, bool only_count)
{
    const struct config *c = node_config(a->node);
    int n = 0;
    for (int i = 0; i < config_line_count(c); i++) {
        const struct config_line *line = config_line_at(c, i);
        if (!bytes_is(line->argv[0], "user"))
            continue;
        n++;
        if (!only_count && start_with_line(a, line) < 0)
            return -EINVAL;
    }
    return n;
}

/* As the configuration reads it back: words with quotes in them are quoted. */
static void quote_words(struct bytes text, struct buf *b)
{
    for (size_t i = 0, begin = 0; i <= text.n; i++) {
        if (i < text.n && text.p[i] != ' ')
            continue;
        struct bytes word = bytes_of(text.p + begin, i - begin);
        if (memchr(word.p, '"', word.n) || memchr(word.p, '\'', word.n))
            (void)text_quote(b, word);
        else
            (void)buf_append(b, word);
        if (i < text.n)
            (void)buf_append_char(b, ' ');
        begin = i + 1;
    }
}

/* The users of included files, as those define them. */
static void included_users(const struct acl *a, struct acl *ret_set)
{
    const struct config *c = node_config(a->node);
    struct wrong wrong;
    *ret_set = (struct acl){ .node = a->node };
    for (int i = 0; i < config_line_count(c); i++) {
        const struct config_line *line = config_line_at(c, i);
        if (!line->in_include || !bytes_is(line->argv[0], "user"))
            continue;
        struct acl_user *u = make_user(ret_set, line->argv[1], line->argc - 2, line->argv + 2, &wrong);
        if (u)
            (void)put_in(ret_set, u);
    }
}

static void state_line(struct config *config, const struct config_row *row, struct bytes text, bool force)
{
    struct buf line = BUF_INIT(BUF_UNLIMITED);
    size_t skip = strlen("user ");
    quote_words(bytes_of(text.p + skip, text.n - skip), &line);
    config_rewrite_line(config, row, buf_bytes(&line), force);
    buf_done(&line);
}

/* Included files bring back their users at the next start: only changes are stated. For deleted ones, see is_blank. */
static void state_deleted(const struct acl *a, const struct acl *included, struct config *config,
                          const struct config_row *row)
{
    for (size_t i = 0; i < included->n; i++) {
        struct bytes name = bytes_of_str(included->users[i]->name);
        if (acl_find(a, name))
            continue;
        struct acl_user *nobody = acl_user_new(name, false);
        struct buf text = BUF_INIT(BUF_UNLIMITED);
        acl_user_text(nobody, &text);
        state_line(config, row, buf_bytes(&text), true);
        buf_done(&text);
        acl_user_free(nobody);
    }
}

/* CONFIG REWRITE: `default` as it is without a line needs none. */
void acl_state_lines(struct node *node, struct config *config, const struct config_row *row)
{
    const struct acl *a = node_acl(node);
    if (file_of(a)[0])
        return;
    struct acl included;
    struct acl_user *plain = new_default();
    acl_user_set_password(plain, node_options(node)->client.requirepass);
    included_users(a, &included);
    for (size_t i = 0; i < a->n; i++) {
        const struct acl_user *u = a->users[i], *before = acl_find(&included, bytes_of_str(u->name));
        struct bytes line;
        struct acl_user *other = NULL;
        if (has_other_line(a, u, &line))
            u = other = line.n ? parse_user(bytes_of_str(u->name), line) : NULL;
        if (u && !(before && same_user(u, before))) {
            struct buf text = BUF_INIT(BUF_UNLIMITED);
            acl_user_text(u, &text);
            if (before && is_blank(u)) /* This rule has no effect, except that the line does not record a deletion. */
                (void)buf_append_str(&text, " resetkeys");
            state_line(config, row, buf_bytes(&text), before || !same_user(u, plain));
            buf_done(&text);
        }
        if (other)
            acl_user_free(other);
    }
    state_deleted(a, &included, config, row);
    free_users(&included);
    acl_user_free(plain);
}

static void warn_of_disabled(const struct acl *a)
{
    for (size_t i = 0; i < a->n; i++)
        if (!a->users[i]->on)
            log_warning("The user '%s' is disabled, so nobody can log in with it. To enable it, add the rule 'on'.",
                        log_user_text(a->users[i]->name));
}

static void warn_of_ignored_password(const struct acl *a)
{
    if (node_options(a->node)->client.requirepass.n && acl_default_is_open(a))
        log_warning("WARNING: requirepass has no effect, because the user default is defined with nopass. Clients "
                    "need no password. Replace that rule with a password.");
}

int acl_start(struct acl *a)
{
    if (!file_of(a)[0]) {
        int n = start_with_lines(a, false);
        warn_of_disabled(a);
        warn_of_ignored_password(a);
        return n < 0 ? n : 0;
    }
    if (start_with_lines(a, true) > 0) {
        log_warning(
            "Users cannot be defined in both the configuration file and an aclfile. Define them in only one place.");
        return -EINVAL;
    }
    struct buf error = BUF_INIT(BUF_UNLIMITED);
    unsigned mode;
    bool is_restart = supervisor_state() && io_file_mode(RUNNING_USERS, &mode) == 0;
    int r = load_from(a, is_restart ? RUNNING_USERS : file_of(a), &error);
    if (r < 0)
        log_warning("Aborting startup because of ACL errors: %s", buf_cstr(&error));
    else
        warn_of_ignored_password(a);
    buf_done(&error);
    return r;
}

struct acl *acl_new(struct node *node)
{
    struct acl *a = mem_zalloc(sizeof(*a));
    a->node = node;
    a->usage = usage_new(a);
    take_over(a, new_default());
    acl_set_password(a, node_options(node)->client.requirepass);
    return a;
}

void acl_free(struct acl *a)
{
    if (!a)
        return;
    usage_free(a->usage);
    free_users(a);
    mem_free(a);
}
