/* Bytes that scripts decode: cmsgpack.unpack, and struct.unpack with a format that is as wild as the data. What comes
 * out is packed again, and written as a reply.
 *
 *   byte 0    length of the format, 0: MessagePack
 *   the rest  format, data */
#include <stdlib.h>

#include "common/assert.h"
#include "server/script/engine.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct bytes no_command(void *ctx, int resp, size_t reply_max, int argc, struct bytes *argv, bool *ret_counted)
{
    (void)ctx, (void)resp, (void)argc, (void)argv;
    *ret_counted = false;
    return BYTES("+OK\r\n");
}

static const char *no_pause(void *ctx)
{
    (void)ctx;
    return NULL;
}

static const struct script_host host = { .call = no_command, .pause = no_pause };

static int compile(struct engine *e, const char *source)
{
    struct buf error = BUF_INIT(BUF_UNLIMITED);
    int script = engine_compile(e, bytes_of_str(source), &error);
    ASSERT(script >= 0);
    return script;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static struct engine *engine;
    static int unpack_message, unpack_struct;
    if (!engine) {
        engine = engine_new(&host);
        unpack_message = compile(engine, "local t = {cmsgpack.unpack(ARGV[2])} cmsgpack.pack(t) return t");
        unpack_struct = compile(engine, "local t = {struct.unpack(ARGV[1], ARGV[2])} t[#t] = nil "
                                        "pcall(struct.pack, ARGV[1], unpack(t)) return t");
    }
    if (size == 0)
        return 0;
    size_t format = data[0] < size ? data[0] : size - 1;
    struct bytes args[2] = { bytes_of(data + 1, format), bytes_of(data + 1 + format, size - 1 - format) };
    struct script_input in = { .name = "fuzz", .args = args, .args_n = 2 };
    struct writer_buf reply;
    writer_buf_init(&reply, 3);
    engine_run(engine, format ? unpack_struct : unpack_message, &in);
    engine_reply(engine, &reply.w);
    writer_buf_done(&reply);
    return 0;
}
