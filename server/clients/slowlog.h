/* The last commands that were slow, or whose request or reply was large: one log for each reason, COMMANDLOG shows all
 * and SLOWLOG that of slow ones. */
#pragma once

#include "common/list.h"
#include "server/base/call.h"
#include "server/clients/client.h"

struct slowlog;

struct slowlog_entry {
    struct list_node in_log;
    int64_t id;
    usec_t logged_us;    /* wall time, by which a gateway merges the logs of several nodes */
    int64_t at_s;        /* s since 1970 */
    int64_t value;       /* us that it took, or bytes */
    int64_t own_us;      /* of that, what it ran for itself: not while others had the processor. -1: not measured */
    char *peer, *name;   /* of the client */
    int argc;
    struct bytes argv[]; /* cut: at most 32, of at most 128 bytes and a remark */
};

struct slowlog *slowlog_new(const int64_t *borrowed_max_len);
void slowlog_free(struct slowlog *);
void slowlog_note(struct slowlog *, struct client *, int argc, const struct bytes *argv, int64_t value, int64_t own_us,
                  msec_t now);
void slowlog_trim(struct slowlog *); /* after the most entries changed */
void slowlog_reset(struct slowlog *);
int64_t slowlog_len(const struct slowlog *);
int64_t slowlog_noted(const struct slowlog *); /* entries since the start, those that are gone, too */
const struct slowlog_entry *slowlog_first(const struct slowlog *); /* the newest; NULL when empty */
const struct slowlog_entry *slowlog_next(const struct slowlog *, const struct slowlog_entry *); /* an older one, NULL */
