/* SAVE BGSAVE LASTSAVE SHUTDOWN. */
#include <errno.h>

#include "common/log.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/disk/aof.h"
#include "server/base/call.h"
#include "server/drivers/shutdown/ending.h"
#include "server/drivers/shutdown/handover.h"
#include "server/gateway/classes/classes.h"
#include "server/loop/supervisor.h"
#include "server/node.h"
#include "server/disk/saving.h"

static const char in_progress[] = "ERR Background save already in progress";
static const char failed[] = "ERR"; /* as Redis: the log tells why */

/* A backup job that was written for one server would copy this file and take it for the whole dataset. */
static void warn_of_partial_file(const struct call *c)
{
    if (gateway_origin(c->client) && !gateway_owns_all_slots(c->node))
        log_warning("A gateway client has requested a snapshot. This node's file has only one shard's keys, so it is "
                    "not a backup. To back up the cluster, run ouro-slots backup.");
}

static void cmd_save(struct call *c)
{
    warn_of_partial_file(c);
    int r = saving_by_command(node_saving(c->node));
    if (r == 0)
        reply_ok(c);
    else
        reply_error(c, r == -EBUSY ? in_progress : failed);
}

/* A child is there already, or it may not be made now. */
static void bgsave_later(struct call *c, bool schedule)
{
    struct saving *s = node_saving(c->node);
    if (snapshot_is_saving(node_snapshots(c->node))) {
        reply_error(c, in_progress);
    } else if (schedule || (c->flags & CALL_IN_EXEC)) {
        saving_schedule(s);
        resp_simple_str(c->w, "Background saving scheduled");
    } else {
        reply_error(c, "ERR Another child process is active (AOF?): can't BGSAVE right now. Use BGSAVE SCHEDULE in "
                       "order to schedule a BGSAVE whenever possible.");
    }
}

/* A walk has no child process that an operator could kill. The replies are those of Valkey. */
static void bgsave_cancel(struct call *c)
{
    if (snapshot_is_saving(node_snapshots(c->node))) {
        snapshot_cancel(node_snapshots(c->node));
        resp_simple_str(c->w, "Background saving cancelled");
    } else if (saving_unschedule(node_saving(c->node))) {
        resp_simple_str(c->w, "Scheduled background saving cancelled");
    } else {
        reply_error(c, "ERR Background saving is currently not in progress or scheduled");
    }
}

static void cmd_bgsave(struct call *c)
{
    struct saving *s = node_saving(c->node);
    if (c->argc == 2 && arg_is(c, 1, "cancel")) {
        bgsave_cancel(c);
        return;
    }
    if (c->argc > 2 || (c->argc == 2 && !arg_is(c, 1, "schedule"))) {
        reply_syntax_error(c);
        return;
    }
    warn_of_partial_file(c);
    /* In a transaction the image would have a part of it. */
    int r = c->flags & CALL_IN_EXEC ? -EBUSY : saving_background(s, SNAPSHOT_SAVE, 0, NULL, NULL);
    if (r == -EBUSY)
        bgsave_later(c, c->argc == 2);
    else if (r == 0)
        resp_simple_str(c->w, "Background saving started");
    else
        reply_error(c, failed);
}

static void cmd_lastsave(struct call *c)
{
    struct saving_figures f;
    saving_figures(node_saving(c->node), &f);
    reply_int(c, f.last_save_ms / 1000);
}

static void cmd_bgrewriteaof(struct call *c)
{
    int r = aof_rewrite(node_aof(c->node));
    if (r == 0)
        resp_simple_str(c->w, "Background append only file rewriting started");
    else if (r == -EBUSY)
        resp_simple_str(c->w, "Background append only file rewriting scheduled");
    else if (r == -EALREADY)
        reply_error(c, "ERR Background append only file rewriting already in progress");
    else
        reply_error(c, "ERR Can't execute an AOF background rewriting. Please check the server logs for more "
                       "information.");
}

/* ---- SHUTDOWN ---- */

/* False: the words contradict each other, or are none. */
static bool shutdown_words(const struct call *c, unsigned *ret_flags, bool *ret_abort)
{
    static const struct {
        const char *word;
        unsigned flag;
    } words[] = {
        { "nosave", SHUTDOWN_NOSAVE }, { "save", SHUTDOWN_SAVE }, { "now", SHUTDOWN_NOW }, { "force", SHUTDOWN_FORCE },
        { "failover", SHUTDOWN_FAILOVER },
    };
    unsigned flags = 0;
    bool stop = false;
    for (int i = 1; i < c->argc; i++) {
        unsigned flag = 0;
        for (size_t k = 0; k < sizeof(words) / sizeof(*words); k++)
            if (arg_is(c, i, words[k].word))
                flag = words[k].flag;
        if (!flag && !arg_is(c, i, "abort"))
            return false;
        flags |= flag;
        stop |= !flag;
    }
    *ret_flags = flags;
    *ret_abort = stop;
    return (flags & (SHUTDOWN_SAVE | SHUTDOWN_NOSAVE)) != (SHUTDOWN_SAVE | SHUTDOWN_NOSAVE) && !(stop && flags);
}

static void cmd_shutdown(struct call *c)
{
    unsigned flags;
    bool stop;
    if (!shutdown_words(c, &flags, &stop)) {
        reply_syntax_error(c);
        return;
    }
    if (stop) {
        if (node_shutdown_abort(c->node))
            reply_ok(c);
        else
            reply_error(c, "ERR No shutdown in progress.");
        return;
    }
    if ((flags & SHUTDOWN_FAILOVER) && !handover_is_supported(c->node)) {
        reply_error(c, "ERR SHUTDOWN FAILOVER is only supported in cluster mode or under Sentinel.");
        return;
    }
    if (gateway_origin(c->client))
        supervisor_set_stopping(true);
    int r = node_shutdown(c->node, flags);
    if (r < 0)
        reply_error(c, ending_error);
    else if (r > 0)
        ending_hold(node_ending(c->node), c); /* it waits for replicas */
    else
        client_close(c->client); /* no reply: the connection ends with the process */
}

const struct command persist_commands[] = {
    { "save", cmd_save, 1, CMD_ADMIN | CMD_NOSCRIPT | CMD_NO_ASYNC_LOADING | CMD_NO_MULTI, NO_KEYS, NULL,
      ROUTING_ALL_SHARDS, MERGE_FIRST },
    { "bgsave", cmd_bgsave, -1, CMD_ADMIN | CMD_NOSCRIPT | CMD_NO_ASYNC_LOADING, NO_KEYS, NULL,
      ROUTING_ALL_SHARDS, MERGE_FIRST },
    { "bgrewriteaof", cmd_bgrewriteaof, 1, CMD_ADMIN | CMD_NOSCRIPT | CMD_NO_ASYNC_LOADING, NO_KEYS, NULL,
      ROUTING_ALL_SHARDS, MERGE_FIRST },
    { "lastsave", cmd_lastsave, 1, CMD_LOADING | CMD_STALE | CMD_FAST, NO_KEYS, NULL, ROUTING_ALL_SHARDS, MERGE_MIN },
    { "shutdown", cmd_shutdown, -1, CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE | CMD_NO_MULTI | CMD_ALLOW_BUSY,
      NO_KEYS, NULL, ROUTING_REJECTED },
    COMMANDS_END,
};
