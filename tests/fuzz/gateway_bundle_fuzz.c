/* The header of a bundle and the reply to one. What is accepted must lie within the input, and writing it again must
 * give the input. test_gateway_bundles.py fuzzes the commands of bundles on a running node. */
#include <stdint.h>

#include "cluster/gateway/bundle.h"
#include "common/assert.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void read_request(struct bytes in)
{
    struct bundle_header header;
    struct bytes commands = in;
    char again[BUNDLE_HEADER];
    if (!bundle_take_header(&commands, &header))
        return;
    ASSERT(header.commands > 0 && header.commands <= BUNDLE_COMMANDS_MAX);
    ASSERT(commands.n > 0 && commands.p == in.p + BUNDLE_HEADER && commands.n == in.n - BUNDLE_HEADER);
    bundle_write_header(again, &header);
    ASSERT(memcmp(again, in.p, sizeof(again)) == 0);
}

static void read_reply(struct bytes in, unsigned commands)
{
    struct bundle_reply reply;
    uint32_t offsets[BUNDLE_COMMANDS_MAX];
    char trailer[(BUNDLE_COMMANDS_MAX + 2) * sizeof(uint32_t)];
    if (!bundle_read_reply(in, commands, &reply))
        return;
    ASSERT(reply.n <= commands);
    size_t at = 0;
    for (unsigned i = 0; i < reply.n; i++) {
        struct bytes one = bundle_reply_at(&reply, i);
        ASSERT(one.p == in.p + at && one.n > 0 && one.n <= in.n - at);
        offsets[i] = (uint32_t)at;
        at += one.n;
    }
    ASSERT(at == reply.replies.n && reply.claim.p == in.p + at);
    at += reply.claim.n;
    ASSERT(at + bundle_trailer_size(reply.n) == in.n);
    bundle_write_trailer(trailer, offsets, reply.n, reply.claim.n);
    ASSERT(memcmp(trailer, in.p + at, in.n - at) == 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct bytes in = bytes_of(data, size);
    read_request(in);
    read_reply(in, 2);
    read_reply(in, BUNDLE_COMMANDS_MAX);
    return 0;
}
