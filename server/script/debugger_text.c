/* Lua's values and replies of commands as the debugger shows them. */
#include "common/num.h"
#include "common/resp/read.h"
#include "common/text.h"
#include "server/script/debugger_inner.h"

/* ---- Lua ---- */

/* The keys come as 1, 2, 3, ... */
static bool is_array(lua_State *L, int table)
{
    double want = 1;
    for (lua_pushnil(L); lua_next(L, table); lua_pop(L, 1)) {
        if (lua_type(L, -2) != LUA_TNUMBER || lua_tonumber(L, -2) != want++) {
            lua_pop(L, 2);
            return false;
        }
    }
    return true;
}

static void append_table(struct buf *b, lua_State *L, int table, int depth)
{
    luaL_checkstack(L, 6, "a value");
    bool array = is_array(L, table), first = true;
    buf_append_char(b, '{');
    for (lua_pushnil(L); lua_next(L, table); lua_pop(L, 1)) {
        if (b->n > DEBUG_TEXT_MAX) {
            buf_append_str(b, " ...");
            lua_pop(L, 2);
            break;
        }
        if (!first)
            buf_append_str(b, "; ");
        first = false;
        if (!array) {
            buf_append_char(b, '[');
            debug_append_value(b, L, lua_gettop(L) - 1, depth + 1);
            buf_append_str(b, "]=");
        }
        debug_append_value(b, L, lua_gettop(L), depth + 1);
    }
    buf_append_char(b, '}');
}

void debug_append_value(struct buf *b, lua_State *L, int index, int depth)
{
    enum { DEPTH_MAX = 10 };
    size_t n;
    const char *text;
    int type = lua_type(L, index);
    if (depth == DEPTH_MAX) {
        buf_append_str(b, "<max recursion level reached! Nested table?>");
        return;
    }
    switch (type) {
    case LUA_TNIL: buf_append_str(b, "nil"); break;
    case LUA_TBOOLEAN: buf_append_str(b, lua_toboolean(L, index) ? "true" : "false"); break;
    case LUA_TNUMBER: buf_printf(b, "%g", lua_tonumber(L, index)); break;
    case LUA_TSTRING:
        text = lua_tolstring(L, index, &n);
        text_quote(b, bytes_of(text, n));
        break;
    case LUA_TTABLE: append_table(b, L, index, depth); break;
    default: buf_printf(b, "\"%s@%p\"", lua_typename(L, type), lua_topointer(L, index)); break;
    }
}

/* ---- RESP ---- */

static struct bytes append_one(struct buf *b, struct bytes in);

static struct bytes append_list(struct buf *b, struct bytes in, int64_t n, const char *begin, const char *end)
{
    buf_append_str(b, begin);
    for (int64_t i = 0; i < n; i++) {
        if (i)
            buf_append_char(b, ',');
        in = append_one(b, in);
    }
    buf_append_str(b, end);
    return in;
}

static struct bytes append_map(struct buf *b, struct bytes in, int64_t n)
{
    buf_append_char(b, '{');
    for (int64_t i = 0; i < n; i += 2) {
        if (i)
            buf_append_char(b, ',');
        in = append_one(b, in);
        buf_append_str(b, " => ");
        in = append_one(b, in);
    }
    buf_append_char(b, '}');
    return in;
}

/* Returns what is behind it. */
static struct bytes append_one(struct buf *b, struct bytes in)
{
    struct resp_token t;
    if (resp_read_own(in, &t) != RESP_READ_TOKEN)
        return bytes_of(in.p, 0);
    struct bytes line = bytes_of(in.p, t.text.n + 1), rest = bytes_of(in.p + t.used, in.n - t.used);
    if (t.null) {
        buf_append_str(b, t.kind == '_' ? "(null)" : "NULL");
        return rest;
    }
    switch (t.kind) {
    case ':': buf_append(b, t.text); break;
    case '+':
    case '-': text_quote(b, line); break;
    case ',':
        buf_append_str(b, "(double) ");
        buf_append(b, t.text);
        break;
    case '#': buf_append_str(b, t.text.n && t.text.p[0] == 't' ? "#true" : "#false"); break;
    case '*':
    case '>': return append_list(b, rest, t.n, "[", "]");
    case '~': return append_list(b, rest, t.n, "~(", ")");
    case '%': return append_map(b, rest, t.n);
    case '(': buf_append(b, t.text); break;
    case '=': text_quote(b, bytes_of(t.text.p + 4, t.text.n - 4)); break; /* "txt:" */
    case '|': return append_map(b, rest, t.n);
    default: text_quote(b, t.text); break;
    }
    return rest;
}

void debug_append_reply(struct buf *b, struct bytes resp)
{
    (void)append_one(b, resp);
}
