/* Decides which requests run as programs, and turns them into tasks (see task.h). */
#include "server/gateway/program/task.h"

#include "cluster/gateway/tx_sets.h"
#include "common/memory/alloc.h"
#include "common/sizes.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/multi.h"
#include "server/clients/wait.h"
#include "server/gateway/classes/classes.h"
#include "server/gateway/hooks.h"
#include "server/gateway/identity.h"
#include "server/gateway/inner.h"
#include "server/gateway/program/scheduler.h"
#include "server/gateway/session.h"
#include "server/keyspace/locks.h"
#include "server/request/gates.h"
#include "server/request/scripting.h"

enum { LOCKED_KEYS_MAX = 4096 }; /* A larger request locks whole slots. */

struct task_wait {
    struct wait wait;
    struct task *task; /* NULL once it has written its reply */
};

static void release(struct wait *w)
{
    struct task *task = ((struct task_wait *)w)->task;
    if (!task)
        return;
    task->session = NULL;
    if (task->run && task->run->reads)
        reading_cancel(task->run->reads);
    else if (list_linked(&task->in_queue))
        scheduler_orphan(task);
}

static const struct wait_kind waits_for_task = { .size = sizeof(struct task_wait), .release = release };

bool gateway_program_awaits_start(const struct client *session)
{
    const struct task_wait *w = wait_of(session, &waits_for_task);
    return w && w->task && (!w->task->run || w->task->run->is_locking);
}

size_t gateway_program_memory(const struct client *session)
{
    const struct task_wait *w = wait_of(session, &waits_for_task);
    if (!w || !w->task)
        return 0;
    const struct run *r = w->task->run;
    return (w->task->text.n ? w->task->text.n : w->task->size) + (r && r->reads ? reading_memory(r->reads) : 0);
}

/* ---- building ---- */

/* Returns the source, or nothing if the program has to look it up when it gets there. */
static struct bytes add_script(struct task *task, struct node *node, const struct instruction *in)
{
    struct bytes source = BYTES("");
    task->flags |= TASK_SCRIPT | TASK_ALONE;
    (void)scripts_find_source(node, in, &source);
    if (scripts_is_open(node->programs, in, source, task->flags & TASK_EXEC))
        task->flags |= TASK_OPEN;
    if ((task->flags & TASK_OPEN) || !scripts_locks_keys(node->programs, in, source))
        task->flags |= TASK_WHOLE_SLOTS;
    task->script = scripts_fingerprint(in, source);
    const struct open_script *open = scripts_find_open(&node->programs->scripts, task->script);
    task->checks_full_slot = open && open->full_slot >= 0;
    if (task->checks_full_slot)
        slot_list_add(&task->slots, (uint16_t)open->full_slot);
    if (!(in->cmd->row->flags & CMD_READ) &&
        (scripting_flags(node_scripting(node), in->cmd, in->argv) & SCRIPT_SAYS_NOTHING))
        task->flags |= TASK_MAY_WRITE;
    return task->flags & TASK_ALL_SLOTS ? BYTES("") : source; /* An earlier command may load or flush scripts. */
}

static void lock_key(struct task *task, uint64_t key)
{
    if (task->keys.n < LOCKED_KEYS_MAX * sizeof(key))
        (void)buf_append(&task->keys, bytes_of(&key, sizeof(key)));
    else
        task->flags |= TASK_WHOLE_SLOTS;
}

/* The first two keys in different slots represent the request in the advice on hash tags. */
static void add_key(struct task *task, const struct command_entry *request, struct bytes key, uint16_t slot)
{
    if (!task->first_key.p) {
        task->first_key = key;
        task->first_slot = slot;
    } else if (!task->crosses_slots && slot != task->first_slot) {
        task->crosses_slots = true;
        programs_note_cross_slots(task->programs, request, task->first_key, key);
    }
    slot_list_add(&task->slots, slot);
    lock_key(task, tx_key(slot, key));
}

/* A fast command reads at most one element of a collection per argument. Zero elements stand for a removal. */
static void add_batch_keys(struct task *task, const struct call *c, const struct instruction *in, bool removes)
{
    uint64_t elements = in->cmd->row->flags & CMD_FAST ? (uint64_t)in->argc : UINT32_MAX;
    for (int i = 0; i < in->keys_n; i++) {
        encode_number(&task->check, in->keys[i].slot);
        encode_number(&task->check, (uint64_t)db_id(c->db));
        encode_number(&task->check, removes ? 0 : elements);
        encode_string(&task->check, instruction_key(in, i));
    }
}

static void add_command(struct task *task, struct call *c, const struct command_entry *cmd, int argc,
                        const struct bytes *argv)
{
    struct instruction in = instruction_of(c->arena, cmd, argc, argv);
    unsigned flags = gate_command_flags(c->node, cmd, argc, argv);
    enum pattern_reach patterns = instruction_patterns(cmd, argc, argv);
    if (patterns == PATTERNS_ANY_SLOT) /* This matters only if the task takes locks. */
        task->flags |= TASK_ALL_SLOTS;
    if (patterns)
        task->flags |= TASK_ALONE | TASK_WHOLE_SLOTS;
    if (instruction_sorts_without_store(cmd, argc, argv)) {
        argv = in.argv = memcpy(arena_array(c->arena, (size_t)argc, sizeof(*argv)), argv, (size_t)argc * sizeof(*argv));
        in.argv[0] = BYTES("SORT_RO");
        cmd = command_find_original(argv[0]);
    }
    for (int i = 0; i < in.keys_n; i++)
        add_key(task, task->flags & TASK_BATCH ? cmd : c->cmd, instruction_key(&in, i), in.keys[i].slot);
    bool removes = instruction_may_remove(&in);
    if ((task->flags & TASK_BATCH) && (removes || !(flags & CMD_WRITE)))
        add_batch_keys(task, c, &in, removes);
    if (removes && gateway_respects_turns(c->client))
        task->flags |= TASK_REMOVES;
    task->flags |= (flags & CMD_WRITE ? TASK_WRITES : 0) | (flags & CMD_DENY_OOM ? TASK_GROWS : 0);
    if (!instruction_needs_no_locks(cmd))
        task->flags |= TASK_LOCKS;
    if (instruction_needs_all_shards(cmd))
        task->flags |= TASK_ALL_SLOTS | TASK_LOCKS | TASK_ALONE;
    if ((flags & CMD_WRITE) && cmd->parent && command_is(cmd->parent, "function"))
        task->flags |= TASK_LIBRARIES;
    if (command_routing(cmd) == ROUTING_BORROWED && instruction_crosses_slots(&in))
        task->flags |= TASK_ALONE; /* A transaction keeps the copied values of all its tasks until it ends. */
    int db = db_id(multi_select(c->db, cmd, argc, argv));
    task->last_db = db > task->last_db ? db : task->last_db;
    encode_strings(&task->text, argc, argv);
    encode_string(&task->text, flags & CMD_SCRIPT ? add_script(task, c->node, &in) : BYTES(""));
}

static void add_transaction(struct task *task, struct call *c)
{
    struct command_entry *cmd;
    const struct kept *queued;
    task->flags |= TASK_EXEC;
    for (int i = 0; (queued = multi_at(c->client, i, &cmd)); i++)
        add_command(task, c, cmd, queued->argc, queued->argv);
    const uint64_t *keys;
    size_t keys_n = gateway_session_watched_keys(c->client, &keys);
    for (size_t i = 0; i < keys_n; i++)
        lock_key(task, keys[i]);
    const struct gateway_watch *watches;
    for (size_t i = 0, n = gateway_session_watches(c->client, &watches); i < n; i++) {
        task->flags |= TASK_LOCKS | TASK_ALONE | (keys_n ? 0 : TASK_WHOLE_SLOTS);
        slot_list_add(&task->slots, (uint16_t)watches[i].slot);
        encode_number(&task->check, watches[i].stamp);
        encode_number(&task->check, watches[i].slot);
    }
}

/* The gateway has checked these requests as it does before it forwards one. Returns false if one is unknown here. */
static bool add_batch(struct task *task, struct call *c)
{
    for (struct bytes note = gateway_session_note(c->client); note.n;) {
        int64_t argc = token_take(&note).n;
        if (argc < 1 || (uint64_t)argc > least(note.n, INT32_MAX))
            return false;
        struct bytes *argv = arena_array(c->arena, (size_t)argc, sizeof(*argv));
        for (int i = 0; i < argc; i++) {
            struct resp_token token = token_take(&note);
            if (token.kind != '$')
                return false;
            argv[i] = token.text;
        }
        const struct command_entry *cmd = command_resolve_whole(argv, (int)argc);
        if (!cmd || !command_arity_ok(cmd->row, (int)argc) || !instruction_is_supported(cmd))
            return false;
        task->first_key.p = NULL; /* In the advice on hash tags, each part is a request of its own. */
        task->crosses_slots = false;
        add_command(task, c, cmd, (int)argc, argv);
        bool spans = task->crosses_slots && gateway_slots_of(c->client, cmd, (int)argc, argv).several_shards;
        task->spanning_parts += spans;
        task->has_spanning_write |= spans && (cmd->row->flags & CMD_WRITE);
    }
    return true;
}

static void add_context(struct task *task, const struct client *session, size_t reply_max)
{
    struct buf identity = BUF_INIT(BUF_UNLIMITED);
    gateway_identity_write(session, &identity);
    const struct options *o = node_options(session->node);
    struct step_context context = {
        .identity = buf_bytes(&identity),
        .db = db_id(session->db),
        .resp = session->resp,
        .reply_max = reply_max == BUF_IF_ANY ? 0 : reply_max,
    };
    step_context_encode(&task->text, &context);
    encode_number(&task->text, o->process.lua_memory_limit);
    buf_done(&identity);
}

static struct task *begin_task(struct call *c, struct bytes journal, size_t reply_max)
{
    struct task *task = mem_zalloc(sizeof(*task));
    task->text = task->slots = task->keys = task->check = BUF_INIT(BUF_UNLIMITED);
    task->programs = c->node->programs;
    task->last_db = db_id(c->db);
    task->arrived = gateway_session_arrival(c->client);
    add_context(task, c->client, least(reply_max, client_reply_max(c->client)));
    encode_string(&task->text, journal);
    return task;
}

static void suspend_call(struct task *task, struct call *c)
{
    wait_end(c->client);     /* Dispatch holds the session of a slow script, */
    if (call_may_block(c)) { /* which may have closed since. */
        ((struct task_wait *)wait_in_call(c, &waits_for_task))->task = task;
        task->session = c->client;
        client_memory_changed(c->client);
    }
}

struct task *task_new(struct call *c, struct bytes journal)
{
    struct task *task = begin_task(c, journal, BUF_IF_ANY);
    (void)buf_reserve(&task->text, c->client->running_bytes + multi_request_bytes(c->client));
    if (command_is_exec(c->cmd))
        add_transaction(task, c);
    else
        add_command(task, c, c->cmd, c->argc, c->argv);
    suspend_call(task, c);
    return task;
}

/* ---- ending ---- */

static void task_free(struct task *task)
{
    buf_done(&task->text);
    buf_done(&task->slots);
    buf_done(&task->keys);
    buf_done(&task->check);
    buf_done(&task->reply);
    mem_free(task);
}

void task_reply(struct task *task, struct bytes reply)
{
    if (task->session && bytes_eq(reply, REPLY_TOO_LARGE)) {
        client_close_oversized(task->session, 0);
        task_abandon(task);
        return;
    }
    if (task->session) {
        if ((task->flags & TASK_BATCH) && (token_is_error(reply) || token_peek(reply).null))
            reply = REPLY_SEPARATELY; /* It must not count as an error. */
        if (!bytes_eq(reply, REPLY_SEPARATELY))
            node_gateway(task->programs->node)->stats.spanning += task->spanning_parts;
        bool failed = token_is_error(reply);
        bool shares = (task->flags & TASK_LIBRARIES) && !failed && !token_peek(reply).null;
        if (reply.p == task->reply.p)
            gateway_session_take_reply(task->session, &task->reply);
        else
            writer_append(client_writer(task->session), reply);
        ((struct task_wait *)task->session->wait)->task = NULL;
        if (!shares || !gateway_share_libraries(task->session))
            wait_finish(task->session->wait, failed);
    }
    task_free(task);
}

void task_reroute(struct task *task)
{
    if (task->session) {
        gateway_session_refuse(task->session);
        wait_finish(task->session->wait, false);
    }
    task_free(task);
}

void task_redirect(struct task *task, unsigned slot)
{
    if (task->session) {
        gateway_session_ask_owner(task->session, slot);
        wait_finish(task->session->wait, false);
    }
    task_free(task);
}

void task_abandon(struct task *task)
{
    struct client *session = task->session;
    if (session) {
        client_close(session);
        wait_end(session);
    }
    task_free(task);
}

/* ---- handlers ---- */

static void handle_as_program(struct call *c)
{
    scheduler_submit(c->node->programs, task_new(c, BYTES("")));
}

void gateway_run_batch(struct call *c)
{
    struct task *task = begin_task(c, BYTES(""), instruction_only_reads(c->cmd) ? BATCH_READ_BYTES_MAX : BUF_IF_ANY);
    task->flags = TASK_BATCH | TASK_EXEC;
    if (add_batch(task, c)) {
        suspend_call(task, c);
        scheduler_submit(c->node->programs, task);
    } else {
        writer_append(c->w, REPLY_SEPARATELY);
        task_free(task);
    }
}

/* The script has not waited for a slot of which only other keys are locked. */
static bool may_meet_locked_key(struct node *node, const struct instruction *in, struct bytes source)
{
    return in->keys_n && ks_slot_is_locked(node_keyspace(node), in->keys[0].slot) &&
           !scripts_locks_keys(node->programs, in, source);
}

static void handle_script(struct call *c, bool spans)
{
    struct instruction in = instruction_of(c->arena, c->cmd, c->argc, c->argv);
    struct bytes source;
    if (in.keys_n == 0) /* scheduler_note_first_key has sent it here, and not the source of a migration. */
        c->client->flags &= ~(unsigned)CLIENT_ASKING;
    if (!scripts_find_source(c->node, &in, &source)) {
        c->cmd->row->handler(c); /* It replies with the error. */
    } else if (spans || scripts_is_open(c->node->programs, &in, source, false) ||
               may_meet_locked_key(c->node, &in, source)) {
        scripting_show(c);
        handle_as_program(c);
    } else {
        scripts_run_locally(c, &in);
    }
}

static void handle_spanning_script(struct call *c)
{
    handle_script(c, true);
}

static void handle_local_script(struct call *c)
{
    handle_script(c, false);
}

static const struct command_entry *find_unsupported(const struct client *session)
{
    struct command_entry *cmd;
    for (int i = 0; multi_at(session, i, &cmd); i++)
        if (!instruction_is_supported(cmd))
            return cmd;
    return NULL;
}

static void reject_transaction(struct call *c)
{
    resp_errorf(c->w, "EXECABORT Transaction discarded because of: the gateway port allows '%s' only outside of MULTI",
                find_unsupported(c->client)->full_name);
}

static bool may_leave_shard(void *unused, const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    return (cmd->row->flags & CMD_SCRIPT) || instruction_needs_all_shards(cmd) || instruction_patterns(cmd, argc, argv);
}

gateway_handler *gateway_program_handler(struct client *session, const struct command_entry *cmd, int argc,
                                         const struct bytes *argv, bool spans)
{
    if (command_is_exec(cmd)) {
        if (multi_state(session) != MULTI_OPEN || !(spans || multi_any(session, may_leave_shard, NULL)))
            return NULL;
        return find_unsupported(session) ? reject_transaction : handle_as_program;
    }
    if (cmd->row->flags & CMD_SCRIPT)
        return spans ? handle_spanning_script : handle_local_script;
    return spans ? handle_as_program : NULL;
}
