/* See acl_rules.h. */
#include "server/clients/acl_rules.h"

#include <ctype.h>

#include "common/memory/alloc.h"
#include "common/glob_index.h"
#include "server/base/command_docs.h"
#include "server/clients/acl_foreign_names.h"

static const char syntax_error[] = "Syntax error";
static const char unknown_command[] = "Unknown command or category name in ACL";

/* ---- patterns ---- */

enum { UNINDEXED_MAX = 4 }; /* Most users have few patterns, and an index would take several times their memory. */

static void patterns_clear(struct acl_patterns *p)
{
    glob_index_free(p->index);
    for (size_t i = 0; i < p->n; i++)
        mem_free(p->v[i]);
    mem_free(p->v);
    *p = (struct acl_patterns){ 0 };
}

static void patterns_append(struct acl_patterns *p, struct bytes text, unsigned access)
{
    struct acl_pattern *one = mem_alloc(sizeof(*one) + text.n);
    one->n = text.n;
    one->access = access;
    memcpy(one->text, text.p, text.n);
    one->glob = glob_prepare(bytes_of(one->text, one->n));
    p->v = mem_realloc(p->v, (p->n + 1) * sizeof(struct acl_pattern *));
    p->v[p->n++] = one;
    if (p->n <= UNINDEXED_MAX)
        return;
    size_t indexed = p->index ? p->n - 1 : 0;
    if (!p->index)
        p->index = glob_index_new();
    for (size_t i = indexed; i < p->n; i++)
        (void)glob_index_add(p->index, p->v[i]->glob.pattern, p->v[i]);
}

static struct acl_pattern *patterns_find(const struct acl_patterns *p, struct bytes text)
{
    if (p->index)
        return glob_index_find(p->index, text);
    for (size_t i = 0; i < p->n; i++)
        if (bytes_eq(p->v[i]->glob.pattern, text))
            return p->v[i];
    return NULL;
}

static void patterns_add(struct acl_patterns *p, struct bytes text, unsigned access)
{
    struct acl_pattern *known = patterns_find(p, text);
    if (known)
        known->access |= access;
    else
        patterns_append(p, text, access);
}

static void patterns_copy(struct acl_patterns *to, const struct acl_patterns *from)
{
    *to = (struct acl_patterns){ .all = from->all };
    for (size_t i = 0; i < from->n; i++)
        patterns_append(to, bytes_of(from->v[i]->text, from->v[i]->n), from->v[i]->access);
}

static bool grants(void *ctx, void *item)
{
    unsigned access = *(const unsigned *)ctx;
    return (((const struct acl_pattern *)item)->access & access) == access;
}

static bool patterns_allow(const struct acl_patterns *p, struct bytes name, unsigned access)
{
    if (p->all)
        return true;
    if (p->index)
        return glob_index_search(p->index, name, grants, &access);
    for (size_t i = 0; i < p->n; i++)
        if (grants(&access, p->v[i]) && glob_test(&p->v[i]->glob, name))
            return true;
    return false;
}

static bool has_blanks(struct bytes b)
{
    for (size_t i = 0; i < b.n; i++)
        if (isspace((unsigned char)b.p[i]) || b.p[i] == '\0')
            return true;
    return false;
}

/* ---- commands ---- */

static size_t bitmap_bytes(void)
{
    return ((size_t)command_ids() + 63) / 64 * sizeof(uint64_t);
}

static bool bit(const struct acl_rights *r, int id)
{
    return r->commands[id / 64] >> (id % 64) & 1;
}

static void set_bit(struct acl_rights *r, const struct command_entry *cmd, bool on)
{
    uint64_t mask = 1ull << (cmd->id % 64);
    r->commands[cmd->id / 64] = on ? r->commands[cmd->id / 64] | mask : r->commands[cmd->id / 64] & ~mask;
}

static void forget_first_args(struct acl_rights *r, int id /* -1: of all */)
{
    size_t kept = 0;
    for (size_t i = 0; i < r->first_args_n; i++) {
        if (id < 0 || r->first_args[i].id == id)
            mem_free(r->first_args[i].text);
        else
            r->first_args[kept++] = r->first_args[i];
    }
    r->first_args_n = kept;
}

/* With its subcommands. */
static void set_command(struct acl_rights *r, const struct command_entry *cmd, bool on)
{
    set_bit(r, cmd, on);
    forget_first_args(r, cmd->id);
    for (int i = 0; i < cmd->subs_n; i++)
        set_bit(r, &cmd->subs[i], on);
}

static void set_all(struct acl_rights *r, bool on)
{
    memset(r->commands, on ? 0xff : 0, bitmap_bytes());
    forget_first_args(r, -1);
    r->all_commands = on;
    buf_clear(&r->text);
    (void)buf_append_str(&r->text, on ? "+@all" : "-@all");
}

static void set_category(struct acl_rights *r, int category, bool on)
{
    for (int id = 0; id < command_ids(); id++) {
        const struct command_entry *cmd = command_by_id(id);
        const struct command_docs *d = command_docs(cmd);
        if (!d || !(d->acl & 1u << category))
            continue;
        set_bit(r, cmd, on);
        forget_first_args(r, id);
    }
}

/* "config|get" is about "config" too. */
static bool is_about(struct bytes rule, struct bytes name)
{
    return rule.n >= name.n && !strncasecmp(rule.p, name.p, name.n) && (rule.n == name.n || rule.p[name.n] == '|');
}

/* What was said of the same commands before counts no longer. */
static void note_rule(struct acl_rights *r, char sign, struct bytes name)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    struct bytes old = buf_bytes(&r->text);
    while (old.n) {
        const char *end = memchr(old.p, ' ', old.n);
        struct bytes rule = bytes_of(old.p, end ? (size_t)(end - old.p) : old.n);
        old = bytes_of(rule.p + rule.n + (end != NULL), old.n - rule.n - (end != NULL));
        if (is_about(bytes_of(rule.p + 1, rule.n - 1), name))
            continue;
        (void)buf_append(&b, rule);
        (void)buf_append_char(&b, ' ');
    }
    (void)buf_append_char(&b, sign);
    for (size_t i = 0; i < name.n; i++)
        (void)buf_append_char(&b, (char)tolower((unsigned char)name.p[i]));
    buf_done(&r->text);
    r->text = b;
}

/* Rules name commands as they are called without rename-command. The new name works too: files that older versions
 * saved have it. */
static const struct command_entry *find_command(struct bytes name)
{
    const struct command_entry *cmd = command_find_original(name);
    return cmd ? cmd : command_find(name);
}

/* "+select|0" */
static const char *apply_first_arg(struct acl_rights *r, struct bytes name, bool on)
{
    const char *bar = memrchr(name.p, '|', name.n);
    const struct command_entry *cmd = bar && on ? find_command(bytes_of(name.p, (size_t)(bar - name.p))) : NULL;
    if (!cmd)
        return unknown_command;
    if (cmd->parent)
        return "Allowing first-arg of a subcommand is not supported";
    struct bytes arg = bytes_of(bar + 1, name.n - (size_t)(bar + 1 - name.p));
    if (arg.n == 0 || has_blanks(arg))
        return syntax_error;
    if (cmd->row->flags & CMD_CONTAINER)
        return unknown_command;
    if (!bit(r, cmd->id)) {
        r->first_args = mem_realloc(r->first_args, (r->first_args_n + 1) * sizeof(*r->first_args));
        r->first_args[r->first_args_n++] = (struct acl_first_arg){ cmd->id, mem_text(arg.p, arg.n) };
    }
    struct buf rule = BUF_INIT(BUF_UNLIMITED);
    (void)buf_append_str(&rule, cmd->full_name);
    (void)buf_append(&rule, bytes_of(bar, arg.n + 1));
    note_rule(r, '+', buf_bytes(&rule));
    buf_done(&rule);
    return NULL;
}

static const char *keep_as_text(struct acl_rights *r, struct bytes name, bool on)
{
    note_rule(r, on ? '+' : '-', name);
    return NULL;
}

static const char *apply_command(struct acl_rights *r, struct bytes name, bool on)
{
    const struct command_entry *cmd = find_command(name);
    if (!cmd)
        return acl_is_newer_name(name) ? keep_as_text(r, name, on) : apply_first_arg(r, name, on);
    set_command(r, cmd, on);
    r->all_commands = r->all_commands && on;
    note_rule(r, on ? '+' : '-', bytes_of_str(cmd->full_name));
    return NULL;
}

static const char *apply_commands(struct acl_rights *r, struct bytes name, bool on)
{
    if (bytes_is(name, "@all")) {
        set_all(r, on);
        return NULL;
    }
    if (name.n == 0 || name.p[0] != '@')
        return apply_command(r, name, on);
    int category = acl_category_find(bytes_of(name.p + 1, name.n - 1));
    if (category < 0)
        return acl_is_newer_name(name) ? keep_as_text(r, name, on) : unknown_command;
    set_category(r, category, on);
    r->all_commands = r->all_commands && on;
    note_rule(r, on ? '+' : '-', name);
    return NULL;
}

/* ---- rules ---- */

static const char *allow_all(struct acl_patterns *p)
{
    patterns_clear(p);
    p->all = true;
    return NULL;
}

static const char *apply_key(struct acl_rights *r, struct bytes pattern, unsigned access)
{
    if (has_blanks(pattern))
        return syntax_error;
    patterns_add(&r->keys, pattern, access);
    return NULL;
}

/* "%RW~pattern" */
static const char *apply_key_with_access(struct acl_rights *r, struct bytes rule)
{
    unsigned access = 0;
    size_t i = 1;
    for (; i < rule.n && rule.p[i] != '~'; i++) {
        char letter = (char)toupper((unsigned char)rule.p[i]);
        unsigned bit_of = letter == 'R' ? ACL_READS : letter == 'W' ? ACL_WRITES : 0;
        if (!bit_of || (access & bit_of))
            return syntax_error;
        access |= bit_of;
    }
    return access && i < rule.n ? apply_key(r, bytes_of(rule.p + i + 1, rule.n - i - 1), access) : syntax_error;
}

static const char *apply_channel(struct acl_rights *r, struct bytes pattern)
{
    if (has_blanks(pattern))
        return syntax_error;
    patterns_add(&r->channels, pattern, 0);
    return NULL;
}

/* Rules with a sign in front. */
static const char *apply_signed(struct acl_rights *r, struct bytes rule)
{
    struct bytes rest = bytes_of(rule.p + 1, rule.n - 1);
    switch (rule.p[0]) {
    case '~':
    case '%':
        if (r->keys.all)
            return "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any "
                   "effect. Try 'resetkeys' to start with an empty list of patterns";
        return rule.p[0] == '%' ? apply_key_with_access(r, rule) : apply_key(r, rest, ACL_READS | ACL_WRITES);
    case '&':
        if (r->channels.all)
            return "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have "
                   "any effect. Try 'resetchannels' to start with an empty list of channels";
        return apply_channel(r, rest);
    case '+':
    case '-': return apply_commands(r, rest, rule.p[0] == '+');
    default: return syntax_error;
    }
}

const char *acl_rights_apply(struct acl_rights *r, struct bytes rule)
{
    if (rule.n == 0)
        return NULL;
    if (bytes_is(rule, "allkeys") || bytes_is(rule, "~*"))
        return allow_all(&r->keys);
    if (bytes_is(rule, "allchannels") || bytes_is(rule, "&*"))
        return allow_all(&r->channels);
    if (acl_databases_is_rule(rule))
        return acl_databases_apply(&r->databases, rule);
    if (bytes_is(rule, "resetkeys"))
        patterns_clear(&r->keys);
    else if (bytes_is(rule, "resetchannels"))
        patterns_clear(&r->channels);
    else if (bytes_is(rule, "allcommands") || bytes_is(rule, "nocommands"))
        set_all(r, bytes_is(rule, "allcommands"));
    else
        return apply_signed(r, rule);
    return NULL;
}

/* ---- life ---- */

void acl_rights_init(struct acl_rights *r, bool all_channels)
{
    *r = (struct acl_rights){ .text = BUF_INIT(BUF_UNLIMITED), .channels = { .all = all_channels } };
    r->commands = mem_zalloc(bitmap_bytes());
    set_all(r, false);
}

void acl_rights_done(struct acl_rights *r)
{
    forget_first_args(r, -1);
    mem_free(r->first_args);
    mem_free(r->commands);
    patterns_clear(&r->keys);
    patterns_clear(&r->channels);
    acl_databases_done(&r->databases);
    buf_done(&r->text);
}

void acl_rights_copy(struct acl_rights *to, const struct acl_rights *from)
{
    acl_rights_init(to, false);
    memcpy(to->commands, from->commands, bitmap_bytes());
    to->all_commands = from->all_commands;
    for (size_t i = 0; i < from->first_args_n; i++) {
        to->first_args = mem_realloc(to->first_args, (i + 1) * sizeof(*to->first_args));
        to->first_args[i] = (struct acl_first_arg){ from->first_args[i].id, mem_strdup(from->first_args[i].text) };
        to->first_args_n = i + 1;
    }
    buf_clear(&to->text);
    (void)buf_append(&to->text, buf_bytes(&from->text));
    patterns_copy(&to->keys, &from->keys);
    patterns_copy(&to->channels, &from->channels);
    acl_databases_copy(&to->databases, &from->databases);
}

/* ---- checks ---- */

bool acl_rights_are_full(const struct acl_rights *r)
{
    return r->all_commands && r->keys.all && r->channels.all && !r->databases.restricted;
}

static bool may_run(const struct acl_rights *r, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    if (r->all_commands || bit(r, cmd->id) || (cmd->row->flags & CMD_NO_AUTH))
        return true;
    for (size_t i = 0; i < r->first_args_n && argc > 1; i++)
        if (r->first_args[i].id == cmd->id && bytes_is(argv[1], r->first_args[i].text))
            return true;
    return false;
}

/* access 0: that it is there, which anybody may know who may do anything with it. */
bool acl_rights_key(const struct acl_rights *r, struct bytes key, unsigned access)
{
    return patterns_allow(&r->keys, key, access);
}

bool acl_rights_channel(const struct acl_rights *r, struct bytes channel, bool is_pattern)
{
    if (!is_pattern)
        return patterns_allow(&r->channels, channel, 0);
    return r->channels.all || patterns_find(&r->channels, channel);
}

static enum acl_verdict check_keys(const struct acl_rights *r, const struct command_entry *cmd, int argc,
                                   const struct bytes *argv, int *ret_at)
{
    struct key_refs keys;
    enum acl_verdict v = ACL_ALLOWED;
    if (r->keys.all || command_keys(cmd, argv, argc, &keys) < 0)
        return ACL_ALLOWED;
    for (int i = 0; i < keys.n && v == ACL_ALLOWED; i++) {
        unsigned flags = keys.refs[i].flags;
        unsigned access =
            (flags & KEY_ACCESS ? ACL_READS : 0) | (flags & (KEY_UPDATE | KEY_INSERT | KEY_DELETE) ? ACL_WRITES : 0);
        if ((flags & KEY_NOT_KEY) || acl_rights_key(r, argv[keys.refs[i].index], access))
            continue;
        *ret_at = keys.refs[i].index;
        v = ACL_NO_KEY;
    }
    key_refs_done(&keys);
    return v;
}

/* Where the channels are: from argument 1 to the last, or the first only. */
static const struct {
    const char *name;
    bool several, patterns;
} channel_commands[] = {
    { "publish", false, false },   { "spublish", false, false }, { "subscribe", true, false },
    { "ssubscribe", true, false }, { "psubscribe", true, true },
};

static enum acl_verdict check_channels(const struct acl_rights *r, const struct command_entry *cmd, int argc,
                                       const struct bytes *argv, int *ret_at)
{
    if (r->channels.all || !(cmd->row->flags & CMD_PUBSUB) || cmd->parent)
        return ACL_ALLOWED;
    for (size_t k = 0; k < sizeof(channel_commands) / sizeof(*channel_commands); k++) {
        if (strcmp(cmd->row->name, channel_commands[k].name) != 0)
            continue;
        for (int i = 1; i < (channel_commands[k].several ? argc : 2); i++) {
            if (acl_rights_channel(r, argv[i], channel_commands[k].patterns))
                continue;
            *ret_at = i;
            return ACL_NO_CHANNEL;
        }
    }
    return ACL_ALLOWED;
}

enum acl_verdict acl_rights_check(const struct acl_rights *r, int db, const struct command_entry *cmd, int argc,
                                  const struct bytes *argv, int *ret_at)
{
    *ret_at = 0;
    if (!may_run(r, cmd, argc, argv))
        return ACL_NO_COMMAND;
    if (!acl_databases_allow(&r->databases, db, cmd, argc, argv, ret_at))
        return ACL_NO_DATABASE;
    enum acl_verdict v = check_keys(r, cmd, argc, argv, ret_at);
    return v == ACL_ALLOWED ? check_channels(r, cmd, argc, argv, ret_at) : v;
}

/* ---- text ---- */

static void separate(struct buf *b, size_t begin)
{
    if (b->n > begin)
        (void)buf_append_char(b, ' ');
}

void acl_rights_keys_text(const struct acl_rights *r, struct buf *b)
{
    static const char *const marks[] = { "", "%R~", "%W~", "~" };
    size_t begin = b->n;
    if (r->keys.all)
        (void)buf_append_str(b, "~*");
    for (size_t i = 0; i < r->keys.n; i++) {
        separate(b, begin);
        (void)buf_append_str(b, marks[r->keys.v[i]->access]);
        (void)buf_append(b, bytes_of(r->keys.v[i]->text, r->keys.v[i]->n));
    }
}

void acl_rights_channels_text(const struct acl_rights *r, struct buf *b)
{
    size_t begin = b->n;
    if (r->channels.all)
        (void)buf_append_str(b, "&*");
    for (size_t i = 0; i < r->channels.n; i++) {
        separate(b, begin);
        (void)buf_append_char(b, '&');
        (void)buf_append(b, bytes_of(r->channels.v[i]->text, r->channels.v[i]->n));
    }
}

void acl_rights_text(const struct acl_rights *r, struct buf *b)
{
    size_t begin = b->n;
    acl_rights_keys_text(r, b);
    separate(b, begin);
    if (!r->channels.all)
        (void)buf_append_str(b, r->channels.n ? "resetchannels " : "resetchannels");
    acl_rights_channels_text(r, b);
    (void)buf_append_char(b, ' ');
    if (r->databases.restricted) {
        acl_databases_text(&r->databases, b);
        (void)buf_append_char(b, ' ');
    }
    (void)buf_append(b, buf_bytes(&r->text));
}
