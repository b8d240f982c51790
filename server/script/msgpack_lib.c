/* The library `cmsgpack` of scripts: Lua values as MessagePack and back. Format:
 * https://github.com/msgpack/msgpack/blob/master/spec.md; which Lua value becomes what:
 * https://redis.io/docs/latest/develop/interact/programmability/lua-api (cmsgpack library). */
#include "server/script/inner.h"
#include "server/script/values.h"

enum { NESTING_MAX = 16 }; /* tables deeper than that become nil */

/* ---- packing ---- */

static inline void put_number(struct buf *out, int tag, uint64_t v, int bytes)
{
    if (out->cap - out->n <= sizeof(v))
        (void)buf_reserve(out, 1 + sizeof(v));
    char *to = out->p + out->n;
    out->n += (size_t)bytes + 1;
    *to++ = (char)tag;
    while (bytes-- > 0)
        *to++ = (char)(v >> (8 * bytes));
}

/* The tags of a kind: with the length in them, and of lengths of 1, 2 and 4 bytes (0: there is none). */
struct lengths {
    unsigned char fix, fix_max, tag8, tag16;
};
static const struct lengths of_text = { 0xa0, 31, 0xd9, 0xda }, of_array = { 0x90, 15, 0, 0xdc },
                            of_map = { 0x80, 15, 0, 0xde };

static void put_length(struct buf *out, const struct lengths *k, size_t n)
{
    if (n <= k->fix_max)
        put_number(out, k->fix | (int)n, 0, 0);
    else if (k->tag8 && n <= UINT8_MAX)
        put_number(out, k->tag8, n, 1);
    else if (n <= UINT16_MAX)
        put_number(out, k->tag16, n, 2);
    else
        put_number(out, k->tag16 + 1, n, 4);
}

static void put_integer(struct buf *out, int64_t v)
{
    uint64_t bits = (uint64_t)v;
    if (v >= -32 && v <= INT8_MAX)
        put_number(out, (int)v, 0, 0);
    else if (v > 0 && v <= UINT8_MAX)
        put_number(out, 0xcc, bits, 1);
    else if (v > 0 && v <= UINT16_MAX)
        put_number(out, 0xcd, bits, 2);
    else if (v > 0)
        put_number(out, v <= UINT32_MAX ? 0xce : 0xcf, bits, v <= UINT32_MAX ? 4 : 8);
    else if (v >= INT8_MIN)
        put_number(out, 0xd0, bits, 1);
    else if (v >= INT16_MIN)
        put_number(out, 0xd1, bits, 2);
    else
        put_number(out, v >= INT32_MIN ? 0xd2 : 0xd3, bits, v >= INT32_MIN ? 4 : 8);
}

static void put_double(struct buf *out, double v)
{
    float single = (float)v;
    uint32_t bits32;
    uint64_t bits64;
    memcpy(&bits32, &single, sizeof(bits32));
    memcpy(&bits64, &v, sizeof(bits64));
    if ((double)single == v)
        put_number(out, 0xca, bits32, 4);
    else
        put_number(out, 0xcb, bits64, 8);
}

/* A table whose header has been written. It is on the Lua stack, and above a map lies its current key. */
struct open_table {
    bool is_map;
    bool value_follows; /* map: the key has been taken, and its value lies above it */
    int taken, length;  /* array */
};

struct packer {
    lua_State *L;
    struct engine *engine;
    size_t left; /* bytes until the memory limit, counted as values.h describes */
    int depth;
    struct open_table open[NESTING_MAX];
};

static void charge(struct packer *k, size_t bytes)
{
    if (bytes > k->left)
        engine_exceed_limit(k->L);
    k->left -= bytes;
}

/* Writes and pops the value on top. MessagePack has no form for functions and the like, so they become nil. */
static void put_scalar(struct packer *k, int type)
{
    enum { NIL = 0xc0, FALSE = 0xc2 };
    struct buf *out = &k->engine->scratch;
    if (type == LUA_TSTRING) {
        struct bytes text;
        text.p = lua_tolstring(k->L, -1, &text.n);
        charge(k, text.n);
        put_length(out, &of_text, text.n);
        (void)buf_append(out, text);
    } else if (type == LUA_TNUMBER) {
        double v = lua_tonumber(k->L, -1);
        if (v >= -0x1p63 && v < 0x1p63 && v == (double)(int64_t)v)
            put_integer(out, (int64_t)v);
        else
            put_double(out, v);
    } else {
        put_number(out, type == LUA_TBOOLEAN ? FALSE + lua_toboolean(k->L, -1) : NIL, 0, 0);
    }
    lua_pop(k->L, 1);
}

/* Writes the header of the table on top. A table with n entries is an array if it has a value at each of 1 to n. */
static void open_table(struct packer *k)
{
    lua_State *L = k->L;
    int entries = 0;
    for (lua_pushnil(L); lua_next(L, -2); lua_pop(L, 1))
        entries++;
    bool has_gap = false;
    for (int i = entries; i > 0 && !has_gap; i--) {
        lua_rawgeti(L, -1, i);
        has_gap = lua_isnil(L, -1);
        lua_pop(L, 1);
    }
    charge(k, SCRIPT_TABLE_BYTES);
    engine_work(k->engine, L, (size_t)entries + 1);
    put_length(&k->engine->scratch, has_gap ? &of_map : &of_array, (size_t)entries);
    k->open[k->depth++] = (struct open_table){ .is_map = has_gap, .length = entries };
    if (has_gap)
        lua_pushnil(L);
}

/* Brings the table's next element, key or value to the top. At the end, it pops the table and returns false. */
static bool take_next(lua_State *L, struct open_table *t)
{
    if (t->value_follows) {
        t->value_follows = false;
        return true;
    }
    if (t->is_map ? !lua_next(L, -2) : t->taken == t->length) {
        lua_pop(L, 1);
        return false;
    }
    t->value_follows = t->is_map;
    if (t->is_map)
        lua_pushvalue(L, -2);
    else
        lua_rawgeti(L, -1, ++t->taken);
    return true;
}

/* The texts of the two stack overflow errors are part of released replies. */
static int pack(lua_State *L)
{
    const int arguments = lua_gettop(L);
    if (arguments == 0)
        return luaL_argerror(L, 0, "MessagePack pack needs input.");
    luaL_checkstack(L, 1, "in function mp_pack");
    struct packer k = { .L = L, .engine = engine_of(L), .left = engine_of(L)->limit };
    buf_clear(&k.engine->scratch);
    for (int taken = 0; k.depth > 0 || taken < arguments;) {
        if (k.depth == 0) {
            lua_pushvalue(L, ++taken);
        } else if (!take_next(L, &k.open[k.depth - 1])) {
            k.depth--;
            continue;
        }
        charge(&k, SCRIPT_VALUE_BYTES);
        luaL_checkstack(L, 5, "in function mp_encode_lua_type");
        int type = lua_type(L, -1);
        if (type == LUA_TTABLE && k.depth < NESTING_MAX)
            open_table(&k);
        else
            put_scalar(&k, type);
    }
    engine_push_scratch(L);
    return 1;
}

/* ---- unpacking ---- */

struct input {
    lua_State *L;
    const unsigned char *p, *end;
    int depth;
};

static int bad_input(const struct input *in)
{
    return luaL_error(in->L, "Bad data format in input.");
}

static uint64_t get_number(struct input *in, size_t bytes)
{
    if ((size_t)(in->end - in->p) < bytes)
        luaL_error(in->L, "Missing bytes in input.");
    uint64_t v = 0;
    for (size_t i = 0; i < bytes; i++)
        v = v << 8 | *in->p++;
    return v;
}

static void get_text(struct input *in, size_t n)
{
    if ((size_t)(in->end - in->p) < n)
        luaL_error(in->L, "Missing bytes in input.");
    lua_pushlstring(in->L, (const char *)in->p, n);
    in->p += n;
}

static void get_value(struct input *in);

/* An element takes a byte at least: a length is no reason to take memory. */
static void get_array(struct input *in, size_t n)
{
    lua_newtable(in->L);
    for (size_t i = 1; i <= n; i++) {
        get_value(in);
        lua_rawseti(in->L, -2, (int)i);
    }
}

static void get_map(struct input *in, size_t n)
{
    lua_newtable(in->L);
    for (; n > 0; n--) {
        get_value(in);
        get_value(in);
        lua_rawset(in->L, -3);
    }
}

static void get_float(struct input *in, size_t bytes)
{
    uint64_t bits = get_number(in, bytes);
    uint32_t bits32 = (uint32_t)bits;
    float single;
    double v;
    memcpy(&single, &bits32, sizeof(single));
    memcpy(&v, &bits, sizeof(v));
    lua_pushnumber(in->L, bytes == sizeof(single) ? (double)single : v);
}

/* Tags 0xc0 to 0xdf. */
static void get_tagged(struct input *in, unsigned tag)
{
    lua_State *L = in->L;
    size_t width = (size_t)1 << (tag & 3); /* of the number behind cc-cf, d0-d3 */
    switch (tag) {
    case 0xc0: lua_pushnil(L); break;
    case 0xc2: case 0xc3: lua_pushboolean(L, tag & 1); break;
    case 0xd9: get_text(in, get_number(in, 1)); break;
    case 0xda: get_text(in, get_number(in, 2)); break;
    case 0xdb: get_text(in, get_number(in, 4)); break;
    case 0xca: get_float(in, 4); break;
    case 0xcb: get_float(in, 8); break;
    case 0xcc: case 0xcd: case 0xce: lua_pushnumber(L, (lua_Number)get_number(in, width)); break;
    case 0xcf: /* as Redis reads it: with a sign */
    case 0xd0: case 0xd1: case 0xd2: case 0xd3: {
        unsigned unused = 64 - 8 * (unsigned)width;
        lua_pushnumber(L, (lua_Number)((int64_t)(get_number(in, width) << unused) >> unused));
        break;
    }
    case 0xdc: get_array(in, get_number(in, 2)); break;
    case 0xdd: get_array(in, get_number(in, 4)); break;
    case 0xde: get_map(in, get_number(in, 2)); break;
    case 0xdf: get_map(in, get_number(in, 4)); break;
    default: bad_input(in);
    }
}

static void get_value(struct input *in)
{
    enum { DEPTH_MAX = 1000 };
    lua_State *L = in->L;
    if (++in->depth > DEPTH_MAX)
        luaL_error(L, "Tables are nested too deeply.");
    luaL_checkstack(L, 5, "too many return values at once; use unpack_one or unpack_limit instead.");
    unsigned tag = (unsigned)get_number(in, 1);
    if (tag < 0x80)
        lua_pushnumber(L, tag);
    else if (tag < 0x90)
        get_map(in, tag & 0x0f);
    else if (tag < 0xa0)
        get_array(in, tag & 0x0f);
    else if (tag < 0xc0)
        get_text(in, tag & 0x1f);
    else if (tag < 0xe0)
        get_tagged(in, tag);
    else
        lua_pushnumber(L, (int)tag - 256);
    in->depth--;
}

/* A position in the string that is argument 1. */
struct cursor {
    struct input in;
    const unsigned char *start;
};

/* Drops the other arguments. `limit` is only validated; the error for it shows the length, as it does in Redis. */
static struct cursor cursor_at(lua_State *L, int64_t offset, int64_t limit)
{
    size_t n;
    const unsigned char *start = (const unsigned char *)luaL_checklstring(L, 1, &n);
    if (offset < 0 || limit < 0)
        luaL_error(L, "Invalid request to unpack with offset of %d and limit of %d.", (int)offset, (int)n);
    if ((size_t)offset > n)
        luaL_error(L, "Start offset %d greater than input length %d.", (int)offset, (int)n);
    lua_settop(L, 1);
    return (struct cursor){ .in = { .L = L, .p = start + offset, .end = start + n }, .start = start };
}

/* Pushes the next value, or returns false at the end of the string. */
static bool cursor_next(struct cursor *c)
{
    if (c->in.p == c->in.end)
        return false;
    get_value(&c->in);
    return true;
}

static int unpack_all(lua_State *L)
{
    struct cursor c = cursor_at(L, 0, 0);
    while (cursor_next(&c))
        continue;
    return lua_gettop(L) - 1;
}

/* Returns the offset at which to continue, or -1 at the end, followed by up to `limit` values. 0 means no limit. */
static int unpack_page(lua_State *L, int64_t offset, int64_t limit)
{
    struct cursor c = cursor_at(L, offset, limit);
    lua_pushinteger(L, -1);
    while ((limit == 0 || lua_gettop(L) - 2 < limit) && cursor_next(&c))
        continue;
    if (c.in.p < c.in.end) {
        lua_pushinteger(L, c.in.p - c.start);
        lua_replace(L, 2);
    }
    return lua_gettop(L) - 1;
}

static int unpack_one(lua_State *L)
{
    return unpack_page(L, luaL_optinteger(L, 2, 0), 1);
}

static int unpack_limit(lua_State *L)
{
    int64_t offset = luaL_optinteger(L, 3, 0);
    int64_t limit = luaL_checkinteger(L, 2);
    return offset || limit ? unpack_page(L, offset, limit) : unpack_all(L);
}

int luaopen_cmsgpack(lua_State *L)
{
    static const luaL_Reg functions[] = { { "pack", pack },
                                          { "unpack", unpack_all },
                                          { "unpack_one", unpack_one },
                                          { "unpack_limit", unpack_limit },
                                          { NULL, NULL } };
    lua_newtable(L);
    luaL_register(L, NULL, functions);
    lua_pushliteral(L, "cmsgpack");
    lua_setfield(L, -2, "_NAME");
    lua_pushliteral(L, "lua-cmsgpack 0.4.0"); /* whose functions and formats these are */
    lua_setfield(L, -2, "_VERSION");
    return 1;
}
