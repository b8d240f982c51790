/* Exchanges the load metrics of CLUSTER LOAD. Each node sends its own once per second, in an unsolicited PONG.
 *
 * Only Ouro nodes receive them, because Redis 7.0 logs a line for each unknown extension. A node proves that it is Ouro
 * by returning the secret that was sent to its address (trust.c). */
#include "cluster/machine.h"

static bool is_told(const struct cluster_node *n)
{
    return n->proves && n->to && n->to->up && !node_is(n, CLUSTER_NODE_MYSELF | CLUSTER_NODE_HANDSHAKE);
}

/* Sends to at most SMALL_CLUSTER nodes per second. In a larger cluster, the nodes take turns. */
static void tell(struct cluster *c)
{
    size_t parts = (c->n_nodes + SMALL_CLUSTER - 1) / SMALL_CLUSTER;
    struct bytes frame = { 0 };
    for (size_t i = c->measured++ % parts; i < c->n_nodes; i += parts) {
        if (!is_told(c->nodes[i]))
            continue;
        if (!frame.n) {
            struct frame f = frame_begin(c, WIRE_PONG);
            add_extensions(c, &f, &c->me->figures);
            frame = frame_end(c, &f);
        }
        node_send(c, c->nodes[i], frame, WIRE_PONG);
    }
}

void figures_measured(struct cluster *c, const struct cluster_figures *f)
{
    c->me->figures = *f;
    c->me->figures_at = c->now;
    tell(c);
}

void figures_take(struct cluster *c, struct cluster_node *sender, const struct frame *f)
{
    size_t at = 0;
    struct wire_ext x;
    while (wire_ext_next(f->ext, &at, &x)) {
        if (x.type != WIRE_EXT_FIGURES)
            continue;
        sender->figures = x.figures;
        sender->figures_at = c->now;
    }
}

msec_t cluster_figures(const struct cluster *c, const struct cluster_node *n, struct cluster_figures *ret)
{
    (void)c;
    *ret = n->figures;
    return n->figures_at;
}
