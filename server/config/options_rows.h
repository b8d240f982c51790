/* Connects the directive tables (options*.c) to the structs of base/options.h that hold their values. */
#pragma once

#include "server/base/options.h"

struct config;
struct config_row;
struct node;

/* Registers all directives. `node` is passed to their effects; it may be NULL until config_set_owner. */
void options_attach(struct options *, struct config *, struct node *node);
void options_done(struct options *);     /* after config_free */
/* Logs a line if the directive has a value from a newer server that Ouro accepts without effect. */
void newer_log_if_ignored(const struct config *, const struct config_row *);
