/* The home's part of a borrowed command (see borrowed.h). */
#include "server/gateway/program/borrowed.h"

#include "common/keyslot.h"
#include "server/base/parts.h"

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
    ret->kind = (enum copy_kind)decode_number(d, COPY_EVENT);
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

/* Appends the list of the keys that are on this shard, unless there are none. */
static void list_keys(struct run *r, const struct instruction *in, unsigned shard, struct buf *out)
{
    struct buf list = BUF_INIT(BUF_UNLIMITED);
    for (int i = 0; i < in->keys_n; i++)
        if (run_shard_of(r, in->keys[i].slot) == shard)
            encode_number(&list, (uint64_t)i);
    if (list.n) {
        encode_number(out, r->borrowed_bytes);
        encode_string(out, buf_bytes(&list));
    }
    buf_done(&list);
}

/* Appends the copies from all shards except `host`. Returns an error, or nothing. */
static struct bytes fetch(struct run *r, const struct instruction *in, unsigned host, struct buf *out)
{
    unsigned shards = 0;
    for (int i = 0; i < in->keys_n; i++)
        if (run_shard_of(r, in->keys[i].slot) >= shards)
            shards = run_shard_of(r, in->keys[i].slot) + 1;
    struct bytes *replies = arena_zalloc(&r->arena, shards * sizeof(*replies));
    for (unsigned shard = 0; shard < shards; shard++) {
        struct buf keys = BUF_INIT(BUF_UNLIMITED);
        list_keys(r, in, shard, &keys);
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

/* Queues the copies of one kind. Values are stored at once, and the first error is returned. */
static struct bytes apply(struct run *r, struct decoder d, enum copy_kind kind)
{
    struct key_copy copy;
    struct bytes error = BYTES("");
    for (struct bytes from = d.rest; !error.n && key_copy_decode(&d, r->node, &copy); from = d.rest) {
        if (copy.kind != kind)
            continue;
        run_queue_data(r, run_shard_of(r, key_slot(copy.key)), OP_APPLY, bytes_of(from.p, from.n - d.rest.n),
                       kind == COPY_VALUE ? &error : NULL);
        if (kind == COPY_VALUE)
            run_flush(r);
    }
    return error;
}

struct bytes borrowed_run(struct run *r, const struct instruction *in)
{
    int input = 0;
    while (input < in->keys_n - 1 && !(in->keys[input].flags & KEY_ACCESS))
        input++;
    unsigned host = run_shard_of(r, in->keys[input].slot);
    struct buf data = BUF_INIT(BUF_UNLIMITED);
    list_keys(r, in, host, &data);
    struct bytes computed = fetch(r, in, host, &data);
    if (!computed.n)
        run_queue(r, host, OP_COMPUTE, in->argc, in->argv, buf_bytes(&data), &computed);
    buf_done(&data);
    run_flush(r);
    r->borrowed_bytes += computed.n;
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
