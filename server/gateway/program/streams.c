/* XREAD and XREADGROUP across shards, as one command per stream. */
#include "server/gateway/program/interpreter.h"

static struct bytes id_of(const struct instruction *in, int key)
{
    return in->argv[in->keys[key].index + in->keys_n];
}

/* XREADGROUP must deliver nothing if any stream has an error. Its handler checks all streams before it reads one, so
 * naming a stream again with the forbidden ID `$` makes it stop after the checks. Returns the error, or nothing. */
static struct bytes check_groups(struct run *r, const struct instruction *in, struct bytes *argv, int options)
{
    const struct bytes expected = BYTES("-ERR The $ ID ");
    struct bytes *errors = arena_array(&r->arena, (size_t)in->keys_n, sizeof(*errors));
    for (int i = 0; i < in->keys_n; i++) {
        argv[options] = argv[options + 1] = instruction_key(in, i);
        argv[options + 2] = id_of(in, i);
        argv[options + 3] = BYTES("$");
        run_queue(r, run_shard_of(r, in->keys[i].slot), OP_PEEK, options + 4, argv, BYTES(""), &errors[i]);
    }
    run_flush(r);
    for (int i = 0; i < in->keys_n; i++) {
        if (!errors[i].n) { /* The key is missing. */
            argv[options] = instruction_key(in, i);
            argv[options + 1] = id_of(in, i);
            struct instruction alone = { .argc = options + 2, .argv = argv };
            return run_ask(r, run_shard_of(r, in->keys[i].slot), OP_CALL, &alone);
        }
        bool passed = errors[i].n > expected.n && memcmp(errors[i].p, expected.p, expected.n) == 0;
        if (!passed || bytes_eq(id_of(in, i), BYTES("$")))
            return errors[i];
    }
    return BYTES("");
}

/* Removes CLAIM from valid options, and returns their new number. */
static int drop_claim(struct bytes *argv, int options)
{
    int kept = 1;
    for (int i = 1, width; i < options - 1; i += width) {
        width = bytes_is(argv[i], "group") ? 3 : bytes_is(argv[i], "noack") ? 1 : 2;
        if (bytes_is(argv[i], "claim"))
            continue;
        memmove(argv + kept, argv + i, (size_t)width * sizeof(*argv));
        kept += width;
    }
    argv[kept] = BYTES("STREAMS");
    return kept + 1;
}

struct result *interpret_streams(struct run *r, const struct instruction *in)
{
    int options = in->keys[0].index; /* from the command's name to STREAMS */
    bool in_group = in->cmd->row->flags & CMD_WRITE;
    if (in->argc != options + 2 * in->keys_n)
        return result_of_op(r, RUN_COORDINATOR, OP_CHECK, in);
    struct bytes *argv = arena_array(&r->arena, (size_t)options + 4, sizeof(*argv));
    memcpy(argv, in->argv, (size_t)options * sizeof(*argv));
    struct bytes error = in_group ? check_groups(r, in, argv, options) : BYTES("");
    if (error.n)
        return result_of(r, error);
    struct result *result = result_new(r, in, in->keys_n);
    for (int i = 0; i < in->keys_n; i++) {
        argv[options] = instruction_key(in, i);
        argv[options + 1] = id_of(in, i);
        run_queue(r, run_shard_of(r, in->keys[i].slot), OP_CALL, options + 2, argv, BYTES(""), &result->parts[i]);
        if (in_group && !bytes_eq(id_of(in, i), BYTES(">"))) /* CLAIM ends at the first stream that reads history. */
            options = drop_claim(argv, options);
    }
    result->merge = result_merge_elements;
    return result;
}
