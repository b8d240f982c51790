/* Composed commands: one round looks at the keys, and the next one changes them with single-key commands. Only elements
 * travel between shards, so the size of a collection does not matter. All error texts come from the real handlers. */
#include "server/gateway/program/borrowed.h"
#include "server/gateway/program/interpreter.h"

#define ZERO        BYTES(":0\r\n")
#define ONE         BYTES(":1\r\n")
#define NO_ARGUMENT bytes_of(NULL, 0)

/* Queues `name key [argument]` for one of the command's keys. */
static void queue_on_key(struct run *r, enum op_kind kind, const char *name, const struct instruction *in, int key,
                         struct bytes argument, struct bytes *ret_reply)
{
    struct bytes argv[] = { bytes_of_str(name), instruction_key(in, key), argument };
    run_queue(r, run_shard_of(r, in->keys[key].slot), kind, argument.p ? 3 : 2, argv, BYTES(""), ret_reply);
}

/* After the next flush, the reply for a key is empty if that key does not exist. */
static struct bytes *peek_at_keys(struct run *r, const struct instruction *in)
{
    struct bytes *found = arena_array(&r->arena, (size_t)in->keys_n, sizeof(*found));
    for (int i = 0; i < in->keys_n; i++)
        queue_on_key(r, OP_PEEK, "EXISTS", in, i, NO_ARGUMENT, &found[i]);
    return found;
}

/* The first key that exists decides the reply, so the command runs with only that key. */
static struct result *pop_first(struct run *r, const struct instruction *in)
{
    const struct bytes *found = peek_at_keys(r, in);
    struct bytes if_empty = run_ask(r, RUN_COORDINATOR, OP_CHECK, in);
    int first = 0;
    while (first < in->keys_n && !found[first].n)
        first++;
    if (first == in->keys_n || token_is_error(if_empty))
        return result_of(r, if_empty);
    struct bytes *argv = arena_array(&r->arena, (size_t)in->argc, sizeof(*argv));
    int at = in->keys[0].index, after = in->argc - at - in->keys_n;
    memcpy(argv, in->argv, (size_t)at * sizeof(*argv));
    memcpy(argv + at + 1, in->argv + at + in->keys_n, (size_t)after * sizeof(*argv));
    argv[at] = instruction_key(in, first);
    if (in->cmd->row->flags & CMD_MOVABLE_KEYS)
        argv[at - 1] = BYTES("1");
    struct instruction narrowed = { .cmd = in->cmd, .argc = at + 1 + after, .argv = argv };
    return result_of_op(r, run_shard_of(r, in->keys[first].slot), OP_CALL, &narrowed);
}

static struct result *move_element(struct run *r, const struct instruction *in)
{
    bool names_ends = in->argc >= 5;
    bool from_left = names_ends && bytes_is(in->argv[3], "left");
    bool to_left = !names_ends || bytes_is(in->argv[4], "left");
    struct bytes element, target;
    queue_on_key(r, OP_PEEK, "LINDEX", in, 0, from_left ? BYTES("0") : BYTES("-1"), &element);
    queue_on_key(r, OP_PEEK, "LLEN", in, 1, NO_ARGUMENT, &target);
    struct bytes if_empty = run_ask(r, RUN_COORDINATOR, OP_CHECK, in);
    if (token_is_error(if_empty) || !element.n)
        return result_of(r, if_empty);
    if (token_is_error(element) || token_is_error(target))
        return result_of(r, token_is_error(element) ? element : target);
    queue_on_key(r, OP_CALL, to_left ? "LPUSH" : "RPUSH", in, 1, token_peek(element).text, NULL);
    queue_on_key(r, OP_CALL, from_left ? "LPOP" : "RPOP", in, 0, NO_ARGUMENT, NULL);
    return result_of(r, element);
}

static struct result *move_member(struct run *r, const struct instruction *in)
{
    struct bytes is_member, target;
    queue_on_key(r, OP_PEEK, "SISMEMBER", in, 0, in->argv[3], &is_member);
    queue_on_key(r, OP_PEEK, "SCARD", in, 1, NO_ARGUMENT, &target);
    run_flush(r);
    if (!is_member.n)
        return result_of(r, ZERO);
    if (token_is_error(target))
        return result_of(r, target);
    if (bytes_eq(is_member, ONE)) {
        queue_on_key(r, OP_CALL, "SREM", in, 0, in->argv[3], NULL);
        queue_on_key(r, OP_CALL, "SADD", in, 1, in->argv[3], NULL);
    }
    return result_of(r, is_member);
}

static bool all_keys_are(const struct bytes *found, int n, bool existing)
{
    for (int i = 0; i < n; i++)
        if ((found[i].n > 0) != existing)
            return false;
    return true;
}

/* MSETNX and MSETEX. Each pair becomes `MSETEX 1 key value`, with all options except the condition. */
static struct result *set_pairs(struct run *r, const struct instruction *in)
{
    enum { PAIR = 2, OPTIONS = 4 };
    struct bytes *argv = arena_array(&r->arena, OPTIONS + (size_t)in->argc, sizeof(*argv));
    bool if_missing = command_is(in->cmd, "msetnx"), if_existing = false;
    int argc = OPTIONS;
    argv[0] = BYTES("MSETEX");
    argv[1] = BYTES("1");
    for (int i = in->keys[in->keys_n - 1].index + 2; i < in->argc; i++) {
        if (bytes_is(in->argv[i], "nx"))
            if_missing = true;
        else if (bytes_is(in->argv[i], "xx"))
            if_existing = true;
        else
            argv[argc++] = in->argv[i];
    }
    const struct bytes *found = if_missing || if_existing ? peek_at_keys(r, in) : NULL;
    struct bytes checked = run_ask(r, RUN_COORDINATOR, OP_CHECK, in);
    if (token_is_error(checked))
        return result_of(r, checked);
    if (found && !all_keys_are(found, in->keys_n, if_existing))
        return result_of(r, ZERO);
    for (int i = 0; i < in->keys_n; i++) {
        memcpy(argv + PAIR, in->argv + in->keys[i].index, 2 * sizeof(*argv));
        run_queue(r, run_shard_of(r, in->keys[i].slot), OP_CALL, argc, argv, BYTES(""), NULL);
    }
    return result_of(r, ONE);
}

struct result *interpret_composed(struct run *r, const struct instruction *in)
{
    static const struct {
        const char *name;
        struct result *(*interpret)(struct run *, const struct instruction *);
    } methods[] = {
        { "lmove", move_element },     { "blmove", move_element },
        { "rpoplpush", move_element }, { "brpoplpush", move_element },
        { "smove", move_member },      { "msetnx", set_pairs },
        { "msetex", set_pairs },       { "blpop", pop_first },
        { "brpop", pop_first },        { "lmpop", pop_first },
        { "blmpop", pop_first },       { "bzpopmin", pop_first },
        { "bzpopmax", pop_first },     { "zmpop", pop_first },
        { "bzmpop", pop_first },       { "xreadgroup", interpret_streams },
    };
    for (size_t i = 0; i < sizeof(methods) / sizeof(*methods); i++)
        if (command_is(in->cmd, methods[i].name))
            return methods[i].interpret(r, in);
    return result_of(r, borrowed_run(r, in));
}
