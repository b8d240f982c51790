/* Where Lua 5.1 or a library of Debian's trusts what it is given, and a script could break the process: arguments and
 * results whose size overflows an int, compiled code, and a collector that finds the half of a chunk. The functions of
 * the libraries stay; in front of each stands one that looks first. */
#include <lualib.h>
#include <string.h>

#include "common/assert.h"
#include "common/sizes.h"
#include "server/script/inner.h"

int guard_call_original(lua_State *L)
{
    return lua_tocfunction(L, lua_upvalueindex(GUARD_ORIGINAL))(L);
}

void guard_top(lua_State *L, lua_CFunction guard)
{
    ASSERT(lua_iscfunction(L, -1));
    if (!lua_getupvalue(L, -1, GUARD_UPVALUE))
        lua_pushnil(L);
    lua_insert(L, -2);
    lua_pushnil(L);
    lua_pushcclosure(L, guard, GUARD_EXTRA);
}

void guard_field(lua_State *L, const char *name, lua_CFunction guard)
{
    lua_getfield(L, -1, name);
    guard_top(L, guard);
    lua_setfield(L, -2, name);
}

/* ---- compiling: only text, and the collector waits, since a chunk's name is not held by anything yet ---- */

struct chunk {
    struct bytes text;
    bool begun;
};

/* Compiled code is known by its first byte: behind a space it is text, and wrong. The text comes in pieces because some
 * expressions take quadratic time to compile; a script that is being stopped gets no more of them. */
static const char *read_chunk(lua_State *L, void *ctx, size_t *ret_n)
{
    enum { PIECE = 4096 };
    struct chunk *c = ctx;
    bool compiled = !c->begun && c->text.n && c->text.p[0] == LUA_SIGNATURE[0];
    if (c->begun && c->text.n && !engine_may_continue(engine_of(L)))
        c->text.n = 0;
    c->begun = true;
    struct bytes piece = compiled ? bytes_of(" ", 1) : bytes_of(c->text.p, c->text.n < PIECE ? c->text.n : PIECE);
    if (!compiled && piece.n)
        c->text = bytes_of(c->text.p + piece.n, c->text.n - piece.n);
    *ret_n = piece.n;
    return piece.p;
}

int guards_load(lua_State *L, struct bytes text, const char *name)
{
    if (text.n > TEXT_MAX) {
        lua_pushliteral(L, "chunk too large");
        return LUA_ERRSYNTAX;
    }
    struct chunk c = { .text = text };
    size_t before = engine_of(L)->bytes;
    lua_gc(L, LUA_GCSTOP, 0);
    int failed = lua_load(L, read_chunk, &c, name);
    lua_gc(L, LUA_GCRESTART, 0);
    engine_owe(engine_of(L), excess(engine_of(L)->bytes, before));
    return failed;
}

/* The function, or nil and the error: as it lies on the stack. */
static int give_loaded(lua_State *L, int failed)
{
    if (engine_of(L)->ending) /* the text was cut short */
        return engine_stop(L, engine_of(L)->ending);
    if (!failed)
        return 1;
    lua_pushnil(L);
    lua_insert(L, -2);
    return 2;
}

static int safe_loadstring(lua_State *L)
{
    size_t n;
    const char *text = luaL_checklstring(L, 1, &n);
    return give_loaded(L, guards_load(L, bytes_of(text, n), luaL_optstring(L, 2, text)));
}

/* What a function returns, until it returns nothing more. */
static int join_pieces(lua_State *L)
{
    luaL_Buffer all;
    luaL_buffinit(L, &all);
    for (size_t n = 0; n <= TEXT_MAX;) {
        lua_pushvalue(L, 1);
        lua_call(L, 0, 1);
        if (!lua_isnil(L, -1) && !lua_isstring(L, -1))
            return luaL_error(L, "reader function must return a string");
        size_t piece = lua_isnil(L, -1) ? 0 : lua_objlen(L, -1);
        if (piece == 0) {
            lua_pop(L, 1);
            break;
        }
        n += piece;
        luaL_addvalue(&all);
    }
    luaL_pushresult(&all);
    return 1;
}

static int safe_load(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TFUNCTION);
    const char *name = luaL_optstring(L, 2, "=(load)");
    lua_pushcfunction(L, join_pieces);
    lua_pushvalue(L, 1);
    int failed = lua_pcall(L, 1, 1, 0);
    engine_return(L);
    if (!failed) {
        size_t n;
        const char *text = lua_tolstring(L, -1, &n);
        failed = guards_load(L, bytes_of(text, n), name);
    }
    return give_loaded(L, failed);
}

/* ---- arguments ---- */

static int safe_unpack(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    int64_t first = luaL_optint(L, 2, 1), last = lua_isnoneornil(L, 3) ? (int)lua_objlen(L, 1) : luaL_checkint(L, 3);
    return last - first >= LUAI_MAXCSTACK ? luaL_error(L, "too many results to unpack") : guard_call_original(L);
}

/* "stop", "setpause" and "setstepmul" outlast the script, so engine_reply has to drive the collector from then on. */
static int safe_collectgarbage(lua_State *L)
{
    const char *option = luaL_optstring(L, 1, "");
    engine_of(L)->collector_changed |= strcmp(option, "stop") == 0 || strncmp(option, "set", 3) == 0;
    return guard_call_original(L);
}

/* bit.tohex(x, digits): the sign of the digits says in which case, and the smallest int has no other sign. */
static int safe_tohex(lua_State *L)
{
    enum { DIGITS = 8 };
    if (lua_isnumber(L, 2)) {
        double n = lua_tonumber(L, 2) + 0x1.8p52; /* as bit sees numbers: now the lowest bits are the integer's */
        int32_t digits;
        memcpy(&digits, &n, sizeof(digits));
        lua_settop(L, 1);
        lua_pushinteger(L, digits < -DIGITS ? -DIGITS : digits > DIGITS ? DIGITS : digits);
    }
    return guard_call_original(L);
}

void guards_install(lua_State *L)
{
    static const char *const bit_names[] = { "arshift", "band", "bnot",   "bor",   "bswap", "bxor", "lshift",
                                             "rol",     "ror",  "rshift", "tobit", "tohex", NULL };
    lua_register(L, "load", safe_load);
    lua_register(L, "loadstring", safe_loadstring);
    lua_pushvalue(L, LUA_GLOBALSINDEX);
    guard_field(L, "collectgarbage", safe_collectgarbage);
    guard_field(L, "unpack", safe_unpack);
    lua_getfield(L, -1, "bit");
    sandbox_keep_only(L, bit_names);
    guard_field(L, "tohex", safe_tohex);
    lua_getfield(L, -2, "cjson");
    cjson_guard_instance(L);
    lua_pop(L, 3);
}
