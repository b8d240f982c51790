/* See postponed.h. */
#include "server/gateway/program/postponed.h"

#include "server/base/parts.h"
#include "server/clients/pubsub.h"
#include "server/gateway/program/borrowed.h"
#include "server/gateway/program/scheduler.h"
#include "server/keyspace/locks.h"
#include "server/request/dispatch.h"

enum { POSTPONED_BYTES_MAX = 16 << 20 };

static void postpone(struct run *r, unsigned shard, int db, int argc, const struct bytes *argv, struct bytes event)
{
    encode_number(&r->messages, shard);
    encode_number(&r->messages, (uint64_t)db);
    encode_number(&r->messages, r->context.flags);
    encode_strings(&r->messages, argc, argv);
    encode_string(&r->messages, event);
}

struct result *postpone_message(struct run *r, const struct instruction *in)
{
    if (r->messages.n > POSTPONED_BYTES_MAX) {
        postponed_publish(r);
        run_flush(r);
        r->postpones = true;
    }
    run_flush(r); /* The events of earlier commands come first. */
    unsigned shard = in->keys_n ? run_shard_of(r, in->keys[0].slot) : RUN_COORDINATOR;
    postpone(r, shard, r->context.db, in->argc, in->argv, BYTES(""));
    struct result *result = result_new(r, in, 1);
    const struct bytes without_message[] = { in->argv[0], in->argv[1], BYTES("") };
    run_queue(r, shard, OP_RECEIVERS, 3, without_message, in->argv[1], &result->parts[0]);
    return result;
}

/* Events are recorded with the replies, so they have the same limit. */
void postpone_events(struct run *r, unsigned shard, struct bytes events)
{
    struct key_copy event;
    struct decoder d = { .rest = events };
    for (struct bytes from = d.rest; key_copy_decode(&d, r->node, &event); from = d.rest)
        postpone(r, shard, event.db, 1, &BYTES("PING"), bytes_of(from.p, from.n - d.rest.n));
}

/* The coordinator sends it to the gateways, so that the shard messages of one program have a common order. */
struct result *queue_shard_message(struct run *r, const struct instruction *in)
{
    unsigned owner = run_shard_of(r, in->keys[0].slot);
    struct bytes reply = BYTES("");
    if (owner != RUN_COORDINATOR && r->version >= 2) {
        run_queue(r, owner, OP_RECEIVERS, in->argc, in->argv, in->argv[1].n ? BYTES("") : BYTES("-"), &reply);
        run_flush(r);
    }
    if (!reply.n || reply.p[0] != '+')
        return result_of_op(r, owner, OP_CALL, in);
    run_queue(r, RUN_COORDINATOR, OP_CALL, in->argc, in->argv, BYTES(""), NULL);
    return result_of(r, bytes_of(reply.p + 1, reply.n - 1));
}

static void queue_all(struct run *r, bool on_coordinator)
{
    const struct step_context current = r->context;
    r->postpones = false;
    for (struct decoder d = { .rest = buf_bytes(&r->messages) }; d.rest.n;) {
        int argc;
        unsigned shard = (unsigned)decode_number(&d, UINT32_MAX);
        r->context.db = (int)decode_number(&d, INT32_MAX);
        r->context.flags = (unsigned)decode_number(&d, UINT32_MAX);
        const struct bytes *argv = decode_strings(&d, &r->arena, &argc);
        struct bytes event = decode_string(&d);
        shard = on_coordinator ? RUN_COORDINATOR : shard;
        if (event.n || shard == RUN_COORDINATOR) {
            run_queue(r, shard, event.n ? OP_APPLY : OP_CALL, argc, argv, event, NULL);
        } else {
            struct instruction in = instruction_of(&r->arena, command_find_original(BYTES("spublish")), argc, argv);
            (void)queue_shard_message(r, &in);
        }
    }
    buf_clear(&r->messages);
    r->context = current;
}

void postponed_publish(struct run *r)
{
    run_flush(r);
    r->has_written |= r->messages.n > 0;
    queue_all(r, false);
}

/* A node normally tells the gateways only about the events of its own slots. */
static void publish_event(void *node, int db, unsigned class, const char *event, struct bytes key)
{
    unsigned flags = ks_config(node_keyspace(node))->notify_flags;
    pubsub_keyspace_event(node_pubsub(node), PUBSUB_ALL_GATEWAYS, flags, db, event, key);
}

void postponed_publish_here(struct run *r)
{
    if (r->outcome != RUN_OK || !r->messages.n)
        return;
    struct buf ignored = BUF_INIT(BUF_UNLIMITED);
    if (r->shards_n)
        buf_clear(&r->shards[RUN_COORDINATOR].step); /* Operations that were queued before the stop must not run. */
    queue_all(r, true);
    dispatch_freeze_time(node_dispatch(r->node));
    ks_divert_events(node_keyspace(r->node), publish_event, r->node); /* until the end of the step */
    step_run(&r->programs->steps, buf_bytes(&r->shards[RUN_COORDINATOR].step), NULL, &ignored);
    dispatch_thaw_time(node_dispatch(r->node));
    buf_done(&ignored);
}
