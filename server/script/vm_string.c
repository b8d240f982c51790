/* Interning and joining strings, and converting between strings and numbers without printf and strtod. */
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "common/num.h"
#include "common/same_bytes.h"
#include "common/xxh3.h"
#include "server/script/vm.h"

/* ---- interning ---- */

/* Lua's formula, applied to every byte. It decides the order in which `pairs` visits keys. */
VM_INLINE uint32_t order_hash(const char *p, size_t n)
{
    uint32_t h = (uint32_t)n;
    while (n > 0)
        h ^= (h << 5) + (h >> 2) + (unsigned char)p[--n];
    return h;
}

/* The hash for the string table. Lua 5.1 hashes at most 32 bytes of a string, so strings that differ only in other
 * bytes share one chain, and creating them takes quadratic time. This hash covers every byte. */
VM_INLINE uint32_t hash_string(const char *p, size_t n)
{
    return n <= VM_SHORT_STRING_MAX ? order_hash(p, n) : (uint32_t)xxh3(bytes_of(p, n));
}

void vm_rehash_as_key(struct vm_string *s)
{
    s->hash = order_hash(s->text, s->n);
    s->rehashed = true;
}

static void resize_strings(lua_State *L, int buckets_n)
{
    struct vm_global *g = L->global;
    if (g->gc_state == VM_GC_SWEEPING_STRINGS)
        return;
    size_t size = (size_t)buckets_n * sizeof(void *);
    struct vm_object **buckets = memset(luaM_realloc_(L, NULL, 0, size), 0, size);
    for (int i = 0; i < g->buckets_n; i++) {
        for (struct vm_object *o = g->strings[i], *next; o; o = next) {
            const struct vm_string *s = (const struct vm_string *)o;
            uint32_t at = (s->rehashed ? hash_string(s->text, s->n) : s->hash) & (uint32_t)(buckets_n - 1);
            next = o->next;
            o->next = buckets[at];
            buckets[at] = o;
        }
    }
    (void)luaM_realloc_(L, (void *)g->strings, (size_t)g->buckets_n * sizeof(void *), 0);
    g->strings = buckets;
    g->buckets_n = buckets_n;
}

/* The collector halves a sparse string table after each cycle, and the next scripts would have to grow it again. */
void vm_resize_strings(lua_State *L, int buckets_n)
{
    enum { BUCKETS_KEPT = 4096 };
    if (vm_is_stock(L))
        stock_resize_strings(L, buckets_n);
    else if (buckets_n > L->global->buckets_n || buckets_n >= BUCKETS_KEPT)
        resize_strings(L, buckets_n);
}

VM_INLINE struct vm_string *find_string(const struct vm_global *g, const char *p, size_t n, uint32_t hash)
{
    for (struct vm_object *o = g->strings[hash & (uint32_t)(g->buckets_n - 1)]; o; o = o->next) {
        struct vm_string *s = (struct vm_string *)o;
        if ((s->hash != hash && !s->rehashed) || s->n != n || !same_bytes(s->text, p, n))
            continue;
        if (s->marked & ~g->white & VM_WHITE) /* it was garbage, but has not been freed yet */
            s->marked ^= VM_WHITE;
        return s;
    }
    return NULL;
}

VM_INLINE struct vm_string *link_string(lua_State *L, struct vm_string *s, uint32_t hash)
{
    struct vm_global *g = L->global;
    struct vm_object **bucket = &g->strings[hash & (uint32_t)(g->buckets_n - 1)];
    s->next = *bucket;
    s->marked = g->white & VM_WHITE;
    s->hash = hash;
    *bucket = (struct vm_object *)s;
    if (++g->strings_n > (uint32_t)g->buckets_n && g->buckets_n < INT32_MAX / 2)
        resize_strings(L, g->buckets_n * 2);
    return s;
}

struct vm_string *vm_draft_new(lua_State *L, size_t n)
{
    struct vm_string *s = luaM_realloc_(L, NULL, 0, sizeof(*s) + n + 1);
    *s = (struct vm_string){ .type = LUA_TSTRING, .n = n };
    s->text[n] = '\0';
    return s;
}

void vm_draft_free(lua_State *L, struct vm_string *draft)
{
    (void)luaM_realloc_(L, draft, sizeof(*draft) + draft->n + 1, 0);
}

struct vm_string *vm_draft_intern(lua_State *L, struct vm_string *draft)
{
    uint32_t hash = hash_string(draft->text, draft->n);
    struct vm_string *known = find_string(L->global, draft->text, draft->n, hash);
    if (!known)
        return link_string(L, draft, hash);
    vm_draft_free(L, draft);
    return known;
}

static __attribute__((noinline)) struct vm_string *add_string(lua_State *L, const char *p, size_t n, uint32_t hash)
{
    struct vm_string *s = vm_draft_new(L, n);
    if (n)
        memcpy(s->text, p, n);
    return link_string(L, s, hash);
}

struct vm_string *vm_intern(lua_State *L, const char *p, size_t n)
{
    if (vm_is_stock(L))
        return stock_intern(L, p, n);
    uint32_t hash = hash_string(p, n);
    struct vm_string *known = find_string(L->global, p, n, hash);
    return known ? known : add_string(L, p, n, hash);
}

/* ---- joining ---- */

VM_INLINE struct bytes text_of(const struct vm_value *v, char room[VM_NUMBER_MAX])
{
    return v->type == LUA_TSTRING ? vm_text(v->string) : bytes_of(room, vm_format_number(room, v->number));
}

struct vm_string *vm_join(lua_State *L, const struct vm_value *values, int count, struct bytes separator)
{
    char room[VM_NUMBER_MAX];
    size_t n = 0;
    for (int i = 0; i < count; i++) {
        if ((values[i].type != LUA_TSTRING && values[i].type != LUA_TNUMBER) || n > SIZE_MAX / 4)
            return NULL;
        n += text_of(&values[i], room).n + (i ? separator.n : 0);
    }
    struct vm_string *draft = vm_draft_new(L, n);
    char *to = draft->text;
    for (int i = 0; i < count; i++) {
        struct bytes text = text_of(&values[i], room);
        if (i && separator.n)
            to = mempcpy(to, separator.p, separator.n);
        to = mempcpy(to, text.p, text.n);
    }
    return vm_draft_intern(L, draft);
}

/* ---- numbers ---- */

enum { DECIMALS_MAX = 18, DIGITS = 14, FRACTION_BITS = 52, BIAS = 1023 };
static const uint64_t powers[DECIMALS_MAX + 1] = {
    1,
    10,
    100,
    1000,
    10000,
    100000,
    1000000,
    10000000,
    100000000,
    1000000000,
    10000000000,
    100000000000,
    1000000000000,
    10000000000000,
    100000000000000,
    1000000000000000,
    10000000000000000,
    100000000000000000,
    1000000000000000000,
};

/* Returns v * 10^decimals, rounded exactly, with ties to even. It must fit, and 2^-60 <= v < 2^52. */
static uint64_t scale(double v, int decimals)
{
    uint64_t bits, one = (uint64_t)1 << FRACTION_BITS;
    memcpy(&bits, &v, sizeof(bits));
    int shift = BIAS + FRACTION_BITS - (int)(bits >> FRACTION_BITS);
    unsigned __int128 exact = (unsigned __int128)((bits & (one - 1)) | one) * powers[decimals];
    unsigned __int128 half = (unsigned __int128)1 << (shift - 1);
    return (uint64_t)((exact + half - 1 + ((exact >> shift) & 1)) >> shift);
}

size_t vm_format_fixed(char to[VM_NUMBER_MAX], double v, int decimals)
{
    double size = fabs(v);
    if (decimals > DECIMALS_MAX || !(size < 0x1p52 && size * (double)powers[decimals] < 0x1p63) ||
        (size < 0x1p-60 && size != 0))
        return 0;
    uint64_t scaled = size == 0 ? 0 : scale(size, decimals), unit = powers[decimals];
    size_t n = signbit(v) ? 1 : 0;
    to[0] = '-';
    n += num_format_u64(to + n, scaled / unit);
    if (decimals == 0)
        return n;
    (void)num_format_u64(to + n, unit + scaled % unit); /* the leading 1 preserves zeros and makes room for the point */
    to[n] = '.';
    return n + 1 + (size_t)decimals;
}

/* Returns v * 10^power, rounded exactly, with ties to even. The result must be between 1 and 2^64. */
static uint64_t scale_far(double v, int power)
{
    uint64_t bits, one = (uint64_t)1 << FRACTION_BITS;
    memcpy(&bits, &v, sizeof(bits));
    int fives = abs(power), half = fives / 2, twos = (int)(bits >> FRACTION_BITS) - BIAS - FRACTION_BITS + power;
    uint64_t factor = (powers[half] >> half) * (powers[fives - half] >> (fives - half));
    unsigned __int128 top = (unsigned __int128)((bits & (one - 1)) | one) * (power > 0 ? factor : 1);
    unsigned __int128 bottom = power > 0 ? 1 : factor;
    top <<= twos > 0 ? twos : 0;
    bottom <<= twos > 0 ? 0 : -twos;
    uint64_t quotient = (uint64_t)(top / bottom);
    return quotient + (2 * (top - quotient * bottom) + (quotient & 1) > bottom);
}

/* Rounds a positive number to its first digits, and finds the decimal exponent of the first one. Returns 0 if the
 * number is out of range. */
static uint64_t first_digits(double v, int digits, int *ret_exponent)
{
    enum { POWER_MAX = 27 }; /* 5^27 fits in 64 bits */
    int binary = (int)(VM_VALUE(LUA_TNUMBER, number, v).bits >> FRACTION_BITS) - BIAS;
    /* The fraction is log10(2), so the first guess is right or one too low. */
    for (int exponent = binary * 78913 >> 18; abs(digits - 1 - exponent) <= POWER_MAX; exponent++) {
        uint64_t rounded = scale_far(v, digits - 1 - exponent);
        if (rounded < powers[digits]) {
            *ret_exponent = exponent;
            return rounded;
        }
    }
    return 0;
}

/* The text must have a decimal point. */
static size_t without_trailing_zeros(const char *text, size_t n)
{
    while (text[n - 1] == '0')
        n--;
    return n - (text[n - 1] == '.');
}

/* Handles numbers that have an exponent or are close to having one. */
static size_t format_extreme(char to[VM_NUMBER_MAX], double v, int digits)
{
    enum { FIXED_EXPONENT_MIN = -4 };
    int exponent = 0;
    uint64_t rounded = first_digits(fabs(v), digits, &exponent);
    if (rounded == 0)
        return 0;
    if (exponent >= FIXED_EXPONENT_MIN && exponent < digits) {
        size_t n = vm_format_fixed(to, v, digits - 1 - exponent);
        return n && exponent < digits - 1 ? without_trailing_zeros(to, n) : n;
    }
    size_t sign = signbit(v) ? 1 : 0;
    to[0] = '-';
    size_t n = sign + 1 + num_format_u64(to + sign + 1, rounded);
    to[sign] = to[sign + 1];
    to[sign + 1] = '.';
    n = without_trailing_zeros(to, n);
    to[n++] = 'e';
    to[n++] = exponent < 0 ? '-' : '+';
    to[n++] = (char)('0' + abs(exponent) / 10);
    to[n++] = (char)('0' + abs(exponent) % 10);
    return n;
}

size_t vm_format_general(char to[VM_NUMBER_MAX], double v, int digits)
{
    double size = fabs(v);
    if (digits < 1 || digits > DECIMALS_MAX)
        return 0;
    if (size < (double)powers[digits] && (double)(int64_t)v == v && (v != 0 || !signbit(v)))
        return num_format_i64(to, (int64_t)v);
    if (!(size >= 1e-3 && size < (double)powers[digits - 1]))
        return format_extreme(to, v, digits);
    int whole_digits = size >= 1 ? (int)num_digits10((uint64_t)size) : -(size < 0.1) - (size < 0.01);
    size_t n = vm_format_fixed(to, v, digits - whole_digits);
    return n ? without_trailing_zeros(to, n) : 0;
}

size_t vm_format_number(char to[VM_NUMBER_MAX], double v)
{
    size_t n = vm_format_general(to, v, DIGITS);
    return n ? n : (size_t)snprintf(to, VM_NUMBER_MAX, LUA_NUMBER_FMT, v);
}

int vm_to_string(lua_State *L, struct vm_value *v)
{
    if (v->type != LUA_TNUMBER || vm_is_stock(L))
        return stock_to_string(L, v);
    char text[VM_NUMBER_MAX];
    vm_set_object(v, LUA_TSTRING, vm_intern(L, text, vm_format_number(text, v->number)));
    return 1;
}

VM_INLINE const char *read_digits(const char *p, uint64_t *v)
{
    for (; *p >= '0' && *p <= '9'; p++)
        *v = *v * 10 + (uint64_t)(*p - '0');
    return p;
}

/* Reads a number that has many digits or an exponent. `end` is the end of the part before the exponent. */
static __attribute__((noinline)) const char *read_long_decimal(const char *text, const char *end, double *ret)
{
    uint64_t exponent = 0;
    if ((*end | 0x20) == 'e')
        end = read_digits(end + 1 + (end[1] == '+' || end[1] == '-'), &exponent);
    return num_parse_double(bytes_of(text, (size_t)(end - text)), ret) ? end : NULL;
}

/* The digits and the power of ten are exact as doubles, so their quotient is rounded correctly. */
const char *vm_read_decimal(const char *text, double *ret)
{
    uint64_t digits = 0;
    const char *first = text + (*text == '-'), *point = read_digits(first, &digits);
    const char *end = *point == '.' ? read_digits(point + 1, &digits) : point;
    if (point == first || end == point + 1)
        return NULL;
    if (end - first > DECIMALS_MAX || digits > (uint64_t)1 << 53 || (*end | 0x20) == 'e')
        return read_long_decimal(text, end, ret);
    double v = (double)(int64_t)digits;
    if (end != point)
        v /= (double)(int64_t)powers[end - point - 1];
    *ret = first == text ? v : -v;
    return end;
}

int vm_parse_number(const char *text, double *ret)
{
    const char *end = vm_read_decimal(text, ret);
    return (end && *end == '\0') || stock_parse_number(text, ret);
}
