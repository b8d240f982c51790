/* CLUSTER TRANSACTIONS: lists this node's transactions across shards, delays new ones, or stops a script. */

#include "common/log.h"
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

static struct bytes id_of(struct call *c, const struct tx_view *v)
{
    return v->number ? arena_printf(c->arena, TX_ID_FORMAT, v->term, v->number) : BYTES("");
}

static void put_transaction(void *ctx, const struct tx_view *v)
{
    struct call *c = ctx;
    resp_map(c->w, 7);
    resp_bulk_str(c->w, "id");
    resp_bulk(c->w, id_of(c, v));
    resp_bulk_str(c->w, "role");
    resp_bulk_str(c->w, v->is_coordinator ? "home" : "participant");
    resp_bulk_str(c->w, "state");
    resp_bulk_str(c->w, v->state);
    put_number(c, "home-slot", v->coordinator_slot);
    put_number(c, "slots", (int64_t)v->slots);
    put_number(c, "steps", (int64_t)v->steps);
    put_number(c, "age-ms", c->now > v->since ? c->now - v->since : 0);
}

struct search {
    struct call *call;
    uint64_t term, number;
};

static void match_id(void *ctx, const struct tx_view *v)
{
    struct search *s = ctx;
    if (bytes_eq(id_of(s->call, v), s->call->argv[3]))
        *s = (struct search){ s->call, v->term, v->number };
}

static void kill_script(struct call *c)
{
    struct search s = { .call = c };
    tx_each(tx_driver_machine(c->node), match_id, &s);
    if (!s.number || !tx_kill(tx_driver_machine(c->node), s.term, s.number)) {
        reply_error(c, "ERR This node is not the home of a running script with this ID");
        return;
    }
    log_warning("Stopping the script of transaction " TX_ID_FORMAT " on request. Its earlier writes remain.", s.term,
                s.number);
    reply_ok(c);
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
    } else if (c->argc == 4 && arg_is(c, 2, "kill")) {
        kill_script(c);
    } else if (c->argc != 4 || !arg_is(c, 2, "hold")) {
        reply_error(c, "ERR syntax error");
    } else if (!num_parse_i64(c->argv[3], &n) || n < 0 || n > HOLD_MAX_MS) {
        resp_errorf(c->w, "ERR HOLD takes a time from 0 to %d milliseconds", HOLD_MAX_MS);
    } else {
        tx_driver_hold(c->node, n);
        reply_ok(c);
    }
}
