/* Changes in a cluster that shares its users and settings. One node makes each of them for all, with a majority. */
#pragma once

#include "common/json.h"
#include "drift.h"

struct sharing {
    struct member *through; /* NULL if the cluster shares nothing */
    struct reply *status;   /* its CLUSTER SHARED */
};

void sharing_find(struct sharing *, struct fleet *);
void sharing_done(struct sharing *);
bool sharing_has(const struct sharing *, enum setting_kind, struct bytes name); /* It does not belong to one node. */

/* These return false after they have recorded the reason in the fleet. A dry run sends nothing. */
bool sharing_send(const struct sharing *, int n, const struct bytes *command);
bool sharing_reset(const struct sharing *, enum setting_kind); /* of the command's operands */
bool sharing_define_user(const struct sharing *, struct bytes name, struct bytes line); /* a line of ACL LIST */
/* Gives all nodes what member `from` had for this name when the survey was taken. */
bool sharing_copy(const struct sharing *, const struct survey *, int from, struct bytes name);

/* Lists the lines of all nodes' files that are overridden, and what a node could not apply. `j` may be NULL. */
void sharing_print_findings(struct fleet *, enum setting_kind, struct json *j);
/* Waits briefly until these new nodes have the cluster's table, and warns about each line that it overrides. */
void sharing_warn_of_overrides(struct member *const *, int n);
