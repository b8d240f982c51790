/* The databases that a user or a selector may access: the rules alldbs, resetdbs and db=N,... of Valkey 9. */
#pragma once

#include "common/buf.h"
#include "server/base/command.h"

struct acl_databases { /* zeroed: all of them */
    bool restricted;
    int *ids;
    size_t n;
};

void acl_databases_done(struct acl_databases *); /* allows all again */
void acl_databases_copy(struct acl_databases *to /* uninitialized */, const struct acl_databases *);
bool acl_databases_is_rule(struct bytes rule);
/* Replaces the list. Returns NULL, or a constant that says what is wrong with the rule. */
const char *acl_databases_apply(struct acl_databases *, struct bytes rule);
void acl_databases_text(const struct acl_databases *, struct buf *); /* the rule that gives this list */

bool acl_databases_have(const struct acl_databases *, int64_t id);
/* Whether a command that runs in database `db` stays within the list. *ret_at is the argument that names a forbidden
 * database, or 0. */
bool acl_databases_allow(const struct acl_databases *, int db, const struct command_entry *, int argc,
                         const struct bytes *argv, int *ret_at);
