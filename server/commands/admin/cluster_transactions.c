/* CLUSTER TRANSACTIONS: lists this node's transactions across shards, or keeps new ones from starting. */
#include <inttypes.h>

#include "common/num.h"
#include "server/base/parts.h"
#include "server/commands/admin/cluster_cmd.h"
#include "server/gateway/tx/driver.h"

enum { HOLD_MAX_MS = 600 * 1000 };

static void count(void *ctx, const struct tx_view *v)
{
    (void)v;
    ++*(int64_t *)ctx;
}

static void put_number(struct call *c, const char *name, int64_t value)
{
    resp_bulk_str(c->w, name);
    resp_int(c->w, value);
}

static void put_transaction(void *ctx, const struct tx_view *v)
{
    struct call *c = ctx;
    resp_map(c->w, 7);
    resp_bulk_str(c->w, "id");
    resp_bulk(c->w, v->number ? arena_printf(c->arena, "%016" PRIx64 "-%" PRIu64, v->term, v->number) : BYTES(""));
    resp_bulk_str(c->w, "role");
    resp_bulk_str(c->w, v->is_home ? "home" : "participant");
    resp_bulk_str(c->w, "state");
    resp_bulk_str(c->w, v->state);
    put_number(c, "home-slot", v->home_slot);
    put_number(c, "slots", (int64_t)v->slots);
    put_number(c, "steps", (int64_t)v->steps);
    put_number(c, "age-ms", c->now > v->since ? c->now - v->since : 0);
}

void cmd_cluster_transactions(struct call *c)
{
    int64_t n = 0;
    if (!c->node->tx) {
        reply_error(c, "ERR This instance has cluster support disabled");
    } else if (c->argc == 2) {
        tx_each(tx_driver_machine(c->node), count, &n);
        resp_array(c->w, n);
        tx_each(tx_driver_machine(c->node), put_transaction, c);
    } else if (c->argc != 4 || !arg_is(c, 2, "hold")) {
        reply_error(c, "ERR syntax error");
    } else if (!num_parse_i64(c->argv[3], &n) || n < 0 || n > HOLD_MAX_MS) {
        resp_errorf(c->w, "ERR HOLD takes a time from 0 to %d milliseconds", HOLD_MAX_MS);
    } else {
        tx_driver_hold(c->node, n);
        reply_ok(c);
    }
}
