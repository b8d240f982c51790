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

struct table_shape {
    size_t n;
    bool array; /* its keys are 1 to n, all there */
};

static struct table_shape shape_of(lua_State *L)
{
    struct table_shape s = { 0, true };
    double max = 0;
    for (lua_pushnil(L); lua_next(L, -2); s.n++) {
        lua_pop(L, 1);
        double key = lua_type(L, -1) == LUA_TNUMBER ? lua_tonumber(L, -1) : 0;
        s.array = s.array && key >= 1 && key <= INT32_MAX && key == (int)key;
        max = key > max ? key : max;
    }
    s.array = s.array && max == (double)s.n;
    return s;
}

struct packer {
    lua_State *L;
    struct engine *engine;
    size_t left; /* bytes until the memory limit, counted as values.h describes */
};

static void charge(struct packer *k, size_t bytes)
{
    if (bytes > k->left)
        engine_exceed_limit(k->L);
    k->left -= bytes;
}

static void put_top(struct packer *, int depth);

static void put_table(struct packer *k, int depth)
{
    lua_State *L = k->L;
    struct buf *out = &k->engine->scratch;
    struct table_shape s = shape_of(L);
    charge(k, SCRIPT_TABLE_BYTES);
    engine_work(k->engine, L, s.n + 1);
    put_length(out, s.array ? &of_array : &of_map, s.n);
    for (size_t i = 1; s.array && i <= s.n; i++) {
        lua_rawgeti(L, -1, (int)i);
        put_top(k, depth + 1);
    }
    if (s.array)
        return;
    for (lua_pushnil(L); lua_next(L, -2);) {
        lua_pushvalue(L, -2);
        put_top(k, depth + 1);
        put_top(k, depth + 1);
    }
}

/* Takes the value on top. */
static void put_top(struct packer *k, int depth)
{
    enum { NIL = 0xc0, FALSE = 0xc2 };
    lua_State *L = k->L;
    struct buf *out = &k->engine->scratch;
    charge(k, SCRIPT_VALUE_BYTES);
    luaL_checkstack(L, 5, "in function mp_encode_lua_type");
    int type = lua_type(L, -1);
    if (type == LUA_TSTRING) {
        size_t n;
        const char *p = lua_tolstring(L, -1, &n);
        charge(k, n);
        put_length(out, &of_text, n);
        (void)buf_append(out, bytes_of(p, n));
    } else if (type == LUA_TBOOLEAN) {
        put_number(out, FALSE + lua_toboolean(L, -1), 0, 0);
    } else if (type == LUA_TNUMBER) {
        double v = lua_tonumber(L, -1);
        if (v >= -0x1p63 && v < 0x1p63 && v == (double)(int64_t)v)
            put_integer(out, (int64_t)v);
        else
            put_double(out, v);
    } else if (type == LUA_TTABLE && depth < NESTING_MAX) {
        put_table(k, depth);
    } else {
        put_number(out, NIL, 0, 0);
    }
    lua_pop(L, 1);
}

static int pack(lua_State *L)
{
    int n = lua_gettop(L);
    if (n == 0)
        return luaL_argerror(L, 0, "MessagePack pack needs input.");
    struct engine *e = engine_of(L);
    struct packer k = { L, e, e->limit };
    buf_clear(&e->scratch);
    for (int i = 1; i <= n; i++) {
        luaL_checkstack(L, 1, "in function mp_pack");
        lua_pushvalue(L, i);
        put_top(&k, 0);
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

/* At most `limit` values (0: all) from `offset` on. Unless all are asked for, the first result is where the next
 * begins, -1: no more. */
static int unpack_from(lua_State *L, int64_t limit, int64_t offset)
{
    bool tell = limit || offset;
    size_t n;
    const unsigned char *p = (const unsigned char *)luaL_checklstring(L, 1, &n);
    if (offset < 0 || limit < 0)
        return luaL_error(L, "Invalid request to unpack with offset of %d and limit of %d.", (int)offset, (int)n);
    if ((size_t)offset > n)
        return luaL_error(L, "Start offset %d greater than input length %d.", (int)offset, (int)n);
    struct input in = { L, p + offset, p + n };
    lua_settop(L, 1);
    if (tell)
        lua_pushnil(L);
    int values = 0;
    for (; in.p < in.end && (limit == 0 || values < limit); values++)
        get_value(&in);
    if (tell) {
        lua_pushinteger(L, in.p == in.end ? -1 : in.p - p);
        lua_replace(L, 2);
    }
    return values + tell;
}

static int unpack_all(lua_State *L)
{
    return unpack_from(L, 0, 0);
}

static int unpack_one(lua_State *L)
{
    return unpack_from(L, 1, luaL_optinteger(L, 2, 0));
}

static int unpack_limit(lua_State *L)
{
    return unpack_from(L, luaL_checkinteger(L, 2), luaL_optinteger(L, 3, 0));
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
