/* The library `struct` of scripts: Lua values as the bytes of C types and back. The format string is described in
 * https://redis.io/docs/latest/develop/interact/programmability/lua-api (struct library).
 *
 * A layout turns the format into fields with an offset and a size. Every number passes through a 64-bit word, so byte
 * order is handled in one place. */
#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#include "common/sizes.h"
#include "server/script/conversions.h"
#include "server/script/inner.h"

enum { FORMAT = 1, DATA = 2 }; /* stack positions of the arguments */
enum { INT_BYTES_MAX = 32 };

enum kind { UNKNOWN, FILLER, ORDER, ALIGNMENT, SIGNED, UNSIGNED, REAL, CHARS, C_STRING };

static const struct letter {
    uint8_t kind, size;
    bool takes_size; /* Digits may follow, which replace `size`. */
} letters[256] = {
    [' '] = { FILLER, 0 },         ['x'] = { FILLER, 1 },          ['<'] = { ORDER, 0 },
    ['>'] = { ORDER, 0 },          ['!'] = { ALIGNMENT, 8, true }, ['b'] = { SIGNED, 1 },
    ['B'] = { UNSIGNED, 1 },       ['h'] = { SIGNED, 2 },          ['H'] = { UNSIGNED, 2 },
    ['i'] = { SIGNED, 4, true },   ['I'] = { UNSIGNED, 4, true },  ['l'] = { SIGNED, 8 },
    ['L'] = { UNSIGNED, 8 },       ['T'] = { UNSIGNED, 8 },        ['f'] = { REAL, 4 },
    ['d'] = { REAL, 8 },           ['c'] = { CHARS, 1, true },     ['s'] = { C_STRING, 0 },
};

/* ---- the layout ---- */

struct layout {
    const char *rest; /* of the format */
    bool is_big_endian;
    size_t alignment;
    /* The current field. If its size depends on its value, it is 0 until the caller sets it. */
    unsigned char letter;
    enum kind kind;
    size_t offset, size;
};

static void read_size(lua_State *L, struct layout *l)
{
    l->size = strtoul(l->rest, (char **)&l->rest, 10);
    if (l->size > INT32_MAX)
        luaL_error(L, "integral size overflow");
    if (l->kind == ALIGNMENT && __builtin_popcountl(l->size) != 1)
        luaL_error(L, "alignment %d is not a power of 2", (int)l->size);
    if ((l->kind == SIGNED || l->kind == UNSIGNED) && l->size > INT_BYTES_MAX)
        luaL_error(L, "integral size %d is larger than limit of %d", (int)l->size, INT_BYTES_MAX);
}

/* Moves to the next field; a setting is an empty filler. At the end, returns false with the total in `offset`. */
static bool next_field(lua_State *L, struct layout *l)
{
    l->offset += l->size;
    l->letter = (unsigned char)*l->rest++;
    l->kind = letters[l->letter].kind;
    l->size = letters[l->letter].size;
    if (letters[l->letter].takes_size && isdigit((unsigned char)*l->rest))
        read_size(L, l);
    if (l->kind == ORDER)
        l->is_big_endian = l->letter == '>';
    if (l->kind == ALIGNMENT)
        l->alignment = l->size;
    if (l->kind == ORDER || l->kind == ALIGNMENT) {
        l->kind = FILLER;
        l->size = 0;
    }
    size_t mask = l->kind == CHARS ? 0 : excess(least(l->size, l->alignment), 1);
    l->offset += (mask + 1 - (l->offset & mask)) & mask; /* also for sizes such as 3, as in Redis */
    return l->letter != '\0';
}

static bool is_text(const struct layout *l)
{
    return l->kind == CHARS || l->kind == C_STRING;
}

static int refuse_letter(lua_State *L, const struct layout *l)
{
    return luaL_argerror(L, FORMAT, lua_pushfstring(L, "invalid format option '%c'", l->letter));
}

static int struct_size(lua_State *L)
{
    struct layout l = { .rest = luaL_checkstring(L, FORMAT) };
    while (next_field(L, &l)) {
        luaL_argcheck(L, !is_text(&l) || l.size > 0, FORMAT,
                      l.kind == CHARS ? "option 'c0' has no fixed size" : "option 's' has no fixed size");
        if (l.kind == UNKNOWN && !isalnum(l.letter)) /* Redis ignores unknown letters and digits here. */
            return refuse_letter(L, &l);
    }
    lua_pushinteger(L, (lua_Integer)l.offset);
    return 1;
}

/* ---- numbers. Bytes beyond the eighth are zero even for a negative number, as in Redis. ---- */

union word {
    uint64_t bits;
    double real;
};

union half_word {
    uint32_t bits;
    float real;
};

static size_t place_of_byte(const struct layout *l, size_t significance)
{
    return l->is_big_endian ? l->size - 1 - significance : significance;
}

static uint64_t to_word(const struct layout *l, double v)
{
    if (l->kind != REAL)
        return script_to_uint64(v);
    return l->size == sizeof(float) ? (union half_word){ .real = (float)v }.bits : (union word){ .real = v }.bits;
}

static double from_word(const struct layout *l, uint64_t word)
{
    if (l->kind == REAL)
        return l->size == sizeof(float) ? (union half_word){ (uint32_t)word }.real : (union word){ word }.real;
    size_t unused = excess(64, 8 * l->size) % 64;
    return l->kind == SIGNED ? (double)((int64_t)(word << unused) >> unused) : (double)word;
}

/* ---- packing ---- */

/* Returns the bytes of the current field. `room` must be zeroed. */
static const char *encode(lua_State *L, struct layout *l, int argument, char room[INT_BYTES_MAX])
{
    if (is_text(l)) {
        size_t n;
        const char *text = luaL_checklstring(L, argument, &n);
        luaL_argcheck(L, n >= l->size, argument + 1, "string too short"); /* one too many, as Redis counts */
        l->size = l->size ? l->size : n + (l->kind == C_STRING);
        return text;
    }
    uint64_t word = to_word(l, luaL_checknumber(L, argument));
    for (size_t i = 0; i < least(l->size, sizeof(word)); i++)
        room[place_of_byte(l, i)] = (char)(word >> (8 * i));
    return room;
}

static int struct_pack(lua_State *L)
{
    struct layout l = { .rest = luaL_checkstring(L, FORMAT) };
    int argument = FORMAT;
    luaL_Buffer out;
    lua_pushnil(L); /* Redis reports a missing argument as nil. */
    luaL_buffinit(L, &out);
    for (size_t written = 0; next_field(L, &l); written = l.offset + l.size) {
        char room[INT_BYTES_MAX] = { 0 };
        if (l.kind == UNKNOWN)
            return refuse_letter(L, &l);
        luaL_addlstring(&out, room, l.offset - written);
        const char *bytes = l.kind == FILLER ? room : encode(L, &l, ++argument, room);
        luaL_addlstring(&out, bytes, l.size);
    }
    luaL_pushresult(&out);
    return 1;
}

/* ---- unpacking ---- */

static void require_data(lua_State *L, bool is_there)
{
    luaL_argcheck(L, is_there, DATA, "data string too short");
}

/* Finds the size of an "s" or "c0" field. For "c0", it is the previous result, which is taken back. */
static size_t measure_text(lua_State *L, const struct layout *l, struct bytes rest)
{
    if (l->kind == C_STRING) {
        size_t n = strlen(rest.p);
        return n < rest.n ? n + 1 : (size_t)luaL_error(L, "unfinished string in data");
    }
    if (lua_gettop(L) == DATA || !lua_isnumber(L, -1))
        luaL_error(L, "format 'c0' needs a previous size");
    double n = lua_tonumber(L, -1);
    require_data(L, n >= 0 && n <= (double)rest.n);
    lua_pop(L, 1);
    return (size_t)n;
}

static void push_decoded(lua_State *L, struct layout *l, struct bytes rest)
{
    luaL_checkstack(L, 2, "too many results");
    if (is_text(l)) {
        l->size = l->size ? l->size : measure_text(L, l, rest);
        lua_pushlstring(L, rest.p, l->size - (l->kind == C_STRING));
        return;
    }
    uint64_t word = 0;
    for (size_t i = 0; i < least(l->size, sizeof(word)); i++)
        word |= (uint64_t)(unsigned char)rest.p[place_of_byte(l, i)] << (8 * i);
    lua_pushnumber(L, from_word(l, word));
}

static int struct_unpack(lua_State *L)
{
    struct layout l = { .rest = luaL_checkstring(L, FORMAT) };
    struct bytes data;
    data.p = luaL_checklstring(L, DATA, &data.n);
    size_t start = l.offset = (size_t)luaL_optinteger(L, DATA + 1, 1) - 1; /* A negative one lies beyond the data. */
    luaL_argcheck(L, start != SIZE_MAX, DATA + 1, "offset must be 1 or greater");
    lua_settop(L, DATA);
    while (next_field(L, &l)) {
        require_data(L, start <= data.n && l.offset + l.size <= data.n);
        if (l.kind == UNKNOWN)
            return refuse_letter(L, &l);
        if (l.kind != FILLER)
            push_decoded(L, &l, bytes_of(data.p + l.offset, data.n - l.offset));
    }
    lua_pushinteger(L, (lua_Integer)(l.offset + 1));
    return lua_gettop(L) - DATA;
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
