/* The rows of all directives (options*.c), joined with the structs of base/options.h that they fill. */
#pragma once

#include "server/base/options.h"

struct config;
struct config_row;
struct node;

/* Attaches the rows of all structs. `node` is the owner that the effects get; NULL until config_set_owner. */
void options_attach(struct options *, struct config *, struct node *node);
void options_done(struct options *);     /* after config_free */
/* Logs a line if the directive has a value from a newer server that Ouro accepts without effect. */
void newer_log_if_ignored(const struct config *, const struct config_row *);
