/* Shortcuts for the standard functions that scripts call most often (see struct vm_shortcut). Each handles the usual
 * arguments, and leaves anything else, including all errors, to the original function. */
#include <math.h>
#include <stdio.h>

#include "common/assert.h"
#include "common/num.h"
#include "server/script/inner.h"

VM_INLINE bool has_one(const struct vm_value *v, int n, int type)
{
    return n == 1 && v[1].type == type;
}

VM_INLINE bool has_two_numbers(const struct vm_value *v, int n)
{
    return n == 2 && v[1].type == LUA_TNUMBER && v[2].type == LUA_TNUMBER;
}

/* Drops the fraction, as Lua does for an integer argument. */
VM_INLINE bool to_int(const struct vm_value *v, int *ret)
{
    if (v->type != LUA_TNUMBER || !(fabs(v->number) < INT32_MAX))
        return false;
    *ret = (int)v->number;
    return true;
}

VM_INLINE int give_number(struct vm_value *v, double number)
{
    vm_set_number(v, number);
    return 1;
}

VM_INLINE int give_text(lua_State *L, struct vm_value *v, const char *p, size_t n)
{
    vm_set_object(v, LUA_TSTRING, vm_intern(L, p, n));
    return 1;
}

VM_INLINE int give_arguments(struct vm_value *v, int first, int last)
{
    for (int i = first; i <= last; i++)
        vm_copy(&v[i - first], &v[i]);
    return last - first + 1;
}

/* ---- basic functions ---- */

static int base_assert(lua_State *L, struct vm_value *v, int n)
{
    return n > 0 && !vm_is_false(&v[1]) ? give_arguments(v, 1, n) : VM_DECLINED;
}

static int base_select(lua_State *L, struct vm_value *v, int n)
{
    int at;
    if (n > 0 && v[1].type == LUA_TSTRING && v[1].string->text[0] == '#')
        return give_number(v, n - 1);
    return n > 0 && to_int(&v[1], &at) && at >= 1 && at < n ? give_arguments(v, at + 1, n) : VM_DECLINED;
}

static int base_setmetatable(lua_State *L, struct vm_value *v, int n)
{
    if (n != 2 || v[1].type != LUA_TTABLE || v[2].type != LUA_TTABLE || v[1].table->metatable ||
        (v[1].table->marked & VM_BLACK))
        return VM_DECLINED;
    v[1].table->metatable = v[2].table;
    return give_arguments(v, 1, 1);
}

static int base_tonumber(lua_State *L, struct vm_value *v, int n)
{
    double number;
    if (!has_one(v, n, LUA_TSTRING))
        return has_one(v, n, LUA_TNUMBER) ? give_arguments(v, 1, 1) : VM_DECLINED;
    if (vm_parse_number(v[1].string->text, &number))
        return give_number(v, number);
    v->type = LUA_TNIL;
    return 1;
}

/* Scripts cannot give numbers or strings a __tostring. */
static int base_tostring(lua_State *L, struct vm_value *v, int n)
{
    char text[VM_NUMBER_MAX];
    if (has_one(v, n, LUA_TNUMBER))
        return give_text(L, v, text, vm_format_number(text, v[1].number));
    return has_one(v, n, LUA_TSTRING) ? give_arguments(v, 1, 1) : VM_DECLINED;
}

static int base_type(lua_State *L, struct vm_value *v, int n)
{
    if (n == 0)
        return VM_DECLINED;
    vm_set_object(v, LUA_TSTRING, engine_of(L)->type_names[v[1].type]);
    return 1;
}

/* The iterator is the upvalue of `pairs` and `ipairs`. */
VM_INLINE int give_iterator(struct vm_value *v, int n, struct vm_value start)
{
    if (!has_one(v, n, LUA_TTABLE))
        return VM_DECLINED;
    vm_copy(&v[0], (const struct vm_value *)(v->closure + 1));
    vm_copy(&v[2], &start);
    return 3;
}

static int base_pairs(lua_State *L, struct vm_value *v, int n)
{
    return give_iterator(v, n, VM_VALUE(LUA_TNIL, bits, 0));
}

static int base_ipairs(lua_State *L, struct vm_value *v, int n)
{
    return give_iterator(v, n, VM_VALUE(LUA_TNUMBER, number, 0));
}

static int table_concat(lua_State *L, struct vm_value *v, int n)
{
    if (n < 1 || n > 2 || v[1].type != LUA_TTABLE || (n == 2 && v[2].type != LUA_TSTRING))
        return VM_DECLINED;
    struct vm_table *t = v[1].table;
    int length = vm_length(t);
    struct bytes separator = n == 2 ? vm_text(v[2].string) : BYTES("");
    struct vm_string *s = length >= 0 && length <= t->array_n ? vm_join(L, t->array, length, separator) : NULL;
    if (!s)
        return VM_DECLINED;
    vm_set_object(v, LUA_TSTRING, s);
    return 1;
}

/* Only appends, and only to an array that is too small to overflow. */
static int table_insert(lua_State *L, struct vm_value *v, int n)
{
    if (n != 2 || v[1].type != LUA_TTABLE || (v[1].table->marked & VM_PROXY) || v[1].table->nodes_log2 > 0 ||
        v[1].table->array_n > 1 << 20)
        return VM_DECLINED;
    vm_set_element(L, v[1].table, vm_length(v[1].table) + 1, &v[2]);
    return 0;
}

/* Only pops the last element of the array part. */
static int table_remove(lua_State *L, struct vm_value *v, int n)
{
    if (!has_one(v, n, LUA_TTABLE) || (v[1].table->marked & VM_PROXY) || v[1].table->nodes_log2 > 0)
        return VM_DECLINED;
    struct vm_table *t = v[1].table;
    int last = vm_length(t);
    if (last < 1 || last > t->array_n)
        return VM_DECLINED;
    vm_copy(v, &t->array[last - 1]);
    t->array[last - 1].type = LUA_TNIL;
    return 1;
}

/* ---- math and bit ---- */

#define MATH_SHORTCUT(name, function)                                                                                  \
    static int name(lua_State *L, struct vm_value *v, int n)                                                           \
    {                                                                                                                  \
        return has_one(v, n, LUA_TNUMBER) ? give_number(v, function(v[1].number)) : VM_DECLINED;                       \
    }

MATH_SHORTCUT(math_abs, fabs)
MATH_SHORTCUT(math_ceil, ceil)
MATH_SHORTCUT(math_floor, vm_floor)
MATH_SHORTCUT(math_sqrt, sqrt)

/* An integer division is much faster than the library's fmod. */
VM_INLINE double remainder_of(double a, double b)
{
    if (fabs(a) < 0x1p63 && fabs(b) < 0x1p63 && b != 0 && (double)(int64_t)a == a && (double)(int64_t)b == b)
        return copysign((double)((int64_t)a % (int64_t)b), a);
    return fmod(a, b);
}

static int math_fmod(lua_State *L, struct vm_value *v, int n)
{
    return has_two_numbers(v, n) ? give_number(v, remainder_of(v[1].number, v[2].number)) : VM_DECLINED;
}

static int math_pow(lua_State *L, struct vm_value *v, int n)
{
    return has_two_numbers(v, n) ? give_number(v, pow(v[1].number, v[2].number)) : VM_DECLINED;
}

static int math_min(lua_State *L, struct vm_value *v, int n)
{
    return has_two_numbers(v, n) ? give_number(v, v[2].number < v[1].number ? v[2].number : v[1].number) : VM_DECLINED;
}

static int math_max(lua_State *L, struct vm_value *v, int n)
{
    return has_two_numbers(v, n) ? give_number(v, v[2].number > v[1].number ? v[2].number : v[1].number) : VM_DECLINED;
}

/* As the bit library converts a number: after this addition, the low bits of the double are those of the integer. */
VM_INLINE uint32_t to_bits(const struct vm_value *v)
{
    return (uint32_t)VM_VALUE(LUA_TNUMBER, number, v->number + 0x1.8p52).bits;
}

#define BIT_SHORTCUT(name, expression)                                                                                 \
    static int name(lua_State *L, struct vm_value *v, int n)                                                           \
    {                                                                                                                  \
        if (!has_two_numbers(v, n))                                                                                    \
            return VM_DECLINED;                                                                                        \
        uint32_t a = to_bits(&v[1]), b = to_bits(&v[2]);                                                               \
        return give_number(v, (int32_t)(expression));                                                                  \
    }

BIT_SHORTCUT(bit_and, (a & b))
BIT_SHORTCUT(bit_or, (a | b))
BIT_SHORTCUT(bit_xor, (a ^ b))
BIT_SHORTCUT(bit_left, (a << (b & 31)))
BIT_SHORTCUT(bit_right, (a >> (b & 31)))

/* ---- string ---- */

enum { TEXT_MAX = 1024 }; /* bytes of a result that is built on the C stack */

/* A negative position counts from the end. */
VM_INLINE int64_t from_start(int at, const struct vm_string *s)
{
    return at < 0 ? at + (int64_t)s->n + 1 : at;
}

static int string_len(lua_State *L, struct vm_value *v, int n)
{
    return has_one(v, n, LUA_TSTRING) ? give_number(v, (double)v[1].string->n) : VM_DECLINED;
}

static int string_sub(lua_State *L, struct vm_value *v, int n)
{
    int i, j = -1;
    if (n < 2 || v[1].type != LUA_TSTRING || !to_int(&v[2], &i) || (n > 2 && !to_int(&v[3], &j)))
        return VM_DECLINED;
    const struct vm_string *s = v[1].string;
    int64_t first = from_start(i, s), last = from_start(j, s);
    first = first < 1 ? 1 : first;
    last = last > (int64_t)s->n ? (int64_t)s->n : last;
    return first > last ? give_text(L, v, "", 0) : give_text(L, v, s->text + first - 1, (size_t)(last - first + 1));
}

static int string_byte(lua_State *L, struct vm_value *v, int n)
{
    int i = 1;
    if (n < 1 || n > 2 || v[1].type != LUA_TSTRING || (n == 2 && !to_int(&v[2], &i)))
        return VM_DECLINED;
    const struct vm_string *s = v[1].string;
    int64_t at = from_start(i, s);
    return at < 1 || at > (int64_t)s->n ? 0 : give_number(v, (unsigned char)s->text[at - 1]);
}

static int string_char(lua_State *L, struct vm_value *v, int n)
{
    char text[TEXT_MAX];
    if (n == 0 || n > TEXT_MAX)
        return VM_DECLINED;
    for (int i = 0, c; i < n; i++) {
        if (!to_int(&v[1 + i], &c) || c < 0 || c > UINT8_MAX)
            return VM_DECLINED;
        text[i] = (char)c;
    }
    return give_text(L, v, text, (size_t)n);
}

/* Changes the case of the 26 letters from `first` on. The process always has the C locale's character classes. */
VM_INLINE int change_case(lua_State *L, struct vm_value *v, int n, char first)
{
    if (!has_one(v, n, LUA_TSTRING))
        return VM_DECLINED;
    const struct vm_string *s = v[1].string;
    struct vm_string *draft = vm_draft_new(L, s->n);
    for (size_t i = 0, length = s->n; i < length; i++)
        draft->text[i] = s->text[i] ^ ((unsigned char)(s->text[i] - first) < 26 ? 'a' ^ 'A' : 0);
    vm_set_object(v, LUA_TSTRING, vm_draft_intern(L, draft));
    return 1;
}

static int string_lower(lua_State *L, struct vm_value *v, int n)
{
    return change_case(L, v, n, 'A');
}

static int string_upper(lua_State *L, struct vm_value *v, int n)
{
    return change_case(L, v, n, 'a');
}

/* ---- string.format with the usual conversions and flags ---- */

enum { WIDTH_MAX = 99, CONVERTED_MAX = TEXT_MAX - 1 }; /* A plus sign may precede a converted number. */

struct conversion {
    int width, precision; /* -1: no precision */
    bool plus, zeros, left;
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
    ret->plus = *p == '+';
    p += ret->plus;
    ret->zeros = *p == '0';
    ret->left = *p == '-' && p[1] != '0';
    ret->precision = -1;
    p = read_digits(p + (ret->zeros || ret->left), &ret->width);
    if (*p == '.')
        p = read_digits(p + 1, &ret->precision);
    ret->letter = *p;
    return p;
}

static size_t format_hex(char *to, uint64_t v, const char *digits)
{
    size_t n = (size_t)(67 - __builtin_clzll(v | 1)) / 4;
    for (size_t i = n; i-- > 0; v >>= 4)
        to[i] = digits[v & 15];
    return n;
}

/* As %q does. `to` has room for four times the text and the quotes. */
static size_t quote(char *to, struct bytes text)
{
    char *p = to;
    *p++ = '"';
    for (size_t i = 0; i < text.n; i++) {
        char c = text.p[i];
        if (c == '"' || c == '\\' || c == '\n' || c == '\r' || c == '\0')
            *p++ = '\\';
        if (c == '\0')
            p = mempcpy(p, "000", 3);
        else
            *p++ = c == '\r' ? 'r' : c;
    }
    *p++ = '"';
    return (size_t)(p - to);
}

/* Returns 0 if the original has to format it. */
static size_t convert_real(const struct conversion *c, double v, char room[CONVERTED_MAX])
{
    enum { DEFAULT_PRECISION = 6 };
    int precision = c->precision >= 0 ? c->precision : DEFAULT_PRECISION;
    size_t n = c->letter == 'f'   ? vm_format_fixed(room, v, precision)
               : c->letter == 'g' ? vm_format_general(room, v, precision)
                                  : 0;
    if (n || !isfinite(v))
        return n;
    return (size_t)snprintf(room, CONVERTED_MAX, (char[]){ '%', '.', '*', c->letter, '\0' }, precision, v);
}

static size_t convert_number(const struct conversion *c, double v, char room[CONVERTED_MAX])
{
    if (c->zeros && signbit(v))
        return 0;
    if (c->letter == 'f' || c->letter == 'g' || c->letter == 'e')
        return convert_real(c, v, room);
    if (c->precision >= 0)
        return 0;
    if (c->letter == 's' && !c->zeros)
        return vm_format_number(room, v);
    if ((c->letter == 'd' || c->letter == 'i') && fabs(v) < 0x1p63)
        return num_format_i64(room, (int64_t)v);
    if ((c->letter == 'x' || c->letter == 'X') && v >= 0 && v < 0x1p63)
        return format_hex(room, (uint64_t)v, c->letter == 'x' ? "0123456789abcdef" : "0123456789ABCDEF");
    if (c->letter == 'c' && !c->zeros && v >= 1 && v < 256) {
        room[0] = (char)(int)v;
        return 1;
    }
    return 0;
}

static size_t convert_with_sign(const struct conversion *c, double v, char room[TEXT_MAX])
{
    if (!c->plus)
        return convert_number(c, v, room);
    if (c->zeros || !strchr("defgi", c->letter))
        return 0;
    bool is_integer = c->letter == 'd' || c->letter == 'i', negative = is_integer ? v <= -1 : signbit(v) != 0;
    room[0] = '+';
    size_t n = convert_number(c, v, room + !negative);
    return n ? n + !negative : 0;
}

/* The text of the value before padding, possibly in `room`. Its pointer is NULL if the original has to format it. */
static struct bytes convert(const struct conversion *c, const struct vm_value *v, char room[TEXT_MAX])
{
    size_t n = v->type == LUA_TNUMBER ? convert_with_sign(c, v->number, room) : 0;
    if (v->type == LUA_TSTRING) {
        struct bytes text = vm_text(v->string);
        if (c->letter == 's' && !c->zeros && strlen(text.p) == text.n)
            return bytes_of(text.p, c->precision >= 0 && (size_t)c->precision < text.n ? (size_t)c->precision : text.n);
        if (c->letter == 'q' && c->width == 0 && text.n < TEXT_MAX / 4)
            n = quote(room, text);
    }
    return bytes_of(n ? room : NULL, n);
}

static int string_format(lua_State *L, struct vm_value *v, int args)
{
    char out[TEXT_MAX + WIDTH_MAX], room[TEXT_MAX];
    if (args == 0 || v[1].type != LUA_TSTRING || v[1].string->n > TEXT_MAX)
        return VM_DECLINED;
    int argument = 2;
    size_t n = 0;
    for (const char *p = v[1].string->text, *end = p + v[1].string->n; p < end; p++) {
        if (*p != '%' || *++p == '%') {
            out[n++] = *p;
            continue;
        }
        struct conversion c;
        p = read_conversion(p, &c);
        struct bytes text = argument <= args ? convert(&c, &v[argument++], room) : bytes_of(NULL, 0);
        if (!text.p || n + text.n + (size_t)(end - p) > TEXT_MAX)
            return VM_DECLINED;
        size_t padding = text.n < (size_t)c.width ? (size_t)c.width - text.n : 0;
        if (padding)
            memset(out + n + (c.left ? text.n : 0), c.zeros ? '0' : ' ', padding);
        memcpy(out + n + (c.left ? 0 : padding), text.p, text.n);
        n += text.n + padding;
    }
    return give_text(L, v, out, n);
}

/* ---- installation ---- */

const struct vm_shortcut vm_shortcuts[] = {
    { "_G", "assert", base_assert },
    { "_G", "ipairs", base_ipairs },
    { "_G", "pairs", base_pairs },
    { "_G", "select", base_select },
    { "_G", "setmetatable", base_setmetatable },
    { "_G", "tonumber", base_tonumber },
    { "_G", "tostring", base_tostring },
    { "_G", "type", base_type },
    { "bit", "band", bit_and },
    { "bit", "bor", bit_or },
    { "bit", "bxor", bit_xor },
    { "bit", "lshift", bit_left },
    { "bit", "rshift", bit_right },
    { "math", "abs", math_abs },
    { "math", "ceil", math_ceil },
    { "math", "floor", math_floor },
    { "math", "fmod", math_fmod },
    { "math", "max", math_max },
    { "math", "min", math_min },
    { "math", "pow", math_pow },
    { "math", "sqrt", math_sqrt },
    { "string", "byte", string_byte },
    { "string", "char", string_char },
    { "string", "format", string_format },
    { "string", "len", string_len },
    { "string", "lower", string_lower },
    { "string", "sub", string_sub },
    { "string", "upper", string_upper },
    { "table", "concat", table_concat },
    { "table", "insert", table_insert },
    { "table", "remove", table_remove },
};

/* Marks the function on top, and pops it with the value below it. */
static void set_kind(lua_State *L, unsigned kind)
{
    ASSERT(lua_iscfunction(L, -1));
    vm_at(L, -1)->closure->kind = (uint8_t)kind;
    lua_pop(L, 2);
}

static void mark_iterator(lua_State *L, const char *owner, enum vm_kind kind)
{
    lua_getglobal(L, owner);
    (void)lua_getupvalue(L, -1, 1);
    set_kind(L, kind);
}

void base_lib_install(lua_State *L)
{
    for (unsigned i = 0; i < sizeof(vm_shortcuts) / sizeof(*vm_shortcuts); i++) {
        lua_getglobal(L, vm_shortcuts[i].library);
        lua_getfield(L, -1, vm_shortcuts[i].name);
        set_kind(L, VM_FIRST_SHORTCUT + i);
    }
    mark_iterator(L, "pairs", VM_PAIRS_ITERATOR);
    mark_iterator(L, "ipairs", VM_IPAIRS_ITERATOR);
    lua_pushnil(L); /* `for k, v in next, t` is a common idiom */
    lua_getglobal(L, "next");
    set_kind(L, VM_PAIRS_ITERATOR);
}
