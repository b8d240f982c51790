/* See spool.h. */
#include "server/snapshot/spool.h"

#include <stdio.h>

#include "common/memory/alloc.h"
#include "server/io.h"
#include "server/loop/jobs.h"
#include "server/loop/process.h"

void spool_init(struct spool *s, size_t memory_max)
{
    *s = (struct spool){ .memory_max = memory_max };
    list_init(&s->ready);
    list_init(&s->held);
}

static void close_scratch(void *scratch)
{
    io_scratch_close(scratch);
}

static void free_list(void *blocks)
{
    spool_free_blocks(blocks);
    mem_free(blocks);
}

void spool_done(struct spool *s)
{
    enum { FREED_AT_ONCE_BYTES = 32 << 20 };
    static struct job_queue queue = { .name = "spool_free", .parallel = true };
    struct list *blocks = mem_alloc(sizeof(*blocks));
    list_init(blocks);
    list_splice(blocks, &s->ready);
    list_splice(blocks, &s->held);
    if (s->frees_later && s->memory > FREED_AT_ONCE_BYTES)
        (void)job_start(NULL, &queue, free_list, NULL, blocks);
    else
        free_list(blocks);
    if (s->scratch) /* Closing it frees its pages, which can take long. */
        (void)job_start(NULL, &queue, close_scratch, NULL, s->scratch);
}

static struct spool_block *block_new(struct spool *s, size_t n, int64_t spilled_at)
{
    struct spool_block *b = mem_alloc(sizeof(*b) + (spilled_at < 0 ? n : 0));
    *b = (struct spool_block){ .n = n, .spilled_at = spilled_at };
    s->memory += mem_usable(b);
    return b;
}

static void block_free(struct spool *s, struct spool_block *b)
{
    s->memory -= mem_usable(b);
    mem_free(b);
}

static int open_scratch(struct spool *s)
{
    char path[48];
    (void)snprintf(path, sizeof(path), "snapshot-%d.tmp", process_id());
    return io_scratch_open(path, &s->scratch);
}

int spool_append(struct spool *s, struct bytes bytes, bool hold)
{
    struct spool_block *b;
    if (s->memory + bytes.n <= s->memory_max) {
        b = block_new(s, bytes.n, -1);
        memcpy(b->data, bytes.p, bytes.n);
    } else {
        uint64_t at = s->spilled_bytes ? s->scratch_end : 0;
        int r = s->scratch ? 0 : open_scratch(s);
        if (r == 0)
            r = io_scratch_write(s->scratch, at, bytes);
        if (r < 0)
            return r;
        b = block_new(s, bytes.n, (int64_t)at);
        s->scratch_end = at + bytes.n;
        s->spilled_bytes += bytes.n;
    }
    list_push_back(hold ? &s->held : &s->ready, &b->in_list);
    *(hold ? &s->held_bytes : &s->ready_bytes) += bytes.n;
    return 0;
}

void spool_end_hold(struct spool *s)
{
    list_splice(&s->ready, &s->held);
    s->ready_bytes += s->held_bytes;
    s->held_bytes = 0;
}

static struct spool_block *pop(struct list *blocks)
{
    return LIST_ITEM(list_pop_front(blocks), struct spool_block, in_list);
}

int spool_take(struct spool *s, size_t bytes, struct list *to)
{
    int r = 0;
    for (size_t taken = 0; r == 0 && taken < bytes && !list_empty(&s->ready);) {
        struct spool_block *b = pop(&s->ready);
        if (b->spilled_at >= 0) {
            struct spool_block *loaded = block_new(s, b->n, -1);
            r = io_scratch_read(s->scratch, (uint64_t)b->spilled_at, loaded->data, b->n);
            s->spilled_bytes -= b->n;
            block_free(s, b);
            b = loaded;
        }
        list_push_back(to, &b->in_list);
        s->ready_bytes -= b->n;
        taken += b->n;
    }
    return r;
}

void spool_release(struct spool *s, struct list *taken)
{
    while (!list_empty(taken))
        block_free(s, pop(taken));
}

void spool_free_blocks(struct list *taken)
{
    while (!list_empty(taken))
        mem_free(pop(taken));
}
