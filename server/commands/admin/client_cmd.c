/* CLIENT and its subcommands, but KILL and LIST's filters (client_kill.c) and tracking (client_tracking.c). */
#include "server/commands/admin/client_cmd.h"

#include <ctype.h>

#include "common/memory/alloc.h"
#include "common/num.h"
#include "server/clients/wait.h"
#include "server/clients/libraries.h"
#include "server/request/dispatch.h"
#include "server/base/parts.h"
#include "server/gateway/classes/classes.h"

static void cmd_client_getname(struct call *c)
{
    if (c->client->name)
        resp_bulk_str(c->w, c->client->name);
    else
        reply_null(c);
}

static void cmd_client_setname(struct call *c)
{
    if (client_set_name(c->client, c->argv[2]) < 0)
        reply_error(c, "ERR Client names cannot contain spaces, newlines or special characters.");
    else
        reply_ok(c);
}

static void cmd_client_setinfo(struct call *c)
{
    bool name = arg_is(c, 2, "lib-name");
    if (!name && !arg_is(c, 2, "lib-ver")) {
        resp_errorf(c->w, "ERR Unrecognized option '%.*s'", (int)c->argv[2].n, c->argv[2].p);
        return;
    }
    struct bytes text = c->argv[3];
    if (!client_text_ok(text)) {
        resp_errorf(c->w, "ERR %.*s cannot contain spaces, newlines or special characters.",
                    (int)c->argv[2].n, c->argv[2].p);
        return;
    }
    char **slot = name ? &c->client->lib_name : &c->client->lib_ver;
    struct libraries *libraries = clients_libraries(node_clients(c->node));
    libraries_leave(libraries, c->client);
    mem_free(*slot);
    *slot = text.n ? mem_text(text.p, text.n) : NULL;
    libraries_enter(libraries, c->client);
    reply_ok(c);
}

/* Words that are not known are those of later versions: no error. */
static void cmd_client_capa(struct call *c)
{
    for (int i = 2; i < c->argc; i++)
        c->client->capabilities |= arg_is(c, i, "redirect") ? CAPABLE_OF_REDIRECT : 0;
    reply_ok(c);
}

static void cmd_client_id(struct call *c)
{
    reply_int(c, (int64_t)c->client->id);
}

static void cmd_client_info(struct call *c)
{
    struct buf line = BUF_INIT(BUF_UNLIMITED);
    client_describe(c->client, &line);
    buf_append_char(&line, '\n');
    resp_verbatim(c->w, "txt", buf_bytes(&line));
    buf_done(&line);
}

static void cmd_client_reply(struct call *c)
{
    struct client *client = c->client;
    if (arg_is(c, 2, "on")) {
        client_set_reply_mode(client, CLIENT_REPLIES_ON);
        c->w = client_writer(client);
        reply_ok(c);
    } else if (arg_is(c, 2, "off")) {
        client_set_reply_mode(client, CLIENT_REPLIES_OFF);
    } else if (arg_is(c, 2, "skip")) {
        client_set_reply_mode(client, CLIENT_REPLIES_SKIP);
    } else {
        reply_syntax_error(c);
    }
}

/* ON or OFF at argv[2] into a flag. */
static void set_flag(struct call *c, unsigned flag)
{
    if (arg_is(c, 2, "on"))
        c->client->flags |= flag;
    else if (arg_is(c, 2, "off"))
        c->client->flags &= ~flag;
    else {
        reply_syntax_error(c);
        return;
    }
    reply_ok(c);
}

static void cmd_client_no_evict(struct call *c)
{
    set_flag(c, CLIENT_NO_EVICT);
}

static void cmd_client_no_touch(struct call *c)
{
    set_flag(c, CLIENT_NO_TOUCH);
}

static void cmd_client_unblock(struct call *c)
{
    bool error = arg_is(c, 3, "error");
    if (c->argc > 4) {
        reply_subcommand_error(c);
        return;
    }
    if (c->argc == 4 && !error && !arg_is(c, 3, "timeout")) {
        reply_error(c, "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
        return;
    }
    int64_t id;
    if (!arg_i64(c, 2, &id))
        return;
    struct client *target = client_by_id(node_clients(c->node), (uint64_t)id);
    bool done = target && gateway_shows_client(c->client, target, true) && wait_unblock(target, error);
    c->w = client_writer(c->client); /* the other client was written to */
    reply_int(c, done);
}

/* INFO lists the owners, so a name cannot contain its separators. */
static bool read_pause_owner(struct call *c, struct bytes name, char ret_owner[static PAUSE_OWNER_SIZE])
{
    bool valid = name.n > 0 && name.n < PAUSE_OWNER_SIZE;
    for (size_t i = 0; valid && i < name.n; i++)
        valid = isalnum((unsigned char)name.p[i]) || name.p[i] == '-' || name.p[i] == '_' || name.p[i] == '.';
    if (!valid) {
        reply_error(c, "ERR the owner of a pause must be 1 to 64 letters, digits, dashes, underscores or periods");
        return false;
    }
    memcpy(ret_owner, name.p, name.n);
    ret_owner[name.n] = '\0';
    return true;
}

static void cmd_client_pause(struct call *c)
{
    enum pause_kind kind = PAUSE_ALL;
    char owner[PAUSE_OWNER_SIZE];
    bool owned = c->argc == 6 && arg_is(c, 3, "write") && arg_is(c, 4, "owner");
    if (c->argc > 4 && !owned) {
        reply_subcommand_error(c);
        return;
    }
    if (owned && !read_pause_owner(c, c->argv[5], owner))
        return;
    if (c->argc == 4) {
        if (arg_is(c, 3, "write"))
            kind = PAUSE_WRITE;
        else if (!arg_is(c, 3, "all")) {
            reply_error(c, "ERR CLIENT PAUSE mode must be WRITE or ALL");
            return;
        }
    }
    int64_t ms;
    msec_t now = io_now_monotonic(node_io(c->node)) / 1000;
    if (!num_parse_i64(c->argv[2], &ms) || ms > INT64_MAX - now) {
        reply_error(c, "ERR timeout is not an integer or out of range");
        return;
    }
    if (ms < 0) {
        reply_error(c, "ERR timeout is negative");
        return;
    }
    if (!owned)
        dispatch_pause(node_dispatch(c->node), PAUSE_BY_COMMAND, kind, now + ms);
    if (owned && !dispatch_pause_for(node_dispatch(c->node), owner, now + ms))
        resp_errorf(c->w, "ERR at most %d owners can pause a server at the same time", PAUSE_OWNERS_MAX);
    else
        reply_ok(c);
}

static void cmd_client_unpause(struct call *c)
{
    char owner[PAUSE_OWNER_SIZE];
    if (c->argc == 2) {
        dispatch_unpause(node_dispatch(c->node), PAUSE_BY_COMMAND);
        reply_ok(c);
    } else if (c->argc != 4 || !arg_is(c, 2, "owner")) {
        reply_error(c, "ERR wrong number of arguments for 'client|unpause' command");
    } else if (read_pause_owner(c, c->argv[3], owner)) {
        resp_int(c->w, dispatch_unpause_for(node_dispatch(c->node), owner));
    }
}

#define OWN (CMD_NOSCRIPT | CMD_LOADING | CMD_STALE)
#define ADMIN (CMD_ADMIN | OWN)
static const struct command client_subs[] = {
    { "caching", cmd_client_caching, 3, OWN, NO_KEYS, NULL },
    { "capa", cmd_client_capa, -3, OWN | CMD_ALLOW_BUSY, NO_KEYS, NULL },
    { "getname", cmd_client_getname, 2, OWN, NO_KEYS, NULL },
    { "getredir", cmd_client_getredir, 2, OWN, NO_KEYS, NULL },
    { "help", reply_help, 2, CMD_LOADING | CMD_STALE, NO_KEYS, NULL },
    { "id", cmd_client_id, 2, OWN, NO_KEYS, NULL },
    { "info", cmd_client_info, 2, OWN, NO_KEYS, NULL },
    { "kill", cmd_client_kill, -3, ADMIN, NO_KEYS, NULL, ROUTING_ALL_NODES, MERGE_CUSTOM },
    { "list", cmd_client_list, -2, ADMIN, NO_KEYS, NULL, ROUTING_ALL_NODES, MERGE_CONCAT },
    { "no-evict", cmd_client_no_evict, 3, ADMIN, NO_KEYS, NULL },
    { "no-touch", cmd_client_no_touch, 3, OWN, NO_KEYS, NULL },
    { "pause", cmd_client_pause, -3, ADMIN, NO_KEYS, NULL, ROUTING_ALL_NODES, MERGE_FIRST },
    { "reply", cmd_client_reply, 3, OWN, NO_KEYS, NULL },
    { "setinfo", cmd_client_setinfo, 4, OWN, NO_KEYS, NULL },
    { "setname", cmd_client_setname, 3, OWN, NO_KEYS, NULL },
    { "tracking", cmd_client_tracking, -3, OWN, NO_KEYS, NULL },
    { "trackinginfo", cmd_client_trackinginfo, 2, OWN, NO_KEYS, NULL },
    { "unblock", cmd_client_unblock, -3, ADMIN, NO_KEYS, NULL, ROUTING_ALL_NODES, MERGE_SUM },
    { "unpause", cmd_client_unpause, -2, ADMIN, NO_KEYS, NULL, ROUTING_ALL_NODES, MERGE_FIRST },
    COMMANDS_END,
};

const struct command client_commands[] = {
    { "client", NULL, -2, CMD_CONTAINER, NO_KEYS, client_subs, ROUTING_LOCAL },
    COMMANDS_END,
};
