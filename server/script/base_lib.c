/* Shortcuts for the standard functions that scripts call most often. Each handles the usual arguments, and leaves
 * anything else, including all errors, to the original function, which is its upvalue. */
#include <math.h>

#include "common/num.h"
#include "server/script/inner.h"

static int call_original(lua_State *L)
{
    return vm_at(L, lua_upvalueindex(1))->closure->function(L);
}

VM_INLINE bool has_one(lua_State *L, int type)
{
    return lua_gettop(L) == 1 && L->base->type == type;
}

VM_INLINE int give_number(lua_State *L, double v)
{
    lua_pushnumber(L, v);
    return 1;
}

static int to_number(lua_State *L)
{
    double v;
    if (has_one(L, LUA_TSTRING) && vm_parse_number(L->base->string->text, &v))
        return give_number(L, v);
    return has_one(L, LUA_TNUMBER) ? 1 : call_original(L);
}

static int math_floor(lua_State *L)
{
    return has_one(L, LUA_TNUMBER) ? give_number(L, floor(L->base->number)) : call_original(L);
}

static int math_ceil(lua_State *L)
{
    return has_one(L, LUA_TNUMBER) ? give_number(L, ceil(L->base->number)) : call_original(L);
}

VM_INLINE bool has_two_numbers(lua_State *L)
{
    return lua_gettop(L) == 2 && L->base[0].type == LUA_TNUMBER && L->base[1].type == LUA_TNUMBER;
}

static int math_min(lua_State *L)
{
    const struct vm_value *v = L->base;
    return has_two_numbers(L) ? give_number(L, v[v[1].number < v[0].number].number) : call_original(L);
}

static int math_max(lua_State *L)
{
    const struct vm_value *v = L->base;
    return has_two_numbers(L) ? give_number(L, v[v[1].number > v[0].number].number) : call_original(L);
}

/* As the bit library converts a number: after this addition, the low bits of the double are those of the integer. */
VM_INLINE uint32_t to_bits(const struct vm_value *v)
{
    return (uint32_t)VM_VALUE(LUA_TNUMBER, number, v->number + 0x1.8p52).bits;
}

#define BIT_SHORTCUT(name, expression)                                                                                 \
    static int name(lua_State *L)                                                                                      \
    {                                                                                                                  \
        if (!has_two_numbers(L))                                                                                       \
            return call_original(L);                                                                                   \
        uint32_t a = to_bits(L->base), b = to_bits(L->base + 1);                                                       \
        return give_number(L, (int32_t)(expression));                                                                  \
    }

BIT_SHORTCUT(bit_and, (a & b))
BIT_SHORTCUT(bit_or, (a | b))
BIT_SHORTCUT(bit_xor, (a ^ b))
BIT_SHORTCUT(bit_left, (a << (b & 31)))
BIT_SHORTCUT(bit_right, (a >> (b & 31)))

/* ---- ipairs, whose upvalue is the iterator ---- */

static int next_element(lua_State *L)
{
    const struct vm_value *args = L->base;
    if (lua_gettop(L) != 2 || args[0].type != LUA_TTABLE || args[1].type != LUA_TNUMBER ||
        !(args[1].number >= 0 && args[1].number < INT32_MAX))
        return call_original(L);
    int at = (int)args[1].number + 1;
    lua_pushnumber(L, at);
    lua_rawgeti(L, 1, at);
    return lua_isnil(L, -1) ? 0 : 2;
}

static int ipairs(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_pushvalue(L, 1);
    lua_pushnumber(L, 0);
    return 3;
}

/* ---- string.format with %s, %d and %f ---- */

enum { FORMATTED_MAX = 1024, WIDTH_MAX = 99 };

struct conversion {
    int width, precision; /* -1: no precision */
    bool zeros;
    char letter;
};

/* Lua allows two digits. */
static const char *read_digits(const char *p, int *ret)
{
    *ret = 0;
    for (int i = 0; i < 2 && *p >= '0' && *p <= '9'; i++)
        *ret = *ret * 10 + (*p++ - '0');
    return p;
}

/* `p` is just after the percent sign. Returns the position of the letter. */
static const char *read_conversion(const char *p, struct conversion *ret)
{
    ret->zeros = *p == '0';
    ret->precision = -1;
    p = read_digits(p + ret->zeros, &ret->width);
    if (*p == '.')
        p = read_digits(p + 1, &ret->precision);
    ret->letter = *p;
    return p;
}

/* The text of the value before padding, possibly in `room`. Its pointer is NULL if the original has to format it. */
static struct bytes convert(const struct conversion *c, const struct vm_value *v, char room[VM_NUMBER_MAX])
{
    enum { DEFAULT_DECIMALS = 6 };
    bool is_plain = c->precision < 0;
    if (c->letter == 's' && is_plain && !c->zeros && v->type == LUA_TSTRING && strlen(v->string->text) == v->string->n)
        return vm_text(v->string);
    size_t n = 0;
    if (v->type != LUA_TNUMBER || (c->zeros && signbit(v->number)))
        return bytes_of(NULL, 0);
    if (c->letter == 's' && is_plain && !c->zeros)
        n = vm_format_number(room, v->number);
    else if (c->letter == 'd' && is_plain && fabs(v->number) < 0x1p63)
        n = num_format_i64(room, (int64_t)v->number);
    else if (c->letter == 'f')
        n = vm_format_fixed(room, v->number, is_plain ? DEFAULT_DECIMALS : c->precision);
    return bytes_of(n ? room : NULL, n);
}

static int string_format(lua_State *L)
{
    char out[FORMATTED_MAX + WIDTH_MAX], room[VM_NUMBER_MAX];
    if (lua_type(L, 1) != LUA_TSTRING || L->base->string->n > FORMATTED_MAX)
        return call_original(L);
    const struct vm_value *argument = L->base + 1;
    size_t n = 0;
    for (const char *p = L->base->string->text, *end = p + L->base->string->n; p < end; p++) {
        if (*p != '%' || *++p == '%') {
            out[n++] = *p;
            continue;
        }
        struct conversion c;
        p = read_conversion(p, &c);
        struct bytes text = argument < L->top ? convert(&c, argument++, room) : bytes_of(NULL, 0);
        if (!text.p || n + text.n + (size_t)(end - p) > FORMATTED_MAX)
            return call_original(L);
        for (size_t width = text.n; width < (size_t)c.width; width++)
            out[n++] = c.zeros ? '0' : ' ';
        memcpy(out + n, text.p, text.n);
        n += text.n;
    }
    lua_pushlstring(L, out, n);
    return 1;
}

/* ---- installation ---- */

static void add_shortcut(lua_State *L, const char *library, const char *name, lua_CFunction shortcut)
{
    lua_getglobal(L, library);
    lua_getfield(L, -1, name);
    lua_pushcclosure(L, shortcut, 1);
    lua_setfield(L, -2, name);
    lua_pop(L, 1);
}

void base_lib_install(lua_State *L)
{
    add_shortcut(L, "_G", "tonumber", to_number);
    add_shortcut(L, "math", "floor", math_floor);
    add_shortcut(L, "math", "ceil", math_ceil);
    add_shortcut(L, "math", "min", math_min);
    add_shortcut(L, "math", "max", math_max);
    add_shortcut(L, "bit", "band", bit_and);
    add_shortcut(L, "bit", "bor", bit_or);
    add_shortcut(L, "bit", "bxor", bit_xor);
    add_shortcut(L, "bit", "lshift", bit_left);
    add_shortcut(L, "bit", "rshift", bit_right);
    add_shortcut(L, "string", "format", string_format);
    lua_getglobal(L, "ipairs");
    (void)lua_getupvalue(L, -1, 1); /* the original iterator */
    lua_pushcclosure(L, next_element, 1);
    lua_pushcclosure(L, ipairs, 1);
    lua_setglobal(L, "ipairs");
    lua_pop(L, 1);
}
