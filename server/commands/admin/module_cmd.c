/* MODULE. None can be loaded. Tools detect the JSON commands in the list, so it names their module if they are on. */
#include "server/commands/admin/module_cmd.h"

#include "common/log.h"
#include "server/request/gates.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/base/version.h"

static bool allowed(struct call *c)
{
    if (gate_protected_ok(c->client, node_options(c->node)->process.enable_module_command))
        return true;
    reply_error(c, "ERR MODULE command not allowed. If the enable-module-command option is set to \"local\", you can "
                   "run it from a local connection, otherwise you need to set this option in the configuration file, "
                   "and then restart the server.");
    return false;
}

void reply_modules(struct call *c)
{
    bool has_json = node_options(c->node)->process.json_enabled;
    reply_array(c, has_json);
    if (!has_json)
        return;
    resp_map(c->w, 4);
    resp_bulk_str(c->w, "name");
    resp_bulk_str(c->w, JSON_MODULE_NAME);
    resp_bulk_str(c->w, "ver");
    reply_int(c, JSON_MODULE_VERSION);
    resp_bulk_str(c->w, "path");
    resp_bulk_str(c->w, "");
    resp_bulk_str(c->w, "args");
    resp_empty_array(c->w);
}

static void cmd_module_load(struct call *c)
{
    if (!allowed(c))
        return;
    log_warning("Cannot load module %.*s: modules are not supported", (int)(c->argv[2].n < 512 ? c->argv[2].n : 512),
                c->argv[2].p);
    reply_error(c, "ERR Error loading the extension. Please check the server logs.");
}

static void cmd_module_unload(struct call *c)
{
    if (allowed(c))
        reply_error(c, "ERR Error unloading module: no such module with that name");
}

#define FLAGS (CMD_ADMIN | CMD_NOSCRIPT)
static const struct command module_subs[] = {
    { "list", reply_modules, 2, FLAGS, NO_KEYS, NULL },
    { "load", cmd_module_load, -3, FLAGS | CMD_NO_ASYNC_LOADING, NO_KEYS, NULL },
    { "loadex", cmd_module_load, -3, FLAGS | CMD_NO_ASYNC_LOADING, NO_KEYS, NULL },
    { "unload", cmd_module_unload, 3, FLAGS | CMD_NO_ASYNC_LOADING, NO_KEYS, NULL },
    { "help", reply_help, 2, CMD_LOADING | CMD_STALE, NO_KEYS, NULL },
    COMMANDS_END,
};

const struct command module_commands[] = {
    { "module", NULL, -2, CMD_CONTAINER, NO_KEYS, module_subs, ROUTING_LOCAL },
    COMMANDS_END,
};
