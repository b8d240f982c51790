/* CLUSTER DEFAULTS: shows or replaces this node's copy of the cluster's record of defaults. */
#include "server/commands/admin/cluster_cmd.h"

#include "server/base/parts.h"
#include "server/drivers/cluster/cluster.h"
#include "server/drivers/cluster/defaults.h"

struct listing {
    struct call *call;
    int64_t pairs;
};

static void put_pair(void *listing, const char *name, const char *value)
{
    struct listing *l = listing;
    resp_bulk_str(l->call->w, name);
    resp_bulk_str(l->call->w, value);
    l->pairs++;
}

static void show(struct call *c)
{
    struct buf words = BUF_INIT(BUF_UNLIMITED);
    for (unsigned bit = 1; bit & DEFAULTS_KNOWN; bit <<= 1)
        if (cluster_defaults(cluster_of(c)) & bit)
            (void)buf_printf(&words, "%s%s", words.n ? " " : "", defaults_word(bit));
    struct listing l = { c, 0 };
    struct writer_mark mark = resp_later(c->w);
    put_pair(&l, "record", buf_cstr(&words));
    defaults_each_source(cluster_driver_defaults(node_cluster(c->node)), c->node, put_pair, &l);
    resp_later_map(c->w, mark, l.pairs);
    buf_done(&words);
}

static void set(struct call *c)
{
    unsigned record = 0;
    for (int i = 3; i < c->argc; i++) {
        if (!defaults_bit(c->argv[i])) {
            reply_syntax_error(c);
            return;
        }
        record |= defaults_bit(c->argv[i]);
    }
    cluster_driver_set_defaults(node_cluster(c->node), c, record);
    effect_none(c);
}

void cmd_cluster_defaults(struct call *c)
{
    if (!cluster_is_on(c))
        return;
    if (c->argc == 2)
        show(c);
    else if (arg_is(c, 2, "set"))
        set(c);
    else
        reply_syntax_error(c);
}
