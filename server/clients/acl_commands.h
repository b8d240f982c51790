/* The command rules of a user or selector, such as "+@read -keys +select|0". They are kept as a list, and the last rule
 * that matches a request decides it. */
#pragma once

#include "common/buf.h"
#include "server/base/command.h"

struct acl_command_rule;

/* One bit for each of 64 consecutive command IDs. If neither bit is set, the rules have to be read. */
struct acl_decisions {
    uint64_t allowed, denied;
};

struct acl_commands {
    struct acl_command_rule **rules; /* The first one is always +@all or -@all. */
    size_t n;
    bool has_denied;             /* A rule has denied something since the last +@all, even if it is now hidden. */
    struct acl_decisions *cache; /* Checks fill it, and every change empties it. */
};

void acl_commands_init(struct acl_commands *); /* -@all */
void acl_commands_done(struct acl_commands *);
void acl_commands_copy(struct acl_commands *to /* uninitialized */, const struct acl_commands *);

/* Appends the rule +target or -target. Returns NULL, or a static description of what is wrong with the target. */
const char *acl_commands_add(struct acl_commands *, bool allows, struct bytes target);
void acl_commands_text(const struct acl_commands *, struct buf *); /* as in ACL LIST */
bool acl_commands_are_all(const struct acl_commands *);            /* true if nothing was denied after +@all */

bool acl_commands_decide(const struct acl_commands *, const struct command_entry *, int argc, const struct bytes *argv);

/* The same, but it tries the cache first. */
static inline bool acl_commands_allow(const struct acl_commands *list, const struct command_entry *cmd, int argc,
                                      const struct bytes *argv)
{
    const struct acl_decisions *known = &list->cache[cmd->id / 64];
    if (known->allowed >> (cmd->id % 64) & 1)
        return true;
    return !(known->denied >> (cmd->id % 64) & 1) && acl_commands_decide(list, cmd, argc, argv);
}
