/* Blocking commands, on the owner of a key (see blocking.c).
 *
 * A waiter stands in the key's queue among the clients of the normal port. When its turn comes, it wakes its gateway
 * and is skipped until the next probe, but keeps its place. The turn passes on when the waiter leaves, or after a short
 * time, so that a frozen gateway cannot keep data from the other clients. A try leaves one element for each client that
 * is ahead of its own in the queue, and other requests that could remove the data wait for the end of the turn. */
#include "server/gateway/classes/inner.h"

#include "common/keyslot.h"
#include "common/memory/alloc.h"
#include "common/num.h"
#include "server/clients/blocked.h"
#include "server/clients/multi.h"
#include "server/gateway/program/instruction.h"
#include "server/gateway/tx/driver.h"
#include "server/request/dispatch.h"
#include "server/types/stream.h"
#include "server/types/stream_id_text.h"

enum { TURN_US = 200 * 1000, HELD_MAX_US = 5 * TURN_US, NEVER = -1 };

struct waiter {
    struct block_waiter queued;
    struct client *session;
    int64_t number; /* of the key in the request */
    unsigned slot;
    struct stream_id after; /* for XREAD */
    msec_t min_idle;        /* of CLAIM, or NEVER */
    struct list_node in_woken;
    usec_t registered, turn_ends;
    usec_t precedes; /* Its turn comes before the requests that arrive from this time on. */
    char group[];
};

/* Returns the milliseconds until a try would get a reply from this entry, or NEVER. */
static msec_t ready_in(const struct waiter *w, const struct entry *e)
{
    bool fits = e && entry_type(e) == w->queued.type;
    if (!fits || w->queued.type != TYPE_STREAM)
        return fits || w->queued.group.p ? 0 : NEVER;
    const struct stream *s = entry_object(e);
    struct stream_group *group = w->queued.group.p ? stream_group_find(s, w->queued.group) : NULL;
    struct stream_id last;
    if (w->queued.group.p && !group)
        return 0;
    if (s->length && stream_last_valid(s, &last) && stream_id_cmp(last, group ? group->last : w->after) > 0)
        return 0;
    msec_t at, now = node_now(w->session->node);
    if (!group || w->min_idle < 0 || __builtin_add_overflow(stream_oldest_delivery(s, group), w->min_idle, &at))
        return NEVER;
    return at > now ? at - now : 0;
}

bool waiters_need(struct client *session, const struct entry *e, uint64_t count)
{
    if (!e || (entry_type(e) != TYPE_LIST && entry_type(e) != TYPE_ZSET))
        return false;
    uint64_t elements = value_ops(entry_type(e))->elements(entry_object(e), entry_encoding(e));
    uint64_t spare = elements > count ? elements - count : 0;
    return block_waiters_ahead(session->node, session->db, e, gateway_origin(session), spare + 1) > spare;
}

static bool has_turn(struct node *node, bool (*is_wanted)(const void *ctx, unsigned slot), const void *ctx,
                     usec_t arrived)
{
    LIST_EACH(&node_classes(node)->woken, at) {
        const struct waiter *w = LIST_ITEM(at, struct waiter, in_woken);
        bool consumes = w->queued.type != TYPE_STREAM || w->queued.group.p;
        if (consumes && w->precedes <= arrived && is_wanted(ctx, w->slot))
            return true;
    }
    /* The next waiter is about to be woken, unless a pause or the handover of a slot postpones that. */
    return !dispatch_holds_writes(node_dispatch(node)) && blocked_passed_in(node_blocked(node), is_wanted, ctx);
}

static bool is_among(const void *slots, unsigned slot)
{
    return tx_slots_has(*(const struct tx_slots *)slots, slot);
}

bool gateway_slots_have_turn(struct node *node, struct tx_slots slots, usec_t arrived)
{
    return has_turn(node, is_among, &slots, arrived);
}

static bool may_use_slot(const void *instruction, unsigned slot)
{
    const struct instruction *in = instruction;
    for (int i = 0; i < in->keys_n; i++)
        if (in->keys[i].slot == slot)
            return true;
    return in->keys_n == 0;
}

struct arrival {
    const struct client *client;
    usec_t time;
};

static bool would_overtake(void *arrival, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    const struct arrival *a = arrival;
    struct arena arena = { 0 };
    struct instruction in = instruction_of(&arena, cmd, argc, argv);
    /* The script of a gateway's client waits for an undeclared slot when it gets there, except on the direct path. */
    bool is_unchecked = (a->client->flags & CLIENT_DIRECT) && (cmd->row->flags & CMD_SCRIPT);
    if (is_unchecked)
        in.keys_n = 0;
    bool overtakes = instruction_may_remove(&in) && (in.keys_n || is_unchecked || !gateway_origin(a->client)) &&
                     has_turn(a->client->node, may_use_slot, &in, a->time);
    arena_done(&arena);
    return overtakes;
}

static usec_t age_of(const struct gateway_classes *all, const struct relation_link *arrival)
{
    return (uint32_t)((uint32_t)classes_now(all->node) - arrival->mark);
}

static bool has_no_turns(const struct gateway_classes *all)
{
    return !all->adopts && list_empty(&all->woken) && !blocked_any_passed(node_blocked(all->node));
}

/* A request is asked about again whenever a turn ends. */
static void await_turns(struct client *c, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    struct gateway_classes *all = node_classes(c->node);
    if (!cmd || !(cmd->row->flags & (CMD_WRITE | CMD_SCRIPT)) || has_no_turns(all) ||
        !command_arity_ok(cmd->row, argc) || command_is_exec(cmd) != ((c->flags & CLIENT_MULTI) != 0) ||
        !gateway_respects_turns(c))
        return;
    if (all->adopts) {
        wait_yield(c, &all->held);
        return;
    }
    const uint64_t request[] = { c->id, c->commands };
    const struct relation_name *known = relation_find(&all->arrivals, 0, bytes_of(request, sizeof(request)));
    usec_t waited = known ? age_of(all, &known->founder) : 0;
    struct arrival a = { c, classes_now(c->node) - waited };
    if (waited >= HELD_MAX_US ||
        !(command_is_exec(cmd) ? multi_any(c, would_overtake, &a) : would_overtake(&a, cmd, argc, argv)))
        return;
    if (!known)
        relation_link(&all->arrivals, &all->arrived, NULL, 0, bytes_of(request, sizeof(request)))->mark =
            (uint32_t)a.time;
    wait_yield(c, &all->held);
}

static void resume_held(struct gateway_classes *all)
{
    wait_end_queue(&all->held);
    if (all->node->tx)
        tx_turn_ended(tx_driver_machine(all->node));
}

void gateway_adopt_blocked(struct node *node)
{
    node_classes(node)->adopts = true;
    blocked_set_turn_guard(node_blocked(node), await_turns);
    blocking_adopt_all(node_classes(node));
    io_wake(node_io(node));
}

bool gateway_end_adoption(struct node *node)
{
    if (!node_classes(node)->adopts)
        return false;
    node_classes(node)->adopts = false;
    resume_held(node_classes(node));
    return true;
}

/* A turn that was passed on is for earlier data. A turn for later data must not delay a request, which could starve. */
static void set_woken(struct waiter *w, bool woken)
{
    struct gateway_classes *all = node_classes(w->session->node);
    w->queued.woken = woken;
    w->queued.overdue = false;
    w->turn_ends = classes_now(all->node) + TURN_US;
    w->precedes = all->passes_turns ? w->registered : classes_now(all->node);
    if (list_linked(&w->in_woken))
        resume_held(all);
    list_remove(&w->in_woken);
    if (!woken)
        return;
    list_push_back(&all->woken, &w->in_woken);
    blocked_set_turn_guard(node_blocked(all->node), await_turns);
}

static void wake(struct waiter *w)
{
    set_woken(w, true);
    resp_int(client_push_writer(w->session), w->number);
}

static struct waiter *waiter_of(const struct relation_name *name)
{
    return LIST_ITEM(list_first(&name->links), struct relation_link, in_name)->owner;
}

static void wake_if_in_slot(void *slot, void *name)
{
    if (waiter_of(name)->slot == *(unsigned *)slot)
        wake(waiter_of(name));
}

void waiters_wake_slot(struct gateway_classes *all, unsigned slot)
{
    uint64_t cursor = 0;
    do
        cursor = table_scan(&all->waiters.names, cursor, wake_if_in_slot, &slot);
    while (cursor);
}

static void wake_if_moved(void *node, void *name)
{
    if (!waiter_of(name)->queued.woken && !classes_owns(node, waiter_of(name)->slot))
        wake(waiter_of(name));
}

/* A gateway can miss a change of owner that is soon reversed. */
void waiters_slots_changed(struct gateway_classes *all)
{
    uint64_t cursor = 0;
    do
        cursor = table_scan(&all->waiters.names, cursor, wake_if_moved, all->node);
    while (cursor);
}

/* With CLAIM, each delivery changes when an entry can be claimed, so the gateway must always probe again. */
static void on_turn(struct block_waiter *queued, const struct entry *e)
{
    struct waiter *w = (struct waiter *)queued;
    if (w->min_idle >= 0 || ready_in(w, e) == 0)
        wake(w);
}

static struct waiter *find_or_add(struct call *c, const struct waiter *like)
{
    struct relation *all = &node_classes(c->node)->waiters;
    const uint64_t name[] = { c->client->id, (uint64_t)like->number };
    struct relation_name *known = relation_find(all, 0, bytes_of(name, sizeof(name)));
    if (known)
        return waiter_of(known);
    struct bytes group = like->queued.group;
    struct waiter *w = mem_alloc(sizeof(*w) + group.n);
    *w = *like;
    w->queued.group.p = group.p ? memcpy(w->group, group.p, group.n) : NULL;
    (void)relation_link(all, &class_state(c->client)->waiters, w, 0, bytes_of(name, sizeof(name)));
    block_waiter_add(c, c->argv[1], &w->queued);
    return w;
}

/* Replies with the result of ready_in and with the resolved stream ID. */
void waiter_serve(struct call *c)
{
    struct bytes note = note_values(c);
    struct waiter like = { .queued.turn = on_turn, .session = c->client, .min_idle = NEVER };
    like.queued.origin = gateway_origin(c->client);
    like.queued.place = blocking_place(c->node, like.queued.origin);
    like.registered = classes_now(c->node);
    like.slot = key_slot(c->argv[1]);
    like.number = token_take(&note).n;
    like.queued.type = (enum value_type)token_take(&note).n;
    bool first = token_take(&note).n;
    struct bytes id = token_take(&note).text;
    (void)num_parse_i64(token_take(&note).text, &like.min_idle);
    int64_t count = 1;
    if (like.queued.type != TYPE_STREAM)
        (void)num_parse_i64(id, &count);
    like.queued.group = note.n ? token_take(&note).text : bytes_of(NULL, 0);
    like.queued.claims = like.min_idle >= 0;
    const struct entry *e = ks_find(c->db, c->argv[1], KS_NO_TOUCH | KS_NO_STATS | KS_NO_NOTIFY);
    if (bytes_is(id, "$") && e && entry_type(e) == TYPE_STREAM)
        like.after = ((const struct stream *)entry_object(e))->last;
    else
        (void)stream_id_parse(id, 0, &like.after);

    struct waiter *w = find_or_add(c, &like);
    /* A key of another type is an error when the command starts, but it does not end a wait. */
    msec_t ms = first && e && entry_type(e) != w->queued.type ? 0 : ready_in(w, e);
    if (ms == 0 && e && entry_type(e) == w->queued.type && waiters_need(c->client, e, (uint64_t)count))
        ms = NEVER;
    set_woken(w, ms == 0);
    if (ms != 0 && w->queued.type == TYPE_STREAM && cluster_migrating_to(classes_cluster(c->node), w->slot))
        ms = TURN_US / 1000; /* MIGRATE can take the stream at any time, so the gateway polls. */
    char text[STREAM_ID_TEXT];
    reply_int(c, ms);
    reply_bulk(c, stream_id_text(text, w->after));
}

/* An expired turn passes to two waiters, so the delay grows only with the logarithm of the number of stuck ones. */
void waiters_tick(struct gateway_classes *all)
{
    bool idle = has_no_turns(all);
    if (idle)
        blocked_set_turn_guard(node_blocked(all->node), NULL);
    LIST_EACH_SAFE(&all->arrived.links, at)
        if (idle || age_of(all, LIST_ITEM(at, struct relation_link, in_side)) > 2 * HELD_MAX_US)
            relation_unlink(&all->arrivals, LIST_ITEM(at, struct relation_link, in_side));
    resume_held(all);
    LIST_EACH_SAFE(&all->woken, at) {
        struct waiter *w = LIST_ITEM(at, struct waiter, in_woken);
        if (w->turn_ends > classes_now(all->node))
            return;
        list_remove(at);
        w->queued.overdue = true;
        block_waiter_pass_turn(&w->queued, 2);
    }
}

void waiters_pass_turns(struct gateway_classes *all)
{
    all->passes_turns = true;
    blocked_serve_passed(node_blocked(all->node));
    all->passes_turns = false;
    resume_held(all);
}

void waiters_forget(struct client *session)
{
    struct relation_side *side = &class_state(session)->waiters;
    LIST_EACH(&side->links, at) {
        struct waiter *w = LIST_ITEM(at, struct relation_link, in_side)->owner;
        if (w->queued.woken) {
            block_waiter_pass_turn(&w->queued, 1);
            resume_held(node_classes(session->node));
        }
        block_waiter_remove(&w->queued);
        list_remove(&w->in_woken);
        mem_free(w);
    }
    relation_unlink_side(&node_classes(session->node)->waiters, side);
}
