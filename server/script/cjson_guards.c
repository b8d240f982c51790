/* Guards for cjson, which counts the size of its buffers in an int and leaks them if Lua runs out of memory.
 *
 * Before cjson encodes a value, the guard computes an upper bound of the text. That is possible only where every build
 * of cjson is known to read the value in the same way. All other values go to cjson_stepwise.c. */
#include <math.h>

#include "server/script/cjson_stepwise.h"
#include "server/script/inner.h"

/* ---- the settings of an instance ---- */

/* The upvalue GUARD_EXTRA of `encode` is an array of these functions, which a script could replace in the instance. */
enum getter { GET_SPARSE = 1, GET_DEPTH };

static void call_getter(lua_State *L, enum getter which, int results)
{
    lua_rawgeti(L, lua_upvalueindex(GUARD_EXTRA), which);
    lua_call(L, 0, results);
}

static struct json_settings read_settings(lua_State *L)
{
    call_getter(L, GET_SPARSE, 3);
    call_getter(L, GET_DEPTH, 1);
    struct json_settings s = {
        .sparse_as_object = lua_toboolean(L, -4),
        .sparse_ratio = (int32_t)lua_tointeger(L, -3),
        .sparse_safe = (int32_t)lua_tointeger(L, -2),
        .depth_max = (int32_t)lua_tointeger(L, -1),
    };
    lua_pop(L, 4);
    return s;
}

/* ---- the upper bound of a text ---- */

struct json {
    lua_State *L;
    int64_t left;                  /* bytes that the text may still have: below 0 it is too large */
    int64_t holes;                 /* array elements that are written as null although no table stores them */
    bool is_unusual;               /* No bound is known, or cjson would work for long without interruption. */
    struct json_settings settings; /* `depth_max` is 0 until they have been read. */
};

static void add_json(struct json *);

static void add_string(struct json *j, int index)
{
    enum { AROUND = 4 };
    j->left -= (int64_t)lua_objlen(j->L, index) * JSON_ESCAPED_MAX + AROUND;
}

/* Holes take no memory in Lua, so a tiny table could keep cjson busy for seconds and delay SCRIPT KILL. */
static void add_nulls(struct json *j, int64_t length, int64_t filled)
{
    enum { NULL_BYTES = 5, UNINTERRUPTED_MAX = 100000 };
    j->left -= length * NULL_BYTES;
    j->holes += length - filled;
    if (j->left >= 0 && j->holes > UNINTERRUPTED_MAX)
        j->is_unusual = true;
}

/* An array has as many elements as its largest key says, unless the library finds that too many for what is in it:
 * cjson.encode_sparse_array() tells from where on. */
static void add_holes(struct json *j, double length, double filled)
{
    if (j->settings.depth_max == 0)
        j->settings = read_settings(j->L);
    double allowed = filled * j->settings.sparse_ratio;
    if (length > INT32_MAX || allowed > INT32_MAX)
        j->is_unusual = true; /* An int overflows in cjson, with a result that depends on the CPU. */
    else if (allowed == 0 || length <= allowed || length <= j->settings.sparse_safe)
        add_nulls(j, (int64_t)length, (int64_t)filled);
}

static bool has_length_metamethod(lua_State *L, int index)
{
    if (!luaL_getmetafield(L, index, "__len"))
        return false;
    lua_pop(L, 1);
    return true;
}

static void add_table(struct json *j)
{
    enum { NUMBER_BYTES = 32, SLOTS_PER_TABLE = 6 };
    lua_State *L = j->L;
    int table = lua_gettop(L);
    double length = 0, filled = 0;
    bool may_be_array = true;
    if (!lua_checkstack(L, SLOTS_PER_TABLE)) {
        j->is_unusual = true; /* cjson needs less stack for an array, so it can go deeper than this function. */
        return;
    }
    if (has_length_metamethod(L, table)) {
        j->is_unusual = true; /* OpenResty's cjson would take the length of an array from __len. */
        return;
    }
    lua_pushnil(L);
    while (lua_next(L, table) && j->left >= 0 && !j->is_unusual) {
        engine_work(engine_of(L), L, 1);
        add_json(j);
        lua_pop(L, 1);
        int type = lua_type(L, -1);
        if (type == LUA_TSTRING)
            add_string(j, -1);
        else
            j->left -= NUMBER_BYTES;
        if (type == LUA_TNUMBER)
            length = fmax(length, lua_tonumber(L, -1));
        else
            may_be_array = false;
        filled++;
    }
    lua_settop(L, table);
    if (may_be_array && length > filled)
        add_holes(j, length, filled);
}

/* The most that the value on top can take. */
static void add_json(struct json *j)
{
    enum { OTHERS = 32 };
    int type = lua_type(j->L, -1);
    if (type == LUA_TSTRING)
        add_string(j, -1);
    else
        j->left -= OTHERS;
    if (type == LUA_TTABLE)
        add_table(j);
}

/* ---- encode, decode ---- */

/* Whether Lua may reach its limit while it stores this many bytes. Its stack and string table can grow as well. */
static bool may_reach_limit(const struct engine *e, size_t bytes)
{
    return bytes + e->bytes / 2 > engine_room(e);
}

/* Replaces the value on top with the result of the original function. cjson leaks its buffer if an allocation of Lua
 * fails, so the limit is checked after the call instead. */
static void call_past_limit(lua_State *L)
{
    struct engine *e = engine_of(L);
    lua_pushvalue(L, lua_upvalueindex(GUARD_ORIGINAL));
    lua_insert(L, -2);
    e->limit_waived = true;
    int failed = lua_pcall(L, 1, 1, 0);
    e->limit_waived = false;
    if (failed) {
        luaL_where(L, 1);
        lua_insert(L, -2);
        lua_concat(L, 2);
        lua_error(L);
    }
    engine_require_room(L, 1);
}

static int safe_encode(lua_State *L)
{
    struct json j = { .L = L, .left = TEXT_MAX };
    if (lua_gettop(L) != 1)
        return guard_call_original(L);
    add_json(&j);
    if (j.is_unusual) {
        struct json_settings settings = read_settings(L);
        cjson_encode_stepwise(L, &settings, call_past_limit);
        return 1;
    }
    if (j.left < 0)
        return luaL_error(L, JSON_TOO_LARGE);
    if (!may_reach_limit(engine_of(L), (size_t)(TEXT_MAX - j.left)))
        return guard_call_original(L);
    call_past_limit(L);
    return 1;
}

/* The memory that the tables of a JSON text need, without their strings and unused slots. */
static size_t decoded_bytes(const char *text, size_t n)
{
    enum { TABLE_BYTES = 64, ELEMENT_BYTES = 16, KEY_BYTES = 24 };
    size_t bytes = 0;
    bool in_string = false;
    for (size_t i = 0; i < n; i++) {
        char c = text[i];
        if (c == '"')
            in_string = !in_string;
        else if (in_string)
            i += c == '\\';
        else
            bytes += c == '[' || c == '{' ? TABLE_BYTES : c == ',' ? ELEMENT_BYTES : c == ':' ? KEY_BYTES : 0;
    }
    return bytes;
}

enum { EXPANSION_MAX = 64 }; /* bytes of Lua values per byte of text */

static int safe_decode(lua_State *L)
{
    struct engine *e = engine_of(L);
    if (lua_gettop(L) != 1 || lua_type(L, 1) != LUA_TSTRING)
        return guard_call_original(L);
    size_t n = lua_objlen(L, 1);
    if (n > TEXT_MAX)
        return luaL_error(L, "JSON text too large");
    if (!may_reach_limit(e, n * EXPANSION_MAX))
        return guard_call_original(L);
    engine_require_room(L, decoded_bytes(lua_tostring(L, 1), n));
    call_past_limit(L);
    return 1;
}

/* ---- instances ---- */

static int safe_new(lua_State *L)
{
    int n = guard_call_original(L);
    cjson_guard_instance(L);
    return n;
}

/* Builds of cjson differ. OpenResty's has metatables that all instances share, so a script could plant a function there
 * that the script of another user would run. Scripts therefore get only the names of Debian's build. */
void cjson_guard_instance(lua_State *L)
{
    static const char *const names[] = {
        "_NAME",
        "_VERSION",
        "new",
        "null",
        "decode",
        "decode_invalid_numbers",
        "decode_max_depth",
        "encode",
        "encode_invalid_numbers",
        "encode_keep_buffer",
        "encode_max_depth",
        "encode_number_precision",
        "encode_sparse_array",
        NULL,
    };
    sandbox_keep_only(L, names);
    guard_field(L, "decode", safe_decode);
    guard_field(L, "new", safe_new);
    guard_field(L, "encode", safe_encode);
    lua_getfield(L, -1, "encode");
    lua_createtable(L, 2, 0);
    lua_getfield(L, -3, "encode_sparse_array");
    lua_rawseti(L, -2, GET_SPARSE);
    lua_getfield(L, -3, "encode_max_depth");
    lua_rawseti(L, -2, GET_DEPTH);
    lua_setupvalue(L, -2, GUARD_EXTRA);
    lua_pop(L, 1);
}
