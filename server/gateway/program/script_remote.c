/* A script inside a transaction (see scripts.h). Other clients are served while it computes or waits for a step.
 *
 * After its first write, the calls that script_forecast.h can answer are queued. They run, with one request for their
 * new slots, before the next other call, when the queue is full, and at the end of the script. */
#include "common/assert.h"
#include "common/memory/release.h"
#include "common/num.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/clients.h"
#include "server/clients/multi.h"
#include "server/gateway/cross_shard_stats.h"
#include "server/gateway/hooks.h"
#include "server/gateway/identity.h"
#include "server/gateway/program/interpreter.h"
#include "server/gateway/program/scheduler.h"
#include "server/gateway/program/script_forecast.h"
#include "server/gateway/program/script_tokens.h"
#include "server/request/functions.h"
#include "server/request/scripting.h"

enum {
    SLICE_US = 1000,
    TIME_LIMIT_MIN_MS = 25000,
    TIME_MARGIN_MS = 5000,    /* The error must reach the gateway before its own timeout. */
    COUNTED_WAIT_US = 100000, /* A longer wait is not the script's fault, but that of a failover or another lock. */
    IDLE_ENGINE_BYTES_MAX = 1 << 20, /* with its cached scripts and garbage */
    QUEUED_CALLS_MAX = 1000,
    QUEUED_BYTES_MAX = 1 << 20,
};

static const char err_too_slow[] = "The script was stopped before its first write: it could not finish within "
                                   "gateway-timeout";
static const char err_diverged[] = SCRIPT_STOPPED "it used an undeclared key, and made other calls when it ran again";

struct remote_script {
    struct script_detour detour; /* first */
    struct run *run;
    const struct instruction *in;
    struct bytes source;
    struct decoder journal;
    uint64_t hash, journal_hash;
    bool replays, has_written, has_undeclared, allows_oom;
    int checked_db;          /* This database exists */
    unsigned checked_shards; /* on the shards below this number. */
    usec_t time; /* what TIME returns; 0 until its first call */
    usec_t suspended, resumed, spent_us;
    struct buf reply;
    struct script_forecast forecast;
    struct buf queue;         /* an array of struct instruction */
    struct arena queue_arena; /* for their arguments and keys */
    size_t queued_bytes;
};

/* ---- engines; there is always one, because a script that holds locks must not wait for another script ---- */

static struct scripting *take_engine(struct programs *p)
{
    if (p->scripts.idle_n)
        return p->scripts.idle[--p->scripts.idle_n];
    return scripting_new_apart(node_scripting(p->node), script_mark_statements);
}

static void return_engine(struct programs *p, struct scripting *engine)
{
    struct scripting_figures scripts = scripting_figures(engine);
    struct functions_figures functions = functions_figures(scripting_functions(engine));
    if (p->scripts.idle_n < IDLE_ENGINES_MAX &&
        scripts.cache_bytes + functions.engine_bytes + functions.text_bytes <= IDLE_ENGINE_BYTES_MAX)
        p->scripts.idle[p->scripts.idle_n++] = engine;
    else
        scripting_free(engine);
}

/* ---- time ---- */

static void suspend_clock(struct remote_script *s)
{
    s->suspended = clock_monotonic_us();
    s->spent_us += s->suspended - s->resumed;
}

/* A script that has written always runs to its end, even after its client has been disconnected. */
static bool is_out_of_time(const struct remote_script *s)
{
    const struct run *r = s->run;
    msec_t spent_ms = s->spent_us / 1000;
    return spent_ms > TIME_LIMIT_MIN_MS && spent_ms + TIME_MARGIN_MS > node_options(r->node)->gateway.timeout_ms &&
           !r->has_written && !tx_has_written(r->tx);
}

static void resume_clock(struct remote_script *s)
{
    s->resumed = clock_monotonic_us();
    s->spent_us += s->resumed - s->suspended < COUNTED_WAIT_US ? s->resumed - s->suspended : COUNTED_WAIT_US;
    if (s->run->outcome != RUN_OK)
        s->detour.stop = "The transaction has ended";
    else if (is_out_of_time(s))
        s->detour.stop = err_too_slow;
}

static void on_pause(struct script_detour *detour)
{
    struct remote_script *s = (struct remote_script *)detour;
    if (clock_monotonic_us() - s->resumed < SLICE_US)
        return;
    suspend_clock(s);
    run_yield(s->run);
    resume_clock(s);
}

/* ---- calls ---- */

static bool on_replay(struct script_detour *detour, const struct script_call *call, struct bytes *ret_reply)
{
    struct remote_script *s = (struct remote_script *)detour;
    if (!s->replays)
        return false;
    s->hash = scripts_hash_call(s->hash, call);
    if (s->journal.rest.n) {
        *ret_reply = decode_string(&s->journal);
        if (call->cmd && !token_is_error(*ret_reply))
            call->inner->db = multi_select(call->inner->db, call->cmd, call->argc, call->argv);
        return true;
    }
    s->replays = false;
    if (s->hash == s->journal_hash)
        return false;
    detour->stop = err_diverged;
    *ret_reply = BYTES("");
    return true;
}

/* DOCTOR names the script, and a hash tag that its declared and undeclared keys could share. */
static void note_escape(const struct remote_script *s, const struct instruction *in)
{
    struct program_stats *stats = &s->run->programs->stats;
    (void)scripts_mark_open(s->run->programs, s->in, s->source);
    scripts_name(s->in, stats->last_escaped_script);
    for (int i = 0; i < in->keys_n && s->in->keys_n; i++) {
        if (tx_shard_of(s->run->tx, in->keys[i].slot) >= 0)
            continue;
        stats->escapes = stats->escapes ? stats->escapes : cross_shard_stats_new();
        cross_shard_stats_note(stats->escapes, "eval", instruction_key(s->in, 0), instruction_key(in, i));
        return;
    }
}

/* Without slot 0, the script may lend its slots while it waits for a further lock. */
static bool has_slot_0(const struct run *r)
{
    return r->outcome == RUN_OK && tx_shard_of(r->tx, 0) >= 0;
}

static void lock_undeclared(struct remote_script *s, const struct instruction *calls, size_t n)
{
    struct run *r = s->run;
    size_t first = 0;
    while (first < n && run_has_locks(r, &calls[first]))
        first++;
    if (first == n)
        return;
    if (!s->has_undeclared)
        note_escape(s, &calls[first]);
    if (!(r->flags & TASK_OPEN) && !r->has_written)
        run_fail(r, RUN_REOPEN);
    if (!has_slot_0(r))
        script_forecast_forget(&s->forecast);
    s->has_undeclared = true;
    run_lock(r, calls + first, n - first);
    ASSERT(run_has_locks(r, &calls[n - 1]));
}

static void queue_database_check(struct run *r, unsigned shard, struct step_context context, struct bytes *ret_error)
{
    const struct step_context current = r->context;
    r->context = context;
    r->context.db = 0;
    run_queue_data(r, shard, OP_DATABASE, arena_printf(&r->arena, "%d", context.db), ret_error);
    r->context = current;
}

/* A step for the shard of slot 0 would make a script wait for syncs, so its checks are deferred while the script stays
 * in its own shard. They are not omitted, because that shard must get the same steps in a recovery by any release. */
static void send_deferred_checks(struct run *r)
{
    const struct step_context *contexts = (const void *)r->deferred_checks.p;
    for (size_t i = 0; i < r->deferred_checks.n / sizeof(*contexts); i++) {
        struct bytes error;
        queue_database_check(r, run_shard_of(r, 0), contexts[i], &error);
        run_flush(r);
        if (error.n && (!r->missing_db || contexts[i].db < r->missing_db))
            r->missing_db = contexts[i].db;
    }
    buf_done(&r->deferred_checks);
}

/* Precedes the steps of every call. */
static void acquire_slots(struct remote_script *s, const struct instruction *calls, size_t n)
{
    struct run *r = s->run;
    for (const struct instruction *in = calls; r->outcome == RUN_OK && in < calls + n; in++)
        for (int i = 0; i < in->keys_n; i++)
            tx_use(r->tx, in->keys[i].slot);
    lock_undeclared(s, calls, n);
    if (r->outcome == RUN_OK && !tx_is_at_home(r->tx))
        send_deferred_checks(r);
}

/* The shard of slot 0 admits an open script without this check if it has none of the declared keys. */
static bool has_checked_maxmemory(const struct remote_script *s, unsigned slot)
{
    struct run *r = s->run;
    unsigned shard = run_shard_of(r, slot);
    if (shard == RUN_COORDINATOR || !(r->flags & TASK_OPEN) || shard != run_shard_of(r, 0))
        return shard < r->admitted_shards;
    for (int i = 0; i < s->in->keys_n; i++)
        if (run_shard_of(r, s->in->keys[i].slot) == shard)
            return true;
    return false;
}

/* Returns a slot that the command may add data to, on a shard that has not checked maxmemory. Otherwise returns -1. */
static int find_unchecked_slot(const struct remote_script *s, const struct instruction *in)
{
    for (int i = 0; i < in->keys_n && (in->cmd->row->flags & CMD_DENY_OOM) && !s->allows_oom; i++)
        if ((in->keys[i].flags & (KEY_INSERT | KEY_UPDATE)) && !has_checked_maxmemory(s, in->keys[i].slot))
            return in->keys[i].slot;
    return -1;
}

static const struct result *call_within_maxmemory(struct remote_script *s, const struct instruction *in)
{
    struct run *r = s->run;
    int slot = find_unchecked_slot(s, in);
    struct bytes error = BYTES("");
    if (slot >= 0)
        run_queue_data(r, run_shard_of(r, (unsigned)slot), OP_ROOM, BYTES(""), &error);
    if (!s->has_written && !(r->flags & TASK_ALL_SLOTS)) { /* Nothing can be evicted while all slots are locked. */
        run_flush(r);
        if (error.n)
            return result_of(r, error);
    }
    s->has_written |= (in->cmd->row->flags & CMD_WRITE) != 0;
    const struct result *result = interpret_command(r, in);
    run_flush(r);
    if (reply_has_code(error, "OOM"))
        scripts_mark_open(r->programs, s->in, s->source)->full_slot = slot;
    return result;
}

/* LOCK checks neither a database that the script selects nor an undeclared shard. Returns an error, or NULL. */
static const struct result *check_database(struct remote_script *s, const struct instruction *in)
{
    struct run *r = s->run;
    const int db = r->context.db;
    if (db == 0 || r->outcome != RUN_OK || !(in->keys_n || instruction_needs_all_shards(in->cmd)))
        return NULL;
    if (r->missing_db && db >= r->missing_db)
        return result_of(r, BYTES("-" LACKS_DATABASE "\r\n"));
    unsigned first = db > s->checked_db ? RUN_COORDINATOR + 1 : s->checked_shards, shards = tx_shards(r->tx);
    struct bytes *errors = arena_array(&r->arena, shards, sizeof(*errors));
    for (unsigned i = first; i < shards; i++) {
        errors[i] = BYTES("");
        if (tx_is_at_home(r->tx))
            (void)buf_append(&r->deferred_checks, bytes_of(&r->context, sizeof(r->context)));
        else
            queue_database_check(r, i, r->context, &errors[i]);
    }
    run_flush(r);
    for (unsigned i = first; i < shards; i++)
        if (errors[i].n)
            return result_of(r, errors[i]);
    s->checked_db = db;
    s->checked_shards = shards;
    return NULL;
}

static bool is_declared_or_on_coordinator(const struct remote_script *s, unsigned slot)
{
    for (int i = 0; i < s->in->keys_n; i++)
        if (s->in->keys[i].slot == slot)
            return true;
    return run_shard_of(s->run, slot) == RUN_COORDINATOR;
}

/* WAIT covers all shards after such a write. */
static bool strays(const struct remote_script *s, const struct instruction *in)
{
    if (!(in->cmd->row->flags & CMD_WRITE))
        return false;
    for (int i = 0; i < in->keys_n; i++)
        if (!is_declared_or_on_coordinator(s, in->keys[i].slot))
            return true;
    return in->keys_n == 0;
}

/* ---- the queue ---- */

/* The question whether a shard has room, which is asked once per round. */
struct room_check {
    bool is_asked;
    int slot;
    struct bytes error;
};

static void run_queued(struct remote_script *s, const struct instruction *calls, size_t n)
{
    struct run *r = s->run;
    acquire_slots(s, calls, n);
    if (r->outcome != RUN_OK)
        return;
    unsigned shards = tx_shards(r->tx);
    struct room_check *checks = arena_zalloc(&r->arena, shards * sizeof(*checks));
    for (const struct instruction *in = calls; in < calls + n; in++) {
        int slot = find_unchecked_slot(s, in);
        unsigned shard = slot < 0 ? RUN_COORDINATOR : run_shard_of(r, (unsigned)slot);
        if (slot >= 0 && !checks[shard].is_asked) {
            checks[shard] = (struct room_check){ true, slot };
            run_queue_data(r, shard, OP_ROOM, BYTES(""), &checks[shard].error);
        }
        r->has_strayed = r->has_strayed || strays(s, in);
        (void)interpret_command(r, in);
    }
    run_flush(r);
    for (unsigned i = 0; i < shards; i++)
        if (reply_has_code(checks[i].error, "OOM"))
            scripts_mark_open(r->programs, s->in, s->source)->full_slot = checks[i].slot;
}

static void send_queue(struct remote_script *s)
{
    if (!s->queue.n)
        return;
    struct arena_mark mark = arena_mark(&s->run->arena);
    suspend_clock(s);
    run_queued(s, (const struct instruction *)(const void *)s->queue.p, s->queue.n / sizeof(struct instruction));
    resume_clock(s);
    arena_release(&s->run->arena, mark);
    arena_reset(&s->queue_arena);
    buf_clear(&s->queue);
    s->queued_bytes = 0;
}

static void enqueue(struct remote_script *s, const struct script_call *call)
{
    ASSERT(tx_has_written(s->run->tx)); /* A restart would lose the queue. */
    struct bytes *argv = arena_array(&s->queue_arena, (size_t)call->argc, sizeof(*argv));
    for (int i = 0; i < call->argc; i++) {
        argv[i] = arena_copy(&s->queue_arena, call->argv[i]);
        s->queued_bytes += argv[i].n + sizeof(*argv);
    }
    struct instruction in = instruction_of(&s->queue_arena, call->cmd, call->argc, argv);
    (void)buf_append(&s->queue, bytes_of(&in, sizeof(in)));
    if (s->queue.n == QUEUED_CALLS_MAX * sizeof(in) || s->queued_bytes >= QUEUED_BYTES_MAX)
        send_queue(s);
}

/* Only the first write can meet a closed gate. A new shard may lack the database, which check_database must find. */
static bool may_queue(const struct remote_script *s, const struct instruction *in)
{
    const struct run *r = s->run;
    if (r->version < 2 || r->outcome != RUN_OK || !s->has_written || !tx_has_written(r->tx))
        return false;
    if (r->context.db == 0)
        return has_slot_0(r) || run_has_locks(r, in);
    return r->context.db <= s->checked_db && s->checked_shards == tx_shards(r->tx) && run_has_locks(r, in);
}

/* ---- answering ---- */

static void call_in_steps(struct remote_script *s, const struct script_call *call, const struct instruction *in)
{
    struct run *r = s->run;
    suspend_clock(s);
    if (in->keys_n && !r->has_used_key)
        scheduler_note_first_key(r, in->keys[0].slot);
    r->has_used_key |= in->keys_n > 0;
    acquire_slots(s, in, 1);
    r->has_strayed = r->has_strayed || strays(s, in);
    const struct result *result = check_database(s, in);
    if (!result)
        result = call_within_maxmemory(s, in);
    resume_clock(s);
    if (!s->detour.stop)
        result_write(result, &s->reply);
    script_forecast_learn(&s->forecast, r->context.db, in, buf_bytes(&s->reply));
    call->inner->db = ks_db(node_keyspace(r->node), r->context.db);
}

static struct bytes answer_call(struct remote_script *s, const struct script_call *call)
{
    struct run *r = s->run;
    if (r->context.flags != (call->flags | CALL_SCRIPTED)) /* redis.set_repl must not apply to the queued calls. */
        send_queue(s);
    struct arena_mark mark = arena_mark(&r->arena);
    struct instruction in = instruction_of(&r->arena, call->cmd, call->argc, call->argv);
    ASSERT(!s->queue.n || r->context.db == db_id(call->inner->db)); /* SELECT is never queued. */
    r->context.db = db_id(call->inner->db);
    r->context.resp = call->inner->resp;
    r->context.flags = call->flags | CALL_SCRIPTED;
    r->context.reply_max = r->script_reply_max;
    s->allows_oom = call->allows_oom;
    buf_clear(&s->reply);
    if (may_queue(s, &in) && script_forecast_answer(&s->forecast, r->context.db, &in, call->ignores_reply, &s->reply)) {
        enqueue(s, call);
    } else {
        send_queue(s);
        call_in_steps(s, call, &in);
    }
    arena_release(&r->arena, mark);
    /* An empty reply raises the error of lua-memory-limit, unless the script has been stopped. */
    return s->detour.stop || bytes_eq(buf_bytes(&s->reply), REPLY_TOO_LARGE) ? BYTES("") : buf_bytes(&s->reply);
}

/* It is a step, so that a recovery gets the same time. */
static usec_t ask_time(struct remote_script *s, const struct script_call *call)
{
    int64_t seconds, microseconds;
    send_queue(s);
    s->run->context.flags = 0;
    suspend_clock(s);
    struct bytes reply =
        run_ask(s->run, RUN_COORDINATOR, OP_CALL, &(struct instruction){ .argc = 1, .argv = call->argv });
    resume_clock(s);
    (void)token_take(&reply);
    bool valid =
        num_parse_i64(token_take(&reply).text, &seconds) && num_parse_i64(token_take(&reply).text, &microseconds);
    return valid ? seconds * 1000000 + microseconds : 0;
}

static struct bytes tell_time(struct remote_script *s, const struct script_call *call)
{
    if (!s->time)
        s->time = ask_time(s, call);
    if (s->detour.stop)
        return BYTES("");
    struct writer *w = client_writer(call->inner);
    resp_array(w, 2);
    resp_bulk_i64(w, s->time / 1000000);
    resp_bulk_i64(w, s->time % 1000000);
    return client_scripted_reply(call->inner);
}

static bool on_call(struct script_detour *detour, const struct script_call *call, struct bytes *ret_reply)
{
    struct remote_script *s = (struct remote_script *)detour;
    unsigned rejected = reply_has_code(s->run->pending_error, "OOM") ? CMD_DENY_OOM : CMD_WRITE;
    if (s->run->outcome == RUN_OK && s->run->messages.n && tx_is_full(s->run->tx)) {
        detour->stop = SCRIPT_STOPPED TX_FULL_TEXT; /* A failed transaction could not publish the messages. */
        *ret_reply = BYTES("");
        return true;
    }
    if (gateway_is_rejected(call->cmd))
        *ret_reply = scripts_reject(call);
    else if (s->run->pending_error.n && !s->has_written && (call->cmd->row->flags & rejected))
        *ret_reply = s->run->pending_error;
    else if (command_is(call->cmd, "time"))
        *ret_reply = tell_time(s, call);
    else
        *ret_reply = answer_call(s, call);
    return true;
}

/* ---- running ---- */

static void prepare(struct remote_script *s)
{
    struct run *r = s->run;
    s->detour = (struct script_detour){ .replay = on_replay, .call = on_call, .pause = on_pause };
    s->detour.random = tx_seed(r->tx) * (2 * r->scripts_begun++ + 1);
    s->detour.is_rerun = r->journal.n || (list_empty(&r->tasks) && tx_has_written(r->tx)); /* late, or recovered */
    s->resumed = clock_monotonic_us();
    s->checked_db = r->context.db;
    s->checked_shards = r->admitted_shards;
    if (!r->journal.n)
        return;
    s->journal.rest = r->journal;
    s->detour.random = decode_number(&s->journal, UINT64_MAX);
    s->time = (usec_t)decode_number(&s->journal, INT64_MAX);
    s->journal_hash = decode_number(&s->journal, UINT64_MAX);
    s->replays = s->has_undeclared = s->has_written = r->has_written = true;
}

static struct bytes run_for(struct remote_script *s, struct client *caller)
{
    struct run *r = s->run;
    const struct step_context outside = r->context;
    struct scripting *engine = take_engine(r->programs);
    client_scripted_begin(caller, outside.resp);
    struct call call = { .argc = s->in->argc,
                         .argv = s->in->argv,
                         .w = client_writer(caller),
                         .cmd = s->in->cmd,
                         .db = ks_db(node_keyspace(r->node), outside.db),
                         .client = caller,
                         .node = r->node };
    prepare(s);
    scripting_run_apart(engine, &call, s->source, s->in->keys_n, &s->detour);
    buf_release(&s->reply);
    return_engine(r->programs, engine);
    send_queue(s);
    r->context = outside;
    if ((s->replays || s->detour.stop) && s->detour.stop != err_too_slow && r->outcome == RUN_OK)
        r->programs->stats.stopped_scripts++;
    if (s->replays && !s->detour.stop)
        return arena_printf(&r->arena, "-ERR %s\r\n", err_diverged);
    return arena_copy(&r->arena, client_scripted_reply(caller));
}

struct bytes scripts_run(struct run *r, const struct instruction *in, struct bytes source)
{
    if (!source.n) {
        struct bytes found = run_ask(r, RUN_COORDINATOR, OP_SOURCE, in);
        if (!found.n || found.p[0] != '+')
            return found;
        source = bytes_of(found.p + 1, found.n - 1);
    }
    run_flush(r); /* The replies to earlier commands must not be in the part of the arena that each call releases. */
    struct client *caller = r->outcome == RUN_OK ? gateway_identity_client(r->node, r->context.identity) : NULL;
    if (!caller) {
        run_fail(r, RUN_LOST);
        return BYTES("");
    }
    struct remote_script s = { .run = r, .in = in, .source = source };
    s.reply = s.queue = BUF_INIT(BUF_UNLIMITED);
    script_forecast_init(&s.forecast);
    struct bytes reply = run_for(&s, caller);
    ASSERT(!s.queue.n);
    script_forecast_done(&s.forecast);
    arena_done(&s.queue_arena);
    buf_done(&s.queue);
    gateway_identity_client_free(caller);
    return reply;
}
