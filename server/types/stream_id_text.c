/* Stream IDs as text (see stream_id_text.h). */
#include "server/types/stream_id_text.h"

#include "common/num.h"

struct bytes stream_id_text(char text[STREAM_ID_TEXT], struct stream_id id)
{
    size_t n = num_format_u64(text, id.ms);
    text[n++] = '-';
    n += num_format_u64(text + n, id.seq);
    return bytes_of(text, n);
}

static bool is_space(char c)
{
    return c == ' ' || (c >= '\t' && c <= '\r');
}

/* As strtoull reads it, since that is what clients could write all along: spaces, a plus and zeros
 * may be in front. */
static bool parse_part(struct bytes s, uint64_t *ret_v)
{
    size_t i = 0;
    while (i < s.n && is_space(s.p[i]))
        i++;
    if (i < s.n && s.p[i] == '+')
        i++;
    return num_parse_padded_u64(bytes_of(s.p + i, s.n - i), ret_v);
}

bool stream_id_parse(struct bytes s, uint64_t seq, struct stream_id *ret_id)
{
    enum { TEXT_MAX = 127 };
    struct stream_id id = { 0, seq };
    if (s.n == 0 || s.n > TEXT_MAX)
        return false;
    s.n = strnlen(s.p, s.n); /* an ID ends at a zero byte */
    const char *dash = memchr(s.p, '-', s.n);
    size_t n = dash ? (size_t)(dash - s.p) : s.n;
    if (!parse_part(bytes_of(s.p, n), &id.ms))
        return false;
    if (dash && !parse_part(bytes_of(dash + 1, s.n - n - 1), &id.seq))
        return false;
    *ret_id = id;
    return true;
}
