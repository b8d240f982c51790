/* Tests the logins that the nodes of a cluster need after a failover. Their open links prove nothing, because a link
 * outlives a change of its password. */
#pragma once

#include "omissions.h"

struct logins; /* remembers the results, because most nodes have the same login */

/* With `ignores_secrets`, it tests what all nodes would need once the cluster secret is removed. */
struct logins *logins_new(struct fleet *, bool ignores_secrets);
void logins_free(struct logins *);
/* Logs in as this node would, to each node that may become its master or serve its gateway, and reports the first
 * failure. Two nodes that both have a cluster secret need no login. */
void logins_check(struct logins *, struct member *, const struct keyset *directives, bool has_gateway,
                  omission_report *, void *context);
