/* ACL LOG: who was refused what, newest first. The same refusal within a minute counts up. */
#pragma once

#include "server/clients/acl.h"

struct acl_log;
enum acl_context { ACL_TOPLEVEL, ACL_IN_MULTI, ACL_IN_SCRIPT };
enum { ACL_NO_LOGIN = ACL_NO_CHANNEL + 1, ACL_NO_CERTIFICATE }; /* reasons beside those of enum acl_verdict */

struct acl_log *acl_log_new(struct node *);
void acl_log_free(struct acl_log *);
void acl_log_add(struct acl_log *, struct client *, int reason, enum acl_context, struct bytes object,
                 struct bytes user);
void acl_log_reset(struct acl_log *);
/* The user as whom most logins were refused, each less than a minute after the one before, the last one in the last
 * minute. 0: none was; else how many. The texts are good until the next refusal; client: as in CLIENT LIST. */
uint64_t acl_log_refused_logins(const struct acl_log *, const char **ret_user, const char **ret_client);
void acl_log_reply(const struct acl_log *, int64_t max, struct writer *);
