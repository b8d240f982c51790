/* Validates JSON text (RFC 8259) and normalizes it in one pass. See doc.h. */
#include "server/types/doc.h"

#include "common/num.h"
#include "common/num_digits.h"

struct parser {
    const char *p, *end;
    struct doc_parsing *o;
    bool in_path;
    struct doc_text *out;
    struct doc_nodes members; /* of the open objects, with their offsets in `out` */
    const char *error;
};

static bool fail(struct parser *s, const char *why)
{
    s->error = why;
    return false;
}

static char peek(const struct parser *s)
{
    return s->p < s->end ? *s->p : '\0';
}

static bool take(struct parser *s, char ch)
{
    bool found = peek(s) == ch;
    s->p += found;
    return found;
}

static void skip_spaces(struct parser *s)
{
    while (s->p < s->end && (*s->p == ' ' || *s->p == '\n' || *s->p == '\t' || *s->p == '\r'))
        s->p++;
}

/* Copies a punctuation character to the output if it comes next. */
static bool pass(struct parser *s, char ch)
{
    skip_spaces(s);
    if (!take(s, ch))
        return false;
    doc_put_char(s->out, ch);
    return true;
}

static void copy_from(struct parser *s, const char *first)
{
    doc_put(s->out, bytes_of(first, (size_t)(s->p - first)));
}

/* ---- strings ---- */

/* Consumes a character of several bytes. Overlong forms and surrogates are invalid. */
static bool take_utf8(struct parser *s)
{
    static const uint32_t lowest[] = { 0, 0x80, 0x800, 0x10000 };
    unsigned char lead = (unsigned char)*s->p;
    int more = lead >= 0xF0 ? 3 : lead >= 0xE0 ? 2 : 1;
    if (lead < 0xC0 || lead > 0xF4 || s->end - s->p <= more)
        return false;
    uint32_t code = lead & (0x3Fu >> more);
    for (int i = 1; i <= more; i++) {
        if ((s->p[i] & 0xC0) != 0x80)
            return false;
        code = code << 6 | (s->p[i] & 0x3F);
    }
    if (code < lowest[more] || code > 0x10FFFF || (code >= 0xD800 && code <= 0xDFFF))
        return false;
    s->p += 1 + more;
    return true;
}

bool doc_is_utf8(struct bytes text)
{
    struct parser s = { .p = text.p, .end = text.p + text.n };
    while (s.p < s.end) {
        if ((signed char)*s.p >= 0)
            s.p++;
        else if (!take_utf8(&s))
            return false;
    }
    return true;
}

static bool take_hex(struct parser *s, uint32_t *ret_code)
{
    uint32_t code = 0;
    for (int i = 0; i < 4; i++, s->p++) {
        char ch = peek(s), lower = (char)(ch | 0x20);
        if (!(ch >= '0' && ch <= '9') && !(lower >= 'a' && lower <= 'f'))
            return false;
        code = code * 16 + (uint32_t)(ch <= '9' ? ch - '0' : lower - 'a' + 10);
    }
    *ret_code = code;
    return true;
}

static void put_code(struct doc_text *out, uint32_t code)
{
    if (code < 0x80) {
        char ch = (char)code, room[8];
        struct doc_text quoted = { .buf = { .p = room, .cap = sizeof(room), .max = sizeof(room) } };
        doc_put_string(&quoted, bytes_of(&ch, 1));
        doc_put(out, bytes_of(room + 1, quoted.buf.n - 2));
        return;
    }
    int more = code >= 0x10000 ? 3 : code >= 0x800 ? 2 : 1;
    doc_put_char(out, (char)(0xFF80u >> more | code >> 6 * more));
    while (more--)
        doc_put_char(out, (char)(0x80 | (code >> 6 * more & 0x3F)));
}

/* The backslash has been consumed. */
static bool parse_escape(struct parser *s)
{
    char ch = peek(s);
    uint32_t code, low;
    if (ch && strchr("\"\\bfnrt", ch)) {
        s->p++;
        copy_from(s, s->p - 2);
        return true;
    }
    if (take(s, '/') || (s->in_path && take(s, '\''))) {
        doc_put_char(s->out, ch);
        return true;
    }
    if (!take(s, 'u') || !take_hex(s, &code))
        return fail(s, "invalid escape sequence");
    if (code >= 0xD800 && code <= 0xDFFF) {
        if (code >= 0xDC00 || !take(s, '\\') || !take(s, 'u') || !take_hex(s, &low) || low < 0xDC00 || low > 0xDFFF)
            return fail(s, "unpaired surrogate");
        code = 0x10000 + ((code - 0xD800) << 10) + (low - 0xDC00);
    }
    put_code(s->out, code);
    return true;
}

/* Consumes the characters that are copied unchanged. */
static void take_plain(struct parser *s, char quote)
{
    for (;;) {
        const char *p = s->p, *end = s->end;
        while (p < end && (signed char)*p >= ' ' && *p != '"' && *p != '\\' && *p != quote)
            p++;
        s->p = p;
        if ((signed char)peek(s) >= 0)
            return;
        if (s->o->any_bytes)
            s->p++;
        else if (!take_utf8(s))
            return;
    }
}

static bool parse_string(struct parser *s)
{
    char quote = *s->p++;
    doc_put_char(s->out, '"');
    for (;;) {
        const char *first = s->p;
        take_plain(s, quote);
        copy_from(s, first);
        if (s->p == s->end)
            return fail(s, "unterminated string");
        if (take(s, quote))
            break;
        if (take(s, '\\')) {
            if (!parse_escape(s))
                return false;
        } else if ((signed char)*s->p < 0) {
            return fail(s, "invalid UTF-8");
        } else if (s->in_path) {
            put_code(s->out, (uint32_t)*s->p++);
        } else {
            return fail(s, "unescaped control character");
        }
    }
    doc_put_char(s->out, '"');
    return true;
}

/* ---- numbers ---- */

static size_t take_digits(struct parser *s)
{
    const char *first = s->p;
    while (s->p < s->end && *s->p >= '0' && *s->p <= '9')
        s->p++;
    return (size_t)(s->p - first);
}

/* Returns the power of ten of a number's first significant digit, give or take one. `digits` has no sign. */
static int64_t magnitude_of(struct bytes digits, size_t whole)
{
    enum { EXPONENT_BITS = 40 };
    size_t i = 0;
    while (i < digits.n && (digits.p[i] == '0' || digits.p[i] == '.'))
        i++;
    int64_t magnitude = (int64_t)whole - (int64_t)i, exponent = 0;
    while (i < digits.n && (digits.p[i] | 0x20) != 'e')
        i++;
    bool negative = i + 1 < digits.n && digits.p[i + 1] == '-';
    for (; i < digits.n && exponent < (int64_t)1 << EXPONENT_BITS; i++)
        if (digits.p[i] >= '0' && digits.p[i] <= '9')
            exponent = exponent * 10 + (digits.p[i] - '0');
    return magnitude + (negative ? -exponent : exponent);
}

/* A number of up to 15 digits survives the conversion to a double, so most need no conversion. */
static bool is_normal_fraction(struct bytes digits, size_t whole)
{
    enum { EXACT_DIGITS = 15 };
    bool is_tiny = digits.n > 7 && memcmp(digits.p, "0.00000", 7) == 0;
    return digits.n <= EXACT_DIGITS + 1 && !is_tiny && (digits.p[digits.n - 1] != '0' || digits.n == whole + 2);
}

/* Returns whether a number must keep its text instead of becoming the double `v`. `digits` has no sign. A double is
 * printed with its shortest digits, and a number with those same digits also has the same exponent. */
static bool keeps_digits(enum doc_digits rule, struct bytes digits, bool is_whole, double v)
{
    if (rule == DOC_KEEP_NONE)
        return false;
    struct decimal shortest = v == 0 ? (struct decimal){ 0 } : num_shortest(v);
    size_t seen = 0, significant = 0;
    bool differs = false;
    for (size_t i = 0; i < digits.n && (digits.p[i] | 0x20) != 'e'; i++) {
        char ch = digits.p[i];
        if (ch == '.' || (ch == '0' && seen == 0))
            continue;
        differs |= ch != (seen < (size_t)shortest.n ? shortest.digits[seen] : '0');
        seen++;
        significant = ch == '0' ? significant : seen;
    }
    if (significant == 0)
        return false;
    if (is_whole || v == 0)
        return true;
    return (differs || seen < (size_t)shortest.n) && (rule == DOC_KEEP_ALL || significant > NUM_DIGITS_MAX);
}

static bool parse_number(struct parser *s)
{
    const char *first = s->p;
    bool negative = take(s, '-');
    size_t whole = take(s, '0') ? 1 : take_digits(s);
    bool has_point = take(s, '.');
    if (!whole || (has_point && !take_digits(s)))
        return fail(s, "invalid number");
    bool has_exponent = take(s, 'e') || take(s, 'E');
    if (has_exponent && !take(s, '+'))
        (void)take(s, '-');
    if (has_exponent && !take_digits(s))
        return fail(s, "invalid number");

    struct bytes text = bytes_of(first, (size_t)(s->p - first)), digits = bytes_of(first + negative, text.n - negative);
    int64_t i;
    uint64_t u;
    if (!has_exponent &&
        (has_point ? is_normal_fraction(digits, whole) : num_parse_i64(text, &i) || num_parse_u64(text, &u))) {
        doc_put(s->out, text);
        return true;
    }
    double v = 0;
    if (!num_parse_double(digits, &v) && magnitude_of(digits, whole) >= 0)
        return fail(s, "number out of range");
    if (keeps_digits(s->o->digits, digits, !has_point && !has_exponent, v)) {
        s->o->has_kept_digits = true;
        doc_put(s->out, text);
    } else {
        doc_put_double(s->out, negative ? -v : v);
    }
    return true;
}

static bool parse_scalar(struct parser *s)
{
    static const char *const words[] = { "true", "false", "null" };
    char first = peek(s);
    if (first == '"' || (first == '\'' && s->in_path))
        return parse_string(s);
    if (doc_is_number(first))
        return parse_number(s);
    for (size_t i = 0; i < sizeof(words) / sizeof(*words); i++) {
        struct bytes word = bytes_of_str(words[i]);
        if ((size_t)(s->end - s->p) >= word.n && memcmp(s->p, word.p, word.n) == 0) {
            s->p += word.n;
            doc_put(s->out, word);
            return true;
        }
    }
    return fail(s, "expected a value");
}

/* ---- containers ---- */

static bool parse_value(struct parser *, unsigned depth);

/* Gives each name its first position and its last value. Here, `depth` is the index of the member with that value. */
static bool drop_repeated_names(struct parser *s, struct doc_node *members, size_t n)
{
    const uint32_t dropped = UINT32_MAX;
    struct bytes text = buf_bytes(&s->out->buf);
    struct doc_names names;
    if (s->out->failed || !doc_names_init(&names, text, members, n))
        return fail(s, doc_too_large);
    bool repeats = false;
    for (size_t i = 0; i < n; i++) {
        size_t first = doc_names_find(&names, doc_name(text, members[i]));
        members[i].depth = dropped;
        members[first].depth = (uint32_t)i;
        repeats |= first != i;
    }
    doc_names_done(&names);
    if (!repeats)
        return true;
    struct doc_text kept = DOC_TEXT(DOC_BYTES_MAX);
    for (size_t i = 0; i < n; i++) {
        if (members[i].depth == dropped)
            continue;
        doc_put(&kept, bytes_of(text.p + members[i].name - 1, members[i].start - members[i].name + 1));
        doc_put(&kept, doc_value(text, members[members[i].depth]));
    }
    s->out->buf.n = members[0].name - 1;
    doc_put(s->out, buf_bytes(&kept.buf));
    doc_put_char(s->out, '}');
    buf_done(&kept.buf);
    return !kept.failed || fail(s, doc_too_large);
}

static bool parse_member(struct parser *s, unsigned depth)
{
    struct doc_node member = { .name = (uint32_t)s->out->buf.n };
    skip_spaces(s);
    if (peek(s) != '"')
        return fail(s, "expected a name in double quotes");
    if (!parse_string(s))
        return false;
    if (!pass(s, ':'))
        return fail(s, "expected ':'");
    member.start = (uint32_t)s->out->buf.n;
    if (!parse_value(s, depth))
        return false;
    member.end = (uint32_t)s->out->buf.n;
    return doc_nodes_push(&s->members, member) || fail(s, doc_too_large);
}

/* `depth` is the number of containers around the value. */
static bool parse_value(struct parser *s, unsigned depth)
{
    bool is_object = pass(s, '{');
    if (!is_object && !pass(s, '['))
        return parse_scalar(s);
    if (++depth > s->o->depth_max)
        return fail(s, "too many levels of nesting");
    s->o->depth = depth > s->o->depth ? depth : s->o->depth;
    char close = is_object ? '}' : ']';
    if (pass(s, close))
        return true;
    size_t first = s->members.n;
    do {
        if (!(is_object ? parse_member(s, depth) : parse_value(s, depth)))
            return false;
    } while (pass(s, ','));
    if (!pass(s, close))
        return fail(s, is_object ? "expected ',' or '}'" : "expected ',' or ']'");
    size_t n = s->members.n - first;
    s->members.n = first;
    return n < 2 || drop_repeated_names(s, s->members.v + first, n);
}

const char *doc_parse(struct bytes json, struct doc_parsing *o, struct doc_text *out)
{
    struct parser s = { .p = json.n ? json.p : "", .o = o, .out = out };
    const char *first = s.p;
    s.end = first + json.n;
    o->depth = 0;
    (void)buf_reserve(&out->buf, json.n);
    if (parse_value(&s, 0)) {
        skip_spaces(&s);
        s.error = s.p < s.end ? "unexpected text after the value" : out->failed ? doc_too_large : NULL;
    }
    o->offset = (size_t)(s.p - first);
    doc_nodes_done(&s.members);
    return s.error;
}

const char *doc_parse_literal(struct bytes *rest, struct doc_text *out)
{
    struct doc_parsing o = { 0 };
    struct parser s = { .p = rest->p, .end = rest->p + rest->n, .o = &o, .in_path = true, .out = out };
    (void)parse_scalar(&s);
    *rest = bytes_of(s.p, (size_t)(s.end - s.p));
    return s.error ? s.error : out->failed ? doc_too_large : NULL;
}
