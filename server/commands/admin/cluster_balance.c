/* CLUSTER BALANCE PLAN, RUN, STATUS and CANCEL, and PEER, which nodes send to each other. */
#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "common/arena.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/acl_user.h"
#include "server/clients/wait.h"
#include "server/commands/admin/cluster_cmd.h"
#include "server/drivers/balance/balance.h"
#include "server/io.h"

struct balance_wait {
    struct wait wait;
    msec_t since; /* PLAN: when the client asked */
    uint64_t run; /* RUN */
};

static const struct wait_kind for_balancer = {
    .size = sizeof(struct balance_wait),
    .counted = true,
    .retries = true,
    .survives_eof = true,
};

static struct balance_wait *keep_waiting(struct call *c)
{
    struct balance_wait *w = wait_in_call(c, &for_balancer);
    if (!(c->flags & CALL_REPROCESS))
        list_push_back(balancer_waiters(node_balancer(c->node)), &w->wait.in_queue);
    return w;
}

static bool parse_metric(struct call *c, enum balance_metric *ret_by)
{
    *ret_by = (enum balance_metric)node_options(c->node)->cluster.auto_balance_by;
    if (c->argc == 3)
        return true;
    if (c->argc != 5 || !arg_is(c, 3, "by")) {
        reply_syntax_error(c);
        return false;
    }
    for (*ret_by = 0; *ret_by < BALANCE_METRICS; ++*ret_by)
        if (arg_is(c, 4, balance_metric_names[*ret_by]))
            return true;
    reply_error(c, "ERR BY must be memory, cpu, keys or ops");
    return false;
}

/* ACL rules cannot tell the forms of CLUSTER BALANCE apart. Those that move slots need this second permission, so that
 * a monitoring user can be allowed to see the plan and the status. */
static bool may_migrate(struct call *c)
{
    const struct command_entry *migrate = command_find_original(BYTES("cluster|migrateslots"));
    struct bytes argv[] = { BYTES("cluster"), BYTES("migrateslots") };
    int at;
    if (!(c->client->flags & CLIENT_RESTRICTED) || acl_check(c->client->user, 0, migrate, 2, argv, &at) == ACL_ALLOWED)
        return true;
    reply_error(c, "NOPERM This form of CLUSTER BALANCE also requires permission to run 'cluster|migrateslots'");
    return false;
}

/* ---- replies ---- */

static void put_text(struct call *c, const char *field, const char *value)
{
    resp_bulk_str(c->w, field);
    resp_bulk_str(c->w, value);
}

static void put_text_or_null(struct call *c, const char *field, const char *value)
{
    if (value[0])
        put_text(c, field, value);
    else
        put_null(c, field);
}

static void put_ratio(struct call *c, const char *field, double value)
{
    resp_bulk_str(c->w, field);
    resp_double(c->w, round(value * 10000) / 10000);
}

static void put_limit(struct call *c, const struct balance_status *s)
{
    if (s->limit_slot < 0)
        put_null(c, "limit-slot");
    else
        put_field(c, "limit-slot", s->limit_slot);
    resp_bulk_str(c->w, "limit-key");
    if (s->limit_key.found && call_reads_all_keys(c))
        resp_bulk(c->w, bytes_of(s->limit_key.text, s->limit_key.n));
    else
        resp_null(c->w);
}

struct totals {
    double load, memory;
    int slots;
};

static void add_slot(struct totals *t, const struct planner_slot *slot)
{
    t->load += slot->load;
    t->memory += slot->memory;
    t->slots++;
}

static void put_nodes(struct call *c, const struct balance_session *session)
{
    struct planner_input in = balance_planner_input(session);
    struct totals *before = arena_zalloc(c->arena, 2 * (size_t)in.nodes_n * sizeof(*before));
    struct totals *after = before + in.nodes_n;
    for (int slot = 0; slot < CLUSTER_SLOTS; slot++) {
        add_slot(&before[in.slots[slot].owner], &in.slots[slot]);
        add_slot(&after[balance_session_plan(session)->owner[slot]], &in.slots[slot]);
    }
    resp_bulk_str(c->w, "nodes");
    reply_array(c, in.nodes_n);
    for (int i = 0; i < in.nodes_n; i++) {
        const struct balance_node *node = &balance_session_nodes(session)[i];
        const char *colon = strrchr(node->address, ':');
        resp_map(c->w, 10);
        put_text(c, "id", node->id);
        resp_bulk_str(c->w, "ip");
        resp_bulk(c->w, bytes_of(node->address, (size_t)(colon - node->address)));
        put_field(c, "port", strtol(colon + 1, NULL, 10));
        put_field(c, "before", llround(before[i].load));
        put_field(c, "after", llround(after[i].load));
        put_field(c, "slots-before", before[i].slots);
        put_field(c, "slots-after", after[i].slots);
        put_field(c, "memory-before", llround(in.nodes[i].used_memory));
        put_field(c, "memory-after", llround(fmax(0, in.nodes[i].used_memory + after[i].memory - before[i].memory)));
        put_field(c, "maxmemory", llround(in.nodes[i].maxmemory));
    }
}

static void put_moves(struct call *c, const struct balance_session *session)
{
    const struct planner_plan *plan = balance_session_plan(session);
    resp_bulk_str(c->w, "moves");
    reply_array(c, plan->ranges_n);
    for (int i = 0; i < plan->ranges_n; i++) {
        const struct planner_range *r = &plan->ranges[i];
        resp_map(c->w, 6);
        put_field(c, "first", r->first);
        put_field(c, "last", r->last);
        put_text(c, "from", balance_session_nodes(session)[r->from].id);
        put_text(c, "to", balance_session_nodes(session)[r->to].id);
        put_field(c, "load", llround(r->load));
        put_field(c, "bytes", llround(r->memory));
    }
}

static void reply_plan(struct call *c, const struct balance_session *session)
{
    static const char *const units[BALANCE_METRICS] = {
        [BALANCE_MEMORY] = "bytes",
        [BALANCE_CPU] = "usec-per-second",
        [BALANCE_KEYS] = "keys",
        [BALANCE_OPS] = "ops-per-second",
    };
    const struct balance_status *s = balance_session_status(session);
    const struct planner_plan *plan = balance_session_plan(session);
    if (s->state != BALANCE_DONE) {
        resp_errorf(c->w, "ERR %s", s->message);
        return;
    }
    resp_map(c->w, 12);
    put_text(c, "by", balance_metric_names[s->by]);
    put_text(c, "unit", units[s->by]);
    put_ratio(c, "before", plan->before);
    put_ratio(c, "after", plan->after);
    put_ratio(c, "bound", plan->bound);
    put_field(c, "slots", plan->slots_moved);
    put_field(c, "bytes", llround(plan->memory_moved));
    put_text_or_null(c, "limit", s->message);
    put_limit(c, s);
    put_nodes(c, session);
    put_moves(c, session);
}

/* ---- subcommands ---- */

static void plan(struct call *c)
{
    enum balance_metric by;
    if (!parse_metric(c, &by))
        return;
    const struct balance_wait *w = wait_of(c->client, &for_balancer);
    bool waits = w || call_may_block(c);
    msec_t since = w ? w->since : waits ? io_now_monotonic(node_io(c->node)) / 1000 : 0;
    const struct balance_session *session = balancer_preview(node_balancer(c->node), by, since);
    if (session)
        reply_plan(c, session);
    else if (waits)
        keep_waiting(c)->since = since;
    else
        reply_error(c, "TRYAGAIN The plan is being computed. Repeat the command in a second.");
}

static void run(struct call *c)
{
    enum balance_metric by;
    const struct balance_wait *w = wait_of(c->client, &for_balancer);
    if (!w && (!parse_metric(c, &by) || !may_migrate(c)))
        return;
    if (!w && !call_may_block(c)) {
        reply_error(c, "ERR CLUSTER BALANCE RUN is not allowed in a transaction or a script");
        return;
    }
    uint64_t number = w ? w->run : balancer_run(node_balancer(c->node), by);
    const char *error = "This node is already balancing the cluster.";
    if (number && !balancer_run_outcome(node_balancer(c->node), number, &error))
        keep_waiting(c)->run = number;
    else if (error)
        resp_errorf(c->w, "ERR %s", error);
    else
        reply_ok(c);
}

static void status(struct call *c)
{
    struct balance_status s = balancer_status(node_balancer(c->node));
    resp_map(c->w, 15);
    put_text(c, "state", balance_state_names[s.state]);
    put_text(c, "message", s.message);
    put_text_or_null(c, "coordinator", s.coordinator);
    put_field(c, "automatic", s.automatic);
    put_text(c, "by", balance_metric_names[s.by]);
    put_ratio(c, "imbalance", s.imbalance);
    put_ratio(c, "bound", s.bound);
    put_field(c, "slots-planned", (int64_t)s.slots_planned);
    put_field(c, "slots-moved", (int64_t)s.slots_moved);
    put_field(c, "bytes-planned", (int64_t)s.bytes_planned);
    put_field(c, "bytes-moved", (int64_t)s.bytes_moved);
    put_field(c, "rate", (int64_t)s.rate);
    put_field(c, "runs", (int64_t)s.runs);
    put_limit(c, &s);
}

static void cancel(struct call *c)
{
    if (!may_migrate(c))
        return;
    balancer_cancel(node_balancer(c->node));
    c->w = client_writer(c->client);
    reply_ok(c);
}

static void peer(struct call *c)
{
    if (!may_migrate(c))
        return;
    if (!call_may_block(c)) {
        reply_error(c, "ERR CLUSTER BALANCE PEER is not allowed in a transaction or a script");
        return;
    }
    struct buf report = BUF_INIT(BUF_UNLIMITED);
    bool valid = balancer_answer(node_balancer(c->node), c->argv[3], &report);
    c->w = client_writer(c->client); /* starting a migration may have written to other connections */
    if (valid)
        reply_bulk(c, buf_bytes(&report));
    else
        reply_error(c, "ERR The request is malformed or comes from an incompatible release");
    buf_done(&report);
}

void cmd_cluster_balance(struct call *c)
{
    if (!cluster_is_on(c))
        return;
    if (arg_is(c, 2, "plan"))
        plan(c);
    else if (arg_is(c, 2, "run"))
        run(c);
    else if (arg_is(c, 2, "status") && c->argc == 3)
        status(c);
    else if (arg_is(c, 2, "cancel") && c->argc == 3)
        cancel(c);
    else if (arg_is(c, 2, "peer") && c->argc == 4)
        peer(c);
    else
        reply_subcommand_error(c);
}
