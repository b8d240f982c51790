/* cjson cannot be stopped while it encodes, and it does not check the size of its buffer. For the unusual tables that
 * cjson_guards.c passes here, this file writes the brackets and separators itself, and gives cjson one scalar at a
 * time. The text and the errors are those of Debian's cjson on x86-64, which ignores metatables. */
#include "server/script/cjson_stepwise.h"

#include <math.h>

#include "server/script/conversions.h"
#include "server/script/inner.h"

struct encoder {
    lua_State *L;
    struct engine *engine;
    const struct json_settings *settings;
    void (*encode_scalar)(lua_State *);
    int depth;
};

static void require_room(const struct encoder *j, size_t bytes)
{
    if (j->engine->scratch.n + bytes > TEXT_MAX)
        luaL_error(j->L, JSON_TOO_LARGE);
}

static void put(const struct encoder *j, struct bytes text)
{
    require_room(j, text.n);
    engine_require_room(j->L, j->engine->scratch.n + text.n); /* The result becomes a Lua string. */
    (void)buf_append(&j->engine->scratch, text);
}

/* Writes and pops the value on top, which is not a table. */
static void put_scalar(const struct encoder *j)
{
    if (lua_type(j->L, -1) == LUA_TSTRING)
        require_room(j, lua_objlen(j->L, -1) * JSON_ESCAPED_MAX);
    j->encode_scalar(j->L);
    struct bytes text;
    text.p = lua_tolstring(j->L, -1, &text.n);
    put(j, text);
    lua_pop(j->L, 1);
}

static bool is_too_sparse(const struct json_settings *s, int32_t length, uint32_t entries)
{
    int32_t allowed = (int32_t)(entries * (uint32_t)s->sparse_ratio); /* In cjson, the product wraps around. */
    return s->sparse_ratio > 0 && length > allowed && length > s->sparse_safe;
}

/* Returns the number of elements if the table on top is written as an array, and otherwise a number below 1. A key
 * beyond 32 bits makes the length negative, so the table is an object unless a smaller key is visited after it. */
static int32_t array_length(const struct encoder *j)
{
    lua_State *L = j->L;
    int32_t length = 0;
    uint32_t entries = 0;
    for (lua_pushnil(L); lua_next(L, -2); entries++) {
        lua_pop(L, 1);
        double key = lua_type(L, -1) == LUA_TNUMBER ? lua_tonumber(L, -1) : 0;
        if (key < 1 || key != floor(key)) {
            lua_pop(L, 1);
            return 0;
        }
        length = script_to_int32(fmax(key, length));
    }
    if (!is_too_sparse(j->settings, length, entries))
        return length;
    return j->settings->sparse_as_object ? 0 : luaL_error(L, "Cannot serialise table: excessively sparse array");
}

/* Writes a copy of the key that lua_next has left below the top. */
static void put_key(const struct encoder *j)
{
    int type = lua_type(j->L, -2);
    if (type != LUA_TNUMBER && type != LUA_TSTRING)
        luaL_error(j->L, "Cannot serialise %s: table key must be a number or string", lua_typename(j->L, type));
    lua_pushvalue(j->L, -2);
    put(j, type == LUA_TNUMBER ? BYTES("\"") : BYTES(""));
    put_scalar(j);
    put(j, type == LUA_TNUMBER ? BYTES("\":") : BYTES(":"));
}

static void put_value(struct encoder *);

static void put_array(struct encoder *j, int32_t length)
{
    require_room(j, (size_t)length * (sizeof("0,") - 1));
    for (int32_t i = 0; i < length; i++) {
        put(j, i == 0 ? BYTES("[") : BYTES(","));
        lua_rawgeti(j->L, -1, i + 1);
        put_value(j);
    }
    put(j, BYTES("]"));
}

static void put_object(struct encoder *j)
{
    put(j, BYTES("{"));
    lua_pushnil(j->L);
    for (bool first = true; lua_next(j->L, -2); first = false) {
        put(j, first ? BYTES("") : BYTES(","));
        put_key(j);
        put_value(j);
    }
    put(j, BYTES("}"));
}

/* Writes and pops the value on top. */
static void put_value(struct encoder *j)
{
    enum { SLOTS_PER_TABLE = 8 }; /* a key, a value, and the call of cjson or its error */
    engine_work(j->engine, j->L, 1);
    if (!lua_istable(j->L, -1)) {
        put_scalar(j);
        return;
    }
    if (++j->depth > j->settings->depth_max || !lua_checkstack(j->L, SLOTS_PER_TABLE))
        luaL_error(j->L, "Cannot serialise, excessive nesting (%d)", j->depth);
    int32_t length = array_length(j);
    if (length > 0)
        put_array(j, length);
    else
        put_object(j);
    j->depth--;
    lua_pop(j->L, 1);
}

void cjson_encode_stepwise(lua_State *L, const struct json_settings *settings, void (*encode_scalar)(lua_State *))
{
    struct encoder j = { .L = L, .engine = engine_of(L), .settings = settings, .encode_scalar = encode_scalar };
    buf_clear(&j.engine->scratch);
    put_value(&j);
    engine_push_scratch(L);
}
