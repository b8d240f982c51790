/* CLUSTER SHARED: the users and settings that belong to the cluster, for tools that use the normal port. */
#include "server/commands/admin/cluster_cmd.h"

#include "server/base/config.h"
#include "server/base/parts.h"
#include "server/clients/acl_log.h"
#include "server/clients/acl_user.h"
#include "server/clients/client.h"
#include "server/clients/wait.h"
#include "server/drivers/shared/shared.h"
#include "server/request/gates.h"

struct listing {
    struct call *call;
    enum shared_finding kind;
    int64_t n;
};

static void put_finding(void *listing, enum shared_finding kind, const char *text)
{
    struct listing *l = listing;
    if (kind != l->kind)
        return;
    resp_bulk_str(l->call->w, text);
    l->n++;
}

static void put_findings(struct call *c, const char *name, enum shared_finding kind)
{
    struct listing l = { c, kind, 0 };
    resp_bulk_str(c->w, name);
    struct writer_mark mark = resp_later(c->w);
    shared_driver_findings(c->node, put_finding, &l);
    resp_later_array(c->w, mark, l.n);
}

static void put_per_node_directives(struct call *c)
{
    const struct config *config = node_config(c->node);
    resp_bulk_str(c->w, "per-node-directives");
    struct writer_mark mark = resp_later(c->w);
    int64_t n = 0;
    for (int i = 0; i < config_count(config); i++) {
        const struct config_row *row = config_row_at(config, i);
        if (!(row->flags & CONFIG_PER_NODE))
            continue;
        resp_bulk_str(c->w, row->name);
        if (row->alias)
            resp_bulk_str(c->w, row->alias);
        n += row->alias ? 2 : 1;
    }
    resp_later_array(c->w, mark, n);
}

static void reply_status(struct call *c)
{
    struct shared_report report = shared_driver_report(c->node);
    shared_driver_read_files(c->node);
    resp_map(c->w, 7);
    resp_bulk_str(c->w, "state");
    resp_bulk_str(c->w, report.state);
    resp_bulk_str(c->w, "entries");
    resp_int(c->w, (int64_t)report.entries);
    resp_bulk_str(c->w, "bytes");
    resp_int(c->w, (int64_t)report.bytes);
    put_findings(c, "overridden-directives", SHARED_OVERRIDES_DIRECTIVE);
    put_findings(c, "overridden-users", SHARED_OVERRIDES_USER);
    put_findings(c, "failures", SHARED_FAILURE);
    put_per_node_directives(c);
}

struct item_listing {
    struct writer *w;
    bool shows_directives, shows_users;
    int64_t n;
};

static void put_item(void *listing, const struct shared_item *item)
{
    struct item_listing *l = listing;
    if (!(item->is_user ? l->shows_users : l->shows_directives))
        return;
    resp_map(l->w, 8);
    resp_bulk_str(l->w, "kind");
    resp_bulk_str(l->w, item->is_user ? "user" : "directive");
    resp_bulk_str(l->w, "name");
    resp_bulk(l->w, item->name);
    resp_bulk_str(l->w, "state");
    resp_bulk_str(l->w, item->state);
    resp_bulk_str(l->w, "value");
    resp_bulk(l->w, item->value);
    resp_bulk_str(l->w, "origin");
    resp_bulk_str(l->w, item->origin);
    resp_bulk_str(l->w, "line");
    resp_bulk_str(l->w, item->place);
    resp_bulk_str(l->w, "line-differs");
    resp_int(l->w, item->line_differs);
    resp_bulk_str(l->w, "files-value");
    resp_bulk(l->w, item->files_value);
    l->n++;
}

static bool may_run(const struct call *c, int argc, const struct bytes *argv)
{
    int at;
    const struct command_entry *cmd = command_resolve_whole(argv, argc);
    if (!cmd)
        return false;
    return !(c->client->flags & CLIENT_RESTRICTED) ||
           acl_check(c->client->user, db_id(c->db), cmd, argc, argv, &at) == ACL_ALLOWED;
}

/* The values include passwords, so a client gets only the kinds that it could read with the usual command. */
static void reply_entries(struct call *c)
{
    struct item_listing l = {
        .w = c->w,
        .shows_directives = may_run(c, 3, (const struct bytes[]){ BYTES("CONFIG"), BYTES("GET"), BYTES("*") }),
        .shows_users = may_run(c, 2, (const struct bytes[]){ BYTES("ACL"), BYTES("LIST") }),
    };
    struct writer_mark mark = resp_later(c->w);
    shared_driver_read_files(c->node);
    shared_driver_items(c->node, put_item, &l);
    resp_later_array(c->w, mark, l.n);
}

/* The client needs the permission for the command itself, and rename-command must not have removed it. */
static const struct command_entry *find_allowed(struct call *c, int argc, const struct bytes *argv)
{
    const struct command_entry *cmd = command_resolve_whole(argv, argc);
    if (!cmd || !command_arity_ok(cmd->row, argc)) {
        reply_error(c, "ERR unknown command or wrong number of arguments");
        return NULL;
    }
    struct buf why = BUF_INIT(BUF_UNLIMITED);
    (void)buf_append_str(&why, "NOPERM ");
    if ((c->client->flags & CLIENT_RESTRICTED) && gate_forbids(c->client, c->db, cmd, argc, argv, ACL_TOPLEVEL, &why)) {
        resp_error(c->w, buf_bytes(&why));
        cmd = NULL;
    }
    buf_done(&why);
    return cmd;
}

static void run_change(struct call *c)
{
    const struct command_entry *cmd = find_allowed(c, c->argc - 2, c->argv + 2);
    enum shared_verb verb = cmd ? shared_driver_classify(c->node, cmd, c->argc - 2, c->argv + 2) : SHARED_NO_CHANGE;
    if (verb != SHARED_NO_CHANGE && verb != SHARED_SAVE_USERS)
        shared_driver_call(c, verb, c->argc - 4, c->argv + 4);
    else if (cmd)
        reply_error(c, "ERR This command changes nothing that the cluster shares");
}

static void run_reset(struct call *c)
{
    bool is_user = arg_is(c, 3, "user");
    const struct bytes like[] = { is_user ? BYTES("ACL") : BYTES("CONFIG"), is_user ? BYTES("SETUSER") : BYTES("SET"),
                                  BYTES("x"), BYTES("x") };
    if (c->argc < 5 || (!is_user && !arg_is(c, 3, "directive")))
        reply_syntax_error(c);
    else if (find_allowed(c, 4, like))
        shared_driver_call(c, is_user ? SHARED_ACL_RESET : SHARED_CONFIG_RESET, c->argc - 4, c->argv + 4);
}

static void run_discard(struct call *c)
{
    if (c->client->flags & CLIENT_RESTRICTED)
        reply_error(c, "NOPERM Discarding the shared users and settings requires +@all ~* &*");
    else if (!shared_driver_discard(c->node, c->argc == 3))
        reply_error(c, "ERR Only a node with a cluster secret, and without peers and slots, can discard its table");
    else
        reply_ok(c);
}

void cmd_cluster_shared(struct call *c)
{
    for (int i = 4; i < c->argc; i++)
        call_redact(c, i);
    if (!node_cluster(c->node))
        reply_error(c, "ERR This instance has cluster support disabled");
    else if (c->argc == 2)
        reply_status(c);
    else if (c->argc == 3 && arg_is(c, 2, "entries"))
        reply_entries(c);
    else if (arg_is(c, 2, "discard") && (c->argc == 3 || (c->argc == 4 && arg_is(c, 3, "on-join"))))
        run_discard(c);
    else if (!shared_driver_is_active(c->node))
        reply_error(c, "ERR The cluster shares users and settings only while all its nodes require a cluster-secret");
    else if (arg_is(c, 2, "reset"))
        run_reset(c);
    else
        run_change(c);
    if (c->client->wait) /* SLOWLOG gets the request when the wait ends, without the marks of call_redact. */
        c->client->wait->shown = kept_new(4, c->argv, NULL);
}
