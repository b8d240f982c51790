/* See held_messages.h. To the fence, the messages are the output of a single connection. */
#include "server/drivers/replication/held_messages.h"

#include <string.h>

struct header { /* followed by the channel and the message */
    size_t channel_n, message_n;
    bool sharded;
};

void held_messages_init(struct held_messages *h)
{
    *h = (struct held_messages){ .bytes = BUF_INIT(BUF_UNLIMITED) };
}

void held_messages_done(struct held_messages *h)
{
    buf_done(&h->bytes);
    fence_done(&h->queue);
}

void held_messages_add(struct held_messages *h, struct bytes channel, struct bytes message, bool sharded)
{
    struct header header = { channel.n, message.n, sharded };
    (void)buf_append(&h->bytes, bytes_of(&header, sizeof(header)));
    (void)buf_append(&h->bytes, channel);
    (void)buf_append(&h->bytes, message);
}

uint64_t held_messages_count(const struct held_messages *h)
{
    uint64_t n = 0;
    struct header header;
    for (size_t at = 0; at < h->bytes.n; at += sizeof(header) + header.channel_n + header.message_n) {
        memcpy(&header, h->bytes.p + at, sizeof(header));
        n += !header.sharded;
    }
    return n;
}

static void advance(struct held_messages *h, const struct fence_state *s)
{
    for (struct fence_entry e; fence_release(&h->queue, s, &e);)
        fence_clear(&h->output, &e);
    fence_submit(&h->queue, s, 0, &h->output, h->bytes.n);
}

void held_messages_send(struct held_messages *h, const struct fence_state *s, held_messages_sender *send, void *ctx)
{
    enum { BUFFER_KEPT = 64 * 1024 };
    advance(h, s);
    size_t at = 0;
    while (at < h->output.cleared) {
        struct header header;
        memcpy(&header, h->bytes.p + at, sizeof(header));
        const char *channel = h->bytes.p + at + sizeof(header);
        send(ctx, bytes_of(channel, header.channel_n), bytes_of(channel + header.channel_n, header.message_n),
             header.sharded);
        at += sizeof(header) + header.channel_n + header.message_n;
    }
    if (at == 0)
        return;
    fence_sent(&h->output, at);
    buf_consume(&h->bytes, at);
    if (h->bytes.n == 0 && h->bytes.cap > BUFFER_KEPT)
        buf_done(&h->bytes);
}

void held_messages_reset(struct held_messages *h, const struct fence_state *last)
{
    advance(h, last);
    fence_done(&h->queue);
    h->output = (struct fence_output){ .cleared = h->output.cleared };
    h->bytes.n = h->output.cleared;
    if (h->bytes.n == 0)
        buf_done(&h->bytes);
}
