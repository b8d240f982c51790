/* See pubsub.h. */
#include "tests/sim/pubsub.h"

#include "cluster/contact.h"
#include "common/assert.h"
#include "common/memory/alloc.h"
#include "tests/sim/rules.h"

/* The beginning of each message. */
struct label {
    int publisher;
    uint32_t process, number; /* Both count from 1. */
    msec_t at, previous_at;   /* when this message and the one before it were published */
};

struct endpoint {
    struct label published; /* its last message */
    bool has_crashed;       /* since then */
    struct label received[CREW_MAX];
    uint64_t gaps;
    msec_t gap_at;
};

struct pubsub {
    struct crew *crew;
    struct endpoint nodes[CREW_MAX];
};

struct pubsub *pubsub_new(struct crew *crew)
{
    struct pubsub *m = mem_zalloc(sizeof(*m));
    m->crew = crew;
    return m;
}

void pubsub_free(struct pubsub *m)
{
    mem_free(m);
}

bool pubsub_publish(struct pubsub *m, int node, size_t size)
{
    struct endpoint *e = &m->nodes[node];
    struct label *label = &e->published;
    if (!bus_node_attends(m->crew->nodes[node]))
        return false;
    if (e->has_crashed || !label->process)
        *label = (struct label){ .publisher = node, .process = label->process + 1 };
    e->has_crashed = false;
    label->number++;
    label->previous_at = label->at;
    label->at = world_now(m->crew->w);
    world_trace(m->crew->w, bus_node_host(m->crew->nodes[node]), "publishes message %u", label->number);
    char *text = mem_zalloc(sizeof(*label) + size);
    memcpy(text, label, sizeof(*label));
    struct cluster_event event = { .kind = CLUSTER_PUBLISHED };
    event.publish.channel = BYTES("news");
    event.publish.message = bytes_of(text, sizeof(*label) + size);
    (void)bus_node_step(m->crew->nodes[node], &event);
    mem_free(text);
    return true;
}

void pubsub_step(struct pubsub *m, int node)
{
    struct endpoint *e = &m->nodes[node];
    uint64_t gaps = cluster_message_gaps(bus_node_machine(m->crew->nodes[node]));
    if (gaps == e->gaps)
        return;
    e->gaps = gaps;
    e->gap_at = world_now(m->crew->w);
    world_trace(m->crew->w, bus_node_host(m->crew->nodes[node]), "reports a gap in the messages");
}

void pubsub_deliver(struct pubsub *m, int node, struct bytes message)
{
    struct endpoint *e = &m->nodes[node];
    struct label label;
    ASSERT(message.n >= sizeof(label));
    memcpy(&label, message.p, sizeof(label));
    world_trace(m->crew->w, bus_node_host(m->crew->nodes[node]), "delivers message %u of %d", label.number,
                label.publisher);
    struct label *last = &e->received[label.publisher];
    if (!m->crew->has_gateway[node] || label.at < last->at) /* A replaced link can still deliver older messages. */
        return;
    if (label.process == last->process && label.number > last->number + 1) {
        if (e->gap_at < label.previous_at)
            world_fail(m->crew->w, "message-follows-loss", "node %d delivers message %u of node %d after message %u, "
                       "and has reported no gap", node, label.number, label.publisher, last->number);
        rules_reach(m->crew->w, "A gap is reported before the message that follows it.");
    }
    *last = label;
}

void pubsub_crashed(struct pubsub *m, int node)
{
    m->nodes[node] = (struct endpoint){ .published = m->nodes[node].published, .has_crashed = true };
}

bool pubsub_are_missing(const struct pubsub *m, int node, int publisher)
{
    const struct label *published = &m->nodes[publisher].published, *received = &m->nodes[node].received[publisher];
    return received->process == published->process && received->number < published->number &&
           m->nodes[node].gap_at < published->at;
}

/* The last messages of a process that has crashed may be known to no other node. */
const char *pubsub_problem(const struct pubsub *m)
{
    for (int i = 0; i < m->crew->n; i++) {
        const struct cluster *c = bus_node_machine(m->crew->nodes[i]);
        if (!c || !m->crew->has_gateway[i])
            continue;
        if (cluster_awaits_messages(c))
            return "a gateway still waits for messages";
        for (int publisher = 0; publisher < m->crew->n; publisher++)
            if (!m->nodes[publisher].has_crashed && pubsub_are_missing(m, i, publisher))
                return "a gateway has not noticed a lost message";
    }
    return NULL;
}
