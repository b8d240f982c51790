/* What a user may do: commands, keys, channels, as rules of ACL SETUSER say it, or one of the selectors that such a
 * user may have besides. https://redis.io/docs/latest/operate/oss_and_stack/management/security/acl */
#pragma once

#include "common/buf.h"
#include "common/glob.h"
#include "server/base/command.h"
#include "server/clients/acl_commands.h"
#include "server/clients/acl_databases.h"

enum acl_verdict { ACL_ALLOWED, ACL_NO_COMMAND, ACL_NO_DATABASE, ACL_NO_KEY, ACL_NO_CHANNEL };
enum acl_access { ACL_READS = 1, ACL_WRITES = 2 };

struct acl_pattern {
    struct glob glob; /* of the text */
    size_t n;
    unsigned access; /* enum acl_access; of a channel: 0 */
    char text[];
};
struct acl_patterns {
    struct acl_pattern **v;
    size_t n;
    struct glob_index *index; /* of v; NULL while there are only a few patterns */
    bool all;
};

struct acl_rights {
    struct acl_commands commands;
    struct acl_patterns keys, channels;
    struct acl_databases databases;
};

void acl_rights_init(struct acl_rights *, bool all_channels); /* nothing else is allowed */
void acl_rights_done(struct acl_rights *);
void acl_rights_copy(struct acl_rights *to /* uninitialized */, const struct acl_rights *);
/* One rule. NULL, or what is wrong with it (static). */
const char *acl_rights_apply(struct acl_rights *, struct bytes rule);
bool acl_rights_are_full(const struct acl_rights *);

/* `db`: the database in which the command would run. *ret_at: the argument that is to blame. */
enum acl_verdict acl_rights_check(const struct acl_rights *, int db, const struct command_entry *, int argc,
                                  const struct bytes *argv, int *ret_at);
bool acl_rights_key(const struct acl_rights *, struct bytes key, unsigned access);
bool acl_rights_channel(const struct acl_rights *, struct bytes channel, bool is_pattern);

void acl_rights_keys_text(const struct acl_rights *, struct buf *);     /* "~a* %R~b", or nothing */
void acl_rights_channels_text(const struct acl_rights *, struct buf *); /* "&a &b" */
void acl_rights_text(const struct acl_rights *, struct buf *);          /* all, as ACL LIST shows it */
