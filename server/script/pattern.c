/* See pattern.h. An "item" is a pattern for one character: a literal, '.', a class such as %d, or a set in brackets. */
#include "server/script/pattern.h"

#include <string.h>

/* ---- items ---- */

static inline const char *set_end(struct matcher *m, const char *set)
{
    const char *p = set + (set[1] == '^' ? 2 : 1);
    do { /* the first character of a set may be ']' */
        if (*p == '\0')
            luaL_error(m->L, "malformed pattern (missing ']')");
        p += *p == '%' && p[1] != '\0' ? 2 : 1;
    } while (*p != ']');
    return p + 1;
}

static inline const char *item_end(struct matcher *m, const char *item)
{
    if (*item == '[')
        return set_end(m, item);
    if (*item != '%')
        return item + 1;
    if (item[1] == '\0')
        luaL_error(m->L, "malformed pattern (ends with '%%')");
    return item + 2;
}

/* The classes of the C locale, by the letter that follows the '%'. In upper case, it stands for the complement. */
#define RANGE(first, last) ((~0ULL << (first) % 64) & (~0ULL >> (63 - (last) % 64))) /* within one word */
#define DIGITS             RANGE('0', '9')
#define LETTERS            (RANGE('A', 'Z') | RANGE('a', 'z'))
#define CLASS(letter, low, high)                                                                                       \
    [letter] = { { low, high } }, [(letter) - 'a' + 'A'] = { { ~(low), ~(high), ~0ULL, ~0ULL } }
static const struct byte_set classes['z' + 1] = {
    CLASS('a', 0ULL, LETTERS),
    CLASS('c', RANGE(0, 31), RANGE(127, 127)),
    CLASS('d', DIGITS, 0ULL),
    CLASS('l', 0ULL, RANGE('a', 'z')),
    CLASS('p', RANGE('!', '?') & ~DIGITS, RANGE('@', '~') & ~LETTERS),
    CLASS('s', RANGE('\t', '\r') | RANGE(' ', ' '), 0ULL),
    CLASS('u', 0ULL, RANGE('A', 'Z')),
    CLASS('w', DIGITS, LETTERS),
    CLASS('x', DIGITS, RANGE('A', 'F') | RANGE('a', 'f')),
    CLASS('z', RANGE(0, 0), 0ULL),
};

/* NULL if the character after the '%' stands for itself. */
static inline const struct byte_set *class_of(unsigned char letter)
{
    return letter <= 'z' && (classes[letter].words[0] | classes[letter].words[1]) ? &classes[letter] : NULL;
}

static inline bool set_has(const struct byte_set *set, char c)
{
    return set->words[(unsigned char)c / 64] >> (unsigned char)c % 64 & 1;
}

static inline void add_range(struct byte_set *set, unsigned first, unsigned last)
{
    for (; first <= last; first = (first | 63) + 1)
        set->words[first / 64] |= RANGE(first, last / 64 == first / 64 ? last : 63);
}

static void read_set(struct matcher *m, const char *item, const char *end, struct byte_set *ret)
{
    enum { WORDS = sizeof(ret->words) / sizeof(*ret->words) };
    bool negated = item[1] == '^';
    const unsigned char *p = (const unsigned char *)item + 1 + negated, *close = (const unsigned char *)end - 1;
    engine_work(m->engine, m->L, (size_t)(end - item));
    *ret = (struct byte_set){ 0 };
    while (p < close) {
        const struct byte_set *class = *p == '%' ? class_of(p[1]) : NULL;
        if (class) {
            for (int i = 0; i < WORDS; i++)
                ret->words[i] |= class->words[i];
            p += 2;
        } else if (*p != '%' && p[1] == '-' && p + 2 < close) {
            add_range(ret, p[0], p[2]);
            p += 3;
        } else {
            p += *p == '%';
            ret->words[*p / 64] |= 1ULL << *p % 64;
            p++;
        }
    }
    for (int i = 0; negated && i < WORDS; i++)
        ret->words[i] = ~ret->words[i];
}

/* The characters of a class or a set, valid until the next call. NULL for '.' and for a literal, which is end[-1]. */
VM_INLINE const struct byte_set *members(struct matcher *m, const char *item, const char *end)
{
    if (*item != '[')
        return *item == '%' ? class_of((unsigned char)item[1]) : NULL;
    size_t slot = (uintptr_t)item % MATCHER_SETS;
    if (m->set_items[slot] != item) {
        read_set(m, item, end, &m->sets[slot]);
        m->set_items[slot] = item;
    }
    return &m->sets[slot];
}

VM_INLINE bool item_matches(struct matcher *m, const char *s, const char *item, const char *end)
{
    if (s == m->end)
        return false;
    const struct byte_set *set = members(m, item, end);
    return set ? set_has(set, *s) : *item == '.' || end[-1] == *s;
}

/* Skips the characters that match the item, or those that do not. */
VM_INLINE const char *skip_while(struct matcher *m, const char *s, const char *item, const char *end, bool matching)
{
    const struct byte_set *set = members(m, item, end);
    const char *to = s;
    if (set) {
        while (to < m->end && set_has(set, *to) == matching)
            to++;
    } else if (*item == '.') {
        to = matching ? m->end : s;
    } else {
        while (to < m->end && (*to == end[-1]) == matching)
            to++;
    }
    engine_work(m->engine, m->L, (size_t)(to - s));
    return to;
}

/* ---- backtracking: each function matches the whole rest of the pattern ---- */

static const char *match(struct matcher *, const char *s, const char *p);

/* Tries one of several alternatives. Only failures can add up to more steps than the pattern has items. */
VM_INLINE const char *attempt(struct matcher *m, const char *s, const char *p)
{
    const char *found = *p ? match(m, s, p) : s;
    if (!found)
        engine_work(m->engine, m->L, 1);
    return found;
}

static const char *match_longest(struct matcher *m, const char *s, const char *item, const char *end)
{
    for (const char *to = skip_while(m, s, item, end, true);; to--) {
        const char *found = attempt(m, to, end + 1);
        if (found || to == s)
            return found;
    }
}

static const char *match_shortest(struct matcher *m, const char *s, const char *item, const char *end)
{
    for (;; s++) {
        const char *found = attempt(m, s, end + 1);
        if (found || !item_matches(m, s, item, end))
            return found;
    }
}

/* `p` is behind the '('. */
static const char *open_capture(struct matcher *m, const char *s, const char *p)
{
    bool position = *p == ')';
    if (m->captures_n == LUA_MAXCAPTURES)
        luaL_error(m->L, "too many captures");
    m->captures[m->captures_n].at = s;
    m->captures[m->captures_n++].n = position ? CAPTURE_POSITION : CAPTURE_OPEN;
    const char *found = match(m, s, p + position);
    if (!found)
        m->captures_n--;
    return found;
}

static const char *close_capture(struct matcher *m, const char *s, const char *p)
{
    for (int i = m->captures_n - 1; i >= 0; i--) {
        if (m->captures[i].n != CAPTURE_OPEN)
            continue;
        m->captures[i].n = s - m->captures[i].at;
        const char *found = *p ? match(m, s, p) : s;
        if (!found)
            m->captures[i].n = CAPTURE_OPEN;
        return found;
    }
    luaL_error(m->L, "invalid pattern capture");
    return NULL;
}

/* ---- %b, %f and %1: each function returns where the subject continues, or NULL ---- */

static const char *skip_balanced(struct matcher *m, const char *s, const char *pair)
{
    if (pair[0] == '\0' || pair[1] == '\0')
        luaL_error(m->L, "unbalanced pattern");
    if (*s != pair[0])
        return NULL;
    const char *to = s + 1;
    size_t depth = 1;
    for (; to < m->end && depth > 0; to++)
        depth += *to == pair[1] ? SIZE_MAX : *to == pair[0];
    engine_work(m->engine, m->L, (size_t)(to - s));
    return depth == 0 ? to : NULL;
}

static const char *skip_capture(struct matcher *m, const char *s, int i)
{
    if (i < 0 || i >= m->captures_n || m->captures[i].n == CAPTURE_OPEN) {
        luaL_error(m->L, "invalid capture index");
        return NULL;
    }
    ptrdiff_t n = m->captures[i].n;
    if (n == CAPTURE_POSITION || n > m->end - s)
        return NULL;
    engine_work(m->engine, m->L, (size_t)n + 1);
    return memcmp(m->captures[i].at, s, (size_t)n) == 0 ? s + n : NULL;
}

/* Advances *pattern past the construct. */
static const char *skip_special(struct matcher *m, const char *s, const char **pattern)
{
    const char *p = *pattern + 2;
    if (p[-1] == 'b') {
        s = skip_balanced(m, s, p);
        *pattern = p + 2;
        return s;
    }
    if (p[-1] != 'f') {
        *pattern = p;
        return skip_capture(m, s, p[-1] - '1');
    }
    if (*p != '[')
        luaL_error(m->L, "missing '[' after '%%f' in pattern");
    *pattern = set_end(m, p);
    const struct byte_set *set = members(m, p, *pattern);
    return !set_has(set, s == m->begin ? '\0' : s[-1]) && set_has(set, *s) ? s : NULL;
}

static inline bool is_special(const char *p)
{
    return p[0] == '%' && (p[1] == 'b' || p[1] == 'f' || (p[1] >= '0' && p[1] <= '9'));
}

static const char *match(struct matcher *m, const char *s, const char *p)
{
    for (;;) {
        if (*p == '\0')
            return s;
        if (*p == '(')
            return open_capture(m, s, p + 1);
        if (*p == ')')
            return close_capture(m, s, p + 1);
        if (*p == '$' && p[1] == '\0')
            return s == m->end ? s : NULL;
        if (is_special(p)) {
            const char *rest = p;
            s = skip_special(m, s, &rest);
            if (!s)
                return NULL;
            p = rest;
            continue;
        }
        const char *end = item_end(m, p);
        if (*end == '*')
            return match_longest(m, s, p, end);
        if (*end == '-')
            return match_shortest(m, s, p, end);
        bool matches = item_matches(m, s, p, end);
        if (*end == '?') {
            const char *found = matches ? attempt(m, s + 1, end + 1) : NULL;
            if (found)
                return found;
            p = end + 1;
        } else if (!matches) {
            return NULL;
        } else if (*end == '+') {
            return match_longest(m, s + 1, p, end);
        } else {
            s++;
            p = end;
        }
    }
}

/* The item that every match must start with, or NULL. */
static const char *first_item(struct matcher *m, const char *pattern, const char **ret_end)
{
    const char *item = pattern + (*pattern == '(');
    if (*item == '\0' || *item == '(' || *item == ')' || *item == '$' || is_special(item))
        return NULL;
    const char *end = *ret_end = item_end(m, item);
    return *end == '*' || *end == '-' || *end == '?' ? NULL : item;
}

const char *pattern_search(struct matcher *m, const char **from, const char *pattern, bool anchored)
{
    const char *first_end, *first = anchored ? NULL : first_item(m, pattern, &first_end);
    for (const char *s = *from;; s++) {
        if (first)
            s = skip_while(m, s, first, first_end, false);
        m->captures_n = 0;
        engine_work(m->engine, m->L, 1);
        const char *to = match(m, s, pattern);
        if (to)
            *from = s;
        if (to || anchored || s == m->end)
            return to;
    }
}

/* Every item that can match in several ways is one call deeper. */
void pattern_check(lua_State *L, struct bytes pattern)
{
    enum { CALLS_MAX = 10000 };
    size_t calls = 0;
    if (pattern.n <= CALLS_MAX)
        return;
    for (size_t i = 0; i < pattern.n; i++)
        calls += pattern.p[i] && strchr("?*+-(", pattern.p[i]);
    if (calls > CALLS_MAX)
        luaL_error(L, "pattern too complex");
}
