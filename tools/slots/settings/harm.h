/* What a change of `config` or `acl` would do to the nodes. The survey has the settings from before the change. */
#pragma once

#include "drift.h"

#define HARM_FORCE "To make this change anyway, add --force"

int change_source(const struct fleet *); /* the index of the member whose settings `sync` copies */
/* The value that the command gives a directive; `p` is NULL if it gives none. */
struct bytes change_value(const struct survey *, const char *name);
/* Whether the user that `setuser` changes has the password of a rule such as <OLD on a member. */
bool change_finds_password(const struct survey *users, int node, const char *rule);

/* Fails if the change would delete data, or stop writes, logins or replication. It changes nothing. */
bool harm_rule_out(const struct survey *);
