/* See textfile.h. */
#include "common/textfile.h"

#include <string.h>

static const struct bytes utf8_mark = BYTES("\xef\xbb\xbf");

static bool starts_with(struct bytes text, struct bytes prefix)
{
    return text.n >= prefix.n && memcmp(text.p, prefix.p, prefix.n) == 0;
}

static struct bytes skip(struct bytes text, size_t n)
{
    return bytes_of(text.p + n, text.n - n);
}

/* ---- what kind of file it is ---- */

static const char *foreign_format(struct bytes head)
{
    static const struct {
        struct bytes magic;
        const char *cause;
    } formats[] = {
        { BYTES("\x1f\x8b"), "is compressed with gzip; decompress it first" },
        { BYTES("\x28\xb5\x2f\xfd"), "is compressed with zstd; decompress it first" },
        { BYTES("\xfd" "7zXZ"), "is compressed with xz; decompress it first" },
        { BYTES("BZh91AY&SY"), "is compressed with bzip2; decompress it first" },
        { BYTES("PK\x03\x04"), "is a ZIP archive or an office document; save it as plain text" },
        { BYTES("\xd0\xcf\x11\xe0"), "is an office document; save it as plain text" },
        { BYTES("{\\rtf1"), "is a rich text (RTF) document; save it as plain text" },
        { BYTES("%PDF-1."), "is a PDF document, not plain text" },
        { BYTES("\xff\xfe\0\0"), "is in UTF-32; save it as UTF-8" },
        { BYTES("\0\0\xfe\xff"), "is in UTF-32; save it as UTF-8" },
    };
    for (size_t i = 0; i < sizeof(formats) / sizeof(*formats); i++)
        if (starts_with(head, formats[i].magic))
            return formats[i].cause;
    return NULL;
}

/* Without a byte order mark, UTF-16 shows in the zero byte of each ASCII character. */
static enum textfile_encoding encoding_of(struct bytes head)
{
    size_t little = 0, big = 0, units = head.n / 2;
    if (starts_with(head, BYTES("\xff\xfe")))
        return TEXTFILE_UTF16LE;
    if (starts_with(head, BYTES("\xfe\xff")))
        return TEXTFILE_UTF16BE;
    for (size_t i = 0; i < units; i++) {
        little += head.p[2 * i] && !head.p[2 * i + 1];
        big += !head.p[2 * i] && head.p[2 * i + 1];
    }
    if (units < 2 || (head.p[0] && head.p[1])) /* UTF-16 may have been appended to an ASCII file */
        return TEXTFILE_BYTES;
    size_t most = units * 3 / 4;
    return little > most ? TEXTFILE_UTF16LE : big > most ? TEXTFILE_UTF16BE : TEXTFILE_BYTES;
}

static bool is_control(char c)
{
    return (unsigned char)c < ' ' && (c < '\t' || c > '\r');
}

/* A stray control character does not make a file binary, and neither do zero bytes that a crash left at its end. */
static bool is_binary(struct bytes head)
{
    enum { CONTROLS_MIN = 8, ONE_IN = 16 };
    size_t controls = 0;
    while (head.n && head.p[head.n - 1] == '\0')
        head.n--;
    for (size_t i = 0; i < head.n; i++)
        controls += is_control(head.p[i]);
    return controls >= CONTROLS_MIN && controls > head.n / ONE_IN;
}

static const char *identify(struct textfile *t, struct bytes head)
{
    enum { HEAD_BYTES = 4096 };
    head.n = head.n < HEAD_BYTES ? head.n : HEAD_BYTES;
    const char *cause = foreign_format(head);
    t->encoding = encoding_of(head);
    t->converted = t->encoding != TEXTFILE_BYTES;
    if (!cause && t->encoding == TEXTFILE_BYTES && !t->commands && is_binary(head))
        cause = "contains binary data, not plain text";
    return cause;
}

/* ---- decoding ---- */

/* `out` has room. */
static void put_byte(struct textfile *t, char c, struct buf *out)
{
    bool ends_crlf = t->after_cr && c == '\n';
    t->after_cr = c == '\r' && !t->commands;
    t->mid_line = c != '\r' && c != '\n';
    if (!ends_crlf)
        out->p[out->n++] = t->after_cr ? '\n' : c;
}

static size_t decode_bytes(struct textfile *t, struct bytes in, bool last, struct buf *out)
{
    size_t i = 0;
    while (i < in.n) {
        if (!t->mid_line && !last && in.n - i < utf8_mark.n)
            break;
        if (!t->mid_line && starts_with(skip(in, i), utf8_mark))
            i += utf8_mark.n;
        else
            put_byte(t, in.p[i++], out);
    }
    return i;
}

static void put_code_point(struct textfile *t, uint32_t c, struct buf *out)
{
    static const uint8_t first_byte[] = { 0x00, 0xc0, 0xe0, 0xf0 };
    if (c == 0xfeff && !t->mid_line)
        return;
    int more = (c >= 0x80) + (c >= 0x800) + (c >= 0x10000);
    put_byte(t, (char)(first_byte[more] | c >> (6 * more)), out);
    while (more-- > 0)
        put_byte(t, (char)(0x80 | (c >> (6 * more) & 0x3f)), out);
}

static uint32_t unit_at(const struct textfile *t, const char *p)
{
    bool big = t->encoding == TEXTFILE_UTF16BE;
    return (uint32_t)(uint8_t)p[!big] << 8 | (uint8_t)p[big];
}

/* Stops at a character that is incomplete or invalid. */
static size_t decode_utf16(struct textfile *t, struct bytes in, struct buf *out)
{
    enum { HIGH = 0xd800, LOW = 0xdc00, END = 0xe000 };
    size_t i = 0;
    for (; i + 2 <= in.n; i += 2) {
        uint32_t c = unit_at(t, in.p + i);
        if (c >= HIGH && c < END) {
            uint32_t low = i + 4 <= in.n ? unit_at(t, in.p + i + 2) : 0;
            if (c >= LOW || low < LOW || low >= END)
                break;
            c = 0x10000 + ((c - HIGH) << 10) + (low - LOW);
            i += 2;
        }
        put_code_point(t, c, out);
    }
    return i;
}

static const char *decode(struct textfile *t, struct bytes in, bool last, struct buf *out, size_t *ret_used)
{
    enum { PAIR_BYTES = 4 };
    const char *cause = t->encoding == TEXTFILE_UNKNOWN ? identify(t, in) : NULL;
    if (cause)
        return cause;
    if (buf_reserve(out, in.n + in.n / 2 + 1) < 0)
        return "is too large";
    *ret_used = t->encoding == TEXTFILE_BYTES ? decode_bytes(t, in, last, out) : decode_utf16(t, in, out);
    size_t left = in.n - *ret_used;
    return left >= PAIR_BYTES || (last && left) ? "begins as UTF-16 but is not valid UTF-16; save it as UTF-8" : NULL;
}

const char *textfile_feed(struct textfile *t, struct buf *in, bool last, struct buf *out)
{
    size_t used = 0;
    const char *cause = decode(t, buf_bytes(in), last, out, &used);
    if (used)
        buf_consume(in, used);
    return cause;
}

static const char *decode_whole(struct textfile *t, struct buf *text)
{
    struct buf out = BUF_INIT(BUF_UNLIMITED);
    size_t used;
    const char *cause = decode(t, buf_bytes(text), true, &out, &used);
    buf_done(cause ? &out : text);
    if (!cause)
        *text = out;
    return cause;
}

const char *textfile_decode(struct buf *text)
{
    return decode_whole(&(struct textfile){ 0 }, text);
}

/* ---- lines of commands ---- */

size_t textfile_hard_space(struct bytes text)
{
    if (starts_with(text, BYTES("\xc2\xa0")))
        return 2;
    return starts_with(text, BYTES("\xe2\x80\xaf")) || starts_with(text, BYTES("\xe2\x80\x87")) ? 3 : 0;
}

static bool is_blank(char c)
{
    return c == ' ' || c == '\t';
}

/* The quote that is open after `c`, or 0. */
static char next_quote(char open, char c)
{
    if (open)
        return c == open ? '\0' : open;
    return c == '"' || c == '\'' ? c : '\0';
}

/* Whether a no-break space precedes or directly follows the first word. No directive has such a name. */
static bool is_pasted(struct bytes line)
{
    size_t i = 0;
    while (i < line.n && is_blank(line.p[i]))
        i++;
    if (i < line.n && line.p[i] == '#')
        return false;
    for (; i < line.n && !is_blank(line.p[i]); i++)
        if (textfile_hard_space(skip(line, i)))
            return true;
    return false;
}

/* Cuts off a line and its ending. A script that fills a template with values from a CR LF file leaves a CR after each
 * value, so in a file that has LF, a CR inside quotes or before a blank does not end a directive. If that guess is
 * wrong, the line has too many words. A comment always ends at CR, or it could hide a directive. */
static struct bytes cut_line(struct bytes *rest, bool has_lf, struct bytes *ret_ending)
{
    size_t i = 0;
    char quote = 0;
    while (i < rest->n && is_blank(rest->p[i]))
        i++;
    bool cr_may_stay = has_lf && i < rest->n && rest->p[i] != '#' && rest->p[i] != '\r', escaped = false;
    for (; i < rest->n && rest->p[i] != '\n' && !starts_with(skip(*rest, i), BYTES("\r\n")); i++) {
        char c = rest->p[i];
        if (c == '\r' && !(cr_may_stay && (quote || (i + 1 < rest->n && is_blank(rest->p[i + 1])))))
            break;
        quote = escaped ? quote : next_quote(quote, c);
        escaped = !escaped && quote && c == '\\';
    }
    struct bytes line = bytes_of(rest->p, i);
    *ret_ending = bytes_of(rest->p + i, starts_with(skip(*rest, i), BYTES("\r\n")) ? 2 : i < rest->n);
    *rest = skip(*rest, i + ret_ending->n);
    return line;
}

const char *textfile_decode_commands(struct buf *text, bool *ret_converted)
{
    struct textfile t = { .commands = true };
    const char *cause = decode_whole(&t, text);
    if (cause)
        return cause;
    size_t kept = 0;
    bool has_lf = memchr(text->p, '\n', text->n);
    for (struct bytes rest = buf_bytes(text); rest.n;) {
        struct bytes ending, line = cut_line(&rest, has_lf, &ending);
        bool pasted = is_pasted(line);
        t.converted |= pasted || bytes_eq(ending, BYTES("\r"));
        while (line.n) {
            size_t space = pasted ? textfile_hard_space(line) : 0;
            text->p[kept++] = space ? ' ' : line.p[0];
            line = skip(line, space ? space : 1);
        }
        if (ending.n)
            text->p[kept++] = '\n';
    }
    text->n = kept;
    if (ret_converted)
        *ret_converted = t.converted;
    return NULL;
}

static const char *pitfall_at(struct bytes text)
{
    static const char quotes[] = "The line contains typographic quotes, which are read as part of the value.",
                      dash[] = "The line contains a typographic dash, which is not read as a hyphen.",
                      invisible[] = "The line contains a zero-width character, which is read as part of a word.";
    static const struct {
        struct bytes text;
        const char *sentence;
    } pitfalls[] = {
        { BYTES("\xe2\x80\x9c"), quotes },    { BYTES("\xe2\x80\x9d"), quotes },
        { BYTES("\xe2\x80\x9e"), quotes },    { BYTES("\xe2\x80\x98"), quotes },
        { BYTES("\xe2\x80\x99"), quotes },    { BYTES("\xc2\xab"), quotes },
        { BYTES("\xe2\x80\x93"), dash },      { BYTES("\xe2\x80\x94"), dash },
        { BYTES("\xe2\x80\x91"), dash },      { BYTES("\xe2\x88\x92"), dash },
        { BYTES("\xe2\x80\x8b"), invisible }, { BYTES("\xef\xbb\xbf"), invisible },
        { BYTES(" # "), "A comment must be on a line of its own; here it is read as more values." },
        { BYTES("\t# "), "A comment must be on a line of its own; here it is read as more values." },
    };
    if (is_control(text.p[0]))
        return "The line contains binary data or control characters, as text that was appended in UTF-16 does.";
    if (textfile_hard_space(text))
        return "The line contains a no-break space, which is read as part of a word.";
    for (size_t i = 0; i < sizeof(pitfalls) / sizeof(*pitfalls); i++)
        if (starts_with(text, pitfalls[i].text))
            return pitfalls[i].sentence;
    return NULL;
}

const char *textfile_pitfall(struct bytes line)
{
    char quote = 0;
    while (line.n && is_blank(line.p[0]))
        line = skip(line, 1);
    for (size_t i = 0; i < line.n && line.p[0] != '#'; i++) {
        char c = line.p[i];
        const char *found = quote || (c > ' ' && c < 0x7f) ? NULL : pitfall_at(skip(line, i));
        if (found)
            return found;
        if (quote && c == '\\')
            i++;
        else
            quote = next_quote(quote, c);
    }
    return NULL;
}
