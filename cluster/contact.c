/* This node's contact with the others (see contact.h).
 *
 * The bus drops the messages of PUBLISH while a link is down, and those that are queued on a link that is replaced.
 * Each PING therefore says how many messages its sender has had for the receiver. It follows them on the same link, and
 * it is the first frame on a new one, so a receiver that has counted fewer has missed some. While the sender has no
 * link to the receiver, no message is on its way, so its PONGs have the count too.
 *
 * A sender that fails during a partition can never say so. A PING therefore also reports the *position* of other nodes,
 * which is how many messages they are known to have published, and the receiver compares those of silent nodes. */
#include "cluster/contact.h"

#include <endian.h>
#include <stddef.h>

#include "cluster/machine.h"

bool cluster_has_majority(const struct cluster *c)
{
    return c->confirmed;
}

/* A node whose process has exited is suspected long before the node timeout. */
bool cluster_is_cut_off(const struct cluster *c)
{
    unsigned heard = 0;
    for (size_t i = 0; i < c->n_nodes; i++) {
        const struct cluster_node *n = c->nodes[i];
        heard += node_votes(n) && (!node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL) ||
                                   c->now - n->data_received < c->config.node_timeout_ms);
    }
    return c->lease.minority || (c->voters && heard < quorum(c));
}

msec_t cluster_answered_at(const struct cluster_node *n)
{
    return n->data_received;
}

bool cluster_node_has_exited(const struct cluster_node *n)
{
    return n->absent_at > n->data_received && !(n->to && n->to->up);
}

uint64_t cluster_message_gaps(const struct cluster *c)
{
    return c->message_gaps;
}

/* ---- the count of messages ---- */

enum { REPORTS_MAX = SMALL_CLUSTER };

/* The extension, in big-endian order. It has only as many reports as it needs. */
struct counts {
    uint64_t offered, earlier;
    struct position_report {
        char name[CLUSTER_NAME];
        uint64_t position;
    } reports[REPORTS_MAX];
};

static uint64_t position_of(const struct cluster_node *n)
{
    return n->messages.earlier + n->messages.taken;
}

static bool is_failing(const struct cluster_node *n)
{
    return node_is(n, CLUSTER_NODE_PFAIL | CLUSTER_NODE_FAIL);
}

/* Only Ouro nodes send a secret to echo. Redis 7.0 would log the unknown extension. */
void contact_extend(struct cluster *c, struct frame *f, const struct cluster_node *to)
{
    if (!to->echo || !f->extensions)
        return;
    uint64_t published = c->me->messages.offered;
    struct counts counts = { .offered = htobe64(to->messages.offered),
                             .earlier = htobe64(published - to->messages.offered) };
    struct position_report *end = counts.reports;
    for (size_t i = 0; i < c->n_nodes && end < counts.reports + REPORTS_MAX; i++) {
        const struct cluster_node *n = c->nodes[i];
        if (n == to || !n->messages.is_counted || !position_of(n) || (c->n_nodes > SMALL_CLUSTER && !is_failing(n)))
            continue;
        memcpy(end->name, n->name, CLUSTER_NAME);
        (end++)->position = htobe64(position_of(n));
    }
    struct bytes text = bytes_of(&counts, (size_t)((char *)end - (char *)&counts));
    if (published || end > counts.reports)
        frame_add_extension(c, f, &(struct wire_ext){ .type = WIRE_EXT_MESSAGES, .text = text });
}

/* After half of the node timeout, the links are replaced, so the missing messages are no longer merely late. */
static bool is_silent(const struct cluster *c, const struct cluster_node *n)
{
    return n->ping_sent && c->now - max_ms(n->ping_sent, n->data_received) > c->config.node_timeout_ms / 2;
}

void contact_cron(struct cluster *c, struct cluster_node *n)
{
    if (n->messages.hearsay <= position_of(n) || !(is_failing(n) || is_silent(c, n)))
        return;
    c->message_gaps++;
    n->messages.taken = n->messages.hearsay - n->messages.earlier;
}

static void take_report(struct cluster *c, const struct position_report *r)
{
    struct cluster_node *n = node_find(c, r->name);
    if (n && n != c->me && be64toh(r->position) > n->messages.hearsay)
        n->messages.hearsay = be64toh(r->position);
}

/* A PONG does not say whether its sender has restarted, so a lower count means nothing. */
static void take_count_of_pong(struct cluster *c, const struct cluster_link *l, struct cluster_node *sender,
                               const struct frame *f)
{
    size_t at = 0;
    struct wire_ext x;
    uint64_t offered;
    if (l != sender->to || !wire_ext_find(f->ext, WIRE_EXT_MESSAGES, &at, &x) || x.text.n < sizeof(offered))
        return;
    memcpy(&offered, x.text.p, sizeof(offered));
    if (be64toh(offered) <= sender->messages.taken)
        return;
    c->message_gaps++;
    sender->messages.taken = be64toh(offered);
}

void contact_take(struct cluster *c, const struct cluster_link *l, struct cluster_node *sender, const struct frame *f)
{
    if (f->type == WIRE_PONG)
        take_count_of_pong(c, l, sender, f);
    if (l != sender->from || f->type == WIRE_PONG)
        return;
    if (f->secret != sender->messages.secret) { /* It has restarted, and counts from zero again. */
        sender->messages.secret = f->secret;
        sender->messages.taken = sender->messages.earlier = 0;
        sender->messages.is_counted = false;
    }
    sender->messages.hearsay = 0; /* It may describe an earlier run of the sender. */
    const size_t head = offsetof(struct counts, reports);
    size_t at = 0;
    struct wire_ext x;
    if (!trusted(l, sender) || !wire_ext_find(f->ext, WIRE_EXT_MESSAGES, &at, &x) || x.text.n < head)
        return;
    struct counts counts;
    size_t size = x.text.n < sizeof(counts) ? x.text.n : sizeof(counts);
    memcpy(&counts, x.text.p, size);
    c->message_gaps += be64toh(counts.offered) > sender->messages.taken;
    sender->messages.taken = be64toh(counts.offered);
    sender->messages.earlier = be64toh(counts.earlier);
    sender->messages.is_counted = true;
    for (size_t i = 0; i < (size - head) / sizeof(struct position_report); i++)
        take_report(c, &counts.reports[i]);
}
