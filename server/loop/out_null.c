/* The writer that keeps nothing: for connections that end, and for commands whose replies nobody reads. */
#include "common/memory/alloc.h"
#include "common/assert.h"
#include "server/loop/loop.h"

void out_tell_error(struct io *io, struct bytes text)
{
    if (io->handler.error_written)
        io->handler.error_written(io->handler.ctx, text);
}

static struct io *io_of_null(struct writer *w)
{
    return (struct io *)((char *)w - offsetof(struct io, out.null));
}

static void null_grow(struct writer *w, size_t n)
{
    ASSERT(n <= WRITER_ROOM_MAX);
    w->cur = io_of_null(w)->out.null_scratch;
}

static void null_copy(struct writer *w, struct bytes b)
{
    (void)w;
    (void)b;
}

static void null_ref(struct writer *w, struct blob *b, size_t off, size_t n)
{
    (void)w;
    (void)b;
    (void)off;
    (void)n;
}

static struct writer_mark null_mark(struct writer *w)
{
    (void)w;
    return (struct writer_mark){ 0, 0 };
}

static void null_fill(struct writer *w, struct writer_mark m, struct bytes header)
{
    (void)w;
    (void)m;
    (void)header;
}

static void null_error(struct writer *w, struct bytes text)
{
    out_tell_error(io_of_null(w), text);
}

static const struct writer_ops null_ops = {
    .grow = null_grow,
    .copy = null_copy,
    .ref = null_ref,
    .mark = null_mark,
    .fill = null_fill,
    .on_error = null_error,
};

void out_null_init(struct io *io)
{
    struct out *o = &io->out;
    o->null.ops = &null_ops;
    o->null.muted = true; /* long replies may stop in their middle */
    o->null_scratch = mem_alloc(WRITER_ROOM_MAX);
    o->null.cur = o->null_scratch;
    o->null.end = o->null_scratch + WRITER_ROOM_MAX;
}

struct writer *io_null_writer(struct io *io, int resp)
{
    struct writer *w = &io->out.null;
    w->cur = io->out.null_scratch;
    w->resp = (uint8_t)resp;
    return w;
}
