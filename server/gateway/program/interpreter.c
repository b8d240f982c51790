/* See interpreter.h. */
#include "server/gateway/program/interpreter.h"

#include "common/glob.h"
#include "server/base/parts.h"
#include "server/clients/multi.h"
#include "server/gateway/merge.h"
#include "server/gateway/program/borrowed.h"
#include "server/gateway/program/postponed.h"
#include "server/gateway/program/task.h"
#include "server/gateway/program/scripts.h"

/* ---- results ---- */

struct result *result_new(struct run *r, const struct instruction *in, int parts)
{
    struct result *result = arena_alloc(&r->arena, sizeof(*result) + (size_t)parts * sizeof(struct bytes));
    *result = (struct result){ .in = *in, .n = parts };
    return result;
}

struct result *result_of(struct run *r, struct bytes reply)
{
    struct result *result = result_new(r, &(struct instruction){ 0 }, 1);
    result->parts[0] = reply;
    return result;
}

struct result *result_of_op(struct run *r, unsigned shard, enum op_kind kind, const struct instruction *in)
{
    struct result *result = result_new(r, in, 1);
    run_queue(r, shard, kind, in->argc, in->argv, BYTES(""), &result->parts[0]);
    return result;
}

void result_write(const struct result *result, struct buf *out)
{
    for (int i = 0; i < result->n && result->in.keys_n; i++) {
        if (token_is_error(result->parts[i])) {
            (void)buf_append(out, result->parts[i]);
            return;
        }
    }
    if (result->merge)
        result->merge(result, out);
    else
        (void)buf_append(out, result->parts[0]);
}

static void merge_by_rule(const struct result *result, struct buf *out)
{
    merge_replies(result->in.cmd, result->in.argc, result->in.argv, result->parts, (size_t)result->n, out);
}

void result_merge_elements(const struct result *result, struct buf *out)
{
    int elements = 0;
    char type = '*';
    for (int i = 0; i < result->n; i++) {
        struct resp_token header = token_peek(result->parts[i]);
        if (header.null)
            continue;
        type = header.kind;
        elements++;
    }
    if (elements == 0) {
        (void)buf_append(out, result->parts[0]);
        return;
    }
    token_put(out, type, elements);
    for (int i = 0; i < result->n; i++) {
        struct bytes part = result->parts[i];
        (void)token_take(&part);
        (void)buf_append(out, part);
    }
}

/* ---- commands ---- */

/* Each key gets its own command, so that no effect names two slots even if a migration begins in the meantime. */
static struct result *split(struct run *r, const struct instruction *in)
{
    int width = in->cmd->row->keys.step, shared = command_arguments_after_keys(in->cmd->row);
    if (in->argc != 1 + width * in->keys_n + shared)
        return result_of_op(r, RUN_COORDINATOR, OP_CHECK, in);
    struct result *result = result_new(r, in, in->keys_n);
    struct bytes *argv = arena_array(&r->arena, 1 + (size_t)width + (size_t)shared, sizeof(*argv));
    argv[0] = in->argv[0];
    memcpy(argv + 1 + width, in->argv + in->argc - shared, (size_t)shared * sizeof(*argv));
    for (int i = 0; i < in->keys_n; i++) {
        memcpy(argv + 1, in->argv + in->keys[i].index, (size_t)width * sizeof(*argv));
        run_queue(r, run_shard_of(r, in->keys[i].slot), OP_CALL, 1 + width + shared, argv, BYTES(""),
                  &result->parts[i]);
        run_flush_if_large(r);
    }
    result->merge = in->cmd->row->merge == MERGE_BY_KEY ? result_merge_elements : merge_by_rule;
    return result;
}

/* Version 0.3.0 sent this to every shard, and a recovery must repeat its steps. Only the first reply is used. */
static bool reads_maxmemory(const struct instruction *in)
{
    for (int i = 2; i < in->argc && in->cmd->parent && strcmp(in->cmd->full_name, "config|get") == 0; i++)
        if (glob_match_nocase(in->argv[i], BYTES("maxmemory")))
            return true;
    return false;
}

static struct result *without_keys(struct run *r, const struct instruction *in)
{
    if (command_routing(in->cmd) == ROUTING_CURSOR)
        return interpret_scan(r, in);
    if ((instruction_needs_all_shards(in->cmd) || ((r->flags & TASK_ALL_SLOTS) && reads_maxmemory(in))) && r->tx) {
        struct result *result = result_new(r, in, (int)tx_shards(r->tx));
        for (int i = 0; i < result->n; i++)
            run_queue(r, (unsigned)i, OP_CALL, in->argc, in->argv, BYTES(""), &result->parts[i]);
        result->merge = merge_by_rule;
        return result;
    }
    struct result *result = result_of_op(r, RUN_COORDINATOR, OP_CALL, in);
    r->context.db = db_id(multi_select(ks_db(node_keyspace(r->node), r->context.db), in->cmd, in->argc, in->argv));
    return result;
}

static bool is_on_shard(struct run *r, const struct instruction *in, unsigned shard)
{
    for (int i = 0; i < in->keys_n; i++)
        if (run_shard_of(r, in->keys[i].slot) != shard)
            return false;
    return true;
}

struct result *interpret_command(struct run *r, const struct instruction *in)
{
    r->has_written |= !instruction_only_reads(in->cmd);
    if (r->postpones && (command_is(in->cmd, "publish") || command_is(in->cmd, "spublish")))
        return postpone_message(r, in);
    if (in->keys_n == 0)
        return without_keys(r, in);
    if (command_routing(in->cmd) == ROUTING_CHANNEL && command_is(in->cmd, "spublish"))
        return queue_shard_message(r, in);
    if (run_patterns(r, in))
        return result_of(r, borrowed_run(r, in));
    unsigned shard = run_shard_of(r, in->keys[0].slot);
    bool together = is_on_shard(r, in, shard);
    if (together && !((in->cmd->row->flags & CMD_WRITE) && instruction_crosses_slots(in)))
        return result_of_op(r, shard, OP_CALL, in);
    enum command_routing class = command_routing(in->cmd);
    if (class == ROUTING_SPLIT)
        return in->cmd->row->keys.step ? split(r, in) : interpret_streams(r, in);
    struct bytes reply = together ? run_ask(r, shard, OP_TRY, in) : BYTES("");
    if (reply.n)
        return result_of(r, reply);
    return class == ROUTING_COMPOSED ? interpret_composed(r, in) : result_of(r, borrowed_run(r, in));
}

/* ---- programs ---- */

struct task_results {
    struct task_results *next;
    struct result *first;
    int n;
    bool is_exec;
};

/* Returns the task's commands. */
static struct decoder decode_task(struct run *r, struct decoder *program)
{
    r->flags = (unsigned)decode_number(program, TASK_STORED);
    struct decoder d = { .rest = decode_string(program) };
    r->pending_error = r->flags & TASK_HAS_PENDING_ERROR ? decode_string(&d) : BYTES("");
    r->context = step_context_decode(&d, r->node);
    r->script_reply_max = decode_number(&d, SIZE_MAX);
    r->journal = decode_string(&d);
    return d;
}

void program_script_name(struct node *node, struct bytes program, char ret_name[static SCRIPT_NAME_SIZE])
{
    struct run r = { .node = node };
    struct decoder tasks = { .rest = program };
    struct instruction in;
    ret_name[0] = '\0';
    if (!decode_number(&tasks, PROGRAM_VERSION))
        return;
    struct decoder d = decode_task(&r, &tasks); /* A script is never merged with other tasks. */
    for (; !ret_name[0] && d.rest.n && instruction_decode(&d, &r.arena, &in); (void)decode_string(&d))
        if (in.cmd->row->flags & CMD_SCRIPT)
            scripts_name(&in, ret_name);
    arena_done(&r.arena);
}

static struct task_results *interpret_task(struct run *r, struct decoder *program)
{
    struct decoder d = decode_task(r, program);
    r->borrowed_bytes = 0;
    r->postpones = r->flags & TASK_OPEN;
    struct task_results *results = arena_zalloc(&r->arena, sizeof(*results));
    results->is_exec = r->flags & TASK_EXEC;
    for (struct result **end = &results->first; d.rest.n && r->outcome == RUN_OK; end = &(*end)->next, results->n++) {
        struct instruction in;
        if (!instruction_decode(&d, &r->arena, &in)) {
            decode_fail(&d);
            break;
        }
        struct bytes source = decode_string(&d);
        *end = in.cmd->row->flags & CMD_SCRIPT ? result_of(r, scripts_run(r, &in, source)) : interpret_command(r, &in);
        run_flush_if_large(r);
    }
    if (d.failed)
        run_fail(r, RUN_LOST);
    if (r->postpones)
        postponed_publish(r);
    return results;
}

/* The space is reserved at once, because a growing buffer would copy a large reply several times. */
static void write_reply(const struct task_results *task, struct buf *out)
{
    enum { HEADER_MAX = 32 };
    size_t size = HEADER_MAX;
    bool is_too_large = false;
    for (const struct result *result = task->first; result; result = result->next) {
        for (int i = 0; i < result->n; i++) {
            is_too_large |= bytes_eq(result->parts[i], REPLY_TOO_LARGE);
            size += result->parts[i].n;
        }
        size += result->merge ? HEADER_MAX : 0;
    }
    buf_init(out, BUF_IF_ANY);
    is_too_large = is_too_large || buf_reserve(out, size) < 0;
    out->max = BUF_UNLIMITED;
    if (is_too_large) {
        (void)buf_append(out, REPLY_TOO_LARGE);
        return;
    }
    if (task->is_exec)
        token_put(out, '*', task->n);
    for (const struct result *result = task->first; result; result = result->next)
        result_write(result, out);
}

void interpret_program(struct run *r)
{
    struct decoder d = { .rest = r->tx ? tx_program(r->tx) : buf_bytes(&r->program) };
    struct task_results *tasks = NULL;
    r->version = (unsigned)decode_number(&d, PROGRAM_VERSION);
    if (!r->version)
        run_fail(r, RUN_LOST);
    for (struct task_results **end = &tasks; d.rest.n && r->outcome == RUN_OK; end = &(*end)->next)
        *end = interpret_task(r, &d);
    run_flush_last(r);
    LIST_EACH(&r->tasks, at) {
        if (r->outcome != RUN_OK)
            break;
        ASSERT(tasks); /* The program was made from these tasks. */
        write_reply(tasks, &LIST_ITEM(at, struct task, in_queue)->reply);
        tasks = tasks->next;
    }
    run_drop_replies(r);
}
