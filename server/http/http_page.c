/* GET / serves the static page of server/http/page, which fetches its data from /r.
 *
 * The Content-Security-Policy blocks other resources and allows only the embedded script, identified by its hash. So
 * text that is injected as HTML by mistake cannot run. */
#include "server/http/http_inner.h"

#include "common/sha.h"
#include "server/http/http_page.h"

/* The text between <tag> and </tag>. */
static struct bytes inside(struct bytes page, const char *begin, const char *end)
{
    const char *from = memmem(page.p, page.n, begin, strlen(begin));
    if (!from)
        return bytes_of(NULL, 0);
    from += strlen(begin);
    const char *to = memmem(from, (size_t)(page.p + page.n - from), end, strlen(end));
    return bytes_of(from, to ? (size_t)(to - from) : 0);
}

static void append_hash(struct buf *b, struct bytes text)
{
    static const char digits[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    unsigned char sum[SHA256_BYTES + 1] = { 0 }; /* a multiple of 3 */
    sha256_sum(sum, text);
    for (size_t i = 0; i < sizeof(sum); i += 3) {
        unsigned bits = (unsigned)sum[i] << 16 | (unsigned)sum[i + 1] << 8 | sum[i + 2];
        for (int shift = 18; shift >= 0; shift -= 6)
            (void)buf_append_char(b, digits[bits >> shift & 63]);
    }
    b->p[b->n - 1] = '='; /* Base64 padding for the extra zero byte */
}

static void make_fields(struct buf *b, struct bytes page)
{
    (void)buf_append_str(b, "Referrer-Policy: no-referrer\r\nContent-Security-Policy: default-src 'none'; "
                            "connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; "
                            "frame-ancestors 'none'; style-src 'sha256-");
    append_hash(b, inside(page, "<style>", "</style>"));
    (void)buf_append_str(b, "'; script-src 'sha256-");
    append_hash(b, inside(page, "<script>", "</script>"));
    (void)buf_append_str(b, "'\r\n");
}

void http_page(struct http_conn *c, usec_t now)
{
    struct buf *fields = &c->http->page_fields;
    const struct bytes page = bytes_of(page_text, page_length);
    if (fields->n == 0)
        make_fields(fields, page);
    http_send(c, 200, &(struct http_body){ "text/html; charset=utf-8", buf_cstr(fields), page }, now);
}
