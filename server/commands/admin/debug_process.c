/* DEBUG's subcommands that end the process, or begin it anew. */
#include "server/commands/admin/debug_cmd.h"

#include <errno.h>
#include <limits.h>

#include "common/memory/alloc.h"
#include "common/arena.h"
#include "common/assert.h"
#include "common/log.h"
#include "server/base/config.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/loop/process.h"
#include "server/node.h"
#include "server/disk/saving.h"
#include "server/observe/history.h"

void debug_segfault(struct call *c)
{
    (void)c;
    char *volatile nowhere = (char *)(uintptr_t)8;
    *nowhere = 'x';
}

void debug_panic(struct call *c)
{
    (void)c;
    PANIC("called by DEBUG PANIC");
}

void debug_assert(struct call *c)
{
    ASSERT(c == NULL && "called by DEBUG ASSERT");
}

void debug_oom(struct call *c)
{
    (void)c;
    void *p = mem_alloc((size_t)SSIZE_MAX / 2);
    mem_free(p);
}

/* ---- starting anew ---- */

/* The command line of this start, with the names of files as they are now. */
static char **restart_argv(struct call *c)
{
    char **argv = node_argv(c->node);
    const char *file = config_file(node_config(c->node));
    int n = 0;
    while (argv[n])
        n++;
    char **copy = arena_array(c->arena, (size_t)n + 1, sizeof(*copy));
    for (int i = 0; i <= n; i++)
        copy[i] = i == 1 && file && argv[1][0] != '-' ? (char *)file : argv[i];
    return copy;
}

static bool keep_everything(struct call *c)
{
    struct config *config = node_config(c->node);
    struct buf error = BUF_INIT(4096);
    int r = config_file(config) ? config_rewrite(config, false, &error) : 0;
    buf_done(&error);
    if (r < 0)
        log_warning("Configuration rewrite process failed: %s", strerror(-r));
    return r == 0 && saving_at_shutdown(node_saving(c->node), SHUTDOWN_DEFAULT) >= 0;
}

static void restart(struct call *c, bool gracefully)
{
    int64_t delay_ms = 0;
    if (c->argc > 2 && !arg_i64(c, 2, &delay_ms))
        return;
    if (!gracefully || keep_everything(c)) {
        process_sleep((double)(delay_ms > 0 ? delay_ms : 0) / 1000);
        if (gracefully)
            history_end(node_history(c->node));
        int r = process_restart(restart_argv(c));
        log_warning("Cannot restart the server: %s", strerror(-r));
    }
    reply_error(c, "ERR failed to restart the server. Check server logs.");
}

void debug_restart(struct call *c)
{
    restart(c, true);
}

void debug_crash_and_recover(struct call *c)
{
    restart(c, false);
}
