/* Reads and writes the parts of normalized JSON text (see doc.h). */
#include "server/types/doc.h"

#include <math.h>

#include "common/assert.h"
#include "common/hash.h"
#include "common/memory/alloc.h"
#include "common/num.h"
#include "common/num_digits.h"

const char doc_too_large[] = "the result is larger than proto-max-bulk-len, 2 GB or the available memory";

/* The characters that have a short escape, and the letters of those escapes. */
static const char escaped[] = "\"\\\b\f\n\r\t", escapes[] = "\"\\bfnrt";

/* ---- output ---- */

void doc_put(struct doc_text *t, struct bytes b)
{
    t->failed = t->failed || buf_append(&t->buf, b) < 0;
}

void doc_put_char(struct doc_text *t, char ch)
{
    if (t->buf.n < t->buf.cap)
        t->buf.p[t->buf.n++] = ch;
    else
        doc_put(t, bytes_of(&ch, 1));
}

void doc_put_i64(struct doc_text *t, int64_t v)
{
    char text[NUM_I64_MAX];
    doc_put(t, bytes_of(text, num_format_i64(text, v)));
}

void doc_put_double(struct doc_text *t, double v)
{
    enum { PLAIN_MIN = -5, PLAIN_MAX = 15 }; /* exponents */
    char text[NUM_DOUBLE_MAX];
    struct decimal d = num_shortest(v);
    int exponent = d.point - 1;
    bool is_plain = exponent >= PLAIN_MIN && exponent <= PLAIN_MAX;
    if (signbit(v))
        doc_put_char(t, '-');
    doc_put(t, bytes_of(text, (size_t)(num_put_digits(text, &d, is_plain ? d.point : 1) - text)));
    if (!is_plain) {
        doc_put_char(t, 'e');
        doc_put_i64(t, exponent);
    } else if (d.point >= d.n) {
        doc_put(t, BYTES(".0"));
    }
}

void doc_put_string(struct doc_text *t, struct bytes s)
{
    doc_put_char(t, '"');
    for (size_t i = 0; i < s.n; i++) {
        unsigned char ch = (unsigned char)s.p[i];
        if (ch >= ' ' && ch != '"' && ch != '\\') {
            doc_put_char(t, (char)ch);
            continue;
        }
        const char *known = memchr(escaped, ch, sizeof(escaped) - 1);
        const char text[] = { '\\', known ? escapes[known - escaped] : 'u', '0', '0',
                              (char)('0' + (ch >> 4)), "0123456789abcdef"[ch & 15] };
        doc_put(t, bytes_of(text, known ? 2 : sizeof(text)));
    }
    doc_put_char(t, '"');
}

/* ---- structure ---- */

/* A quote ends the string unless an odd number of backslashes precedes it. */
static const char *skip_string(const char *p, const char *end)
{
    for (;;) {
        p = memchr(p + 1, '"', (size_t)(end - p - 1));
        ASSERT(p);
        const char *first = p;
        while (first[-1] == '\\')
            first--;
        if ((p - first) % 2 == 0)
            return p + 1;
    }
}

uint32_t doc_skip(struct bytes text, uint32_t start)
{
    const char *p = text.p + start, *end = text.p + text.n;
    if (*p == '"')
        return (uint32_t)(skip_string(p, end) - text.p);
    if (!doc_is_container(*p)) {
        while (p < end && *p != ',' && *p != ']' && *p != '}')
            p++;
        return (uint32_t)(p - text.p);
    }
    for (int open = 0;;) {
        char ch = *p;
        p = ch == '"' ? skip_string(p, end) : p + 1;
        if (doc_is_container(ch))
            open++;
        else if ((ch == ']' || ch == '}') && --open == 0)
            return (uint32_t)(p - text.p);
    }
}

bool doc_enter(struct bytes text, struct doc_node parent, struct doc_node *child)
{
    uint32_t at = child->start ? child->end : parent.start + 1;
    if (text.p[at] == ']' || text.p[at] == '}')
        return false;
    at += text.p[at] == ',';
    uint32_t start = text.p[parent.start] == '{' ? doc_skip(text, at) + 1 : at;
    *child = (struct doc_node){ .name = at, .start = start, .depth = parent.depth + 1 };
    return true;
}

bool doc_next(struct bytes text, struct doc_node parent, struct doc_node *child)
{
    if (!doc_enter(text, parent, child))
        return false;
    child->end = doc_skip(text, child->start);
    return true;
}

int64_t doc_count(struct bytes container)
{
    int64_t n = 0;
    for (struct doc_node child = { 0 }; doc_next(container, doc_root(container), &child);)
        n++;
    return n;
}

/* ---- scalars ---- */

bool doc_is_integer(struct bytes number)
{
    int64_t i;
    uint64_t u;
    return num_parse_i64(number, &i) || num_parse_u64(number, &u);
}

double doc_double(struct bytes number)
{
    double v = 0;
    (void)num_parse_double(number, &v);
    return v;
}

char doc_string_next(const char **p)
{
    const char *at = *p;
    *p += *at != '\\' ? 1 : at[1] == 'u' ? 6 : 2;
    if (*at != '\\')
        return *at;
    if (at[1] != 'u')
        return escaped[strchr(escapes, at[1]) - escapes];
    return (char)((at[4] - '0') * 16 + (at[5] >= 'a' ? at[5] - 'a' + 10 : at[5] - '0')); /* a control character */
}

size_t doc_string_length(struct bytes string)
{
    size_t n = string.n - 2;
    for (const char *p = string.p, *end = p + string.n; (p = memchr(p, '\\', (size_t)(end - p)));) {
        const char *escape = p;
        (void)doc_string_next(&p);
        n -= (size_t)(p - escape) - 1;
    }
    return n;
}

/* Sets the node's end. The members of an object are added up, so their order does not matter. */
static uint64_t hash_node(struct bytes text, struct doc_node *node)
{
    char kind = text.p[node->start];
    if (!doc_is_container(kind)) {
        node->end = doc_skip(text, node->start);
        return hash_bytes(doc_value(text, *node));
    }
    uint64_t sum = (uint64_t)kind;
    struct doc_node child = { .end = node->start + 1 };
    for (uint64_t i = 0; doc_enter(text, *node, &child); i++) {
        const uint64_t pair[] = { kind == '{' ? hash_bytes(doc_name(text, child)) : i, hash_node(text, &child) };
        sum += hash_bytes(bytes_of(pair, sizeof(pair)));
    }
    node->end = child.end + 1;
    return sum;
}

/* A number that has kept its digits equals the double that results when a client sends the same digits. */
static bool is_kept_spelling(struct bytes a, struct bytes b)
{
    enum { KEPT_MIN = 16 }; /* bytes; a double preserves any 15 digits */
    if ((a.n < KEPT_MIN && b.n < KEPT_MIN) || !doc_is_number(a.p[0]) || !doc_is_number(b.p[0]))
        return false;
    return !doc_is_integer(a) && !doc_is_integer(b) && doc_double(a) == doc_double(b);
}

/* Comparing keyed 64-bit hashes takes one pass and no memory, however the members are ordered. */
bool doc_equal(struct bytes a, struct bytes b)
{
    if (bytes_eq(a, b) || is_kept_spelling(a, b))
        return true;
    struct doc_node x = doc_root(a), y = doc_root(b);
    return a.n == b.n && doc_is_container(a.p[0]) && a.p[0] == b.p[0] && hash_node(a, &x) == hash_node(b, &y);
}

/* ---- lists of nodes ---- */

bool doc_nodes_push(struct doc_nodes *list, struct doc_node node)
{
    enum { FIRST_CAP = 32 };
    if (list->n == list->cap) {
        size_t cap = list->cap ? 2 * list->cap : FIRST_CAP;
        struct doc_node *v = mem_try_realloc(list->v, cap * sizeof(*v));
        if (!v)
            return false;
        list->v = v;
        list->cap = cap;
    }
    list->v[list->n++] = node;
    return true;
}

void doc_nodes_done(struct doc_nodes *list)
{
    mem_free(list->v);
    *list = (struct doc_nodes){ 0 };
}

/* A slot holds the index of a member plus one, or 0. */
static uint32_t *find_slot(const struct doc_names *t, struct bytes name)
{
    size_t i = hash_bytes(name) & t->mask;
    while (t->slots[i] && !bytes_eq(doc_name(t->text, t->members[t->slots[i] - 1]), name))
        i = (i + 1) & t->mask;
    return &t->slots[i];
}

bool doc_names_init(struct doc_names *t, struct bytes text, const struct doc_node *members, size_t n)
{
    enum { SEARCHED_MAX = 16 };
    *t = (struct doc_names){ .text = text, .members = members, .n = n };
    if (n <= SEARCHED_MAX)
        return true;
    t->mask = SIZE_MAX >> (__builtin_clzll(n) - 1);
    t->slots = mem_try_alloc((t->mask + 1) * sizeof(*t->slots));
    if (!t->slots)
        return false;
    memset(t->slots, 0, (t->mask + 1) * sizeof(*t->slots));
    for (size_t i = 0; i < n; i++) {
        uint32_t *slot = find_slot(t, doc_name(text, members[i]));
        *slot = *slot ? *slot : (uint32_t)i + 1;
    }
    return true;
}

size_t doc_names_find(const struct doc_names *t, struct bytes name)
{
    if (t->slots) {
        uint32_t found = *find_slot(t, name);
        return found ? found - 1 : t->n;
    }
    size_t i = 0;
    while (i < t->n && !bytes_eq(doc_name(t->text, t->members[i]), name))
        i++;
    return i;
}

void doc_names_done(struct doc_names *t)
{
    mem_free(t->slots);
    t->slots = NULL;
}
