/* See pattern.h. An "item" is a pattern for one character: a literal, '.', a class such as %d, or a set in brackets. */
#include "server/script/pattern.h"

#include <ctype.h>
#include <string.h>

/* ---- items ---- */

static const char *set_end(struct matcher *m, const char *set)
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

/* `letter` follows a '%'. In upper case it stands for the complement of the class. */
static inline bool in_class(unsigned char c, unsigned char letter)
{
    enum { LOWER_CASE = 0x20 };
    bool is;
    switch (letter | LOWER_CASE) {
    case 'a': is = isalpha(c); break;
    case 'c': is = iscntrl(c); break;
    case 'd': is = isdigit(c); break;
    case 'l': is = islower(c); break;
    case 'p': is = ispunct(c); break;
    case 's': is = isspace(c); break;
    case 'u': is = isupper(c); break;
    case 'w': is = isalnum(c); break;
    case 'x': is = isxdigit(c); break;
    case 'z': is = c == 0; break;
    default: return c == letter;
    }
    return letter & LOWER_CASE ? is : !is;
}

static bool in_set(struct matcher *m, unsigned char c, const char *set, const char *end)
{
    bool wanted = set[1] != '^';
    const unsigned char *p = (const unsigned char *)set + (wanted ? 1 : 2), *close = (const unsigned char *)end - 1;
    engine_work(m->engine, m->L, (size_t)(end - set));
    while (p < close) {
        if (*p == '%') {
            if (in_class(c, p[1]))
                return wanted;
            p += 2;
        } else if (p[1] == '-' && p + 2 < close) {
            if (p[0] <= c && c <= p[2])
                return wanted;
            p += 3;
        } else if (*p++ == c) {
            return wanted;
        }
    }
    return !wanted;
}

static inline bool item_matches(struct matcher *m, const char *s, const char *item, const char *end)
{
    if (s == m->end)
        return false;
    switch (*item) {
    case '.': return true;
    case '%': return in_class((unsigned char)*s, (unsigned char)item[1]);
    case '[': return in_set(m, (unsigned char)*s, item, end);
    default: return *item == *s;
    }
}

/* ---- backtracking: each function matches the whole rest of the pattern ---- */

static const char *match(struct matcher *, const char *s, const char *p);

static const char *match_longest(struct matcher *m, const char *s, const char *item, const char *end)
{
    const char *to = s;
    while (item_matches(m, to, item, end))
        to++;
    for (;; to--) {
        const char *found = match(m, to, end + 1);
        if (found || to == s)
            return found;
    }
}

static const char *match_shortest(struct matcher *m, const char *s, const char *item, const char *end)
{
    for (;; s++) {
        const char *found = match(m, s, end + 1);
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
        const char *found = match(m, s, p);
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
    const char *end = *pattern = set_end(m, p);
    unsigned char before = s == m->begin ? 0 : (unsigned char)s[-1];
    return !in_set(m, before, p, end) && in_set(m, (unsigned char)*s, p, end) ? s : NULL;
}

static inline bool is_special(const char *p)
{
    return p[0] == '%' && (p[1] == 'b' || p[1] == 'f' || (p[1] >= '0' && p[1] <= '9'));
}

static const char *match(struct matcher *m, const char *s, const char *p)
{
    engine_work(m->engine, m->L, 1);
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
            const char *found = matches ? match(m, s + 1, end + 1) : NULL;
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

const char *pattern_match(struct matcher *m, const char *at, const char *pattern)
{
    m->captures_n = 0;
    return match(m, at, pattern);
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
