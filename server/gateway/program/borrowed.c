/* The coordinator's part of a borrowed command (see borrowed.h). */
#include "server/gateway/program/borrowed.h"

#include "common/assert.h"
#include "common/keyslot.h"
#include "common/memory/release.h"
#include "server/base/parts.h"
#include "server/base/relation.h"

enum { NO_HOST = KEY_SLOTS };

void key_copy_encode(struct buf *out, const struct key_copy *copy)
{
    encode_number(out, copy->kind);
    encode_number(out, (uint64_t)copy->db);
    encode_string(out, copy->key);
    encode_number(out, copy->number);
    encode_string(out, copy->data);
}

bool key_copy_decode(struct decoder *d, struct node *node, struct key_copy *ret)
{
    if (!d->rest.n)
        return false;
    ret->kind = (enum copy_kind)decode_number(d, COPY_PATTERNS);
    ret->db = (int)decode_number(d, (uint64_t)ks_databases(node_keyspace(node)) - 1);
    ret->key = decode_string(d);
    ret->number = decode_number(d, INT64_MAX);
    ret->data = decode_string(d);
    return !d->failed;
}

static bool succeeded(struct bytes reply)
{
    return reply.n && reply.p[0] == '+';
}

static struct bytes content_of(struct bytes reply)
{
    return bytes_of(reply.p + 1, reply.n - 1);
}

/* Appends the list of the keys that are on this shard, unless there are none. `omitted` may be NULL. */
static void list_keys(struct run *r, const struct instruction *in, unsigned shard, const bool *omitted, struct buf *out)
{
    struct buf list = BUF_INIT(BUF_UNLIMITED);
    for (int i = 0; i < in->keys_n; i++)
        if (run_shard_of(r, in->keys[i].slot) == shard && !(omitted && omitted[i]))
            encode_number(&list, (uint64_t)i);
    if (list.n) {
        encode_number(out, r->borrowed_bytes);
        encode_string(out, buf_bytes(&list));
    }
    buf_done(&list);
}

static unsigned count_shards(struct run *r, const struct instruction *in)
{
    unsigned shards = 0;
    for (int i = 0; i < in->keys_n; i++)
        if (run_shard_of(r, in->keys[i].slot) >= shards)
            shards = run_shard_of(r, in->keys[i].slot) + 1;
    return shards;
}

/* Returns the shard with the largest inputs. A program of version 1 takes that of the first input. `bytes` gets the
 * size of each input, if they have been compared. */
static unsigned choose_host(struct run *r, const struct instruction *in, int64_t *bytes)
{
    int first = 0;
    while (first < in->keys_n - 1 && !(in->keys[first].flags & KEY_ACCESS))
        first++;
    unsigned host = run_shard_of(r, in->keys[first].slot), shards = count_shards(r, in);
    bool has_choice = false;
    for (int i = first; i < in->keys_n; i++)
        has_choice |= (in->keys[i].flags & KEY_ACCESS) && run_shard_of(r, in->keys[i].slot) != host;
    if (!has_choice || (!r->reads && r->version < 2))
        return host;
    struct bytes *sizes = arena_zalloc(&r->arena, (size_t)in->keys_n * sizeof(*sizes));
    for (int i = first; i < in->keys_n; i++) {
        const struct bytes argv[] = { BYTES("MEMORY"), BYTES("USAGE"), instruction_key(in, i) };
        if (in->keys[i].flags & KEY_ACCESS)
            run_queue(r, run_shard_of(r, in->keys[i].slot), OP_PEEK, 3, argv, BYTES(""), &sizes[i]);
    }
    run_flush(r);
    int64_t *totals = arena_zalloc(&r->arena, shards * sizeof(*totals));
    for (int i = first; i < in->keys_n; i++) {
        unsigned shard = run_shard_of(r, in->keys[i].slot);
        bytes[i] = token_peek(sizes[i]).kind == ':' ? token_peek(sizes[i]).n : 0;
        if (shard < shards) /* The slot of a read may have moved. */
            totals[shard] += bytes[i];
    }
    for (unsigned shard = 0; shard < shards; shard++)
        host = totals[shard] > totals[host] ? shard : host;
    return host;
}

/* Appends the copies from all shards except `host`. Returns an error, or nothing. */
static struct bytes fetch(struct run *r, const struct instruction *in, unsigned host, const bool *omitted,
                          struct buf *out)
{
    unsigned shards = count_shards(r, in);
    struct bytes *replies = arena_zalloc(&r->arena, shards * sizeof(*replies));
    for (unsigned shard = 0; shard < shards; shard++) {
        struct buf keys = BUF_INIT(BUF_UNLIMITED);
        list_keys(r, in, shard, omitted, &keys);
        if (keys.n && shard != host)
            run_queue(r, shard, OP_FETCH, in->argc, in->argv, buf_bytes(&keys), &replies[shard]);
        buf_done(&keys);
    }
    run_flush(r);
    for (unsigned shard = 0; shard < shards; shard++)
        r->borrowed_bytes += replies[shard].n;
    for (unsigned shard = 0; shard < shards; shard++) {
        if (succeeded(replies[shard]))
            (void)buf_append(out, content_of(replies[shard]));
        else if (replies[shard].n)
            return replies[shard];
    }
    return BYTES("");
}

/* Queues the copies of one kind. Values are stored at once, in one round, and one of their errors is returned. */
static struct bytes apply(struct run *r, struct decoder d, enum copy_kind kind)
{
    struct outcome {
        struct outcome *next;
        struct bytes error;
    } *outcomes = NULL;
    struct key_copy copy;
    for (struct bytes from = d.rest; key_copy_decode(&d, r->node, &copy); from = d.rest) {
        if (copy.kind != kind)
            continue;
        struct outcome *o = kind == COPY_VALUE ? arena_zalloc(&r->arena, sizeof(*o)) : NULL;
        run_queue_data(r, run_shard_of(r, key_slot(copy.key)), OP_APPLY, bytes_of(from.p, from.n - d.rest.n),
                       o ? &o->error : NULL);
        if (o) {
            o->next = outcomes;
            outcomes = o;
        }
    }
    if (outcomes)
        run_flush(r);
    while (outcomes && !outcomes->error.n)
        outcomes = outcomes->next;
    return outcomes ? outcomes->error : BYTES("");
}

/* ---- intersections and differences, which need only some members of their other large inputs ---- */

static struct instruction instruction_from(struct run *r, int argc, const struct bytes *argv)
{
    struct bytes *kept =
        memcpy(arena_array(&r->arena, (size_t)argc, sizeof(*argv)), argv, (size_t)argc * sizeof(*argv));
    return instruction_of(&r->arena, command_find_original(argv[0]), argc, kept);
}

/* Returns the input that has all members of the result, or -1. */
static int choose_filter(const struct instruction *in, const int64_t *bytes)
{
    bool intersects = strstr(in->cmd->row->name, "inter");
    int filter = -1;
    for (int i = 0; i < in->keys_n && (intersects || strstr(in->cmd->row->name, "diff")); i++)
        if ((in->keys[i].flags & KEY_ACCESS) && (filter < 0 || (intersects && bytes[i] < bytes[filter])))
            filter = i;
    return filter;
}

/* Stores the intersection in place of the filter's copy, with the scores of `key`. */
static struct instruction intersection(struct run *r, const struct instruction *in, struct bytes filter,
                                       struct bytes key)
{
    const struct bytes of_sets[] = { BYTES("SINTERSTORE"), filter, filter, key };
    const struct bytes of_zsets[] = { BYTES("ZINTERSTORE"), filter,     BYTES("2"), filter, key,
                                      BYTES("WEIGHTS"),     BYTES("0"), BYTES("1") };
    return in->cmd->row->name[0] == 's' ? instruction_from(r, 4, of_sets) : instruction_from(r, 8, of_zsets);
}

/* Appends the part of an input that the filter also has. Returns an error, or nothing. */
static struct bytes fetch_part(struct run *r, const struct instruction *part, struct bytes filter_copy, struct buf *out)
{
    const bool only_input[] = { true, true, false };
    ASSERT(part->keys_n == 3);
    unsigned shard = run_shard_of(r, part->keys[2].slot);
    struct buf data = BUF_INIT(BUF_UNLIMITED);
    struct bytes computed;
    list_keys(r, part, shard, only_input, &data);
    (void)buf_append(&data, filter_copy);
    run_queue(r, shard, OP_COMPUTE, part->argc, part->argv, buf_bytes(&data), &computed);
    buf_done(&data);
    run_flush(r);
    r->borrowed_bytes += computed.n;
    if (!succeeded(computed))
        return computed;
    struct decoder d = { .rest = content_of(computed) };
    struct bytes reply = decode_string(&d);
    for (struct key_copy copy; key_copy_decode(&d, r->node, &copy);) {
        copy.key = instruction_key(part, 2);
        if (copy.kind == COPY_VALUE)
            key_copy_encode(out, &copy);
    }
    return token_is_error(reply) ? reply : BYTES("");
}

static bool is_destination(const struct instruction *in, int key)
{
    return !(in->keys[0].flags & KEY_ACCESS) && bytes_eq(instruction_key(in, 0), instruction_key(in, key));
}

/* Fetching a placeholder makes CLIENT TRACKING remember the key. */
static void queue_tracking(struct run *r, struct bytes key)
{
    struct instruction exists = instruction_from(r, 2, (struct bytes[]){ BYTES("EXISTS"), key });
    unsigned shard = run_shard_of(r, exists.keys[0].slot);
    struct buf keys = BUF_INIT(BUF_UNLIMITED);
    list_keys(r, &exists, shard, NULL, &keys);
    run_queue(r, shard, OP_FETCH, exists.argc, exists.argv, buf_bytes(&keys), NULL);
    buf_done(&keys);
}

/* Like `fetch`, but it filters the inputs that are much larger than the result can be. */
static struct bytes fetch_inputs(struct run *r, const struct instruction *in, unsigned host, const int64_t *bytes,
                                 struct buf *out)
{
    enum { SMALL_BYTES = 16 * 1024, RATIO = 4 };
    int filter = choose_filter(in, bytes);
    bool *filtered = arena_zalloc(&r->arena, (size_t)in->keys_n), has_filter = false;
    struct buf filter_copy = BUF_INIT(BUF_UNLIMITED);
    struct bytes error = BYTES("");
    for (int i = 0; filter >= 0 && i < in->keys_n && !error.n; i++) {
        filtered[i] = bytes[i] > SMALL_BYTES + RATIO * bytes[filter] && run_shard_of(r, in->keys[i].slot) != host &&
                      !is_destination(in, i);
        if (filtered[i] && !has_filter) {
            struct instruction get =
                instruction_from(r, 2, (struct bytes[]){ BYTES("MGET"), instruction_key(in, filter) });
            error = fetch(r, &get, NO_HOST, NULL, &filter_copy);
            has_filter = true;
        }
        if (filtered[i] && !error.n) {
            struct instruction part = intersection(r, in, instruction_key(in, filter), instruction_key(in, i));
            if (in->cmd->row->flags & CMD_READ)
                queue_tracking(r, instruction_key(in, i));
            error = fetch_part(r, &part, buf_bytes(&filter_copy), out);
        }
    }
    buf_done(&filter_copy);
    return error.n ? error : fetch(r, in, host, filtered, out);
}

/* ---- SORT ---- */

/* The keys that have been fetched for the patterns of SORT. */
struct named_keys {
    struct relation names;
    struct relation_side all;
};

/* Returns an MGET of the keys that the handler has missed for the first time. */
static struct instruction find_missed(struct run *r, struct named_keys *known, struct bytes computed)
{
    struct buf argv = BUF_INIT(BUF_UNLIMITED);
    struct decoder d = { .rest = content_of(computed) };
    (void)decode_string(&d);
    (void)buf_append(&argv, bytes_of(&BYTES("MGET"), sizeof(struct bytes)));
    for (struct key_copy copy; key_copy_decode(&d, r->node, &copy);)
        if (copy.kind == COPY_EVENT && copy.number == NOTIFY_KEY_MISS &&
            relation_link(&known->names, &known->all, NULL, 0, copy.key))
            (void)buf_append(&argv, bytes_of(&copy.key, sizeof(copy.key)));
    struct instruction mget = instruction_from(r, (int)(argv.n / sizeof(struct bytes)), (void *)argv.p);
    buf_done(&argv);
    return mget;
}

/* ---- the whole command ---- */

/* Returns the reply of the last OP_COMPUTE, or an error. */
static struct bytes compute(struct run *r, const struct instruction *in, bool has_patterns)
{
    struct named_keys known;
    relation_init(&known.names);
    relation_side_init(&known.all);
    int64_t *bytes = arena_zalloc(&r->arena, (size_t)in->keys_n * sizeof(*bytes));
    unsigned host = choose_host(r, in, bytes);
    struct buf data = BUF_INIT(BUF_UNLIMITED);
    list_keys(r, in, host, NULL, &data);
    if (has_patterns)
        key_copy_encode(&data, &(struct key_copy){ .kind = COPY_PATTERNS });
    struct bytes computed = fetch_inputs(r, in, host, bytes, &data);
    while (!computed.n && r->outcome == RUN_OK) {
        run_queue(r, host, OP_COMPUTE, in->argc, in->argv, buf_bytes(&data), &computed);
        if (!has_patterns)
            buf_release(&data);
        run_flush(r);
        r->borrowed_bytes += computed.n;
        if (!has_patterns || !succeeded(computed))
            break;
        struct instruction missed = find_missed(r, &known, computed);
        if (missed.argc > 1)
            computed = fetch(r, &missed, NO_HOST, NULL, &data);
    }
    buf_done(&data);
    relation_unlink_side(&known.names, &known.all);
    relation_done(&known.names);
    return computed.n ? computed : BYTES("-ERR The transaction has ended\r\n");
}

struct bytes borrowed_run(struct run *r, const struct instruction *in)
{
    ASSERT(in->keys_n > 0);
    struct bytes computed = compute(r, in, run_patterns(r, in) != PATTERNS_NONE);
    if (!succeeded(computed))
        return computed;
    struct decoder changes = { .rest = content_of(computed) };
    struct bytes reply = decode_string(&changes);
    struct bytes error = apply(r, changes, COPY_VALUE); /* If this fails, RENAME must keep its source. */
    if (error.n)
        return error;
    (void)apply(r, changes, COPY_DELETED);
    (void)apply(r, changes, COPY_EVENT);
    return reply;
}
