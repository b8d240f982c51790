/* Finds the steps that were missed when a standalone server became a cluster. */
#pragma once

#include "settings.h"

struct omission {
    const struct member *node;
    bool is_problem; /* Otherwise, the operator may have intended it. */
    char text[400], fix[400];
};

typedef void omission_report(void *context, const struct omission *);
void omissions_find(struct fleet *, omission_report *, void *context); /* in a cluster */
bool omissions_has_gateway(const struct member *, const struct keyset *directives);

/* Whether a Sentinel is connected to the node. `ret_omission` then names it and the remedy. */
bool omission_of_sentinel(struct member *, struct omission *ret_omission);
/* Warns of each replica that follows a node without being in the cluster, if the cluster has one shard so far. */
void omissions_warn_of_outside_replicas(struct fleet *);

bool user_has_all_permissions(struct bytes line); /* of ACL LIST; a gateway link needs such a user */
bool user_has_rule(struct bytes line, const char *rule);
