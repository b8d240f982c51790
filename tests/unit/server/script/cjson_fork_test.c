/* The engine with a cjson that has the extra features of OpenResty's fork, which LuaRocks installs. The mock adds them
 * to the system's module: a metatable that all instances share, and array lengths that come from __len. */
#include <criterion/criterion.h>
#include <lauxlib.h>

#include "server/script/engine.h"

int real_open(lua_State *) __asm__("__real_luaopen_cjson");
int mock_open(lua_State *) __asm__("__wrap_luaopen_cjson");

static lua_CFunction real_encode, real_decode;
static bool decodes_with_metatable;
static lua_Integer elements_encoded; /* The mock counts what the fork would write. */

static int use_array_metatable(lua_State *L)
{
    decodes_with_metatable = lua_toboolean(L, 1);
    return 0;
}

static int mock_decode(lua_State *L)
{
    int results = real_decode(L);
    if (decodes_with_metatable && lua_istable(L, -1)) {
        luaL_getmetatable(L, "array_mt");
        lua_setmetatable(L, -2);
    }
    return results;
}

static int mock_encode(lua_State *L)
{
    if (lua_istable(L, 1) && luaL_callmeta(L, 1, "__len")) {
        elements_encoded += lua_tointeger(L, -1);
        lua_pop(L, 1);
    }
    return real_encode(L);
}

/* The replacement keeps the upvalue in which cjson has its settings. */
static lua_CFunction replace(lua_State *L, const char *name, lua_CFunction replacement)
{
    lua_getfield(L, -1, name);
    lua_CFunction original = lua_tocfunction(L, -1);
    cr_assert(lua_getupvalue(L, -1, 1));
    lua_pushcclosure(L, replacement, 1);
    lua_setfield(L, -3, name);
    lua_pop(L, 1);
    return original;
}

int mock_open(lua_State *L)
{
    (void)real_open(L);
    real_encode = replace(L, "encode", mock_encode);
    real_decode = replace(L, "decode", mock_decode);
    lua_pushcfunction(L, mock_open);
    lua_setfield(L, -2, "new");
    lua_pushcfunction(L, use_array_metatable);
    lua_setfield(L, -2, "decode_array_with_array_mt");
    (void)luaL_newmetatable(L, "array_mt");
    lua_setfield(L, -2, "array_mt");
    return 1;
}

static const char *never_stop(void *ctx)
{
    return NULL;
}

static void expect_reply(struct engine *e, const char *source, const char *reply)
{
    struct buf error = BUF_INIT(BUF_UNLIMITED);
    struct writer_buf w;
    writer_buf_init(&w, 2);
    int script = engine_compile(e, bytes_of_str(source), &error);
    cr_assert(script >= 0, "%s", buf_cstr(&error));
    engine_run(e, script, &(struct script_input){ .name = "name" });
    engine_reply(e, &w.w);
    struct bytes got = writer_buf_bytes(&w);
    cr_expect(bytes_eq(got, bytes_of_str(reply)), "%s: %.*s", source, (int)got.n, got.p);
    writer_buf_done(&w);
}

Test(cjson_fork, a_script_cannot_plant_a_function_for_the_next_one)
{
    struct engine *e = engine_new(&(struct script_host){ .pause = never_stop });
    expect_reply(e,
                 "for _, json in ipairs{cjson, cjson.new(), cjson.new().new()} do pcall(function() "
                 "  json.decode_array_with_array_mt(true) json.array_mt.__index = function() return 7 end "
                 "end) end",
                 "$-1\r\n");
    expect_reply(e, "return cjson.decode('[1]')[2]", "$-1\r\n");
    expect_reply(e, "local n = 0 for _ in pairs(cjson.new()) do n = n + 1 end return n", ":13\r\n");
    engine_free(e);
}

Test(cjson_fork, a_length_from_a_metatable_is_ignored)
{
    struct engine *e = engine_new(&(struct script_host){ .pause = never_stop });
    expect_reply(e, "return cjson.encode(setmetatable({1}, {__len = function() return 2^30 end}))", "$3\r\n[1]\r\n");
    cr_expect_eq(elements_encoded, 0);
    engine_free(e);
}
