/* The clients and the network of simulated transactions (see tx_play.h).
 *
 * Messages take the path of the client port, so its faults apply to them. As in the model, they are also reordered and
 * lost, and a copy of any message may arrive at any node much later. */
#include "tests/sim/excuses.h"
#include "tests/sim/tx_inner.h"

#include "common/memory/alloc.h"
#include "tests/sim/strong_play.h"

enum { POLL_MS = 100, STRAY_MS = 1500, END_MS = 100 * 1000 }; /* A recovered script can wait for a minute. */

/* The tag of a timer is a packet's address, or one of these plus DEEDS times an argument. */
enum deed { DEED_DELIVER, DEED_TURN, DEED_POLL, DEED_REQUEST, DEED_READ, DEEDS = 8 };

static int any_below(struct tx_play *t, int n)
{
    return (int)world_between(t->w, 0, (uint64_t)n - 1);
}

static void after(struct tx_play *t, msec_t ms, enum deed deed, uint64_t argument)
{
    world_timer(t->w, t->host, world_now(t->w) + ms, argument * DEEDS + deed);
}

static msec_t any_delay(struct tx_play *t)
{
    return 1 + any_below(t, (int)t->delay_max);
}

/* ---- turns ---- */

void tx_play_wake(struct tx_node *n, msec_t at)
{
    msec_t now = world_now(n->t->w);
    at = at > now ? at : now + 1;
    if (n->armed > now && n->armed <= at)
        return;
    n->armed = at;
    after(n->t, at - now, DEED_TURN, (uint64_t)n->member);
}

static void turn(struct tx_node *n)
{
    if (tx_node_begin_turn(n))
        tx_node_end_turn(n);
}

/* Strong mode has the same limits for transactions as for single keys. */
static void note_limits(struct tx_play *t)
{
    for (int a = 0; a < ACCOUNTS && !t->may_lose_writes && t->p->faults_from; a++)
        t->may_lose_writes = strong_checks_suspended(t->p->strong->checks, account_key(a));
}

/* Notices new roles, and the ends of freezes and pauses. */
static void poll(struct tx_play *t)
{
    note_limits(t);
    for (int i = 0; i < t->p->n && t->p->faults_from; i++)
        if (!tx_node_is_idle(&t->nodes[i]))
            turn(&t->nodes[i]);
    after(t, POLL_MS, DEED_POLL, 0);
}

/* ---- the network ---- */

static void transmit(struct tx_play *t, struct packet *p, msec_t delay)
{
    list_push_back(&t->in_flight, &p->in_list);
    after(t, delay, DEED_DELIVER, (uintptr_t)p / DEEDS);
}

static void send_message(struct tx_play *t, struct packet *p)
{
    const struct path *path = world_path(t->w, node_host(t->nodes[p->from].data), node_host(t->nodes[p->to].data));
    transmit(t, p, any_delay(t) + (path->lagging_until > world_now(t->w) ? path->lag_ms : 0));
    if (t->calm || !world_chance(t->w, t->stray_percent))
        return;
    struct packet *copy = mem_dup(p, sizeof(*p) + p->n);
    copy->to = -1;
    transmit(t, copy, STRAY_MS + any_delay(t));
}

static void deliver(struct tx_play *t, struct packet *p)
{
    list_remove(&p->in_list);
    for (int i = 0; i < t->p->n; i++) {
        struct tx_node *from = &t->nodes[p->from], *to = &t->nodes[i];
        if (p->to >= 0 ? i != p->to : i == p->from || !play_is_master(t->p, i))
            continue;
        if (!play_is_up(t->p, i))
            tx_node_lose_link(from, i);
        else if (world_reaches(t->w, node_host(from->data), node_host(to->data)) &&
                 (t->calm || !world_chance(t->w, t->loss_percent)))
            tx_node_receive(to, p);
    }
    mem_free(p);
}

/* ---- clients ---- */

static int any_account(struct tx_play *t)
{
    int key = account_key(t->first_account + any_below(t, t->accounts_n));
    return key + (t->shares_slots ? MOVING_KEYS * any_below(t, 2) : 0);
}

/* Begins an event loop iteration on any node that considers itself the account's owner. */
static struct tx_node *reach_owner(struct tx_play *t, int account)
{
    for (int i = 0, first = any_below(t, t->p->n); i < t->p->n; i++) {
        struct tx_node *n = &t->nodes[(first + i) % t->p->n];
        if (!tx_node_serves(n, account) || !tx_node_begin_turn(n))
            continue;
        if (tx_node_serves(n, account))
            return n;
        tx_node_end_turn(n);
    }
    return NULL;
}

static void request(struct tx_play *t)
{
    struct program p = { 0 };
    do
        p.kind = (enum program_kind)any_below(t, PROGRAM_KINDS);
    while (!(t->kinds >> p.kind & 1));
    bool avoids_conflicts = t->shares_slots && world_chance(t->w, 60); /* It keeps to one account of each slot. */
    int offset = MOVING_KEYS * any_below(t, 2);
    p.kind = avoids_conflicts ? PROGRAM_BATCH : p.kind;
    p.n = p.kind == PROGRAM_PLAIN ? 1 : 2 + any_below(t, OPERATIONS_MAX - 1);
    for (int i = 0; i < p.n; i++)
        p.accounts[i] = avoids_conflicts ? account_key(any_account(t)) + offset : any_account(t);
    struct tx_node *n = t->p->faults_over ? NULL : reach_owner(t, p.accounts[0]);
    if (!n)
        return;
    bool writes_at_once = p.kind == PROGRAM_PLAIN || p.kind == PROGRAM_LATE;
    if (!writes_at_once || !tx_is_locked(n->machine, account_slot(n, p.accounts[0]))) {
        int number = tx_history_add(t->history, p);
        if (number >= 0)
            tx_programs_submit(n, number);
    }
    tx_node_end_turn(n);
}

/* A ticket names one of the two accounts in one attempt of one reader. */
static struct reader *reader_of(struct tx_play *t, int ticket)
{
    struct reader *r = &t->readers[ticket / 2 % READERS];
    return ticket / 2 / READERS == r->attempt ? r : NULL;
}

static void begin_round(struct tx_play *t, struct reader *r)
{
    r->awaited = 2;
    for (int i = 0; i < 2; i++)
        after(t, any_delay(t) * (1 + 3 * any_below(t, 2)), DEED_READ,
              (uint64_t)((r->attempt * READERS + (r - t->readers)) * 2 + i));
}

static void begin_read(struct tx_play *t, struct reader *r)
{
    r->attempt++;
    if (r->attempts_left-- == 0)
        return;
    memcpy(r->known_before, r->known, sizeof(r->known));
    r->needs_confirmation = r->confirms = false;
    for (int i = 0; i < 2; i++)
        r->reads[i] = (struct account_read){ .account = any_account(t), .began = world_now(t->w) };
    begin_round(t, r);
}

static void serve_read(struct tx_play *t, int ticket)
{
    struct reader *r = reader_of(t, ticket);
    int i = ticket % 2, account = r ? r->reads[i].account : 0;
    struct tx_node *n = r ? reach_owner(t, account) : NULL;
    if (!n)
        return;
    if (!n->changes)
        changes_begin(n->changes = mem_zalloc(sizeof(*n->changes)), prng_u64(world_prng(t->w)));
    struct packet answer = { .kind = PACKET_READ, .to = ticket, .changes = n->changes->count };
    answer.read = (struct account_read){ account, n->accounts[account], world_now(t->w) };
    struct changes_key key = { account_slot(n, account), (uint16_t)account };
    answer.has_changed = changes_key_since(n->changes, key, r->confirms ? r->counts[i] : r->known_before[n->member]);
    if (!tx_is_locked(n->machine, key.slot) && (!r->confirms || n->member == r->members[i]))
        tx_node_output(n, &answer, BYTES(""));
    else if (!r->confirms && world_chance(t->w, 80)) /* The request may just as well have been slower. */
        after(t, any_delay(t), DEED_READ, (uint64_t)ticket);
    else
        begin_read(t, r);
    tx_node_end_turn(n);
}

static void take_read(struct tx_play *t, struct packet *answer)
{
    struct reader *r = reader_of(t, answer->to);
    int i = answer->to % 2;
    answer->read.ended = world_now(t->w);
    tx_history_read(t->history, answer->read);
    if (!r)
        return;
    r->known[answer->from] = answer->changes;
    if (r->confirms && answer->has_changed) {
        begin_read(t, r);
        return;
    }
    if (!r->confirms) {
        r->reads[i].value = answer->read.value;
        r->members[i] = answer->from;
        r->counts[i] = answer->changes;
        r->needs_confirmation |= answer->has_changed;
    }
    if (--r->awaited > 0)
        return;
    if (r->needs_confirmation && !r->confirms) {
        r->confirms = true;
        begin_round(t, r);
        return;
    }
    tx_history_snapshot(t->history, r->reads);
    begin_read(t, r);
}

void tx_play_release(struct tx_play *t, struct packet *p)
{
    if (p->kind == PACKET_MESSAGE) {
        send_message(t, p);
        return;
    }
    if (p->kind == PACKET_READ) {
        take_read(t, p);
    } else {
        tx_history_program(t->history, p->to)->outcome = p->outcome;
        tx_history_program(t->history, p->to)->answered_at = world_now(t->w);
    }
    mem_free(p);
}

void tx_play_serve(struct tx_play *t)
{
    if (!t)
        return;
    note_limits(t);
    if (!t->p->faults_from || t->p->faults_over || !world_chance(t->w, (unsigned)t->p->write_gap / 20))
        return;
    for (int i = any_below(t, 4); i >= 0; i--)
        after(t, any_delay(t), DEED_REQUEST, 0);
    for (int i = 0; i < READERS && !t->may_lose_writes && !t->p->strong->wild_clocks; i++) {
        t->readers[i].attempts_left = 1 + any_below(t, 6);
        begin_read(t, &t->readers[i]);
    }
}

/* ---- a run ---- */

static void on_timer(void *self, uint64_t tag)
{
    struct tx_play *t = self;
    int argument = (int)(tag / DEEDS);
    if (tag % DEEDS == DEED_DELIVER)
        deliver(t, (struct packet *)(uintptr_t)tag);
    else if (tag % DEEDS == DEED_POLL)
        poll(t);
    else if (tag % DEEDS == DEED_REQUEST)
        request(t);
    else if (tag % DEEDS == DEED_READ)
        serve_read(t, argument);
    else if (t->nodes[argument].armed == world_now(t->w))
        turn(&t->nodes[argument]);
}

static void do_nothing(void *self)
{
}

struct tx_play *tx_play_new(struct play *p)
{
    static const struct host_ops ops = { .booted = do_nothing, .crashed = do_nothing, .timer = on_timer };
    struct tx_play *t = mem_zalloc(sizeof(*t));
    t->p = p;
    t->w = p->w;
    t->history = tx_history_new(p->w);
    t->blocks = t->records = BUF_INIT(BUF_UNLIMITED);
    list_init(&t->in_flight);
    t->may_lose_writes = play_mode != PLAY_STRONG;
    t->kinds = 2 + (unsigned)any_below(t, (1 << PROGRAM_KINDS) - 2);
    t->stray_percent = world_chance(t->w, 30) ? 40 : 0;
    t->loss_percent = world_chance(t->w, 25) ? 5 : 0;
    t->crashes = world_chance(t->w, 25);
    t->first_account = any_below(t, MOVING_KEYS);
    t->accounts_n = 2 + any_below(t, MOVING_KEYS - 1);
    t->shares_slots = world_chance(t->w, 50);
    t->old_percent = world_chance(t->w, 15) ? 50 : 0;
    t->delay_max = (msec_t)4 << 2 * any_below(t, 3);
    for (int i = 0; i < p->n; i++)
        tx_node_init(&t->nodes[i], t, i);
    t->host = world_host(p->w, "gateway", &ops, t);
    world_boot(p->w, t->host);
    poll(t);
    return t;
}

static void describe(void *ctx, const struct tx_view *v)
{
    const struct tx_node *n = ctx;
    world_trace(n->t->w, node_host(n->data), "has transaction %llx-%llu of slot %u: %s", (unsigned long long)v->term,
                (unsigned long long)v->number, v->coordinator_slot, v->state);
}

/* Returns the number of accounts that have an owner, and a master that still has work or records. */
static int survey(struct tx_play *t, account_value ret_values[ACCOUNTS], struct tx_node **ret_busy)
{
    unsigned served = 0;
    *ret_busy = NULL;
    for (struct tx_node *n = t->nodes; n < t->nodes + t->p->n; n++) {
        turn(n);
        if (n->mode == TX_SERVING && (tx_deadline(n->machine) != INT64_MAX || tx_stats(n->machine)->entries))
            *ret_busy = n;
        for (int a = 0; a < ACCOUNTS; a++) {
            served |= (unsigned)tx_node_serves(n, a) << a;
            ret_values[a] = tx_node_serves(n, a) ? n->accounts[a] : ret_values[a];
        }
    }
    return __builtin_popcount(served);
}

/* If a slot has no owner at the end, the run has hit a limit of the cluster that needs an operator. */
static void check_end(struct tx_play *t, struct run_result *result)
{
    account_value final[ACCOUNTS] = { 0 };
    struct tx_node *busy;
    t->calm = true;
    for (msec_t waited = 0;; waited += POLL_MS) {
        bool served = survey(t, final, &busy) == ACCOUNTS;
        if (served && !busy)
            break;
        if (waited > END_MS && !served)
            return excuse_run(t->w, "transactions were not checked because a slot had no owner");
        if (waited > END_MS) {
            tx_each(busy->machine, describe, busy);
            world_fail(t->w, "tx-never-ends", "node %d still has a transaction or a record", busy->member);
        }
        play_for(t->p, POLL_MS);
    }
    note_limits(t);
    result->ended_runs = 1;
    if (!t->may_lose_writes)
        result->transactions = tx_history_check(t->history, final);
    else
        excuse_run(t->w, "transactions were not checked because the run could lose writes");
}

void tx_play_finish(struct tx_play *t, struct run_result *result)
{
    if (!t)
        return;
    check_end(t, result);
    for (int i = 0; i < t->p->n; i++)
        tx_node_done(&t->nodes[i]);
    for (struct list_node *at; (at = list_pop_front(&t->in_flight));)
        mem_free(LIST_ITEM(at, struct packet, in_list));
    tx_history_free(t->history);
    buf_done(&t->blocks);
    buf_done(&t->records);
    t->p->crew->transactions = NULL;
    mem_free(t);
}
