/* See causes.h. tests/e2e/test_error_causes.py checks the table against running servers. */
#include "tools/client/causes.h"

#include <fnmatch.h>
#include <stdio.h>

/* The first pattern that matches counts. An error can quote a user's key or command, so a pattern begins at the start
 * of the text, except for the messages of migrations, which quote the target's reply. */
static const struct {
    const char *pattern;
    enum cause cause;
} causes[] = {
    { "ERR unknown command*", CAUSE_UNKNOWN_COMMAND },
    { "ERR [Uu]nknown subcommand*", CAUSE_UNKNOWN_SUBCOMMAND },
    { "ERR syntax error*", CAUSE_SYNTAX },
    { "NOPERM *has no permissions to access *", CAUSE_OTHER },
    { "NOPERM *has no permissions to run the *", CAUSE_COMMAND_FORBIDDEN },
    { "ERR max number of clients*", CAUSE_TOO_MANY_CLIENTS },
    { "ERR DISCARD without MULTI", CAUSE_NO_TRANSACTION },
    { "ERR no such key", CAUSE_NO_KEY },
    { "NOGROUP *", CAUSE_NO_KEY },
    { "ERR Library not found", CAUSE_NO_LIBRARY },
    { "ERR Bad data format: *", CAUSE_UNSUPPORTED_VALUE },
    { "ERR The server is running without a config file", CAUSE_NO_CONFIG_FILE },
    { "ERR This * is not configured to use an ACL file*", CAUSE_NO_ACL_FILE },
    { "ERR *: Read-only file system", CAUSE_READ_ONLY_FILE },
    { "ERR *: Permission denied", CAUSE_READ_ONLY_FILE },
    { "ERR *: Operation not permitted", CAUSE_READ_ONLY_FILE },
    { "ERR This instance has cluster support disabled*", CAUSE_NOT_A_CLUSTER },
    { "ERR Unknown node *", CAUSE_UNKNOWN_NODE },
    { "ERR Please use SETSLOT only with *", CAUSE_NEEDS_MASTER },
    { "ERR You should send CLUSTER FAILOVER to a replica", CAUSE_NEEDS_REPLICA },
    { "ERR CLUSTER RESET can't be called with master nodes containing keys", CAUSE_HAS_KEYS },
    { "ERR Slot * is already busy", CAUSE_SLOT_ASSIGNED },
    { "*would weaken the data*", CAUSE_WOULD_WEAKEN },
    { "ERR I am already migrating slot *", CAUSE_MIGRATION_NOT_READY },
    { "*Slot is already being imported on the target*", CAUSE_MIGRATION_NOT_READY },
    { "*Target node does not know the source node*", CAUSE_MIGRATION_NOT_READY },
    { "*Target node does not agree about *", CAUSE_MIGRATION_NOT_READY },
    { "*ERR The node * and is not serving*", CAUSE_MIGRATION_NOT_READY },
    { "ERR *", CAUSE_OTHER },
    { "*AUTH*", CAUSE_MIGRATION_DENIED },
    { "*NOPERM*", CAUSE_MIGRATION_DENIED },
    { "*WRONGPASS*", CAUSE_MIGRATION_DENIED },
};

enum cause cause_of(const char *text, size_t size)
{
    char start[400];
    (void)snprintf(start, sizeof(start), "%.*s", (int)(size < sizeof(start) ? size : sizeof(start)), text);
    for (size_t i = 0; i < sizeof(causes) / sizeof(*causes); i++)
        if (fnmatch(causes[i].pattern, start, 0) == 0)
            return causes[i].cause;
    return CAUSE_OTHER;
}
