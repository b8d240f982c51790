/* See bundle.h. */
#include "cluster/gateway/bundle.h"

#include <endian.h>

#include "common/assert.h"

static uint32_t load32(const char *p)
{
    uint32_t n;
    memcpy(&n, p, sizeof(n));
    return le32toh(n);
}

static char *store32(char *p, uint32_t n)
{
    n = htole32(n);
    memcpy(p, &n, sizeof(n));
    return p + sizeof(n);
}

void bundle_write_header(char dst[static BUNDLE_HEADER], const struct bundle_header *h)
{
    uint64_t known = htole64(h->known);
    memcpy(dst, &known, sizeof(known));
    (void)store32(store32(dst + sizeof(known), h->commands), h->flags);
}

bool bundle_take_header(struct bytes *request, struct bundle_header *ret_header)
{
    uint64_t known;
    if (request->n <= BUNDLE_HEADER)
        return false;
    memcpy(&known, request->p, sizeof(known));
    const char *p = request->p + sizeof(known);
    const struct bundle_header h = { le64toh(known), load32(p), load32(p + sizeof(uint32_t)) };
    if (h.commands == 0 || h.commands > BUNDLE_COMMANDS_MAX || (h.flags & ~(uint32_t)BUNDLE_CLAIMS))
        return false;
    *request = bytes_of(request->p + BUNDLE_HEADER, request->n - BUNDLE_HEADER);
    *ret_header = h;
    return true;
}

void bundle_write_trailer(char *dst, const uint32_t *offsets, unsigned replies, size_t claim_size)
{
    ASSERT(claim_size <= UINT32_MAX);
    for (unsigned i = 0; i < replies; i++)
        dst = store32(dst, offsets[i]);
    (void)store32(store32(dst, (uint32_t)claim_size), replies);
}

/* The last reply may be larger than any offset can be, so its end is implied. */
static size_t offset_of(const struct bundle_reply *r, unsigned index)
{
    return index < r->n ? load32(r->offsets + (index * sizeof(uint32_t))) : r->replies.n;
}

bool bundle_read_reply(struct bytes frame, unsigned commands, struct bundle_reply *ret_reply)
{
    if (frame.n < bundle_trailer_size(0))
        return false;
    const char *counts = frame.p + frame.n - bundle_trailer_size(0);
    uint32_t claim_size = load32(counts), n = load32(counts + sizeof(uint32_t));
    if (n > commands || frame.n < bundle_trailer_size(n) + claim_size)
        return false;
    size_t size = frame.n - bundle_trailer_size(n) - claim_size;
    const struct bundle_reply r = {
        .replies = bytes_of(frame.p, size),
        .claim = bytes_of(frame.p + size, claim_size),
        .offsets = frame.p + size + claim_size,
        .n = n,
    };
    if (offset_of(&r, 0) != 0)
        return false;
    for (unsigned i = 0; i < n; i++)
        if (offset_of(&r, i) >= offset_of(&r, i + 1))
            return false;
    *ret_reply = r;
    return true;
}

struct bytes bundle_reply_at(const struct bundle_reply *r, unsigned index)
{
    ASSERT(index < r->n);
    size_t from = offset_of(r, index);
    return bytes_of(r->replies.p + from, offset_of(r, index + 1) - from);
}
