/* The commands of ouro-slots; each returns the exit code. */
#pragma once

#include "options.h"

int cmd_analyse(const struct options *);
int cmd_plan(const struct options *);
int cmd_run(const struct options *);
int cmd_create(const struct options *);
int cmd_demo(const struct options *);
int cmd_serve(const struct options *);
int cmd_status(const struct options *);
int cmd_add(const struct options *);
int cmd_remove(const struct options *);
int cmd_roll(const struct options *);
int cmd_archive(const struct options *);
int cmd_archive_list(const struct options *);
int cmd_backup(const struct options *);
int cmd_restore(const struct options *);
int cmd_import(const struct options *);
int cmd_fix(const struct options *);
int cmd_replace(const struct options *);
int cmd_ensure(const struct options *);
int cmd_preflight(const struct options *);
int cmd_balance(const struct options *);
int cmd_settings(const struct options *); /* config and acl */

struct fleet;
struct member;
/* The work of `create`, which `demo` shares. `ret_nodes` receives the nodes of the command line. */
bool create_cluster(struct fleet *, bool quiet, struct member *ret_nodes[], bool *ret_changed);
/* The verdict of `status`, for `fix --await-ok`. If it is not OK, the fleet's `pending` has the first reason. */
bool status_is_ok(struct fleet *, bool *ret_needs_handover);
struct mover;
/* The work of `remove`, which `ensure` shares. The nodes are `named`, and also `outside` if they have no slots. */
bool remove_named(struct mover *);
/* The work of `add` and `remove` for the nodes in the options of an open fleet, which `serve` shares. */
bool add_listed(struct mover *);
bool remove_listed(struct mover *);

/* "ouro-slots: text" on stderr; returns 1. */
int complain(const char *format, ...) __attribute__((format(printf, 1, 2)));
/* Opens the file of --svg or --out; complains. */
#include <stdio.h>
FILE *open_for_writing(const char *path);
