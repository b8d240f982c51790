/* Matching without recursion: see glob.h.
 *
 * Every element but the star takes exactly one byte of the text. So on a mismatch it is enough to
 * go back to the last star and let it take one byte more: what matched before it needs no second
 * try, since an earlier star taking more could only make less text available to the rest. */
#include "common/glob.h"

#include "common/work.h"

#define STARS_MAX 1000 /* with something behind them; Redis finds no match for a pattern with more */

/* What Redis compares: plain char, signed on our machines. This decides how a range with bytes over
 * 127 is read. */
static int fold(char c, bool nocase)
{
    return nocase && c >= 'A' && c <= 'Z' ? c + ('a' - 'A') : (signed char)c;
}

/* A set such as [^a-cx] is a sequence of byte ranges. It ends at a ']' or with the pattern. */
struct set_reader {
    const char *p, *end; /* After the last range, p is where the pattern continues. */
    bool inverted;
    signed char first, last; /* the current range */
    bool escaped;            /* It is one byte after a backslash, whose case always matters. */
};

static inline struct set_reader set_open(const char *bracket, const char *end)
{
    bool inverted = end - bracket > 1 && bracket[1] == '^';
    return (struct set_reader){ .p = bracket + 1 + inverted, .end = end, .inverted = inverted };
}

static inline bool set_next(struct set_reader *s)
{
    const char *p = s->p;
    size_t left = (size_t)(s->end - p);
    if (left == 0 || *p == ']') {
        s->p += left > 0;
        return false;
    }
    s->escaped = left > 1 && *p == '\\';
    size_t length = s->escaped ? 2 : left > 2 && p[1] == '-' ? 3 : 1;
    signed char a = (signed char)p[s->escaped], b = (signed char)p[length - 1];
    s->first = a < b ? a : b;
    s->last = a < b ? b : a;
    s->p += length;
    return true;
}

/* Reads the rest of the set. */
static bool set_has(struct set_reader *s, char c, bool nocase)
{
    bool listed = false;
    while (set_next(s)) {
        bool folds = nocase && !s->escaped;
        listed |= fold((char)s->first, folds) <= fold(c, folds) && fold(c, folds) <= fold((char)s->last, folds);
    }
    return listed != s->inverted;
}

/* Returns where the pattern continues, or NULL if the set does not match. */
static const char *after_matching_set(const char *bracket, const char *end, char c, bool nocase)
{
    struct set_reader s = set_open(bracket, end);
    return set_has(&s, c, nocase) ? s.p : NULL;
}

static const char *after_set(const char *bracket, const char *end)
{
    struct set_reader s = set_open(bracket, end);
    while (set_next(&s))
        continue;
    return s.p;
}

/* One element that is not a star against one byte. Returns behind it, or NULL where they differ. */
static inline const char *match_one(const char *p, const char *end, char c, bool nocase)
{
    switch (*p) {
    case '?':
        return p + 1;
    case '[':
        return after_matching_set(p, end, c, nocase);
    case '\\':
        if (end - p >= 2)
            p++;
        break;
    default:
        break;
    }
    bool match = nocase ? fold(*p, true) == fold(c, true) : *p == c;
    return match ? p + 1 : NULL;
}

static inline bool is_special(char c)
{
    return c == '*' || c == '?' || c == '[' || c == '\\';
}

static inline bool match(struct bytes pattern, struct bytes text, bool nocase)
{
    const char *p = pattern.p, *p_end = pattern.p + pattern.n;
    const char *t = text.p, *t_end = text.p + text.n;
    const char *star = NULL, *star_t = NULL; /* behind the last star; where its rest was tried */
    int stars = 0;

    while (t < t_end) {
        if (p < p_end && *p == '*') {
            while (p < p_end && *p == '*')
                p++;
            if (p == p_end)
                return true;
            if (++stars > STARS_MAX)
                return false;
            star = p;
            star_t = t;
        } else {
            const char *next = p < p_end ? match_one(p, p_end, *t, nocase) : NULL;
            if (next) {
                p = next;
                t++;
                continue;
            }
            if (!star)
                return false;
            p = star;
            star_t++;
        }
        if (!nocase && !is_special(*star)) { /* straight to where the rest can begin */
            star_t = memchr(star_t, *star, (size_t)(t_end - star_t));
            if (!star_t)
                return false;
        }
        t = star_t;
    }
    while (p < p_end && *p == '*')
        p++;
    return p == p_end;
}

bool glob_match(struct bytes pattern, struct bytes text)
{
    return text.n ? match(pattern, text, false) : pattern.n == 0; /* not even a star matches the empty text */
}

bool glob_match_nocase(struct bytes pattern, struct bytes text)
{
    return text.n ? match(pattern, text, true) : pattern.n == 0;
}

bool glob_is_literal(struct bytes pattern)
{
    for (size_t i = 0; i < pattern.n; i++)
        if (is_special(pattern.p[i]))
            return false;
    return true;
}

struct glob glob_prepare(struct bytes pattern)
{
    struct glob g = { .pattern = pattern };
    while (g.prefix < pattern.n && !is_special(pattern.p[g.prefix]))
        g.prefix++;
    if (g.prefix == pattern.n)
        return g;
    const char *p = pattern.p + g.prefix, *end = pattern.p + pattern.n;
    while (p < end) {
        g.suffix = is_special(*p) ? 0 : g.suffix + 1;
        if (*p == '[')
            p = after_set(p, end);
        else
            p += *p == '\\' && end - p >= 2 ? 2 : 1;
    }
    return g;
}

/* Compares from the end, where keys with a common namespace differ. For a few bytes, a loop is faster than memcmp. */
static inline bool same_bytes(const char *a, const char *b, size_t n)
{
    enum { LOOP_MAX = 4 };
    if (n > LOOP_MAX)
        return a[n - 1] == b[n - 1] && memcmp(a, b, n - 1) == 0;
    while (n > 0 && a[n - 1] == b[n - 1])
        n--;
    return n == 0;
}

/* The text must be at least as long as the prefix and the suffix together. */
static inline bool has_literal_ends(const struct glob *g, struct bytes text)
{
    struct bytes p = g->pattern;
    return same_bytes(p.p + p.n - g->suffix, text.p + text.n - g->suffix, g->suffix) &&
           same_bytes(p.p, text.p, g->prefix);
}

bool glob_test(const struct glob *g, struct bytes text)
{
    struct bytes p = g->pattern;
    if (text.n == 0 || p.n == 0)
        return text.n == p.n;
    if (text.n < g->prefix + g->suffix)
        return false;
    return has_literal_ends(g, text) &&
           match(bytes_of(p.p + g->prefix, p.n - g->prefix), bytes_of(text.p + g->prefix, text.n - g->prefix), false);
}

/* ---- compiled patterns ----
 *
 * Stars divide the elements into segments. The first and the last segment are compared in place, at the ends of the
 * text. Each segment between them is searched for at its earliest position with the shift-and algorithm. */

/* Returns where the pattern continues. */
static const char *compile_set(struct glob_matcher *m, const char *bracket, const char *end, uint64_t bit)
{
    struct set_reader s = set_open(bracket, end);
    m->inverted |= s.inverted ? bit : 0;
    while (set_next(&s))
        for (int c = s.first; c <= s.last; c++)
            m->listed[(uint8_t)c] |= bit;
    return s.p;
}

/* Appends the element at p. Returns where the pattern continues. */
static const char *compile_element(struct glob_matcher *m, const char *p, const char *end)
{
    unsigned i = m->elements++;
    uint64_t bit = (uint64_t)1 << i;
    if (i == 0)
        memset(m->listed, 0, sizeof(m->listed));
    m->literal[i] = -1;
    if (*p == '[')
        return compile_set(m, p, end, bit);
    if (*p == '?') {
        m->inverted |= bit;
        return p + 1;
    }
    p += *p == '\\' && end - p >= 2;
    m->literal[i] = (uint8_t)*p;
    m->listed[(uint8_t)*p] |= bit;
    return p + 1;
}

void glob_matcher_init(struct glob_matcher *m, struct bytes pattern)
{
    m->glob = glob_prepare(pattern);
    m->compiled = m->has_star = false;
    m->elements = m->head = m->tail = 0;
    m->before_star = m->inverted = 0;
    for (size_t i = m->glob.prefix; i < pattern.n - m->glob.suffix;) {
        if (pattern.p[i] == '*') {
            m->before_star |= m->elements ? (uint64_t)1 << (m->elements - 1) : 0;
            m->has_star = true;
            m->tail = 0;
            i++;
            continue;
        }
        if (m->elements == GLOB_ELEMENTS_MAX)
            return;
        i = (size_t)(compile_element(m, pattern.p + i, pattern.p + pattern.n) - pattern.p);
        m->head += !m->has_star;
        m->tail += m->has_star;
    }
    m->compiled = true;
}

static inline uint64_t elements_matching(const struct glob_matcher *m, char c)
{
    return m->listed[(uint8_t)c] ^ m->inverted;
}

/* Whether the n elements from `first` match the n bytes at t. */
static inline bool segment_is_at(const struct glob_matcher *m, unsigned first, unsigned n, const char *t)
{
    for (unsigned i = 0; i < n; i++)
        if (!(elements_matching(m, t[i]) >> (first + i) & 1))
            return false;
    return true;
}

/* Returns the end of the first match of elements `first` to `last`, or NULL. */
static const char *find_segment(const struct glob_matcher *m, unsigned first, unsigned last, const char *t,
                                const char *end)
{
    const uint64_t start = (uint64_t)1 << first, goal = (uint64_t)1 << last;
    const int literal = m->literal[first];
    uint64_t state = 0; /* Bit i is set if elements `first` to i match the bytes before t. */
    while (t < end) {
        if (literal >= 0 && !state && (uint8_t)*t != literal) {
            t = memchr(t, literal, (size_t)(end - t));
            if (!t)
                return NULL;
        }
        state = (2 * state + start) & elements_matching(m, *t++);
        if (state & goal)
            return t;
    }
    return NULL;
}

/* Whether the segments between the first and the last star occur in order. */
static bool has_inner_segments(const struct glob_matcher *m, const char *t, const char *end)
{
    for (unsigned first = m->head; t && first < m->elements - m->tail;) {
        unsigned last = first + (unsigned)__builtin_ctzll(m->before_star >> first);
        const char *next = find_segment(m, first, last, t, end);
        work_count((uint64_t)((next ? next : end) - t));
        t = next;
        first = last + 1;
    }
    return t != NULL;
}

bool glob_matcher_run(const struct glob_matcher *m, struct bytes text)
{
    const struct glob *g = &m->glob;
    if (!m->compiled || text.n == 0)
        return glob_test(g, text);
    size_t shortest = g->prefix + m->elements + g->suffix;
    if ((m->has_star ? text.n < shortest : text.n != shortest) || !has_literal_ends(g, text))
        return false;
    if (m->elements == 0)
        return true;
    const char *head = text.p + g->prefix, *tail = text.p + text.n - g->suffix - m->tail;
    return segment_is_at(m, m->elements - m->tail, m->tail, tail) && segment_is_at(m, 0, m->head, head) &&
           has_inner_segments(m, head + m->head, tail);
}
