/* See acl_commands.h. */
#include "server/clients/acl_commands.h"

#include <ctype.h>

#include "common/memory/alloc.h"
#include "common/text.h"
#include "server/base/command_docs.h"
#include "server/clients/acl_foreign_names.h"

enum target_kind {
    TARGET_ALL,
    TARGET_CATEGORY,
    TARGET_COMMAND,   /* with its subcommands */
    TARGET_FIRST_ARG, /* a command with one value of its first argument */
    TARGET_FOREIGN,   /* a name that only other servers know; it matches nothing */
};

struct target {
    enum target_kind kind;
    int category;
    const struct command_entry *cmd;
    struct bytes first_arg;
};

struct acl_command_rule {
    bool allows;
    struct target target; /* `first_arg` points into `name`. */
    size_t name_n;
    char name[]; /* the target as ACL LIST prints it */
};

static struct bytes name_of(const struct acl_command_rule *rule)
{
    return bytes_of(rule->name, rule->name_n);
}

/* ---- parsing ---- */

/* Rules name commands as they are called without rename-command. The new name works too: files that older versions
 * saved have it. */
static const struct command_entry *find_command(struct bytes name)
{
    const struct command_entry *cmd = command_find_original(name);
    return cmd ? cmd : command_find(name);
}

static bool is_one_word(struct bytes text)
{
    for (size_t i = 0; i < text.n; i++)
        if (isspace((unsigned char)text.p[i]) || text.p[i] == '\0')
            return false;
    return text.n > 0;
}

/* Returns false if the text names nothing. A first argument is not validated here. */
static bool resolve(struct bytes text, struct target *t)
{
    bool is_category = text.n > 0 && text.p[0] == '@';
    *t = (struct target){
        .category = is_category ? acl_category_find(bytes_of(text.p + 1, text.n - 1)) : -1,
        .cmd = is_category ? NULL : find_command(text),
    };
    if (bytes_is(text, "@all"))
        t->kind = TARGET_ALL;
    else if (t->category >= 0)
        t->kind = TARGET_CATEGORY;
    else if (t->cmd)
        t->kind = TARGET_COMMAND;
    else
        t->kind = acl_is_newer_name(text) ? TARGET_FOREIGN : TARGET_FIRST_ARG;
    if (t->kind != TARGET_FIRST_ARG)
        return true;
    const char *bar = is_category ? NULL : memrchr(text.p, '|', text.n);
    if (!bar)
        return false;
    size_t command_n = (size_t)(bar - text.p);
    t->cmd = find_command(bytes_of(text.p, command_n));
    t->first_arg = bytes_of(bar + 1, text.n - command_n - 1);
    return t->cmd != NULL;
}

static const char *parse(bool allows, struct bytes text, struct target *t)
{
    static const char unknown[] = "Unknown command or category name in ACL";
    if (!resolve(text, t))
        return unknown;
    if (t->kind != TARGET_FIRST_ARG)
        return NULL;
    if (!allows)
        return unknown;
    if (t->cmd->parent)
        return "Allowing first-arg of a subcommand is not supported";
    if (!is_one_word(t->first_arg))
        return "Syntax error";
    return t->cmd->row->flags & CMD_CONTAINER ? unknown : NULL;
}

/* `text` is the name of a target that is not a command. */
static struct acl_command_rule *rule_new(bool allows, struct target t, struct bytes text)
{
    struct bytes head = t.cmd ? bytes_of_str(t.cmd->full_name) : text;
    size_t n = head.n + (t.first_arg.n ? 1 + t.first_arg.n : 0);
    struct acl_command_rule *rule = mem_alloc(sizeof(*rule) + n);
    *rule = (struct acl_command_rule){ .allows = allows, .target = t, .name_n = n };
    memcpy(rule->name, head.p, head.n);
    if (t.first_arg.n) {
        rule->name[head.n] = '|';
        rule->target.first_arg.p = memcpy(rule->name + head.n + 1, t.first_arg.p, t.first_arg.n);
    }
    text_lower(rule->name, n);
    return rule;
}

/* ---- the list ---- */

static size_t cache_bytes(void)
{
    return ((size_t)command_ids() + 63) / 64 * sizeof(struct acl_decisions);
}

/* True if `later` matches whatever `earlier` does, judging by the names alone. ACL LIST omits `earlier` then. */
static bool hides(const struct acl_command_rule *later, const struct acl_command_rule *earlier)
{
    size_t n = later->name_n;
    if (later->target.kind == TARGET_ALL)
        return true;
    bool is_within = earlier->name_n > n && earlier->name[n] == '|';
    return bytes_eq(name_of(later), is_within ? bytes_of(earlier->name, n) : name_of(earlier));
}

static void append(struct acl_commands *list, struct acl_command_rule *take)
{
    size_t kept = 0;
    for (size_t i = 0; i < list->n; i++) {
        if (hides(take, list->rules[i]))
            mem_free(list->rules[i]);
        else
            list->rules[kept++] = list->rules[i];
    }
    list->n = kept + 1;
    list->rules = mem_realloc(list->rules, list->n * sizeof(*list->rules));
    list->rules[kept] = take;
    if (take->target.kind == TARGET_ALL || (!take->allows && take->target.kind != TARGET_FOREIGN))
        list->has_denied = !take->allows;
    memset(list->cache, 0, cache_bytes());
}

const char *acl_commands_add(struct acl_commands *list, bool allows, struct bytes target)
{
    struct target t;
    const char *error = parse(allows, target, &t);
    if (!error)
        append(list, rule_new(allows, t, target));
    return error;
}

void acl_commands_init(struct acl_commands *list)
{
    *list = (struct acl_commands){ .cache = mem_alloc(cache_bytes()) };
    append(list, rule_new(false, (struct target){ .kind = TARGET_ALL }, BYTES("@all")));
}

void acl_commands_done(struct acl_commands *list)
{
    for (size_t i = 0; i < list->n; i++)
        mem_free(list->rules[i]);
    mem_free(list->rules);
    mem_free(list->cache);
}

void acl_commands_copy(struct acl_commands *to, const struct acl_commands *from)
{
    to->n = from->n;
    to->has_denied = from->has_denied;
    to->rules = mem_alloc(from->n * sizeof(*to->rules));
    to->cache = mem_zalloc(cache_bytes());
    for (size_t i = 0; i < from->n; i++)
        to->rules[i] = rule_new(from->rules[i]->allows, from->rules[i]->target, name_of(from->rules[i]));
}

void acl_commands_text(const struct acl_commands *list, struct buf *b)
{
    for (size_t i = 0; i < list->n; i++) {
        if (i > 0)
            (void)buf_append_char(b, ' ');
        (void)buf_append_char(b, list->rules[i]->allows ? '+' : '-');
        (void)buf_append(b, name_of(list->rules[i]));
    }
}

/* ---- decisions ---- */

bool acl_commands_are_all(const struct acl_commands *list)
{
    return !list->has_denied;
}

static bool covers(const struct target *t, const struct command_entry *cmd)
{
    switch (t->kind) {
    case TARGET_ALL: return true;
    case TARGET_CATEGORY: return command_docs(cmd) && (command_docs(cmd)->acl >> t->category & 1);
    case TARGET_COMMAND: return t->cmd == cmd || t->cmd == cmd->parent;
    default: return false;
    }
}

bool acl_commands_decide(const struct acl_commands *list, const struct command_entry *cmd, int argc,
                         const struct bytes *argv)
{
    bool depends_on_argument = false, argument_matches = false;
    size_t last = list->n - 1;
    for (; !covers(&list->rules[last]->target, cmd); last--) {
        const struct target *t = &list->rules[last]->target;
        if (t->kind != TARGET_FIRST_ARG || t->cmd != cmd)
            continue;
        depends_on_argument = true;
        argument_matches |=
            argc > 1 && argv[1].n == t->first_arg.n && strncasecmp(argv[1].p, t->first_arg.p, argv[1].n) == 0;
    }
    bool always = list->rules[last]->allows || (cmd->row->flags & CMD_NO_AUTH);
    uint64_t bit = (uint64_t)1 << (cmd->id % 64);
    if (always)
        list->cache[cmd->id / 64].allowed |= bit;
    else if (!depends_on_argument)
        list->cache[cmd->id / 64].denied |= bit;
    return always || argument_matches; /* A rule with a first argument can only allow. */
}
