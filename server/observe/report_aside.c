/* See report_aside.h. One report is made at a time, so that many who ask cost no more than one: the others wait.
 *
 *     a thread gets memory --> the loop copies the history there --> a thread writes the text --> its client takes it
 *
 * The first step is for the page faults: they would take longer than the copy. */
#include "server/observe/report_aside.h"

#include <string.h>

#include "common/alloc.h"
#include "common/thread.h"
#include "server/observe/aside.h"

struct job {
    atomic_int state; /* enum aside */
    struct report_order order;
    struct history_image *image; /* a copy, once it was made; NULL when the text is there */
    bool copied;
    uint64_t next_event;
    struct buf text;
};

struct report_aside {
    struct job *job;  /* or NULL */
    usec_t unclaimed; /* since when its text is ready and somebody else waits; 0: it isn't */
};

void report_write(const struct report_order *o, const struct history_image *image, const struct events *events,
                  struct buf *b)
{
    struct report r;
    report_make(&r, image, o->from_s, o->to_s);
    report_text(b, &r, &(struct report_source){ image, events, o->who });
}

static void job_free(struct job *j)
{
    if (j->image)
        mem_unmap(j->image, sizeof(*j->image));
    buf_done(&j->text);
    mem_free(j);
}

static void ends(struct job *j)
{
    if (aside_ends(&j->state, ASIDE_DONE))
        job_free(j);
}

static void get_room(void *arg)
{
    struct job *j = arg;
    j->image = mem_map(sizeof(*j->image));
    memset(j->image, 1, sizeof(*j->image));
    ends(j);
}

static void write_text(void *arg)
{
    struct job *j = arg;
    struct events events = { .ring = j->image->event, .next = j->next_event };
    report_write(&j->order, j->image, &events, &j->text);
    mem_unmap(j->image, sizeof(*j->image));
    j->image = NULL;
    ends(j);
}

static void start(struct job *j, void (*step)(void *))
{
    atomic_store_explicit(&j->state, ASIDE_RUNS, memory_order_relaxed);
    if (!thread_start("report", step, j))
        step(j);
}

static struct job *begin(const struct report_order *o)
{
    struct job *j = mem_zalloc(sizeof(*j));
    j->order = *o;
    j->text = (struct buf)BUF_INIT(BUF_UNLIMITED);
    start(j, get_room);
    return j;
}

static void copy(struct job *j, const struct history_image *image, const struct events *events)
{
    memcpy(j->image, image, sizeof(*image));
    j->next_event = events->next;
    j->copied = true;
    start(j, write_text);
}

struct report_aside *report_aside_new(void)
{
    return mem_zalloc(sizeof(struct report_aside));
}

static void drop(struct report_aside *a)
{
    if (a->job && aside_ends(&a->job->state, ASIDE_LEFT))
        job_free(a->job);
    a->job = NULL;
    a->unclaimed = 0;
}

void report_aside_free(struct report_aside *a)
{
    if (!a)
        return;
    drop(a);
    mem_free(a);
}

/* Its client has gone: one that waits asks each millisecond. */
static bool is_left(struct report_aside *a)
{
    enum { KEEP_US = 1000 * 1000 };
    usec_t now = clock_monotonic_us();
    a->unclaimed = a->unclaimed ? a->unclaimed : now;
    return now - a->unclaimed > KEEP_US;
}

bool report_aside_take(struct report_aside *a, const struct report_order *o, const struct history_image *image,
                       const struct events *events, struct buf *ret_text)
{
    bool done = a->job && aside_is_done(&a->job->state), own = done && a->job->order.client == o->client;
    if (own && !a->job->copied) {
        copy(a->job, image, events);
        return false;
    }
    if (own) {
        (void)buf_append(ret_text, buf_bytes(&a->job->text));
        drop(a);
        return true;
    }
    if (done && !own && is_left(a))
        drop(a);
    if (!a->job)
        a->job = begin(o);
    return false;
}
