/* See walk_child.h. */
#include "server/snapshot/walk_child.h"

#include <errno.h>

#include "server/base/parts.h"
#include "server/keyspace/walk.h"
#include "server/loop/process.h"

/* The child writes this in the shared page. */
struct report {
    uint64_t keys;
    size_t cow_bytes;
    bool complete;
};

static int send_ready(struct spool *spool, struct io_child *self)
{
    struct list blocks;
    list_init(&blocks);
    int r = spool_take(spool, SIZE_MAX, &blocks);
    LIST_EACH(&blocks, at) {
        const struct spool_block *b = LIST_ITEM(at, struct spool_block, in_list);
        r = r ? r : io_child_write(self, bytes_of(b->data, b->n));
    }
    spool_release(spool, &blocks);
    return r;
}

static int run(void *ctx, struct io_child *self)
{
    struct walk_child *c = ctx;
    struct report *report = io_child_page(self);
    fork_prepare_child(c->node, c->purpose);
    list_init(&c->spool->ready); /* The parent sends these blocks, but not the held ones. */
    c->spool->ready_bytes = 0;
    c->spool->memory_max = SIZE_MAX;
    for (enum ks_walk_result r = KS_WALK_CONTINUES; r != KS_WALK_DONE;) {
        r = ks_walk_step(node_keyspace(c->node));
        if (r == KS_WALK_DONE)
            encoder_finish(c->encoder);
        if (r == KS_WALK_INCOMPLETE || encoder_error(c->encoder) || send_ready(c->spool, self))
            return 1;
        report->keys = encoder_keys(c->encoder);
    }
    report->cow_bytes = process_private_dirty();
    report->complete = true;
    return 0;
}

static void on_output(void *ctx, struct bytes b)
{
    struct walk_child *c = ctx;
    if (!c->error)
        c->error = spool_append(c->spool, b, false);
}

static void on_ended(void *ctx, int status, int signo)
{
    struct walk_child *c = ctx;
    const struct report *report = io_child_page(c->process);
    if (!c->error && (signo || status || !report->complete))
        c->error = signo ? -EINTR : -EIO;
    c->signo = signo;
    c->keys = walk_child_keys(c);
    c->cow_bytes = report->cow_bytes;
    c->process = NULL;
    ks_set_shared(node_keyspace(c->node), false);
    io_wake(node_io(c->node));
}

int walk_child_start(struct walk_child *c)
{
    const struct io_child_job job = { .run = run, .output = on_output, .ended = on_ended, .ctx = c };
    c->keys = encoder_keys(c->encoder);
    int r = io_fork(node_io(c->node), &job, &c->process);
    if (r < 0)
        return r;
    ks_set_shared(node_keyspace(c->node), true);
    snapshot_count_fork(node_snapshots(c->node), io_child_fork_us(c->process));
    return 0;
}

uint64_t walk_child_keys(const struct walk_child *c)
{
    const struct report *report = c->process ? io_child_page(c->process) : NULL;
    return report && report->keys ? report->keys : c->keys;
}
