/* The frames on a gateway link (see frame.h). */
#include "cluster/gateway/frame.h"

#include "common/assert.h"
#include "common/memory/alloc.h"
#include "common/sizes.h"

void frame_append(struct buf *b, const struct link_frame *f)
{
    size_t size = FRAME_HEADER + f->payload.n;
    if (b->cap - b->n < size && buf_reserve(b, size) < 0)
        PANIC("A gateway frame does not fit its buffer");
    frame_write_header(b->p + b->n, f);
    if (f->payload.n)
        memcpy(b->p + b->n + FRAME_HEADER, f->payload.p, f->payload.n);
    b->n += size;
}

static bool read_header(const char *p, size_t payload_max, struct link_frame *f)
{
    uint64_t word;
    uint32_t session;
    memcpy(&word, p, sizeof(word));
    memcpy(&session, p + sizeof(word), sizeof(session));
    word = le64toh(word);
    *f = (struct link_frame){ word & 0xff, word >> 8 & 0xff, le32toh(session), bytes_of(p + FRAME_HEADER, word >> 16) };
    return f->kind >= FRAME_STATE && f->kind < FRAME_KINDS && f->session < FRAME_SESSIONS &&
           f->payload.n <= payload_max;
}

static struct bytes take(struct bytes *in, size_t n)
{
    struct bytes taken = bytes_of(in->p, n);
    *in = bytes_of(in->p + n, in->n - n);
    return taken;
}

/* Moves input to `partial` until it has `size` bytes. Returns false if there is no memory for it. */
static bool fill(struct buf *partial, struct bytes *in, size_t size)
{
    return buf_append(partial, take(in, least(excess(size, partial->n), in->n))) == 0;
}

enum frame_status frame_read(struct buf *partial, struct bytes *in, size_t payload_max, struct link_frame *ret_frame)
{
    if (in->n == 0)
        return FRAME_INCOMPLETE;
    if (partial->n == 0 && in->n >= FRAME_HEADER && read_header(in->p, payload_max, ret_frame) &&
        ret_frame->payload.n <= in->n - FRAME_HEADER) {
        (void)take(in, FRAME_HEADER + ret_frame->payload.n);
        return FRAME_IN_PLACE;
    }
    if (!fill(partial, in, FRAME_HEADER))
        return FRAME_INVALID;
    if (partial->n < FRAME_HEADER)
        return FRAME_INCOMPLETE;
    if (!read_header(partial->p, payload_max, ret_frame) || !fill(partial, in, FRAME_HEADER + ret_frame->payload.n))
        return FRAME_INVALID;
    ret_frame->payload.p = partial->p + FRAME_HEADER;
    return partial->n == FRAME_HEADER + ret_frame->payload.n ? FRAME_COPIED : FRAME_INCOMPLETE;
}

struct link_frame frame_take_piece(struct link_frame *rest)
{
    if (rest->payload.n > FRAME_PIECE_MAX)
        return (struct link_frame){ FRAME_PIECE, 0, rest->session, take(&rest->payload, FRAME_PIECE_MAX) };
    struct link_frame last = *rest;
    *rest = (struct link_frame){ 0 };
    return last;
}

/* The memory is from the general allocator, so that the buffers that follow can reuse it. */
bool frame_expect_pieces(struct frame_pieces *p, size_t size)
{
    char *data = mem_try_alloc(size);
    p->blob = data ? blob_adopt(data, size) : NULL;
    return data != NULL;
}

bool frame_add_piece(struct frame_pieces *p, const struct link_frame *f)
{
    size_t missing = p->blob ? p->blob->n - p->filled : 0;
    if (f->kind == FRAME_PIECE ? f->payload.n > missing : f->payload.n != missing)
        return false;
    if (f->payload.n)
        memcpy(p->blob->data + p->filled, f->payload.p, f->payload.n);
    p->filled += f->payload.n;
    return true;
}

void frame_put_number(struct buf *b, uint64_t number)
{
    number = htole64(number);
    (void)buf_append(b, bytes_of(&number, sizeof(number)));
}

void frame_put_prefix(struct buf *b, struct bytes prefix)
{
    frame_put_number(b, prefix.n);
    (void)buf_append(b, prefix);
}

bool frame_take_number(struct bytes *in, uint64_t *ret_number)
{
    uint64_t number;
    if (in->n < sizeof(number))
        return false;
    memcpy(&number, take(in, sizeof(number)).p, sizeof(number));
    *ret_number = le64toh(number);
    return true;
}

bool frame_take_prefix(struct bytes *in, struct bytes *ret_prefix)
{
    uint64_t n;
    if (!frame_take_number(in, &n) || n > in->n)
        return false;
    *ret_prefix = take(in, n);
    return true;
}
