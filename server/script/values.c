/* See values.h. */
#include "server/script/values.h"

#include <lauxlib.h>

#include "common/num.h"
#include "common/resp/read.h"
#include "server/script/conversions.h"
#include "server/script/inner.h"

const char *const script_field_names[SCRIPT_FIELDS] = {
    [FIELD_ERR] = "err",           [FIELD_OK] = "ok",     [FIELD_DOUBLE] = "double",
    [FIELD_MAP] = "map",           [FIELD_SET] = "set",   [FIELD_BIG_NUMBER] = "big_number",
    [FIELD_VERBATIM] = "verbatim_string", [FIELD_FORMAT] = "format", [FIELD_STRING] = "string",
    [FIELD_COUNTED] = "ignore_error_stats_update",
};

/* ---- RESP to Lua ---- */

static void push_field(lua_State *L, enum script_field name, struct bytes text)
{
    lua_createtable(L, 0, 1);
    engine_push_constant(L, CONSTANT_FIELDS + name);
    lua_pushlstring(L, text.p, text.n);
    lua_rawset(L, -3);
}

static void push_double(lua_State *L, struct bytes text)
{
    double v = 0;
    if (!num_parse_double(text, &v))
        v = 0.0 / 0.0; /* "nan" */
    lua_createtable(L, 0, 1);
    lua_pushnumber(L, v);
    lua_setfield(L, -2, "double");
}

/* "txt:..." */
static void push_verbatim(lua_State *L, struct bytes text)
{
    lua_createtable(L, 0, 1);
    lua_createtable(L, 0, 2);
    lua_pushlstring(L, text.p, 3);
    lua_setfield(L, -2, "format");
    lua_pushlstring(L, text.p + 4, text.n - 4);
    lua_setfield(L, -2, "string");
    lua_setfield(L, -2, "verbatim_string");
}

static void push_scalar(lua_State *L, const struct resp_token *t)
{
    switch (t->kind) {
    case ':': lua_pushnumber(L, (lua_Number)t->n); break;
    case '+': push_field(L, FIELD_OK, t->text); break;
    case '-': push_field(L, FIELD_ERR, t->text); break;
    case '(': push_field(L, FIELD_BIG_NUMBER, t->text); break;
    case ',': push_double(L, t->text); break;
    case '=': push_verbatim(L, t->text); break;
    case '#': lua_pushboolean(L, t->text.p[0] == 't'); break;
    default: lua_pushlstring(L, t->text.p, t->text.n); break;
    }
}

/* In RESP2 a null is false, since nil would be a hole in an array. */
static void push_null(lua_State *L, const struct resp_token *t)
{
    if (t->kind == '_')
        lua_pushnil(L);
    else
        lua_pushboolean(L, 0);
}

static struct bytes push_any(lua_State *L, struct bytes in);

/* Reads a line with a small number that is not negative. Returns the length of the line, or 0 for any other line. */
static inline size_t read_count(struct bytes in, size_t *ret)
{
    enum { LINE_BYTES_MAX = 18 };
    size_t n = 0, at = 1, end = in.n < LINE_BYTES_MAX ? in.n : LINE_BYTES_MAX;
    for (; at < end && in.p[at] >= '0' && in.p[at] <= '9'; at++)
        n = n * 10 + (size_t)(in.p[at] - '0');
    *ret = n;
    return at > 1 && at + 2 <= end && in.p[at] == '\r' ? at + 2 : 0;
}

static struct bytes push_array(lua_State *L, struct bytes in, int64_t n);

/* Pushes the first value of `in` and returns the rest. The most common kinds do not need the general reader. */
static inline struct bytes push_value(lua_State *L, struct bytes in)
{
    size_t n, used = read_count(in, &n);
    if (used && in.p[0] == '$' && used + n + 2 <= in.n) {
        lua_pushlstring(L, in.p + used, n);
        return bytes_of(in.p + used + n + 2, in.n - used - n - 2);
    }
    if (used && in.p[0] == '*' && n < in.n && n <= INT32_MAX)
        return push_array(L, bytes_of(in.p + used, in.n - used), (int64_t)n);
    if (used && in.p[0] == ':') {
        lua_pushnumber(L, (lua_Number)(int64_t)n);
        return bytes_of(in.p + used, in.n - used);
    }
    if (!bytes_eq(in, BYTES("+OK\r\n")))
        return push_any(L, in);
    push_field(L, FIELD_OK, BYTES("OK"));
    return BYTES("");
}

static struct bytes push_array(lua_State *L, struct bytes in, int64_t n)
{
    luaL_checkstack(L, 4, "a reply");
    lua_createtable(L, (int)n, 0);
    for (int i = 1; i <= n; i++) {
        in = push_value(L, in);
        lua_rawseti(L, -2, i);
    }
    return in;
}

/* Under its name, so that it is not taken for an array. A set's members have the value true. */
static struct bytes push_named(lua_State *L, struct bytes in, int64_t n, const char *name, bool values)
{
    lua_createtable(L, 0, 1);
    lua_createtable(L, 0, (int)n);
    for (int64_t i = 0; i < n; i++) {
        in = push_value(L, in);
        if (values)
            in = push_value(L, in);
        else
            lua_pushboolean(L, 1);
        lua_rawset(L, -3);
    }
    lua_setfield(L, -2, name);
    return in;
}

/* Replies of commands nest a few levels. */
static struct bytes push_any(lua_State *L, struct bytes in)
{
    struct resp_token t;
    if (resp_read_own(in, &t) != RESP_READ_TOKEN)
        luaL_error(L, "malformed reply");
    luaL_checkstack(L, 4, "a reply");
    in = bytes_of(in.p + t.used, in.n - t.used);
    if (t.null)
        push_null(L, &t);
    else if (t.kind == '*' || t.kind == '>')
        return push_array(L, in, t.n);
    else if (t.kind == '%')
        return push_named(L, in, t.n / 2, "map", true);
    else if (t.kind == '~')
        return push_named(L, in, t.n, "set", false);
    else if (t.kind == '|') { /* attributes are about the value behind */
        for (int64_t i = 0; i < t.n; i++) {
            in = push_value(L, in);
            lua_pop(L, 1);
        }
        return push_value(L, in);
    } else
        push_scalar(L, &t);
    return in;
}

void script_push_reply(lua_State *L, struct bytes resp)
{
    (void)push_value(L, resp);
}

/* ---- Lua to RESP ----
 *
 * Half a reply cannot be taken back, so nothing here may raise an error: only what needs no memory is called, and no
 * metamethod. The one exception is a stack that grows, which is done in a protected call. */

enum { DEPTH_MAX = 1000 }; /* of tables in tables: one that holds itself has no end */
enum { TOO_DEEP_MAX = 1000 }; /* how often a reply may reach that depth before it ends */

struct out {
    struct engine *engine;
    lua_State *L; /* the engine's */
    struct writer *w;
    bool resp3;
    int depth, too_deep;
    int64_t left; /* bytes until the limit, counted as values.h describes */
    bool ended;   /* an error stands for the rest of the reply */
};

static void write_top(struct out *o);

static bool wants_more(const struct out *o)
{
    return !o->ended && !o->w->muted;
}

/* The field on the stack, if it has the type; else nothing. */
static bool take_field(lua_State *L, enum script_field name, int type)
{
    engine_push_constant(L, CONSTANT_FIELDS + name);
    lua_rawget(L, -2);
    if (lua_type(L, -1) == type)
        return true;
    lua_pop(L, 1);
    return false;
}

/* Counts the string against the limit. */
static struct bytes top_text(struct out *o)
{
    size_t n;
    const char *p = lua_tolstring(o->L, -1, &n);
    o->left -= (int64_t)n;
    return bytes_of(p, n);
}

/* A table of pairs: keys, and values unless it is a set. */
static void write_pairs(struct out *o, bool values)
{
    lua_State *L = o->L;
    struct writer_mark m = resp_later(o->w);
    int64_t n = 0;
    for (lua_pushnil(L); lua_next(L, -2); n++) {
        if (!wants_more(o)) {
            lua_pop(L, 2);
            break;
        }
        lua_pushvalue(L, -2);
        write_top(o);
        if (values)
            write_top(o);
        else
            lua_pop(L, 1);
    }
    if (values)
        resp_later_map(o->w, m, n);
    else
        resp_later_set(o->w, m, n);
}

static void write_array(struct out *o)
{
    struct writer_mark m = resp_later(o->w);
    int n = 0;
    for (;; n++) {
        lua_rawgeti(o->L, -1, n + 1);
        if (lua_isnil(o->L, -1) || !wants_more(o))
            break;
        write_top(o);
    }
    lua_pop(o->L, 1);
    resp_later_array(o->w, m, n);
}

static bool write_verbatim(struct out *o)
{
    lua_State *L = o->L;
    bool done = false;
    if (take_field(L, FIELD_FORMAT, LUA_TSTRING)) {
        char ext[3] = { ' ', ' ', ' ' };
        struct bytes format = top_text(o);
        memcpy(ext, format.p, format.n < 3 ? format.n : 3);
        lua_pop(L, 1);
        if (take_field(L, FIELD_STRING, LUA_TSTRING)) {
            resp_verbatim(o->w, ext, top_text(o));
            lua_pop(L, 1);
            done = true;
        }
    }
    return done;
}

/* Its text is on top, the table below. */
static void write_error(struct out *o)
{
    engine_push_constant(o->L, CONSTANT_FIELDS + FIELD_COUNTED);
    lua_rawget(o->L, -3);
    bool counted = lua_toboolean(o->L, -1);
    lua_pop(o->L, 1);
    if (counted)
        resp_error_known(o->w, top_text(o));
    else
        resp_error(o->w, top_text(o));
}

static bool write_named(struct out *o)
{
    lua_State *L = o->L;
    bool done = true;
    if (take_field(L, FIELD_ERR, LUA_TSTRING))
        write_error(o);
    else if (take_field(L, FIELD_OK, LUA_TSTRING))
        resp_simple(o->w, top_text(o));
    else if (take_field(L, FIELD_DOUBLE, LUA_TNUMBER))
        resp_double(o->w, lua_tonumber(L, -1));
    else if (take_field(L, FIELD_MAP, LUA_TTABLE))
        write_pairs(o, true);
    else if (take_field(L, FIELD_SET, LUA_TTABLE))
        write_pairs(o, false);
    else if (take_field(L, FIELD_BIG_NUMBER, LUA_TSTRING))
        resp_big_number(o->w, top_text(o));
    else if (take_field(L, FIELD_VERBATIM, LUA_TTABLE))
        done = write_verbatim(o);
    else
        return false;
    lua_pop(L, 1);
    return done;
}

/* Lua's stack always has room for the first few tables. */
enum { SLOTS_PER_TABLE = 8, TABLES_PER_GROWTH = 4 };

static int grow_stack(lua_State *L, void *ctx)
{
    (void)ctx;
    luaL_checkstack(L, SLOTS_PER_TABLE * (TABLES_PER_GROWTH + 1), "a reply");
    return 0;
}

/* Room for one more table within those that are written. */
static bool has_room(struct out *o)
{
    if (o->depth > 0 && o->depth % TABLES_PER_GROWTH == 0) {
        int failed = engine_protect(o->engine, grow_stack, NULL, 0);
        lua_pop(o->L, 1);
        if (failed)
            return false;
    }
    return lua_checkstack(o->L, SLOTS_PER_TABLE);
}

static void write_table(struct out *o)
{
    if (o->depth == DEPTH_MAX || !has_room(o)) {
        resp_error_str(o->w, "ERR reached lua stack limit");
        if (++o->too_deep == TOO_DEEP_MAX) /* it contains itself many times, and would reach any limit */
            o->left = 0;
        return;
    }
    o->left -= SCRIPT_TABLE_BYTES;
    o->depth++;
    if (!write_named(o))
        write_array(o);
    o->depth--;
}

static void write_top(struct out *o)
{
    lua_State *L = o->L;
    if (__builtin_expect((o->left -= SCRIPT_VALUE_BYTES) < 0, 0)) {
        resp_error_str(o->w, "ERR the reply of the script exceeds lua-memory-limit");
        o->ended = true;
        lua_pop(L, 1);
        return;
    }
    int type = lua_type(L, -1);
    if (type == LUA_TTABLE)
        write_table(o);
    else if (type == LUA_TSTRING)
        resp_bulk(o->w, top_text(o));
    else if (type == LUA_TNUMBER)
        resp_int(o->w, script_to_int64(lua_tonumber(L, -1)));
    else if (type == LUA_TBOOLEAN && o->resp3)
        resp_bool(o->w, lua_toboolean(L, -1));
    else if (type == LUA_TBOOLEAN && lua_toboolean(L, -1))
        resp_int(o->w, 1);
    else
        resp_null(o->w);
    lua_pop(L, 1);
}

void script_write_value(struct engine *e, struct writer *w, bool resp3)
{
    struct out o = { .engine = e, .L = e->L, .w = w, .resp3 = resp3, .left = (int64_t)e->result_max };
    write_top(&o);
}

/* ---- arguments ---- */

bool script_argument(lua_State *L, int index, char room[SCRIPT_NUMBER_MAX], struct bytes *ret_text)
{
    if (lua_type(L, index) == LUA_TNUMBER) { /* lua_tolstring would change it in place, and print it short */
        double v = lua_tonumber(L, index);
        int64_t whole = script_to_int64(v);
        bool exact = v == (double)whole && whole != INT64_MIN;
        *ret_text = bytes_of(room, exact ? num_format_i64(room, whole) : num_format_double(room, v));
        return true;
    }
    if (lua_type(L, index) != LUA_TSTRING)
        return false;
    ret_text->p = lua_tolstring(L, index, &ret_text->n);
    return true;
}
