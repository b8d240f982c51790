/* Checks whether this server could load an RDB file that arrives in pieces. Values are skipped instead of decoded, so
 * the check needs little time and no memory for the data. */
#pragma once

#include "server/base/call.h"
#include "server/persist/rdb_load.h"

struct skim;

struct skim *skim_new(struct node *);
void skim_free(struct skim *); /* NULL is fine */
void skim_add(struct skim *, struct bytes);
const struct rdb_load_report *skim_end(struct skim *); /* call after the last piece; valid until skim_free */
