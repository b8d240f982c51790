/* Parsing requests (see parse.h).
 *
 * Two ways through the same steps. A frame that is whole in the input is parsed straight into an argv in the arena: the
 * common case touches each byte once and keeps nothing. A frame that is cut leaves its arguments as offsets in
 * parser->spans and goes on from there, so a frame of a million arguments costs the same however it is chopped.
 *
 * In front of both is a short cut for what nearly all requests are: a few short arguments, all there. It takes only
 * frames that the long way would take just so, and leaves everything else as it found it. */
#include "common/resp/parse.h"

#include <limits.h>
#include <stdio.h>

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/buf.h"
#include "common/num.h"
#include "common/resp/parse_short.h"
#include "common/sizes.h"
#include "common/text.h"

/* Where arguments go while a frame is parsed: the arena's argv, or the parser's spans after a cut. */
struct frame {
    struct bytes in;
    size_t pos;         /* next byte to look at */
    struct bytes *argv; /* NULL: spans are used */
    uint32_t argc, argv_cap;
};

static enum resp_status fail(struct resp_parser *ps, const char *text)
{
    ps->error = text;
    return RESP_ERROR;
}

/* Finds the end of a length line at `pos`. Returns the offset of its CR, or -1 (not there yet). The LF must be in the
 * input too, though its value is not looked at. */
static inline int64_t find_line_end(struct bytes in, size_t pos)
{
    enum { NEAR = 8 }; /* most lines are so short that calling memchr costs more than looking */
    for (size_t at = pos; at < pos + NEAR && at + 1 < in.n; at++)
        if (in.p[at] == '\r')
            return (int64_t)at;
    const char *cr = pos < in.n ? memchr(in.p + pos, '\r', in.n - pos) : NULL;
    if (!cr || (size_t)(cr - in.p) + 1 >= in.n)
        return -1;
    return cr - in.p;
}

/* A length of up to 9 digits, the usual case; -1 sends the caller to the strict parser. */
static inline int64_t small_length(const char *p, size_t n)
{
    if (n == 0 || n > 9 || (p[0] == '0' && n > 1))
        return -1;
    int64_t v = 0;
    for (size_t i = 0; i < n; i++) {
        unsigned digit = (unsigned char)p[i] - '0';
        if (digit > 9)
            return -1;
        v = v * 10 + digit;
    }
    return v;
}

static inline bool parse_length(const char *p, size_t n, int64_t *ret_v)
{
    int64_t v = small_length(p, n);
    if (v < 0)
        return num_parse_i64(bytes_of(p, n), ret_v);
    *ret_v = v;
    return true;
}

static enum resp_status fail_for_memory(struct resp_parser *ps)
{
    return fail(ps, "ERR Protocol error: insufficient memory for this many arguments");
}

/* False: there is no memory for it. So with all that add arguments. */
static bool reserve_spans(struct resp_parser *ps, size_t more)
{
    if (ps->spans_n + more <= ps->spans_cap)
        return true;
    size_t cap = ps->spans_cap ? ps->spans_cap : 16;
    while (cap < ps->spans_n + more)
        cap *= 2;
    struct resp_span *larger = mem_try_realloc(ps->spans, cap * sizeof(*ps->spans));
    if (!larger)
        return false;
    ps->spans = larger;
    ps->spans_cap = (uint32_t)cap;
    return true;
}

static bool add_span(struct resp_parser *ps, struct resp_span span)
{
    if (!reserve_spans(ps, 1))
        return false;
    ps->spans[ps->spans_n++] = span;
    return true;
}

static inline bool add_arg(struct resp_parser *ps, struct frame *f, size_t off, size_t n)
{
    if (!f->argv)
        return add_span(ps, (struct resp_span){ off, n, NULL });
    f->argv[f->argc++] = bytes_of(f->in.p + off, n);
    return true;
}

/* Turns the arguments parsed so far into spans, for the next call to go on with. */
static bool save_frame(struct resp_parser *ps, struct frame *f)
{
    if (f->argv && !reserve_spans(ps, f->argc))
        return false;
    for (uint32_t i = 0; f->argv && i < f->argc; i++)
        ps->spans[ps->spans_n++] = (struct resp_span){ (size_t)(f->argv[i].p - f->in.p), f->argv[i].n, NULL };
    f->argv = NULL;
    ps->pos = f->pos;
    return true;
}

/* An array in the arena, as long as a client made it. */
static void *array_of_args(struct arena *a, size_t n, size_t size)
{
    return mem_could_have(n * size) ? arena_array(a, n, size) : NULL;
}

/* Getting the pages of a blob in advance is faster than page faults, but a client can announce a bulk and never send
 * it. So the unfinished bulks of all parsers share a limit for such pages. */
#define AHEAD_TOTAL_MAX ((size_t)32 * 1024 * 1024)
static _Thread_local size_t ahead_total, deferred_total;

size_t resp_deferred_bytes(void)
{
    return deferred_total;
}

static size_t deferred_bytes(const struct resp_parser *ps)
{
    return ps->big && ps->big_ahead < ps->big->n ? ps->big->n : 0;
}

static bool start_big(struct resp_parser *ps, size_t n, bool is_expected)
{
    size_t ahead = least(n, BLOB_AHEAD_MAX);
    bool is_lazy = !is_expected || ahead_total + ahead > AHEAD_TOTAL_MAX;
    ps->big = is_lazy ? blob_try_new_lazy(n) : blob_try_new(n, n);
    ps->big_ahead = ps->big && !is_lazy ? (uint32_t)ahead : 0;
    ahead_total += ps->big_ahead;
    deferred_total += deferred_bytes(ps);
    return ps->big != NULL;
}

/* Returns the blob of the bulk under way, or NULL. Its reference passes to the caller. */
static struct blob *end_big(struct resp_parser *ps)
{
    struct blob *b = ps->big;
    deferred_total -= deferred_bytes(ps);
    ahead_total -= ps->big_ahead;
    ps->big_ahead = 0;
    ps->big = NULL;
    return b;
}

static void forget_frame(struct resp_parser *ps)
{
    for (uint32_t i = 0; ps->held && i < ps->spans_n; i++)
        blob_unref(ps->spans[i].blob);
    mem_free(ps->spans);
    blob_unref(end_big(ps));
    *ps = (struct resp_parser){ .bulk_len = -1 };
}

/* The frame is whole: its arguments become the command's argv. */
static enum resp_status finish_frame(struct resp_parser *ps, struct frame *f, struct arena *a, struct resp_command *ret)
{
    if (f->argv) {
        *ret = (struct resp_command){ f->argv, NULL, (int)f->argc, f->pos };
        return RESP_COMMAND;
    }
    uint32_t n = ps->spans_n;
    struct bytes *argv = array_of_args(a, n, sizeof(*argv));
    if (!argv)
        return fail_for_memory(ps);
    struct blob **blobs = NULL;
    for (uint32_t i = 0; i < n; i++) {
        struct resp_span *s = &ps->spans[i];
        argv[i] = s->blob ? blob_bytes(s->blob) : bytes_of(f->in.p + s->off, s->n);
        if (!s->blob)
            continue;
        if (!blobs) {
            blobs = array_of_args(a, n, sizeof(*blobs));
            if (!blobs)
                return fail_for_memory(ps); /* no bulk was taken out of the spans yet */
            memset(blobs, 0, n * sizeof(*blobs));
        }
        blobs[i] = s->blob;
        s->blob = NULL;
    }
    *ret = (struct resp_command){ argv, blobs, (int)n, f->pos };
    forget_frame(ps);
    return RESP_COMMAND;
}

/* "*<n>\r\n" at f->pos. RESP_COMMAND: go on with the bulks. */
static enum resp_status parse_multibulk_header(struct resp_parser *ps, struct frame *f,
                                               const struct resp_limits *limits, struct arena *a,
                                               struct resp_command *ret)
{
    int64_t end = find_line_end(f->in, 1);
    if (end < 0) {
        if (f->in.n > RESP_INLINE_MAX)
            return fail(ps, "ERR Protocol error: too big mbulk count string");
        return RESP_MORE;
    }
    int64_t n;
    if (!parse_length(f->in.p + 1, (size_t)end - 1, &n) || n > INT_MAX)
        return fail(ps, "ERR Protocol error: invalid multibulk length");
    if (n > RESP_PREAUTH_ARGS && !limits->authenticated)
        return fail(ps, "ERR Protocol error: unauthenticated multibulk length");
    f->pos = (size_t)end + 2;
    if (n <= 0) {
        *ret = (struct resp_command){ .used = f->pos };
        return RESP_EMPTY;
    }
    ps->args_left = (int32_t)n;
    ps->bulk_len = -1;
    /* An argument takes at least "$0\r\n\r\n": never more slices than the bytes here can fill. */
    size_t fit = (f->in.n - f->pos) / 6 + 1;
    f->argv_cap = (uint32_t)((size_t)n < fit ? (size_t)n : fit);
    f->argv = array_of_args(a, f->argv_cap, sizeof(*f->argv));
    return f->argv ? RESP_COMMAND : fail_for_memory(ps);
}

/* "$<n>\r\n" at f->pos: sets ps->bulk_len. RESP_COMMAND: done. */
static enum resp_status parse_bulk_header(struct resp_parser *ps, struct frame *f, const struct resp_limits *limits)
{
    int64_t end = find_line_end(f->in, f->pos);
    if (end < 0) {
        if (f->in.n - f->pos > RESP_INLINE_MAX)
            return fail(ps, "ERR Protocol error: too big bulk count string");
        return RESP_MORE;
    }
    char first = f->in.p[f->pos];
    if (first != '$') {
        snprintf(ps->error_text, sizeof(ps->error_text), "ERR Protocol error: expected '$', got '%c'", first);
        return fail(ps, ps->error_text);
    }
    int64_t n;
    if (!parse_length(f->in.p + f->pos + 1, (size_t)end - f->pos - 1, &n) || n < 0 || (uint64_t)n > limits->bulk_max)
        return fail(ps, "ERR Protocol error: invalid bulk length");
    if (n > RESP_PREAUTH_BULK && !limits->authenticated)
        return fail(ps, "ERR Protocol error: unauthenticated bulk length");
    f->pos = (size_t)end + 2;
    ps->bulk_len = n;
    return RESP_COMMAND;
}

/* A large bulk whose end is not here: give it a blob and let the rest come straight in. */
static enum resp_status begin_big(struct resp_parser *ps, struct frame *f, const struct resp_limits *limits)
{
    size_t n = (size_t)ps->bulk_len;
    size_t have = f->in.n - f->pos;
    if (!start_big(ps, n, !limits->before_big || limits->before_big(limits->ctx, n)))
        return fail(ps, "ERR Protocol error: insufficient memory for a bulk of this length");
    memcpy(ps->big->data, f->in.p + f->pos, have);
    ps->big_have = have;
    if (!save_frame(ps, f))
        return fail_for_memory(ps);
    return RESP_BIG;
}

/* The bytes (and CRLF) of the bulk under way. RESP_COMMAND: argument added. */
static enum resp_status parse_bulk_body(struct resp_parser *ps, struct frame *f, const struct resp_limits *limits)
{
    size_t n = (size_t)ps->bulk_len;
    if (ps->big) {
        if (ps->big_have < n)
            return RESP_BIG;
        if (f->in.n - f->pos < 2)
            return RESP_MORE;
        if (!add_span(ps, (struct resp_span){ 0, n, ps->big }))
            return fail_for_memory(ps);
        ps->held += end_big(ps)->cap;
        f->pos += 2;
    } else {
        if (f->in.n - f->pos < n + 2)
            return n >= RESP_BIG_MIN && f->in.n - f->pos < n ? begin_big(ps, f, limits) : RESP_MORE;
        if (!add_arg(ps, f, f->pos, n))
            return fail_for_memory(ps);
        f->pos += n + 2;
    }
    ps->bulk_len = -1;
    ps->args_left--;
    return RESP_COMMAND;
}

/* Takes the short bulks that follow, as far as they are complete and there is room for them. */
static void parse_short_bulks(struct resp_parser *ps, struct frame *f)
{
    const char *p = f->in.p + f->pos, *end = f->in.p + f->in.n;
    uint32_t room = f->argv ? f->argv_cap - f->argc : ps->spans_cap - ps->spans_n, n = 0;
    uint32_t most = room < (uint32_t)ps->args_left ? room : (uint32_t)ps->args_left;
    struct bytes bulk;
    if (f->argv) {
        struct bytes *to = f->argv + f->argc;
        for (const char *next; n < most && (next = resp_short_bulk(p, end, &to[n])); p = next)
            n++;
        f->argc += n;
    } else if (most) {
        struct resp_span *to = ps->spans + ps->spans_n;
        for (const char *next; n < most && (next = resp_short_bulk(p, end, &bulk)); p = next)
            to[n++] = (struct resp_span){ (size_t)(bulk.p - f->in.p), bulk.n, NULL };
        ps->spans_n += n;
    }
    ps->args_left -= (int32_t)n;
    f->pos = (size_t)(p - f->in.p);
}

static enum resp_status parse_multibulk(struct resp_parser *ps, struct frame *f, const struct resp_limits *limits,
                                        struct arena *a, struct resp_command *ret)
{
    enum resp_status st = RESP_COMMAND;
    if (ps->args_left == 0) {
        st = parse_multibulk_header(ps, f, limits, a, ret);
        if (st != RESP_COMMAND)
            return st;
    }
    while (ps->args_left > 0) {
        if (ps->bulk_len < 0 && limits->bulk_max >= RESP_SHORT_BULK)
            parse_short_bulks(ps, f);
        if (ps->args_left == 0)
            break;
        if (f->argv && f->argc == f->argv_cap && !save_frame(ps, f)) /* more arguments than slices: a cut frame */
            return fail_for_memory(ps);
        if (ps->bulk_len < 0)
            st = parse_bulk_header(ps, f, limits);
        if (st == RESP_COMMAND)
            st = parse_bulk_body(ps, f, limits);
        if (st == RESP_COMMAND)
            continue;
        if (st == RESP_MORE && !save_frame(ps, f))
            return fail_for_memory(ps);
        return st;
    }
    return finish_frame(ps, f, a, ret);
}

const char resp_error_tls[] = "ERR Protocol error: TLS handshake received on a plaintext port";

/* "GET / HTTP/1.1": a browser, or a program that was made to send this. The lines behind it may be commands. */
static bool is_http(const struct bytes *argv, size_t argc)
{
    static const struct bytes version = BYTES("HTTP/1.");
    const struct bytes *last = &argv[argc - 1];
    return last->n >= version.n && memcmp(last->p, version.p, version.n) == 0;
}

static enum resp_status parse_inline(struct resp_parser *ps, struct bytes in, struct arena *a, struct resp_command *ret)
{
    const char *lf = memchr(in.p, '\n', in.n);
    if (in.n >= 2 && in.p[0] == 0x16 && in.p[1] == 0x03) /* it would wait for ever for the end of its line */
        return fail(ps, resp_error_tls);
    if (!lf) {
        if (in.n > RESP_INLINE_MAX)
            return fail(ps, "ERR Protocol error: too big inline request");
        return RESP_MORE;
    }
    struct bytes line = bytes_of(in.p, (size_t)(lf - in.p));
    size_t used = line.n + 1;
    if (line.n && line.p[line.n - 1] == '\r')
        line.n--;
    struct bytes *argv;
    size_t argc;
    if (!text_split(line, a, &argv, &argc))
        return fail(ps, "ERR Protocol error: unbalanced quotes in request");
    *ret = (struct resp_command){ argv, NULL, (int)argc, used };
    if (argc && is_http(argv, argc))
        return RESP_HTTP;
    return argc ? RESP_COMMAND : RESP_EMPTY;
}

/* False: the frame takes the general path. */
static inline bool parse_short(struct bytes in, const struct resp_limits *limits, struct arena *a,
                               struct resp_command *ret)
{
    unsigned n = resp_short_count(in.p, in.p + in.n);
    if (n == 0 || limits->bulk_max < RESP_SHORT_BULK)
        return false;
    struct bytes *argv = arena_alloc(a, n * sizeof(*argv));
    const char *end = resp_short_bulks(in.p + RESP_SHORT_HEADER, in.p + in.n, argv, n);
    if (end)
        *ret = (struct resp_command){ argv, NULL, (int)n, (size_t)(end - in.p) };
    return end != NULL;
}

enum resp_status resp_parse(struct resp_parser *ps, struct bytes input, const struct resp_limits *limits,
                            struct arena *a, struct resp_command *ret)
{
    if (ps->error)
        return RESP_ERROR;
    if (input.n == 0 && !ps->big)
        return RESP_MORE;
    if (ps->args_left == 0 && parse_short(input, limits, a, ret))
        return RESP_COMMAND;
    if (ps->args_left == 0 && input.p[0] != '*')
        return parse_inline(ps, input, a, ret);
    struct frame f = { .in = input, .pos = ps->args_left ? ps->pos : 0 };
    return parse_multibulk(ps, &f, limits, a, ret);
}

struct bytes resp_parser_big(struct resp_parser *ps)
{
    ASSERT(ps->big);
    return bytes_of(ps->big->data + ps->big_have, (size_t)ps->bulk_len - ps->big_have);
}

void resp_parser_big_got(struct resp_parser *ps, size_t n)
{
    ASSERT(ps->big && n <= (size_t)ps->bulk_len - ps->big_have);
    ps->big_have += n;
}

size_t resp_parser_memory(const struct resp_parser *ps)
{
    return ps->spans_cap * sizeof(*ps->spans) + ps->held + (ps->big ? ps->big->cap : 0);
}

void resp_parser_retry(struct resp_parser *ps)
{
    if (!ps->held && !ps->big)
        forget_frame(ps);
}

void resp_parser_done(struct resp_parser *ps)
{
    forget_frame(ps);
}
