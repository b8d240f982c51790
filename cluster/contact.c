/* This node's contact with the others (see contact.h).
 *
 * The bus drops the messages of PUBLISH while a link is down, and those that are queued on a link that is replaced.
 * Each PING therefore says how many messages its sender has had for the receiver. It follows them on the same link, and
 * it is the first frame on a new one, so a receiver that has counted fewer has missed some. */
#include "cluster/contact.h"

#include <endian.h>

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

uint64_t cluster_message_gaps(const struct cluster *c)
{
    return c->message_gaps;
}

/* Only Ouro nodes send a secret to echo. Redis 7.0 would log the unknown extension. */
void contact_extend(struct cluster *c, struct frame *f, const struct cluster_node *to)
{
    if (!to->messages.offered || !to->echo || !f->extensions)
        return;
    uint64_t count = htobe64(to->messages.offered);
    frame_add_extension(c, f, &(struct wire_ext){ .type = WIRE_EXT_MESSAGES, .text = bytes_of(&count, sizeof(count)) });
}

void contact_take(struct cluster *c, const struct cluster_link *l, struct cluster_node *sender, const struct frame *f)
{
    if (l != sender->from || f->type == WIRE_PONG)
        return;
    if (f->secret != sender->messages.secret) { /* It has restarted, and counts from zero again. */
        sender->messages.secret = f->secret;
        sender->messages.taken = 0;
    }
    uint64_t count;
    size_t at = 0;
    struct wire_ext x;
    if (!trusted(l, sender) || !wire_ext_find(f->ext, WIRE_EXT_MESSAGES, &at, &x) || x.text.n < sizeof(count))
        return;
    memcpy(&count, x.text.p, sizeof(count));
    c->message_gaps += be64toh(count) > sender->messages.taken;
    sender->messages.taken = be64toh(count);
}
