/* See debugger_scope.h. */
#include "server/script/debugger_scope.h"

#include "common/memory/alloc.h"

static void add(struct debug_scope *s, struct scope_entry entry)
{
    if (s->n == s->cap) {
        s->cap = s->cap ? 2 * s->cap : 16;
        s->entries = mem_realloc(s->entries, s->cap * sizeof(*s->entries));
    }
    s->entries[s->n++] = entry;
}

static void add_locals(struct debug_scope *s, lua_State *L, const lua_Debug *frame, int level)
{
    for (int number = 1;; number++) {
        const char *name = lua_getlocal(L, frame, number);
        if (!name)
            return;
        lua_pop(L, 1);
        add(s, (struct scope_entry){ SCOPE_LOCAL, name, level, number });
    }
}

void debug_scope_collect(struct debug_scope *s, lua_State *L, const char *chunk)
{
    if (s->n > 0)
        return;
    lua_Debug frame;
    for (int level = 0; lua_getstack(L, level, &frame); level++) {
        lua_getinfo(L, "Snl", &frame);
        if (strcmp(frame.source, chunk) == 0)
            add(s, (struct scope_entry){ SCOPE_FRAME, frame.name, level, frame.currentline });
        if (strcmp(frame.what, "tail") != 0) /* A tail call has replaced its frame, and there can be millions. */
            add_locals(s, L, &frame, level);
    }
    add(s, (struct scope_entry){ .kind = SCOPE_GLOBAL, .name = "KEYS" });
    add(s, (struct scope_entry){ .kind = SCOPE_GLOBAL, .name = "ARGV" });
}

void debug_scope_clear(struct debug_scope *s)
{
    mem_free(s->entries);
    *s = (struct debug_scope){ 0 };
}

void debug_scope_push_value(lua_State *L, const struct scope_entry *variable)
{
    lua_Debug frame;
    if (variable->kind == SCOPE_GLOBAL)
        lua_getglobal(L, variable->name);
    else if (!lua_getstack(L, variable->level, &frame) || !lua_getlocal(L, &frame, variable->number))
        lua_pushnil(L);
}
