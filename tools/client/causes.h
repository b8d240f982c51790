/* Tells apart the errors that servers distinguish only by their text. No other code in the tools searches that text. */
#pragma once

#include <stddef.h>

enum cause {
    CAUSE_OTHER,
    CAUSE_UNKNOWN_COMMAND,
    CAUSE_UNKNOWN_SUBCOMMAND,
    CAUSE_SYNTAX,
    CAUSE_COMMAND_FORBIDDEN, /* by an ACL rule for the command, and not for a key or a channel */
    CAUSE_TOO_MANY_CLIENTS,
    CAUSE_NO_TRANSACTION,
    CAUSE_NO_KEY,
    CAUSE_NO_LIBRARY,
    CAUSE_UNSUPPORTED_VALUE, /* Ouro cannot load a value of that type. */
    CAUSE_NO_CONFIG_FILE,
    CAUSE_NO_ACL_FILE,
    CAUSE_READ_ONLY_FILE,
    CAUSE_NOT_A_CLUSTER,
    CAUSE_UNKNOWN_NODE,
    CAUSE_NEEDS_MASTER,
    CAUSE_NEEDS_REPLICA,
    CAUSE_HAS_KEYS,
    CAUSE_SLOT_ASSIGNED,
    CAUSE_WOULD_WEAKEN,
    CAUSE_MIGRATION_NOT_READY, /* An earlier migration is ending, or a node has yet to serve or hear of a change. */
    CAUSE_MIGRATION_DENIED,    /* The source cannot log in to the target, or lacks a permission there. */
};

/* `text` is an error reply without its '-', or the message of a failed slot migration. */
enum cause cause_of(const char *text, size_t size);
