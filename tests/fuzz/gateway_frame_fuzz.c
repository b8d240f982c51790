/* The frames of a gateway link, read whole and in pieces. Writing the frames again must give the input, and the reader
 * must not allocate memory for bytes that have not arrived. test_gateway_forwarding.py fuzzes their payloads. */
#include <stdint.h>

#include "cluster/gateway/frame.h"
#include "common/assert.h"
#include "common/sizes.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void read_prefixes(struct bytes payload)
{
    const char *end = payload.p + payload.n;
    for (struct bytes prefix; frame_take_prefix(&payload, &prefix);)
        ASSERT(prefix.n <= (size_t)(end - prefix.p) && payload.p + payload.n == end);
}

/* Returns the size of the valid frames. */
static size_t play(struct bytes all, size_t piece, size_t payload_max)
{
    struct buf partial = BUF_INIT(BUF_UNLIMITED), again = BUF_INIT(BUF_UNLIMITED);
    enum frame_status status = FRAME_INCOMPLETE;
    for (size_t at = 0; at < all.n && status != FRAME_INVALID; at += piece) {
        struct bytes in = bytes_of(all.p + at, least(piece, all.n - at));
        struct link_frame f;
        while ((status = frame_read(&partial, &in, payload_max, &f)) == FRAME_IN_PLACE || status == FRAME_COPIED) {
            ASSERT(f.payload.n <= payload_max && f.session < FRAME_SESSIONS && f.kind < FRAME_KINDS);
            read_prefixes(f.payload);
            frame_append(&again, &f);
            buf_clear(&partial);
        }
        ASSERT(partial.cap <= (2 * all.n) + 1024);
    }
    size_t size = again.n;
    ASSERT(status == FRAME_INVALID || size + partial.n == all.n);
    ASSERT(size <= all.n && bytes_eq(buf_bytes(&again), bytes_of(all.p, size)));
    buf_done(&partial);
    buf_done(&again);
    return size;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct bytes in = bytes_of(data, size);
    ASSERT(play(in, size, SIZE_MAX) == play(in, 1, SIZE_MAX));
    ASSERT(play(in, size, 64) == play(in, 17, 64));
    return 0;
}
