/* The library `struct` of scripts: Lua values as the bytes of C types and back. The format string is described in
 * https://redis.io/docs/latest/develop/interact/programmability/lua-api (struct library). */
#include <ctype.h>
#include <endian.h>
#include <string.h>

#include "server/script/inner.h"

enum { INT_BYTES_MAX = 32, ALIGN_MAX = 8 };

struct format {
    lua_State *L;
    const char *at;
    bool big;
    size_t align; /* at most; 1: none */
};

VM_INLINE size_t read_number(struct format *f, size_t otherwise)
{
    if (!isdigit((unsigned char)*f->at))
        return otherwise;
    size_t n = 0;
    for (; isdigit((unsigned char)*f->at); f->at++) {
        size_t digit = (size_t)(*f->at - '0');
        if (n > (INT32_MAX - digit) / 10)
            luaL_error(f->L, "integral size overflow");
        n = n * 10 + digit;
    }
    return n;
}

VM_INLINE size_t int_bytes(struct format *f, size_t otherwise)
{
    size_t n = read_number(f, otherwise);
    if (n > INT_BYTES_MAX)
        luaL_error(f->L, "integral size %d is larger than limit of %d", (int)n, INT_BYTES_MAX);
    return n;
}

/* Bytes of one option, whose letter has been read. */
VM_INLINE size_t option_bytes(struct format *f, char option)
{
    switch (option) {
    case 'B': case 'b': return 1;
    case 'H': case 'h': return sizeof(short);
    case 'L': case 'l': return sizeof(long);
    case 'T': return sizeof(size_t);
    case 'f': return sizeof(float);
    case 'd': return sizeof(double);
    case 'x': return 1;
    case 'c': return read_number(f, 1);
    case 'i': case 'I': return int_bytes(f, sizeof(int));
    default: return 0;
    }
}

/* Options that say how to read on. False: it is none of these. */
VM_INLINE bool control(struct format *f, char option)
{
    switch (option) {
    case ' ': return true;
    case '>': f->big = true; return true;
    case '<': f->big = false; return true;
    case '!': {
        size_t n = read_number(f, ALIGN_MAX);
        if (n == 0 || (n & (n - 1)))
            luaL_error(f->L, "alignment %d is not a power of 2", (int)n);
        f->align = n;
        return true;
    }
    default: return false;
    }
}

static size_t padding(const struct format *f, char option, size_t bytes, size_t at)
{
    size_t align = bytes < f->align ? bytes : f->align;
    return option == 'c' || align < 2 ? 0 : (align - (at & (align - 1))) & (align - 1);
}

static bool is_integer(char option)
{
    switch (option) {
    case 'b': case 'B': case 'h': case 'H': case 'l': case 'L': case 'T': case 'i': case 'I': return true;
    default: return false;
    }
}

static void refuse_option(struct format *f, char option)
{
    lua_pushfstring(f->L, "invalid format option '%c'", option);
    luaL_argerror(f->L, 1, lua_tostring(f->L, -1));
}

/* ---- packing ---- */

/* The low `bytes` bytes. Those beyond the eighth are zero even for a negative number, as in Redis. */
static void put_bits(struct format *f, luaL_Buffer *b, uint64_t bits, size_t bytes)
{
    if ((size_t)(b->buffer + sizeof(b->buffer) - b->p) < INT_BYTES_MAX)
        (void)luaL_prepbuffer(b);
    size_t zeros = bytes > sizeof(bits) ? bytes - sizeof(bits) : 0, n = bytes - zeros;
    uint64_t ordered = f->big && n ? htobe64(bits << (64 - 8 * n)) : htole64(bits);
    if (zeros)
        memset(b->p, 0, bytes);
    memcpy(b->p + (f->big ? zeros : 0), &ordered, sizeof(ordered));
    b->p += bytes;
}

/* Returns how many bytes it made of argument `arg`. */
static size_t put_text(struct format *f, luaL_Buffer *b, int arg, char option, size_t bytes)
{
    size_t n;
    const char *p = luaL_checklstring(f->L, arg, &n);
    if (option == 's' || bytes == 0)
        bytes = n;
    luaL_argcheck(f->L, n >= bytes, arg + 1, "string too short"); /* one too many, as Redis counts */
    luaL_addlstring(b, p, bytes);
    if (option == 's')
        luaL_addchar(b, '\0');
    return bytes + (option == 's');
}

static size_t put_option(struct format *f, luaL_Buffer *b, int *arg, char option, size_t bytes)
{
    if (is_integer(option)) {
        double v = luaL_checknumber(f->L, (*arg)++);
        put_bits(f, b, v < 0 ? (uint64_t)(int64_t)v : (uint64_t)v, bytes);
    } else if (option == 'f') {
        float v = (float)luaL_checknumber(f->L, (*arg)++);
        uint32_t bits;
        memcpy(&bits, &v, sizeof(bits));
        put_bits(f, b, bits, bytes);
    } else if (option == 'd') {
        put_bits(f, b, VM_VALUE(LUA_TNUMBER, number, luaL_checknumber(f->L, (*arg)++)).bits, bytes);
    } else if (option == 'x') {
        luaL_addchar(b, '\0');
    } else if (option == 's' || option == 'c') {
        return put_text(f, b, (*arg)++, option, bytes);
    } else {
        refuse_option(f, option);
    }
    return bytes;
}

static int struct_pack(lua_State *L)
{
    struct format f = { L, luaL_checkstring(L, 1), false, 1 };
    int arg = 2;
    size_t total = 0;
    luaL_Buffer b;
    lua_pushnil(L); /* a missing argument is not what the buffer keeps on the stack */
    luaL_buffinit(L, &b);
    while (*f.at) {
        char option = *f.at++;
        if (control(&f, option))
            continue;
        size_t bytes = option_bytes(&f, option);
        for (size_t pad = padding(&f, option, bytes, total); pad > 0; pad--, total++)
            luaL_addchar(&b, '\0');
        total += put_option(&f, &b, &arg, option, bytes);
    }
    luaL_pushresult(&b);
    return 1;
}

/* ---- unpacking ---- */

static double get_integer(const struct format *f, const char *p, size_t bytes, bool with_sign)
{
    uint64_t bits = 0;
    for (size_t i = bytes < 8 ? bytes : 8; i-- > 0;)
        bits = bits << 8 | (unsigned char)p[f->big ? bytes - 1 - i : i];
    if (!with_sign)
        return (double)bits;
    unsigned unused = bytes < 8 ? 64 - 8 * (unsigned)bytes : 0;
    return bytes ? (double)((int64_t)(bits << unused) >> unused) : 0;
}

static double get_float(const struct format *f, const char *p, size_t bytes)
{
    char raw[sizeof(double)];
    for (size_t i = 0; i < bytes; i++)
        raw[f->big ? bytes - 1 - i : i] = p[i];
    float single;
    double v;
    if (bytes == sizeof(single)) {
        memcpy(&single, raw, sizeof(single));
        return single;
    }
    memcpy(&v, raw, sizeof(v));
    return v;
}

struct input {
    struct bytes in;
    size_t at;
    int values; /* pushed */
};

/* As many bytes as the value before says, which is taken back. */
static size_t length_before(struct format *f, struct input *s)
{
    if (s->values == 0 || !lua_isnumber(f->L, -1))
        luaL_error(f->L, "format 'c0' needs a previous size");
    double n = lua_tonumber(f->L, -1);
    lua_pop(f->L, 1);
    s->values--;
    luaL_argcheck(f->L, n >= 0 && n <= (double)(s->in.n - s->at), 2, "data string too short");
    return (size_t)n;
}

static void get_text(struct format *f, struct input *s, char option, size_t bytes)
{
    const char *p = s->in.p + s->at;
    if (option == 'c') {
        lua_pushlstring(f->L, p, bytes);
        s->at += bytes;
        return;
    }
    const char *end = memchr(p, '\0', s->in.n - s->at);
    if (!end)
        luaL_error(f->L, "unfinished string in data");
    lua_pushlstring(f->L, p, (size_t)(end - p));
    s->at += (size_t)(end - p) + 1;
}

static void get_option(struct format *f, struct input *s, char option, size_t bytes)
{
    const char *p = s->in.p + s->at;
    luaL_checkstack(f->L, 2, "too many results");
    if (is_integer(option))
        lua_pushnumber(f->L, get_integer(f, p, bytes, islower((unsigned char)option)));
    else if (option == 'f' || option == 'd')
        lua_pushnumber(f->L, get_float(f, p, bytes));
    else if (option == 'c' || option == 's') {
        get_text(f, s, option, bytes);
        s->values++;
        return;
    } else if (option != 'x')
        refuse_option(f, option);
    s->at += bytes;
    s->values += option != 'x';
}

static int struct_unpack(lua_State *L)
{
    struct format f = { L, luaL_checkstring(L, 1), false, 1 };
    struct input s = { 0 };
    s.in.p = luaL_checklstring(L, 2, &s.in.n);
    lua_Integer from = luaL_optinteger(L, 3, 1);
    luaL_argcheck(L, from != 0, 3, "offset must be 1 or greater");
    s.at = (size_t)from - 1; /* what is beyond the data, as below 0, the first option finds */
    lua_settop(L, 2);
    while (*f.at) {
        char option = *f.at++;
        size_t bytes = option_bytes(&f, option);
        luaL_argcheck(L, s.at <= s.in.n, 2, "data string too short");
        s.at += padding(&f, option, bytes, s.at);
        luaL_argcheck(L, s.at <= s.in.n && bytes <= s.in.n - s.at, 2, "data string too short");
        if (control(&f, option))
            continue;
        if (option == 'c' && bytes == 0)
            bytes = length_before(&f, &s);
        get_option(&f, &s, option, bytes);
    }
    lua_pushinteger(L, (lua_Integer)s.at + 1);
    return s.values + 1;
}

static int struct_size(lua_State *L)
{
    struct format f = { L, luaL_checkstring(L, 1), false, 1 };
    size_t total = 0;
    while (*f.at) {
        char option = *f.at++;
        if (control(&f, option))
            continue;
        size_t bytes = option_bytes(&f, option);
        if (option == 's')
            luaL_argerror(L, 1, "option 's' has no fixed size");
        if (option == 'c' && bytes == 0)
            luaL_argerror(L, 1, "option 'c0' has no fixed size");
        if (!isalnum((unsigned char)option)) /* Redis takes letters of no meaning as nothing */
            refuse_option(&f, option);
        total += padding(&f, option, bytes, total) + bytes;
    }
    lua_pushinteger(L, (lua_Integer)total);
    return 1;
}

int luaopen_struct(lua_State *L)
{
    static const luaL_Reg functions[] = {
        { "pack", struct_pack }, { "unpack", struct_unpack }, { "size", struct_size }, { NULL, NULL }
    };
    lua_newtable(L);
    luaL_register(L, NULL, functions);
    return 1;
}
