/* See arguments.h. */
#include "arguments.h"

#include <ctype.h>
#include <strings.h>

#include "tools/slots/options.h"

static const struct {
    const char *config, *acl; /* the action's name in each command */
    int min, max;             /* arguments */
} actions[] = {
    [ACTION_DIFF] = { "diff", "diff", 0, NODES_MAX },  [ACTION_SHOW] = { "get", "list", 0, NODES_MAX },
    [ACTION_SET] = { "set", "setuser", 1, NODES_MAX }, [ACTION_DELETE] = { NULL, "deluser", 1, NODES_MAX },
    [ACTION_SYNC] = { "sync", "sync", 0, 0 },          [ACTION_SAVE] = { "save", "save", 0, 0 },
};

enum cli_result settings_take_action(struct options *o, const struct cli *cli)
{
    if (!o->nodes_n)
        return CLI_RUN;
    for (size_t i = 0; i < sizeof(actions) / sizeof(*actions); i++) {
        const char *name = o->which == COMMAND_ACL ? actions[i].acl : actions[i].config;
        if (!name || strcasecmp(name, o->nodes[0]) != 0)
            continue;
        o->action = (enum settings_action)i;
        memmove(o->nodes, o->nodes + 1, (size_t)--o->nodes_n * sizeof(*o->nodes));
        if (o->which == COMMAND_CONFIG && o->action == ACTION_SET && o->nodes_n % 2)
            return cli_error(cli, "'set' needs pairs of a directive and a value; quote a value that has spaces");
        if (o->nodes_n < actions[i].min || o->nodes_n > actions[i].max)
            return cli_error(cli, "wrong number of arguments for '%s'", name);
        return CLI_RUN;
    }
    return cli_error(cli, "unknown action '%s'; use diff, %s, sync or save", o->nodes[0],
                     o->which == COMMAND_ACL ? "list, setuser, deluser" : "get, set");
}

bool settings_is_operand(const struct cli *cli, const char *word)
{
    if (cli->operands_n < 3 || word[0] != '-' || !word[1] || word[1] == '-')
        return false;
    if (strcmp(cli->operands[0], "acl") == 0)
        return word[2] != '\0';
    return strcmp(cli->operands[0], "config") == 0 && !isalpha((unsigned char)word[1]);
}
