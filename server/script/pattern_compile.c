/* Translates the text of a pattern into steps. See pattern.h. */
#include <string.h>

#include "server/script/pattern.h"

/* ---- sets ---- */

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

static inline void add_range(struct byte_set *set, unsigned first, unsigned last)
{
    for (; first <= last; first = (first | 63) + 1)
        set->words[first / 64] |= RANGE(first, last / 64 == first / 64 ? last : 63);
}

static void read_set(const char *item, const char *end, struct byte_set *ret)
{
    enum { WORDS = sizeof(ret->words) / sizeof(*ret->words) };
    bool negated = item[1] == '^';
    const unsigned char *p = (const unsigned char *)item + 1 + negated, *close = (const unsigned char *)end - 1;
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

/* ---- steps: each function fills in a zeroed step and returns the number of characters that it has read ---- */

static size_t reject(struct step *s, const char *message)
{
    s->kind = STEP_ERROR;
    s->text = bytes_of_str(message);
    return 0;
}

/* A ']' is a member if it comes first or follows an odd number of percent signs. */
static size_t read_brackets(struct step *s, const char *text)
{
    const char *first = text + 1 + (text[1] == '^');
    for (const char *close = first; *close && (close = strchr(close + 1, ']'));) {
        ptrdiff_t escapes = 0;
        while (close[-escapes - 1] == '%')
            escapes++;
        if (escapes % 2 == 0) {
            read_set(text, close + 1, &s->set);
            return (size_t)(close + 1 - text);
        }
    }
    return reject(s, "malformed pattern (missing ']')");
}

static size_t read_class(struct step *s, const char *text)
{
    bool is_escaped = *text == '%';
    unsigned char c = (unsigned char)text[is_escaped];
    if (c == '\0')
        return reject(s, "malformed pattern (ends with '%')");
    if (is_escaped && class_of(c))
        s->set = *class_of(c);
    else if (*text == '.')
        add_range(&s->set, 0, UINT8_MAX);
    else
        add_range(&s->set, c, c);
    return 1 + is_escaped;
}

static bool is_quantifier(char c)
{
    return c == '*' || c == '+' || c == '-' || c == '?';
}

static size_t read_quantified(struct step *s, const char *text)
{
    size_t n = *text == '[' ? read_brackets(s, text) : read_class(s, text);
    if (s->kind == STEP_ERROR)
        return 0;
    bool is_single = !is_quantifier(text[n]);
    s->kind = text[n] == '-' ? STEP_LAZY : STEP_GREEDY;
    s->min = is_single || text[n] == '+';
    s->max = is_single || text[n] == '?' ? 1 : SIZE_MAX;
    return n + !is_single;
}

static size_t read_escape(const struct pattern *p, struct step *s, const char *text)
{
    switch (text[1]) {
    case '0' ... '9':
        s->kind = STEP_REPEAT;
        s->capture = text[1] - '1';
        bool exists = s->capture >= 0 && s->capture < p->captures_n;
        return exists && p->captures[s->capture].kind != CAPTURE_UNCLOSED ? 2 : reject(s, "invalid capture index");
    case 'b':
        s->kind = STEP_BALANCED;
        s->text = bytes_of(text + 2, strnlen(text + 2, 2));
        return s->text.n == 2 ? 4 : reject(s, "unbalanced pattern");
    case 'f':
        s->kind = STEP_FRONTIER;
        return text[2] == '[' ? 2 + read_brackets(s, text + 2) : reject(s, "missing '[' after '%f' in pattern");
    default:
        return read_quantified(s, text);
    }
}

static size_t read_step(const struct pattern *p, struct step *s, const char *text)
{
    if (text[*text == '$'] == '\0') {
        s->kind = *text ? STEP_END : STEP_ACCEPT;
        return *text != '\0';
    }
    if (*text == '%')
        return read_escape(p, s, text);
    size_t n = strcspn(text, "$%()*+-.?[");
    n -= n > 0 && is_quantifier(text[n]);
    if (n == 0)
        return read_quantified(s, text);
    s->kind = STEP_TEXT;
    s->text = bytes_of(text, n);
    return n;
}

/* Parentheses take no step. They only note the number of the next one. `unclosed` has a bit for each capture. */
static size_t read_parentheses(struct pattern *p, struct step *s, const char *text, size_t next, uint64_t *unclosed)
{
    size_t n = 0;
    for (; text[n] == '(' || text[n] == ')'; n++) {
        if (text[n] == '(') {
            if (p->captures_n == LUA_MAXCAPTURES)
                return reject(s, "too many captures");
            *unclosed |= 1ULL << p->captures_n;
            p->captures[p->captures_n++] = (struct capture){ CAPTURE_UNCLOSED, next, next };
            continue;
        }
        if (!*unclosed)
            return reject(s, "invalid pattern capture");
        int innermost = 63 - __builtin_clzll(*unclosed);
        *unclosed ^= 1ULL << innermost;
        p->captures[innermost].kind = n > 0 && text[n - 1] == '(' ? CAPTURE_POSITION : CAPTURE_TEXT;
        p->captures[innermost].to = next;
    }
    return n;
}

/* Stores as many steps as there is room for, and returns the number of all. */
static size_t read_steps(lua_State *L, struct pattern *p, const char *text, size_t room)
{
    enum { QUANTIFIERS_MAX = 10000 };
    struct engine *e = engine_of(L);
    uint64_t unclosed = 0;
    p->captures_n = 0;
    for (size_t n = 0, quantifiers = 0;; n++) {
        struct step surplus, *s = memset(n < room ? &p->steps[n] : &surplus, 0, sizeof(*s));
        size_t used = read_parentheses(p, s, text, n, &unclosed);
        if (s->kind != STEP_ERROR)
            used += read_step(p, s, text + used);
        if (s->kind == STEP_ERROR || s->kind == STEP_ACCEPT)
            return n + 1;
        if (s->min != s->max && ++quantifiers > QUANTIFIERS_MAX)
            luaL_error(L, "pattern too complex");
        engine_work(e, L, used);
        text += used;
    }
}

void pattern_compile(lua_State *L, struct pattern *ret, const char *text, bool may_anchor)
{
    ret->is_anchored = may_anchor && *text == '^';
    ret->steps = ret->inline_steps;
    size_t n = read_steps(L, ret, text + ret->is_anchored, PATTERN_INLINE_STEPS);
    if (n <= PATTERN_INLINE_STEPS)
        return;
    ret->steps = lua_newuserdata(L, n * sizeof(struct step));
    (void)read_steps(L, ret, text + ret->is_anchored, n);
}
