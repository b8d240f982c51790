/* See acl_rules.h. */
#include "server/clients/acl_rules.h"

#include <ctype.h>

#include "common/memory/alloc.h"
#include "common/glob_index.h"

static const char syntax_error[] = "Syntax error";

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
    case '-': return acl_commands_add(&r->commands, rule.p[0] == '+', rest);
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
        return acl_commands_add(&r->commands, bytes_is(rule, "allcommands"), BYTES("@all"));
    else
        return apply_signed(r, rule);
    return NULL;
}

/* ---- life ---- */

void acl_rights_init(struct acl_rights *r, bool all_channels)
{
    *r = (struct acl_rights){ .channels = { .all = all_channels } };
    acl_commands_init(&r->commands);
}

void acl_rights_done(struct acl_rights *r)
{
    acl_commands_done(&r->commands);
    patterns_clear(&r->keys);
    patterns_clear(&r->channels);
    acl_databases_done(&r->databases);
}

void acl_rights_copy(struct acl_rights *to, const struct acl_rights *from)
{
    *to = (struct acl_rights){ 0 };
    acl_commands_copy(&to->commands, &from->commands);
    patterns_copy(&to->keys, &from->keys);
    patterns_copy(&to->channels, &from->channels);
    acl_databases_copy(&to->databases, &from->databases);
}

/* ---- checks ---- */

bool acl_rights_are_full(const struct acl_rights *r)
{
    return r->keys.all && r->channels.all && !r->databases.restricted && acl_commands_are_all(&r->commands);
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
    if (!acl_commands_allow(&r->commands, cmd, argc, argv))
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
    acl_commands_text(&r->commands, b);
}
