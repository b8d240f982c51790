/* See report_job.h. Reports are made one at a time, so that memory use does not grow with the number of clients.
 *
 *     a job maps memory --> the loop copies the history there --> a job writes the text --> the loop replies
 *
 * The first step takes the page faults, which cost more than the copy. */
#include "server/observe/report_job.h"

#include <string.h>

#include "common/memory/alloc.h"
#include "server/base/parts.h"
#include "server/clients/wait.h"
#include "server/observe/history.h"

/* Separate from the wait, because a running job outlives a client that disconnects. */
struct draft {
    struct wait *wait;
    struct job *job; /* NULL if none is running */
    struct report_order order;
    struct history_image *image;
    uint64_t next_event;
    struct buf text;
};

struct reader {
    struct wait wait;
    struct draft *draft;
};

static struct job_queue queue = { .name = "report" };

static void write_report(const struct report_order *o, const struct history_image *image, const struct events *events,
                         struct buf *b)
{
    struct report r;
    report_make(&r, image, o->from_s, o->to_s);
    report_text(b, &r, &(struct report_source){ image, events, o->who });
}

static void draft_free(void *arg)
{
    struct draft *d = arg;
    if (d->image)
        mem_unmap(d->image, sizeof(*d->image));
    buf_done(&d->text);
    mem_free(d);
}

static void map_image(void *arg)
{
    struct draft *d = arg;
    d->image = mem_map(sizeof(*d->image));
    memset(d->image, 1, sizeof(*d->image));
}

static void write_text(void *arg)
{
    struct draft *d = arg;
    struct events events = { .ring = d->image->event, .next = d->next_event };
    write_report(&d->order, d->image, &events, &d->text);
    mem_unmap(d->image, sizeof(*d->image));
    d->image = NULL;
}

static void on_written(void *arg)
{
    struct draft *d = arg;
    d->job = NULL;
    resp_verbatim(client_writer(d->wait->client), "txt", buf_bytes(&d->text));
    wait_finish(d->wait, false);
}

static void on_mapped(void *arg)
{
    struct draft *d = arg;
    struct node *n = d->wait->client->node;
    memcpy(d->image, history_image(node_history(n)), sizeof(*d->image));
    d->next_event = node_events(n)->next;
    d->job = job_start(node_io(n), &queue, write_text, on_written, d);
}

static void start_first(struct node *n)
{
    struct list_node *first = list_first(history_reports(node_history(n)));
    struct draft *d = first ? LIST_ITEM(first, struct reader, wait.in_queue)->draft : NULL;
    if (d && !d->job)
        d->job = job_start(node_io(n), &queue, map_image, on_mapped, d);
}

static void on_release(struct wait *w)
{
    struct draft *d = ((struct reader *)w)->draft;
    if (d->job)
        job_cancel(d->job, draft_free);
    else
        draft_free(d);
    start_first(w->client->node);
}

static const struct wait_kind for_report = {
    .size = sizeof(struct reader), .counted = true, .retries = true, .survives_eof = true, .release = on_release,
};

void report_reply(struct call *c, const struct report_order *order)
{
    struct history *history = node_history(c->node);
    struct draft *d = mem_zalloc(sizeof(*d));
    d->order = *order;
    buf_init(&d->text, BUF_UNLIMITED);
    if (!call_may_block(c) || !client_stays_open(c->client)) {
        write_report(order, history_image(history), node_events(c->node), &d->text);
        resp_verbatim(c->w, "txt", buf_bytes(&d->text));
        draft_free(d);
        return;
    }
    struct reader *r = wait_in_call(c, &for_report);
    r->draft = d;
    d->wait = &r->wait;
    list_push_back(history_reports(history), &r->wait.in_queue);
    start_first(c->node);
}
