/* What others tell a master that has just restarted and cannot know what it has lost (common/restart.h). */
#include "common/restart.h"

#include <inttypes.h>
#include <stdio.h>

#include "replication/inner.h"

bool repl_notice_parse(struct bytes text, struct repl_event *ret)
{
    *ret = (struct repl_event){ .kind = REPL_HOLD };
    if (bytes_is(text, RESTART_HOLD))
        return true;
    ret->kind = REPL_STRONG_EXISTS;
    return field_skip(&text, RESTART_SHARD) && field_take_id(&text, &ret->n) && ret->n &&
           field_take_number(&text, 0, MEMBERSHIP_NUMBER_MAX / 2, &ret->offset);
}

struct bytes repl_strong_notice(struct bytes file, char text[STRONG_NOTICE_MAX])
{
    struct strong_file f = { 0 };
    if (strong_file_parse(file, &f))
        return BYTES("");
    (void)snprintf(text, STRONG_NOTICE_MAX, RESTART_SHARD "%" PRIx64 ":%" PRIu64, f.membership.shard,
                   f.membership.number);
    return bytes_of_str(text);
}

/* A promotion settles which data counts, and strong mode has stricter rules of its own. */
static bool may_hold(const struct repl *r)
{
    return !r->config.strong && (!r->started || r->files_known || r->files_unknown);
}

void restart_hold(struct repl *r, bool awaits_sentinel)
{
    if (!may_hold(r))
        return;
    if (awaits_sentinel)
        repl_trace(r, REPL_NOTICE, "This master has restarted without data. Rejecting data commands for a second, so "
                   "that Sentinel can check its replicas.");
    else if (!r->hold_until)
        repl_trace(r, REPL_WARNING, "Rejecting data commands, because Sentinel reports that another server may have "
                   "newer data than this restarted master.");
    r->hold_until = r->env.now + RESTART_HOLD_MS;
}

void restart_settle(struct repl *r)
{
    if (r->env.now < r->hold_until && may_hold(r))
        return;
    r->hold_until = 0;
    repl_trace(r, REPL_NOTICE, "Sentinel no longer asks this server to reject data commands.");
}

bool repl_is_held(const struct repl *r)
{
    return r->hold_until != 0;
}
