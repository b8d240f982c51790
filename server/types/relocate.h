/* The `relocate` operations of value_ops: they move a collection out of sparse memory (common/memory/relocate.h). */
#pragma once

#include "server/types/value.h"

bool list_relocate(struct value_ref *, struct value_position *);
bool set_relocate(struct value_ref *, struct value_position *);
bool hash_relocate(struct value_ref *, struct value_position *);
bool zset_relocate(struct value_ref *, struct value_position *);
bool stream_relocate(struct value_ref *, struct value_position *);
