/* The secrets of this node: those of `cluster-secret`, and those of the file that `cluster-secret-file` names.
 *
 * While a node requires a secret, every link of its cluster bus has proven one of the secrets that it has now. The
 * secrets can change at any time, by CONFIG SET or with the file. Outside of cluster mode, a node has none. */
#pragma once

#include <stdbool.h>

struct call;
struct client;
struct node;
struct secret;
struct stat_out;

bool secret_is_set(const struct node *);      /* The node has at least one secret. */
bool secret_is_configured(const struct node *); /* It has one besides that of `ouro-slots serve`. */
bool secret_is_required(const struct node *); /* It has one, and not the word `none`. */
bool secret_is_placeholder(const struct node *); /* One of its secrets is not secret. */

void secret_write_info(struct node *, struct stat_out *); /* its rows in the Cluster section */

/* ---- for phases.c and config/apply.c ---- */
int secret_new(struct node *, struct secret **ret_secret); /* 0, or -EINVAL, which is logged */
void secret_stop(struct secret *);
void secret_free(struct secret *);
void secret_cron(struct secret *);
int secret_prepare(struct node *, struct call *, const char **ret_error); /* as in struct config_effect */
void secret_commit(struct node *);
