/* See acl_databases.h. */
#include "server/clients/acl_databases.h"

#include <limits.h>

#include "common/memory/alloc.h"
#include "common/num.h"
#include "server/base/command_docs.h"

enum { PREFIX_BYTES = sizeof("db=") - 1 };

void acl_databases_done(struct acl_databases *d)
{
    mem_free(d->ids);
    *d = (struct acl_databases){ 0 };
}

void acl_databases_copy(struct acl_databases *to, const struct acl_databases *from)
{
    *to = *from;
    to->ids = from->n ? mem_dup(from->ids, from->n * sizeof(*from->ids)) : NULL;
}

/* ---- rules ---- */

static bool is_list(struct bytes rule)
{
    return rule.n >= PREFIX_BYTES && bytes_is(bytes_of(rule.p, PREFIX_BYTES), "db=");
}

bool acl_databases_is_rule(struct bytes rule)
{
    return is_list(rule) || bytes_is(rule, "alldbs") || bytes_is(rule, "resetdbs");
}

static const char *read_list(struct acl_databases *d, struct bytes list)
{
    d->ids = mem_alloc((list.n / 2 + 1) * sizeof(*d->ids));
    for (size_t i = 0, begin = 0; i <= list.n; i++) {
        int64_t id;
        if (i < list.n && list.p[i] != ',')
            continue;
        if (!num_parse_i64(bytes_of(list.p + begin, i - begin), &id))
            return "Syntax error";
        if (id < 0 || id > INT_MAX)
            return "The provided database ID is out of range";
        d->ids[d->n++] = (int)id;
        begin = i + 1;
    }
    return NULL;
}

const char *acl_databases_apply(struct acl_databases *d, struct bytes rule)
{
    struct acl_databases next = { .restricted = !bytes_is(rule, "alldbs") };
    const char *why = is_list(rule) ? read_list(&next, bytes_of(rule.p + PREFIX_BYTES, rule.n - PREFIX_BYTES)) : NULL;
    acl_databases_done(why ? &next : d);
    if (!why)
        *d = next;
    return why;
}

void acl_databases_text(const struct acl_databases *d, struct buf *b)
{
    if (d->n == 0)
        (void)buf_append_str(b, d->restricted ? "resetdbs" : "alldbs");
    for (size_t i = 0; i < d->n; i++)
        (void)buf_printf(b, "%s%d", i ? "," : "db=", d->ids[i]);
}

/* ---- checks ---- */

bool acl_databases_have(const struct acl_databases *d, int64_t id)
{
    for (size_t i = 0; i < d->n; i++)
        if (d->ids[i] == id)
            return true;
    return !d->restricted;
}

static bool is_one_of(const struct command_entry *cmd, const char *const *names)
{
    for (; *names; names++)
        if (strcmp(cmd->full_name, *names) == 0)
            return true;
    return false;
}

static bool uses_all_databases(const struct command_entry *cmd)
{
    static const char *const names[] = {
        "flushall", "trimslots", "cluster|flushslot", "debug", "monitor", "psync", "sync", NULL,
    };
    return is_one_of(cmd, names);
}

static bool uses_selected_database(const struct command_entry *cmd)
{
    static const char *const keyless[] = { "cluster|countkeysinslot", "cluster|getkeysinslot", "clusterscan", NULL };
    const unsigned data = 1u << ACL_CAT_KEYSPACE | 1u << ACL_CAT_READ | 1u << ACL_CAT_WRITE;
    const struct command_docs *docs = command_docs(cmd);
    if ((cmd->row->flags & CMD_PUBSUB) || command_is(cmd, "select") || command_is(cmd, "swapdb"))
        return false;
    return cmd->row->keys.first || (cmd->row->flags & CMD_MOVABLE_KEYS) || (docs && (docs->acl & data)) ||
           is_one_of(cmd, keyless);
}

static bool names_database(const struct command_entry *cmd, const struct bytes *argv, int i)
{
    if (command_is(cmd, "select") || command_is(cmd, "swapdb"))
        return true;
    if (command_is(cmd, "copy"))
        return i > 3 && bytes_is(argv[i - 1], "db");
    return command_is(cmd, "move") && i == 2;
}

bool acl_databases_allow(const struct acl_databases *d, int db, const struct command_entry *cmd, int argc,
                         const struct bytes *argv, int *ret_at)
{
    *ret_at = 0;
    if (!d->restricted)
        return true;
    if (uses_all_databases(cmd) || (uses_selected_database(cmd) && !acl_databases_have(d, db)))
        return false;
    for (int i = 1; i < argc; i++) {
        int64_t id;
        if (!names_database(cmd, argv, i) || (num_parse_i64(argv[i], &id) && acl_databases_have(d, id)))
            continue;
        *ret_at = i;
        return false;
    }
    return true;
}
