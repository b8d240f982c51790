/* What a stopped script can show: its call frames and variables in one list, from the innermost to the outermost. */
#pragma once

#include "server/script/inner.h"

struct scope_entry {
    enum { SCOPE_FRAME, SCOPE_LOCAL, SCOPE_GLOBAL } kind;
    const char *name; /* belongs to Lua; NULL for a function without a name */
    int level;        /* frames and locals: 0 is the running function */
    int number;       /* of a frame's current line, or of a local within its frame */
};

/* A zeroed list is empty. The entries are valid until the script continues. */
struct debug_scope {
    struct scope_entry *entries;
    size_t n, cap;
};

/* Fills the list if it is empty. Only functions of `chunk` get a frame entry. */
void debug_scope_collect(struct debug_scope *, lua_State *, const char *chunk);
void debug_scope_clear(struct debug_scope *); /* also frees the entries */
void debug_scope_push_value(lua_State *, const struct scope_entry *variable); /* its value at this moment */
