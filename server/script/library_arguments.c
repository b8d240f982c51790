/* See library_arguments.h. */
#include "server/script/library_arguments.h"

#include "server/script/flags.h"

enum { DESCRIPTION, FLAGS, NAME, CALLBACK, PARAMETERS };

static const struct parameter {
    const char *key;      /* in the form with a table */
    int position;         /* in the other form, or 0 if it lacks this parameter */
    int type;             /* A number counts as a string. */
    const char *required; /* its name in the error if it is missing, or NULL if it is optional */
} parameters[PARAMETERS] = {
    [DESCRIPTION] = { "description", 0, LUA_TSTRING, NULL },
    [FLAGS] = { "flags", 0, LUA_TTABLE, NULL },
    [NAME] = { "function_name", 1, LUA_TSTRING, "function name" },
    [CALLBACK] = { "callback", 2, LUA_TFUNCTION, "callback" },
};

/* The stack holds the two arguments, then one slot for each parameter, and then the key of the traversal. */
enum { FIRST_SLOT = 3, LAST_SLOT = FIRST_SLOT + PARAMETERS - 1 };

/* Unlike luaL_error, this adds no position to the message. */
static void fail(lua_State *L, const char *format, const char *a, const char *b)
{
    lua_pushfstring(L, format, a, b);
    lua_error(L);
}

static struct bytes text_at(lua_State *L, int index)
{
    struct bytes b = { 0 };
    b.p = lua_tolstring(L, index, &b.n);
    return b;
}

/* Each of these two pushes the next argument and returns its parameter, or returns NULL after the last one. */

static const struct parameter *next_by_position(lua_State *L, int position)
{
    for (const struct parameter *p = parameters; p < parameters + PARAMETERS; p++) {
        if (p->position == position) {
            lua_pushvalue(L, position);
            return p;
        }
    }
    return NULL;
}

static const struct parameter *next_by_key(lua_State *L)
{
    if (!lua_next(L, 1))
        return NULL;
    for (const struct parameter *p = parameters; p < parameters + PARAMETERS; p++)
        if (lua_type(L, -2) == LUA_TSTRING && bytes_is(text_at(L, -2), p->key))
            return p;
    fail(L, lua_isstring(L, -2) ? "unknown argument given to redis.register_function"
                                : "named argument key given to redis.register_function is not a string",
         NULL, NULL);
    return NULL;
}

static void check_type(lua_State *L, const struct parameter *p, bool by_key)
{
    if (p->type == LUA_TSTRING ? lua_isstring(L, -1) : lua_type(L, -1) == p->type)
        return;
    const char *type = lua_typename(L, p->type);
    if (!by_key)
        fail(L, "%s argument to redis.register_function must be a %s", p->position == 1 ? "first" : "second", type);
    else if (p->type == LUA_TTABLE)
        fail(L, "%s argument to redis.register_function must be a %s representing function flags", p->key, type);
    else
        fail(L, "%s argument given to redis.register_function must be a %s", p->key, type);
}

/* The list on top ends at its first nil. */
static unsigned flags_of_list(lua_State *L)
{
    unsigned flags = 0;
    int i = 1;
    for (lua_rawgeti(L, -1, i); !lua_isnil(L, -1); lua_rawgeti(L, -1, ++i)) {
        unsigned flag = lua_type(L, -1) == LUA_TSTRING ? script_flag_of(text_at(L, -1)) : 0;
        if (!flag)
            fail(L, "unknown flag given", NULL, NULL);
        flags |= flag;
        lua_pop(L, 1);
    }
    lua_pop(L, 1);
    return flags;
}

struct script_function library_read_arguments(lua_State *L)
{
    const bool by_key = lua_gettop(L) == 1;
    if (!by_key && lua_gettop(L) != 2)
        fail(L, "wrong number of arguments to redis.register_function", NULL, NULL);
    if (by_key && !lua_istable(L, 1))
        fail(L, "calling redis.register_function with a single argument is only applicable to Lua table "
                "(representing named arguments).", NULL, NULL);
    lua_settop(L, LAST_SLOT + 1);

    unsigned flags = 0;
    const struct parameter *p;
    for (int n = 1; (p = by_key ? next_by_key(L) : next_by_position(L, n)); n++) {
        check_type(L, p, by_key);
        if (p == &parameters[FLAGS])
            flags |= flags_of_list(L);
        lua_replace(L, FIRST_SLOT + (int)(p - parameters));
    }
    for (int i = 0; i < PARAMETERS; i++)
        if (parameters[i].required && lua_isnil(L, FIRST_SLOT + i))
            fail(L, "redis.register_function must get a %s argument", parameters[i].required, NULL);

    lua_pushvalue(L, FIRST_SLOT + CALLBACK);
    return (struct script_function){ .name = text_at(L, FIRST_SLOT + NAME),
                                     .description = text_at(L, FIRST_SLOT + DESCRIPTION),
                                     .flags = flags };
}
